//! One state of a small ring: its members, the messages in flight, and the joins and failures that
//! may still happen. A notification between two members is in flight at most once, because a second
//! one says the same.

use std::sync::Arc;

use proto::chord::Purpose;
use proto::chord::invariant::MemberState;

use super::actor::Effect;
use super::cast::{Cast, MEMBERS_MAX, Rank, Said};
use super::cell::Cell;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct RingState {
    places: [Place; MEMBERS_MAX],
    flights: [[Flight; SLOTS.len()]; MEMBERS_MAX],
    notices: u32,
    partings: u32,
    /// Joins that may still happen.
    pub joins: u8,
    /// Failures that may still happen.
    pub failures: u8,
}

/// A place on the circle.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub enum Place {
    /// No node has been here yet.
    #[default]
    Empty,
    /// A member or a joiner is here.
    Taken(Arc<Cell>),
    /// The node that was here has failed or left.
    Dead,
}

/// The progress of a request.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Flight {
    /// There is no request.
    #[default]
    None,
    /// The request is in flight.
    Asked,
    /// The answer is in flight.
    Answered(Said),
}

/// The kind of a request. A member has at most one open request of each kind.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Slot {
    /// A request of a stabilisation.
    Round = 0,
    /// The check of the old predecessor.
    Check = 1,
    /// The request for a place in the ring.
    Join = 2,
}

pub const SLOTS: [Slot; 3] = [Slot::Round, Slot::Check, Slot::Join];

impl RingState {
    /// A ring without members.
    #[must_use]
    pub fn empty(joins: u8, failures: u8) -> Self {
        Self {
            places: Default::default(),
            flights: Default::default(),
            notices: 0,
            partings: 0,
            joins,
            failures,
        }
    }

    #[must_use]
    pub fn place(&self, rank: Rank) -> &Place {
        &self.places[usize::from(rank)]
    }

    /// The node at this place, in any phase.
    #[must_use]
    pub fn at(&self, rank: Rank) -> Option<&Arc<Cell>> {
        match self.place(rank) {
            Place::Taken(cell) => Some(cell),
            Place::Empty | Place::Dead => None,
        }
    }

    /// The member at this place.
    #[must_use]
    pub fn member(&self, rank: Rank) -> Option<&Arc<Cell>> {
        self.at(rank).filter(|cell| cell.is_member())
    }

    /// Puts a node at its place.
    pub fn put(&mut self, cell: Arc<Cell>) {
        let rank = usize::from(cell.rank());
        self.places[rank] = Place::Taken(cell);
    }

    /// Ends a node. Its open requests, its announcement that it leaves and all messages to it are
    /// dropped.
    pub fn fail(&mut self, rank: Rank) {
        self.places[usize::from(rank)] = Place::Dead;
        self.flights[usize::from(rank)] = Default::default();
        for from in (0u8..).take(MEMBERS_MAX) {
            self.notices &= !way(from, rank);
            self.partings &= !(way(from, rank) | way(rank, from));
        }
    }

    #[must_use]
    pub fn flight(&self, asker: Rank, slot: Slot) -> Flight {
        self.flights[usize::from(asker)][slot as usize]
    }

    pub(crate) fn set_flight(&mut self, asker: Rank, slot: Slot, flight: Flight) {
        self.flights[usize::from(asker)][slot as usize] = flight;
    }

    /// Whether `from` has a notification for `to` in flight.
    #[must_use]
    pub(crate) const fn has_notice(&self, from: Rank, to: Rank) -> bool {
        self.notices & way(from, to) != 0
    }

    /// Removes a notification from the network.
    pub(crate) fn take_notice(&mut self, from: Rank, to: Rank) {
        self.notices &= !way(from, to);
    }

    /// Whether the announcement that `from` leaves is in flight to `to`.
    #[must_use]
    pub(crate) const fn has_parting(&self, from: Rank, to: Rank) -> bool {
        self.partings & way(from, to) != 0
    }

    /// Removes such an announcement from the network.
    pub(crate) fn take_parting(&mut self, from: Rank, to: Rank) {
        self.partings &= !way(from, to);
    }

    /// Drops the open requests of a member that has begun to leave.
    pub(crate) fn drop_questions(&mut self, rank: Rank) {
        self.flights[usize::from(rank)] = Default::default();
    }

    /// Whether nothing is in flight.
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.notices == 0
            && self.partings == 0
            && self
                .flights
                .as_flattened()
                .iter()
                .all(|f| *f == Flight::None)
    }

    /// Puts the messages of a member into the network. Returns its answer, if it gives one.
    pub fn send(&mut self, from: Rank, effects: &[Effect]) -> Option<Said> {
        let mut answer = None;
        for effect in effects {
            match *effect {
                Effect::Ask(Purpose::Leave, to) if self.at(to).is_some() => {
                    self.partings |= way(from, to);
                }
                Effect::Ask(Purpose::Leave, _) => {}
                Effect::Ask(purpose, _) => {
                    let slot = slot_of(purpose).expect("all others have a slot");
                    self.set_flight(from, slot, Flight::Asked);
                }
                Effect::Notify(to) if self.at(to).is_some() => self.notices |= way(from, to),
                Effect::Notify(_) => {}
                Effect::Answer(said) => answer = Some(said),
            }
        }
        answer
    }

    /// The open request of this kind: its purpose and its receiver.
    #[must_use]
    pub fn question(&self, asker: Rank, slot: Slot) -> Option<(Purpose, Rank)> {
        let mut asking = self.at(asker)?.asking().iter();
        asking
            .find(|(purpose, _)| slot_of(*purpose) == Some(slot))
            .copied()
    }

    /// The pointers of all members, in the form that the invariant checker needs.
    #[must_use]
    pub(crate) fn pointers(&self, cast: &Cast) -> Vec<MemberState> {
        let here = cast.ranks().filter_map(|rank| self.at(rank));
        let state = |cell: &Arc<Cell>| MemberState {
            id: cast.peer(cell.rank()).id(),
            predecessor: cell.essence().predecessor,
            successors: cell.essence().successors.clone(),
            live: cell.is_member(),
        };
        here.map(state).collect()
    }
}

/// The kind of a request with this purpose; `None` for the announcement of a leaving member.
#[must_use]
pub const fn slot_of(purpose: Purpose) -> Option<Slot> {
    match purpose {
        Purpose::Head | Purpose::Candidate => Some(Slot::Round),
        Purpose::Predecessor => Some(Slot::Check),
        Purpose::Join => Some(Slot::Join),
        Purpose::Leave => None,
    }
}

/// The bit for messages from one member to another.
const fn way(from: Rank, to: Rank) -> u32 {
    1 << (from as usize * MEMBERS_MAX + to as usize)
}

const _: () = assert!(MEMBERS_MAX * MEMBERS_MAX <= 32);
