//! The hard states and ranks of a shard's slots, and their way into the log.
//!
//! A hard state is visible at once. Its slot is *changed* until the end of the turn. Its entry is then
//! *ready* until the log takes it, and *unsynced* until it is durable. Entries keep their order, so
//! the last one of a slot in the log is the newest.

mod positions;
mod table;
mod ties;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proto::membership::HardState;
use proto::message::round::Generation;
use proto::rank::Rank;
use proto::slot::{SLOTS, Slot, SlotSet};

use self::positions::Positions;
use self::table::{Ranked, Table};
pub use self::ties::GenerationCounter;
use super::{Backing, Shard};
use crate::store::record::Record;
use crate::wal::entry::Entry;
use crate::wal::hard_state::{EncodedHardState, HARD_STATE_COPIES, HardStateEntry};
use crate::wal::log::{Demands, Log};
use crate::wal::names::{Lsn, SegmentNumber};

impl Shard {
    /// The last hard state that was set for a slot, durable or not; the default if there is none.
    #[inline]
    #[must_use]
    pub fn hard_state(&self, slot: Slot) -> &HardState {
        &self.hard_states.table.get(slot).0
    }

    /// The last rank that was set for a slot. That of a whole copy moves on with each committed write.
    #[must_use]
    pub fn rank(&self, slot: Slot) -> Option<Rank> {
        let rank = self.hard_states.table.get(slot).1?;
        Some(if rank.is_whole() {
            Rank::whole(rank.term, self.position(slot))
        } else {
            rank
        })
    }

    /// The greatest stamp that a slot with a rank has committed, or was given as its position.
    pub fn position(&self, slot: Slot) -> u64 {
        self.hard_states.positions.get(slot)
    }

    /// Sets the rank of a slot, which the log gets as a part of its hard state. The records of a whole copy
    /// must be committed up to its position.
    pub fn set_rank(&mut self, slot: Slot, mut rank: Option<Rank>) -> u64 {
        if let Some(rank) = rank.as_mut().filter(|it| it.is_whole()) {
            // Without their positions, many slots have equal hard states.
            let (position, has_log) = (std::mem::take(&mut rank.position), self.has_log());
            self.observe(position);
            self.hard_states.positions.raise(slot, position, has_log);
        }
        self.set_ranked(slot, (self.hard_state(slot).clone(), rank))
    }

    /// Appends all hard states now, so that they precede the next record in the log. Returns whether the
    /// log has taken them.
    pub fn flush_hard_states(&mut self) -> bool {
        if let Backing::Open(log) = &mut self.backing {
            self.hard_states.append(log, self.stamp);
        }
        self.hard_states.are_appended()
    }

    /// The slots with a membership whose highest term has this tie, if there are any, and a number above 0
    /// that changes whenever they do.
    pub fn tied_slots(&self, tie: u64) -> Option<(u64, &SlotSet)> {
        self.hard_states.table.ties.get(tie)
    }

    /// Raises this counter from now on, before a slot leaves any of the [`Shard::tied_slots`].
    pub fn count_generations(&mut self, counter: Option<GenerationCounter>) {
        self.hard_states.table.ties.generations = counter;
    }

    /// The present generation of the process, if it counts them.
    #[must_use]
    pub fn generation(&self) -> Option<Generation> {
        let counter = self.hard_states.table.ties.generations.as_ref();
        counter.map(|it| Generation(it(0)))
    }

    /// Whether any slot has a membership.
    #[must_use]
    pub const fn has_memberships(&self) -> bool {
        self.hard_states.has_memberships()
    }

    /// Sets the hard state of a slot, and returns a ticket for [`Shard::hard_states_synced`]. The log
    /// gets it at the end of the turn, even if it is unchanged. Slots that get equal hard states in one
    /// turn survive a crash together or not at all.
    pub fn set_hard_state(&mut self, slot: Slot, hard_state: HardState) -> u64 {
        self.set_ranked(slot, (hard_state, self.hard_states.table.get(slot).1))
    }

    fn set_ranked(&mut self, slot: Slot, hard_state: Ranked) -> u64 {
        if hard_state.0.is_member() {
            self.lost_memberships.remove(&slot);
        }
        self.hard_states.table.set(slot, hard_state);
        self.hard_states.ticket += 1;
        if self.has_log() {
            self.hard_states.change(slot);
        } else {
            self.hard_states.synced = self.hard_states.ticket;
        }
        self.hard_states.ticket
    }

    /// All hard states up to this ticket are durable, and so are the records before them that the log
    /// has not dropped.
    #[must_use]
    pub const fn hard_states_synced(&self) -> u64 {
        self.hard_states.synced
    }

    /// Whether hard states cannot be logged, because the disk has failed or has no room at all. The
    /// shard logs them by itself when there is room again.
    #[inline]
    #[must_use]
    pub fn is_stuck(&self) -> bool {
        let next = self.hard_states.ready.front();
        let bytes = || next.map_or(0, |next| next.entry().padded_bytes());
        match &self.backing {
            Backing::Memory | Backing::Recovering(_) => false,
            Backing::Open(log) => {
                (next.is_some() || !log.is_healthy()) && !log.takes_hard_state(bytes())
            }
            Backing::Failed(_) => true,
        }
    }
}

#[derive(Default)]
pub(super) struct HardStates {
    table: Table,
    positions: Positions,
    changed: Vec<Slot>,
    /// The same slots as a set.
    is_changed: Option<SlotSet>,
    ready: VecDeque<Ready>,
    unsynced: VecDeque<(Lsn, SegmentNumber, Ready)>,
    /// The last ticket that was given, the last durable one, and that of the last move.
    ticket: u64,
    synced: u64,
    moved: u64,
    /// For each slot, the segment of its last durable entry. It is empty until there is one.
    segments: Vec<Option<SegmentNumber>>,
    /// How often each segment is in that list.
    slots_in: BTreeMap<SegmentNumber, usize>,
}

struct Ready {
    encoded: EncodedHardState,
    /// The ticket that is synced with this entry, if it is the last one of a turn.
    ticket: Option<u64>,
}

impl HardStates {
    pub(super) const fn has_memberships(&self) -> bool {
        self.table.has_memberships()
    }

    /// Whether the log has taken all hard states.
    #[inline]
    pub(super) fn are_appended(&self) -> bool {
        self.changed.is_empty() && self.positions.are_logged() && self.ready.is_empty()
    }

    /// Whether hard states wait only for the end of a turn.
    pub(super) fn are_due(&self) -> bool {
        !self.changed.is_empty() && self.ready.is_empty()
    }

    /// Applies an entry that a recovery has read.
    pub(super) fn restore(&mut self, entry: HardStateEntry<'_>, segment: SegmentNumber) {
        let (hard_state, slots) = ((entry.hard_state(), entry.rank()), entry.slots());
        if hard_state.1.is_some_and(|it| it.is_whole()) {
            self.positions.note_whole();
        }
        for &slot in &slots {
            if !self.is_changed.as_ref().is_some_and(|it| it.contains(slot)) {
                self.table.set(slot, hard_state.clone());
            }
        }
        self.place(entry, segment);
    }

    /// Notes a record that a recovery has read.
    #[inline]
    pub(super) fn restore_record(
        &mut self,
        record: &Record<'_>,
        slot: Slot,
        segment: SegmentNumber,
    ) {
        if !record.is_forget() {
            self.positions.note(slot, record.version.stamp, segment);
        }
    }

    /// Prepares for the commit of a record of this slot.
    #[inline]
    pub(super) fn warm(&self, slot: Option<Slot>) {
        if let Some(slot) = slot.filter(|_| self.positions.is_used()) {
            self.positions.prefetch(slot);
        }
    }

    /// Notes a record that the log has committed.
    #[inline]
    pub(super) fn commit_record(
        &mut self,
        record: &Record<'_>,
        slot: Option<Slot>,
        segment: SegmentNumber,
    ) {
        if self.positions.is_used() {
            self.restore_record(record, slot.unwrap_or_else(|| record.key.slot()), segment);
        }
    }

    /// Appends as many entries as the log takes.
    #[inline]
    pub(super) fn append(&mut self, log: &mut Log, stamp: u64) {
        if let Some(last) = log.held_up().filter(|_| self.moved <= self.synced) {
            log.note_moved(self.move_from(last));
        } else if self.are_appended() {
            return;
        }
        while !self.are_appended() {
            if self.ready.is_empty() {
                self.encode();
            }
            let Some((lsn, segment)) = log.append_hard_state(&self.ready[0].entry(), stamp) else {
                break;
            };
            let appended = self.ready.pop_front().map(|ready| (lsn, segment, ready));
            self.unsynced.extend(appended);
        }
        log.set_demands(self.demands());
    }

    /// Notes the entries that have become durable, and those that the log has dropped.
    pub(super) fn settle(&mut self, log: &mut Log) {
        if self.unsynced.is_empty() {
            return;
        }
        let (durable, last) = (log.last_durable(), log.last_appended());
        while self.unsynced.front().is_some_and(|it| it.0 <= durable)
            && let Some((_, segment, ready)) = self.unsynced.pop_front()
        {
            self.place(ready.encoded.entry(), segment);
            self.synced = ready.ticket.unwrap_or(self.synced);
        }
        while self.unsynced.back().is_some_and(|it| it.0 > last)
            && let Some((.., ready)) = self.unsynced.pop_back()
        {
            self.ready.push_front(ready);
        }
        log.set_demands(self.demands());
    }

    /// Tells the log about the hard states that were set in this turn.
    #[inline]
    pub(super) fn renew_demands(&self, log: &mut Log) {
        if !self.are_appended() {
            log.set_demands(self.demands());
        }
    }

    pub(super) fn demands(&self) -> Demands {
        let first = self.unsynced.front();
        let oldest = self.slots_in.keys().next().copied();
        Demands {
            oldest: oldest
                .or(first.map(|(_, segment, _)| *segment))
                .into_iter()
                .chain(self.positions.oldest())
                .min(),
            awaited: first.map(|(lsn, ..)| *lsn),
            live_bytes: self.table.log_bytes(),
        }
    }

    fn change(&mut self, slot: Slot) {
        let empty = || SlotSet::up_to(Slot::new(SLOTS - 1));
        let is_changed = self.is_changed.get_or_insert_with(empty);
        if !is_changed.contains(slot) {
            is_changed.set(slot, true);
            self.changed.push(slot);
        }
    }

    /// Makes the entries of the changed slots.
    fn encode(&mut self) {
        let (mut changed, table) = (std::mem::take(&mut self.changed), &self.table);
        self.is_changed = None;
        // Neighbouring slots mostly have equal hard states, and this sort makes use of such runs.
        changed.sort_by_key(|slot| (table.number(*slot), slot.number()));
        let equals = changed.chunk_by(|one, other| table.number(*one) == table.number(*other));
        let encode = |slots: &[Slot]| {
            let (hard_state, rank) = table.get(slots[0]);
            EncodedHardState::ranked(hard_state, *rank, slots)
        };
        // A copy must not be whole in the log before its position is there.
        let mut entries = self.positions.encode();
        entries.extend(equals.map(encode));
        for encoded in std::iter::repeat_n(entries, HARD_STATE_COPIES).flatten() {
            let ticket = None;
            self.ready.push_back(Ready { encoded, ticket });
        }
        self.ready.back_mut().expect("a slot has changed").ticket = Some(self.ticket);
    }

    /// Logs the hard states again that need a segment up to `last`, and returns their bytes. Other
    /// slots with equal hard states go along, so that scattered entries become one.
    fn move_from(&mut self, last: SegmentNumber) -> u64 {
        let placed = Slot::all().zip(&self.segments);
        let old = placed.filter(|(_, segment)| segment.is_some_and(|it| it <= last));
        let mut numbers: Vec<_> = old.filter_map(|it| self.table.number(it.0)).collect();
        numbers.dedup();
        let numbers = BTreeSet::from_iter(numbers);
        for slot in Slot::all() {
            if (self.table.number(slot)).is_some_and(|it| numbers.contains(&it)) {
                self.change(slot);
            }
        }
        let is_whole = |slot| self.table.get(slot).1.is_some_and(|it| it.is_whole());
        let has_positions = self.positions.move_from(last, is_whole);
        self.ticket += u64::from(!numbers.is_empty() || has_positions);
        self.moved = self.ticket;
        numbers.iter().map(|it| self.table.log_bytes_of(*it)).sum()
    }

    /// Notes that an entry is durable in a segment.
    fn place(&mut self, entry: HardStateEntry<'_>, segment: SegmentNumber) {
        for (slot, stamp) in entry.positions() {
            self.positions.note(slot, stamp, segment);
        }
        self.segments.resize(usize::from(SLOTS), None);
        for slot in entry.slots() {
            let old = self.segments[usize::from(slot.number())].replace(segment);
            if old == Some(segment) {
                continue;
            }
            *self.slots_in.entry(segment).or_default() += 1;
            if let Some(old) = old {
                let left = self.slots_in.get_mut(&old).expect("the slot was counted");
                *left -= 1;
                if *left == 0 {
                    self.slots_in.remove(&old);
                }
            }
        }
    }
}

impl Ready {
    fn entry(&self) -> Entry<'_> {
        Entry::HardState(self.encoded.entry())
    }
}
