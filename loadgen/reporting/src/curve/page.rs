//! The files of a curve: its page, its plots, and its figures for programs.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde_json::json;

use super::plots::Plots;
use super::rounds::{self, Rounds};
use super::{Curve, Variable, cautions};
use crate::html::{Document, Picture};
use crate::verdict::Verdict;
use crate::{HLOG_FILE, HTML_FILE, SCHEMA, command_line};

impl Curve {
    /// Writes the files into `folder`, beside the folders of the runs.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        let mut values = rounds::by_value(&self.points);
        let at = |it: &Rounds| it.at().map_or(0.0, |it| it.spread.median);
        values.sort_by(|a, b| at(a).total_cmp(&at(b)));
        let plots = Plots {
            curve: self,
            values: &values,
        };
        let pictures = plots.pictures();
        for Picture { plot, .. } in &pictures {
            let svg = plot.svg().map_err(io::Error::other)?;
            fs::write(folder.join(format!("{}.svg", plot.name())), svg)?;
        }
        let figures = json!({
            "schema": SCHEMA,
            "command": self.command,
            "variable": self.variable.name(),
            "percentiles": self.percentiles,
            "points": self.points,
            "verdict": self.verdict,
        });
        fs::write(folder.join(FIGURES_FILE), format!("{figures:#}\n"))?;
        let page = self.page(&values, &pictures).map_err(io::Error::other)?;
        fs::write(folder.join(HTML_FILE), page)
    }

    fn page(&self, values: &[Rounds], pictures: &[Picture]) -> anyhow::Result<String> {
        // Each size has a ring of its own.
        let first = self
            .points
            .first()
            .filter(|_| self.variable != Variable::Nodes);
        let subject = first.map(|it| format!(" on {}", it.subject));
        let mut page = Document::new(&format!("{}{}", self.title, subject.unwrap_or_default()));
        let answer = self.answer.iter().map(|it| format!(" {it}."));
        let text = format!("{}.{}", self.verdict, String::from_iter(answer));
        page.verdict(self.verdict == Verdict::default(), &text);
        page.element(
            "p",
            if self.has_rounds() {
                MEDIANS
            } else {
                "Each point is one run."
            },
        );
        page.pictures(pictures)?;
        for caution in cautions(&self.points) {
            page.element("p", &format!("Caution: {caution}"));
        }
        page.table(&self.rows(values));
        page.table(&self.side_rows(values));
        page.element("code", &command_line(&self.command));
        if let Some(mode) = self.ring_mode() {
            page.element("p", mode);
        }
        page.element("h2", "The page of each run");
        let runs = values.iter().flat_map(|it| &it.0);
        page.links(runs.map(|it| (format!("{}/{HTML_FILE}", it.folder), it.folder.clone())));
        Ok(page.finish())
    }
}

/// A file in `folder` that a new curve would replace, or a run that would stand among its own.
#[must_use]
pub fn earlier_result(folder: &Path) -> Option<PathBuf> {
    let own = [FIGURES_FILE, HTML_FILE, HLOG_FILE].map(|it| folder.join(it));
    let entries = fs::read_dir(folder).ok()?.flatten();
    // A run writes its log first, so this also finds one that has never ended.
    let runs = entries.map(|it| it.path().join(HLOG_FILE));
    own.into_iter().chain(runs).find(|it| it.exists())
}

pub const FIGURES_FILE: &str = "curve.json";

const MEDIANS: &str =
    "Each point is the median of its rounds, and its bars span their lowest and highest figures.";
