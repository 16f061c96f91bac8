//! The messages by which hosts agree on the group that keeps a slot. Only nodes of an upgraded or
//! new ring send them.

use crate::key::Key;
use crate::membership::{HardState, Membership, Term};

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

/// A request. `at_ms` is the sender's wall clock: records that have ended by then do not count.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum GroupAsk {
    /// Log this membership. Answered by `Marked`.
    Mark {
        /// The membership.
        mark: Membership,
        /// See [`OwnerTerm::clock`].
        clock: u64,
        /// The state of the receiver's copy.
        copy: CopyState,
    },
    /// You get no more writes of this term, so you are not live any more. Answered by `Dismissed`.
    Dismiss(Term),
    /// The ring names the sender, which wants the records before it claims. Answered by `Progress`,
    /// or by `Elsewhere`.
    CatchUp {
        /// The sender's nearest virtual node.
        member: u16,
        /// The digest of the sender's copy.
        digest: u64,
        /// The sender's time.
        at_ms: u64,
        /// Whether the sender has no room for the records, so that the receiver has to serve.
        is_full: bool,
    },
    /// Like `Spare`, with the sender's hard state.
    Offer {
        /// The sender's copy.
        holding: Box<Holding>,
        /// The sender's time.
        at_ms: u64,
        /// Whether the sender has left the ring for good.
        is_gone: bool,
    },
    /// Compare a part of a large slot. Answered by `Compared`.
    CompareRange {
        /// The part has the keys after the first bound, up to and including the second.
        range: (Option<Key>, Option<Key>),
        /// The digest of the sender's part.
        digest: u64,
        /// The sender's time.
        at_ms: u64,
    },
    /// The floor of the serving host, which holds for a copy in sync too. It gets no answer.
    Floor(u64),
}

/// An answer.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub enum GroupReply {
    /// The host has logged the claimant's term, and follows it.
    Held {
        /// Its copy.
        holding: Box<Holding>,
        /// The greatest version stamp that it has seen.
        clock: u64,
    },
    /// The host has accepted this higher term. Nothing was done.
    Outdated(Term),
    /// The membership with this term and step is on the disk. The state is that of the request.
    Marked(Term, u32, CopyState),
    /// The host is not live any more.
    Dismissed(Term),
    /// The answer to `CatchUp`, with the highest term that the host knows.
    Progress(Term, Progress),
    /// The floor of the sender's copy, if it has one. It goes before `Held` and `Listed`.
    Floor(u64),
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
