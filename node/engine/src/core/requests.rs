//! The way of a request into a core. Requests of clients, of peers and of other cores come in
//! batches, and reach the owner through [`Core::serve`].

use proto::id::Id;
use proto::key::Key;
use proto::message::{Answer, LookupMode, Message, Request};
use proto::time::Now;

use super::Core;
use crate::dispatch;
use crate::owner::{LocalRead, Located, Prepared};
use crate::request::{AHEAD_MAX, Asker, AtOnce, Taker, Terms, Ticket};
use crate::store::{Probe, to_warm};

type OnAnswer<'a> = &'a mut dyn FnMut(&Answer<&[u8]>);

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
        let mut places = smallvec::SmallVec::<[_; AHEAD_MAX]>::new();
        for requests in requests.chunks_mut(AHEAD_MAX) {
            places.clear();
            places.extend(requests.iter().map(|it| self.owner.locate(key(it))));
            let places = places.as_mut_slice();
            for (at, request) in requests.iter_mut().enumerate() {
                to_warm(places, at)
                    .iter_mut()
                    .for_each(|it| self.warm(&mut it.prepared));
                serve(self, request, &places[at])?;
            }
        }
        Ok(())
    }

    /// The first pass over the keys that a turn reads or writes: see [`super::Owner::prepare`].
    #[inline]
    #[must_use]
    pub fn prepare(&self, key: &Key) -> Prepared {
        self.owner.prepare(key)
    }

    /// The second pass: see [`super::Owner::warm`].
    #[inline]
    pub fn warm(&self, prepared: &mut Prepared) {
        self.owner.warm(prepared);
    }

    /// The fast path of a read, after the key was prepared: see [`super::Owner::read_local`].
    #[inline(always)]
    pub fn read_local(&mut self, prepared: Prepared, key: &Key, now: Now) -> LocalRead<'_> {
        if matches!(prepared, Prepared::Here(_)) && self.gateway.may_hold_own(now) {
            // An earlier write of this client may have to be served first.
            return LocalRead::Pending;
        }
        self.owner.without_effects().read_local(prepared, key, now)
    }

    /// Handles a client's request to one of this core's own servers (DHT API or admin), which gets
    /// an answer in `Output::Answers`. Returns the part of the system that has the request now.
    #[inline(always)]
    pub fn handle_request(
        &mut self,
        ticket: Ticket,
        mut request: Request<&[u8]>,
        now: Now,
    ) -> Taker {
        self.now = now;
        self.take_request(&self.terms(self.front(ticket)), &mut request, None, None)
    }

    /// The same for a server that can send an answer at once. Returns [`Taker::Answered`] if
    /// `on_answer` has got the answer. Otherwise the answer comes in `Output::Answers`.
    pub fn handle_or_answer(
        &mut self,
        ticket: Ticket,
        request: &mut Request<&[u8]>,
        now: Now,
        AtOnce { probe, on_answer }: AtOnce<'_>,
    ) -> Taker {
        self.now = now;
        self.take_request(
            &self.terms(self.front(ticket)),
            request,
            probe,
            Some(on_answer),
        )
    }

    /// The same for a request for the owner of a position.
    pub fn handle_lookup(&mut self, ticket: Ticket, target: Id, mode: LookupMode, now: Now) {
        self.now = now;
        let asker = self.front(ticket);
        self.take_lookup(asker, target, mode);
    }

    pub(super) const fn front(&self, ticket: Ticket) -> Asker {
        let core = self.config.core;
        Asker::Front { core, ticket }
    }

    /// The terms of a new request.
    #[inline(always)]
    pub(super) fn terms(&self, asker: Asker) -> Terms {
        Terms {
            asker,
            since: self.now.mono,
            deadline: self.now.mono + self.config.request_deadline,
            is_doubtful: false,
        }
    }

    /// Serves a client's request, or one that another node relays.
    #[inline(always)]
    pub(super) fn take_request(
        &mut self,
        terms: &Terms,
        request: &mut Request<&[u8]>,
        probe: Option<Probe>,
        at_once: Option<OnAnswer<'_>>,
    ) -> Taker {
        if let Err(failed) = self.gateway.accept(terms.asker, request) {
            self.outbox.answer(terms.asker, Answer::Failed(failed));
            return Taker::Elsewhere;
        }
        let machines = (&self.gateway, &*self.owner);
        let mail = (self.config.core, self.handed_over.1 > 0);
        if dispatch::goes_to_shard(machines, mail, &terms.asker, request, self.now) {
            return self.serve(terms, request, probe, at_once);
        }
        self.forward(terms.asker, request);
        Taker::Elsewhere
    }

    /// Encodes a request straight from the client's bytes into this turn's send to the owner.
    fn forward(&mut self, asker: Asker, request: &mut Request<&[u8]>) {
        if let Some((to, number)) =
            self.gateway
                .handle_request(asker, request, &mut self.router, self.now)
        {
            request.name.take_if(|_| !self.levels.own().refuses_old());
            self.outbox.send(to, number, &Message::Request(*request));
        }
    }

    pub(super) fn take_lookup(&mut self, asker: Asker, target: Id, mode: LookupMode) {
        if let Err(failed) = self.gateway.accept_from(asker) {
            return self.outbox.answer(asker, Answer::Failed(failed));
        }
        let (router, now) = (&mut self.router, self.now);
        self.gateway.handle_lookup(asker, target, mode, router, now);
    }

    /// Serves a request on a key of this node, here or on the key's core. If the answer is known at
    /// once, `at_once` gets it.
    #[inline(always)]
    pub(super) fn serve(
        &mut self,
        terms: &Terms,
        request: &mut Request<&[u8]>,
        probe: Option<Probe>,
        at_once: Option<OnAnswer<'_>>,
    ) -> Taker {
        let core = self.owner.core_of(request);
        if core != self.config.core {
            return self.mail_to_core(core, *terms, *request);
        }
        let probe = probe.unwrap_or_else(|| self.shard().prepare(&request.key));
        if let Some(detour) =
            dispatch::detour(&mut self.owner, &terms.asker, request, probe, self.now)
        {
            return self.take_detour(detour, *terms, *request);
        }
        if !self.levels.own().writes_format_3() {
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
            (Some(answer), None) => self.outbox.answer(terms.asker, answer.clone()),
            (None, _) => self.tell_later(terms.asker, request),
        }
        Taker::Shard
    }
}
