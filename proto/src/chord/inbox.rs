//! The incoming messages of a member. Requests and answers are checked against the rules and passed
//! to the right operation. Broken links and dead members are handled here too.

use std::time::Duration;

use crate::message::{Answer, Failed, FailureCode, Message, Neighbours, ReplyTo, RequestId};
use crate::peer::{NodeName, Peer};
use crate::time::Now;

use super::Phase;
use super::asks::{Ask, Purpose};
use super::member::Chord;
use super::misbehaviour::{
    Misbehaviour, REQUEST_EXPECTED, answers_as, answers_for, speaks_for, unexpected,
};

impl Chord {
    /// Handles a request for this virtual node: `GetNeighbours`, `Notify`, `Join` or `Leave`.
    pub fn handle_request(
        &mut self,
        reply: ReplyTo,
        from: &NodeName,
        message: &Message<'_>,
        now: Now,
    ) -> Result<(), Misbehaviour> {
        match message {
            Message::GetNeighbours(_) => {
                // Crawls have another tag in their request ids, and get the plain list.
                let successors = if reply.request.tag() == self.asks.next_id().tag() {
                    self.hear(from, reply.request, now.mono);
                    self.successors.for_neighbour()
                } else {
                    self.successors.peers().to_vec()
                };
                self.answer_neighbours(reply, successors);
            }
            Message::Notify(notify) => {
                speaks_for(from, "Notify", &notify.candidate)?;
                self.rectify(&notify.candidate, now.mono);
            }
            Message::Join(join) => {
                speaks_for(from, "Join", &join.joiner)?;
                self.answer_join(reply, &join.joiner, now.mono);
            }
            Message::Leave(leave) => {
                speaks_for(from, "Leave", &leave.leaver)?;
                self.answer(reply, Message::Done);
                self.neighbour_left(leave, now.mono);
            }
            _ => return unexpected(from, REQUEST_EXPECTED),
        }
        Ok(())
    }

    /// Handles the answer to one of this member's requests.
    pub fn handle_answer(
        &mut self,
        request: RequestId,
        from: &NodeName,
        message: &Message<'_>,
        now: Now,
    ) -> Result<(), Misbehaviour> {
        let Some(ask) = self.asks.asked(request) else {
            // The answer is too late for its request, but it still shows that the member is alive.
            if let Message::Neighbours(said) = message
                && said.member.name() == from
            {
                self.predecessor_alive(&said.member, now.mono);
            }
            return Ok(());
        };
        answers_for(from, ask.to.name())?;
        let Some(ask) = self.asks.close(request, now.mono) else {
            return Ok(());
        };
        let verdict = self.apply_answer(&ask, message, now.mono);
        if verdict.is_err() {
            self.member_dead(&ask, now.mono);
        }
        verdict
    }

    /// `node` could not be dialled, or the link to it broke.
    pub fn handle_unreachable(&mut self, node: &NodeName, now: Now) {
        let asking = self.asks.is_asking(node);
        for ask in self.asks.break_link(node, now.mono) {
            self.node_dead(&ask, now.mono);
        }
        self.drop_fingers(node, now.mono);
        let is_head = self
            .successors
            .head()
            .is_some_and(|head| head.name() == node);
        if is_head && !asking {
            self.hasten_round(now.mono, Duration::ZERO);
        }
    }

    fn apply_answer(
        &mut self,
        ask: &Ask,
        message: &Message<'_>,
        now: Duration,
    ) -> Result<(), Misbehaviour> {
        match (ask.purpose, message) {
            (_, Message::Answer(Answer::Failed(_))) => self.member_absent(ask, now),
            (Purpose::Head, Message::Neighbours(said)) => {
                answers_as(&said.member, &ask.to)?;
                self.head_answered(&ask.to, said, now);
            }
            (Purpose::Candidate, Message::Neighbours(said)) => {
                answers_as(&said.member, &ask.to)?;
                self.candidate_answered(&ask.to, said, now);
            }
            (Purpose::Predecessor, Message::Neighbours(said)) => {
                answers_as(&said.member, &ask.to)?;
                self.predecessor_alive(&ask.to, now);
            }
            (Purpose::Join, Message::JoinAnswer(said)) => self.join_answered(ask, said, now)?,
            (Purpose::Leave, Message::Done) => self.leave_answered(),
            _ => return unexpected(ask.to.name(), "an answer to the request was expected"),
        }
        Ok(())
    }

    /// The host of `ask.to` is dead, and so are all of its members.
    pub(super) fn node_dead(&mut self, ask: &Ask, now: Duration) {
        self.cache.failed(ask.to.name());
        if self.phase == Phase::Member {
            if self.successors.remove_node(ask.to.name()) {
                self.changed();
            }
            self.drop_fingers(ask.to.name(), now);
            self.news.gone = Some(ask.to.name().clone());
        }
        self.member_dead(ask, now);
    }

    /// The member `ask.to` is dead. The next rounds do not wait for it again.
    pub(super) fn member_dead(&mut self, ask: &Ask, now: Duration) {
        if matches!(ask.purpose, Purpose::Head | Purpose::Candidate) {
            self.mark_dead(&ask.to, now);
        }
        self.member_absent(ask, now);
    }

    /// The member `ask.to` is dead, or its host has refused. A refusal is not remembered: it may end
    /// at any moment, as when that host can dial this one again, and to ask again costs no timeout.
    fn member_absent(&mut self, ask: &Ask, now: Duration) {
        match ask.purpose {
            Purpose::Head => self.head_absent(&ask.to, now),
            Purpose::Candidate => self.candidate_absent(&ask.to, now),
            Purpose::Predecessor => self.predecessor_dead(&ask.to, now),
            Purpose::Join => self.join_failed(now),
            Purpose::Leave => self.leave_answered(),
        }
    }

    pub(super) fn answer_neighbours(&mut self, reply: ReplyTo, successors: Vec<Peer>) {
        let message = match self.phase {
            Phase::Member => Message::Neighbours(Neighbours {
                member: self.me.clone(),
                predecessor: self.predecessor.clone(),
                successors,
                cluster_port: self.config.cluster_port,
            }),
            _ => not_member(&self.me),
        };
        self.answer(reply, message);
    }
}

/// The answer of a host that has no such member in the ring.
pub(super) fn not_member(who: &Peer) -> Message<'static> {
    Message::Answer(Answer::Failed(Failed {
        code: FailureCode::NotMember,
        reason: format!("{who} is not a member of the ring"),
    }))
}
