//! `loadgen run`, and each run of a search or a sweep that causes no churn. With `--ring`, it has a view of the ring.

use std::panic::resume_unwind;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread;

use driver::plan::{Plan, Protocol, Target};
use driver::protocol::dialect::SetupError;
use driver::run::expiry::expire_keys;
use driver::run::survey::Census;
use driver::run::{Outcome, RunError, dataset};
use driver::workload::dataset::Dataset;
use reporting::review::Review;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::oneshot;
use tokio::time::timeout;

use super::cli::RunArgs;
use super::fleet::admin::PROBE_MAX;
use super::fleet::{Fleet, Remote, Stopped};
use super::view::View;

/// `show` gets the result before the keys get their lifetime, which takes a while if they are many.
pub(crate) fn run<T>(
    arguments: &mut RunArgs,
    command: Vec<String>,
    interrupt: &Arc<AtomicBool>,
    show: impl FnOnce(Outcome, Review) -> T,
) -> Result<T, RunError> {
    let census = arguments.find_nodes()?;
    let plan = arguments.plan(command)?;
    let data = dataset(&plan);
    let measured = measure(plan.clone(), census.as_ref(), &data, interrupt);
    let shown = measured.map(|(outcome, review)| show(outcome, review));
    expire_keys(&plan, &data);
    shown
}

/// Executes a plan, on the nodes of the `census` if there is one.
pub(crate) fn measure(
    mut plan: Plan,
    census: Option<&Census>,
    data: &Arc<Dataset>,
    interrupt: &Arc<AtomicBool>,
) -> Result<(Outcome, Review), RunError> {
    if census.is_none() && plan.mix.lookup_modes.len() < 2 {
        return Ok((
            driver::run::run(plan, data, interrupt, |_| {})?,
            Review::default(),
        ));
    }
    // The review is read from the histogram log. Without any folder, the report has only the whole run.
    let scratch = scratch_folder(plan.out.as_deref()).unwrap_or(None);
    plan.out = plan.out.or(scratch.as_ref().map(|it| it.path().to_owned()));
    let out = plan.out.clone();
    let outcome = match census {
        Some(census) => follow(plan, census, data, interrupt)?,
        None => driver::run::run(plan, data, interrupt, |_| {})?,
    };
    let review = match out {
        Some(out) => outcome.write(&out)?,
        None => Review::default(),
    };
    Ok((outcome, review))
}

/// Measures on this thread, while another one follows the ring.
fn follow(
    mut plan: Plan,
    census: &Census,
    data: &Arc<Dataset>,
    interrupt: &Arc<AtomicBool>,
) -> Result<Outcome, RunError> {
    let Protocol::Native { identity } = &plan.protocol else {
        unreachable!("only the native protocol takes a census");
    };
    let runtime = runtime()?;
    let fleet = runtime.block_on(find_fleet(census, identity));
    let view = View::new(census, fleet.map(Arc::new), identity.clone(), &plan);
    let targets = census
        .nodes
        .iter()
        .map(|it| Target::parse(it.0.as_str(), true));
    plan.targets = targets.collect::<Result<_, _>>().map_err(SetupError)?;
    plan.connections = plan.connections.max(plan.targets.len() as u32);
    plan.owners = Some(view.owners.clone());
    let mut outcome = thread::scope(|scope| {
        let (begin, begun) = oneshot::channel();
        let (end, ended) = oneshot::channel::<()>();
        let watch = async {
            if let Ok(begin) = begun.await {
                view.start(begin);
                let _ = ended.await;
                view.finish().await;
            }
        };
        let watch = scope.spawn(|| runtime.block_on(watch));
        let outcome = driver::run::run(plan, data, interrupt, |started| {
            let _ = begin.send(started);
        });
        drop(end);
        watch.join().unwrap_or_else(|it| resume_unwind(it));
        outcome
    })?;
    view.complete(&mut outcome.summary, 0);
    Ok(outcome)
}

/// The admin pages of a ring of `chordite init`, if the user has its password. The run does not need them.
async fn find_fleet(census: &Census, identity: &Path) -> Option<Fleet> {
    http_client::password::from_environment()?;
    let (first, _) = census.nodes.first()?;
    let remote = Remote {
        host: first.as_str().rsplit_once(':')?.0.to_owned(),
        port: None,
        admin_port: None,
        in_clear: http_client::password::InClear::ThisMachine,
        identity: identity.to_owned(),
        end_command: String::new(),
        return_command: String::new(),
    };
    let fleet = timeout(PROBE_MAX, Fleet::elsewhere(remote, Stopped::default()));
    // Another ring may have that port.
    fleet
        .await
        .ok()?
        .ok()
        .filter(|it| it.number_of(first).is_some())
}

/// The runtime of a view.
pub(super) fn runtime() -> Result<Runtime, RunError> {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    builder.enable_all().build().map_err(RunError::Runtime)
}

/// A temporary folder for the files of a run, unless the user has named the folder `out`.
pub(super) fn scratch_folder(out: Option<&Path>) -> Result<Option<TempDir>, SetupError> {
    let scratch = out.is_none().then(tempfile::tempdir).transpose();
    scratch.map_err(|error| SetupError(format!("no temporary folder ({error}): give --out")))
}
