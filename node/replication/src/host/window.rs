//! Bounds the bytes of records that repairs have in flight to or from each peer. That budget is the peer's *window*.
//! A peer's credit counts only slots, and the message of one slot may have a value of many megabytes.
//!
//! A slot asks `Windows::admit`, and then reserves the bytes of its message until the answer comes. The length of a
//! fetch's answer is not known in advance, so a fetch reserves an estimate. The first estimate fills the window, so
//! fetches overlap only after short answers.

use std::collections::{BTreeMap, VecDeque};

use proto::peer::NodeName;
use proto::slot::Slot;

use super::budget::Part;

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Windows {
    pub(super) part: Part,
    /// The windows of the peers with which records are being exchanged.
    peers: BTreeMap<NodeName, Window>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Window {
    /// The bytes that each slot has reserved, and their sum. A slot has one message in flight to a peer at a time.
    used: BTreeMap<Slot, usize>,
    bytes: usize,
    /// The window admits a message of any length while it has fewer bytes than this, so that every value can pass.
    bytes_max: usize,
    /// The slots that wait for room. The peer's credit bounds their number.
    queue: VecDeque<Slot>,
    /// The expected length of the next answer.
    fetch_bytes: usize,
}

impl Windows {
    /// Whether a slot may send or fetch records. If not, it waits for [`Windows::next`]. A slot that `is_hurried` waits
    /// at the front of the queue, because a client waits for it.
    pub(crate) fn admit(&mut self, host: &NodeName, slot: Slot, is_hurried: bool) -> bool {
        let Some(window) = self.peers.get_mut(host) else {
            return true;
        };
        // The slot gives up an earlier place in the queue if it goes on now, or moves to the front.
        if window.has_room() || is_hurried {
            window.queue.retain(|it| *it != slot);
        }
        if !window.has_room() && !window.queue.contains(&slot) {
            match is_hurried {
                true => window.queue.push_front(slot),
                false => window.queue.push_back(slot),
            }
        }
        window.has_room()
    }

    pub(crate) fn begin_push(&mut self, host: &NodeName, slot: Slot, bytes: usize) {
        self.open(host).take(slot, bytes);
    }

    pub(crate) fn begin_fetch(&mut self, host: &NodeName, slot: Slot) {
        let window = self.open(host);
        window.take(slot, window.fetch_bytes);
    }

    /// Adapts the estimate to an answer. A long answer raises it at once, and a short one lowers it by a quarter. It
    /// stays at least a full message, which any fetch may bring.
    pub(crate) fn note_fetched(&mut self, host: &NodeName, bytes: usize) {
        let window = self.open(host);
        window.fetch_bytes = bytes
            .max(window.fetch_bytes / 4 * 3)
            .max(MESSAGE_RECORD_BYTES_MAX);
    }

    /// Frees the room of a slot after its step, except with the peers that still owe their answers. An idle window is
    /// dropped together with its estimate.
    pub(crate) fn release(&mut self, slot: Slot, is_awaited: impl Fn(&NodeName) -> bool) {
        self.peers.retain(|host, window| {
            if !is_awaited(host) {
                window.bytes -= window.used.remove(&slot).unwrap_or(0);
            }
            !window.used.is_empty() || !window.queue.is_empty()
        });
    }

    /// The next waiting slot that has room now.
    pub(crate) fn next(&mut self) -> Option<Slot> {
        let mut open = self.peers.values_mut().filter(|it| it.has_room());
        open.find_map(|it| it.queue.pop_front())
    }

    #[inline]
    pub(crate) fn is_waiting(&self, slot: Slot) -> bool {
        self.peers.values().any(|it| it.queue.contains(&slot))
    }

    fn open(&mut self, host: &NodeName) -> &mut Window {
        let bytes_max = self.part.of(WINDOW_BYTES);
        self.peers.entry(host.clone()).or_insert_with(|| Window {
            used: BTreeMap::new(),
            bytes: 0,
            bytes_max,
            queue: VecDeque::new(),
            fetch_bytes: bytes_max,
        })
    }
}

impl Window {
    const fn has_room(&self) -> bool {
        self.bytes < self.bytes_max
    }

    fn take(&mut self, slot: Slot, bytes: usize) {
        self.bytes = self.bytes + bytes - self.used.insert(slot, bytes).unwrap_or(0);
    }
}

/// The most bytes of records in a message, unless a single one is longer.
pub(crate) const MESSAGE_RECORD_BYTES_MAX: usize = 120 * 1024;
/// The longest window, of which a shard gets its [`Part`].
const WINDOW_BYTES: usize = 2 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_value_holds_back_the_other_slots_of_its_peer_alone() {
        let [slow, other] = ["a:1", "b:1"].map(|it| NodeName::parse(it).unwrap());
        let (mut windows, [long, next, hurried]) = (Windows::default(), [1, 2, 3].map(Slot::new));
        windows.begin_push(&slow, long, 7_000_000);
        assert!(windows.admit(&other, next, false));
        assert!(!windows.admit(&slow, next, false) && !windows.admit(&slow, hurried, true));
        windows.release(long, |_| true);
        assert_eq!(windows.next(), None);
        windows.release(long, |_| false);
        assert_eq!(
            [(); 3].map(|()| windows.next()),
            [Some(hurried), Some(next), None]
        );
        windows.release(next, |_| false);
        assert_eq!(windows, Windows::default());
    }

    #[test]
    fn fetches_overlap_only_while_the_answers_are_short() {
        let host = NodeName::parse("a:1").unwrap();
        let overlap = |answers: &[usize]| {
            let mut windows = Windows::default();
            answers
                .iter()
                .for_each(|it| windows.note_fetched(&host, *it));
            Slot::all().position(|slot| {
                let must_wait = !windows.admit(&host, slot, false);
                windows.begin_fetch(&host, slot);
                must_wait
            })
        };
        assert_eq!(overlap(&[]), Some(1));
        assert_eq!(overlap(&[100; 20]), Some(18));
        assert_eq!(overlap(&[100, 100, 7_000_000, 100]), Some(1));
    }
}
