//! The measures of a turn, each with its name and unit.
//!
//! This file computes the figures from the load generator's summary and the processor time of the
//! servers. `turn` runs the turns.

use std::collections::BTreeMap;
use std::time::Duration;

use reporting::outcomes::Outcomes;
use reporting::{Percentiles, Summary};
use serde::{Deserialize, Serialize};

use crate::floors::disk::DiskOutcome;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Measure {
    /// Processor time of all server processes for each answered request.
    CpuPerRequest,
    /// Answered requests for each second of that processor time.
    RequestsPerCpuSecond,
    /// Answered requests a second of wall time.
    Rate,
    /// Median latency.
    P50,
    /// 90th percentile of the latency.
    P90,
    /// 99th percentile of the latency.
    P99,
    /// One request in 1,000 takes longer.
    P99_9,
    /// One request in 10,000 takes longer.
    P99_99,
    /// The longest latency of a turn.
    Slowest,
    /// The 99th percentile of the latency over its median.
    P99OverP50,
    /// Mean number of hops of a request or lookup. Scenarios may use the name that pages show.
    #[serde(alias = "hops_mean")]
    RpcsMean,
    /// The mean that the simulator predicts for cold lookups in this ring.
    #[serde(alias = "forecast_hops_mean")]
    ForecastRpcsMean,
    /// Difference between the mean of the cold lookups and the predicted mean.
    ForecastMeanAway,
    /// Total variation distance between the hops of the cold lookups and the predicted hops.
    ForecastDistance,
    /// The mean distance that chance alone causes with this number of lookups.
    ForecastNoise,
    /// The generator's own processor time for each answered request.
    GeneratorCpuPerRequest,
    /// Processor time of all server processes over wall time.
    ServerCpuShare,
    /// Processor time on the threads of the shards for each answered request.
    ShardCpuPerRequest,
    /// That time as a share of the time on all worker threads.
    ShardCpuShare,
    /// Resident memory gained for each record, without key and value.
    ResidentOverhead,
    /// The same by the node's own accounting.
    AccountedOverhead,
    /// Median latency of reads alone.
    GetP50,
    /// 99th percentile of the latency of reads alone.
    GetP99,
    /// Median latency of writes alone.
    PutP50,
    /// 99th percentile of the latency of writes alone.
    PutP99,
    /// Of the writes confirmed by a read, the share whose read found the value of another write.
    SupersededShare,
    /// Writes that the nodes refused, as a share of all requests. The DHT API cannot report them,
    /// so the other figures leave them out.
    RefusedShare,
    /// Batches of the log that became durable each second.
    Commits,
    /// Mean number of records in a batch of the log.
    RecordsPerBatch,
    /// Largest size of the log during the turn, less two segments, over the live records in it.
    SpaceRatio,
    /// Bytes that the log wrote, over the bytes it would have written without compaction.
    WriteAmplification,
    /// A calm client beside a flood: its errors, and its answers that were wrong, absent or
    /// outdated.
    Faults,
    /// The share of that client's requests that got no answer before it ended.
    UnansweredShare,
    /// Lookups whose answer named a wrong owner.
    WrongOwnerShare,
    /// Lookups that ended without an answer.
    UnansweredLookups,
    /// Values that are not as they were left when all nodes are back.
    LostValues,
    /// Reads under churn that found a wrong or replaced value, or none for a stored key.
    WrongReads,
    /// Time from the loss of a node until the others have all copies again.
    RepairSeconds,
    /// Records that were sent to fill a new node, over those that it holds then.
    MovedRecords,
    /// Frames that all nodes receive because one joins.
    Frames,
    /// Slots that another node has begun to serve.
    MovedSlots,
    /// Requests a second that an open loop meant to send.
    OfferedRate,
    /// Answers to the flood itself that call an existing value absent.
    FloodAbsent,
    /// Resident memory that all nodes gained during the flood.
    FloodMemory,
    /// Time from the end of a flood until all nodes are members, accept writes and use no more
    /// memory and descriptors than before.
    SettleSeconds,
    /// Time from the start of a killed node until it is ready.
    StartSeconds,
    /// Bytes that a restarted node has written to its modelled volume.
    #[serde(rename = "mib")]
    Written,
    /// Records that the recovery read each second on one core.
    RecoveryRate,
    /// Bytes that the recovery read each second on one core.
    RecoveryThroughput,
}

/// The figures of one turn.
pub(crate) type Figures = BTreeMap<Measure, f64>;

impl Measure {
    #[must_use]
    pub(crate) const fn unit(self) -> &'static str {
        match self {
            Self::CpuPerRequest
            | Self::GeneratorCpuPerRequest
            | Self::ShardCpuPerRequest
            | Self::P50
            | Self::P90
            | Self::P99
            | Self::P99_9
            | Self::P99_99
            | Self::Slowest
            | Self::GetP50
            | Self::GetP99
            | Self::PutP50
            | Self::PutP99 => "µs",
            Self::RequestsPerCpuSecond
            | Self::Rate
            | Self::OfferedRate
            | Self::Commits
            | Self::RecoveryRate => "1/s",
            Self::P99OverP50 | Self::SpaceRatio | Self::WriteAmplification | Self::MovedRecords => {
                "×"
            }
            Self::RpcsMean | Self::ForecastRpcsMean | Self::ForecastMeanAway => "rpcs",
            Self::ForecastDistance | Self::ForecastNoise => "%",
            Self::ServerCpuShare => "% of a core",
            Self::ResidentOverhead | Self::AccountedOverhead => "B/record",
            Self::SupersededShare
            | Self::ShardCpuShare
            | Self::RefusedShare
            | Self::UnansweredShare
            | Self::WrongOwnerShare => "%",
            Self::LostValues => "values",
            Self::UnansweredLookups => "lookups",
            Self::MovedSlots => "slots",
            Self::Faults | Self::FloodAbsent | Self::WrongReads => "answers",
            Self::FloodMemory | Self::Written => "MiB",
            Self::Frames => "frames",
            Self::RecordsPerBatch => "records",
            Self::StartSeconds | Self::SettleSeconds | Self::RepairSeconds => "s",
            Self::RecoveryThroughput => "MB/s",
        }
    }

    /// The name in scenario files and results.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::CpuPerRequest => "cpu_per_request",
            Self::RequestsPerCpuSecond => "requests_per_cpu_second",
            Self::Rate => "rate",
            Self::P50 => "p50",
            Self::P90 => "p90",
            Self::P99 => "p99",
            Self::P99_9 => "p99_9",
            Self::P99_99 => "p99_99",
            Self::Slowest => "slowest",
            Self::P99OverP50 => "p99_over_p50",
            Self::RpcsMean => "rpcs_mean",
            Self::ForecastRpcsMean => "forecast_rpcs_mean",
            Self::ForecastMeanAway => "forecast_mean_away",
            Self::ForecastDistance => "forecast_distance",
            Self::ForecastNoise => "forecast_noise",
            Self::GeneratorCpuPerRequest => "generator_cpu_per_request",
            Self::ServerCpuShare => "server_cpu_share",
            Self::ShardCpuPerRequest => "shard_cpu_per_request",
            Self::ShardCpuShare => "shard_cpu_share",
            Self::ResidentOverhead => "resident_overhead",
            Self::AccountedOverhead => "accounted_overhead",
            Self::GetP50 => "get_p50",
            Self::GetP99 => "get_p99",
            Self::PutP50 => "put_p50",
            Self::PutP99 => "put_p99",
            Self::SupersededShare => "superseded_share",
            Self::RefusedShare => "refused_share",
            Self::Commits => "commits",
            Self::RecordsPerBatch => "records_per_batch",
            Self::SpaceRatio => "space_ratio",
            Self::WriteAmplification => "write_amplification",
            Self::Faults => "faults",
            Self::UnansweredShare => "unanswered_share",
            Self::WrongOwnerShare => "wrong_owner_share",
            Self::UnansweredLookups => "unanswered_lookups",
            Self::LostValues => "lost_values",
            Self::WrongReads => "wrong_reads",
            Self::RepairSeconds => "repair_seconds",
            Self::MovedRecords => "moved_records",
            Self::Frames => "frames",
            Self::MovedSlots => "moved_slots",
            Self::OfferedRate => "offered_rate",
            Self::FloodAbsent => "flood_absent",
            Self::FloodMemory => "flood_memory",
            Self::SettleSeconds => "settle_seconds",
            Self::StartSeconds => "start_seconds",
            Self::Written => "mib",
            Self::RecoveryRate => "recovery_rate",
            Self::RecoveryThroughput => "recovery_throughput",
        }
    }
}

/// The figures of a turn of requests. `cpu` is the processor time of all servers. `refused` is the
/// number of writes that they refused without an answer.
#[must_use]
pub(crate) fn of_requests(summary: &Summary, cpu: Duration, refused: f64) -> Figures {
    let requests = summary.counts.completed as f64 - refused;
    let cpu_us = cpu.as_secs_f64() * 1e6;
    let latency = &summary.latency;
    let mut figures = Figures::from([
        (Measure::CpuPerRequest, cpu_us / requests),
        (Measure::RequestsPerCpuSecond, requests / cpu.as_secs_f64()),
        (
            Measure::Rate,
            summary.achieved_per_s() * requests / summary.counts.completed as f64,
        ),
        (Measure::P99OverP50, latency.p99_us / latency.p50_us),
        (
            Measure::GeneratorCpuPerRequest,
            summary.generator.cpu_per_request_us,
        ),
    ]);
    figures.extend(percentiles(latency));
    if let Some(mean) = rpcs_mean(summary) {
        figures.insert(Measure::RpcsMean, mean);
    }
    for operation in &summary.operations {
        let latency = &operation.latency;
        let (p50, p99) = match operation.kind.as_str() {
            // With one kind of request, the latency of all requests says the same.
            _ if summary.operations.len() < 2 => continue,
            "get" => (Measure::GetP50, Measure::GetP99),
            "put" => (Measure::PutP50, Measure::PutP99),
            _ => continue,
        };
        figures.extend([(p50, latency.p50_us), (p99, latency.p99_us)]);
    }
    // In the other protocols a write has its own answer.
    if summary.protocol == "dht" && summary.workload.put_ratio > 0.0 {
        let counts = &summary.counts;
        let superseded = counts.superseded as f64 / counts.confirmed as f64;
        let refused = refused / counts.completed as f64;
        figures.extend([
            (Measure::SupersededShare, superseded * 100.0),
            (Measure::RefusedShare, refused * 100.0),
        ]);
    }
    figures.retain(|_, figure| figure.is_finite());
    figures
}

/// The figures of a turn during which nodes came and went.
#[must_use]
pub(crate) fn of_churn(summary: &Summary) -> Figures {
    let counts = &summary.counts;
    let lookups = summary.lookups() as f64;
    // A run that failed may not have read its values.
    let churn = summary.churn.as_ref().filter(|_| summary.failure.is_none());
    let kept = churn.map(|churn| churn.kept);
    let lost = kept.map_or(f64::NAN, |kept| kept.missing() as f64);
    let unanswered = Outcomes::of(summary).failed_share();
    let mut figures = Figures::from([
        (
            Measure::WrongOwnerShare,
            counts.misdirected as f64 / lookups * 100.0,
        ),
        (Measure::UnansweredShare, unanswered * 100.0),
        (Measure::UnansweredLookups, counts.unanswered_lookups as f64),
        (Measure::LostValues, lost),
        (
            Measure::WrongReads,
            (counts.wrong + counts.old + counts.lost) as f64,
        ),
    ]);
    figures.extend(percentiles(&summary.latency));
    figures.extend(rpcs_mean(summary).map(|mean| (Measure::RpcsMean, mean)));
    figures.retain(|_, figure| figure.is_finite());
    figures
}

/// The figures of a turn of the disk program.
#[must_use]
pub(crate) fn of_disk(outcome: &DiskOutcome) -> Figures {
    let records = outcome.records as f64;
    let mut figures = Figures::from([
        (Measure::CpuPerRequest, outcome.cpu_s * 1e6 / records),
        (Measure::RequestsPerCpuSecond, records / outcome.cpu_s),
        (Measure::Rate, outcome.records_per_s),
        (Measure::P50, outcome.p50_us),
        (Measure::P99, outcome.p99_us),
        (Measure::P99OverP50, outcome.p99_us / outcome.p50_us),
        (Measure::Commits, outcome.commits_per_s),
        (Measure::RecordsPerBatch, records / outcome.commits as f64),
    ]);
    figures.retain(|_, figure| figure.is_finite());
    figures
}

/// The figures of a restart. The node was ready after `start`. Its recovery took `recovery` and
/// read `records` records in `bytes` bytes.
#[must_use]
pub(crate) fn of_restart(start: Duration, recovery: Duration, records: f64, bytes: f64) -> Figures {
    let seconds = recovery.as_secs_f64();
    Figures::from([
        (Measure::StartSeconds, start.as_secs_f64()),
        (Measure::RecoveryRate, records / seconds),
        (Measure::RecoveryThroughput, bytes / seconds / 1e6),
    ])
}

/// The figures of a turn without requests.
#[must_use]
pub(crate) fn of_idle(cpu: Duration, wall: Duration) -> Figures {
    let share = cpu.as_secs_f64() / wall.as_secs_f64() * 100.0;
    Figures::from([(Measure::ServerCpuShare, share)])
}

/// The figures of a fill with `records` values of `value_bytes`. `resident` is the resident memory
/// gained, `accounted` the memory that the node itself reports.
#[must_use]
pub(crate) fn of_fill(
    records: u64,
    value_bytes: u32,
    resident: f64,
    accounted: Option<f64>,
) -> Figures {
    let own = f64::from(KEY_BYTES + value_bytes);
    let overhead = |bytes: f64| bytes / records as f64 - own;
    let mut figures = Figures::from([(Measure::ResidentOverhead, overhead(resident))]);
    if let Some(accounted) = accounted {
        figures.insert(Measure::AccountedOverhead, overhead(accounted));
    }
    figures
}

/// The percentiles of a latency. Rare ones are left out if there were too few requests for them.
#[must_use]
pub(crate) fn percentiles(latency: &Percentiles) -> Figures {
    let mut figures = Figures::from([
        (Measure::P50, latency.p50_us),
        (Measure::P90, latency.p90_us),
        (Measure::P99, latency.p99_us),
    ]);
    if latency.count >= 1_000 {
        figures.insert(Measure::P99_9, latency.p99_9_us);
    }
    if latency.count >= 10_000 {
        figures.insert(Measure::P99_99, latency.p99_99_us);
    }
    figures
}

/// The measures of a turn that are only lower bounds, because requests had no answer.
pub(crate) fn lower_bounds(summary: &Summary) -> Vec<Measure> {
    let mut measures = lower_bounds_of(&summary.figures());
    for operation in &summary.operations {
        let of_kind = lower_bounds_of(&summary.figures_of(operation)).into_iter();
        measures.extend(
            of_kind.filter_map(|it| match (operation.kind.as_str(), it) {
                ("get", Measure::P50) => Some(Measure::GetP50),
                ("get", Measure::P99) => Some(Measure::GetP99),
                ("put", Measure::P50) => Some(Measure::PutP50),
                ("put", Measure::P99) => Some(Measure::PutP99),
                _ => None,
            }),
        );
    }
    measures
}

/// Like [`lower_bounds`], for one distribution.
pub(crate) fn lower_bounds_of(figures: &latency::Figures) -> Vec<Measure> {
    let quantiles = [
        (Measure::P50, 0.5),
        (Measure::P90, 0.9),
        (Measure::P99, 0.99),
        (Measure::P99OverP50, 0.99),
        (Measure::P99_9, 0.999),
        (Measure::P99_99, 0.9999),
        (Measure::Slowest, 1.0),
    ];
    let bounds = quantiles
        .into_iter()
        .filter(|it| figures.is_lower_bound(it.1));
    bounds.map(|it| it.0).collect()
}

/// The mean over all kinds of requests and lookups.
fn rpcs_mean(summary: &Summary) -> Option<f64> {
    let counts = summary.hops.iter().flat_map(|way| &way.rpcs);
    let (sum, count) = counts.fold((0, 0), |(sum, count), bar| {
        (sum + bar.hops * bar.count, count + bar.count)
    });
    (count > 0).then(|| sum as f64 / count as f64)
}

const KEY_BYTES: u32 = 32;

#[cfg(test)]
mod tests {
    use reporting::{HopCount, Hops, OperationStats};

    use super::*;

    #[test]
    fn reads_under_churn_are_judged_although_no_value_stays_lost() {
        let mut summary = Summary::default();
        let counts = &mut summary.counts;
        (counts.wrong, counts.old, counts.lost, counts.absent) = (1, 2, 4, 12);
        assert_eq!(of_churn(&summary)[&Measure::WrongReads], 7.0);
    }

    #[test]
    fn server_time_is_spread_over_the_answers() {
        let mut summary = Summary::default();
        summary.counts.completed = 1_000;
        summary.wall_s = 2.0;
        let figures = of_requests(&summary, Duration::from_millis(5), 0.0);
        assert_eq!(figures[&Measure::CpuPerRequest], 5.0);
        assert_eq!(figures[&Measure::Rate], 500.0);
        assert_eq!(figures.get(&Measure::RpcsMean), None);
        // No latency was recorded, and 0 divided by 0 is not a figure.
        assert_eq!(figures.get(&Measure::P99OverP50), None);
    }

    #[test]
    fn reads_and_writes_are_told_apart_when_there_are_both() {
        let operation = |kind: &str, p99_us| OperationStats {
            kind: kind.to_owned(),
            latency: Percentiles {
                p99_us,
                ..Percentiles::default()
            },
        };
        let mut summary = Summary {
            operations: vec![operation("get", 3.0), operation("put", 5.0)],
            ..Summary::default()
        };
        (summary.counts.completed, summary.counts.confirmed) = (400, 200);
        summary.counts.superseded = 3;
        summary.workload.put_ratio = 0.5;
        summary.protocol = "dht".to_owned();
        let figures = of_requests(&summary, Duration::from_millis(3), 100.0);
        assert_eq!(figures[&Measure::GetP99], 3.0);
        assert_eq!(figures[&Measure::PutP99], 5.0);
        assert_eq!(figures[&Measure::SupersededShare], 1.5);
        assert_eq!(figures[&Measure::RefusedShare], 25.0);
        assert_eq!(figures[&Measure::CpuPerRequest], 10.0);
        summary.operations.pop();
        let figures = of_requests(&summary, Duration::from_millis(5), 0.0);
        assert_eq!(figures.get(&Measure::GetP99), None);
    }

    #[test]
    fn percentiles_among_unanswered_requests_are_lower_bounds() {
        let mut summary = Summary::default();
        summary.latency.count = 1_000;
        assert_eq!(lower_bounds(&summary), []);
        let mut puts = OperationStats {
            kind: "put".to_owned(),
            ..OperationStats::default()
        };
        puts.latency.count = 100;
        summary.operations.push(puts);
        let metric = |name| reporting::Metric::new(name, "requests", 5.0);
        summary.metrics = ["unanswered", "unanswered_put"].map(metric).into();
        let names = lower_bounds(&summary).into_iter().map(Measure::name);
        assert!(names.eq(["p99_9", "p99_99", "slowest", "put_p99"]));
    }

    #[test]
    fn hops_of_all_ways_are_one_mean() {
        let way = |hops, count| Hops {
            rpcs: vec![HopCount { hops, count }],
            ..Hops::default()
        };
        let summary = Summary {
            hops: vec![way(1, 3), way(3, 1)],
            ..Summary::default()
        };
        assert_eq!(rpcs_mean(&summary), Some(1.5));
    }

    #[test]
    fn key_and_value_are_no_overhead() {
        let figures = of_fill(10, 64, 1_400.0, Some(1_000.0));
        assert_eq!(figures[&Measure::ResidentOverhead], 44.0);
        assert_eq!(figures[&Measure::AccountedOverhead], 4.0);
    }

    #[test]
    fn names_are_those_of_files() {
        for name in ["p99_over_p50", "p99_9", "p99_99", "mib"] {
            let measure: Measure = serde_json::from_str(&format!("\"{name}\"")).unwrap();
            assert_eq!(measure.name(), name);
        }
    }

    #[test]
    fn rare_percentiles_need_many_requests() {
        let of = |count| {
            percentiles(&Percentiles {
                count,
                ..Percentiles::default()
            })
        };
        assert_eq!([999, 1_000, 10_000].map(|count| of(count).len()), [3, 4, 5]);
    }
}
