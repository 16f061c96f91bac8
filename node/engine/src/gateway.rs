//! The gateway's side of a request: finds the node that owns the key, and asks it.
//!
//! The owner comes from the arc cache or from a lookup. If it does not own the key any more, or
//! does not answer, the gateway looks again. Every request is answered by its deadline.
//! With `minority = refuse`, a write that may have been applied is never sent again: see [`outcome`].
//!
//! After any call that takes `&mut self`, call [`Gateway::poll_output`] until it returns `None`,
//! then [`Gateway::poll_timeout`].

mod clocks;
mod operation;
mod order;
mod outcome;
mod output;
mod relay;
mod retries;
mod slot_map;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use proto::chord::{LookupResult, Router};
use proto::id::Id;
use proto::key::Key;
use proto::message::{Action, Change, Edit};
use proto::message::{
    Answer, Failed, FailureCode, LookupAnswer, LookupFailure, LookupMode, Message, Request,
    RequestId, Route,
};
use proto::peer::{NodeName, Peer};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::WriteId;

use self::clocks::Clocks;
pub use self::operation::OPERATIONS_MAX;
pub(crate) use self::operation::PASSED_TAGS;
use self::operation::{Operation, Operations, Stage, Task};
use self::order::Order;
pub(crate) use self::outcome::OWN_LINK;
use self::output::Step;
pub(super) use self::output::{GatewayOutput, Wanted};
use self::slot_map::SlotMap;
use super::counters::Counters;
use super::request::{Asker, Terms, failure};
use super::sweep::Sweep;

/// The settings of a gateway.
#[derive(Clone, Debug)]
pub(super) struct GatewayConfig {
    /// The name this node advertises.
    pub(super) name: NodeName,
    /// The length of the longest value, in bytes.
    pub(super) value_max: u32,
    /// The longest time that a client waits for an answer.
    pub(super) request_deadline: Duration,
    /// The most operations in progress; more are refused as overloaded.
    pub(super) operations_max: usize,
    /// The most bytes of values in operations; more are refused as overloaded.
    pub(super) bytes_max: usize,
    /// The seed of the write ids.
    pub(super) seed: u64,
    /// The secret seed of the hash table.
    pub(super) hash_seed: u64,
}

/// The requests of one core to other nodes.
pub(super) struct Gateway {
    config: GatewayConfig,
    operations: Operations,
    order: Order,
    slot_map: SlotMap,
    /// Until when there may be operations on keys that this node serves.
    own_until: Duration,
    outputs: VecDeque<Step>,
    sweep: Sweep,
    /// The peers that are suspects or down. They get no requests.
    avoided: BTreeSet<NodeName>,
    clocks: Clocks,
    /// Whether the node stops. It then refuses native clients, so that they go to another node.
    refuses_clients: bool,
    /// Whether a write that may have been applied is never sent again.
    sends_once: bool,
    /// The state of the generator of write ids.
    writes: u64,
    counters: Counters,
}

/// The end of an operation: the answer, and where it goes.
type End<'a> = (Asker, Answer<&'a [u8]>);

impl Gateway {
    /// A gateway without operations. Its request ids contain `core` and `tag`.
    pub(super) fn new(config: GatewayConfig, core: u8, tag: u8) -> Self {
        Self {
            operations: Operations::new(core, tag),
            order: Order::new(config.hash_seed),
            own_until: Duration::ZERO,
            slot_map: SlotMap::default(),
            outputs: VecDeque::new(),
            sweep: Sweep::default(),
            avoided: BTreeSet::new(),
            clocks: Clocks::default(),
            refuses_clients: false,
            sends_once: false,
            writes: config.seed,
            counters: Counters::default(),
            config,
        }
    }

    /// Refuses native clients while the node stops.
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
        let (bytes, value_max) = (request.value_bytes(), self.config.value_max);
        if bytes > value_max as usize && !request.is_call() {
            self.counters.failed_requests += 1;
            return Err(Failed {
                code: FailureCode::Invalid,
                reason: format!(
                    "a value has at most {value_max} bytes (value_max), this one has {bytes}"
                ),
            });
        }
        if request.write_id() == Some(WriteId(0)) {
            self.writes = self.writes.wrapping_add(WRITE_STEP);
            request.set_write_id(WriteId::new(self.writes ^ self.writes >> 32));
        }
        Ok(())
    }

    /// Handles a request on a key of another node. If its owner is known, returns that host and the
    /// number with which the caller sends the request there.
    pub(super) fn handle_request(
        &mut self,
        asker: Asker,
        request: &mut Request<&[u8]>,
        router: &mut Router,
        now: Now,
    ) -> Option<(&NodeName, RequestId)> {
        let (terms, relay_at) = self.terms(asker, request.write_id(), now);
        let number = self.admit_request(&terms, request, relay_at)?;
        self.counters.gateway_requests += 1;
        let host = self.slot_map.host(request.slot(), router, now.mono);
        let Some(host) = host.filter(|it| !self.avoided.contains(&it.name)) else {
            self.begin(number, router, now);
            return None;
        };
        let (number, operation) = self.operations.next_attempt(number)?;
        (operation.route.cached, operation.route.rpcs) = (true, 1);
        operation.expect_owner(
            &host.name,
            host.timeout,
            self.clocks.ahead_ms(&host.name, now),
            now,
        );
        if let Some(id) = operation.task.write_id() {
            request.set_write_id(id);
        }
        self.sweep.expect(operation.due());
        Some((operation.peer()?, number))
    }

    /// Begins to load the owner of a slot into the processor's cache.
    #[inline]
    pub(super) fn prefetch(&self, slot: Slot) {
        self.slot_map.prefetch(slot);
    }

    /// Whether an earlier request of the same client on this key is in progress here, so that the
    /// next one has to wait for it.
    #[inline(always)]
    pub(super) fn must_wait(&self, asker: &Asker, key: &Key, now: Now) -> bool {
        let line = || self.order.line_of(asker, key);
        self.may_hold_own(now) && line().is_some_and(|line| self.order.holds(line))
    }

    /// Whether this node has lately gained or lost keys, or could not serve one of its keys.
    pub(super) fn may_own(&self, now: Now) -> bool {
        now.mono < self.own_until
    }

    /// Whether this gateway may have operations on keys that this node serves.
    pub(super) fn may_hold_own(&self, now: Now) -> bool {
        self.may_own(now) && self.operations.len() > 0
    }

    /// The keys that this node serves may be others from now on.
    pub(super) fn handle_view(&mut self, now: Now) {
        self.own_until = now.mono + self.config.request_deadline;
        self.wake(|_| true);
    }

    /// Handles a request for the owner of a position.
    pub(super) fn handle_lookup(
        &mut self,
        asker: Asker,
        target: Id,
        mode: LookupMode,
        router: &mut Router,
        now: Now,
    ) {
        let (terms, relay_at) = self.terms(asker, None, now);
        if let Some(number) = self.admit(&terms, 0, || {
            Operation::new(terms, Task::Lookup(mode), target, relay_at)
        }) {
            self.begin(number, router, now);
        }
    }

    /// Handles the end of a lookup for an operation.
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
                if found.owner.name() == &self.config.name {
                    self.outputs.push_back(Step::Serve(number));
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

    /// Handles the answer of a peer. Returns the answer for the client if it ends the operation.
    #[inline(always)]
    pub(super) fn handle_answer<'a>(
        &mut self,
        number: RequestId,
        from: &NodeName,
        message: &Message<'a>,
        router: &mut Router,
        now: Now,
    ) -> Option<End<'a>> {
        let operation = self.operations.get_mut(number)?;
        if operation.peer() != Some(from) {
            return None;
        }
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
                // Another host may have taken over, and may have the write.
                FailureCode::Unknown if operation.is_write() => {
                    self.missed(number, router, now);
                    return None;
                }
                // The owner has changed nothing. Ask it again soon: it will have room then.
                FailureCode::Overloaded => {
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

    /// Whether an operation waits for the answer of this peer.
    pub(super) fn is_waiting_for(&mut self, number: RequestId, peer: &NodeName) -> bool {
        let operation = self.operations.get_mut(number);
        operation.is_some_and(|operation| operation.peer() == Some(peer))
    }

    /// Call this at the time given by [`Gateway::poll_timeout`]. Ends operations that are past
    /// their deadlines, and continues those that have waited long enough.
    pub(super) fn handle_timeout(&mut self, router: &mut Router, now: Now) {
        if !self.sweep.begin(self.operations.capacity(), now.mono) {
            return;
        }
        let is_due = |it: &Operation| it.due() <= now.mono;
        let mut relays = relay::PER_SWEEP;
        for number in self.operations.select(is_due) {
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

    /// When [`Gateway::handle_timeout`] is due, in monotonic time.
    pub(super) const fn poll_timeout(&self) -> Option<Duration> {
        self.sweep.next()
    }

    /// The next effect.
    pub(super) fn poll_output(&mut self) -> Option<GatewayOutput<'_>> {
        loop {
            return Some(match self.outputs.pop_front()? {
                Step::Lookup(wanted) => GatewayOutput::Lookup(wanted),
                Step::Serve(number) => GatewayOutput::Serve(number),
                Step::Begin(number) => GatewayOutput::Begin(number),
                Step::Wake(number) => match self.operations.get_mut(number) {
                    Some(it) if it.stage == Stage::WOKEN => {
                        it.stage = Stage::Lookup;
                        GatewayOutput::Begin(number)
                    }
                    _ => continue,
                },
                Step::Answer(asker, answer) => GatewayOutput::Answer(asker, answer),
                Step::EndIfStuck { peer, silence } => GatewayOutput::EndIfStuck { peer, silence },
                // The operation may have ended in the meantime.
                Step::Ask { number, .. } if self.operations.get_mut(number).is_none() => continue,
                Step::Ask {
                    to,
                    number,
                    is_relayed,
                } => GatewayOutput::Ask {
                    to,
                    number,
                    message: self.operations.get_mut(number)?.message(),
                    is_relayed,
                },
            });
        }
    }

    /// Refuses new requests of native clients. Requests in progress go on.
    pub(super) const fn refuse_clients(&mut self) {
        self.refuses_clients = true;
    }

    /// Sets whether the writes that begin from now on are sent again only after a refusal.
    pub(super) const fn set_sends_once(&mut self, sends_once: bool) {
        self.sends_once = sends_once;
    }

    /// Sets the deadline of operations that begin from now on.
    pub(super) const fn set_request_deadline(&mut self, request_deadline: Duration) {
        self.config.request_deadline = request_deadline;
    }

    /// Whether the gateway may begin another operation that holds `bytes` of a value.
    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.operations.len() < self.config.operations_max
            && self.operations.held_bytes() + bytes <= self.config.bytes_max
    }

    /// The number of operations in progress: those of this node's clients, and all.
    pub(super) fn operations_len(&self) -> (usize, usize) {
        let is_client = |operation: &Operation| operation.terms.asker.is_client();
        let clients = self.operations.select(is_client).len();
        (clients, self.operations.len())
    }

    /// The gateway's own counts.
    pub(super) const fn counters(&self) -> &Counters {
        &self.counters
    }
}

impl Gateway {
    /// Adds an operation, unless there are too many or their values take too much memory. It is built
    /// in its place, because it is too large to be moved for each request.
    #[inline(always)]
    fn admit(
        &mut self,
        terms: &Terms,
        held_bytes: usize,
        build: impl FnOnce() -> Operation,
    ) -> Option<RequestId> {
        if !self.has_room(held_bytes) {
            self.counters.failed_requests += 1;
            let failed = terms.settle(Answer::Failed(failure(FailureCode::Overloaded)));
            self.outputs.push_back(Step::Answer(terms.asker, failed));
            return None;
        }
        self.sweep.expect(terms.deadline);
        Some(self.operations.insert(held_bytes, build))
    }

    /// The same for a request on a key. Returns its number only if it may begin now.
    #[inline(always)]
    fn admit_request(
        &mut self,
        terms: &Terms,
        request: &mut Request<&[u8]>,
        relay_at: Duration,
    ) -> Option<RequestId> {
        let (slot, line) = (
            request.slot(),
            self.order.line_of(&terms.asker, &request.key),
        );
        let is_sent_once = self.sends_once && request.is_write();
        let number = self.admit(
            terms,
            request.held_bytes(),
            #[inline(always)]
            || Operation {
                line,
                is_sent_once,
                ..Operation::new(
                    *terms,
                    Task::Request(request.into_owned()),
                    slot.position(),
                    relay_at,
                )
            },
        )?;
        line.is_none_or(|line| self.order.join(line, number, request.is_write()))
            .then_some(number)
    }

    /// Removes an operation. The next requests of its client on the key may begin then.
    #[inline(always)]
    pub(crate) fn remove(&mut self, number: RequestId) {
        if let Some((Some(line), is_write)) = self.operations.remove(number) {
            let begin = |next| self.outputs.push_back(Step::Begin(next));
            self.order.leave(line, number, is_write, begin);
        }
    }

    /// Begins an operation, or its next attempt.
    pub(super) fn begin(&mut self, number: RequestId, router: &mut Router, now: Now) {
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        operation.end_queue(now);
        self.sweep.expect(operation.due());
        let is_own = router.owns(&operation.position);
        if is_own && matches!(operation.task, Task::Request(_)) || operation.is_held() {
            self.outputs.push_back(Step::Serve(number));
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
        self.outputs.push_back(Step::Lookup(Wanted {
            number,
            target,
            mode,
            via,
            deadline,
        }));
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
        let Some((number, operation)) = self.operations.next_attempt(number) else {
            return;
        };
        operation.expect_owner(
            name,
            router.rtt().timeout(name),
            self.clocks.ahead_ms(name, now),
            now,
        );
        let tag = operation.passed_tag().filter(|_| operation.is_diverted);
        let with_tag =
            |tag| RequestId::of(number.core(), tag, number.instance(), number.sequence());
        self.outputs.push_back(Step::Ask {
            to: name.clone(),
            number: tag.map_or(number, with_tag),
            is_relayed: false,
        });
        self.sweep.expect(operation.due());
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
            self.outputs.push_back(Step::Answer(asker, answer));
        }
    }

    /// Removes an operation, and counts it and its latency.
    #[inline(always)]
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
        let is_write = operation.began_as_write();
        let Operation { terms, task, .. } = operation;
        // The gateway of another node tries again after this refusal, so no client sees it.
        let is_repeated = !terms.asker.is_client()
            && matches!(&answer, Answer::Failed(it) if it.code == FailureCode::NotMember);
        let (counters, is_failed) = (&mut self.counters, answer.is_failed() && !is_repeated);
        if let Task::Request(request) = task {
            if !matches!(
                request.action,
                Action::Change(Change {
                    edit: Edit::Broker,
                    ..
                })
            ) {
                counters.count_answer(terms, is_write, is_failed, now);
            }
        } else {
            counters.count_lookup_answer(terms, is_failed, now);
        }
        let end = (terms.asker, terms.settle(answer));
        self.remove(number);
        Some(end)
    }
}

/// Microseconds since `since`.
fn elapsed_us(since: Duration, now: Now) -> u64 {
    let elapsed = now.mono.saturating_sub(since);
    u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
}

/// The step between write ids. It is odd, so that they repeat only after 2^64 writes.
const WRITE_STEP: u64 = 0x9e37_79b9_7f4a_7c15;
