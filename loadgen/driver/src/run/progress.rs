//! Shows the progress of a run on standard error: a live line on a terminal, otherwise a plain line
//! every few seconds. Standard output holds only the result.

use std::io::{self, IsTerminal};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

use super::timeline::Second;
use crate::console::say;
use crate::plan::Plan;

pub(crate) struct Progress {
    show: Show,
    /// Number of keys written by each thread.
    preloaded: Vec<u64>,
    keys: u64,
    /// Length of warm-up and measured part together, if known.
    length: Option<Duration>,
    warmup: Duration,
    begun: Option<Instant>,
    printed: Instant,
    news: String,
}

enum Show {
    Nothing,
    Live(ProgressBar),
    Lines,
}

impl Progress {
    pub(crate) fn new(plan: &Plan) -> Self {
        let show = if plan.quiet {
            Show::Nothing
        } else if io::stderr().is_terminal() {
            Show::Live(live_line())
        } else {
            Show::Lines
        };
        Self {
            show,
            preloaded: vec![0; plan.threads as usize],
            keys: plan.data.keys,
            length: plan.duration.map(|duration| duration + plan.warmup),
            warmup: plan.warmup,
            begun: None,
            printed: Instant::now(),
            news: "connecting".to_owned(),
        }
    }

    /// Thread `thread` has written `stored` keys so far.
    pub(crate) fn preloaded(&mut self, thread: u32, stored: u64) {
        if let Some(known) = self.preloaded.get_mut(thread as usize) {
            *known = stored;
        }
        let stored: u64 = self.preloaded.iter().sum();
        self.news = format!("preload: {stored} of {} keys", self.keys);
        self.share(stored as f64 / self.keys.max(1) as f64);
    }

    /// The last check has read so many of `all` values.
    pub(crate) fn checked(&mut self, read: u64, all: u64) {
        self.news = format!("check: {read} of {all} values");
        self.share(read as f64 / all as f64);
    }

    /// A second of the measured part is complete.
    pub(crate) fn second(
        &mut self,
        Second {
            stats: second,
            latency,
        }: &Second,
    ) {
        let rate = second.completed as f64 / second.length_s;
        let [p50, _, p99, .., max] = latency.times().map(|time| match latency.percentiles.count {
            0 => "-".to_owned(),
            _ => time.text(|us| format!("{us:.1}")),
        });
        self.news = format!(
            "{:>4.0} s  {rate:>10.0} req/s  p50 {p50:>9} us  p99 {p99:>9} us  max {max:>9} us  errors {}",
            second.start_s + second.length_s,
            second.errors,
        );
        self.tick();
    }

    /// Refreshes the line as time passes.
    pub(crate) fn tick(&mut self) {
        let begun = *self.begun.get_or_insert_with(Instant::now);
        let elapsed = begun.elapsed();
        if elapsed < self.warmup {
            self.news = "warming up".to_owned();
        }
        let length = self.length.map(|length| length.as_secs_f64());
        self.share(length.map_or(0.0, |length| elapsed.as_secs_f64() / length));
    }

    pub(crate) fn finish(&mut self) {
        if let Show::Live(bar) = &self.show {
            bar.finish_and_clear();
        }
    }

    fn share(&mut self, share: f64) {
        match &self.show {
            Show::Nothing => {}
            Show::Live(bar) => {
                bar.set_position((share.clamp(0.0, 1.0) * STEPS as f64) as u64);
                bar.set_message(self.news.clone());
            }
            Show::Lines if self.printed.elapsed() >= LINE_EVERY => {
                self.printed = Instant::now();
                say(&self.news);
            }
            Show::Lines => {}
        }
    }
}

fn live_line() -> ProgressBar {
    let style = ProgressStyle::with_template("{bar:24} {percent:>3} %  {msg}");
    let bar = ProgressBar::new(STEPS);
    bar.set_style(style.expect("the template is valid").progress_chars("=> "));
    bar
}

const STEPS: u64 = 1_000;

const LINE_EVERY: Duration = Duration::from_secs(3);
