//! Passes the outputs of a shard's machines to each other and to the outbox.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::chord::{ChordOutput, Ring, RouterOutput, first_of_hosts};
use proto::codec;
use proto::message::health::ClockState;
use proto::message::scan::{Page, Scan};
use proto::message::{Answer, GetNeighbours, LookupMode, Message, Request, RequestId};
use proto::peer::{NodeName, Peer};
use replication::SharedView;

use super::Core;
use super::effect::Effect;
use super::lazy::Lazy;
use super::mail::Mail;
use crate::cluster::roster::{Roster, RosterOutput};
use crate::gateway::{Context, Gateway};
use crate::ids::{Seeker, TAG_COPIES, TAG_ROSTER};
use crate::operators::{AdminAnswer, OperatorsOutput};
use crate::request::Asker;
use crate::scan::ScanOutput;
use crate::values::Values;

impl Core {
    /// Passes the outputs of the state machines to each other until none of them has any left.
    pub(super) fn settle(&mut self) {
        loop {
            let has_moved =
                self.has_upkeep() && self.drain_ring() | self.drain_router() | self.drain_scans();
            if self.gateway.has_outputs() {
                self.drain_gateway();
            } else if !has_moved {
                break;
            }
        }
        if self.owner.is_changed() {
            self.drain_owner();
        }
        if !self.operators.is_idle() || self.roster().is_some_and(Roster::has_output) {
            self.drain_roster();
            self.drain_operators();
        }
    }

    /// Whether the machines that most requests do not concern may have outputs.
    fn has_upkeep(&self) -> bool {
        self.ring.as_ref().is_some_and(Lazy::is_changed)
            || self.router.has_output()
            || self.scans.has_output()
    }

    #[cold]
    fn drain_operators(&mut self) {
        let now = self.now;
        while let Some(output) = self.operators.poll_output(self.ring.as_deref(), now) {
            match output {
                OperatorsOutput::Ask(to, request, message) => {
                    self.outbox.send(&to, request, &message);
                }
                OperatorsOutput::Answer(ticket, answer) => self.outbox.answer_admin(ticket, answer),
            }
        }
    }

    pub(super) fn drain_owner(&mut self) {
        let now = self.now;
        self.owner.pass_log_news(now);
        while self.replica().has_output()
            && let Some(output) = self.owner.poll_copy_output()
        {
            self.send_about_copies(output);
        }

        while let Some((to, slot, evict)) = self.owner.evictor.demands.pop() {
            self.outbox.send(
                &to,
                RequestId::of(self.config.thread, TAG_COPIES, slot.number(), 0),
                &Message::Evict(evict),
            );
        }
        if self.owner.broker.has_work() {
            self.drain_broker();
        }
        if self.owner.without_effects().replica.take_opened() {
            let replica = self.owner.replica();
            self.gateway.wake_served(|slot| replica.is_serving(slot));
            return self.settle();
        }
        if self.serve_read_batches() {
            return self.settle();
        }
        self.owner.note_settled();
        while let Some(()) = self.owner.without_effects().poll_answer(
            now,
            #[inline(always)]
            |asker, answer| self.outbox.answer(asker, &answer),
        ) {}
        if self.owner.has_read_news() {
            self.pass_read_news();
        }
    }

    /// Repeats the reads that the owner cannot answer, and wakes the writes that have waited for reads.
    #[cold]
    fn pass_read_news(&mut self) {
        while let Some((terms, read)) = self.owner.displaced.pop_front() {
            self.repeat(&terms, &mut read.borrowed());
        }
        let slots = self.owner.take_ended_queues();
        if !slots.is_empty() {
            self.gateway.wake_served(|slot| slots.contains(&slot));
        }
        self.settle();
    }

    /// Takes a push that has come from another shard or host.
    pub(super) fn take_push(&mut self, push: Vec<u8>) {
        if !self.owner.broker.handle_push(&push, self.now.mono) {
            self.outbox.push(Effect::Push(push));
        }
    }

    #[cold]
    fn drain_broker(&mut self) {
        self.owner.note_tenure(self.now);
        while let Some((host, shard, push)) = self.owner.broker.poll_push() {
            if host != self.config.name {
                self.outbox.send(
                    &host,
                    RequestId::of(self.config.thread, 0, shard.into(), 0),
                    &Message::Push(&push),
                );
            } else if shard == self.config.thread {
                self.outbox.push(Effect::Push(push));
            } else if self.running.contains(shard) {
                self.outbox.mail(shard, Mail::Push(push));
            }
        }
    }

    /// Passes on another shard's answer to a request of this one.
    pub(super) fn pass_answer(&mut self, asker: Asker, answer: &Answer<&[u8]>) {
        self.end_handed_over(asker);
        self.outbox.answer(asker, answer);
    }

    /// A mailed request has ended.
    pub(super) fn end_handed_over(&mut self, asker: Asker) {
        self.handed_over.0 -= usize::from(asker.is_client());
        self.handed_over.1 -= usize::from(!asker.is_batched());
    }

    /// Tells the shard from which a read came that the answer has to wait for the disk.
    pub(super) fn tell_later(&mut self, asker: Asker, request: &Request<&[u8]>) {
        if let Asker::Front { thread, ticket } = asker
            && thread != self.config.thread
            && !request.is_write()
            && !self.confirms_reads()
        {
            self.outbox.mail(thread, Mail::Later(ticket));
        }
    }

    /// Passes on the ring's outputs, and the routing view that shard 0 makes for all shards.
    #[cold]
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
        let joiners = ring.take_joiners();
        ring.note_drained(Ring::poll_timeout);
        // Without the need for a majority, clients expect a host to serve at once, whatever others do.
        if let Some(joiners) = joiners.filter(|_| self.formats.doubt_rules.needs_majority) {
            self.mail_shards(|| Mail::Joiners(joiners.clone()));
            self.owner.expect_joiners(&joiners, self.now);
        }
        if let Some(view) = view {
            if view.is_serving() && view.hops.is_empty() {
                self.begin_seconding_if_voted();
                self.found_formats();
            }
            if view.own != self.view.own {
                self.take_neighbours(&view);
            }
            self.mail_threads(|| Mail::View(Arc::clone(&view)));
            self.take_view(&view);
        }
        has_moved
    }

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

    #[cold]
    fn drain_roster(&mut self) {
        while let Some(roster) = &mut self.roster
            && let Some(output) = roster.poll_output()
        {
            let id = RequestId::of(self.config.thread, TAG_ROSTER, 0, 0);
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
                        .send_frame(host, codec::frame(id, &Message::Report(roster.report())));
                }
                RosterOutput::Gone(hosts) => {
                    self.mail_threads(|| Mail::Gone(hosts.clone()));
                    self.take_gone(hosts);
                }
            }
        }
    }

    pub(super) fn take_gone(&mut self, hosts: BTreeSet<NodeName>) {
        let now = self.now;
        self.owner
            .steer_copies(|it, shard| it.handle_gone(hosts, shard, now));
    }

    fn note_own_slots(&mut self, view: &SharedView) {
        let (slots, are_known) = &mut self.own_slots;
        *are_known = view.is_serving() && view.own.iter().all(|it| it.arc().is_some());
        if *are_known && !std::mem::replace(slots, view.own_slots()).is_subset(slots) {
            self.slots_lost_at = self.now.mono;
        }
    }

    /// Takes over a new routing view, unless it is older than the present one.
    pub(super) fn take_view(&mut self, view: &SharedView) {
        if view.epoch >= self.view.epoch {
            self.router.set_view(Arc::clone(view));
            // The pointers to distant members change often, and no key moves with them.
            if view.own != self.view.own {
                self.follow_neighbours(view);
                self.router.retry_lookups(false, self.now);
                self.gateway.handle_view(self.now);
                self.pager.forget();
                self.ring_changed_at = self.now.mono;
                self.note_own_slots(view);
            }
            if self.clock.state() != ClockState::Comparing {
                self.owner.handle_view(view, self.now);
            }
            self.view = Arc::clone(view);
        }
    }

    #[cold]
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
                    let (home, mail) =
                        (lookup_of(&message).shard(), Mail::LookupEnd(message.into()));
                    if home == self.config.thread {
                        self.take_mail(mail, &Values::default());
                    } else if self.running.contains(home) {
                        self.outbox.mail(home, mail);
                    }
                }
                RouterOutput::Tell { to, message } => {
                    self.tell_router(to, lookup_of(&message), &message);
                }
                RouterOutput::Answer { reply, message } => self.outbox.reply(reply, &message),
                RouterOutput::Done { ticket, result } => {
                    self.counters.count_lookup(&result);
                    match Seeker::of(ticket) {
                        Seeker::Trace(number) => self.operators.traces.handle_found(number, result),
                        Seeker::Scan(id) => self.scans.handle_found(id, result, now),
                        Seeker::Gateway(id) => {
                            let rpcs = result.as_ref().map_or(0, |it| it.route.rpcs);
                            self.counters.lookup_client_rpcs += u64::from(rpcs);
                            self.steer_gateway(|it, cx| it.handle_found(id, result, cx));
                        }
                        Seeker::Ring(ticket) => {
                            if let Some(ring) = &mut self.ring {
                                ring.handle_lookup(ticket, result, now);
                            }
                        }
                    }
                }
            }
        }
        has_moved
    }

    #[inline(never)]
    fn drain_gateway(&mut self) {
        while let Some((peer, silence)) = self.gateway.unanswered.pop_front() {
            self.peers.handle_unanswered_write(peer, silence);
            self.drain_peers();
        }
        while let Some(index) = self.steer_gateway(Gateway::poll_own) {
            self.readmit(index);
        }
    }

    /// Passes an input to the gateway.
    #[inline]
    pub(super) fn steer_gateway<T>(
        &mut self,
        input: impl FnOnce(&mut Gateway, &mut Context<'_>) -> T,
    ) -> T {
        let mut cx = Context {
            router: &mut self.router,
            outbox: &mut self.outbox,
            owner: &self.owner,
            now: self.now,
        };
        input(&mut self.gateway, &mut cx)
    }

    #[cold]
    fn drain_scans(&mut self) -> bool {
        let Some(output) = self.scans.poll_output() else {
            return false;
        };
        match output {
            ScanOutput::Lookup(id, target, mode, deadline) => {
                self.router.lookup(
                    Seeker::Scan(id).ticket(),
                    target,
                    mode,
                    None,
                    deadline,
                    self.now,
                );
            }
            ScanOutput::Ask(id, to, scan) if to == self.config.name => self.take_own_scan(id, scan),
            ScanOutput::Ask(id, to, scan) => self.outbox.send(&to, id, &Message::Scan(scan)),
            ScanOutput::Done(ticket, result) => {
                self.outbox.answer_admin(ticket, AdminAnswer::Keys(result));
            }
        }
        true
    }

    /// Answers a scan of this node, here or on the shard that has its first slot.
    pub(super) fn take_own_scan(&mut self, id: RequestId, scan: Scan) {
        let home = scan.from.slot().shard(self.config.shards);
        if home != self.config.thread {
            return self.outbox.mail(home, Mail::Scan(id, scan));
        }
        let page = self.page(&scan);
        if id.shard() == home {
            self.scans
                .handle_page(id, &self.config.name, page, self.now);
        } else {
            self.outbox.mail(id.shard(), Mail::Page(id, page));
        }
    }

    pub(super) fn page(&mut self, scan: &Scan) -> Page {
        let serves = |slot| self.owner.answers_for(slot);
        self.pager
            .page(scan, self.owner.shard().store(), serves, self.now)
    }
}

/// The other hosts in the successor lists and predecessors of a view.
fn neighbours<'a>(
    view: &'a SharedView,
    own: &NodeName,
) -> impl Iterator<Item = &'a NodeName> + Clone + use<'a> {
    let near = view
        .own
        .iter()
        .flat_map(|it| it.successors.iter().chain(&it.predecessor));
    first_of_hosts(near, own).into_iter().map(Peer::name)
}

/// The lookup that a message ends. It is also the request id of the frame, so that the receiving
/// node reads from the header which shard began the lookup.
const fn lookup_of(message: &Message<'_>) -> RequestId {
    match message {
        Message::Found(found) => found.lookup,
        Message::LookupFailed(failed) => failed.lookup,
        _ => RequestId(0),
    }
}
