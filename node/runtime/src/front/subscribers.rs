//! The subscribers on one shard: knows their topics, and gives them their messages.

mod laggards;
mod leases;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;

use engine::broker::{HUB, Topic, Topics};
use proto::key::Key;
use redis_commands::bulks::{self, Bulks};
use redis_commands::channels::SWITCH_MASTER;
use redis_commands::reply;
use tokio::sync::mpsc;

use self::laggards::Laggards;
use self::leases::Kept;
pub(super) use self::leases::confirm;
use super::backlog::Chunk;
use super::connection::ApiConnection;
use super::connections::ApiConnections;
use super::resp;
use crate::admission::share::Part;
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
    pub(crate) laggards: Laggards,
}

impl Subscribers {
    /// Takes a push of a broker.
    pub(crate) fn deliver(&self, shell: &Shell, push: &[u8]) {
        let home = Topic::from_bytes(Bulks(push).array::<1>()[0]).home();
        if home != HUB {
            return self.wake(&home);
        }
        let Some(kept) = self.leases.borrow().get(&HUB).cloned() else {
            return;
        };
        let now = shell.last_turn();
        if kept.feed.borrow_mut().handle_push(push, now) {
            self.pass_on(shell, push);
        }
        while let Some(push) = { kept.feed.borrow_mut().poll_push(now) } {
            self.pass_on(shell, &push);
        }
        if self.laggards.have_changed() || kept.feed.borrow().has_news() {
            kept.hurry();
        }
    }

    fn pass_on(&self, shell: &Shell, push: &[u8]) {
        let [topic, text] = Bulks(push).array();
        let topic = Topic::from_bytes(topic);
        if topic == Topic::of_key(&HUB) {
            return self.wake(&HUB);
        }
        self.push(shell, &topic, text);
    }

    /// Sends a message of this node to its own subscribers only.
    pub(crate) fn announce(&self, shell: &Shell, channel: &[u8], text: &[u8]) {
        if let Ok(topic) = Topic::new(Topic::CHANNEL, channel) {
            self.push(shell, &topic, text);
        }
    }

    /// Gives a message to its subscribers. A long text is stored once, however they have subscribed.
    fn push(&self, shell: &Shell, topic: &Topic, text: &[u8]) {
        let is_apart = text.len() > JOINED_BYTES_MAX;
        let mut text_chunk = None;
        for (wanted, clients) in self.clients.borrow().matching(topic.as_bytes()) {
            let words: &[&[u8]] = match wanted.sign() {
                Topic::PATTERN => &[b"pmessage", wanted.name(), topic.name(), text],
                Topic::SHARD => &[b"smessage", topic.name(), text],
                _ => &[b"message", topic.name(), text],
            };
            let joined = &words[..words.len() - usize::from(is_apart)];
            // The start of the message for each version of the protocol.
            let mut heads = [None, None];
            for client in clients.values().filter(|it| !it.has_ended()) {
                let is_resp3 = client.speaks_resp3();
                let head = heads[usize::from(is_resp3)].get_or_insert_with(|| {
                    self.encode(shell, Some((words.len(), is_resp3)), joined)
                });
                client.push(head);
                let mut bytes = head.bytes().len();
                if is_apart {
                    client
                        .push(text_chunk.get_or_insert_with(|| self.encode(shell, None, &[text])));
                    bytes += text.len();
                }
                self.laggards.note_pushed(shell, client, bytes);
            }
        }
    }

    /// `start` has the number of all words and the protocol, if these words begin the message.
    fn encode(&self, shell: &Shell, start: Option<(usize, bool)>, words: &[&[u8]]) -> Rc<Chunk> {
        let mut bytes = Vec::with_capacity(words.iter().map(|it| it.len() + FRAMING_BYTES).sum());
        if let Some((count, is_resp3)) = start {
            reply::push(&mut bytes, count, is_resp3);
        }
        bulks::extend(&mut bytes, words.iter().copied());
        let shares = [&shell.admission.memory, &self.laggards.unread];
        Chunk::message(bytes, shares.map(Part::of))
    }

    /// Closes the subscribers after a message may have been lost. Their libraries connect again, and
    /// catch up. The messages of `+switch-master` come from this node, and are never lost.
    fn close_all(&self, shell: &Shell) {
        let (topics, mut closed) = (self.clients.borrow(), 0_usize);
        let is_own = |it: &Topic| it.sign() == Topic::CHANNEL && it.name() == SWITCH_MASTER;
        for (_, clients) in topics.0.iter().filter(|(topic, _)| !is_own(topic)) {
            for client in clients.values().filter(|it| !it.has_ended()) {
                client.end();
                closed += 1;
            }
        }
        if closed > 0 {
            shell.warn("lost messages", |left_out| {
                tracing::warn!(
                    closed,
                    left_out,
                    "closing subscribers, because they may have missed a message: the broker has failed, or has not reached this shard"
                );
            });
        }
    }

    fn wake(&self, key: &Key) {
        for watcher in self.watchers.borrow().get(key).into_iter().flatten() {
            let _ = watcher.try_send(());
        }
    }
}

/// Checks that the client at `place`, whose subscriptions have the weight `own`, may add some.
/// If the shard is full, a client with twice as many has to go.
pub(super) fn make_room(
    api: &Rc<ApiConnections>,
    place: u32,
    own: usize,
    added: usize,
) -> Result<(), String> {
    let refuse = |whose: &str, max: usize| {
        let why =
            format!("{whose} at most {max} subscriptions, and fewer with patterns or long names");
        api.shell.warn("subscriptions", |left_out| {
            tracing::warn!(left_out, "refusing a subscriber: {why}");
        });
        Err(format!("ERR {why}"))
    };
    if own + added > Topic::PER_SHARD_MAX {
        return refuse("a client has", Topic::PER_SHARD_MAX);
    }
    while api.subscribers.weight.get() + added > SHARD_WEIGHT_MAX {
        let places = api.places.borrow();
        let others = places
            .iter()
            .map(|(_, it)| it)
            .filter(|it| it.place != place);
        let largest = others.max_by_key(|it| it.subscription_weight());
        let Some(largest) = largest.filter(|it| it.subscription_weight() >= 2 * (own + added))
        else {
            return refuse("the clients of a shard have", SHARD_WEIGHT_MAX);
        };
        api.shell.warn("largest subscriber", |left_out| {
            tracing::warn!(
                left_out,
                "closing the client with the most subscriptions, because those of a shard have at most {SHARD_WEIGHT_MAX}"
            );
        });
        largest.end();
        resp::unsubscribe_all(api, largest);
    }
    Ok(())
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
    api.subscribers.laggards.note_subscribed(client);
    leases::set(api, HUB, topic, clients.len() as u64);
    if clients.is_empty() {
        topics.remove(topic);
    }
}

/// Wakes a watcher whenever its key may have changed.
pub(crate) fn watch(api: &Rc<ApiConnections>, key: Key, watcher: mpsc::Sender<()>) {
    api.subscribers
        .watchers
        .borrow_mut()
        .entry(key)
        .or_default()
        .push(watcher);
    leases::set(api, key, &Topic::of_key(&key), 1);
}

/// Names take memory in several places, and the broker tries each pattern on each message.
pub(super) fn weight(topic: &Topic) -> usize {
    (1 + topic.name().len() / 128)
        * if topic.sign() == Topic::PATTERN {
            10
        } else {
            1
        }
}

/// It leaves room for others beside a client at its own limit. A broker takes a third more.
const SHARD_WEIGHT_MAX: usize = Topic::PER_SHARD_MAX / 2 * 3;
/// Room for the length and the line ends of a word.
const FRAMING_BYTES: usize = 16;
/// A text up to this length is copied for each pattern, because a chunk of its own would cost more.
const JOINED_BYTES_MAX: usize = 512;
