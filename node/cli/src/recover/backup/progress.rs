//! The progress of a backup, a restore or an import.

use std::time::{Duration, Instant};

use data::backup::Entry;
use indicatif::HumanBytes;

use crate::print;

/// Counts entries, and writes a line to standard error now and then.
pub(super) struct Progress {
    verb: &'static str,
    pub(super) keys: u64,
    keys_total: Option<u64>,
    bytes: u64,
    told: Instant,
}

impl Progress {
    pub(super) fn new(verb: &'static str, keys_total: Option<u64>) -> Self {
        Self {
            verb,
            keys: 0,
            keys_total,
            bytes: 0,
            told: Instant::now(),
        }
    }

    pub(super) fn add(&mut self, entries: &[Entry<'_>]) {
        self.keys += entries.len() as u64;
        self.bytes += entries.iter().map(|it| it.value.len() as u64).sum::<u64>();
        if self.told.elapsed() >= PERIOD {
            let percent = self
                .keys_total
                .map(|total| format!(", {} %", (100 * self.keys / total.max(1)).min(100)));
            eprintln!(
                "{} so far: {}{}",
                self.verb,
                self.amount(),
                percent.unwrap_or_default()
            );
            self.told = Instant::now();
        }
    }

    pub(super) fn amount(&self) -> String {
        format!(
            "{} with {} of values",
            print::count(self.keys, "key"),
            HumanBytes(self.bytes)
        )
    }
}

const PERIOD: Duration = Duration::from_secs(2);
