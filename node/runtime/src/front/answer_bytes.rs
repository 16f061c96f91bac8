//! Estimates the length of the next answer to a client.

use proto::dht_api::MESSAGE_BYTES_MAX;

/// The expected length of the next answer: that of the largest recent one. Before the first answer
/// it is that of the longest message of the DHT API, so that a new client can have only few GETs in
/// progress.
pub(super) struct AnswerBytes(pub(super) usize);

impl AnswerBytes {
    pub(super) fn learn(&mut self, bytes: usize) {
        let last = self.known().map_or(0, |it| it - it / 4);
        self.0 = bytes.max(last);
    }

    /// The estimate, if there has been an answer.
    pub(super) fn known(&self) -> Option<usize> {
        (self.0 != MESSAGE_BYTES_MAX).then_some(self.0)
    }
}

impl Default for AnswerBytes {
    fn default() -> Self {
        Self(MESSAGE_BYTES_MAX)
    }
}
