//! The reports on the copies of a shard, for operators, tests and the broker. `node/replication/src/replica/queries.rs`
//! fills them in.

use proto::membership::Term;
use std::collections::BTreeSet;

use proto::peer::NodeName;

/// The state of the copies, for reports. All fields are numbers of slots.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct CopiesReport {
    /// Slots for which this host answers clients, including those in doubt.
    pub served: u64,
    /// Slots that the ring names this host for, and that it does not serve yet, unless they count as `lacking`.
    pub unserved: u64,
    /// Slots that this host serves while some host that should have a copy may lack records. A slot also counts while
    /// it is in doubt between two claims, or while a deputy serves it in place of this host.
    pub lacking: u64,
    /// Slots that this host serves, although the ring names another one.
    pub misplaced: u64,
    /// Slots of which this host has records that no owner is known to have seen.
    pub loose: u64,
    /// Slots whose records this host still has to hand over, because it leaves the ring.
    pub leaving: u64,
}

impl CopiesReport {
    /// The number of slots of which some host may lack records that it should have.
    #[must_use]
    pub const fn incomplete(&self) -> u64 {
        self.lacking + self.misplaced + self.loose
    }
}

/// The slots of a shard that need an operator's attention.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DoubtReport {
    /// Slots of which this host cannot tell whether it has all records.
    pub in_doubt: u64,
    /// The hosts that these slots wait for. It is empty if no host in reach knows their groups.
    pub awaited: BTreeSet<NodeName>,
    /// Slots that another host serves, because this one has no room for them.
    pub without_room: u64,
    /// Slots that this process has taken for known after `doubt_wait`. They may have old values.
    pub presumed: u64,
    /// Slots whose loss this process has accepted, at an operator's command or after `give_up_after`.
    pub given_up: u64,
    /// Values that this process has set aside although they may have been acknowledged.
    pub possibly_lost: u64,
}

/// The work of a shard on its slots since the start, without that for reads and writes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct WorkCounts {
    pub steps: u64,
    /// The messages about slots that the shard has sent. That about a run of slots counts once.
    pub messages: u64,
    /// How often a slot without a request of a client has begun to wait for other hosts.
    pub exchanges: u64,
    /// How often the shard has added a host to the group of a slot, or has removed one.
    pub group_changes: u64,
}

/// One term in which a host serves a slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tenure {
    pub term: Term,
    /// The term of the last owner before this one: no host has served the slot between the two. It is `None` if the
    /// claim could not tell.
    pub previous: Option<Term>,
}
