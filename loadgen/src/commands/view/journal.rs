//! The changes of the nodes that were seen, and where they differ from the plan.

use std::collections::BTreeMap;
use std::time::Instant;

use driver::plan::owners::{Life, Retry};
use driver::protocol::probe::Sign;
use reporting::{ChurnEvent, Outage};

use super::contact::Contact;
use super::sight::{AILING_MAX, Change, Sight, Stage};

#[derive(Default)]
pub(crate) struct Journal {
    /// The start of the measured part.
    pub(super) begin: Option<Instant>,
    pub(crate) sights: Vec<Sight>,
    pub(super) contact: Contact,
    entries: Vec<Entry>,
    /// The fate and the node of each event whose time has come. A script numbers its events, and others count up.
    fates: BTreeMap<usize, (Fate, Option<usize>)>,
    /// The things that nodes have done by themselves, other than to end.
    surprises: Vec<(usize, &'static str)>,
}

#[derive(Clone, Copy)]
struct Entry {
    at: Instant,
    node: usize,
    /// The word of a report.
    what: &'static str,
    /// Whether the node had an order.
    is_ordered: bool,
    /// Whether it is an end that no order and no leave explains.
    is_unplanned: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fate {
    Happened,
    /// `--keep-majority` has left it out.
    Spared,
    Dropped(&'static str),
}

/// The journal in the form of a report.
pub(crate) struct Record {
    pub(crate) events: Vec<ChurnEvent>,
    pub(crate) lost_contact: Vec<Outage>,
    pub(crate) deviations: Vec<String>,
    /// The fates of the planned events, by their numbers.
    pub(crate) fates: Vec<Fate>,
    pub(crate) unplanned: u64,
}

impl Journal {
    /// Adds a node, which gets the next number.
    pub(super) fn enrol(&mut self, stage: Stage, now: Instant) {
        if matches!(stage, Stage::Ended(_)) {
            self.surprises
                .push((self.sights.len(), "was down before the run"));
        }
        self.sights.push(Sight::new(stage, now));
    }

    pub(crate) fn note(&mut self, node: usize, (at, what): Change) {
        self.entries.push(Entry {
            at,
            node,
            what,
            is_ordered: false,
            is_unplanned: false,
        });
    }

    /// Gives an input to the sight of a node, and compares a change with the node's order.
    pub(super) fn observe(
        &mut self,
        node: usize,
        now: Instant,
        input: impl FnOnce(&mut Sight) -> Option<Change>,
    ) {
        let change = input(&mut self.sights[node]);
        self.handle_time(now);
        let Some((at, what)) = change else {
            return;
        };
        let mut is_unplanned = false;
        match (self.sights[node].stage, self.sights[node].order) {
            (Stage::Ended(_), Some(order)) if !self.has_happened(order.event) => {
                self.settle(order.event, Some(node), Fate::Happened);
            }
            (Stage::Ended(_), _) => is_unplanned = true,
            (Stage::Starting, Some(order)) if order.recalled_at.is_none() => self
                .surprises
                .push((node, "came back before its return command")),
            _ => {}
        }
        self.entries.push(Entry {
            at,
            node,
            what,
            is_ordered: self.sights[node].order.is_some(),
            is_unplanned,
        });
    }

    pub(super) fn handle_time(&mut self, now: Instant) {
        self.contact.handle_sights(&self.sights, now);
    }

    /// Ends a silence that lasts until the end of the run.
    pub(super) fn end_silence(&mut self, now: Instant) {
        self.contact.close(&self.sights, now);
    }

    /// The ring no longer waits for a node that has ended. If that node had stopped, it has left as its operator wanted.
    pub(super) fn retire(&mut self, node: usize, now: Instant) {
        self.sights[node].stage = Stage::Retired;
        self.note(node, (now, "retired"));
        let mut entries = self.entries.iter_mut();
        let end = entries.rfind(|it| it.node == node && it.is_unplanned);
        if let Some(end) = end.filter(|it| it.what == "stop") {
            (end.what, end.is_unplanned) = ("leave", false);
        }
    }

    /// The state of a node for the judge of lookups.
    pub(super) fn life(&self, node: usize) -> Life {
        let sight = &self.sights[node];
        match self.contact.covers(node) && sight.sign == Sign::Silent {
            true => Life::Changing,
            false => sight.life,
        }
    }

    /// The time of the latest change.
    pub(super) fn changed_at(&self) -> Option<Instant> {
        self.entries.iter().map(|it| it.at).max()
    }

    /// Whether an event explains that a request had to be sent again at this time.
    pub(super) fn explains(&self, retry: Retry, at: Instant) -> bool {
        let is_in_gap =
            |(from, until): &(Instant, Instant)| (*from..*until + AILING_MAX).contains(&at);
        match retry {
            Retry::Refused(node) => self.was_away(node, at),
            Retry::Failed => {
                (0..self.sights.len()).any(|node| self.was_away(node, at))
                    || self.contact.lost.iter().any(is_in_gap)
            }
        }
    }

    /// Whether a node was away or cut off at about this time. The probes see a change a little late.
    fn was_away(&self, node: usize, at: Instant) -> bool {
        let own = || self.entries.iter().filter(|it| it.node == node);
        let last = own().filter(|it| it.at <= at).max_by_key(|it| it.at);
        last.is_some_and(|it| !matches!(it.what, "ready" | "heal" | "retired"))
            || own().any(|it| it.at < at + AILING_MAX && at < it.at + AILING_MAX)
    }

    /// The number for an event of a course without a script.
    pub(crate) fn next_event(&self) -> usize {
        self.fates.len()
    }

    pub(crate) fn has_happened(&self, event: usize) -> bool {
        self.fates
            .get(&event)
            .is_some_and(|it| it.0 == Fate::Happened)
    }

    /// An event that was seen has happened, whatever its command says afterwards.
    pub(crate) fn settle(&mut self, event: usize, node: Option<usize>, fate: Fate) {
        if !self.has_happened(event) {
            self.fates.insert(event, (fate, node));
        }
    }

    /// A script has `planned` events, of which some may not have had their time.
    pub(super) fn record(&self, planned: usize, names: &[String], now: Instant) -> Record {
        let entries = self.real_entries(now);
        let event = |it: &Entry| ChurnEvent {
            // The first sign of an ordered end may be that of a probe from the warm-up.
            at_s: match self.begin.filter(|begin| it.at < *begin && !it.is_ordered) {
                Some(begin) => -(begin - it.at).as_secs_f64(),
                None => self.seconds(it.at),
            },
            node: names[it.node].clone(),
            what: it.what.to_owned(),
        };
        let gaps = self
            .contact
            .lost
            .iter()
            .map(|it| (self.seconds(it.0), self.seconds(it.1)));
        let gaps = gaps.filter(|(from_s, until_s)| from_s < until_s);
        let mut fates = self.fates.clone();
        for number in 0..planned {
            fates.entry(number).or_insert((TOO_LATE, None));
        }
        let unplanned = Vec::from_iter(
            entries
                .iter()
                .filter(|it| it.is_unplanned)
                .map(|it| it.node),
        );
        let failed_starts: u64 = self.sights.iter().map(|it| it.failed_starts).sum();
        Record {
            events: entries.iter().map(event).collect(),
            lost_contact: gaps
                .map(|(from_s, until_s)| Outage::lost_contact(from_s, until_s - from_s))
                .collect(),
            deviations: self.deviations(&unplanned, fates.values(), names, now),
            fates: fates.values().map(|it| it.0).collect(),
            unplanned: unplanned.len() as u64 + failed_starts,
        }
    }

    /// The time since the start of the measured part.
    fn seconds(&self, at: Instant) -> f64 {
        let since = at.saturating_duration_since(self.begin.unwrap_or(at));
        since.as_secs_f64()
    }

    /// The entries in their order, without the pauses that nodes only seemed to make while contact was lost.
    fn real_entries(&self, now: Instant) -> Vec<Entry> {
        let mut entries = self.entries.clone();
        entries.sort_by_key(|it| it.at);
        let mut is_real = vec![true; entries.len()];
        let pauses = entries
            .iter()
            .enumerate()
            .filter(|(_, it)| it.is_unplanned && it.what == "pause");
        for (place, pause) in pauses {
            let later = (place + 1..entries.len()).filter(|it| entries[*it].node == pause.node);
            let steps = Vec::from_iter(
                later
                    .zip(["resume", "ready"])
                    .take_while(|(at, what)| entries[*at].what == *what),
            );
            let back_at = steps.first().map_or(now, |(at, _)| entries[*at].at);
            let is_within = |(from, until): &(Instant, Instant)| {
                *from <= pause.at + AILING_MAX && back_at <= *until + AILING_MAX
            };
            if self.contact.lost.iter().any(is_within) {
                is_real[place] = false;
                steps.iter().for_each(|(at, _)| is_real[*at] = false);
            }
        }
        let judged = entries.into_iter().zip(is_real);
        judged
            .filter_map(|(entry, is_real)| is_real.then_some(entry))
            .collect()
    }

    /// One sentence for each node and kind of deviation.
    fn deviations<'a>(
        &self,
        unplanned: &[usize],
        fates: impl Iterator<Item = &'a (Fate, Option<usize>)>,
        names: &[String],
        now: Instant,
    ) -> Vec<String> {
        let mut counts = BTreeMap::<String, u64>::new();
        let mut add = |text| *counts.entry(text).or_default() += 1;
        for (node, what) in &self.surprises {
            add(format!("{} {what}", names[*node]));
        }
        for node in unplanned {
            add(format!("{} ended without an order", names[*node]));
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
        let unexplained = self.contact.unexplained.iter().map(|(from, until)| {
            format!(
                "no host could be reached from second {:.1} to {:.1}. That counts against the ring, because \
                 nothing shows that the nodes kept each other",
                self.seconds(*from),
                self.seconds(*until)
            )
        });
        unexplained
            .chain(counts.into_iter().map(sentence))
            .collect()
    }
}

pub(crate) const ORDER_FAILED: Fate = Fate::Dropped("its order failed");
pub(crate) const NO_EFFECT: Fate = Fate::Dropped("its command had no effect");
pub(crate) const TOO_LATE: Fate = Fate::Dropped("the run ended first");

#[cfg(test)]
mod tests;
