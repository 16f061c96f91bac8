//! Renders the result of a run as text: figures, a latency histogram, hop counts and errors.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use hdrhistogram::Histogram;
use latency::{Figures, Latencies};

use super::RingMode;
use crate::review::Review;
use crate::{Churn, ChurnEvent, Hops, Kept, Summary, chord_paper, overview};

/// The details, and then the last screen. `latency` is the histogram behind the summary, in nanoseconds.
#[must_use]
pub fn render(summary: &Summary, latency: &Histogram<u64>, review: &Review) -> String {
    let mut page = Page::default();
    page.head(summary);
    page.figures(summary);
    page.latencies(&Latencies::split(latency, summary.figures().unanswered));
    for hops in &summary.hops {
        page.hops(hops);
    }
    page.faults(summary);
    if let Some(churn) = &summary.churn {
        page.churn(summary, churn);
    }
    for deviation in &summary.deviations {
        let _ = writeln!(page.text, "NOT AS PLANNED: {deviation}");
    }
    if let Some(churn) = summary
        .churn
        .as_ref()
        .filter(|it| it.is_planned() || it.ring.is_some())
    {
        page.text += &chord_paper::render(summary, churn);
    }
    format!("{}\n{}", page.text, overview::closing(summary, review))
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
            (Some(rate), Some(arrivals)) => {
                format!("open loop, {} req/s {arrivals}", overview::rate(rate))
            }
            _ => format!("closed loop, depth {}", load.depth),
        };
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
        line!(
            self,
            "{} answers to the requests of {:.2} s",
            round(summary.counts.completed as f64),
            summary.wall_s
        );
        line!(self);
        self.percentile_head();
        self.percentiles("latency", &summary.figures());
        if summary.operations.len() > 1 {
            for operation in &summary.operations {
                self.percentiles(
                    &format!("  {}", operation.kind),
                    &summary.figures_of(operation),
                );
            }
        }
        self.percentiles("service", &summary.service.into());
        if summary.send_lag.count > 0 {
            self.percentiles("send lag", &summary.send_lag.into());
        }
        if summary.figures().unanswered > 0 {
            line!(
                self,
                "≥ marks a lower bound: requests without an answer rank above all answers"
            );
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

    fn percentiles(&mut self, name: &str, figures: &Figures) {
        let times = std::iter::once(figures.mean()).chain(figures.times());
        let cells = String::from_iter(times.map(|time| format!(" {:>9}", time.text(micros))));
        line!(self, "{name:<10} {:>11}{cells}", figures.percentiles.count);
    }

    /// Bars on a logarithmic scale with three steps a decade, from the first to the last step that
    /// holds a sample. The requests without an answer have the last bar.
    pub fn latencies(&mut self, latencies: &Latencies) {
        let (steps, total) = (steps(latencies), latencies.len());
        let Some(most) = steps.values().copied().max() else {
            return;
        };
        let mut below = 0;
        for (step, &count) in &steps {
            below += count;
            let width = (count as f64 / most as f64 * BAR_WIDTH).round() as usize;
            line!(
                self,
                "{:<20} {:>6.2} % {:>8.3} % |{}",
                step.label(),
                percent(count, total),
                percent(below, total),
                bar(count, width),
            );
        }
        line!(self);
    }

    /// Several histograms side by side, on the same steps. The requests without an answer have the last row.
    pub fn latency_columns(&mut self, title: &str, columns: &[(&str, &Latencies)]) {
        let all = Vec::from_iter(columns.iter().map(|(_, latencies)| steps(latencies)));
        let mut head = format!("{title:<21}");
        for (name, _) in columns {
            let _ = write!(head, "{name:>8}{:COLUMN_BAR_WIDTH$}  ", "");
        }
        line!(self, "{}", head.trim_end());
        for step in BTreeSet::from_iter(all.iter().flat_map(BTreeMap::keys)) {
            let mut row = format!("{:<21}", step.label());
            for (steps, (_, latencies)) in all.iter().zip(columns) {
                let count = steps.get(step).copied().unwrap_or_default();
                let most = steps.values().copied().max().unwrap_or(1);
                let bar = bar(count, (count * COLUMN_BAR_WIDTH as u64 / most) as usize);
                let share = percent(count, latencies.len());
                let _ = write!(row, "{share:>6.2} % |{bar:COLUMN_BAR_WIDTH$}");
            }
            line!(self, "{}", row.trim_end());
        }
        line!(self);
    }

    pub fn hops(&mut self, hops: &Hops) {
        let total = hops.count();
        let name =
            |count: u64| format!("{count:>3} {:<4}", if count == 1 { "hop" } else { "hops" });
        line!(
            self,
            "hops of {}: mean {:.3}; {:.1} % from the arc cache; {} dead nodes met",
            hops.way,
            hops.rpcs_mean,
            percent(hops.cached, total),
            hops.dead_met,
        );
        for entry in &hops.rpcs {
            let width = (entry.count as f64 / total.max(1) as f64 * BAR_WIDTH).round() as usize;
            line!(
                self,
                "{:>13} {:>11} {:>8.3} % |{}",
                name(entry.hops),
                entry.count,
                percent(entry.count, total),
                "#".repeat(width),
            );
        }
        if !hops.latency.is_empty() {
            self.percentile_head();
        }
        for row in &hops.latency {
            self.percentiles(&name(row.rpcs), &row.latency.into());
        }
        line!(self);
    }

    fn churn(&mut self, summary: &Summary, churn: &Churn) {
        let counts = &summary.counts;
        let living = summary.intervals.iter().filter_map(|second| second.nodes);
        let was_ended = |at: usize, node: &str| {
            let last = churn.events[..at]
                .iter()
                .rfind(|it| it.node == node && (it.is_end() || it.what == "join"));
            last.is_some_and(ChurnEvent::is_end)
        };
        let events = churn.events.iter().enumerate();
        let returns = events.filter(|(at, it)| it.what == "ready" && was_ended(*at, &it.node));
        line!(
            self,
            "churn: {} to {} nodes; {} came back, {} joined; {} of {} lookups named a wrong \
             owner; {} requests repeated",
            living.clone().min().unwrap_or_default(),
            living.max().unwrap_or_default(),
            returns.count(),
            churn.events.iter().filter(|it| it.what == "join").count(),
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
        if churn.is_planned() || read > 0 {
            line!(
                self,
                "after the run: {read} values read, {lost} lost, {wrong} wrong, {old} old, \
                 {unread} unread"
            );
        }
        // Others have caused these events, so no plan tells of them.
        for event in churn.events.iter().filter(|_| !churn.is_planned()) {
            line!(
                self,
                "  at {:.1} s: {} {}",
                event.at_s,
                event.what,
                event.node
            );
        }
        if let Some(judged) = &churn.judged {
            self.text += &judged.to_string();
        }
        if let count @ 1.. = summary.dropped_events() {
            line!(self, "DROPPED: {count} of the events of this plan");
            for event in churn.course.split_terminator("; ") {
                line!(self, "  {event}");
            }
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
            let example = match &error.example {
                _ if error.kind == "timeout" && counts.late > 0 => {
                    format!(" ({} of them were answered late)", counts.late)
                }
                Some(text) => format!(" ({text})"),
                None => String::new(),
            };
            line!(self, "  {} {}{example}", error.count, error.kind);
        }
        let sent = || summary.sent();
        let ends = sent()
            .min_by_key(|it| it.1)
            .zip(sent().max_by_key(|it| it.1));
        if let Some((least, most)) = ends.filter(|_| sent().count() > 1) {
            line!(
                self,
                "requests to each target: from {} ({}) to {} ({})",
                least.1,
                least.0,
                most.1,
                most.0
            );
        }
        if counts.redirected > 0 {
            line!(self, "{} redirections followed", counts.redirected);
        }
        if counts.dials_to_ended > 0 {
            line!(
                self,
                "{} dials to nodes that were away (not errors)",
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
        for reason in &summary.bottleneck.reasons {
            line!(self, "BOTTLENECK: the generator limited this run: {reason}");
        }
    }
}

/// A row of a histogram.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Step {
    /// The answers from one number of nanoseconds to the next.
    Answers(u64, u64),
    NoAnswer,
}

impl Step {
    fn label(&self) -> String {
        match self {
            Self::Answers(from_ns, to_ns) => format!("{:>8} .. {}", time(*from_ns), time(*to_ns)),
            Self::NoAnswer => format!("{:>14}", "no answer"),
        }
    }
}

fn steps(latencies: &Latencies) -> BTreeMap<Step, u64> {
    let answers = bars(latencies.answers()).into_iter();
    let answers = answers.map(|bar| (Step::Answers(bar.from_ns, bar.to_ns), bar.count));
    let rest = Some((Step::NoAnswer, latencies.unanswered())).filter(|it| it.1 > 0);
    answers.chain(rest).collect()
}

/// A dot stands for a count that is too small for a bar.
fn bar(count: u64, width: usize) -> String {
    match (count, width) {
        (1.., 0) => ".".to_owned(),
        _ => "#".repeat(width),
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

/// 1, 2 and 5 of every decade, from 1 µs to beyond a day.
fn edges() -> impl Iterator<Item = u64> {
    (3..15).flat_map(|decade| [1, 2, 5].map(|step| step * 10u64.pow(decade)))
}

pub(crate) fn targets(targets: &[String]) -> String {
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
pub fn micros(us: f64) -> String {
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
pub fn round(number: f64) -> String {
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
    use crate::{ErrorCount, HopCount, Percentiles};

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
        let page = render(&summary, &latency, &Review::default());
        for text in [
            "60.0",
            "50 us .. 100 us",
            "1 hop ",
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
