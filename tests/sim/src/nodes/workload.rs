//! The clients whose history must be linearizable. They use registers, counters, locks and accounts
//! like those of `loadgen churn --history`, and the same checker judges their calls.
//!
//! They run in every seed with ranks and `fsync = always`. `exemption` tells when the
//! promise ends. The calls up to then are still judged.

mod exemption;
mod object;
mod requests;
mod tally;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::time::Duration;

use checker::{Limit, Verdict};
use engine::request::Ticket;
use harness::random::Dice;
use history::{Call, Entry, Outcome};
use proto::key::{DATABASES, Key};
use proto::message::Request;

use self::exemption::Exemption;
use self::object::{Kind, Object};
pub use self::tally::Tally;
use super::clients::Heard;
use super::node_events::NodeState;
use super::run::Run;
use super::swarm::Swarm;

pub(super) struct Workload {
    /// Whether the clients make calls.
    is_active: bool,
    objects: Vec<Object>,
    /// The numbers of the objects that get new calls.
    in_use: Vec<usize>,
    /// The number of the object of each key.
    numbers: BTreeMap<Key, usize>,
    open: BTreeMap<Ticket, Open>,
    exemption: Exemption,
    pub(super) tally: Tally,
    dice: Dice,
}

/// A request in progress.
struct Open {
    object: usize,
    node: usize,
    sent: Duration,
    stage: Stage,
}

/// The purpose of a request. A transfer with WATCH takes all three stages, and other calls only the
/// last one.
enum Stage {
    Watch {
        from: usize,
        amount: i64,
    },
    Read {
        from: usize,
        amount: i64,
        watches: Vec<u8>,
    },
    Call(Call),
}

impl Workload {
    pub(super) fn new(swarm: &Swarm) -> Self {
        Self {
            is_active: swarm.has_ranks() && swarm.is_strict(),
            objects: Vec::new(),
            in_use: Vec::new(),
            numbers: BTreeMap::new(),
            open: BTreeMap::new(),
            exemption: Exemption::default(),
            tally: Tally::default(),
            dice: Dice::new(swarm.setup.seed ^ 0x0b1e_c750),
        }
    }

    pub(super) const fn is_active(&self) -> bool {
        self.is_active
    }

    /// Whether a key belongs to an object.
    pub(super) fn has(&self, key: &Key) -> bool {
        self.numbers.contains_key(key)
    }

    /// Whether clients delete this key.
    pub(super) fn deletes(&self, key: &Key) -> bool {
        let kind = self.numbers.get(key).map(|it| self.objects[*it].kind);
        matches!(kind, Some(Kind::Register | Kind::Lock | Kind::Flushed(_)))
    }

    /// Adds an object in one of the slots of the other clients, and returns its number.
    fn add(&mut self, kind: Kind, swarm: &Swarm) -> usize {
        let (number, slots) = (self.objects.len(), &swarm.setup.slots);
        let flushed = self.objects.iter().filter(|it| it.database() != 0).count();
        let kind = match (kind, flushed as u8 + 1) {
            (Kind::Flushed(_), database @ ..DATABASES) => Kind::Flushed(database),
            (Kind::Flushed(_), _) => Kind::Register,
            _ => kind,
        };
        let object = Object::new(kind, number, slots[self.dice.index(slots.len())]);
        self.numbers
            .extend((object.database() != 0).then(|| (object.flush_tombstone(), number)));
        self.numbers.extend(object.keys().map(|key| (key, number)));
        self.objects.push(object);
        number
    }

    /// Adds a call to the history of its object.
    fn record(&mut self, open: &Open, call: Call, outcome: Outcome, now: Duration) {
        let object = &mut self.objects[open.object];
        // Rounding widens the interval, so that it cannot order two calls that overlap.
        let times_us = [open.sent.as_micros() as u64, now.as_micros() as u64 + 1];
        let node = format!("node {}", open.node);
        object.record(Entry::new(&object.name, &node, times_us, call, outcome));
    }

    /// Ends the history. A call in progress may still take effect.
    fn close(&mut self, now: Duration) {
        self.is_active = false;
        for open in std::mem::take(&mut self.open).into_values() {
            if let Stage::Call(call) = open.stage {
                let outcome = Outcome::Unknown("the history ends".into());
                self.record(&open, call, outcome, now);
            }
        }
    }
}

impl Run {
    /// Makes a few calls at once on a random object, each through a random node.
    pub(super) fn use_object(&mut self) {
        let (workload, swarm) = (&mut self.workload, &self.swarm);
        if workload.in_use.is_empty() {
            workload.in_use = Vec::from(KINDS.map(|kind| workload.add(kind, swarm)));
        }
        let place = workload.dice.index(KINDS.len());
        if workload.objects[workload.in_use[place]].is_spent() {
            workload.in_use[place] = workload.add(KINDS[place], swarm);
        }
        let number = workload.in_use[place];
        for _ in 0..=workload.dice.below(BURST_MAX) {
            let open = self.workload.open.values();
            let has_room = open.filter(|it| it.object == number).count() < OPEN_MAX;
            let Some(node) = self.any_serving().filter(|_| has_room) else {
                return;
            };
            let workload = &mut self.workload;
            let object = &mut workload.objects[number];
            let (stage, request) = match object.choose(&mut workload.dice) {
                Call::TransferIf { from, amount, .. } => {
                    (Stage::Watch { from, amount }, requests::watch(object))
                }
                call => {
                    let prefers_script = workload.dice.one_in(2);
                    let request = requests::of(object, call, prefers_script, Vec::new());
                    (Stage::Call(call), request)
                }
            };
            self.send_stage(number, node, stage, request);
        }
    }

    /// Records the end of a request, and sends the next one of its transfer.
    pub(super) fn hear_object(&mut self, heard: &Heard) {
        let Some(open) = self.workload.open.remove(&heard.ticket) else {
            return;
        };
        let (now, answer) = (self.world.now(), heard.answer.as_ref());
        let (stage, call, watches) = match open.stage {
            Stage::Watch { from, amount } => {
                let Some(watches) = answer.and_then(requests::watches) else {
                    return;
                };
                let stage = Stage::Read {
                    from,
                    amount,
                    watches,
                };
                (stage, Call::GetAll, Vec::new())
            }
            Stage::Read {
                from,
                amount,
                ref watches,
            } => {
                let outcome = requests::outcome(Call::GetAll, answer);
                let read = match &outcome {
                    Outcome::Answer(values) => values[..].try_into().ok(),
                    _ => None,
                };
                self.workload.record(&open, Call::GetAll, outcome, now);
                let Some(read) = read else { return };
                let call = Call::TransferIf { from, amount, read };
                (Stage::Call(call), call, watches.clone())
            }
            Stage::Call(call) => {
                let outcome = requests::outcome(call, answer);
                return self.workload.record(&open, call, outcome, now);
            }
        };
        let request = requests::of(&self.workload.objects[open.object], call, false, watches);
        self.send_stage(open.object, open.node, stage, request);
    }

    /// Reads each object once more, because a healing can change keys that no client uses.
    pub(super) fn read_objects(&mut self) -> Result<(), String> {
        for number in 0..self.workload.objects.len() {
            let Some(node) = self.any_serving() else {
                break;
            };
            let (object, call) = (&self.workload.objects[number], Call::GetAll);
            let request = requests::of(object, call, false, Vec::new());
            self.send_stage(number, node, Stage::Call(call), request);
            // One at a time, because some nodes take only a few requests at once.
            while !self.workload.open.is_empty() {
                self.run_to(self.world.now() + POLL)?;
            }
        }
        Ok(())
    }

    /// Fails unless the history of each object is linearizable.
    pub(super) fn judge_objects(&mut self) -> Result<(), String> {
        let workload = &mut self.workload;
        let is_whole = workload.is_active;
        workload.close(self.world.now());
        let entries = workload.objects.iter().flat_map(|it| &it.entries);
        workload.tally = Tally::of(entries, is_whole);
        for object in &workload.objects {
            let find_fault = |entries: &[Entry]| match checker::judge(entries, SEARCH_LIMIT) {
                Verdict::Linearizable => None,
                Verdict::Undecided => {
                    Some(format!("{} is undecided: {SEARCH_LIMIT:?}\n", object.name))
                }
                Verdict::Illegal(conflict) => Some(checker::describe(&conflict)),
            };
            let mut fault = find_fault(&object.entries);
            if fault.is_some() && !self.stale_until.is_zero() {
                fault = object
                    .with_old_reads(self.stale_until)
                    .find_map(|it| find_fault(&it));
            }
            let Some(why) = fault else { continue };
            let key = object.keys()[0];
            return Err(format!(
                "{why}  Its first key is {key}, in {:?}.",
                key.slot()
            ));
        }
        Ok(())
    }

    /// Sends a request, unless the history has ended or the node takes none.
    fn send_stage(&mut self, object: usize, node: usize, stage: Stage, request: Request<Vec<u8>>) {
        if !self.workload.is_active {
            return;
        }
        let sent = self.world.now();
        let ticket = self
            .clients
            .call(&mut self.world, &self.history, node, request);
        let open = Open {
            object,
            node,
            sent,
            stage,
        };
        self.workload.open.extend(ticket.map(|it| (it, open)));
    }

    /// A random node that takes requests. It may be paused or cut off.
    fn any_serving(&mut self) -> Option<usize> {
        let nodes = 0..self.nodes.len();
        let nodes = Vec::from_iter(nodes.filter(|it| self.world.state(*it) == NodeState::Serving));
        nodes.get(self.workload.dice.index(nodes.len())).copied()
    }
}

/// The objects that are in use at a time.
const KINDS: [Kind; 7] = [
    Kind::Register,
    Kind::Counter,
    Kind::Lock,
    Kind::Accounts,
    Kind::Members,
    Kind::Members,
    Kind::Flushed(0),
];

/// The most calls that begin at once, and that are in progress on one object.
const BURST_MAX: u64 = 3;
const OPEN_MAX: usize = 5;

/// A number of steps, because a time would make the verdict depend on the machine.
const SEARCH_LIMIT: Limit = Limit::Steps(20_000_000);

const POLL: Duration = Duration::from_millis(2);
