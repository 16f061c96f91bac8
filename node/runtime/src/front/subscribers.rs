//! The subscribers on one core: keeps their leases at the brokers, and gives them their messages.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::rc::Rc;

use engine::broker::{HUB, Lease, RENEWAL, Topic, Topics};
use monoio::time;
use proto::key::Key;
use proto::message::Answer;
use redis_commands::bulks::{self, Bulks};
use redis_commands::channels::SWITCH_MASTER;
use redis_commands::reply;
use tokio::sync::{mpsc, oneshot};

use super::backlog::Chunk;
use super::connection::ApiConnection;
use super::connections::ApiConnections;
use crate::admission::share::{Part, Share};
use crate::count::bump;
use crate::io::notify::{Notify, race};
use crate::shell::Shell;

#[derive(Default)]
pub(crate) struct Subscribers {
    /// Redis clients, by their places.
    clients: RefCell<Topics<BTreeMap<u32, Rc<ApiConnection>>>>,
    /// HTTP clients, which only learn that their key may have changed.
    watchers: RefCell<BTreeMap<Key, Vec<mpsc::Sender<()>>>>,
    leases: RefCell<BTreeMap<Key, Rc<Kept>>>,
    /// The sum of [`weight`] over all subscriptions.
    weight: Cell<usize>,
    /// The memory of the messages that a subscriber has not read yet.
    unread: Rc<Share>,
    pub(crate) closed: Cell<u64>,
}

struct Kept {
    lease: RefCell<Lease>,
    changed: Notify,
    waiting: RefCell<Vec<oneshot::Sender<Result<(), String>>>>,
}

impl Subscribers {
    pub(super) fn check_room(&self, topics: &[Topic]) -> Result<(), String> {
        if self.weight.get() + topics.iter().map(weight).sum::<usize>() <= Topic::PER_CORE_MAX {
            return Ok(());
        }
        Err(format!(
            "ERR the clients of a core have at most {} subscriptions, and fewer with patterns or long names",
            Topic::PER_CORE_MAX
        ))
    }

    pub(crate) fn deliver(&self, shell: &Shell, push: &[u8]) {
        let [topic, text] = Bulks(push).array();
        let topic = Topic::from_bytes(topic);
        if topic == Topic::of_key(&topic.home()) {
            return self.wake(&topic.home());
        }
        if !self
            .leases
            .borrow()
            .get(&HUB)
            .is_some_and(|it| it.lease.borrow().covers(push))
        {
            return;
        }
        // A node of an older release lets its clients publish there.
        if topic.name() != SWITCH_MASTER {
            self.push(shell, &topic, text);
        }
    }

    /// Sends a message of this node to its own subscribers only.
    pub(crate) fn announce(&self, shell: &Shell, channel: &[u8], text: &[u8]) {
        if let Ok(topic) = Topic::new(Topic::CHANNEL, channel) {
            self.push(shell, &topic, text);
        }
    }

    /// Gives a message to its subscribers, and closes those that are too far behind.
    fn push(&self, shell: &Shell, topic: &Topic, text: &[u8]) {
        for (wanted, clients) in self.clients.borrow().matching(topic.as_bytes()) {
            let words: &[&[u8]] = match wanted.sign() {
                Topic::PATTERN => &[b"pmessage", wanted.name(), topic.name(), text],
                Topic::SHARD => &[b"smessage", topic.name(), text],
                _ => &[b"message", topic.name(), text],
            };
            // The message for each version of the protocol.
            let mut encoded = [None, None];
            for client in clients.values() {
                self.close_if_slow(shell, client);
                if !client.has_ended() {
                    let is_resp3 = client.speaks_resp3();
                    client.push(
                        encoded[usize::from(is_resp3)]
                            .get_or_insert_with(|| self.encode(shell, words, is_resp3)),
                    );
                }
            }
        }
    }

    fn encode(&self, shell: &Shell, words: &[&[u8]], is_resp3: bool) -> Rc<Chunk> {
        let mut bytes = Vec::with_capacity(words.iter().map(|it| it.len() + FRAMING_BYTES).sum());
        reply::push(&mut bytes, words.len(), is_resp3);
        bulks::extend(&mut bytes, words.iter().copied());
        Chunk::message(bytes, [&shell.admission.memory, &self.unread].map(Part::of))
    }

    pub(super) fn close_if_slow(&self, shell: &Shell, client: &ApiConnection) {
        if !client.has_ended() && self.is_too_slow(shell, client) {
            bump(&self.closed, 1);
            shell.warn("subscriber", |left_out| {
                    tracing::warn!(
                        left_out,
                        "closing a subscriber that does not read its messages in time: they exceed 32 MiB, or the room in buffers_max"
                    );
                });
            client.end();
        }
    }

    /// Publishers do not wait for subscribers, so only a cap bounds the unread messages.
    fn is_too_slow(&self, shell: &Shell, client: &ApiConnection) -> bool {
        let (buffers, memory) = (&shell.admission.buffers, &shell.admission.memory);
        let own_bytes = client.account.memory.held();
        let unread_bytes = own_bytes + client.queue.borrow().message_bytes();
        // A subscriber must not pay for the memory of other clients.
        let is_to_blame = own_bytes > SCARCE_BYTES_MAX
            || unread_bytes > SCARCE_BYTES_MAX && self.unread.taken() > buffers.equal_part() / 2;
        // Those that have stopped reading go first, which usually leaves room for the others.
        let is_scarce = || match client.has_stopped_reading(shell.last_turn()) {
            true => !buffers.has_backlog_room(),
            false => memory.free() == 0,
        };
        unread_bytes > UNREAD_BYTES_MAX || is_to_blame && is_scarce()
    }

    fn wake(&self, key: &Key) {
        for watcher in self.watchers.borrow().get(key).into_iter().flatten() {
            let _ = watcher.try_send(());
        }
    }
}

pub(super) fn set(
    api: &Rc<ApiConnections>,
    client: &Rc<ApiConnection>,
    topic: &Topic,
    is_in: bool,
) {
    api.subscribers.weight.update(|sum| {
        if is_in {
            sum + weight(topic)
        } else {
            sum - weight(topic)
        }
    });
    let topics = &mut api.subscribers.clients.borrow_mut().0;
    let clients = topics.entry(topic.clone()).or_default();
    if is_in {
        clients.insert(client.place, Rc::clone(client))
    } else {
        clients.remove(&client.place)
    };
    lease(api, HUB)
        .lease
        .borrow_mut()
        .set(topic, clients.len() as u64);
    if clients.is_empty() {
        topics.remove(topic);
    }
}

/// Waits until the broker of channels has the changes so far.
pub(super) async fn confirm(api: &Rc<ApiConnections>) -> Result<(), String> {
    let (sender, confirmed) = oneshot::channel();
    lease(api, HUB).waiting.borrow_mut().push(sender);
    confirmed
        .await
        .unwrap_or_else(|_| Err("CLUSTERDOWN this node stops".into()))
}

/// Wakes a watcher whenever its key may have changed.
pub(crate) fn watch(api: &Rc<ApiConnections>, key: Key, watcher: mpsc::Sender<()>) {
    api.subscribers
        .watchers
        .borrow_mut()
        .entry(key)
        .or_default()
        .push(watcher);
    lease(api, key)
        .lease
        .borrow_mut()
        .set(&Topic::of_key(&key), 1);
}

/// The lease at the server of `home`, which is renewed after this turn.
fn lease(api: &Rc<ApiConnections>, home: Key) -> Rc<Kept> {
    let mut leases = api.subscribers.leases.borrow_mut();
    let kept = leases.entry(home).or_insert_with(|| {
        let lease = Lease::new(
            home,
            api.name.clone(),
            api.shell.number,
            RandomState::new().hash_one(home),
        );
        let kept = Rc::new(Kept {
            lease: lease.into(),
            changed: Notify::default(),
            waiting: RefCell::default(),
        });
        let (owner, own) = (Rc::clone(api), Rc::clone(&kept));
        api.shell.spawn(async move {
            let _ = race(keep(&owner, home, &own), owner.closing.opened()).await;
            owner.subscribers.leases.borrow_mut().remove(&home);
        });
        kept
    });
    kept.changed.notify();
    Rc::clone(kept)
}

/// Renews a lease as long as it has subscribers.
async fn keep(
    api: &ApiConnections,
    home: Key,
    Kept {
        lease,
        changed,
        waiting,
    }: &Kept,
) {
    let mut covered = Vec::new();
    loop {
        let _ = race(changed.notified(), time::sleep(RENEWAL)).await;
        api.subscribers
            .watchers
            .borrow_mut()
            .retain(|key, watchers| {
                watchers.retain(|it| !it.is_closed());
                let is_over = *key == home && watchers.is_empty();
                if is_over {
                    lease.borrow_mut().set(&Topic::of_key(key), 0);
                }
                !is_over
            });
        covered.append(&mut waiting.borrow_mut());
        let is_renewal = !lease.borrow().is_new() && lease.borrow().is_sent();
        let request = lease.borrow_mut().request();
        let is_whole = lease.borrow().is_sent();
        let answer = api.asks.ask(&api.shell, NO_PLACE, request).await;
        let is_taken = lease.borrow_mut().handle_answer(&answer.borrowed());
        if !(is_taken && is_renewal) {
            api.subscribers.wake(&home);
        }
        let result = match &answer {
            Answer::Failed(failed) => Err(reply::reason(failed)),
            _ if is_taken && is_whole => Ok(()),
            _ => {
                changed.notify();
                continue;
            }
        };
        covered
            .drain(..)
            .for_each(|it| drop(it.send(result.clone())));
        if lease.borrow().is_empty()
            && (lease.borrow().is_sent() || result.is_err())
            && waiting.borrow().is_empty()
        {
            return;
        }
    }
}

/// Names take memory in several places, and the broker tries each pattern on each message.
fn weight(topic: &Topic) -> usize {
    (1 + topic.name().len() / 128)
        * if topic.sign() == Topic::PATTERN {
            10
        } else {
            1
        }
}

const NO_PLACE: u32 = u32::MAX;
/// Room for the length and the line ends of a word.
const FRAMING_BYTES: usize = 16;
/// The unread bytes that a subscriber may have, usually and when `buffers_max` is nearly used.
const UNREAD_BYTES_MAX: usize = 32 << 20;
const SCARCE_BYTES_MAX: usize = 256 << 10;
