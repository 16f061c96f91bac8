//! The commands that are one read or one change of the key in their second word.

use proto::message::{Change, Condition, Edit, Expiry, Returned};

use super::args::{Args, OnlyIf};
use super::reply::Shape;

/// A simple command, parsed.
#[derive(Clone, Copy, Debug)]
pub enum Simple<'a> {
    /// A read, and the form of its reply.
    Read(Shape),
    /// A change, and the form of its reply.
    Change(Change<&'a [u8]>, Shape),
    /// A change that applies only if the key's string equals the word with this index. A change has only one
    /// operand, so a gateway sends this command as a program.
    IfEqual(usize, Change<&'a [u8]>, Shape),
    /// The [`increment`] by a computed number, as for DECRBY, whose digits are not in the command.
    Add(i64),
}

pub(super) type Parsed<'a> = Result<Simple<'a>, String>;

/// Adds a whole number. Its reply has [`Shape::Integer`].
#[must_use]
pub const fn increment(digits: &[u8]) -> Change<&[u8]> {
    Change {
        edit: Edit::Add,
        returned: Returned::New,
        ..Change::put(Condition::Always, Expiry::Keep, digits)
    }
}

pub(super) const fn add(digits: &[u8]) -> Parsed<'_> {
    Ok(Simple::Change(increment(digits), Shape::Integer))
}

pub(super) fn decrby(args: Args<'_>) -> Parsed<'_> {
    Ok(Simple::Add(
        args.number(2)?
            .checked_neg()
            .ok_or("ERR decrement would overflow")?,
    ))
}

pub(super) fn incrbyfloat(args: Args<'_>) -> Parsed<'_> {
    Ok(Simple::Change(
        Change {
            edit: Edit::AddFraction,
            ..increment(args.word(2))
        },
        Shape::Value,
    ))
}

pub(super) fn append(args: Args<'_>) -> Parsed<'_> {
    Ok(Simple::Change(
        Change {
            edit: Edit::Append,
            ..Change::put(Condition::Always, Expiry::Keep, args.word(2))
        },
        Shape::Length,
    ))
}

pub(super) fn set(args: Args<'_>) -> Parsed<'_> {
    let options = args.options(3, "set")?;
    let (returned, shape) = match options.returns_old {
        true => (Returned::Old, Shape::Value),
        false => (Returned::Nothing, Shape::Done),
    };
    let expiry = options.expiry.unwrap_or(Expiry::Never);
    let put = |condition| Change {
        returned,
        ..Change::put(condition, expiry, args.word(2))
    };
    Ok(match options.only_if {
        None => Simple::Change(put(Condition::Always), shape),
        Some(OnlyIf::Absent) => Simple::Change(put(Condition::IsAbsent), shape),
        Some(OnlyIf::Present) => Simple::Change(put(Condition::IsPresent), shape),
        Some(OnlyIf::Equal(index)) => Simple::IfEqual(index, put(Condition::IsPresent), shape),
    })
}

pub(super) const fn delifeq(_: Args<'_>) -> Parsed<'_> {
    let delete = Change {
        edit: Edit::Delete,
        ..Change::put(Condition::IsPresent, Expiry::Keep, b"".as_slice())
    };
    Ok(Simple::IfEqual(2, delete, Shape::Count))
}

pub(super) fn setex<'a>(args: Args<'a>, unit_ms: i64, name: &str) -> Parsed<'a> {
    Ok(Simple::Change(
        Change::put(
            Condition::Always,
            args.expiry(2, unit_ms, true, name)?,
            args.word(3),
        ),
        Shape::Done,
    ))
}

pub(super) fn setnx(args: Args<'_>) -> Parsed<'_> {
    Ok(Simple::Change(
        Change::put(Condition::IsAbsent, Expiry::Never, args.word(2)),
        Shape::Count,
    ))
}

pub(super) fn getex(args: Args<'_>) -> Parsed<'_> {
    match args.options(2, "getex")?.expiry {
        Some(Expiry::Never) => Ok(Simple::Change(
            Change {
                edit: Edit::Keep,
                returned: Returned::Old,
                ..Change::put(Condition::HasExpiry, Expiry::Never, &[][..])
            },
            Shape::Value,
        )),
        Some(expiry) => get_and(Edit::Keep, expiry, &[]),
        None => Ok(Simple::Read(Shape::Value)),
    }
}

pub(super) const fn get_and(edit: Edit, expiry: Expiry, value: &[u8]) -> Parsed<'_> {
    Ok(Simple::Change(
        Change {
            edit,
            returned: Returned::Old,
            ..Change::put(Condition::Always, expiry, value)
        },
        Shape::Value,
    ))
}

pub(super) fn expire_if<'a>(condition: Condition, expiry: Expiry) -> Parsed<'a> {
    Ok(Simple::Change(
        Change {
            edit: Edit::Keep,
            ..Change::put(condition, expiry, &[][..])
        },
        Shape::Count,
    ))
}

/// Changes the expiry. Unlike in SET, a time of zero or less is allowed, and deletes the value.
pub(super) fn expire<'a>(
    args: Args<'a>,
    unit_ms: i64,
    is_relative: bool,
    name: &str,
) -> Parsed<'a> {
    let (mut nx, mut xx, mut gt, mut lt) = (false, false, false, false);
    for index in 3..args.words.len() {
        match args.word(index).to_ascii_uppercase().as_slice() {
            b"NX" => nx = true,
            b"XX" => xx = true,
            b"GT" => gt = true,
            b"LT" => lt = true,
            _ => {
                let other = args.word(index).escape_ascii();
                return Err(format!("ERR Unsupported option {other}"));
            }
        }
    }
    let condition = match (nx, xx, gt, lt) {
        (true, false, false, false) => Condition::HasNoExpiry,
        (true, ..) => {
            return Err(
                "ERR NX and XX, GT or LT options at the same time are not compatible".into(),
            );
        }
        (_, _, true, true) => {
            return Err("ERR GT and LT options at the same time are not compatible".into());
        }
        // GT needs no case for XX, because it fails for a value that does not expire.
        (_, _, true, _) => Condition::ExpiresEarlier,
        (_, true, _, true) => Condition::HasLaterExpiry,
        (_, _, _, true) => Condition::ExpiresLater,
        (_, true, ..) => Condition::HasExpiry,
        _ => Condition::IsPresent,
    };
    let expiry = args.time(2, unit_ms, is_relative, name)?;
    expire_if(condition, expiry.unwrap_or(Expiry::At(0)))
}
