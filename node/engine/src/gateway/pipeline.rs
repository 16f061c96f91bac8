//! Sends a client's requests in request batches, without waiting for the answers to earlier ones.
//!
//! The requests of one connection on one slot, a sequence, must take effect in their order although attempts fail.
//! Those that travel in one request batch form a *chain*, in which all but the first are *followers*. The owner carries
//! them out in their order, and refuses all behind one that it does not carry out. If an attempt fails, its request
//! waits until no request of the chain is under way, and the rest is sent again in order. A request is not sent again
//! once a later one may have taken effect: it is *overtaken*, and fails. Only plain writes with `minority = serve` are
//! all repeated.
//!
//! A read does not overtake a read. If its answer is *early*, the gateway keeps that until the reads before
//! it have ended, and drops it if one of them is repeated. Otherwise the client could see an old value after a
//! newer one.
//!
//! These rules work on operations. So the gateway first *promotes* a request that is only a member of a request batch.

use std::time::Duration;

use proto::chord::Router;
use proto::codec::{batch, kind, request_batch};
use proto::frame::Frame;
use proto::message::{Answer, Failed, FailureCode, Request, RequestId, Route};
use proto::peer::NodeName;
use proto::planted::{self, Shortcut};

use super::operation::{Length, Operation, READ_TIMEOUT_MIN, Stage};
use super::order::{Access, OrderingKey};
use super::request_batches::RequestBatch;
use super::{Context, Gateway, Step};
use crate::ids;
use crate::request::Terms;

impl Gateway {
    /// Turns the members of some request batches into operations.
    pub(super) fn promote_all(
        &mut self,
        router: &Router,
        is_meant: impl Fn(&RequestBatch) -> bool,
    ) {
        let meant = self.request_batches.awaited().filter(|it| is_meant(it));
        for id in Vec::from_iter(meant.flat_map(RequestBatch::ids)) {
            self.promote(id, router);
        }
    }

    /// Promotes the members whose answers are late, and sets the timer for the next ones. Only an operation can time
    /// out or be relayed, so a member must not stay one beyond the earlier of these two times.
    pub(super) fn promote_late(&mut self, cx: &mut Context<'_>) {
        let timeout = READ_TIMEOUT_MIN.min(self.relay_delay());
        self.promote_all(cx.router, |it| it.since.mono + timeout <= cx.now.mono);
        if let Some(oldest) = self.request_batches.awaited().next() {
            self.sweep.expect(oldest.since.mono + timeout);
        }
    }

    /// Turns a member into the operation that it would be if it had been one from the start.
    pub(super) fn promote(&mut self, id: RequestId, router: &Router) {
        let Some((request_batch, &member)) = self.request_batches.member(id) else {
            return;
        };
        let (request, since, host) = (
            request_batch.request_of(&member),
            request_batch.since,
            request_batch.host.clone(),
        );
        // The deadline and the attempt count from the start of the request batch, not from the promotion.
        let (terms, relay_at) = self.terms(member.asker, None, since);
        let mut operation = self.operation(terms, request, relay_at);
        // The owner's answer names the id of the member, and has to find the operation.
        operation.former_id = Some(ids::plain(id));
        operation.route = FIRST_ROUTE;
        let index = self.operations.insert(operation);
        self.order
            .join(member.ordering_key, index, Access::of(&request));
        self.order
            .note_batch(member.ordering_key, index, id.sequence());
        self.request_batches.remove(id);
        // This sends nothing: it records the attempt that the request batch carries.
        self.attempt(index, host, router, since);
    }

    /// The request batch that an operation may join: see [`Gateway::batch_for`]. An operation travels alone if its
    /// answer is known to be long, or if it is no request of this node's clients.
    pub(super) fn batch_of(
        &mut self,
        index: u16,
        place: usize,
        opens_in: Option<&Context<'_>>,
    ) -> Option<u64> {
        let it = Some(self.operations.at(index)).filter(|it| it.length == Length::Unknown)?;
        let (slot, bytes) = (it.slot_of_client()?, it.held_bytes());
        self.batch_for(place, slot, bytes, opens_in)
    }

    /// Sends the operations that wait in a sequence, as far as they can join the request batch of the earlier ones.
    pub(super) fn add_followers(&mut self, ordering_key: OrderingKey, cx: &mut Context<'_>) {
        // After a failure the first one tries alone. The answer to an earlier attempt may still end a read,
        // and that attempt could have run after the followers.
        let first = self.order.all(ordering_key).next();
        if first.is_some_and(|it| self.operations.at(it).history.has_failed())
            || self.stragglers.has(ordering_key)
        {
            return;
        }
        // The owner keeps the order only within one request batch. So a follower joins only if `last`, which has all
        // earlier requests, is still the open batch for its slot. `None` keeps `batch_of` from opening another one.
        while let Some((index, last)) = self.order.follower(ordering_key)
            && !self.operations.at(index).sequencing.is_overtaken
            && let Some(host) = self.request_batches.get(last).map(|it| it.host.clone())
            && let Some(place) = self.slot_map.place(&host)
            && let Some(request_batch) = self.batch_of(index, place, None)
            && request_batch as u32 == last
        {
            self.operations.at(index).end_queue(cx.now);
            let operation = self.attempt(index, host, cx.router, cx.now);
            operation.route.count(1_u8, 0_u8);
            operation.route.cached = true;
            operation.chain();
            self.join_batch(index, request_batch, batch::FOLLOWS);
            // The nearest comes first. If that one is in the chain already, so are all before it.
            for earlier in self.order.earlier(ordering_key, index) {
                if !self.operations.at(earlier).chain() {
                    break;
                }
            }
        }
    }

    /// Whether a frame that has waited for a path may still leave. It may not if one of its requests was given up,
    /// because that request could take effect after a later one. Nor may a request batch if the peer is down.
    /// The other requests of the frame are then sent anew.
    pub(crate) fn wants(&mut self, frame: &Frame<'_>, to: &NodeName, cx: &mut Context<'_>) -> bool {
        let kind = frame.header.kind;
        if !kind::is_request_batch(kind) {
            let is_request = kind::is_on_key(kind) || kind == kind::LOOKUP;
            return !is_request || self.waiting_for(frame.header.request, to).is_some();
        }
        let ids = Vec::from_iter(request_batch::entries(frame.body).map(|it| it.id));
        // The new link may lead to a program that takes no votes.
        let is_up =
            (self.slot_map.get(to)).is_some_and(|it| it.takes_votes || kind != kind::VOTED_BATCH);
        let waits = |&id: &_| {
            self.request_batches.member(id).is_some() || self.waiting_for(id, to).is_some()
        };
        let is_wanted = is_up && ids.iter().all(waits);
        for id in ids.into_iter().filter(|_| !is_wanted) {
            self.promote(id, cx.router);
            if let Some(index) = self.waiting_for(id, to) {
                self.back_off(index, cx.now);
            }
        }
        is_wanted
    }

    /// The operation that waits for the answer of this peer to the request with this id.
    fn waiting_for(&mut self, id: RequestId, peer: &NodeName) -> Option<u16> {
        let index = self.operations.sent_as(id)?;
        (self.operations.at(index).peer() == Some(peer)).then_some(index)
    }

    /// Puts an operation back into its queue, mostly after a failed attempt. It waits for the others of its sequence
    /// that are under way.
    pub(super) fn requeue(&mut self, index: u16) {
        let operation = self.operations.at(index);
        let (ordering_key, request) = operation.in_sequence();
        let access = Access::of(request);
        let may_be_applied = operation.terms.is_doubtful;
        operation.stage = Stage::Queue;
        operation.sequencing.is_chained = false;
        // The pauses begin anew. The first of the sequence tries alone next, so that a refusal is not repeated for all.
        operation.history.failures = 0;
        if self.order.earlier(ordering_key, index).next().is_none() {
            operation.history.go_alone();
        }
        if may_be_applied {
            self.overtake(index, Fate::Requeued);
        }
        // No late answer and no planned step may take it out of its place. The step below may be its own, and has to
        // carry the new number.
        self.operations.renumber(index);
        if let Some(next) = self.order.requeue(ordering_key, index, access) {
            self.plan(Step::Begin, next);
        }
    }

    /// Ends an operation with its owner's answer, unless that is early.
    pub(super) fn end_in_order(&mut self, index: u16, answer: Answer<&[u8]>, cx: &mut Context<'_>) {
        let it = self.operations.at(index);
        let ordering_key = it
            .ordering_key
            .filter(|_| it.sequencing.is_chained && !it.began_as_write());
        let is_read = |earlier| !self.operations.at(earlier).began_as_write();
        if ordering_key
            .is_some_and(|ordering_key| self.order.earlier(ordering_key, index).any(is_read))
        {
            // `begin` hands the answer out when this read is the first of its sequence.
            self.operations.keep_early(index, answer);
            self.requeue(index);
        } else {
            self.end(index, answer, cx);
        }
    }

    /// The first operation of a sequence has reached its owner only through a third node, which has passed it on or
    /// relayed it. So the next one tries alone, because a host that passes a request on refuses its followers.
    #[cold]
    pub(super) fn note_detour(&mut self, index: u16) {
        let it = self.operations.at(index);
        let is_relayed = matches!(it.stage, Stage::Relay(_));
        // After the first lone read that was passed on, the next operation still takes followers. Their refusal makes
        // the new host claim the slot at once, which is quicker than passing each request on.
        let goes_alone = is_relayed
            || it.began_as_write()
            || it.sequencing.is_chained
            || it.sequencing.is_behind_detour;
        let next = it
            .ordering_key
            .and_then(|ordering_key| self.order.all(ordering_key).nth(1));
        let next = next.map(|it| self.operations.at(it));
        if let Some(next) = next.filter(|it| goes_alone && it.stage == Stage::Queue) {
            next.history.go_alone();
            next.sequencing.is_behind_detour = true;
            if is_relayed && !next.is_write() && next.length == Length::Unknown {
                // The owner was out of reach just now, so this read does not wait for the relay delay again.
                next.relay_at = next.terms.since;
            }
        }
    }

    /// An operation is about to begin. If it was sent before, it now gets a later value, so the early answers behind
    /// it are too old.
    pub(super) fn drop_early(&mut self, index: u16) {
        let it = self.operations.at(index);
        if let Some(ordering_key) = it.ordering_key.filter(|_| it.history.was_sent) {
            for later in self.order.all(ordering_key) {
                self.operations.take_early(later);
            }
        }
    }

    /// Takes a client's read that has waited in the owner of this shard, and repeats it after a pause. It is older than
    /// all operations of its sequence, so it goes to the front.
    pub(crate) fn take_displaced(
        &mut self,
        terms: &Terms,
        read: &Request<&[u8]>,
        cx: &mut Context<'_>,
    ) {
        // Later requests on this node's own keys have to look for this read in the gateway, and wait behind it.
        self.own_until = self.own_until.max(terms.deadline);
        let Some(index) = self.admit(self.operation(*terms, *read, Duration::MAX), cx) else {
            return;
        };
        let (ordering_key, _) = self.operations.at(index).in_sequence();
        if let Some(former) = self.order.lead(ordering_key, index, Access::of(read)) {
            // The operation that was first has neither left the node nor asked for room: see `is_behind_reads`.
            let it = self.operations.at(former);
            debug_assert!(
                it.peer().is_none() && it.stage != Stage::Room,
                "it was behind reads"
            );
            self.requeue(former);
        }
        self.pause_briefly(index, cx.now);
    }

    /// An operation of a chain ends with this answer. Unless it was refused, it overtakes the earlier ones.
    pub(super) fn end_chained(&mut self, index: u16, answer: &Answer<&[u8]>) {
        // `Invalid` is no refusal: an error such as a wrong type is a finding about the key, like the result of a read.
        let is_refused = matches!(answer, Answer::Failed(it)
        if !matches!(it.code, FailureCode::Unknown | FailureCode::Invalid));
        if !is_refused {
            self.overtake(index, Fate::Ended);
        }
    }

    /// An operation may have taken effect, so the earlier ones of its sequence must not do so from now on.
    fn overtake(&mut self, index: u16, fate: Fate) {
        let later = self.operations.at(index);
        let Some(ordering_key) = later
            .ordering_key
            .filter(|_| !planted::takes(Shortcut::FollowerRuns))
        else {
            return;
        };
        let is_plain_write = |it: &Operation| it.is_write() && it.is_repeatable();
        let is_write = later.began_as_write();
        let is_repeated = fate == Fate::Requeued && is_plain_write(later);
        for earlier in self.order.earlier(ordering_key, index) {
            let earlier = self.operations.at(earlier);
            // Plain writes that are all repeated in their order end with the right values.
            let is_restored = is_repeated && is_plain_write(earlier);
            // A read that is followed by a read can be repeated, because early answers keep their order.
            earlier.sequencing.is_overtaken |= (is_write || earlier.is_write()) && !is_restored;
        }
    }
}

/// The gateway ends or requeues an operation that may have taken effect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Ended,
    /// It returns to the queue, so that it may be repeated too.
    Requeued,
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

/// The route of a request that has gone straight to the owner in the slot map.
pub(super) const FIRST_ROUTE: Route = Route {
    rpcs: 1,
    timeouts: 0,
    cached: true,
};
