//! Clients that increment counters, and check each answer against the ones before.
//!
//! Each increment has a connection of its own, which repeats it once after an unknown outcome. So the
//! waits behind such a write are measured apart from all others.

use std::collections::BTreeMap;
use std::time::Duration;

use engine::request::Ticket;
use harness::random::Dice;
use proto::key::Key;
use proto::message::{
    Action, Answer, Change, Condition, Edit, Expiry, FailureCode, Request, Returned,
};

use crate::nodes::world::Connection;
use crate::nodes::{Asked, World};

pub(super) struct Clients {
    /// The nodes that get requests.
    pub(super) gateways: Vec<usize>,
    /// Whether long values are written besides, whose answers do not count.
    pub(super) is_filling: bool,
    /// When the present event began.
    pub(super) began: Duration,
    counters: Vec<Counter>,
    open: BTreeMap<Ticket, Increment>,
    /// The number of connections so far.
    connections: u32,
    results: Results,
    dice: Dice,
}

/// The waits and errors of one event.
#[derive(Default)]
pub(super) struct Results {
    /// The first requests of all connections.
    pub(super) first: Slowest,
    /// The repeated requests, whose waits include the first attempt.
    pub(super) repeated: Slowest,
    /// The sum of the long waits of first requests.
    pub(super) waited: Duration,
    /// Each error, with the time from the event to its first attempt.
    pub(super) errors: Vec<(Duration, String)>,
    /// Whether a first request has succeeded after it had waited for a new owner.
    pub(super) has_outwaited: bool,
}

#[derive(Default)]
pub(super) struct Slowest {
    pub(super) wait: Duration,
    request: String,
}

/// A request without an answer.
#[derive(Clone, Copy)]
struct Increment {
    number: usize,
    connection: Connection,
    /// The time of the first attempt.
    since: Duration,
    is_repeated: bool,
}

#[derive(Clone, Default)]
struct Counter {
    /// The last value that a client saw, and the increments with an unknown outcome since the start.
    value: u64,
    unknown: u64,
    is_asked: bool,
}

impl Clients {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            gateways: Vec::new(),
            is_filling: false,
            began: Duration::ZERO,
            counters: vec![Counter::default(); COUNTERS],
            open: BTreeMap::new(),
            connections: 0,
            results: Results::default(),
            dice: Dice::new(seed),
        }
    }

    /// Runs the world under load. Fails at a wrong count.
    pub(super) fn run(&mut self, world: &mut World, time: Duration) -> Result<(), String> {
        let end = world.now() + time;
        while world.now() < end {
            // The load grows with the ring. Otherwise a host could return before its first request,
            // and would rightly work at the pace of an idle ring.
            for _ in 0..(self.gateways.len() / GATEWAYS_PER_REQUEST).max(1) {
                self.ask(world);
            }
            self.pass_time(world)?;
        }
        Ok(())
    }

    /// Waits for all answers.
    pub(super) fn finish(&mut self, world: &mut World) -> Result<(), String> {
        let deadline = world.now() + world.setup().request_deadline * 2;
        while !self.open.is_empty() {
            if world.now() > deadline {
                return Err("a request got no answer".into());
            }
            self.pass_time(world)?;
        }
        Ok(())
    }

    /// The results since the last call.
    pub(super) fn take_results(&mut self) -> Results {
        std::mem::take(&mut self.results)
    }

    fn ask(&mut self, world: &mut World) {
        let number = self.dice.index(COUNTERS);
        if self.gateways.is_empty() || self.counters[number].is_asked {
            return;
        }
        let node = self.gateways[self.dice.index(self.gateways.len())];
        let shard = self.dice.below(world.setup().shards.into()) as u8;
        if self.is_filling {
            let key = Key::from_name(format!("long{}", number % LONG_KEYS));
            world.ask(
                node,
                shard,
                Asked::Key(Request::put(key, 0, vec![1; 4_000])),
            );
        }
        self.connections += 1;
        let increment = Increment {
            number,
            connection: Connection {
                node,
                shard,
                number: self.connections,
            },
            since: world.now(),
            is_repeated: false,
        };
        self.send(world, increment);
    }

    fn send(&mut self, world: &mut World, increment: Increment) {
        let number = increment.number;
        let mut request = Request::get(key(number));
        request.action = Action::Change(Change {
            edit: Edit::Add,
            returned: Returned::New,
            ..Change::put(Condition::Always, Expiry::Keep, b"1".to_vec())
        });
        if let Some(ticket) = world.ask_on(increment.connection, request) {
            self.counters[number].is_asked = true;
            self.open.insert(ticket, increment);
        }
    }

    fn pass_time(&mut self, world: &mut World) -> Result<(), String> {
        world.run_for(PAUSE);
        while let Some((node, ticket, answer)) = world.poll_answer() {
            let Some(increment) = self.open.remove(&ticket) else {
                continue;
            };
            let Increment {
                number,
                since,
                is_repeated,
                ..
            } = increment;
            let counter = &mut self.counters[number];
            counter.is_asked = false;
            let slot = key(number).slot().number();
            let request = || format!("request {} at {since:.3?} to {node}, slot {slot}", ticket.0);
            let (wait, results) = (world.now() - since, &mut self.results);
            if !is_repeated && wait > NOTICED_WAIT {
                results.waited += wait;
            }
            let slowest = if is_repeated {
                &mut results.repeated
            } else {
                &mut results.first
            };
            if wait > slowest.wait {
                *slowest = Slowest {
                    wait,
                    request: request(),
                };
            }
            if let Answer::Failed(failed) = &answer {
                let is_unknown = failed.code == FailureCode::Unknown;
                counter.unknown += u64::from(is_unknown);
                let error = format!("{}: {}", request(), failed.reason);
                results
                    .errors
                    .push((since.saturating_sub(self.began), error));
                if is_unknown && !is_repeated {
                    self.send(
                        world,
                        Increment {
                            is_repeated: true,
                            ..increment
                        },
                    );
                }
            } else if counter.accepts(&answer) {
                results.has_outwaited |= !is_repeated && wait > LONG_WAIT;
            } else {
                let Counter { value, unknown, .. } = counter;
                return Err(format!(
                    "{}: after {value} and {unknown} unknown comes {answer:?}",
                    request()
                ));
            }
        }
        Ok(())
    }
}

impl Slowest {
    /// Names the request if it has waited for too long.
    pub(super) fn exceeds(&self, wait_max: Duration) -> Option<String> {
        (self.wait > wait_max).then(|| format!("{} waited for {:?}", self.request, self.wait))
    }
}

impl Counter {
    /// Whether an answer has the next value. Increments with an unknown outcome may count once.
    fn accepts(&mut self, answer: &Answer<Vec<u8>>) -> bool {
        let Answer::Changed(changed) = answer else {
            return false;
        };
        let value = changed.value.as_deref().unwrap_or_default();
        let value = str::from_utf8(value).ok().and_then(|it| it.parse().ok());
        let skipped = value.and_then(|value: u64| value.checked_sub(self.value + 1));
        let Some(skipped) = skipped.filter(|it| *it <= self.unknown) else {
            return false;
        };
        self.value += 1 + skipped;
        self.unknown -= skipped;
        true
    }
}

fn key(number: usize) -> Key {
    Key::from_name(format!("counter{number}"))
}

const COUNTERS: usize = 1_000;
/// So many gateways together get one request after each pause.
const GATEWAYS_PER_REQUEST: usize = 5;
const LONG_KEYS: usize = 200;
/// A request whose owner answers takes less time.
const LONG_WAIT: Duration = Duration::from_millis(300);
const NOTICED_WAIT: Duration = Duration::from_millis(20);
/// The time between two requests.
const PAUSE: Duration = Duration::from_millis(2);
