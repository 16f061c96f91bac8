//! Decodes the answers on the links that this shard has dialled. The tag in an answer's id names the
//! machine that has asked.

use proto::codec::{self, kind};
use proto::frame::{Frame, Header};
use proto::message::{Message, RequestId};
use proto::peer::NodeName;
use proto::time::Now;

use super::BrokenRule;
use crate::core::Core;
use crate::ids::{
    self, TAG_COPIES, TAG_CRAWL, TAG_HEALTH, TAG_LEVEL, TAG_PEERS, TAG_RING, TAG_ROSTER,
    TAG_ROUTER, TAG_RUNS, TAG_SCAN,
};
use crate::operators::AdminAnswer;

impl Core {
    /// Handles a frame from the link that this shard dialled to `from`. An answer that breaks the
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
    pub(in crate::core) fn take_answer_frame(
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
        let (id, now) = (header.request, self.now);
        match header.kind {
            kind::BATCH => self.steer_gateway(|it, cx| it.handle_answers(from, body, cx))?,
            kind::ROUND_ANSWER | kind::VOTER_ANSWER => {
                let answer = codec::round::decode_answer(&self.config.params, header, body)?;
                self.owner
                    .steer_copies(|it, shard| it.handle_round_answer(from, answer, shard, now));
            }
            kind::SLOTS => {
                for (header, body) in codec::split_slots(body)? {
                    self.take_inbound_answer(from, &header, body, is_path)?;
                }
            }
            _ => match self.decoder.decode(header, body)? {
                Message::Confirmed(_) => self
                    .owner
                    .steer_copies(|it, shard| it.handle_confirmed(from, shard, now)),
                Message::Report(report) => {
                    if let Some(roster) = &mut self.roster {
                        roster.handle_answer(from, report, now);
                    }
                }
                Message::Rumour(rumour) => {
                    self.peers.handle_testimony(from, &rumour, now.mono);
                    self.drain_peers();
                }
                Message::Tunnel(tunnel) => self.take_tunnel_answer(id, from, tunnel),
                message if ids::is_of_gateway(id) => {
                    self.steer_gateway(|it, cx| it.handle_answer(id, from, message, cx));
                }
                // Replication counts on the order of the answers, which two paths do not keep.
                _ if matches!(id.tag(), TAG_COPIES | TAG_RUNS) && !is_path => {}
                message => self.take_answer(id, from, self.capabilities.fit(message))?,
            },
        }
        Ok(())
    }

    /// Handles an answer that is not for the gateway.
    #[inline(never)]
    fn take_answer(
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
                Message::Level(report) => self.take_level(from, report),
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
            TAG_COPIES | TAG_RUNS => match message {
                Message::RunAnswers(run) => {
                    for (id, response) in run.messages() {
                        self.take_response(id, from, response);
                    }
                }
                Message::CopiesResponse(response) => self.take_response(request, from, response),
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
}
