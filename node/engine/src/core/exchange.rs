//! Passes mail of other cores to a core's machines, and the outputs of these machines to each other
//! and to the outbox.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use proto::chord::{ChordOutput, Ring, RouterOutput};
use proto::codec::{self, kind};
use proto::frame::Frame;
use proto::message::copies::Reply;
use proto::message::health::ClockState;
use proto::message::scan::{Page, Scan};
use proto::message::{
    Action, Answer, FailureCode, GetNeighbours, LookupMode, Message, ReplyTo, Request, RequestId,
    Role,
};
use proto::peer::{NodeName, Peer};
use proto::time::Now;
use replication::SharedView;

use super::frames::Sender;
use super::{Core, NO_LINK, TAG_COPIES, TAG_HEALTH, TAG_ROSTER, TAG_SCAN, fences};
use crate::clock::RingClock;
use crate::dispatch::{self, Detour};
use crate::gateway::{GatewayOutput, Wanted};
use crate::levels::Levels;
use crate::mail::{Mail, Parcel};
use crate::operators::{AdminAnswer, OperatorsOutput};
use crate::output::Output;
use crate::owner::{Located, handle_call};
use crate::request::{Asker, Taker, Terms, failure};
use crate::roster::RosterOutput;
use crate::scan::{ScanError, ScanOutput};
use crate::values::Values;

impl Core {
    /// Handles the mail of another core's turn.
    pub fn handle_mail(&mut self, mut parcel: Parcel, now: Now) {
        self.now = now;
        let mut requests = Vec::new();
        for mail in parcel.mail {
            if let Mail::Request { terms, request } = mail {
                requests.push((terms, request.map_all(|span| parcel.values.get(span))));
            } else {
                self.serve_all_mailed(&mut requests);
                self.take_mail(mail, &parcel.values);
            }
        }
        self.serve_all_mailed(&mut requests);
        let Ok(()) = self.locate_and_serve(
            &mut parcel.reads,
            |owner, (_, key, slot)| owner.locate_in(Some(*slot), key),
            |core, &mut (ticket, key, _), located| {
                let asker = Asker::Front {
                    core: parcel.from,
                    ticket,
                };
                core.serve_mailed(&core.terms(asker), &mut Request::get(key), located)
            },
        );
        let [ended, _] = parcel.answers.lengths();
        if ended > 0 {
            self.handed_over.0 -= ended;
            self.handed_over.1 -= ended;
            self.outbox.push(Output::Answers(parcel.answers));
        }
    }

    /// Sends a request to the core that has its key.
    #[inline(always)]
    pub(super) fn mail_to_core(
        &mut self,
        core: u8,
        terms: Terms,
        mut request: Request<&[u8]>,
    ) -> Taker {
        if self.handed_over.1 >= self.config.operations_max {
            return self.take_detour(Detour::Refuse(FailureCode::Overloaded), terms, request);
        }
        self.counters.mailbox_hops += 1;
        if terms.asker.is_client() {
            self.gateway.fences.note_mailed(request.slot());
        }
        self.handed_over.0 += usize::from(terms.asker.is_client());
        // The answer to a request of a batch does not come back as an answer.
        self.handed_over.1 += usize::from(!terms.asker.is_batched());
        // A read that has waited already keeps its deadline, so its terms travel with it.
        let is_new = terms.since == self.now.mono;
        match (terms.asker, &request.action) {
            (Asker::Front { ticket, .. }, Action::Get) if is_new => {
                self.outbox
                    .mail_read(core, ticket, request.key, request.slot());
            }
            _ => self.outbox.mail_request(core, terms, request),
        }
        Taker::Core
    }

    fn serve_all_mailed(&mut self, requests: &mut Vec<(Terms, Request<&[u8]>)>) {
        let Ok(()) = self.locate_and_serve(
            requests,
            |owner, (_, it)| {
                owner.locate_in(Some(it.slot.unwrap_or_else(|| it.key.slot())), &it.key)
            },
            |core, (terms, request), located| core.serve_mailed(terms, request, located),
        );
        requests.clear();
    }

    /// Serves a request of another core's client, after earlier ones that were taken back.
    fn serve_mailed(
        &mut self,
        terms: &Terms,
        request: &mut Request<&[u8]>,
        located: &Located,
    ) -> Result<(), Infallible> {
        request.slot = located.slot;
        if self.gateway.must_wait(terms, &request.key, self.now) {
            self.turn_away(*terms, *request);
        } else {
            self.serve(terms, request, located.probe(), None);
        }
        Ok(())
    }

    fn take_mail(&mut self, mail: Mail, values: &Values) {
        match mail {
            Mail::Frame { reply, header, .. } if fences::is_fence(&reply, &header) => {
                self.take_fence(header.request);
            }
            Mail::Frame {
                reply,
                from,
                role,
                header,
                body,
            } => {
                let name = &from;
                self.take_frame(&Sender { reply, name, role }, &header, &body);
            }
            Mail::Reply { link, frames } => {
                let first = codec::frames(&frames).flatten().next();
                if first.is_some_and(|it| {
                    !matches!(it.header.kind, kind::ACK | kind::CONFIRMED | kind::BATCH)
                }) {
                    self.outbox.note_slot();
                }
                self.outbox.relay(link, &frames);
            }
            Mail::Request { .. } => unreachable!("requests are served in batches"),
            Mail::Answer { asker, answer } => {
                self.pass_answer(asker, answer.map(|span| values.get(span)));
            }
            Mail::Later(ticket) => drop(self.outbox.push(Output::Later(ticket))),
            Mail::Push(push) => drop(self.outbox.push(Output::Push(push))),
            Mail::Leaving(host) => self.owner.handle_leaving(&host, self.now),
            Mail::Missed(to, span, slots) => self.owner.handle_missed(to, span, slots),
            Mail::Ward(host) => self.owner.add_ward(host),
            Mail::Level(level) => {
                self.levels.raise(level);
                self.drain_formats();
                self.owner.handle_level(level, self.now);
            }
            Mail::Clock(verdict) => {
                self.steer_clock(|clock, now| clock.handle_verdict(verdict, now));
            }
            Mail::Scan(id, scan) => self.take_own_scan(id, scan),
            Mail::Page(id, page) => self
                .scans
                .handle_page(id, &self.config.name, page, self.now),
            Mail::View(view) => self.take_view(&view),
            Mail::Close { link, reason } => self.outbox.close(self.config.core, link, reason),
        }
    }

    /// Handles mail that another core's mailbox had no room for. Refuses requests, and drops
    /// frames, as a broken link would. Returns other mail, which must not be lost: a client
    /// waits for an answer.
    pub fn handle_undelivered(&mut self, mut parcel: Parcel, now: Now) -> Option<Parcel> {
        self.now = now;
        let Parcel { mail, reads, .. } = &mut parcel;
        mail.retain_mut(|mail| match mail {
            Mail::Request { terms, .. } => {
                let answer = Answer::Failed(failure(FailureCode::Overloaded));
                self.pass_answer(terms.asker, terms.settle(answer));
                false
            }
            Mail::Frame {
                reply,
                header,
                body,
                ..
            } => {
                if header.kind == kind::BATCH {
                    self.refuse_batch(*reply, body);
                }
                // The sender must not believe that this node has the record.
                if kind::is_on_copies(header.kind) && header.kind != kind::PROBES {
                    // The refusal of a stream keeps its place among the acknowledgements.
                    if let Ok(Message::Append(append)) =
                        codec::decode(&self.config.params, header.kind, body)
                    {
                        *mail = Mail::Missed(
                            *reply,
                            append.span,
                            append.records().map(|it| it.slot).collect(),
                        );
                        return true;
                    }
                    let refused = Message::CopiesReply(Reply::Failed);
                    self.outbox.reply(*reply, &refused);
                }
                matches!(
                    header.kind,
                    kind::LEVEL | kind::RANK_LEVEL | kind::DELTA_LEVEL | kind::PROBES
                )
            }
            Mail::Reply { frames, .. } => codec::frames(frames)
                .flatten()
                .any(|it| matches!(it.header.kind, kind::ACK | kind::CONFIRMED | kind::BATCH)),
            Mail::Scan(..) | Mail::Page(..) | Mail::Push(_) => false,
            Mail::Answer { .. }
            | Mail::Ward(_)
            | Mail::Missed(..)
            | Mail::Later(_)
            | Mail::Leaving(_)
            | Mail::Level(_)
            | Mail::Clock(_)
            | Mail::View(_)
            | Mail::Close { .. } => true,
        });
        for (ticket, ..) in reads.drain(..) {
            let answer = Answer::Failed(failure(FailureCode::Overloaded));
            self.pass_answer(self.front(ticket), answer);
        }
        (!parcel.is_empty()).then_some(parcel)
    }

    /// Passes the outputs of the state machines to each other until none of them has any left.
    pub(super) fn settle(&mut self) {
        let now = self.now;
        while self.drain_ring() | self.drain_router() | self.drain_gateway() | self.drain_scans() {}
        if self.owner.is_changed() {
            self.drain_owner();
        }
        self.drain_roster();
        while let Some(output) = self.operators.poll_output(self.ring.as_deref(), now) {
            match output {
                OperatorsOutput::Ask(to, request, message) => {
                    self.outbox.send(&to, request, &message);
                }
                OperatorsOutput::Answer(ticket, answer) => {
                    self.outbox.push(Output::Admin { ticket, answer });
                }
            }
        }
    }

    /// Passes on the owner's messages and answers.
    pub(super) fn drain_owner(&mut self) {
        let now = self.now;
        while let Some(effect) = self.owner.poll_effect(now) {
            self.send_about_copies(effect);
        }

        while let Some((to, slot, evict)) = self.owner.poll_demand() {
            self.outbox.send(
                &to,
                RequestId::of(self.config.core, TAG_COPIES, slot.number(), 0),
                &Message::Evict(evict),
            );
        }
        self.drain_broker();
        if self.owner.without_effects().take_opened() {
            let replica = self.owner.replica();
            self.gateway.wake_served(|slot| replica.is_serving(slot));
            while self.drain_gateway() {}
            return self.drain_owner();
        }
        loop {
            if let Some((asker, answer)) = self.owner.poll_answer(now) {
                self.outbox.answer(asker, answer);
            } else if let Some((terms, key)) = self.owner.poll_displaced() {
                self.turn_away(terms, Request::get(key));
                self.drain_gateway();
            } else {
                break;
            }
        }
        self.send_probes();
    }

    fn drain_broker(&mut self) {
        while let Some((host, core, push)) = self.owner.broker.poll_push() {
            if host != self.config.name {
                self.outbox.send(
                    &host,
                    RequestId::of(self.config.core, 0, core.into(), 0),
                    &Message::Push(&push),
                );
            } else if core == self.config.core {
                self.outbox.push(Output::Push(push));
            } else if core < self.config.cores {
                self.outbox.mail(core, Mail::Push(push));
            }
        }
    }

    /// Serves a request that has waited in the gateway. A client's call that has to wait on keeps its
    /// place in its line.
    fn serve_waiting(&mut self, number: RequestId, terms: &Terms, mut request: Request<&[u8]>) {
        let may_wait = request.is_call() && terms.asker.is_client();
        if !may_wait || self.owner.core_of(&mut request) != self.config.core {
            self.gateway.remove(number);
            self.serve(terms, &mut request, None, None);
        } else if self.try_call(terms, &request) {
            self.gateway.remove(number);
        } else {
            self.gateway.back_off(number, self.now);
        }
    }

    #[inline(never)]
    pub(super) fn serve_call(&mut self, terms: &Terms, request: &Request<&[u8]>) -> Taker {
        if self.try_call(terms, request) {
            return Taker::Shard;
        }
        let detour = if terms.asker.is_client() {
            Detour::Retry(None)
        } else {
            Detour::Refuse(FailureCode::Overloaded)
        };
        self.take_detour(detour, *terms, *request)
    }

    fn try_call(&mut self, terms: &Terms, request: &Request<&[u8]>) -> bool {
        let is_ring_new =
            self.now.mono < self.ring_changed_at + 20 * self.config.copies.reach_timeout;
        match handle_call(&mut self.owner, terms, request, is_ring_new, self.now) {
            Ok(Some(answer)) => self.outbox.answer(terms.asker, answer),
            Ok(None) => self.tell_later(terms.asker, request),
            Err(_) => return false,
        }
        true
    }

    /// Passes on a request that this core does not serve now.
    fn turn_away(&mut self, terms: Terms, mut request: Request<&[u8]>) {
        let detour = dispatch::unserved(&self.owner, terms.asker, &mut request, self.now);
        self.take_detour(detour, terms, request);
    }

    /// Gives a request back to the gateway, or refuses it.
    #[cold]
    pub(super) fn take_detour(
        &mut self,
        detour: Detour,
        terms: Terms,
        request: Request<&[u8]>,
    ) -> Taker {
        self.owner.hasten(request.key.slot(), self.now);
        match detour {
            Detour::Retry(host) => {
                self.tell_later(terms.asker, &request);
                let (router, now) = (&mut self.router, self.now);
                self.gateway.take_back(terms, request, host, router, now);
            }
            Detour::Refuse(code) => {
                let answer = terms.settle(Answer::Failed(failure(code)));
                self.outbox.answer(terms.asker, answer);
            }
        }
        Taker::Elsewhere
    }

    /// Passes on another core's answer to a request of this one.
    pub(super) fn pass_answer(&mut self, asker: Asker, answer: Answer<&[u8]>) {
        self.handed_over.0 -= usize::from(asker.is_client());
        self.handed_over.1 -= usize::from(!asker.is_batched());
        self.outbox.answer(asker, answer);
    }

    /// Tells the core from which a read came that the answer has to wait for the disk.
    pub(super) fn tell_later(&mut self, asker: Asker, request: &Request<&[u8]>) {
        if let Asker::Front { core, ticket } = asker
            && core != self.config.core
            && !request.is_write()
            && !self.confirms_reads()
        {
            self.outbox.mail(core, Mail::Later(ticket));
        }
    }

    /// Passes on the ring's outputs, and the routing view that core 0 makes for all cores.
    fn drain_ring(&mut self) -> bool {
        let Some(ring) = self.ring.as_mut().filter(|ring| ring.is_changed()) else {
            return false;
        };
        let mut has_moved = false;
        while let Some(output) = ring.poll_output() {
            has_moved = true;
            match output {
                ChordOutput::Ask {
                    to,
                    request,
                    message,
                } => self.outbox.send(&to, request, &message),
                ChordOutput::Tell { to, message } => {
                    self.outbox.send(&to, RequestId::default(), &message);
                }
                ChordOutput::Answer { reply, message } => self.outbox.reply(reply, &message),
                ChordOutput::Lookup {
                    ticket,
                    target,
                    via,
                    deadline,
                } => {
                    let mode = LookupMode::Recursive;
                    self.counters.lookups_ring += 1;
                    self.router
                        .lookup(ticket, target, mode, via, deadline, self.now);
                }
            }
        }
        while let Some((host, round_trip)) = ring.poll_round_trip() {
            self.router.note_round_trip(&host, round_trip, self.now);
        }
        let view = ring.poll_view();
        ring.note_drained(Ring::poll_timeout);
        if let Some(view) = view {
            if view.is_serving() && view.hops.is_empty() {
                self.found_formats();
            }
            if view.own != self.view.own {
                self.take_neighbours(&view);
            }
            for core in 1..self.config.cores {
                self.outbox.mail(core, Mail::View(Arc::clone(&view)));
            }
            self.take_view(&view);
        }
        has_moved
    }

    /// Tells the clock and the roster the hosts around this one.
    fn take_neighbours(&mut self, view: &SharedView) {
        let own = self.config.name.clone();
        let hosts = neighbours(view, &own);
        if let Some(roster) = &mut self.roster {
            let listed = view.is_serving().then(|| hosts.clone().cloned().collect());
            roster.handle_listed(listed, self.now);
        }
        if view.is_serving() {
            self.steer_clock(|clock, now| clock.handle_hosts(hosts, now));
        }
    }

    /// Tells the detector the hosts around this one. No request may go to one that has left.
    fn follow_neighbours(&mut self, view: &SharedView) {
        let hosts = BTreeSet::from_iter(neighbours(view, &self.config.name));
        let before = BTreeSet::from_iter(neighbours(&self.view, &self.config.name));
        let leavers = self.owner.replica().leavers();
        for host in before.difference(&hosts).copied().chain(leavers) {
            self.router.forget_node(host);
        }
        self.peers
            .set_neighbours(hosts.into_iter().cloned().collect());
    }

    fn drain_roster(&mut self) {
        while let Some(roster) = &mut self.roster
            && let Some(output) = roster.poll_output()
        {
            let id = RequestId::of(self.config.core, TAG_ROSTER, 0, 0);
            match output {
                RosterOutput::Probe(host) => {
                    self.outbox.send(
                        &host,
                        id,
                        &Message::GetNeighbours(GetNeighbours { vnode: 0 }),
                    );
                }
                RosterOutput::Report(host) => {
                    self.outbox
                        .send_frame(host, codec::encode_report(id, &roster.report()));
                }
            }
        }
    }

    /// Takes over a new routing view, unless it is older than the present one.
    fn take_view(&mut self, view: &SharedView) {
        if view.epoch >= self.view.epoch {
            self.router.set_view(Arc::clone(view));
            // The pointers to distant members change often, and no key moves with them.
            if view.own != self.view.own {
                self.follow_neighbours(view);
                self.router.retry_lookups(false, self.now);
                self.gateway.handle_view(self.now);
                self.pager.forget();
                self.ring_changed_at = self.now.mono;
            }
            if self.clock.state() != ClockState::Comparing {
                self.owner.handle_view(view, self.now);
            }
            self.view = Arc::clone(view);
        }
    }

    fn drain_router(&mut self) -> bool {
        let (mut has_moved, now) = (false, self.now);
        while let Some((ticket, converged)) = self.router.poll_converged() {
            self.operators.traces.handle_converged(ticket, converged);
        }
        while let Some(output) = self.router.poll_output() {
            has_moved = true;
            match output {
                RouterOutput::Ask {
                    to,
                    request,
                    message,
                } => self.outbox.send(&to, request, &message),
                RouterOutput::Tell { to, message } if to == self.config.name => {
                    self.tell_home(&message);
                }
                RouterOutput::Tell { to, message } => {
                    self.outbox.send(&to, lookup_of(&message), &message);
                }
                RouterOutput::Answer { reply, message } => self.outbox.reply(reply, &message),
                RouterOutput::Done { ticket, result } => {
                    self.counters.count_lookup(&result);
                    let number = RequestId(ticket & !OPERATION_TICKET);
                    if self.operators.traces.has(ticket) {
                        self.operators.traces.handle_found(ticket, result);
                    } else if ticket & OPERATION_TICKET != 0 && number.tag() == TAG_SCAN {
                        self.scans.handle_found(number, result, now);
                    } else if ticket & OPERATION_TICKET != 0 {
                        self.gateway
                            .handle_found(number, result, &mut self.router, now);
                    } else if let Some(ring) = &mut self.ring {
                        ring.handle_lookup(ticket, result, now);
                    }
                }
            }
        }
        has_moved
    }

    fn drain_gateway(&mut self) -> bool {
        let mut has_moved = false;
        while let Some(output) = self.gateway.poll_output() {
            has_moved = true;
            match output {
                GatewayOutput::Lookup(wanted) => {
                    let Wanted {
                        number,
                        target,
                        mode,
                        via,
                        deadline,
                    } = wanted;
                    let ticket = number.0 | OPERATION_TICKET;
                    self.counters.lookups_client += 1;
                    self.router
                        .lookup(ticket, target, mode, via, deadline, self.now);
                }
                GatewayOutput::Ask {
                    to,
                    number,
                    message,
                    is_relayed: true,
                } => self
                    .outbox
                    .send_relayed(&to, number, &for_ring(message, &self.levels)),
                GatewayOutput::Ask {
                    to,
                    number,
                    message,
                    is_relayed: false,
                } => self
                    .outbox
                    .send(&to, number, &for_ring(message, &self.levels)),
                GatewayOutput::Batch { to, frame } => self.outbox.send_short(to, frame),
                GatewayOutput::EndIfStuck { peer, silence } => {
                    self.outbox.push(Output::EndIfStuck { peer, silence });
                }
                GatewayOutput::Fence(fence) => self.send_fence(fence),
                GatewayOutput::Begin(number) => {
                    self.gateway.begin(number, &mut self.router, self.now);
                }
                GatewayOutput::Serve(number) => {
                    let can_serve = |request: &mut Request<Vec<u8>>| {
                        dispatch::check_hand_over(
                            &mut self.owner,
                            self.config.core,
                            request,
                            self.now,
                        )
                    };
                    let router = &mut self.router;
                    let taken = self.gateway.hand_over(number, can_serve, router, self.now);
                    if let Some((terms, request)) = taken {
                        self.serve_waiting(number, &terms, request.borrowed());
                    }
                }
                GatewayOutput::Answer(asker, answer) => {
                    self.outbox.answer(asker, answer.borrowed());
                }
            }
        }
        has_moved
    }

    /// Takes a reading of the host's clocks. `uptime` is monotonic, the same for all cores, and
    /// counts while the host is suspended. Call this before any other input, and whenever the wall
    /// clock is read; give all other inputs the time of [`RingClock::corrected`]. A core that never
    /// gets a reading trusts the time of its inputs.
    pub fn handle_clock(&mut self, host: Now, uptime: Duration) {
        self.now = self.clock.corrected(host);
        self.steer_clock(|clock, _| clock.handle_reading(host, uptime));
    }

    /// The clock. Any input or output may change its correction.
    #[inline]
    #[must_use]
    pub const fn clock(&self) -> &RingClock {
        &self.clock
    }

    /// Passes an input to the clock, and passes on its outputs.
    pub(super) fn steer_clock(&mut self, input: impl FnOnce(&mut RingClock, Duration)) {
        let (state, correction_ms, mono) = (
            self.clock.state(),
            self.clock.correction_ms(),
            self.now.mono,
        );
        input(&mut self.clock, mono);
        while let Some((peer, number)) = self.clock.poll_ask(mono) {
            if self.levels.is_old(&peer) {
                self.clock.handle_old(&peer, mono);
            } else {
                let id = RequestId::of(self.config.core, TAG_HEALTH, 0, number);
                self.outbox.send(&peer, id, &Message::GetClock);
            }
        }
        if let Some(verdict) = self.clock.poll_verdict() {
            for core in 1..self.config.cores {
                self.outbox.mail(core, Mail::Clock(verdict));
            }
        }
        self.now = self.now.shifted(self.clock.correction_ms() - correction_ms);
        if state == ClockState::Comparing && self.clock.state() != state {
            self.begin_with_time();
        }
    }

    /// The time is known: the owner may claim slots, and answer other hosts.
    #[cold]
    fn begin_with_time(&mut self) {
        if !self.view.own.is_empty() {
            self.owner.handle_view(&self.view, self.now);
            self.gateway.handle_view(self.now);
        }
        for (from, reply, ask) in self.hold.release(self.now.mono) {
            self.take_ask(&from, reply, ask);
        }
    }

    /// Lets the shard remove expired records as soon as the time can be trusted.
    pub(super) fn allow_expiry(&mut self) {
        let mut hold = std::mem::take(&mut self.hold);
        let awaits_hosts = || {
            !self.is_member() || self.copies_report().unserved + self.doubt_report().in_doubt > 0
        };
        if hold.poll_expiry(self.clock.state(), awaits_hosts, self.now.mono) {
            self.owner.keep_expired(false);
        }
        self.hold = hold;
    }

    fn drain_scans(&mut self) -> bool {
        let Some(output) = self.scans.poll_output() else {
            return false;
        };
        match output {
            ScanOutput::Lookup(id, target, mode, deadline) => {
                self.router.lookup(
                    id.0 | OPERATION_TICKET,
                    target,
                    mode,
                    None,
                    deadline,
                    self.now,
                );
            }
            ScanOutput::Ask(id, to, scan) if to == self.config.name => self.take_own_scan(id, scan),
            ScanOutput::Ask(id, to, _) if self.levels.is_old(&to) => {
                // If the host has restarted, a new link shows its version to the next scan.
                self.outbox.send(&to, id, &Message::Ping);
                self.scans.fail(id, ScanError::Old(to));
            }
            ScanOutput::Ask(id, to, scan) => self.outbox.send(&to, id, &Message::Scan(scan)),
            ScanOutput::Done(ticket, result) => {
                let answer = AdminAnswer::Keys(result);
                self.outbox.push(Output::Admin { ticket, answer });
            }
        }
        true
    }

    /// Answers a scan of this node, here or on the core that has its first slot.
    fn take_own_scan(&mut self, id: RequestId, scan: Scan) {
        let home = scan.from.slot().core(self.config.cores);
        if home != self.config.core {
            return self.outbox.mail(home, Mail::Scan(id, scan));
        }
        let page = self.page(&scan);
        if id.core() == home {
            self.scans
                .handle_page(id, &self.config.name, page, self.now);
        } else {
            self.outbox.mail(id.core(), Mail::Page(id, page));
        }
    }

    pub(super) fn page(&mut self, scan: &Scan) -> Page {
        let serves = |slot| self.owner.answers_for(slot);
        self.pager
            .page(scan, self.owner.shard().store(), serves, self.now)
    }

    /// Sends the end of a lookup to the core of this node that began it.
    fn tell_home(&mut self, message: &Message<'_>) {
        let request = lookup_of(message);
        let mut frame = Vec::new();
        codec::encode(&mut frame, request, message);
        if request.core() < self.config.cores {
            self.mail_frame(request.core(), &frame);
        }
    }

    /// Sends a frame of this node to one of its cores.
    pub(super) fn mail_frame(&mut self, to: u8, frame: &[u8]) {
        let Ok(Some(Frame { header, body, .. })) = Frame::split(frame) else {
            return;
        };
        let mail = Mail::Frame {
            reply: ReplyTo {
                core: self.config.core,
                link: NO_LINK,
                request: header.request,
            },
            from: self.config.name.clone(),
            role: Role::Node,
            header,
            body: body.to_vec(),
        };
        self.outbox.mail(to, mail);
    }
}

/// The other hosts in the successor lists and predecessors of a view, with repetitions.
fn neighbours<'a>(
    view: &'a SharedView,
    own: &'a NodeName,
) -> impl Iterator<Item = &'a NodeName> + Clone {
    let near = view.own.iter();
    let near = near.flat_map(|it| it.successors.iter().chain(&it.predecessor));
    near.map(Peer::name).filter(move |host| *host != own)
}

/// The message in a form that every node of the ring may get.
#[inline(always)]
pub(super) fn for_ring<'a>(mut message: Message<'a>, levels: &Levels) -> Message<'a> {
    if !levels.own().refuses_old() {
        message.remove_names();
    }
    message
}

/// The lookup that a message ends. It is also the request id of the frame, so that the receiving
/// node reads from the header which core began the lookup.
const fn lookup_of(message: &Message<'_>) -> RequestId {
    match message {
        Message::Found(found) => found.lookup,
        Message::LookupFailed(failed) => failed.lookup,
        _ => RequestId(0),
    }
}

/// Marks the lookups of the gateway and of scans. Tickets of the ring never have this bit.
const OPERATION_TICKET: u64 = 1 << 63;
