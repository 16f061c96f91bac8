//! Carries out a change of one key, whether it is a request of its own or a command of a program.

use proto::label::Kind;
use proto::message::{Answer, Change, Changed, Edit, Failed, Returned, Route};
use proto::version::Version;
use storage::ShortValue;
use storage::patched::PatchedRecord;

use super::outcome::{Effect, outcome};

/// The key of a change. The owner's transaction commits a write at once, and a program's view keeps
/// it until the program has ended.
pub trait Target {
    /// The value after all earlier writes.
    fn get(&self) -> Result<Option<PatchedRecord<'_>>, Failed>;

    fn put(&mut self, kind: Kind, value: &[u8], expiry_ms: u64) -> Result<Version, Failed>;

    /// Gives the present value another expiry.
    fn expire(&mut self, expiry_ms: u64) -> Result<Version, Failed>;

    /// Adds bytes to the present string.
    fn append(&mut self, bytes: &[u8], expiry_ms: u64) -> Result<Version, Failed>;

    fn delete(&mut self) -> Result<Version, Failed>;
}

#[inline(always)]
pub fn apply(
    change: &Change<&[u8]>,
    target: &mut impl Target,
    value_max: usize,
    wall_ms: u64,
) -> Result<Answer<ShortValue>, Failed> {
    let found = target.get()?;
    let outcome = outcome(change, found, value_max, wall_ms)?;
    let mut returned = found
        .filter(|_| change.returned == Returned::Old)
        .map(|it| ShortValue::from_slice(&it.value.whole()));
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
                Edit::PutHash => Kind::Hash,
                _ => Kind::String,
            };
            (
                target.put(kind, value, *expiry_ms)?,
                *expiry_ms,
                value.len(),
            )
        }
        Effect::Expire(expiry_ms) => {
            let value = found.map(|it| it.value).unwrap_or_default();
            if change.returned == Returned::New {
                returned = Some(ShortValue::from_slice(&value.whole()));
            }
            let bytes = value.len();
            (target.expire(*expiry_ms)?, *expiry_ms, bytes)
        }
        Effect::Append(expiry_ms) => {
            let bytes = found.map_or(0, |it| it.value.len()) + change.operand.len();
            (
                target.append(change.operand, *expiry_ms)?,
                *expiry_ms,
                bytes,
            )
        }
        Effect::Delete => target.delete().map(|_| Default::default())?,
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
