//! A ticket tells which request of this shard an answer of the engine belongs to. The engine reads
//! bits 32–61 as well: it keeps the requests of a connection on one slot in order.
//!
//! | bits | 62–63 | 32–61 | 0–31 |
//! |---|---|---|---|
//! | client | 0 asked, 1 write, 3 part | connection's place | number on the connection |
//! | operator | 2 | see [`Front::of_http`] | number of the request |

use engine::request::Ticket;

use super::ordered::Number;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Front {
    Api(ApiTicket),
    Operator(u32),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ApiTicket {
    /// The connection's place, which it keeps until all its tickets have come back.
    pub(crate) place: u32,
    pub(crate) number: Number,
}

impl Front {
    pub(crate) fn of(ticket: Ticket) -> Self {
        let place = (ticket.0 >> 32) as u32 & PLACE_MASK;
        let number = ticket.0 as u32;
        let number = match ticket.0 >> 62 {
            KIND_ASKED => Number::Asked(number),
            KIND_WRITE => Number::Write(number),
            KIND_PART if number & OF_TASK != 0 => Number::Task(number & !OF_TASK),
            KIND_PART => Number::Part(number),
            _ => return Self::Operator(number),
        };
        Self::Api(ApiTicket { place, number })
    }

    pub(crate) fn ticket(self) -> Ticket {
        let (kind, place, number) = match self {
            Self::Api(ApiTicket { place, number }) => match number {
                Number::Asked(number) => (KIND_ASKED, place, number),
                Number::Write(number) => (KIND_WRITE, place, number),
                Number::Part(number) => (KIND_PART, place, number),
                Number::Task(number) => (KIND_PART, place, number | OF_TASK),
            },
            Self::Operator(number) => (KIND_OPERATOR, OF_OPERATOR | (number % OF_HTTP), number),
        };
        Ticket(kind << 62 | u64::from(place & PLACE_MASK) << 32 | u64::from(number))
    }

    /// Gives an operator's ticket the place of an HTTP connection. Otherwise each request has a place of its own.
    pub(crate) fn of_http(ticket: Ticket, connection: u32) -> Ticket {
        let place = OF_OPERATOR | OF_HTTP | (connection % OF_HTTP);
        Ticket(ticket.0 & !(u64::from(PLACE_MASK) << 32) | u64::from(place) << 32)
    }
}

impl Number {
    /// The ticket of this request of the connection at `place`.
    pub(super) fn ticket(self, place: u32) -> Ticket {
        let number = self;
        Front::Api(ApiTicket { place, number }).ticket()
    }
}

const KIND_ASKED: u64 = 0;
const KIND_WRITE: u64 = 1;
const KIND_OPERATOR: u64 = 2;
const KIND_PART: u64 = 3;
/// Tells the request of a task from a part.
pub(super) const OF_TASK: u32 = 1 << 31;
const PLACE_MASK: u32 = (1 << 30) - 1;
/// These bits of a place keep the engine from taking two kinds of clients for one connection.
const OF_OPERATOR: u32 = 1 << 29;
const OF_HTTP: u32 = 1 << 28;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_requests_of_one_http_connection_share_a_place() {
        let (own, place) = (
            |number| Front::Operator(number).ticket(),
            |it: Ticket| (it.0 >> 32) as u32 & PLACE_MASK,
        );
        let [first, second] = [1, 2].map(|number| Front::of_http(own(number), 7));
        assert_eq!(
            (place(first), Front::of(second)),
            (place(second), Front::Operator(2))
        );
        let others = [
            own(7),
            Front::of_http(own(1), 8),
            Number::Asked(1).ticket(7),
        ];
        assert!(!others.map(place).contains(&place(first)));
    }

    #[test]
    fn a_ticket_finds_its_way_back() {
        let fronts = [
            Front::Api(ApiTicket {
                place: 0,
                number: Number::Asked(u32::MAX),
            }),
            Front::Api(ApiTicket {
                place: PLACE_MASK,
                number: Number::Write(0),
            }),
            Front::Api(ApiTicket {
                place: 9,
                number: Number::Part(4),
            }),
            Front::Operator(7),
        ];
        for front in fronts {
            assert_eq!(Front::of(front.ticket()), front);
        }
    }
}
