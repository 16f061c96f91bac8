//! Records the results of one thread, second by second.
//!
//! An [`Interval`] holds the counters and histograms of one second and is handed over when the
//! second ends; `timeline` merges the threads. Only requests of the measured part are recorded.
//! A request counts for the second in which it ends, or for the last one if it ends later.

use std::collections::BTreeMap;
use std::sync::mpsc::Sender;

use hdrhistogram::Histogram;
use latency::{Latencies, histogram};
use proto::message::{LookupMode, Route};
use reporting::{Counts, Hops};

use super::slowest::Slowest;
use super::source::Due;
use super::window::Pending;
use crate::protocol::dialect::Fault;
use crate::protocol::error_kind::ErrorKind;
use crate::workload::Kind;

/// Requests whose hops are counted separately.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Way {
    /// Reads and writes.
    Requests,
    /// Lookups that try the arc cache first.
    Cached,
    /// Recursive lookups without the arc cache.
    Recursive,
    /// Iterative lookups.
    Iterative,
}

impl Way {
    /// In the order of the variants.
    pub const NAMES: [&'static str; 4] = ["requests", "cached", "recursive", "iterative"];

    pub(super) const fn of(kind: Kind) -> Self {
        match kind {
            Kind::Get | Kind::Put | Kind::Incr | Kind::Echo => Self::Requests,
            Kind::Lookup(LookupMode::Cached) => Self::Cached,
            Kind::Lookup(LookupMode::Recursive | LookupMode::Traced) => Self::Recursive,
            Kind::Lookup(LookupMode::Iterative) => Self::Iterative,
        }
    }
}

/// Hop counts of the answers to one [`Way`] of requests.
#[derive(Clone, Debug)]
pub struct HopTable {
    /// Number of answers, indexed by the number of nodes contacted.
    pub rpcs: Box<[u64; 256]>,
    /// Answers whose owner came from the arc cache.
    pub cached: u64,
    /// Dead nodes met on the way.
    pub dead_met: u64,
    /// By the number of nodes contacted.
    pub(crate) latency: BTreeMap<u64, Histogram<u64>>,
    /// How long the lookups without an answer have waited, if there are any.
    waits: Option<Histogram<u64>>,
}

impl HopTable {
    fn latency_mut(&mut self, rpcs: u64) -> &mut Histogram<u64> {
        self.latency.entry(rpcs).or_insert_with(histogram)
    }

    fn waits_mut(&mut self) -> &mut Histogram<u64> {
        self.waits.get_or_insert_with(histogram)
    }
}

impl Default for HopTable {
    fn default() -> Self {
        Self {
            rpcs: Box::new([0; 256]),
            cached: 0,
            dead_met: 0,
            latency: BTreeMap::new(),
            waits: None,
        }
    }
}

/// The results of one second, or of several after a merge.
#[derive(Clone, Debug)]
pub struct Interval {
    /// Number of the second within the measured part.
    pub(crate) index: u64,
    /// Indexed by [`Kind::index`].
    pub(crate) latency: [Latencies; 4],
    /// Time from the send to the answer.
    pub service: Histogram<u64>,
    /// Time from the planned start to the send; empty in a closed loop.
    pub lag: Histogram<u64>,
    /// Indexed by [`Way`].
    pub hops: [HopTable; 4],
    pub counts: Counts,
    /// Indexed by [`ErrorKind`].
    pub errors: [u64; ErrorKind::NAMES.len()],
    /// An example of each [`ErrorKind`] in words, if there is more to say than its name.
    pub examples: [Option<String>; ErrorKind::NAMES.len()],
}

impl Interval {
    pub fn new(index: u64) -> Self {
        Self {
            index,
            latency: Default::default(),
            service: histogram(),
            lag: histogram(),
            hops: std::array::from_fn(|_| HopTable::default()),
            counts: Counts::default(),
            errors: [0; ErrorKind::NAMES.len()],
            examples: Default::default(),
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (mine, theirs) in self.latency.iter_mut().zip(&other.latency) {
            mine.add(theirs);
        }
        let more = [
            (&mut self.service, &other.service),
            (&mut self.lag, &other.lag),
        ];
        for (mine, theirs) in more {
            mine.add(theirs)
                .expect("all histograms have the same bounds");
        }
        for (mine, theirs) in self.hops.iter_mut().zip(&other.hops) {
            mine.rpcs
                .iter_mut()
                .zip(theirs.rpcs.iter())
                .for_each(|(a, b)| *a += b);
            mine.cached += theirs.cached;
            mine.dead_met += theirs.dead_met;
            if let Some(waits) = &theirs.waits {
                let added = mine.waits_mut().add(waits);
                added.expect("all histograms have the same bounds");
            }
            for (rpcs, latency) in &theirs.latency {
                mine.latency_mut(*rpcs)
                    .add(latency)
                    .expect("all histograms have the same bounds");
            }
        }
        self.errors
            .iter_mut()
            .zip(&other.errors)
            .for_each(|(a, b)| *a += b);
        for (mine, theirs) in self.examples.iter_mut().zip(&other.examples) {
            if theirs.is_some() {
                mine.clone_from(theirs);
            }
        }
        self.counts.add(&other.counts);
    }

    /// Latency of all kinds together.
    pub fn latency_all(&self) -> Latencies {
        let mut all = Latencies::default();
        self.latency.iter().for_each(|latency| all.add(latency));
        all
    }

    /// Adds the times that the log names `tag`. Ignores those of all requests, which have no tag.
    pub fn add_logged(&mut self, tag: Option<&str>, logged: &Latencies) {
        let kind = Kind::NAMES.iter().position(|name| tag == Some(name));
        let hops = tag
            .and_then(Hops::parse_tag)
            .and_then(|(way, rpcs)| Some((Way::NAMES.iter().position(|name| *name == way)?, rpcs)));
        let waiting = Way::NAMES
            .iter()
            .position(|it| tag.and_then(Hops::parse_waits_tag) == Some(it));
        let times = match (kind, hops, waiting, tag) {
            (Some(kind), ..) => return self.latency[kind].add(logged),
            (_, Some((way, rpcs)), ..) => self.hops[way].latency_mut(rpcs),
            (_, _, Some(way), _) => self.hops[way].waits_mut(),
            (.., Some(SERVICE)) => &mut self.service,
            (.., Some(SEND_LAG)) => &mut self.lag,
            _ => return,
        };
        times
            .add(logged.answers())
            .expect("all histograms have the same bounds");
    }

    /// The kinds of request that occurred, with their names.
    pub(crate) fn kinds(&self) -> impl Iterator<Item = (&'static str, &Latencies)> {
        let named = Kind::NAMES.into_iter().zip(&self.latency);
        named.filter(|(_, latency)| !latency.is_empty())
    }

    /// The other histograms that have samples, with their names in the histogram log.
    pub(crate) fn histograms(&self) -> impl Iterator<Item = (String, &Histogram<u64>)> {
        let more = [(SERVICE, &self.service), (SEND_LAG, &self.lag)];
        let hops = Way::NAMES
            .into_iter()
            .zip(&self.hops)
            .flat_map(|(way, table)| {
                let answers = table.latency.iter();
                let answers = answers.map(|(rpcs, times)| (Hops::tag(way, *rpcs), times));
                answers.chain(table.waits.iter().map(|it| (Hops::waits_tag(way), it)))
            });
        let named = more.into_iter().map(|(tag, times)| (tag.to_owned(), times));
        named.chain(hops).filter(|(_, times)| !times.is_empty())
    }

    pub(crate) fn errors_total(&self) -> u64 {
        self.errors.iter().sum()
    }
}

/// The times that are recorded for an answer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Times {
    kind: Kind,
    is_excused: bool,
    is_late: bool,
    intended_ns: u64,
    sent_ns: u64,
    now_ns: u64,
}

/// Records the results of one thread and hands over every completed second.
pub(crate) struct Recorder {
    current: Box<Interval>,
    /// The times of the latest answers and how many answers with exactly these times are not
    /// recorded yet.
    alike: (Times, u64),
    /// Start of the measured part, `None` before it begins, and its number of seconds, `None` if it
    /// has no fixed end.
    begin_ns: Option<u64>,
    intervals_max: Option<u64>,
    with_lag: bool,
    sink: Sender<Box<Interval>>,
    pub(super) slowest: Slowest,
}

impl Recorder {
    pub(crate) fn new(sink: Sender<Box<Interval>>, with_lag: bool) -> Self {
        let current = Box::new(Interval::new(0));
        let none = Times {
            kind: Kind::Get,
            is_excused: false,
            is_late: false,
            intended_ns: 0,
            sent_ns: 0,
            now_ns: 0,
        };
        Self {
            current,
            alike: (none, 0),
            begin_ns: None,
            intervals_max: None,
            with_lag,
            sink,
            slowest: Slowest::default(),
        }
    }

    /// Starts the measured part, which lasts `intervals_max` seconds if that is known. Keeps the
    /// wrong and lost values seen before it and forgets everything else.
    pub(crate) fn begin(&mut self, begin_ns: u64, intervals_max: Option<u64>) {
        self.alike.1 = 0;
        let Counts { wrong, lost, .. } = self.current.counts;
        *self.current = Interval::new(0);
        self.current.counts = Counts {
            wrong,
            lost,
            ..Counts::default()
        };
        self.begin_ns = Some(begin_ns);
        self.intervals_max = intervals_max;
    }

    /// Hands over the seconds that are complete at `now_ns`, including empty ones.
    pub(crate) fn advance(&mut self, now_ns: u64) {
        while let Some(begin_ns) = self.begin_ns {
            let next = self.current.index + 1;
            let over = now_ns >= begin_ns + next * INTERVAL_NS;
            if !over || self.intervals_max.is_some_and(|max| next >= max) {
                return;
            }
            self.record_alike();
            let full = std::mem::replace(&mut self.current, Box::new(Interval::new(next)));
            // The receiver is gone only if the run is being cancelled.
            let _ = self.sink.send(full);
        }
    }

    /// Hands over the last second.
    pub(crate) fn finish(mut self) {
        self.record_alike();
        let _ = self.sink.send(self.current);
    }

    /// Counters of the current second.
    pub(crate) fn counts(&mut self) -> &mut Counts {
        &mut self.current.counts
    }

    /// Records a request that was due and will never be sent.
    pub(crate) fn unsent(&mut self, due: &Due, now_ns: u64) {
        if due.measured {
            self.current.counts.unsent += 1;
            let mut pending = Pending::new(due.request, due.intended_ns, true);
            pending.is_repeat = due.is_repeat;
            self.unanswered(&pending, "never sent", now_ns);
        }
    }

    /// Records a request that was sent and will get no result.
    pub(crate) fn given_up(&mut self, pending: &Pending, error: ErrorKind, now_ns: u64) {
        if pending.measured {
            let has_timed_out = pending.is_overdue || error == ErrorKind::Timeout;
            let outcome = if has_timed_out { "timed out" } else { "failed" };
            self.unanswered(pending, outcome, now_ns);
        }
    }

    fn unanswered(&mut self, pending: &Pending, outcome: &'static str, now_ns: u64) {
        self.slowest.note(pending, outcome, None, now_ns);
        let kind = pending.request.kind;
        let waited_ns = now_ns.saturating_sub(pending.intended_ns);
        self.current.latency[kind.index()].record_waits(waited_ns, 1);
        if let Kind::Lookup(_) = kind {
            self.current.counts.unanswered_lookups += 1;
            let table = &mut self.current.hops[Way::of(kind) as usize];
            table.waits_mut().saturating_record(waited_ns);
        }
    }

    /// Records that a request was answered at `now_ns`.
    ///
    /// Requests that were sent by one write and answered by one receive have the same times. They
    /// are counted first and recorded together, which saves CPU time with a deep pipeline.
    pub(crate) fn answered(&mut self, pending: &Pending, now_ns: u64, route: Option<Route>) {
        let times = Times {
            kind: pending.request.kind,
            is_excused: pending.is_repeat || pending.is_held,
            is_late: pending.is_overdue,
            intended_ns: pending.intended_ns,
            sent_ns: pending.sent_ns,
            now_ns,
        };
        if self.alike.0 != times {
            self.record_alike();
            self.alike.0 = times;
        }
        self.alike.1 += 1;
        let outcome = if times.is_late { "late" } else { "answered" };
        self.slowest.note(pending, outcome, route, now_ns);
        if let Some(route) = route {
            let table = &mut self.current.hops[Way::of(pending.request.kind) as usize];
            table.rpcs[usize::from(route.rpcs)] += 1;
            table.cached += u64::from(route.cached);
            table.dead_met += u64::from(route.timeouts);
            let latency = now_ns.saturating_sub(pending.intended_ns);
            table
                .latency_mut(route.rpcs.into())
                .saturating_record(latency);
        }
    }

    fn record_alike(&mut self) {
        let (times, count) = self.alike;
        if count == 0 {
            return;
        }
        self.alike.1 = 0;
        let interval = &mut *self.current;
        match times.is_late {
            true => interval.counts.late += count,
            false => interval.counts.completed += count,
        }
        let latency = times.now_ns.saturating_sub(times.intended_ns);
        interval.latency[times.kind.index()].record_answers(latency, count);
        let service = times.now_ns.saturating_sub(times.sent_ns);
        interval.service.saturating_record_n(service, count);
        if self.with_lag && !times.is_excused {
            let lag = times.sent_ns.saturating_sub(times.intended_ns);
            interval.lag.saturating_record_n(lag, count);
        }
    }

    /// Records why a connection could not be opened or, with `was_up`, why it broke. A break is not
    /// counted as an error itself, because the requests in flight are.
    pub(crate) fn disconnected(&mut self, fault: &Fault, was_up: bool, example: String) {
        let kind = match fault {
            Fault::Violation(_) => ErrorKind::Violation,
            Fault::Closed | Fault::Io(_) | Fault::Link(_) if was_up => ErrorKind::Broken,
            Fault::Closed | Fault::Io(_) | Fault::Link(_) => ErrorKind::Connect,
        };
        self.current.errors[kind as usize] += u64::from(kind != ErrorKind::Broken);
        self.current.examples[kind as usize] = Some(example);
    }

    /// Keeps the first reason for this kind of error in the current second.
    pub(crate) fn explain(&mut self, kind: ErrorKind, reason: &str) {
        self.current.examples[kind as usize].get_or_insert_with(|| reason.to_owned());
    }

    /// The reason for a disconnection in the current second, in words.
    pub(crate) fn last_disconnect(&self) -> Option<String> {
        self.current.examples.iter().flatten().next().cloned()
    }

    pub(crate) fn failed(&mut self, kind: ErrorKind) {
        self.current.errors[kind as usize] += 1;
    }
}

/// Names of [`Interval::service`] and [`Interval::lag`] in the histogram log.
const SERVICE: &str = "service";
const SEND_LAG: &str = "send_lag";

pub(crate) const INTERVAL_NS: u64 = 1_000_000_000;

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;
    use crate::workload::Request;

    fn pending(intended_ns: u64, sent_ns: u64) -> Pending {
        let request = Request {
            kind: Kind::Get,
            key: 0,
            sequence: 0,
            bytes: 0,
        };
        let mut pending = Pending::new(request, intended_ns, true);
        pending.sent_ns = sent_ns;
        pending
    }

    #[test]
    fn seconds_are_handed_over_in_order_and_the_last_takes_the_rest() {
        let (sink, intervals) = mpsc::channel();
        let mut recorder = Recorder::new(sink, true);
        recorder.begin(1_000, Some(3));
        let second = |number: u64| 1_000 + number * INTERVAL_NS + 5;
        for number in [0, 2, 7] {
            recorder.advance(second(number));
            recorder.answered(&pending(0, 10), second(number), None);
        }
        recorder.finish();
        let got: Vec<_> = intervals
            .iter()
            .map(|i| (i.index, i.counts.completed))
            .collect();
        assert_eq!(got, [(0, 1), (1, 0), (2, 2)]);
    }

    #[test]
    fn latency_counts_from_the_intended_start() {
        let (sink, intervals) = mpsc::channel();
        let mut recorder = Recorder::new(sink, true);
        recorder.begin(0, None);
        let route = Route {
            rpcs: 2,
            timeouts: 1,
            cached: true,
        };
        recorder.answered(&pending(1_000, 51_000), 61_000, Some(route));
        recorder.finish();
        let interval = intervals.recv().unwrap();
        let latency = interval.latency[0].answers();
        assert!(latency.equivalent(latency.max(), 60_000));
        assert!(interval.service.equivalent(interval.service.max(), 10_000));
        assert!(interval.lag.equivalent(interval.lag.max(), 50_000));
        assert_eq!(interval.hops[0].rpcs[2], 1);
        let mut logged = Interval::new(0);
        for (tag, histogram) in interval.histograms() {
            logged.add_logged(Some(&tag), &Latencies::split(histogram, 0));
        }
        assert_eq!(logged.hops[0].latency[&2].len(), 1);
        assert_eq!(logged.hops[0].latency, interval.hops[0].latency);
        assert_eq!((interval.hops[0].cached, interval.hops[0].dead_met), (1, 1));
    }
}
