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
pub(super) struct Run {
    count: usize,
    bytes: usize,
}

impl KnownAnswers {
    /// Adds an answer to `run`, which is the last one. `encode` writes the answer.
    pub(super) fn add(&mut self, run: &mut Run, encode: impl FnOnce(&mut Vec<u8>)) {
        let before = self.bytes.len();
        encode(&mut self.bytes);
        run.bytes += self.bytes.len() - before;
        run.count += 1;
        self.count += 1;
    }

    /// Removes `run`, which is the first one, and passes its bytes to `send`.
    pub(super) fn release(&mut self, run: Run, send: impl FnOnce(&[u8])) {
        if run.count == 0 {
            return;
        }
        send(&self.bytes[self.start..][..run.bytes]);
        self.start += run.bytes;
        self.count -= run.count;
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
