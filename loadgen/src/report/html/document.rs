//! Builds a page from top to bottom: verdict, headings, bar charts, plots and tables.

use std::fmt::Write as _;

use hdrhistogram::Histogram;

use super::escape;
use crate::report::table::{bars, round, time};
use crate::report::{Hops, Percentiles};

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

    pub fn drawing(&mut self, svg: &str) {
        let _ = writeln!(self.html, "<figure>{svg}</figure>");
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

    /// Appends the bars of a histogram of nanoseconds, with the same steps as in the terminal.
    pub fn histogram(&mut self, title: &str, latency: &Histogram<u64>) {
        let steps = bars(latency).into_iter().map(|bar| {
            let label = format!("{} – {}", time(bar.from_ns), time(bar.to_ns));
            (label.replace("us", "µs"), bar.count)
        });
        self.bars(title, &steps.collect::<Vec<_>>());
    }

    /// Appends a bar and the latency for each number of contacted nodes.
    pub fn hops(&mut self, title: &str, hops: &Hops) {
        let nodes = |count| format!("{count} {}", if count == 1 { "node" } else { "nodes" });
        let steps = hops.rpcs.iter().map(|bar| (nodes(bar.hops), bar.count));
        let title = format!("{title}: mean {:.2}", hops.rpcs_mean);
        self.bars(&title, &steps.collect::<Vec<_>>());
        if !hops.latency.is_empty() {
            let rows = hops
                .latency
                .iter()
                .map(|row| (nodes(row.rpcs), row.latency));
            self.table(&percentile_rows(rows));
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

/// A table of percentiles with its head. A percentile that needs more samples stays empty.
#[must_use]
pub fn percentile_rows(
    latencies: impl IntoIterator<Item = (String, Percentiles)>,
) -> Vec<Vec<String>> {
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
    for (name, it) in latencies {
        let rare = |us, count_min| match it.count >= count_min {
            true => round(us),
            false => String::new(),
        };
        rows.push(vec![
            name,
            round(it.count as f64),
            round(it.p50_us),
            round(it.p90_us),
            round(it.p99_us),
            rare(it.p99_9_us, 1_000),
            rare(it.p99_99_us, 10_000),
            round(it.max_us),
        ]);
    }
    rows
}

const STYLE: &str = "
body { font: 16px/1.45 system-ui, sans-serif; margin: 1rem auto; max-width: 64rem; padding: 0 1rem }
figure { margin: 1rem 0 }
svg { max-width: 100%; height: auto }
pre, .table { overflow-x: auto; margin: 1rem 0 }
table { border-collapse: collapse; font-variant-numeric: tabular-nums }
th, td { padding: .15rem .7rem; text-align: right; border-bottom: 1px solid #ddd }
.table tr > :first-child, caption { text-align: left }
caption, .good, .bad { font-weight: 600 }
.good, .bad { padding: .6rem 1rem; border-left: .4rem solid #2e7d4f; background: #e8f4ec }
.bad { border-color: #c0392b; background: #fbeae8 }
.bars { display: inline-table; vertical-align: top; width: min(30rem, 100%); margin: 0 1rem 1rem 0 }
.bars td { border: 0; padding: 0 .4rem; font-size: 14px; white-space: nowrap }
.bars td:last-child { width: 40% }
.bars div { height: .9rem; background: #0072b2 }
";
