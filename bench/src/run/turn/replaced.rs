//! A turn during which a node of a ring is lost with its disk. When the other nodes have all copies
//! again, the node comes back without any data. Clients read through the first node all the time.

use std::path::Path;
use std::time::{Duration, SystemTime};
use std::{fs, panic, thread};

use anyhow::{Context as _, Result, ensure};
use reporting::{IntervalStats, Summary};

use super::{Given, Turns};
use crate::deadline::{self, DeadlineError};
use crate::measure::{Figures, Measure};
use crate::scenario::Load;
use crate::subjects::admin;
use crate::subjects::ring::{Ring, RingNode, metric_of};
use crate::subjects::subject::Running;

impl Turns<'_> {
    pub(super) fn replaced(
        &self,
        running: &mut Running,
        load: &Load,
        given: Given,
        folder: &Path,
    ) -> Result<Figures> {
        let run = self.run(running, load, given)?;
        let ring = running.ring_mut().context("only a ring has copies")?;
        let (course, read) = thread::scope(|scope| {
            let course = scope.spawn(|| replace_last(ring));
            let read = run.carry_out(&self.binaries.loadgen, folder);
            let course = course.join();
            (course.unwrap_or_else(|it| panic::resume_unwind(it)), read)
        });
        let (course, read) = (course?, read?);
        read.faultless()?;
        course.figures(&read.summary)
    }
}

/// The times of the loss and the repair, and the records that were moved.
#[derive(Clone, Copy, PartialEq, Debug)]
struct Course {
    /// When the node was lost, since 1970.
    lost: Duration,
    /// The time from then until the other nodes had all copies again.
    repair: Duration,
    /// Records that were sent to fill the new node.
    moved: f64,
    /// Records that it holds.
    held: f64,
}

impl Course {
    fn figures(&self, summary: &Summary) -> Result<Figures> {
        let from = self.lost.as_secs_f64() - summary.started_unix_ms as f64 / 1e3;
        let until = from + self.repair.as_secs_f64();
        ensure!(
            from > 0.0 && until < summary.wall_s,
            "the repair, from {from:.1} s to {until:.1} s, is not within the {:.1} s of the turn",
            summary.wall_s
        );
        Ok(Figures::from([
            (Measure::RepairSeconds, self.repair.as_secs_f64()),
            (Measure::Slowest, summary.latency.max_us),
            (Measure::MovedRecords, self.moved / self.held),
            (Measure::Rate, rate(&summary.intervals, from, until)),
        ]))
    }
}

/// The mean rate of answers between two times.
fn rate(intervals: &[IntervalStats], from: f64, until: f64) -> f64 {
    let answers = intervals.iter().map(|it| {
        let (start, end) = (it.start_s, it.start_s + it.length_s);
        let common = (end.min(until) - start.max(from)).max(0.0);
        it.completed as f64 * common / it.length_s
    });
    answers.sum::<f64>() / (until - from)
}

fn replace_last(ring: &mut Ring) -> Result<Course> {
    let last = ring.nodes().len() - 1;
    harness::deadline::pass(CALM);
    ring.order(last, "kill")?;
    let lost = SystemTime::UNIX_EPOCH.elapsed()?;
    let others = &ring.nodes()[..last];
    // At first the others do not know that the node is lost.
    wait_until("a loss that is noticed", || !have_all_copies(others))?;
    wait_until("copies of all values", || have_all_copies(others))?;
    let repair = SystemTime::UNIX_EPOCH.elapsed()?.saturating_sub(lost);
    let before = sum(others, "chordite_copied_records_total")?;
    fs::remove_dir_all(ring.data_of(last))?;
    ring.order(last, "start")?;
    wait_until("copies on the new node", || have_all_copies(ring.nodes()))?;
    Ok(Course {
        lost,
        repair,
        moved: sum(ring.nodes(), "chordite_copied_records_total")? - before,
        held: sum(&ring.nodes()[last..], "chordite_store_records")?,
    })
}

fn wait_until(what: &str, mut holds: impl FnMut() -> bool) -> Result<(), DeadlineError> {
    deadline::wait_calmly(what, WITHIN, PAUSE, || holds().then_some(()))
}

/// Whether all nodes answer and no copy lacks values.
fn have_all_copies(nodes: &[RingNode]) -> bool {
    let mut nodes = nodes.iter();
    nodes.all(|node| admin::fetch(node.admin, "/readyz?level=1").is_ok())
}

fn sum(nodes: &[RingNode], name: &str) -> Result<f64> {
    metric_of(nodes, name)?.with_context(|| format!("no metric {name}"))
}

/// The time for which clients read before the loss.
const CALM: Duration = Duration::from_secs(1);

const WITHIN: Duration = Duration::from_secs(60);

/// The nodes look at all their slots for each answer, and must have time for clients.
const PAUSE: Duration = Duration::from_millis(250);
