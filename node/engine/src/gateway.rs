//! The gateway's side of a request: finds the node that owns the key, and asks it.
//!
//! The owner comes from a lookup, or from the *arc cache*, in which the router keeps the results of earlier lookups. If
//! it does not own the key any more, or does not answer, the gateway looks again. Every request is answered by its
//! deadline, which is extended while it waits for room, or its sequence is slow: see [`demands`] and [`deadlines`].
//!
//! Requests travel in batches, and keep the order of their connection: see [`pipeline`] and [`stragglers`].
//! With `minority = refuse`, a write that may have been applied is never sent again: see [`outcome`].
//!
//! A request that goes straight into a request batch is only a *member* of it. The gateway *promotes* a member to an
//! operation when the request needs state of its own. A *straggler* is a write that was given up and may still arrive.
//!
//! After any call that takes `&mut self`, call [`Gateway::poll_own`] until it returns `None`,
//! then [`Gateway::poll_timeout`]. Frames, answers and lookups go straight into the [`Context`].

mod clocks;
mod deadlines;
mod demands;
mod fallback;
mod fences;
pub(crate) mod majority;
mod operation;
mod order;
mod outcome;
mod pipeline;
mod request_batches;
mod retries;
mod slot_map;
mod stragglers;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use proto::chord::{LookupResult, Router};
use proto::codec;
use proto::key::Key;
use proto::limits::LONG_FRAME_BODY_BYTES_MAX;
use proto::message::{
    Action, Answer, Edit, Failed, FailureCode, Late, Lookup, LookupAnswer, LookupFailure,
    LookupMode, Message, Request, RequestId, Route,
};
use proto::peer::{NodeName, Peer, RingParams};
use proto::time::Now;
use proto::version::WriteId;

use self::clocks::Clocks;
use self::fences::Fences;
use self::majority::Majority;
pub use self::operation::OPERATIONS_MAX;
use self::operation::{Length, Operation, Operations, Stage, Task};
use self::order::{Access, Order, OrderingKey};
use self::request_batches::RequestBatches;
use self::retries::skip_hosts;
use self::stragglers::{GivenUp, Stragglers};
use crate::outbox::effect::{Demand, RoomEvent};

use self::slot_map::SlotMap;
use super::counters::Counters;
use super::request::{Asker, Terms, check_name, failure};
use super::sweep::Sweep;
use crate::cluster::formats::Capabilities;
use crate::config::CoreConfig;
use crate::ids::{Seeker, TAG_OPERATION};
use crate::outbox::Outbox;
use crate::owner::Owner;

/// The requests of one shard to other nodes.
pub(super) struct Gateway {
    thread: u8,
    shards: u8,
    name: NodeName,
    params: RingParams,
    /// The deadline of the operations that begin from now on.
    pub(super) request_deadline: Duration,
    operations_max: usize,
    bytes_max: usize,
    operations: Operations,
    pub(super) request_batches: RequestBatches,
    pub(super) capabilities: Capabilities,
    order: Order,
    stragglers: Stragglers,
    /// The latest end of a straggler of this thread's clients, on whichever shard it is.
    pub(crate) stragglers_until: Duration,
    pub(crate) fences: Fences,
    pub(super) majority: Majority,
    pub(super) slot_map: SlotMap,
    /// Until when there may be operations on keys that this node serves.
    own_until: Duration,
    /// Whether a client's request on a slot that this shard serves has ended here, perhaps with the answer of another
    /// host. The votes of the client's next read may be older than that, so the shard voids them.
    pub(super) has_bypassed_owner: bool,
    steps: VecDeque<(Step, RequestId)>,
    /// The peers that have left a write without an answer, and for how long. The failure detector takes them.
    pub(super) unanswered: VecDeque<(NodeName, Duration)>,
    sweep: Sweep,
    /// The peers that are suspects or down. They get no requests.
    avoided: BTreeSet<NodeName>,
    /// The peers that are sending long answers, and until when the reads behind those are not repeated.
    sending: BTreeMap<NodeName, Duration>,
    clocks: Clocks,
    /// Whether the node stops. It then refuses native clients, so that they go to another node.
    pub(super) refuses_clients: bool,
    /// Whether a write that may have been applied is never sent again.
    pub(super) sends_once: bool,
    /// The state of the generator of write ids.
    writes: u64,
    pub(super) counters: Counters,
}

/// The parts of a shard that the gateway works with, and the time of the input.
pub(super) struct Context<'a> {
    pub(super) router: &'a mut Router,
    pub(super) outbox: &'a mut Outbox,
    pub(super) owner: &'a Owner,
    pub(super) now: Now,
}

/// The next step of an operation, which waits until the other machines have had the present input.
enum Step {
    /// It has waited for an earlier request, or for room.
    Begin,
    /// Its pause has ended early.
    Wake,
    /// This node owns its key after all.
    Serve,
}

impl Gateway {
    pub(super) fn new(config: &CoreConfig, capabilities: Capabilities) -> Self {
        Self {
            name: config.name.clone(),
            thread: config.thread,
            shards: config.shards,
            params: config.params.clone(),
            request_deadline: config.request_deadline,
            operations_max: config.operations_max,
            bytes_max: config.operations_bytes_max,
            operations: Operations::new(config.thread),
            request_batches: RequestBatches::default(),
            capabilities,
            order: Order::new(config.store.seed),
            stragglers: Stragglers::default(),
            stragglers_until: Duration::ZERO,
            fences: Fences::new(),
            majority: Majority::default(),
            own_until: Duration::ZERO,
            has_bypassed_owner: false,
            slot_map: SlotMap::default(),
            steps: VecDeque::new(),
            unanswered: VecDeque::new(),
            sweep: Sweep::default(),
            avoided: BTreeSet::new(),
            sending: BTreeMap::new(),
            clocks: Clocks::default(),
            refuses_clients: false,
            sends_once: false,
            writes: config.seed.rotate_left(17) ^ u64::from(config.thread),
            counters: Counters::default(),
        }
    }

    /// Refuses native clients while the node stops.
    #[inline]
    fn accept_from(&mut self, asker: Asker) -> Result<(), Failed> {
        if self.refuses_clients && matches!(asker, Asker::Client(_)) {
            self.counters.failed_requests += 1;
            return Err(failure(FailureCode::NotMember));
        }
        Ok(())
    }

    /// Checks a request, and gives a new write its id. The error says why it is refused.
    #[inline(always)]
    pub(super) fn accept(
        &mut self,
        asker: Asker,
        request: &mut Request<&[u8]>,
    ) -> Result<(), Failed> {
        self.accept_from(asker)?;
        let (bytes, value_max) = (request.value_bytes(), self.params.value_max);
        if bytes > value_max as usize && !request.is_call() {
            self.counters.failed_requests += 1;
            return Err(proto::cause::value_too_long(value_max as usize, bytes));
        }
        check_name(request).inspect_err(|_| self.counters.failed_requests += 1)?;
        if request.write_id() == Some(WriteId(0)) {
            self.writes = self.writes.wrapping_add(WRITE_STEP);
            request.set_write_id(WriteId::new(self.writes ^ self.writes >> 32));
        }
        self.capabilities.admit(request)
    }

    pub(super) fn handle_request(
        &mut self,
        asker: &Asker,
        request: &mut Request<&[u8]>,
        cx: &mut Context<'_>,
    ) {
        self.counters.gateway_requests += 1;
        if self.add_member(asker, request, cx).is_none() {
            let (terms, relay_at) = self.terms(*asker, request.write_id(), cx.now);
            if let Some(index) = self.admit_request(terms, request, relay_at, cx) {
                self.begin(index, cx);
            }
        }
    }

    /// Whether a sequence may have requests in progress.
    #[inline]
    fn holds_queue(&self, ordering_key: OrderingKey) -> bool {
        self.request_batches.may_have(ordering_key)
            || self.order.holds(ordering_key)
            || self.stragglers.has(ordering_key)
    }

    /// Whether a request on a key of this node has to wait here, because an earlier one of its connection
    /// and slot may be in progress. If so, the later ones are checked for as long as it may wait.
    #[inline(never)]
    pub(super) fn must_wait(&mut self, terms: &Terms, key: &Key) -> bool {
        let ordering_key = self.order.ordering_key_of(&terms.asker, key, key.slot());
        let must_wait = ordering_key.is_some_and(|ordering_key| self.holds_queue(ordering_key));
        if must_wait {
            self.own_until = self.own_until.max(terms.deadline);
        }
        must_wait
    }

    /// Whether this gateway may hold sequences for keys that this node serves.
    #[inline]
    pub(super) fn may_hold_own(&self, now: Now) -> bool {
        self.len() > 0 && (now.mono < self.own_until || self.operations.long > 0)
            || !self.stragglers.is_empty()
    }

    /// The keys that this node serves may be others from now on.
    pub(super) fn handle_view(&mut self, now: Now) {
        self.own_until = self.own_until.max(now.mono + self.request_deadline);
        self.wake(|_| true);
    }

    pub(super) fn handle_lookup(&mut self, asker: Asker, lookup: Lookup, cx: &mut Context<'_>) {
        if let Err(failed) = self.accept_from(asker) {
            return cx.outbox.answer(asker, &Answer::Failed(failed));
        }
        let (terms, relay_at) = self.terms(asker, None, cx.now);
        let operation = Operation::new(terms, Task::Lookup(lookup.mode), lookup.target, relay_at);
        if let Some(index) = self.admit(operation, cx) {
            self.begin(index, cx);
        }
    }

    pub(super) fn handle_found(
        &mut self,
        id: RequestId,
        result: LookupResult,
        cx: &mut Context<'_>,
    ) {
        let Some(index) = self.operations.find(id) else {
            return;
        };
        let operation = self.operations.at(index);
        if operation.stage != Stage::Lookup {
            return;
        }
        let (is_lookup, now) = (matches!(operation.task, Task::Lookup(_)), cx.now.mono);
        match result {
            Ok(_) if is_lookup && self.majority.is_outnumbered(&self.name, cx.owner, now) => {
                match cx.owner.replica().has_lasting_doubts() {
                    true => self.end(index, Answer::Failed(majority::refusal()), cx),
                    false => self.pause(index, cx),
                }
            }
            Ok(mut found) if is_lookup => {
                found.route.cached = operation.route.cached && found.route.rpcs <= 1;
                found
                    .route
                    .count(operation.route.rpcs, operation.route.timeouts);
                let elapsed_us = elapsed_us(operation.terms.since, cx.now);
                let answer = LookupAnswer {
                    owner: found.owner,
                    predecessor: found.predecessor,
                    route: found.route,
                    path: found.path,
                    elapsed_us,
                };
                self.end(index, Answer::Owner(Box::new(answer)), cx);
            }
            Ok(found) => {
                operation
                    .route
                    .count(found.route.rpcs, found.route.timeouts);
                operation.route.cached = found.route.cached;
                if found.owner.name() == &self.name {
                    self.plan(Step::Serve, index);
                } else {
                    // The lookup has counted the hop to the owner.
                    self.ask_owner(index, found.owner.name().clone(), 0, cx);
                }
            }
            Err(failure) if operation.route.cached => {
                let is_silent = matches!(failure, LookupFailure::NoRoute | LookupFailure::Deadline);
                operation.route.count(!is_silent, is_silent);
                operation.route.cached = false;
                self.pause(index, cx);
            }
            Err(LookupFailure::NotMember) => self.fail(index, FailureCode::NotMember, cx),
            Err(LookupFailure::Deadline) => self.fail(index, FailureCode::NoRoute, cx),
            Err(LookupFailure::HopLimit | LookupFailure::NoRoute) => {
                self.pause(index, cx);
            }
        }
    }

    /// Handles the answer of a peer.
    pub(super) fn handle_answer(
        &mut self,
        id: RequestId,
        from: &NodeName,
        message: Message<'_>,
        cx: &mut Context<'_>,
    ) {
        // The request may still be a member of a batch, and the steps below find only operations.
        self.promote(id, cx.router);
        let Some(index) = self.operations.sent_as(id) else {
            return;
        };
        let operation = self.operations.at(index);
        let is_awaited = operation.peer() == Some(from);
        // A late refusal still tells the length, and saves a read from further attempts.
        let is_retried = !operation.is_write()
            && operation.history.silent.as_ref() == Some(from)
            && !matches!(operation.stage, Stage::Queue | Stage::Room);
        if let Message::Answer(Answer::Failed(failed)) = &message
            && let Some(bytes) = proto::cause::room_lacked(failed)
            && (is_awaited || is_retried)
        {
            return self.put_off(index, bytes.min(LONG_FRAME_BODY_BYTES_MAX));
        }
        if !is_awaited {
            return;
        }
        if let Message::Late(Late { at_ms }) = message {
            self.clocks.note(from.clone(), at_ms, cx.now);
            operation.history.was_late = true;
            if let Some(reply) = operation.outlived_gateway(at_ms) {
                // Only that gateway may extend the limit, because its client's next write waits for it.
                cx.outbox.reply(reply, &message);
                return self.remove(index);
            }
        }
        match operation.stage {
            Stage::Relay(_) => self.relay_answered(index, message, cx),
            _ => self.owner_answered(index, message, cx),
        }
    }

    fn owner_answered(&mut self, index: u16, message: Message<'_>, cx: &mut Context<'_>) {
        use FailureCode::{NoRoute, NotMember, Overloaded, Unknown};
        let relay_at = cx.now.mono + self.relay_delay();
        let operation = self.operations.at(index);
        let code = match &message {
            Message::NotOwner => Some(NotMember),
            Message::Late(_) => Some(Overloaded),
            Message::Answer(Answer::Failed(failed)) => Some(failed.code),
            _ => None,
        };
        match (code, message) {
            // The peer has changed nothing, for a reason that may pass soon. This case is first, because the retries
            // below belong to the gateway that has the client. A node in between only waits a little, or refuses.
            (Some(NotMember | NoRoute | Overloaded), _) if operation.is_passed_on(cx.router) => {
                match operation.may_wait_here(cx.router, cx.now) {
                    true => self.disowned(index, cx),
                    false => self.send_back(index, cx),
                }
            }
            (Some(NotMember), _) => self.disowned(index, cx),
            // The peer needs permission to pass the write on to the serving host.
            (Some(NoRoute), _) if operation.is_write() && !operation.history.may_be_passed_on => {
                operation.history.may_be_passed_on = true;
                operation.stage = Stage::Lookup;
                operation.history.go_alone();
                match operation.sequencing.is_chained {
                    true => self.requeue(index),
                    false => self.begin(index, cx),
                }
            }
            // Another host may have taken over, and may have the write.
            (Some(Unknown), _) if operation.is_write() => self.missed(index, GivenUp::ByPeer, cx),
            // The owner has changed nothing. Ask it again soon: it will have room then.
            (Some(Overloaded), message) => {
                if !matches!(message, Message::Late(_)) {
                    // It is in reach, so a third node would not help.
                    operation.relay_at = operation.relay_at.max(relay_at);
                }
                self.note_busy(index, cx.now);
                self.back_off(index, cx.now);
            }
            (_, Message::Answer(mut answer)) => {
                let was_passed_on = answer.route_mut().is_some_and(|it| it.rpcs > 0);
                add_route(&mut answer, operation.route);
                if was_passed_on {
                    self.note_detour(index);
                }
                self.end_in_order(index, answer, cx);
            }
            _ => {}
        }
    }

    /// Call this at the time given by [`Gateway::poll_timeout`]. Ends operations that are past
    /// their deadlines, and continues those that have waited long enough.
    pub(super) fn handle_timeout(&mut self, cx: &mut Context<'_>) {
        if !self.sweep.begin(self.operations.capacity(), cx.now.mono) {
            return;
        }
        self.promote_late(cx);
        if let Some(end) = self.stragglers.sweep(cx.now) {
            self.sweep.expect(end);
        }
        self.sending.retain(|_, until| *until > cx.now.mono);
        let now = cx.now.mono;
        let is_due = |it: &Operation| it.due() <= now;
        let mut relays = fallback::PER_SWEEP;
        for index in self.operations.select(is_due) {
            if is_due(self.operations.at(index)) && self.waits_for_room(index) {
                self.renew_sequence(index, cx.now);
            }
            let operation = self.operations.at(index);
            // The deadline comes first, so that no attempt leaves after it. A relay comes before a retry, which would
            // ask the silent owner again.
            if cx.now.mono >= operation.terms.deadline {
                // A silent owner may be dead: the next request has to look it up again.
                if matches!(operation.stage, Stage::Owner(_)) {
                    cx.router.forget(&operation.position);
                }
                let code = match operation.is_held() {
                    true => FailureCode::NotMember,
                    false => FailureCode::NoRoute,
                };
                self.note_silence(index, GivenUp::Here, cx);
                self.fail(index, code, cx);
            } else if !operation.is_write()
                && let Stage::Owner(name) = &operation.stage
                && let Some(later) = self.sending.get(name)
            {
                (operation.until, operation.relay_at) = (*later, operation.relay_at.max(*later));
            } else if operation.is_relay_due(cx.now) && relays > 0 {
                relays -= 1;
                self.relay(index, cx);
            } else if operation.until <= cx.now.mono {
                self.move_on(index, cx);
            }
        }
        let due = self.operations.next_due();
        due.into_iter().for_each(|due| self.sweep.expect(due));
    }

    pub(super) const fn poll_timeout(&self) -> Option<Duration> {
        self.sweep.next
    }

    pub(super) fn has_outputs(&self) -> bool {
        !self.steps.is_empty() || !self.unanswered.is_empty() || self.request_batches.has_unsent()
    }

    /// Takes the planned steps, up to the next request that this node has to serve: see
    /// [`Gateway::hand_over`]. The request batches leave after all of these.
    pub(super) fn poll_own(&mut self, cx: &mut Context<'_>) -> Option<u16> {
        while let Some((step, number)) = self.steps.pop_front() {
            match (step, self.operations.find(number)) {
                (Step::Begin, Some(index)) => self.begin(index, cx),
                (Step::Wake, Some(index)) if self.operations.at(index).stage == Stage::Woken => {
                    self.operations.at(index).stage = Stage::Lookup;
                    self.begin(index, cx);
                }
                (Step::Serve, Some(index)) => return Some(index),
                // Something else may have ended the pause or the operation in the meantime.
                _ => {}
            }
        }
        self.send_batches(cx);
        None
    }

    /// Whether the gateway may begin so many requests, which hold `bytes` of values together.
    #[inline]
    pub(super) fn has_room_for(&self, requests: usize, bytes: usize) -> bool {
        let held_bytes = self.operations.held_bytes + self.request_batches.held_bytes;
        self.len() + requests <= self.operations_max && held_bytes + bytes <= self.bytes_max
    }

    pub(super) fn len(&self) -> usize {
        self.operations.len() + self.request_batches.members
    }

    /// The number of operations in progress: those of this node's clients, and all.
    pub(super) fn operations_len(&self) -> (usize, usize) {
        let is_client = |operation: &Operation| operation.terms.asker.is_client();
        let clients = self.operations.select(is_client).len();
        (clients + self.request_batches.members, self.len())
    }

    /// Adds an operation, unless there are too many or their values take too much memory.
    fn admit(&mut self, operation: Operation, cx: &mut Context<'_>) -> Option<u16> {
        let terms = operation.terms;
        if !self.has_room_for(1, operation.held_bytes()) {
            self.counters.failed_requests += 1;
            cx.outbox
                .answer(terms.asker, &terms.refusal(FailureCode::Overloaded));
            return None;
        }
        self.sweep.expect(terms.deadline);
        Some(self.operations.insert(operation))
    }

    /// Adds an operation for a request on a key. Returns its index only if the caller has to begin it now.
    #[inline(never)]
    fn admit_request(
        &mut self,
        terms: Terms,
        request: &Request<&[u8]>,
        relay_at: Duration,
        cx: &mut Context<'_>,
    ) -> Option<u16> {
        let index = self.admit(self.operation(terms, *request, relay_at), cx)?;
        let Some(ordering_key) = self.operations.at(index).ordering_key else {
            return Some(index);
        };
        // An earlier request of the sequence may be a member. It is promoted first, so that this one queues behind it.
        if let Some(member) = self.request_batches.member_with_bit(ordering_key) {
            self.promote(member, cx.router);
        }
        if self.order.join(ordering_key, index, Access::of(request)) {
            return (!self.waits_for_stragglers(index, cx.now)).then_some(index);
        }
        self.add_followers(ordering_key, cx);
        None
    }

    fn operation(
        &self,
        terms: Terms,
        mut request: Request<&[u8]>,
        relay_at: Duration,
    ) -> Operation {
        let (slot, task) = (request.slot(), Task::Request(request.into_owned()));
        Operation {
            ordering_key: self.order.ordering_key_of(&terms.asker, &request.key, slot),
            is_sent_once: self.sends_once && request.is_write(),
            ..Operation::new(terms, task, slot.position(), relay_at)
        }
    }

    fn plan(&mut self, step: Step, index: u16) {
        self.steps
            .push_back((step, self.operations.number_of(index)));
    }

    /// Removes an operation. The next requests of its sequence may begin then.
    pub(crate) fn remove(&mut self, index: u16) {
        let ordering_key = self.operations.remove(index);
        if let Some(next) = ordering_key.and_then(|it| self.order.leave(it, index)) {
            self.plan(Step::Begin, next);
        }
    }

    /// Begins an operation, or its next attempt. It is the first of its sequence. The cases that end it come first,
    /// and then the waits, so that it asks for room only when no straggler can hold it up any more.
    fn begin(&mut self, index: u16, cx: &mut Context<'_>) {
        // A read has an *early* answer if that came before an earlier read of its sequence had ended. It needs no
        // further attempt, so it does not matter whether it was overtaken.
        if let Some(answer) = self.operations.take_early(index) {
            return self.end(index, answer.borrowed(), cx);
        }
        let operation = self.operations.at(index);
        // An overtaken request must not take effect after its successor. An operation that has lost the answer to its
        // write only reads the key by now, to learn the outcome, and any order suits that.
        if operation.sequencing.is_overtaken && operation.lost_write.is_none() {
            return self.end(index, Answer::Failed(pipeline::overtaken()), cx);
        }
        // A repeated read gets a later value, so the early answers of the reads behind it are too old.
        self.drop_early(index);
        if self.waits_for_stragglers(index, cx.now) {
            return;
        }
        let operation = self.operations.at(index);
        if let Length::Long(bytes) = operation.length {
            if operation.is_behind_reads(cx.owner) {
                return self.pause_briefly(index, cx.now);
            }
            operation.stage = Stage::Room;
            let asker = operation.terms.asker;
            // Its value counts for its client. Here it could keep out the write that frees the memory.
            self.operations.held_bytes -= operation.held_bytes();
            let number = self.operations.number_of(index);
            let demand = Demand {
                asker,
                bytes,
                number,
            };
            return cx.outbox.tell_room(RoomEvent::Demand(demand));
        }
        operation.end_queue(cx.now);
        self.sweep.expect(operation.due());
        let is_own = cx.router.owns(&operation.position);
        if is_own && matches!(operation.task, Task::Request(_)) || operation.is_held() {
            self.plan(Step::Serve, index);
        } else {
            self.seek(index, is_own, cx);
        }
    }

    /// Asks the owner of a key if the arc cache knows it. Otherwise looks the owner up.
    fn seek(&mut self, index: u16, is_own: bool, cx: &mut Context<'_>) {
        let operation = self.operations.at(index);
        let (mut target, mut deadline) = (operation.position, operation.terms.deadline);
        operation.stage = Stage::Lookup;
        // The arc cache may be older than this node's own arcs.
        let mut presumed = cx.router.cached(&target).filter(|_| !is_own);
        let aside = &cx.owner.on_probation;
        if !aside.is_empty() && !operation.history.has_failed() && operation.ordering_key.is_some()
        {
            match cx.owner.view.deputy_of(&target, aside) {
                Some(deputy) if *deputy.name() != self.name => presumed = Some(deputy),
                Some(_) if !operation.is_taken_back => return self.plan(Step::Serve, index),
                // The view has gaps, in which only the arc cache names the host.
                _ => {
                    (target, presumed) =
                        skip_hosts(aside, target, presumed, cx.router, &self.params);
                }
            }
        }
        let (mode, via) = match (&operation.task, presumed.map(Peer::name).cloned()) {
            (Task::Request(_), Some(name)) => {
                operation.route.cached = true;
                return self.ask_owner(index, name, 1, cx);
            }
            // The arc may have another owner by now, which the cached one knows.
            (Task::Lookup(LookupMode::Cached), Some(name)) => {
                operation.route.cached = true;
                // If the cached owner is dead, another lookup follows: leave time for it.
                deadline = cx.now.mono + deadline.saturating_sub(cx.now.mono) / 2;
                (LookupMode::Recursive, Some(name))
            }
            (Task::Lookup(mode), _) => (*mode, None),
            (Task::Request(_), None) => (operation.lookup_mode(), None),
        };
        let ticket = Seeker::Gateway(self.operations.number_of(index)).ticket();
        self.counters.lookups_client += 1;
        cx.router
            .lookup(ticket, target, mode, via, deadline, cx.now);
    }

    /// Sends a request to its owner, unless it has to wait. If it leaves, it counts as so many `rpcs`.
    fn ask_owner(&mut self, index: u16, name: NodeName, rpcs: u8, cx: &mut Context<'_>) {
        if self.avoided.contains(&name) {
            // A write that is not sent cannot end as unknown.
            return self.back_off(index, cx.now);
        }
        if self.hold_for_fence(index, cx) {
            return self.pause_briefly(index, cx.now);
        }
        let operation = self.operations.at(index);
        // The asking gateway has to know which writes can outlive this node. It sends this one again with permission.
        if operation.is_write() && operation.terms.asker.is_direct() {
            return self.end(index, Answer::Failed(failure(FailureCode::NoRoute)), cx);
        }
        let place = self.slot_map.place(&name);
        let operation = self.attempt(index, name, cx.router, cx.now);
        operation.route.count(rpcs, 0_u8);
        let ordering_key = operation.ordering_key;
        let tag = operation
            .passed_tag()
            .filter(|_| operation.history.is_diverted);
        operation.history.may_be_passed_on |= tag.is_some();
        let Some(request_batch) = place.and_then(|it| self.batch_of(index, it, Some(cx))) else {
            return self.send_alone(index, tag.unwrap_or(TAG_OPERATION), 0, cx);
        };
        self.join_batch(index, request_batch, 0);
        ordering_key
            .into_iter()
            .for_each(|it| self.add_followers(it, cx));
    }

    /// Counts the next attempt of an operation, and expects the answer of its owner.
    fn attempt(
        &mut self,
        index: u16,
        owner: NodeName,
        router: &Router,
        now: Now,
    ) -> &mut Operation {
        let operation = self.operations.next_attempt(index);
        let rto = router.rtt().timeout(&owner);
        let ahead_ms = self.clocks.ahead_ms(&owner, now);
        operation.expect_owner(owner, rto, ahead_ms, now);
        self.sweep.expect(operation.due());
        operation
    }

    /// Sends the present attempt of an operation in a frame of its own.
    fn send_alone(&mut self, index: u16, tag: u8, flags: u16, cx: &mut Context<'_>) {
        let (id, operation) = (self.operations.id_of(index, tag), self.operations.at(index));
        let message = self.capabilities.fit(operation.message());
        let peer = operation.peer().expect("an attempt has a peer");
        codec::encode_flagged(cx.outbox.frames_to(peer), flags, id, &message);
    }

    /// Continues an operation that has waited long enough.
    fn move_on(&mut self, index: u16, cx: &mut Context<'_>) {
        let operation = self.operations.at(index);
        if operation.stage == Stage::Pause {
            self.begin(index, cx);
        } else if let Some(peer) = operation.peer()
            && (self.avoided.contains(peer) || !operation.wait_longer(cx.now))
        {
            self.counters.owner_timeouts += 1;
            self.missed(index, GivenUp::Here, cx);
        }
    }

    /// Ends an operation without success. A write that was sent may have been applied.
    fn fail(&mut self, index: u16, code: FailureCode, cx: &mut Context<'_>) {
        let is_sent = self.operations.at(index).may_be_applied();
        let code = if is_sent { FailureCode::Unknown } else { code };
        self.end(index, Answer::Failed(failure(code)), cx);
    }

    /// Answers and removes an operation, and counts it and its latency.
    fn end(&mut self, index: u16, mut answer: Answer<&[u8]>, cx: &mut Context<'_>) {
        let operation = self.operations.at(index);
        if let Some(write) = operation.lost_write {
            // This answer belongs to the read for the outcome, but the client expects that of its write. A write that
            // has proved to be applied cannot arrive late any more.
            answer = write.answer(answer);
            if let Some(ordering_key) = operation.ordering_key.filter(|_| !answer.is_failed()) {
                self.stragglers.forget_write(ordering_key, write.id);
            }
        }
        let (is_write, is_chained) = (operation.began_as_write(), operation.sequencing.is_chained);
        let slot = operation.slot_of_client();
        self.has_bypassed_owner |= slot.is_some_and(|it| cx.owner.replica().is_serving(it));
        let Operation { terms, task, .. } = operation;
        // The gateway of another node tries again after this refusal, so no client sees it.
        let is_repeated = !terms.asker.is_client()
            && matches!(&answer, Answer::Failed(it) if it.code == FailureCode::NotMember
                || it.code == FailureCode::NoRoute && terms.asker.is_direct());
        let (counters, is_failed) = (&mut self.counters, answer.is_failed() && !is_repeated);
        if let Task::Request(request) = task {
            if !is_for_broker(request) {
                counters.count_answer(terms, is_write, is_failed, cx.now);
            }
        } else {
            counters.count_lookup_answer(terms, is_failed, cx.now);
        }
        let answer = terms.settle(answer);
        cx.outbox.answer(terms.asker, &answer);
        // `Invalid` is a finding about the key, like the result of a read.
        if !matches!(&answer, Answer::Failed(it) if it.code != FailureCode::Invalid) {
            self.note_progress(index, cx.now);
        }
        if is_chained {
            // This finds the earlier requests by the operation's place in its sequence, so it precedes the removal.
            self.end_chained(index, &answer);
        }
        self.remove(index);
    }
}

/// Adds the route to a peer to that in its answer, because the peer may have passed the request on.
fn add_route(answer: &mut Answer<&[u8]>, to_peer: Route) {
    if let Some(route) = answer.route_mut() {
        route.count(to_peer.rpcs, to_peer.timeouts);
        route.cached = to_peer.cached;
    }
}

fn is_for_broker<V>(request: &Request<V>) -> bool {
    matches!(&request.action, Action::Change(it) if it.edit == Edit::Broker)
}

fn elapsed_us(since: Duration, now: Now) -> u64 {
    let elapsed = now.mono.saturating_sub(since);
    u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
}

/// The step between write ids. It is odd, so that they repeat only after 2^64 writes.
const WRITE_STEP: u64 = 0x9e37_79b9_7f4a_7c15;
