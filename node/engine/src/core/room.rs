//! Lets long answers wait for memory. Only the owner knows the length of an answer, and only the node
//! of the client knows whether it has room.
//!
//! 1. The shell *offers* some room in each turn, and the gateway passes a part of it on with each
//!    batch. The owner gives long answers as far as that room reaches.
//! 2. The owner refuses a further request with the length of its answer, and changes nothing.
//! 3. The request waits in its sequence in the gateway, without a deadline. The shell gets a [`Demand`].
//! 4. The shell reserves the memory and *grants* the demand. The request then runs without a limit.

use proto::cause;
use proto::message::{Answer, Request};
use proto::time::Now;

use super::Core;
use super::mail::Mail;
pub use crate::outbox::effect::{Demand, RoomEvent};
use crate::owner::Serving;
pub use crate::owner::room::SHORT_ANSWER_BYTES;
use crate::request::{Taker, Terms};

impl Core {
    /// The long answers of the next turn may take so many bytes. Before the first call there is no
    /// limit, and so no demand.
    pub const fn offer_room(&mut self, bytes: usize) {
        self.owner.without_effects().offer_room(bytes);
        self.gateway.request_batches.room = Some(bytes);
    }

    /// The next event for a client of this shard. Each demand needs a call of [`Core::handle_grant`].
    pub fn poll_room_event(&mut self) -> Option<RoomEvent> {
        self.outbox.room_events.pop_front()
    }

    /// Lets the request of a demand go on, or fail if its client has gone. Either its answer or another
    /// event follows.
    pub fn handle_grant(&mut self, demand: Demand, is_wanted: bool, now: Now) {
        self.now = now;
        match demand.number.shard() {
            shard if shard == self.config.thread => {
                self.steer_gateway(|it, cx| it.handle_grant(&demand, is_wanted, cx));
            }
            shard => self.outbox.mail(shard, Mail::Grant(demand, is_wanted)),
        }
    }

    /// Ends the grant of a request, if it has one, before the request joins a sequence again. It may queue behind
    /// one that still needs a grant, and the shell gives a client one grant at a time.
    pub(super) fn withdraw_grant(&mut self, terms: &Terms) {
        if terms.asker.is_client() && Some(terms.since) <= self.owner.room.granted_since {
            self.outbox.tell_room(RoomEvent::Withdrawal(terms.asker));
        }
    }

    /// Whether an operation that this node is about to serve keeps its place in the gateway instead, because
    /// its answer has no room.
    pub(super) fn must_await_room(&mut self, index: u16) -> bool {
        let (terms, mut request, is_granted) = self.gateway.request(index);
        if !terms.asker.is_client() {
            return false;
        }
        if is_granted {
            self.owner.room.grant(&terms, self.now);
        }
        let lacked = self.owner.lacked_room(&terms.asker, &request, self.now);
        if self.owner.serving(&mut request) == Serving::Here
            && (self.owner.shard_of(&mut request) != self.config.thread
                || self.owner.takes(&mut request))
        {
            self.gateway.note_busy(index, self.now);
        }
        lacked
            .inspect(|bytes| self.gateway.put_off(index, *bytes))
            .is_some()
    }

    /// Returns a request to its gateway, because its answer of so many `bytes` has no room.
    #[cold]
    pub(super) fn put_off(
        &mut self,
        terms: &Terms,
        request: &Request<&[u8]>,
        bytes: usize,
    ) -> Taker {
        if terms.asker.is_client() {
            self.tell_later(terms.asker, request);
            self.withdraw_grant(terms);
            self.steer_gateway(|it, cx| it.take_long(terms, request, bytes, cx));
        } else {
            let refusal = Answer::Failed(cause::lacks_room(bytes));
            self.outbox.answer(terms.asker, &refusal);
        }
        Taker::Elsewhere
    }
}
