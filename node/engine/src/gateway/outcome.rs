//! Asks for the outcome of a write whose answer was lost. With `minority = refuse`, such a write is not sent again.
//!
//! A second attempt could undo the write of another client that has seen the first one. So the
//! operation becomes a read of the key, and keeps its place in its sequence. A record whose version has
//! the id of the write proves that the write was applied. Any other record proves nothing: the write
//! may have been applied and replaced.

use proto::message::{Action, Answer, Changed, Edit, FailureCode, Returned, Stored};
use proto::version::WriteId;

use super::operation::Operation;
use crate::request::failure;

/// A write that may have been applied, with all that its answer needs besides the record.
#[derive(Clone, Copy, Debug)]
pub(super) struct LostWrite {
    pub(super) id: WriteId,
    form: Form,
}

/// The kind of answer that the client expects for its write.
#[derive(Clone, Copy, Debug)]
enum Form {
    Stored,
    Changed { has_value: bool },
}

impl LostWrite {
    /// The write of an operation, if a read of its key can give its answer. A read shows no tombstone, no old value,
    /// and none of the replies of a program.
    pub(super) fn of(operation: &Operation) -> Option<Self> {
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
        // A failed read, a missing key and another write's record all leave the outcome open.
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
