//! The one queue in which clients wait, whatever they need. It is fair by bytes: the client that would
//! have been served the fewest bytes after its turn comes first.
//!
//! As in weighted fair queueing, the bytes count on a virtual clock, so a client saves nothing up while
//! it is idle. A client whose need does not fit holds up only the later ones that need the same.

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::io::notify::Notify;
use crate::limits::{RECEIVE_BYTES_MAX, REQUESTS_PER_SLICE};

#[derive(Default)]
pub(crate) struct FairQueue {
    waiting: BTreeMap<Place, (Need, Rc<Notify>)>,
    /// The bytes that a client would have been served if it had always waited.
    clock: u64,
    arrivals: u64,
    /// The number of clients that wait only for time.
    for_time: usize,
    /// The requests and the memory that the waiting clients need together.
    pub(crate) requests: usize,
    pub(crate) bytes: usize,
}

/// The bytes that a client has been served, on the virtual clock, after and before its turn.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Place {
    finish: u64,
    arrival: u64,
    pub(crate) start: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Need {
    /// A slice of a turn.
    Time,
    /// A slice in which it may start [`REQUESTS_PER_SLICE`] requests.
    Requests,
    /// Memory to receive a long request.
    Buffer(usize),
    /// Memory to fetch a long answer from its owner.
    Answer(usize),
}

/// All that a pass may give to clients.
#[derive(Clone, Copy, Default, Debug)]
pub(crate) struct Supply {
    pub(crate) slices: usize,
    pub(crate) requests: usize,
    pub(crate) bytes: usize,
    /// The bytes of long answers that may still be on their way. The last answer may exceed them.
    pub(crate) window: usize,
    /// Whether one client may take more memory than there is.
    pub(crate) has_overdraft: bool,
}

impl FairQueue {
    /// The place of a client that has been `served` so many bytes, and wants so many more.
    pub(crate) fn place(&mut self, served: u64, bytes: usize) -> Place {
        let start = served.clamp(self.clock, self.clock + LEAD_BYTES_MAX);
        self.arrivals += 1;
        Place {
            finish: start + bytes as u64,
            arrival: self.arrivals,
            start,
        }
    }

    pub(crate) fn join(&mut self, place: Place, need: Need, client: &Rc<Notify>) {
        self.for_time += usize::from(need == Need::Time);
        self.requests += need.requests();
        self.bytes += need.bytes();
        self.waiting.insert(place, (need, Rc::clone(client)));
    }

    /// Removes a client, unless it was called already.
    pub(crate) fn leave(&mut self, place: Place) -> Option<Rc<Notify>> {
        let (need, client) = self.waiting.remove(&place)?;
        self.for_time -= usize::from(need == Need::Time);
        self.requests -= need.requests();
        self.bytes -= need.bytes();
        Some(client)
    }

    /// A client was served so many bytes. New clients alone would otherwise never move the clock.
    pub(crate) fn advance(&mut self, bytes: usize) {
        self.clock += bytes.div_ceil(self.waiting.len() + 1) as u64;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The clients for which `supply` is enough, in their order.
    pub(crate) fn due(&self, mut supply: Supply) -> impl Iterator<Item = Place> {
        let mut for_time = self.for_time;
        let (wants_requests, wants_bytes) = (self.requests > 0, self.bytes > 0);
        // Thousands may wait, so the search ends when the supply has nothing left for any of them.
        let waiting = self.waiting.iter().map_while(move |(place, (need, _))| {
            let is_any_left = supply.slices > 0
                && (for_time > 0 || wants_requests && supply.requests >= REQUESTS_PER_SLICE)
                || wants_bytes && (supply.bytes > 0 || supply.has_overdraft);
            for_time -= usize::from(*need == Need::Time);
            is_any_left.then(|| supply.take(*need).then_some(*place))
        });
        waiting.flatten()
    }

    /// Wakes these clients. The turn may not have time for all, so short requests follow the first client.
    pub(crate) fn call(&mut self, supply: Supply) {
        let mut called = Vec::from_iter(self.due(supply));
        let first = self
            .waiting
            .keys()
            .zip(&called)
            .take_while(|(one, other)| one == other);
        // A client that passes others must not move the clock past them.
        self.clock = first.fold(self.clock, |clock, (it, _)| clock.max(it.start));
        if let [_, rest @ ..] = &mut called[..] {
            rest.sort_by_key(|it| it.finish - it.start);
        }
        for place in called {
            self.leave(place).inspect(|client| client.notify());
        }
    }
}

impl Need {
    const fn requests(self) -> usize {
        match self {
            Self::Requests => REQUESTS_PER_SLICE,
            Self::Time | Self::Buffer(_) | Self::Answer(_) => 0,
        }
    }

    pub(crate) const fn bytes(self) -> usize {
        match self {
            Self::Time | Self::Requests => 0,
            Self::Buffer(bytes) | Self::Answer(bytes) => bytes,
        }
    }
}

impl Supply {
    fn take(&mut self, need: Need) -> bool {
        match need {
            Need::Time | Need::Requests => {
                take(&mut self.requests, need.requests()) && take(&mut self.slices, 1)
            }
            Need::Buffer(bytes) => self.take_memory(bytes),
            Need::Answer(bytes) => {
                let is_open = self.window > 0;
                take(&mut self.window, bytes);
                self.take_memory(bytes) && is_open
            }
        }
    }

    fn take_memory(&mut self, bytes: usize) -> bool {
        take(&mut self.bytes, bytes) || std::mem::take(&mut self.has_overdraft)
    }
}

/// Takes as much as there is, so that small needs do not starve a large one. Returns whether it was
/// enough.
const fn take(left: &mut usize, wanted: usize) -> bool {
    let is_enough = wanted <= *left;
    *left = left.saturating_sub(wanted);
    is_enough
}

/// A client starts no further ahead of the clock. After one long value it would otherwise wait until
/// thousands of others have been served as much.
const LEAD_BYTES_MAX: u64 = RECEIVE_BYTES_MAX as u64;

#[cfg(test)]
mod tests {
    use super::*;

    fn join(queue: &mut FairQueue, served: u64, bytes: usize, need: Need) -> Place {
        let place = queue.place(served, bytes);
        queue.join(place, need, &Rc::default());
        place
    }

    #[test]
    fn busy_clients_are_served_equal_bytes() {
        let (mut queue, sizes, mut served) = (FairQueue::default(), [100, 3_000, 50_000], [0; 3]);
        let mut places = sizes.map(|bytes| join(&mut queue, 0, bytes, Need::Time));
        let supply = Supply {
            slices: 1,
            ..Supply::default()
        };
        while served[0] < 1_000_000 {
            let next = queue.due(supply).next().expect("all wait");
            let at = places.iter().position(|it| *it == next).expect("a client");
            queue.call(supply);
            served[at] += sizes[at];
            places[at] = join(&mut queue, next.finish, sizes[at], Need::Time);
        }
        assert!(
            served.iter().all(|it| it.abs_diff(1_000_000) <= 50_000),
            "{served:?}"
        );
    }

    #[test]
    fn a_stream_of_new_clients_starves_no_old_one() {
        let mut queue = FairQueue::default();
        let old = join(&mut queue, 50_000, 100, Need::Time);
        for _ in 0..102 {
            join(&mut queue, 0, 100, Need::Time);
            queue.call(Supply {
                slices: 1,
                ..Supply::default()
            });
            queue.advance(1_000);
        }
        assert!(queue.leave(old).is_none());
    }

    #[test]
    fn a_short_request_passes_thousands_of_pipelines() {
        let mut queue = FairQueue::default();
        for _ in 0..8_000 {
            join(&mut queue, 0, 4_096, Need::Requests);
        }
        join(&mut queue, 100_000, 0, Need::Time);
        queue.call(Supply {
            slices: 1,
            ..Supply::default()
        });
        let calm = join(&mut queue, 0, 100, Need::Requests);
        let supply = Supply {
            slices: 64,
            requests: REQUESTS_PER_SLICE,
            ..Supply::default()
        };
        assert_eq!(Vec::from_iter(queue.due(supply)), [calm]);
    }

    #[test]
    fn a_client_holds_up_only_those_that_need_the_same() {
        let mut queue = FairQueue::default();
        let needs = [
            Need::Answer(900),
            Need::Buffer(10),
            Need::Requests,
            Need::Time,
        ];
        let [long, short, _, time] = needs.map(|need| join(&mut queue, 0, 0, need));
        let due = |bytes, window, has_overdraft| {
            Vec::from_iter(queue.due(Supply {
                slices: 9,
                requests: 0,
                bytes,
                window,
                has_overdraft,
            }))
        };
        assert_eq!(due(500, 1, false), [time]);
        assert_eq!(due(500, 1, true), [long, time]);
        assert_eq!(due(910, 1, false), [long, short, time]);
        assert_eq!(due(910, 0, false), [short, time]);
    }
}
