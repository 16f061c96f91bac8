//! Serves the runs of other nodes and of other cores in one loop, and takes the answers to this core's runs.

use std::iter;

use proto::codec::run::{self, Entry};
use proto::codec::{self, batch, kind};
use proto::frame::{Frame, Header};
use proto::message::{Answer, FailureCode, Message, ReplyTo, RequestId};
use proto::peer::NodeName;
use proto::planted::{self, Shortcut};
use smallvec::SmallVec;
use storage::store::to_warm;

use super::Core;
use super::frames::{BrokenRule, Sender};
use super::mail::{Mail, Run};
use crate::ids;
use crate::owner::Located;
use crate::owner::admission::{Source, is_late};
use crate::request::{AHEAD_MAX, Asker, Taker, Terms, failure};

impl Core {
    /// Serves a run of another node's gateway.
    pub(super) fn take_run(
        &mut self,
        sender: &Sender<'_>,
        header: &Header,
        body: &[u8],
    ) -> Result<(), BrokenRule> {
        let (terms, len) = (
            self.terms(Asker::Gateway(sender.reply)),
            batch::REQUESTS_MAX,
        );
        self.owner.without_effects().room.of_batch = batch::room_of(header);
        let (start, rest) = (0, &mut &*body);
        let run = [Mail::Run(Run { terms, start, len })];
        let is_valid =
            body.len() <= batch::BYTES_MAX && self.serve_runs(Some(sender), &run, rest).is_some();
        self.owner.without_effects().room.type_suffices = None;
        match is_valid && rest.is_empty() {
            true => Ok(()),
            false => Err(run::malformed(body).into()),
        }
    }

    /// Takes the entries of some runs from `bytes`, and serves them. They are mail unless a `peer`
    /// has sent them. Returns `None` at an invalid entry.
    #[inline(never)]
    pub(super) fn serve_runs(
        &mut self,
        peer: Option<&Sender<'_>>,
        runs: &[Mail],
        bytes: &mut &[u8],
    ) -> Option<()> {
        let is_shut_out = peer.is_some_and(|it| self.peers.is_shut_out(it.name, self.now.mono));
        let may_read = !is_shut_out && !self.confirms_reads();
        let runs = runs.iter().filter_map(Mail::as_run);
        let mut all_terms = runs.flat_map(|it| iter::repeat_n(&it.terms, it.len));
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
            self.counters.owner_requests += peer.map_or(0, |_| entries.len() as u64);
            for at in 0..entries.len() {
                for (located, ..) in to_warm(entries, at) {
                    self.warm(&mut located.prepared);
                }
                let (located, entry, terms) = &entries[at];
                let follows =
                    entry.flags & batch::FOLLOWS != 0 && !planted::takes(Shortcut::FollowerRuns);
                if follows && refused.contains(&entry.slot) {
                    self.refuse_entry(terms.asker.with_id(entry.id));
                } else if !(entry.kind == kind::GET
                    && may_read
                    && self.read_entry(entry, located, terms))
                    && self.admit_entry((peer, is_shut_out), entry, located, terms)? != Taker::Shard
                    && peer.is_some()
                {
                    refused.push(entry.slot);
                }
            }
            if ahead.len() < AHEAD_MAX {
                return Some(());
            }
            ahead.clear();
        }
    }

    /// Answers a GET straight from the store, unless it has to wait. Its slot needs no check, because
    /// a wrong one changes nothing, and misleads only its sender.
    fn read_entry(&mut self, entry: &Entry<'_>, located: &Located, terms: &Terms) -> bool {
        if terms.asker.is_client() && self.gateway.may_hold_own(self.now) {
            return false;
        }
        let owner = self.owner.without_effects();
        let Some(answer) = &owner.read_short(terms, located, &entry.key, self.now) else {
            return false;
        };
        self.outbox.answer(terms.asker.with_id(entry.id), answer);
        true
    }

    #[inline(always)]
    fn admit_entry(
        &mut self,
        (peer, is_shut_out): (Option<&Sender<'_>>, bool),
        entry: &Entry<'_>,
        located: &Located,
        terms: &Terms,
    ) -> Option<Taker> {
        let mut request = entry.request();
        let (request, terms) = (request.as_mut()?, &terms.with_id(entry.id));
        let mut source = Source::Mail;
        if let (Some(peer), Asker::Gateway(reply)) = (peer, terms.asker) {
            run::is_consistent(request).then_some(())?;
            if (is_shut_out || is_late(request, self.now))
                && let Some(refusal) = self.check_sender(peer, request)
            {
                self.outbox.reply(reply, &refusal);
                return Some(Taker::Elsewhere);
            }
            if entry.flags & batch::TYPE_SUFFICES != 0 {
                self.owner.room.type_suffices = Some(terms.asker);
            }
            // A key with a probe is known to be this core's, like that of mail.
            if located.probe().is_none() {
                source = Source::Peer(peer.name, reply);
            }
        }
        Some(self.admit(source, terms, request, located.probe(), None))
    }

    /// Refuses all requests of a run that has not reached their core.
    pub(super) fn refuse_run(&mut self, reply: ReplyTo, kind: u8, body: &[u8]) {
        for id in ids_in(kind, body) {
            self.refuse_entry(Asker::Gateway(reply).with_id(id));
        }
    }

    #[cold]
    fn refuse_entry(&mut self, asker: Asker) {
        let answer = Answer::Failed(failure(FailureCode::Overloaded));
        self.outbox.answer(asker, &answer);
    }

    /// Handles a batch of an owner's answers.
    #[inline(never)]
    pub(super) fn take_answers(&mut self, from: &NodeName, body: &[u8]) -> Result<(), BrokenRule> {
        for frame in batch::frames(body) {
            let (Frame { header, body, .. }, params) = (frame?, &self.config.params);
            if let Ok(answer) = &mut codec::decode_success(params, header.kind, body)
                && let Some(asker) = self.gateway.end_member(header.request, from, self.now)
            {
                if let Some(route) = answer.route_mut() {
                    // The peer may have passed the request on.
                    (route.rpcs, route.cached) = (route.rpcs.saturating_add(1), true);
                }
                self.outbox.answer(asker, answer);
            } else {
                let message = codec::decode(params, header.kind, body)?;
                self.take_gateway_answer(header.request, from, &message);
            }
        }
        Ok(())
    }

    pub(super) fn take_gateway_answer(
        &mut self,
        id: RequestId,
        from: &NodeName,
        message: &Message<'_>,
    ) {
        let (gateway, router) = (&mut self.gateway, &mut self.router);
        if let Some((asker, answer)) = gateway.handle_answer(id, from, message, router, self.now) {
            self.outbox.answer(asker, &answer);
        }
    }

    /// Sends the gateway's runs. A host of an earlier release gets them as batches.
    pub(super) fn send_runs(&mut self) {
        self.gateway.send_runs(|to, kind, frame| {
            let out = self.outbox.frames_to(to);
            match kind {
                kind::BATCH => run::append_as_batch(out, frame, ids::released),
                _ => out.extend_from_slice(frame),
            }
        });
    }

    /// Whether a frame that has waited may still leave. It may not if the gateway has given up one of
    /// its requests, or if the peer has started again with another program. Its other requests
    /// are then sent anew.
    pub(super) fn is_wanted(&mut self, frame: &Frame<'_>, peer: &NodeName) -> bool {
        let (gateway, kind) = (&mut self.gateway, frame.header.kind);
        if !matches!(kind, kind::RUN | kind::BATCH) {
            let is_request = kind::is_on_key(kind) || kind == kind::LOOKUP;
            return !is_request || gateway.is_waiting_for(frame.header.request, peer);
        }
        let ids = ids_in(kind, frame.body);
        let is_wanted = gateway.slot_map.kind(peer) == Some(kind)
            && ids.iter().all(|id| gateway.is_waiting_for(*id, peer));
        for id in ids.into_iter().filter(|_| !is_wanted) {
            if gateway.is_waiting_for(id, peer)
                && let Some(number) = gateway.operation_of(id, &self.router)
            {
                gateway.back_off(number, self.now);
            }
        }
        is_wanted
    }
}

/// The ids of the requests in a run or a batch.
fn ids_in(kind: u8, body: &[u8]) -> Vec<RequestId> {
    match kind {
        kind::RUN => run::entries(body).map(|it| it.id).collect(),
        _ => Vec::from_iter(batch::frames(body).flatten().map(|it| it.header.request)),
    }
}
