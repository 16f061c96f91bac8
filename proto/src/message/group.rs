//! The parts of the messages by which hosts agree on the group that keeps a slot.

use crate::membership::{HardState, Term};

/// The term of a host that claims or serves a slot, with a bound on stamps and an origin. Only the
/// term fences.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct OwnerTerm {
    /// The term of its claim.
    pub term: Term,
    /// A version stamp that later claimants have to exceed.
    pub clock: u64,
    /// The origin of its membership, if the slot is known.
    pub origin: Option<u64>,
}

/// A host's account of its copy.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Holding {
    /// The digest of the records.
    pub digest: u64,
    /// Its hard state.
    pub hard_state: HardState,
    /// Whether it has had all records, and has been sent every write since.
    pub is_live: bool,
}

/// The serving host's knowledge of another host's copy.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum CopyState {
    /// It has not looked at the records.
    Unseen,
    /// It has taken the newer records from it.
    Merged,
    /// The copy has all records.
    InSync,
}

/// The next step of a host that wants to catch up.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Progress {
    /// Claim the slot.
    Ready,
    /// Pass requests to the sender, which serves and sends the records. `Ready` follows.
    Wait,
    /// Ask another host: the sender does not keep the slot.
    Stranger,
}
