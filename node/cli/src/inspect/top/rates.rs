//! Requests a second and latencies, computed from the metrics that a node gives at different times.

use std::collections::VecDeque;
use std::iter;
use std::time::Duration;

use super::metrics::{Histogram, Latency, Metrics};

/// The latest metrics of a node, and its requests a second over the last minutes.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Rates {
    /// The metrics of at most `WINDOW`, each with the time of the question.
    readings: VecDeque<(Duration, Metrics)>,
    /// One number a second, the newest last; `None` while the rate is not known.
    history: VecDeque<Option<u64>>,
}

#[derive(Clone, PartialEq, Debug)]
pub(super) struct Load {
    pub(super) operation: String,
    /// Requests a second between the last two answers.
    pub(super) per_s: Option<f64>,
    /// The latency over the last `WINDOW`, because a single second may have few requests.
    pub(super) p99: Option<Latency>,
}

/// The connections of a thread, and the share of the time between the last two answers in which it was busy.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) struct Thread {
    pub(super) connections: u64,
    pub(super) busy: Option<f64>,
}

impl Rates {
    pub(super) fn handle_metrics(&mut self, metrics: Metrics, now: Duration) {
        if let Some((last, before)) = self.readings.back() {
            let passed = now.saturating_sub(*last).as_secs_f64().round() as usize;
            let silent = passed.saturating_sub(1).min(HISTORY);
            self.history.extend(iter::repeat_n(None, silent));
            if metrics.is_restarted(before) {
                self.readings.clear();
            }
        }
        self.readings.push_back((now, metrics));
        // Two readings are the least from which a rate can be computed.
        while self.readings.len() > 2 && self.readings[0].0 + WINDOW < now {
            self.readings.pop_front();
        }
        self.history.push_back(self.total());
        let old = self.history.len().saturating_sub(HISTORY);
        self.history.drain(..old);
    }

    /// The load by operation, in the order of the metrics.
    pub(super) fn loads(&self) -> Vec<Load> {
        let (Some((now, newest)), Some(first)) = (self.readings.back(), self.readings.front())
        else {
            return Vec::new();
        };
        let last = self.readings.iter().rev().nth(1);
        let load = |(index, (operation, histogram)): (usize, &(String, Histogram))| {
            let since = |(_, before): &(Duration, Metrics)| {
                // A node that has not restarted still has the same operations.
                histogram.since(&before.requests[index].1)
            };
            let per_s = |last: &(Duration, Metrics)| {
                let passed = now.saturating_sub(last.0).max(PASSED_MIN);
                since(last).count() as f64 / passed.as_secs_f64()
            };
            Load {
                operation: operation.clone(),
                per_s: last.map(per_s),
                p99: since(first).p99(),
            }
        };
        newest.requests.iter().enumerate().map(load).collect()
    }

    /// The running threads in their order.
    pub(super) fn threads(&self) -> Vec<Thread> {
        let mut readings = self.readings.iter().rev();
        let (Some((now, newest)), last) = (readings.next(), readings.next()) else {
            return Vec::new();
        };
        let busy = |thread: usize| {
            let (at, before) = last?;
            let seconds = newest.busy_s.get(thread)? - before.busy_s.get(thread)?;
            Some(seconds / now.saturating_sub(*at).max(PASSED_MIN).as_secs_f64())
        };
        let threads = newest.connections.iter().enumerate();
        Vec::from_iter(threads.map(|(thread, &connections)| Thread {
            connections,
            busy: busy(thread),
        }))
    }

    /// All requests a second, rounded.
    fn total(&self) -> Option<u64> {
        let loads = self.loads();
        let rates: Option<Vec<f64>> = loads.iter().map(|load| load.per_s).collect();
        let rates = rates.filter(|rates| !rates.is_empty())?;
        Some(rates.iter().sum::<f64>().round() as u64)
    }

    /// The requests a second of the last minutes, the newest last.
    pub(super) fn history(&self) -> Vec<Option<u64>> {
        self.history.iter().copied().collect()
    }
}

/// The time over which latencies are computed.
pub(super) const WINDOW: Duration = Duration::from_secs(10);

/// Seconds in the history: wider than the chart on most screens.
const HISTORY: usize = 300;

const PASSED_MIN: Duration = Duration::from_millis(1);

#[cfg(test)]
mod tests {
    use super::super::metrics::tests::reads;
    use super::*;

    /// The rates after metrics of a node that started at `start`, which had these numbers of reads.
    fn rates(readings: &[(u64, u32, [u64; 3])]) -> Rates {
        let mut rates = Rates::default();
        for (at_s, start_s, counts) in readings {
            rates.handle_metrics(reads(*start_s, *counts), Duration::from_secs(*at_s));
        }
        rates
    }

    #[test]
    fn a_rate_needs_two_answers() {
        assert!(Rates::default().loads().is_empty());
        let one = rates(&[(1, 1, [5, 5, 5])]);
        assert_eq!((one.loads()[0].per_s, one.loads()[0].p99), (None, None));
        let two = rates(&[(1, 1, [5, 5, 5]), (3, 1, [5, 25, 25])]);
        assert_eq!(two.loads()[0].per_s, Some(10.0));
        assert_eq!(two.loads()[0].p99, Some(Latency::AtMost(1.0)));
        assert_eq!(two.history(), [None, None, Some(10)]);
    }

    #[test]
    fn a_restart_gives_no_rate() {
        let restarted = rates(&[(1, 1, [0, 0, 0]), (2, 1, [9, 9, 9]), (5, 4, [99, 99, 99])]);
        assert_eq!(restarted.loads()[0].per_s, None);
        assert_eq!(restarted.history(), [None, Some(9), None, None, None]);
    }

    #[test]
    fn latencies_are_those_of_the_last_seconds() {
        let mut readings = vec![(0, 1, [0, 0, 0]), (1, 1, [0, 50, 50])];
        readings.extend((2..=12).map(|at_s| (at_s, 1, [at_s, 50 + at_s, 50 + at_s])));
        assert_eq!(
            rates(&readings[..9]).loads()[0].p99,
            Some(Latency::AtMost(1.0))
        );
        assert_eq!(
            rates(&readings).loads()[0].p99,
            Some(Latency::AtMost(0.001))
        );
    }

    #[test]
    fn the_history_has_a_bound() {
        let readings: Vec<_> = (0..400).map(|at_s| (at_s, 1, [0, 0, at_s])).collect();
        let rates = rates(&readings);
        assert_eq!(rates.history(), [Some(1); HISTORY]);
        assert!(rates.readings.len() <= 12, "{}", rates.readings.len());
    }
}
