//! The requests that a slot in doubt allows. It shows a value that is here, and stores a plain
//! write. Every other answer would depend on records that this host may lack.

use proto::key::Key;
use proto::message::{
    Action, Answer, Change, Condition, Edit, Expiry, Failed, FailureCode, Request, Returned,
};
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;
use replication::Replica;
use storage::shard::Shard;
use storage::store::record::RecordRef;

use super::answers::show;

/// The refusal of a request on a slot in doubt, unless the request may go on.
#[cold]
pub(super) fn refusal(
    replica: &Replica,
    shard: &Shard,
    request: &Request<&[u8]>,
    now: Now,
) -> Option<Failed> {
    let slot = request.key.slot();
    let is_plain = match &request.action {
        Action::Get | Action::Put { .. } => true,
        Action::Delete { .. } => false,
        Action::Change(change) => change.edit == Edit::Query || is_plain_write(change, now),
    };
    // A stale copy may have deleted values, and may be set aside with all that is written to it.
    let is_allowed =
        is_plain && replica.protocol().serves_in_doubt() && !shard.standing(slot).is_stale;
    (!is_allowed).then(|| in_doubt(replica, slot))
}

/// The answer to a read. Only a slot that `is_known` has absent keys.
pub(super) fn answer<'a>(
    replica: &Replica,
    key: &Key,
    found: Option<RecordRef<'a>>,
    is_known: bool,
) -> Answer<&'a [u8]> {
    match found {
        None if !is_known => Answer::Failed(in_doubt(replica, key.slot())),
        found => show(found),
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

pub(super) fn in_doubt(replica: &Replica, slot: Slot) -> Failed {
    let hosts: Vec<_> = replica.awaited(slot).iter().map(NodeName::as_str).collect();
    let hosts = if hosts.is_empty() {
        "the hosts that keep it".to_owned()
    } else {
        hosts.join(", ")
    };
    Failed {
        code: FailureCode::TooFewHosts,
        reason: format!(
            "slot {} is in doubt, and nothing was changed: it waits for {hosts}; see `chordite ring`",
            slot.number()
        ),
    }
}
