//! The requests of one connection on two keys of a slot, as the Redis server or a native client gives
//! them to a core, and their answers.

use std::collections::BTreeMap;

use engine::request::Ticket;
use harness::random::Dice;
use proto::key::Key;
use proto::message::{
    Action, Answer, Change, Condition, Edit, Expiry, FailureCode, Request, Returned,
};
use proto::slot::Slot;
use redis_commands::bulks::Bulks;
use redis_commands::program::{Mode, Outcome, Program};

use super::judge::{End, Step, Value, mark};
use crate::nodes::entries::is_native;
use crate::nodes::tags::tag_of;
use crate::nodes::world::Connection;

pub(super) struct Pipeline {
    /// The names of its keys. They are so short that they are not hashed.
    names: [String; 2],
    /// 1 for a rival, and otherwise 0.
    side: usize,
    steps: Vec<Step>,
    /// The requests that the core has got. An open one counts as unknown.
    pub(super) given: Vec<(Step, End)>,
    /// The positions of the open requests.
    open: BTreeMap<Ticket, usize>,
}

impl Pipeline {
    /// The keys follow from `number` and `slot`, and must be new.
    pub(super) fn new(number: u32, slot: Slot, steps: Vec<Step>) -> Self {
        let tag = tag_of(slot);
        Self {
            names: [0, 1].map(|key| format!("{{{tag}}}pipe-{number}.{key}")),
            side: 0,
            steps,
            given: Vec::new(),
            open: BTreeMap::new(),
        }
    }

    /// The requests of another connection on the same keys.
    pub(super) fn rival(&self, steps: Vec<Step>) -> Self {
        Self {
            names: self.names.clone(),
            side: 1,
            steps,
            given: Vec::new(),
            open: BTreeMap::new(),
        }
    }

    pub(super) fn keys(&self) -> [Key; 2] {
        self.names.each_ref().map(Key::from_name)
    }

    /// Gives the requests before position `end` to `ask`, without waiting for answers. Only the Redis server
    /// lets a write wait, for the plain reads before it. The pipeline ends where `ask` returns no ticket.
    pub(super) fn give(
        &mut self,
        connection: Connection,
        end: usize,
        mut ask: impl FnMut(Request<Vec<u8>>) -> Option<Ticket>,
    ) {
        for position in self.given.len()..end.min(self.steps.len()) {
            let step = self.steps[position];
            let is_get = |it: &usize| matches!(self.steps[*it], Step::Get(_));
            if step.is_write() && !is_native(connection.number) && self.open.values().any(is_get) {
                return;
            }
            let Some(ticket) = ask(self.request(step, position)) else {
                return self.steps.truncate(position);
            };
            self.open.insert(ticket, position);
            self.given.push((step, End::Unknown));
        }
    }

    /// Notes the end of a request. There is no answer if the node has ended.
    pub(super) fn hear(
        &mut self,
        ticket: Ticket,
        answer: Option<&Answer<Vec<u8>>>,
    ) -> Result<(), String> {
        let position = self.open.remove(&ticket).expect("the request is open");
        self.given[position].1 = end_of(self.steps[position], answer)?;
        Ok(())
    }

    pub(super) fn has_more(&self) -> bool {
        self.given.len() < self.steps.len()
    }

    pub(super) fn has_ended(&self) -> bool {
        !self.has_more() && self.open.is_empty()
    }

    /// The request with which another client reads the final values.
    pub(super) fn final_read(&self) -> Request<Vec<u8>> {
        self.request(Step::Query, self.given.len())
    }

    /// All requests, and after them the final read with this answer.
    pub(super) fn history(
        &self,
        answer: Option<&Answer<Vec<u8>>>,
    ) -> Result<Vec<(Step, End)>, String> {
        let read = (Step::Query, end_of(Step::Query, answer)?);
        Ok([&self.given[..], &[read]].concat())
    }

    fn request(&self, step: Step, position: usize) -> Request<Vec<u8>> {
        let (keys, mark) = (
            self.keys(),
            mark(self.side, position).to_be_bytes().to_vec(),
        );
        match step {
            Step::Append(key) => {
                let change = Change {
                    edit: Edit::Append,
                    returned: Returned::New,
                    ..Change::put(Condition::Always, Expiry::Keep, mark)
                };
                Request::new(keys[key], Action::Change(change))
            }
            Step::Put(key) => Request::put(keys[key], 0, mark),
            Step::Delete(key) => Request::delete(keys[key]),
            Step::Get(key) => Request::get(keys[key]),
            Step::Peek(key) => {
                let mut program = Program::default();
                program.push(Mode::default(), &[b"get", self.names[key].as_bytes()]);
                program.request(keys[key]).expect("a short program")
            }
            Step::Run | Step::Query => {
                let mode = Mode {
                    may_write: step.is_write(),
                    ..Mode::default()
                };
                let mut program = Program::default();
                for name in self.names.iter().filter(|_| step.is_write()) {
                    program.push(mode, &[b"append", name.as_bytes(), &mark]);
                }
                for name in &self.names {
                    program.push(mode, &[b"get", name.as_bytes()]);
                }
                program.request(keys[0]).expect("a short program")
            }
        }
    }
}

/// A random step. Most are appends and programs, because their answers show the most.
pub(super) fn any_step(dice: &mut Dice) -> Step {
    let key = dice.index(2);
    match dice.below(16) {
        0..=6 => Step::Append(key),
        7..=10 => Step::Run,
        11 | 12 => Step::Query,
        13 => Step::Put(key),
        14 => Step::Delete(key),
        _ => Step::Get(key),
    }
}

/// A random step of a client that mostly reads.
pub(super) fn mostly_read(dice: &mut Dice) -> Step {
    let key = dice.index(2);
    match dice.below(8) {
        0..=3 => Step::Get(key),
        4 | 5 => Step::Peek(key),
        6 => Step::Query,
        _ => any_step(dice),
    }
}

fn end_of(step: Step, answer: Option<&Answer<Vec<u8>>>) -> Result<End, String> {
    let Some(answer) = answer else {
        return Ok(End::Unknown);
    };
    let shown = match (step, answer) {
        (_, Answer::Failed(it)) if it.code == FailureCode::Unknown => return Ok(End::Unknown),
        (_, Answer::Failed(_)) => return Ok(End::Refused),
        (Step::Put(_), Answer::Stored(_))
        | (Step::Delete(_), Answer::Stored(_) | Answer::Absent(_)) => Some(Vec::new()),
        (Step::Get(key), Answer::Absent(_)) => Some(vec![(key, Value::new())]),
        (Step::Get(key), Answer::Value(it)) => Some(vec![(key, value_of(&it.value))]),
        (Step::Append(key), Answer::Changed(it)) => {
            it.value.as_ref().map(|it| vec![(key, value_of(it))])
        }
        (Step::Run | Step::Query, _) => values_in(answer, &[0, 1]),
        (Step::Peek(key), _) => values_in(answer, &[key]),
        _ => None,
    };
    let done = shown.map(End::Done);
    done.ok_or_else(|| format!("{step:?} of a pipeline is answered by {answer:?}"))
}

/// The values of these keys in the last replies of a program, unless any reply is an error.
fn values_in(answer: &Answer<Vec<u8>>, keys: &[usize]) -> Option<Vec<(usize, Value)>> {
    let Outcome::Done { replies, .. } = Outcome::of(&answer.borrowed()) else {
        return None;
    };
    let replies = Vec::from_iter(Bulks(&replies));
    let has_error = replies.iter().any(|it| it.starts_with(b"-"));
    let reads = replies
        .rchunks_exact(keys.len())
        .next()
        .filter(|_| !has_error)?;
    let values = reads
        .iter()
        .map(|it| value_of(Bulks(it).next().unwrap_or_default()));
    Some(keys.iter().copied().zip(values).collect())
}

fn value_of(bytes: &[u8]) -> Value {
    let marks = bytes.as_chunks().0.iter().copied();
    marks.map(u16::from_be_bytes).collect()
}
