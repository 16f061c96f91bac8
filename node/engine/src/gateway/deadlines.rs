//! Extends the deadlines of a sequence that is slow, although its owner answers.

use proto::codec::batch;
use proto::time::Now;

use super::Gateway;
use super::operation::Length;

impl Gateway {
    /// The owner serves the slot of an operation, but is busy. A long value waits there until the replicas have taken
    /// earlier ones, and a long message waits for its subscribers. So their sequences get more time. The extensions are
    /// limited, because the owner may be stuck.
    pub(crate) fn note_busy(&mut self, index: u16, now: Now) {
        let operation = self.operations.at(index);
        if operation.length == Length::Granted || operation.held_bytes() > batch::BYTES_FULL {
            let since = *operation.busy_since.get_or_insert(now.mono);
            if now.mono < since + self.request_deadline * RENEWED_DEADLINES_MAX {
                self.renew_sequence(index, now);
            }
        }
    }

    /// An owner has carried out this operation, which is about to end. On a detour a sequence goes one request at a
    /// time, so a long one outlasts its deadline although each request is quick. So the rest gets more time. The
    /// extensions are limited, because the client may have given up its writes.
    pub(crate) fn note_progress(&mut self, index: u16, now: Now) {
        let it = self.operations.at(index);
        // A renewal walks the whole sequence, so it waits until half of the time is over.
        if it.ordering_key.is_some()
            && it.terms.deadline < now.mono + self.request_deadline / 2
            && now.mono < it.terms.since + self.request_deadline * RENEWED_DEADLINES_MAX
        {
            self.renew_sequence(index, now);
        }
    }

    /// Gives all operations in the sequence of this one their whole time again.
    pub(super) fn renew_sequence(&mut self, index: u16, now: Now) {
        let deadline = now.mono + self.request_deadline;
        let ordering_key = self.operations.at(index).ordering_key;
        for index in ordering_key.into_iter().flat_map(|it| self.order.all(it)) {
            let terms = &mut self.operations.at(index).terms;
            // A reload may have lowered the setting.
            terms.deadline = terms.deadline.max(deadline);
        }
        self.own_until = self.own_until.max(deadline);
    }
}

/// A busy owner, or progress, renews the deadline of an operation for at most so many times `request_deadline`.
const RENEWED_DEADLINES_MAX: u32 = 10;
