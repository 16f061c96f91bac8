//! `loadgen churn`: a run during which nodes of a local ring end and come back.
//!
//! The nodes are those of `chordite dev`, or those of a ring on other hosts. When the run is over,
//! all nodes come back, and every value that was stored has to be there. With `--judge`, the
//! answers during the run count as well.

mod calls;
mod check;
mod fleet;
mod forecast;
mod ledger;
pub(crate) mod partitions;
mod recording;
mod redis;
pub(crate) mod script;
mod sessions;

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;
use std::time::Duration;

use tokio::runtime::Runtime;
use tokio::sync::oneshot;

use crate::SetupError;
use crate::commands::cli::{ChurnArgs, Nodes};
use crate::driver::run::{Outcome, RunError, run_on};
use crate::plan::owners::Owners;
use crate::report::{Churn, Judged, Kept, Summary};
use crate::workload::dataset::Dataset;
pub(crate) use fleet::Commands;
use fleet::{DevRing, Fleet};
use ledger::Ledger;
pub(crate) use ledger::Promise;
pub(crate) use recording::HistoryPace;
use recording::Recording;
use sessions::Sessions;
pub use sessions::{Course, End, Habits};

/// Executes a run while nodes end and come back.
pub fn run(
    arguments: &ChurnArgs,
    command: Vec<String>,
    interrupt: &Arc<AtomicBool>,
) -> Result<Outcome, RunError> {
    let course = arguments.course()?;
    http_client::password::Bearer::from_environment().map_err(|it| SetupError(it.to_string()))?;
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(RunError::Ring)?;
    let (timeout, partitions) = (arguments.timeout(), arguments.partitions());
    let found = find_nodes(arguments.nodes(), timeout, &runtime);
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
    let preloaded = data.inserts.written();
    let open = |judge| runtime.block_on(Ledger::open(fleet.clone(), judge, timeout));
    let ledger = arguments
        .judge()
        .map(open)
        .transpose()
        .map_err(RunError::Ring)?;
    // A run that cannot begin leaves an earlier history as it is.
    let create = |path| record(path, arguments.history_pace());
    let recording = arguments.history().map(create).transpose()?;
    let (begin, begun) = oneshot::channel();
    let (end, ended) = oneshot::channel();
    let told = course.to_string();
    let sessions = Sessions::new(course, plan.seed, fleet.clone(), owners);
    let (stored, seed) = (data.clone(), plan.seed);
    let driver = thread::spawn(move || {
        runtime.block_on(async {
            let (stop, stopped) = oneshot::channel();
            let work = |it: Arc<Recording>| tokio::spawn(it.work(fleet.clone(), seed, stopped));
            let clients = recording.clone().map(work);
            let events = sessions.run(begun, ended, ledger.clone(), partitions).await;
            drop(stop);
            partitions::heal()?;
            if let Some((clients, recording)) = clients.zip(recording.as_ref()) {
                clients.await?;
                recording.flush()?;
            }
            let Some(events) = events else {
                return Ok(Churn::default());
            };
            let (kept, judged) = conclude(&fleet, &stored, ledger, timeout).await?;
            if let Some(recording) = recording {
                recording.close(&fleet).await?;
            }
            Ok(Churn {
                course: told,
                events,
                ring: settings,
                kept,
                judged,
            })
        })
    });
    let out = plan.out.clone();
    let outcome = run_on(plan, &data, interrupt, |started| {
        let _ = begin.send(started);
    });
    drop(end);
    let churn = driver
        .join()
        .unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    let mut outcome = outcome?;
    let mut churn = churn.map_err(RunError::Ring)?;
    // If the main load has inserted no key, all values that it missed are from before the churn.
    if let Some(judged) = &mut churn.judged
        && data.inserts.written() == preloaded
    {
        judged.absent += outcome.summary.counts.lost;
        judged.broken += outcome.summary.counts.lost;
    }
    count_nodes(&churn, &mut outcome.summary);
    outcome.summary.churn = Some(churn);
    forecast::add(&mut outcome.summary);
    outcome.write(out.as_deref())?;
    Ok(outcome)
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

/// Brings all nodes back, and checks the values. No value is read while slots stay in doubt.
async fn conclude(
    fleet: &Fleet,
    data: &Arc<Dataset>,
    ledger: Option<Arc<Ledger>>,
    timeout: Option<Duration>,
) -> io::Result<(Kept, Option<Judged>)> {
    // A node with slots in doubt does not count as back.
    if let Err(error) = fleet.bring_back(timeout).await {
        let Some(ledger) = ledger else {
            return Err(error);
        };
        let doubt = fleet.doubt().await;
        if doubt.slots == 0 {
            return Err(error);
        }
        let judged = Judged {
            slots_in_doubt: doubt.slots,
            awaited: doubt.awaited,
            ..ledger.judged()
        };
        return Ok((Kept::default(), Some(judged)));
    }
    let kept = check::read_all(fleet.nodes(), data, data.inserts.written()).await?;
    Ok(match ledger {
        Some(ledger) => (kept, Some(ledger.close().await)),
        None => (kept, None),
    })
}

/// Finds the nodes of a run, after it has started a ring of its own if that is wanted.
fn find_nodes(
    nodes: Nodes,
    timeout: Option<Duration>,
    runtime: &Runtime,
) -> io::Result<(Fleet, Option<DevRing>)> {
    Ok(match nodes {
        Nodes::Fleet(page) => (runtime.block_on(Fleet::find(page))?, None),
        Nodes::Elsewhere(commands) => (runtime.block_on(Fleet::elsewhere(commands))?, None),
        Nodes::Dev(count, arguments) => {
            let dev = DevRing::start(count, &arguments, timeout)?;
            (runtime.block_on(Fleet::find(dev.page))?, Some(dev))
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
