//! Bounds the bytes on their way to a replica. While it has a backlog, long writes wait and short ones
//! pass. A delta counts as long if a long base has to precede it.

use proto::key::Key;
use proto::message::{Action, Edit, Failed, FailureCode, Request};
use proto::slot::Slot;
use proto::time::Now;
use storage::store::record::Record;

use super::Owner;
use super::room::SHORT_ANSWER_BYTES;
use crate::request::failure;

impl Owner {
    /// Whether a request has to wait, as far as that shows before it runs.
    #[inline]
    pub(super) fn waits_for_backlog(&mut self, request: &Request<&[u8]>, now: Now) -> bool {
        let (bytes, may_be_delta) = match &request.action {
            Action::Get | Action::Delete { .. } => return false,
            Action::Put { value, .. } => (value.len(), false),
            Action::Change(it) => (
                it.operand.len(),
                matches!(it.edit, Edit::Keep | Edit::Append),
            ),
        };
        let is_long = bytes > SHORT_ANSWER_BYTES;
        (is_long || may_be_delta)
            && request.is_write()
            && self.must_wait(&request.key, is_long, now)
    }

    /// Sends the bases for the deltas of a program. It fails if the program has to wait and run again.
    /// The bases so far are not sent again then.
    pub(super) fn admit_writes(
        &mut self,
        slot: Slot,
        records: &[Record<'_>],
        now: Now,
    ) -> Result<(), Failed> {
        for delta in records.iter().filter(|it| it.is_delta()) {
            if self.must_wait(&delta.key, false, now) {
                return Err(failure(FailureCode::Overloaded));
            }
            self.send_base(slot, &delta.key, delta.name, now);
        }
        let bytes: usize = records.iter().map(Record::content_bytes).sum();
        match bytes > SHORT_ANSWER_BYTES && self.replica.is_backlogged(slot, now) {
            true => Err(failure(FailureCode::Overloaded)),
            false => Ok(()),
        }
    }

    /// Call this before a delta is applied.
    pub(super) fn send_base(&mut self, slot: Slot, key: &Key, name: Option<&[u8]>, now: Now) {
        if !self.replica.needs_base(slot, key) {
            return;
        }
        let (pending, probe) = (self.shard.pending(), self.shard.prepare(key));
        let found = pending.read_newest(probe, key, now).flatten();
        if let Some((found, newest)) = found.zip(pending.newest(probe, key, now)) {
            let value = found.value.whole();
            let base = Record {
                name,
                kind: found.kind,
                end_ms: newest.end_ms,
                ..Record::new(*key, found.version, found.expiry_ms, &value)
            };
            self.replica.send_base(slot, &base, now);
        }
    }

    #[inline(never)]
    fn must_wait(&mut self, key: &Key, is_long: bool, now: Now) -> bool {
        let slot = key.slot();
        let is_stored_long = || {
            let found = self.shard.read(self.shard.prepare(key), key, now);
            found.is_some_and(|it| it.value.len() > SHORT_ANSWER_BYTES)
        };
        (is_long || self.replica.needs_base(slot, key) && is_stored_long())
            && self.replica.is_backlogged(slot, now)
    }
}
