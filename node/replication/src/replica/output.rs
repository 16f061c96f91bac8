//! The settings of the copies, the records that they need, and their effects.

use std::time::Duration;

use proto::codec::AppendFrame;
use proto::copy_rules::Zone;
use proto::key::Key;
use proto::mark::Standing;
use proto::message::ReplyTo;
use proto::message::copies::{Ask, Copied, Reply};
use proto::message::stream::Ack;
use proto::peer::NodeName;
use proto::rank::Rank;
use proto::slot::Slot;
use proto::time::Now;
use storage::shard::WriteError;
use storage::store::record::{Record, is_expired};
use storage::store::{KeyRange, digest_of};
use storage::wal::names::Lsn;

/// The settings of the copies.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct ReplicaConfig {
    /// The number of hosts that have a copy of each slot, the serving one included.
    pub copies: usize,
    /// The number of hosts that must have a write on their disks before it is answered, if as many
    /// are in reach.
    pub write_quorum: usize,
    /// The number of hosts that must be in reach for a write. With fewer it is refused.
    pub write_quorum_min: usize,
    /// The zone of this host.
    pub zone: Zone,
    /// The time between two comparisons of the same copies.
    pub compare_interval: Duration,
    /// The time after which a host that does not confirm a write counts as out of reach.
    pub reach_timeout: Duration,
    /// The time that a lost host has to come back before another one gets copies in its place.
    pub repair_delay: Duration,
    /// The most bytes of records that a core sends or takes in a second to make copies equal.
    pub repair_rate: u64,
}

impl ReplicaConfig {
    /// A core that does not run for longer may have lost its slots to other hosts, and claims them
    /// again. This time is well above `reach_timeout`, because new claims of a core that is only
    /// busy would make it busier.
    #[must_use]
    pub fn pause_max(&self) -> Duration {
        self.reach_timeout * 4
    }
}

/// The state of the copies, for reports. All fields are numbers of slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CopiesReport {
    /// This host answers clients about them.
    pub served: u64,
    /// The ring names this host for them, and it does not serve them yet.
    pub unserved: u64,
    /// This host serves them, and some host that should have a copy may lack records.
    pub lacking: u64,
    /// This host serves them, although the ring names another one.
    pub misplaced: u64,
    /// This host has records of them, and no host has asked for these yet.
    pub loose: u64,
    /// This host leaves, and others do not have all records yet.
    pub leaving: u64,
}

impl CopiesReport {
    /// The number of slots of which some host may lack records that it should have.
    #[must_use]
    pub const fn incomplete(&self) -> u64 {
        self.lacking + self.misplaced + self.loose
    }
}

/// The records of a core, as the copies see them. The provided methods walk the whole slot, and
/// keep no standings.
pub trait Copies {
    /// Applies a record that has a version.
    fn apply(&mut self, record: &Record<'_>, slot: Slot, now: Now) -> Result<(), WriteError>;
    /// Applies the records of a transaction. A shard does that in one step.
    fn apply_all(
        &mut self,
        records: Vec<Record<'_>>,
        slot: Slot,
        now: Now,
    ) -> Result<(), WriteError> {
        records.iter().try_for_each(|it| self.apply(it, slot, now))
    }
    /// No tombstone of the slot with a greater stamp was dropped before its end.
    fn dropped_stamp(&self, _: Slot) -> u64 {
        0
    }
    /// Whether a flush has deleted this record, or is on its way to the disk.
    fn is_flushed(&self, _: &Record<'_>) -> bool {
        false
    }

    /// Whether a record of this key is on its way to the disk.
    fn is_writing(&self, _: &Key) -> bool {
        false
    }
    /// Visits all records of a slot that the log has committed, in any order. Records that have
    /// ended may be among them.
    fn walk(&self, slot: Slot, visit: &mut dyn FnMut(&Record<'_>));

    /// Whether [`Copies::walk`] finds any record. One turn may ask this about all slots.
    fn has_records(&self, slot: Slot) -> bool {
        let mut has_any = false;
        self.walk(slot, &mut |_| has_any = true);
        has_any
    }

    /// Whether records of a slot are on their way to the disk. [`Copies::walk`] leaves them out.
    fn is_storing(&self, slot: Slot) -> bool;
    /// The lsn of the last record that was appended to the log.
    fn appended(&self) -> Lsn;
    /// The lsn of the last record that the log has committed.
    fn committed(&self) -> Lsn;
    /// The greatest version stamp seen.
    fn stamp(&self) -> u64;
    /// Notes a version stamp, so that the next write gets a greater one.
    fn observe(&mut self, stamp: u64);

    /// Like [`Copies::apply`], also far above the memory cap.
    fn apply_beyond_cap(
        &mut self,
        record: &Record<'_>,
        slot: Slot,
        now: Now,
    ) -> Result<(), WriteError> {
        self.apply(record, slot, now)
    }

    /// Visits the next records after a key, in any order. Returns the key up to which these are all,
    /// or `None` at the end of the slot.
    fn walk_from(
        &self,
        slot: Slot,
        after: Option<Key>,
        visit: &mut dyn FnMut(&Record<'_>),
    ) -> Option<Key> {
        self.walk(slot, &mut |record| {
            if Some(record.key) > after {
                visit(record);
            }
        });
        None
    }

    /// The key that so many calls of [`Copies::walk_from`] would reach.
    fn bound(&self, _slot: Slot, _after: Option<Key>, _steps: usize) -> Option<Key> {
        None
    }

    /// A number that is equal only for copies with the same records in a range, apart from those that
    /// have ended at `at_ms`. It is 0 without records.
    fn digest(&self, slot: Slot, (after, last): KeyRange, at_ms: u64) -> u64 {
        let mut sum = 0u64;
        self.walk(slot, &mut |record| {
            let is_inside = Some(record.key) > after && last.is_none_or(|last| record.key <= last);
            if is_inside && !is_expired(record.end_ms, at_ms) {
                sum = sum.wrapping_add(digest_of(record));
            }
        });
        sum
    }

    /// Visits the committed record of a key, if there is one.
    fn find(&self, slot: Slot, key: &Key, visit: &mut dyn FnMut(&Record<'_>)) {
        self.walk(slot, &mut |record| {
            if record.key == *key {
                visit(record);
            }
        });
    }

    /// Visits and removes some thousand records of a slot, if the log allows it now.
    fn take(&mut self, _slot: Slot, _visit: &mut dyn FnMut(&Record<'_>)) {}

    /// The last standing that was set for a slot.
    fn standing(&self, _slot: Slot) -> &Standing {
        &Standing::BLANK
    }

    /// Logs a standing behind all records so far, and returns its ticket. Tickets ascend.
    fn set_standing(&mut self, _slot: Slot, _standing: Standing) -> u64 {
        0
    }

    /// The last rank that was set for a slot. That of a whole copy moves on with each committed write.
    fn rank(&self, _slot: Slot) -> Option<Rank> {
        None
    }

    /// Logs a rank as a part of the slot's standing, and returns its ticket.
    fn set_rank(&mut self, _slot: Slot, _rank: Option<Rank>) -> u64 {
        0
    }

    /// The greatest stamp that a slot has committed, or was given as the position of a whole copy.
    fn position(&self, _slot: Slot) -> u64 {
        0
    }

    /// Puts all standings into the log ahead of the next record. Returns whether the log takes them.
    fn flush_standings(&mut self) -> bool {
        true
    }

    /// Makes this the record of its key, whatever version that has, or leaves the key without one if it
    /// is a [`Record::forget`]. It takes memory like [`Copies::apply_beyond_cap`] if `is_bound`.
    fn replace(
        &mut self,
        _record: &Record<'_>,
        _slot: Slot,
        _is_bound: bool,
        _now: Now,
    ) -> Result<(), WriteError> {
        Err(WriteError::NotOpen)
    }

    /// The ticket up to which all standings are on the disk.
    fn standings_synced(&self) -> u64 {
        0
    }

    /// Whether the log takes no values, because its disk is full.
    fn is_full(&self) -> bool {
        false
    }

    /// Whether the log takes no standings, for a reason that lasts.
    fn is_stuck(&self) -> bool {
        false
    }
}

/// An effect of the machine.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum ReplicaOutput {
    /// Send a request to a host. Pass its answer, with the same slot and round, to
    /// [`super::Replica::handle_reply`].
    Ask {
        /// The host.
        to: NodeName,
        /// The slot.
        slot: Slot,
        /// The number of the exchange that the request belongs to.
        round: u32,
        /// The request.
        ask: Ask,
    },
    /// Answer a request.
    Reply {
        /// The request.
        to: ReplyTo,
        /// The answer.
        reply: Reply,
    },
    /// Send writes to a core of a host, which passes them to [`super::Replica::handle_append`]. Only a
    /// host named in [`super::Replica::handle_streams`] gets them in this form.
    Append {
        /// The host.
        to: NodeName,
        /// Its core.
        core: u8,
        /// The writes.
        frame: AppendFrame,
    },
    /// Answer such writes. Their sender passes it to [`super::Replica::handle_ack`].
    Ack {
        /// The request.
        to: ReplyTo,
        /// The answer.
        ack: Ack,
    },
    /// Tell a host that this one leaves the ring. That host passes it to
    /// [`super::Replica::handle_leaving`].
    Leaving {
        /// The host.
        to: NodeName,
    },
    /// A write may be answered: this many hosts have it on their disks.
    Stored {
        /// The write.
        lsn: Lsn,
        /// The number of hosts, this one included.
        hosts: usize,
    },
    /// These records were removed, because this host was off for longer than `tombstone_age`, or because
    /// the slot has gone on without them. Save them for the operator.
    SetAside {
        /// The records.
        records: Vec<Copied>,
    },
    /// Remove records of a slot: enough other hosts have them. It comes again while any are left.
    Drop {
        /// The slot.
        slot: Slot,
    },
    /// This host stopped to serve before enough hosts had the write: its outcome is unknown.
    Unknown {
        /// The write.
        lsn: Lsn,
    },
}

/// An output with the rank that its message carries, if the ring keeps ranks.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub struct Effect {
    /// The output.
    pub output: ReplicaOutput,
    /// The receiver passes it to [`super::Replica::handle_ranked_ask`] or
    /// [`super::Replica::handle_ranked_reply`].
    pub rank: Option<Rank>,
}

impl From<ReplicaOutput> for Effect {
    #[inline]
    fn from(output: ReplicaOutput) -> Self {
        Self { output, rank: None }
    }
}
