//! The changes of the nodes that were seen, and where they differ from the plan.

use std::collections::BTreeMap;
use std::time::Instant;

use reporting::ChurnEvent;

use super::course::Course;
use super::sight::{AILING_MAX, Change, Sight, Stage};

#[derive(Default)]
pub(super) struct Journal {
    /// The start of the measured part.
    pub(super) begin: Option<Instant>,
    pub(super) sights: Vec<Sight>,
    changes: Vec<(Change, usize)>,
    /// The fate and the node of each event whose time has come. A script numbers its events, and others count up.
    fates: BTreeMap<usize, (Fate, Option<usize>)>,
    /// The things that nodes have done by themselves.
    surprises: Vec<(usize, &'static str)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fate {
    Happened,
    /// `--keep-majority` has left it out.
    Spared,
    Dropped(&'static str),
}

/// The journal in the form of a report.
pub(super) struct Record {
    /// The course, in which each dropped event of a script is marked with its reason.
    pub(super) course: String,
    pub(super) events: Vec<ChurnEvent>,
    pub(super) deviations: Vec<String>,
    /// The number of planned events that did not happen.
    pub(super) dropped: u64,
    pub(super) unplanned: u64,
    /// Whether orders have failed, and no planned event has happened.
    pub(super) is_futile: bool,
}

impl Journal {
    /// Adds a node that takes part from the start.
    pub(super) fn enrol(&mut self, stage: Stage, now: Instant) {
        if stage != Stage::Member {
            self.surprises
                .push((self.sights.len(), "was down before the run"));
        }
        self.sights.push(Sight::new(stage, now));
    }

    pub(super) fn note(&mut self, node: usize, change: Change) {
        self.changes.push((change, node));
    }

    /// Gives an input to the sight of a node, and compares a change with the node's order.
    pub(super) fn observe(
        &mut self,
        node: usize,
        input: impl FnOnce(&mut Sight) -> Option<Change>,
    ) {
        let Some(change) = input(&mut self.sights[node]) else {
            return;
        };
        self.note(node, change);
        match (self.sights[node].stage, self.sights[node].order) {
            (Stage::Ended(_), Some(order)) if !self.has_happened(order.event) => {
                self.settle(order.event, Some(node), Fate::Happened);
            }
            (Stage::Ended(_), _) => self.surprises.push((node, UNPLANNED)),
            (Stage::Starting, Some(order)) if order.recalled_at.is_none() => self
                .surprises
                .push((node, "came back before its return command")),
            _ => {}
        }
    }

    /// Whether a node was away or cut off at about this time. The probes see a change a little late.
    pub(super) fn was_away(&self, node: usize, at: Instant) -> bool {
        let own = || self.changes.iter().filter(|it| it.1 == node).map(|it| it.0);
        let last = own().filter(|it| it.0 <= at).max_by_key(|it| it.0);
        last.is_some_and(|it| !matches!(it.1, "ready" | "heal"))
            || own().any(|it| it.0 < at + AILING_MAX && at < it.0 + AILING_MAX)
    }

    /// The number for an event of a course without a script.
    pub(super) fn next_event(&self) -> usize {
        self.fates.len()
    }

    pub(super) fn has_happened(&self, event: usize) -> bool {
        self.fates
            .get(&event)
            .is_some_and(|it| it.0 == Fate::Happened)
    }

    /// An event that was seen has happened, whatever its command says afterwards.
    pub(super) fn settle(&mut self, event: usize, node: Option<usize>, fate: Fate) {
        if !self.has_happened(event) {
            self.fates.insert(event, (fate, node));
        }
    }

    pub(super) fn record(&self, course: &Course, names: &[String], now: Instant) -> Record {
        let mut changes = self.changes.clone();
        changes.sort_by_key(|((at, _), _)| *at);
        let event = |((at, what), node): (Change, usize)| ChurnEvent {
            at_s: at
                .saturating_duration_since(self.begin.unwrap_or(at))
                .as_secs_f64(),
            node: names[node].clone(),
            what: what.to_owned(),
        };
        let mut fates = self.fates.clone();
        let course = match course {
            Course::Habits(_) => course.to_string(),
            Course::Script(events) => {
                String::from_iter(events.iter().enumerate().map(|(number, event)| {
                    match fates.entry(number).or_insert((TOO_LATE, None)).0 {
                        Fate::Dropped(why) => format!("dropped ({why}): {}; ", event.describe()),
                        Fate::Spared => format!("skipped: {}; ", event.describe()),
                        Fate::Happened => format!("{}; ", event.describe()),
                    }
                }))
            }
        };
        let has = |fate| fates.values().any(|it| it.0 == fate);
        Record {
            course,
            events: changes.into_iter().map(event).collect(),
            deviations: self.deviations(fates.values(), names, now),
            dropped: fates
                .values()
                .filter(|it| matches!(it.0, Fate::Dropped(_)))
                .count() as u64,
            unplanned: self.surprises.iter().filter(|it| it.1 == UNPLANNED).count() as u64
                + self.sights.iter().map(|it| it.failed_starts).sum::<u64>(),
            is_futile: has(ORDER_FAILED) && !has(Fate::Happened),
        }
    }

    /// One sentence for each node and kind of deviation.
    fn deviations<'a>(
        &self,
        fates: impl Iterator<Item = &'a (Fate, Option<usize>)>,
        names: &[String],
        now: Instant,
    ) -> Vec<String> {
        let mut counts = BTreeMap::<String, u64>::new();
        let mut add = |text| *counts.entry(text).or_default() += 1;
        for (node, what) in &self.surprises {
            add(format!("{} {what}", names[*node]));
        }
        for (sight, name) in self.sights.iter().zip(names) {
            if sight.is_overdue(now) {
                add(format!("{name} did not come back after its return command"));
            }
            (0..sight.failed_starts).for_each(|_| add(format!("{name} ended during its start")));
        }
        for (fate, node) in fates {
            let event = node.map_or("an event".to_owned(), |it| {
                format!("the end of {}", names[it])
            });
            match fate {
                Fate::Happened => {}
                Fate::Spared => add(format!("{event} was skipped for --keep-majority")),
                Fate::Dropped(why) => add(format!("{event} was dropped, because {why}")),
            }
        }
        let sentence = |(text, count)| {
            if count == 1 {
                text
            } else {
                format!("{text} ({count} times)")
            }
        };
        counts.into_iter().map(sentence).collect()
    }
}

pub(super) const ORDER_FAILED: Fate = Fate::Dropped("its order failed");
pub(super) const NO_EFFECT: Fate = Fate::Dropped("its command had no effect");
pub(super) const TOO_LATE: Fate = Fate::Dropped("the run ended first");
const UNPLANNED: &str = "ended without an order";

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use driver::protocol::probe::Sign;

    use super::super::course::End;
    use super::super::script::{Event, What};
    use super::super::sight::Order;
    use super::*;

    #[test]
    fn an_event_that_did_not_happen_is_marked_with_its_reason() {
        let events = [1, 2, 3].map(|seconds| Event {
            at: Duration::from_secs(seconds),
            what: What::Join,
        });
        let mut journal = Journal::default();
        for (event, fate) in [(0, ORDER_FAILED), (0, Fate::Happened), (1, ORDER_FAILED)] {
            journal.settle(event, None, fate);
        }
        let record = journal.record(&Course::Script(events.to_vec()), &[], Instant::now());
        let course = "join at 1s; dropped (its order failed): join at 2s; \
                      dropped (the run ended first): join at 3s; ";
        assert_eq!(
            (&*record.course, record.dropped, record.is_futile),
            (course, 2, false)
        );
    }

    /// Regression: a leave that outlasted its request was called dropped, although the node was gone.
    #[test]
    fn the_record_follows_the_signs_and_not_the_commands() {
        let (mut journal, now) = (Journal::default(), Instant::now());
        for (node, recalled_at) in [None, Some(now), None].into_iter().enumerate() {
            journal.enrol(Stage::Member, now);
            journal.sights[node].order = (node < 2).then_some(Order {
                end: End::Leave,
                event: node,
                recalled_at,
            });
            journal.observe(node, |it| it.handle_sign(Sign::Closed, now, now));
        }
        journal.settle(0, Some(0), ORDER_FAILED);
        journal.observe(0, |it| it.handle_sign(Sign::Serves, now, now));
        let names = ["a", "b", "c"].map(str::to_owned);
        let record = journal.record(
            &Course::Script(Vec::new()),
            &names,
            now + Duration::from_secs(60),
        );
        assert!(
            record
                .events
                .iter()
                .map(|it| &it.what)
                .eq(["leave", "leave", "kill", "start"])
        );
        assert_eq!((record.dropped, record.unplanned), (0, 1));
        assert_eq!(
            record.deviations,
            [
                "a came back before its return command",
                "b did not come back after its return command",
                "c ended without an order"
            ]
        );
    }

    #[test]
    fn a_restart_explains_only_the_refusals_of_its_time_and_a_failed_start_counts() {
        let (mut journal, begin) = (Journal::default(), Instant::now());
        let at = |seconds| begin + Duration::from_secs(seconds);
        journal.enrol(Stage::Member, begin);
        for (seconds, sign) in (10..).zip([Sign::Closed, Sign::Refuses, Sign::Closed, Sign::Serves])
        {
            journal.observe(0, |it| it.handle_sign(sign, at(seconds), at(seconds)));
        }
        journal.observe(0, |it| it.handle_ready(at(20)));
        assert_eq!(
            [5, 10, 15, 25].map(|it| journal.was_away(0, at(it))),
            [false, true, true, false]
        );
        let record = journal.record(&Course::Script(Vec::new()), &["a".to_owned()], at(30));
        assert_eq!(
            (record.unplanned, &*record.deviations[0]),
            (2, "a ended during its start")
        );
    }
}
