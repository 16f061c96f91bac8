//! The subscribers that have more unread messages than the shard can afford. The publishers of their
//! topics wait for them, so that a burst closes no reader. A subscriber that would keep those waiting
//! for long is closed instead.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use engine::broker::Feed;

use crate::admission::share::Share;
use crate::count::bump;
use crate::front::connection::ApiConnection;
use crate::shell::Shell;

#[derive(Default)]
pub(crate) struct Laggards {
    by_place: RefCell<BTreeMap<u32, Laggard>>,
    /// Whether the feed has yet to hear of their present topics.
    have_changed: Cell<bool>,
    /// The memory of the messages that any subscriber has not read yet.
    pub(super) unread: Rc<Share>,
    pub(crate) closed: Cell<u64>,
}

struct Laggard {
    client: Rc<ApiConnection>,
    /// The start of its present period, and the bytes that it would have unread had it read nothing since.
    since: Duration,
    owed_bytes: usize,
}

impl Laggards {
    pub(super) fn is_empty(&self) -> bool {
        self.by_place.borrow().is_empty()
    }

    pub(super) fn have_changed(&self) -> bool {
        self.have_changed.get()
    }

    /// A subscriber has got so many more bytes to read.
    pub(super) fn note_pushed(&self, shell: &Shell, client: &Rc<ApiConnection>, bytes: usize) {
        let mut all = self.by_place.borrow_mut();
        // A closed laggard may still be listed at the place of a new client.
        if let Some(laggard) = all
            .get_mut(&client.place)
            .filter(|it| Rc::ptr_eq(&it.client, client))
        {
            laggard.owed_bytes += bytes;
        } else if self.lags(shell, client) {
            let laggard = Laggard {
                client: Rc::clone(client),
                since: shell.last_turn(),
                owed_bytes: unread_bytes(client),
            };
            all.insert(client.place, laggard);
            self.have_changed.set(true);
        }
    }

    /// The topics of a subscriber have changed.
    pub(super) fn note_subscribed(&self, client: &ApiConnection) {
        if self.by_place.borrow().contains_key(&client.place) {
            self.have_changed.set(true);
        }
    }

    /// Drops the subscribers that have caught up, closes the slow ones, and tells the feed of the others.
    pub(super) fn review(&self, shell: &Shell, feed: &mut Feed, now: Duration) {
        let window_bytes = feed.fit_window(shell.admission.buffers.equal_part());
        let mut all = self.by_place.borrow_mut();
        let count = all.len();
        all.retain(|_, laggard| {
            let lags = laggard.client.is_subscriber() && self.lags(shell, &laggard.client);
            if lags && !laggard.keeps_pace(window_bytes, now) {
                self.close(shell, &laggard.client);
            }
            lags && !laggard.client.has_ended()
        });
        if !self.have_changed.take() && all.len() == count {
            return;
        }
        loop {
            let topics = BTreeSet::from_iter(all.values().flat_map(|it| it.client.topics()));
            if feed.hold(&topics) {
                return;
            }
            // The topics are too many to name.
            let largest = all
                .values()
                .max_by_key(|it| it.client.subscription_weight());
            let client = Rc::clone(&largest.expect("a feed can hold no topics").client);
            self.close(shell, &client);
            all.remove(&client.place);
        }
    }

    /// Closes a subscriber that has stopped reading, if others need its memory.
    pub(in crate::front) fn close_if_lagging(&self, shell: &Shell, client: &ApiConnection) {
        if self.lags(shell, client) {
            self.close(shell, client);
        }
    }

    fn lags(&self, shell: &Shell, client: &ApiConnection) -> bool {
        let (buffers, unread_bytes) = (&shell.admission.buffers, unread_bytes(client));
        // A subscriber must not pay for the memory of other clients.
        let is_to_blame = || {
            own_bytes(client) > SCARCE_BYTES_MAX || self.unread.taken() > buffers.equal_part() / 2
        };
        let is_scarce =
            unread_bytes > SCARCE_BYTES_MAX && !buffers.has_backlog_room() && is_to_blame();
        (is_scarce || unread_bytes > UNREAD_BYTES_MAX) && !client.has_ended()
    }

    fn close(&self, shell: &Shell, client: &ApiConnection) {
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

impl Laggard {
    /// A window of short messages may come before their publishers stop, so the subscriber has to read that
    /// much in each [`PERIOD`]. A long message adds to that, but its publisher waits for several deadlines.
    fn keeps_pace(&mut self, window_bytes: usize, now: Duration) -> bool {
        if self.client.has_stopped_reading(now) {
            return false;
        }
        if now < self.since + PERIOD {
            return true;
        }
        let unread_bytes = unread_bytes(&self.client);
        let read_bytes = self.owed_bytes.saturating_sub(unread_bytes);
        self.since = now;
        self.owed_bytes = unread_bytes;
        read_bytes >= window_bytes
    }
}

fn unread_bytes(client: &ApiConnection) -> usize {
    own_bytes(client) + client.queue.borrow().message_bytes()
}

/// The output that it shares with no other subscriber. Its requests do not count, or a client that
/// publishes on its own channel could hold itself up.
fn own_bytes(client: &ApiConnection) -> usize {
    client.queue.borrow().unsent_bytes() + client.kept_bytes.get()
}

/// The unread bytes that a subscriber may have, usually and when `buffers_max` is nearly used.
const UNREAD_BYTES_MAX: usize = 32 << 20;
const SCARCE_BYTES_MAX: usize = 256 << 10;
/// It is shorter than the default of `request_deadline`, so that a publisher gets no error.
const PERIOD: Duration = Duration::from_secs(3);
