//! Decides which writes a full shard still takes, so that its users can free memory.
//!
//! A shorter value may need a page of another size class, and a long one has room of its own until it is
//! committed. The cap would refuse both, although the records shrink. The rule looks only at the records,
//! so owners and replicas agree.

use proto::key::{KEY_BYTES, Key};

use super::{Shard, WriteError, extended};
use crate::store::PutError;
use crate::store::record::{HEAD_BYTES, Record};

impl Shard {
    /// Says whether the next writes only move values or members to other keys. Those may add a name or a
    /// head, and so get half of the reserve for copies. The replicas then have room for them too.
    #[doc(hidden)]
    pub const fn set_moving(&mut self, is_moving: bool) {
        self.is_moving = is_moving;
    }

    /// Repeats a `write` that has failed with `error`, if its `records` are entitled to a higher cap.
    #[cold]
    pub(super) fn retry_if_freeing<T>(
        &mut self,
        error: WriteError,
        records: &[Record<'_>],
        write: impl FnOnce(&mut Self) -> Result<T, WriteError>,
    ) -> Result<T, WriteError> {
        let is_full = matches!(error, WriteError::Store(PutError::Full { .. }));
        match is_full.then(|| self.cap_for(records)) {
            Some(cap) if cap > self.store.memory_max() => self.with_cap(cap, write),
            _ => Err(error),
        }
    }

    fn cap_for(&self, records: &[Record<'_>]) -> u64 {
        let (mut added, mut replaced, mut deleted) = (0, 0, 0);
        for record in records {
            let old = self.content_bytes(&record.key).map_or(0, |it| HEAD_BYTES + it);
            if record.value.is_some() {
                // An end does not count: a lifetime adds one, and no record has two.
                added += HEAD_BYTES + record.stored_bytes() - record.end_bytes();
                replaced += old;
            } else {
                deleted += old;
            }
        }
        if added <= replaced + deleted {
            return u64::MAX;
        }
        let cap = self.store.memory_max();
        let reserve = if self.is_moving { (extended(cap) - cap) / 2 } else { 0 };
        cap.saturating_add(reserve + deleted as u64)
    }

    /// The bytes of the newest value of a key and of its label; `None` if it has no value.
    fn content_bytes(&self, key: &Key) -> Option<usize> {
        match self.in_flight.find(self.store.probe(key).hash(), key) {
            Some(write) => Some(write.promise?.body_bytes() as usize - usize::from(write.end_bytes)),
            None => self.store.record(key).filter(|it| it.value.is_some()).map(|it| it.content_bytes()),
        }
    }

    /// The memory of the values by the measure of this rule, which no write beyond the cap enlarges.
    pub(super) fn value_bytes(&self) -> u64 {
        let key_bytes = (self.store.len() + self.store.tombstones()) * KEY_BYTES as u64;
        self.store.payload_bytes() - key_bytes + self.store.len() * HEAD_BYTES as u64
    }
}
