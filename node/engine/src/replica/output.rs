//! The settings of the copies, the records that they need, and their effects.

use std::time::Duration;

use proto::copy_rules::Zone;
use proto::message::ReplyTo;
use proto::message::copies::{Ask, Reply};
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;

use crate::shard::WriteError;
use crate::store::record::Record;
use crate::wal::names::Lsn;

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

/// The records of a core, as the copies see them.
pub trait Copies {
    /// Applies a record that has a version.
    fn apply(&mut self, record: &Record<'_>, slot: Slot, now: Now) -> Result<(), WriteError>;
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
    /// Remove all records of a slot: enough other hosts have them.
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
