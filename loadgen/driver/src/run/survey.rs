//! Finds the hosts of a run with `--ring` or `--direct`, and the first slot map of the latter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use proto::peer::{NodeName, Peer};

use super::RunError;
use crate::plan::homes::{Homes, Served};
use crate::plan::{Plan, Protocol, Target};
use crate::protocol::dialect::Setup;
use crate::protocol::homes::{Call, ask};
use crate::protocol::native::NativeSetup;
use crate::workload::dataset::{Data, Dataset};

/// A ring, as its lookups show it.
#[derive(Clone, Debug)]
pub struct Census {
    pub ring: String,
    /// The nodes that serve slots, in the order of their names. Each has at least so many members.
    pub nodes: Vec<(NodeName, u16)>,
}

/// Asks the first target that answers for its ring. The plan has to be one for the native protocol.
pub fn census(plan: &Plan) -> Result<Census, RunError> {
    let Protocol::Native { identity } = &plan.protocol else {
        unreachable!("only the native protocol has lookups");
    };
    let unused = Data {
        keys: 1,
        ..plan.data.clone()
    };
    let setup = NativeSetup::new(identity, plan, &Arc::new(Dataset::new(&unused)))?;
    let mut errors = Vec::new();
    for target in &plan.targets {
        // Any node of the ring will do, so the user need not know the name that it advertises.
        let entry = Target {
            node: None,
            ..target.clone()
        };
        match Call::dial(&entry).and_then(|call| setup.walk(&entry, call)) {
            Ok((params, members)) => {
                return Ok(Census::of(&params.ring, members.iter().map(|it| &it.0)));
            }
            Err(fault) => errors.push(format!("{}: {fault}", target.name)),
        }
    }
    Err(RunError::Unreachable(errors.join("; ")))
}

impl Census {
    fn of<'a>(ring: &str, members: impl Iterator<Item = &'a Peer>) -> Self {
        let mut nodes = BTreeMap::new();
        for member in members {
            let name = member.name();
            let (_, count) = nodes
                .entry(name.as_str())
                .or_insert_with(|| (name.clone(), 0));
            *count = (member.vnode() + 1).max(*count);
        }
        Self {
            ring: ring.to_owned(),
            nodes: nodes.into_values().collect(),
        }
    }

    #[must_use]
    pub fn names(&self) -> Vec<String> {
        self.nodes.iter().map(|it| it.0.to_string()).collect()
    }
}

/// Asks the targets of `plan` for all hosts of their rings, and makes these the targets.
pub(crate) fn spread(
    plan: &Plan,
    setup: &dyn Setup,
    interrupt: &AtomicBool,
) -> Result<Plan, RunError> {
    let began = Instant::now();
    let (targets, homes) = loop {
        let found = survey(&plan.targets, setup).map_err(RunError::Unreachable)?;
        if let Some(found) = found {
            break found;
        }
        if interrupt.load(Ordering::Relaxed) {
            return Err(RunError::Interrupted);
        }
        if began.elapsed() > AGREED_WITHIN {
            let why = "the hosts do not agree on which of them serves which slots";
            return Err(RunError::Unreachable(why.to_owned()));
        }
        // A ring that has just started or changed needs a moment.
        thread::sleep(ANOTHER_AFTER);
    };
    let least = u64::from(plan.threads) * targets.len() as u64;
    if u64::from(plan.connections) < least {
        let why = format!(
            "--direct needs at least {least} connections here: one from each thread to each host"
        );
        return Err(RunError::Setup(why.into()));
    }
    let offered = Vec::from_iter(targets.iter().filter_map(|it| setup.shards(it).ok()?));
    let mut plan = Plan {
        targets,
        homes: Some(homes.into()),
        ..plan.clone()
    };
    plan.shards = common_shards(&offered, plan.connections_each());
    Ok(plan)
}

/// The least number of parts of the keys such that each part lies on one shard at every host. It is 1 if there
/// are too few connections for that.
fn common_shards(offered: &[u8], connections: usize) -> u8 {
    let mut counts = (1..u8::MAX).take(connections);
    counts
        .find(|count| offered.iter().all(|it| count.is_multiple_of(*it)))
        .unwrap_or(1)
}

/// All hosts of the rings of these targets, and their slots. `None` if the hosts do not agree about
/// them.
fn survey(known: &[Target], setup: &dyn Setup) -> Result<Option<(Vec<Target>, Homes)>, String> {
    let mut hosts = BTreeMap::<String, Served>::new();
    // Each host is asked once, because it walks the whole ring for its answer.
    let mut answers = BTreeMap::new();
    for target in known {
        let told = ask(setup, target)?;
        hosts.extend(told.iter().cloned());
        answers.insert(&target.name, told);
    }
    let is_native = known.iter().any(|target| target.node.is_some());
    let targets = hosts.keys().map(|name| Target::parse(name, is_native));
    let targets: Vec<_> = targets.collect::<Result<_, _>>()?;
    for target in &targets {
        let answer = answers.remove(&target.name);
        let told = answer.map_or_else(|| ask(setup, target), Ok)?;
        if told
            .iter()
            .any(|(name, slots)| hosts.get(name) != Some(slots))
        {
            return Ok(None);
        }
    }
    let served: Vec<_> = hosts.into_values().collect();
    Ok(Homes::new(&served, is_native).map(|homes| (targets, homes)))
}

/// How long the hosts may take to agree, and when to ask them again.
const AGREED_WITHIN: Duration = Duration::from_secs(10);
const ANOTHER_AFTER: Duration = Duration::from_millis(300);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shards_are_chosen_only_with_a_connection_for_each() {
        assert_eq!([3, 4, 9].map(|it| common_shards(&[2, 4], it)), [1, 4, 4]);
        assert_eq!([11, 12].map(|it| common_shards(&[3, 4], it)), [1, 12]);
        assert_eq!(common_shards(&[], 8), 1);
    }
}
