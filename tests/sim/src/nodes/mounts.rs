//! The seeds whose hosts start with empty data folders, as when their volumes are not mounted yet, and
//! later get their real folders back.
//!
//! No read may miss an acknowledged write meanwhile. The ring has to serve all of them again without a command, and
//! has to bring them back even after an operator has accepted their loss.

use std::time::Duration;

use engine::core::Core;
use harness::random::Dice;
use proto::chord::FoundingRule;
use proto::planted::Shortcut;

use super::campaign::run_caught;
use super::host::{Folder, Input};
use super::setup::Setup;
use super::stock::{self, Edit, Stock, await_in_sync};
use super::swarm::MOUNTING_SEEDS;
use super::world::World;

pub(super) struct Mounts<'a> {
    world: &'a mut World,
    stock: Stock,
    dice: Dice,
}

/// The ring of `init` for such a seed.
pub(super) fn setup(seed: u64) -> Setup {
    let mut dice = Dice::new(seed ^ 0x3047);
    let mut setup = Setup::new(seed, [1, 2, 3, 3, 3, 3, 4, 5][dice.index(8)]);
    setup.doubt.needs_majority = true;
    // The claim at the end of that time would hide that a doubt has overlooked a real folder.
    setup.doubt.doubt_wait = None;
    setup.shards = [1, 1, 2, 4][dice.index(4)];
    setup.virtual_nodes = 4;
    setup.repair_delay = Duration::from_secs(600);
    setup.slots = stock::slots(TAGS);
    setup
}

impl<'a> Mounts<'a> {
    pub(super) fn new(world: &'a mut World) -> Self {
        let seed = world.setup().seed;
        Self {
            stock: Stock::new(seed, TAGS),
            dice: Dice::new(seed ^ 0x3047_3047),
            world,
        }
    }

    pub(super) fn run(&mut self) -> Result<(), String> {
        self.world.founding_rule = Some(FoundingRule::All);
        self.start_all();
        await_in_sync(self.world, "the founding")?;
        self.stock.add_keys(self.world, KEYS)?;
        // `chordite deploy` closes the founding. A ring in containers leaves it open.
        if self.dice.one_in(2) {
            self.world.founding_rule = Some(FoundingRule::Never);
        }
        (0..2).try_for_each(|_| self.miss_volumes())
    }

    fn miss_volumes(&mut self) -> Result<(), String> {
        self.write_without_one()?;
        let mut empty = self.shuffled();
        empty.truncate(1 + self.dice.index(empty.len()));
        // The hosts with their real folders run on in some seeds.
        let stopped = match self.dice.one_in(3) {
            true => empty.clone(),
            false => self.shuffled(),
        };
        for node in stopped {
            self.world.kill(node);
        }
        let folders = Vec::from_iter(empty.iter().map(|it| (*it, self.world.unmount(*it))));
        self.start_all();
        self.world.run_for(SETTLING);

        // Hosts that are all blank cannot know of any write, and may have founded a second ring.
        let is_all = empty.len() == self.world.setup().nodes;
        let mut may_miss = is_all && self.world.founding_rule == Some(FoundingRule::All);
        if !may_miss {
            let read = self.stock.read_once(self.world);
            read.map_err(|why| format!("the hosts {empty:?} have empty folders: {why}"))?;
        }
        if !is_all && self.dice.one_in(3) {
            may_miss = true;
            self.accept_loss()?;
        }
        self.mount(folders, may_miss)?;
        await_in_sync(self.world, "the real folders are back")?;
        let read = self.stock.read_all(self.world);
        read.map_err(|why| format!("the hosts {empty:?} have their folders back: {why}"))
    }

    /// Writes while a host is down, so that only a bare majority has the writes.
    fn write_without_one(&mut self) -> Result<(), String> {
        if self.world.setup().nodes >= 3 && !self.dice.one_in(4) {
            let lagging = self.shuffled()[0];
            self.world.kill(lagging);
        }
        self.stock.change(self.world, Edit::Renew, 0.5)?;
        self.stock.change(self.world, Edit::Delete, 0.1)?;
        self.stock.add_keys(self.world, KEYS)
    }

    fn accept_loss(&mut self) -> Result<(), String> {
        for node in 0..self.world.setup().nodes {
            self.world.tell_all(node, || Input::AcceptLoss);
        }
        // In a larger ring, a slot may now lie only in folders that the real ones will hide.
        if self.world.setup().nodes <= 3 {
            await_in_sync(self.world, "an operator has accepted the loss")?;
            self.stock.add_keys(self.world, KEYS)?;
        }
        await_in_sync(self.world, "the ring goes on after the loss")
    }

    /// Gives the hosts their real folders back, at once or one at a time.
    fn mount(&mut self, folders: Vec<(usize, Folder)>, may_miss: bool) -> Result<(), String> {
        let is_at_once = self.dice.one_in(3);
        for (node, folder) in folders {
            self.world.kill(node);
            self.world.mount(node, folder);
            if !is_at_once {
                self.start_all();
                self.world.run_for(SETTLING.mul_f64(self.dice.share()));
                if !may_miss {
                    self.stock.read_once(self.world)?;
                }
                self.expect_one_founding()?;
            }
        }
        self.start_all();
        Ok(())
    }

    /// No member has a host of another founding in its ring.
    fn expect_one_founding(&self) -> Result<(), String> {
        let founding = |node: usize| self.world.hosts[node].founding;
        for node in 0..self.world.setup().nodes {
            let ring = self.world.core(node, 0).and_then(Core::ring);
            let hops = ring.iter().flat_map(|it| &it.view().hops);
            let mut others = hops.map(|it| Setup::node_of(it.name()));
            // A member may still list a host that has only just got another folder, and is in no ring.
            let is_member = |it: usize| self.world.core(it, 0).is_some_and(Core::is_member);
            if let Some(other) = others.find(|it| is_member(*it) && founding(*it) != founding(node))
            {
                return Err(format!("the hosts {node} and {other} join two foundings"));
            }
        }
        Ok(())
    }

    /// Starts the hosts that are down, in any order.
    fn start_all(&mut self) {
        let all = Vec::from_iter(0..self.world.setup().nodes);
        let pause_max = Duration::from_millis([1, 300, 3_000][self.dice.index(3)]);
        for node in self.shuffled() {
            self.world.start(node, &all);
            self.world.run_for(pause_max.mul_f64(self.dice.share()));
        }
        self.world.run_for(RECOVERY);
    }

    fn shuffled(&mut self) -> Vec<usize> {
        let mut nodes = Vec::from_iter(0..self.world.setup().nodes);
        nodes.sort_by_cached_key(|_| self.dice.roll());
        nodes
    }
}

type Outcome = Result<(), String>;

pub const STORIES: [(Shortcut, fn() -> Outcome); 3] = [
    (Shortcut::MergesLostMajority, run_mounting_seeds),
    (Shortcut::JoinsAnyFounding, run_mounting_seeds),
    (Shortcut::MirrorsForeignCopy, run_mounting_seeds),
];

fn run_mounting_seeds() -> Outcome {
    (MOUNTING_SEEDS..MOUNTING_SEEDS + 60).try_for_each(|seed| run_caught(seed, false)?.verdict)
}

const TAGS: usize = 12;
/// The keys that each step adds.
const KEYS: usize = 24;
/// A host reads its log within this time.
const RECOVERY: Duration = Duration::from_secs(1);
/// Hosts that have all started form their ring, and end their claims, within this time.
const SETTLING: Duration = Duration::from_secs(12);
