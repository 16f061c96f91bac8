//! The position of each slot: the greatest stamp that it has committed.
//!
//! The record with that stamp may end or be dropped. So a position gets an entry of its own before
//! compaction frees the segment with that record. Otherwise a restart would lower the slot's rank.

use std::collections::BTreeSet;

use proto::planted::{self, Shortcut};
use proto::slot::{SLOTS, Slot};

use crate::store::prefetch;
use crate::wal::hard_state::EncodedHardState;
use crate::wal::names::SegmentNumber;

#[derive(Default)]
pub(super) struct Positions {
    /// Each slot's stamp, and a segment that has it. It is empty until there is one.
    of_slot: Vec<(u64, SegmentNumber)>,
    /// The slots whose positions are to be logged.
    unlogged: BTreeSet<Slot>,
    /// No whole copy needs an earlier segment for its position. `None` if there was no whole copy.
    oldest: Option<SegmentNumber>,
}

impl Positions {
    pub(super) fn get(&self, slot: Slot) -> u64 {
        self.of_slot
            .get(usize::from(slot.number()))
            .map_or(0, |it| it.0)
    }

    /// Whether any slot has a position. Otherwise commits need not note theirs.
    #[inline]
    pub(super) const fn is_used(&self) -> bool {
        self.oldest.is_some()
    }

    pub(super) fn oldest(&self) -> Option<SegmentNumber> {
        self.oldest
            .filter(|_| !planted::takes(Shortcut::PositionFromRecords))
    }

    /// Begins to load the position of a slot into the processor's cache.
    #[inline]
    pub(super) fn prefetch(&self, slot: Slot) {
        self.of_slot
            .get(usize::from(slot.number()))
            .into_iter()
            .for_each(prefetch);
    }

    pub(super) fn are_logged(&self) -> bool {
        self.unlogged.is_empty()
    }

    /// A segment has a record or a position with this stamp.
    #[inline]
    pub(super) fn note(&mut self, slot: Slot, stamp: u64, segment: SegmentNumber) {
        if self.of_slot.is_empty() {
            self.of_slot = vec![(0, SegmentNumber(0)); usize::from(SLOTS)];
        }
        let position = &mut self.of_slot[usize::from(slot.number())];
        *position = (stamp, segment).max(*position);
    }

    /// A copy is whole, so compaction has to look after the positions.
    pub(super) fn note_whole(&mut self) {
        self.oldest = Some(SegmentNumber(0));
    }

    /// A copy becomes whole, and its position is at least `stamp`.
    pub(super) fn raise(&mut self, slot: Slot, stamp: u64, has_log: bool) {
        self.note(slot, stamp, SegmentNumber(0));
        self.note_whole();
        self.unlogged.extend(has_log.then_some(slot));
    }

    /// Logs the positions of whole copies again that need a segment up to `last`. Returns whether
    /// there are any.
    pub(super) fn move_from(
        &mut self,
        last: SegmentNumber,
        is_whole: impl Fn(Slot) -> bool,
    ) -> bool {
        if self.oldest().is_none() {
            return false;
        }
        let placed = Slot::all()
            .zip(&self.of_slot)
            .filter(|(slot, _)| is_whole(*slot));
        let mut oldest = last.next();
        for (slot, (_, segment)) in placed.filter(|(_, (_, segment))| *segment <= last) {
            self.unlogged.insert(slot);
            oldest = oldest.min(*segment);
        }
        self.oldest = Some(oldest);
        oldest <= last
    }

    /// The entries of the positions that are to be logged.
    pub(super) fn encode(&mut self) -> Vec<EncodedHardState> {
        let slots = std::mem::take(&mut self.unlogged);
        let positions = Vec::from_iter(slots.into_iter().map(|slot| (slot, self.get(slot))));
        positions
            .chunks(ENTRY_SLOTS_MAX)
            .map(EncodedHardState::of_positions)
            .collect()
    }
}

/// An entry fits into one block of the log.
const ENTRY_SLOTS_MAX: usize = 384;
