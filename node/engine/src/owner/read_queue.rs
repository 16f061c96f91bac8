//! The waiting reads of this node's clients, by connection and slot.
//!
//! A plain read that waits may have to be repeated, and then gets a later value. So the later reads of its
//! connection and slot, its *queue*, are not answered before it, and are repeated with it. The gateway of
//! another node does that for its own clients.
//!
//! A read is named by its place in the table of `replies`.
//!
//! While a queue waits here, its slot has no fast path, and none of its requests leaves the node.

use std::iter;

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use proto::slot::Slot;

#[derive(Debug)]
pub(super) struct ReadQueues {
    tails: HashTable<Tail>,
    /// By place. Only those of the reads in a queue are valid.
    links: Vec<Link>,
    /// The number of queues, by the low bits of their slots. The fast path of reads knows no connection.
    buckets: Box<[u32; BUCKETS]>,
    /// The slots of the awaited queues that have ended.
    pub(super) ended: Vec<Slot>,
}

/// The name of a queue, here and in the read batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct ReadQueue {
    pub(crate) connection: u64,
    pub(crate) slot: Slot,
}

#[derive(Debug)]
struct Tail {
    queue: ReadQueue,
    place: usize,
    /// Whether a request in the gateway waits for the end of the queue.
    is_awaited: bool,
}

#[derive(Clone, Copy, Debug)]
struct Link {
    queue: ReadQueue,
    earlier: Option<usize>,
    later: Option<usize>,
}

impl Default for ReadQueues {
    fn default() -> Self {
        Self {
            tails: HashTable::new(),
            links: Vec::new(),
            buckets: Box::new([0; _]),
            ended: Vec::new(),
        }
    }
}

impl ReadQueues {
    /// Whether any connection may have a queue on a slot.
    #[inline(always)]
    pub(super) fn may_have(&self, slot: impl FnOnce() -> Slot) -> bool {
        !self.tails.is_empty() && self.buckets[bucket_of(slot())] > 0
    }

    pub(super) fn has(&self, queue: ReadQueue) -> bool {
        self.tails
            .find(queue.hash(), |it| it.queue == queue)
            .is_some()
    }

    /// The last read of each queue on a slot.
    pub(super) fn tails(&self, slot: Slot) -> impl Iterator<Item = usize> {
        let tails = self.tails.iter().filter(move |it| it.queue.slot == slot);
        tails.map(|it| it.place)
    }

    /// The reads behind one that is in a queue, the nearest first.
    pub(super) fn later(&self, place: usize) -> impl Iterator<Item = usize> {
        iter::successors(self.links[place].later, |it| self.links[*it].later)
    }

    /// Adds a read. Returns whether an earlier one is in its queue.
    pub(super) fn push(&mut self, queue: ReadQueue, place: usize) -> bool {
        let earlier =
            match self
                .tails
                .entry(queue.hash(), |it| it.queue == queue, |it| it.queue.hash())
            {
                Entry::Occupied(mut tail) => {
                    let earlier = std::mem::replace(&mut tail.get_mut().place, place);
                    self.links[earlier].later = Some(place);
                    Some(earlier)
                }
                Entry::Vacant(entry) => {
                    self.buckets[bucket_of(queue.slot)] += 1;
                    entry.insert(Tail {
                        queue,
                        place,
                        is_awaited: false,
                    });
                    None
                }
            };
        let link = Link {
            queue,
            earlier,
            later: None,
        };
        match self.links.get_mut(place) {
            Some(former) => *former = link,
            None => self.links.resize(place + 1, link),
        }
        earlier.is_some()
    }

    /// Removes a read that is in a queue. Returns the read that is the first one in its stead.
    pub(super) fn remove(&mut self, place: usize) -> Option<usize> {
        let Link {
            queue,
            earlier,
            later,
        } = self.links[place];
        if let Some(earlier) = earlier {
            self.links[earlier].later = later;
        }
        if let Some(later) = later {
            self.links[later].earlier = earlier;
            return earlier.is_none().then_some(later);
        }
        let tail = self.tails.find_entry(queue.hash(), |it| it.place == place);
        let mut tail = tail.expect("the last read of a queue is its tail");
        if let Some(earlier) = earlier {
            tail.get_mut().place = earlier;
        } else {
            self.buckets[bucket_of(queue.slot)] -= 1;
            if tail.remove().0.is_awaited {
                self.ended.push(queue.slot);
            }
        }
        None
    }

    /// Returns whether a queue exists. Its end then shows in `ended`.
    pub(super) fn watch_end(&mut self, queue: ReadQueue) -> bool {
        let tail = self.tails.find_mut(queue.hash(), |it| it.queue == queue);
        tail.map(|it| it.is_awaited = true).is_some()
    }
}

impl ReadQueue {
    #[inline(always)]
    pub(crate) fn hash(self) -> u64 {
        let both = self.connection.rotate_left(24) ^ u64::from(self.slot.number());
        both.wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(24)
    }
}

#[inline(always)]
fn bucket_of(slot: Slot) -> usize {
    usize::from(slot.number()) % BUCKETS
}

const BUCKETS: usize = 4_096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_leave_from_any_place_and_the_others_keep_their_order() {
        let (mut queues, slot) = (ReadQueues::default(), Slot::new(7));
        let [queue, other] = [1, 2].map(|connection| ReadQueue { connection, slot });
        let behind = [3, 0, 2, 1].map(|place| queues.push(queue, place));
        assert_eq!(behind, [false, true, true, true]);
        assert!(queues.watch_end(queue) && !queues.watch_end(other));
        assert_eq!([0, 1].map(|place| queues.remove(place)), [None; 2]);
        assert!(queues.push(queue, 0));
        assert_eq!(Vec::from_iter(queues.later(3)), [2, 0]);
        assert_eq!(
            [3, 2, 0].map(|it| queues.remove(it)),
            [Some(2), Some(0), None]
        );
        assert!(!queues.may_have(|| slot));
        assert_eq!(queues.ended, [slot]);
    }
}
