//! Carries the messages about copies between frames and the owner, with their ranks.

use proto::codec;
use proto::message::copies::{Ask, Reply};
use proto::message::group::{GroupAsk, GroupReply};
use proto::message::health::ClockState;
use proto::message::{Message, ReplyTo, RequestId};
use proto::peer::NodeName;
use proto::rank::Rank;
use proto::slot::Slot;
use replication::{Effect, NO_ROUND, ReplicaOutput};

use super::Core;
use super::frames::Sender;
use super::mail::Mail;
use crate::ids::TAG_COPIES;

impl Core {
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
            self.mail_others(|| Mail::Forwarder(from.clone()));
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
                let ask = self.capabilities.fit(Message::CopiesAsk(ask));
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
                let reply = self.capabilities.fit(Message::CopiesReply(reply));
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
