//! Computes the summary of a run from the results of its threads.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use hdrhistogram::Histogram;
use latency::UNANSWERED;
use reporting::bottleneck::{Signs, judge};
use reporting::{
    ErrorCount, Generator, Hops, IntervalStats, Metric, OperationStats, Percentiles, SCHEMA,
    Summary, Workload,
};

use super::outages;
use super::recorder::{HopTable, Interval, Way};
use super::worker::Finding;
use crate::plan::credentials::PASSWORD_VARIABLE;
use crate::plan::{Load, Plan};
use crate::protocol::error_kind::ErrorKind;

pub(crate) struct Digest<'a> {
    pub(crate) plan: &'a Plan,
    pub(crate) totals: &'a Interval,
    pub(crate) latency: &'a Histogram<u64>,
    pub(crate) intervals: Vec<IntervalStats>,
    pub(crate) findings: &'a [Finding],
    pub(crate) started: SystemTime,
}

impl Digest<'_> {
    pub(crate) fn summary(self) -> Summary {
        let wall = self
            .findings
            .iter()
            .map(|finding| finding.wall)
            .max()
            .unwrap_or_default();
        let wall_s = wall.as_secs_f64();
        let counts = self.totals.counts;
        let generator = generator(self.findings, counts.completed);
        let is_open = matches!(self.plan.load, Load::Open { .. });
        let lag = Percentiles::of(&self.totals.lag);
        let outages = outages::join(self.findings.iter().flat_map(|it| it.outages.clone()));
        let abandoned = self.findings.iter().find_map(|it| it.abandoned.clone());
        // Requests that waited for a dead target say nothing about the generator.
        let held: u64 = self.findings.iter().map(|it| it.unsent_held).sum();
        let unsent = counts.unsent.saturating_sub(held);
        let is_whole = abandoned.is_none();
        let bottleneck = judge(&Signs {
            busy: generator.busy,
            lag_p99: (is_open && is_whole).then(|| Duration::from_secs_f64(lag.p99_us / 1e6)),
            lag_max: self.plan.lag_max,
            unsent: if is_open && is_whole { unsent } else { 0 },
            intended: counts.intended,
        });
        let epoch = self
            .started
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        let mut summary = Summary {
            schema: SCHEMA,
            version: env!("CARGO_PKG_VERSION").to_owned(),
            command: self.plan.command.clone(),
            started_unix_ms: epoch.as_millis() as u64,
            protocol: self.plan.protocol.name().to_owned(),
            targets: self
                .plan
                .targets
                .iter()
                .map(|target| target.name.clone())
                .collect(),
            workload: workload(self.plan),
            wall_s,
            counts,
            latency: Percentiles::of(self.latency),
            service: Percentiles::of(&self.totals.service),
            send_lag: lag,
            operations: operations(self.totals),
            hops: hops(self.totals),
            errors: errors(self.totals),
            intervals: self.intervals,
            generator,
            bottleneck,
            io_driver: io_driver(self.findings.iter().map(|it| it.io_driver.name())),
            outages,
            ..Summary::default()
        };
        summary.keep_slowest(self.findings.iter().flat_map(|it| it.slowest.clone()));
        summary.failure = abandoned.or_else(|| unanswered(&summary));
        let achieved = self.findings.iter().map(|it| it.achieved as f64).sum();
        summary.metrics = metrics(&summary, self.totals, achieved);
        for (target, requests) in self.findings.iter().flat_map(|it| &it.sent) {
            summary.count_sent(target, *requests);
        }
        summary
    }
}

/// Names each driver once.
pub fn io_driver<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names: BTreeSet<_> = names.filter(|name| !name.is_empty()).collect();
    Vec::from_iter(names).join(", ")
}

/// Explains a run without one good answer by its most frequent error.
fn unanswered(summary: &Summary) -> Option<String> {
    if summary.counts.completed > 0 {
        return None;
    }
    let Some(error) = summary.errors.iter().max_by_key(|error| error.count) else {
        return Some(NOTHING_SENT.to_owned());
    };
    let mut why = format!("no request succeeded: {} {}", error.count, error.kind);
    if let Some(example) = &error.example {
        why += &format!(" ({example})");
        if example.starts_with("NOAUTH") {
            why += &format!("; put the password into {PASSWORD_VARIABLE}");
        }
    }
    Some(why)
}

fn workload(plan: &Plan) -> Workload {
    let (mode, arrivals, rate_per_s) = match plan.load {
        Load::Closed => ("closed", None, None),
        Load::Open {
            rate_per_s,
            arrivals,
        } => ("open", Some(arrivals.name()), Some(rate_per_s)),
    };
    let mix = plan.mix.ycsb.map(|mix| mix.name().to_owned());
    Workload {
        mode: mode.to_owned(),
        arrivals: arrivals.map(str::to_owned),
        rate_per_s,
        connections: plan.connections,
        depth: plan.depth,
        threads: plan.threads,
        keys: plan.data.keys,
        distribution: plan.data.popularity.name().to_owned(),
        zipf_theta: plan.data.popularity.theta(),
        value_bytes: plan.data.sizes.to_string(),
        tls: plan.tls_ca.is_some(),
        direct: plan.is_direct,
        mix: mix.or_else(|| plan.is_incr.then(|| "incr".to_owned())),
        put_ratio: plan.mix.put_ratio,
        lookup_ratio: plan.mix.lookup_ratio,
        confirm: plan.confirm.name().to_owned(),
        preload: plan.preload,
        warmup_s: plan.warmup.as_secs_f64(),
        seed: plan.seed,
        data_seed: plan.data.data_seed,
    }
}

fn generator(findings: &[Finding], completed: u64) -> Generator {
    let sum = |of: fn(&Finding) -> f64| findings.iter().map(of).sum::<f64>();
    let cpu_s = sum(|finding| finding.cpu.total.as_secs_f64());
    let cpu_user_s = sum(|finding| finding.cpu.user_s());
    let spin_s = sum(|finding| finding.spun.as_secs_f64());
    let work_s = |finding: &Finding| (finding.cpu.total.saturating_sub(finding.spun)).as_secs_f64();
    let busy = findings
        .iter()
        .map(|f| work_s(f) / f.wall.as_secs_f64().max(1e-9));
    Generator {
        cpu_s,
        cpu_user_s,
        cpu_sys_s: cpu_s - cpu_user_s,
        spin_s,
        cpu_per_request_us: findings.iter().map(work_s).sum::<f64>() * 1e6
            / completed.max(1) as f64,
        busy: busy.fold(0.0, f64::max),
    }
}

pub fn operations(totals: &Interval) -> Vec<OperationStats> {
    let kinds = totals.kinds();
    kinds
        .map(|(kind, latency)| OperationStats {
            kind: kind.to_owned(),
            latency: latency.figures().percentiles,
        })
        .collect()
}

pub fn hops(totals: &Interval) -> Vec<Hops> {
    let named = Way::NAMES.iter().zip(&totals.hops);
    named
        .filter_map(|(way, table)| hops_of(way, table))
        .collect()
}

fn hops_of(way: &str, table: &HopTable) -> Option<Hops> {
    let hops = Hops::of(way, &*table.rpcs, table.cached, table.dead_met)?;
    Some(hops.timed(|rpcs| table.latency.get(&rpcs)))
}

pub fn errors(totals: &Interval) -> Vec<ErrorCount> {
    let kinds = ErrorKind::NAMES
        .iter()
        .zip(totals.errors)
        .zip(&totals.examples);
    let occurred = kinds.filter(|((_, count), _)| *count > 0);
    occurred
        .map(|((kind, count), example)| ErrorCount {
            kind: (*kind).to_owned(),
            count,
            example: example.clone(),
        })
        .collect()
}

/// `achieved` is the number of answers that have arrived within the measured part.
pub fn metrics(summary: &Summary, totals: &Interval, achieved: f64) -> Vec<Metric> {
    let latency = &summary.latency;
    let mut metrics = vec![
        Metric::new("throughput", "1/s", achieved / summary.wall_s),
        Metric::new("latency_p50", "us", latency.p50_us),
        Metric::new("latency_p90", "us", latency.p90_us),
        Metric::new("latency_p99", "us", latency.p99_us),
        Metric::new("latency_p99_9", "us", latency.p99_9_us),
        Metric::new("latency_p99_99", "us", latency.p99_99_us),
        Metric::new("latency_max", "us", latency.max_us),
        Metric::new("service_p50", "us", summary.service.p50_us),
        Metric::new("service_p99", "us", summary.service.p99_us),
        Metric::new("wrong", "values", summary.counts.wrong as f64),
        Metric::new("lost", "values", summary.counts.lost as f64),
        Metric::new("errors", "requests", summary.errors_total() as f64),
        Metric::new("unsent", "requests", summary.counts.unsent as f64),
        Metric::new(
            "generator_cpu",
            "us/request",
            summary.generator.cpu_per_request_us,
        ),
    ];
    metrics.extend(
        summary
            .workload
            .rate_per_s
            .map(|it| Metric::new("offered_rate", "1/s", it)),
    );
    let unanswered = |name: &str, count: u64| Metric::new(name, "requests", count as f64);
    metrics.push(unanswered(UNANSWERED, totals.latency_all().unanswered()));
    for (kind, latency) in totals.kinds() {
        metrics.push(unanswered(
            &format!("{UNANSWERED}_{kind}"),
            latency.unanswered(),
        ));
    }
    for hops in &summary.hops {
        metrics.push(Metric::new(
            &format!("hops_{}_mean", hops.way),
            "rpcs",
            hops.rpcs_mean,
        ));
    }
    metrics
}

pub const NOTHING_SENT: &str = "no request was sent in the measured part";

#[cfg(test)]
mod tests {
    use reporting::HopCount;

    use super::*;

    #[test]
    fn forwards_are_rpcs_without_the_owner() {
        let mut table = HopTable::default();
        table.rpcs[0] = 1;
        table.rpcs[1] = 2;
        table.rpcs[3] = 1;
        let hops = hops_of("requests", &table).unwrap();
        let entry = |hops, count| HopCount { hops, count };
        assert_eq!(hops.rpcs, [entry(0, 1), entry(1, 2), entry(3, 1)]);
        assert_eq!(hops.forwards, [entry(0, 3), entry(2, 1)]);
        assert!((hops.rpcs_mean - 1.25).abs() < 1e-9 && (hops.forwards_mean - 0.5).abs() < 1e-9);
        assert!(hops_of("cached", &HopTable::default()).is_none());
    }

    #[test]
    fn the_busiest_thread_counts_and_spinning_does_not() {
        let finding = |cpu_ms, spun_ms| Finding {
            cpu: crate::run::cpu::CpuTime::of(Duration::from_millis(cpu_ms)),
            spun: Duration::from_millis(spun_ms),
            wall: Duration::from_secs(1),
            ..Finding::default()
        };
        let generator = generator(&[finding(900, 500), finding(600, 0)], 1_000);
        assert!((generator.busy - 0.6).abs() < 1e-9);
        assert!((generator.cpu_per_request_us - 1_000.0).abs() < 1e-6);
    }
}
