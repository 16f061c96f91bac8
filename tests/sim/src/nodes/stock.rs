//! The clients of the seeds that follow a script, and the values that each of their keys may have.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use engine::core::Core;
use harness::random::Dice;
use proto::key::Key;
use proto::message::{self, Action, Answer, Change, Condition, Expiry, FailureCode, Request};
use proto::slot::Slot;

use crate::nodes::host::Asked;
use crate::nodes::node_events::{NodeEvent, NodeState};
use crate::nodes::room::RENEWED_DEADLINES_MAX;
use crate::nodes::world::World;

pub(super) struct Stock {
    /// The possible values of each key, by its number. A write with an unknown outcome adds one.
    values: Vec<BTreeSet<Value>>,
    tags: usize,
    /// The shortest and the longest new value.
    lengths: (u64, u64),
    writes: u8,
    dice: Dice,
}

/// The length of a value and the byte that fills it; `None` for an absent key.
type Value = Option<(usize, u8)>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Edit {
    /// Gives a lifetime that outlasts the run.
    Expire,
    Shorten,
    /// Writes another value of the same length.
    Renew,
    Delete,
}

/// A request on the key with this number, and the value that it leaves.
type Write = (usize, Action<Vec<u8>>, Value);

/// The number of a key, and the answer to a request on it.
type Answered = (usize, Answer<Vec<u8>>);

/// The slots of so many hash tags.
pub(super) fn slots(tags: usize) -> Vec<Slot> {
    let slots = BTreeSet::from_iter((0..tags).map(|tag| key(tag, tags).slot()));
    assert_eq!(slots.len(), tags, "each tag has a slot of its own");
    slots.into_iter().collect()
}

fn key(number: usize, tags: usize) -> Key {
    // Newer keys come first in a slot, so that a repair meets them before the deleted ones.
    Key::from_name(format!("{{{}}}{}", number % tags, 9_999_999 - number))
}

impl Stock {
    pub(super) fn new(seed: u64, tags: usize) -> Self {
        let mut dice = Dice::new(seed ^ 0x0570_c000);
        Self {
            values: Vec::new(),
            tags,
            lengths: [(300, 340), (600, 900), (2_500, 4_096)][dice.index(3)],
            writes: 0,
            dice,
        }
    }

    /// Adds keys until the ring refuses all of them.
    pub(super) fn fill(&mut self, world: &mut World) -> Result<(), String> {
        for _ in 0..FILLING_BURSTS_MAX {
            let burst = Vec::from_iter((0..BURST).map(|_| self.add()));
            if self.write(world, burst)?.len() == BURST {
                return Ok(());
            }
        }
        Err("the ring does not become full".into())
    }

    /// Adds keys of one tag until they take so much memory, or the ring refuses all of a burst.
    pub(super) fn grow(&mut self, world: &mut World, tag: usize, bytes: u64) -> Result<(), String> {
        let record_bytes = u64::midpoint(self.lengths.0, self.lengths.1) + RECORD_BYTES;
        for _ in 0..bytes / record_bytes / GROWING_BURST as u64 {
            let burst = Vec::from_iter((0..GROWING_BURST).map(|_| self.add_to(tag)));
            if self.write(world, burst)?.len() == GROWING_BURST {
                break;
            }
        }
        Ok(())
    }

    /// Adds keys with values of these lengths one by one, until the ring refuses a burst's worth in a row.
    pub(super) fn fill_singly(
        &mut self,
        world: &mut World,
        lengths: (u64, u64),
    ) -> Result<(), String> {
        self.lengths = lengths;
        let mut refused = 0;
        while refused < BURST {
            let write = self.add();
            refused = (refused + 1) * self.write(world, vec![write])?.len();
        }
        Ok(())
    }

    /// Waits until the ring has taken so many new keys.
    pub(super) fn add_keys(&mut self, world: &mut World, count: usize) -> Result<(), String> {
        let writes = Vec::from_iter((0..count).map(|_| self.add()));
        self.insist(world, writes)
    }

    /// Changes a share of the values. A full ring has to take all these writes.
    pub(super) fn change(
        &mut self,
        world: &mut World,
        edit: Edit,
        share: f64,
    ) -> Result<(), String> {
        let mut writes = Vec::new();
        for (number, (bytes, fill)) in self.present() {
            if self.dice.share() >= share {
                continue;
            }
            writes.push(match edit {
                Edit::Expire => {
                    let change = Change {
                        edit: message::Edit::Keep,
                        ..Change::put(Condition::IsPresent, Expiry::After(3_600_000), Vec::new())
                    };
                    (number, Action::Change(change), Some((bytes, fill)))
                }
                Edit::Shorten => {
                    let shorter = 1 + self.dice.index(bytes);
                    self.put(number, shorter)
                }
                Edit::Renew => self.put(number, bytes),
                Edit::Delete => self.delete(number),
            });
        }
        let mut bursts = writes.chunks(BURST);
        bursts.try_for_each(|burst| self.insist(world, burst.to_vec()))
    }

    pub(super) fn delete_singly(&mut self, world: &mut World, count: usize) -> Result<(), String> {
        for (number, _) in self.present().into_iter().rev().take(count) {
            let delete = self.delete(number);
            self.insist(world, vec![delete])?;
        }
        Ok(())
    }

    /// Reads each key that may have a value, and some others.
    pub(super) fn read_all(&mut self, world: &mut World) -> Result<(), String> {
        let may_exist = |number: &usize| self.values[*number].last() != Some(&None);
        let numbers = (0..self.values.len()).filter(|it| may_exist(it) || it % 8 == 0);
        for burst in Vec::from_iter(numbers).chunks(BURST) {
            let (mut open, bound) = (burst.to_vec(), world.now() + PATIENCE);
            while !open.is_empty() {
                let reads = open.iter().map(|it| (*it, Action::Get)).collect();
                open.clear();
                for (number, answer) in self.ask(world, reads)? {
                    match self.judge_read(number, &answer)? {
                        true => {}
                        false if world.now() < bound => open.push(number),
                        false => return Err(format!("a read of key {number} ends in {answer:?}")),
                    }
                }
            }
        }
        Ok(())
    }

    /// Reads each key once. A read may fail, but must show no other value.
    pub(super) fn read_once(&mut self, world: &mut World) -> Result<(), String> {
        let reads = (0..self.values.len()).map(|it| (it, Action::Get)).collect();
        let answers = self.ask(world, reads)?;
        (answers.iter()).try_for_each(|(number, it)| self.judge_read(*number, it).map(drop))
    }

    /// Returns whether the read has succeeded.
    fn judge_read(&self, number: usize, answer: &Answer<Vec<u8>>) -> Result<bool, String> {
        let value = match answer {
            Answer::Value(it) => Some((it.value.len(), it.value[0])),
            Answer::Absent(_) => None,
            _ => return Ok(false),
        };
        let possible = &self.values[number];
        match possible.contains(&value) {
            true => Ok(true),
            false => Err(format!("key {number} has {value:?}, not {possible:?}")),
        }
    }

    /// Repeats writes until they succeed.
    fn insist(&mut self, world: &mut World, mut writes: Vec<Write>) -> Result<(), String> {
        let bound = world.now() + PATIENCE;
        loop {
            let failed = self.write(world, writes.clone())?;
            match failed.first_key_value() {
                None => return Ok(()),
                Some((number, why)) if world.now() > bound => {
                    return Err(format!("a change of key {number} ends in: {why}"));
                }
                Some(_) => writes.retain(|(number, ..)| failed.contains_key(number)),
            }
            world.run_for(RETRY_PAUSE);
        }
    }

    /// Returns the keys whose writes were not acknowledged, each with the reason.
    fn write(
        &mut self,
        world: &mut World,
        writes: Vec<Write>,
    ) -> Result<BTreeMap<usize, String>, String> {
        let values = BTreeMap::from_iter(writes.iter().map(|(number, _, it)| (*number, *it)));
        let requests = writes.into_iter().map(|(number, it, _)| (number, it));
        let mut failed = BTreeMap::new();
        for (number, answer) in self.ask(world, requests.collect())? {
            let (possible, value) = (&mut self.values[number], values[&number]);
            let Answer::Failed(failure) = answer else {
                *possible = [value].into();
                continue;
            };
            possible.extend((failure.code == FailureCode::Unknown).then_some(value));
            failed.insert(number, failure.reason);
        }
        Ok(failed)
    }

    /// Sends requests at once, each to any node, and waits for their answers.
    fn ask(
        &mut self,
        world: &mut World,
        requests: Vec<(usize, Action<Vec<u8>>)>,
    ) -> Result<Vec<Answered>, String> {
        let nodes = 0..world.setup().nodes;
        let nodes = Vec::from_iter(nodes.filter(|it| world.state(*it) == NodeState::Serving));
        let mut open = BTreeMap::new();
        for (number, action) in requests {
            let request = Asked::Key(Request::new(key(number, self.tags), action));
            let ticket = world.ask(nodes[self.dice.index(nodes.len())], 0, request);
            open.insert(ticket.expect("the node serves"), number);
        }
        // The deadline of a request begins again when it gets room for its answer.
        let wait_max = world.setup().request_deadline * (RENEWED_DEADLINES_MAX + 2);
        let (mut answers, bound) = (Vec::new(), world.now() + wait_max);
        while !open.is_empty() {
            match world.poll_answer() {
                Some((_, ticket, it)) => answers.extend(open.remove(&ticket).map(|key| (key, it))),
                None if world.now() > bound => return Err(format!("{open:?} get no answer")),
                None => world.run_for(POLL),
            }
        }
        Ok(answers)
    }

    /// The keys that surely have one value.
    fn present(&self) -> Vec<(usize, (usize, u8))> {
        let sure = self.values.iter().enumerate().filter(|it| it.1.len() == 1);
        sure.filter_map(|(number, it)| Some((number, (*it.first()?)?)))
            .collect()
    }

    /// Skips the numbers of the other tags.
    fn add_to(&mut self, tag: usize) -> Write {
        while self.values.len() % self.tags != tag {
            self.values.push([None].into());
        }
        self.add()
    }

    fn add(&mut self) -> Write {
        let (least, most) = self.lengths;
        let bytes = least + self.dice.below(most - least + 1);
        self.values.push([None].into());
        self.put(self.values.len() - 1, bytes as usize)
    }

    fn put(&mut self, number: usize, bytes: usize) -> Write {
        self.writes = self.writes.wrapping_add(1);
        let change = Change::put(Condition::Always, Expiry::Never, vec![self.writes; bytes]);
        (number, Action::Change(change), Some((bytes, self.writes)))
    }

    fn delete(&self, number: usize) -> Write {
        (number, Request::delete(key(number, self.tags)).action, None)
    }
}

/// Waits until all slots are served, and have all their copies.
pub(super) fn await_in_sync(world: &mut World, event: &str) -> Result<(), String> {
    let bound = world.now() + SYNC_MAX;
    let mut missing = 0;
    while world.now() < bound {
        world.run_for(Duration::from_millis(100));
        while let Some(event) = world.poll_event() {
            if let NodeEvent::Refused { node, error, .. } = event {
                return Err(format!("node {node} refuses to start: {error}"));
            }
        }
        let (mut served, mut lacking) = (0, 0);
        for report in world.shards().map(Core::copies_report) {
            served += report.served;
            lacking += report.incomplete() + report.unserved;
        }
        let has_all = world.shards().all(Core::is_member);
        missing = lacking + served.abs_diff(world.setup().slots.len() as u64);
        if has_all && missing == 0 {
            return Ok(());
        }
    }
    Err(format!(
        "{event}, and {missing} slots do not come into sync"
    ))
}

const SYNC_MAX: Duration = Duration::from_secs(60);
const BURST: usize = 32;
const GROWING_BURST: usize = 8;
/// About the memory of a record besides its value.
const RECORD_BYTES: u64 = 90;
const FILLING_BURSTS_MAX: usize = 20_000;
/// The time in which a request has to succeed, however often it is repeated.
const PATIENCE: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_micros(500);
