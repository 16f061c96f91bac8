//! The output that a client has not read yet: its own answers, and messages whose bytes it shares with the
//! other subscribers of its shard.

use std::collections::VecDeque;
use std::rc::Rc;

use crate::admission::share::Part;

#[derive(Default)]
pub(super) struct Backlog {
    /// Pointers keep the queues of many subscribers small.
    chunks: VecDeque<Rc<Chunk>>,
    /// The bytes of the first chunk that were taken already, if that is a message.
    taken: usize,
    answer_bytes: usize,
    message_bytes: usize,
}

pub(crate) struct Chunk {
    bytes: Vec<u8>,
    /// Only a message has these. It counts towards the limits once, until its last subscriber has taken it.
    parts: Option<[Part; 2]>,
}

impl Chunk {
    pub(super) fn message(bytes: Vec<u8>, parts: [Part; 2]) -> Rc<Self> {
        for part in &parts {
            part.set(bytes.capacity() + size_of::<Self>());
        }
        Rc::new(Self {
            bytes,
            parts: Some(parts),
        })
    }

    pub(super) fn bytes(&self) -> &[u8] {
        &self.bytes
    }
}

impl Backlog {
    pub(super) fn is_empty(&self) -> bool {
        self.chunks.is_empty()
    }

    /// The memory in bytes, without the messages.
    pub(super) fn memory(&self) -> usize {
        self.answer_bytes + self.chunks.capacity() * size_of::<Rc<Chunk>>()
    }

    pub(super) const fn message_bytes(&self) -> usize {
        self.message_bytes
    }

    pub(super) fn add_answers(&mut self, bytes: Vec<u8>) {
        self.answer_bytes += bytes.len();
        self.chunks.push_back(Rc::new(Chunk { bytes, parts: None }));
    }

    pub(super) fn add_message(&mut self, message: &Rc<Chunk>) {
        assert!(message.parts.is_some(), "answers are not shared");
        self.message_bytes += message.bytes.len();
        self.chunks.push_back(Rc::clone(message));
    }

    /// Moves the oldest answers into the `emptied` buffer, or copies the next bytes of messages there.
    pub(super) fn take(&mut self, emptied: &mut Vec<u8>) {
        if self.chunks.front().is_some_and(|it| it.parts.is_none()) {
            let answers = self.chunks.pop_front().and_then(Rc::into_inner);
            *emptied = answers.expect("answers are not shared").bytes;
            self.answer_bytes -= emptied.len();
            return;
        }
        // Every subscriber makes a copy of its own, so each of many takes only a little at a time.
        let subscribers = self.chunks.front().map_or(1, Rc::strong_count);
        let room = (COPIES_BYTES / subscribers).clamp(COPY_BYTES_MIN, COPY_BYTES_MAX);
        emptied.reserve_exact(room.min(self.message_bytes));
        while let Some(message) = self
            .chunks
            .front()
            .filter(|it| it.parts.is_some() && emptied.len() < room)
        {
            let rest = &message.bytes[self.taken..];
            let count = rest.len().min(room - emptied.len());
            emptied.extend_from_slice(&rest[..count]);
            self.message_bytes -= count;
            self.taken += count;
            if count == rest.len() {
                self.chunks.pop_front();
                self.taken = 0;
            }
        }
        if self.chunks.is_empty() {
            self.chunks.shrink_to(CHUNKS_KEPT);
        }
    }

    pub(super) fn shrink(&mut self) {
        self.chunks.shrink_to_fit();
    }
}

/// The bytes of the copies of all subscribers of a message, and the bounds for each.
const COPIES_BYTES: usize = 1 << 20;
const COPY_BYTES_MIN: usize = 15 << 10;
const COPY_BYTES_MAX: usize = 60 << 10;

/// An empty queue keeps room for so many chunks.
const CHUNKS_KEPT: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::share::Share;

    #[test]
    fn a_message_counts_once_and_keeps_its_place_among_answers() {
        let (memory, messages) = (Share::new(0), Share::new(0));
        let text = Vec::from_iter((0..3 * COPY_BYTES_MAX).map(|it| (it % 251) as u8));
        let message = Chunk::message(text.clone(), [&memory, &messages].map(Part::of));
        let backlogs = [(); 3].map(|()| {
            let mut backlog = Backlog::default();
            backlog.add_answers(b"before".into());
            backlog.add_message(&message);
            backlog.add_answers(b"after".into());
            backlog
        });
        drop(message);
        for mut backlog in backlogs {
            assert_eq!(memory.taken() / text.len(), 1);
            let mut all = Vec::new();
            while !backlog.is_empty() {
                let mut next = Vec::new();
                backlog.take(&mut next);
                assert!(next.len() <= COPY_BYTES_MAX);
                all.extend(next);
            }
            assert_eq!(all, [b"before", &text[..], b"after"].concat());
            assert_eq!(backlog.message_bytes() + backlog.answer_bytes, 0);
        }
        assert_eq!(memory.taken(), 0);
    }
}
