//! The facts that the pages need from the generator's files of each turn, which a result does not
//! keep. A result has them in `records.json`, which stored results may lack.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::Result;
use reporting::html::{Reference, Tagged, Timeline};
use reporting::outcomes::Outcomes;
use reporting::verdict::Verdict;
use reporting::{HLOG_FILE, Summary};
use serde::{Deserialize, Serialize};

use super::paper::Expected;
use super::result::{CellHops, ResultFile, read_optional};
use crate::scenario::Cell;

#[derive(Default)]
pub(crate) struct Records {
    /// By the name of the cell.
    cells: BTreeMap<String, Record>,
    paper: Expected,
}

#[derive(Serialize, Deserialize)]
struct Record {
    /// The sum of all rounds.
    outcomes: Outcomes,
    /// With churn: the mean number of members in all rounds.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    nodes: Option<f64>,
    /// With churn: the lookups of the first round.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    lookups: Option<Timeline>,
    /// The mean of the offered and of the achieved requests a second, in an open loop.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rates: Option<[f64; 2]>,
    /// The generator's verdict on each round.
    #[serde(default)]
    verdicts: Vec<Verdict>,
}

impl Records {
    /// Adds a cell. `first` is the generator's folder of the first of its `rounds`.
    pub(super) fn add(&mut self, cell: &Cell, rounds: &[Summary], first: &Path) -> Result<()> {
        let mut lookups = None;
        if let Some(summary) = rounds.first().filter(|it| it.churn.is_some()) {
            let log = input::stored(&first.join(HLOG_FILE))?;
            let [tagged] = Tagged::read(summary, &log, [Some("lookup")])?;
            lookups = Some(tagged.timeline);
        }
        let nodes = rounds.iter().map(|it| Some(Reference::of(it)?.nodes));
        let nodes = nodes.sum::<Option<f64>>();
        let offered = rounds
            .iter()
            .map(|it| it.workload.rate_per_s)
            .sum::<Option<f64>>();
        let achieved = rounds.iter().map(Summary::achieved_per_s).sum();
        let record = Record {
            rates: offered.map(|it| [it, achieved].map(|sum| sum / rounds.len() as f64)),
            verdicts: rounds.iter().map(Verdict::of).collect(),
            outcomes: sum(rounds.iter().map(Outcomes::of)),
            nodes: nodes.map(|sum| sum / rounds.len() as f64),
            lookups,
        };
        self.cells.insert(cell.clone().into(), record);
        self.paper.add(cell, rounds);
        Ok(())
    }

    /// The outcomes of the requests of all cells; `None` if there were no requests.
    pub(super) fn outcomes(&self) -> Option<Outcomes> {
        Some(sum(self.cells.values().map(|it| it.outcomes))).filter(|it| it.due > 0)
    }

    /// The findings of all turns, each with its cell. Stored results may have no verdict.
    pub(super) fn verdict(&self) -> Option<Verdict> {
        let mut all = None;
        for (cell, record) in &self.cells {
            for turn in &record.verdicts {
                all.get_or_insert_with(Verdict::default).add(cell, turn);
            }
        }
        all
    }

    /// Whether the generator has seen no event in any round.
    pub(super) fn lacks_churn(&self, cell: &Cell) -> bool {
        let verdicts = self
            .of(cell)
            .map(|it| &it.verdicts)
            .filter(|it| !it.is_empty());
        verdicts.is_some_and(|all| all.iter().all(Verdict::lacks_churn))
    }

    pub(super) fn rates(&self, cell: &Cell) -> Option<[f64; 2]> {
        self.of(cell)?.rates
    }

    pub(super) fn timeline(&self, cell: &Cell) -> Option<&Timeline> {
        self.of(cell)?.lookups.as_ref()
    }

    /// The hops of plain Chord on the ring of a cell. A lone node has none.
    pub(super) fn reference(&self, result: &ResultFile, cell: &Cell) -> Option<Reference> {
        let plain = self.paper.nodes(cell);
        let nodes = plain.or_else(|| self.of(cell)?.nodes);
        let nodes = nodes.or_else(|| Some(f64::from(ring_size(result, cell)?)))?;
        let is_plain = plain.is_some();
        (nodes > 1.0).then_some(Reference { nodes, is_plain })
    }

    /// A sentence that sets these hops beside the paper's.
    pub(super) fn beside(&self, result: &ResultFile, measured: &CellHops) -> Option<String> {
        let reference = self.reference(result, &measured.cell)?;
        Some(format!(
            "{:.2} hops on average; {reference} for the {:.1} nodes that were up",
            measured.hops.rpcs_mean, reference.nodes,
        ))
    }

    pub(super) fn write(&self, folder: &Path) -> Result<()> {
        if !self.cells.is_empty() {
            let text = serde_json::to_string(&self.cells)? + "\n";
            fs::write(folder.join(FILE), text)?;
        }
        self.paper.write(folder)
    }

    /// Reads the records of the result in `folder`.
    pub(super) fn read(folder: &Path) -> Result<Self> {
        Ok(Self {
            cells: read_optional(&folder.join(FILE))?,
            paper: Expected::read(folder)?,
        })
    }

    fn of(&self, cell: &Cell) -> Option<&Record> {
        self.cells.get(&String::from(cell.clone()))
    }
}

/// The number of nodes that a ring started with, from a line such as `churn: 5 nodes, shards = 1`.
pub(super) fn ring_size(result: &ResultFile, cell: &Cell) -> Option<u16> {
    let start = format!("{}: ", cell.subject);
    let mut lines = result.subjects.iter();
    let about = lines.find_map(|line| line.strip_prefix(&start))?;
    let (nodes, rest) = about.split_once(" nodes")?;
    nodes
        .parse()
        .ok()
        .filter(|_| !rest.starts_with(", each alone"))
}

fn sum(all: impl Iterator<Item = Outcomes>) -> Outcomes {
    all.fold(Outcomes::default(), |sum, it| Outcomes {
        due: sum.due.saturating_add(it.due),
        answered: sum.answered.saturating_add(it.answered),
        late: sum.late.saturating_add(it.late),
        failed: sum.failed.saturating_add(it.failed),
        timed_out: sum.timed_out.saturating_add(it.timed_out),
        unsent: sum.unsent.saturating_add(it.unsent),
    })
}

const FILE: &str = "records.json";
