//! The gateway's side of a request: finds the node that owns the key, and asks it.
//!
//! The owner comes from the arc cache or from a lookup. If it does not own the key any more, or
//! does not answer, the gateway looks again. Every request is answered by its deadline, unless it
//! waits for room: see [`demands`].
//! Requests travel in runs, and keep the order of their connection: see [`pipeline`].
//! With `minority = refuse`, a write that may have been applied is never sent again: see [`outcome`].
//!
//! After any call that takes `&mut self`, call [`Gateway::poll_output`] until it returns `None`,
//! then [`Gateway::send_runs`] and [`Gateway::poll_timeout`].

mod clocks;
pub(crate) mod demands;
mod fallback;
pub(crate) mod fences;
mod operation;
mod order;
mod outcome;
mod output;
mod pipeline;
mod retries;
mod runs;
mod slot_map;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use proto::chord::{LookupResult, Router};
use proto::id::Id;
use proto::key::Key;
use proto::limits::LONG_FRAME_BODY_BYTES_MAX;
use proto::message::{
    Action, Answer, Edit, Failed, FailureCode, LookupAnswer, LookupFailure, LookupMode, Message,
    Request, RequestId, Route,
};
use proto::peer::{NodeName, Peer};
use proto::time::Now;
use proto::version::WriteId;

use self::clocks::Clocks;
use self::demands::Demand;
use self::fences::Fences;
pub use self::operation::OPERATIONS_MAX;
use self::operation::{Length, Operation, Operations, Stage, Task};
use self::order::{Access, Line, Order};
use self::runs::Runs;

pub(super) use self::output::GatewayOutput;
use self::slot_map::SlotMap;
use super::counters::Counters;
use super::request::{Asker, Terms, failure};
use super::sweep::Sweep;
use crate::cluster::formats::Capabilities;
use crate::config::CoreConfig;
use crate::ids::{self, TAG_OPERATION};

/// The requests of one core to other nodes.
pub(super) struct Gateway {
    core: u8,
    name: NodeName,
    value_max: u32,
    /// The deadline of the operations that begin from now on.
    pub(super) request_deadline: Duration,
    operations_max: usize,
    bytes_max: usize,
    operations: Operations,
    pub(super) runs: Runs,
    /// Whether requests keep their names in this ring, so that they can be encoded when they arrive.
    may_batch: bool,
    order: Order,
    pub(crate) fences: Fences,
    pub(super) slot_map: SlotMap,
    /// Until when there may be operations on keys that this node serves.
    own_until: Duration,
    outputs: VecDeque<GatewayOutput>,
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

/// The end of an operation: the answer, and where it goes.
type End<'a> = (Asker, Answer<&'a [u8]>);

impl Gateway {
    pub(super) fn new(config: &CoreConfig) -> Self {
        Self {
            name: config.name.clone(),
            core: config.core,
            value_max: config.params.value_max,
            request_deadline: config.request_deadline,
            operations_max: config.operations_max,
            bytes_max: config.operations_bytes_max,
            operations: Operations::new(config.core, TAG_OPERATION),
            runs: Runs::default(),
            may_batch: false,
            order: Order::new(config.shard.seed),
            fences: Fences::new(),
            own_until: Duration::ZERO,
            slot_map: SlotMap::default(),
            outputs: VecDeque::new(),
            sweep: Sweep::default(),
            avoided: BTreeSet::new(),
            sending: BTreeMap::new(),
            clocks: Clocks::default(),
            refuses_clients: false,
            sends_once: false,
            writes: config.seed.rotate_left(17) ^ u64::from(config.core),
            counters: Counters::default(),
        }
    }

    /// Refuses native clients while the node stops.
    #[inline]
    pub(super) fn accept_from(&mut self, asker: Asker) -> Result<(), Failed> {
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
        let (bytes, value_max) = (request.value_bytes(), self.value_max);
        if bytes > value_max as usize && !request.is_call() {
            self.counters.failed_requests += 1;
            return Err(proto::cause::value_too_long(value_max as usize, bytes));
        }
        if request.write_id() == Some(WriteId(0)) {
            self.writes = self.writes.wrapping_add(WRITE_STEP);
            request.set_write_id(WriteId::new(self.writes ^ self.writes >> 32));
        }
        Ok(())
    }

    pub(super) fn handle_request(
        &mut self,
        asker: &Asker,
        request: &mut Request<&[u8]>,
        router: &mut Router,
        now: Now,
    ) {
        self.counters.gateway_requests += 1;
        if self.add_member(asker, request, router, now).is_none() {
            let (terms, relay_at) = self.terms(*asker, request.write_id(), now);
            if let Some(number) = self.admit_request(&terms, request, relay_at, router, now) {
                self.begin(number, router, now);
            }
        }
    }

    pub(super) const fn handle_capabilities(&mut self, capabilities: Capabilities) {
        self.may_batch = capabilities.sends_names;
    }

    /// Whether a line may have requests in progress.
    #[inline]
    fn holds_line(&self, line: Line) -> bool {
        self.runs.is_marked(line) || self.order.holds(line)
    }

    /// Whether a request on a key of this node has to wait here, because an earlier one of its connection
    /// and slot may be in progress. If so, the later ones are checked for as long as it may wait.
    #[inline(never)]
    pub(super) fn must_wait(&mut self, terms: &Terms, key: &Key) -> bool {
        let line = self.order.line_of(&terms.asker, key, key.slot());
        let must_wait = line.is_some_and(|line| self.holds_line(line));
        if must_wait {
            self.own_until = self.own_until.max(terms.deadline);
        }
        must_wait
    }

    /// Whether this gateway may have operations on keys that this node serves.
    #[inline]
    pub(super) fn may_hold_own(&self, now: Now) -> bool {
        self.len() > 0 && (now.mono < self.own_until || self.operations.long > 0)
    }

    /// The keys that this node serves may be others from now on.
    pub(super) fn handle_view(&mut self, now: Now) {
        self.own_until = self.own_until.max(now.mono + self.request_deadline);
        self.wake(|_| true);
    }

    pub(super) fn handle_lookup(
        &mut self,
        asker: Asker,
        target: Id,
        mode: LookupMode,
        router: &mut Router,
        now: Now,
    ) {
        let (terms, relay_at) = self.terms(asker, None, now);
        if let Some(number) =
            self.admit(Operation::new(terms, Task::Lookup(mode), target, relay_at))
        {
            self.begin(number, router, now);
        }
    }

    pub(super) fn handle_found(
        &mut self,
        number: RequestId,
        result: LookupResult,
        router: &mut Router,
        now: Now,
    ) {
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        if operation.stage != Stage::Lookup {
            return;
        }
        match result {
            Ok(mut found) if matches!(operation.task, Task::Lookup(_)) => {
                found.route.cached = operation.route.cached && found.route.rpcs <= 1;
                let elapsed_us = elapsed_us(operation.terms.since, now);
                let answer = LookupAnswer {
                    owner: found.owner,
                    predecessor: found.predecessor,
                    route: found.route,
                    path: found.path,
                    elapsed_us,
                };
                self.end(number, Answer::Owner(Box::new(answer)), now);
            }
            Ok(found) => {
                let before = operation.route.timeouts;
                operation.route = Route {
                    timeouts: before.saturating_add(found.route.timeouts),
                    ..found.route
                };
                if found.owner.name() == &self.name {
                    self.outputs.push_back(GatewayOutput::Serve(number));
                } else {
                    self.ask_owner(number, found.owner.name(), router, now);
                }
            }
            Err(_) if operation.route.cached => {
                operation.route.cached = false;
                self.pause(number, router, now);
            }
            Err(LookupFailure::NotMember) => self.fail(number, FailureCode::NotMember, now),
            Err(LookupFailure::Deadline) => self.fail(number, FailureCode::NoRoute, now),
            Err(LookupFailure::HopLimit | LookupFailure::NoRoute) => {
                self.pause(number, router, now);
            }
        }
    }

    /// Handles the answer of a peer. Returns the answer for the client if it ends the request.
    pub(super) fn handle_answer<'a>(
        &mut self,
        id: RequestId,
        from: &NodeName,
        message: &Message<'a>,
        router: &mut Router,
        now: Now,
    ) -> Option<End<'a>> {
        let number = self.operation_of(id, router)?;
        let operation = self.operations.get_mut(number)?;
        let is_awaited = operation.peer() == Some(from);
        // A late refusal still tells the length, and saves a read from further attempts.
        let is_retried = !operation.is_write()
            && operation.silent.as_ref() == Some(from)
            && !matches!(operation.stage, Stage::Queue | Stage::Room);
        if let Message::Answer(Answer::Failed(failed)) = message
            && let Some(bytes) = proto::cause::room_lacked(failed)
            && (is_awaited || is_retried)
        {
            self.put_off(number, bytes.min(LONG_FRAME_BODY_BYTES_MAX));
            return None;
        }
        if !is_awaited || self.gives_way(number) {
            return None;
        }
        let relay_at = now.mono + self.relay_delay();
        let operation = self.operations.get_mut(number)?;
        if let Message::Late { at_ms } = message {
            self.clocks.note(from.clone(), *at_ms, now);
            operation.was_late = true;
        }
        if matches!(operation.stage, Stage::Relay { .. }) {
            return self.relay_answered(number, message.clone(), router, now);
        }
        if operation.is_passed_on(router) && retries::is_refusal(message) {
            if operation.may_wait_here(router, now) {
                self.disowned(number, router, now);
                return None;
            }
            // The other node's gateway tries again by itself.
            let failed = failure(FailureCode::NotMember);
            return self.finish(number, Answer::Failed(failed), now);
        }
        let mut answer = match message {
            Message::NotOwner => {
                self.disowned(number, router, now);
                return None;
            }
            Message::Late { .. } => {
                self.note_busy(number, now);
                self.back_off(number, now);
                return None;
            }
            Message::Answer(answer) => answer.clone(),
            _ => return None,
        };
        if let Answer::Failed(failed) = &answer {
            match failed.code {
                FailureCode::NotMember => {
                    self.disowned(number, router, now);
                    return None;
                }
                // The peer needs permission to pass the write on to the serving host.
                FailureCode::NoRoute if operation.is_write() && !operation.may_be_passed_on => {
                    (operation.may_be_passed_on, operation.stage) = (true, Stage::Lookup);
                    operation.failures = operation.failures.max(1);
                    match operation.is_chained {
                        true => self.requeue(number),
                        false => self.begin(number, router, now),
                    }
                    return None;
                }
                // Another host may have taken over, and may have the write.
                FailureCode::Unknown if operation.is_write() => {
                    self.missed(number, router, now);
                    return None;
                }
                // The owner has changed nothing. Ask it again soon: it will have room then.
                FailureCode::Overloaded => {
                    // It is in reach, so a third node would not help.
                    operation.relay_at = operation.relay_at.max(relay_at);
                    self.note_busy(number, now);
                    self.back_off(number, now);
                    return None;
                }
                _ => {}
            }
        }
        if let Some(route) = answer.route_mut() {
            // The peer may have passed the request on.
            *route = Route {
                rpcs: operation.route.rpcs.saturating_add(route.rpcs),
                timeouts: operation.route.timeouts.saturating_add(route.timeouts),
                ..operation.route
            };
        }
        self.finish(number, answer, now)
    }

    /// Whether a request waits for the answer of this peer.
    pub(super) fn is_waiting_for(&mut self, id: RequestId, peer: &NodeName) -> bool {
        if self.runs.member(id).is_some() {
            return true;
        }
        let number = self.operations.sent_as(id);
        let operation = number.and_then(|it| self.operations.get_mut(it));
        operation.is_some_and(|operation| operation.peer() == Some(peer))
    }

    /// Call this at the time given by [`Gateway::poll_timeout`]. Ends operations that are past
    /// their deadlines, and continues those that have waited long enough.
    pub(super) fn handle_timeout(&mut self, router: &mut Router, now: Now) {
        if !self.sweep.begin(self.operations.capacity(), now.mono) {
            return;
        }
        self.promote_late(router, now);
        self.sending.retain(|_, until| *until > now.mono);
        let is_due = |it: &Operation| it.due() <= now.mono;
        let mut relays = fallback::PER_SWEEP;
        for number in self.operations.select(is_due) {
            if self.operations.get_mut(number).is_some_and(|it| is_due(it))
                && self.waits_for_room(number)
            {
                self.renew_line(number, now);
            }
            let Some(operation) = self.operations.get_mut(number) else {
                continue;
            };
            if now.mono >= operation.terms.deadline {
                // A silent owner may be dead: the next request has to look it up again.
                if matches!(operation.stage, Stage::Owner { .. }) {
                    router.forget(&operation.position);
                }
                let code = match operation.is_held() {
                    true => FailureCode::NotMember,
                    false => FailureCode::NoRoute,
                };
                self.outputs.extend(operation.note_silence(now));
                self.fail(number, code, now);
            } else if !operation.is_write()
                && let Stage::Owner { name, until, .. } = &mut operation.stage
                && let Some(later) = self.sending.get(name)
            {
                (*until, operation.relay_at) = (*later, operation.relay_at.max(*later));
            } else if operation.is_relay_due(now) && relays > 0 {
                relays -= 1;
                self.relay(number, router, now);
            } else {
                self.move_on(number, router, now);
            }
        }
        let due = self.operations.next_due();
        due.into_iter().for_each(|due| self.sweep.expect(due));
    }

    pub(super) const fn poll_timeout(&self) -> Option<Duration> {
        self.sweep.next
    }

    pub(super) fn has_outputs(&self) -> bool {
        !self.outputs.is_empty() || self.runs.has_unsent()
    }

    /// The next effect. The runs leave after all of these.
    pub(super) fn poll_output(&mut self) -> Option<GatewayOutput> {
        loop {
            match self.outputs.pop_front()? {
                // Something else may have ended the pause or the operation in the meantime.
                GatewayOutput::Wake(number) => match self.operations.get_mut(number) {
                    Some(it) if it.stage == Stage::WOKEN => {
                        it.stage = Stage::Lookup;
                        return Some(GatewayOutput::Wake(number));
                    }
                    _ => {}
                },
                GatewayOutput::Ask { number, .. } if self.operations.get_mut(number).is_none() => {}
                output => return Some(output),
            }
        }
    }

    /// The request of the `Ask` that was just polled.
    pub(super) fn message(&mut self, number: RequestId) -> Message<'_> {
        self.operations.at(number.instance()).message()
    }

    /// Whether the gateway may begin another operation that holds `bytes` of a value.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.has_room_for(1, bytes)
    }

    /// The same for so many requests.
    #[inline]
    pub(super) fn has_room_for(&self, requests: usize, bytes: usize) -> bool {
        let held_bytes = self.operations.held_bytes + self.runs.held_bytes;
        self.len() + requests <= self.operations_max && held_bytes + bytes <= self.bytes_max
    }

    pub(super) fn len(&self) -> usize {
        self.operations.len() + self.runs.members
    }

    /// The number of operations in progress: those of this node's clients, and all.
    pub(super) fn operations_len(&self) -> (usize, usize) {
        let is_client = |operation: &Operation| operation.terms.asker.is_client();
        let clients = self.operations.select(is_client).len();
        (clients + self.runs.members, self.len())
    }
}

impl Gateway {
    /// Adds an operation, unless there are too many or their values take too much memory.
    fn admit(&mut self, operation: Operation) -> Option<RequestId> {
        let terms = operation.terms;
        if !self.has_room(operation.held_bytes()) {
            self.counters.failed_requests += 1;
            let failed = terms.settle(Answer::Failed(failure(FailureCode::Overloaded)));
            self.outputs
                .push_back(GatewayOutput::Answer(terms.asker, failed));
            return None;
        }
        self.sweep.expect(terms.deadline);
        Some(self.operations.insert(operation))
    }

    /// The same for a request on a key. Returns its number only if the caller has to begin it now.
    #[inline(never)]
    fn admit_request(
        &mut self,
        terms: &Terms,
        request: &mut Request<&[u8]>,
        relay_at: Duration,
        router: &Router,
        now: Now,
    ) -> Option<RequestId> {
        let slot = request.slot();
        let line = self.order.line_of(&terms.asker, &request.key, slot);
        let task = Task::Request(request.into_owned());
        let number = self.admit(Operation {
            line,
            is_sent_once: self.sends_once && request.is_write(),
            ..Operation::new(*terms, task, slot.position(), relay_at)
        })?;
        let Some(line) = line else {
            return Some(number);
        };
        if let Some(member) = self.runs.marking(line) {
            self.promote(member, router);
        }
        if self
            .order
            .join(line, number.instance(), Access::of(request))
        {
            return Some(number);
        }
        self.add_followers(line, router, now);
        None
    }

    /// Removes an operation. The next requests of its line may begin then.
    pub(crate) fn remove(&mut self, number: RequestId) {
        if let Some(line) = self.operations.remove(number) {
            let (operations, outputs) = (&self.operations, &mut self.outputs);
            let begin = |next| outputs.push_back(GatewayOutput::Begin(operations.number_of(next)));
            self.order.leave(line, number.instance(), begin);
        }
    }

    /// Begins an operation, or its next attempt.
    pub(super) fn begin(&mut self, number: RequestId, router: &mut Router, now: Now) {
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        if operation.is_overtaken && operation.lost_write.is_none() {
            return self.end(number, Answer::Failed(pipeline::overtaken()), now);
        }
        if let Length::Long(bytes) = operation.length {
            operation.stage = Stage::Room;
            let asker = operation.terms.asker;
            let demand = Demand {
                asker,
                bytes,
                number,
            };
            // Its value counts for its client. Here it could keep out the write that frees the memory.
            self.operations.held_bytes -= operation.held_bytes();
            return self.outputs.push_back(GatewayOutput::Demand(demand));
        }
        operation.end_queue(now);
        self.sweep.expect(operation.due());
        let is_own = router.owns(&operation.position);
        if is_own && matches!(operation.task, Task::Request(_)) || operation.is_held() {
            self.outputs.push_back(GatewayOutput::Serve(number));
        } else {
            self.seek(number, is_own, router, now);
        }
    }

    /// Asks the owner of a key if the arc cache knows it. Otherwise looks the owner up.
    fn seek(&mut self, number: RequestId, is_own: bool, router: &Router, now: Now) {
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        let (target, mut deadline) = (operation.position, operation.terms.deadline);
        operation.stage = Stage::Lookup;
        // The arc cache may be older than this node's own arcs.
        let presumed = if is_own { None } else { router.cached(&target) };
        let (mode, via) = match (&operation.task, presumed.map(Peer::name)) {
            (Task::Request(_), Some(name)) => {
                operation.route.cached = true;
                operation.route.rpcs = 1;
                return self.ask_owner(number, name, router, now);
            }
            // The arc may have another owner by now, which the cached one knows.
            (Task::Lookup(LookupMode::Cached), Some(name)) => {
                operation.route.cached = true;
                // If the cached owner is dead, another lookup follows: leave time for it.
                deadline = now.mono + deadline.saturating_sub(now.mono) / 2;
                (LookupMode::Recursive, Some(name.clone()))
            }
            (Task::Lookup(mode), _) => (*mode, None),
            (Task::Request(_), None) => (operation.lookup_mode(), None),
        };
        self.outputs.push_back(GatewayOutput::Lookup {
            number,
            target,
            mode,
            via,
            deadline,
        });
    }

    pub(super) fn ask_owner(
        &mut self,
        number: RequestId,
        name: &NodeName,
        router: &Router,
        now: Now,
    ) {
        if self.avoided.contains(name) {
            // A write that is not sent cannot end as unknown.
            return self.back_off(number, now);
        }
        if self.hold_for_fence(number) {
            return self.pause_briefly(number, now);
        }
        let Some((number, operation)) = self.operations.next_attempt(number) else {
            return;
        };
        if operation.is_write() && operation.terms.asker.is_direct() {
            return self.end(number, Answer::Failed(failure(FailureCode::NoRoute)), now);
        }
        operation.expect_owner(
            name,
            router.rtt().timeout(name),
            self.clocks.ahead_ms(name, now),
            now,
        );
        self.sweep.expect(operation.due());
        let line = operation.line.filter(|_| operation.failures == 0);
        let tag = operation.passed_tag().filter(|_| operation.is_diverted);
        operation.may_be_passed_on |= tag.is_some();
        let tag = operation.tag(tag.unwrap_or(TAG_OPERATION));
        if self.add_operation(number, name, now).is_some() {
            // After a refusal the request tries alone.
            return line
                .into_iter()
                .for_each(|it| self.add_followers(it, router, now));
        }
        self.outputs.push_back(GatewayOutput::Ask {
            to: name.clone(),
            number: ids::with_tag(number, tag),
            is_relayed: false,
        });
    }

    /// Continues an operation that has waited long enough.
    fn move_on(&mut self, number: RequestId, router: &mut Router, now: Now) {
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        let is_avoided = operation.peer().is_some_and(|it| self.avoided.contains(it));
        match operation.stage {
            Stage::Pause { until } if until <= now.mono => self.begin(number, router, now),
            Stage::Owner { until, .. } | Stage::Relay { until, .. } if until <= now.mono => {
                if !is_avoided && operation.wait_longer(now) {
                    return;
                }
                self.counters.owner_timeouts += 1;
                self.missed(number, router, now);
            }
            _ => {}
        }
    }

    /// Ends an operation without success. A write that was sent may have been applied.
    fn fail(&mut self, number: RequestId, code: FailureCode, now: Now) {
        let operation = self.operations.get_mut(number);
        let sent = operation.filter(|operation| operation.may_be_applied());
        let code = sent.map_or(code, |_| FailureCode::Unknown);
        self.end(number, Answer::Failed(failure(code)), now);
    }

    /// Ends an operation with an answer that this node gives itself.
    fn end(&mut self, number: RequestId, answer: Answer<&[u8]>, now: Now) {
        if let Some((asker, answer)) = self.finish(number, answer, now) {
            let answer = answer.into_owned();
            self.outputs.push_back(GatewayOutput::Answer(asker, answer));
        }
    }

    /// Removes an operation, and counts it and its latency.
    fn finish<'a>(
        &mut self,
        number: RequestId,
        mut answer: Answer<&'a [u8]>,
        now: Now,
    ) -> Option<End<'a>> {
        let operation = self.operations.get_mut(number)?;
        if let Some(write) = operation.lost_write {
            answer = write.answer(answer);
        }
        let (is_write, is_chained) = (operation.began_as_write(), operation.is_chained);
        let Operation { terms, task, .. } = operation;
        // The gateway of another node tries again after this refusal, so no client sees it.
        let is_repeated = !terms.asker.is_client()
            && matches!(&answer, Answer::Failed(it) if it.code == FailureCode::NotMember
                || it.code == FailureCode::NoRoute && terms.asker.is_direct());
        let (counters, is_failed) = (&mut self.counters, answer.is_failed() && !is_repeated);
        if let Task::Request(request) = task {
            if !matches!(request.action, Action::Change(ref it) if it.edit == Edit::Broker) {
                counters.count_answer(terms, is_write, is_failed, now);
            }
        } else {
            counters.count_lookup_answer(terms, is_failed, now);
        }
        let end = (terms.asker, terms.settle(answer));
        if is_chained {
            self.end_chained(number, &end.1);
        }
        self.remove(number);
        Some(end)
    }
}

fn elapsed_us(since: Duration, now: Now) -> u64 {
    let elapsed = now.mono.saturating_sub(since);
    u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
}

/// The step between write ids. It is odd, so that they repeat only after 2^64 writes.
const WRITE_STEP: u64 = 0x9e37_79b9_7f4a_7c15;
