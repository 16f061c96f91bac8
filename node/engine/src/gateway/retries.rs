//! Attempts that have failed, and the pauses before the next ones.
//!
//! A retry must not let a write replace the client's next one, and with `minority = refuse` must not apply it twice.
//! So, for a client's request, it depends on how the attempt has failed:
//!
//! | the attempt | the next step |
//! |---|---|
//! | was refused for a reason that may pass, or has never left | Nothing has changed, so any request is sent again. |
//! | got no answer, and is repeatable | It is sent again. The old attempt of a write is a [straggler](super::stragglers). |
//! | got no answer, and is not repeatable | The gateway gives up, and may ask for [its outcome](super::outcome). |
//!
//! Reads are always *repeatable*. With `minority = refuse`, no write is. With `minority = serve`, a plain put or
//! delete is, because its owner recognises it by its write id unless another write has replaced it (docs/MODES.md).
//!
//! The stage of an operation names the peer of its attempt, and a pause replaces the stage. So each path notes the
//! peer's silence before it pauses. A *chain* is the requests of one sequence in one request batch. Its requests do not
//! pause, but return to [their queue](super::pipeline).
//!
//! A request is *taken back* if a shard of this node was to serve it, and does not serve its slot yet. The gateway then
//! *passes it on* to the host that still does, or pauses. If the request comes from another gateway, it is *held* in
//! that pause. That gateway retries by itself, so this one soon *sends it back* with a refusal.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::chord::Router;
use proto::id::Id;
use proto::message::{Answer, FailureCode, ReplyTo, Request};
use proto::peer::{NodeName, Peer, RingParams};
use proto::slot::Slot;
use proto::time::Now;

use super::operation::{Operation, Stage, Task};
use super::outcome::LostWrite;
use super::stragglers::GivenUp;
use super::{Context, Gateway, Step};
use crate::ids::Origin;
use crate::owner::admission::Way;
use crate::request::{Asker, Terms, failure};

impl Gateway {
    /// The path to a peer has ended. If it `was_up`, the peer may still apply the writes on it, so they
    /// wait for their time limits. Otherwise it could apply one after the client's next write.
    pub(crate) fn handle_lost(&mut self, host: &NodeName, was_up: bool, cx: &mut Context<'_>) {
        // Later attempts must not join a request batch for the path that has ended.
        self.close_batches(host);
        // A peer that is down already may have had a write for longer than this path. So the write waits like one that
        // was passed on, which protects the order of its connection.
        let is_down = !self.slot_map.has(host);
        for index in self.operations_at(host, cx.router) {
            let operation = self.operations.at(index);
            // No answer can come, so the wait ends with the time limit. A second loss must not shorten it again.
            if !operation.attempt.is_stranded && matches!(operation.stage, Stage::Owner(_)) {
                operation.until = operation.until.saturating_sub(operation.answer_time());
                self.sweep.expect(operation.until);
            }
            operation.attempt.is_stranded |= was_up && operation.is_write();
            operation.history.may_be_passed_on |= was_up && is_down;
            // A read changes nothing, and a write on a path that was never up has not left. So these are sent again.
            if !operation.attempt.is_stranded {
                operation.route.count(0_u8, 1_u8);
                operation.history.silent = Some(host.clone());
                self.back_off(index, cx.now);
            }
        }
    }

    /// A peer is down. If it `is_dead`, the writes that it has received need not wait any longer, unless
    /// it may have passed them on.
    pub(crate) fn handle_down(&mut self, host: &NodeName, is_dead: bool, cx: &mut Context<'_>) {
        // This forgets the peer's open request batches too.
        self.slot_map.set_features(host, 0);
        self.sending.remove(host);
        for index in self.operations_at(host, cx.router) {
            let operation = self.operations.at(index);
            if is_dead && !(operation.is_write() && operation.history.may_be_passed_on) {
                // The next sweep treats it like any timeout, but notes no straggler.
                operation.until = cx.now.mono;
                operation.attempt.has_landed = true;
                self.sweep.expect(cx.now.mono);
            }
        }
        if is_dead {
            self.stragglers.forget_host(host);
        }
        // A held write may have come through that peer. Its answer could then reach no client, so it ends here instead
        // of being applied late.
        for index in self.operations.select(|it| it.is_held() && it.is_write()) {
            self.send_back(index, cx);
        }
        // The held writes have ended above, so this starts none of them.
        self.wake(|_| true);
    }

    /// The indices of the requests that wait for a host. Only operations can fail or pause, so the members of request
    /// batches become operations first.
    fn operations_at(&mut self, host: &NodeName, router: &Router) -> Vec<u16> {
        self.promote_all(router, |it| it.host == *host);
        self.operations.select(|it| it.peer() == Some(host))
    }

    /// Holds back the requests for a peer, or lets them go on.
    pub(crate) fn set_avoided(&mut self, host: &NodeName, is_avoided: bool) {
        if is_avoided {
            self.avoided.insert(host.clone());
            self.close_batches(host);
        } else if self.avoided.remove(host) {
            self.wake(|_| true);
        }
    }

    /// These peers are on probation from now on, so the first attempt of a request goes to their deputies.
    pub(crate) fn bypass(&mut self, hosts: &BTreeSet<NodeName>, now: Now) {
        hosts.iter().for_each(|host| self.close_batches(host));
        // This node may be a deputy, so the slots that it serves change as they do with a new view.
        self.handle_view(now);
    }

    /// The peers whose answers operations wait for.
    pub(crate) fn awaited(&self) -> Vec<NodeName> {
        let mut hosts = BTreeSet::from_iter(self.operations.iter().filter_map(Operation::peer));
        hosts.extend(self.request_batches.awaited().map(|it| &it.host));
        let peers = hosts.into_iter().filter(|it| **it != self.name);
        peers.cloned().collect()
    }

    /// Ends the pauses of the requests whose slots this shard serves by now.
    pub(crate) fn wake_served(&mut self, is_served: impl Fn(Slot) -> bool) {
        self.wake(|it| matches!(&it.task, Task::Request(it) if it.slot.is_some_and(&is_served)));
    }

    /// Ends pauses, because the event that they wait for may have come.
    pub(super) fn wake(&mut self, is_meant: impl Fn(&Operation) -> bool) {
        let is_paused = |it: &Operation| it.stage == Stage::Pause && is_meant(it);
        for index in self.operations.select(is_paused) {
            let operation = self.operations.at(index);
            // The next pauses begin short again. One failure stays counted, so that the request still tries alone.
            operation.history.failures = operation.history.failures.min(1);
            operation.stage = Stage::Woken;
            self.plan(Step::Wake, index);
        }
    }

    /// Takes back a request that this node does not serve, and passes it on to `former_host`, which has served the key
    /// so far. Without such a host, a node that owns the key serves it soon. So the request tries again after a pause,
    /// which grows with the time that it has waited.
    pub(crate) fn take_back(
        &mut self,
        mut terms: Terms,
        request: &Request<&[u8]>,
        former_host: Option<NodeName>,
        cx: &mut Context<'_>,
    ) {
        if !terms.asker.is_client() {
            let (own, _) = self.terms(terms.asker, request.write_id(), cx.now);
            terms.deadline = terms.deadline.min(own.deadline);
        }
        // Until then, later requests that this node could serve at once have to check whether they are behind this one.
        self.own_until = self.own_until.max(terms.deadline);
        let Some(index) = self.admit_request(terms, request, Duration::MAX, cx) else {
            return;
        };
        let operation = self.operations.at(index);
        operation.is_taken_back = true;
        if let Some(host) = former_host {
            self.pass_on(index, host, cx);
        } else if cx.router.owns(&operation.position) {
            let waited = cx.now.mono.saturating_sub(terms.since);
            let pause = (waited / 2).clamp(PAUSE_MIN, PAUSE_MIN * (1 << PAUSE_DOUBLINGS));
            self.pause_until(index, cx.now.mono + pause);
        } else {
            self.begin(index, cx);
        }
    }

    /// Asks the host that still serves a key of this node.
    fn pass_on(&mut self, index: u16, host: NodeName, cx: &mut Context<'_>) {
        let operation = self.operations.at(index);
        // Too many hosts have passed the request on. Their views may send it in a circle.
        if !operation.terms.asker.is_client() && operation.passed_tag().is_none() {
            return self.send_back(index, cx);
        }
        operation.history.is_diverted = true;
        self.ask_owner(index, host, 1, cx);
    }

    /// Applies the owner's new verdict on a request that has waited here. Returns its terms if it may take that `way`
    /// on this node. Otherwise it is passed on, pauses, or is sent back.
    pub(crate) fn hand_over(
        &mut self,
        index: u16,
        way: &Way,
        cx: &mut Context<'_>,
    ) -> Option<Terms> {
        let operation = self.operations.at(index);
        let is_foreign = !operation.terms.asker.is_client();
        match way {
            // This comes first: a write beyond its time limit must not be served, even if the slot is open by now.
            _ if is_foreign && !operation.is_within_limit(cx.now) => self.send_back(index, cx),
            Way::Hold(_) if is_foreign && !operation.may_wait_here(cx.router, cx.now) => {
                self.send_back(index, cx);
            }
            Way::Hold(Some(host)) => self.pass_on(index, host.clone(), cx),
            Way::Hold(None) => self.pause(index, cx),
            // This read asks for the outcome of a write, so the client must not get its answer.
            _ if operation.lost_write.is_some() => return Some(self.ask_shard(index, cx)),
            _ => return Some(operation.terms),
        }
        None
    }

    /// Asks a shard of this node for an outcome as if it were a peer, so that its answer comes back
    /// here and does not go to the client. The operation stays.
    fn ask_shard(&mut self, index: u16, cx: &Context<'_>) -> Terms {
        let operation = self.attempt(index, self.name.clone(), cx.router, cx.now);
        let deadline = operation.terms.deadline;
        let reply = ReplyTo {
            shard: self.thread,
            link: Origin::Gateway.link(),
            request: self.operations.number_of(index),
        };
        Terms::new(Asker::Gateway(reply), cx.now.mono, deadline)
    }

    /// Refuses the request of another gateway, which tries again by itself.
    pub(super) fn send_back(&mut self, index: u16, cx: &mut Context<'_>) {
        self.end(index, Answer::Failed(failure(FailureCode::NotMember)), cx);
    }

    /// The peer has answered that it does not own the key. The first time, the cached owner is probably just old, so
    /// the gateway looks again at once. After any earlier failure it pauses first.
    pub(super) fn disowned(&mut self, index: u16, cx: &mut Context<'_>) {
        let operation = self.operations.at(index);
        self.counters.disowned += 1;
        cx.router.forget(&operation.position);
        if !operation.history.has_failed() && !operation.sequencing.is_chained {
            operation.history.go_alone();
            let is_own = cx.router.owns(&operation.position);
            self.seek(index, is_own, cx);
        } else {
            // A hand-over at another host ends soon, and no event here tells when.
            self.pause_briefly(index, cx.now);
        }
    }

    /// Waits for a small part of the time that the request has waited so far.
    pub(super) fn pause_briefly(&mut self, index: u16, now: Now) {
        let operation = self.operations.at(index);
        let waited = now.mono.saturating_sub(operation.terms.since);
        let pause = (waited / 8).clamp(PAUSE_MIN, PAUSE_MIN * (1 << PAUSE_DOUBLINGS));
        self.pause_until(index, now.mono + pause);
    }

    /// Forgets the cached owner, and waits a little before the next attempt.
    pub(super) fn pause(&mut self, index: u16, cx: &mut Context<'_>) {
        cx.router.forget(&self.operations.at(index).position);
        self.back_off(index, cx.now);
    }

    /// Waits before the next attempt, longer after each failure.
    pub(crate) fn back_off(&mut self, index: u16, now: Now) {
        let operation = self.operations.at(index);
        let pause = PAUSE_MIN * (1 << operation.history.failures.min(PAUSE_DOUBLINGS));
        operation.history.failures = operation.history.failures.saturating_add(1);
        // To send a long value again costs both sides time.
        let mebibytes = operation.peer().map_or(0, |_| operation.held_bytes() >> 20);
        self.pause_until(index, now.mono + pause + PAUSE_PER_MIB * mebibytes as u32);
    }

    pub(super) fn pause_until(&mut self, index: u16, mut until: Duration) {
        let operation = self.operations.at(index);
        if operation.sequencing.is_chained {
            // A retry after a pause could arrive behind the later requests of its chain.
            return self.requeue(index);
        }
        if operation.is_taken_back && !operation.terms.asker.is_client() {
            // The other gateway has to get a refusal before its own timeout, after which a write would be unknown.
            until = until.min(operation.held_until());
        }
        operation.stage = Stage::Pause;
        operation.until = until;
        self.sweep.expect(until);
    }

    /// A peer has not answered in time. The gateway tries again, unless the request must not be applied twice, or is a
    /// write that the gateway of another node repeats by itself.
    pub(super) fn missed(&mut self, index: u16, given_up: GivenUp, cx: &mut Context<'_>) {
        assert!(
            self.operations.at(index).peer().is_some(),
            "a silence is noted before a pause forgets the peer"
        );
        self.note_silence(index, given_up, cx);
        let delay = self.relay_delay();
        let operation = self.operations.at(index);
        if matches!(operation.stage, Stage::Relay(_)) {
            // Another node may reach the owner. If the owner has the write, it answers at once.
            operation.relay_at = cx.now.mono + delay;
        }
        let is_passed_on = operation.is_passed_on(cx.router) && operation.is_write();
        let is_avoided = operation.peer().is_some_and(|it| self.avoided.contains(it));
        if operation.is_repeatable() && !is_passed_on && is_avoided {
            // A lookup would find the same owner, until that is down.
            self.back_off(index, cx.now);
        } else if operation.is_repeatable() && !is_passed_on {
            self.pause(index, cx);
        } else {
            cx.router.forget(&operation.position);
            self.give_up(index, cx);
        }
    }

    /// Gives up a request that is not sent again. For the write of a client, a read of its key
    /// follows if that may tell the outcome.
    pub(super) fn give_up(&mut self, index: u16, cx: &mut Context<'_>) {
        let delay = self.relay_delay();
        let operation = self.operations.at(index);
        let may_ask = operation.is_sent_once && operation.terms.asker.is_client();
        let Some(write) = LostWrite::of(operation).filter(|_| may_ask) else {
            // This becomes `Unknown` if a write may have been applied.
            return self.fail(index, FailureCode::NoRoute, cx);
        };
        // If the read fails too, the client has to hear that its write may be applied.
        operation.terms.is_doubtful = true;
        operation.relay_at = cx.now.mono + delay;
        self.operations.turn_into_read(index, write);
        self.pause(index, cx);
    }
}

/// Finds the deputy of hosts on probation: walks the arc cache from the `presumed` owner of `target` past their virtual
/// nodes. Returns the point at which the walk has ended, and its owner if the cache knows that. The walk never enters
/// an arc of this node.
pub(super) fn skip_hosts<'a>(
    hosts: &BTreeSet<NodeName>,
    mut target: Id,
    mut presumed: Option<&'a Peer>,
    router: &'a Router,
    params: &RingParams,
) -> (Id, Option<&'a Peer>) {
    for _ in 0..params.successors {
        let skipped = presumed.filter(|it| hosts.contains(it.name()));
        match skipped.map(|it| it.id().just_after()) {
            Some(next) if !router.owns(&next) => (target, presumed) = (next, router.cached(&next)),
            _ => break,
        }
    }
    (target, presumed)
}

/// The first pause before the next attempt. It doubles up to [`PAUSE_DOUBLINGS`] times.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_DOUBLINGS: u16 = 5;
/// The pause after an attempt grows by this time for each MiB of the request that was sent.
const PAUSE_PER_MIB: Duration = Duration::from_millis(10);
