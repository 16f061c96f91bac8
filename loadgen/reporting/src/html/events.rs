//! The events of a run as marks on its plots, and the times in which its ring was not at rest.

use serde::{Deserialize, Serialize};

use crate::plot::{Mark, Plot};
use crate::{ChurnEvent, Summary};

#[derive(Clone, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) struct Events {
    length_s: f64,
    /// Those within the measured part.
    list: Vec<ChurnEvent>,
    /// From when to when a node was no member, a partition lasted, or a target was unreachable.
    unrest_s: Vec<(f64, f64)>,
    /// From when to when the generator had lost contact.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    gaps_s: Vec<(f64, f64)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum State {
    AtRest,
    UnderChurn,
    WithoutContact,
}

impl Events {
    pub(crate) fn of(summary: &Summary) -> Self {
        let ends = summary.intervals.iter().map(|it| it.start_s + it.length_s);
        let length_s = ends.fold(summary.wall_s, f64::max);
        let churn = summary.churn.iter().flat_map(|churn| &churn.events);
        let mut list = Vec::from_iter(churn.cloned());
        let span = |(index, event): (usize, &ChurnEvent)| {
            let last = last_step(event)?;
            let mut later = list[index..].iter();
            let end = later.find(|it| it.node == event.node && last.contains(&&*it.what));
            Some((event.at_s, end.map_or(length_s, |it| it.at_s)))
        };
        let mut unrest_s = Vec::from_iter(list.iter().enumerate().filter_map(span));
        let mut gaps_s = Vec::new();
        for outage in &summary.outages {
            let span = (outage.start_s, outage.start_s + outage.length_s);
            unrest_s.push(span);
            gaps_s.extend(outage.is_lost_contact().then_some(span));
            list.push(ChurnEvent {
                at_s: outage.start_s.max(0.0),
                node: outage.target.clone(),
                what: if outage.is_lost_contact() {
                    NO_CONTACT
                } else {
                    OUTAGE
                }
                .to_owned(),
            });
        }
        list.retain(|it| (0.0..=length_s).contains(&it.at_s));
        let within = |(from, to): (f64, f64)| (from.max(0.0), to.min(length_s));
        let unrest_s = unrest_s.into_iter().map(within).filter(|it| it.0 < it.1);
        Self {
            length_s,
            list,
            unrest_s: unrest_s.collect(),
            gaps_s,
        }
    }

    pub(crate) fn state(&self, start_s: f64, end_s: f64) -> State {
        if self.gaps_s.iter().any(|it| start_s < it.1 && it.0 < end_s) {
            State::WithoutContact
        } else if self.is_at_rest(start_s, end_s) {
            State::AtRest
        } else {
            State::UnderChurn
        }
    }

    /// The last event up to this time.
    pub(crate) fn last_until(&self, until_s: f64) -> Option<&ChurnEvent> {
        let earlier = self.list.iter().filter(|it| it.at_s <= until_s);
        earlier.max_by(|a, b| a.at_s.total_cmp(&b.at_s))
    }

    fn is_at_rest(&self, start_s: f64, end_s: f64) -> bool {
        let mut events = self.list.iter();
        self.unrest_s
            .iter()
            .all(|it| it.1 <= start_s || end_s <= it.0)
            && !events.any(|it| (start_s..end_s).contains(&it.at_s))
    }

    /// Lets a plot over time span the whole run and show its events.
    pub(super) fn mark(&self, plot: Plot) -> Plot {
        let mark = |it: &ChurnEvent| Mark {
            kind: match it.what.as_str() {
                "start" | "resume" => "return".to_owned(),
                what => what.to_owned(),
            },
            at: it.at_s,
            note: format!("{:.2} s: {} {}", it.at_s, it.what, it.node),
            is_fault: it.is_end() || is_partition(it) || [OUTAGE, NO_CONTACT].contains(&&*it.what),
        };
        let plot = plot.until(self.length_s);
        let plot = plot.shaded("not at rest", self.unrest_s.clone());
        plot.marked(self.list.iter().map(mark))
    }

    pub(super) fn caption(&self) -> &'static str {
        match self.list.is_empty() {
            true => "The run has recorded no event.",
            false => "In the shaded times a node was away, not yet ready or cut off.",
        }
    }
}

/// The events that end the unrest which this one begins.
fn last_step(event: &ChurnEvent) -> Option<&'static [&'static str]> {
    if is_partition(event) {
        return Some(&["heal"]);
    }
    (event.is_end() || event.what == "join").then_some(&["ready", "retired"])
}

pub(crate) fn is_partition(event: &ChurnEvent) -> bool {
    matches!(&*event.what, "isolate" | "cut link" | "cut direction")
}

const OUTAGE: &str = "outage";
const NO_CONTACT: &str = "no contact";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Churn, Outage};

    #[test]
    fn a_second_is_at_rest_only_if_the_ring_is_whole_throughout() {
        let events = [
            (1.5, "a", "kill"),
            (1.6, "b", "pause"),
            (1.7, "b", "resume"),
            (1.8, "b", "ready"),
            (2.5, "a", "start"),
            (3.1, "a", "ready"),
            (5.9, "b", "cut link"),
            (7.2, "b", "heal"),
            (10.1, "a", "leave"),
            (10.9, "a", "retired"),
            (12.5, "c", "join"),
        ];
        let events = events.map(|(at_s, node, what)| ChurnEvent {
            at_s,
            node: node.to_owned(),
            what: what.to_owned(),
        });
        let summary = Summary {
            wall_s: 14.0,
            churn: Some(Churn {
                events: events.to_vec(),
                ..Churn::default()
            }),
            outages: vec![Outage {
                start_s: 9.2,
                length_s: 0.1,
                ..Outage::default()
            }],
            ..Summary::default()
        };
        let events = Events::of(&summary);
        let at_rest = (0..14u8).filter(|it| events.is_at_rest((*it).into(), (it + 1).into()));
        assert_eq!(Vec::from_iter(at_rest), [0, 4, 8, 11]);
    }
}
