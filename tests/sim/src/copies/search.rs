//! Random walks through the states, for what lies deep.

use std::mem::discriminant;

use harness::random::Dice;

use super::cast::Cast;
use super::judge::{heals, holds};
use super::plan::{Budget, Plan, RANKS, REFUSE, Ranks, Reads, SERVE, Start, Step};
use super::rounds::Move;
use super::world::{Number, World};

/// A state that breaks a property, and the way there.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Found {
    pub why: String,
    plan: Box<Plan>,
    reads: Reads,
    steps: Vec<Move>,
}

impl Found {
    pub(super) fn new(why: String, cast: &Cast, steps: Vec<Move>) -> Self {
        Self {
            why,
            plan: Box::new(cast.plan),
            reads: cast.reads,
            steps,
        }
    }

    /// The same error after fewer steps.
    #[must_use]
    pub(crate) fn shrink(mut self) -> Self {
        let cast = Cast::with_reads(*self.plan, self.reads);
        let start = cast.start();
        let mut length = self.steps.len();
        while length > 0 {
            let mut end = self.steps.len();
            while end > 0 {
                let first = end.saturating_sub(length);
                let fewer = [&self.steps[..first], &self.steps[end..]].concat();
                let (steps, result) = replay(&cast, start.clone(), fewer);
                if result.is_err_and(|why| why == self.why) {
                    self.steps = steps;
                }
                end = first.min(self.steps.len());
            }
            length /= 2;
        }
        self
    }

    /// All steps in words.
    #[must_use]
    pub fn story(&self) -> Vec<String> {
        let cast = Cast::with_reads(*self.plan, self.reads);
        let mut world = cast.start();
        let steps = self.steps.iter().map(|step| {
            let told = match step {
                Move::Step(step) => world.tell(*step),
                other => format!("{other:?}"),
            };
            cast.make(&mut world, *step);
            told
        });
        steps.collect()
    }
}

/// Takes the random walk of a seed, and heals the last state.
pub(crate) fn trial(seed: u64) -> Result<(), Found> {
    let plans = PLANS.len() as u64;
    walk(
        PLANS[usize::try_from(seed % plans).unwrap_or(0)],
        Reads::Confirmed,
        seed,
    )
}

/// Takes the random walk of a seed in a ring that keeps memberships. One walk in three has `minority = refuse`.
pub(crate) fn trial_with_memberships(seed: u64) -> Result<(), Found> {
    let plans = [&PLANS[..], &OUTAGES].concat();
    let plan = plans[(seed / 3 % plans.len() as u64) as usize];
    let memberships = Some(if seed.is_multiple_of(3) {
        REFUSE
    } else {
        SERVE
    });
    walk(
        Plan {
            memberships,
            ..plan
        },
        Reads::Confirmed,
        seed,
    )
}

/// The same in a ring with ranks. One walk in eight has no streams, and half of them have leases.
pub(crate) fn trial_with_ranks(seed: u64) -> Result<(), Found> {
    let plans = RANKED.len() as u64;
    let mut plan = RANKED[(seed % plans) as usize];
    let ranks = plan.ranks.as_mut().expect("the plan has ranks");
    let reads;
    (ranks.has_streams, reads) = match seed / plans % 8 {
        0..4 => (true, Reads::Leased),
        kind => (kind < 7, Reads::Confirmed),
    };
    walk(plan, reads, seed)
}

fn walk(plan: Plan, reads: Reads, seed: u64) -> Result<(), Found> {
    let cast = Cast::with_reads(plan, reads);
    let mut walk = Walk {
        world: cast.start(),
        cast,
        dice: Dice::new(seed),
        steps: Vec::new(),
        slow: Vec::new(),
    };
    let walked = walk.run().and_then(|()| heals(&walk.cast, &walk.world));
    walked.map_err(|why| Found::new(why, &walk.cast, walk.steps))
}

/// Takes those of the steps that are possible, up to the first error, and heals the last state.
/// Returns the steps that it has taken.
fn replay(cast: &Cast, mut world: World, steps: Vec<Move>) -> (Vec<Move>, Result<(), String>) {
    let mut taken = Vec::new();
    for step in steps {
        if cast.moves(&world).contains(&step) {
            taken.push(step);
            cast.make(&mut world, step);
            if let Err(why) = holds(cast, &world) {
                return (taken, Err(why));
            }
        }
    }
    (taken, heals(cast, &world))
}

/// A walk lets faults, clients and timers strike, one after the other. Between two strikes the
/// messages, disk writes and news take their course, except for a few slow ones. Most bugs need one
/// such delay that outlasts several strikes, and a walk that draws each step anew seldom has one.
struct Walk {
    cast: Cast,
    world: World,
    dice: Dice,
    steps: Vec<Move>,
    /// The steps that have been possible, each with whether it is held back.
    slow: Vec<(Move, bool)>,
}

impl Walk {
    fn run(&mut self) -> Result<(), String> {
        let slow_one_in = 2 + self.dice.below(5);
        // A claim with ranks takes more steps, and its faults need more strikes.
        let (strikes, soon) = match self.cast.plan.ranks {
            Some(_) => (2 * STRIKES, 50),
            None => (STRIKES, 10),
        };
        // Each host that has crashed needs another strike to start.
        for _ in 0..strikes + 3 * usize::from(self.cast.plan.left.crashes.saturating_sub(2)) {
            self.read_everywhere()?;
            if let Some(strike) = self.choose_strike() {
                self.take(strike)?;
            }
            // Half of the strikes come soon after the one before, and the others at rest.
            let length = match self.dice.one_in(2) {
                true => self.choose_low(soon),
                false => STEPS_MAX,
            };
            self.go_on(length, slow_one_in)?;
            if self.dice.one_in(3) {
                self.slow.clear();
            }
        }
        self.slow.clear();
        self.go_on(STEPS_MAX, u64::MAX)
    }

    /// A stale read needs a lease or a probe from just before a fault, so reads come often.
    fn read_everywhere(&mut self) -> Result<(), String> {
        if self.world.left.reads == 0 {
            return Ok(());
        }
        for step in self.cast.moves(&self.world) {
            if matches!(step, Move::Step(Step::Read(_)))
                && self.world.left.reads > 0
                && self.dice.one_in(2)
            {
                self.take(step)?;
            }
        }
        Ok(())
    }

    /// Chooses the kind of a strike first, so that kinds with many possible steps are not favoured.
    fn choose_strike(&mut self) -> Option<Move> {
        let mut strikes = self.cast.moves(&self.world);
        strikes.retain(|step| is_strike(*step));
        let kind_of = |it: &Move| match it {
            Move::Step(step) => Ok(discriminant(step)),
            other => Err(discriminant(other)),
        };
        let mut kinds = Vec::new();
        for kind in strikes.iter().map(kind_of) {
            if !kinds.contains(&kind) {
                kinds.push(kind);
            }
        }
        let kind = *kinds.get(self.dice.index(kinds.len()))?;
        strikes.retain(|step| kind_of(step) == kind);
        // The first steps are those of the nearest hosts, which matter most.
        Some(strikes[self.choose_low(strikes.len())])
    }

    /// A number below `end`. Low ones are more likely.
    fn choose_low(&mut self, end: usize) -> usize {
        let most = self.dice.index(end);
        self.dice.index(most + 1)
    }

    /// Takes up to `length` steps that are no strikes. One in so many new ones is held back.
    fn go_on(&mut self, length: usize, one_in: u64) -> Result<(), String> {
        for _ in 0..length {
            let mut possible = self.cast.moves(&self.world);
            possible.retain(|step| !is_strike(*step) && !self.is_slow(*step, one_in));
            let Some(&step) = possible.get(self.dice.index(possible.len())) else {
                break;
            };
            self.take(step)?;
        }
        Ok(())
    }

    fn is_slow(&mut self, step: Move, one_in: u64) -> bool {
        let known = self.slow.iter().find(|(other, _)| *other == step);
        if let Some((_, is_slow)) = known {
            return *is_slow;
        }
        let is_slow = self.dice.one_in(one_in);
        self.slow.push((step, is_slow));
        is_slow
    }

    fn take(&mut self, step: Move) -> Result<(), String> {
        self.steps.push(step);
        self.cast.make(&mut self.world, step);
        holds(&self.cast, &self.world)
    }
}

/// The strikes of a walk.
const STRIKES: usize = 14;

/// The most steps between two strikes.
const STEPS_MAX: usize = 200;

/// Sizes and budgets for random walks. The first eleven have no more hosts away at a time than the
/// promise allows, so that reads are judged as well. Plans with few kinds of strikes reach the rare
/// states of each kind, and those with many kinds mix them.
const PLANS: [Plan; 20] = [
    plan(4, 3, &[0], [1, 0, 0, 0, 0]),
    plan(4, 3, &[1], [1, 0, 0, 0, 0]),
    plan(4, 3, &[0], [1, 0, 1, 0, 0]),
    plan(4, 2, &[0, 1], [1, 0, 0, 0, 0]),
    plan(4, 1, &[0, 1], [0, 0, 0, 0, 0]),
    plan(3, 1, &[], [0, 0, 2, 0, 0]),
    plan(4, 2, &[0], [0, 0, 2, 0, 0]),
    busy(plan(3, 3, &[2], [0, 0, 0, 1, 0])),
    busy(plan(3, 3, &[], [0, 0, 0, 1, 0])),
    busy(plan(3, 2, &[], [0, 0, 0, 1, 0])),
    busy(plan(3, 3, &[2], [1, 0, 0, 0, 0])),
    plan(4, 3, &[0], [0, 0, 0, 0, 1]),
    plan(3, 1, &[2], [1, 0, 0, 1, 2]),
    fresh(plan(4, 3, &[0], [2, 0, 0, 0, 1])),
    fresh(plan(4, 3, &[1], [2, 1, 0, 0, 0])),
    fresh(plan(4, 2, &[0], [2, 1, 1, 0, 2])),
    plan(4, 3, &[3], [1, 0, 1, 1, 1]),
    short_lived([300, 100, 0], plan(3, 3, &[], [1, 0, 0, 0, 0])),
    short_lived([0, 100, 100], plan(3, 3, &[], [1, 0, 0, 0, 0])),
    short_lived([1_500, 100, 0], plan(4, 3, &[3], [2, 0, 0, 0, 1])),
];

/// Plans in which all copies may be away, or hosts have no room.
const OUTAGES: [Plan; 12] = [
    plan(3, 3, &[], [6, 0, 0, 0, 0]),
    plan(3, 2, &[0], [6, 0, 0, 1, 0]),
    plan(3, 1, &[0, 1], [5, 0, 0, 0, 0]),
    plan(4, 2, &[0, 1], [6, 0, 0, 0, 0]),
    plan(4, 3, &[0], [6, 0, 1, 1, 0]),
    plan(4, 1, &[0, 2], [4, 0, 2, 0, 0]),
    plan(4, 2, &[1], [5, 2, 0, 0, 1]),
    plan(4, 3, &[0], [3, 0, 0, 0, 5]),
    plan(3, 3, &[], [3, 0, 0, 0, 4]),
    full(plan(3, 3, &[], [3, 0, 0, 0, 0])),
    full(plan(4, 2, &[0, 1], [3, 0, 0, 0, 0])),
    full(plan(4, 3, &[0], [3, 0, 1, 0, 2])),
];

/// Plans with ranks. A lost disk comes only with groups of three, which outlast it.
const RANKED: [Plan; 20] = [
    ranked(plan(3, 3, &[], [6, 0, 0, 0, 0]), [0, 0, 0]),
    ranked(plan(3, 3, &[], [0, 0, 0, 1, 6]), [0, 0, 0]),
    ranked(plan(3, 3, &[], [3, 0, 0, 1, 3]), [2, 0, 0]),
    ranked(plan(3, 3, &[], [3, 0, 0, 0, 0]), [4, 0, 0]),
    ranked(plan(3, 3, &[], [3, 0, 0, 0, 0]), [0, 4, 0]),
    ranked(plan(3, 3, &[], [3, 0, 0, 0, 2]), [2, 2, 0]),
    ranked(plan(3, 3, &[], [3, 0, 0, 0, 2]), [1, 0, 4]),
    ranked(full(plan(3, 3, &[], [3, 0, 0, 0, 1])), [0, 0, 1]),
    ranked(plan(3, 3, &[], [3, 1, 0, 0, 0]), [1, 0, 0]),
    ranked(plan(3, 3, &[], [1, 1, 0, 0, 5]), [0, 0, 0]),
    ranked(plan(4, 3, &[0], [4, 0, 0, 0, 3]), [1, 0, 0]),
    ranked(plan(4, 3, &[1], [3, 0, 1, 1, 0]), [1, 1, 1]),
    ranked(plan(4, 3, &[], [3, 0, 1, 0, 3]), [1, 0, 0]),
    ranked(plan(4, 2, &[0, 1], [3, 0, 1, 0, 1]), [1, 0, 1]),
    ranked(full(plan(4, 3, &[0, 2], [3, 0, 0, 0, 2])), [0, 1, 0]),
    ranked(fresh(plan(4, 3, &[0], [3, 0, 0, 0, 2])), [0, 0, 0]),
    ranked(
        short_lived([1_500, 100, 0], plan(3, 3, &[], [3, 0, 0, 0, 2])),
        [1, 0, 0],
    ),
    ranked(
        short_lived([0, 300, 2_500], plan(4, 3, &[0], [3, 0, 0, 0, 1])),
        [1, 0, 1],
    ),
    upgrade(plan(3, 3, &[], [4, 0, 0, 0, 3])),
    upgrade(plan(4, 3, &[0], [3, 0, 1, 0, 2])),
];

const fn ranked(mut plan: Plan, [skips, stalls, sheds]: [u8; 3]) -> Plan {
    (plan.memberships, plan.ranks) = (Some(REFUSE), Some(RANKS));
    plan.left = Budget {
        writes: 8,
        retries: 0,
        reads: 60,
        ticks: 10,
        skips,
        stalls,
        sheds,
        ..plan.left
    };
    plan
}

const fn upgrade(plan: Plan) -> Plan {
    let mut plan = ranked(plan, [1, 0, 0]);
    plan.ranks = Some(Ranks {
        is_upgrade: true,
        ..RANKS
    });
    plan
}

const fn full(mut plan: Plan) -> Plan {
    plan.left.fills = 3;
    plan
}

/// A walk that begins with a ring at rest, in which all `joiners` may join.
const fn plan(
    hosts: Number,
    copies: usize,
    joiners: &'static [Number],
    [crashes, wipes, leaves, sleeps, cuts]: [u8; 5],
) -> Plan {
    Plan {
        hosts,
        joiners,
        copies,
        write_quorum: if copies > 1 { 2 } else { 1 },
        lives_ms: [0; 3],
        memberships: None,
        ranks: None,
        start: Start::Quiet,
        left: Budget {
            writes: 3,
            retries: 2,
            crashes,
            wipes,
            joins: joiners.len() as u8,
            leaves,
            sleeps,
            cuts,
            fills: 0,
            ticks: 6,
            reads: 0,
            skips: 0,
            stalls: 0,
            sheds: 0,
        },
    }
}

/// The same walk with more writes, the first of which has begun already.
const fn busy(mut plan: Plan) -> Plan {
    (plan.start, plan.left.ticks, plan.left.writes) = (Start::Writing, 4, 5);
    plan
}

/// The same walk, but it begins before any host serves.
const fn fresh(mut plan: Plan) -> Plan {
    plan.start = Start::Fresh;
    plan
}

/// The same walk with values that expire, each by the clocks of some hosts first.
const fn short_lived(lives_ms: [u64; 3], mut plan: Plan) -> Plan {
    (plan.lives_ms, plan.left.writes, plan.left.retries) = (lives_ms, 2, 0);
    plan.left.ticks = 3;
    plan
}

/// Whether a step is a fault, its end, an action of a client, or a timer that runs out.
const fn is_strike(step: Move) -> bool {
    !matches!(
        step,
        Move::Step(
            Step::Deliver(..)
                | Step::Sync(_)
                | Step::SyncFirst(_)
                | Step::EndTurn(_)
                | Step::Notice(..)
                | Step::Learn(..)
                | Step::Forget(..)
        )
    )
}
