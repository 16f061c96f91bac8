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
use hdrhistogram::Histogram;
use loadgen::report::hlog::{self, HistogramLog};
use loadgen::report::{HLOG_FILE, Hops, Percentiles, SUMMARY_FILE, Summary, hgrm};

use super::paper::Expected;
use crate::measure::{self, Figures, Measure};
use crate::report::result::{CellHops, ResultFile};
use crate::scenario::Cell;

/// The latency of one kind of request in all rounds of a cell, in nanoseconds.
pub(crate) struct Latency {
    pub(crate) cell: Cell,
    pub(crate) kind: &'static str,
    pub(crate) histogram: Histogram<u64>,
}

impl Latency {
    pub(crate) fn name(&self) -> String {
        format!("{}, {}", String::from(self.cell.clone()), self.kind)
    }

    pub(crate) fn percentiles(&self) -> (String, Percentiles) {
        (self.name(), Percentiles::of(&self.histogram))
    }
}

/// Writes the merged histograms into `folder`, and puts their percentiles and the hops into
/// `result`. `turns` gives the generator's folders of a cell.
pub(crate) fn keep(
    result: &mut ResultFile,
    turns: impl Fn(&Cell) -> Vec<PathBuf>,
    folder: &Path,
) -> Result<()> {
    let mut expected = Expected::default();
    for cell in cells(result) {
        let mut turns = turns(&cell);
        turns.retain(|turn| turn.join(SUMMARY_FILE).exists());
        if turns.is_empty() {
            continue;
        }
        let summaries = turns
            .iter()
            .map(|turn| Summary::read(&turn.join(SUMMARY_FILE)));
        let summaries = summaries.collect::<Result<Vec<_>, _>>()?;
        fs::create_dir_all(folder.join(FOLDER))?;
        let log = file(folder, &cell, "hlog");
        fs::write(&log, log_of_rounds(&turns, &summaries)?)?;
        let sums = Sums::read(&log)?;
        sums.write(folder, &cell)?;
        result.replace_medians(&cell, &sums.figures());
        let of_cell = |hops| CellHops {
            cell: cell.clone(),
            hops,
        };
        result.hops.extend(hops(&summaries, &sums).map(of_cell));
        expected.add(&cell, &summaries);
    }
    expected.write(folder)
}

/// Reads the histograms of the result in `folder`. Results of earlier builds have none.
pub(crate) fn read(result: &ResultFile, folder: &Path) -> Result<Vec<Latency>> {
    let mut latencies = Vec::new();
    for cell in cells(result) {
        let log = file(folder, &cell, "hlog");
        if log.exists() {
            for (kind, histogram) in Sums::read(&log)?.kinds() {
                latencies.push(Latency {
                    cell: cell.clone(),
                    kind,
                    histogram: histogram.clone(),
                });
            }
        }
    }
    Ok(latencies)
}

/// The sum of all intervals of a log, by tag. The histogram of all requests has no tag.
struct Sums(BTreeMap<Option<String>, Histogram<u64>>);

impl Sums {
    fn read(path: &Path) -> Result<Self> {
        let name = || path.display().to_string();
        let mut sums = BTreeMap::new();
        for logged in hlog::read(&input::stored(path).with_context(name)?) {
            let logged = logged.with_context(name)?;
            let sum = sums
                .entry(logged.tag)
                .or_insert_with(|| Histogram::<u64>::new_from(&logged.histogram));
            sum.add(&logged.histogram).with_context(name)?;
        }
        sums.retain(|_, sum| !sum.is_empty());
        Ok(Self(sums))
    }

    fn kinds(&self) -> impl Iterator<Item = (&'static str, &Histogram<u64>)> {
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

    fn figures(&self) -> Figures {
        let all = self.0.get(&None).map(Percentiles::of);
        let mut figures = all.as_ref().map(measure::percentiles).unwrap_or_default();
        for (kind, sum) in self.kinds() {
            let (p50, p99) = match kind {
                "get" => (Measure::GetP50, Measure::GetP99),
                "put" => (Measure::PutP50, Measure::PutP99),
                _ => continue,
            };
            let latency = Percentiles::of(sum);
            figures.extend([(p50, latency.p50_us), (p99, latency.p99_us)]);
        }
        figures
    }
}

/// One interval a round keeps a result small enough for the repository. `--raw` keeps the seconds.
fn log_of_rounds(turns: &[PathBuf], summaries: &[Summary]) -> Result<Vec<u8>> {
    let start = |summary: &Summary| Duration::from_millis(summary.started_unix_ms);
    let first = summaries.iter().map(start).min().unwrap_or_default();
    let mut log = HistogramLog::begin(Vec::new(), SystemTime::UNIX_EPOCH + first)?;
    for (turn, summary) in turns.iter().zip(summaries) {
        let length = Duration::try_from_secs_f64(summary.wall_s)?;
        for (tag, sum) in Sums::read(&turn.join(HLOG_FILE))?.0 {
            log.append(tag.as_deref(), &sum, start(summary) - first, length)?;
        }
    }
    Ok(log.finish()?)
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
        Some(hops.timed(|rpcs| sums.0.get(&Some(Hops::tag(way, rpcs)))))
    })
}

/// The cells that measure latency. Others, such as a fill, run the generator only as a tool.
fn cells(result: &ResultFile) -> BTreeSet<Cell> {
    let measurements = result.measurements.iter();
    let timed = measurements.filter(|it| matches!(it.name, Measure::P50 | Measure::P99));
    timed.map(|it| it.cell.clone()).collect()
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
    use super::*;
    use crate::report::result::Rounds;
    use crate::report::{self, tests::result};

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
                schema: loadgen::report::SCHEMA,
                hops: Vec::from_iter(Hops::of("requests", &[0, count], 0, 0)),
                ..Summary::default()
            };
            fs::create_dir(turn).unwrap();
            fs::write(turn.join(HLOG_FILE), log.finish().unwrap()).unwrap();
            summary.write(&turn.join(SUMMARY_FILE)).unwrap();
        }
        result.measurements = rounds.measurements();
        keep(&mut result, |_| turns.to_vec(), folder).unwrap();
        result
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
