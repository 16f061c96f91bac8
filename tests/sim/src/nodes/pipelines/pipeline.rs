//! The requests of one connection on two keys of a slot, as the Redis server or a native client gives
//! them to a shard, and their answers.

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

use super::judge::{End, Step, Value, write_id};
use crate::nodes::entries::is_native;
use crate::nodes::tags::tag_of;
use crate::nodes::world::Connection;

pub(super) struct Pipeline {
    /// The names of its keys. They are so short that they are not hashed.
    names: [String; 2],
    /// Whether its keys are hashes, whose fields are the ids and have no values. A string is a row of ids.
    pub(super) has_hashes: bool,
    /// 1 for a rival, and otherwise 0.
    side: usize,
    steps: Vec<Step>,
    /// The requests that the shard has got. An open one counts as unknown.
    pub(super) given: Vec<(Step, End)>,
    /// The positions of the open requests.
    open: BTreeMap<Ticket, usize>,
}

impl Pipeline {
    /// The keys follow from `number` and `slot`, and must be new.
    pub(super) fn new(number: u32, slot: Slot, steps: Vec<Step>, has_hashes: bool) -> Self {
        let tag = tag_of(slot);
        Self {
            names: [0, 1].map(|key| format!("{{{tag}}}pipe-{number}.{key}")),
            has_hashes,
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
            has_hashes: self.has_hashes,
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
        self.given[position].1 = end_of(self.steps[position], self.has_hashes, answer)?;
        Ok(())
    }

    pub(super) fn has_more(&self) -> bool {
        self.given.len() < self.steps.len()
    }

    /// Whether all requests so far have their answers, and further ones follow.
    pub(super) fn is_between_requests(&self) -> bool {
        self.has_more() && self.open.is_empty()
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
        let read = (Step::Query, end_of(Step::Query, self.has_hashes, answer)?);
        Ok([&self.given[..], &[read]].concat())
    }

    fn request(&self, step: Step, position: usize) -> Request<Vec<u8>> {
        let (keys, write_id) = (
            self.keys(),
            write_id(self.side, position).to_be_bytes().to_vec(),
        );
        match step {
            Step::Delete(key) => Request::delete(keys[key]),
            _ if self.has_hashes || step.is_program() => self.program(step, position, &write_id),
            Step::Append(key) => {
                let change = Change {
                    edit: Edit::Append,
                    returned: Returned::New,
                    ..Change::put(Condition::Always, Expiry::Keep, write_id)
                };
                Request::new(keys[key], Action::Change(change))
            }
            Step::Put(key) => Request::put(keys[key], 0, write_id),
            _ => Request::get(keys[step.keys().start]),
        }
    }

    /// The writes of a step, and then the reads of its keys. A program of one read can take the fast path.
    fn program(&self, step: Step, position: usize, write_id: &[u8]) -> Request<Vec<u8>> {
        let mode = Mode {
            may_write: step.is_write(),
            ..Mode::default()
        };
        let (mut program, is_even) = (Program::default(), position.is_multiple_of(2));
        let mut push = |words: &[&[u8]]| program.push(mode, words);
        let names = self.names[step.keys()].iter().map(String::as_bytes);
        for name in names.clone().filter(|_| step.is_write()) {
            if matches!(step, Step::Put(_)) {
                push(&[b"del", name]);
            }
            match self.has_hashes {
                true => push(&[b"hset", name, write_id, b""]),
                false => push(&[b"append", name, write_id]),
            }
        }
        match (step, self.has_hashes, is_even) {
            (Step::Put(_), ..) => {}
            (_, true, true) => names.for_each(|name| push(&[b"hgetall", name])),
            (_, true, false) => names.for_each(|name| push(&[b"hkeys", name])),
            (Step::Query, false, true) => {
                push(&[&[&b"mget"[..]], &Vec::from_iter(names)[..]].concat());
            }
            (Step::Peek(_), false, true) => {
                names.for_each(|name| push(&[b"getrange", name, b"0", b"-1"]));
            }
            (_, false, _) => names.for_each(|name| push(&[b"get", name])),
        }
        let key = self.keys()[step.keys().start];
        program.request(key).expect("a short program")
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

fn end_of(step: Step, has_hashes: bool, answer: Option<&Answer<Vec<u8>>>) -> Result<End, String> {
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
        (_, Answer::Changed(_)) if has_hashes || step.is_program() => {
            values_in(answer, step, has_hashes)
        }
        (Step::Append(key), Answer::Changed(it)) => {
            it.value.as_ref().map(|it| vec![(key, value_of(it))])
        }
        _ => None,
    };
    let done = shown.map(End::Done);
    done.ok_or_else(|| format!("{step:?} of a pipeline is answered by {answer:?}"))
}

/// The values of a step's keys in the last replies of its program, unless any reply is an error.
fn values_in(
    answer: &Answer<Vec<u8>>,
    step: Step,
    has_hashes: bool,
) -> Option<Vec<(usize, Value)>> {
    let Outcome::Done { replies, .. } = Outcome::of(&answer.borrowed()) else {
        return None;
    };
    let mut values = Vec::new();
    for reply in Bulks(&replies) {
        match reply.first()? {
            b'-' => return None,
            b':' => {}
            b'*' if has_hashes => values.push(value_of(&strings_in(reply).concat())),
            _ => values.extend(strings_in(reply).into_iter().map(value_of)),
        }
    }
    let keys = if matches!(step, Step::Put(_)) {
        0..0
    } else {
        step.keys()
    };
    (values.len() == keys.len()).then(|| keys.zip(values).collect())
}

/// The string in a reply, or those in its array. Nil counts as empty.
fn strings_in(mut reply: &[u8]) -> Vec<&[u8]> {
    if reply.starts_with(b"*") {
        reply = reply
            .splitn(2, |it| *it == b'\n')
            .nth(1)
            .unwrap_or_default();
    }
    let mut rest = Bulks(reply);
    Vec::from_iter(std::iter::from_fn(|| {
        match rest.0.strip_prefix(b"$-1\r\n") {
            Some(later) => {
                rest.0 = later;
                Some(&[][..])
            }
            None => rest.next(),
        }
    }))
}

fn value_of(bytes: &[u8]) -> Value {
    let write_ids = bytes.as_chunks().0.iter().copied();
    write_ids.map(u16::from_be_bytes).collect()
}
