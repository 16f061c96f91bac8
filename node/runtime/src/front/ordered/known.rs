//! Holds the answers that were known at once, until the requests before them are answered.

use std::mem;

use crate::limits::OUTPUT_BYTES_KEPT;

/// The answers of one connection, in their order.
#[derive(Default)]
pub(super) struct KnownAnswers {
    bytes: Vec<u8>,
    /// The bytes before this place have left already.
    start: usize,
    count: usize,
}

/// The answers that follow one request in progress.
#[derive(Clone, Copy, Default)]
pub(super) struct ReadyAnswers {
    count: usize,
    bytes: usize,
}

impl KnownAnswers {
    /// Adds an answer to `ready`, which is the last one. `encode` writes the answer.
    pub(super) fn add(&mut self, ready: &mut ReadyAnswers, encode: impl FnOnce(&mut Vec<u8>)) {
        let before = self.bytes.len();
        encode(&mut self.bytes);
        ready.bytes += self.bytes.len() - before;
        ready.count += 1;
        self.count += 1;
    }

    /// Removes `ready`, which is the first one, and passes its bytes to `send`.
    pub(super) fn release(&mut self, ready: ReadyAnswers, send: impl FnOnce(&[u8])) {
        if ready.count == 0 {
            return;
        }
        send(&self.bytes[self.start..][..ready.bytes]);
        self.start += ready.bytes;
        self.count -= ready.count;
        if self.count == 0 || self.start > OUTPUT_BYTES_KEPT.max(self.bytes.len() / 2) {
            self.bytes.drain(..mem::take(&mut self.start));
            let kept = OUTPUT_BYTES_KEPT.max(self.bytes.len() * 2);
            self.bytes.shrink_to(kept);
        }
    }

    pub(super) fn shrink(&mut self) {
        self.bytes.shrink_to_fit();
    }

    pub(super) const fn len(&self) -> usize {
        self.count
    }

    pub(super) const fn bytes(&self) -> usize {
        self.bytes.len() - self.start
    }

    pub(super) const fn memory(&self) -> usize {
        self.bytes.capacity()
    }
}
