//! The waits of read batches. A *read batch* waits for a round before it is carried out, and only gets the votes in the
//! answers. So its reads may belong to any shard.

use std::time::Duration;

use super::Rounds;
use super::quorum::{Need, Wait};
use super::votes::Votes;
use crate::stream::route::{PeerId, QuorumId};

impl Rounds {
    /// Lets a read wait for the votes of a quorum. Returns the ticket of its read batch, which is `new_ticket` unless a
    /// batch of that quorum still waits for its probe to leave.
    #[inline]
    pub(crate) fn add_batch(&mut self, id: QuorumId, new_ticket: u32, now: Duration) -> u32 {
        let (quorum, round) = (&mut self.quorums[id.0], self.round);
        if let Some(last) = quorum.waits.back().filter(|it| it.slot.is_none()) {
            if last.round == round {
                return last.ticket;
            }
            let (ticket, is_asked) = (last.ticket, |it| self.voters[it].asked.round >= last.round);
            if !quorum.voters().any(is_asked) {
                // The batch waits behind an open probe. Its voter may count as far by now, so the quorum chooses anew.
                quorum.waits.back_mut().expect("it was just seen").round = round;
                self.want(id, Need::Votes, now);
                return ticket;
            }
        }
        let wait = Wait {
            round,
            ticket: new_ticket,
            slot: None,
            may_use_lease: false,
        };
        self.enqueue(id, wait, Need::Votes, now);
        new_ticket
    }

    /// Ends the waits of the read batches without votes: of all, or of those whose quorum has a peer.
    #[cold]
    pub(crate) fn end_batches(&mut self, with: Option<PeerId>) {
        for id in &self.busy {
            let quorum = &mut self.quorums[id.0];
            if with.is_none_or(|peer| quorum.voters().any(|it| self.voters[it].peer == peer)) {
                let batches = quorum.waits.iter().filter(|it| it.slot.is_none());
                self.voted
                    .extend(batches.map(|it| (it.ticket, Votes::NONE)));
                quorum.waits.retain(|it| it.slot.is_some());
            }
        }
        self.plan();
    }
}
