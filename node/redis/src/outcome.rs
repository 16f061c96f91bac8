//! Computes the effect of a change on the record that its key has.

use std::borrow::Cow;

use proto::label::Kind;
use proto::message::{Change, Condition, Edit, Expiry, Failed, FailureCode};
use rust_decimal::Decimal;
use storage::ShortValue;
use storage::patched::PatchedRecord;
use storage::store::delta::BASE_BYTES_MIN;
use storage::store::record::{TIME_MS_MAX, is_expired};

use super::packed;
use super::reply::WRONG_TYPE;

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Outcome {
    /// Whether the condition held and there was something to change.
    pub(crate) is_applied: bool,
    pub(crate) effect: Effect,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Effect {
    /// The record stays as it is.
    Nothing,
    /// The key gets this value, or without one the operand, and this expiry.
    Put(Option<ShortValue>, u64),
    /// The value stays, and gets this expiry.
    Expire(u64),
    /// The operand is added to a long value, which gets this expiry.
    Append(u64),
    /// The value is deleted.
    Delete,
}

/// The outcome of `change` at `wall_ms` for a key that has the value `found`. The error says why
/// the change does not fit the value.
#[inline(always)]
pub(crate) fn outcome(
    change: &Change<&[u8]>,
    found: Option<PatchedRecord<'_>>,
    value_max: usize,
    wall_ms: u64,
) -> Result<Outcome, Failed> {
    let expiry_ms = match change.expiry {
        Expiry::Keep => found.map_or(0, |found| found.expiry_ms),
        Expiry::Never => 0,
        Expiry::After(ms) => wall_ms.saturating_add(ms).clamp(1, TIME_MS_MAX),
        Expiry::At(ms) => ms.clamp(1, TIME_MS_MAX),
    };
    if found.is_some_and(|it| it.kind != Kind::String)
        && (change.returned != proto::message::Returned::Nothing
            || matches!(change.edit, Edit::Append | Edit::Add | Edit::AddFraction))
    {
        return Err(invalid(WRONG_TYPE.into()));
    }
    let needs_value = matches!(change.edit, Edit::Keep | Edit::Delete);
    if !holds(change, found, expiry_ms) || needs_value && found.is_none() {
        return Ok(Outcome {
            is_applied: false,
            effect: Effect::Nothing,
        });
    }
    let present = found.map(|found| found.value).unwrap_or_default();
    let extends = change.edit == Edit::Append
        && present.len() >= BASE_BYTES_MIN
        && change.returned != proto::message::Returned::New;
    let value = match change.edit {
        _ if extends => None,
        Edit::Delete | Edit::Put | Edit::Keep => None,
        Edit::PutHash if packed::is_valid(change.operand) => None,
        Edit::PutHash | Edit::Run | Edit::Query | Edit::Broker => {
            return Err(invalid("the value is no packed hash".into()));
        }
        Edit::Append => Some([&present.whole(), change.operand].concat().into()),
        Edit::Add => Some(sum(found, change.operand)?),
        Edit::AddFraction => {
            Some(fraction_sum(found.map(digits).as_deref(), change.operand)?.into())
        }
    };
    let bytes = match change.edit {
        Edit::Keep => present.len(),
        _ if extends => present.len() + change.operand.len(),
        _ => value.as_deref().unwrap_or(change.operand).len(),
    };
    let effect = match change.edit {
        Edit::Delete => Effect::Delete,
        _ if bytes > value_max => {
            return Err(invalid(format!(
                "a value has at most {value_max} bytes (value_max), this one would have {bytes}"
            )));
        }
        Edit::Keep if !is_expired(expiry_ms, wall_ms) => Effect::Expire(expiry_ms),
        _ if extends && !is_expired(expiry_ms, wall_ms) => Effect::Append(expiry_ms),
        _ if !is_expired(expiry_ms, wall_ms) => Effect::Put(value, expiry_ms),
        _ if found.is_some() => Effect::Delete,
        _ => Effect::Nothing,
    };
    Ok(Outcome {
        is_applied: true,
        effect,
    })
}

/// Whether the condition of a change holds. A value that does not expire counts as one that expires
/// later than all others.
fn holds(change: &Change<&[u8]>, found: Option<PatchedRecord<'_>>, expiry_ms: u64) -> bool {
    let Some(found) = found else {
        return matches!(change.condition, Condition::Always | Condition::IsAbsent);
    };
    let end = |expiry_ms| if expiry_ms == 0 { u64::MAX } else { expiry_ms };
    let (present, new) = (end(found.expiry_ms), end(expiry_ms));
    match change.condition {
        Condition::Always | Condition::IsPresent => true,
        Condition::IsAbsent => false,
        Condition::HasVersion => found.version == change.version,
        Condition::HasNoExpiry => found.expiry_ms == 0,
        Condition::HasExpiry => found.expiry_ms != 0,
        Condition::ExpiresEarlier => present < new,
        Condition::ExpiresLater => present > new,
        Condition::HasLaterExpiry => found.expiry_ms != 0 && present > new,
    }
}

/// Enough of a value to read its number, or to tell that it is none.
#[inline(always)]
fn digits(found: PatchedRecord<'_>) -> Cow<'_, [u8]> {
    found
        .value
        .read(0..found.value.len().min(FRACTION_BYTES_END))
}

/// Adds two whole numbers. An absent value counts as 0.
#[inline(always)]
fn sum(found: Option<PatchedRecord<'_>>, operand: &[u8]) -> Result<ShortValue, Failed> {
    let not_whole = || invalid("value is not an integer or out of range".into());
    let present = found.map_or(Some(0), |found| whole_number(&digits(found)));
    let present = present.ok_or_else(not_whole)?;
    let added = whole_number(operand).ok_or_else(not_whole)?;
    let sum = present.checked_add(added);
    let sum = sum.ok_or_else(|| invalid("increment or decrement would overflow".into()))?;
    Ok(ShortValue::from_slice(
        itoa::Buffer::new().format(sum).as_bytes(),
    ))
}

/// Reads a whole number that is written in the shortest way: only such a text is a number for
/// clients of the Redis protocol.
pub fn whole_number(text: &[u8]) -> Option<i64> {
    let (sign, digits) = match text {
        b"0" => return Some(0),
        [b'-', b'1'..=b'9', ..] => (-1, &text[1..]),
        [b'1'..=b'9', ..] => (1, text),
        _ => return None,
    };
    digits.iter().try_fold(0i64, |number, digit| {
        number
            .checked_mul(10)?
            .checked_add(sign * i64::from(char::from(*digit).to_digit(10)?))
    })
}

/// Adds two numbers with a fraction. Like Redis, it writes up to 17 decimals and no exponent. The
/// sum is exact as long as it has at most 28 digits.
pub(super) fn fraction_sum(found: Option<&[u8]>, operand: &[u8]) -> Result<Vec<u8>, Failed> {
    let present = found.unwrap_or(b"0");
    let numbers = fraction(present).zip(fraction(operand));
    let ((present, exact_present), (added, exact_added)) =
        numbers.ok_or_else(|| invalid("value is not a valid float".into()))?;
    let sum = present + added;
    if !sum.is_finite() {
        return Err(invalid("increment would produce NaN or Infinity".into()));
    }
    let exact = exact_present.and_then(|present| present.checked_add(exact_added?));
    let text = match exact.or_else(|| sum.to_string().parse().ok()) {
        Some(sum) => sum.round_dp(17).normalize().to_string(),
        None => sum.to_string(),
    };
    Ok(text.into_bytes())
}

/// Reads a number as a float, and exactly if it has few enough digits. The float decides whether
/// the text is a number, because `Decimal` also takes `1_000`.
pub(super) fn fraction(text: &[u8]) -> Option<(f64, Option<Decimal>)> {
    let text = Some(text).filter(|it| it.len() < FRACTION_BYTES_END)?;
    let text = std::str::from_utf8(text).ok()?;
    let float: f64 = text.parse().ok()?;
    let overflows = float.is_infinite() && text.bytes().any(|byte| byte.is_ascii_digit());
    let is_number = !(float.is_nan() || overflows);
    is_number.then(|| (float, decimal(text)))
}

/// Redis takes no text of this length as a number.
const FRACTION_BYTES_END: usize = 5 * 1024;

fn decimal(text: &str) -> Option<Decimal> {
    let exact = Decimal::from_str_exact(text);
    exact.or_else(|_| Decimal::from_scientific(text)).ok()
}

pub const fn invalid(reason: String) -> Failed {
    Failed {
        code: FailureCode::Invalid,
        reason,
    }
}

#[cfg(test)]
mod tests {
    use proto::version::Version;

    use super::*;

    const NOW_MS: u64 = 1_000;

    fn found(value: &[u8], expiry_ms: u64) -> Option<PatchedRecord<'_>> {
        let version = Version::default();
        Some(PatchedRecord {
            kind: Default::default(),
            value: storage::patched::Patched::new(value),
            version,
            expiry_ms,
        })
    }

    fn change(edit: Edit, expiry: Expiry, operand: &[u8]) -> Change<&[u8]> {
        let put = Change::put(Condition::Always, expiry, operand);
        Change { edit, ..put }
    }

    /// The value and the expiry after a change; `None` if the record stays or goes.
    fn applied(
        change: &Change<&[u8]>,
        present: Option<PatchedRecord<'_>>,
    ) -> Option<(String, u64)> {
        match outcome(change, present, 100, NOW_MS)
            .expect("it fits")
            .effect
        {
            Effect::Put(value, expiry_ms) => Some((
                String::from_utf8_lossy(value.as_deref().unwrap_or(change.operand)).into_owned(),
                expiry_ms,
            )),
            Effect::Expire(expiry_ms) => Some((
                String::from_utf8_lossy(&present?.value.whole()).into(),
                expiry_ms,
            )),
            Effect::Nothing | Effect::Delete | Effect::Append(_) => None,
        }
    }

    #[test]
    fn numbers_are_added_as_redis_does() {
        let add = |present: &'static str, operand: &'static str, edit| {
            let present = (present != "-")
                .then(|| found(present.as_bytes(), 7_000))
                .flatten();
            let change = change(edit, Expiry::Keep, operand.as_bytes());
            match outcome(&change, present, 100, NOW_MS).map(|outcome| outcome.effect) {
                Ok(Effect::Put(Some(value), _)) => String::from_utf8_lossy(&value).into_owned(),
                Ok(other) => format!("{other:?}"),
                Err(failed) => failed.reason,
            }
        };
        let not_whole = "value is not an integer or out of range";
        for (present, operand, want) in [
            ("-", "1", "1"),
            ("-5", "3", "-2"),
            (
                "9223372036854775807",
                "1",
                "increment or decrement would overflow",
            ),
            ("9223372036854775808", "1", not_whole),
            ("07", "1", not_whole),
            (" 7", "1", not_whole),
            ("", "1", not_whole),
            ("7", "1.5", not_whole),
        ] {
            assert_eq!(
                add(present, operand, Edit::Add),
                want,
                "{present} + {operand}"
            );
        }
        for (present, operand, want) in [
            ("-", "0.1", "0.1"),
            ("0.1", "0.2", "0.3"),
            ("10.50", "0.1", "10.6"),
            ("5.0e3", "2.0e2", "5200"),
            ("3", "-5", "-2"),
            ("1e30", "1e30", "2000000000000000000000000000000"),
            ("1e308", "1e308", "increment would produce NaN or Infinity"),
            ("abc", "1", "value is not a valid float"),
            ("nan", "1", "value is not a valid float"),
        ] {
            let sum = add(present, operand, Edit::AddFraction);
            assert_eq!(sum, want, "{present} + {operand}");
        }
    }

    #[test]
    fn conditions_on_the_expiry_take_never_as_the_latest_time() {
        let holds = |condition, present_ms, new| {
            let change = Change {
                condition,
                ..change(Edit::Keep, new, b"")
            };
            applied(&change, found(b"v", present_ms)).is_some()
        };
        let new = Expiry::At(5_000);
        for (condition, want) in [
            (Condition::Always, [true, true, true]),
            (Condition::IsAbsent, [false, false, false]),
            (Condition::HasNoExpiry, [true, false, false]),
            (Condition::HasExpiry, [false, true, true]),
            (Condition::ExpiresEarlier, [false, true, false]),
            (Condition::ExpiresLater, [true, false, true]),
            (Condition::HasLaterExpiry, [false, false, true]),
        ] {
            let held = [0, 4_000, 6_000].map(|present_ms| holds(condition, present_ms, new));
            assert_eq!(held, want, "{condition:?}");
        }
    }

    #[test]
    fn an_expiry_in_the_past_deletes_the_value() {
        let past = change(Edit::Keep, Expiry::At(NOW_MS), b"");
        let gone = outcome(&past, found(b"v", 0), 100, NOW_MS).expect("it fits");
        assert_eq!((gone.is_applied, gone.effect), (true, Effect::Delete));
        let put = change(Edit::Put, Expiry::At(1), b"v");
        let nothing = outcome(&put, None, 100, NOW_MS).expect("it fits");
        assert_eq!(
            (nothing.is_applied, nothing.effect),
            (true, Effect::Nothing)
        );
    }

    #[test]
    fn a_value_keeps_its_expiry_and_its_limit() {
        let append = change(Edit::Append, Expiry::Keep, b"-more");
        let want = Some(("v-more".to_owned(), 9_000));
        assert_eq!(applied(&append, found(b"v", 9_000)), want);
        let failed = outcome(&append, found(&[7; 96], 0), 100, NOW_MS).expect_err("too long");
        assert_eq!(failed.code, FailureCode::Invalid);
        let touch = change(Edit::Keep, Expiry::Never, b"");
        assert!(
            !outcome(&touch, None, 100, NOW_MS)
                .expect("it fits")
                .is_applied
        );
    }

    #[test]
    fn only_the_shortest_form_is_a_number() {
        for (text, want) in [
            ("0", Some(0)),
            ("-7", Some(-7)),
            ("10", Some(10)),
            ("9223372036854775807", Some(i64::MAX)),
            ("9223372036854775808", None),
            ("-0", None),
            ("-", None),
            ("+1", None),
            ("01", None),
            ("", None),
            ("1.0", None),
        ] {
            assert_eq!(whole_number(text.as_bytes()), want, "{text:?}");
        }
    }
}
