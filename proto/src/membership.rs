//! Terms and memberships: the record of which hosts keep a slot (docs/design/replication.md#known-slots).

use std::sync::Arc;

use crate::peer::NodeName;

/// The number of a claim. A host refuses requests of a lower term than the one that it has logged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Term {
    /// Grows with each claim.
    pub counter: u64,
    /// A random number of the claimant's process, which breaks ties.
    pub tie: u64,
}

/// A membership names the hosts that keep a slot. The greater of two memberships is the newer one.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Membership {
    /// The term of the host that made it.
    pub term: Term,
    /// Grows with each change of the group within the term.
    pub step: u32,
    /// A random number of the founding, or of the accepted loss, from which the copies stem.
    pub origin: u64,
    /// The hosts in ascending order: at least one, and at most [`GROUP_HOSTS_MAX`].
    pub group: Arc<[NodeName]>,
}

impl Membership {
    /// Whether a host is in the group.
    #[must_use]
    pub fn names(&self, host: &NodeName) -> bool {
        self.group.contains(host)
    }
}

/// The hard state: all that a host keeps in its log about a slot, besides the records and their
/// rank.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct HardState {
    /// The highest term that the host has accepted.
    pub term: Term,
    /// Its newest membership. It gets the first one when it has all records.
    pub membership: Option<Membership>,
    /// Its own name, if it has a membership.
    pub name: Option<NodeName>,
    /// Whether it has dropped the records. The membership then only points to other hosts.
    pub is_void: bool,
    /// Whether it was off for longer than `tombstone_age`, and so may have values whose tombstones
    /// the others have forgotten.
    pub is_stale: bool,
    /// In a cache: a value with a stamp up to this one was deleted if this copy has no record of its key.
    pub floor: u64,
}

impl HardState {
    /// The hard state of a host that has never heard of the slot.
    pub const BLANK: Self = Self {
        term: Term { counter: 0, tie: 0 },
        membership: None,
        name: None,
        is_void: false,
        is_stale: false,
        floor: 0,
    };

    /// Whether the host is in the group of its own membership.
    #[must_use]
    pub fn is_member(&self) -> bool {
        let own = self.membership.as_ref().zip(self.name.as_ref());
        own.is_some_and(|(membership, name)| membership.names(name))
    }
}

/// The most hosts in a group.
pub const GROUP_HOSTS_MAX: usize = 64;
