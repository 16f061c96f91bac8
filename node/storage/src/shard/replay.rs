//! Applies the entries of a log to a store.

use proto::time::Now;

use crate::store::{Origin, PutError, Store, replay};
use crate::wal::disk::{DiskError, DiskErrorKind};
use crate::wal::entry::Entry;
use crate::wal::names::{FileName, SegmentNumber};
use crate::wal::recovery::RecoveryError;

/// Applies entries of a segment to a store. It prefetches for all of them first, so that their cache
/// misses overlap. If it `keeps_expired` values, it does not trust the clock. Call [`end_replay`]
/// after the last entry of a log.
pub fn restore(
    store: &mut Store,
    stamp: &mut u64,
    segment: SegmentNumber,
    entries: &[Entry<'_>],
    keeps_expired: bool,
    now: Now,
) -> Result<(), PutError> {
    let prepare = |entry: &Entry<'_>| {
        let Entry::Record(record) = entry else {
            return None;
        };
        let slot = record.key.slot();
        store.warm_slot(slot);
        Some((store.prepare(&record.key), slot))
    };
    let mut places: Vec<_> = entries.iter().map(prepare).collect();
    for (probe, _) in places.iter_mut().flatten() {
        store.warm(probe);
    }
    for (entry, place) in entries.iter().zip(places) {
        if let (Entry::Record(record), Some((probe, slot))) = (entry, place) {
            *stamp = record.version.stamp.max(*stamp);
            let origin = Origin::new(Some(slot), segment.0);
            replay::restore(store, *record, (probe, origin), keeps_expired, now)?;
        } else if let Entry::DroppedSlot(slot) = entry {
            store.drop_slot(*slot);
            replay::drop_orphans(store, *slot, |_, _| true);
        } else if let Entry::HardState(entry) = entry {
            replay::note_hard_state(store, &entry.hard_state(), entry.slots());
        }
    }
    replay::prune_expired(store, *stamp);
    Ok(())
}

/// Call this after the last entry of a log, with the greatest stamp in it. It fails if a value
/// that has not expired is missing, because the log has only deltas of it.
pub fn end_replay(store: &mut Store, stamp: u64, now: Now) -> Result<(), RecoveryError> {
    replay::end(store, stamp, now).map_or(Ok(()), |(key, segment)| {
        Err(RecoveryError::Unreadable {
            file: FileName::Segment(SegmentNumber(segment)),
            error: DiskError {
                kind: DiskErrorKind::Broken,
                reason: format!("it changes the value of key {key}, which no segment has"),
            },
        })
    })
}
