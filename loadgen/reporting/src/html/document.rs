//! Builds a page from top to bottom: verdict, headings, bar charts, plots and tables.

use std::fmt::Write as _;

use anyhow::Result;
use hdrhistogram::Histogram;
use latency::{Figures, Latencies};

use super::{Picture, escape};
use crate::Hops;
use crate::table::{bars, round, time};

/// A page for browsers. All text is escaped, except for drawings.
#[derive(Debug)]
pub struct Document {
    html: String,
}

impl Document {
    #[must_use]
    pub fn new(title: &str) -> Self {
        let title = escape(title);
        let html = format!(
            "<!doctype html>\n<html lang=\"en\">\n<meta charset=\"utf-8\">\n\
             <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
             <title>Chordite: {title}</title>\n<style>{STYLE}</style>\n<h1>{title}</h1>\n"
        );
        Self { html }
    }

    pub fn verdict(&mut self, is_good: bool, text: &str) {
        let class = if is_good { "good" } else { "bad" };
        let _ = writeln!(self.html, "<p class=\"{class}\">{}</p>", escape(text));
    }

    /// Appends an element such as `h2`, `p` or `pre`.
    pub fn element(&mut self, tag: &'static str, text: &str) {
        let _ = writeln!(self.html, "<{tag}>{}</{tag}>", escape(text));
    }

    /// Appends links, each with a relative address and a text.
    pub(crate) fn links(&mut self, links: impl Iterator<Item = (String, String)>) {
        let link = |(to, text): (String, String)| {
            format!(
                "<a href=\"{}\">{}</a>",
                escape(&to).replace('"', "&quot;"),
                escape(&text)
            )
        };
        let _ = writeln!(
            self.html,
            "<p>{}</p>",
            Vec::from_iter(links.map(link)).join(" · ")
        );
    }

    pub fn drawing(&mut self, svg: &str) {
        let _ = writeln!(self.html, "<figure>{svg}</figure>");
    }

    /// Appends pictures with their captions, side by side if the screen is wide enough.
    ///
    /// # Errors
    /// If a plot cannot be drawn.
    pub fn pictures(&mut self, pictures: &[Picture]) -> Result<()> {
        self.html += "<div class=\"pictures\">\n";
        for Picture { plot, caption } in pictures {
            let caption = format!("<figcaption>{}</figcaption>", escape(caption));
            self.drawing(&(plot.svg()? + &caption));
        }
        self.html += "</div>\n";
        Ok(())
    }

    /// The first row is the head.
    pub fn table(&mut self, rows: &[Vec<String>]) {
        self.html += "<div class=\"table\"><table>\n";
        for (index, row) in rows.iter().enumerate() {
            self.html += "<tr>";
            for cell in row {
                self.element(if index == 0 { "th" } else { "td" }, cell);
            }
            self.html += "</tr>\n";
        }
        self.html += "</table></div>\n";
    }

    /// Appends the bars of the answers, with the same steps as in the terminal, and one for the requests without
    /// an answer.
    pub fn latencies(&mut self, title: &str, latencies: &Latencies) {
        let steps = bars(latencies.answers()).into_iter().map(|bar| {
            let label = format!("{} – {}", time(bar.from_ns), time(bar.to_ns));
            (label.replace("us", "µs"), bar.count)
        });
        let mut steps = Vec::from_iter(steps);
        if latencies.unanswered() > 0 {
            steps.push(("no answer".to_owned(), latencies.unanswered()));
        }
        self.bars(title, &steps);
    }

    /// Like [`Self::latencies`], for a histogram of answers in nanoseconds.
    pub fn histogram(&mut self, title: &str, answers: &Histogram<u64>) {
        self.latencies(title, &Latencies::split(answers, 0));
    }

    /// Appends a bar and the latency for each number of hops.
    pub fn hops(&mut self, title: &str, hops: &Hops) {
        let label = |count| format!("{count} {}", if count == 1 { "hop" } else { "hops" });
        let steps = hops.rpcs.iter().map(|bar| (label(bar.hops), bar.count));
        let title = format!("{title}: mean {:.2}", hops.rpcs_mean);
        self.bars(&title, &steps.collect::<Vec<_>>());
        if !hops.latency.is_empty() {
            let rows = hops.latency.iter();
            self.table(&figure_rows(
                rows.map(|it| (label(it.rpcs), it.latency.into())),
            ));
        }
    }

    #[must_use]
    pub fn finish(self) -> String {
        self.html + "</html>\n"
    }

    fn bars(&mut self, title: &str, steps: &[(String, u64)]) {
        let counts = || steps.iter().map(|(_, count)| *count as f64);
        let (total, most) = (counts().sum::<f64>().max(1.0), counts().fold(1.0, f64::max));
        self.html += "<table class=\"bars\">";
        self.element("caption", title);
        for ((label, _), count) in steps.iter().zip(counts()) {
            let _ = writeln!(
                self.html,
                "<tr><td>{label}</td><td>{}</td><td>{:.2} %</td>\
                 <td><div style=\"width: {:.0}%\"></div></td></tr>",
                round(count),
                count * 100.0 / total,
                (count * 100.0 / most).ceil()
            );
        }
        self.html += "</table>\n";
    }
}

/// A table of percentiles with its head. A lower bound has `≥` before it, and a percentile that needs more
/// samples stays empty.
#[must_use]
pub fn figure_rows(latencies: impl IntoIterator<Item = (String, Figures)>) -> Vec<Vec<String>> {
    let head = [
        "latency in µs",
        "count",
        "p50",
        "p90",
        "p99",
        "p99.9",
        "p99.99",
        "max",
    ];
    let mut rows = vec![head.map(str::to_owned).to_vec()];
    for (name, figures) in latencies {
        let count = figures.percentiles.count;
        let times = figures.times().into_iter().zip([0, 0, 0, 1_000, 10_000, 0]);
        let times = times.map(|(time, count_min)| match count >= count_min {
            true => time.text(round),
            false => String::new(),
        });
        rows.push(
            [name, round(count as f64)]
                .into_iter()
                .chain(times)
                .collect(),
        );
    }
    rows
}

const STYLE: &str = "
body { font: 15px/1.45 system-ui, sans-serif; margin: .8rem auto; max-width: 80rem; padding: 0 1rem }
h1 { font-size: 1.4rem; margin: 0 }
code, p { overflow-wrap: anywhere }
figure { display: inline-block; vertical-align: top; max-width: 100%; margin: 0 .6rem 1rem 0 }
figcaption { font-size: 13px; line-height: 1.35; color: #444 }
.pictures { display: flex; flex-wrap: wrap; gap: 1rem 1.5rem }
.pictures figure { flex: 1 1 19rem; max-width: 26rem; margin: 0 }
.pictures svg { display: block; width: 100% }
svg { max-width: 100%; height: auto }
pre, .table { overflow-x: auto; margin: 1rem 0 }
table { border-collapse: collapse; font-variant-numeric: tabular-nums }
th, td { padding: .15rem .7rem; text-align: right; border-bottom: 1px solid #ddd }
td:not(:first-child) { white-space: nowrap }
.table tr > :first-child, caption { text-align: left }
caption { font-weight: 600 }
.good, .bad { margin: .5rem 0 .8rem; padding: .4rem .8rem }
.good, .bad { border-left: .4rem solid #2e7d4f; background: #e8f4ec }
.bad { border-color: #c0392b; background: #fbeae8 }
.bars { display: inline-table; vertical-align: top; width: min(30rem, 100%); margin: 0 1rem 1rem 0 }
.bars td { border: 0; padding: 0 .4rem; font-size: 14px; white-space: nowrap }
.bars td:last-child { width: 40% }
.bars div { height: .9rem; background: #0072b2 }
";
