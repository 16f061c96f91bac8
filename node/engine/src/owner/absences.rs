//! Lets WATCH notice that an absent key was set and deleted again, whether or not a tombstone is left.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::key::Key;

/// The number of the present absence of each watched key. A forgotten one gets a new number, which
/// only makes a client try again.
#[derive(Debug, Default)]
pub(super) struct Absences {
    recent: BTreeMap<Key, u64>,
    older: BTreeMap<Key, u64>,
    last: u64,
    /// When `older` is forgotten; `None` if both are empty.
    turn_at: Option<Duration>,
}

impl Absences {
    pub(super) fn number(&mut self, key: Key, now: Duration) -> u64 {
        self.age(now);
        self.turn_at.get_or_insert(now + KEEP_TIME);
        self.last += 1;
        *self
            .recent
            .entry(key)
            .or_insert(self.older.remove(&key).unwrap_or(self.last))
    }

    #[inline(always)]
    pub(super) fn handle_write(&mut self, key: &Key, now: Duration) {
        if self.turn_at.is_some() {
            self.end(key, now);
        }
    }

    #[inline(never)]
    fn end(&mut self, key: &Key, now: Duration) {
        self.recent.remove(key);
        self.older.remove(key);
        self.age(now);
    }

    fn age(&mut self, now: Duration) {
        if self.recent.len() >= KEYS_MAX || self.turn_at.is_some_and(|at| at <= now) {
            self.older = std::mem::take(&mut self.recent);
            self.turn_at = (!self.older.is_empty()).then_some(now + KEEP_TIME);
        }
    }
}

const KEEP_TIME: Duration = Duration::from_secs(300);
const KEYS_MAX: usize = 32 * 1024;
