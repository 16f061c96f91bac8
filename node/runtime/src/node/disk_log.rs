//! Warns of a disk that is late or hangs.

use std::path::Path;
use std::time::Instant;

use super::doubt_log::is_due;

#[derive(Default)]
pub(super) struct DiskLog {
    late_told_at: Option<Instant>,
    hang_told_at: Option<Instant>,
}

impl DiskLog {
    /// Logs what has changed since the last look at the disk of `dir`, and repeats what lasts.
    pub(super) fn look(&mut self, dir: &Path, is_late: bool, is_hung: bool) {
        let dir = dir.display();
        if is_hung {
            if is_due(&mut self.hang_told_at) {
                tracing::error!("the disk of {dir} hangs: {HANG_ADVICE}");
            }
        } else if self.hang_told_at.is_some() {
            *self = Self::default();
            tracing::info!("the disk of {dir} works again");
        } else if is_late && is_due(&mut self.late_told_at) {
            tracing::warn!(
                "a write to {dir} has waited for over a second: check the disk and its load"
            );
        }
    }
}

pub(crate) const HANG_ADVICE: &str = "check the device and its file system; other hosts serve its slots if enough of them are healthy";
