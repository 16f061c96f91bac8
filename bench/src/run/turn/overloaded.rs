//! A turn with more requests than a ring can carry. Busy nodes answer late, and the others must not
//! take them for dead.

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::Result;
use http_client::metrics;
use reporting::IntervalStats;

use super::{Given, Turns};
use crate::measure::{Figures, Measure};
use crate::run::watch::Watch;
use crate::scenario::Load;
use crate::subjects::subject::Running;

impl Turns<'_> {
    pub(super) fn overloaded(
        &self,
        running: &Running,
        load: &Load,
        given: Given,
        folder: &Path,
    ) -> Result<Figures> {
        let run = self.run(running, load, given)?;
        let watch = Watch::start(running.admins(), Served::look);
        let outcome = run.carry_out(&self.binaries.loadgen, folder)?;
        let served = watch.stop()?;
        let (counts, wall_s) = (&outcome.summary.counts, outcome.summary.wall_s);
        Ok(Figures::from([
            (Measure::MovedSlots, served.moved),
            (Measure::OfferedRate, counts.intended as f64 / wall_s),
            (Measure::Rate, rate(&outcome.summary.intervals)),
        ]))
    }
}

/// Answers a second. The last second also has the answers that came after its end, so it counts
/// only if it is the only one.
fn rate(intervals: &[IntervalStats]) -> f64 {
    let counted = || intervals.iter().take(intervals.len().max(2) - 1);
    let answers: u64 = counted().map(|it| it.completed).sum();
    answers as f64 / counted().map(|it| it.length_s).sum::<f64>()
}

/// The number of slots that each node serves, and how many of them have changed hands.
#[derive(Debug, Default)]
struct Served {
    last: BTreeMap<usize, f64>,
    moved: f64,
}

impl Served {
    fn look(&mut self, node: usize, page: &str) {
        let Some(slots) = metrics::sum(page, "chordite_slots_served") else {
            return;
        };
        let before = self.last.insert(node, slots).unwrap_or(slots);
        // Another node gets a slot that one loses, so losses alone are counted.
        self.moved += (before - slots).max(0.0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_after_the_end_do_not_raise_the_rate() {
        let seconds = [90, 110, 700].map(|completed| IntervalStats {
            completed,
            length_s: 1.0,
            ..IntervalStats::default()
        });
        assert_eq!((rate(&seconds), rate(&seconds[..1])), (100.0, 90.0));
    }

    #[test]
    fn a_slot_that_comes_back_has_moved_twice() {
        let mut served = Served::default();
        for (node, slots) in [(0, 10), (1, 6), (0, 9), (1, 7), (0, 10), (1, 6)] {
            served.look(node, &format!("chordite_slots_served {slots}\n"));
        }
        assert_eq!(served.moved, 2.0);
    }
}
