//! Asks for the outcome of a write whose answer was lost, where a write is never sent twice.
//!
//! A second attempt could undo the write of another client that has seen the first one. So the
//! operation becomes a read of the key, and keeps its place in its line. A record whose version has
//! the id of the write proves that the write was applied. Any other record proves nothing: the write
//! may have been applied and replaced.

use proto::chord::Router;
use proto::message::{
    Action, Answer, Changed, Edit, FailureCode, ReplyTo, Request, RequestId, Returned, Stored,
};
use proto::time::Now;
use proto::version::WriteId;

use super::Gateway;
use super::operation::Operation;
use crate::request::{Asker, Terms, failure};

/// A write that may have been applied, with all that its answer needs besides the record.
#[derive(Clone, Copy, Debug)]
pub(super) struct LostWrite {
    id: WriteId,
    form: Form,
}

#[derive(Clone, Copy, Debug)]
enum Form {
    Stored,
    Changed { has_value: bool },
}

impl LostWrite {
    /// `None` if no read can give the answer: a read shows no tombstone, no old value, and none of
    /// the replies of a program.
    fn of(operation: &Operation) -> Option<Self> {
        let (id, form) = match &operation.task.request()?.action {
            Action::Put { write, .. } => (*write, Form::Stored),
            Action::Change(it)
                if it.returned != Returned::Old
                    && it.edit != Edit::Delete
                    && !it.edit.is_call() =>
            {
                let has_value = it.returned == Returned::New;
                (it.write, Form::Changed { has_value })
            }
            Action::Get | Action::Delete { .. } | Action::Change(_) => return None,
        };
        Some(Self { id, form })
    }

    /// The answer to the write, given the answer to the read. A read does not tell how many hosts
    /// have the record, so the answer promises one.
    #[cold]
    pub(super) fn answer(self, read: Answer<&[u8]>) -> Answer<&[u8]> {
        let own = read.into_found().map(|(_, found)| found);
        let Some(found) = own.filter(|it| self.id.has_version(&it.version)) else {
            return Answer::Failed(failure(FailureCode::Unknown));
        };
        match self.form {
            Form::Stored => Answer::Stored(Stored {
                version: found.version,
                hosts: 1,
                route: found.route,
            }),
            Form::Changed { has_value } => Answer::Changed(Changed {
                is_applied: true,
                version: found.version,
                expiry_ms: found.expiry_ms,
                value_bytes: u32::try_from(found.value.len()).unwrap_or(u32::MAX),
                hosts: 1,
                route: found.route,
                value: has_value.then_some(found.value),
            }),
        }
    }
}

impl Gateway {
    /// Gives up a request that is not sent again. For the write of a client, a read of its key
    /// follows if that may tell the outcome.
    pub(super) fn give_up(&mut self, number: RequestId, router: &mut Router, now: Now) {
        let patience = self.relay_patience();
        let Some(operation) = self.operations.get_mut(number) else {
            return;
        };
        let may_ask = operation.is_sent_once && operation.terms.asker.is_client();
        let Some(write) = LostWrite::of(operation).filter(|_| may_ask) else {
            return self.fail(number, FailureCode::NoRoute, now);
        };
        (operation.terms.is_doubtful, operation.relay_at) = (true, now.mono + patience);
        if let Some(number) = self.operations.turn_into_read(number, write) {
            self.pause(number, router, now);
        }
    }

    /// Asks a shard of this node for an outcome as if it were a peer, so that its answer comes back
    /// here and does not go to the client. The operation stays, under a new number.
    pub(super) fn ask_shard(
        &mut self,
        number: RequestId,
        router: &Router,
        now: Now,
    ) -> Option<(Terms, Request<Vec<u8>>)> {
        let (request, operation) = self.operations.next_attempt(number)?;
        let name = &self.config.name;
        operation.expect_owner(name, router.rtt().timeout(name), 0, now);
        self.sweep.expect(operation.due());
        let terms = Terms {
            asker: Asker::Gateway(ReplyTo {
                core: request.core(),
                link: OWN_LINK,
                request,
            }),
            since: now.mono,
            deadline: operation.terms.deadline,
            is_doubtful: false,
        };
        Some((terms, operation.task.request()?.clone()))
    }
}

/// Stands for the link on which the shards of this node answer its gateway. Neither the shell nor a
/// tunnel uses this number.
pub(crate) const OWN_LINK: u64 = 0xffff_fffd << u32::BITS;
