//! One event, such as the stop of a host, and what the clients have noticed of it.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use harness::counting::{Clients, Outcome, Tally};
use http_client::metrics;

use super::connections::{Connections, Waits};
use crate::measure::{Figures, Measure};
use crate::report::result::Rounds;
use crate::scenario::Cell;
use crate::subjects::admin;

#[derive(Debug)]
pub(super) struct Event {
    pub(super) subject: &'static str,
    pub(super) name: &'static str,
    pub(super) began: Instant,
    pub(super) tally: Tally,
    pub(super) writers: Waits,
    pub(super) readers: Waits,
    /// The writes to the log of the clients' host that took longer than [`SLOW_COMMIT_SECONDS`].
    pub(super) slow_commits: u64,
}

impl Event {
    /// The time until the last long wait has ended. It is above the longest wait if keys stall one
    /// after the other.
    fn settled(&self) -> Duration {
        let long = self
            .tally
            .waits
            .iter()
            .filter(|(_, wait)| *wait > LONG_WAIT);
        let ends = long.map(|(sent, wait)| *sent + *wait - self.began);
        ends.max().unwrap_or_default()
    }
}

/// The clients of one subject in one round, and the events so far.
#[derive(Debug)]
pub(super) struct Witness {
    subject: &'static str,
    clients: Clients,
    writers: Connections,
    /// Further connections, which the caller drives.
    pub(super) readers: Connections,
    hold: Duration,
    /// The admin address of the clients' host, if that is a node.
    pub(super) admin: Option<SocketAddr>,
    pub(super) events: Vec<Event>,
}

impl Witness {
    /// Starts the clients, and lets them write all their keys. `keys` has to be a new name.
    pub(super) fn start<F>(
        subject: &'static str,
        keys: &str,
        hold: Duration,
        client: impl Fn() -> F,
    ) -> Result<Self>
    where
        F: FnMut(&str) -> Outcome + Send + 'static,
    {
        let mut writers = Connections::default();
        let clients = Clients::start(keys, (0..CLIENTS).map(|_| writers.watch(client())));
        let witness = Self {
            subject,
            clients,
            writers,
            readers: Connections::default(),
            hold,
            admin: None,
            events: Vec::new(),
        };
        witness.wait_served("the first writes")?;
        witness.writers.take();
        let wrong = witness.clients.take().wrong;
        ensure!(wrong.is_empty(), "wrong counts before any event: {wrong:?}");
        Ok(witness)
    }

    /// The event lasts from the start of `action` until `hold` after its end, and then until all
    /// keys are served. So no wait reaches into the next event.
    pub(super) fn see(
        &mut self,
        name: &'static str,
        action: impl FnOnce() -> Result<()>,
    ) -> Result<()> {
        let (slow_before, began) = (self.slow_commits()?, Instant::now());
        action().context(name)?;
        std::thread::sleep(self.hold);
        self.wait_served(name)?;
        self.events.push(Event {
            subject: self.subject,
            name,
            began,
            tally: self.clients.take(),
            writers: self.writers.take(),
            readers: self.readers.take(),
            slow_commits: self.slow_commits()?.saturating_sub(slow_before),
        });
        Ok(())
    }

    /// All hosts share one disk, so a stall of it holds up all clients, whatever the event is.
    fn slow_commits(&self) -> Result<u64> {
        let Some(address) = self.admin else {
            return Ok(0);
        };
        let text = admin::fetch(address, "/metrics")?;
        let up_to = |seconds| {
            metrics::sum(&text, &format!("{COMMITS}{{le=\"{seconds}\"}}")).context(COMMITS)
        };
        Ok((up_to("+Inf")? - up_to(SLOW_COMMIT_SECONDS)?) as u64)
    }

    fn wait_served(&self, after: &str) -> Result<()> {
        ensure!(
            self.clients.wait_all_keys(SERVED_WITHIN),
            "keys are not served {SERVED_WITHIN:?} after {after}; the last error: {:?}",
            self.clients.take().errors.last()
        );
        Ok(())
    }
}

/// Adds the figures of the events of one round. Notes quote the first error and wrong count.
pub(super) fn record(events: &[Event], round: u32, rounds: &mut Rounds) {
    let mut wrong = BTreeMap::new();
    for event in events {
        let (cell, tally) = (cell(event.subject, event.name), &event.tally);
        let figures = Figures::from([
            (Measure::Slowest, tally.longest_wait().as_secs_f64() * 1e6),
            (Measure::Faults, tally.errors.len() as f64),
            (Measure::SettleSeconds, event.settled().as_secs_f64()),
        ]);
        rounds.add(&cell, &figures);
        *wrong.entry(event.subject).or_insert(0) += tally.wrong.len();
        if event.slow_commits > 0 {
            let count = event.slow_commits;
            rounds.note(
                &cell,
                round,
                format!("writes to the disk above {SLOW_COMMIT_SECONDS} s: {count}"),
            );
        }
        // The clients of the others give up requests on purpose.
        let errors = tally
            .errors
            .first()
            .filter(|_| event.subject == super::hosts::NAME);
        for text in errors.into_iter().chain(tally.wrong.first()) {
            rounds.note(&cell, round, text.clone());
        }
    }
    // etcd's puts tell no count.
    wrong.remove(super::rivals::Rival::Etcd.name());
    for (subject, count) in wrong {
        let figures = Figures::from([(Measure::Faults, count as f64)]);
        rounds.add(&cell(subject, "counts"), &figures);
    }
}

/// Adds the waits in the silence of our host, for each kind of connection.
pub(super) fn record_silence(events: &[Event], rounds: &mut Rounds) -> Result<()> {
    let is_ours = |it: &&Event| (it.subject, it.name) == (super::hosts::NAME, "silence");
    let event = events.iter().find(is_ours).context("no host fell silent")?;
    let Waits { unknown, others } = event.writers;
    ensure!(
        others > LONG_WAIT,
        "no writer without an unknown outcome has waited for the silent host"
    );
    // These writers meet the silence only once the host is suspect. A reader waits for all of it.
    for (load, wait) in [
        ("silence-others", others.max(event.readers.others)),
        ("silence-unknown", unknown),
        ("silence-less-hold", unknown.saturating_sub(UNKNOWN_HOLD)),
    ] {
        let figures = Figures::from([(Measure::Slowest, wait.as_secs_f64() * 1e6)]);
        rounds.add(&cell(event.subject, load), &figures);
    }
    Ok(())
}

pub(super) fn cell(subject: &str, event: &str) -> Cell {
    Cell {
        subject: subject.to_owned(),
        load: event.to_owned(),
    }
}

const COMMITS: &str = "chordite_wal_commit_duration_seconds_bucket";
const SLOW_COMMIT_SECONDS: &str = "0.1";
const CLIENTS: usize = 40;
const LONG_WAIT: Duration = Duration::from_millis(250);
/// A connection may wait so much longer after a write with an unknown outcome.
const UNKNOWN_HOLD: Duration = Duration::from_millis(500);
const SERVED_WITHIN: Duration = Duration::from_secs(60);
