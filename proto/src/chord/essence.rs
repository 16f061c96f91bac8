//! The state of a member without its timing. Checkers that explore every order of events need it to
//! recognise a state that they have seen before.
//!
//! Left out are: times and everything that only changes them (pauses, pace, random numbers, round
//! trips); fingers and the member cache, which decide the path of a lookup but never the
//! neighbours; and the number of candidates asked in a round, because a ring with fewer members
//! than its limit never reaches that limit.

use crate::id::Id;
use crate::message::RequestId;
use crate::peer::Peer;

use super::Phase;
use super::asks::Purpose;
use super::member::{Chord, Reason};

/// The state of a member without its timing.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Essence {
    /// Its phase.
    pub phase: Phase,
    /// Its predecessor.
    pub predecessor: Option<Id>,
    /// Its successor list, nearest first.
    pub successors: Vec<Id>,
    /// Its open requests, oldest first: the purpose and the member asked.
    pub asking: Vec<(Purpose, Id)>,
    /// Whether a round of stabilisation is in progress.
    pub stabilising: bool,
    /// Members recently found dead, sorted by id.
    pub buried: Vec<Id>,
    /// The member that becomes the predecessor if the present one is found dead.
    pub heir: Option<Id>,
    /// The predecessor, if it is known to be out of the ring.
    pub gone: Option<Id>,
    /// Whether a lookup for its place in the ring is in progress.
    pub seeks_place: bool,
    /// Whether a lookup for other rings is in progress.
    pub seeks_itself: bool,
}

impl Chord {
    /// The state of this member without its timing.
    #[must_use]
    pub fn essence(&self) -> Essence {
        Essence {
            phase: self.phase,
            predecessor: self.predecessor.as_ref().map(Peer::id),
            successors: self.successors.peers().iter().map(Peer::id).collect(),
            asking: self
                .questions()
                .map(|(_, why, of)| (why, of.id()))
                .collect(),
            stabilising: self.is_stabilising(),
            buried: self.buried(),
            heir: self.check.next_predecessor.as_ref().map(Peer::id),
            gone: self.check.gone,
            seeks_place: self.lookups[Reason::Join as usize].is_some(),
            seeks_itself: self.lookups[Reason::Merge as usize].is_some(),
        }
    }

    /// The open requests, oldest first: id, purpose and the member asked.
    pub fn questions(&self) -> impl Iterator<Item = (RequestId, Purpose, &Peer)> {
        self.asks.questions()
    }
}
