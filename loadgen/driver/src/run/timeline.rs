//! Merges the seconds of all threads in order and writes each to the histogram log.
//!
//! A second is complete when every thread has handed it over. The last one may be shorter.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use latency::Figures;
use latency::hlog::HistogramLog;
use reporting::{ErrorCount, IntervalStats};

use super::digest;
use super::recorder::{INTERVAL_NS, Interval};

pub struct Timeline {
    threads: u32,
    /// Seconds that some threads have not handed over yet.
    open: BTreeMap<u64, (u32, Box<Interval>)>,
    totals: Interval,
    /// The latest complete second. It waits here, because the last second may be shorter and only
    /// the end of the run shows which one is the last.
    last: Option<Box<Interval>>,
    seconds: Vec<Second>,
    log: Option<HistogramLog<Box<dyn Write>>>,
}

pub struct Second {
    pub(crate) stats: IntervalStats,
    pub(crate) latency: Figures,
}

impl Timeline {
    pub fn new(threads: u32, log: Option<HistogramLog<Box<dyn Write>>>) -> Self {
        Self {
            threads,
            open: BTreeMap::new(),
            totals: Interval::new(0),
            last: None,
            seconds: Vec::new(),
            log,
        }
    }

    /// Adds a second of one thread. Returns the figures of the seconds that are now complete.
    pub fn add(&mut self, interval: Box<Interval>) -> io::Result<&[Second]> {
        let index = interval.index;
        match self.open.get_mut(&index) {
            Some((threads, merged)) => {
                *threads += 1;
                merged.merge(&interval);
            }
            None => {
                self.open.insert(index, (1, interval));
            }
        }
        let before = self.seconds.len();
        while let Some(entry) = self.open.first_entry()
            && entry.get().0 == self.threads
        {
            let (_, complete) = entry.remove();
            self.push(complete)?;
        }
        Ok(&self.seconds[before..])
    }

    /// Ends the measured part after `wall`. Returns the totals and the figures of every second.
    pub fn finish(mut self, wall: Duration) -> io::Result<(Interval, Vec<IntervalStats>)> {
        for (_, (_, interval)) in std::mem::take(&mut self.open) {
            self.push(interval)?;
        }
        if let Some(last) = self.last.take() {
            let start = Duration::from_nanos(last.index * INTERVAL_NS);
            self.close(
                &last,
                wall.saturating_sub(start).max(Duration::from_millis(1)),
            )?;
        }
        if let Some(log) = self.log.take() {
            log.finish()?;
        }
        let stats = self.seconds.into_iter().map(|second| second.stats);
        Ok((self.totals, stats.collect()))
    }

    fn push(&mut self, interval: Box<Interval>) -> io::Result<()> {
        match self.last.replace(interval) {
            Some(before) => self.close(&before, Duration::from_nanos(INTERVAL_NS)),
            None => Ok(()),
        }
    }

    fn close(&mut self, interval: &Interval, length: Duration) -> io::Result<()> {
        let latency = interval.latency_all();
        let start = Duration::from_nanos(interval.index * INTERVAL_NS);
        if let Some(log) = &mut self.log {
            log.append_latencies(None, &latency, start, length)?;
            for (kind, latency) in interval.kinds() {
                log.append_latencies(Some(kind), latency, start, length)?;
            }
            for (tag, histogram) in interval.histograms() {
                log.append(Some(&tag), histogram, start, length)?;
            }
        }
        let latency = latency.figures();
        let stats = IntervalStats {
            start_s: start.as_secs_f64(),
            length_s: length.as_secs_f64(),
            ..figures(interval, &latency)
        };
        self.seconds.push(Second { stats, latency });
        self.totals.merge(interval);
        Ok(())
    }
}

/// The figures of a second, without its times.
fn figures(interval: &Interval, latency: &Figures) -> IntervalStats {
    let bars = || interval.hops.iter().flat_map(|table| table.rpcs.iter());
    let routed: u64 = bars().sum();
    let rpcs = (0u64..=255).cycle().zip(bars());
    let rpcs: u64 = rpcs.map(|(rpcs, count)| rpcs * count).sum();
    let without_example = |error: ErrorCount| ErrorCount {
        example: None,
        ..error
    };
    IntervalStats {
        completed: interval.counts.completed,
        errors: interval.errors_total(),
        p50_us: latency.percentiles.p50_us,
        p99_us: latency.percentiles.p99_us,
        max_us: latency.percentiles.max_us,
        error_kinds: digest::errors(interval)
            .into_iter()
            .map(without_example)
            .collect(),
        routed,
        rpcs_mean: rpcs as f64 / routed.max(1) as f64,
        dead_met: interval.hops.iter().map(|table| table.dead_met).sum(),
        unanswered_lookups: interval.counts.unanswered_lookups,
        lost: interval.counts.lost,
        old: interval.counts.old,
        wrong: interval.counts.wrong,
        ..IntervalStats::default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocol::error_kind::ErrorKind;

    fn second(index: u64, completed: u64) -> Box<Interval> {
        let mut interval = Interval::new(index);
        interval.counts.completed = completed;
        Box::new(interval)
    }

    #[test]
    fn seconds_of_all_threads_are_added_up_in_order() {
        let mut timeline = Timeline::new(2, None);
        assert!(timeline.add(second(0, 1)).unwrap().is_empty());
        assert!(timeline.add(second(1, 10)).unwrap().is_empty());
        assert!(timeline.add(second(0, 2)).unwrap().is_empty());
        let closed = timeline.add(second(1, 20)).unwrap();
        assert_eq!(closed.len(), 1);
        assert_eq!(closed[0].stats.completed, 3);
        let (totals, stats) = timeline.finish(Duration::from_millis(1_500)).unwrap();
        assert_eq!(totals.counts.completed, 33);
        assert_eq!(stats[1].completed, 30);
        assert!((stats[1].length_s - 0.5).abs() < 1e-9);
    }

    #[test]
    fn a_second_tells_its_hops_and_what_went_wrong() {
        let mut interval = second(0, 4);
        interval.hops[0].rpcs[1] = 3;
        interval.hops[2].rpcs[5] = 1;
        interval.hops[2].dead_met = 2;
        interval.errors[ErrorKind::NoRoute as usize] = 6;
        interval.examples[ErrorKind::NoRoute as usize] = Some("the ring is split".to_owned());
        interval.counts.unanswered_lookups = 5;
        let mut timeline = Timeline::new(1, None);
        timeline.add(interval).unwrap();
        let (_, stats) = timeline.finish(Duration::from_secs(1)).unwrap();
        let it = &stats[0];
        assert_eq!((it.routed, it.rpcs_mean, it.dead_met), (4, 2.0, 2));
        assert_eq!((it.errors, it.unanswered_lookups), (6, 5));
        let no_route = ErrorCount {
            kind: "no_route".to_owned(),
            count: 6,
            example: None,
        };
        assert_eq!(it.error_kinds, [no_route]);
    }

    #[test]
    fn a_thread_that_ended_early_is_no_hindrance() {
        let mut timeline = Timeline::new(2, None);
        timeline.add(second(0, 1)).unwrap();
        let (totals, stats) = timeline.finish(Duration::from_secs(1)).unwrap();
        assert_eq!((totals.counts.completed, stats.len()), (1, 1));
    }
}
