//! The messages of one shard's subscribers: keeps their lease, puts the pushes in order, and notices if
//! one may be missing. The shell then closes the subscribers, so that none misses a message unawares.
//!
//! The broker numbers the pushes of a lease, and tells their count in each answer. So a lost push shows
//! even if no later one comes. Each request reports how much the shard has room for.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::key::Key;
use proto::message::{Action, Answer, Changed, Request};
use proto::peer::NodeName;
use redis_commands::bulks::{self, Bulks};

use super::lease::LEASE_TIME;
use super::{HUB, Lease, Topic};

/// A lease with numbered pushes. After each input, and at least every [`super::RENEWAL`], call
/// [`Feed::take_loss`].
#[derive(Debug)]
pub struct Feed {
    lease: Lease,
    is_numbered: bool,
    received: Received,
    /// The bytes that the broker may push beyond those that have been delivered.
    window_bytes: u64,
    /// The topics whose publishers have to wait, as a list.
    held: Vec<u8>,
    is_held_reported: bool,
    /// Whether a message may be lost. The next request then begins the lease anew.
    is_broken: bool,
    is_loss_taken: bool,
}

/// The state that ends when the lease begins anew.
#[derive(Debug, Default)]
struct Received {
    pushes: u64,
    bytes: u64,
    reported_bytes: u64,
    /// The pushes that have overtaken an earlier one, by their numbers. The window bounds them.
    early: BTreeMap<u64, Vec<u8>>,
    /// The highest number that a broker has given, as far as this shard knows.
    pushes_known: u64,
    /// Since when the next push is due, although none has come.
    stalled_since: Option<Duration>,
    /// When a broker last took a request.
    renewed_at: Option<Duration>,
}

impl Feed {
    /// A feed without topics. Watchers of a key read it after every doubt, so only the pushes of the
    /// [`HUB`] get numbers.
    #[must_use]
    pub fn new(home: Key, host: NodeName, shard: u8, seed: u64) -> Self {
        Self {
            lease: Lease::new(home, host, shard, seed),
            is_numbered: home == HUB,
            received: Received::default(),
            window_bytes: WINDOW_BYTES_MIN as u64,
            held: Vec::new(),
            is_held_reported: true,
            is_broken: false,
            is_loss_taken: false,
        }
    }

    /// The topics, and whether the broker has them.
    #[must_use]
    pub const fn lease(&self) -> &Lease {
        &self.lease
    }

    /// Sets the number of subscribers of a topic.
    pub fn set(&mut self, topic: &Topic, count: u64) {
        self.lease.set(topic, count);
    }

    /// Sets the window from the memory that the shard has for all its clients, and returns it.
    pub fn fit_window(&mut self, memory_bytes: usize) -> usize {
        let bytes = (memory_bytes / 16).clamp(WINDOW_BYTES_MIN, super::BACKLOG_BYTES_MAX);
        self.window_bytes = bytes as u64;
        bytes
    }

    /// Lets the publishers of these topics wait, and no others. Returns false if the topics are too many
    /// to tell the broker.
    pub fn hold<'a>(&mut self, topics: impl IntoIterator<Item = &'a Topic>) -> bool {
        let mut held = Vec::new();
        for topic in topics {
            bulks::extend(&mut held, [topic.as_bytes()]);
            if held.len() > HELD_BYTES_MAX {
                return false;
            }
        }
        self.is_held_reported &= held == self.held;
        self.held = held;
        true
    }

    /// Whether the next request should not wait for its usual time, because publishers may wait for it.
    #[must_use]
    pub const fn has_news(&self) -> bool {
        let unreported = self.received.bytes - self.received.reported_bytes;
        !self.is_held_reported || unreported >= self.window_bytes / 4
    }

    /// The next request. Pass its answer to [`Feed::handle_answer`] before another one.
    pub fn request(&mut self) -> Request<Vec<u8>> {
        if self.is_broken {
            assert!(
                self.is_loss_taken,
                "the subscribers are closed before the next lease"
            );
            self.lease.begin_anew();
            self.received = Received::default();
            self.is_broken = false;
        }
        let mut request = self.lease.request();
        if let Action::Change(change) = &mut request.action
            && self.is_numbered
        {
            // An older broker reads the words in pairs, and so ignores this last one.
            let credit = self.received.bytes + self.window_bytes;
            let report = [&bulks::pack([&credit.to_le_bytes()[..]]), &self.held[..]].concat();
            bulks::extend(&mut change.operand, [&report[..]]);
        }
        self.received.reported_bytes = self.received.bytes;
        self.is_held_reported = true;
        request
    }

    /// Returns whether the broker has taken the request.
    pub fn handle_answer(&mut self, answer: &Answer<&[u8]>, now: Duration) -> bool {
        let is_taken = self.lease.handle_answer(answer);
        if let Answer::Changed(Changed {
            value: Some([1, count @ ..]),
            ..
        }) = answer
        {
            self.received.renewed_at = Some(now);
            self.received.expect(bulks::number(count), now);
        } else if self.lease.is_new()
            && (self.received.renewed_at.is_some() || self.received.pushes_known > 0)
        {
            // The broker lacks the lease, and has acknowledged messages without it.
            self.give_up();
        }
        is_taken && !self.is_broken
    }

    /// Returns whether to deliver this push now. If so, [`Feed::poll_push`] may have the next ones.
    pub fn handle_push(&mut self, push: &[u8], now: Duration) -> bool {
        if self.is_broken || !self.lease.covers(push) {
            return false;
        }
        let received = &mut self.received;
        let number = bulks::number(Bulks(push).array::<4>()[3]);
        // An older broker gives no numbers.
        if number == 0 {
            return true;
        }
        let is_next = number == received.pushes + 1;
        if is_next {
            received.count(push, now);
        } else if number > received.pushes {
            received.early.insert(number, push.to_vec());
        }
        received.expect(number, now);
        is_next
    }

    /// The next push, if it has come before its turn.
    pub fn poll_push(&mut self, now: Duration) -> Option<Vec<u8>> {
        let push = self.received.early.remove(&(self.received.pushes + 1))?;
        self.received.count(&push, now);
        Some(push)
    }

    /// Whether the present subscribers may have missed a message. It tells each loss once.
    pub fn take_loss(&mut self, now: Duration) -> bool {
        let is_over = |since: Option<Duration>, limit| since.is_some_and(|it| now >= it + limit);
        // The broker may have ended a lease that it has not renewed for so long.
        if is_over(self.received.renewed_at, LEASE_TIME)
            || is_over(self.received.stalled_since, STALL_MAX)
        {
            self.give_up();
        }
        self.is_broken && !std::mem::replace(&mut self.is_loss_taken, true)
    }

    fn give_up(&mut self) {
        if !self.is_broken {
            self.is_broken = true;
            self.is_loss_taken = false;
            self.received.early.clear();
        }
    }
}

impl Received {
    fn count(&mut self, push: &[u8], now: Duration) {
        self.pushes += 1;
        self.bytes += push.len() as u64;
        self.stalled_since = (self.pushes < self.pushes_known).then_some(now);
    }

    /// Notes that a broker has pushed so many messages. The missing ones may still be on their way.
    fn expect(&mut self, pushes: u64, now: Duration) {
        self.pushes_known = self.pushes_known.max(pushes);
        if self.pushes < self.pushes_known {
            self.stalled_since.get_or_insert(now);
        }
    }
}

/// A push that is due counts as lost if none comes for so long.
const STALL_MAX: Duration = Duration::from_secs(3);
const WINDOW_BYTES_MIN: usize = 256 << 10;
/// Every request repeats the held topics.
const HELD_BYTES_MAX: usize = 256 << 10;
