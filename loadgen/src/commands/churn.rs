//! `loadgen churn`: a run during which nodes of a ring end and come back.
//!
//! The nodes are those of `chordite dev`, or those of a ring on other hosts. However the run ends,
//! all nodes come back, and every value that was stored is read once more. `--judge` adds counters and locks.

mod calls;
mod course;
mod forecast;
mod groups;
mod ledger;
mod majority;
pub(crate) mod partitions;
pub(crate) mod script;
mod sessions;

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, SystemTime};
use std::{io, thread};

use driver::console::say;
use driver::plan::{Plan, Target};
use driver::protocol::dialect::SetupError;
use driver::recording::{HistoryPace, Recording};
use driver::run::expiry::expire_keys;
use driver::run::{Outcome, RunError, audit, dataset, make_dir};
use driver::workload::dataset::Dataset;
use reporting::consistency::Consistency;
use reporting::review::Review;
use reporting::verdict::FOREIGN_VALUES;
use reporting::{Churn, DROPPED_EVENTS, Judged, Kept, RingSettings};
use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use super::cli::{ChurnArgs, Nodes};
use super::fleet::dev_ring::DevRing;
use super::fleet::{Fleet, Stopped, facts};
use super::view::View;
use super::view::journal::{Fate, ORDER_FAILED};
pub(crate) use course::{Agenda, Course, Habits};
use groups::Groups;
use ledger::Ledger;
pub(crate) use ledger::Promise;
use majority::{Care, Majority};
use sessions::{Sessions, Terms};

/// Executes a run while nodes end and come back. Once the measurement has a result, a later failure
/// is told in [`reporting::Summary::failure`].
///
/// Meanwhile `stopped` has the nodes that would stay down if the process ended.
/// `show` gets the result before the keys get their lifetime.
pub(crate) fn run<T>(
    arguments: &ChurnArgs,
    command: Vec<String>,
    interrupt: &Arc<AtomicBool>,
    stopped: &Stopped,
    show: impl FnOnce(Outcome, Review) -> T,
) -> Result<T, RunError> {
    check(arguments)?;
    let dev = match arguments.nodes() {
        Nodes::Dev(plan) => Some(DevRing::start(plan, arguments.timeout())),
        Nodes::Fleet(_) | Nodes::Elsewhere(_) => None,
    };
    let dev = dev.transpose().map_err(RunError::Ring)?;
    run_at(arguments, dev.as_ref(), command, interrupt, stopped, show)
}

/// Finds the mistakes that show without a running ring.
pub(super) fn check(arguments: &ChurnArgs) -> Result<(), SetupError> {
    http_client::password::Bearer::from_environment().map_err(|it| SetupError(it.to_string()))?;
    let Nodes::Dev(ring) = arguments.nodes() else {
        // The size of the ring is still unknown.
        return arguments.agenda(1).map(drop);
    };
    let nodes = usize::from(ring.nodes);
    let course = arguments.agenda(nodes)?.course;
    course.check(nodes, true, arguments.load.length())?;
    majority(arguments, ring.copies())?;
    // Only the number of the targets matters to the checks of a plan.
    let names = vec!["127.0.0.1:1".to_owned(); nodes];
    arguments.plan(&names, Path::new(""), Vec::new()).map(drop)
}

/// Like [`run`]. The caller has started the ring of `--dev`.
pub(super) fn run_at<T>(
    arguments: &ChurnArgs,
    dev: Option<&DevRing>,
    command: Vec<String>,
    interrupt: &Arc<AtomicBool>,
    stopped: &Stopped,
    show: impl FnOnce(Outcome, Review) -> T,
) -> Result<T, RunError> {
    let (runtime, timeout) = (super::run::runtime()?, arguments.timeout());
    let fleet = runtime.block_on(find_fleet(arguments.nodes(), dev, stopped.clone()));
    let fleet = Arc::new(fleet.map_err(RunError::Ring)?);
    let names: Vec<_> = fleet.nodes().into_iter().map(|node| node.p2p).collect();
    let agenda = arguments.agenda(fleet.sound_nodes().len())?;
    agenda
        .course
        .check(names.len(), fleet.is_dev(), arguments.load.length())
        .map_err(SetupError)?;
    let identity = match dev {
        Some(dev) => dev.identity(),
        None => arguments.identity().unwrap_or(Path::new("")).to_owned(),
    };
    let mut plan = arguments.plan(&names, &identity, command)?;
    let settings = runtime.block_on(facts::settings(&fleet));
    let settings = settings.map_err(RunError::Ring)?;
    let census = runtime.block_on(facts::census(&fleet));
    let (census, copies) = census.map_err(RunError::Ring)?;
    let majority = majority(arguments, copies)?;
    let view = View::new(&census, Some(fleet.clone()), identity, &plan);
    plan.owners = Some(view.owners.clone());

    // The split into rest and churn is read from the histogram log, so every run needs a folder.
    let scratch = super::run::scratch_folder(plan.out.as_deref())?;
    plan.out = plan.out.or(scratch.as_ref().map(|it| it.path().to_owned()));
    match dev {
        Some(dev) if !plan.quiet => dev.caution().into_iter().for_each(say),
        None if agenda.has_events() => announce(&fleet, &agenda, majority),
        Some(_) | None => {}
    }

    let data = dataset(&plan);
    let key_prefix = plan.key_prefix.as_ref().map_or("", |it| it.as_str());
    let open = |judge| runtime.block_on(Ledger::open(fleet.clone(), judge, key_prefix, timeout));
    let ledger = arguments
        .judge()
        .map(open)
        .transpose()
        .map_err(RunError::Ring)?;
    // The history may lie in this folder. A run that cannot begin leaves an earlier one as it is.
    plan.out.as_deref().map(make_dir).transpose()?;
    let create = |path| record(path, arguments.history_pace());
    let recording = arguments.history().map(create).transpose()?;
    let trial = Trial {
        plan: &plan,
        arguments,
        interrupt,
        sessions: Arc::new(Sessions::new(
            agenda,
            plan.seed,
            fleet.clone(),
            view,
            majority,
        )),
        fleet,
        settings,
        data,
        ledger,
        recording,
    };
    let shown = trial
        .measure(&runtime)
        .map(|(outcome, review)| show(outcome, review));
    if dev.is_none() {
        expire_keys(&plan, &trial.data);
    }
    shown
}

fn majority(arguments: &ChurnArgs, copies: usize) -> Result<Majority, SetupError> {
    let care = match arguments.nodes() {
        _ if arguments.keeps_majority() => Care::Keep,
        Nodes::Dev(..) => Care::None,
        Nodes::Fleet(_) | Nodes::Elsewhere(_) => Care::AsPlanned,
    };
    let majority = Majority::new(copies, care);
    if care == Care::Keep && majority.away_max == 0 {
        return Err(format!("--keep-majority would skip every event: it needs 3 copies of each key, and the ring has {copies}").into());
    }
    Ok(majority)
}

/// Says what will happen to a ring that others may be using.
fn announce(fleet: &Fleet, agenda: &Agenda, majority: Majority) {
    let (nodes, course) = (fleet.nodes(), &agenda.course);
    let names = Vec::from_iter(
        nodes
            .iter()
            .enumerate()
            .map(|(number, it)| format!("{number} = {}", it.p2p)),
    );
    say(format!(
        "this run will end nodes of a running ring: {}",
        names.join(", ")
    ));
    let each = if matches!(course, Course::Habits(_)) {
        " for each node, at random"
    } else {
        ""
    };
    say(format!(
        "the plan{each}: {}",
        agenda.describe(&[]).trim_end_matches("; ")
    ));
    if let Some(remote) = &fleet.remote {
        say(format!(
            "`{}` ends a node, and `{}` brings it back",
            remote.end_command, remote.return_command
        ));
    }
    for node in nodes.iter().filter(|it| it.was_down) {
        say(format!(
            "warning: {} is down. An event is skipped if it would take a majority away only for that reason",
            node.p2p
        ));
    }
    majority.warning(course).into_iter().for_each(say);
}

/// A run that is ready to begin.
struct Trial<'a> {
    plan: &'a Plan,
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
    consistency: Option<Consistency>,
    /// Whether the ring is a cache that lacks values, although it has evicted none.
    denies_eviction: bool,
    failures: Vec<String>,
}

impl Trial<'_> {
    /// Measures on this thread, while another one drives the nodes.
    fn measure(&self, runtime: &Runtime) -> Result<(Outcome, Review), RunError> {
        let out = self
            .plan
            .out
            .as_deref()
            .expect("a run with churn has a folder");
        let (seed, preloaded) = (self.plan.seed, self.data.inserts.written());
        // The scope also waits for the nodes to come back if the measurement panics.
        let (outcome, mut ending) = thread::scope(|scope| {
            let (begin, begun) = oneshot::channel();
            let (end, ended) = oneshot::channel();
            let driver = scope.spawn(move || runtime.block_on(self.drive(seed, begun, ended)));
            let outcome =
                driver::run::run(self.plan.clone(), &self.data, self.interrupt, |started| {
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
                let _ = self.complete(outcome.clone(), ending).write(out);
            }
            let ending = driver.join();
            (outcome, ending.unwrap_or_else(|it| resume_unwind(it)))
        });
        let mut outcome = outcome.inspect_err(|_| self.tell(&ending.failures))?;
        // Losses that the last check has found are counted there.
        let absences = self
            .data
            .excused_absences()
            .saturating_sub(ending.kept.lost);
        outcome
            .summary
            .count_absences(absences, ending.denies_eviction);
        // If the main load has inserted no key, all values that it missed are from before the churn.
        if let Some(judged) = &mut ending.judged
            && self.data.inserts.written() == preloaded
        {
            judged.absent += outcome.summary.counts.lost;
            judged.broken += outcome.summary.counts.lost;
        }
        let mut outcome = self.complete(outcome, ending);
        // The simulator would begin with all nodes up.
        if self.fleet.nodes().iter().all(|it| !it.was_down) {
            forecast::add(&mut outcome.summary);
        }
        let written = outcome.write(out);
        let review = written.inspect_err(|_| self.tell(outcome.summary.failure.as_slice()))?;
        Ok((outcome, review))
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
        let checks_consistency = self.arguments.checks_consistency();
        let groups = checks_consistency.then(|| Groups::new(self.fleet.clone(), self.plan));
        let terms = Terms {
            ledger: self.ledger.clone(),
            groups: groups.clone(),
            partitions: self.arguments.partitions(),
            grace: self.arguments.timeout().unwrap_or(GRACE_MAX).min(GRACE_MAX),
            interrupt: self.interrupt,
        };
        let has_begun = self.sessions.run(begun, ended, terms).await;
        drop(stop);
        let mut ending = Ending::default();
        ending.note("the partition could not end", partitions::heal());
        if let Some(groups) = groups {
            ending.consistency = Some(groups.finish().await);
        }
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
        if !self.plan.quiet {
            say("waiting until all nodes are back, and have their copies");
        }
        // A node with slots in doubt does not count as back.
        if let Err(error) = fleet.bring_back(self.arguments.timeout()).await {
            if let Some(judged) = &mut ending.judged {
                let doubt = facts::doubt(fleet).await;
                (judged.slots_in_doubt, judged.awaited) = (doubt.slots, doubt.awaited);
            }
            self.ledger.iter().for_each(|ledger| ledger.tell_left());
            return Err(error);
        }
        let nodes = fleet
            .sound_nodes()
            .into_iter()
            .map(|it| Target::parse(&it.p2p, true));
        let nodes = nodes
            .collect::<Result<Vec<_>, _>>()
            .map_err(io::Error::other)?;
        let excused = data.excused_absences();
        // This blocks the thread, which has no other task left.
        ending.kept = audit::read_all(self.plan, &nodes, data).map_err(io::Error::other)?;
        ending.denies_eviction =
            data.excused_absences() > 0 && facts::denies_eviction(fleet).await.unwrap_or(false);
        if ending.denies_eviction {
            ending.kept.lost += data.excused_absences() - excused;
        }
        if let Some(ledger) = &self.ledger {
            ending.judged = Some(ledger.close().await);
        }
        if let Some(recording) = &self.recording {
            ending.note("--history", recording.close(&fleet.history_nodes()).await);
        }
        Ok(())
    }

    /// Adds the events so far and the findings to the result of the measurement.
    fn complete(&self, mut outcome: Outcome, mut ending: Ending) -> Outcome {
        let (summary, agenda) = (&mut outcome.summary, &self.sessions.agenda);
        let fates = self.sessions.view.complete(summary, agenda.planned());
        if fates.contains(&ORDER_FAILED) && !fates.contains(&Fate::Happened) {
            ending.failures.insert(
                0,
                "there was no churn, because every order to end a node failed".to_owned(),
            );
        }
        summary.churn = Some(Churn {
            course: agenda.describe(&fates),
            events: summary.churn.take().unwrap_or_default().events,
            ring: self.settings.clone(),
            kept: ending.kept,
            judged: ending.judged,
            consistency: ending.consistency,
        });
        let dropped = fates.iter().filter(|it| matches!(it, Fate::Dropped(_)));
        summary.set_metric(DROPPED_EVENTS, "events", dropped.count() as u64);
        summary.set_metric(FOREIGN_VALUES, "values", self.data.foreign_values());
        let failures = summary.failure.take().into_iter().chain(ending.failures);
        summary.failure = failures.reduce(|all, next| format!("{all}; {next}"));
        outcome
    }

    /// Tells the events and the failures of a run that gets no report.
    fn tell(&self, failures: &[String]) {
        for event in self.sessions.view.record(0).events {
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

async fn find_fleet(nodes: Nodes, dev: Option<&DevRing>, stopped: Stopped) -> io::Result<Fleet> {
    match nodes {
        Nodes::Fleet(page) => Fleet::find(page, stopped).await,
        Nodes::Elsewhere(ring) => Fleet::elsewhere(ring, stopped).await,
        // This ring ends with the process, so none of its nodes is left down.
        Nodes::Dev(..) => Fleet::find(dev.expect("it is started").page, Stopped::default()).await,
    }
}

const UNFINISHED: &str =
    "the generator ended before it had brought back all nodes and checked the values";

/// The longest time after the run in which the late events of a script may still happen.
const GRACE_MAX: Duration = Duration::from_secs(60);
