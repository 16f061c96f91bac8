//! The metrics page: the sums of the shards' counts, computed at each request. Nothing is registered
//! or updated in between, so that counting costs a shard one addition.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use std::{fmt, fs};

use engine::cluster::peers::PeerState;
use engine::latency::{Histogram, Latencies};
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, MetricEncoder, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Registry, Unit};
use rustix::process::{Resource, getrlimit};
use rustix::time::ClockId;
use storage::wal::log::{AppendError, LogReport};

use crate::io::clock::cpu_time;
use crate::node::control::{ShardReport, total_doubt};
use crate::node::{Node, resident_bytes};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    Prometheus,
    /// OpenMetrics, for scrapers that ask for it.
    OpenMetrics,
}

impl Form {
    pub(crate) fn accepted(accept: &str) -> Self {
        if accept.contains("application/openmetrics-text") {
            Self::OpenMetrics
        } else {
            Self::Prometheus
        }
    }

    pub(crate) const fn content_type(self) -> &'static str {
        match self {
            Self::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
            Self::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
        }
    }
}

pub(crate) fn encode(node: &Node, reports: &[ShardReport], form: Form) -> String {
    let page = open_metrics(node, reports);
    match form {
        Form::Prometheus => prometheus(&page),
        Form::OpenMetrics => page,
    }
}

/// Converts OpenMetrics to Prometheus text, which describes a counter by its full name (`_total`)
/// and has neither UNIT nor EOF lines.
fn prometheus(page: &str) -> String {
    let counters: BTreeSet<&str> = page
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.strip_suffix(" counter"))
        .collect();
    let mut text = String::new();
    for line in page.lines() {
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            (Some("#"), Some("EOF" | "UNIT"), ..) => continue,
            (Some("#"), Some(what), Some(name), Some(rest)) if counters.contains(name) => {
                text.push_str(&format!("# {what} {name}_total {rest}"));
            }
            _ => text.push_str(line),
        }
        text.push('\n');
    }
    text
}

fn open_metrics(node: &Node, reports: &[ShardReport]) -> String {
    let mut registry = Registry::with_prefix("chordite");
    registry.register_collector(Box::new(Figures::of(node, reports)));
    let mut page = String::new();
    // Formatting into a string cannot fail.
    let _ = text::encode(&mut page, &registry);
    page
}

/// A metric of the shards, whose value is in each shard's report.
type Row = Figure<fn(&ShardReport) -> u64>;

#[derive(Debug)]
struct Figures {
    counters: Vec<Figure<u64>>,
    gauges: Vec<Figure<f64>>,
    latencies: Latencies,
    turn_lengths: Histogram,
    /// The connections and the busy time of each running thread.
    threads: Vec<(u64, Duration)>,
}

/// The name, the help, the unit and the value of a metric.
type Figure<T> = (&'static str, &'static str, Option<Unit>, T);

impl Figures {
    #[expect(
        clippy::cast_precision_loss,
        reason = "gauges are floating by format; 2^53 is far"
    )]
    fn of(node: &Node, reports: &[ShardReport]) -> Self {
        let sum = |(name, help, unit, field): Row| {
            let value = reports.iter().map(field).sum::<u64>();
            (name, help, unit, value)
        };
        let floating = |(name, help, unit, value)| (name, help, unit, value as f64);
        let mut gauges: Vec<Figure<f64>> = gauges().map(sum).map(floating).into();
        gauges.extend(of_node(node, reports));
        gauges.extend(of_peers(reports));
        let rows = counters().into_iter().chain(counters_of_copies());
        let mut counters: Vec<Figure<u64>> = rows.map(sum).collect();
        counters.extend(of_limits(node));
        Self {
            counters,
            gauges,
            latencies: latencies(reports),
            threads: Vec::from_iter(reports.iter().map(|it| (it.api_open as u64, it.busy))),
            turn_lengths: reports
                .iter()
                .fold(Histogram::default(), |sum, it| sum.plus(&it.turn_lengths)),
        }
    }
}

impl Collector for Figures {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), fmt::Error> {
        for (name, help, unit, value) in &self.counters {
            let metric = ConstCounter::new(*value);
            let kind = metric.metric_type();
            metric.encode(encoder.encode_descriptor(name, help, unit.as_ref(), kind)?)?;
        }
        for (name, help, unit, value) in &self.gauges {
            let metric = ConstGauge::new(*value);
            let kind = metric.metric_type();
            metric.encode(encoder.encode_descriptor(name, help, unit.as_ref(), kind)?)?;
        }
        self.encode_latencies(&mut encoder)?;
        self.encode_threads(&mut encoder)?;
        let (name, help) = ("cpu", "Processor time of the process");
        let metric = ConstCounter::new(cpu_time(ClockId::ProcessCPUTime).as_secs_f64());
        let kind = metric.metric_type();
        metric.encode(encoder.encode_descriptor(name, help, Some(&Unit::Seconds), kind)?)?;
        let (name, help) = ("build_info", "1, with the version of this build");
        let mut info = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        let version = [("version", env!("CARGO_PKG_VERSION"))];
        info.encode_family(&version)?.encode_gauge(&1_u64)
    }
}

impl Figures {
    fn encode_threads(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let threads = || (self.threads.iter().enumerate()).map(|(at, it)| ([("thread", at)], it));
        let (name, help) = ("thread_connections", "Connections of clients on a thread");
        let mut gauge = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
        for (labels, (connections, _)) in threads() {
            gauge.encode_family(&labels)?.encode_gauge(connections)?;
        }
        let (name, help) = (
            "thread_busy",
            "Processor time of a thread, without busy polling",
        );
        let (unit, kind) = (Some(&Unit::Seconds), MetricType::Counter);
        let mut counter = encoder.encode_descriptor(name, help, unit, kind)?;
        for (labels, (_, busy)) in threads() {
            ConstCounter::new(busy.as_secs_f64()).encode(counter.encode_family(&labels)?)?;
        }
        Ok(())
    }

    fn encode_latencies(&self, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
        let (name, help) = (
            "request_duration",
            "Time from a client's request to its answer",
        );
        let (unit, kind) = (Some(&Unit::Seconds), MetricType::Histogram);
        let mut requests = encoder.encode_descriptor(name, help, unit, kind)?;
        for (operation, histogram) in [
            ("read", &self.latencies.reads),
            ("write", &self.latencies.writes),
            ("lookup", &self.latencies.lookups),
        ] {
            let labels = [("operation", operation)];
            encode_histogram(requests.encode_family(&labels)?, histogram)?;
        }
        let (name, help) = ("turn_duration", "Length of a turn of a shard's event loop");
        encode_histogram(
            encoder.encode_descriptor(name, help, unit, kind)?,
            &self.turn_lengths,
        )?;
        let (name, help) = ("wal_commit_duration", "Time to write a batch of the log");
        let commits = encoder.encode_descriptor(name, help, unit, kind)?;
        encode_histogram(commits, &self.latencies.commits)
    }
}

fn encode_histogram(mut encoder: MetricEncoder<'_>, histogram: &Histogram) -> fmt::Result {
    let bound = |bound: Option<Duration>| bound.map_or(f64::INFINITY, |it| it.as_secs_f64());
    let places = histogram.places().map(|(end, count)| (bound(end), count));
    let places: Vec<(f64, u64)> = places.collect();
    let count = places.iter().map(|(_, count)| count).sum();
    let sum = histogram.sum().as_secs_f64();
    encoder.encode_histogram::<[(&str, &str); 0]>(sum, count, &places, None)
}

fn latencies(reports: &[ShardReport]) -> Latencies {
    let sum = |field: fn(&Latencies) -> &Histogram| {
        let each = reports.iter().map(|shard| field(&shard.counters.latencies));
        each.fold(Histogram::default(), Histogram::plus)
    };
    Latencies {
        reads: sum(|it| &it.reads),
        writes: sum(|it| &it.writes),
        lookups: sum(|it| &it.lookups),
        commits: sum(|it| &it.commits),
    }
}

/// Number of files that the process has open, and its limit.
fn open_files() -> (usize, u64) {
    let open = fs::read_dir("/proc/self/fd").map_or(0, Iterator::count);
    let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
    (open, limit)
}

fn of_limits(node: &Node) -> [Figure<u64>; 2] {
    let counts = node.rate_limits.counts();
    let figure = |name, help, value| (name, help, None, value);
    [
        figure(
            "rate_limited_connections",
            "Connections refused: too many from one address",
            counts.refused_connections,
        ),
        figure(
            "rate_limited_requests",
            "Times that a client had to wait: too many requests from one address",
            counts.slowed_requests,
        ),
    ]
}

/// The findings of the failure detectors. A peer counts with the worst state that a shard gives it.
#[rustfmt::skip]
fn of_peers(reports: &[ShardReport]) -> [Figure<f64>; 5] {
    let mut states = BTreeMap::new();
    for (host, state) in reports.iter().flat_map(|shard| &shard.peers) {
        let worst = states.entry(host).or_insert(*state);
        *worst = (*state).max(*worst);
    }
    let count = |name, help, state| {
        let value = states.values().filter(|it| **it == state).fold(0.0, |sum, _| sum + 1.0);
        (name, help, None, value)
    };
    let lateness = reports.iter().map(|shard| shard.lateness).max().unwrap_or_default();
    [
        count("peers_alive", "Peers that answer", PeerState::Alive),
        count("peers_suspect", "Peers whose answers are late", PeerState::Suspect),
        count("peers_relayed", "Peers that this node reaches only through a third host", PeerState::Relayed),
        count("peers_down", "Peers that this node still needs, and that no host reaches", PeerState::Down),
        (
            "lateness",
            "Recent lateness of this node's own timers, which stretches its timeouts",
            Some(Unit::Seconds),
            lateness.as_secs_f64(),
        ),
    ]
}

#[expect(
    clippy::cast_precision_loss,
    reason = "gauges are floating by format; 2^53 is far"
)]
fn of_node(node: &Node, reports: &[ShardReport]) -> Vec<Figure<f64>> {
    let is_member = reports.iter().all(|shard| shard.is_member);
    let seconds = || Some(Unit::Seconds);
    let bytes = Some(Unit::Bytes);
    let resident = u32::try_from(resident_bytes() / 1024).unwrap_or(u32::MAX);
    let (open, open_limit) = open_files();
    let doubt = total_doubt(reports.iter().map(|shard| &shard.doubt));
    let is_clock_wrong = reports
        .first()
        .is_some_and(|shard| shard.clock_correction_ms != 0);
    vec![
        (
            "member",
            "1 while a member of the ring",
            None,
            f64::from(u8::from(is_member)),
        ),
        (
            "ring_ideal",
            "1 while this node and its neighbours agree; the ring is ideal when all nodes say 1",
            None,
            f64::from(u8::from(
                reports.first().is_some_and(|shard| shard.is_settled),
            )),
        ),
        (
            "clock_skew",
            "Greatest difference between this clock and that of another node",
            seconds(),
            clock_skew_ms(reports) as f64 / 1000.0,
        ),
        (
            "clock_wrong",
            "1 while the node goes by the ring's time instead of this clock",
            None,
            f64::from(u8::from(is_clock_wrong)),
        ),
        (
            "hosts_awaited",
            "Hosts that slots in doubt wait for",
            None,
            doubt.awaited.len() as f64,
        ),
        (
            "hosts_down",
            "Hosts of the ring that this node misses, and that have not left",
            None,
            reports.first().map_or(0, |shard| shard.hosts_down.len()) as f64,
        ),
        (
            "wal_oldest_job",
            "Age of the oldest unfinished disk job",
            seconds(),
            reports
                .iter()
                .map(|shard| shard.disk_wait.as_secs_f64())
                .fold(0.0, f64::max),
        ),
        (
            "cores",
            "Worker threads, with those that have not started",
            None,
            node.threads.len() as f64,
        ),
        (
            "shards",
            "Shards, whose threads are the first ones",
            None,
            node.shards as f64,
        ),
        ("open_files", "Files and sockets open", None, open as f64),
        (
            "open_files_limit",
            "Limit of open files and sockets",
            None,
            open_limit as f64,
        ),
        (
            "start_time",
            "Time of the start, since 1970",
            seconds(),
            node.start_wall.as_secs_f64(),
        ),
        (
            "recovery",
            "Time that reading the log took",
            seconds(),
            node.phase().recovery().as_secs_f64(),
        ),
        (
            "memory_resident",
            "Memory of the process",
            bytes,
            f64::from(resident) * 1024.0,
        ),
        (
            "certificate_expiry",
            "End of the certificates in use, since 1970",
            seconds(),
            node.current().identity.expiry.end().as_secs_f64(),
        ),
        (
            "client_certificate_expiry",
            "End of client_cert, since 1970; 0 without one",
            seconds(),
            node.current()
                .identity
                .clients
                .as_ref()
                .map_or(0.0, |it| it.expiry.end().as_secs_f64()),
        ),
    ]
}

/// A value of a shard's log; 0 without a log.
fn log(shard: &ShardReport, field: fn(&LogReport) -> u64) -> u64 {
    shard.log.as_ref().map_or(0, field)
}

fn is_full(log: &LogReport) -> u64 {
    u64::from(matches!(log.refusal, Some(AppendError::Full { .. })))
}

fn has_failed(log: &LogReport) -> u64 {
    u64::from(matches!(log.refusal, Some(AppendError::Poisoned { .. })))
}

/// The greatest difference between the clocks of this node and another one, in milliseconds.
pub(super) fn clock_skew_ms(reports: &[ShardReport]) -> u64 {
    let skews = reports.iter().map(|shard| shard.clock_skew_ms);
    skews.max().unwrap_or(0)
}

const fn bytes() -> Option<Unit> {
    Some(Unit::Bytes)
}

#[rustfmt::skip]
fn counters_of_copies() -> [Row; 11] {
    [
        ("peers_given_up", "Times that a shard declared a peer down that had answered before", None, |c| c.peers_given_up),
        ("slots_presumed", "Slots taken as known after doubt_wait", None, |c| c.doubt.presumed),
        ("slots_given_up", "Slots whose loss was accepted", None, |c| c.doubt.given_up),
        ("values_possibly_lost", "Values set aside that may have been acknowledged", None, |c| c.doubt.possibly_lost),
        ("slot_steps", "Steps that the state machines of slots have taken", None, |c| c.slot_work.steps),
        ("slot_messages", "Messages sent to claim, compare and hand over slots", None, |c| c.slot_work.messages),
        ("slot_group_changes", "Changes of the groups of hosts that keep slots", None, |c| c.slot_work.group_changes),
        ("copied_records", "Records sent to complete copies", None, |c| c.counters.copied_records),
        ("copied", "Values sent to complete copies", bytes(), |c| c.counters.copied_bytes),
        ("claimed_records", "Records taken over with slots", None, |c| c.counters.claimed_records),
        ("repeated_writes", "Repeated writes found here", None, |c| c.counters.repeated_writes),
    ]
}

#[rustfmt::skip]
fn counters() -> [Row; 73] {
    [
        ("api_connections", "Connections of clients accepted", None, |c| c.api.connections),
        ("api_moved_connections", "Connections that have moved to another thread", None, |c| c.api.moves),
        ("resp_commands", "Commands of Redis clients", None, |c| c.api.commands),
        ("api_gets", "DHT API GETs received", None, |c| c.api.gets),
        ("api_hits", "DHT API GETs answered with a value", None, |c| c.api.hits),
        ("api_puts", "DHT API PUTs received", None, |c| c.api.puts),
        ("api_failed_puts", "DHT API PUTs refused or lost", None, |c| c.api.failed_puts),
        ("api_violations", "DHT API clients that broke the protocol", None, |c| c.api.violations),
        ("api_displaced", "Idle clients closed to make room", None, |c| c.api.displaced),
        ("store_puts", "Puts applied to the store", None, |c| c.counters.puts),
        ("store_gets", "Reads of the store", None, |c| c.counters.gets),
        ("store_misses", "Reads that found nothing", None, |c| c.counters.gets - c.counters.hits),
        ("store_deletes", "Deletes applied to the store", None, |c| c.counters.deletes),
        ("store_evicted", "Values evicted, without their copies", None, |c| c.counters.evicted),
        ("api_split_transactions", "MULTIs run slot by slot", None, |c| c.api.split_transactions),
        ("api_refused_commands", "Redis commands refused as unknown or not allowed in this ring", None, |c| c.api.refusals[0]),
        ("api_refused_sizes", "Redis commands refused for a size or time limit", None, |c| c.api.refusals[1]),
        ("api_refused_cross_slot", "Redis commands refused for keys of several slots", None, |c| c.api.refusals[2]),
        ("api_slow_subscribers", "Subscribers closed as too slow", None, |c| c.api.slow_subscribers),
        ("store_expired", "Records removed when they expired", None, |c| c.shard.expired),
        ("store_refused_full", "Puts refused at the memory cap", None, |c| c.shard.refused_full),
        ("store_refused_replica_full", "Puts refused at the memory cap of a replica", None, |c| c.counters.refused_for_replica),
        ("tombstones_dropped", "Tombstones dropped early that a copy may lack", None, |c| c.memory.dropped_tombstones),
        ("gateway_requests", "Requests sent to other nodes", None, |c| c.counters.gateway_requests),
        ("owner_requests", "Requests served for other nodes", None, |c| c.counters.owner_requests),
        ("mailbox_hops", "Requests handed to another shard", None, |c| c.counters.mailbox_hops),
        ("mailbox_parcels", "Parcels sent to another shard, each with the mail of a turn", None, |c| c.mail.0),
        ("mailbox_wakes", "Times that a shard woke another one for its mail", None, |c| c.mail.1),
        ("visit_reads", "Reads that a shard served from a sleeping one, without mail", None, |c| c.counters.visited_reads),
        ("visit_waits", "Times that a shard had to wait for the end of such a visit", None, |c| c.visit_waits),
        ("failed_requests", "Requests that failed", None, |c| c.counters.failed_requests),
        ("disowned", "Nodes asked that did not own the key", None, |c| c.counters.disowned),
        ("owner_timeouts", "Owners that timed out", None, |c| c.counters.owner_timeouts),
        ("relayed_requests", "Requests via a third node", None, |c| c.counters.relayed_requests),
        ("frames_received", "Frames received on links", None, |c| c.counters.frames_in),
        ("lookups_client", "Lookups started for requests", None, |c| c.counters.lookups_client),
        ("lookups_ring", "Lookups to maintain the ring", None, |c| c.counters.lookups_ring),
        ("lookups_failed", "Lookups that found no owner", None, |c| c.counters.lookups_failed),
        ("lookup_rpcs", "RPCs of lookups that succeeded", None, |c| c.counters.lookup_rpcs),
        ("lookup_client_rpcs", "RPCs of the lookups for requests", None, |c| c.counters.lookup_client_rpcs),
        ("lookup_timeouts", "Dead nodes that lookups met", None, |c| c.counters.lookup_timeouts),
        ("lookups_relayed", "Lookups served for other nodes", None, |c| c.counters.lookups_relayed),
        ("lookup_hedges", "Extra hops sent because one was late", None, |c| c.hedges),
        ("proximity_probes", "Round trips measured for routing", None, |c| c.probes),
        ("kademlia_lookups", "Lookups that converged by XOR", None, |c| c.kademlia.lookups),
        ("kademlia_rounds", "Rounds of lookups by XOR", None, |c| c.kademlia.rounds),
        ("kademlia_requests", "FindNode and Ping sent", None, |c| c.kademlia.requests),
        ("stray_answers", "Answers that match no request", None, |c| c.counters.stray_answers),
        ("misbehaviours", "Peers that broke the protocol", None, |c| c.counters.misbehaviours),
        ("links_accepted", "Links accepted", None, |c| c.links.accepted),
        ("links_dialled", "Links dialled to peers", None, |c| c.links.dialled),
        ("links_refused", "Links that failed before they were up", None, |c| c.links.refused),
        ("links_broken", "Links that broke after they were up", None, |c| c.links.broken),
        ("links_sent", "Encrypted bytes sent on links", bytes(), |c| c.links.bytes_out),
        ("links_received", "Encrypted bytes received on links", bytes(), |c| c.links.bytes_in),
        ("store_refused_disk_full", "Writes refused: no room on the disk", None, |c| {
            c.shard.refused_disk_full
        }),
        ("store_refused_disk_failed", "Writes refused: the log has failed", None, |c| {
            c.shard.refused_disk_failed
        }),
        ("store_refused_disk_busy", "Writes refused: the disk is too slow", None, |c| {
            c.shard.refused_disk_busy
        }),
        ("store_dropped_writes", "Writes lost before their answer", None, |c| {
            c.shard.dropped_writes
        }),
        ("store_leased_reads", "Reads that a lease has covered, so that they asked no other host", None, |c| c.counters.leased_reads),
        ("store_voted_reads", "Reads that votes have confirmed. Those that waited for the votes count as confirmed reads too", None, |c| c.counters.voted_reads),
        ("store_confirmed_reads", "Reads, and writes without effect, that waited for a round of a majority", None, |c| c.counters.confirmed_reads),
        ("store_waited_reads", "Reads that waited for a write of their key", None, |c| {
            c.counters.waited_reads
        }),
        ("disk_timeouts", "Requests that timed out at the disk", None, |c| {
            c.counters.disk_timeouts
        }),
        ("wal_batches", "Batches written to the log", None, |c| log(c, |l| l.batches)),
        ("wal_batch", "Bytes written to the log", bytes(), |c| log(c, |l| l.batch_bytes)),
        ("wal_records", "Puts and deletes in the log", None, |c| log(c, |l| l.records)),
        ("wal_syncs", "Syncs of the log besides durable writes", None, |c| log(c, |l| l.syncs)),
        ("wal_compacted", "Always 0: compaction reads no segment", bytes(), |_| 0),
        ("wal_moved", "Live records moved by compaction", bytes(), |c| log(c, |l| l.moved_bytes)),
        ("wal_segments_freed", "Segments freed", None, |c| log(c, |l| l.segments_freed)),
        ("recovery_records", "Records read at start", None, |c| c.recovery.records),
        ("recovery_read", "Log read at start", bytes(), |c| c.recovery.bytes_read),
    ]
}

#[rustfmt::skip]
fn gauges() -> [Row; 33] {
    [
        ("store_records", "Records held", None, |c| c.memory.records),
        ("store_tombstones", "Tombstones held", None, |c| c.memory.tombstones),
        ("slots_served", "Slots served", None, |c| c.copies.served),
        ("slots_unserved", "Slots to serve that are not served yet", None, |c| c.copies.unserved),
        ("on_probation", "Shards that leave their slots to other hosts after repeated stalls", None, |c| c.is_on_probation.into()),
        ("slots_lacking_copies", "Slots whose copies may lack values", None, |c| {
            c.copies.incomplete()
        }),
        ("slots_in_doubt", "Slots that wait for hosts with their data", None, |c| c.doubt.in_doubt),
        ("slots_without_room", "Slots that do not fit here", None, |c| c.doubt.without_room),
        ("store_used", "Memory of the store", bytes(), |c| c.memory.bytes_used),
        ("store_indexes", "Memory of the indexes of collections, which use the room that the store leaves", bytes(), |c| c.index_bytes),
        ("store_payload", "Keys and values held", bytes(), |c| c.memory.payload_bytes),
        ("store_limit", "Memory cap of the store", bytes(), |c| c.memory.memory_max),
        ("api_connections_open", "Connections of clients open", None, |c| c.api_open as u64),
        ("buffers_used", "Buffers of clients' connections", bytes(), |c| c.buffers_bytes as u64),
        ("buffers_limit", "Cap of clients' buffers", bytes(), |c| c.buffers_bytes_max as u64),
        ("requests_used", "Part of requests_max in use", None, |c| c.requests_used as u64),
        ("links_accepted_open", "Accepted links open", None, |c| c.links_open.0 as u64),
        ("links_dialled_open", "Dialled links up", None, |c| c.links_open.1 as u64),
        ("operations", "Requests in progress", None, |c| c.operations as u64),
        ("members_known", "Other members in the view", None, |c| c.members_known as u64),
        ("kademlia_buckets", "Buckets with contacts", None, |c| c.buckets.iter().filter(|it| it.0 > 0).count() as u64),
        ("kademlia_stale_contacts", "Contacts that failed and have no replacement", None, |c| c.stale_contacts as u64),
        ("kademlia_contacts", "Contacts in all buckets", None, |c| c.buckets.iter().map(|it| it.0 as u64).sum()),
        ("wal_segments", "Segments of the log", None, |c| log(c, |l| l.segments)),
        ("wal_used", "Bytes of the segments", bytes(), |c| log(c, |l| l.bytes)),
        ("wal_live", "Bytes of live records in a log", bytes(), |c| log(c, |l| l.live_bytes)),
        ("wal_appended_lsn", "Last record, summed over shards", None, |c| log(c, |l| l.appended.0)),
        ("wal_durable_lsn", "Last durable record, summed", None, |c| log(c, |l| l.durable.0)),
        ("wal_jobs", "Disk jobs in progress", None, |c| log(c, |l| l.jobs)),
        ("wal_full", "Shards that refuse writes: disk full", None, |c| log(c, is_full)),
        ("wal_hung", "Shards whose disk hangs", None, |c| c.is_disk_hung.into()),
        ("wal_damaged", "Always 0: compaction reads no segment", None, |_| 0),
        ("wal_failed", "Shards whose log has failed", None, |c| log(c, has_failed)),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_described_by_their_full_names() {
        let page = "# HELP a_bytes Some words.\n# TYPE a_bytes counter\n# UNIT a_bytes bytes\n\
                    a_bytes_total 1\n# HELP b Others.\n# TYPE b gauge\nb 2.0\n# EOF\n";
        let want = "# HELP a_bytes_total Some words.\n# TYPE a_bytes_total counter\n\
                    a_bytes_total 1\n# HELP b Others.\n# TYPE b gauge\nb 2.0\n";
        assert_eq!(prometheus(page), want);
    }
}
