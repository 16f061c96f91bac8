//! Keeps the requests of one client on one key in order, although some of them are repeated.
//!
//! An owner may refuse a request and accept the next one of the same client. The first one is then
//! repeated, and would be applied last. So the next one is only sent when the first one has ended.
//! Reads need not wait for other reads.

use std::collections::{BTreeMap, VecDeque};

use hashbrown::HashTable;
use proto::key::Key;
use proto::message::RequestId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::request::{Asker, Connection};

/// The hash of a client's connection and a key. The requests of one line stay in order. If two
/// hashes are equal by chance, a request only waits without need.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Line(u64);

/// The lines in which requests are in progress.
pub(super) struct Order {
    lines: HashTable<(Line, Requests)>,
    /// The requests that have not begun, each with whether it is a write. Few lines have any, and a
    /// small table of lines stays in the processor's cache.
    waiting: BTreeMap<Line, VecDeque<(RequestId, bool)>>,
    seed: u64,
}

/// The requests of one line that have begun.
#[derive(Default)]
struct Requests {
    /// The number of reads under way. While there are any, no write is.
    reads: u32,
    is_writing: bool,
}

impl Requests {
    /// Begins a request, unless it has to wait for those under way.
    fn begin(&mut self, is_write: bool) -> bool {
        let may_begin = !self.is_writing && (self.reads == 0 || !is_write);
        if may_begin {
            self.is_writing = is_write;
            self.reads += u32::from(!is_write);
        }
        may_begin
    }
}

impl Order {
    /// `seed` is secret, so that clients cannot choose keys whose hashes collide.
    pub(super) const fn new(seed: u64) -> Self {
        let lines = HashTable::new();
        Self {
            lines,
            waiting: BTreeMap::new(),
            seed,
        }
    }

    /// The line of a client's request. The node that relays a request has kept the order already.
    #[inline]
    pub(super) fn line_of(&self, asker: &Asker, key: &Key) -> Option<Line> {
        let Connection(core, is_link, number) = asker.connection()?;
        let seed = self.seed ^ number ^ u64::from(core) << 56 ^ u64::from(is_link) << 55;
        Some(Line(xxh3_64_with_seed(key.as_bytes(), seed)))
    }

    /// Adds a request. Returns whether it may begin now.
    pub(super) fn join(&mut self, line: Line, number: RequestId, is_write: bool) -> bool {
        let entry = self
            .lines
            .entry(line.0, |it| it.0 == line, |(line, _)| line.0);
        let (_, requests) = entry
            .or_insert_with(|| (line, Requests::default()))
            .into_mut();
        let may_begin = !self.waiting.contains_key(&line) && requests.begin(is_write);
        if !may_begin {
            let waiting = self.waiting.entry(line).or_default();
            waiting.push_back((number, is_write));
        }
        may_begin
    }

    /// Whether a request of this line is in progress.
    pub(super) fn holds(&self, line: Line) -> bool {
        self.lines.find(line.0, |it| it.0 == line).is_some()
    }

    /// Removes a request. Calls `begin` for each one that may begin now.
    pub(super) fn leave(
        &mut self,
        line: Line,
        number: RequestId,
        is_write: bool,
        mut begin: impl FnMut(RequestId),
    ) {
        let Ok(mut entry) = self.lines.find_entry(line.0, |it| it.0 == line) else {
            return;
        };
        let (_, requests) = entry.get_mut();
        if self.waiting.is_empty() && requests.reads <= 1 {
            entry.remove();
            return;
        }
        let mut waiting = self.waiting.remove(&line).unwrap_or_default();
        if let Some(at) = waiting.iter().position(|(it, _)| *it == number) {
            waiting.remove(at);
        } else if is_write {
            requests.is_writing = false;
        } else {
            requests.reads -= 1;
        }
        while let Some((next, is_write)) = waiting.front().copied()
            && requests.begin(is_write)
        {
            waiting.pop_front();
            begin(next);
        }
        if !waiting.is_empty() {
            self.waiting.insert(line, waiting);
        }
        if requests.reads == 0 && !requests.is_writing {
            entry.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LINE: Line = Line(7);

    /// Ends a request, and returns those that begin.
    fn leave(order: &mut Order, number: u64, is_write: bool) -> Vec<u64> {
        let mut begun = Vec::new();
        order.leave(LINE, RequestId(number), is_write, |it| begun.push(it.0));
        begun
    }

    #[test]
    fn a_write_waits_for_all_earlier_requests_and_a_read_for_writes() {
        let mut order = Order::new(1);
        let requests = [(1, false), (2, false), (3, true), (4, false), (5, false)];
        let begun =
            requests.map(|(number, is_write)| order.join(LINE, RequestId(number), is_write));
        assert_eq!(begun, [true, true, false, false, false]);
        assert_eq!(leave(&mut order, 1, false), [0; 0]);
        assert_eq!(leave(&mut order, 2, false), [3]);
        assert_eq!(leave(&mut order, 3, true), [4, 5]);
        assert_eq!(leave(&mut order, 5, false), [0; 0]);
        assert!(order.holds(LINE));
        assert_eq!(leave(&mut order, 4, false), [0; 0]);
        assert!(!order.holds(LINE));
    }

    #[test]
    fn a_request_may_end_before_it_begins() {
        let mut order = Order::new(1);
        for number in 1..=3 {
            order.join(LINE, RequestId(number), number == 2);
        }
        assert_eq!(leave(&mut order, 2, true), [3]);
        assert_eq!(leave(&mut order, 3, false), [0; 0]);
        assert_eq!(leave(&mut order, 1, false), [0; 0]);
        assert!(!order.holds(LINE));
    }
}
