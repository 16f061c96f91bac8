//! Probes: an owner asks whether it still serves its slots, before it gives an answer for which it
//! has written nothing. Holders answer from memory.

use crate::membership::Term;
use crate::slot::Slot;

/// The probes of a turn for one core of a holder. Answered by [`Confirmed`].
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct Probes {
    /// The sender's number of the turn. It is never used twice.
    pub round: u64,
    /// The slots, each with the term in which the sender serves it.
    pub slots: Vec<(Slot, Term)>,
}

/// The answer to [`Probes`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Confirmed {
    /// The round of the probes.
    pub round: u64,
    /// The slots in which the holder has accepted no later term.
    pub slots: Vec<Slot>,
}
