//! Rounds: a shard asks a shard of a peer which slots still have its terms there, before it gives answers
//! for which it has written nothing.

use crate::membership::Term;
use crate::slot::{Slot, SlotSet};

/// A state of a process in which no slot leaves the set of any of its shards. No generation recurs, in this process or
/// in a later one. As a *vote*, it was read after some requests had arrived.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Generation(pub u64);

/// The question of an owner. It is answered from memory.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct RoundProbe {
    /// The sender's rounds ascend from a random number.
    pub round: u64,
    /// The tie of the sender's terms, which names one shard of one process.
    pub tie: u64,
    /// The epoch of the last set that the sender has got from this shard.
    pub epoch: Option<u64>,
    /// Whether the sender asks for a promise. If not, it has given up those of its earlier rounds.
    pub wants_promise: bool,
    /// Whether the sender asks for the generation. It asks only hosts with [`crate::features::VOTES`].
    pub wants_generation: bool,
}

/// The answer to a [`RoundProbe`].
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct RoundAnswer {
    /// The round of the probe.
    pub round: u64,
    /// The tie of the probe.
    pub tie: u64,
    /// The shard that answers.
    pub shard: u8,
    /// The number of shards of its node.
    pub shards: u8,
    /// A number that changes whenever the set does, if the shard keeps one.
    pub epoch: Option<u64>,
    /// The slots with a membership whose highest term has the tie, unless the probe has named this epoch.
    pub slots: Option<SlotSet>,
    /// Whether the shard has made the promise.
    pub has_promised: bool,
    /// The generation in which the set holds, if the probe has asked for it.
    pub generation: Option<Generation>,
}

/// An owner asks for the terms of the slots that a [`RoundAnswer`] has lacked. Each later term comes as
/// [`super::copies::Response::Outdated`], and [`Confirmed`] follows.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Probes {
    /// The sender's present round.
    pub round: u64,
    /// The slots, each with the term in which the sender serves it.
    pub slots: Vec<(Slot, Term)>,
}

/// The end of the answers to [`Probes`]. It shows that the host is alive, and confirms no read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct Confirmed {
    /// The round of the probes.
    pub round: u64,
}
