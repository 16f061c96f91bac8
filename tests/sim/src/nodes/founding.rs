//! The founding of a seed's ring: by one host, or by a vote of all, as after `chordite init`. In a vote,
//! clients and faults begin with the first start, and most come just after the vote is won.

use std::time::Duration;

use proto::chord::FoundingRule;
use proto::planted::Shortcut;
use proto::slot::Slot;
use proto::version::Version;

use super::campaign::run_caught;
use super::run::{Run, Todo};
use super::swarm::{Act, Profile, Swarm};
use super::world::World;

impl Run {
    /// Starts the first node, as after `chordite found`, and waits until it serves.
    pub(super) fn found_alone(&mut self) -> Result<(), String> {
        self.start(0);
        self.wait_for("the founder does not serve", |run| {
            let mut seats = run.world.hosts[0].process.iter().flat_map(|it| &it.seats);
            let is_open = seats.all(|it| it.is_open && it.core.is_member());
            (run.is_whole(0) && run.are_in_sync() && is_open).then_some(())
        })
    }

    /// Starts all hosts under faults, and then heals them. Returns when the ring is sound.
    pub(super) fn found_by_vote(&mut self) -> Result<(), String> {
        self.world.founding_rule = Some(FoundingRule::All);
        self.clients.needs_two_disks = true;
        for node in 0..self.nodes.len() {
            self.nodes[node].is_awaited = true;
            let after = self.time_below(STARTS);
            self.plan(after, Todo::Start(node));
        }
        self.plan(Duration::ZERO, Todo::Ask);
        for _ in 0..self.dice.below(3) {
            let node = self.dice.index(self.nodes.len());
            self.plan_strike(node, VOTE_MIN);
        }
        let founder = self.wait_for("no host founds the ring", |run| {
            run.world.hosts.iter().position(|it| it.is_founder)
        })?;
        let other = self.dice.index(self.nodes.len());
        for node in [founder, other] {
            if !self.dice.one_in(3) {
                self.plan_strike(node, FIRST_STEPS);
            }
        }
        for _ in 0..WRITES_AT_FOUNDER {
            let key = self.dice.index(self.swarm.load.keys);
            self.clients
                .put(&mut self.world, &mut self.history, founder, key, 8, 0);
            let pause = self.time_below(FIRST_STEPS);
            self.run_to(self.world.now() + pause)?;
        }
        self.run_to(self.world.now() + FAULTS_LAST)?;
        self.undo_all();
        // The clients would take the room of the first counters and locks.
        self.clients.are_resting = true;
        self.run_to(self.world.now() + self.swarm.setup.request_deadline + VOTE_MIN)?;
        self.wait_for("the new ring is not sound", |run| {
            (run.is_sound() && run.nodes.iter().all(|it| !it.is_awaited)).then_some(())
        })?;
        // From here on, the driver chooses the host that starts a ring.
        self.world.founding_rule = None;
        Ok(())
    }

    /// Plans a fault of a node within the given time.
    fn plan_strike(&mut self, node: usize, within: Duration) {
        let acts = match self.swarm.profile {
            Profile::Crashes => &ACTS[..2],
            _ => &ACTS,
        };
        let (act, after) = (acts[self.dice.index(acts.len())], self.time_below(within));
        self.plan(after, Todo::Act(act, node));
    }

    fn wait_for<T>(&mut self, fault: &str, find: fn(&Self) -> Option<T>) -> Result<T, String> {
        let bound = self.world.now() + WAIT_MAX;
        while self.world.now() < bound {
            if let Some(found) = find(self) {
                return Ok(found);
            }
            self.run_to(self.world.now() + POLL)?;
        }
        Err(format!("{fault}\n{}", self.shown_copies()))
    }

    fn time_below(&mut self, most: Duration) -> Duration {
        most.mul_f64(self.dice.share())
    }
}

/// Checks a write that has just been acknowledged. The position of a copy also shows
/// a record that a later write has replaced meanwhile.
pub(super) fn check_two_disks(world: &World, slot: Slot, version: Version) -> Result<(), String> {
    let has_it = |node: &usize| {
        let shard = slot.shard(world.setup().shards_of(*node));
        let shards = [world.core(*node, shard), world.last_core(*node, shard)];
        let mut shards = shards.into_iter().flatten();
        shards.any(|it| it.shard().position(slot) >= version.stamp)
    };
    let disks = (0..world.setup().nodes).filter(has_it).count();
    match disks {
        0 | 1 => Err(format!("{version} is acknowledged on one disk")),
        _ => Ok(()),
    }
}

type Outcome = Result<(), String>;

pub const STORIES: [(Shortcut, fn() -> Outcome); 1] =
    [(Shortcut::FounderServesAlone, run_voting_seeds)];

fn run_voting_seeds() -> Outcome {
    let seeds = (0..).filter(|seed| Swarm::new(*seed).is_founded_by_vote());
    seeds
        .take(10)
        .try_for_each(|seed| run_caught(seed, false)?.verdict)
}

/// The first two are those of the seeds without cuts.
const ACTS: [Act; 9] = [
    Act::Kill,
    Act::CutPower,
    Act::Pause,
    Act::Partition,
    Act::BreakLinks,
    Act::RefuseDials,
    Act::OneWayLinks,
    Act::SlowPath,
    Act::SlowDisk,
];

/// All hosts start within this time.
const STARTS: Duration = Duration::from_millis(800);
/// No host stands for the founding earlier.
const VOTE_MIN: Duration = Duration::from_secs(2);
/// The founder meets the other hosts, and logs its memberships, within about this time.
const FIRST_STEPS: Duration = Duration::from_millis(30);
const WRITES_AT_FOUNDER: usize = 8;
const FAULTS_LAST: Duration = Duration::from_secs(3);
const WAIT_MAX: Duration = Duration::from_secs(90);
const POLL: Duration = Duration::from_millis(2);
