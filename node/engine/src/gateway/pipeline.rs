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
use super::operation::{Operation, READ_PATIENCE_MIN, Stage, Task, WRITE_PATIENCE_MIN, limited};
use super::order::{Access, Line};
use super::output::Step;
use crate::request::{Asker, TAG_BATCHED, TAG_MEMBER};

/// Makes a new request a member of a batch. Returns false if it needs an operation.
#[inline(always)]
pub(super) fn add_member(
    gateway: &mut Gateway,
    asker: Asker,
    request: &mut Request<&[u8]>,
    router: &Router,
    now: Now,
) -> bool {
    let (slot, bytes) = (request.slot(), request.held_bytes());
    let Some(line) = gateway.order.line_of(&asker, &request.key, slot) else {
        return false;
    };
    let is_for_broker = matches!(request.action, Action::Change(it) if it.edit == Edit::Broker);
    let must_wait = holds(gateway, line) || gateway.fences.is_needed(slot);
    if is_for_broker || !gateway.may_batch || must_wait || !gateway.has_room(bytes) {
        return false;
    }
    // These are the time limits that an operation gives its first attempt.
    let relay_patience = gateway.relay_patience();
    let patience = match request.is_repeatable() && !gateway.sends_once {
        true => relay_patience,
        false => WRITE_PATIENCE_MIN.min(gateway.config.request_deadline),
    };
    let host = gateway.slot_map.host(slot, router);
    let Some(host) = host.filter(|it| !gateway.avoided.contains(it)) else {
        return false;
    };
    let Some(batch) = gateway.batches.open(host, slot, bytes, now) else {
        return false;
    };
    if let Some(id) = request.write_id() {
        let (ahead_ms, since) = (
            gateway.clocks.ahead_ms(host, now),
            gateway.batches.since(batch),
        );
        request.set_write_id(limited(id, patience, ahead_ms, since));
    }
    gateway.batches.add_member(batch, asker, line, request);
    gateway
        .sweep
        .expect(now.mono + READ_PATIENCE_MIN.min(relay_patience));
    true
}

/// Whether a line may have requests in progress.
#[inline(always)]
pub(super) fn holds(gateway: &Gateway, line: Line) -> bool {
    gateway.batches.is_marked(line) || gateway.order.holds(line)
}

/// Ends a member with the answer of its owner. Returns its client.
#[inline(always)]
pub(super) fn end_member(
    gateway: &mut Gateway,
    id: RequestId,
    from: &NodeName,
    answer: &mut Answer<&[u8]>,
    now: Now,
) -> Option<Asker> {
    let (batch, member) = gateway.batches.member(id)?;
    if answer.is_failed() || batch.host != *from {
        return None;
    }
    let latency = now.mono.saturating_sub(batch.since.mono);
    gateway.counters.count_latency(member.is_write, latency);
    gateway.batches.remove(id);
    if let Some(route) = answer.route_mut() {
        // The peer may have passed the request on.
        (route.rpcs, route.cached) = (route.rpcs.saturating_add(1), true);
    }
    Some(member.asker)
}

/// The number of the operation that an answer with this id concerns.
pub(super) fn operation_of(
    gateway: &mut Gateway,
    id: RequestId,
    router: &Router,
) -> Option<RequestId> {
    if id.tag() != TAG_MEMBER {
        return Some(id);
    }
    promote(gateway, id, router);
    gateway.operations.formerly(id)
}

/// Turns the members of some batches into operations.
pub(super) fn promote_all(
    gateway: &mut Gateway,
    router: &Router,
    is_meant: impl Fn(&Batch) -> bool,
) {
    for id in gateway.batches.select(is_meant) {
        promote(gateway, id, router);
    }
}

/// Turns the members into operations whose answers are not prompt, and plans the next look.
pub(super) fn promote_late(gateway: &mut Gateway, router: &Router, now: Now) {
    let patience = READ_PATIENCE_MIN.min(gateway.relay_patience());
    promote_all(gateway, router, |it| it.since.mono + patience <= now.mono);
    if let Some(oldest) = gateway.batches.awaited().next() {
        gateway.sweep.expect(oldest.since.mono + patience);
    }
}

/// Turns a member into the operation that it would be if it had been one from the start.
#[cold]
pub(super) fn promote(gateway: &mut Gateway, id: RequestId, router: &Router) {
    let Some((batch, member)) = gateway.batches.member(id) else {
        return;
    };
    let (frame, since) = (batch.frame_of(&member), batch.since);
    let decoded = codec::decode(&gateway.config.params, frame.header.kind, frame.body);
    let Ok(Message::Request(mut request)) = decoded else {
        unreachable!("this core has encoded a request");
    };
    let (position, access) = (request.slot().position(), Access::of(&request));
    let (terms, relay_at) = gateway.terms(member.asker, None, since);
    let mut operation = Operation {
        line: Some(member.line),
        former_id: Some(id),
        asked: 1,
        is_sent_once: gateway.sends_once && member.is_write,
        route: FIRST_ROUTE,
        ..Operation::new(
            terms,
            Task::Request(request.into_owned()),
            position,
            relay_at,
        )
    };
    operation.expect_owner(&batch.host, router.rtt().timeout(&batch.host), 0, since);

    gateway.sweep.expect(operation.due());
    let number = gateway.operations.insert(operation);
    gateway.batches.remove(id);
    gateway.order.join(member.line, number.instance(), access);
    gateway
        .order
        .note_batch(member.line, number.instance(), id.sequence());
}

/// Puts the present attempt of an operation into a batch. Returns false if it has to travel alone.
pub(super) fn add_operation(
    gateway: &mut Gateway,
    number: RequestId,
    host: &NodeName,
    now: Now,
) -> bool {
    let Some(operation) = gateway.operations.get_mut(number) else {
        return false;
    };
    let (Some(line), Some(request)) = (operation.line, operation.task.request()) else {
        return false;
    };
    let (slot, bytes) = (request.borrowed().slot(), operation.held_bytes());
    let batch = gateway
        .may_batch
        .then(|| gateway.batches.open(host, slot, bytes, now));
    let Some(batch) = batch.flatten() else {
        return false;
    };
    gateway
        .batches
        .add_operation(batch, in_batch(number), 0, &operation.message());
    gateway.order.note_batch(line, number.instance(), batch);
    true
}

/// Sends the operations that wait in a line, as far as they can join the batch of the earlier ones.
pub(super) fn add_followers(gateway: &mut Gateway, line: Line, router: &Router, now: Now) {
    while let Some((index, batch)) = gateway.order.follower(line) {
        let number = gateway.operations.number_of(index);
        let is_fenced = |it: &Operation| {
            it.slot_of_client()
                .is_some_and(|it| gateway.fences.is_needed(it))
        };
        let operation = gateway
            .operations
            .get_mut(number)
            .filter(|it| !it.is_overtaken && !is_fenced(it));
        let room = operation.and_then(|it| gateway.batches.with_room(batch, it.held_bytes()));
        let Some(host) = room.map(|it| it.host.clone()) else {
            return;
        };
        let (number, operation) = gateway.operations.next_attempt(number).expect("it waits");
        operation.end_queue(now);
        let (rto, ahead_ms) = (
            router.rtt().timeout(&host),
            gateway.clocks.ahead_ms(&host, now),
        );
        (operation.route.cached, operation.route.rpcs) = (true, 1);
        operation.expect_owner(&host, rto, ahead_ms, now);
        operation.chain();
        gateway.sweep.expect(operation.due());
        let message = operation.message();
        gateway
            .batches
            .add_operation(batch, in_batch(number), batch::FOLLOWS, &message);
        gateway.order.note_batch(line, index, batch);
        for earlier in gateway.order.earlier(line, index) {
            if !gateway.operations.at(earlier).chain() {
                break;
            }
        }
    }
}

/// An attempt in a chain has failed. The operation waits for the rest of the chain.
pub(super) fn requeue(gateway: &mut Gateway, number: RequestId) {
    let index = number.instance();
    let operation = gateway.operations.at(index);
    let (Some(line), Some(request)) = (operation.line, operation.task.request()) else {
        unreachable!("a chain has requests of a client");
    };
    let (access, may_be_applied) = (Access::of(request), operation.terms.is_doubtful);
    (operation.stage, operation.is_chained) = (Stage::Queue, false);
    // The first of the line tries alone next, so that a refusal is not repeated for all of them.
    operation.failures = gateway.order.earlier(line, index).next().is_none().into();
    if may_be_applied {
        overtake(gateway, index, true);
    }
    let (operations, outputs) = (&gateway.operations, &mut gateway.outputs);
    let begin = |next| outputs.push_back(Step::Begin(operations.number_of(next)));
    gateway.order.requeue(line, (index, access), begin);
}

/// An operation of a chain ends with this answer.
pub(super) fn end_chained(gateway: &mut Gateway, number: RequestId, answer: &Answer<&[u8]>) {
    let is_refused = matches!(answer, Answer::Failed(it)
        if !matches!(it.code, FailureCode::Unknown | FailureCode::Invalid));
    if !is_refused {
        overtake(gateway, number.instance(), false);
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

/// An operation may have taken effect, so the earlier ones of its line must not do so from now on.
/// `will_wait` says that it does not end yet.
fn overtake(gateway: &mut Gateway, index: u16, will_wait: bool) {
    let later = gateway.operations.at(index);
    let Some(line) = later
        .line
        .filter(|_| !planted::takes(Shortcut::FollowerRuns))
    else {
        return;
    };
    let is_plain_write = |it: &Operation| it.is_write() && it.is_repeatable();
    let (is_write, is_repeated) = (later.began_as_write(), will_wait && is_plain_write(later));
    for earlier in gateway.order.earlier(line, index) {
        let earlier = gateway.operations.at(earlier);
        // Plain writes that are all repeated in their order end with the right values.
        let is_restored = is_repeated && is_plain_write(earlier);
        earlier.is_overtaken |= (is_write || earlier.is_write()) && !is_restored;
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
