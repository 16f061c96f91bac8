//! Makes room for the connections of a run within the process's limit of open files.

use rustix::process::{Resource, getrlimit, setrlimit};

use crate::plan::Plan;
use crate::protocol::dialect::SetupError;

/// Raises the soft limit to the hard one.
pub fn raise_limit() -> rustix::io::Result<()> {
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    setrlimit(Resource::Nofile, limit)
}

/// Raises the limit, and refuses a plan that needs more.
pub(crate) fn reserve(plan: &Plan) -> Result<(), SetupError> {
    // If this fails, the old limit decides.
    let _ = raise_limit();
    // The view of a ring watches each node on a link, and asks its admin port.
    let watches = plan
        .owners
        .as_ref()
        .map_or(0, |_| 2 * plan.targets.len() as u64);
    let needed =
        watches + u64::from(plan.connections) + u64::from(plan.threads) * OF_THREAD + OF_PROCESS;
    match getrlimit(Resource::Nofile).current {
        Some(allowed) if allowed < needed => Err(SetupError(format!(
            "{} connections need {needed} open files, but the limit is {allowed}: lower \
             --connections, or raise the limit that `ulimit -Hn` shows",
            plan.connections
        ))),
        _ => Ok(()),
    }
}

/// The event loop and the timer of a thread.
const OF_THREAD: u64 = 8;

/// Standard streams, signals, reports, and questions beside the load.
const OF_PROCESS: u64 = 16;
