//! Passes each frame of a peer or native client to the core and the state machine that it concerns.
//! If a peer breaks the rules, its link is closed with the reason.
//!
//! Some functions are never inlined. Otherwise the tuned build makes one function of a megabyte out
//! of all this, and needs up to half an hour to compile it.

use std::convert::Infallible;

use proto::chord::Misbehaviour;
use proto::codec::{self, DecodeError, batch, kind, run};
use proto::frame::{Frame, Header, RELAYED};
use proto::message::health::{ClockState, Doubt};
use proto::message::level::LevelReport;
use proto::message::report::Report;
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
use super::inbound::{self, Home, Needs};
use super::mail::{Mail, Run};
use crate::cluster::formats::Format;
use crate::cluster::levels::TooOld;
use crate::ids::{
    self, Origin, TAG_COPIES, TAG_CRAWL, TAG_HEALTH, TAG_LEVEL, TAG_PEERS, TAG_RING, TAG_ROSTER,
    TAG_ROUTER, TAG_SCAN,
};
use crate::operators::AdminAnswer;
use crate::operators::inquiries::Inquiry;
use crate::owner::admission::Source;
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
            if is_dialled {
                self.announce_probation(|peer| peer == name);
            } else {
                self.forget_probation(name);
            }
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
            if self.steer_gateway(|it, cx| it.wants(&frame, peer, cx)) {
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
        let is_prompt_pong = frame.header.kind == kind::PONG
            && ids::ping_age(frame.header.request, now.mono)
                .is_some_and(|age| self.peers.is_prompt(from, age, now.mono));
        let is_path = self.peers.handle_answer(from, is_prompt_pong, now.mono);
        self.drain_peers();
        self.take_answer_frame(from, frame, is_path)
    }

    /// Handles an answer. `is_path` says that it came the way that requests to its sender take now.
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
        match kind {
            kind::BATCH => self.steer_gateway(|it, cx| it.handle_answers(from, body, cx))?,
            // Replication counts on the order of the answers, which two paths do not keep.
            kind::RANKED_REPLY | kind::SLOTS if !is_path => {}
            kind::RANKED_REPLY => match self.decoder.decode_ranked(kind, body)? {
                (rank, Message::CopiesReply(reply)) if id.tag() == TAG_COPIES => {
                    self.take_reply(id, from, reply, Some(rank));
                }
                _ => self.counters.stray_answers += 1,
            },
            kind::SLOTS => {
                for (header, body) in codec::split_slots(body)? {
                    self.take_inbound_answer(from, &header, body, is_path)?;
                }
            }
            kind::ROUND_ANSWER => {
                let answer = codec::round::decode_answer(body)?;
                self.owner
                    .steer_copies(|it, shard| it.handle_round_answer(from, answer, shard, now));
            }
            kind::CONFIRMED => {
                let confirmed = codec::decode_confirmed(body)?;
                self.owner
                    .steer_copies(|it, shard| it.handle_confirmed(from, &confirmed, shard, now));
            }
            kind::REPORT | kind::HANG_REPORT => {
                let report = report(kind, body)?;
                if let Some(roster) = &mut self.roster {
                    roster.handle_answer(from, report, now);
                }
            }
            kind::RANK_LEVEL | kind::DELTA_LEVEL => {
                let (level, lost) = (codec::decode_rank_level(body)?, Vec::new());
                self.take_level(from, format_of(kind), LevelReport { level, lost });
            }
            kind::RUMOUR => {
                let rumour = codec::decode_rumour(body)?;
                self.peers.handle_testimony(from, &rumour, now.mono);
                self.drain_peers();
            }
            kind::TUNNEL => self.take_tunnel_answer(id, from, &codec::decode_tunnel(body)?),
            _ => match self.decoder.decode(kind, body)? {
                Message::Append(_) => return Err(DecodeError::UnknownKind { kind }.into()),
                message if ids::is_of_gateway(id) => {
                    self.steer_gateway(|it, cx| it.handle_answer(id, from, message, cx));
                }
                _ if id.tag() == TAG_COPIES && !is_path => {}
                message => self.take_answer(id, from, self.capabilities.fit(message))?,
            },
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
            TAG_ROUTER => {
                self.router.handle_answer(request, from, &message, now)?;
                self.decoder.recycle(message);
            }
            TAG_RING => {
                if let Some(ring) = &mut self.ring {
                    ring.handle_answer(request, from, &message, now)?;
                }
                self.decoder.recycle(message);
            }
            TAG_ROSTER => {
                if let (Some(roster), Some(ring)) = (&mut self.roster, &self.ring) {
                    roster.handle_probed(from, &message, ring, now);
                }
                self.decoder.recycle(message);
            }
            TAG_PEERS => {}
            TAG_CRAWL => self.operators.handle_answer(request, from, message),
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
                        self.outbox
                            .answer_admin(ticket, AdminAnswer::Doubt(Some(doubt)));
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
        let (reply, kind, params) = (sender.reply, header.kind, &self.config.params);
        let malformed = || run::malformed(body);
        match kind {
            kind::RUN => self.take_run(sender, header, body).ok_or_else(malformed)?,
            kind::BATCH => {
                let run = run::from_batch(params, body)?;
                self.take_run(sender, header, &run).ok_or_else(malformed)?;
            }
            kind::APPEND | kind::RANKED_APPEND => match codec::split_append(kind, body)? {
                // A record under another slot than that of its key would corrupt the store.
                (span, records)
                    if self.clock.state() == ClockState::Comparing
                        || records.iter().any(|it| it.key().slot() != it.slot()) =>
                {
                    let is_stored = false;
                    self.outbox
                        .reply(reply, &Message::Ack(Ack { span, is_stored }));
                }
                (span, records) => {
                    self.owner
                        .handle_append(sender.name, reply, span, &records, self.now);
                }
            },
            kind::RANKED_ASK => {
                if let (rank, Message::CopiesAsk(ask)) = self.decoder.decode_ranked(kind, body)? {
                    self.admit_ask(sender, ask, Some(rank), body.len());
                }
            }
            kind::SLOTS => {
                for (header, body) in codec::split_slots(body)? {
                    let mut sender = *sender;
                    sender.reply.request = header.request;
                    self.route_frame(&sender, header, body);
                }
            }
            kind::ROUND_PROBE => self.answer_round(reply, &codec::round::decode_probe(body)?),
            kind::PROBES => {
                let probes = codec::decode_probes(body)?;
                let confirmed = self.owner.handle_probes(reply, &probes);
                self.outbox
                    .reply_frame(reply, codec::encode_confirmed(reply.request, &confirmed));
            }
            kind::REPORT | kind::HANG_REPORT => {
                let report = report(kind, body)?;
                if let Some(roster) = &mut self.roster {
                    roster.handle_request(sender.name, &report, self.now);
                    let answer = roster.answer_to(sender.name);
                    self.outbox
                        .reply_frame(reply, codec::encode_report(reply.request, &answer));
                }
            }
            kind::RANK_LEVEL | kind::DELTA_LEVEL => {
                self.answer_level(reply, format_of(kind), codec::decode_rank_level(body)?);
            }
            kind::RUMOUR => self.take_rumour(sender.name, Some(reply), codec::decode_rumour(body)?),
            kind::TUNNEL => self.take_tunnel(sender, codec::decode_tunnel(body)?),
            _ => {
                let message = self.capabilities.fit(self.decoder.decode(kind, body)?);
                self.take_message(sender, header, message)?;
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
        if let (Message::GetNeighbours(_), Some(roster)) = (&message, &mut self.roster) {
            roster.handle_heard(from, now);
        }
        match message {
            Message::Ping => self.outbox.reply(reply, &Message::Pong),

            // `handle_frames` serves the valid requests of a link itself.
            Message::Request(mut request) => {
                self.take_sent(sender, header, &mut request, None);
            }
            Message::Lookup(lookup) if sender.role == Role::Client => {
                self.steer_gateway(|it, cx| it.handle_lookup(Asker::Client(reply), lookup, cx));
            }
            Message::Lookup(lookup) if sender.relays(header) => {
                self.steer_gateway(|it, cx| it.handle_lookup(Asker::Gateway(reply), lookup, cx));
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
            Message::NextHop(ref step) => {
                self.router.handle_next_hop(reply, step, now);
                self.decoder.recycle(message);
            }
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
            Message::Push(push) => self.outbox.push(Effect::Push(push.to_vec())),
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
                self.decoder.recycle(message);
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
        self.outbox
            .answer_admin(ticket, AdminAnswer::Doubt(Some(doubt)));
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

    /// Serves a run of another node's gateway. Returns `None` if it is malformed.
    fn take_run(&mut self, sender: &Sender<'_>, header: &Header, body: &[u8]) -> Option<()> {
        let rest = &mut Some(body).filter(|it| it.len() <= batch::BYTES_MAX)?;
        let (reply, start, len) = (sender.reply, 0, batch::REQUESTS_MAX);
        // The core of the link would take the answer to another id for that of a request which it has handed over.
        if reply.core != self.config.core && !run::entries(body).all(|it| ids::is_batched(it.id)) {
            return None;
        }
        if self.peers.is_shut_out(sender.name, self.now.mono) {
            for request in run::entries(body).take(len).map(|it| it.id) {
                self.outbox
                    .reply(ReplyTo { request, ..reply }, &Message::NotOwner);
            }
            return Some(());
        }
        let terms = self.terms(Asker::Gateway(reply));
        let run = [Mail::Run(Run { terms, start, len })];
        self.owner.without_effects().room.of_batch = batch::room_of(header);
        let served = self.serve_runs(Some(sender.name), &run, rest);
        self.owner.without_effects().room.type_suffices = None;
        served.filter(|()| rest.is_empty())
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
        let (source, asker) = match sender.role {
            Role::Client if request.is_call() => {
                let refusal = Answer::Failed(failure(FailureCode::Forbidden));
                return self.outbox.reply(reply, &Message::Answer(refusal));
            }
            Role::Client => (Source::Client, Asker::Client(reply)),
            // The two hosts are in different rings, although the sender's caches may not know that.
            Role::Node if self.peers.is_shut_out(sender.name, self.now.mono) => {
                return self.outbox.reply(reply, &Message::NotOwner);
            }
            Role::Node if sender.relays(header) => (Source::Client, Asker::Gateway(reply)),
            Role::Node => {
                self.counters.owner_requests += 1;
                (Source::Peer(sender.name), Asker::Gateway(reply))
            }
        };
        self.admit(source, &self.terms(asker), request, probe, None);
    }
}

fn report(kind: u8, body: &[u8]) -> Result<Report, DecodeError> {
    match kind {
        kind::HANG_REPORT => codec::decode_hang_report(body),
        _ => codec::decode_report(body),
    }
}

/// The format whose level a `RankLevel` or a `DeltaLevel` tells.
pub(super) const fn format_of(kind: u8) -> Format {
    match kind {
        kind::RANK_LEVEL => Format::Ranks,
        _ => Format::Deltas,
    }
}
