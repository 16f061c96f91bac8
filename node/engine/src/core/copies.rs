//! Carries the messages about copies between frames and the owner, with their ranks.

use proto::codec::{self, kind};
use proto::message::copies::{Ask, Reply};
use proto::message::group::{GroupAsk, GroupReply};
use proto::message::health::ClockState;
use proto::message::{Message, ReplyTo, RequestId};
use proto::peer::NodeName;
use proto::rank::Rank;
use proto::slot::Slot;
use replication::{Effect, NO_ROUND, ReplicaOutput};

use super::exchange::for_ring;
use super::frames::{BrokenRule, Sender};
use super::{Core, TAG_COPIES};
use crate::mail::Mail;

impl Core {
    #[inline(never)]
    pub(super) fn take_slot_answers(
        &mut self,
        from: &NodeName,
        body: &[u8],
    ) -> Result<(), BrokenRule> {
        for (header, body) in codec::split_slots(body)? {
            if header.kind == kind::RANKED_REPLY {
                self.take_ranked_answer(header.request, from, body)?;
                continue;
            }
            let message = codec::decode(&self.config.params, header.kind, body)?;
            self.take_answer(header.request, from, for_ring(message, &self.levels))?;
        }
        Ok(())
    }

    #[inline(never)]
    pub(super) fn take_ranked_answer(
        &mut self,
        request: RequestId,
        from: &NodeName,
        body: &[u8],
    ) -> Result<(), BrokenRule> {
        match codec::decode_ranked(&self.config.params, kind::RANKED_REPLY, body)? {
            (rank, Message::CopiesReply(reply)) if request.tag() == TAG_COPIES => {
                self.take_reply(request, from, (reply, Some(rank)));
            }
            _ => self.counters.stray_answers += 1,
        }
        Ok(())
    }

    #[inline(never)]
    pub(super) fn take_confirmed(
        &mut self,
        from: &NodeName,
        body: &[u8],
    ) -> Result<(), BrokenRule> {
        self.owner
            .handle_confirmed(from, &codec::decode_confirmed(body)?, self.now);
        Ok(())
    }

    /// Handles an answer about the copies of a slot.
    pub(super) fn take_reply(
        &mut self,
        request: RequestId,
        from: &NodeName,
        reply: (Reply, Option<Rank>),
    ) {
        if matches!(
            reply.0,
            Reply::Held { .. } | Reply::Group(GroupReply::Held { .. })
        ) {
            self.pager.forget_slot(Slot::new(request.instance()));
        }
        self.owner
            .handle_ranked_reply(from, request, reply, self.now);
    }

    /// Handles a request that only a ring with ranks has.
    #[inline(never)]
    pub(super) fn take_ranked(
        &mut self,
        sender: &Sender<'_>,
        kind: u8,
        body: &[u8],
    ) -> Result<(), BrokenRule> {
        let reply = sender.reply;
        if kind == kind::PROBES {
            let confirmed = self
                .owner
                .handle_probes(reply, &codec::decode_probes(body)?);
            self.outbox
                .reply_frame(reply, codec::encode_confirmed(reply.request, &confirmed));
        } else if let (rank, Message::CopiesAsk(ask)) =
            codec::decode_ranked(&self.config.params, kind, body)?
        {
            self.admit_ask(sender, (ask, Some(rank)), body.len());
        }
        Ok(())
    }

    /// Handles a request about copies with so many `bytes`, as soon as the time is known.
    pub(super) fn admit_ask(
        &mut self,
        sender: &Sender<'_>,
        ask: (Ask, Option<Rank>),
        bytes: usize,
    ) {
        let refusal = if self.shuts_out(sender.name) {
            // These answers let the sender go on without this host, whereas `Follows` would stop it.
            match ask.0.bare() {
                Ask::Spare { .. } | Ask::Group(GroupAsk::Offer { .. }) => Reply::Keep {
                    is_serving: false,
                    has_all: false,
                    are_level: false,
                },
                _ => Reply::Failed,
            }
        } else if self.clock.state() != ClockState::Comparing {
            return self.take_ask(sender.name, sender.reply, ask);
        } else if self.hold.push(sender.name, sender.reply, ask, bytes) {
            return;
        } else {
            Reply::Failed
        };
        self.outbox
            .reply(sender.reply, &Message::CopiesReply(refusal));
    }

    /// Handles a request of another host. One that catches up, or whose claim is refused, passes its
    /// clients' requests on, and these may arrive on any core.
    pub(super) fn take_ask(
        &mut self,
        from: &NodeName,
        reply: ReplyTo,
        (ask, rank): (Ask, Option<Rank>),
    ) {
        let slot = Slot::new(reply.request.instance());
        let is_ward = matches!(ask, Ask::Group(GroupAsk::CatchUp { is_full, .. }) if is_full || self.replica().is_serving(slot));
        let is_claim = matches!(ask.bare(), Ask::Claim { .. });
        self.owner
            .handle_ranked_ask(from, reply, (ask, rank), self.now);
        let is_refused = is_claim && self.replica().detour(slot, self.now.mono).is_some();
        if (is_ward || is_refused) && !self.owner.is_heir(from, slot) {
            self.owner.add_ward(from.clone());
            for to in (0..self.config.cores).filter(|it| *it != self.config.core) {
                self.outbox.mail(to, Mail::Ward(from.clone()));
            }
        }
    }

    /// Sends a message about the copies of a slot.
    pub(super) fn send_about_copies(&mut self, Effect { output, rank, .. }: Effect) {
        let id = |slot: u16, round| RequestId::of(self.config.core, TAG_COPIES, slot, round);
        match output {
            ReplicaOutput::Ask {
                to,
                slot,
                round,
                ask,
            } => {
                let ask = for_ring(Message::CopiesAsk(ask), &self.levels);
                self.outbox.note_slot();
                let id = id(slot.number(), round);
                match rank {
                    Some(rank) => self
                        .outbox
                        .send_short(&to, &codec::encode_ranked(id, rank, &ask)),
                    None => self.outbox.send(&to, id, &ask),
                }
            }
            ReplicaOutput::Reply { to, reply } => {
                self.outbox.note_slot();
                let reply = for_ring(Message::CopiesReply(reply), &self.levels);
                match rank {
                    Some(rank) => self
                        .outbox
                        .reply_frame(to, codec::encode_ranked(to.request, rank, &reply)),
                    None => self.outbox.reply(to, &reply),
                }
            }
            // The slot with the number of a core is on that core.
            ReplicaOutput::Append {
                to,
                core: theirs,
                frame,
            } => self
                .outbox
                .send_frame(to, frame.finish(id(theirs.into(), NO_ROUND))),
            ReplicaOutput::Ack { to, ack } => self.outbox.reply(to, &Message::Ack(ack)),
            ReplicaOutput::Leaving { to } => {
                self.outbox.send(&to, id(0, 0), &Message::Leaving);
            }
            ReplicaOutput::Stored { .. }
            | ReplicaOutput::Unknown { .. }
            | ReplicaOutput::SetAside { .. }
            | ReplicaOutput::Drop { .. } => unreachable!("the owner keeps these to itself"),
        }
    }

    /// Sends the probes of the requests so far.
    pub(super) fn send_probes(&mut self) {
        while let Some((to, probes)) = self.owner.poll_probes() {
            let id = RequestId::of(
                self.config.core,
                TAG_COPIES,
                probes.slots[0].0.number(),
                NO_ROUND,
            );
            self.outbox
                .send_short(to, &codec::encode_probes(id, &probes));
        }
    }
}
