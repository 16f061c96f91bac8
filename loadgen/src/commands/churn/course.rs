//! The plan of the churn: when nodes end, and how.

use std::fmt;
use std::time::Duration;

use clap::ValueEnum;

use super::fleet::Fleet;
use super::script::{self, Event};

/// When nodes end.
#[derive(Clone, Debug)]
pub enum Course {
    Habits(Habits),
    Script(Vec<Event>),
}

impl Course {
    /// Checks that a script fits the ring, and a measurement of this length.
    pub(super) fn check(&self, fleet: &Fleet, length: Option<Duration>) -> Result<(), String> {
        match self {
            Self::Habits(_) => Ok(()),
            Self::Script(events) => {
                script::check(events, fleet.nodes().len(), fleet.is_dev(), length)
            }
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
pub struct Habits {
    /// Mean time that a node stays.
    pub session: Duration,
    /// Shape of the distribution; 1 is exponential.
    pub shape: f64,
    /// Time until a node comes back.
    pub absence: Duration,
    pub end: End,
}

/// How nodes end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum End {
    /// At once, as in a crash
    Kill,
    /// After handing over their values
    Stop,
    /// For good; another node without any data comes in its place
    Leave,
    /// Not at all: the process stands still
    Pause,
}

impl End {
    /// The orders to `chordite dev` that end a node and let it come back.
    pub(super) const fn orders(self) -> [&'static str; 2] {
        match self {
            Self::Kill => ["kill", "start"],
            Self::Stop => ["stop", "start"],
            Self::Leave => ["leave", "start"],
            Self::Pause => ["pause", "resume"],
        }
    }
}
