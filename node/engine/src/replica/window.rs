//! Limits the requests of one kind that have no answer yet. All slots want to ask at the same time,
//! and clients' requests would queue behind theirs on the links.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use proto::slot::Slot;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Window {
    /// The number of slots with open requests.
    pub(super) open: usize,
    most: usize,
    /// When `most` grows, because some host does not answer.
    grows_at: Duration,
    /// The slots that wait for room, the oldest first, and the same as a set.
    queue: VecDeque<Slot>,
    waiting: BTreeSet<Slot>,
}

impl Window {
    /// Whether a slot may ask. If not, it waits for [`Window::next`].
    pub(super) fn admit(&mut self, slot: Slot, is_strained: bool, now: Duration) -> bool {
        let has_room = self.has_room(is_strained, now);
        if !has_room && self.waiting.insert(slot) {
            self.queue.push_back(slot);
        }
        has_room
    }

    /// The next waiting slot that may ask.
    pub(super) fn next(&mut self, is_strained: bool, now: Duration) -> Option<Slot> {
        if !self.has_queue() || !self.has_room(is_strained, now) {
            return None;
        }
        self.waiting.take(&self.queue.pop_front()?)
    }

    pub(super) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    pub(super) fn is_waiting(&self, slot: Slot) -> bool {
        self.waiting.contains(&slot)
    }

    fn has_room(&mut self, is_strained: bool, now: Duration) -> bool {
        let (size, pause) = if is_strained { STRAINED } else { USUAL };
        if self.open < size {
            (self.most, self.grows_at) = (0, Duration::ZERO);
            return true;
        }
        if now >= self.grows_at {
            self.most = if self.most == 0 {
                size
            } else {
                self.open + size
            };
            self.grows_at = now + pause;
        }
        self.open < self.most
    }
}

/// The size of the window, and the time after which as many further slots ask without any answer.
const USUAL: (usize, Duration) = (512, Duration::from_millis(100));
const STRAINED: (usize, Duration) = (256, Duration::from_secs(1));

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_slots_ask_in_their_order_after_answers_or_a_pause() {
        for (is_strained, (size, pause)) in [(false, USUAL), (true, STRAINED)] {
            let mut window = Window {
                open: size,
                ..Window::default()
            };
            for number in [7, 3, 7] {
                assert!(!window.admit(Slot::new(number), is_strained, Duration::ZERO));
            }
            assert_eq!(window.next(is_strained, pause / 2), None);
            assert_eq!(window.next(is_strained, pause), Some(Slot::new(7)));
            window.open = size * 2;
            assert_eq!(window.next(is_strained, pause), None);
            window.open = size - 1;
            assert_eq!(window.next(is_strained, pause), Some(Slot::new(3)));
            assert!(!window.has_queue());
        }
    }
}
