//! Decides whether one more node may end. A key needs a majority of its own hosts, and with virtual nodes any
//! few hosts share some keys. So the size of the ring hardly matters.

use std::time::Instant;

use driver::protocol::probe::Sign;

use super::course::Course;
use super::script::{Event, What};
use crate::commands::view::journal::Fate;
use crate::commands::view::sight::{Sight, Stage};

#[derive(Clone, Copy)]
pub(super) struct Majority {
    /// The most nodes that may be away while each key keeps a majority.
    pub(super) away_max: usize,
    pub(super) care: Care,
    /// Whether nodes stay away by plan, until the ring has retired them.
    pub(super) replaces: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Care {
    /// The ring exists only for this run.
    None,
    /// Only the plan itself may take a majority away.
    AsPlanned,
    /// `--keep-majority`.
    Keep,
}

impl Majority {
    pub(super) fn new(copies: usize, care: Care) -> Self {
        Self {
            away_max: copies.saturating_sub(1) / 2,
            care,
            replaces: false,
        }
    }

    /// The fate of the end of a `node`, if it has to be left out.
    pub(super) fn objection(self, sights: &[Sight], node: usize, now: Instant) -> Option<Fate> {
        let (mut ordered, mut others) = (0, 0);
        for (_, sight) in sights
            .iter()
            .enumerate()
            .filter(|it| it.0 != node && it.1.is_in_ring())
        {
            // A command that has shown no effect may still have one.
            let is_replaced = self.replaces && sight.has_gone_alone();
            if is_replaced || sight.is_joining || sight.order.is_some() && !sight.is_overdue(now) {
                ordered += 1;
            } else if sight.stage != Stage::Member || sight.sign != Sign::Serves {
                others += 1;
            }
        }
        match self.care {
            _ if ordered + others < self.away_max => None,
            Care::AsPlanned | Care::Keep if ordered < self.away_max => Some(Fate::Dropped(
                "another node was down, and keys would have lost their majority",
            )),
            Care::Keep => Some(Fate::Spared),
            Care::None | Care::AsPlanned => None,
        }
    }

    pub(super) fn warning(self, course: &Course) -> Option<String> {
        let verb = match course {
            _ if self.care != Care::AsPlanned => return None,
            Course::Script(events) if most_away(events) <= self.away_max => return None,
            _ if self.away_max == 0 => return Some(FEW_COPIES.to_owned()),
            Course::Script(_) => "takes",
            Course::Habits(_) => "may take",
        };
        Some(format!(
            "warning: this plan {verb} more than {} of the nodes away at once. Keys then lose their majority, \
             and requests fail. --keep-majority skips such events",
            self.away_max
        ))
    }
}

/// The most nodes that a script has away at the same time, if each one returns at once.
fn most_away(events: &[Event]) -> usize {
    let ends = || {
        events
            .iter()
            .filter(|it| matches!(it.what, What::End { .. }))
    };
    let away_at = |at| {
        ends()
            .filter(|it| (it.at..=it.ends_at()).contains(&at))
            .count()
    };
    ends().map(|it| away_at(it.at)).max().unwrap_or(0)
}

const FEW_COPIES: &str =
    "warning: with fewer than three copies, each end takes a majority of some keys away";

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::commands::fleet::End;
    use crate::commands::view::sight::Order;

    #[test]
    fn an_end_is_left_out_for_a_dead_host_or_for_the_flag() {
        let objects = |copies, ordered, dead| {
            let mut sights =
                Vec::from_iter((0..7).map(|_| Sight::new(Stage::Member, Instant::now())));
            sights[..dead]
                .iter_mut()
                .for_each(|it: &mut Sight| it.stage = Stage::Ended(End::Kill));
            for sight in sights.iter_mut().rev().take(ordered) {
                sight.order = Some(Order {
                    end: End::Kill,
                    event: 0,
                    recalled_at: None,
                });
            }
            [Care::None, Care::AsPlanned, Care::Keep].map(|it| {
                Majority::new(copies, it)
                    .objection(&sights, 3, Instant::now())
                    .is_some()
            })
        };
        assert_eq!(
            [objects(3, 0, 0), objects(5, 0, 1), objects(5, 1, 0)],
            [[false; 3]; 3]
        );
        assert_eq!(
            [objects(3, 0, 1), objects(5, 1, 1)],
            [[false, true, true]; 2]
        );
        assert_eq!(objects(3, 1, 0), [false, false, true]);
        let sights = [Stage::Member, Stage::Retired, Stage::Rumoured]
            .map(|it| Sight::new(it, Instant::now()));
        assert_eq!(
            Majority::new(3, Care::Keep).objection(&sights, 0, Instant::now()),
            None
        );
    }

    #[test]
    fn a_replaced_node_is_away_by_plan_until_it_is_retired() {
        let majority = Majority {
            replaces: true,
            ..Majority::new(3, Care::Keep)
        };
        let objection = |stage| {
            let sights = [Stage::Member, stage].map(|it| Sight::new(it, Instant::now()));
            majority.objection(&sights, 0, Instant::now())
        };
        let stages = [Stage::Ended(End::Kill), Stage::Retired];
        assert_eq!(stages.map(objection), [Some(Fate::Spared), None]);
    }

    #[test]
    fn a_node_that_does_not_return_counts_as_a_dead_host() {
        let now = Instant::now();
        let mut sights = [Stage::Member, Stage::Ended(End::Kill)].map(|it| Sight::new(it, now));
        sights[1].order = Some(Order {
            end: End::Kill,
            event: 0,
            recalled_at: Some(now),
        });
        let objection = |after_s| {
            Majority::new(3, Care::AsPlanned).objection(
                &sights,
                0,
                now + Duration::from_secs(after_s),
            )
        };
        assert_eq!([1, 60].map(|it| objection(it).is_some()), [false, true]);
    }

    #[test]
    fn only_a_script_whose_ends_overlap_gets_a_warning() {
        let warns = |second_s| {
            let what = What::End {
                node: None,
                end: End::Kill,
                absence: Duration::from_secs(5),
            };
            let events = [0, second_s].map(|at_s| Event {
                at: Duration::from_secs(at_s),
                what,
            });
            Majority::new(3, Care::AsPlanned)
                .warning(&Course::Script(events.into()))
                .is_some()
        };
        assert_eq!([4, 60].map(warns), [true, false]);
    }
}
