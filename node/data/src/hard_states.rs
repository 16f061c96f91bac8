//! The last hard state and the rank of each slot in the logs of a folder, as its node would restore
//! them. A tool that rewrites or rescues a log carries these over: without its term a host could follow a replaced
//! owner, and with too low a rank its copy could lose a claim to an older one.

use std::collections::BTreeMap;
use std::iter;

use proto::membership::HardState;
use proto::rank::Rank;
use proto::slot::Slot;
use storage::wal::entry::Entry;
use storage::wal::hard_state::{EncodedHardState, HARD_STATE_COPIES};

#[derive(Default)]
pub(crate) struct HardStates {
    /// The rank of a whole copy has no position here, so that many slots are equal.
    of_slot: BTreeMap<Slot, (HardState, Option<Rank>)>,
    /// The greatest stamp of each slot. Its record may have ended since.
    positions: BTreeMap<Slot, u64>,
}

impl HardStates {
    /// Call this for the entries of a log in their order, because the last hard state of a slot counts. A position
    /// only rises, so records and positions may come before or after it.
    pub(crate) fn apply(&mut self, entry: &Entry<'_>) {
        match entry {
            Entry::HardState(entry) => {
                let ranked = iter::repeat((entry.hard_state(), entry.rank()));
                self.of_slot.extend(entry.slots().into_iter().zip(ranked));
                for (slot, stamp) in entry.positions() {
                    self.raise(slot, stamp);
                }
            }
            // A write raises the rank of a whole copy without an entry of its own.
            Entry::Record(record) if !record.is_forget() => {
                self.raise(record.key.slot(), record.version.stamp);
            }
            Entry::Record(_) | Entry::Commit(_) | Entry::DroppedSlot(_) => {}
        }
    }

    pub(crate) fn get(&self, slot: Slot) -> Option<&HardState> {
        self.of_slot.get(&slot).map(|(hard_state, _)| hard_state)
    }

    pub(crate) fn rank(&self, slot: Slot) -> Option<Rank> {
        let mut rank = self.of_slot.get(&slot)?.1?;
        if rank.is_whole() {
            rank.position = self.positions.get(&slot).copied().unwrap_or(0);
        }
        Some(rank)
    }

    pub(crate) fn has_memberships(&self) -> bool {
        self.of_slot.values().any(|(it, _)| it.membership.is_some())
    }

    /// The entries that give some slots the same hard states and ranks in a new log.
    pub(crate) fn entries(&self, is_wanted: impl Fn(Slot) -> bool) -> Vec<EncodedHardState> {
        let (mut equals, mut positions) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        for (&slot, ranked) in self.of_slot.iter().filter(|(slot, _)| is_wanted(**slot)) {
            equals.entry(ranked).or_default().push(slot);
            let rank = self
                .rank(slot)
                .filter(|it| it.is_whole() && it.position > 0);
            positions.extend(rank.map(|it| (slot, it.position)));
        }
        let hard_states = equals
            .iter()
            .map(|((hard_state, rank), slots)| EncodedHardState::ranked(hard_state, *rank, slots));
        // The new log lacks the records that have ended, so the positions get entries of their own.
        let positions = positions.chunks(POSITIONS_IN_ENTRY_MAX);
        let entries = positions
            .map(EncodedHardState::of_positions)
            .chain(hard_states);
        let entries = Vec::from_iter(entries);
        // The list is repeated as a whole, so that the copies of an entry lie apart.
        iter::repeat_n(entries, HARD_STATE_COPIES)
            .flatten()
            .collect()
    }

    fn raise(&mut self, slot: Slot, stamp: u64) {
        let position = self.positions.entry(slot).or_default();
        *position = stamp.max(*position);
    }
}

/// An entry fits into one block of the log.
const POSITIONS_IN_ENTRY_MAX: usize = 384;
