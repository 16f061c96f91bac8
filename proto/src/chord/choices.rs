//! The members that are nearer than the owners of a member's fingers.
//!
//! Any member between the start of a finger and that of the next one serves as this finger. So the
//! owner of the start gives way to one of its successors that has a clearly shorter round trip.
//!
//! A probe refreshes such a finger. It costs less than a lookup, and keeps the link open. In a ring of
//! up to about 64 hosts the surveys repeat early, because hosts that start together are busy and
//! have incomplete lists.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::peer::{NodeName, Peer};
use crate::proximity::{LIFETIME, is_nearer};

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Choices {
    by_index: BTreeMap<u16, Choice>,
    /// The measurements that the host has not begun yet.
    pub(super) wishes: Vec<Wish>,
    /// When the first survey ended.
    since: Option<Duration>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
struct Choice {
    /// The owner of the finger's start at the last survey.
    owner: Peer,
    /// The nearest one first. If there is none, the finger is the owner.
    nearer: Vec<Peer>,
    /// When the next survey is due.
    until: Duration,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Wish {
    /// Measure this owner of a finger, and its successors.
    Survey(u16, Peer),
    /// Find out whether the member that was chosen for a finger still answers. The indices beyond
    /// all fingers stand for the successors.
    Check(u16, Peer),
}

impl Choices {
    /// The member that replaces the owner of a finger.
    pub(super) fn chosen(&self, index: u16) -> Option<&Peer> {
        self.by_index.get(&index)?.nearer.first()
    }

    /// Asks for a check of a finger, if that can replace its lookup. Returns whether it does.
    pub(super) fn check(&mut self, index: u16, now: Duration) -> bool {
        let choice = self.by_index.get(&index).filter(|it| now < it.until);
        let chosen = choice.and_then(|it| it.nearer.first());
        self.wishes
            .extend(chosen.map(|it| Wish::Check(index, it.clone())));
        chosen.is_some()
    }

    /// Asks for checks of the successors, if distances matter. The last hop of a lookup goes to one of
    /// them, and a new link would cost more than all near fingers have saved.
    pub(super) fn check_successors<'a>(&mut self, successors: impl Iterator<Item = &'a Peer>) {
        if self.by_index.values().any(|it| !it.nearer.is_empty()) {
            let numbered = (0..=u16::MAX).rev().zip(successors);
            self.wishes
                .extend(numbered.map(|(index, it)| Wish::Check(index, it.clone())));
        }
    }

    /// A lookup has found the first member in the interval of a finger.
    pub(super) fn handle_owner(&mut self, index: u16, owner: &Peer, now: Duration) {
        let choice = self.by_index.entry(index).or_insert_with(|| Choice {
            owner: owner.clone(),
            nearer: Vec::new(),
            until: now,
        });
        if choice.until <= now || choice.nearer.is_empty() && choice.owner != *owner {
            (choice.owner, choice.until) = (owner.clone(), now + SURVEY_DEADLINE);
            self.wishes.push(Wish::Survey(index, owner.clone()));
        } else {
            self.check(index, now);
        }
    }

    /// The time until the next survey of a finger. A ring that forms changes the candidates, and few
    /// hosts are cheap to measure again. So in a small ring the time begins short, and doubles.
    pub(super) fn lifetime(&mut self, is_small_ring: bool, now: Duration) -> Duration {
        let age = now.saturating_sub(*self.since.get_or_insert(now));
        if is_small_ring {
            age.clamp(LIFETIME_MIN, LIFETIME)
        } else {
            LIFETIME
        }
    }

    /// Takes the round trips of a survey, which begin with the owner's. Returns the new finger.
    pub(super) fn handle_survey(
        &mut self,
        index: u16,
        results: Vec<(Peer, Option<Duration>)>,
        until: Duration,
    ) -> Option<Peer> {
        let choice = self.by_index.get_mut(&index)?;
        let usual = results.first().and_then(|it| it.1);
        let is_better = |round_trip| usual.is_none_or(|usual| is_nearer(round_trip, usual));
        let answered = results
            .into_iter()
            .filter_map(|(peer, it)| Some((it?, peer)));
        let mut nearer = Vec::from_iter(answered.filter(|it| is_better(it.0)));
        nearer.sort_by_key(|it| it.0);
        choice.nearer = nearer.into_iter().take(KEPT_MAX).map(|it| it.1).collect();
        choice.until = until;
        Some(choice.nearer.first().unwrap_or(&choice.owner).clone())
    }

    /// Forgets the members of a host. A finger that loses its last nearer member gets a new survey.
    pub(super) fn remove(&mut self, host: &NodeName) {
        self.by_index.retain(|_, choice| {
            let is_plain = choice.nearer.is_empty();
            choice.nearer.retain(|it| it.name() != host);
            !choice.nearer.is_empty() || is_plain && choice.owner.name() != host
        });
    }

    pub(super) fn retain(&mut self, keep: impl Fn(u16) -> bool) {
        self.by_index.retain(|index, _| keep(*index));
    }
}

/// The nearest members that are kept for a finger. The others take over at once if the first fails.
const KEPT_MAX: usize = 3;
/// A survey without a result is begun again after this time.
const SURVEY_DEADLINE: Duration = Duration::from_secs(120);
const LIFETIME_MIN: Duration = Duration::from_secs(5);
