//! The states of single members, shared between the ring states that contain them. Small rings have
//! few different member states and very many combinations of them. So each member state is kept
//! once, and the production code computes the result of each input once.

use std::collections::HashMap;
use std::hash::{Hash, Hasher};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};

use proto::chord::{Essence, Phase, Purpose};
use proto::planted::Bug;
use xxhash_rust::xxh3::Xxh3;

use super::actor::{Actor, Effect, Input};
use super::cast::{Cast, Rank};

/// One state of a member.
#[derive(Debug)]
pub struct Cell {
    rank: Rank,
    actor: Actor,
    essence: Essence,
    predecessor: Option<Rank>,
    successors: Vec<Rank>,
    asking: Vec<(Purpose, Rank)>,
    digest: u64,
    steps: RwLock<HashMap<Input, Arc<Outcome>>>,
}

/// The result of an input.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The member afterwards.
    pub next: Arc<Cell>,
    pub effects: Vec<Effect>,
}

/// All member states that an exploration has reached so far.
#[derive(Debug)]
pub struct Cells {
    cast: Cast,
    bug: Option<Bug>,
    known: Mutex<HashMap<(Rank, Essence), Arc<Cell>>>,
    comparisons: AtomicUsize,
}

impl Cells {
    /// No member states yet. `bug` is planted in every member.
    #[must_use]
    pub fn new(cast: Cast, bug: Option<Bug>) -> Self {
        Self {
            cast,
            bug,
            known: Mutex::default(),
            comparisons: AtomicUsize::new(0),
        }
    }

    #[must_use]
    pub(crate) const fn cast(&self) -> &Cast {
        &self.cast
    }

    /// The number of different member states.
    #[must_use]
    pub fn len(&self) -> usize {
        self.known
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The shared cell for the state of `actor`.
    ///
    /// # Panics
    /// When two members that differ only in time behave differently. An `actor` that reaches a
    /// known state by another way gets all inputs whose results are known, and must give the same
    /// results.
    #[must_use]
    pub fn cell(&self, actor: Actor) -> Arc<Cell> {
        let essence = actor.essence();
        let rank = self.cast.rank(&actor.chord().me().id());
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(cell) = known.get(&(rank, essence.clone())) {
            let cell = Arc::clone(cell);
            drop(known);
            self.compare(&cell, &actor);
            return cell;
        }
        let cell = Arc::new(Cell::new(&self.cast, actor));
        known.insert((rank, essence), Arc::clone(&cell));
        cell
    }

    /// The number of results that were compared between members in the same state.
    #[must_use]
    pub(crate) fn comparisons(&self) -> usize {
        self.comparisons.load(Ordering::Relaxed)
    }

    /// The result of `input` for a member in this state.
    #[must_use]
    pub fn step(&self, cell: &Cell, input: Input) -> Arc<Outcome> {
        let known = cell.steps.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(outcome) = known.get(&input) {
            return Arc::clone(outcome);
        }
        drop(known);
        let mut actor = cell.actor.clone();
        let effects = actor.step(&self.cast, self.bug, input);
        let next = self.cell(actor);
        let outcome = Arc::new(Outcome { next, effects });
        let mut steps = cell.steps.write().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(steps.entry(input).or_insert(outcome))
    }

    fn compare(&self, cell: &Cell, actor: &Actor) {
        let known = cell.steps.read().unwrap_or_else(PoisonError::into_inner);
        let known: Vec<_> = known
            .iter()
            .map(|(input, outcome)| (*input, Arc::clone(outcome)))
            .collect();
        for (input, outcome) in &known {
            let mut other = actor.clone();
            let effects = other.step(&self.cast, self.bug, *input);
            assert!(
                effects == outcome.effects && other.essence() == outcome.next.essence,
                "{input:?} has different results for two members that should be alike: {:?}",
                cell.essence
            );
        }
        self.comparisons.fetch_add(known.len(), Ordering::Relaxed);
    }
}

impl Cell {
    fn new(cast: &Cast, actor: Actor) -> Self {
        let essence = actor.essence();
        let rank = cast.rank(&actor.chord().me().id());
        let mut hasher = Xxh3::new();
        (rank, &essence).hash(&mut hasher);
        let asking = essence.asking.iter().map(|(why, of)| (*why, cast.rank(of)));
        Self {
            rank,
            predecessor: essence.predecessor.map(|id| cast.rank(&id)),
            successors: essence.successors.iter().map(|id| cast.rank(id)).collect(),
            asking: asking.collect(),
            essence,
            actor,
            digest: hasher.finish(),
            steps: RwLock::default(),
        }
    }

    #[must_use]
    pub const fn rank(&self) -> Rank {
        self.rank
    }

    /// The state without times.
    #[must_use]
    pub(crate) const fn essence(&self) -> &Essence {
        &self.essence
    }

    #[must_use]
    pub fn successors(&self) -> &[Rank] {
        &self.successors
    }

    /// The open requests with their receivers, the oldest first.
    #[must_use]
    pub fn asking(&self) -> &[(Purpose, Rank)] {
        &self.asking
    }

    #[must_use]
    pub const fn predecessor(&self) -> Option<Rank> {
        self.predecessor
    }

    /// Whether the member is leaving the ring or has left.
    #[must_use]
    pub(crate) fn is_leaving(&self) -> bool {
        matches!(self.essence.phase, Phase::Leaving | Phase::Left)
    }

    #[must_use]
    pub(crate) fn is_member(&self) -> bool {
        self.essence.phase == Phase::Member
    }
}

impl PartialEq for Cell {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest
    }
}

impl Eq for Cell {}

impl Hash for Cell {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.digest.hash(state);
    }
}
