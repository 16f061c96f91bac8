//! Attempts that have failed, and the pauses before the next ones.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::chord::Router;
use proto::codec::kind;
use proto::message::{Answer, FailureCode, Message, ReplyTo, Request, RequestId};
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;

use super::Gateway;
use super::operation::{Operation, Stage, Task};
use super::outcome::LostWrite;
use super::output::GatewayOutput;
use crate::ids::Origin;
use crate::request::{Asker, Terms, failure};

type HandedOver = (Terms, Request<Vec<u8>>);

impl Gateway {
    /// The path to a peer has ended. If it `was_up`, the peer may still apply the writes on it, so they
    /// wait for their time limits. Otherwise it could apply one after the client's next write.
    pub(crate) fn handle_lost(&mut self, host: &NodeName, was_up: bool, router: &Router, now: Now) {
        self.close_runs(host);
        // An earlier release passes writes on without permission.
        let is_old = self.slot_map.kind(host) != Some(kind::RUN);
        self.promote_all(router, |it| it.host == *host);
        for number in self.operations.select(|it| it.peer() == Some(host)) {
            let Some(operation) = self.operations.get_mut(number) else {
                continue;
            };
            operation.is_stranded |= was_up && operation.is_write();
            operation.may_be_passed_on |= was_up && is_old;
            if !operation.is_stranded {
                operation.route.timeouts = operation.route.timeouts.saturating_add(1);
                operation.silent = Some(host.clone());
                self.back_off(number, now);
            }
        }
    }

    /// A peer is down. If it `is_dead`, the writes that it has received need not wait any longer, unless
    /// it may have passed them on.
    pub(crate) fn handle_down(
        &mut self,
        host: &NodeName,
        is_dead: bool,
        router: &Router,
        now: Now,
    ) {
        self.slot_map.set_features(host, 0);
        self.sending.remove(host);
        self.promote_all(router, |it| it.host == *host);
        let has_died = |it: &Operation| {
            is_dead && it.peer() == Some(host) && !(it.is_write() && it.may_be_passed_on)
        };
        for number in self.operations.select(has_died) {
            if let Some(Stage::Owner { until, .. } | Stage::Relay { until, .. }) =
                self.operations.get_mut(number).map(|it| &mut it.stage)
            {
                *until = now.mono;
                self.sweep.expect(now.mono);
            }
        }
        // A held write may have come through that peer, and an old gateway now waits no longer.
        for number in self.operations.select(|it| it.is_held() && it.is_write()) {
            self.send_back(number, now);
        }
        self.wake(|_| true);
    }

    /// Holds back the requests for a peer, or lets them go on.
    pub(crate) fn set_avoided(&mut self, host: &NodeName, is_avoided: bool) {
        if is_avoided {
            self.avoided.insert(host.clone());
            self.close_runs(host);
        } else if self.avoided.remove(host) {
            self.wake(|_| true);
        }
    }

    /// The peers whose answers operations wait for.
    pub(crate) fn awaited(&self) -> Vec<NodeName> {
        let mut hosts = BTreeSet::from_iter(self.operations.iter().filter_map(Operation::peer));
        hosts.extend(self.runs.awaited().map(|it| &it.host));
        let peers = hosts.into_iter().filter(|it| **it != self.name);
        peers.cloned().collect()
    }

    /// Ends the pauses of the requests whose slots this core serves by now.
    pub(crate) fn wake_served(&mut self, is_served: impl Fn(Slot) -> bool) {
        self.wake(|it| matches!(&it.task, Task::Request(it) if it.slot.is_some_and(&is_served)));
    }

    /// Ends pauses, because the event that they wait for may have come.
    pub(super) fn wake(&mut self, is_meant: impl Fn(&Operation) -> bool) {
        let is_paused = |it: &Operation| matches!(it.stage, Stage::Pause { .. }) && is_meant(it);
        for number in self.operations.select(is_paused) {
            if let Some(operation) = self.operations.get_mut(number) {
                (operation.stage, operation.failures) = (Stage::WOKEN, operation.failures.min(1));
                self.outputs.push_back(GatewayOutput::Wake(number));
            }
        }
    }

    /// Takes back a request that this node does not serve, and asks the host that has served the
    /// key so far, if that is known. If the node owns the key, it serves it soon: tries again after
    /// a pause, which grows with the time that the request has waited.
    pub(crate) fn take_back(
        &mut self,
        mut terms: Terms,
        mut request: Request<&[u8]>,
        former_host: Option<NodeName>,
        router: &mut Router,
        now: Now,
    ) {
        let position = request.slot().position();
        if !terms.asker.is_client() {
            let (own, _) = self.terms(terms.asker, request.write_id(), now);
            terms.deadline = terms.deadline.min(own.deadline);
        }
        self.own_until = self.own_until.max(terms.deadline);
        let Some(number) = self.admit_request(&terms, &mut request, Duration::MAX, router, now)
        else {
            return;
        };
        if let Some(operation) = self.operations.get_mut(number) {
            operation.is_taken_back = true;
        }
        if let Some(host) = former_host {
            self.pass_on(number, &host, router, now);
        } else if router.owns(&position) {
            let waited = now.mono.saturating_sub(terms.since);
            let pause = (waited / 2).clamp(PAUSE_MIN, PAUSE_MIN * (1 << PAUSE_DOUBLINGS));
            self.pause_until(number, now.mono + pause);
        } else {
            self.begin(number, router, now);
        }
    }

    /// Asks the host that still serves a key of this node.
    fn pass_on(&mut self, number: RequestId, host: &NodeName, router: &Router, now: Now) {
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        if !operation.terms.asker.is_client() && operation.passed_tag().is_none() {
            return self.send_back(number, now);
        }
        (operation.route.rpcs, operation.is_diverted) = (1, true);
        self.ask_owner(number, host, router, now);
    }

    /// Returns a request that this node can serve by now, with its way; the caller removes `number`. Otherwise asks
    /// the host that still serves the key, which `can_serve` names, or tries again after a pause.
    pub(crate) fn hand_over<W>(
        &mut self,
        number: RequestId,
        can_serve: impl FnOnce(&Asker, &mut Request<&[u8]>) -> Result<W, Option<NodeName>>,
        router: &mut Router,
        now: Now,
    ) -> Option<(W, HandedOver)> {
        let operation = self.operations.get_mut(number)?;
        let is_foreign = !operation.terms.asker.is_client();
        let asks_outcome = operation.lost_write.is_some();
        let Task::Request(request) = &mut operation.task else {
            return None;
        };
        match can_serve(&operation.terms.asker, &mut request.borrowed()) {
            _ if is_foreign && !operation.is_valid(now) => self.send_back(number, now),
            Ok(way) if asks_outcome => return Some((way, self.ask_shard(number, router, now)?)),
            Ok(way) => return Some((way, (operation.terms, operation.task.request()?.clone()))),
            Err(_) if is_foreign && !operation.may_wait_here(router, now) => {
                self.send_back(number, now);
            }
            Err(Some(host)) => self.pass_on(number, &host, router, now),
            Err(None) => self.pause(number, router, now),
        }
        None
    }

    /// Refuses the request of another gateway, which tries again by itself.
    fn send_back(&mut self, number: RequestId, now: Now) {
        self.end(number, Answer::Failed(failure(FailureCode::NotMember)), now);
    }

    /// The peer does not own the key: looks again, from the second time on after a pause.
    pub(super) fn disowned(&mut self, number: RequestId, router: &mut Router, now: Now) {
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        self.counters.disowned += 1;
        router.forget(&operation.position);
        if operation.failures == 0 && !operation.is_chained {
            operation.failures = 1;
            let is_own = router.owns(&operation.position);
            self.seek(number, is_own, router, now);
        } else {
            // A hand-over at another host ends soon, and no event here tells when.
            self.pause_briefly(number, now);
        }
    }

    /// Waits for a small part of the time that the request has waited so far.
    pub(super) fn pause_briefly(&mut self, number: RequestId, now: Now) {
        if let Some(operation) = self.operations.get_mut(number) {
            let waited = now.mono.saturating_sub(operation.terms.since);
            let pause = (waited / 8).clamp(PAUSE_MIN, PAUSE_MIN * (1 << PAUSE_DOUBLINGS));
            self.pause_until(number, now.mono + pause);
        }
    }

    /// Forgets the cached owner, and waits a little before the next attempt.
    pub(super) fn pause(&mut self, number: RequestId, router: &mut Router, now: Now) {
        if let Some(operation) = self.operations.get_mut(number) {
            router.forget(&operation.position);
        }
        self.back_off(number, now);
    }

    /// Waits before the next attempt, longer after each failure.
    pub(crate) fn back_off(&mut self, number: RequestId, now: Now) {
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        let pause = PAUSE_MIN * (1 << operation.failures.min(PAUSE_DOUBLINGS));
        operation.failures = operation.failures.saturating_add(1);
        // To send a long value again costs both sides time.
        let mebibytes = if operation.peer().is_some() {
            operation.held_bytes() >> 20
        } else {
            0
        };
        self.pause_until(number, now.mono + pause + PAUSE_PER_MIB * mebibytes as u32);
    }

    fn pause_until(&mut self, number: RequestId, mut until: Duration) {
        if let Some(operation) = self.operations.get_mut(number) {
            if operation.is_chained {
                return self.requeue(number);
            }
            if operation.is_taken_back && !operation.terms.asker.is_client() {
                until = until.min(operation.held_until());
            }
            operation.stage = Stage::Pause { until };
            self.sweep.expect(until);
        }
    }

    /// A peer has not answered in time. Tries again, unless the request must not be applied twice,
    /// or is a write that the gateway of another node repeats by itself.
    pub(super) fn missed(&mut self, number: RequestId, router: &mut Router, now: Now) {
        let delay = self.relay_delay();
        if let Some(operation) = self.operations.get_mut(number) {
            if matches!(operation.stage, Stage::Relay { .. }) {
                // Another node may reach the owner. If the owner has the write, it answers at once.
                operation.relay_at = now.mono + delay;
            }
            self.outputs.extend(operation.note_silence(now));
            let is_passed_on = operation.is_passed_on(router) && operation.is_write();
            let is_avoided = operation.peer().is_some_and(|it| self.avoided.contains(it));
            if operation.is_repeatable() && !is_passed_on && is_avoided {
                // A lookup would find the same owner, until that is down.
                self.back_off(number, now);
            } else if operation.is_repeatable() && !is_passed_on {
                self.pause(number, router, now);
            } else {
                router.forget(&operation.position);
                self.give_up(number, router, now);
            }
        }
    }

    /// Gives up a request that is not sent again. For the write of a client, a read of its key
    /// follows if that may tell the outcome.
    pub(super) fn give_up(&mut self, number: RequestId, router: &mut Router, now: Now) {
        let delay = self.relay_delay();
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        let may_ask = operation.is_sent_once && operation.terms.asker.is_client();
        let Some(write) = LostWrite::of(operation).filter(|_| may_ask) else {
            return self.fail(number, FailureCode::NoRoute, now);
        };
        (operation.terms.is_doubtful, operation.relay_at) = (true, now.mono + delay);
        if let Some(number) = self.operations.turn_into_read(number, write) {
            self.pause(number, router, now);
        }
    }

    /// Asks a shard of this node for an outcome as if it were a peer, so that its answer comes back
    /// here and does not go to the client. The operation stays, under a new number.
    fn ask_shard(&mut self, number: RequestId, router: &Router, now: Now) -> Option<HandedOver> {
        let (request, operation) = self.operations.next_attempt(number)?;
        let name = &self.name;
        operation.expect_owner(name, router.rtt().timeout(name), 0, now);
        self.sweep.expect(operation.due());
        let terms = Terms {
            asker: Asker::Gateway(ReplyTo {
                core: request.core(),
                link: Origin::Gateway.link(),
                request,
            }),
            since: now.mono,
            deadline: operation.terms.deadline,
            is_doubtful: false,
        };
        Some((terms, operation.task.request()?.clone()))
    }
}

/// Whether a peer has refused a request for a reason that may pass soon, and has changed nothing.
pub(super) fn is_refusal(message: &Message<'_>) -> bool {
    match message {
        Message::NotOwner | Message::Late { .. } => true,
        Message::Answer(Answer::Failed(failed)) => matches!(
            failed.code,
            FailureCode::NotMember | FailureCode::NoRoute | FailureCode::Overloaded
        ),
        _ => false,
    }
}

/// The first pause before the next attempt. It doubles up to [`PAUSE_DOUBLINGS`] times.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_DOUBLINGS: u16 = 5;
const PAUSE_PER_MIB: Duration = Duration::from_millis(10);
