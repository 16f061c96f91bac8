//! The seeds in which a host leaves, joins, restarts, gets a new disk or is forgotten while another one is cut off.
//!
//! The ring has the timers of `init`. The other seeds compare their copies every few seconds, which also restarts any
//! work that a slot has lost track of. Here the ring has to come to rest without that help.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::core::Core;
use engine::request::Ticket;
use harness::random::Dice;
use proto::chord::FoundingRule;
use proto::key::Key;
use proto::message::{Answer, Request};
use proto::version::Version;

use super::host::{Asked, Input};
use super::node_events::NodeState;
use super::rest::{await_rest, await_sync};
use super::setup::Setup;
use super::swarm::FULL_SCALE_ISOLATING_SEEDS;
use super::world::World;

pub(super) struct Isolation<'a> {
    world: &'a mut World,
    dice: Dice,
    clients: Clients,
}

/// Clients that read, write and delete through all nodes, and wait for no answer.
struct Clients {
    dice: Dice,
    keys: usize,
    /// The keys of the requests in flight.
    open: BTreeMap<Ticket, Key>,
    /// The newest acknowledged version of each key.
    acknowledged: BTreeMap<Key, Version>,
    /// The time between two requests.
    pause: Duration,
}

/// The change of the ring beside the isolated host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Change {
    Leave,
    Join,
    Restart,
    Kill,
    NewDisk,
    Forget,
}

/// The ring of `init` for such a seed. One host is spare.
pub(super) fn setup(seed: u64) -> Setup {
    let mut dice = Dice::new(seed ^ 0x1501);
    let mut setup = Setup::new(seed, 6);
    setup.doubt.needs_majority = !dice.one_in(8);
    setup.shards = [1, 1, 2][dice.index(3)];
    setup.params.ring = format!("sim{seed}").into();
    setup.params.successors = 16;
    setup.params.virtual_nodes_max = 64;
    setup.repair_delay = Duration::from_secs(30);
    setup.compares_clocks = true;
    // Links and disks of different speeds let messages about one slot cross in different ways.
    setup.path.delay_max = Duration::from_micros(200 + dice.below(5_000));
    setup.disk.latency_max = Duration::from_micros(200 + dice.below(20_000));
    if seed >= FULL_SCALE_ISOLATING_SEEDS {
        setup.virtual_nodes = 32;
    } else {
        setup.virtual_nodes = 4;
        let slots = BTreeSet::from_iter((0..keys(seed)).map(|it| key(it).slot()));
        setup.slots = slots.into_iter().collect();
    }
    setup
}

const fn keys(seed: u64) -> usize {
    match seed {
        FULL_SCALE_ISOLATING_SEEDS.. => 3_000,
        _ => 64,
    }
}

fn key(number: usize) -> Key {
    Key::from_name(format!("key{number}"))
}

impl<'a> Isolation<'a> {
    pub(super) fn new(world: &'a mut World) -> Self {
        let seed = world.setup().seed;
        let mut dice = Dice::new(seed ^ 0x1501_1501);
        let is_full_scale = seed >= FULL_SCALE_ISOLATING_SEEDS;
        world.work.is_charged = is_full_scale;
        world.compare_interval = Duration::from_secs([60, 3_600, 3_600][dice.index(3)]);
        let clients = Clients {
            dice: Dice::new(!seed),
            keys: keys(seed),
            open: BTreeMap::new(),
            acknowledged: BTreeMap::new(),
            pause: Duration::from_millis(match is_full_scale {
                true => 2,
                false => [5, 20, 100][dice.index(3)],
            }),
        };
        Self {
            clients,
            dice,
            world,
        }
    }

    pub(super) fn run(&mut self) -> Result<(), String> {
        self.world.founding_rule = Some(FoundingRule::All);
        (0..HOSTS).for_each(|node| self.start(node));
        await_sync(self.world, "the founding", World::run_for)?;
        self.world.founding_rule = Some(FoundingRule::Never);
        for number in 0..self.clients.keys {
            self.clients.ask(self.world, put(key(number)));
            self.world.run_for(Duration::from_millis(1));
        }
        for round in 1..=ROUNDS {
            let event = self.change_beside_isolated_host();
            let has_load = self.dice.one_in(2);
            await_sync(self.world, &event, |world, time| match has_load {
                true => self.clients.run_for(world, time),
                false => world.run_for(time),
            })?;
            // In the other rounds, the next change meets the surplus copies of this one.
            if round == ROUNDS || self.dice.one_in(3) {
                await_rest(self.world, &event)?;
            }
            self.clients
                .check_writes(self.world)
                .map_err(|why| format!("{event}, and {why}"))?;
        }
        Ok(())
    }

    /// Returns what has happened.
    fn change_beside_isolated_host(&mut self) -> String {
        let (change, subject) = self.choose_change();
        let others = Vec::from_iter(self.serving().filter(|it| *it != subject));
        let isolated = others[self.dice.index(others.len())];
        let time = match self.dice.one_in(2) {
            true => ISOLATION,
            false => ISOLATION.mul_f64(0.1 + 2.0 * self.dice.share()),
        };
        let event = format!(
            "{change:?} of node {subject} at {:.1?}, while node {isolated} is cut off for {time:.1?}",
            self.world.now()
        );
        self.world.note(subject, None, || &event);
        if change == Change::Forget {
            self.world.kill(subject);
            self.run_for(ISOLATION);
        }
        // The change begins just before the isolation, or within it.
        let mut lead = Duration::ZERO;
        if self.dice.one_in(3) {
            self.begin(change, subject, isolated);
            let pause = self.time_below(LEAD_MAX);
            self.run_for(pause);
            self.isolate(isolated);
        } else {
            self.isolate(isolated);
            lead = self.time_below(time);
            self.run_for(lead);
            self.begin(change, subject, isolated);
        }
        let is_restart = matches!(change, Change::Restart | Change::Kill | Change::NewDisk);
        let back_at = self.world.now() + self.time_below(ISOLATION);
        let healed_at = self.world.now() + time - lead;
        let end = healed_at.max(back_at) + self.time_below(ISOLATION);
        loop {
            self.run_for(self.clients.pause);
            let (now, state) = (self.world.now(), self.world.state(subject));
            if now >= healed_at {
                self.world.heal_all();
            }
            if is_restart && now >= back_at && state == NodeState::Down {
                self.start(subject);
            } else if now >= end && state != NodeState::Stopping {
                break;
            }
        }
        if matches!(change, Change::Leave | Change::Forget) {
            self.world.wipe(subject);
        }
        event
    }

    /// A change that leaves four hosts at least, and its host.
    fn choose_change(&mut self) -> (Change, usize) {
        let serving = Vec::from_iter(self.serving());
        loop {
            let change = CHANGES[self.dice.index(CHANGES.len())];
            let subject = match change {
                Change::Forget => FORGOTTEN,
                _ => self.dice.index(self.world.setup().nodes),
            };
            let shrinks = matches!(change, Change::Leave | Change::Forget);
            if serving.contains(&subject) != (change == Change::Join)
                && (!shrinks || serving.len() >= HOSTS)
            {
                return (change, subject);
            }
        }
    }

    fn begin(&mut self, change: Change, subject: usize, isolated: usize) {
        match change {
            Change::Leave => assert!(self.world.leave_for_good(subject)),
            Change::Join => self.start(subject),
            Change::Restart => assert!(self.world.leave(subject)),
            Change::Kill => assert!(self.world.kill(subject)),
            Change::NewDisk => assert!(self.world.kill(subject) && self.world.wipe(subject)),
            Change::Forget => {
                let teller = self.serving().find(|it| *it != isolated);
                let forget = |core: &mut Core, now| core.forget(&Setup::name(FORGOTTEN), now);
                self.world.tell(teller.expect("three hosts serve"), |_| {
                    Input::Engine(forget)
                });
            }
        }
    }

    fn isolate(&mut self, node: usize) {
        for other in (0..self.world.setup().nodes).filter(|it| *it != node) {
            self.world.partition(node, other);
        }
    }

    fn start(&mut self, node: usize) {
        self.world.start(node, &Vec::from_iter(0..HOSTS));
    }

    fn run_for(&mut self, time: Duration) {
        self.clients.run_for(self.world, time);
    }

    fn serving(&self) -> impl Iterator<Item = usize> {
        let nodes = 0..self.world.setup().nodes;
        nodes.filter(|it| self.world.state(*it) == NodeState::Serving)
    }

    fn time_below(&mut self, most: Duration) -> Duration {
        most.mul_f64(self.dice.share())
    }
}

impl Clients {
    fn run_for(&mut self, world: &mut World, time: Duration) {
        let end = world.now() + time;
        while world.now() < end {
            // The first key is hot, so that its writes cross the messages of a repair.
            let is_hot = self.dice.one_in(4);
            let key = key(if is_hot {
                0
            } else {
                self.dice.index(self.keys)
            });
            let request = match self.dice.below(5) {
                0 => Request::delete(key),
                1 => Request::get(key),
                _ => put(key),
            };
            self.ask(world, request);
            world.run_to(end.min(world.now() + self.pause));
        }
    }

    fn ask(&mut self, world: &mut World, request: Request<Vec<u8>>) {
        let (key, node) = (request.key, self.dice.index(world.setup().nodes));
        let ticket = world.ask(node, 0, Asked::Key(request));
        self.open.extend(ticket.map(|it| (it, key)));
    }

    /// Each host that should have a key has its last acknowledged write, or a later one.
    fn check_writes(&mut self, world: &mut World) -> Result<(), String> {
        while let Some((_, ticket, answer)) = world.poll_answer() {
            if let (Some(key), Answer::Stored(stored)) = (self.open.remove(&ticket), answer) {
                let newest = self.acknowledged.entry(key).or_default();
                *newest = stored.version.max(*newest);
            }
        }
        // The slowest replica has these writes after this time.
        world.run_for(Duration::from_millis(200));
        if !world.setup().doubt.needs_majority {
            return Ok(());
        }
        let hosts_of = world.placement();
        for (key, acknowledged) in &self.acknowledged {
            let slot = key.slot();
            for node in hosts_of(slot) {
                let core = world.core(node, slot.shard(world.setup().shards));
                let version = core.and_then(|it| Some(it.shard().store().record(key)?.version));
                if version < Some(*acknowledged) {
                    return Err(format!(
                        "node {node} has {version:?} in {slot:?}, although {acknowledged} is acknowledged"
                    ));
                }
            }
        }
        Ok(())
    }
}

fn put(key: Key) -> Request<Vec<u8>> {
    Request::put(key, 0, vec![1; 20])
}

const CHANGES: [Change; 9] = [
    Change::Leave,
    Change::Leave,
    Change::Leave,
    Change::Join,
    Change::Join,
    Change::Restart,
    Change::Kill,
    Change::NewDisk,
    Change::Forget,
];

/// The hosts that found the ring.
const HOSTS: usize = 5;
/// An input of the simulator is a plain function, so only one host can be forgotten.
const FORGOTTEN: usize = 1;
const ROUNDS: usize = 3;
const ISOLATION: Duration = Duration::from_secs(4);
/// The longest time by which a change precedes the isolation.
const LEAD_MAX: Duration = Duration::from_millis(600);

#[cfg(test)]
mod tests {
    use crate::nodes::campaign::run_caught;

    /// Regression: the claims of the returning host made a stand-in double the pause of its offers to the limit.
    #[test]
    fn checks_of_the_owner_do_not_delay_the_release_of_a_copy() {
        assert_eq!(run_caught(1511, false).unwrap().verdict, Ok(()));
    }
}
