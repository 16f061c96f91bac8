//! Decides which writes a full shard still takes, so that its users can free memory.
//!
//! A shorter value may need a page of another size class, and a long one has room of its own until it is
//! committed. The cap would refuse both, although the records shrink. So:
//!
//! - A write that makes no record longer always passes.
//! - A write that sets a lifetime or moves bytes to another key passes while the values themselves take no more than
//!   the cap for copies. Such writes can add a little, and would otherwise do so without end.
//!
//! A replica applies the same rules to its higher cap.

use proto::key::{KEY_BYTES, Key};

use super::{Shard, WriteError, extended};
use crate::store::PutError;
use crate::store::record::{HEAD_BYTES, Record};

impl Shard {
    /// Says whether the next writes may move values or members to other keys, and so add a name or a head.
    #[doc(hidden)]
    pub const fn set_moving(&mut self, is_moving: bool) {
        self.is_moving = is_moving;
    }

    /// Repeats a `write` that has failed with `error`, if its `records` may pass the cap.
    #[cold]
    pub(super) fn retry_if_freeing<T>(
        &mut self,
        error: WriteError,
        records: &[Record<'_>],
        write: impl FnOnce(&mut Self) -> Result<T, WriteError>,
    ) -> Result<T, WriteError> {
        let is_full = matches!(error, WriteError::Store(PutError::Full { .. }));
        match is_full && self.may_pass_cap(records) {
            true => self.with_cap(u64::MAX, write),
            false => Err(error),
        }
    }

    fn may_pass_cap(&self, records: &[Record<'_>]) -> bool {
        let (mut new_bytes, mut old_bytes, mut longer) = (0, 0, 0);
        for record in records {
            let (old, old_end) = self.newest_bytes(&record.key).unwrap_or_default();
            old_bytes += old - old_end;
            if record.value.is_some() {
                let new = HEAD_BYTES + record.stored_bytes();
                new_bytes += new - record.end_bytes();
                longer += usize::from(new > old);
            }
        }
        let growth = new_bytes.saturating_sub(old_bytes);
        let is_entitled = growth == 0 || self.is_moving && longer < records.len();
        // The values do not include the writes in flight, each of which may add as much.
        let expected = self.value_bytes() + (growth * (self.in_flight.len() + 1)) as u64;
        longer == 0 || is_entitled && expected <= extended(self.store.memory_max())
    }

    /// The memory of the newest value of a key, and the part of it that holds its end.
    fn newest_bytes(&self, key: &Key) -> Option<(usize, usize)> {
        if let Some(write) = self.in_flight.find(self.store.probe(key).hash(), key) {
            return Some((
                HEAD_BYTES + write.promise?.body_bytes() as usize,
                write.end_bytes.into(),
            ));
        }
        let held = self.store.record(key).filter(|it| it.value.is_some())?;
        Some((HEAD_BYTES + held.body_bytes(), held.end_bytes()))
    }

    /// The memory of the values without ends, index and unused parts of pages.
    pub(super) fn value_bytes(&self) -> u64 {
        let key_bytes = (self.store.len() + self.store.tombstones()) * KEY_BYTES as u64;
        self.store.payload_bytes() - key_bytes + self.store.len() * HEAD_BYTES as u64
    }
}
