//! The ring as a run has seen it: its size, and the churn that really happened.

use std::fmt;

use serde::Serialize;

use crate::html::events::is_partition;
use crate::{Churn, ChurnEvent, Outage, Summary};

#[derive(Clone, Copy, PartialEq, Debug, Serialize)]
pub struct Seen {
    /// The fewest and the most members at the end of a second.
    nodes_min: u32,
    nodes_max: u32,
    /// These three count the events within the measured part, whoever has caused them.
    pub ends: usize,
    pub joins: usize,
    pub partitions: usize,
    pub ends_per_minute: f64,
    /// The time in which the generator had lost contact with the ring.
    pub(crate) without_contact_s: f64,
}

impl Seen {
    /// `None` for a run that had no view of its ring.
    #[must_use]
    pub fn of(summary: &Summary) -> Option<Self> {
        let sizes = summary.intervals.iter().filter_map(|second| second.nodes);
        let events = summary.churn.iter().flat_map(|churn| &churn.events);
        let events = events.filter(|it| (0.0..=summary.wall_s).contains(&it.at_s));
        let count = |is: fn(&ChurnEvent) -> bool| events.clone().filter(|it| is(it)).count();
        let gaps = summary.outages.iter().filter(|it| it.is_lost_contact());
        let ends = count(ChurnEvent::is_end);
        Some(Self {
            nodes_min: sizes.clone().min()?,
            nodes_max: sizes.max()?,
            ends,
            joins: count(|it| it.what == "join"),
            partitions: count(is_partition),
            ends_per_minute: ends as f64 * 60.0 / summary.wall_s.max(1e-9),
            without_contact_s: gaps.fold(0.0, |sum, it| sum + it.length_s),
        })
    }

    #[must_use]
    pub(crate) const fn has_churn(&self) -> bool {
        self.ends + self.joins + self.partitions > 0
    }
}

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the ring as seen: ")?;
        if self.nodes_min < self.nodes_max {
            write!(f, "{} to ", self.nodes_min)?;
        }
        let nodes = counted(self.nodes_max as usize, "node");
        let ends = counted(self.ends, "end");
        write!(
            f,
            "{nodes}, {ends} ({:.1} ends a minute)",
            self.ends_per_minute
        )?;
        let others = [(self.joins, "join"), (self.partitions, "partition")];
        let mut others = others.into_iter().filter(|it| it.0 > 0);
        others.try_for_each(|(count, what)| write!(f, ", {}", counted(count, what)))
    }
}

impl Churn {
    /// Whether the generator was to cause churn. Otherwise it has only seen the events.
    #[must_use]
    pub fn is_planned(&self) -> bool {
        self.course != NO_COURSE
    }
}

impl Outage {
    /// A time in which no node could be reached for a reason on the generator's side.
    #[must_use]
    pub fn lost_contact(start_s: f64, length_s: f64) -> Self {
        Self {
            target: "the ring".to_owned(),
            start_s,
            length_s,
            reason: LOST_CONTACT.to_owned(),
            held_requests: true,
        }
    }

    #[must_use]
    pub(crate) fn is_lost_contact(&self) -> bool {
        self.reason == LOST_CONTACT
    }
}

impl Summary {
    /// Adds to the requests that a target has got.
    pub fn count_sent(&mut self, target: &str, requests: u64) {
        let name = format!("{SENT_TO}{target}");
        let before = self.metric(&name).unwrap_or_default() as u64;
        self.set_metric(&name, "requests", before + requests);
    }

    /// The requests that each target has got, without repeats. A stored report may have none.
    pub fn sent(&self) -> impl Iterator<Item = (&str, u64)> {
        let metrics = self.metrics.iter();
        metrics.filter_map(|it| Some((it.name.strip_prefix(SENT_TO)?, it.value as u64)))
    }
}

pub(crate) fn counted(count: usize, what: &str) -> String {
    format!("{count} {what}{}", if count == 1 { "" } else { "s" })
}

/// The course of a run that causes no churn.
pub const NO_COURSE: &str = "none";

const LOST_CONTACT: &str = "the generator had lost contact";
const SENT_TO: &str = "sent_to_";
