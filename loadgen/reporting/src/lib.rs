//! The reports of the load generator, which `bench` and the simulator use too: [`table`] for a
//! terminal, [`html`] with its [`plot`]s for a browser, and [`Summary`] for programs. This code runs
//! after a measurement.
//!
//! # The schema of `summary.json`
//!
//! The name of every figure contains its unit. The flat list `metrics` repeats the headline figures
//! as name, unit and value, for programs that read many results. The schema number grows when a
//! field changes its meaning or is removed, but not when a field is added.
//!
//! The file has more objects, which are computed from the [`Summary`]: `outcomes` accounts for
//! each request that was due, `lower_bounds` names the latencies that are only lower bounds, and
//! `verdict` has the findings. A run with a view of its ring has the ring as it was [`seen`], and the `split`
//! of its [`review`].
//!
//! A stored report may lack the fields that have a default. If it lacks the metric `unanswered`, its percentiles
//! cover only the timely answers.

pub mod bottleneck;
pub mod chord_paper;
pub mod closing;
pub mod conditions;
pub mod consistency;
pub mod curve;
pub mod folder;
pub mod hgrm;
pub mod html;
mod judged;
pub mod markdown;
mod mode;
pub mod outcomes;
pub mod overview;
pub mod plot;
pub mod quantity;
pub mod review;
pub mod seen;
pub mod slowest;
pub mod stats;
pub mod table;
pub mod verdict;

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;

use hdrhistogram::Histogram;
pub use latency::Percentiles;
use latency::{Figures, UNANSWERED};
use serde::{Deserialize, Serialize};

use self::consistency::Consistency;
pub use self::judged::Judged;
pub use self::mode::RingMode;
use self::outcomes::Outcomes;
use self::review::Review;
use self::seen::Seen;
use self::slowest::SlowRequest;
use self::verdict::Verdict;

/// The version of the schema that this build writes.
pub const SCHEMA: u32 = 1;

/// File name of the summary inside the folder of a run.
pub const SUMMARY_FILE: &str = "summary.json";

/// File name of the page for browsers.
pub const HTML_FILE: &str = "report.html";

/// File name of the per-second latency histograms (HDR V2 log).
pub const HLOG_FILE: &str = "latency.hlog";

/// File name of the latency percentiles as text.
pub const HGRM_FILE: &str = "latency.hgrm";

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// [`SCHEMA`] of the program that wrote the file.
    pub schema: u32,
    /// Version of the load generator.
    pub version: String,
    /// The command line, word by word.
    pub command: Vec<String>,
    /// Start of the measured part in milliseconds since 1970.
    pub started_unix_ms: u64,
    /// `dht`, `native`, `resp`, `memcached` or `echo`.
    pub protocol: String,
    pub targets: Vec<String>,
    pub workload: Workload,
    /// Length of the measured part in seconds, without warm-up and drain.
    pub wall_s: f64,
    /// The headline figures.
    pub metrics: Vec<Metric>,
    pub counts: Counts,
    /// Latency of all requests. It counts from the planned start in an open loop, and from the
    /// moment the connection had room for the request in a closed loop. Requests without an answer
    /// rank above every answer, so a percentile among them is only a lower bound.
    pub latency: Percentiles,
    /// Time from the actual send to the answer.
    pub service: Percentiles,
    /// Time from the planned start to the actual send, without requests that were sent again or
    /// that an outage held up; empty in a closed loop.
    pub send_lag: Percentiles,
    /// Latency by kind of request.
    pub operations: Vec<OperationStats>,
    /// Hop counts by kind of request; empty if the protocol does not tell them.
    pub hops: Vec<Hops>,
    /// Only the kinds of error that occurred.
    pub errors: Vec<ErrorCount>,
    /// One entry for each second of the measured part.
    pub intervals: Vec<IntervalStats>,
    /// The nodes that came and went, and what became of the values. A run that causes no churn has it only
    /// if it has seen an event, or has checked the values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub churn: Option<Churn>,
    /// Resources that the generator itself used.
    pub generator: Generator,
    /// Whether the generator limited the run.
    pub bottleneck: Bottleneck,
    /// `io_uring` or `epoll`; both if the threads differ.
    #[serde(default)]
    pub io_driver: String,
    /// Why the run as a whole failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    /// Without those of nodes that the run has seen to be away.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub outages: Vec<Outage>,
    /// This field and the next two need a view of the ring.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ring_name: Option<String>,
    /// The number of nodes that were up when the run began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes_at_start: Option<u32>,
    /// The ways in which the nodes have not done what was planned.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deviations: Vec<String>,
    /// The slowest comes first. These requests have a file of their own.
    #[serde(skip)]
    pub slowest: Vec<SlowRequest>,
}

/// A time during which a target could not be reached.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outage {
    pub target: String,
    /// Seconds since the measured part began.
    pub start_s: f64,
    /// Until the target was back, its slots had moved, or the run ended.
    pub length_s: f64,
    /// Why the first dial failed, or that the target was silent.
    pub reason: String,
    /// Whether requests had to wait, because no other target could take them.
    pub held_requests: bool,
}

/// The load that was requested.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Workload {
    /// `open` or `closed`.
    pub mode: String,
    /// `constant` or `poisson`; `None` in a closed loop.
    pub arrivals: Option<String>,
    /// Requested rate; `None` in a closed loop.
    pub rate_per_s: Option<f64>,
    /// Total over all threads.
    pub connections: u32,
    /// Requests in flight on one connection: exactly this many in a closed loop, at most this many
    /// in an open loop.
    pub depth: u32,
    pub threads: u32,
    /// Number of keys in the key space.
    pub keys: u64,
    /// `uniform`, `zipf`, `hot-cold`, `scrambled-zipf` or `latest`.
    pub distribution: String,
    /// Exponent of the Zipf distribution.
    pub zipf_theta: Option<f64>,
    /// Value sizes as given on the command line, in bytes.
    pub value_bytes: String,
    /// Whether the protocol was used inside TLS. `native` always has it, and does not count.
    #[serde(default)]
    pub tls: bool,
    /// Whether each request went to the host that serves its key.
    #[serde(default)]
    pub direct: bool,
    /// The name of a standard mix, such as `ycsb-a`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mix: Option<String>,
    /// Share of writes among reads and writes, 0 to 1. With `ycsb-f`, the share of reads that a
    /// write follows.
    pub put_ratio: f64,
    /// Share of lookups among all requests, 0 to 1.
    pub lookup_ratio: f64,
    /// How writes over the DHT API were confirmed: `each` or `turn`.
    #[serde(default)]
    pub confirm: String,
    /// Whether every key was written before the run.
    pub preload: bool,
    /// Length of the warm-up in seconds; it is excluded from every figure.
    pub warmup_s: f64,
    /// Seed of arrivals, key choice and request mix.
    pub seed: u64,
    /// Seed of keys and values: runs with the same seed share their data.
    pub data_seed: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Metric {
    /// For instance `throughput`.
    pub name: String,
    /// For instance `1/s` or `us`.
    pub unit: String,
    pub value: f64,
}

/// Requests of the measured part by outcome.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    /// Requests that were due.
    pub intended: u64,
    pub sent: u64,
    /// Requests answered in time with a result, including "absent". Failed and late requests are
    /// among the errors.
    pub completed: u64,
    /// Values read that match what was written.
    pub verified: u64,
    /// Writes that were confirmed by a read.
    #[serde(default)]
    pub confirmed: u64,
    /// Those of `confirmed` whose read found the value of another write: that write came later, or
    /// this write was not applied yet, or the node silently refused it.
    #[serde(default)]
    pub superseded: u64,
    /// Values read that were never written to their key: torn, foreign or invented.
    pub wrong: u64,
    /// Reads answered with "absent".
    pub absent: u64,
    /// Those of `absent` whose key had a confirmed write and does not expire.
    pub lost: u64,
    /// Reads of a value that a confirmed write had replaced.
    #[serde(default)]
    pub old: u64,
    /// Requests that were due but never sent.
    pub unsent: u64,
    /// Answers that arrived after their deadline. Their requests count as timeouts, and with their
    /// true latency.
    pub late: u64,
    /// Attempts to reopen a connection.
    pub reconnects: u64,
    /// With a view of the ring: lookups whose answer named a wrong owner.
    #[serde(default)]
    pub misdirected: u64,
    /// Lookups that ended without an answer. They are also among the errors or in `unsent`.
    #[serde(default)]
    pub unanswered_lookups: u64,
    /// Further attempts: of requests that a starting or stopping node has refused and, with churn, of
    /// reads and lookups that failed.
    #[serde(default)]
    pub repeated: u64,
    /// With churn: failed dials to nodes that were seen to be away. They are not errors.
    #[serde(default)]
    pub dials_to_ended: u64,
    /// With `--direct`: answers MOVED or ASK, after which the request was sent again.
    #[serde(default)]
    pub redirected: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct OperationStats {
    /// `get`, `put`, `lookup` or `echo`.
    pub kind: String,
    pub latency: Percentiles,
}

/// Hop counts of one kind of request.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Hops {
    /// `requests` (reads and writes), or the kind of lookup: `cached`, `recursive` or `iterative`.
    pub way: String,
    /// How often each number of contacted nodes occurred. The owner counts, the gateway does not.
    pub rpcs: Vec<HopCount>,
    pub rpcs_mean: f64,
    /// How often each number of forwarding nodes occurred: `rpcs` without the owner.
    pub forwards: Vec<HopCount>,
    pub forwards_mean: f64,
    /// Answers whose owner came from the arc cache.
    pub cached: u64,
    /// Dead nodes that requests met and skipped on the way.
    pub dead_met: u64,
    /// With churn: the hops that the simulator counts for the same nodes and the same events.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub simulated: Option<Box<Hops>>,
    /// Latency for each number of contacted nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub latency: Vec<HopLatency>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct HopLatency {
    pub rpcs: u64,
    pub latency: Percentiles,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HopCount {
    pub hops: u64,
    /// Number of answers with this many hops.
    pub count: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorCount {
    /// The kind, for instance `timeout`, `broken`, `connect` or `no_route`.
    pub kind: String,
    /// Requests or connection attempts that failed this way.
    pub count: u64,
    /// One of the errors in words, if there is more to say than its kind.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub example: Option<String>,
}

/// One second of the measured part.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct IntervalStats {
    /// Start in seconds since the measured part began.
    pub start_s: f64,
    pub length_s: f64,
    pub completed: u64,
    pub errors: u64,
    pub p50_us: f64,
    pub p99_us: f64,
    pub max_us: f64,
    /// Only the kinds of error that occurred, without examples.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub error_kinds: Vec<ErrorCount>,
    /// Answers that told how many nodes were contacted.
    #[serde(default)]
    pub routed: u64,
    /// Mean number of nodes contacted for each of those answers, including the owner.
    #[serde(default)]
    pub rpcs_mean: f64,
    /// Dead nodes that requests met and skipped on the way.
    #[serde(default)]
    pub dead_met: u64,
    /// With a view of the ring: lookups whose answer named a wrong owner.
    #[serde(default)]
    pub misdirected: u64,
    /// Lookups that ended without an answer.
    #[serde(default)]
    pub unanswered_lookups: u64,
    /// Reads of a key without a value, although a write of it was confirmed.
    #[serde(default)]
    pub lost: u64,
    /// Reads of a value that a confirmed write had replaced.
    #[serde(default)]
    pub old: u64,
    /// Values read that were never written to their key.
    #[serde(default)]
    pub wrong: u64,
    /// With a view of the ring: how many nodes were members at the end of this second.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub nodes: Option<u32>,
}

/// The nodes that came and went during a run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Churn {
    /// When nodes were to end, and for how long, or `none`.
    #[serde(default)]
    pub course: String,
    pub events: Vec<ChurnEvent>,
    /// The settings of the ring, if its nodes tell them all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ring: Option<RingSettings>,
    /// Values that were read after the run, when all nodes were back.
    pub kept: Kept,
    /// The counters and locks of `--judge`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub judged: Option<Judged>,
    /// The lookups of `--consistency`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consistency: Option<Consistency>,
}

/// The settings of a ring that decide about the hops of lookups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RingSettings {
    pub name: String,
    /// Length of the successor lists.
    pub successors: u8,
    /// Bits of a finger digit.
    pub finger_bits: u8,
    /// The nodes have `lookup_shortcuts = off`.
    #[serde(default)]
    pub without_shortcuts: bool,
    /// The virtual nodes of each host; 0 stands for 1.
    #[serde(default)]
    pub virtual_nodes: u16,
    pub stabilize_interval_ms: u64,
    /// The start of its first node in milliseconds since 1970.
    pub started_unix_ms: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kademlia: Option<KademliaSettings>,
    /// The emulated delays of each target, if there are any.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub delays: Vec<Delays>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KademliaSettings {
    pub k: usize,
    pub alpha: usize,
    pub refresh_ms: u64,
}

/// The settings `delay`, `delay_jitter` and `round_trips` of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delays {
    pub one_way_ms: u64,
    pub jitter_ms: u64,
    pub round_trips_ms: Vec<(String, u64)>,
}

/// A node ended, came back or joined the ring for the first time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ChurnEvent {
    /// Seconds since the measured part began. They are negative in the warm-up.
    pub at_s: f64,
    /// The name of the node.
    pub node: String,
    /// `kill`, `stop`, `leave` or `pause`, then `start` or `resume`, then `ready`. A new node has
    /// only `join` and `ready`. `retired` says that the ring no longer waits for a node. A partition
    /// has `isolate`, `cut link` or `cut direction`, and then `heal`.
    pub what: String,
}

impl ChurnEvent {
    /// Whether this event takes the node away: `kill`, `stop`, `leave` or `pause`.
    #[must_use]
    pub fn is_end(&self) -> bool {
        matches!(self.what.as_str(), "kill" | "stop" | "leave" | "pause")
    }
}

/// The fate of the values whose writes were confirmed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Kept {
    pub read: u64,
    /// Values that no node has.
    pub lost: u64,
    /// Values that were never written to their key.
    pub wrong: u64,
    /// Values that a later write had replaced.
    pub old: u64,
    /// Values of which no node could tell whether they are there.
    pub unread: u64,
}

impl Hops {
    /// `counts` has the number of answers by the number of contacted nodes. `None` without answers.
    #[must_use]
    pub fn of(way: &str, counts: &[u64], cached: u64, dead_met: u64) -> Option<Self> {
        let total: u64 = counts.iter().sum();
        if total == 0 {
            return None;
        }
        let (mut rpcs, mut forwards) = (Vec::new(), Vec::<HopCount>::new());
        for (hops, &count) in (0u64..).zip(counts).filter(|(_, count)| **count > 0) {
            rpcs.push(HopCount { hops, count });
            let passed_on = hops.saturating_sub(1);
            match forwards.last_mut() {
                Some(last) if last.hops == passed_on => last.count += count,
                _ => forwards.push(HopCount {
                    hops: passed_on,
                    count,
                }),
            }
        }
        let mean = |table: &[HopCount]| {
            let sum: u64 = table.iter().map(|entry| entry.hops * entry.count).sum();
            sum as f64 / total as f64
        };
        Some(Self {
            way: way.to_owned(),
            rpcs_mean: mean(&rpcs),
            forwards_mean: mean(&forwards),
            rpcs,
            forwards,
            cached,
            dead_met,
            simulated: None,
            latency: Vec::new(),
        })
    }

    /// Adds the latencies. `histogram` has those of the answers that contacted so many nodes.
    #[must_use]
    pub fn timed<'a>(mut self, histogram: impl Fn(u64) -> Option<&'a Histogram<u64>>) -> Self {
        let time = |bar: &HopCount| {
            Some(HopLatency {
                rpcs: bar.hops,
                latency: Percentiles::of(histogram(bar.hops)?),
            })
        };
        self.latency = self.rpcs.iter().filter_map(time).collect();
        self
    }

    /// The tag of a histogram log for the answers that contacted so many nodes.
    #[must_use]
    pub fn tag(way: &str, rpcs: u64) -> String {
        format!("{way}-rpcs-{rpcs}")
    }

    pub fn parse_tag(tag: &str) -> Option<(&str, u64)> {
        let (way, rpcs) = tag.split_once("-rpcs-")?;
        Some((way, rpcs.parse().ok()?))
    }

    /// The tag for the waits of the lookups without an answer.
    #[must_use]
    pub fn waits_tag(way: &str) -> String {
        format!("{way}-waits")
    }

    pub fn parse_waits_tag(tag: &str) -> Option<&str> {
        tag.strip_suffix("-waits")
    }

    /// The number of answers.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.rpcs.iter().map(|bar| bar.count).sum()
    }

    /// The share of answers with this number of contacted nodes, in percent.
    #[must_use]
    pub fn percent(&self, hops: u64) -> f64 {
        let found = self.rpcs.iter().find(|bar| bar.hops == hops);
        found.map_or(0.0, |bar| bar.count as f64 * 100.0 / self.count() as f64)
    }
}

impl Kept {
    /// How many values are not as they were left.
    #[must_use]
    pub const fn missing(&self) -> u64 {
        self.lost + self.wrong + self.old + self.unread
    }
}

/// Resources that the generator itself used in the measured part.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Generator {
    /// CPU time of its threads, user and system, including spinning.
    pub cpu_s: f64,
    /// Part of `cpu_s` spent in user mode.
    pub cpu_user_s: f64,
    /// Part of `cpu_s` spent in the kernel.
    pub cpu_sys_s: f64,
    /// Time spent spinning because the next arrival was near and there was nothing else to do.
    pub spin_s: f64,
    /// CPU time for each answered request, without spinning.
    pub cpu_per_request_us: f64,
    /// CPU time without spinning over wall time, of the busiest thread. At 1 the thread has no
    /// reserve.
    pub busy: f64,
}

/// Whether the figures describe the generator instead of its targets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bottleneck {
    pub limited: bool,
    /// One sentence for each reason.
    pub reasons: Vec<String>,
}

impl Summary {
    /// The value of the headline figure `name`.
    #[must_use]
    pub fn metric(&self, name: &str) -> Option<f64> {
        self.metrics
            .iter()
            .find(|m| m.name == name)
            .map(|m| m.value)
    }

    pub fn set_metric(&mut self, name: &str, unit: &str, count: u64) {
        match self.metrics.iter_mut().find(|it| it.name == name) {
            Some(metric) => metric.value = count as f64,
            None => self.metrics.push(Metric::new(name, unit, count as f64)),
        }
    }

    /// The answers a second that have arrived within the measured part.
    #[must_use]
    pub fn achieved_per_s(&self) -> f64 {
        self.metric("throughput")
            .unwrap_or(self.counts.completed as f64 / self.wall_s.max(1e-9))
    }

    fn lookup_stats(&self) -> Option<&OperationStats> {
        self.operations.iter().find(|it| it.kind == "lookup")
    }

    /// The number of lookups that were answered.
    #[must_use]
    pub fn lookups(&self) -> u64 {
        let figures = self
            .lookup_stats()
            .map(|it| self.figures_of(it))
            .unwrap_or_default();
        figures.percentiles.count.saturating_sub(figures.unanswered)
    }

    #[must_use]
    pub fn error_count(&self, kind: &str) -> u64 {
        self.errors
            .iter()
            .find(|e| e.kind == kind)
            .map_or(0, |e| e.count)
    }

    #[must_use]
    pub fn errors_total(&self) -> u64 {
        self.errors.iter().map(|e| e.count).sum()
    }

    fn consistency(&self) -> Option<Consistency> {
        self.churn.as_ref()?.consistency
    }

    fn dropped_events(&self) -> u64 {
        self.metric(DROPPED_EVENTS).unwrap_or_default() as u64
    }

    /// The findings that fail the run, each in words. `is_strict` counts errors too.
    #[must_use]
    pub fn findings(&self, is_strict: bool) -> Vec<String> {
        Verdict::of_counts(self, is_strict).faults
    }

    /// Reads a summary. Any schema other than [`SCHEMA`] is an error.
    pub fn read(path: &Path) -> io::Result<Self> {
        let summary: Self = serde_json::from_slice(&input::stored(path)?)?;
        if summary.schema != SCHEMA {
            let text = format!(
                "{} has schema {}, expected {SCHEMA}",
                path.display(),
                summary.schema
            );
            return Err(io::Error::new(io::ErrorKind::InvalidData, text));
        }
        Ok(summary)
    }

    pub fn write(&self, path: &Path, review: &Review) -> io::Result<()> {
        #[derive(Serialize)]
        struct File<'a> {
            #[serde(flatten)]
            summary: &'a Summary,
            #[serde(flatten)]
            review: &'a Review,
            verdict: Verdict,
            outcomes: Outcomes,
            #[serde(skip_serializing_if = "Option::is_none")]
            seen: Option<Seen>,
            /// For `latency` and each kind of request.
            lower_bounds: BTreeMap<&'a str, Vec<&'static str>>,
        }
        let kinds = self
            .operations
            .iter()
            .map(|it| (&*it.kind, self.figures_of(it)));
        let all = kinds.chain([("latency", self.figures())]);
        let mut text = serde_json::to_vec_pretty(&File {
            summary: self,
            review,
            verdict: Verdict::of(self),
            outcomes: Outcomes::of(self),
            seen: Seen::of(self),
            lower_bounds: all.map(|(name, it)| (name, it.lower_bounds())).collect(),
        })?;
        text.push(b'\n');
        fs::write(path, text)
    }

    /// The latency of all requests.
    #[must_use]
    pub fn figures(&self) -> Figures {
        Figures {
            percentiles: self.latency,
            unanswered: self.metric(UNANSWERED).unwrap_or_default() as u64,
        }
    }

    /// The latency of one kind of request.
    #[must_use]
    pub fn figures_of(&self, operation: &OperationStats) -> Figures {
        let unanswered = self.metric(&format!("{UNANSWERED}_{}", operation.kind));
        Figures {
            percentiles: operation.latency,
            unanswered: unanswered.unwrap_or_default() as u64,
        }
    }
}

impl Counts {
    pub fn add(&mut self, other: &Self) {
        self.intended += other.intended;
        self.sent += other.sent;
        self.completed += other.completed;
        self.verified += other.verified;
        self.confirmed += other.confirmed;
        self.superseded += other.superseded;
        self.wrong += other.wrong;
        self.absent += other.absent;
        self.lost += other.lost;
        self.old += other.old;
        self.unsent += other.unsent;
        self.late += other.late;
        self.reconnects += other.reconnects;
        self.misdirected += other.misdirected;
        self.unanswered_lookups += other.unanswered_lookups;
        self.repeated += other.repeated;
        self.redirected += other.redirected;
        self.dials_to_ended += other.dials_to_ended;
    }
}

impl Metric {
    #[must_use]
    pub fn new(name: &str, unit: &str, value: f64) -> Self {
        Self {
            name: name.to_owned(),
            unit: unit.to_owned(),
            value,
        }
    }
}

/// The words of a command as a line that a shell reads as these words again.
#[must_use]
pub fn command_line(words: &[String]) -> String {
    let quoter = shlex::Quoter::new().allow_nul(true);
    let line = quoter.join(words.iter().map(String::as_str));
    line.expect("only a NUL could fail")
}

/// The metric with the number of planned events that did not happen.
pub const DROPPED_EVENTS: &str = "dropped_events";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_survives_its_file_and_another_schema_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(SUMMARY_FILE);
        let mut summary = Summary {
            schema: SCHEMA,
            ..Summary::default()
        };
        summary.metrics.push(Metric::new("throughput", "1/s", 5.0));
        summary.write(&path, &Review::default()).unwrap();
        assert_eq!(
            Summary::read(&path).unwrap().metric("throughput"),
            Some(5.0)
        );
        summary.schema = SCHEMA + 1;
        summary.write(&path, &Review::default()).unwrap();
        assert!(Summary::read(&path).is_err());
    }
}
