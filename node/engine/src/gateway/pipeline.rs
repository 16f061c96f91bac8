//! Sends a client's requests in batches, without waiting for the answers to earlier ones.
//!
//! Requests of one line that travel in one batch form a *chain*. The owner carries them out in their
//! order, and refuses all behind one that it does not carry out. If an attempt fails, its request waits
//! until the whole chain has settled, and the rest is sent again in order. A request is not sent again
//! once a later one may have taken effect: it is *overtaken*, and fails. Only plain writes with
//! `minority = serve` are all repeated.

use proto::chord::Router;
use proto::codec::{self, batch};
use proto::message::{
    Action, Answer, Edit, Failed, FailureCode, Message, Request, RequestId, Route,
};
use proto::peer::NodeName;
use proto::planted::{self, Shortcut};
use proto::time::Now;

use super::Gateway;
use super::batches::Batch;
use super::operation::{
    Length, Operation, READ_TIMEOUT_MIN, Stage, Task, WRITE_TIMEOUT_MIN, limited,
};
use super::order::{Access, Line};
use super::output::GatewayOutput;
use crate::ids::{TAG_BATCHED, TAG_MEMBER};
use crate::request::Asker;

impl Gateway {
    /// Makes a new request a member of a batch. Returns false if it needs an operation.
    #[inline(always)]
    pub(super) fn add_member(
        &mut self,
        asker: Asker,
        request: &mut Request<&[u8]>,
        router: &Router,
        now: Now,
    ) -> bool {
        let (slot, bytes) = (request.slot(), request.held_bytes());
        let Some(line) = self.order.line_of(&asker, &request.key, slot) else {
            return false;
        };
        let is_for_broker = matches!(request.action, Action::Change(it) if it.edit == Edit::Broker);
        let must_wait = self.holds_line(line) || self.fences.is_needed(slot);
        if is_for_broker || !self.may_batch || must_wait || !self.has_room(bytes) {
            return false;
        }
        // These are the time limits that an operation gives its first attempt.
        let relay_delay = self.relay_delay();
        let timeout = match request.is_repeatable() && !self.sends_once {
            true => relay_delay,
            false => WRITE_TIMEOUT_MIN.min(self.request_deadline),
        };
        let host = self.slot_map.host(slot, router);
        let Some(host) = host.filter(|it| !self.avoided.contains(it)) else {
            return false;
        };
        let Some(batch) = self.batches.open(host, slot, bytes, now) else {
            return false;
        };
        if let Some(id) = request.write_id() {
            let (ahead_ms, since) = (self.clocks.ahead_ms(host, now), self.batches.since(batch));
            request.set_write_id(limited(id, timeout, ahead_ms, since));
        }
        self.batches.add_member(batch, asker, line, request);
        self.sweep
            .expect(now.mono + READ_TIMEOUT_MIN.min(relay_delay));
        true
    }

    /// Whether a line may have requests in progress.
    #[inline(always)]
    pub(super) fn holds_line(&self, line: Line) -> bool {
        self.batches.is_marked(line) || self.order.holds(line)
    }

    /// Ends a member with the answer of its owner. Returns its client.
    #[inline(always)]
    pub(super) fn end_member(
        &mut self,
        id: RequestId,
        from: &NodeName,
        answer: &mut Answer<&[u8]>,
        now: Now,
    ) -> Option<Asker> {
        let (batch, member) = self.batches.member(id)?;
        if answer.is_failed() || batch.host != *from {
            return None;
        }
        let latency = now.mono.saturating_sub(batch.since.mono);
        self.counters.count_latency(member.is_write, latency);
        self.batches.remove(id);
        if let Some(route) = answer.route_mut() {
            // The peer may have passed the request on.
            (route.rpcs, route.cached) = (route.rpcs.saturating_add(1), true);
        }
        Some(member.asker)
    }

    /// The number of the operation that an answer with this id concerns.
    pub(super) fn operation_of(&mut self, id: RequestId, router: &Router) -> Option<RequestId> {
        if id.tag() != TAG_MEMBER {
            return Some(id);
        }
        self.promote(id, router);
        self.operations.formerly(id)
    }

    /// Turns the members of some batches into operations.
    pub(super) fn promote_all(&mut self, router: &Router, is_meant: impl Fn(&Batch) -> bool) {
        for id in self.batches.select(is_meant) {
            self.promote(id, router);
        }
    }

    /// Turns the members into operations whose answers are not prompt, and plans the next look.
    pub(super) fn promote_late(&mut self, router: &Router, now: Now) {
        let timeout = READ_TIMEOUT_MIN.min(self.relay_delay());
        self.promote_all(router, |it| it.since.mono + timeout <= now.mono);
        if let Some(oldest) = self.batches.awaited().next() {
            self.sweep.expect(oldest.since.mono + timeout);
        }
    }

    /// Turns a member into the operation that it would be if it had been one from the start.
    #[cold]
    pub(super) fn promote(&mut self, id: RequestId, router: &Router) {
        let Some((batch, member)) = self.batches.member(id) else {
            return;
        };
        let (frame, since) = (batch.frame_of(&member), batch.since);
        let decoded = codec::decode(&self.params, frame.header.kind, frame.body);
        let Ok(Message::Request(mut request)) = decoded else {
            unreachable!("this core has encoded a request");
        };
        let (position, access) = (request.slot().position(), Access::of(&request));
        let (terms, relay_at) = self.terms(member.asker, None, since);
        let mut operation = Operation {
            line: Some(member.line),
            former_id: Some(id),
            asked: 1,
            is_sent_once: self.sends_once && member.is_write,
            route: FIRST_ROUTE,
            ..Operation::new(
                terms,
                Task::Request(request.into_owned()),
                position,
                relay_at,
            )
        };
        operation.expect_owner(&batch.host, router.rtt().timeout(&batch.host), 0, since);

        self.sweep.expect(operation.due());
        let number = self.operations.insert(operation);
        self.batches.remove(id);
        self.order.join(member.line, number.instance(), access);
        self.order
            .note_batch(member.line, number.instance(), id.sequence());
    }

    /// Puts the present attempt of an operation into a batch. Returns false if it has to travel alone.
    pub(super) fn add_operation(&mut self, number: RequestId, host: &NodeName, now: Now) -> bool {
        let Some(operation) = self.operations.get_mut(number) else {
            return false;
        };
        let (Some(line), Some(request)) = (operation.line, operation.task.request()) else {
            return false;
        };
        let (slot, bytes) = (request.borrowed().slot(), operation.held_bytes());
        let batch = (self.may_batch && operation.length == Length::Unknown)
            .then(|| self.batches.open(host, slot, bytes, now));
        let Some(batch) = batch.flatten() else {
            return false;
        };
        self.batches.add_operation(
            batch,
            (in_batch(number), operation.terms.asker),
            0,
            &operation.message(),
        );
        self.order.note_batch(line, number.instance(), batch);
        true
    }

    /// Sends the operations that wait in a line, as far as they can join the batch of the earlier ones.
    pub(super) fn add_followers(&mut self, line: Line, router: &Router, now: Now) {
        while let Some((index, batch)) = self.order.follower(line) {
            let number = self.operations.number_of(index);
            let is_fenced = |it: &Operation| {
                it.slot_of_client()
                    .is_some_and(|it| self.fences.is_needed(it))
            };
            let operation = self
                .operations
                .get_mut(number)
                .filter(|it| !it.is_overtaken && it.length == Length::Unknown && !is_fenced(it));
            let room = operation.and_then(|it| self.batches.with_room(batch, it.held_bytes()));
            let Some(host) = room.map(|it| it.host.clone()) else {
                return;
            };
            let (number, operation) = self.operations.next_attempt(number).expect("it waits");
            operation.end_queue(now);
            let (rto, ahead_ms) = (
                router.rtt().timeout(&host),
                self.clocks.ahead_ms(&host, now),
            );
            (operation.route.cached, operation.route.rpcs) = (true, 1);
            operation.expect_owner(&host, rto, ahead_ms, now);
            operation.chain();
            self.sweep.expect(operation.due());
            let message = operation.message();
            self.batches.add_operation(
                batch,
                (in_batch(number), operation.terms.asker),
                batch::FOLLOWS,
                &message,
            );
            self.order.note_batch(line, index, batch);
            for earlier in self.order.earlier(line, index) {
                if !self.operations.at(earlier).chain() {
                    break;
                }
            }
        }
    }

    /// An attempt has failed. The operation waits for the others of its line that are under way.
    pub(super) fn requeue(&mut self, number: RequestId) {
        let index = number.instance();
        let operation = self.operations.at(index);
        let (Some(line), Some(request)) = (operation.line, operation.task.request()) else {
            unreachable!("a line has requests of a client");
        };
        let access = match operation.length {
            Length::Unknown => Access::of(request),
            Length::Long(_) | Length::Granted => Access::Write,
        };
        let may_be_applied = operation.terms.is_doubtful;
        (operation.stage, operation.is_chained) = (Stage::Queue, false);
        // The first of the line tries alone next, so that a refusal is not repeated for all of them.
        operation.failures = self.order.earlier(line, index).next().is_none().into();
        if may_be_applied {
            self.overtake(index, true);
        }
        let (operations, outputs) = (&self.operations, &mut self.outputs);
        let begin = |next| outputs.push_back(GatewayOutput::Begin(operations.number_of(next)));
        self.order.requeue(line, (index, access), begin);
    }

    /// An operation of a chain ends with this answer.
    pub(super) fn end_chained(&mut self, number: RequestId, answer: &Answer<&[u8]>) {
        let is_refused = matches!(answer, Answer::Failed(it)
        if !matches!(it.code, FailureCode::Unknown | FailureCode::Invalid));
        if !is_refused {
            self.overtake(number.instance(), false);
        }
    }

    /// An operation may have taken effect, so the earlier ones of its line must not do so from now on.
    /// `will_wait` says that it does not end yet.
    fn overtake(&mut self, index: u16, will_wait: bool) {
        let later = self.operations.at(index);
        let Some(line) = later
            .line
            .filter(|_| !planted::takes(Shortcut::FollowerRuns))
        else {
            return;
        };
        let is_plain_write = |it: &Operation| it.is_write() && it.is_repeatable();
        let (is_write, is_repeated) = (later.began_as_write(), will_wait && is_plain_write(later));
        for earlier in self.order.earlier(line, index) {
            let earlier = self.operations.at(earlier);
            // Plain writes that are all repeated in their order end with the right values.
            let is_restored = is_repeated && is_plain_write(earlier);
            earlier.is_overtaken |= (is_write || earlier.is_write()) && !is_restored;
        }
    }
}

/// The failure of an overtaken request that no owner has carried out.
pub(super) fn overtaken() -> Failed {
    Failed {
        code: FailureCode::Overloaded,
        reason:
            "the owner has changed or failed, and a later request of this connection on the slot \
                 may have run: nothing was changed, try again"
                .into(),
    }
}

fn in_batch(number: RequestId) -> RequestId {
    RequestId::of(
        number.core(),
        TAG_BATCHED,
        number.instance(),
        number.sequence(),
    )
}

/// The route of a request that has gone straight to the owner in the slot map.
const FIRST_ROUTE: Route = Route {
    rpcs: 1,
    timeouts: 0,
    cached: true,
};
