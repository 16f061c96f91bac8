//! Passes the requests in a batch to the owner, and the answers in a batch to the gateway.

use std::convert::Infallible;

use proto::codec::{self, batch};
use proto::frame::{Frame, Header};
use proto::message::{Answer, FailureCode, Message, ReplyTo, Request, RequestId};
use proto::peer::NodeName;
use proto::planted::{self, Shortcut};
use proto::slot::Slot;
use smallvec::SmallVec;

use super::Core;
use super::frames::{BrokenRule, Sender};
use crate::gateway::batches::{room_of, set_room};
use crate::request::{AHEAD_MAX, Asker, Taker, failure};

impl Core {
    /// Serves the requests of another node's gateway.
    #[inline(never)]
    pub(super) fn take_batch(
        &mut self,
        sender: &Sender<'_>,
        header: &Header,
        body: &[u8],
    ) -> Result<(), BrokenRule> {
        self.owner.room.of_batch = room_of(header);
        let (mut requests, mut refused) = (SmallVec::<[_; AHEAD_MAX]>::new(), Vec::new());
        for (index, frame) in batch::frames(body).enumerate() {
            let Frame {
                header, body: part, ..
            } = frame?;
            match codec::decode(&self.config.params, header.kind, part)? {
                Message::Request(request) if index < batch::REQUESTS_MAX => {
                    requests.push((header, request));
                }
                _ => return Err(batch::malformed(body).into()),
            }
            if requests.len() == AHEAD_MAX {
                self.serve_batched(sender, &mut requests, &mut refused);
                requests.clear();
            }
        }
        self.serve_batched(sender, &mut requests, &mut refused);
        self.owner.room.type_suffices = None;
        Ok(())
    }

    /// `refused` has the slots of the earlier requests in the batch that the shard has not carried out.
    fn serve_batched(
        &mut self,
        sender: &Sender<'_>,
        requests: &mut [(Header, Request<&[u8]>)],
        refused: &mut Vec<Slot>,
    ) {
        let Ok(()) = self.handle_batch(
            requests,
            |(_, it)| &it.key,
            |core, (header, request), located| {
                request.slot = located.slot;
                let reply = ReplyTo {
                    request: header.request,
                    ..sender.reply
                };
                if header.flags & batch::TYPE_SUFFICES != 0 {
                    core.owner.room.type_suffices = Some(Asker::Gateway(reply));
                }
                let follows =
                    header.flags & batch::FOLLOWS != 0 && !planted::takes(Shortcut::FollowerRuns);
                if follows && refused.contains(&request.slot()) {
                    core.refuse_batched(reply);
                } else if core.take_sent(
                    &Sender { reply, ..*sender },
                    header,
                    request,
                    located.probe(),
                ) != Taker::Shard
                {
                    refused.push(request.slot());
                }
                Ok::<_, Infallible>(())
            },
        );
    }

    /// Refuses all requests of a batch that has not reached their core.
    #[cold]
    pub(super) fn refuse_batch(&mut self, reply: ReplyTo, body: &[u8]) {
        for frame in batch::frames(body).map_while(Result::ok) {
            self.refuse_batched(ReplyTo {
                request: frame.header.request,
                ..reply
            });
        }
    }

    #[cold]
    fn refuse_batched(&mut self, reply: ReplyTo) {
        let answer = Answer::Failed(failure(FailureCode::Overloaded));
        self.outbox.answer(Asker::Gateway(reply), answer);
    }

    /// Handles the answers of an owner.
    #[inline(never)]
    pub(super) fn take_batch_of_answers(
        &mut self,
        from: &NodeName,
        body: &[u8],
    ) -> Result<(), BrokenRule> {
        for frame in batch::frames(body) {
            let Frame { header, body, .. } = frame?;
            let message = codec::decode(&self.config.params, header.kind, body)?;
            self.take_gateway_answer(header.request, from, message);
        }
        Ok(())
    }

    #[inline(always)]
    pub(super) fn take_gateway_answer(
        &mut self,
        id: RequestId,
        from: &NodeName,
        message: Message<'_>,
    ) {
        let (gateway, router) = (&mut self.gateway, &mut self.router);
        if let Some((asker, answer)) = gateway.handle_answer(id, from, message, router, self.now) {
            self.outbox.answer(asker, answer);
        }
    }

    /// Appends a frame to `out`, without the requests that the gateway has given up meanwhile.
    pub(super) fn keep_wanted(&mut self, frame: &Frame<'_>, peer: &NodeName, out: &mut Vec<u8>) {
        if frame.header.kind != codec::kind::BATCH {
            if self.is_wanted(&frame.header, peer) {
                out.extend_from_slice(frame.bytes);
            }
            return;
        }
        // The peer may have started again with an older program, which would not keep the order.
        let is_taken = self.gateway.batches.are_taken_by(peer);
        let start = is_taken.then(|| batch::begin(out, frame.header.request));
        for part in batch::frames(frame.body).map_while(Result::ok) {
            if !self.is_wanted(&part.header, peer) {
                continue;
            }
            if is_taken || part.header.flags & batch::FOLLOWS == 0 {
                out.extend_from_slice(part.bytes);
            } else {
                self.gateway.back_off(part.header.request, self.now);
            }
        }
        if let Some(start) = start {
            batch::close(out, start);
            set_room(&mut out[start..], room_of(&frame.header));
        }
    }
}
