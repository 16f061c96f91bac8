//! `loadgen churn`: a run during which nodes of a ring end and come back.
//!
//! The nodes are those of `chordite dev`, or those of a ring on other hosts. However the run ends,
//! all nodes come back, and every value that was stored has to be there. With `--judge`, the
//! answers during the run count as well.

mod admin;
mod calls;
mod check;
mod course;
mod dev_ring;
mod fleet;
mod forecast;
mod journal;
mod ledger;
pub(crate) mod partitions;
mod remote;
pub(crate) mod script;
mod sessions;
mod stopped;

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};
use std::{io, thread};

use driver::console::say;
use driver::plan::Plan;
use driver::plan::owners::Owners;
use driver::protocol::dialect::SetupError;
use driver::recording::{HistoryPace, Recording};
use driver::run::expiry::expire_keys;
use driver::run::{Outcome, RunError, run_on};
use driver::workload::dataset::Dataset;
use reporting::{Churn, DROPPED_EVENTS, Judged, Kept, Metric, RingSettings, Summary};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use crate::commands::cli::{ChurnArgs, Nodes};
pub use course::{Course, End, Habits};
use dev_ring::DevRing;
use fleet::Fleet;
use journal::Record;
use ledger::Ledger;
pub(crate) use ledger::Promise;
pub(crate) use remote::Remote;
use sessions::{Sessions, Terms};
#[doc(hidden)]
pub use stopped::Stopped;

/// Executes a run while nodes end and come back. Once the measurement has a result, a later failure
/// is told in [`Summary::failure`].
pub fn run(
    arguments: &ChurnArgs,
    command: Vec<String>,
    interrupt: &Arc<AtomicBool>,
) -> Result<Outcome, RunError> {
    run_watched(arguments, command, interrupt, &Stopped::default(), |it| it)
}

/// Like [`run`]. Meanwhile `stopped` has the nodes that would stay down if the process ended.
/// `show` gets the result before the keys get their lifetime.
#[doc(hidden)]
pub fn run_watched<T>(
    arguments: &ChurnArgs,
    command: Vec<String>,
    interrupt: &Arc<AtomicBool>,
    stopped: &Stopped,
    show: impl FnOnce(Outcome) -> T,
) -> Result<T, RunError> {
    let course = arguments.course()?;
    http_client::password::Bearer::from_environment().map_err(|it| SetupError(it.to_string()))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(RunError::Ring)?;
    let timeout = arguments.timeout();
    let found = find_nodes(arguments.nodes(), timeout, &runtime, stopped.clone());
    let (fleet, dev) = found.map_err(RunError::Ring)?;
    let fleet = Arc::new(fleet);
    let length = arguments.load.length();
    let names: Vec<_> = fleet.nodes().into_iter().map(|node| node.p2p).collect();
    course.check(&fleet, length).map_err(SetupError)?;
    let identity = match &dev {
        Some(dev) => dev.identity(),
        None => arguments.identity().unwrap_or(Path::new("")).to_owned(),
    };
    let mut plan = arguments.plan(&names, &identity, command)?;
    let settings = runtime.block_on(fleet.settings());
    let settings = settings.map_err(RunError::Ring)?;
    let members = runtime.block_on(fleet.members());
    let members = members.map_err(RunError::Ring)?;
    let ring = settings.as_ref().map_or("", |ring| &ring.name);
    let owners = Arc::new(Owners::new(ring, &members, names.len()));
    plan.owners = Some(owners.clone());

    let data = Arc::new(Dataset::with_last_writes(&plan.data));
    let open = |judge| runtime.block_on(Ledger::open(fleet.clone(), judge, timeout));
    let ledger = arguments
        .judge()
        .map(open)
        .transpose()
        .map_err(RunError::Ring)?;
    // A run that cannot begin leaves an earlier history as it is.
    let create = |path| record(path, arguments.history_pace());
    let recording = arguments.history().map(create).transpose()?;
    let trial = Trial {
        arguments,
        interrupt,
        sessions: Arc::new(Sessions::new(course, plan.seed, fleet.clone(), owners)),
        fleet,
        settings,
        data,
        ledger,
        recording,
    };
    let shown = trial.measure(plan.clone(), &runtime).map(show);
    if dev.is_none() {
        expire_keys(&plan, &trial.data);
    }
    shown
}

/// A run that is ready to begin.
struct Trial<'a> {
    arguments: &'a ChurnArgs,
    interrupt: &'a Arc<AtomicBool>,
    fleet: Arc<Fleet>,
    settings: Option<RingSettings>,
    sessions: Arc<Sessions>,
    data: Arc<Dataset>,
    ledger: Option<Arc<Ledger>>,
    recording: Option<Arc<Recording>>,
}

/// The findings after the measurement.
#[derive(Default)]
struct Ending {
    kept: Kept,
    judged: Option<Judged>,
    failures: Vec<String>,
}

impl Trial<'_> {
    /// Measures on this thread, while another one drives the nodes.
    fn measure(&self, plan: Plan, runtime: &Runtime) -> Result<Outcome, RunError> {
        let (out, seed, preloaded) = (plan.out.clone(), plan.seed, self.data.inserts.written());
        // The scope also waits for the nodes to come back if the measurement panics.
        let (outcome, mut ending) = thread::scope(|scope| {
            let (begin, begun) = oneshot::channel();
            let (end, ended) = oneshot::channel();
            let driver = scope.spawn(move || runtime.block_on(self.drive(seed, begun, ended)));
            let outcome = run_on(plan, &self.data, self.interrupt, |started| {
                let _ = begin.send(started);
            });
            drop(end);
            if let Ok(outcome) = &outcome {
                // This report stays if the process is ended while it waits for the nodes. The final
                // one meets the same errors, and tells them.
                let ending = Ending {
                    failures: vec![UNFINISHED.to_owned()],
                    ..Ending::default()
                };
                let _ = self.complete(outcome.clone(), ending).write(out.as_deref());
            }
            let ending = driver.join();
            (outcome, ending.unwrap_or_else(|it| resume_unwind(it)))
        });
        let outcome = outcome.inspect_err(|_| self.tell(&ending.failures))?;
        // If the main load has inserted no key, all values that it missed are from before the churn.
        if let Some(judged) = &mut ending.judged
            && self.data.inserts.written() == preloaded
        {
            judged.absent += outcome.summary.counts.lost;
            judged.broken += outcome.summary.counts.lost;
        }
        let mut outcome = self.complete(outcome, ending);
        forecast::add(&mut outcome.summary);
        let written = outcome.write(out.as_deref());
        written.inspect_err(|_| self.tell(outcome.summary.failure.as_slice()))?;
        Ok(outcome)
    }

    /// Lets the nodes come and go, and then brings them back. No failure skips that step.
    async fn drive(
        &self,
        seed: u64,
        begun: oneshot::Receiver<SystemTime>,
        ended: oneshot::Receiver<()>,
    ) -> Ending {
        let (stop, stopped) = oneshot::channel();
        let fleet = self.fleet.clone();
        let nodes = Box::new(move || fleet.history_nodes());
        let work = |it: Arc<Recording>| it.start(nodes, seed, stopped);
        let clients = self.recording.clone().map(work);
        let terms = Terms {
            ledger: self.ledger.clone(),
            partitions: self.arguments.partitions(),
            grace: self.arguments.timeout().unwrap_or(GRACE_MAX).min(GRACE_MAX),
            interrupt: self.interrupt,
        };
        let has_begun = self.sessions.run(begun, ended, terms).await;
        drop(stop);
        let mut ending = Ending::default();
        ending.note("the partition could not end", partitions::heal());
        if let Some((clients, recording)) = clients.zip(self.recording.as_ref()) {
            let ended = clients.await.map_err(io::Error::from);
            ending.note("--history", ended.and_then(|()| recording.flush()));
        }
        if has_begun {
            let checked = self.conclude(&mut ending).await;
            ending.note("the values were not checked", checked);
        } else if let Some(ledger) = &self.ledger {
            ledger.delete().await;
        }
        ending
    }

    /// Brings all nodes back, and checks the values. No value is read while slots stay in doubt.
    async fn conclude(&self, ending: &mut Ending) -> io::Result<()> {
        let (fleet, data) = (&self.fleet, &self.data);
        ending.judged = self.ledger.as_ref().map(|ledger| ledger.judged());
        // A node with slots in doubt does not count as back.
        if let Err(error) = fleet.bring_back(self.arguments.timeout()).await {
            if let Some(judged) = &mut ending.judged {
                let doubt = fleet.doubt().await;
                (judged.slots_in_doubt, judged.awaited) = (doubt.slots, doubt.awaited);
            }
            self.ledger.iter().for_each(|ledger| ledger.tell_left());
            return Err(error);
        }
        ending.kept = check::read_all(fleet.nodes(), data, data.inserts.written()).await?;
        if let Some(ledger) = &self.ledger {
            ending.judged = Some(ledger.close().await);
        }
        if let Some(recording) = &self.recording {
            ending.note("--history", recording.close(&fleet.history_nodes()).await);
        }
        Ok(())
    }

    /// Adds the events so far and the findings to the result of the measurement.
    fn complete(&self, mut outcome: Outcome, ending: Ending) -> Outcome {
        let Record {
            course,
            events,
            dropped,
        } = self.sessions.record();
        let churn = Churn {
            course,
            events,
            ring: self.settings.clone(),
            kept: ending.kept,
            judged: ending.judged,
        };
        let summary = &mut outcome.summary;
        count_nodes(&churn, summary);
        summary.churn = Some(churn);
        let dropped = Metric::new(DROPPED_EVENTS, "events", dropped.into());
        summary.metrics.push(dropped);
        let failures = summary.failure.take().into_iter().chain(ending.failures);
        summary.failure = failures.reduce(|all, next| format!("{all}; {next}"));
        outcome
    }

    /// Tells the events and the failures of a run that gets no report.
    fn tell(&self, failures: &[String]) {
        for event in self.sessions.record().events {
            say(format!(
                "at {:.1} s: {} {}",
                event.at_s, event.what, event.node
            ));
        }
        failures.iter().for_each(say);
    }
}

impl Ending {
    fn note(&mut self, what: &str, result: io::Result<()>) {
        let failure = result.err().map(|error| format!("{what}: {error}"));
        self.failures.extend(failure);
    }
}

/// Creates the file of `--history`.
fn record(path: &Path, pace: HistoryPace) -> Result<Arc<Recording>, SetupError> {
    let refuse = |why: String| SetupError(format!("--history {}: {why}", path.display()));
    if http_client::password::from_environment().is_some() {
        let why =
            "its clients cannot log in, so unset CHORDITE_PASSWORD and use a ring without one";
        return Err(refuse(why.to_owned()));
    }
    Recording::create(path, pace).map_err(|error| refuse(error.to_string()))
}

/// Finds the nodes of a run, after it has started a ring of its own if that is wanted.
fn find_nodes(
    nodes: Nodes,
    timeout: Option<Duration>,
    runtime: &Runtime,
    stopped: Stopped,
) -> io::Result<(Fleet, Option<DevRing>)> {
    Ok(match nodes {
        Nodes::Fleet(page) => (runtime.block_on(Fleet::find(page, stopped))?, None),
        Nodes::Elsewhere(ring) => (runtime.block_on(Fleet::elsewhere(ring, stopped))?, None),
        Nodes::Dev(count, arguments) => {
            let dev = DevRing::start(count, &arguments, timeout)?;
            // This ring ends with the process, so none of its nodes is left down.
            let fleet = Fleet::find(dev.page, Stopped::default());
            (runtime.block_on(fleet)?, Some(dev))
        }
    })
}

/// Notes for each second how many nodes were members at its end. The targets are all nodes.
fn count_nodes(churn: &Churn, summary: &mut Summary) {
    let all = summary.targets.len() as u32;
    for second in &mut summary.intervals {
        let end_s = second.start_s + second.length_s;
        let until_now = || churn.events.iter().filter(|event| event.at_s < end_s);
        let ended = until_now().filter(|event| event.is_end()).count() as u32;
        let ready = until_now().filter(|event| event.what == "ready").count() as u32;
        second.nodes = Some(all + ready - ended);
    }
}

const UNFINISHED: &str =
    "the generator ended before it had brought back all nodes and checked the values";

/// The longest time after the run in which the late events of a script may still happen.
const GRACE_MAX: Duration = Duration::from_secs(60);
