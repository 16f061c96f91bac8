//! Random walks through the states, for what lies deep.

use harness::random::Dice;

use super::cast::Cast;
use super::judge;
use super::plan::{Budget, Plan, Start, Step};
use super::world::{Number, World};

/// A state that breaks a property, and the way there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    pub why: String,
    plan: Box<Plan>,
    steps: Vec<Step>,
}

impl Found {
    pub(super) fn new(why: String, plan: Plan, steps: Vec<Step>) -> Self {
        let plan = Box::new(plan);
        Self { why, plan, steps }
    }

    /// All steps in words.
    #[must_use]
    pub fn story(&self) -> Vec<String> {
        let cast = Cast::new(*self.plan);
        let mut world = cast.start();
        let steps = self.steps.iter().map(|step| {
            let told = world.tell(*step);
            cast.apply(&mut world, *step);
            told
        });
        steps.collect()
    }
}

/// Takes the random walk of a seed, with one of several sizes and budgets.
pub fn trial(seed: u64) -> Result<(), Found> {
    let plans = PLANS.len() as u64;
    let plan = PLANS[usize::try_from(seed % plans).unwrap_or(0)];
    walk(plan, seed, 60)
}

/// Takes a random walk, and heals the last state.
pub fn walk(plan: Plan, seed: u64, length: usize) -> Result<(), Found> {
    let cast = Cast::new(plan);
    let mut dice = Dice::new(seed);
    let mut world = cast.start();
    let mut steps = Vec::new();
    // One link and one disk are slow, so that much happens meanwhile.
    let (from, disk) = (dice.index(plan.hosts), dice.index(plan.hosts));
    let to = (from + 1 + dice.index(plan.hosts - 1)) % plan.hosts;
    let slow = [Step::Deliver(from, to), Step::Sync(disk)];
    for _ in 0..length {
        let mut possible = cast.steps(&world);
        if !dice.one_in(16) && possible.iter().any(|step| !slow.contains(step)) {
            possible.retain(|step| !slow.contains(step));
        }
        // Faults are rare, so that something happens between them.
        if !dice.one_in(8) {
            possible.retain(|step| !is_rare(*step));
        }
        if possible.is_empty() {
            continue;
        }
        let step = possible[dice.index(possible.len())];
        steps.push(step);
        cast.apply(&mut world, step);
        if let Err(why) = judge::holds(&cast, &world) {
            return Err(Found::new(why, plan, steps));
        }
    }
    judge(&cast, &world, &steps)
}

fn judge(cast: &Cast, world: &World, steps: &[Step]) -> Result<(), Found> {
    let judged = judge::holds(cast, world).and_then(|()| judge::heals(cast, world));
    judged.map_err(|why| Found::new(why, cast.plan, steps.to_vec()))
}

/// Sizes and budgets for random walks. In the first six no more hosts are away at a time than the
/// promise allows.
const PLANS: [Plan; 20] = [
    plan(3, 2, &[0], [1, 0, 0, 0, 0]),
    plan(3, 2, &[3], [1, 0, 0, 0, 0]),
    plan(2, 2, &[0], [1, 0, 0, 0, 0]),
    plan(3, 2, &[0], [1, 0, 1, 0, 0]),
    plan(1, 1, &[3], [0, 0, 1, 0, 0]),
    plan(3, 2, &[3], [0, 0, 0, 1, 0]),
    plan(3, 2, &[0], [2, 0, 0, 0, 1]),
    plan(3, 2, &[3], [2, 0, 0, 0, 1]),
    plan(3, 2, &[1], [2, 1, 0, 0, 0]),
    plan(3, 2, &[3], [1, 0, 1, 0, 0]),
    plan(2, 2, &[0], [2, 1, 1, 0, 2]),
    plan(2, 2, &[0], [0, 0, 2, 0, 0]),
    plan(3, 2, &[0], [1, 0, 0, 1, 1]),
    plan(3, 2, &[0], [0, 0, 0, 0, 1]),
    plan(3, 2, &[3], [1, 0, 1, 0, 1]),
    SHORT_LIVED,
    SHORT_LIVED,
    SHORT_LIVED,
    Plan {
        lives_ms: [1_500, 100, 0],
        start: Start::Quiet,
        ..plan(3, 2, &[3], [2, 0, 0, 0, 1])
    },
    Plan {
        lives_ms: [1_500, 100, 0],
        start: Start::Quiet,
        ..plan(2, 2, &[0], [0, 0, 0, 0, 2])
    },
];

/// All copies have a short-lived value, and another one replaces it. After one tick, both have
/// ended by the clocks of some hosts, and the first one still lives by those of others.
const SHORT_LIVED: Plan = Plan {
    hosts: 3,
    joiners: &[],
    copies: 3,
    write_quorum: 2,
    lives_ms: [300, 100, 0],
    start: Start::Quiet,
    left: Budget {
        writes: 1,
        retries: 0,
        crashes: 1,
        wipes: 0,
        joins: 0,
        leaves: 0,
        sleeps: 0,
        cuts: 0,
        ticks: 1,
    },
};

const fn plan(
    copies: usize,
    write_quorum: usize,
    joiners: &'static [Number],
    [crashes, wipes, leaves, sleeps, cuts]: [u8; 5],
) -> Plan {
    Plan {
        hosts: 4,
        joiners,
        copies,
        write_quorum,
        lives_ms: [0; 3],
        start: Start::Fresh,
        left: Budget {
            writes: 3,
            retries: 2,
            crashes,
            wipes,
            joins: 1,
            leaves,
            sleeps,
            cuts,
            ticks: 8,
        },
    }
}

const fn is_rare(step: Step) -> bool {
    !matches!(
        step,
        Step::Deliver(..) | Step::Sync(_) | Step::Notice(..) | Step::Learn(..) | Step::Forget(..)
    )
}
