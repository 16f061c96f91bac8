//! The receive buffer of one connection: unread bytes at the front, room for the next receive
//! behind them. It grows while receives fill it or a message does not fit. It shrinks when receives
//! stay small, and its owner releases it when the client is idle.

use monoio::buf::{IoBuf, IoBufMut, SliceMut};

use crate::limits::{MEMORY_ALLOWANCE, MESSAGE_BYTES_MAX, RECEIVE_BYTES_MAX, RECEIVE_BYTES_MIN};

/// Received bytes that are not yet consumed.
#[derive(Default)]
pub(crate) struct ReceiveBuffer {
    bytes: Vec<u8>,
    consumed: usize,
    small_receives: u32,
    was_filled: bool,
}

impl ReceiveBuffer {
    pub(crate) fn unread(&self) -> &[u8] {
        self.bytes.get(self.consumed..).unwrap_or_default()
    }

    pub(crate) fn unread_mut(&mut self) -> &mut [u8] {
        self.bytes.get_mut(self.consumed..).unwrap_or_default()
    }

    /// Memory of the buffer in bytes.
    pub(crate) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    /// Whether the next receive keeps more than the least memory, although no message has begun.
    pub(crate) const fn has_spare(&self) -> bool {
        (self.bytes.capacity() > RECEIVE_BYTES_MIN || self.was_filled) && self.bytes.is_empty()
    }

    pub(crate) fn consume(&mut self, count: usize) {
        self.consumed += count;
        debug_assert!(self.consumed <= self.bytes.len());
        if self.consumed >= self.bytes.len() {
            self.bytes.clear();
            self.consumed = 0;
        }
    }

    /// The bytes by which the next receive will enlarge the buffer; 0 within the memory that every
    /// connection may always take.
    pub(crate) fn growth(&self) -> usize {
        match self.next_capacity() {
            ..=MEMORY_ALLOWANCE => 0,
            next => next - self.bytes.capacity(),
        }
    }

    /// The length of the buffer for the next receive.
    pub(crate) fn next_capacity(&self) -> usize {
        let (length, capacity) = (self.unread().len(), self.bytes.capacity());
        let next = capacity * 2;
        if capacity >= MESSAGE_BYTES_MAX {
            let is_full = length + RECEIVE_BYTES_MIN / 8 > capacity;
            if is_full {
                capacity + capacity / 2
            } else {
                capacity
            }
        } else if length * 2 >= capacity {
            // A part of one message takes half of the buffer.
            next.clamp(RECEIVE_BYTES_MIN, MESSAGE_BYTES_MAX)
        } else if self.was_filled {
            next.min(RECEIVE_BYTES_MAX).max(capacity)
        } else {
            capacity
        }
    }

    /// Frees the memory that the unread bytes do not need. The next receive enlarges the buffer
    /// only if the message in it needs that.
    pub(crate) fn release(&mut self) {
        if self.bytes.is_empty() {
            *self = Self::default();
            return;
        }
        self.bytes.drain(..std::mem::take(&mut self.consumed));
        let needed = (self.bytes.len() * 2 + 1).next_power_of_two();
        self.bytes.shrink_to(needed.max(RECEIVE_BYTES_MIN));
        self.was_filled = false;
    }

    /// Lends the free part of the buffer to a receive; `put_back` must follow.
    pub(crate) fn lend(&mut self) -> SliceMut<Vec<u8>> {
        if self.consumed > 0 {
            self.bytes.drain(..self.consumed);
            self.consumed = 0;
        }
        self.resize();
        let bytes = std::mem::take(&mut self.bytes);
        let filled = bytes.bytes_init();
        // The kernel copies a whole receive before this shard can do anything else.
        let end = bytes.capacity().min(filled + RECEIVE_BYTES_MAX);
        bytes.slice_mut(filled..end)
    }

    /// Takes the buffer back, with the bytes that were received.
    pub(crate) fn put_back(&mut self, lent: SliceMut<Vec<u8>>) {
        self.bytes = lent.into_inner();
        self.was_filled = self.bytes.len() == self.bytes.capacity();
        let is_small = self.bytes.len() * 4 <= self.bytes.capacity();
        self.small_receives = if is_small { self.small_receives + 1 } else { 0 };
    }

    /// Moves as many bytes from the front of `source` into the buffer as have room there. Returns
    /// their number.
    pub(crate) fn take_from(&mut self, source: &mut Vec<u8>) -> usize {
        let mut lent = self.lend();
        let start = lent.begin();
        let bytes = lent.get_mut();
        let count = source.len().min(bytes.capacity() - start);
        bytes.extend(source.drain(..count));
        self.put_back(lent);
        source.shrink_to(RECEIVE_BYTES_MIN);
        count
    }

    fn resize(&mut self) {
        let (length, capacity) = (self.bytes.len(), self.bytes.capacity());
        let next = self.next_capacity();
        if next > capacity {
            self.bytes.reserve_exact(next - length);
        } else if self.small_receives > SMALL_RECEIVES_MAX && capacity > RECEIVE_BYTES_MIN {
            self.small_receives = 0;
            self.bytes.shrink_to((capacity / 2).max(RECEIVE_BYTES_MIN));
        }
    }
}

/// Small receives in a row after which the buffer shrinks.
const SMALL_RECEIVES_MAX: u32 = 64;

#[cfg(test)]
mod tests {
    use super::*;

    fn receive(buffer: &mut ReceiveBuffer, bytes: &[u8]) -> usize {
        let mut lent = buffer.lend();
        let room = lent.bytes_total();
        let count = bytes.len().min(room);
        let inner = lent.get_mut();
        inner.extend_from_slice(&bytes[..count]);
        buffer.put_back(lent);
        count
    }

    #[test]
    fn unread_bytes_survive_the_next_receive() {
        let mut buffer = ReceiveBuffer::default();
        receive(&mut buffer, b"hello wor");
        buffer.consume(6);
        receive(&mut buffer, b"ld");
        assert_eq!(buffer.unread(), b"world");
        buffer.consume(5);
        assert!(buffer.unread().is_empty());
    }

    #[test]
    fn it_grows_to_hold_the_longest_message_and_shrinks_again() {
        let mut buffer = ReceiveBuffer::default();
        let message = vec![7; proto::resp::COMMAND_BYTES_MAX + 2];
        let mut sent = 0;
        while sent < message.len() {
            sent += receive(&mut buffer, &message[sent..]);
        }
        assert_eq!(buffer.unread(), message);
        buffer.consume(message.len());
        for _ in 0..1000 {
            receive(&mut buffer, b"x");
            buffer.consume(1);
        }
        assert_eq!(buffer.bytes.capacity(), RECEIVE_BYTES_MIN);
    }

    #[test]
    fn a_long_message_is_received_in_parts() {
        let mut buffer = ReceiveBuffer::default();
        let message = vec![7; proto::resp::COMMAND_BYTES_MAX];
        while buffer.unread().len() < message.len() {
            let rest = &message[buffer.unread().len()..];
            assert!(receive(&mut buffer, rest) <= RECEIVE_BYTES_MAX);
        }
    }
}
