//! Several hosts cannot store records, at times that overlap in every order. Soon after a majority is
//! healthy again, it has to serve all slots.
//!
//! The ring of a random seed has only the slots of its few keys, which hides every delay that grows with
//! the number of slots. These rings have over a thousand.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::key::Key;
use proto::message::{Answer, FailureCode, Request};
use proto::slot::SlotSet;

use super::{Asked, Setup, World, seconds, settle};

/// Regression: the refusals of the second host slowed the retries at the first one to 32 slots a second.
#[test]
fn a_majority_serves_all_slots_soon_after_the_first_of_two_hangs() {
    Trial::new(0, 1, 1_200).play(&[(0, A), (7, B), (11, A)], [Fault::Hang; 2]);
}

/// Regression: an owner whose disk had dropped a write marked its copy as partial, in order to fetch that write
/// from a replica. It could store nothing, but the slot was in doubt for as long as that replica's disk hung.
#[test]
fn a_copy_on_a_full_disk_stays_whole_until_it_can_be_repaired() {
    Trial::new(17, 2, 2_400).play(ALL_IN_TURN, [Fault::Hang, Fault::FullDisk]);
}

/// Regression: a replica stayed partial after its log had dropped the only record of a repair. The slot was
/// in doubt for as long as the owner's disk was full too.
#[test]
fn a_copy_is_whole_again_when_its_log_drops_all_changes() {
    Trial::new(44, 1, 1_200).play(ALL_IN_TURN, [Fault::FullDisk; 2]);
}

#[test]
#[ignore = "long: every order of every two faults"]
fn a_majority_serves_all_slots_soon_after_any_overlap() {
    let faults = [Fault::Hang, Fault::FullDisk, Fault::FullMemory];
    let pairs = faults
        .into_iter()
        .flat_map(|first| faults.map(|second| [first, second]));
    let cases = pairs.flat_map(|pair| ORDERS.map(|order| (order, pair)));
    let only = std::env::var(harness::rounds::SEED).map(|seed| seed.parse::<u64>().unwrap());
    for (seed, (order, pair)) in (0..).zip(cases) {
        if only.is_err() || only == Ok(seed) {
            println!("{}={seed}: {pair:?} {order:?}", harness::rounds::SEED);
            let shards = 1 + (seed % 2) as u8;
            let mut trial = Trial::new(seed, shards, 1_200 * usize::from(shards));
            trial.play(order, pair);
            trial.heal();
        }
    }
}

/// The seconds at which the fault of a host begins or ends. One host stays faulty.
type Order = &'static [(u64, usize)];

const ORDERS: [Order; 9] = [
    // The first fault ends first, after a medium, a short and a long overlap.
    &[(0, A), (10, B), (14, A)],
    &[(0, A), (10, B), (12, A)],
    &[(0, A), (10, B), (30, A)],
    // The second fault lies within the first.
    &[(0, A), (10, B), (18, B)],
    // Both begin together, or the second before the first host has stepped aside.
    &[(0, A), (0, B), (10, A)],
    &[(0, A), (2, B), (10, B)],
    // The second begins while the first host catches up.
    &[(0, A), (10, A), (11, B)],
    // The two take turns, and all three do.
    &[(0, A), (8, B), (12, A), (22, A), (26, B)],
    ALL_IN_TURN,
];
const ALL_IN_TURN: Order = &[(0, A), (8, B), (10, C), (14, A), (16, B)];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    Hang,
    FullDisk,
    FullMemory,
}

/// A ring with ranks, whose clients write to one slot after the other through all hosts.
struct Trial {
    world: World,
    keys: Vec<Key>,
    faults: [Option<Fault>; HOSTS],
    writes: usize,
    /// The time and the key of each write without an answer, by its ticket.
    open: BTreeMap<u64, (Duration, Key)>,
    /// When the last write that failed was sent, and its answer.
    last_failure: Option<(Duration, String)>,
}

impl Trial {
    fn new(seed: u64, shards: u8, keys: usize) -> Self {
        let keys = (0..keys).map(|number| Key::from_name(format!("key{number}")));
        let keys = Vec::from_iter(keys);
        let mut setup = Setup::new(seed, HOSTS);
        setup.shards = shards;
        setup.virtual_nodes = 4;
        setup.doubt.needs_majority = true;
        setup.repair_delay = seconds(30);
        setup.operations_max = 10_000;
        setup.slots = SlotSet::from_iter(keys.iter().map(Key::slot))
            .iter()
            .collect();
        let mut world = World::new(setup);
        world.start(A, &[]);
        world.start(B, &[A]);
        world.start(C, &[A]);
        settle(&mut world, HOSTS * 4);
        world.run_for(seconds(5));
        Self {
            world,
            keys,
            faults: [None; HOSTS],
            writes: 0,
            open: BTreeMap::new(),
            last_failure: None,
        }
    }

    /// Host B gets the second fault, and the others get the first.
    fn play(&mut self, order: Order, faults: [Fault; 2]) {
        let start = self.world.now();
        for &(second, host) in order {
            self.write_until(start + seconds(second));
            self.toggle(host, faults[usize::from(host == B)]);
        }
        self.expect_service("a majority is healthy");
    }

    fn heal(&mut self) {
        let last = self.faults.iter().position(Option::is_some).unwrap();
        self.toggle(last, self.faults[last].unwrap());
        self.expect_service("all hosts are healthy");
    }

    fn toggle(&mut self, host: usize, fault: Fault) {
        self.faults[host] = self.faults[host].xor(Some(fault));
        let (has, mut disk) = (
            |fault| self.faults[host] == Some(fault),
            self.world.disk(host),
        );
        disk.is_stuck = has(Fault::Hang);
        disk.is_full = has(Fault::FullDisk);
        self.world.set_disk(host, disk);
        self.world.fill_memory(host, has(Fault::FullMemory));
    }

    /// After [`RECOVERY_MAX`], a write to each slot has to succeed, unless a host has no memory for it.
    fn expect_service(&mut self, event: &str) {
        let since = self.world.now();
        self.write_until(since + RECOVERY_MAX + PASS);
        while !self.open.is_empty() {
            assert!(self.world.now() < since + seconds(60), "{:?}", self.open);
            self.tick();
        }
        if let Some((sent_at, answer)) = self.last_failure.take() {
            let delay = sent_at.saturating_sub(since);
            println!("writes fail for {delay:?} after {event}");
            assert!(delay < RECOVERY_MAX, "{answer}");
        }
    }

    fn write_until(&mut self, end: Duration) {
        let each_tick = self
            .keys
            .len()
            .div_ceil(PASS.div_duration_f64(TICK) as usize);
        while self.world.now() < end {
            for _ in 0..each_tick {
                let key = self.keys[self.writes % self.keys.len()];
                // Each value is longer than the last one of its key, so that it needs more memory.
                let value = vec![1; 16 * (1 + self.writes / self.keys.len())];
                let write = Asked::Key(Request::put(key, 0, value));
                let ticket = self.world.ask(self.writes % HOSTS, 0, write).unwrap();
                self.open.insert(ticket.0, (self.world.now(), key));
                self.writes += 1;
            }
            self.tick();
        }
    }

    fn tick(&mut self) {
        self.world.run_for(TICK);
        while let Some((_, ticket, answer)) = self.world.poll_answer() {
            let (sent_at, _) = self.open.remove(&ticket.0).unwrap();
            if !matches!(answer, Answer::Stored(_)) && !self.is_rightly_refused(&answer) {
                let failure = (sent_at, format!("{answer:?}"));
                self.last_failure = self.last_failure.take().max(Some(failure));
            }
        }
    }

    /// Each host copies every slot, so while the memory of one is full, the owners take no write that adds data.
    fn is_rightly_refused(&self, answer: &Answer<Vec<u8>>) -> bool {
        self.faults.contains(&Some(Fault::FullMemory))
            && matches!(answer, Answer::Failed(it) if it.code == FailureCode::MemoryFull)
    }
}

const HOSTS: usize = 3;
const A: usize = 0;
const B: usize = 1;
const C: usize = 2;

const RECOVERY_MAX: Duration = Duration::from_secs(6);
/// The clients write all keys within this time.
const PASS: Duration = Duration::from_secs(4);
const TICK: Duration = Duration::from_millis(50);
