//! The room that a log keeps for the time when its disk is full.
//!
//! Deletes and hard states take room too, a block for each batch, and compaction needs up to a segment to free
//! one. So a log prepares a *reserve* of further segments, and counts as full as soon as it cannot renew it.
//! Half of the room that is left then is the *compaction room*, which only compaction uses:
//!
//! | room, in compaction rooms | effect on a full log |
//! |---|---|
//! | below 3/2 | compaction runs, however little it gains |
//! | below 5/4 | the deletes of clients wait for it |
//! | below 9/8 | the log refuses repairs, and deletes while compaction runs |
//! | below 1 | hard states wait for it |

use super::{Log, State};
use crate::wal::buffer::BLOCK_BYTES;
use crate::wal::report::AppendError;

/// The kinds of entries that a full log tells apart.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Urgency {
    /// It is refused.
    Value,
    /// A value without which its slot may have no majority, and so no reads and deletes.
    Repair,
    Delete,
}

impl Urgency {
    pub(crate) const fn of(is_delete: bool) -> Self {
        if is_delete { Self::Delete } else { Self::Value }
    }
}

impl Log {
    /// Sets the number of segments in the reserve.
    #[inline]
    pub(super) fn plan_reserve(&mut self) {
        self.reserve = match self.needs_reserve() {
            true => self.reserve_segments(),
            false => 0,
        };
        if self.is_full() && self.spares.get(self.reserve).is_some_and(|it| it.is_made) {
            self.reopen();
        }
    }

    /// At most a quarter of the room that `wal_space_percent` leaves beside the live records.
    fn reserve_segments(&self) -> usize {
        // This spares segments of the usual length two divisions in each turn.
        if self.segment_bytes() >= RESERVE_BYTES {
            return 1;
        }
        let percent = u64::from(self.config.space_percent.saturating_sub(100));
        let bytes = (self.live_bytes / 400 * percent).min(RESERVE_BYTES);
        (bytes / self.segment_bytes()).max(1) as usize
    }

    /// The reserve has shrunk, so the log can do without the segment for which the disk has no room.
    #[cold]
    fn reopen(&mut self) {
        if let Some(plan) = self.maker.abandon() {
            let surplus = self.spares.pop_back().map(|it| it.plan);
            assert_eq!(surplus, Some(plan), "spares are made in their order");
            self.next_segment = plan.number;
        }
        if self.maker.is_at_rest() && self.spares.iter().all(|it| it.is_made) {
            self.state = State::Open;
        }
    }

    #[inline]
    fn needs_reserve(&self) -> bool {
        let (live_bytes, segment_bytes) = (self.live_bytes, self.segment_bytes());
        // A start prepares no more than it needs, and the smallest stores fit into the last segment.
        if self.figures.batch_bytes.min(live_bytes) < segment_bytes / 2 {
            return false;
        }
        // A small store needs none if its compaction begins while two segments are still free.
        let has_room = || {
            let spares = self.spares.iter().filter(|it| it.is_made).count() as u64;
            let own_bytes = self.sealed_bytes + (1 + spares + self.maker.coming()) * segment_bytes;
            self.has_disk_room || own_bytes > self.warranted_bytes() + 2 * segment_bytes
        };
        live_bytes >= 2 * segment_bytes || !has_room()
    }

    /// Whether the reserve is ready, and the segment that values use next.
    #[inline]
    pub(super) fn has_reserve(&self) -> bool {
        self.reserve == 0 || self.spares.get(self.reserve).is_some_and(|it| it.is_made)
    }

    /// Whether a client's write has to wait: for the reserve, or on a full disk for compaction.
    #[inline]
    pub(crate) fn holds_up(&self, may_delete: bool) -> bool {
        (self.is_full() || !self.has_reserve()) && self.is_short(may_delete)
    }

    #[cold]
    fn is_short(&self, may_delete: bool) -> bool {
        if self.is_full() {
            let lacks_room = self.room() < self.compaction_room() / 4 * 5
                || self.ready_room() < 2 * self.hard_states_room();
            return may_delete && lacks_room && self.is_freeing();
        }
        // Values that are faster than the disk prepares segments would use up the reserve.
        let reserve_bytes = self.reserve as u64 * self.segment_bytes();
        self.is_healthy() && self.ready_room() < reserve_bytes + self.segment_bytes() / 8
    }

    /// Whether writes wait for another segment, or will have to after an eighth of one.
    pub(super) fn needs_segment_soon(&self) -> bool {
        let reserve_bytes = self.reserve as u64 * self.segment_bytes();
        self.is_full() || self.ready_room() < reserve_bytes + self.segment_bytes() / 4
    }

    /// The reason why entries of so many bytes would be refused now, if there is one.
    #[cold]
    pub(crate) fn refusal_for(&self, bytes: usize, urgency: Urgency) -> Option<AppendError> {
        let bytes = self.batch_bytes(bytes);
        let leaves_room = || self.room() >= bytes + self.compaction_room() / 8 * 9;
        let is_admitted = || match urgency {
            Urgency::Value => false,
            Urgency::Repair => leaves_room(),
            // Without compaction, the compaction room is of no use.
            Urgency::Delete => leaves_room() || !self.is_freeing(),
        };
        let has_room = self.is_full()
            && self.stall.is_none()
            && self.ready_room() >= bytes + self.hard_states_room()
            && is_admitted();
        self.refusal().filter(|_| !has_room)
    }

    /// Whether hard states wait for compaction. They must not if it waits for them.
    pub(super) fn holds_up_hard_states(&self) -> bool {
        self.is_full()
            && self.room() < self.compaction_room()
            && self.is_freeing()
            && self.held_up().is_none()
    }

    /// Whether a full log needs compaction, so that deletes can go on.
    pub(super) fn runs_out(&self) -> bool {
        self.is_full() && self.room() < self.compaction_room() / 2 * 3
    }

    pub(super) fn compaction_room(&self) -> u64 {
        (self.reserve as u64 + 1) * self.segment_bytes() / 2
    }

    /// Whether more room is on its way.
    fn is_freeing(&self) -> bool {
        self.may_compact() && self.compaction.is_moving() || self.expects_segment()
    }

    /// Whether a segment that compaction has freed will be ready soon.
    pub(super) fn expects_segment(&self) -> bool {
        !self.is_closing && self.maker.coming() > 0
    }

    /// The room as it will be if the segments that are being compacted have no dead records.
    fn room(&self) -> u64 {
        let coming = self.maker.coming() * self.segment_bytes();
        self.ready_room() + coming + self.compaction.moved_in_pass()
    }

    /// The room in the segments that are ready.
    fn ready_room(&self) -> u64 {
        if !self.tail.is_made {
            return 0;
        }
        let spares = self.spares.iter().filter(|it| it.is_made).count() as u64;
        let open = self.open.as_ref().map_or(0, super::Batch::padded_bytes);
        spares * (self.segment_bytes() - BLOCK_BYTES as u64)
            + self.segment_bytes().saturating_sub(self.tail.offset + open)
    }

    /// The last room, which records leave to hard states.
    fn hard_states_room(&self) -> u64 {
        match self.demands.live_bytes {
            0 => 0,
            _ => HARD_STATES_BYTES_MIN.max(self.segment_bytes() / HARD_STATES_PART),
        }
    }

    fn segment_bytes(&self) -> u64 {
        self.config.segment_bytes.into()
    }
}

/// Short segments get a reserve of up to this size, because a hand-over logs the hard states of thousands of slots.
const RESERVE_BYTES: u64 = 2 << 20;

/// Records leave one part in this many of the last segment.
const HARD_STATES_PART: u64 = 16;

/// A block for hard states, and one for the empty batch that attests the last delete.
const HARD_STATES_BYTES_MIN: u64 = 2 * BLOCK_BYTES as u64;
