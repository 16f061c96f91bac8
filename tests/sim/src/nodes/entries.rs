//! Gives a client's request to a shard through one of the entries that the real servers use.

use engine::core::Core;
use engine::owner::LocalRead;
use engine::request::{AtOnce, Ticket};
use proto::codec;
use proto::message::{
    Action, Answer, Change, Edit, Message, Request, RequestId, Role, Route, Value,
};
use proto::time::Now;
use redis_commands::program::Outcome;
use redis_commands::query::{Query, Words};

use super::host::{Asked, Place};
use super::world::{Connection, World};

impl World {
    pub(super) fn hand_request(&mut self, to: Place, ticket: Ticket, asked: Asked, now: Now) {
        let (node, entry) = (usize::from(to.node), self.dice.below(4));
        let Some(seat) = self.hosts[node].seat(to) else {
            return;
        };
        let core = &mut seat.core;
        let request = match asked {
            Asked::Lookup(target, mode) => return core.handle_lookup(ticket, target, mode, now),
            Asked::Key(request) => request,
        };
        let request = request.borrowed();
        let connection = Connection::number_of(ticket);
        let entry = match connection {
            // Only Redis clients send programs. A query takes the fast path unless a task sends it.
            _ if request.is_call() && (request.is_write() || entry == 0) => 0,
            _ if request.is_call() => 2,
            _ if is_native(connection) => 1,
            // The other pipelines are those of Redis clients.
            1.. if entry == 1 => 2,
            // A spare thread accepts no links.
            _ if entry == 1 && core.is_spare() => 2,
            _ => entry,
        };
        match entry {
            // HTTP, and the tasks of Redis clients.
            0 => {
                core.handle_request(ticket, request, now);
            }
            // A native client, which has a link for each request unless it sends a pipeline.
            1 => {
                let mut bytes = Vec::new();
                codec::encode(&mut bytes, RequestId(ticket.0), &Message::Request(request));
                let link = match connection {
                    0 => CLIENT_LINKS + ticket.0,
                    _ => CLIENT_LINKS * u64::from(connection),
                };
                let frames = codec::frames(&bytes).flatten();
                core.handle_frames(link, &self.names[node], Role::Client, frames, now);
            }
            _ => {
                if let Some(answer) = ask_prepared(core, ticket, request, now) {
                    self.answer_client(to, ticket, answer);
                }
            }
        }
    }

    /// Takes the frames that a shard sends to a native client.
    pub(super) fn reply_to_client(&mut self, from: Place, bytes: &[u8]) {
        for frame in codec::frames(bytes) {
            let frame = frame.expect("shards send complete frames");
            match codec::decode(&self.setup.params, &frame.header, frame.body) {
                Ok(Message::Answer(answer)) => {
                    self.answer_client(from, Ticket(frame.header.request.0), answer.into_owned());
                }
                other => panic!("a native client gets {other:?}"),
            }
        }
    }

    pub(super) fn answer_client(&mut self, from: Place, ticket: Ticket, answer: Answer<Vec<u8>>) {
        let node = usize::from(from.node);
        self.note(node, Some(from.shard), || {
            let heard = match &answer {
                Answer::Value(it) => format!("{} {} B", it.version, it.value.len()),
                answer => format!("{answer:?}"),
            };
            format!("client {} hears: {heard}", ticket.0)
        });
        self.end_grant(from, ticket);
        self.answers.push_back((node, ticket, answer));
    }
}

/// The way of the Redis protocol and the DHT API. Returns the answer if it is known at once.
fn ask_prepared(
    core: &mut Core,
    ticket: Ticket,
    mut request: Request<&[u8]>,
    now: Now,
) -> Option<Answer<Vec<u8>>> {
    let mut located = core.locate(&request.key);
    core.warm(&mut located.prepared);
    if request.action == Action::Get {
        match core.read_local(&located, &request.key, now) {
            LocalRead::Value(record) => {
                return Some(Answer::Value(Value {
                    version: record.version,
                    expiry_ms: record.expiry_ms,
                    route: Route::default(),
                    value: record.value.to_vec(),
                }));
            }
            LocalRead::Absent => return Some(Answer::Absent(Route::default())),
            LocalRead::Pending | LocalRead::Near(_) | LocalRead::Elsewhere(_) => {}
        }
    }
    if let Action::Change(Change {
        edit: Edit::Query,
        operand,
        ..
    }) = request.action
    {
        let words = &mut Words::new();
        let query = Query::decode(operand, words);
        let done = query.and_then(|it| core.query_local(&located, &request.key, &it, now));
        let Some((reply, _)) = done else {
            core.handle_probed(ticket, &mut request, located.probe(), now);
            return None;
        };
        let mut outcome = Vec::new();
        Outcome::encode_reply(reply, &mut outcome);
        return Some(Outcome::answer(outcome));
    }
    let mut known = None;
    let at_once = AtOnce {
        probe: located.probe(),
        on_answer: &mut |answer| known = Some(answer.clone().into_owned()),
    };
    core.handle_or_answer(ticket, &mut request, now, at_once);
    known
}

pub(super) const fn is_native(connection: u32) -> bool {
    connection & NATIVE != 0
}

/// The connections of native clients have this bit in their numbers.
pub(super) const NATIVE: u32 = 1 << 22;

/// The links of native clients have numbers from this one on.
pub(super) const CLIENT_LINKS: u64 = 1 << 32;
