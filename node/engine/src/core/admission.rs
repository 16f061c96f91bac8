//! The one way of a request on a key into a shard. Requests of servers and native clients come in batches, and those of
//! peers and other shards in request batches. The owner names the [`Way`] of each, and the shard follows it.

use std::cell::LazyCell;
use std::iter;

use proto::codec::request_batch::{self, Entry};
use proto::codec::{batch, kind};
use proto::id::Id;
use proto::key::Key;
use proto::message::{Action, Answer, FailureCode, Late, Lookup, LookupMode, Message, Request};
use proto::peer::NodeName;
use proto::planted::{self, Shortcut};
use proto::time::Now;
use redis_commands::program::Outcome;
use redis_commands::query::{Cost, Query};
use replication::Votes;
use smallvec::SmallVec;
use storage::store::Probe;

use super::Core;
use super::confirming::{Batching, share_of_read};
use super::mail::RequestBatch;
use crate::cluster::formats::Support;
use crate::owner::admission::{Refusal, Source, Way};
use crate::owner::answers::show;
use crate::owner::{LocalRead, Located, Prepared, queries};
use crate::request::{AHEAD_MAX, Asker, AtOnce, Taker, Terms, Ticket, failure};

type OnAnswer<'a> = &'a mut dyn FnMut(&Answer<&[u8]>);

/// The sender of a request batch, which is the gateway of another node.
#[derive(Clone, Copy)]
pub(super) struct FromPeer<'a> {
    pub(super) name: &'a NodeName,
    /// The bytes that its long answers may take; `None` is no limit.
    pub(super) room: Option<usize>,
    /// Whether the requests have just arrived. Otherwise they have waited in a read batch.
    pub(super) is_new: bool,
}

impl Core {
    /// Serves a batch of requests. One pass finds out where their keys are and prefetches the records,
    /// so that the cache misses overlap. Then `serve` gets each request in turn, up to its first error.
    #[inline(always)]
    pub fn handle_batch<T, E>(
        &mut self,
        requests: &mut [T],
        key: impl Fn(&T) -> &Key,
        mut serve: impl FnMut(&mut Self, &mut T, &Located) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut places = SmallVec::<[_; AHEAD_MAX]>::new();
        for requests in requests.chunks_mut(AHEAD_MAX) {
            places.clear();
            for request in &*requests {
                let located = self.owner.locate(key(request));
                if let Prepared::Elsewhere(slot) = located.prepared {
                    self.gateway.slot_map.prefetch(slot);
                }
                places.push(located);
            }
            places.iter_mut().for_each(|it| self.warm(&mut it.prepared));
            for (request, located) in requests.iter_mut().zip(&places) {
                serve(self, request, located)?;
            }
        }
        Ok(())
    }

    /// The first pass for a key outside of a batch: see `Owner::locate`.
    #[inline]
    pub fn locate(&self, key: &Key) -> Located {
        self.owner.locate(key)
    }

    /// The second pass: see [`crate::owner::Owner::warm`].
    #[inline]
    pub fn warm(&self, prepared: &mut Prepared) {
        self.owner.warm(prepared);
    }

    /// The fast path of a read whose key was located in this turn.
    #[inline(always)]
    pub fn read_local(&mut self, located: &Located, key: &Key, now: Now) -> LocalRead<'_> {
        if located.probe().is_some() && self.may_hold_own(now) {
            return LocalRead::Pending;
        }
        self.now = now;
        self.owner
            .without_effects()
            .read_local(located, key, None, now)
    }

    /// The fast path of a query, one of whose keys was located in this turn. Returns its reply, unless it has to
    /// run as a program.
    #[inline]
    pub fn query_local(
        &mut self,
        located: &Located,
        key: &Key,
        query: &Query<'_>,
        now: Now,
    ) -> Option<(&[u8], Cost)> {
        if self.capabilities.names != Support::On || self.may_hold_own(now) {
            return None;
        }
        self.now = now;
        self.owner
            .without_effects()
            .query_local(located, key, query, now)
    }

    /// Whether an earlier request of a client may wait outside the owner, and has to be served before its next read.
    #[inline(always)]
    fn may_hold_own(&self, now: Now) -> bool {
        !self.read_batches.is_empty() || self.gateway.may_hold_own(now)
    }

    /// Handles a client's request to one of this shard's own servers (DHT API or admin), which gets
    /// an answer in `Effect::Answers`. Returns the part of the system that has the request now.
    #[inline(always)]
    pub fn handle_request(
        &mut self,
        ticket: Ticket,
        mut request: Request<&[u8]>,
        now: Now,
    ) -> Taker {
        self.handle_probed(ticket, &mut request, None, now)
    }

    /// Like [`Core::handle_request`], with the probe of a key that was located in this turn.
    #[inline(always)]
    pub fn handle_probed(
        &mut self,
        ticket: Ticket,
        request: &mut Request<&[u8]>,
        probe: Option<Probe>,
        now: Now,
    ) -> Taker {
        self.now = now;
        let terms = self.terms(self.front(ticket));
        self.admit(Source::Client, &terms, request, probe, None)
    }

    /// Like [`Core::handle_request`], for a server that can send an answer at once. Returns [`Taker::Answered`] if
    /// `on_answer` has got the answer. Otherwise the answer comes in `Effect::Answers`.
    pub fn handle_or_answer(
        &mut self,
        ticket: Ticket,
        request: &mut Request<&[u8]>,
        now: Now,
        AtOnce { probe, on_answer }: AtOnce<'_>,
    ) -> Taker {
        self.now = now;
        let terms = self.terms(self.front(ticket));
        self.admit(Source::Client, &terms, request, probe, Some(on_answer))
    }

    /// Handles a client's request for the owner of a position.
    pub fn handle_lookup(&mut self, ticket: Ticket, target: Id, mode: LookupMode, now: Now) {
        self.now = now;
        let asker = self.front(ticket);
        self.steer_gateway(|it, cx| it.handle_lookup(asker, Lookup { target, mode }, cx));
    }

    /// The reason why this node names no owners now, for lookups that do not pass the gateway.
    pub fn refusal_of_lookups(&mut self, now: Now) -> Option<proto::message::Failed> {
        let majority = &mut self.gateway.majority;
        let is_outnumbered = majority.is_outnumbered(&self.config.name, &self.owner, now.mono);
        is_outnumbered.then(crate::gateway::majority::refusal)
    }

    const fn front(&self, ticket: Ticket) -> Asker {
        let thread = self.config.thread;
        Asker::Front { thread, ticket }
    }

    #[inline]
    pub(super) fn terms(&self, asker: Asker) -> Terms {
        let now = self.now.mono;
        Terms::new(asker, now, now + self.config.request_deadline)
    }

    /// Carries out requests that have these votes. They go along into mail and read batches, but not into the gateway or
    /// the table of replies, where another attempt may begin.
    #[inline(always)]
    pub(super) fn with_votes<T>(&mut self, votes: &Votes, serve: impl FnOnce(&mut Self) -> T) -> T {
        assert!(self.owner.votes.is_empty(), "votes serve one attempt");
        let owner = self.owner.without_effects();
        if std::mem::take(&mut self.gateway.has_bypassed_owner) {
            owner.replica.void_votes();
        }
        owner.votes = *votes;
        let result = serve(self);
        self.owner.without_effects().votes = Votes::NONE;
        result
    }

    /// Like [`Core::serve_request_batches`], for one of a peer.
    pub(super) fn serve_peer(
        &mut self,
        peer: FromPeer<'_>,
        request_batch: &RequestBatch,
        bytes: &mut &[u8],
    ) -> Option<()> {
        self.owner.without_effects().room.of_batch = peer.room;
        let served = self.with_votes(&request_batch.votes, |core| {
            core.serve_request_batches(Some(peer), iter::once(request_batch), bytes)
        });
        self.owner.without_effects().room.type_suffices = None;
        served
    }

    /// Takes the entries of some request batches from `bytes`, and serves them. They are of this node's clients unless a
    /// `peer` has sent them. Returns `None` at an invalid entry.
    #[inline(never)]
    pub(super) fn serve_request_batches<'a>(
        &mut self,
        peer: Option<FromPeer<'_>>,
        request_batches: impl Iterator<Item = &'a RequestBatch>,
        bytes: &mut &[u8],
    ) -> Option<()> {
        let may_read = !self.owner.votes.is_empty() || !self.owner.needs_votes();
        let (new, all) = (peer.filter(|it| it.is_new), *bytes);
        let may_wait = new.filter(|_| self.owner.needs_votes() && self.has_room(all.len()));
        let share = LazyCell::new(|| share_of_read(all, peer?.room));
        let mut all_terms = request_batches.flat_map(|it| iter::repeat_n(&it.terms, it.len));
        // The slots of the peer's requests that the shard has not carried out.
        let mut refused = Vec::new();
        let mut ahead = SmallVec::<[_; AHEAD_MAX]>::new();
        loop {
            while !bytes.is_empty()
                && ahead.len() < AHEAD_MAX
                && let Some(terms) = all_terms.next()
            {
                let entry = Entry::take(bytes)?;
                let located = self.owner.locate_in(Some(entry.slot), &entry.key);
                ahead.push((located, entry, terms));
            }
            let entries = ahead.as_mut_slice();
            self.counters.owner_requests += new.map_or(0, |_| entries.len() as u64);
            for (located, ..) in &mut *entries {
                self.warm(&mut located.prepared);
            }
            for (located, entry, terms) in &*entries {
                let follows =
                    entry.flags & batch::FOLLOWS != 0 && !planted::takes(Shortcut::FollowerRuns);
                if follows && refused.contains(&entry.slot) {
                    // A pipeline that is passed on travels one request at a time, so a claim is quicker.
                    self.owner.hasten(entry.slot, self.now);
                    self.refuse_entry(terms.asker.with_id(entry.id));
                    continue;
                }
                let is_taken = may_read && self.read_entry(entry, located, terms)
                    || may_wait.as_ref().is_some_and(|it| {
                        self.batch_entry(it.name, (entry, located), terms, || *share)
                    })
                    || self.admit_entry(peer.map(|it| it.name), entry, located, terms)?
                        == Taker::Shard;
                if !is_taken && peer.is_some() {
                    refused.push(entry.slot);
                }
            }
            if ahead.len() < AHEAD_MAX {
                return Some(());
            }
            ahead.clear();
        }
    }

    /// Answers a GET or a query straight from the store, unless it has to wait. Its slot needs no check, because
    /// a wrong one changes nothing, and misleads only its sender.
    #[inline(always)]
    fn read_entry(&mut self, entry: &Entry<'_>, located: &Located, terms: &Terms) -> bool {
        match entry.kind {
            kind::GET => self.may_pass(terms) && self.get_entry(entry, located, terms),
            kind::CHANGE => self.may_pass(terms) && self.query_entry(entry, located, terms),
            _ => false,
        }
    }

    /// Whether a read may pass the gateway, which can hold an earlier write of a client of this node.
    #[inline(always)]
    fn may_pass(&self, terms: &Terms) -> bool {
        !terms.asker.is_client() || !self.gateway.may_hold_own(self.now)
    }

    #[inline(never)]
    fn query_entry(&mut self, entry: &Entry<'_>, located: &Located, terms: &Terms) -> bool {
        let owner = self.owner.without_effects();
        let Some(outcome) = queries::program_in(entry)
            .and_then(|it| owner.query_for(terms, (located, &entry.key), it, self.now))
        else {
            return false;
        };
        self.outbox
            .answer(terms.asker.with_id(entry.id), &Outcome::answer(outcome));
        true
    }

    #[inline(always)]
    fn get_entry(&mut self, entry: &Entry<'_>, located: &Located, terms: &Terms) -> bool {
        let owner = self.owner.without_effects();
        let Some(found) = owner.read_for(terms, located, &entry.key, self.now) else {
            return false;
        };
        self.outbox
            .answer(terms.asker.with_id(entry.id), &show(found));
        true
    }

    #[inline(always)]
    fn admit_entry(
        &mut self,
        peer: Option<&NodeName>,
        entry: &Entry<'_>,
        located: &Located,
        terms: &Terms,
    ) -> Option<Taker> {
        let mut request = entry.request();
        let (request, terms) = (request.as_mut()?, &terms.with_id(entry.id));
        (peer.is_none() || request_batch::is_consistent(request)).then_some(())?;
        if entry.flags & batch::TYPE_SUFFICES != 0 {
            self.owner.room.type_suffices = Some(terms.asker);
        }
        let source = peer.map_or(Source::Mail, Source::Peer);
        Some(self.admit(source, terms, request, located.probe(), None))
    }

    /// Takes a request on its way. If the answer is known at once, `at_once` gets it.
    #[inline(always)]
    pub(super) fn admit(
        &mut self,
        source: Source<'_>,
        terms: &Terms,
        request: &mut Request<&[u8]>,
        probe: Option<Probe>,
        at_once: Option<OnAnswer<'_>>,
    ) -> Taker {
        let is_new = matches!(source, Source::Client);
        if is_new && let Err(failed) = self.gateway.accept(terms.asker, request) {
            self.outbox.answer(terms.asker, &Answer::Failed(failed));
            return Taker::Elsewhere;
        }
        let mut way = self.way(source, terms, request, probe);
        if is_new && self.may_batch(request, &way) {
            match self.batch_request(terms, request, &way) {
                Batching::Joined => return Taker::Shard,
                Batching::Passed => {}
                Batching::Flushed => way = self.way_again(terms, request),
            }
        }
        self.follow(way, terms, request, at_once)
    }

    #[inline(always)]
    fn way(
        &mut self,
        source: Source<'_>,
        terms: &Terms,
        request: &mut Request<&[u8]>,
        probe: Option<Probe>,
    ) -> Way {
        // Only the question about a write or a program can begin evictions.
        let owner = match request.action {
            Action::Get => self.owner.without_effects(),
            _ => &mut *self.owner,
        };
        owner.way(
            (source, &terms.asker),
            request,
            probe,
            #[inline(always)]
            |it| {
                terms.asker.is_client()
                    && self.gateway.may_hold_own(self.now)
                    && self.gateway.must_wait(terms, &it.key)
            },
            self.now,
        )
    }

    /// The way of a client's request after earlier reads of its sequence have gone theirs.
    #[cold]
    fn way_again(&mut self, terms: &Terms, request: &mut Request<&[u8]>) -> Way {
        self.way(Source::Client, terms, request, None)
    }

    /// Admits a request that has waited in the gateway. It keeps its place in its sequence if it has to wait on.
    pub(super) fn readmit(&mut self, index: u16) {
        if self.must_await_room(index) {
            return;
        }
        let (Terms { asker, .. }, mut request, _) = self.gateway.request(index);
        let (from, now) = ((Source::Retry, &asker), self.now);
        let way = self.owner.way(from, &mut request, None, |_| false, now);
        if matches!(way, Way::Hold(_)) {
            self.owner.hasten(request.slot(), now);
        }
        let Some(terms) = self.steer_gateway(|it, cx| it.hand_over(index, &way, cx)) else {
            return;
        };
        let request = self.gateway.request(index).1.into_owned();
        let (mut request, is_mailed) = (request.borrowed(), matches!(way, Way::Mail(_)));
        if is_mailed {
            self.withdraw_grant(&terms);
        }
        if is_mailed || !request.is_call() || !terms.asker.is_client() {
            // An operation stays if the gateway wants the answer itself.
            if terms.asker == asker {
                self.gateway.remove(index);
            }
            self.follow(way, &terms, &mut request, None);
        } else if self.try_call(&terms, &request) {
            self.gateway.note_progress(index, now);
            self.gateway.remove(index);
        } else if let Some(bytes) = self.owner.room.lacked.take() {
            self.gateway.put_off(index, bytes);
        } else {
            self.gateway.back_off(index, now);
        }
    }

    /// Begins a read again that has waited in the owner.
    #[cold]
    pub(super) fn repeat(&mut self, terms: &Terms, read: &mut Request<&[u8]>) {
        if terms.asker.is_client() {
            self.owner.hasten(read.slot(), self.now);
            self.withdraw_grant(terms);
            return self.steer_gateway(|it, cx| it.take_displaced(terms, read, cx));
        }
        // Later reads of its request batch may have their values already. Only the gateway can repeat those too.
        let way = match (terms.asker.is_batched(), self.owner.is_serving(read)) {
            (true, true) => Way::Refuse(Refusal::Failed(FailureCode::Overloaded)),
            (true, false) => Way::Refuse(Refusal::Failed(FailureCode::NotMember)),
            (false, _) => self.owner.way_around(&terms.asker, read, self.now),
        };
        self.follow(way, terms, read, None);
    }

    #[inline(always)]
    fn follow(
        &mut self,
        way: Way,
        terms: &Terms,
        request: &mut Request<&[u8]>,
        at_once: Option<OnAnswer<'_>>,
    ) -> Taker {
        match way {
            Way::Serve(_) if request.is_call() => self.serve_call(terms, request),
            Way::Serve(probe) => self.serve(terms, request, probe, at_once),
            Way::Mail(shard) => self.mail_to_shard(shard, terms, request),
            Way::Forward => {
                self.steer_gateway(|it, cx| it.handle_request(&terms.asker, request, cx));
                Taker::Elsewhere
            }
            Way::Hold(host) => self.hold_request(host, terms, request),
            Way::Refuse(refusal) => self.refuse(refusal, terms, request),
        }
    }

    #[inline(always)]
    fn serve(
        &mut self,
        terms: &Terms,
        request: &mut Request<&[u8]>,
        probe: Probe,
        at_once: Option<OnAnswer<'_>>,
    ) -> Taker {
        if self.capabilities.names != Support::On {
            request.name = None;
        }

        // The answer is not moved: the processor stalls when it copies what it has just stored.
        let answer = self
            .owner
            .handle_request(terms, request, Some(probe), self.now);
        match (&answer, at_once) {
            (Some(answer), Some(on_answer)) => {
                on_answer(answer);
                return Taker::Answered;
            }
            (Some(answer), None) => {
                self.outbox.answer(terms.asker, answer);
                if matches!(answer, Answer::Failed(it) if it.code == FailureCode::Overloaded) {
                    return Taker::Elsewhere;
                }
            }
            (None, _) => {
                if let Some(bytes) = self.owner.room.lacked.take() {
                    return self.put_off(terms, request, bytes);
                }
                self.tell_later(terms.asker, request);
            }
        }
        Taker::Shard
    }

    #[inline(never)]
    fn serve_call(&mut self, terms: &Terms, request: &Request<&[u8]>) -> Taker {
        let known = self.owner.lacked_room(&terms.asker, request, self.now);
        if known.is_none() && self.try_call(terms, request) {
            return Taker::Shard;
        }
        if let Some(bytes) = known.or_else(|| self.owner.room.lacked.take()) {
            return self.put_off(terms, request, bytes);
        }
        match terms.asker.is_client() {
            true => self.hold_request(None, terms, request),
            false => self.refuse(Refusal::Failed(FailureCode::Overloaded), terms, request),
        }
    }

    fn try_call(&mut self, terms: &Terms, request: &Request<&[u8]>) -> bool {
        let is_ring_new =
            self.now.mono < self.ring_changed_at + 20 * self.config.copies.reach_timeout;
        match self
            .owner
            .handle_call(terms, request, is_ring_new, self.now)
        {
            Ok(Some(answer)) => self.outbox.answer(terms.asker, &answer),
            Ok(None) => self.tell_later(terms.asker, request),
            Err(_) => {
                if let Some(bytes) = self.owner.room.lacked {
                    self.owner.room.note_program(request, bytes, self.now);
                }
                return false;
            }
        }
        true
    }

    #[cold]
    fn hold_request(
        &mut self,
        host: Option<NodeName>,
        terms: &Terms,
        request: &Request<&[u8]>,
    ) -> Taker {
        let slot = request.key.slot();
        // A hop to the former host takes less time than the syncs of a claim. If that host refuses, the next
        // attempt hastens the claim.
        if host.is_none() || request.is_write() || !self.replica().is_newcomer() {
            self.owner.hasten(slot, self.now);
        }
        // That may have begun the claim, so that no other host has to be asked.
        let host = host.and_then(|_| self.owner.former_host(slot, self.now));
        if let Some(bytes) = self.lacked_by_call(terms, *request) {
            return self.put_off(terms, request, bytes);
        }
        self.tell_later(terms.asker, request);
        self.withdraw_grant(terms);
        self.steer_gateway(|it, cx| it.take_back(*terms, request, host, cx));
        Taker::Elsewhere
    }

    #[cold]
    pub(super) fn refuse(
        &mut self,
        refusal: Refusal,
        terms: &Terms,
        request: &Request<&[u8]>,
    ) -> Taker {
        match refusal {
            Refusal::NotOwner(reply) => self.outbox.reply(reply, &Message::NotOwner),
            Refusal::Late(reply) => {
                // The gateway learns by how much the clocks differ.
                let at_ms = self.now.wall_ms;
                self.outbox.reply(reply, &Message::Late(Late { at_ms }));
            }
            Refusal::Failed(code) => {
                self.owner.hasten(request.key.slot(), self.now);
                if let Some(bytes) = self.lacked_by_call(terms, *request) {
                    return self.put_off(terms, request, bytes);
                }
                self.outbox.answer(terms.asker, &terms.refusal(code));
            }
        }
        Taker::Elsewhere
    }

    #[cold]
    pub(super) fn refuse_entry(&mut self, asker: Asker) {
        let answer = Answer::Failed(failure(FailureCode::Overloaded));
        self.outbox.answer(asker, &answer);
    }

    /// The known length of a call's answer, if that has no room. A busy owner would let the deadline pass
    /// before it told the length.
    fn lacked_by_call(&self, terms: &Terms, mut request: Request<&[u8]>) -> Option<usize> {
        let is_own = request.is_call()
            && self.owner.shard_of(&mut request) == self.config.thread
            && self.owner.takes(&mut request);
        is_own.then(|| self.owner.lacked_room(&terms.asker, &request, self.now))?
    }
}
