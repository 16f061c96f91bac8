//! Reports the progress of a rewrite before every disk operation: to a terminal, to `/readyz`, or
//! to code that checks for a signal to stop. The receiver may return an error. The rewrite then
//! ends at once and leaves the same files as a crash at that moment.

use std::{fmt, io};

use storage::wal::recovery::RecoveryReport;

use super::RewriteError;

/// The phase of a rewrite.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Phase {
    /// Reads the old generation.
    #[default]
    Reading,
    /// Writes the new generation.
    Writing,
    /// Reads the new generation back.
    Checking,
    /// Makes the new generation the one in use and removes the old one.
    Switching,
}

/// The progress of a rewrite.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Progress {
    pub phase: Phase,
    /// Bytes read in this phase, of the old or the new generation.
    pub bytes_read: u64,
    /// Bytes to be read in this phase.
    pub bytes_total: u64,
    /// Puts and deletes read in this phase.
    pub records_read: u64,
    pub records_written: u64,
    /// Records to be written, once their number is known.
    pub records_total: u64,
    /// Disk operations so far, including the next one.
    pub operations: u64,
}

/// Reports progress to a function of the caller.
pub struct Watch<'a> {
    progress: Progress,
    /// The progress before the current shard, to which its recovery adds.
    before: Progress,
    tell: &'a mut dyn FnMut(&Progress) -> io::Result<()>,
}

impl Phase {
    /// The name of the phase, for people.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::Reading => "reading",
            Self::Writing => "writing",
            Self::Checking => "reading back",
            Self::Switching => "switching over",
        }
    }
}

/// The progress in words. It has no rate, because only the caller knows the time.
impl fmt::Display for Progress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = self.phase.word();
        match self.phase {
            Phase::Reading | Phase::Checking => {
                // The first blocks are read twice, but the total contains them once.
                let (read, total) = (self.bytes_read.min(self.bytes_total), self.bytes_total);
                let percent = read.saturating_mul(100).checked_div(total).unwrap_or(100);
                let (read, total) = (read / MEGABYTE, total / MEGABYTE);
                write!(f, "{word}, {percent} %, {read} of {total} MB, ")?;
                write!(f, "{} records", self.records_read)
            }
            Phase::Writing => {
                let (written, total) = (self.records_written, self.records_total);
                write!(f, "{word}, {written} of {total} records")
            }
            Phase::Switching => f.write_str(word),
        }
    }
}

impl<'a> Watch<'a> {
    /// Reports to `tell`. An error from it ends the rewrite.
    pub fn new(tell: &'a mut dyn FnMut(&Progress) -> io::Result<()>) -> Self {
        Self {
            progress: Progress::default(),
            before: Progress::default(),
            tell,
        }
    }

    /// Begins a phase in which `bytes_total` bytes will be read.
    pub fn begin(&mut self, phase: Phase, bytes_total: u64) {
        self.progress = Progress {
            phase,
            bytes_read: 0,
            bytes_total,
            records_read: 0,
            ..self.progress
        };
        self.before = self.progress;
    }

    pub(crate) const fn expect_records(&mut self, records: u64) {
        self.progress.records_total = records;
    }

    pub(crate) const fn wrote_record(&mut self) {
        self.progress.records_written += 1;
    }

    /// Updates the progress from the recovery of the current shard.
    pub(crate) const fn is_reading(&mut self, report: &RecoveryReport) {
        self.progress.bytes_read = self.before.bytes_read + report.bytes_read;
        self.progress.records_read = self.before.records_read + report.records;
    }

    /// The recovery of the current shard has ended.
    pub(crate) const fn has_read(&mut self) {
        self.before = self.progress;
    }

    /// Reports the progress before a disk operation.
    pub(crate) fn step(&mut self) -> Result<(), RewriteError> {
        self.progress.operations += 1;
        (self.tell)(&self.progress).map_err(RewriteError::Stopped)
    }
}

const MEGABYTE: u64 = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn progress_is_told_in_words() {
        let reading = Progress {
            bytes_read: 30_000_000,
            bytes_total: 120_000_000,
            records_read: 7,
            ..Progress::default()
        };
        assert_eq!(
            reading.to_string(),
            "reading, 25 %, 30 of 120 MB, 7 records"
        );
        let writing = Progress {
            phase: Phase::Writing,
            records_written: 5,
            records_total: 9,
            ..Progress::default()
        };
        assert_eq!(writing.to_string(), "writing, 5 of 9 records");
    }
}
