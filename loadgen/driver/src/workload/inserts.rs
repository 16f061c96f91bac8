//! Counts the keys that the threads of a run add, so that reads choose only keys that were written.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

pub struct Inserts {
    /// The next key to add.
    next: AtomicU64,
    /// The last key for which there is room.
    last: u64,
    /// The writes of all keys below this one have ended.
    written: AtomicU64,
    /// Keys above `written` whose writes have ended.
    early: Mutex<BTreeSet<u64>>,
}

impl Inserts {
    /// The run begins with `keys` keys and may add `room` more.
    pub(crate) fn new(keys: u64, room: u64) -> Self {
        Self {
            next: keys.into(),
            last: keys + room.max(1) - 1,
            written: keys.into(),
            early: Mutex::default(),
        }
    }

    /// The key of the next insert. If there is no room for more keys, it is the last one again.
    pub(crate) fn add(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed).min(self.last)
    }

    /// How many keys exist. Writes that are under way do not count, nor do the keys after them.
    pub fn written(&self) -> u64 {
        self.written.load(Ordering::Relaxed)
    }

    /// Called when a write has ended. A failed one counts as well, as in YCSB: otherwise no later
    /// key would ever be read.
    pub(crate) fn end(&self, key: u64) {
        if key < self.written() {
            return;
        }
        let mut early = self.early.lock().unwrap_or_else(PoisonError::into_inner);
        early.insert(key);
        let mut written = self.written();
        while early.remove(&written) {
            written += 1;
        }
        self.written.store(written, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_counts_when_all_before_it_are_written() {
        let inserts = Inserts::new(10, 3);
        assert_eq!([inserts.add(), inserts.add(), inserts.add()], [10, 11, 12]);
        inserts.end(3);
        inserts.end(11);
        assert_eq!(inserts.written(), 10);
        inserts.end(10);
        assert_eq!(inserts.written(), 12);
        assert_eq!(inserts.add(), 12, "there is no room for more");
        inserts.end(12);
        inserts.end(12);
        assert_eq!(inserts.written(), 13);
        assert!(inserts.early.lock().unwrap().is_empty());
    }
}
