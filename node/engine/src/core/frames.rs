//! Passes each frame of a peer or native client to the core and the state machine that it concerns.
//! If a peer breaks the rules, its link is closed with the reason.
//!
//! Some functions are never inlined. Otherwise the tuned build makes one function of a megabyte out
//! of all this, and needs up to half an hour to compile it.

use std::convert::Infallible;

use proto::chord::Misbehaviour;
use proto::codec::{self, DecodeError, kind};
use proto::frame::{Frame, Header, RELAYED};
use proto::message::health::{ClockState, Doubt};
use proto::message::level::LevelReport;
use proto::message::stream::Ack;
use proto::message::{
    Answer, Failed, FailureCode, Message, ReplyTo, Request, RequestId, Role, Summary,
};
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;
use smallvec::SmallVec;
use storage::shard::Phase;
use storage::store::Probe;
use thiserror::Error;

use super::Core;
use super::effect::Effect;
use super::inbound::{self, Home, Inbound, Needs};
use super::mail::Mail;
use crate::cluster::formats::Format;
use crate::cluster::levels::TooOld;
use crate::ids::{
    self, Origin, TAG_COPIES, TAG_CRAWL, TAG_HEALTH, TAG_LEVEL, TAG_PEERS, TAG_RING, TAG_ROSTER,
    TAG_ROUTER, TAG_SCAN,
};
use crate::operators::AdminAnswer;
use crate::operators::inquiries::Inquiry;
use crate::owner::admission::{Source, is_late};
use crate::request::{AHEAD_MAX, Asker, Ticket, failure};

/// A message that its sender may not send (the peer's fault).
#[derive(Debug, Error)]
pub enum BrokenRule {
    /// The frame's body is not a valid message of its kind.
    #[error(transparent)]
    Decode(#[from] codec::DecodeError),
    /// The sender has no right to send this message.
    #[error(transparent)]
    Misbehaviour(#[from] Misbehaviour),
}

/// The sender of a frame, and where the answer goes.
#[derive(Clone, Copy)]
pub(super) struct Sender<'a> {
    pub(super) reply: ReplyTo,
    pub(super) name: &'a NodeName,
    pub(super) role: Role,
}

impl Sender<'_> {
    /// Whether the sender is a node that cannot reach the owner.
    fn relays(&self, header: &Header) -> bool {
        self.role == Role::Node && header.flags & RELAYED != 0
    }
}

impl Core {
    /// Tells the time ahead of [`Core::handle_hello`], which takes none.
    pub const fn note_time(&mut self, now: Now) {
        self.now = now;
    }

    /// A link to a node with these features is up. After an error, the shell refuses the link.
    pub fn handle_hello(
        &mut self,
        name: &NodeName,
        features: u64,
        is_dialled: bool,
    ) -> Result<(), TooOld> {
        self.steer_formats(|it| it.handle_hello(name, features, is_dialled))?;
        if is_dialled {
            self.take_features(name, features);
        }
        if *name != self.config.name {
            self.peers
                .handle_hello(name, features, is_dialled, self.now.mono);
            self.drain_peers();
            self.steer_clock(|clock, _| clock.handle_link(name));
        }
        Ok(())
    }

    /// Notes the setting `replication` of a host that this core has dialled. The largest one holds,
    /// except in an open ring, where a stranger could fill the others with copies.
    pub fn handle_replication(&mut self, host: &NodeName, replication: u8, now: Now) {
        self.now = now;
        if self.formats.is_open() {
            return;
        }
        let copies = usize::from(replication).min(usize::from(self.config.params.successors) + 1);
        self.owner
            .steer_copies(|it, shard| it.handle_replication(host, copies, shard, now));
        if let Some(ring) = self.ring.as_mut().filter(|it| it.hosts_wanted() <= copies) {
            ring.want_hosts(copies + 1);
        }
    }

    /// Removes the requests that this core has given up from frames that have waited until the link
    /// to a peer was up. Another attempt may have succeeded, and the late write would replace the
    /// writes after it. Also removes the messages that the peer is too old for.
    pub fn remove_given_up(&mut self, peer: &NodeName, frames: &mut Vec<u8>) {
        let mut kept = Vec::with_capacity(frames.len());
        let mut is_level_told = false;
        for frame in codec::frames(frames).map_while(Result::ok) {
            let kind = frame.header.kind;
            let may_leave = match inbound::rules(kind).needs {
                Needs::Nothing => true,
                Needs::Format(format) => !self.formats.is_old(peer, format),
                Needs::Peers => !self.levels().is_old(peer) && self.peers.is_linked(peer),
                Needs::SameLink => false,
            };
            if !may_leave {
                continue;
            }
            // A peer that has missed the upgrade would drop the names, and keep no ranks.
            if !is_level_told && kind::needs_upgrade(kind) {
                is_level_told = true;
                kept.extend(self.level_frames(peer));
            }
            if self.is_wanted(&frame, peer) {
                kept.extend_from_slice(frame.bytes);
            }
        }
        *frames = kept;
    }

    /// Handles frames from a link that this core accepted, and returns their number. `from` and
    /// `role` are those in the sender's certificate. The link has checked that this role may send
    /// frames of these kinds.
    pub fn handle_frames<'a>(
        &mut self,
        link: u64,
        from: &NodeName,
        role: Role,
        frames: impl IntoIterator<Item = Frame<'a>>,
        now: Now,
    ) -> usize {
        self.now = now;
        if role == Role::Node && !Origin::of(link).is_tunnel() {
            self.peers.handle_requests(from);
        }
        let core = self.config.core;
        let sender = |header: &Header| Sender {
            reply: ReplyTo {
                core,
                link,
                request: header.request,
            },
            name: from,
            role,
        };
        let serve = |core: &mut Self, requests: &mut [(Header, Request<&[u8]>)]| {
            let Ok(()) = core.handle_batch(
                requests,
                |(_, it)| &it.key,
                |core, (header, request), located| {
                    request.slot = located.slot;
                    core.take_sent(&sender(header), header, request, located.probe());
                    Ok::<_, Infallible>(())
                },
            );
        };
        let (mut requests, mut count) = (SmallVec::<[_; AHEAD_MAX]>::new(), 0);
        for Frame { header, body, .. } in frames {
            count += 1;
            if kind::is_on_key(header.kind)
                && let Ok(Message::Request(request)) =
                    codec::decode(&self.config.params, header.kind, body)
            {
                requests.push((header, request));
            } else {
                serve(self, &mut requests);
                requests.clear();
                self.route_frame(&sender(&header), header, body);
            }
        }
        serve(self, &mut requests);
        self.counters.frames_in += count as u64;
        count
    }

    /// Handles a frame that is no request on a key, or passes it to the core that it concerns.
    fn route_frame(&mut self, sender: &Sender<'_>, header: Header, body: &[u8]) {
        if header.kind == kind::LEVEL {
            self.note_level(body);
        }
        let Some(home) = self.home(&header) else {
            return self.take_frame(sender, &header, body);
        };
        let mail = Mail::Frame {
            reply: sender.reply,
            from: sender.name.clone(),
            role: sender.role,
            header,
            body: body.to_vec(),
        };
        self.outbox.mail(home, mail);
    }

    /// Takes over a peer's level before the next frames, which may have names. Core 0 answers.
    #[cold]
    fn note_level(&mut self, body: &[u8]) {
        if let Ok(Message::Level(report)) = codec::decode(&self.config.params, kind::LEVEL, body) {
            self.steer_formats(|it| it.tell(Format::Names, |it| it.handle_level(report.level)));
        }
    }

    /// Handles a frame from the link that this core dialled to `from`. An answer that breaks the
    /// rules, for example one that names a member with a wrong id, is ignored, and the shell closes
    /// the link.
    pub fn handle_answer(
        &mut self,
        from: &NodeName,
        frame: &Frame<'_>,
        now: Now,
    ) -> Result<(), BrokenRule> {
        self.now = now;
        self.counters.frames_in += 1;
        let is_pong = frame.header.kind == kind::PONG;
        let is_path = self.peers.handle_answer(from, is_pong, now.mono);
        self.drain_peers();
        self.take_answer_frame(from, frame, is_path)
    }

    /// Handles an answer. `is_path` says that it came the way that requests to its sender take now.
    #[inline(always)]
    pub(super) fn take_answer_frame(
        &mut self,
        from: &NodeName,
        frame: &Frame<'_>,
        is_path: bool,
    ) -> Result<(), BrokenRule> {
        let taken = self.take_inbound_answer(from, &frame.header, frame.body, is_path);
        taken.inspect_err(|_| self.counters.misbehaviours += 1)
    }

    #[inline(never)]
    fn take_inbound_answer(
        &mut self,
        from: &NodeName,
        header: &Header,
        body: &[u8],
        is_path: bool,
    ) -> Result<(), BrokenRule> {
        let (id, kind, now) = (header.request, header.kind, self.now);
        match Inbound::decode(&self.config.params, kind, body)? {
            Inbound::Batch(frames) => self.take_answers(from, frames)?,
            Inbound::Message(message) if ids::is_of_gateway(id) => {
                self.take_gateway_answer(id, from, &message);
            }
            // Replication counts on the order of the answers, which two paths do not keep.
            Inbound::Message(_) if id.tag() == TAG_COPIES && !is_path => {}
            Inbound::Ranked(..) | Inbound::Slots(_) if !is_path => {}
            Inbound::Message(message) => {
                self.take_answer(id, from, self.capabilities.fit(message))?;
            }
            Inbound::Ranked(rank, Message::CopiesReply(reply)) if id.tag() == TAG_COPIES => {
                self.take_reply(id, from, reply, Some(rank));
            }
            Inbound::Ranked(_, Message::CopiesReply(_)) => self.counters.stray_answers += 1,
            Inbound::Slots(answers) => {
                for (header, body) in answers {
                    self.take_inbound_answer(from, &header, body, is_path)?;
                }
            }
            Inbound::RoundAnswer(answer) => self
                .owner
                .steer_copies(|it, shard| it.handle_round_answer(from, answer, shard, now)),
            Inbound::Confirmed(confirmed) => self
                .owner
                .steer_copies(|it, shard| it.handle_confirmed(from, &confirmed, shard, now)),
            Inbound::Report(report) => {
                if let Some(roster) = &mut self.roster {
                    roster.handle_answer(from, report, now);
                }
            }
            Inbound::Level(format, level) => self.take_level(
                from,
                format,
                LevelReport {
                    level,
                    lost: Vec::new(),
                },
            ),
            Inbound::Rumour(rumour) => {
                self.peers.handle_testimony(from, &rumour, now.mono);
                self.drain_peers();
            }
            Inbound::Tunnel(tunnel) => self.take_tunnel_answer(id, from, &tunnel),
            Inbound::Ranked(..)
            | Inbound::Run(_)
            | Inbound::Append(..)
            | Inbound::Probes(_)
            | Inbound::RoundProbe(_) => {
                return Err(DecodeError::UnknownKind { kind }.into());
            }
        }
        Ok(())
    }

    /// Handles an answer that is not for the gateway.
    #[inline(never)]
    pub(super) fn take_answer(
        &mut self,
        request: RequestId,
        from: &NodeName,
        message: Message<'_>,
    ) -> Result<(), BrokenRule> {
        let now = self.now;
        match request.tag() {
            TAG_ROUTER => self.router.handle_answer(request, from, &message, now)?,
            TAG_RING => {
                if let Some(ring) = &mut self.ring {
                    ring.handle_answer(request, from, &message, now)?;
                }
            }
            TAG_ROSTER => {
                if let Some(roster) = &mut self.roster {
                    roster.handle_probed(from, matches!(message, Message::Neighbours(_)), now);
                }
            }
            TAG_PEERS => {}
            TAG_CRAWL => {
                if let Some(crawl) = &mut self.operators.crawl {
                    crawl.handle_answer(request, from, message);
                }
            }
            TAG_LEVEL | TAG_SCAN => match message {
                Message::Level(report) => self.take_level(from, Format::Names, report),
                Message::Page(page) => self.scans.handle_page(request, from, page, now),
                _ => self.counters.stray_answers += 1,
            },
            TAG_HEALTH => match message {
                Message::Clock(reading) => self.steer_clock(|clock, now| {
                    clock.handle_answer(from, request.sequence(), reading, now);
                }),
                Message::Doubt(doubt) => {
                    if let Some(ticket) = self.inquiries.end(request, from.clone()) {
                        let answer = AdminAnswer::Doubt(Some(doubt));
                        self.outbox.push(Effect::Admin { ticket, answer });
                    }
                }
                _ => self.counters.stray_answers += 1,
            },
            TAG_COPIES => match message {
                Message::CopiesReply(reply) => {
                    self.take_reply(request, from, reply, None);
                }
                Message::Done => self.owner.handle_told(from),
                Message::Ack(ack) => self
                    .owner
                    .steer_copies(|it, shard| it.handle_ack(from, &ack, shard, now)),
                _ => self.counters.stray_answers += 1,
            },
            _ => self.counters.stray_answers += 1,
        }
        Ok(())
    }

    /// The core that handles a request, if it is another one.
    fn home(&self, header: &Header) -> Option<u8> {
        let id = header.request;
        let home = match inbound::rules(header.kind).home {
            Home::Any => return None,
            Home::Ring => 0,
            Home::Asker => id.core(),
            Home::Named => u8::try_from(id.instance()).unwrap_or(0),
            Home::Slot => Slot::new(id.instance()).core(self.config.cores),
        };
        (home != self.config.core && home < self.config.cores).then_some(home)
    }

    #[inline(never)]
    pub(super) fn take_frame(&mut self, sender: &Sender<'_>, header: &Header, body: &[u8]) {
        if let Err(broken) = self.take_inbound(sender, header, body) {
            self.counters.misbehaviours += 1;
            let ReplyTo { core, link, .. } = sender.reply;
            self.outbox.close(core, link, broken.to_string());
        }
    }

    fn take_inbound(
        &mut self,
        sender: &Sender<'_>,
        header: &Header,
        body: &[u8],
    ) -> Result<(), BrokenRule> {
        let (reply, kind) = (sender.reply, header.kind);
        match Inbound::decode(&self.config.params, kind, body)? {
            Inbound::Message(message) => {
                self.take_message(sender, header, self.capabilities.fit(message))?;
            }
            Inbound::Ranked(rank, Message::CopiesAsk(ask)) => {
                self.admit_ask(sender, ask, Some(rank), body.len());
            }
            Inbound::Run(run) => self.take_run(sender, header, run)?,
            Inbound::Batch(frames) => {
                let run = codec::run::from_batch(&self.config.params, frames)?;
                self.take_run(sender, header, &run)?;
            }
            Inbound::Slots(requests) => {
                for (header, body) in requests {
                    let mut sender = *sender;
                    sender.reply.request = header.request;
                    self.route_frame(&sender, header, body);
                }
            }
            Inbound::Append(span, _) if self.clock.state() == ClockState::Comparing => {
                let is_stored = false;
                self.outbox
                    .reply(reply, &Message::Ack(Ack { span, is_stored }));
            }
            Inbound::Append(span, records) => {
                self.owner
                    .handle_append(sender.name, reply, span, &records, self.now);
            }
            Inbound::RoundProbe(probe) => self.answer_round(reply, &probe),
            Inbound::Probes(probes) => {
                let confirmed = self.owner.handle_probes(reply, &probes);
                self.outbox
                    .reply_frame(reply, codec::encode_confirmed(reply.request, &confirmed));
            }
            Inbound::Report(report) => {
                if let Some(roster) = &mut self.roster {
                    roster.handle_request(sender.name, &report, self.now);
                    let answer = roster.answer_to(sender.name);
                    self.outbox
                        .reply_frame(reply, codec::encode_report(reply.request, &answer));
                }
            }
            Inbound::Level(format, level) => self.answer_level(reply, format, level),
            Inbound::Rumour(rumour) => self.take_rumour(sender.name, Some(reply), rumour),
            Inbound::Tunnel(tunnel) => self.take_tunnel(sender, tunnel),
            Inbound::Ranked(..) | Inbound::Confirmed(_) | Inbound::RoundAnswer(_) => {
                return Err(DecodeError::UnknownKind { kind }.into());
            }
        }
        Ok(())
    }

    fn take_message(
        &mut self,
        sender: &Sender<'_>,
        header: &Header,
        message: Message<'_>,
    ) -> Result<(), BrokenRule> {
        let (reply, from, now) = (sender.reply, sender.name, self.now);
        match message {
            Message::Ping => self.outbox.reply(reply, &Message::Pong),

            // `handle_frames` serves the valid requests of a link itself.
            Message::Request(mut request) => {
                self.take_sent(sender, header, &mut request, None);
            }
            Message::Lookup(lookup) if sender.role == Role::Client => {
                self.take_lookup(Asker::Client(reply), lookup.target, lookup.mode);
            }
            Message::Lookup(lookup) if sender.relays(header) => {
                self.take_lookup(Asker::Gateway(reply), lookup.target, lookup.mode);
            }
            Message::Lookup(_) => {
                let reason = "a Lookup is a client's request; nodes send FindSuccessor".to_owned();
                let code = FailureCode::Forbidden;
                let failed = Answer::Failed(Failed { code, reason });
                self.outbox.answer(Asker::Gateway(reply), &failed);
            }
            Message::FindSuccessor(find) => {
                self.counters.lookups_relayed += 1;
                self.router.handle_find(reply, from, find, now);
            }
            Message::FindNode(target) => self.router.handle_find_node(reply, from, &target, now),
            Message::NextHop(step) => self.router.handle_next_hop(reply, &step, now),
            Message::Found(found) => self.router.handle_found(from, found, now)?,
            Message::LookupFailed(failed) => self.router.handle_lookup_failed(&failed, now),
            Message::GetSummary => {
                let summary = Box::new(self.summary());
                self.outbox.reply(reply, &Message::Summary(summary));
            }

            Message::GetClock => self
                .outbox
                .reply(reply, &Message::Clock(self.clock.reading(now))),
            Message::GetDoubt | Message::AcceptLoss => {
                let doubt = self.doubt(header.kind == kind::ACCEPT_LOSS);
                self.outbox.reply(reply, &Message::Doubt(doubt));
            }
            Message::CopiesAsk(ask) => {
                self.admit_ask(sender, ask, None, header.body_len as usize);
            }
            Message::Level(_) => {
                self.outbox
                    .reply(reply, &Message::Level(self.levels().report()));
            }
            Message::Scan(scan) => {
                let page = self.page(&scan);
                self.outbox.reply(reply, &Message::Page(page));
            }
            Message::Push(push) => drop(self.outbox.push(Effect::Push(push.to_vec()))),
            Message::Evict(evict) => {
                self.owner
                    .handle_demand(from, reply.request.core(), evict, now);
            }
            Message::Leaving => self.take_leaving(reply, from),
            Message::GetNeighbours(_) | Message::Notify(_) | Message::Join(_)
                if self
                    .ring
                    .iter()
                    .any(|it| it.is_upkeep(reply.request, &message))
                    && self.shuts_out(from) =>
            {
                // Otherwise it would win back its place after each verdict, and no host would serve its slots.
                if let Some(ring) = &mut self.ring {
                    ring.refuse(reply, &message);
                }
            }
            // The ring also refuses answers: they belong on the links that this node has dialled.
            Message::GetNeighbours(_)
            | Message::Notify(_)
            | Message::Join(_)
            | Message::Leave(_)
            | Message::Hello(_)
            | Message::Refuse(_)
            | Message::Pong
            | Message::HopAck
            | Message::NextHopAnswer(_)
            | Message::Nodes(_)
            | Message::Neighbours(_)
            | Message::JoinAnswer(_)
            | Message::Done
            | Message::Answer(_)
            | Message::CopiesReply(_)
            | Message::Summary(_)
            | Message::Page(_)
            | Message::Append(_)
            | Message::Ack(_)
            | Message::Clock(_)
            | Message::Doubt(_)
            | Message::Late { .. }
            | Message::NotOwner => {
                if let Some(ring) = &mut self.ring {
                    ring.handle_request(reply, from, &message, now)?;
                }
            }
        }
        Ok(())
    }

    /// The state and the load of this core: its part in the summary of the node.
    #[must_use]
    pub fn summary(&self) -> Summary {
        let (copies, counters) = (self.copies_report(), self.counters());
        let memory = self.shard().memory();
        let refuses_writes = match self.shard().phase() {
            Phase::Open(log) => log.lasting_refusal().is_some() || self.replica().is_disk_hung(),
            Phase::Memory => false,
            Phase::Recovering(_) | Phase::Failed(_) => true,
        };
        Summary {
            cores: self.config.cores,
            zone: self.config.copies.zone,
            refuses_writes,
            slots_served: copies.served,
            slots_unserved: copies.unserved,
            slots_lacking: copies.incomplete(),
            records: memory.records,
            store_bytes: memory.bytes_used,
            records_sent: counters.copied_records,
            bytes_sent: counters.copied_bytes,
            clock_skew_ms: self.clock_skew_ms(),
            requests: counters.latencies.requests().counts(),
        }
    }

    /// Asks a core for its slots in doubt, and answers in `Effect::Admin`. A question about this
    /// node has to come to the core that it names.
    pub fn handle_inquiry(&mut self, ticket: Ticket, inquiry: &Inquiry, now: Now) {
        self.now = now;
        let doubt = if inquiry.host == self.config.name {
            self.doubt(inquiry.accepts_loss)
        } else if self.levels().is_old(&inquiry.host) {
            Doubt::default()
        } else {
            let id = self.inquiries.begin(ticket, inquiry, now.mono);
            let message = if inquiry.accepts_loss {
                Message::AcceptLoss
            } else {
                Message::GetDoubt
            };
            return self.outbox.send(&inquiry.host, id, &message);
        };
        let answer = AdminAnswer::Doubt(Some(doubt));
        self.outbox.push(Effect::Admin { ticket, answer });
    }

    fn doubt(&mut self, accepts_loss: bool) -> Doubt {
        let report = self.doubt_report();
        let slots = if accepts_loss {
            self.accept_loss(self.now)
        } else {
            report.in_doubt
        };
        Doubt {
            cores: self.config.cores,
            clock: self.clock.state(),
            slots,
            without_room: report.without_room,
            awaited: report.awaited,
        }
    }

    /// Tells all cores that a host is about to leave the ring.
    fn take_leaving(&mut self, reply: ReplyTo, from: &NodeName) {
        self.mail_others(|| Mail::Leaving(from.clone()));
        self.owner.handle_leaving(from, self.now);
        self.outbox.reply(reply, &Message::Done);
    }

    /// Handles a request on a key from a native client or from the gateway of another node.
    #[inline(never)]
    fn take_sent(
        &mut self,
        sender: &Sender<'_>,
        header: &Header,
        request: &mut Request<&[u8]>,
        probe: Option<Probe>,
    ) {
        let reply = sender.reply;
        if let Some(refusal) = self.check_sender(sender, request) {
            return self.outbox.reply(reply, &refusal);
        }
        let (source, asker) = match sender.role {
            Role::Client => (Source::Client, Asker::Client(reply)),
            Role::Node if sender.relays(header) => (Source::Client, Asker::Gateway(reply)),
            Role::Node => {
                self.counters.owner_requests += 1;
                (Source::Peer(sender.name, reply), Asker::Gateway(reply))
            }
        };
        self.admit(source, &self.terms(asker), request, probe, None);
    }

    /// The refusal of a request that its sender may not make, or no longer.
    #[inline(always)]
    pub(super) fn check_sender(
        &self,
        sender: &Sender<'_>,
        request: &Request<&[u8]>,
    ) -> Option<Message<'static>> {
        if sender.role == Role::Client {
            request
                .is_call()
                .then(|| Message::Answer(Answer::Failed(failure(FailureCode::Forbidden))))
        } else if is_late(request, self.now) {
            // The gateway learns by how much the clocks differ.
            Some(Message::Late {
                at_ms: self.now.wall_ms,
            })
        } else if self.peers.is_shut_out(sender.name, self.now.mono) {
            // The two hosts are in different rings, although the sender's caches may not know that.
            Some(Message::NotOwner)
        } else {
            None
        }
    }
}
