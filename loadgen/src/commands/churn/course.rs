//! The plan of the churn: when nodes end, and how.

use std::fmt;
use std::time::Duration;

use reporting::seen::NO_COURSE;

use super::script::{self, Event, What};
use crate::commands::fleet::End;
use crate::commands::view::journal::Fate;

/// When nodes end.
#[derive(Clone, Debug)]
pub(crate) enum Course {
    Habits(Habits),
    Script(Vec<Event>),
}

impl Course {
    /// Checks that a script fits a ring of so many nodes, and a measurement of this length.
    pub(super) fn check(
        &self,
        nodes: usize,
        may_join: bool,
        length: Option<Duration>,
    ) -> Result<(), String> {
        match self {
            Self::Habits(_) => Ok(()),
            Self::Script(events) => script::check(events, nodes, may_join, length),
        }
    }
}

impl fmt::Display for Course {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Habits(habits) => {
                let Habits {
                    session,
                    shape,
                    absence,
                    end,
                } = habits;
                let [end, _] = end.orders();
                write!(
                    f,
                    "{end} after {session:?} of shape {shape}, back after {absence:?}"
                )
            }
            Self::Script(events) => events
                .iter()
                .try_for_each(|event| write!(f, "{}; ", event.describe())),
        }
    }
}

/// How nodes come and go by themselves.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Habits {
    /// Mean time that a node stays.
    pub(crate) session: Duration,
    /// Shape of the distribution; 1 is exponential.
    pub(crate) shape: f64,
    /// Time until a node comes back.
    pub(crate) absence: Duration,
    pub(crate) end: End,
}

/// A course, with the words for it in a report.
pub(crate) struct Agenda {
    pub(super) course: Course,
    /// For a script that the user has not written.
    words: Option<String>,
    /// Whether a new node joins instead of the return of each one that ends.
    pub(super) replaces: bool,
}

impl From<Course> for Agenda {
    fn from(course: Course) -> Self {
        Self {
            course,
            words: None,
            replaces: false,
        }
    }
}

impl Agenda {
    /// No node ends. The run may still have partitions.
    pub(crate) fn empty(has_partitions: bool) -> Self {
        let words = if has_partitions { "no ends" } else { NO_COURSE };
        Self {
            words: Some(words.to_owned()),
            ..Course::Script(Vec::new()).into()
        }
    }

    /// As many ends as these habits give on average, at equal intervals. Each one comes early in its interval,
    /// so that the run also sees the effects of the last one.
    pub(crate) fn even(habits: Habits, nodes: usize, length: Duration) -> Result<Self, String> {
        let Habits {
            session,
            absence,
            end,
            ..
        } = habits;
        let ends = (length.div_duration_f64(session + absence) * nodes as f64).round();
        if ends > f64::from(ENDS_MAX) {
            return Err(format!(
                "a session of {session:?} makes {ends} ends, and a run has at most {ENDS_MAX}"
            ));
        }
        let every = length.div_f64(ends.max(1.0));
        let event = |number| Event {
            at: every / 5 + every * number,
            what: What::End {
                node: None,
                end,
                absence,
            },
        };
        let [word, _] = end.orders();
        Ok(Self {
            words: Some(format!(
                "{ends} times {word}, every {every:.1?}, back after {absence:?}"
            )),
            ..Course::Script((0..ends as u32).map(event).collect()).into()
        })
    }

    pub(crate) fn replacing(self, replaces: bool) -> Self {
        Self { replaces, ..self }
    }

    pub(crate) fn has_events(&self) -> bool {
        !matches!(&self.course, Course::Script(events) if events.is_empty())
    }

    /// Only the user's own script may end the last node.
    pub(super) const fn spares_last_node(&self) -> bool {
        self.words.is_some()
    }

    /// The number of events, if a script has them.
    pub(super) const fn planned(&self) -> usize {
        match &self.course {
            Course::Habits(_) => 0,
            Course::Script(events) => events.len(),
        }
    }

    /// Each event of the user's script that did not happen is marked with its reason.
    pub(crate) fn describe(&self, fates: &[Fate]) -> String {
        let events = self.describe_events(fates);
        match self.replaces {
            true => format!("{}; each time as a new node", events.trim_end_matches("; ")),
            false => events,
        }
    }

    fn describe_events(&self, fates: &[Fate]) -> String {
        let (Course::Script(events), None) = (&self.course, &self.words) else {
            return self
                .words
                .clone()
                .unwrap_or_else(|| self.course.to_string());
        };
        String::from_iter(events.iter().enumerate().map(
            |(number, event)| match fates.get(number) {
                Some(Fate::Dropped(why)) => format!("dropped ({why}): {}; ", event.describe()),
                Some(Fate::Spared) => format!("skipped: {}; ", event.describe()),
                Some(Fate::Happened) | None => format!("{}; ", event.describe()),
            },
        ))
    }
}

/// Each event has a task.
const ENDS_MAX: u32 = 100_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::view::journal::{ORDER_FAILED, TOO_LATE};

    #[test]
    fn an_event_that_did_not_happen_is_marked_with_its_reason() {
        let events = [1, 2, 3].map(|seconds| Event {
            at: Duration::from_secs(seconds),
            what: What::Join,
        });
        let agenda = Agenda::from(Course::Script(events.to_vec()));
        assert_eq!(
            agenda.describe(&[Fate::Happened, ORDER_FAILED, TOO_LATE]),
            "join at 1s; dropped (its order failed): join at 2s; dropped (the run ended first): join at 3s; "
        );
    }

    #[test]
    fn even_ends_are_as_many_as_random_ones_on_average() {
        let times_ms = |session_ms, length_s| {
            let habits = Habits {
                session: Duration::from_millis(session_ms),
                shape: 1.0,
                absence: Duration::from_secs(2),
                end: End::Kill,
            };
            match Agenda::even(habits, 4, Duration::from_secs(length_s))
                .ok()?
                .course
            {
                Course::Script(events) => {
                    Some(Vec::from_iter(events.iter().map(|it| it.at.as_millis())))
                }
                Course::Habits(_) => None,
            }
        };
        assert_eq!(times_ms(8_000, 10), Some(vec![500, 3_000, 5_500, 8_000]));
        assert_eq!(times_ms(18_000, 10), Some(vec![1_000, 6_000]));
        assert_eq!(times_ms(300_000, 10), Some(Vec::new()));
        assert_eq!(times_ms(1, 1_000_000), None);
    }
}
