//! The metrics of a node that the view needs, read from the text of `/metrics`.

use http_client::metrics::samples;

#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Metrics {
    /// Time of the node's start, since 1970.
    start_s: f64,
    /// End of the certificates in use, since 1970.
    pub(super) certificate_end_s: Option<f64>,
    /// Durations of clients' requests since the start, by operation.
    pub(super) requests: Vec<(String, Histogram)>,
    /// The connections of each running thread, and its busy seconds since the start.
    pub(super) connections: Vec<u64>,
    pub(super) busy_s: Vec<f64>,
}

/// Numbers of requests by their duration.
#[derive(Clone, PartialEq, Debug, Default)]
pub(super) struct Histogram {
    /// Limits in seconds, in rising order, each with the number of requests that took at most that
    /// long. The last limit is infinite.
    buckets: Vec<(f64, u64)>,
}

/// A duration in seconds, as precise as the buckets of a histogram.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(super) enum Latency {
    AtMost(f64),
    MoreThan(f64),
}

impl Metrics {
    pub(super) fn parse(text: &str) -> Self {
        let mut metrics = Self::default();
        for sample in samples(text) {
            match sample.name {
                "chordite_start_time_seconds" => metrics.start_s = sample.value,
                "chordite_certificate_expiry_seconds" => {
                    metrics.certificate_end_s = Some(sample.value);
                }
                "chordite_request_duration_seconds_bucket" => {
                    let limit = sample.label("le").and_then(|limit| limit.parse().ok());
                    if let Some((limit, operation)) = limit.zip(sample.label("operation")) {
                        let bucket = (limit, sample.value as u64);
                        metrics.histogram(operation).buckets.push(bucket);
                    }
                }
                "chordite_thread_connections" => metrics.connections.push(sample.value as u64),
                "chordite_thread_busy_seconds_total" => metrics.busy_s.push(sample.value),
                _ => {}
            }
        }
        metrics
    }

    /// The histogram of an operation, which is added if it is new.
    fn histogram(&mut self, operation: &str) -> &mut Histogram {
        let known = self.requests.iter().position(|(name, _)| name == operation);
        let index = known.unwrap_or_else(|| {
            self.requests
                .push((operation.to_owned(), Histogram::default()));
            self.requests.len() - 1
        });
        &mut self.requests[index].1
    }

    /// Whether the node has started again since `before`, so that its counts began again at 0.
    pub(super) fn is_restarted(&self, before: &Self) -> bool {
        let mut both = self.requests.iter().zip(&before.requests);
        self.start_s > before.start_s
            || self.requests.len() != before.requests.len()
            || both.any(|(new, old)| new.1.count() < old.1.count())
    }
}

impl Histogram {
    pub(super) fn count(&self) -> u64 {
        self.buckets.last().map_or(0, |(_, count)| *count)
    }

    /// The requests that have come since `before`, an earlier state of the same histogram.
    pub(super) fn since(&self, before: &Self) -> Self {
        let pairs = self.buckets.iter().zip(&before.buckets);
        let buckets = pairs.map(|((limit, new), (_, old))| (*limit, new.saturating_sub(*old)));
        Self {
            buckets: buckets.collect(),
        }
    }

    /// The limit that 99 of 100 requests have kept; `None` without requests.
    pub(super) fn p99(&self) -> Option<Latency> {
        let count = self.count();
        let is_enough = |bucket: &&(f64, u64)| 100 * bucket.1 >= 99 * count;
        let limit = self.buckets.iter().find(is_enough).filter(|_| count > 0)?.0;
        if limit.is_finite() {
            return Some(Latency::AtMost(limit));
        }
        let finite = self.buckets.iter().rev().nth(1)?;
        Some(Latency::MoreThan(finite.0))
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// The metrics of a node that started at `start_s`: numbers of reads that took at most 1 ms, at
    /// most 1 s, and any time.
    pub(in super::super) fn reads(start_s: u32, counts: [u64; 3]) -> Metrics {
        let [fast, slow, all] = counts;
        Metrics::parse(&format!(
            "# TYPE chordite_request_duration_seconds histogram\n\
             chordite_start_time_seconds {start_s}.5\n\
             chordite_certificate_expiry_seconds 2000000.0\n\
             chordite_thread_connections{{thread=\"0\"}} 48\n\
             chordite_thread_connections{{thread=\"1\"}} 0\n\
             chordite_thread_busy_seconds_total{{thread=\"0\"}} {all}e-2\n\
             chordite_thread_busy_seconds_total{{thread=\"1\"}} 0.5\n\
             chordite_request_duration_seconds_bucket{{le=\"0.001\",operation=\"read\"}} {fast}\n\
             chordite_request_duration_seconds_bucket{{le=\"1.0\",operation=\"read\"}} {slow}\n\
             chordite_request_duration_seconds_bucket{{le=\"+Inf\",operation=\"read\"}} {all}\n\
             chordite_request_duration_seconds_count{{operation=\"read\"}} {all}\n"
        ))
    }

    #[test]
    fn only_the_needed_metrics_are_read() {
        let metrics = reads(7, [1, 2, 3]);
        assert_eq!(
            (metrics.start_s, metrics.certificate_end_s),
            (7.5, Some(2_000_000.0))
        );
        let [(operation, histogram)] = &metrics.requests[..] else {
            panic!("{metrics:?}");
        };
        assert_eq!((operation.as_str(), histogram.count()), ("read", 3));
        assert_eq!(Metrics::parse("no metrics at all\n\n{"), Metrics::default());
    }

    #[test]
    fn p99_is_the_limit_that_99_of_100_requests_keep() {
        let p99 = |counts| reads(1, counts).requests[0].1.p99();
        assert_eq!(p99([0, 0, 0]), None);
        assert_eq!(p99([99, 100, 100]), Some(Latency::AtMost(0.001)));
        assert_eq!(p99([98, 100, 100]), Some(Latency::AtMost(1.0)));
        assert_eq!(p99([0, 98, 100]), Some(Latency::MoreThan(1.0)));
        assert_eq!(Histogram::default().p99(), None);
    }

    #[test]
    fn a_restart_is_noticed_by_the_time_of_the_start_or_by_the_counts() {
        let before = reads(1, [5, 5, 5]);
        assert!(!reads(1, [5, 5, 6]).is_restarted(&before));
        assert!(reads(2, [9, 9, 9]).is_restarted(&before));
        assert!(reads(1, [0, 0, 4]).is_restarted(&before));
    }
}
