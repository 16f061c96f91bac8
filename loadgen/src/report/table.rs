//! Renders the result of a run as text: figures, a latency histogram, hop counts and errors.

use std::collections::BTreeSet;
use std::fmt::Write as _;

use hdrhistogram::Histogram;

use super::RingMode;
use crate::report::chord_paper;
use crate::report::{Churn, Hops, Kept, Percentiles, Summary};

/// `latency` is the histogram behind the summary, in nanoseconds.
#[must_use]
pub fn render(summary: &Summary, latency: &Histogram<u64>) -> String {
    let mut page = Page::default();
    page.head(summary);
    page.figures(summary);
    page.histogram(latency);
    for hops in &summary.hops {
        page.hops(hops);
    }
    page.faults(summary);
    if let Some(churn) = &summary.churn {
        page.churn(summary, churn);
        page.text += &chord_paper::render(summary, churn);
    }
    page.text
}

#[derive(Default)]
pub struct Page {
    pub text: String,
}

/// Appends a line to the page.
macro_rules! line {
    ($page:expr) => { $page.text.push('\n') };
    ($page:expr, $($what:tt)*) => {
        writeln!($page.text, $($what)*).expect("writing to a string cannot fail")
    };
}

impl Page {
    fn head(&mut self, summary: &Summary) {
        let load = &summary.workload;
        let pace = match (load.rate_per_s, &load.arrivals) {
            (Some(rate), Some(arrivals)) => format!("open loop, {} req/s {arrivals}", round(rate)),
            _ => format!("closed loop, depth {}", load.depth),
        };
        line!(self);
        line!(
            self,
            "{} · {} · {} connections to {} · {} threads · seed {}",
            summary.protocol,
            pace,
            load.connections,
            targets(&summary.targets),
            load.threads,
            load.seed,
        );
        let zipf = load
            .zipf_theta
            .map_or(String::new(), |theta| format!(" {theta}"));
        let mix = load.mix.as_ref();
        let mix = mix.map_or(String::new(), |name| format!("{name}: "));
        if summary.protocol != "echo" {
            line!(
                self,
                "{} keys {}{zipf} · values {} B · {mix}{:.0} % puts · {:.0} % lookups{}",
                round(load.keys as f64),
                load.distribution,
                load.value_bytes,
                load.put_ratio * 100.0,
                load.lookup_ratio * 100.0,
                if load.preload { " · preloaded" } else { "" },
            );
        }
        if let Some(mode) = RingMode::line(summary) {
            line!(self, "{mode}");
        }
        line!(self);
    }

    fn figures(&mut self, summary: &Summary) {
        let counts = &summary.counts;
        let throughput = summary.metric("throughput").unwrap_or_default();
        line!(
            self,
            "{} answers in {:.2} s: {} req/s",
            round(counts.completed as f64),
            summary.wall_s,
            round(throughput),
        );
        line!(self);
        self.percentile_head();
        self.percentiles("latency", &summary.latency);
        if summary.operations.len() > 1 {
            for operation in &summary.operations {
                self.percentiles(&format!("  {}", operation.kind), &operation.latency);
            }
        }
        self.percentiles("service", &summary.service);
        if summary.send_lag.count > 0 {
            self.percentiles("send lag", &summary.send_lag);
        }
        line!(self);
    }

    fn percentile_head(&mut self) {
        line!(
            self,
            "{:<10} {:>11} {:>9} {:>9} {:>9} {:>9} {:>9} {:>9} {:>9}",
            "us",
            "count",
            "mean",
            "p50",
            "p90",
            "p99",
            "p99.9",
            "p99.99",
            "max"
        );
    }

    fn percentiles(&mut self, name: &str, p: &Percentiles) {
        line!(
            self,
            "{name:<10} {:>11} {:>9} {:>9} {:>9} {:>9} {:>9} {:>9} {:>9}",
            p.count,
            micros(p.mean_us),
            micros(p.p50_us),
            micros(p.p90_us),
            micros(p.p99_us),
            micros(p.p99_9_us),
            micros(p.p99_99_us),
            micros(p.max_us),
        );
    }

    /// Bars on a logarithmic scale with three steps a decade, from the first to the last step that
    /// holds a sample.
    pub fn histogram(&mut self, latency: &Histogram<u64>) {
        let total = latency.len();
        if total == 0 {
            return;
        }
        let bars = bars(latency);
        let most = bars.iter().map(|bar| bar.count).max().unwrap_or(1).max(1);
        let mut below = 0;
        for bar in &bars {
            below += bar.count;
            let width = (bar.count as f64 / most as f64 * BAR_WIDTH).round() as usize;
            let mark = if bar.count > 0 && width == 0 { "." } else { "" };
            line!(
                self,
                "{:>8} .. {:<8} {:>6.2} % {:>8.3} % |{}{mark}",
                time(bar.from_ns),
                time(bar.to_ns),
                percent(bar.count, total),
                percent(below, total),
                "#".repeat(width),
            );
        }
        line!(self);
    }

    /// Several histograms side by side, on the same steps.
    pub fn histograms(&mut self, title: &str, columns: &[(&str, &Histogram<u64>)]) {
        let all = Vec::from_iter(columns.iter().map(|(_, latency)| bars(latency)));
        let steps = all.iter().flatten().map(|bar| (bar.from_ns, bar.to_ns));
        let mut head = format!("{title:<21}");
        for (name, _) in columns {
            let _ = write!(head, "{name:>8}{:COLUMN_BAR_WIDTH$}  ", "");
        }
        line!(self, "{}", head.trim_end());
        for (from_ns, to_ns) in BTreeSet::from_iter(steps) {
            let mut row = format!("{:>8} .. {:<9}", time(from_ns), time(to_ns));
            for (bars, (_, latency)) in all.iter().zip(columns) {
                let count = bars
                    .iter()
                    .find(|bar| bar.to_ns == to_ns)
                    .map_or(0, |bar| bar.count);
                let most = bars.iter().map(|bar| bar.count).max().unwrap_or(1);
                let width = (count * COLUMN_BAR_WIDTH as u64 / most) as usize;
                let bar = if count > 0 && width == 0 {
                    ".".to_owned()
                } else {
                    "#".repeat(width)
                };
                let _ = write!(
                    row,
                    "{:>6.2} % |{bar:COLUMN_BAR_WIDTH$}",
                    percent(count, latency.len())
                );
            }
            line!(self, "{}", row.trim_end());
        }
        line!(self);
    }

    pub fn hops(&mut self, hops: &Hops) {
        let total: u64 = hops.rpcs.iter().map(|entry| entry.count).sum();
        line!(
            self,
            "hops of {}: mean {:.3} rpcs, {:.3} forwards; {:.1} % from the arc cache; \
             {} dead nodes met",
            hops.way,
            hops.rpcs_mean,
            hops.forwards_mean,
            percent(hops.cached, total),
            hops.dead_met,
        );
        for entry in &hops.rpcs {
            let width = (entry.count as f64 / total.max(1) as f64 * BAR_WIDTH).round() as usize;
            line!(
                self,
                "{:>8} {:<4} {:>11} {:>8.3} % |{}",
                entry.hops,
                if entry.hops == 1 { "rpc" } else { "rpcs" },
                entry.count,
                percent(entry.count, total),
                "#".repeat(width),
            );
        }
        if !hops.latency.is_empty() {
            self.percentile_head();
        }
        for row in &hops.latency {
            let unit = if row.rpcs == 1 { "rpc" } else { "rpcs" };
            self.percentiles(&format!("{:>3} {unit}", row.rpcs), &row.latency);
        }
        line!(self);
    }

    fn churn(&mut self, summary: &Summary, churn: &Churn) {
        let counts = &summary.counts;
        let living = summary.intervals.iter().filter_map(|second| second.nodes);
        let count = |wanted: &[&str]| {
            let events = churn.events.iter();
            events.filter(|it| wanted.contains(&&*it.what)).count()
        };
        line!(
            self,
            "churn: {} to {} nodes; {} came back, {} joined; {} of {} lookups named a wrong \
             owner; {} requests repeated",
            living.clone().min().unwrap_or_default(),
            living.max().unwrap_or_default(),
            count(&["start", "resume"]),
            count(&["join"]),
            counts.misdirected,
            summary.lookups(),
            counts.repeated,
        );
        let Kept {
            read,
            lost,
            wrong,
            old,
            unread,
        } = churn.kept;
        line!(
            self,
            "after the run: {read} values read, {lost} lost, {wrong} wrong, {old} old, \
             {unread} unread"
        );
        if let Some(judged) = &churn.judged {
            self.text += &judged.to_string();
        }
    }

    fn faults(&mut self, summary: &Summary) {
        let counts = &summary.counts;
        line!(
            self,
            "verified {} · wrong {} · lost {} · absent {} · errors {} · late {} · unsent {}",
            counts.verified,
            counts.wrong,
            counts.lost,
            counts.absent,
            summary.errors_total(),
            counts.late,
            counts.unsent,
        );
        if counts.old > 0 {
            line!(self, "{} reads found an old value", counts.old);
        }
        if counts.superseded > 0 {
            line!(
                self,
                "superseded {}: writes whose confirming read found another write's value",
                counts.superseded,
            );
        }
        if summary.lookups() + counts.unanswered_lookups > 0 {
            line!(
                self,
                "lookups: {} answered, {} without an answer",
                summary.lookups(),
                counts.unanswered_lookups,
            );
        }
        for error in &summary.errors {
            let example = error
                .example
                .as_ref()
                .map_or(String::new(), |text| format!(" ({text})"));
            line!(self, "  {} {}{example}", error.count, error.kind);
        }
        if counts.redirected > 0 {
            line!(self, "{} redirections followed", counts.redirected);
        }
        if counts.dials_to_ended > 0 {
            line!(
                self,
                "{} dials to nodes that this run had ended (not errors)",
                counts.dials_to_ended
            );
        }
        let generator = &summary.generator;
        line!(
            self,
            "generator: {:.2} s CPU ({:.2} user, {:.2} system), {:.2} us a request, busiest thread \
             {:.0} %",
            generator.cpu_s,
            generator.cpu_user_s,
            generator.cpu_sys_s,
            generator.cpu_per_request_us,
            generator.busy * 100.0,
        );
        if !summary.io_driver.is_empty() {
            line!(self, "I/O driver: {}", summary.io_driver);
        }
        for outage in &summary.outages {
            line!(
                self,
                "OUTAGE: {} was unreachable for {:.1} s, from second {:.1}: {}",
                outage.target,
                outage.length_s,
                outage.start_s,
                outage.reason
            );
        }
        if let Some(why) = &summary.failure {
            line!(self, "FAILED: {why}");
        }
        for reason in &summary.bottleneck.reasons {
            line!(self, "BOTTLENECK: the generator limited this run: {reason}");
        }
    }
}

pub(crate) struct Bar {
    pub(crate) from_ns: u64,
    pub(crate) to_ns: u64,
    pub(crate) count: u64,
}

/// Counts every sample in the step that contains its recorded value.
pub(crate) fn bars(latency: &Histogram<u64>) -> Vec<Bar> {
    let mut edges = edges();
    let mut bars: Vec<Bar> = Vec::new();
    for step in latency.iter_recorded() {
        let value = step.value_iterated_to();
        while bars.last().is_none_or(|bar| bar.to_ns <= value)
            && let Some(to_ns) = edges.next()
        {
            let from_ns = bars.last().map_or(0, |bar| bar.to_ns);
            bars.push(Bar {
                from_ns,
                to_ns,
                count: 0,
            });
        }
        if let Some(bar) = bars.last_mut() {
            bar.count += step.count_since_last_iteration();
        }
    }
    let first = bars.iter().position(|bar| bar.count > 0).unwrap_or(0);
    bars.split_off(first)
}

/// 1, 2 and 5 of every decade, from 1 µs to 500 s.
fn edges() -> impl Iterator<Item = u64> {
    (3..12).flat_map(|decade| [1, 2, 5].map(|step| step * 10u64.pow(decade)))
}

fn targets(targets: &[String]) -> String {
    match targets {
        [one] => one.clone(),
        [first, .., last] => format!("{} targets ({first} .. {last})", targets.len()),
        [] => String::new(),
    }
}

fn percent(part: u64, total: u64) -> f64 {
    part as f64 * 100.0 / total.max(1) as f64
}

/// Prints large times with fewer digits, so that columns stay narrow.
pub(crate) fn micros(us: f64) -> String {
    match us {
        us if us < 100.0 => format!("{us:.1}"),
        us if us < 1e6 => format!("{us:.0}"),
        us => format!("{:.2}s", us / 1e6),
    }
}

pub(crate) fn time(ns: u64) -> String {
    match ns {
        0 => "0".to_owned(),
        ns if ns < 1_000_000 => format!("{} us", ns / 1_000),
        ns if ns < 1_000_000_000 => format!("{} ms", ns / 1_000_000),
        ns => format!("{} s", ns / 1_000_000_000),
    }
}

/// A whole number with spaces between its thousands.
pub(crate) fn round(number: f64) -> String {
    let digits = format!("{number:.0}");
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(' ');
        }
        text.push(digit);
    }
    text
}

const BAR_WIDTH: f64 = 40.0;
const COLUMN_BAR_WIDTH: usize = 10;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::{ErrorCount, HopCount};

    #[test]
    fn thousands_are_set_apart() {
        assert_eq!(round(7.0), "7");
        assert_eq!(round(1_234_567.4), "1 234 567");
        assert_eq!(round(123_456.0), "123 456");
    }

    #[test]
    fn the_histogram_covers_all_samples_once() {
        let mut latency = Histogram::new(3).unwrap();
        for us in [40u64, 55, 60, 70, 150, 3_000] {
            latency.record(us * 1_000).unwrap();
        }
        let bars = bars(&latency);
        assert_eq!(bars.iter().map(|bar| bar.count).sum::<u64>(), 6);
        assert_eq!(
            (bars[0].from_ns, bars[0].to_ns, bars[0].count),
            (20_000, 50_000, 1)
        );
        assert_eq!(bars.last().unwrap().to_ns, 5_000_000);
    }

    #[test]
    fn the_page_shows_figures_hops_and_faults() {
        let mut latency = Histogram::new(3).unwrap();
        latency.record(60_000).unwrap();
        let mut summary = Summary {
            latency: Percentiles::of(&latency),
            ..Summary::default()
        };
        summary.hops.push(Hops {
            way: "requests".to_owned(),
            rpcs: vec![HopCount { hops: 1, count: 1 }],
            rpcs_mean: 1.0,
            ..Hops::default()
        });
        let example = Some("refused".to_owned());
        summary.errors.push(ErrorCount {
            kind: "connect".to_owned(),
            count: 2,
            example,
        });
        summary.bottleneck.reasons.push("too slow".to_owned());
        let page = render(&summary, &latency);
        for text in [
            "60.0",
            "50 us .. 100 us",
            "1 rpc ",
            "2 connect (refused)",
            "BOTTLENECK",
        ] {
            assert!(page.contains(text), "{text} is missing in {page}");
        }
        assert!(
            page.lines().all(|line| line.chars().count() <= 110),
            "{page}"
        );
    }
}
