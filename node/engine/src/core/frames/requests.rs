//! Decodes the requests that have reached the shard which they concern, and passes each to its machine.

use proto::codec::{self, batch, kind, request_batch};
use proto::frame::Header;
use proto::message::health::ClockState;
use proto::message::stream::Ack;
use proto::message::{Answer, Failed, FailureCode, Message, ReplyTo, Request, Role};
use proto::peer::NodeName;
use storage::store::Probe;

use super::{BrokenRule, Sender};
use crate::core::Core;
use crate::core::admission::FromPeer;
use crate::core::mail::{Mail, RequestBatch};
use crate::ids;
use crate::owner::admission::Source;
use crate::request::{Asker, failure};

impl Core {
    #[inline(never)]
    pub(in crate::core) fn take_frame(
        &mut self,
        sender: &Sender<'_>,
        header: &Header,
        body: &[u8],
    ) {
        if let Err(broken) = self.take_inbound(sender, header, body) {
            self.counters.misbehaviours += 1;
            let ReplyTo { shard, link, .. } = sender.reply;
            self.outbox.close(shard, link, broken.to_string());
        }
    }

    fn take_inbound(
        &mut self,
        sender: &Sender<'_>,
        header: &Header,
        body: &[u8],
    ) -> Result<(), BrokenRule> {
        let (reply, kind) = (sender.reply, header.kind);
        match kind {
            kind::REQUEST_BATCH | kind::VOTED_BATCH => self
                .take_request_batch(sender, header, body)
                .ok_or_else(|| request_batch::malformed(body))?,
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
            kind::ROUND_PROBE => {
                let probe = codec::round::decode_probe(&self.config.params, header, body)?;
                self.answer_round(reply, &probe);
            }
            kind::SLOTS => {
                for (header, body) in codec::split_slots(body)? {
                    let mut sender = *sender;
                    sender.reply.request = header.request;
                    self.route_frame(&sender, header, body);
                }
            }
            _ => {
                let message = self.capabilities.fit(self.decoder.decode(header, body)?);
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
                self.router.handle_next_hop(reply, from, step, now);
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
            Message::Copies(request) => {
                self.admit_copy_request(sender, *request, header.body_len as usize);
            }
            Message::Run(run) => self.take_run(sender, &run),
            Message::Probes(probes) => {
                let confirmed = self.owner.handle_probes(reply, &probes);
                self.outbox.reply(reply, &Message::Confirmed(confirmed));
            }
            Message::Report(report) => {
                if let Some(roster) = &mut self.roster {
                    roster.handle_request(from, &report, now);
                    self.outbox.reply(reply, &Message::Report(roster.answer()));
                }
            }
            Message::Level(told) => self.answer_level(reply, &told),
            Message::Rumour(rumour) => self.take_rumour(from, Some(reply), rumour),
            Message::Tunnel(tunnel) => self.take_tunnel(sender, tunnel),
            Message::Scan(scan) => {
                let page = self.page(&scan);
                self.outbox.reply(reply, &Message::Page(page));
            }
            Message::Push(push) => self.take_push(push.to_vec()),
            Message::Evict(evict) => {
                self.owner
                    .handle_demand(from, reply.request.shard(), evict, now);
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
            // The ring also refuses answers: they belong on the links that this node has dialled. No probe gets here.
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
            | Message::CopiesResponse(_)
            | Message::RunAnswers(_)
            | Message::RoundProbe(_)
            | Message::RoundAnswer(_)
            | Message::Confirmed(_)
            | Message::Summary(_)
            | Message::Page(_)
            | Message::Ack(_)
            | Message::Clock(_)
            | Message::Doubt(_)
            | Message::Late(_)
            | Message::NotOwner => {
                if let Some(ring) = &mut self.ring {
                    ring.handle_request(reply, from, &message, now)?;
                }
                self.decoder.recycle(message);
            }
        }
        Ok(())
    }

    /// Tells all shards that a host is about to leave the ring.
    fn take_leaving(&mut self, reply: ReplyTo, from: &NodeName) {
        self.mail_threads(|| Mail::Leaving(from.clone()));
        self.owner.handle_leaving(from, self.now);
        self.outbox.reply(reply, &Message::Done);
    }

    /// Serves a request batch of another node's gateway. Returns `None` if it is malformed.
    fn take_request_batch(
        &mut self,
        sender: &Sender<'_>,
        header: &Header,
        body: &[u8],
    ) -> Option<()> {
        let (mut rest, vote) = request_batch::split(header.kind, body)?;
        let (reply, start, len) = (sender.reply, 0, batch::REQUESTS_MAX);
        // The shard of the link would take the answer to another id for that of a request which it has handed over.
        if reply.shard != self.config.thread
            && !request_batch::entries(body).all(|it| ids::is_batched(it.id))
        {
            return None;
        }
        if self.peers.is_shut_out(sender.name, self.now.mono) {
            for request in request_batch::entries(body).take(len).map(|it| it.id) {
                self.outbox
                    .reply(ReplyTo { request, ..reply }, &Message::NotOwner);
            }
            return Some(());
        }
        let terms = self.terms(Asker::Gateway(reply));
        let votes = self.owner.votes_of_gateway(sender.name, vote);
        let request_batch = RequestBatch {
            terms,
            start,
            len,
            votes,
        };
        let peer = FromPeer {
            name: sender.name,
            room: batch::room_of(header),
            is_new: true,
        };
        let served = self.serve_peer(peer, &request_batch, &mut rest);
        served.filter(|()| rest.is_empty())
    }

    /// Handles a request on a key from a native client or from the gateway of another node.
    #[inline(never)]
    pub(super) fn take_sent(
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
