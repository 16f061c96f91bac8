//! Histograms of latencies for monitoring systems: counts in fixed steps, and the sum.

use std::time::Duration;

use proto::message::LATENCY_BOUNDS_US;

/// The latencies that a shard measures.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Latencies {
    /// Reads of clients, from the request to the answer.
    pub reads: Histogram,
    /// Puts and deletes of clients, from the request to the answer.
    pub writes: Histogram,
    /// Lookups of clients and operators.
    pub lookups: Histogram,
    /// Writes of batches to the log.
    pub commits: Histogram,
}

impl Latencies {
    /// Those of clients' reads and writes.
    #[must_use]
    pub fn requests(&self) -> Histogram {
        self.reads.plus(&self.writes)
    }
}

/// How often latencies of each length were measured.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Histogram {
    /// `counts[i]` is the number of latencies up to `LATENCY_BOUNDS_US[i]` and above the bound before it.
    /// The last place counts all longer ones.
    counts: [u64; LATENCY_BOUNDS_US.len() + 1],
    sum_us: u64,
}

impl Histogram {
    /// Counts one latency.
    #[inline]
    pub fn record(&mut self, latency: Duration) {
        // Shortcut: a node without a log answers most writes within their turn.
        if latency.is_zero() {
            return self.record_at_once();
        }

        let latency_us = latency
            .as_secs()
            .saturating_mul(1_000_000)
            .saturating_add(latency.subsec_micros().into());
        let place = LATENCY_BOUNDS_US.partition_point(|bound| *bound < latency_us);
        self.counts[place] += 1;
        self.sum_us = self.sum_us.saturating_add(latency_us);
    }

    /// Counts a request that was answered within its turn. Its latency is 0, because a turn reads
    /// the clock only once.
    #[inline]
    pub(super) fn record_at_once(&mut self) {
        self.counts[0] += 1;
    }

    /// Adds the histogram of another shard.
    #[must_use]
    pub fn plus(mut self, other: &Self) -> Self {
        for (count, more) in self.counts.iter_mut().zip(other.counts) {
            *count += more;
        }
        self.sum_us = self.sum_us.saturating_add(other.sum_us);
        self
    }

    /// The count of each place.
    #[must_use]
    pub const fn counts(&self) -> [u64; LATENCY_BOUNDS_US.len() + 1] {
        self.counts
    }

    /// The upper bound and the count of each place. The last place has no bound.
    pub fn places(&self) -> impl Iterator<Item = (Option<Duration>, u64)> {
        let bounds = LATENCY_BOUNDS_US
            .iter()
            .map(|us| Some(Duration::from_micros(*us)));
        bounds.chain([None]).zip(self.counts)
    }

    /// The sum of all latencies.
    #[must_use]
    pub const fn sum(&self) -> Duration {
        Duration::from_micros(self.sum_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_latency_counts_in_the_first_place_that_holds_it() {
        let mut histogram = Histogram::default();
        histogram.record_at_once();
        for us in [100, 101, 5_000_000, 5_000_001] {
            histogram.record(Duration::from_micros(us));
        }
        let both = histogram.plus(&histogram);
        let seen: Vec<_> = both.places().filter(|(_, count)| *count > 0).collect();
        let bound = |us| Some(Duration::from_micros(us));
        let want = [
            (bound(100), 4),
            (bound(250), 2),
            (bound(5_000_000), 2),
            (None, 2),
        ];
        assert_eq!(seen, want);
        assert_eq!(both.sum(), Duration::from_micros(20_000_404));
    }
}
