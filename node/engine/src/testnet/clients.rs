//! The clients and operators of the net: their requests, and the answers that they get.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use proto::id::Id;
use proto::message::{Answer, LookupAnswer, LookupMode, Request};

use super::{Place, TestNet};
use crate::operators::{AdminAnswer, AdminRequest};
use crate::request::Ticket;
use crate::values::Answers;

#[derive(Default)]
pub(super) struct Clients {
    tickets: u64,
    /// Requests that have no answer yet.
    open: BTreeSet<Ticket>,
    answers: BTreeMap<Ticket, Answer<Vec<u8>>>,
    successes: Successes,
    /// Reads whose front was told that the answer takes a while.
    pub(super) later: BTreeSet<Ticket>,
    pub(super) admin: BTreeMap<Ticket, AdminAnswer>,
    /// Frames sent to the peers of [`TestNet::inject`].
    pub(super) replies: Vec<u8>,
}

/// Counts of answers. A bench makes its own tickets and only counts, because keeping an answer would
/// cost more than the request.
#[derive(Clone, Copy, Default, Debug)]
pub struct Successes {
    pub values: usize,
    pub writes: usize,
    /// The writes that only one host had when they were acknowledged.
    pub lone_writes: usize,
}

impl TestNet {
    /// A client's request at a shard, and its answer within `ms` milliseconds.
    pub fn ask(&mut self, place: Place, request: Request<&[u8]>, ms: u64) -> Answer<Vec<u8>> {
        let ticket = self.begin(place, request);
        self.wait(ticket, ms)
    }

    /// A client's request at a shard, whose answer is not waited for.
    pub fn begin(&mut self, place: Place, request: Request<&[u8]>) -> Ticket {
        self.begin_all(place, &[request])[0]
    }

    /// Begins several requests of one connection, which arrive in one turn.
    pub(crate) fn begin_all(&mut self, place: Place, requests: &[Request<&[u8]>]) -> Vec<Ticket> {
        let tickets = Vec::from_iter(requests.iter().map(|_| self.ticket()));
        self.on(place, |core, now| {
            for (ticket, request) in tickets.iter().zip(requests) {
                core.handle_request(*ticket, *request, now);
            }
        });
        tickets
    }

    /// The owner of a position, as a shard finds it within `ms` milliseconds.
    pub fn find(&mut self, place: Place, target: Id, mode: LookupMode, ms: u64) -> LookupAnswer {
        let ticket = self.ticket();
        self.on(place, |core, now| {
            core.handle_lookup(ticket, target, mode, now);
        });
        match self.wait(ticket, ms) {
            Answer::Owner(answer) => *answer,
            other => panic!("no owner of {target:?}, {mode:?}: {other:?}"),
        }
    }

    /// The answer to a request, once, when it has come.
    pub fn answer(&mut self, ticket: Ticket) -> Option<Answer<Vec<u8>>> {
        self.clients.answers.remove(&ticket)
    }

    /// Whether the front was told that the answer to a read takes a while.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn is_later(&self, ticket: Ticket) -> bool {
        self.clients.later.contains(&ticket)
    }

    /// The answer to a request, which has to come within `ms` milliseconds.
    pub fn wait(&mut self, ticket: Ticket, ms: u64) -> Answer<Vec<u8>> {
        for _ in 0..ms {
            if let Some(answer) = self.answer(ticket) {
                return answer;
            }
            self.run(1);
        }
        panic!("{ticket:?} got no answer within {ms} ms");
    }

    /// An operator's request to a node.
    pub fn operate(&mut self, node: usize, request: AdminRequest) -> AdminAnswer {
        let ticket = self.ticket();
        self.on((node, 0), |core, now| {
            core.handle_admin(ticket, request, now);
        });
        for _ in 0..10_000 {
            if let Some(answer) = self.clients.admin.remove(&ticket) {
                return answer;
            }
            self.run(1);
        }
        panic!("{request:?} at {node} got no answer");
    }

    /// A new ticket. The net keeps its answer, and checks that there is only one.
    pub fn ticket(&mut self) -> Ticket {
        self.clients.tickets += 1;
        let ticket = Ticket(self.clients.tickets);
        self.clients.open.insert(ticket);
        ticket
    }

    /// The successes since the last call.
    pub fn take_successes(&mut self) -> Successes {
        mem::take(&mut self.clients.successes)
    }
}

impl Clients {
    pub(super) fn take_answers(&mut self, answers: &Answers) {
        answers.each(|ticket, answer| {
            match &answer {
                Answer::Value(_) => self.successes.values += 1,
                Answer::Stored(stored) => {
                    self.successes.writes += 1;
                    self.successes.lone_writes += usize::from(stored.hosts < 2);
                }
                _ => {}
            }
            if self.tickets > 0 {
                assert!(self.open.remove(&ticket), "{ticket:?} is answered twice");
                self.answers.insert(ticket, answer.into_owned());
            }
        });
    }
}
