//! The requests that a slot in doubt allows. It shows a value that is here, and stores a plain
//! write. Every other answer would depend on records that this host may lack.

use proto::key::Key;
use proto::message::{Action, Answer, Change, Condition, Edit, Expiry, Failed, Request, Returned};
use proto::time::Now;
use storage::store::record::RecordRef;

use super::Owner;
use super::answers::show;

impl Owner {
    /// The refusal of a request on a slot in doubt, unless the request may go on.
    #[cold]
    pub(super) fn refusal_in_doubt(&self, request: &Request<&[u8]>, now: Now) -> Option<Failed> {
        let slot = request.key.slot();
        let is_plain = match &request.action {
            Action::Get | Action::Put { .. } => true,
            Action::Delete { .. } => false,
            Action::Change(change) => change.edit == Edit::Query || is_plain_write(change, now),
        };
        // A stale copy may have deleted values, and may be set aside with all that is written to it.
        let is_allowed = is_plain
            && self.replica.protocol().serves_in_doubt()
            && !self.shard.hard_state(slot).is_stale;
        (!is_allowed).then(|| self.replica.doubt_error(slot))
    }

    /// The answer to a read. Only a slot that `is_known` has absent keys.
    #[inline(always)]
    pub(super) fn show_found<'a>(
        &self,
        key: &Key,
        found: Option<RecordRef<'a>>,
        is_known: bool,
    ) -> Answer<&'a [u8]> {
        match found {
            None if !is_known => Answer::Failed(self.replica.doubt_error(key.slot())),
            found => show(found),
        }
    }
}

fn is_plain_write(change: &Change<&[u8]>, now: Now) -> bool {
    let lives = match change.expiry {
        Expiry::Keep => false,
        Expiry::Never => true,
        Expiry::After(ms) => ms > 0,
        Expiry::At(ms) => ms > now.wall_ms,
    };
    lives
        && change.condition == Condition::Always
        && change.edit == Edit::Put
        && change.returned != Returned::Old
}
