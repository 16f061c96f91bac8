//! The changes of the nodes that really happened, and the events of a script that did not.

use std::collections::BTreeMap;
use std::time::SystemTime;

use reporting::ChurnEvent;

use super::course::Course;
use super::fleet::Node;
use super::script::Event;

#[derive(Default)]
pub(super) struct Journal {
    /// The start of the measured part.
    pub(super) begin: Option<SystemTime>,
    changes: Vec<(SystemTime, usize, &'static str)>,
    /// For each event of the script whose time has come: whether it happened, or else why not.
    fates: BTreeMap<usize, Result<(), &'static str>>,
}

/// The journal in the form of a report.
pub(super) struct Record {
    /// The course, in which each dropped event is marked with its reason.
    pub(super) course: String,
    pub(super) events: Vec<ChurnEvent>,
    /// The number of the script's events that did not happen.
    pub(super) dropped: u32,
}

impl Journal {
    pub(super) fn note(&mut self, node: usize, what: &'static str) {
        self.changes.push((SystemTime::now(), node, what));
    }

    /// Notes the outcome of an order for the event with this number.
    pub(super) fn attempt(&mut self, event: usize, is_done: bool) {
        self.settle(event, is_done.then_some(()).ok_or("its order failed"));
    }

    pub(super) fn settle(&mut self, event: usize, fate: Result<(), &'static str>) {
        self.fates.insert(event, fate);
    }

    pub(super) fn record(&self, course: &Course, nodes: &[Node]) -> Record {
        let event = |(at, node, what): &(SystemTime, usize, &str)| {
            let at = self.begin.and_then(|begin| at.duration_since(begin).ok());
            ChurnEvent {
                at_s: at.unwrap_or_default().as_secs_f64(),
                node: nodes[*node].p2p.clone(),
                what: (*what).to_owned(),
            }
        };
        let (course, dropped) = match course {
            Course::Habits(_) => (course.to_string(), 0),
            Course::Script(events) => self.review(events),
        };
        Record {
            course,
            events: self.changes.iter().map(event).collect(),
            dropped,
        }
    }

    fn review(&self, events: &[Event]) -> (String, u32) {
        let (mut text, mut dropped) = (String::new(), 0);
        for (number, event) in events.iter().enumerate() {
            let fate = self.fates.get(&number).copied();
            text += &match fate.unwrap_or(Err("the run ended first")) {
                Ok(()) => format!("{}; ", event.describe()),
                Err(why) => {
                    dropped += 1;
                    format!("dropped ({why}): {}; ", event.describe())
                }
            };
        }
        (text, dropped)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::script::What;
    use super::*;

    #[test]
    fn an_event_that_did_not_happen_is_marked_with_its_reason() {
        let events = [1, 2, 3].map(|seconds| Event {
            at: Duration::from_secs(seconds),
            what: What::Join,
        });
        let mut journal = Journal::default();
        for (event, is_done) in [(0, false), (0, true), (1, false)] {
            journal.attempt(event, is_done);
        }
        let record = journal.record(&Course::Script(events.to_vec()), &[]);
        let course = "join at 1s; dropped (its order failed): join at 2s; \
                      dropped (the run ended first): join at 3s; ";
        assert_eq!((&*record.course, record.dropped), (course, 2));
    }
}
