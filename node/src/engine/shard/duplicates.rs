//! Remembers which records the log has more than once with the same version. The version alone
//! would make compaction keep all of them for ever.
//!
//! Duplicates arise when the process ends before compaction has freed a segment whose records it
//! has moved, and when a host gets back a slot that it has dropped.

use std::collections::BTreeMap;

use proto::key::Key;
use proto::slot::Slot;

use crate::engine::wal::names::Lsn;

/// Keys and slots, each with the lsn before which none of its records is needed.
#[derive(Default)]
pub(crate) struct Duplicates {
    keys: BTreeMap<Key, Lsn>,
    slots: BTreeMap<Slot, Lsn>,
    /// The greatest of these lsns.
    last: Lsn,
}

impl Duplicates {
    /// Notes that the committed entry `lsn` repeats the newest record of `key`.
    pub(super) fn note_repeated(&mut self, key: Key, lsn: Lsn) {
        self.keys.insert(key, lsn);
        self.last = lsn;
    }

    /// Notes that the committed entry `lsn` drops a slot.
    pub(super) fn note_dropped(&mut self, slot: Slot, lsn: Lsn) {
        self.slots.insert(slot, lsn);
        self.last = lsn;
    }

    /// Whether a later entry makes the record `lsn` needless. Compaction asks in the order of the
    /// log, so all notes are freed when it has reached the last one.
    pub(super) fn is_needless(&mut self, key: &Key, lsn: Lsn) -> bool {
        if lsn < self.last {
            let is_before = |later: Option<&Lsn>| later.is_some_and(|later| lsn < *later);
            return is_before(self.keys.get(key)) || is_before(self.slots.get(&key.slot()));
        }
        if self.last != Lsn::default() {
            *self = Self::default();
        }
        false
    }
}
