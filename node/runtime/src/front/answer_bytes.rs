//! Estimates the length of the next answer to a client.

use proto::dht_api::MESSAGE_BYTES_MAX;

/// The expected length of the next answer: that of the largest recent one.
#[derive(Default)]
pub(super) struct AnswerBytes(Option<usize>);

impl AnswerBytes {
    pub(super) fn learn(&mut self, bytes: usize) {
        let last = self.0.map_or(0, |it| it - it / 4);
        self.0 = Some(bytes.max(last));
    }

    /// The estimate, if there has been an answer.
    pub(super) fn known(&self) -> Option<usize> {
        self.0
    }

    /// The estimate, or the length of the longest message of the DHT API before the first answer, so
    /// that a new client can have only few GETs in progress.
    pub(super) fn or_longest(&self) -> usize {
        self.0.unwrap_or(MESSAGE_BYTES_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_answer_of_the_greatest_length_counts_as_an_answer() {
        let mut estimate = AnswerBytes::default();
        assert_eq!(estimate.known(), None);
        estimate.learn(MESSAGE_BYTES_MAX);
        assert_eq!(estimate.known(), Some(MESSAGE_BYTES_MAX));
        estimate.learn(1);
        assert!(estimate.or_longest() > MESSAGE_BYTES_MAX / 2);
    }
}
