//! Goes through all states breadth first, with little memory for each.
//!
//! Only the hash of a state is kept, and the way back: the number of the state before it, and which
//! of the possible events led to it. The states that are still to be visited share their parts.

use std::collections::HashSet;
use std::hash::{BuildHasherDefault, Hasher};

use super::cast::Cast;
use super::judge;
use super::plan::{Plan, Reads, Step};
use super::rounds::Move;
use super::search::Found;
use super::world::{Pools, World};

/// The limits of an exploration.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Scope {
    pub(crate) states_max: usize,
    /// Whether news of broken links and of other hosts in the ring may come late. Otherwise they
    /// come before any other event, which leaves far fewer states.
    pub(crate) has_late_news: bool,
}

/// The result of an exploration that has found no error.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Explored {
    pub states: usize,
    /// The number of states from which all faults were healed: those in which nothing was in
    /// progress.
    pub healed: usize,
    /// The most events on the way to a state.
    pub depth: usize,
    /// Whether these are all states. Otherwise the limit has ended the exploration.
    pub is_complete: bool,
}

/// Visits all states within the limits.
pub fn all(plan: Plan, scope: Scope) -> Result<Explored, Found> {
    let cast = Cast::with_reads(plan, Reads::Confirmed);
    let start = cast.start();
    let mut explorer = Explorer {
        seen: Seen::from_iter([cast.hash(&start)]),
        cast,
        scope,
        trail: Trail(vec![(0, 0)]),
        pools: Pools::default(),
        healed: 0,
    };
    let mut layer = vec![(0, start)];
    let mut depth = 0;
    while !layer.is_empty() && !explorer.is_full() {
        layer = explorer.expand(layer)?;
        depth += usize::from(!layer.is_empty());
    }
    for (place, world) in layer.iter().step_by(layer.len() / SAMPLES + 1) {
        explorer.heal(*place, world)?;
    }
    Ok(Explored {
        states: explorer.trail.0.len(),
        healed: explorer.healed,
        depth,
        is_complete: !explorer.is_full(),
    })
}

struct Explorer {
    cast: Cast,
    scope: Scope,
    seen: Seen,
    trail: Trail,
    pools: Pools,
    healed: usize,
}

/// States with their places in the trail.
type Layer = Vec<(u32, World)>;

impl Explorer {
    fn is_full(&self) -> bool {
        self.trail.0.len() >= self.scope.states_max
    }

    /// The new states that are one event away from these.
    fn expand(&mut self, layer: Layer) -> Result<Layer, Found> {
        let mut found = Vec::new();
        for (place, world) in layer {
            if self.is_full() {
                break;
            }
            if self.cast.healing(&world).is_empty() {
                self.heal(place, &world)?;
            }
            for (choice, step) in self.choices(&world) {
                let mut next = world.clone();
                self.cast.apply(&mut next, step);
                next.share(&mut self.pools);
                if self.is_full() || !self.seen.insert(self.cast.hash(&next)) {
                    continue;
                }
                let place = self.trail.push(place, choice);
                let judged = judge::holds(&self.cast, &next);
                judged.map_err(|why| self.tell(why, place))?;
                found.push((place, next));
            }
        }
        self.pools.sweep();
        Ok(found)
    }

    /// The events to try in a state, with their places among the possible ones.
    fn choices(&self, world: &World) -> Vec<(usize, Step)> {
        let steps = self.cast.steps(world);
        let mut steps: Vec<_> = steps.into_iter().enumerate().collect();
        let is_news =
            |step: Step| matches!(step, Step::Notice(..) | Step::Learn(..) | Step::Forget(..));
        let is_moving = |step: Step| matches!(step, Step::Deliver(..) | Step::Sync(_));
        let mut news = steps.iter().filter(|(_, step)| is_news(*step));
        let first = news.next().copied();
        if let Some(first) = first.filter(|_| !self.scope.has_late_news) {
            return vec![first];
        }
        // Timers are slower than messages and disks, and the clocks of all hosts run alike.
        let is_busy = first.is_some() || steps.iter().any(|(_, step)| is_moving(*step));
        let due = world.next_timer().filter(|_| !is_busy);
        steps.retain(|(_, step)| match step {
            Step::Tick(host) => due.is_some() && world.timer(*host) == due,
            _ => true,
        });
        steps
    }

    fn heal(&mut self, place: u32, world: &World) -> Result<(), Found> {
        self.healed += 1;
        judge::heals(&self.cast, world).map_err(|why| self.tell(why, place))
    }

    fn tell(&self, why: String, place: u32) -> Found {
        Found::new(why, &self.cast, self.trail.steps(&self.cast, place))
    }
}

/// For each state the place of the one before it, and the place of the event among those that were
/// possible there.
struct Trail(Vec<(u32, u8)>);

impl Trail {
    fn push(&mut self, before: u32, choice: usize) -> u32 {
        let choice = u8::try_from(choice).expect("few events are possible at a time");
        self.0.push((before, choice));
        u32::try_from(self.0.len() - 1).expect("the number of states is limited")
    }

    /// All events on the way to a state.
    fn steps(&self, cast: &Cast, mut place: u32) -> Vec<Move> {
        let mut choices = Vec::new();
        while place > 0 {
            let (before, choice) = self.0[place as usize];
            choices.push(choice);
            place = before;
        }
        let mut world = cast.start();
        let steps = choices.into_iter().rev().map(|choice| {
            let step = cast.steps(&world)[usize::from(choice)];
            cast.apply(&mut world, step);
            Move::Step(step)
        });
        steps.collect()
    }
}

type Seen = HashSet<u64, BuildHasherDefault<Same>>;

/// Passes a hash on as it is.
#[derive(Default)]
struct Same(u64);

impl Hasher for Same {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, _: &[u8]) {
        unreachable!("only hashes are kept");
    }

    fn write_u64(&mut self, hash: u64) {
        self.0 = hash;
    }
}

/// If the limit ends an exploration, about so many of the states that are left are healed.
const SAMPLES: usize = 1_000;
