//! Warns of slots in doubt, of slots that became known without all their hosts, and of slots for
//! which this host has no room.

use std::time::{Duration, Instant};

use engine::operators::member::advise_on_doubt;
use replication::DoubtReport;

#[derive(Default)]
pub(super) struct DoubtLog {
    last: DoubtReport,
    doubt_told_at: Option<Instant>,
    room_told_at: Option<Instant>,
    was_excluded: bool,
}

impl DoubtLog {
    /// Logs what has changed since the last report, and repeats what lasts.
    pub(super) fn look(&mut self, report: DoubtReport, exclusion: Option<&str>) {
        let last = &self.last;
        if report.presumed > last.presumed {
            tracing::warn!(
                slots = report.presumed - last.presumed,
                "doubt_wait has passed: slots are served from half of their hosts or more, and may \
                 have old values"
            );
        }
        if report.given_up > last.given_up {
            tracing::warn!(
                slots = report.given_up - last.given_up,
                "a loss was accepted: slots are served with the records in reach, and may lack values"
            );
        }
        if report.possibly_lost > last.possibly_lost {
            tracing::warn!(
                values = report.possibly_lost - last.possibly_lost,
                "values are set aside that may have been acknowledged, and are then lost: check whether \
                 a host has got an older data folder without `chordite wal distrust`"
            );
        }
        if !std::mem::replace(&mut self.was_excluded, exclusion.is_some()) && self.was_excluded {
            self.doubt_told_at = None;
        }
        // A moment of doubt is usual while hosts start.
        if report.in_doubt > 0 && last.in_doubt > 0 && is_due(&mut self.doubt_told_at) {
            // The cause may not be known yet, and the line stays in the log. So it names only safe steps.
            let advice = advise_on_doubt(report.in_doubt, &report.awaited, exclusion, false);
            tracing::warn!("{advice}");
        }
        if report.in_doubt == 0 && self.doubt_told_at.take().is_some() {
            tracing::info!("no slot is in doubt any more");
        }
        if report.without_room > 0 && is_due(&mut self.room_told_at) {
            tracing::warn!(
                slots = report.without_room,
                "this host has no room for some of its slots, so other hosts serve them: raise \
                 memory_max, or free disk space"
            );
        }
        self.last = report;
    }
}

pub(super) fn is_due(told_at: &mut Option<Instant>) -> bool {
    let is_due = told_at.is_none_or(|at| at.elapsed() >= WARNING_PAUSE);
    if is_due {
        *told_at = Some(Instant::now());
    }
    is_due
}

const WARNING_PAUSE: Duration = Duration::from_secs(60);
