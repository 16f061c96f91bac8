//! Keeps the leases of one shard at the brokers. It is the shell of their [`Feed`]s.

use std::cell::RefCell;
use std::hash::{BuildHasher as _, RandomState};
use std::rc::Rc;
use std::time::Duration;

use engine::broker::{Feed, HUB, RENEWAL, Topic};
use monoio::time;
use proto::key::Key;
use proto::message::Answer;
use redis_commands::reply;
use tokio::sync::oneshot;

use crate::front::connections::ApiConnections;
use crate::io::notify::{Notify, race};

pub(super) struct Kept {
    home: Key,
    pub(super) feed: RefCell<Feed>,
    /// Wake [`renew`] and [`supervise`].
    changed: Notify,
    lagging: Notify,
    /// The clients that wait until the broker has their changes.
    waiting: RefCell<Vec<oneshot::Sender<Result<(), String>>>>,
}

impl Kept {
    /// Publishers may be waiting for the next request, or have to be stopped by it.
    pub(super) fn hurry(&self) {
        self.changed.notify();
        self.lagging.notify();
    }
}

/// Sets the number of subscribers of a topic at the server of `home`.
pub(super) fn set(api: &Rc<ApiConnections>, home: Key, topic: &Topic, count: u64) {
    lease(api, home).feed.borrow_mut().set(topic, count);
}

/// Waits until the broker of channels has the changes so far.
pub(in crate::front) async fn confirm(api: &Rc<ApiConnections>) -> Result<(), String> {
    let (sender, confirmed) = oneshot::channel();
    lease(api, HUB).waiting.borrow_mut().push(sender);
    confirmed
        .await
        .unwrap_or_else(|_| Err("CLUSTERDOWN this node stops".into()))
}

/// The lease at the server of `home`, which is renewed after this turn.
fn lease(api: &Rc<ApiConnections>, home: Key) -> Rc<Kept> {
    let mut leases = api.subscribers.leases.borrow_mut();
    let kept = leases.entry(home).or_insert_with(|| {
        let seed = RandomState::new().hash_one(home);
        let kept = Rc::new(Kept {
            home,
            feed: Feed::new(home, api.name.clone(), api.shell.number, seed).into(),
            changed: Notify::default(),
            lagging: Notify::default(),
            waiting: RefCell::default(),
        });
        let (api, own) = (Rc::clone(api), Rc::clone(&kept));
        Rc::clone(&api.shell).spawn(async move {
            let keep = race(renew(&api, &own), supervise(&api, &own));
            let _ = race(keep, api.closing.opened()).await;
            api.subscribers.leases.borrow_mut().remove(&home);
        });
        kept
    });
    kept.changed.notify();
    Rc::clone(kept)
}

/// Renews a lease as long as it has subscribers.
async fn renew(api: &ApiConnections, kept: &Kept) {
    let Kept {
        home,
        feed,
        changed,
        waiting,
        ..
    } = kept;
    let mut covered = Vec::new();
    loop {
        let _ = race(changed.notified(), time::sleep(RENEWAL)).await;
        drop_closed_watchers(api, kept);
        // The request that gives new credit must also name the subscribers that have no room for it.
        review(api, kept);
        covered.append(&mut waiting.borrow_mut());
        let is_renewal = !feed.borrow().lease().is_new() && feed.borrow().lease().is_sent();
        let request = feed.borrow_mut().request();
        let is_sent = feed.borrow().lease().is_sent();
        let answer = api.asks.ask(&api.shell, NO_PLACE, request).await;
        let now = api.shell.read_clock();
        let is_taken = feed.borrow_mut().handle_answer(&answer.borrowed(), now);
        review(api, kept);
        if !(is_taken && is_renewal) {
            api.subscribers.wake(home);
        }
        let result = match &answer {
            Answer::Failed(failed) => Err(reply::reason(failed)),
            _ if is_taken && is_sent => Ok(()),
            _ => {
                changed.notify();
                continue;
            }
        };
        covered
            .drain(..)
            .for_each(|it| drop(it.send(result.clone())));
        let feed = feed.borrow();
        if feed.lease().is_empty()
            && (feed.lease().is_sent() || result.is_err())
            && waiting.borrow().is_empty()
        {
            return;
        }
    }
}

/// Keeps the deadlines of subscribers, also while a request waits for a silent broker.
async fn supervise(api: &ApiConnections, kept: &Kept) {
    loop {
        let has_laggards = kept.home == HUB && !api.subscribers.laggards.is_empty();
        let pause = if has_laggards { LAGGARD_PAUSE } else { RENEWAL };
        let _ = race(kept.lagging.notified(), time::sleep(pause)).await;
        review(api, kept);
        if kept.feed.borrow().has_news() {
            kept.changed.notify();
        }
    }
}

/// Closes the subscribers that may have missed a message, and decides whose publishers have to wait.
fn review(api: &ApiConnections, kept: &Kept) {
    let (shell, feed) = (&api.shell, &mut kept.feed.borrow_mut());
    let now = shell.read_clock();
    let has_loss = feed.take_loss(now);
    if kept.home == HUB {
        if has_loss {
            api.subscribers.close_all(shell);
        }
        api.subscribers.laggards.review(shell, feed, now);
    }
}

fn drop_closed_watchers(api: &ApiConnections, kept: &Kept) {
    let mut all = api.subscribers.watchers.borrow_mut();
    if let Some(watchers) = all.get_mut(&kept.home) {
        watchers.retain(|it| !it.is_closed());
        if watchers.is_empty() {
            all.remove(&kept.home);
            kept.feed.borrow_mut().set(&Topic::of_key(&kept.home), 0);
        }
    }
}

const NO_PLACE: u32 = u32::MAX;
/// The time between two looks at the subscribers for which publishers wait.
const LAGGARD_PAUSE: Duration = Duration::from_millis(5);
