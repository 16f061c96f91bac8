//! Shows the current step on standard error: with a spinner on a terminal, as plain lines
//! elsewhere. Standard output holds only results.

use std::io::IsTerminal;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

#[derive(Debug)]
pub(crate) struct Steps {
    bar: ProgressBar,
    plain: bool,
    start: Instant,
}

impl Steps {
    #[must_use]
    pub(crate) fn new(total: u64) -> Self {
        let bar = ProgressBar::new(total);
        if let Ok(style) = ProgressStyle::with_template(TEMPLATE) {
            bar.set_style(style);
        }
        bar.enable_steady_tick(TICK);
        Self {
            bar,
            plain: !std::io::stderr().is_terminal(),
            start: Instant::now(),
        }
    }

    /// Starts the next step and shows `what` it does.
    pub(crate) fn next(&self, what: impl Into<String>) {
        let what = what.into();
        if self.plain {
            let after = self.start.elapsed().as_secs_f64();
            eprintln!("{after:6.1} s  {what}");
        }
        self.bar.inc(1);
        self.bar.set_message(what);
    }

    /// Prints text between the steps, on standard output.
    pub(crate) fn print(&self, text: &str) {
        self.bar.suspend(|| print!("{text}"));
    }
}

impl Drop for Steps {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

const TEMPLATE: &str = "{spinner} {pos}/{len} {elapsed} {wide_msg}";
const TICK: Duration = Duration::from_millis(100);
