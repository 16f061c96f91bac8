//! `loadgen merge`: makes one result of several generators that ran at the same time.
//!
//! The histograms of the same second are added up. The clocks of the generators decide which
//! seconds are the same, so they should agree within a fraction of a second.

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use driver::protocol::error_kind::ErrorKind;
use driver::run::recorder::{Interval, Way};
use driver::run::timeline::Timeline;
use driver::run::{Outcome, RunError, begin_log, digest, make_dir, outages, output};
use reporting::conditions::differences;
use reporting::folder::{Folder, FolderError};
use reporting::review::Review;
use reporting::slowest::{SlowRequest, rounded};
use reporting::verdict::{
    EXCUSED_ABSENCES, FOREIGN_VALUES, STRICT, UNEXPLAINED_REFUSALS, UNEXPLAINED_REPEATS,
    UNPLANNED_ENDS,
};
use reporting::{
    Bottleneck, Churn, Generator, HLOG_FILE, IntervalStats, Outage, Percentiles, RingMode, SCHEMA,
    SUMMARY_FILE, Summary, Workload,
};
use thiserror::Error;

/// Why runs cannot be merged.
#[derive(Debug, Error)]
pub(crate) enum MergeError {
    #[error(transparent)]
    Folder(#[from] FolderError),
    #[error(transparent)]
    Output(#[from] RunError),
    #[error("{} already has a result. The first folder is for the new one", .0.display())]
    Taken(PathBuf),
    #[error("the runs had different loads:\n  {}", .0.join("\n  "))]
    Loads(Vec<String>),
    #[error("{} and {} did not run at the same time for at least 90 % of the shorter run",
        .0.display(), .1.display())]
    Apart(PathBuf, PathBuf),
    #[error("{} is given twice", .0.display())]
    Twice(PathBuf),
    #[error("runs with churn cannot be merged, because each one has killed nodes of its own")]
    Churn,
}

/// A run and its place among the others.
struct Part {
    folder: Folder,
    /// Full seconds between the start of the first run and the start of this one.
    delay_s: u64,
}

/// Writes the result of all `runs` together into the folder `out`.
///
/// # Errors
/// If the runs do not belong together, or if a file cannot be read or written.
pub(crate) fn merge(
    out: &Path,
    runs: &[PathBuf],
    command: Vec<String>,
) -> Result<(Outcome, Review), MergeError> {
    if out.join(SUMMARY_FILE).exists() {
        return Err(MergeError::Taken(out.to_owned()));
    }
    let folders = runs.iter().map(|path| Folder::with_kinds(path));
    let folders: Vec<Folder> = folders.collect::<Result<_, _>>()?;
    check(&folders)?;
    let starts = folders.iter().map(|it| it.summary.started_unix_ms);
    let started_ms = starts.min().unwrap_or_default();
    let ends = folders.iter().map(|folder| end_ms(&folder.summary));
    let wall_ms = ends.fold(0.0, f64::max) - started_ms as f64;
    let wall = Duration::from_secs_f64(wall_ms / 1e3);
    warn_of_short_runs(&folders, wall.as_secs_f64());
    let place = |folder: Folder| Part {
        delay_s: (folder.summary.started_unix_ms - started_ms + 500) / 1_000,
        folder,
    };
    let parts: Vec<Part> = folders.into_iter().map(place).collect();

    make_dir(out)?;
    let log = begin_log(
        out,
        SystemTime::UNIX_EPOCH + Duration::from_millis(started_ms),
    )?;
    let mut timeline = Timeline::new(parts.len() as u32, Some(log));
    add_seconds(&parts, &mut timeline, out)?;
    let finished = timeline.finish(wall);
    let (mut totals, mut seconds) =
        finished.map_err(|error| output(Some(out), HLOG_FILE, error))?;
    for part in &parts {
        part.count(&mut totals, &mut seconds);
    }
    let latency = totals.latency_all().ranked();
    let summaries: Vec<&Summary> = parts.iter().map(|part| &part.folder.summary).collect();
    let mut summary = Summary {
        schema: SCHEMA,
        version: env!("CARGO_PKG_VERSION").to_owned(),
        command,
        started_unix_ms: started_ms,
        protocol: summaries[0].protocol.clone(),
        targets: targets(&summaries),
        workload: workload(&summaries),
        wall_s: wall.as_secs_f64(),
        counts: totals.counts,
        latency: Percentiles::of(&latency),
        service: Percentiles::of(&totals.service),
        send_lag: Percentiles::of(&totals.lag),
        operations: digest::operations(&totals),
        hops: digest::hops(&totals),
        errors: digest::errors(&totals),
        intervals: seconds,
        generator: generator(&summaries),
        bottleneck: bottleneck(&parts),
        io_driver: digest::io_driver(summaries.iter().flat_map(|it| it.io_driver.split(", "))),
        failure: summaries.iter().find_map(|it| it.failure.clone()),
        outages: outages::join(parts.iter().flat_map(Part::outages)),
        ..Summary::default()
    };
    let achieved = summaries
        .iter()
        .map(|it| it.achieved_per_s() * it.wall_s)
        .sum();
    summary.metrics = digest::metrics(&summary, &totals, achieved);
    let sum = |name| {
        summaries
            .iter()
            .filter_map(|it| it.metric(name))
            .sum::<f64>() as u64
    };
    summary.set_metric(STRICT, "flag", sum(STRICT).min(1));
    summary.set_metric(EXCUSED_ABSENCES, "values", sum(EXCUSED_ABSENCES));
    summary.set_metric(FOREIGN_VALUES, "values", sum(FOREIGN_VALUES));
    let mode = summaries.iter().find_map(|it| RingMode::of(it));
    summary
        .metrics
        .extend(mode.into_iter().flat_map(RingMode::metrics));
    for (target, requests) in summaries.iter().flat_map(|it| it.sent()) {
        summary.count_sent(target, requests);
    }
    for name in [UNEXPLAINED_REFUSALS, UNEXPLAINED_REPEATS] {
        if summaries.iter().all(|it| it.metric(name).is_some()) {
            summary.set_metric(name, "requests", sum(name));
        }
    }
    add_view(&parts, &mut summary);
    summary.keep_slowest(parts.iter().flat_map(Part::slowest));
    let outcome = Outcome { summary, latency };
    let review = outcome.write(out)?;
    Ok((outcome, review))
}

/// The runs have seen the same events, so the result gets those of the run that has seen most.
fn add_view(parts: &[Part], summary: &mut Summary) {
    let events = |it: &&Part| {
        it.folder
            .summary
            .churn
            .as_ref()
            .map_or(0, |it| it.events.len())
    };
    let witness = parts.iter().max_by_key(events).expect("there are runs");
    let own = &witness.folder.summary;
    summary.churn = own.churn.clone().map(|churn| Churn {
        events: churn.events,
        course: churn.course,
        ..Churn::default()
    });
    for event in summary.churn.iter_mut().flat_map(|it| &mut it.events) {
        event.at_s += witness.delay_s as f64;
    }
    if let Some(ends) = own.metric(UNPLANNED_ENDS) {
        summary.set_metric(UNPLANNED_ENDS, "events", ends as u64);
    }
    summary.ring_name.clone_from(&own.ring_name);
    summary.nodes_at_start = own.nodes_at_start;
    summary.deviations.clone_from(&own.deviations);
}

/// Refuses runs that do not belong together.
fn check(folders: &[Folder]) -> Result<(), MergeError> {
    let first = &folders[0];
    for other in folders {
        // The result has no place for the last checks of several runs either.
        if other
            .summary
            .churn
            .as_ref()
            .is_some_and(|it| it.is_planned() || it.kept.read > 0)
        {
            return Err(MergeError::Churn);
        }
        let found = differences(&first.summary, &other.summary);
        if !found.is_empty() {
            let name = |difference| format!("{}: {difference}", other.path.display());
            return Err(MergeError::Loads(found.into_iter().map(name).collect()));
        }
    }
    let earlier = |at: usize| folders[..at].iter();
    let pairs = folders.iter().enumerate();
    let pairs = pairs.flat_map(|(at, b)| earlier(at).map(move |a| (a, b)));
    for (a, b) in pairs {
        let [one, other] = [a, b].map(|folder| folder.path.canonicalize().ok());
        if one == other {
            return Err(MergeError::Twice(b.path.clone()));
        }
        let shorter_ms = a.summary.wall_s.min(b.summary.wall_s) * 1e3;
        if shared_ms(&a.summary, &b.summary) < shorter_ms * SHARED_MIN {
            return Err(MergeError::Apart(a.path.clone(), b.path.clone()));
        }
    }
    Ok(())
}

/// The merged workload is the sum of all runs, which overstates it while one of them is missing.
fn warn_of_short_runs(folders: &[Folder], wall_s: f64) {
    for Folder { path, summary, .. } in folders {
        if summary.wall_s < wall_s * SHARED_MIN {
            eprintln!(
                "warning: {} ran for only {:.1} s of {wall_s:.1} s. For the rest, the load was lower than the result states",
                path.display(),
                summary.wall_s
            );
        }
    }
}

/// How long both runs took place. Negative if there was a break between them.
fn shared_ms(a: &Summary, b: &Summary) -> f64 {
    end_ms(a).min(end_ms(b)) - a.started_unix_ms.max(b.started_unix_ms) as f64
}

fn end_ms(summary: &Summary) -> f64 {
    summary.started_unix_ms as f64 + summary.wall_s * 1e3
}

/// Adds the histograms of all runs, second by second, so that only one second is in memory.
fn add_seconds(parts: &[Part], timeline: &mut Timeline, out: &Path) -> Result<(), MergeError> {
    let logs = parts.iter().map(|part| part.folder.entries().peekable());
    let mut logs: Vec<_> = logs.collect();
    let ends = parts.iter().map(Part::end_s);
    for index in 0..ends.max().unwrap_or_default() {
        for (part, log) in parts.iter().zip(&mut logs) {
            let mut interval = Box::new(Interval::new(index));
            while let Some(logged) = log.next_if(|logged| match logged {
                Ok(logged) => logged.start.as_secs() + part.delay_s <= index,
                Err(_) => true,
            }) {
                let logged = logged?;
                interval.add_logged(logged.tag.as_deref(), &logged.latencies);
            }
            let added = timeline.add(interval);
            added.map_err(|error| output(Some(out), HLOG_FILE, error))?;
        }
    }
    Ok(())
}

impl Part {
    fn slowest(&self) -> impl Iterator<Item = SlowRequest> {
        self.folder.summary.slowest.iter().map(|it| SlowRequest {
            due_s: rounded(it.due_s + self.delay_s as f64),
            ..it.clone()
        })
    }

    fn outages(&self) -> impl Iterator<Item = Outage> {
        self.folder.summary.outages.iter().map(|outage| Outage {
            start_s: outage.start_s + self.delay_s as f64,
            ..outage.clone()
        })
    }

    fn end_s(&self) -> u64 {
        self.delay_s + self.folder.summary.intervals.len() as u64
    }

    /// Adds the counts of this run, which are not in its histograms.
    fn count(&self, totals: &mut Interval, seconds: &mut [IntervalStats]) {
        let summary = &self.folder.summary;
        totals.counts.add(&summary.counts);
        for (way, table) in Way::NAMES.iter().zip(&mut totals.hops) {
            for hops in summary.hops.iter().filter(|hops| hops.way == *way) {
                for entry in &hops.rpcs {
                    if let Some(count) = table.rpcs.get_mut(entry.hops as usize) {
                        *count += entry.count;
                    }
                }
                table.cached += hops.cached;
                table.dead_met += hops.dead_met;
            }
        }
        for (at, kind) in ErrorKind::NAMES.iter().enumerate() {
            for error in summary.errors.iter().filter(|error| error.kind == *kind) {
                totals.errors[at] += error.count;
                totals.examples[at].clone_from(&error.example);
            }
        }
        let seconds = seconds.iter_mut().skip(self.delay_s as usize);
        for (sum, second) in seconds.zip(&summary.intervals) {
            add_counts(sum, second);
        }
    }
}

/// Adds the counts of the same second of another run. Its percentiles are in the histograms.
fn add_counts(sum: &mut IntervalStats, second: &IntervalStats) {
    sum.completed += second.completed;
    sum.errors += second.errors;
    for error in &second.error_kinds {
        match sum.error_kinds.iter_mut().find(|it| it.kind == error.kind) {
            Some(known) => known.count += error.count,
            None => sum.error_kinds.push(error.clone()),
        }
    }
    let rpcs = |it: &IntervalStats| it.rpcs_mean * it.routed as f64;
    let rpcs = rpcs(sum) + rpcs(second);
    sum.routed += second.routed;
    sum.rpcs_mean = rpcs / sum.routed.max(1) as f64;
    sum.dead_met += second.dead_met;
    sum.misdirected += second.misdirected;
    sum.unanswered_lookups += second.unanswered_lookups;
    sum.nodes = sum.nodes.or(second.nodes);
    sum.lost += second.lost;
    sum.old += second.old;
    sum.wrong += second.wrong;
}

/// All targets, each one once.
fn targets(summaries: &[&Summary]) -> Vec<String> {
    let mut targets: Vec<String> = Vec::new();
    for target in summaries.iter().flat_map(|summary| &summary.targets) {
        if !targets.contains(target) {
            targets.push(target.clone());
        }
    }
    targets
}

/// The loads are equal, so all of them together are a multiple of the first.
fn workload(summaries: &[&Summary]) -> Workload {
    let one = &summaries[0].workload;
    let count = summaries.len() as u32;
    Workload {
        rate_per_s: one.rate_per_s.map(|rate| rate * f64::from(count)),
        connections: one.connections * count,
        threads: one.threads * count,
        ..one.clone()
    }
}

fn generator(summaries: &[&Summary]) -> Generator {
    let sum = |of: fn(&Summary) -> f64| summaries.iter().map(|it| of(it)).sum::<f64>();
    let cpu_s = sum(|it| it.generator.cpu_s);
    let spin_s = sum(|it| it.generator.spin_s);
    let busy = summaries.iter().map(|it| it.generator.busy);
    Generator {
        cpu_s,
        cpu_user_s: sum(|it| it.generator.cpu_user_s),
        cpu_sys_s: sum(|it| it.generator.cpu_sys_s),
        spin_s,
        cpu_per_request_us: (cpu_s - spin_s) * 1e6 / sum(|it| it.counts.completed as f64).max(1.0),
        busy: busy.fold(0.0, f64::max),
    }
}

/// If one generator has limited its run, the sum is limited as well.
fn bottleneck(parts: &[Part]) -> Bottleneck {
    let reasons = parts.iter().flat_map(|part| {
        let reasons = part.folder.summary.bottleneck.reasons.iter();
        reasons.map(|reason| format!("{}: {reason}", part.folder.path.display()))
    });
    let reasons: Vec<String> = reasons.collect();
    Bottleneck {
        limited: !reasons.is_empty(),
        reasons,
    }
}

/// The share of the shorter of two runs during which the other one has to take place.
const SHARED_MIN: f64 = 0.9;

#[cfg(test)]
mod tests {
    use reporting::ErrorCount;

    use super::*;

    #[test]
    fn seconds_are_added_up_and_their_hops_are_weighted() {
        let second = |routed, rpcs_mean, kind: &str| IntervalStats {
            routed,
            rpcs_mean,
            error_kinds: vec![ErrorCount {
                kind: kind.to_owned(),
                count: 2,
                example: None,
            }],
            ..IntervalStats::default()
        };
        let mut sum = IntervalStats::default();
        for second in [
            second(1, 4.0, "timeout"),
            second(3, 2.0, "timeout"),
            second(0, 0.0, "broken"),
        ] {
            add_counts(&mut sum, &second);
        }
        assert_eq!((sum.routed, sum.rpcs_mean), (4, 2.5));
        let errors = sum.error_kinds.iter().map(|it| (&*it.kind, it.count));
        assert_eq!(errors.collect::<Vec<_>>(), [("timeout", 4), ("broken", 2)]);
    }
}
