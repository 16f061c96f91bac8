//! The seeds whose ring becomes full: its memory or its disks, with equal or unequal limits. Clients go on
//! writing, shortening, deleting and giving lifetimes, while hosts miss these changes or lose their disks.
//!
//! The other seeds have too few keys to fill a ring, and judge no availability while it is full.

use std::ops::RangeInclusive;
use std::time::Duration;

use harness::random::Dice;
use proto::chord::FoundingRule;
use proto::planted::Shortcut;

use super::campaign::run_caught;
use super::node_events::NodeState;
use super::rest::await_rest;
use super::setup::{LogSetup, Setup};
use super::stock::{self, Edit, Stock, await_in_sync};
use super::swarm::FILLING_SEEDS;
use super::world::World;

/// The resource that runs out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Scarce {
    Memory,
    Disk,
}

pub(super) struct Filling<'a> {
    world: &'a mut World,
    stock: Stock,
    dice: Dice,
    scarce: Scarce,
}

/// The ring of `init` for such a seed.
pub(super) fn setup(seed: u64) -> Setup {
    let mut dice = Dice::new(seed ^ 0xf111);
    let mut setup = Setup::new(seed, [3, 3, 4, 4, 5, 6][dice.index(6)]);
    setup.doubt.needs_majority = true;
    setup.shards = [1, 1, 1, 2, 2, 4][dice.index(6)];
    setup.virtual_nodes = 4;
    setup.params.value_max = LONG_VALUES.1 as _;
    setup.repair_delay = Duration::from_secs(600);
    setup.slots = stock::slots([1, 3, LARGE_TAGS_MAX, 60][dice.index(4)]);
    if dice.one_in(2) {
        setup.memory_max = MEMORY_BYTES;
    }
    setup.log = setup.log.map(|log| LogSetup {
        segment_bytes: 256 << 10,
        ..log
    });
    setup
}

impl<'a> Filling<'a> {
    pub(super) fn new(world: &'a mut World) -> Self {
        let setup = world.setup();
        Self {
            stock: Stock::new(setup.seed, setup.slots.len()),
            dice: Dice::new(setup.seed ^ 0xf111_f111),
            scarce: match setup.memory_max {
                MEMORY_BYTES => Scarce::Memory,
                _ => Scarce::Disk,
            },
            world,
        }
    }

    pub(super) fn run(&mut self) -> Result<(), String> {
        self.world.founding_rule = Some(FoundingRule::All);
        for node in self.nodes() {
            self.limit(node, 1);
            self.start(node);
        }
        await_in_sync(self.world, "the founding")?;
        if self.scarce == Scarce::Memory && self.tags() <= LARGE_TAGS_MAX {
            match self.dice.index(3) {
                0 => self.grow_tags()?,
                1 => self.grow_beside_dead_host()?,
                _ => self.grow_and_lower_limits()?,
            }
            self.replace_fullest_disk()?;
        }
        self.stock.fill(self.world)?;
        self.expect_service("the ring is full")?;
        self.expect_shared_memory()?;
        match self.scarce {
            Scarce::Memory => (0..2).try_for_each(|_| self.miss_changes())?,
            Scarce::Disk => self.free_room()?,
        }
        self.raise_one_limit()
    }

    /// Each tag fits into its owner, but a replica may have several of them.
    fn grow_tags(&mut self) -> Result<(), String> {
        (0..self.tags()).try_for_each(|tag| self.grow(tag))?;
        // The limit is for the values, without their pages and the writes on their way.
        self.expect_fullest("tags have grown", 0..=self.host_limit() / 2 * 3)
    }

    /// A dead host stops no write, not even at hosts that have never met it. It has to take them all when it returns.
    fn grow_beside_dead_host(&mut self) -> Result<(), String> {
        let dead = self.any_node();
        self.world.kill(dead);
        if self.dice.one_in(2) {
            let others = Vec::from_iter(self.nodes().filter(|it| *it != dead));
            for &node in &others {
                self.world.kill(node);
                self.start(node);
            }
            self.await_serving(&others)?;
        }
        self.stock.add_keys(self.world, self.tags())?;
        self.grow(0)?;
        let least = self.host_limit() / 8 * 5;
        self.expect_fullest("a tag has grown beside a dead host", least..=u64::MAX)?;
        self.grow(self.tags() - 1)?;
        self.start(dead);
        await_in_sync(self.world, "a host has missed large tags")
    }

    /// Leaves hosts above their limits, as owners of 0.4.0 do.
    fn grow_and_lower_limits(&mut self) -> Result<(), String> {
        self.limit_all(2);
        (0..self.tags().min(2)).try_for_each(|tag| self.grow(tag))?;
        self.limit_all(1);
        Ok(())
    }

    fn grow(&mut self, tag: usize) -> Result<(), String> {
        self.stock.grow(self.world, tag, self.host_limit() / 10 * 7)
    }

    fn replace_fullest_disk(&mut self) -> Result<(), String> {
        let fullest = self.fullest();
        self.world.kill(fullest);
        self.world.wipe(fullest);
        self.return_and_stand_in(fullest, "the fullest host has a new disk")
    }

    /// However few shards have the slots, they fill their host, and no more than that.
    fn expect_shared_memory(&self) -> Result<(), String> {
        let limit = self.host_limit();
        // Copies may exceed the limit, unless one owner has written all records.
        let most = match self.tags() {
            1 => limit / 16 * 17,
            _ => u64::MAX,
        };
        match self.scarce {
            Scarce::Memory => self.expect_fullest("the ring is full", limit / 4 * 3..=most),
            Scarce::Disk => Ok(()),
        }
    }

    fn expect_fullest(&self, event: &str, bytes: RangeInclusive<u64>) -> Result<(), String> {
        let (used, limit) = (self.world.memory_used(self.fullest()), self.host_limit());
        match bytes.contains(&used) {
            true => Ok(()),
            false => Err(format!(
                "{event}, and the fullest host has {used} bytes of {limit}"
            )),
        }
    }

    /// A host misses changes of the full ring, or loses its disks.
    fn miss_changes(&mut self) -> Result<(), String> {
        let absent = self.any_node();
        self.change_values()?;
        self.world.kill(absent);
        self.change_values()?;
        if self.dice.one_in(4) {
            self.world.wipe(absent);
        }
        self.return_and_stand_in(absent, "a host has missed changes")
    }

    /// Starts a host. It has to catch up, and then to stand in for another one.
    fn return_and_stand_in(&mut self, absent: usize, event: &str) -> Result<(), String> {
        self.start(absent);
        await_in_sync(self.world, event)?;
        let nodes = self.nodes().len();
        let other = (absent + 1 + self.dice.index(nodes - 1)) % nodes;
        self.world.kill(other);
        self.expect_service("another host is down")?;
        self.start(other);
        await_rest(self.world, "that host is back")
    }

    fn change_values(&mut self) -> Result<(), String> {
        for edit in [Edit::Expire, Edit::Shorten, Edit::Renew, Edit::Delete] {
            if self.dice.one_in(2) {
                let share = self.dice.share();
                self.stock.change(self.world, edit, share)?;
            }
        }
        self.stock.fill(self.world)
    }

    /// Single deletes take far more room in a log than their records. In the end they have to free some.
    fn free_room(&mut self) -> Result<(), String> {
        self.stock.delete_singly(self.world, SINGLE_DELETES)?;
        self.stock.change(self.world, Edit::Delete, 0.7)?;
        self.stock.add_keys(self.world, 1)?;
        self.stock.fill(self.world)?;
        self.expect_service("the ring is full again")
    }

    /// One host gets more room, and takes writes that the others cannot store. Then it fails.
    fn raise_one_limit(&mut self) -> Result<(), String> {
        let large = self.any_node();
        self.limit(large, 8);
        if self.dice.one_in(2) {
            self.stock.fill(self.world)?;
            self.expect_service("one host has more room")?;
        } else {
            if self.scarce == Scarce::Memory {
                // The others get no chance to warn the owner in time.
                for node in self.nodes().filter(|it| *it != large) {
                    self.world.set_memory_max(node, MEMORY_BYTES / 4);
                }
            }
            // The owner tries in vain to repair the copies that have refused its last writes.
            // With one write at a time, that repair is one message, which changes a copy wholly or not at all.
            self.stock.fill_singly(self.world, LONG_VALUES)?;
            self.world.run_for(Duration::from_secs(3));
        }
        self.world.kill(large);
        self.limit_all(8);
        self.expect_service("the host with more room is down")
    }

    fn expect_service(&mut self, event: &str) -> Result<(), String> {
        let served = self.stock.read_all(self.world);
        let served = served.and_then(|()| self.stock.delete_singly(self.world, 5));
        served.map_err(|why| format!("{:?} is scarce, and {event}: {why}", self.scarce))
    }

    /// Gives a host so many times the usual room.
    fn limit(&mut self, node: usize, factor: u64) {
        match self.scarce {
            Scarce::Memory => self.world.set_memory_max(node, MEMORY_BYTES * factor),
            Scarce::Disk => self.world.set_capacity(node, DISK_BYTES * factor),
        }
    }

    fn limit_all(&mut self, factor: u64) {
        self.nodes().for_each(|node| self.limit(node, factor));
    }

    fn start(&mut self, node: usize) {
        self.world.start(node, &Vec::from_iter(self.nodes()));
    }

    fn await_serving(&mut self, nodes: &[usize]) -> Result<(), String> {
        let bound = self.world.now() + START_MAX;
        while (nodes.iter()).any(|it| self.world.state(*it) != NodeState::Serving) {
            if self.world.now() > bound {
                return Err(format!("nodes {nodes:?} do not all start"));
            }
            self.world.run_for(Duration::from_millis(100));
        }
        Ok(())
    }

    fn fullest(&self) -> usize {
        let fullest = self.nodes().max_by_key(|it| self.world.memory_used(*it));
        fullest.expect("a ring has hosts")
    }

    fn host_limit(&self) -> u64 {
        MEMORY_BYTES * u64::from(self.world.setup().shards)
    }

    fn tags(&self) -> usize {
        self.world.setup().slots.len()
    }

    fn nodes(&self) -> std::ops::Range<usize> {
        0..self.world.setup().nodes
    }

    fn any_node(&mut self) -> usize {
        self.dice.index(self.nodes().len())
    }
}

type Outcome = Result<(), String>;

pub const STORIES: [(Shortcut, fn() -> Outcome); 4] = [
    (Shortcut::CopiesCountPages, run_filling_seeds),
    (Shortcut::RefusalLeavesPartial, run_filling_seeds),
    (Shortcut::OverfullIsSilent, run_seeds_with_many_large_tags),
    (Shortcut::NewDiskGetsLess, run_filling_seeds),
];

fn run_filling_seeds() -> Outcome {
    (FILLING_SEEDS..FILLING_SEEDS + 40).try_for_each(|seed| run_caught(seed, false)?.verdict)
}

/// Few seeds let six tags grow on more than three hosts. These do.
fn run_seeds_with_many_large_tags() -> Outcome {
    let mut seeds = [145, 204, 244, 249].into_iter();
    seeds.try_for_each(|it| run_caught(FILLING_SEEDS + it, false)?.verdict)
}

/// The usual room of one shard.
const MEMORY_BYTES: u64 = 1 << 20;
const DISK_BYTES: u64 = 4 << 20;
/// In a ring with more tags, all grow at the same pace.
const LARGE_TAGS_MAX: usize = 6;
const START_MAX: Duration = Duration::from_secs(60);
/// Most of these values exceed the room for repairs.
const LONG_VALUES: (u64, u64) = (100_000, 120_000);
/// Their batches fill several segments.
const SINGLE_DELETES: usize = 200;
