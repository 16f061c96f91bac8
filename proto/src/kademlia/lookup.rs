//! One iterative lookup: its candidates by distance, whom to ask next, and when it has converged.

use std::collections::BTreeMap;

use super::KademliaConfig;
use crate::id::Id;
use crate::peer::Peer;

/// When a lookup ends.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Goal {
    /// When the closest node that is not slow has answered, as the lookup of a value does.
    Nearest,
    /// When the k closest nodes that have not failed have answered.
    Closest,
}

/// The result of a lookup.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Converged {
    /// Up to k nodes, the closest first. The origin may be among them.
    pub closest: Vec<Peer>,
    /// The nodes that led to the closest one, and that one: one for each round.
    pub path: Vec<Peer>,
    /// The rounds that the goal took. The k closest nodes may take more than the path.
    pub rounds: usize,
    /// All nodes that were asked, by round.
    pub queries: Vec<Query>,
}

/// A request of a lookup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Query {
    /// The node.
    pub to: Peer,
    /// 1 for a contact of the origin, 2 for a node that such a contact has named, and so on.
    pub round: u8,
    /// Whether it has answered in time; `None` if the lookup did not wait for it.
    pub has_answered: Option<bool>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum State {
    Fresh,
    Asked,
    Slow,
    Answered,
    Failed,
}

#[derive(Clone, Debug)]
pub(super) struct Lookup {
    config: KademliaConfig,
    pub(super) target: Id,
    goal: Goal,
    /// By their distances.
    candidates: BTreeMap<Id, Candidate>,
    /// The requests in a row that have ended without a closer node.
    fruitless: usize,
}

#[derive(Clone, Debug)]
struct Candidate {
    peer: Peer,
    state: State,
    round: u8,
    /// The distance of the candidate that named it first.
    parent: Id,
}

impl Lookup {
    pub(super) fn new(config: KademliaConfig, target: Id, goal: Goal, me: Peer) -> Self {
        let parent = me.id().xor(&target);
        let own = Candidate {
            peer: me,
            state: State::Answered,
            round: 0,
            parent,
        };
        Self {
            config,
            target,
            goal,
            candidates: [(parent, own)].into(),
            fruitless: 0,
        }
    }

    pub(super) fn add<'a>(&mut self, named: impl IntoIterator<Item = &'a Peer>, by: &Peer) {
        let parent = by.id().xor(&self.target);
        let round = self
            .candidates
            .get(&parent)
            .map_or(ROUNDS_MAX, |it| it.round)
            + 1;
        let before = self.closest_seen();
        if round <= ROUNDS_MAX && self.candidates.len() < CANDIDATES_MAX {
            for peer in named {
                self.candidates
                    .entry(peer.id().xor(&self.target))
                    .or_insert_with(|| Candidate {
                        peer: peer.clone(),
                        state: State::Fresh,
                        round,
                        parent,
                    });
            }
        }
        let has_advanced = round == 1 || self.closest_seen() != before;
        self.fruitless = if has_advanced { 0 } else { self.fruitless + 1 };
    }

    /// The distance of the closest other node that has not failed.
    fn closest_seen(&self) -> Option<Id> {
        let mut others = self.candidates.iter().filter(|(_, it)| it.round > 0);
        others
            .find(|(_, it)| it.state != State::Failed)
            .map(|(distance, _)| *distance)
    }

    pub(super) fn set_state(&mut self, peer: &Peer, state: State) {
        if let Some(candidate) = self.candidates.get_mut(&peer.id().xor(&self.target)) {
            candidate.state = state;
        }
    }

    pub(super) fn has_converged(&self) -> bool {
        match self.goal {
            Goal::Nearest => self.hopeful().take(1).all(|it| it.state == State::Answered),
            Goal::Closest => self
                .candidates
                .values()
                .filter(|it| it.state != State::Failed && it.round > 0)
                .take(self.config.k)
                .all(|it| it.state == State::Answered),
        }
    }

    /// When a round of α requests brings no closer node, the rest of the k closest are asked at once
    /// (section 2.3 of the paper).
    pub(super) fn next_to_ask(&mut self) -> Option<Peer> {
        let KademliaConfig { k, alpha, .. } = self.config;
        let most = if self.fruitless < alpha || self.goal == Goal::Nearest {
            alpha
        } else {
            k
        };
        let next = self
            .hopeful()
            .filter(|it| it.round > 0)
            .take(k)
            .find(|it| it.state == State::Fresh)?
            .peer
            .clone();
        (self
            .candidates
            .values()
            .filter(|it| it.state == State::Asked)
            .count()
            < most)
            .then(|| {
                self.set_state(&next, State::Asked);
                next
            })
    }

    pub(super) fn finish(self) -> Converged {
        let chain =
            std::iter::successors(self.hopeful().next(), |it| self.candidates.get(&it.parent));
        let mut path = Vec::from_iter(
            chain
                .take_while(|it| it.round > 0)
                .map(|it| it.peer.clone()),
        );
        path.reverse();
        let closest = self
            .hopeful()
            .take(self.config.k)
            .map(|it| it.peer.clone())
            .collect();
        let asked = self
            .candidates
            .into_values()
            .filter(|it| it.round > 0 && it.state != State::Fresh);
        let mut queries = Vec::from_iter(asked.map(|it| Query {
            to: it.peer,
            round: it.round,
            has_answered: (it.state != State::Asked).then_some(it.state == State::Answered),
        }));
        queries.sort_by_key(|it| it.round);
        let rounds = match self.goal {
            Goal::Nearest => path.len(),
            Goal::Closest => queries
                .iter()
                .rfind(|it| it.has_answered.is_some())
                .map_or(0, |it| it.round.into()),
        };
        Converged {
            closest,
            path,
            rounds,
            queries,
        }
    }

    fn hopeful(&self) -> impl Iterator<Item = &Candidate> {
        self.candidates
            .values()
            .filter(|it| !matches!(it.state, State::Slow | State::Failed))
    }
}

/// Bounds against peers that keep inventing nodes.
const ROUNDS_MAX: u8 = 64;
const CANDIDATES_MAX: usize = 2_048;
