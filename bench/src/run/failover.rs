//! `bench run failover`: what the clients of one host notice while other hosts come and go.
//!
//! In each round the ring goes through all events. Then a server of etcd and one of Valkey Cluster
//! fall silent, if these are installed.

mod connections;
mod event;
mod hosts;
mod rivals;
mod timeline;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use reporting::stats::Spread;
use serde::Deserialize;
use time::UtcDateTime;

use self::event::{Event, cell};
use self::hosts::Hosts;
use self::rivals::Rival;
use super::steps::Steps;
use super::{RunOptions, kept, work_folder};
use crate::binaries::Binaries;
use crate::measure::{Figures, Measure};
use crate::report;
use crate::report::result::{ResultFile, Rounds};
use crate::scenario::Goal;

pub(crate) const NAME: &str = "failover";

/// Returns the result and the folder that holds it.
pub(super) fn run(options: &RunOptions) -> Result<(ResultFile, PathBuf)> {
    ensure!(
        options.raw.is_none() && options.beside.is_none(),
        "{NAME} takes neither --raw nor --beside"
    );
    let count = options.rounds.unwrap_or(ROUNDS);
    ensure!(count > 0, "--rounds must be at least 1");
    let hold = options
        .seconds
        .map_or(Ok(HOLD), Duration::try_from_secs_f64);
    let hold = hold.context("--seconds")?;
    let mut binaries = Binaries::ready()?;
    if let Some(build) = &options.build {
        binaries = binaries.with_build(build)?;
    }
    let (revision, parent) = (binaries.revision(), options.parent(&binaries));
    let started = UtcDateTime::now();
    let work = work_folder(&binaries, &parent, "failover-")?;
    let (rounds, events) = match measure(&binaries, work.path(), count, hold) {
        Ok(measured) => measured,
        Err(error) => return Err(error.context(kept(work))),
    };
    let result = ResultFile::new((NAME, ABOUT, &goals()?), options, started, revision, rounds)?;
    let date = started.date().to_string();
    let folder = result.revision.new_folder(&parent, &date, NAME)?;
    report::write(&result, &folder, &folder)?;
    timeline::add_to_pages(&events, &folder)?;
    Ok((result, folder))
}

pub(crate) fn goals() -> Result<Vec<Goal>> {
    #[derive(Deserialize)]
    struct Goals {
        goal: Vec<Goal>,
    }
    Ok(toml::from_str::<Goals>(include_str!("failover/goals.toml"))?.goal)
}

/// Returns the figures of all rounds, and the events of the first one.
fn measure(
    binaries: &Binaries,
    work: &Path,
    count: u32,
    hold: Duration,
) -> Result<(Rounds, Vec<Event>)> {
    let (mut rounds, mut first) = (Rounds::default(), Vec::new());
    let mut rivals = Vec::new();
    for rival in Rival::ALL {
        match rival.absence() {
            Some(reason) => rounds.skip(rival.name(), reason),
            None => rivals.push(rival),
        }
    }
    let steps = Steps::new(2 + u64::from(count) * (1 + rivals.len() as u64));
    steps.next("start the ring");
    let mut hosts = Hosts::start(binaries, &work.join(hosts::NAME))?;
    rounds.describe(&hosts.about()?);
    steps.next("a host joins the empty ring");
    let frames = Figures::from([(Measure::Frames, hosts.frames_of_join()?)]);
    rounds.add(&cell(hosts::NAME, "empty-join"), &frames);
    for round in 1..=count {
        steps.next(format!("round {round}: {}", hosts::NAME));
        let mut events = hosts.round(round, hold)?;
        for rival in &rivals {
            steps.next(format!("round {round}: {}", rival.name()));
            let folder = work.join(rival.name());
            let (about, seen) = rival.round(&folder, hold).context(rival.name())?;
            fs::remove_dir_all(folder)?;
            rounds.describe(&about);
            events.extend(seen);
        }
        event::record(&events, round, &mut rounds);
        event::record_silence(&events, &mut rounds)?;
        if round == 1 {
            first = events;
        }
    }
    hosts.stop()?;
    add_yardstick(&mut rounds);
    Ok((rounds, first))
}

/// etcd draws its election timeout at random. So each of our rounds is compared with the median of
/// its outages, and not with the one of the same round.
fn add_yardstick(rounds: &mut Rounds) {
    let etcd = Rival::Etcd.name();
    let outages = rounds.of(&cell(etcd, "silence"), Measure::Slowest).to_vec();
    if let Some(outage) = Spread::of(&outages) {
        let figures = Figures::from([(Measure::Slowest, outage.median)]);
        for _ in outages {
            rounds.add(&cell(etcd, "median-outage"), &figures);
        }
    }
}

const ROUNDS: u32 = 3;

/// The time that an event lasts after the servers are ready again, or after a fault has begun.
const HOLD: Duration = Duration::from_millis(1500);

const ABOUT: &str = "Five hosts with the settings of `chordite init` and `reads = leased`, and \
    40 clients of one of them that each send INCR every 50 ms, while the others come and go. For each event, `slowest` \
    is the longest wait for a good answer, and `faults` are errors. In the rows `counts` they are \
    wrong counts. `settle_seconds` is the time until the last wait above 250 ms has ended. \
    `silence-unknown` has the connections that had a write with an unknown outcome, `silence-less-hold` \
    the same less 0.5 s, and `silence-others` all other connections.";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::Verdict;

    #[test]
    fn our_worst_outage_is_judged_by_the_median_of_etcd() {
        let mut rounds = Rounds::default();
        for (ours, theirs) in [(1.0, 2.0), (1.5, 1.0), (1.0, 1.5)] {
            for (subject, load, wait) in [
                (hosts::NAME, "silence-others", ours),
                ("etcd", "silence", theirs),
            ] {
                let figures = Figures::from([(Measure::Slowest, wait)]);
                rounds.add(&cell(subject, load), &figures);
            }
        }
        add_yardstick(&mut rounds);
        let goals = goals().unwrap();
        let is_outage = |it: &&Goal| it.of.load == "silence-others" && it.over.is_some();
        let outcome = rounds.judge(goals.iter().find(is_outage).unwrap());
        assert_eq!(outcome.value.unwrap().high, 1.0);
        assert_eq!(outcome.verdict, Some(Verdict::Met));
    }
}
