//! Operations whose long answers wait until this node has memory for them (`node/engine/src/core/room.rs`).
//!
//! An owner refuses such a request and tells the length of its answer. Once the operation is first in its sequence, the
//! gateway sends the shell a *demand* for that many bytes. The shell reserves them and *grants* the demand, and the
//! operation tries again, alone in its sequence. The wait for the grant counts neither towards its deadline, nor
//! towards those of the operations behind it.

use std::time::Duration;

use proto::cause;
use proto::message::{Answer, Request};
use proto::peer::NodeName;
use proto::time::Now;

use super::operation::{Length, Stage};
use super::{Context, Gateway, Step};
use crate::outbox::effect::Demand;
use crate::request::Terms;

impl Gateway {
    /// Takes a request that this shard's own store has refused for its long answer.
    pub(crate) fn take_long(
        &mut self,
        terms: &Terms,
        request: &Request<&[u8]>,
        bytes: usize,
        cx: &mut Context<'_>,
    ) {
        // The key is on this node, so later requests of the sequence would otherwise bypass the gateway.
        self.own_until = self.own_until.max(terms.deadline);
        // A request that has to queue gets no index here. It tries again in its turn, and may be refused anew.
        if let Some(index) = self.admit_request(*terms, request, Duration::MAX, cx) {
            self.put_off(index, bytes);
        }
    }

    /// The answer to an operation has found no room. The demand follows when it is first in its sequence.
    #[cold]
    pub(crate) fn put_off(&mut self, index: u16, bytes: usize) {
        let operation = self.operations.at(index);
        // After the grant, a refusal belongs to an earlier attempt. Only the request of one of this node's clients has
        // an ordering key, and only such a client can get a grant.
        if operation.length != Length::Granted && operation.ordering_key.is_some() {
            let is_new = operation.length == Length::Unknown;
            operation.length = Length::Long(bytes);
            operation.relay_at = Duration::MAX;
            self.operations.long += usize::from(is_new);
            self.requeue(index);
        }
    }

    /// The request of an operation that this node has to serve, and whether it has its grant.
    pub(crate) fn request(&mut self, index: u16) -> (Terms, Request<&[u8]>, bool) {
        let it = self.operations.at(index);
        let request = it.task.request().expect("no shard serves a lookup");
        (it.terms, request.borrowed(), it.length == Length::Granted)
    }

    /// Lets the operation of a demand go on, or fails it if its client has gone.
    pub(crate) fn handle_grant(&mut self, demand: &Demand, is_wanted: bool, cx: &mut Context<'_>) {
        let Some(index) = self.operations.find(demand.number) else {
            return;
        };
        let operation = self.operations.at(index);
        operation.length = Length::Granted;
        operation.stage = Stage::Lookup;
        // `Gateway::begin` has subtracted these bytes for the wait. They count again even if the operation fails below,
        // because its removal subtracts them.
        self.operations.held_bytes += operation.held_bytes();
        self.renew_sequence(index, cx.now);
        if is_wanted {
            self.plan(Step::Begin, index);
        } else {
            let failed = Answer::Failed(cause::lacks_room(demand.bytes));
            self.end(index, failed, cx);
        }
    }

    /// A part of a long answer has arrived, so the reads that wait for this peer are not repeated or relayed for a
    /// while. Another attempt would only fetch another copy of the answer.
    pub(crate) fn handle_chunk(&mut self, from: &NodeName, now: Now) {
        self.sending
            .insert(from.clone(), now.mono + self.relay_delay());
    }

    /// Whether the first operation in the sequence of this one waits for its grant.
    pub(super) fn waits_for_room(&mut self, index: u16) -> bool {
        let ordering_key = self.operations.at(index).ordering_key;
        let first = ordering_key.and_then(|it| self.order.all(it).next());
        first.is_some_and(|it| self.operations.at(it).stage == Stage::Room)
    }
}
