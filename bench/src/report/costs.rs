//! The costs of rings beside processor time: mails, wakes, frames, packets, syncs, writes and memory.
//!
//! A result keeps them in `costs.json`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::Result;
use reporting::stats::Spread;
use serde::{Deserialize, Serialize};

use super::result::{ResultFile, read_optional};
use super::table::{Table, figure};
use crate::measure::Measure;
use crate::scenario::Cell;

/// The costs of all cells, in the order of their first turns.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Costs {
    cells: Vec<CellCosts>,
}

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
struct CellCosts {
    cell: Cell,
    threads: Threads,
    /// One figure for each round.
    rounds: BTreeMap<Cost, Vec<f64>>,
}

/// The shards and client threads of a turn, and the cores that they share.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Threads {
    pub(crate) count: usize,
    pub(crate) cores: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Cost {
    /// Parcels from one shard of a node to another.
    Mails,
    /// Times that a shard woke another one for its mail.
    Wakes,
    /// Frames between nodes.
    Frames,
    /// TCP segments of servers and clients, with bare acknowledgements.
    Packets,
    Syncs,
    /// Resident memory of all nodes at the end of a turn.
    MemoryMib,
    /// Times that any thread of a server was woken, as the kernel counts them.
    ThreadWakes,
    /// Requests that went to another shard as mail.
    Mailed,
    /// Reads that a shard served from a sleeping one.
    Visited,
    /// Reads that a lease covered, so that they waited for no other host.
    Leased,
    /// Writes that reached the modelled volumes, with those of their file systems' journals.
    VolumeWrites,
    /// The bytes of those writes.
    VolumeKib,
    /// The bytes that a restarted node has written to its modelled volume.
    RestartMib,
}

/// The costs of one turn: for each request, for each second of an idle turn, or of a restart.
pub(crate) type Counts = BTreeMap<Cost, f64>;

impl Costs {
    pub(crate) fn add(&mut self, cell: &Cell, threads: Threads, counts: &Counts) {
        let known = self.cells.iter().position(|it| it.cell == *cell);
        let at = known.unwrap_or_else(|| {
            self.cells.push(CellCosts {
                cell: cell.clone(),
                threads,
                rounds: BTreeMap::new(),
            });
            self.cells.len() - 1
        });
        for (cost, count) in counts {
            self.cells[at].rounds.entry(*cost).or_default().push(*count);
        }
    }

    /// Reads the costs of the result in `folder`. Most scenarios have none.
    pub(crate) fn read(folder: &Path) -> Result<Self> {
        read_optional(&folder.join(FILE))
    }

    pub(crate) fn write(&self, folder: &Path) -> Result<()> {
        if !self.cells.is_empty() {
            fs::write(folder.join(FILE), serde_json::to_vec_pretty(self)?)?;
        }
        Ok(())
    }

    /// The tables of medians that have rows, each with its title.
    pub(super) fn tables(&self, result: &ResultFile) -> Vec<(&'static str, Table)> {
        let of_request = self.table(result, (Measure::CpuPerRequest, "CPU, µs"), &OF_REQUEST);
        let idle = self.table(result, (Measure::ServerCpuShare, "CPU, % of a core"), &IDLE);
        let restart = self.table(result, (Measure::StartSeconds, "start, s"), &OF_RESTART);
        let mut tables = vec![
            ("Costs of a request, all nodes together", of_request),
            ("Costs while idle, all nodes together", idle),
            ("Costs of a restart, for the restarted node", restart),
        ];
        tables.retain(|(_, table)| !table.is_empty());
        tables
    }

    /// A row for each cell that has this measure of time.
    fn table(&self, result: &ResultFile, time: (Measure, &str), columns: &[(Cost, &str)]) -> Table {
        let is_counted =
            |(cost, _): &(Cost, &str)| self.cells.iter().any(|it| it.rounds.contains_key(cost));
        let columns = Vec::from_iter(columns.iter().copied().filter(is_counted));
        let mut head = vec!["where", time.1];
        head.extend(columns.iter().map(|(_, name)| *name));
        head.push("threads");
        let mut table = Table::new(&head);
        for costs in &self.cells {
            let mut measurements = result.measurements.iter();
            let Some(measured) = measurements.find(|it| it.cell == costs.cell && it.name == time.0)
            else {
                continue;
            };
            let median = |(cost, _): &(Cost, &str)| {
                let spread = costs.rounds.get(cost).and_then(|it| Spread::of(it));
                spread.map(|it| figure(it.median)).unwrap_or_default()
            };
            let mut row = vec![costs.cell.clone().into(), figure(measured.value.median)];
            row.extend(columns.iter().map(median));
            row.push(match costs.threads {
                Threads { count, cores } if count > cores => {
                    format!("{count}, more than the cores ({cores})")
                }
                Threads { count, .. } => count.to_string(),
            });
            table.row(row);
        }
        table
    }
}

const FILE: &str = "costs.json";

const OF_REQUEST: [(Cost, &str); 12] = [
    (Cost::VolumeWrites, "writes to volumes"),
    (Cost::VolumeKib, "written, KiB"),
    (Cost::ThreadWakes, "wakes of threads"),
    (Cost::Mailed, "share mailed"),
    (Cost::Visited, "share visited"),
    (Cost::Leased, "share leased"),
    (Cost::Mails, "mails"),
    (Cost::Wakes, "wakes"),
    (Cost::Frames, "frames"),
    (Cost::Packets, "packets"),
    (Cost::Syncs, "syncs"),
    (Cost::MemoryMib, "memory, MiB"),
];

const IDLE: [(Cost, &str); 5] = [
    (Cost::Mails, "mails/s"),
    (Cost::Wakes, "wakes/s"),
    (Cost::Frames, "frames/s"),
    (Cost::Syncs, "syncs/s"),
    (Cost::MemoryMib, "memory, MiB"),
];

const OF_RESTART: [(Cost, &str); 1] = [(Cost::RestartMib, "written, MiB")];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::Figures;
    use crate::report::result::Rounds;

    #[test]
    fn stored_costs_become_medians_beside_the_processor_time() {
        let (mut costs, mut rounds) = (Costs::default(), Rounds::default());
        for (name, count, measure) in [
            ("two/get", 3, Measure::CpuPerRequest),
            ("two/idle", 2, Measure::ServerCpuShare),
        ] {
            let cell = Cell::try_from(name.to_owned()).unwrap();
            for mails in [9.0, 1.0, 2.0] {
                let counts = Counts::from([(Cost::Mails, mails), (Cost::Syncs, 0.0)]);
                costs.add(&cell, Threads { count, cores: 2 }, &counts);
                rounds.add(&cell, &Figures::from([(measure, 0.5)]));
            }
        }
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(Costs::read(folder.path()).unwrap(), Costs::default());
        costs.write(folder.path()).unwrap();
        let mut result = crate::report::tests::result(1.0);
        result.measurements = rounds.measurements();
        let tables = Costs::read(folder.path()).unwrap().tables(&result);
        let rows = tables.iter().flat_map(|(_, table)| &table.rows[1..]);
        assert_eq!(
            Vec::from_iter(rows.map(|row| row.join("|"))),
            [
                "two/get|0.50|2.00|0|3, more than the cores (2)",
                "two/idle|0.50|2.00|0|2"
            ]
        );
    }
}
