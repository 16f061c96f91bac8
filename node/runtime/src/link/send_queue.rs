//! Frames that wait to be sent on a link. They are collected in chunks: all frames of a turn are
//! encrypted and sent at once, and a long queue does not keep the shard busy for long.

use std::collections::VecDeque;

use proto::codec;
use proto::frame::Frame;
use proto::link::chunks;

use crate::limits::LINK_CHUNK_BYTES;

/// Whole frames in sending order.
#[derive(Default)]
pub(crate) struct SendQueue {
    chunks: VecDeque<Vec<u8>>,
    bytes: usize,
    /// The part of them that are messages for subscribers. A short queue is not searched for these.
    push_bytes: usize,
    /// A long frame that leaves in chunks, and the bytes of it that have left.
    long: (Vec<u8>, usize),
    /// Pings and their answers, which overtake a long queue.
    urgent: Vec<u8>,
}

impl SendQueue {
    pub(crate) fn push(&mut self, frames: Vec<u8>) {
        if frames.is_empty() {
            return;
        }
        self.bytes += frames.len();
        if self.bytes > LINK_CHUNK_BYTES {
            self.push_bytes += push_bytes(&frames);
        }
        // To copy many bytes costs more than a send of their own.
        let is_long = frames.len() >= LINK_CHUNK_BYTES / 4;
        if chunks::is_long(self.bytes) && codec::frames(&frames).flatten().any(|it| is_urgent(&it))
        {
            for frame in codec::frames(&frames).flatten() {
                match is_urgent(&frame) {
                    true => self.urgent.extend_from_slice(frame.bytes),
                    false => self.append(frame.bytes),
                }
            }
        } else if (is_long || self.chunks.is_empty()) && frames.len() <= LINK_CHUNK_BYTES {
            self.chunks.push_back(frames);
        } else if frames.len() <= LINK_CHUNK_BYTES {
            self.append(&frames);
        } else {
            let frames = codec::frames(&frames).map_while(Result::ok);
            frames.for_each(|frame| self.append(frame.bytes));
        }
    }

    /// The next chunk to encrypt and send.
    pub(crate) fn pop(&mut self) -> Option<Vec<u8>> {
        if !self.urgent.is_empty() {
            self.bytes -= self.urgent.len();
            return Some(std::mem::take(&mut self.urgent));
        }
        if self.long.0.is_empty() {
            let chunk = self.chunks.pop_front()?;
            if self.push_bytes > 0 {
                self.push_bytes = self.push_bytes.saturating_sub(push_bytes(&chunk));
            }
            if !chunks::is_long(chunk.len()) {
                self.bytes -= chunk.len();
                return Some(chunk);
            }
            self.long = (chunk, 0);
        }
        let (frame, sent) = &mut self.long;
        let mut rest = &frame[*sent..];
        let chunk = chunks::take(&mut rest);
        let taken = frame.len() - *sent - rest.len();
        (*sent, self.bytes) = (*sent + taken, self.bytes - taken);
        if *sent == frame.len() {
            self.long = Default::default();
        }
        chunk
    }

    /// Lets `edit` remove frames.
    pub(crate) fn edit(&mut self, mut edit: impl FnMut(&mut Vec<u8>)) {
        self.chunks.iter_mut().for_each(&mut edit);
        self.chunks.retain(|chunk| !chunk.is_empty());
        self.bytes =
            self.chunks.iter().map(Vec::len).sum::<usize>() + self.urgent.len() + self.long.0.len()
                - self.long.1;
        self.push_bytes = self.chunks.iter().map(|chunk| push_bytes(chunk)).sum();
    }

    fn append(&mut self, frames: &[u8]) {
        match self.chunks.back_mut() {
            Some(last) if last.len() + frames.len() <= LINK_CHUNK_BYTES => {
                last.extend_from_slice(frames);
            }
            _ => self.chunks.push_back(frames.to_vec()),
        }
    }

    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Bytes of messages for subscribers that wait to be sent, less at most one chunk.
    pub(crate) fn push_bytes(&self) -> usize {
        self.push_bytes
    }
}

const fn is_urgent(frame: &Frame<'_>) -> bool {
    matches!(frame.header.kind, codec::kind::PING | codec::kind::PONG)
}

fn push_bytes(frames: &[u8]) -> usize {
    let frames = codec::frames(frames).map_while(Result::ok);
    let pushes = frames.filter(|frame| frame.header.kind == codec::kind::PUSH);
    pushes.map(|frame| frame.bytes.len()).sum()
}

#[cfg(test)]
mod tests {
    use proto::key::Key;
    use proto::message::{Message, Request, RequestId};

    use super::*;

    #[test]
    fn frames_of_a_turn_leave_together_and_in_order() {
        let mut queue = SendQueue::default();
        queue.push(b"ab".to_vec());
        queue.push(b"cd".to_vec());
        assert_eq!(queue.bytes(), 4);
        assert_eq!(queue.pop(), Some(b"abcd".to_vec()));
        assert_eq!((queue.pop(), queue.bytes()), (None, 0));
    }

    #[test]
    fn messages_for_subscribers_are_counted_until_they_have_left() {
        let value = &[7; LINK_CHUNK_BYTES][..];
        let put = Message::Request(Request::put(Key::from_name("key"), 1, value));
        let mut queue = SendQueue::default();
        let [_, push, _] = [&put, &Message::Push(value), &put].map(|message| {
            let mut frame = Vec::new();
            codec::encode(&mut frame, RequestId(1), message);
            queue.push(frame.clone());
            frame.len()
        });
        let left = std::iter::from_fn(|| queue.pop().map(|_| queue.push_bytes()));
        assert_eq!(Vec::from_iter(left), [push, 0, 0]);
    }

    #[test]
    fn a_ping_overtakes_the_rest_of_a_long_frame() {
        let (mut long, mut ping) = (Vec::new(), Vec::new());
        let value = vec![7; 8 << 20];
        let put = Request::put(Key::from_name("key"), 1, &value[..]);
        codec::encode(&mut long, RequestId(1), &Message::Request(put));
        codec::encode(&mut ping, RequestId(2), &Message::Ping);
        let mut queue = SendQueue::default();
        queue.push(long.clone());
        let first = queue.pop();
        queue.push(ping.clone());
        assert!(queue.pop() == Some(ping));
        let chunks = first.into_iter().chain(std::iter::from_fn(|| queue.pop()));
        let bodies = Vec::from_iter(chunks.map(|it| it[proto::frame::HEADER_BYTES..].to_vec()));
        assert!(bodies.iter().all(|it| it.len() <= LINK_CHUNK_BYTES));
        assert!(bodies.concat() == long && queue.bytes() == 0);
    }

    #[test]
    fn a_large_backlog_is_cut_between_frames() {
        let mut frames = Vec::new();
        let put = Request::put(Key::from_name("key"), 1, &[7; 60_000][..]);
        let value = Message::Request(put);
        (0..9).for_each(|number| codec::encode(&mut frames, RequestId(number), &value));
        let mut queue = SendQueue::default();
        queue.push(frames.clone());
        assert_eq!(queue.bytes(), frames.len());
        let chunks: Vec<Vec<u8>> = std::iter::from_fn(|| queue.pop()).collect();
        assert!(chunks.iter().all(|chunk| chunk.len() <= LINK_CHUNK_BYTES));
        assert!(
            chunks
                .iter()
                .all(|chunk| codec::frames(chunk).all(|frame| frame.is_ok()))
        );
        assert_eq!((chunks.concat(), queue.bytes()), (frames, 0));
    }
}
