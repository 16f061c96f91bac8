//! Scarce memory for answers, as `runtime` grants it: see [`engine::core::room`]. The values of the
//! simulator are short, so nearly every answer counts as long in such a world.
//!
//! A client has one grant at a time. So a granted request that waits for another one of its client never
//! ends, and the check of the deadlines finds it.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::core::room::{Demand, RoomEvent};
use engine::request::{Asker, Ticket};
use proto::time::Now;

use super::host::Place;
use super::net::nanos;
use super::world::{Connection, Event, World};

/// An answer up to this length needs no room.
pub(super) const SHORT_BYTES: usize = 4;

#[derive(Default)]
pub(super) struct Room {
    pub(super) is_scarce: bool,
    /// The end of the faults, after which no owner stays busy.
    pub(super) healed_at: Option<Duration>,
    /// The demands that have no grant yet.
    waiting: BTreeMap<(Place, Ticket), Demand>,
    /// The request that has the grant of each connection.
    granted: BTreeMap<(Place, u32), Ticket>,
    /// The time of the last grant for each connection of a node.
    granted_at: BTreeMap<(usize, u32), Duration>,
}

impl Room {
    /// The time of the last grant for a connection of a node.
    pub(super) fn granted_at(&self, node: usize, number: u32) -> Option<Duration> {
        self.granted_at.get(&(node, number)).copied()
    }
}

impl World {
    /// The latest time from which the deadline of a request counts again, if its connection had a grant.
    pub(super) fn renewed_at(&self, node: usize, ticket: Ticket) -> Option<Duration> {
        let granted_at = self.room.granted_at(node, Connection::number_of(ticket))?;
        let busy_until = granted_at + self.setup.request_deadline * RENEWED_DEADLINES_MAX;
        Some(
            self.room
                .healed_at
                .map_or(busy_until, |it| it.clamp(granted_at, busy_until)),
        )
    }

    /// Takes the demands of a turn, and offers room for the next one.
    pub(super) fn offer_room(&mut self, to: Place) {
        if !self.room.is_scarce {
            return;
        }
        while let Some(event) = self.seat(to).and_then(|it| it.core.poll_room_event()) {
            self.note(to.node.into(), Some(to.shard), || format!("{event:?}"));
            let ticket = ticket_of(event.asker());
            self.end_grant(to, ticket);
            if let RoomEvent::Demand(demand) = event {
                self.room.waiting.insert((to, ticket), demand);
                self.plan_grant(to);
            }
        }
        let bytes = OFFERS_BYTES[self.dice.index(OFFERS_BYTES.len())];
        if let Some(seat) = self.seat(to) {
            seat.core.offer_room(bytes);
        }
    }

    /// Frees the room of a request, if it has any.
    pub(super) fn end_grant(&mut self, to: Place, ticket: Ticket) {
        let connection = (to, Connection::number_of(ticket));
        if self.room.granted.get(&connection) == Some(&ticket) {
            self.room.granted.remove(&connection);
            self.plan_grant(to);
        }
    }

    /// Grants the first demand of each client that has no grant.
    pub(super) fn grant(&mut self, to: Place, now: Now) {
        let (node, at) = (usize::from(to.node), self.now());
        let (room, Some(seat)) = (&mut self.room, self.hosts[node].seat(to)) else {
            return;
        };
        room.waiting.retain(|&(place, ticket), demand| {
            let number = Connection::number_of(ticket);
            if place != to || room.granted.contains_key(&(to, number)) {
                return true;
            }
            // The requests without a connection are those of many clients.
            if number > 0 {
                room.granted.insert((to, number), ticket);
            }
            room.granted_at.insert((node, number), at);
            seat.core.handle_grant(*demand, true, now);
            false
        });
    }

    fn plan_grant(&mut self, to: Place) {
        let wait_max = WAITS_MAX[usize::from(self.dice.one_in(LONG_WAIT_ONE_IN))];
        let at = self.now + self.dice.below(nanos(wait_max));
        self.agenda.plan(at, Event::Grant { to });
    }
}

fn ticket_of(asker: Asker) -> Ticket {
    match asker {
        Asker::Front { ticket, .. } => ticket,
        Asker::Client(reply) => Ticket(reply.request.0),
        Asker::Gateway(_) => panic!("another gateway has its own room"),
    }
}

/// A busy owner, or progress, renews a deadline for at most so many times `request_deadline`. With the last deadline,
/// that makes the eleven of the reference.
pub(super) const RENEWED_DEADLINES_MAX: u32 = 10;

/// No room, room for a part of a turn's answers, and room for all.
const OFFERS_BYTES: [usize; 3] = [0, 100, 1 << 20];

/// The usual and the long wait for a grant. A slot can move during the long one.
const WAITS_MAX: [Duration; 2] = [Duration::from_millis(1), Duration::from_millis(200)];
const LONG_WAIT_ONE_IN: u64 = 16;
