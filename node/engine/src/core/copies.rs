//! Carries the messages of replication between frames and the owner.

use proto::codec::{self, round};
use proto::message::copies::{Copied, NO_EXCHANGE, Request, Response, exchange_of};
use proto::message::health::ClockState;
use proto::message::round::RoundProbe;
use proto::message::{Message, ReplyTo, RequestId};
use proto::peer::NodeName;
use proto::slot::Slot;
use replication::{Output, Question};

use super::Core;
use super::frames::Sender;
use super::mail::Mail;
use crate::ids::TAG_COPIES;

impl Core {
    pub(super) fn take_response(&mut self, id: RequestId, from: &NodeName, mut response: Response) {
        let slot = Slot::new(id.instance());
        if matches!(&response, Response::Fetched { records } if !are_in_slot(records, slot)) {
            response = Response::Failed;
        }
        if matches!(response, Response::Held { .. }) {
            self.pager.forget_slot(slot);
        }
        self.owner
            .handle_copy_response(from, slot, exchange_of(id), response, self.now);
    }

    /// Handles a request about copies with so many `bytes`, as soon as the time is known.
    pub(super) fn admit_copy_request(
        &mut self,
        sender: &Sender<'_>,
        request: Request,
        bytes: usize,
    ) {
        let slot = Slot::new(sender.reply.request.instance());
        // A returning host is already in the ring of those that have reached it. If it went on without this
        // host, a ring that serves minorities would have two owners of the slot.
        let is_apart =
            self.shuts_out(sender.name) && !self.peers.is_returning(sender.name, self.now.mono);
        let is_claim = matches!(request, Request::Claim { .. });
        let refusal = if is_apart {
            // These answers let the sender go on without this host, whereas `Follows` would stop it.
            match request {
                Request::Offer { .. } => Response::Keep {
                    is_serving: false,
                    has_all: false,
                    are_in_sync: false,
                },
                _ => Response::Failed,
            }
        } else if matches!(&request, Request::Store { records, .. } if !are_in_slot(records, slot))
        {
            Response::Failed
        } else if is_claim && self.shields_owner(sender) {
            let host = self.config.name.clone();
            Response::Follows { host }
        } else if self.clock.state() != ClockState::Comparing {
            return self.take_copy_request(sender.name, sender.reply, request);
        } else if self.hold.push(sender.name, sender.reply, request, bytes) {
            return;
        } else {
            Response::Failed
        };
        if is_claim {
            self.owner.replica.handle_refused_claim(slot, self.now);
        }
        self.outbox
            .reply(sender.reply, &Message::CopiesResponse(refusal));
    }

    /// Whether a slot stays with its owner, because the claimant was down and has not been reached again.
    /// It may be shut out soon, and the term of its claim would fail the owner's next write. A host that
    /// is cut off itself counts all others as down, and must not refuse their claims.
    fn shields_owner(&self, claimant: &Sender<'_>) -> bool {
        let (replica, slot) = (self.replica(), Slot::new(claimant.reply.request.instance()));
        let followed = replica.share(slot).and_then(|it| it.followed());
        self.peers.is_knocking(claimant.name)
            && !replica.lacks_hosts()
            && (replica.is_serving(slot) || followed.is_some_and(|it| it != claimant.name))
    }

    /// Handles a request of another host. A host that catches up, or whose claim is refused, forwards its
    /// clients' requests, and these may arrive on any shard.
    pub(super) fn take_copy_request(&mut self, from: &NodeName, reply: ReplyTo, request: Request) {
        let slot = Slot::new(reply.request.instance());
        let is_catching_up = match request {
            Request::CatchUp { is_full, .. } => is_full || self.replica().is_serving(slot),
            _ => false,
        };
        let is_claim = matches!(request, Request::Claim { .. });
        self.owner
            .handle_copy_request(from, reply, request, self.now);
        let is_refused = is_claim && self.replica().detour(slot, self.now.mono).is_some();
        if (is_catching_up || is_refused) && !self.owner.may_forward(from, slot) {
            self.owner.forwarders.insert(from.clone());
            self.mail_shards(|| Mail::Forwarder(from.clone()));
        }
    }

    pub(super) fn send_about_copies(&mut self, output: Output) {
        let id =
            |slot: u16, exchange| RequestId::of(self.config.thread, TAG_COPIES, slot, exchange);
        match output {
            Output::Request { .. } | Output::Response { .. } => self.send_in_runs(output),
            // The slot with the number of a shard is on that shard.
            Output::Append { to, shard, frame } => self
                .outbox
                .send_frame(to, frame.finish(id(shard.into(), NO_EXCHANGE))),
            Output::Ack { to, ack } => self.outbox.reply(to, &Message::Ack(ack)),
            Output::Leaving { to } => self.outbox.send(&to, id(0, 0), &Message::Leaving),
            Output::Unknown { .. } | Output::SetAside { .. } | Output::Drop { .. } => {
                unreachable!("the owner keeps these to itself")
            }
        }
    }

    /// Sends the probes for all reads of the turn, together with its other frames.
    pub(super) fn send_round(&mut self) {
        if self.gateway.len() > 0 || !self.replica().is_quiet() {
            self.settle();
        }
        let replica = &mut self.owner.without_effects().replica;
        replica.begin_round(|host| self.outbox.has_frames_to(host));
        let id = |slot| RequestId::of(self.config.thread, TAG_COPIES, slot, NO_EXCHANGE);
        while let Some((to, question)) = replica.poll_question() {
            let out = self.outbox.frames_to(to);
            match question {
                // The slot with the number of a shard is on that shard.
                Question::Round(shard, probe) => round::encode_probe(out, id(shard.into()), &probe),
                Question::Slots(probes) => codec::encode(
                    out,
                    id(probes.slots[0].0.number()),
                    &Message::Probes(probes),
                ),
            }
        }
    }

    pub(super) fn answer_round(&mut self, reply: ReplyTo, probe: &RoundProbe) {
        let owner = match self.replica().delays_claims() {
            true => &mut *self.owner,
            false => self.owner.without_effects(),
        };
        let answer = owner.handle_round(probe, self.now);
        round::encode_answer(self.outbox.frames_on(reply), reply.request, &answer);
    }
}

/// The store files a record under the slot that its sender names, and removes it from the slot of its key.
/// A difference would corrupt the lists of both slots.
fn are_in_slot(records: &[Copied], slot: Slot) -> bool {
    records.iter().all(|record| record.entry.key.slot() == slot)
}
