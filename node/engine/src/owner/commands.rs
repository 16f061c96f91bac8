//! The commands that write. Each runs at the owner against a [`Txn`], and returns its reply. It
//! knows nothing of the log, of copies, or of waiting.

use proto::label::Kind;
use proto::message::Edit;
use proto::message::{Answer, Change, Changed, Failed, Returned, Route, Stored};
use proto::version::Version;

use super::answers::expiry_ms;
use super::txn::Txn;
use crate::redis::outcome::{self, Effect};
use crate::values::ShortValue;

pub(super) type Reply = Result<Answer<ShortValue>, Failed>;

#[inline(always)]
pub(super) fn put(value: &[u8], ttl_s: u32, txn: &mut Txn<'_>) -> Reply {
    txn.put(Kind::String, value, expiry_ms(ttl_s, txn.wall_ms()))
        .map(stored)
}

pub(super) fn delete(txn: &mut Txn<'_>) -> Reply {
    // The same delete again has to reach the hosts with copies: perhaps only this one has it.
    if txn.exists() || txn.own_version().is_some() {
        return txn.delete().map(stored);
    }
    Ok(Answer::Absent(Route::default()))
}

#[inline(always)]
pub(super) fn change(change: &Change<&[u8]>, txn: &mut Txn<'_>) -> Reply {
    if change.returned == Returned::Old {
        txn.count_get()?;
    }
    let found = txn.get()?;
    let outcome = outcome::outcome(change, found, txn.value_max(), txn.wall_ms())?;
    let mut returned = found
        .filter(|_| change.returned == Returned::Old)
        .map(|it| ShortValue::from_slice(it.value));
    let (version, expiry_ms, bytes) = match &outcome.effect {
        Effect::Nothing => found
            .map(|it| (it.version, it.expiry_ms, it.value.len()))
            .unwrap_or_default(),
        Effect::Put(value, expiry_ms) => {
            let value = value.as_deref().unwrap_or(change.operand);
            if change.returned == Returned::New {
                returned = Some(ShortValue::from_slice(value));
            }
            let kind = match change.edit {
                Edit::Keep => found.map(|it| it.kind).unwrap_or_default(),
                Edit::PutHash => Kind::Hash,
                _ => Kind::String,
            };
            (txn.put(kind, value, *expiry_ms)?, *expiry_ms, value.len())
        }
        Effect::Delete => txn.delete().map(|_| Default::default())?,
    };
    Ok(Answer::Changed(Changed {
        is_applied: outcome.is_applied,
        version,
        expiry_ms,
        value_bytes: u32::try_from(bytes).unwrap_or(u32::MAX),
        hosts: 1,
        route: Route::default(),
        value: returned,
    }))
}

pub(super) fn stored(version: Version) -> Answer<ShortValue> {
    Answer::Stored(Stored {
        version,
        hosts: 1,
        route: Route::default(),
    })
}
