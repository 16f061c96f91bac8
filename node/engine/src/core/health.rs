//! Answers operators' questions about a shard: its summary, and its slots in doubt.

use proto::message::health::Doubt;
use proto::message::{Message, Summary};
use proto::time::Now;
use storage::shard::Phase;

use super::Core;
use crate::operators::AdminAnswer;
use crate::operators::inquiries::Inquiry;
use crate::request::Ticket;

impl Core {
    /// The state and the load of this shard: its part in the summary of the node.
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
            shards: self.config.shards,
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
            requests: (counters.latencies.requests().plus(&self.spare_requests)).counts(),
        }
    }

    /// Asks a shard for its slots in doubt, and answers in `Effect::Admin`. A question about this
    /// node has to come to the shard that it names.
    pub fn handle_inquiry(&mut self, ticket: Ticket, inquiry: &Inquiry, now: Now) {
        self.now = now;
        let doubt = if inquiry.host == self.config.name {
            self.doubt(inquiry.accepts_loss)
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

    pub(super) fn doubt(&mut self, accepts_loss: bool) -> Doubt {
        let report = self.doubt_report();
        let slots = if accepts_loss {
            self.accept_loss(self.now)
        } else {
            report.in_doubt
        };
        Doubt {
            shards: self.config.shards,
            clock: self.clock.state(),
            slots,
            without_room: report.without_room,
            awaited: report.awaited,
        }
    }
}
