//! Released items that the product no longer uses.

use super::Link;

impl Link {
    /// Whether `transmit` has bytes to send.
    #[must_use]
    pub fn wants_transmit(&self) -> bool {
        self.has_frames() || !self.tls.sealed.is_empty()
    }

    /// Bytes of plaintext received but not yet polled. Above its own limit the caller stops
    /// reading.
    #[must_use]
    pub const fn incoming_bytes(&self) -> usize {
        self.inbox.len()
    }

    /// Bytes of plaintext queued but not yet sent. Above its own limit the caller queues no more.
    #[must_use]
    pub const fn outgoing_bytes(&self) -> usize {
        self.outbox.len()
    }
}
