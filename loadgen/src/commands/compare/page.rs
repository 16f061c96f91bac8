//! Prints a comparison: a table for each kind of request, then the verdicts.

use std::collections::BTreeSet;
use std::fmt;

use reporting::closing::Closing;
use reporting::table::{micros, round};

use super::samples::MEASURES;
use super::verdict::CONFIDENCE;
use super::{Comparison, Kind};

impl fmt::Display for Comparison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (build, letter) in self.builds.iter().zip(LETTERS) {
            let folders = build.folders.iter().map(|path| path.display().to_string());
            writeln!(f, "{letter}: {}", folders.collect::<Vec<_>>().join(", "))?;
            for mode in &build.modes {
                writeln!(f, "   {mode}")?;
            }
        }
        for kind in &self.kinds {
            kind.table(f)?;
        }
        writeln!(f)?;
        self.row(f, "req/s", |at| {
            reporting::overview::rate(self.builds[at].rate_per_s)
        })?;
        self.row(f, "errors", |at| round(self.builds[at].errors as f64))?;
        self.row(f, "failed", |at| {
            let build = &self.builds[at];
            format!("{:.1} %", build.failed_share.max(build.idle_share) * 100.0)
        })?;
        let ways = BTreeSet::from_iter(self.builds.iter().flat_map(|build| build.hops.keys()));
        if !ways.is_empty() {
            writeln!(f, "\nhops, mean")?;
        }
        for way in ways {
            let mean = |at: usize| self.builds[at].hops.get(way);
            self.row(f, way, |at| {
                mean(at).map_or("-".to_owned(), |it| format!("{it:.3}"))
            })?;
        }
        writeln!(f)?;
        for difference in &self.differences {
            writeln!(f, "DIFFERENT LOAD: {difference}")?;
        }
        self.closing().fmt(f)
    }
}

impl Comparison {
    /// The last screen. The comparison has failed if a build is worse, or if one of its runs has failed.
    #[must_use]
    pub(crate) fn closing(&self) -> Closing {
        let mut closing = Closing {
            verdict: self.runs.clone(),
            ..Closing::default()
        };
        for (build, letter) in self.builds.iter().zip(LETTERS) {
            let limited = format!("the generator has limited a run of {letter}");
            closing.cautions.extend(build.is_limited.then_some(limited));
            let failures = self.failures(build).into_iter();
            closing
                .figures
                .extend(failures.map(|it| format!("errors: {letter} has more than A: {it}")));
        }
        for kind in &self.kinds {
            let verdicts = kind.verdicts.iter().zip(LETTERS.skip(1));
            let sentences = verdicts.map(|(verdict, letter)| verdict.sentence('A', letter));
            closing
                .figures
                .extend(sentences.map(|it| format!("{}: {it}", kind.name)));
        }
        if !self.differences.is_empty() {
            closing
                .cautions
                .push("the runs had different loads".to_owned());
        }
        match self.is_worse() {
            Some(false) => {}
            Some(true) => closing.verdict.faults.insert(0, WORSE.to_owned()),
            None => closing.verdict.reservations.insert(0, UNDECIDED.to_owned()),
        }
        closing
    }

    /// A row with a figure for each build, below the figures of the tables.
    fn row(
        &self,
        f: &mut fmt::Formatter<'_>,
        name: &str,
        figure: impl Fn(usize) -> String,
    ) -> fmt::Result {
        write!(f, "{name:<11}{:>10}", figure(0))?;
        for at in 1..self.builds.len() {
            let width = if at == 1 { 10 } else { 10 + CHANGE_WIDTH };
            write!(f, "{:>width$}", figure(at))?;
        }
        writeln!(f)
    }
}

impl Kind {
    fn table(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let head = format!("{}, us", self.name);
        write!(f, "\n{head:<11}{:>10}", 'A')?;
        for letter in LETTERS.skip(1).take(self.changes.len()) {
            let percent = CONFIDENCE * 100.0;
            let (ratio, interval) = (format!("{letter}/A"), format!("{percent} % interval"));
            write!(f, "{letter:>10}{ratio:>7}{interval:>17}")?;
        }
        writeln!(f)?;
        for (at, (name, _)) in MEASURES.iter().enumerate() {
            write!(f, "{name:<11}{:>10}", self.times[0][at].text(micros))?;
            for (changes, times) in self.changes.iter().zip(&self.times[1..]) {
                let interval = changes[at].interval(CONFIDENCE);
                let interval = interval.map_or("-".to_owned(), |it| {
                    format!("{:.2} to {:.2}", it.start(), it.end())
                });
                let ratio = match changes[at].lower_bounds {
                    [false, false] => format!("{:.2}", changes[at].ratio()),
                    _ => "-".to_owned(),
                };
                let time = times[at].text(micros);
                write!(f, "{time:>10} {ratio:>6}{interval:>17}")?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

const WORSE: &str = "a build is slower than A, or fails more often";
const UNDECIDED: &str = "the runs are too short to tell, or both have only lower bounds";

/// The names of the builds.
const LETTERS: std::ops::RangeInclusive<char> = 'A'..='Z';

/// Width of a ratio and its interval.
const CHANGE_WIDTH: usize = 24;
