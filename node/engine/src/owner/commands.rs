//! The commands that write. Each runs at the owner against a [`Txn`], and returns its reply. It
//! knows nothing of the log, of copies, or of waiting.

use proto::label::Kind;
use proto::message::{Answer, Change, Failed, Returned, Route, Stored};
use proto::version::Version;
use redis_commands::change;
use redis_commands::change::Target;
use storage::ShortValue;

use super::answers::expiry_ms;
use super::txn::Txn;

pub(super) type Reply = Result<Answer<ShortValue>, Failed>;

#[inline(always)]
pub(super) fn put(value: &[u8], ttl_s: u32, txn: &mut Txn<'_>) -> Reply {
    txn.put(Kind::String, value, expiry_ms(ttl_s, txn.wall_ms()))
        .map(stored)
}

pub(super) fn delete(txn: &mut Txn<'_>) -> Reply {
    // The same delete again has to reach the hosts with copies: perhaps only this one has it.
    if txn.exists() || txn.own_version().is_some() || txn.is_flush() {
        return txn.delete().map(stored);
    }
    Ok(Answer::Absent(Route::default()))
}

#[inline(always)]
pub(super) fn change(change: &Change<&[u8]>, txn: &mut Txn<'_>) -> Reply {
    if change.returned == Returned::Old {
        txn.count_get()?;
    }
    let (value_max, wall_ms) = (txn.value_max(), txn.wall_ms());
    change::apply(change, txn, value_max, wall_ms)
}

pub(super) fn stored(version: Version) -> Answer<ShortValue> {
    Answer::Stored(Stored {
        version,
        hosts: 1,
        route: Route::default(),
    })
}
