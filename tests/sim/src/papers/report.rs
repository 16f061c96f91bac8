//! Writes the folder of a simulated measurement: a page for people, tables as CSV, plots as SVG,
//! and the gates as JSON for programs. The folder is named `DATE-NAME-REVISION`, as all in
//! `results/`, and is never overwritten.

use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use harness::binaries::workspace_dir;
use harness::machine::{Machine, Revision};
use serde_json::json;
use time::UtcDateTime;
use time::format_description::well_known::Rfc3339;

use super::chapter::Chapter;
use super::table::{Cell, Table};

/// Facts about a measurement that are known before it begins.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Report {
    name: String,
    about: String,
    command: String,
    started: UtcDateTime,
    revision: Revision,
    machine: Machine,
}

impl Report {
    /// Starts a report. `name` also names its folder; `about` is a sentence.
    #[must_use]
    pub fn begin(name: &str, about: &str) -> Self {
        let command: Vec<String> = std::env::args_os()
            .map(|word| word.to_string_lossy().into_owned())
            .collect();
        Self {
            name: name.to_owned(),
            about: about.to_owned(),
            command: without_folder(&command.join(" ")),
            started: UtcDateTime::now().truncate_to_second(),
            revision: Revision::of(workspace_dir()),
            machine: Machine::here(),
        }
    }

    /// Writes page, tables, plots and gates to a new folder in `parent`, by default `results` in
    /// the repository. Returns the folder.
    ///
    /// # Errors
    /// If the folder cannot be written, or a plot cannot be drawn.
    pub fn write(&self, parent: Option<&Path>, chapters: &[Chapter]) -> Result<PathBuf> {
        let parent = parent.map_or_else(|| workspace_dir().join("results"), Path::to_owned);
        let date = self.started.date().to_string();
        let folder = self
            .revision
            .new_folder(&parent, &date, &self.name)
            .with_context(|| parent.display().to_string())?;
        for chapter in chapters {
            for table in &chapter.tables {
                fs::write(folder.join(format!("{}.csv", table.name())), table.csv())?;
            }
            for plot in &chapter.plots {
                fs::write(folder.join(format!("{}.svg", plot.name())), plot.svg()?)?;
            }
        }
        fs::write(folder.join("README.md"), self.page(chapters))?;
        let mut result = serde_json::to_vec_pretty(&self.figures(chapters))?;
        result.push(b'\n');
        fs::write(folder.join("result.json"), result)?;
        Ok(folder)
    }

    /// The page for people: origin of the figures, number of gates met, then every chapter.
    #[must_use]
    pub fn page(&self, chapters: &[Chapter]) -> String {
        let mut page = format!(
            "# {}\n\n{}\n\n- command: `{}`\n- started: {}\n- revision: {}\n- machine: {}\n",
            self.name,
            self.about,
            self.command,
            self.started
                .format(&Rfc3339)
                .expect("the year has four digits"),
            self.revision.line(),
            self.machine.line(),
        );
        let gates: usize = chapters.iter().map(|chapter| chapter.gates.len()).sum();
        let misses: usize = chapters.iter().map(Chapter::misses).sum();
        let _ = writeln!(page, "- gates: {} of {gates} met", gates - misses);
        for chapter in chapters {
            let _ = write!(page, "\n{}", section(chapter));
        }
        page
    }

    fn figures(&self, chapters: &[Chapter]) -> serde_json::Value {
        let gates = chapters.iter().flat_map(|chapter| {
            chapter.gates.iter().map(|gate| {
                json!({
                    "chapter": chapter.title,
                    "name": gate.name(),
                    "measured": gate.measured(),
                    "wanted": gate.wanted(),
                    "met": gate.is_met(),
                })
            })
        });
        json!({
            "schema": SCHEMA,
            "name": self.name,
            "about": self.about,
            "command": self.command,
            "started": self.started.format(&Rfc3339).expect("the year has four digits"),
            "revision": self.revision,
            "machine": self.machine.line(),
            "gates": gates.collect::<Vec<_>>(),
        })
    }
}

/// One chapter as Markdown, also for the console.
#[must_use]
pub fn section(chapter: &Chapter) -> String {
    let mut text = format!("## {}\n", chapter.title);
    for table in &chapter.tables {
        let _ = write!(text, "\n{}\n\n{table}", table.title());
    }
    if !chapter.gates.is_empty() {
        let _ = write!(text, "\n{}", gates(chapter));
    }
    if !chapter.notes.is_empty() {
        text.push('\n');
    }
    for note in &chapter.notes {
        let _ = writeln!(text, "{note}");
    }
    for plot in &chapter.plots {
        let _ = writeln!(text, "\n![{0}]({0}.svg)", plot.name());
    }
    text
}

fn gates(chapter: &Chapter) -> Table {
    let columns = [
        ("gate", ""),
        ("measured", ""),
        ("wanted", ""),
        ("verdict", ""),
    ];
    let mut table = Table::new("gates", "Gates.", &columns);
    for gate in &chapter.gates {
        let measured = (gate.measured() * 1e4).round() / 1e4;
        table.row([
            Cell::from(gate.name()),
            Cell::from(measured.to_string()),
            Cell::from(gate.wanted()),
            Cell::from(if gate.is_met() { "met" } else { "MISSED" }),
        ]);
    }
    table
}

/// The command line without the folder of its program, which differs between machines.
fn without_folder(command: &str) -> String {
    let (program, rest) = command.split_once(' ').unwrap_or((command, ""));
    let name = program.rsplit('/').next().unwrap_or(program);
    format!("{name} {rest}").trim_end().to_owned()
}

/// The schema of `result.json` that this build writes.
const SCHEMA: u32 = 1;

#[cfg(test)]
mod tests {
    use harness::workdir;
    use reporting::plot::{Axis, Plot, Series};

    use super::*;
    use crate::papers::chapter::Gate;

    fn chapter() -> Chapter {
        let mut chapter = Chapter::new("Hops");
        let mut table = Table::new("hops", "Hops by size.", &[("N", "")]);
        table.row([Cell::Count(128)]);
        chapter.tables.push(table);
        let plot = Plot::new("hops", "Hops", Axis::linear("N"), Axis::linear("hops"));
        chapter
            .plots
            .push(plot.with(Series::points("here", [(1.0, 1.0)])));
        chapter.gates.push(Gate::at_most("mean", 2.0, 1.0));
        chapter.note("One ring.");
        chapter
    }

    #[test]
    fn a_folder_holds_page_table_plot_and_gates_and_is_not_written_twice() {
        let work = workdir::create("report");
        let report = Report::begin("trial", "A trial.");
        let write = || report.write(Some(&work), &[chapter()]).unwrap();
        let (first, second) = (write(), write());
        assert_ne!(first, second);
        let page = fs::read_to_string(first.join("README.md")).unwrap();
        for part in [
            "# trial",
            "gates: 0 of 1 met",
            "| mean | 2        | ≤ 1    | MISSED  |",
            "![hops](hops.svg)",
        ] {
            assert!(page.contains(part), "{part} in\n{page}");
        }
        assert_eq!(
            fs::read_to_string(first.join("hops.csv")).unwrap(),
            "N\n128\n"
        );
        let result = fs::read(first.join("result.json")).unwrap();
        let result: serde_json::Value = serde_json::from_slice(&result).unwrap();
        assert_eq!(result["gates"][0]["met"], false);
    }

    #[test]
    fn programs_are_named_without_their_folder() {
        assert_eq!(
            without_folder("/a/b/sim papers --quick"),
            "sim papers --quick"
        );
        assert_eq!(without_folder("sim"), "sim");
    }
}
