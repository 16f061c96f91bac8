//! Operations whose long answers wait for room: see [`crate::core::room`].
//!
//! Such an operation is under way alone in its line, like a write. The time until its grant counts
//! neither towards its deadline, nor towards those of the operations behind it.

use std::time::Duration;

use proto::cause;
use proto::chord::Router;
use proto::codec::batch;
use proto::message::{Action, Answer, Edit, Request, RequestId};
use proto::peer::NodeName;
use proto::time::Now;

use super::Gateway;
use super::operation::{Length, Stage};
use super::output::GatewayOutput;
use crate::request::{Asker, Terms};

/// A request of a client that waits until there is memory for its answer.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// Where the answer goes.
    pub asker: Asker,
    /// The length that the answer would have had.
    pub bytes: usize,
    pub(crate) number: RequestId,
}

/// A message about room to the shell that has the client.
#[derive(Clone, Copy, Debug)]
pub enum RoomEvent {
    /// A request needs a grant. An earlier grant for it has ended.
    Demand(Demand),
    /// A request joins a line again. Its grant ends, if it has one.
    Withdrawal(Asker),
}

impl RoomEvent {
    /// Where the answer to its request goes.
    #[must_use]
    pub const fn asker(&self) -> Asker {
        match *self {
            Self::Demand(Demand { asker, .. }) | Self::Withdrawal(asker) => asker,
        }
    }
}

impl Gateway {
    /// Takes a request that the shard of this core has refused for its long answer.
    pub(crate) fn take_long(
        &mut self,
        terms: &Terms,
        mut request: Request<&[u8]>,
        bytes: usize,
        router: &Router,
        now: Now,
    ) {
        self.own_until = self.own_until.max(terms.deadline);
        // Behind other operations it tries again when its turn has come.
        if let Some(number) = self.admit_request(terms, &mut request, Duration::MAX, router, now) {
            self.put_off(number, bytes);
        }
    }

    /// The answer to an operation has found no room. The demand follows when it is first in its line.
    #[cold]
    pub(crate) fn put_off(&mut self, number: RequestId, bytes: usize) {
        // After the grant, a refusal belongs to an earlier attempt.
        if let Some(operation) = self.operations.get_mut(number)
            && operation.length != Length::Granted
            && operation.line.is_some()
        {
            let is_new = operation.length == Length::Unknown;
            (operation.length, operation.relay_at) = (Length::Long(bytes), Duration::MAX);
            self.operations.long += usize::from(is_new);
            self.requeue(number);
        }
    }

    /// Lets a read wait if it was put off, or would overtake an operation that was. Returns whether it waits.
    #[inline]
    pub(crate) fn gives_way(&mut self, number: RequestId) -> bool {
        if self.operations.long == 0 {
            return false;
        }
        let read = self.operations.get_mut(number);
        if read
            .as_ref()
            .is_some_and(|it| matches!(it.length, Length::Long(_)))
        {
            return true;
        }
        let Some(line) = read
            .filter(|it| !it.began_as_write())
            .and_then(|it| it.line)
        else {
            return false;
        };
        let is_behind = self
            .order
            .earlier(line, number.instance())
            .any(|it| self.operations.at(it).length != Length::Unknown);
        if is_behind {
            self.requeue(number);
        }
        is_behind
    }

    /// The request of an operation of a client, and whether it has its grant.
    pub(crate) fn of_client(
        &mut self,
        number: RequestId,
    ) -> Option<(&Terms, Request<&[u8]>, bool)> {
        let it = self
            .operations
            .get_mut(number)
            .filter(|it| it.line.is_some())?;
        Some((
            &it.terms,
            it.task.request()?.borrowed(),
            it.length == Length::Granted,
        ))
    }

    pub(crate) fn handle_grant(&mut self, demand: &Demand, is_wanted: bool, now: Now) {
        let Some(operation) = self.operations.get_mut(demand.number) else {
            return;
        };
        (operation.length, operation.stage) = (Length::Granted, Stage::Lookup);
        self.operations.held_bytes += operation.held_bytes();
        self.renew_line(demand.number, now);
        if is_wanted {
            self.outputs.push_back(GatewayOutput::Begin(demand.number));
        } else {
            let failed = Answer::Failed(cause::lacks_room(demand.bytes));
            self.end(demand.number, failed, now);
        }
    }

    /// The owner serves the slot of an operation, but is busy. A long value has to wait for the others before
    /// it, so it gets more time. The owner may be stuck, so that has an end.
    pub(crate) fn note_busy(&mut self, number: RequestId, now: Now) {
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        // A message waits for its subscribers, and not for other long values.
        let is_message = operation
            .task
            .request()
            .is_some_and(|it| matches!(&it.action, Action::Change(it) if it.edit == Edit::Broker));
        if operation.length == Length::Granted
            || operation.held_bytes() > batch::BYTES_FULL && !is_message
        {
            let since = *operation.busy_since.get_or_insert(now.mono);
            if now.mono < since + self.request_deadline * BUSY_DEADLINES_MAX {
                self.renew_line(number, now);
            }
        }
    }

    /// A part of a long answer has arrived. To ask again or elsewhere would only fetch more copies.
    pub(crate) fn handle_chunk(&mut self, from: &NodeName, now: Now) {
        self.sending
            .insert(from.clone(), now.mono + self.relay_delay());
    }

    /// Whether the first operation in the line of this one waits for its grant.
    pub(super) fn waits_for_room(&mut self, number: RequestId) -> bool {
        let line = self.operations.at(number.instance()).line;
        let first = line.and_then(|it| self.order.all(it).next());
        first.is_some_and(|it| self.operations.at(it).stage == Stage::Room)
    }

    /// Gives all operations in the line of this one their whole time again.
    pub(super) fn renew_line(&mut self, number: RequestId, now: Now) {
        let deadline = now.mono + self.request_deadline;
        let line = self.operations.at(number.instance()).line;
        for index in line.into_iter().flat_map(|it| self.order.all(it)) {
            self.operations.at(index).terms.deadline = deadline;
        }
        self.own_until = self.own_until.max(deadline);
    }
}

const BUSY_DEADLINES_MAX: u32 = 10;
