//! Merges the histograms of all rounds of a cell, and keeps them in the folder of the result.
//!
//! | file in `histograms/` | content |
//! |---|---|
//! | `SUBJECT-LOAD.hlog` | one interval for each round, with the tags of the generator's log |
//! | `SUBJECT-LOAD.hgrm` | percentiles of all requests in microseconds |
//! | `SUBJECT-LOAD.KIND.hgrm` | the same for each kind of request, if the load has several |

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result};
use latency::hlog::HistogramLog;
use latency::{Latencies, hlog};
use reporting::{HLOG_FILE, Hops, SUMMARY_FILE, Summary, hgrm};

use super::records::Records;
use super::slowest::Slowest;
use crate::measure::{Figures, Measure};
use crate::report::result::{CellHops, ResultFile};
use crate::scenario::Cell;

/// The latency of one kind of request in all rounds of a cell.
pub(crate) struct Latency {
    pub(crate) cell: Cell,
    pub(crate) kind: &'static str,
    pub(crate) latencies: Latencies,
}

impl Latency {
    pub(crate) fn name(&self) -> String {
        format!("{}, {}", String::from(self.cell.clone()), self.kind)
    }

    pub(crate) fn figures(&self) -> (String, latency::Figures) {
        (self.name(), self.latencies.figures())
    }
}

/// Writes the merged histograms into `folder`, and puts their percentiles and the hops into
/// `result`. `turns` gives the generator's folders of a cell.
pub(crate) fn keep(
    result: &mut ResultFile,
    turns: impl Fn(&Cell) -> Vec<PathBuf>,
    folder: &Path,
) -> Result<()> {
    let (mut records, mut slowest) = (Records::default(), Slowest::default());
    for cell in cells(result) {
        let mut turns = turns(&cell);
        turns.retain(|turn| turn.join(SUMMARY_FILE).exists());
        let summaries = turns
            .iter()
            .map(|turn| Summary::read(&turn.join(SUMMARY_FILE)));
        let summaries = summaries.collect::<Result<Vec<_>, _>>()?;
        if turns.is_empty() || !is_timed(result, &cell, &summaries) {
            continue;
        }
        fs::create_dir_all(folder.join(FOLDER))?;
        let log = file(folder, &cell, "hlog");
        fs::write(&log, log_of_rounds(&turns, &summaries)?)?;
        let sums = Sums::read(&log)?;
        sums.write(folder, &cell)?;
        sums.replace_medians(result, &cell);
        let of_cell = |hops| CellHops {
            cell: cell.clone(),
            hops,
        };
        result.hops.extend(hops(&summaries, &sums).map(of_cell));
        records.add(&cell, &summaries, &turns[0])?;
        slowest.add(&turns, &summaries)?;
    }
    slowest.write(folder)?;
    records.write(folder)
}

/// Reads the histograms of the result in `folder`. A stored result may have none.
pub(crate) fn read(result: &ResultFile, folder: &Path) -> Result<Vec<Latency>> {
    let mut latencies = Vec::new();
    for cell in cells(result) {
        let log = file(folder, &cell, "hlog");
        if log.exists() {
            for (kind, sum) in Sums::read(&log)?.kinds() {
                latencies.push(Latency {
                    cell: cell.clone(),
                    kind,
                    latencies: sum.clone(),
                });
            }
        }
    }
    Ok(latencies)
}

/// The sum of all intervals of a log, by tag. The histogram of all requests has no tag.
struct Sums(BTreeMap<Option<String>, Latencies>);

impl Sums {
    fn read(path: &Path) -> Result<Self> {
        let name = || path.display().to_string();
        let log = input::stored(path).with_context(name)?;
        let mut sums = hlog::sums(&log).with_context(name)?;
        sums.retain(|_, sum| !sum.is_empty());
        Ok(Self(sums))
    }

    fn kinds(&self) -> impl Iterator<Item = (&'static str, &Latencies)> {
        KINDS
            .into_iter()
            .filter_map(|kind| Some((kind, self.0.get(&Some(kind.to_owned()))?)))
    }

    fn write(&self, folder: &Path, cell: &Cell) -> Result<()> {
        let write = |end: &str, sum| fs::write(file(folder, cell, end), hgrm::render(sum, 1e3));
        if let Some(all) = self.0.get(&None) {
            write("hgrm", all)?;
        }
        if self.kinds().count() > 1 {
            for (kind, sum) in self.kinds() {
                write(&format!("{kind}.hgrm"), sum)?;
            }
        }
        Ok(())
    }

    /// Puts the merged percentiles in place of the medians, and removes those that are lower
    /// bounds. The rounds that have such a figure are only the better ones.
    fn replace_medians(&self, result: &mut ResultFile, cell: &Cell) {
        let mut merged = Figures::new();
        result.measurements.retain(|it| {
            let (whole, kind) = it.cell.split_kind().unzip();
            let Some((own_kind, quantile)) = quantile(it.name) else {
                return true;
            };
            let sum = self.0.get(&kind.or(own_kind).map(str::to_owned));
            let Some(sum) = sum.filter(|_| whole.as_ref().unwrap_or(&it.cell) == cell) else {
                return true;
            };
            let time = sum.at(quantile);
            if kind.is_none() {
                merged.insert(it.name, time.us);
            }
            !time.is_lower_bound
        });
        result.replace_medians(cell, &merged);
    }
}

/// The quantile that a measure is, and its kind of request if it has one.
const fn quantile(measure: Measure) -> Option<(Option<&'static str>, f64)> {
    Some(match measure {
        Measure::P50 => (None, 0.5),
        Measure::P90 => (None, 0.9),
        Measure::P99 => (None, 0.99),
        Measure::P99_9 => (None, 0.999),
        Measure::P99_99 => (None, 0.9999),
        Measure::GetP50 => (Some("get"), 0.5),
        Measure::GetP99 => (Some("get"), 0.99),
        Measure::PutP50 => (Some("put"), 0.5),
        Measure::PutP99 => (Some("put"), 0.99),
        _ => return None,
    })
}

/// One interval a round keeps a result small enough for the repository. `--raw` keeps the seconds.
fn log_of_rounds(turns: &[PathBuf], summaries: &[Summary]) -> Result<Vec<u8>> {
    let start = |summary: &Summary| Duration::from_millis(summary.started_unix_ms);
    let first = summaries.iter().map(start).min().unwrap_or_default();
    let mut log = HistogramLog::begin(Vec::new(), SystemTime::UNIX_EPOCH + first)?;
    for (turn, summary) in turns.iter().zip(summaries) {
        let length = Duration::try_from_secs_f64(summary.wall_s)?;
        for (tag, sum) in Sums::read(&turn.join(HLOG_FILE))?.0 {
            log.append_latencies(tag.as_deref(), &sum, start(summary) - first, length)?;
        }
    }
    Ok(hlog::rank(&log.finish()?)?)
}

/// Adds up the hops of all rounds, for each way of routing.
fn hops(summaries: &[Summary], sums: &Sums) -> impl Iterator<Item = Hops> {
    let all = move || summaries.iter().flat_map(|summary| &summary.hops);
    let ways: BTreeSet<_> = all().map(|hops| &hops.way).collect();
    ways.into_iter().filter_map(move |way| {
        let (mut counts, mut cached, mut dead_met) = ([0; 256], 0, 0);
        for hops in all().filter(|hops| hops.way == *way) {
            for bar in &hops.rpcs {
                counts[bar.hops.min(255) as usize] += bar.count;
            }
            cached += hops.cached;
            dead_met += hops.dead_met;
        }
        let hops = Hops::of(way, &counts, cached, dead_met)?;
        let of = |rpcs| sums.0.get(&Some(Hops::tag(way, rpcs)));
        Some(hops.timed(|rpcs| of(rpcs).map(Latencies::answers)))
    })
}

fn cells(result: &ResultFile) -> BTreeSet<Cell> {
    let measured = result.measurements.iter().map(|it| &it.cell);
    let noted = result.notes.iter().map(|it| &it.cell);
    measured.chain(noted).cloned().collect()
}

/// Whether a cell measures latency. Others, such as a fill, run the generator only as a tool. A
/// cell has no percentiles if they all are lower bounds.
fn is_timed(result: &ResultFile, cell: &Cell, rounds: &[Summary]) -> bool {
    let mut own = result.measurements.iter().filter(|it| it.cell == *cell);
    own.any(|it| matches!(it.name, Measure::P50 | Measure::P99))
        || rounds.iter().any(|it| it.figures().unanswered > 0)
}

fn file(folder: &Path, cell: &Cell, end: &str) -> PathBuf {
    let name = format!("{}-{}.{end}", cell.subject, cell.load);
    folder.join(FOLDER).join(name.replace('/', "-"))
}

const FOLDER: &str = "histograms";

/// The tags of a log that name a kind of request.
const KINDS: [&str; 4] = ["get", "put", "lookup", "echo"];

#[cfg(test)]
pub(super) mod tests {
    use hdrhistogram::Histogram;
    use reporting::{Churn, ChurnEvent, IntervalStats, Metric, Percentiles};

    use super::*;
    use crate::measure;
    use crate::report::result::Rounds;
    use crate::report::tests::result;
    use crate::report::{self};

    /// A fast round, and a slow one with too few requests for a p99.99 of its own.
    pub(crate) fn two_rounds(folder: &Path) -> ResultFile {
        let (mut result, mut rounds) = (result(3.0), Rounds::default());
        let cell = result.measurements[0].cell.clone();
        let turns = [1, 2].map(|round| folder.join(cell.folder(round)));
        for (turn, (ns, count)) in turns.iter().zip([(1_000, 15_000), (2_000, 5_000)]) {
            let mut latency = Histogram::new_with_max(1_000_000, 3).unwrap();
            latency.record_n(ns, count).unwrap();
            rounds.add(&cell, &measure::percentiles(&Percentiles::of(&latency)));
            let mut log = HistogramLog::begin(Vec::new(), SystemTime::UNIX_EPOCH).unwrap();
            for tag in [None, Some("get")] {
                log.append(tag, &latency, Duration::ZERO, Duration::from_secs(1))
                    .unwrap();
            }
            let summary = Summary {
                schema: reporting::SCHEMA,
                hops: Vec::from_iter(Hops::of("requests", &[0, count], 0, 0)),
                ..Summary::default()
            };
            fs::create_dir(turn).unwrap();
            fs::write(turn.join(HLOG_FILE), log.finish().unwrap()).unwrap();
            summary
                .write(&turn.join(SUMMARY_FILE), &Default::default())
                .unwrap();
        }
        result.measurements = rounds.measurements();
        keep(&mut result, |_| turns.to_vec(), folder).unwrap();
        result
    }

    /// Writes the files of a turn with 200 lookups, of which `unanswered` fail.
    fn lookups(turn: &Path, unanswered: u64, has_churn: bool) {
        let mut latencies = Latencies::default();
        latencies.record_answers(1_000, 200 - unanswered);
        latencies.record_waits(5_000, unanswered);
        let mut log = HistogramLog::begin(Vec::new(), SystemTime::UNIX_EPOCH).unwrap();
        for tag in [None, Some("lookup")] {
            log.append_latencies(tag, &latencies, Duration::ZERO, Duration::from_secs(1))
                .unwrap();
        }
        let kill = ChurnEvent {
            what: "kill".to_owned(),
            ..ChurnEvent::default()
        };
        let mut summary = Summary {
            schema: reporting::SCHEMA,
            wall_s: 1.0,
            metrics: vec![Metric::new("unanswered", "", unanswered as f64)],
            hops: Vec::from_iter(Hops::of("recursive", &[0, 200 - unanswered], 0, 0)),
            intervals: vec![IntervalStats {
                nodes: has_churn.then_some(15),
                ..IntervalStats::default()
            }],
            churn: has_churn.then(|| Churn {
                events: vec![kill],
                ..Churn::default()
            }),
            ..Summary::default()
        };
        (summary.counts.intended, summary.counts.completed) = (200, 200 - unanswered);
        fs::create_dir_all(turn).unwrap();
        fs::write(turn.join(HLOG_FILE), log.finish().unwrap()).unwrap();
        summary
            .write(&turn.join(SUMMARY_FILE), &Default::default())
            .unwrap();
    }

    /// Lookups on two rings. In the second round under churn a tenth of them fail, so only the
    /// first round has a p99. The files of the turns are gone, as in a stored result.
    pub(crate) fn rest_and_churn(folder: &Path) -> ResultFile {
        let (mut result, mut rounds) = (result(3.0), Rounds::default());
        let files = tempfile::tempdir().unwrap();
        let turns = |cell: &Cell| Vec::from([1, 2].map(|it| files.path().join(cell.folder(it))));
        for (name, unanswered, measure) in [
            ("calm/ask", 0, Measure::RpcsMean),
            ("bad/ask", 20, Measure::WrongReads),
        ] {
            let cell = Cell::try_from(name.to_owned()).unwrap();
            lookups(&turns(&cell)[0], 0, unanswered > 0);
            lookups(&turns(&cell)[1], unanswered, unanswered > 0);
            rounds.add(&cell, &Figures::from([(Measure::P99, 1.0), (measure, 0.0)]));
        }
        result.measurements = rounds.measurements();
        result.subjects = ["calm: 4 nodes", "bad: 16 nodes"].map(str::to_owned).into();
        keep(&mut result, turns, folder).unwrap();
        result
    }

    #[test]
    fn a_good_round_does_not_stand_for_one_without_answers() {
        let folder = tempfile::tempdir().unwrap();
        let result = rest_and_churn(folder.path());
        let p99 = result
            .measurements
            .iter()
            .filter(|it| it.name == Measure::P99);
        assert!(p99.map(|it| &it.cell.subject).eq(["calm"]));
        let latencies = read(&result, folder.path()).unwrap();
        let unanswered = latencies.iter().map(|it| it.latencies.unanswered());
        assert!(unanswered.eq([20, 0]));
    }

    #[test]
    fn a_cell_with_only_a_note_keeps_its_histograms() {
        let (folder, mut result) = (tempfile::tempdir().unwrap(), result(3.0));
        let turn = folder.path().join("turn");
        lookups(&turn, 200, false);
        result.measurements.clear();
        keep(&mut result, |_| vec![turn.clone()], folder.path()).unwrap();
        let latencies = read(&result, folder.path()).unwrap();
        assert_eq!(latencies[0].latencies.unanswered(), 200);
    }

    /// The medians of these rounds put p99.99 (1 µs) below p99.9 (1.5 µs).
    #[test]
    fn percentiles_come_from_one_merged_histogram() {
        let folder = tempfile::tempdir().unwrap();
        let result = two_rounds(folder.path());
        let figures = result.measurements.iter().map(|it| it.value.median);
        assert_eq!(figures.collect::<Vec<_>>(), [1.0, 2.0, 2.0, 2.0, 2.0]);
    }

    #[test]
    fn histograms_are_kept_and_printed() {
        let folder = tempfile::tempdir().unwrap();
        let result = two_rounds(folder.path());
        let hgrm = fs::read_to_string(folder.path().join("histograms/node-get.hgrm")).unwrap();
        assert!(hgrm.contains(" 20000]"), "{hgrm}");
        let page = report::full_page(&result, folder.path()).unwrap();
        for part in ["1 us .. 2 us", "75.00 %", "hops of requests", " 20000 "] {
            assert!(page.contains(part), "{part} in\n{page}");
        }
    }
}
