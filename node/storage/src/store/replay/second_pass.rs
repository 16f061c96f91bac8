//! Bounds the memory of expired bases. A log may hold far more of them than its store ever had at once, so a
//! caller that can read it twice lets the replay drop them. In the rare case that a delta then prolongs one,
//! a second pass builds only those values.

use proto::time::Now;

use super::{PRUNE_BYTES_MAX, Replay, wall_ms};
use crate::store::copied::{copy_of, record_of};
use crate::store::delta::Delta;
use crate::store::record::{Record, is_expired};
use crate::store::{Origin, PutError, Store};

#[derive(Default)]
pub(super) struct Dropping {
    /// The cap of the store at the start. A replay may raise it for records, but not for bases.
    memory_max: u64,
    /// The bytes of the bases that were left after the last look at them.
    kept_bytes: u64,
    has_dropped: bool,
}

/// Call this before the first entry of a log.
pub fn allow(store: &mut Store) {
    store.replay.get_or_insert_default().dropping = Some(Dropping {
        memory_max: store.memory_max,
        ..Dropping::default()
    });
}

/// Call this after the last entry. Returns whether [`restore`] has to get all records of the log again.
pub fn begin(store: &mut Store, now: Now) -> bool {
    let Some(replay) = &mut store.replay else {
        return false;
    };
    replay.expired.clear();
    replay
        .orphans
        .retain(|_, it| !is_expired(it.expiry_ms, now.wall_ms));
    replay.dropping.take().is_some_and(|it| it.has_dropped) && !replay.orphans.is_empty()
}

/// Follows the value of a key whose last delta has lacked its base, and stores it at that delta.
pub fn restore(
    store: &mut Store,
    record: &Record<'_>,
    segment: u64,
    now: Now,
) -> Result<(), PutError> {
    let place = (record.key.slot(), record.key);
    let Some(replay) = &mut store.replay else {
        return Ok(());
    };
    let Some(orphan) = replay.orphans.get(&place) else {
        return Ok(());
    };
    if record.value.is_none() || record.version.stamp == 0 {
        replay.drop_replaced(record);
        return Ok(());
    }
    let Some(delta) = Delta::of(record) else {
        replay
            .expired
            .insert(record.key, (copy_of(record), segment));
        return Ok(());
    };
    let base = replay.expired.get_mut(&record.key);
    let Some((whole, _)) = base.filter(|(it, _)| it.entry.version == delta.base) else {
        return Ok(());
    };
    super::apply_delta(whole, record, &delta);
    if record.version == orphan.version
        && let Some((whole, segment)) = replay.expired.remove(&record.key)
    {
        replay.orphans.remove(&place);
        // Compaction has to rewrite the value before it frees the segment of the base.
        let origin = Origin::new(Some(place.0), segment);
        store.put_probed(store.probe(&record.key), &record_of(&whole), origin, now)?;
    }
    Ok(())
}

impl Replay {
    /// Drops the bases that had expired when the log got this stamp, and all if they still exceed the
    /// memory that the records leave free.
    pub(super) fn drop_bases(&mut self, stamp: u64, used_bytes: u64) {
        let Some(dropping) = &mut self.dropping else {
            return;
        };
        let free_bytes = dropping.memory_max.saturating_sub(used_bytes);
        // Each look visits all bases, so enough of them have to come in between.
        let step_bytes = (dropping.memory_max / 256)
            .min(PRUNE_BYTES_MAX)
            .max(dropping.kept_bytes / 16);
        if self.added_bytes <= step_bytes
            && dropping.kept_bytes <= free_bytes.saturating_add(step_bytes)
        {
            return;
        }
        let (count, by_ms) = (
            self.expired.len(),
            wall_ms(stamp).saturating_sub(STAMP_LEAD_MS),
        );
        self.expired
            .retain(|_, (it, _)| !is_expired(it.expiry_ms, by_ms));
        let values = self.expired.values().flat_map(|(it, _)| &it.value);
        dropping.kept_bytes = values.map(|it| it.len() as u64 + BASE_OVERHEAD_BYTES).sum();
        if dropping.kept_bytes > free_bytes {
            self.expired.clear();
            dropping.kept_bytes = 0;
        }
        dropping.has_dropped |= self.expired.len() < count;
        self.added_bytes = 0;
    }
}

/// The stamps of other hosts are seldom further ahead. If they are, that only costs the second pass.
const STAMP_LEAD_MS: u64 = 1_000;

/// About the memory of a base besides its value.
const BASE_OVERHEAD_BYTES: u64 = 256;
