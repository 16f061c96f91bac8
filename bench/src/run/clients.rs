//! Decides which program sends each load of a scenario.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, ensure};

use super::benchmarked::can_send;
use crate::report::result::Rounds;
use crate::scenario::{GeneratorKind, Load, LoadKind, Scenario};
use crate::valkey_benchmark::{self, PROGRAM};

/// The program that sends requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, clap::ValueEnum)]
pub enum Client {
    /// The load generator, which checks every value
    #[default]
    Loadgen,
    /// Valkey's own client, for closed loops of only GET, SET or INCR in the Redis protocol
    ValkeyBenchmark,
}

/// The names of the loads that `valkey-benchmark` sends. A load with commands needs it whatever
/// `client` says, and is left out if it is missing. Tells `rounds` the client of each load.
pub(super) fn benchmarked_loads(
    scenario: &Scenario,
    client: Client,
    rounds: &mut Rounds,
) -> Result<BTreeSet<String>> {
    let is_chosen = client == Client::ValkeyBenchmark || scenario.valkey_benchmark;
    let mut names = BTreeSet::new();
    for load in &scenario.load {
        let has_commands = !load.commands.is_empty();
        ensure!(
            !has_commands || can_send(scenario, load),
            "load {} has commands, so it must be a closed loop of `resp`",
            load.name
        );
        if has_commands || is_chosen && can_send(scenario, load) {
            names.insert(load.name.clone());
        }
    }
    ensure!(
        client == Client::Loadgen || !names.is_empty(),
        "{PROGRAM} can send no load of {}: leave out --client",
        scenario.name
    );
    let version = match (!names.is_empty()).then(valkey_benchmark::version) {
        Some(Err(error)) if is_chosen => return Err(error),
        Some(Err(error)) => {
            for name in &names {
                rounds.skip_load(name, format!("{name}: {error}"));
            }
            None
        }
        version => version.transpose()?,
    };
    let client_of = |load: &Load| match (load.kind, load.generator) {
        _ if names.contains(&load.name) => version.as_deref(),
        (LoadKind::Requests, GeneratorKind::Loadgen) => Some("loadgen"),
        _ => None,
    };
    let mut loads: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for load in &scenario.load {
        if let Some(client) = client_of(load) {
            loads.entry(client).or_default().push(&load.name);
        }
    }
    for (client, loads) in loads {
        rounds.describe(&format!("client of {}: {client}", loads.join(", ")));
    }
    Ok(names)
}
