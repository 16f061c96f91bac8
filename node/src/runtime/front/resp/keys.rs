//! Commands on keys.

use proto::message::{Action, Change, Condition, Edit, Expiry, Request, Returned};

use super::reply::{self, Shape};
use super::{Done, Stop, Turn, error};
use crate::engine::owner::LocalRead;

pub(super) fn get(turn: &mut Turn<'_>) -> Done {
    turn.read(1, Shape::Value)
}

pub(super) fn strlen(turn: &mut Turn<'_>) -> Done {
    turn.read(1, Shape::Length)
}

pub(super) fn kind(turn: &mut Turn<'_>) -> Done {
    turn.read(1, Shape::Type)
}

pub(super) fn ttl(turn: &mut Turn<'_>) -> Done {
    turn.read(1, Shape::TimeLeft(1000))
}

pub(super) fn pttl(turn: &mut Turn<'_>) -> Done {
    turn.read(1, Shape::TimeLeft(1))
}

pub(super) fn expiretime(turn: &mut Turn<'_>) -> Done {
    turn.read(1, Shape::Expiry(1000))
}

pub(super) fn pexpiretime(turn: &mut Turn<'_>) -> Done {
    turn.read(1, Shape::Expiry(1))
}

pub(super) fn mget(turn: &mut Turn<'_>) -> Done {
    let count = turn.words.len();
    if turn.session.next_word == 0 {
        turn.queue.answer_now(|out| reply::array(out, count - 1));
        turn.session.next_word = 1;
    }
    while turn.session.next_word < count {
        turn.next_key()?;
        turn.read(turn.session.next_word, Shape::Value)?;
        turn.session.next_word += 1;
    }
    turn.session.next_word = 0;
    Ok(())
}

pub(super) fn set(turn: &mut Turn<'_>) -> Done {
    let value = turn.word(2);
    if turn.words.len() == 3 {
        let put = &mut turn.write_of(1, |key| Request::put(key, 0, value));
        return turn.ask(put, Shape::Done);
    }
    let options = turn.options(3, "set")?;
    let condition = match (options.only_if_absent, options.only_if_present) {
        (true, _) => Condition::IsAbsent,
        (_, true) => Condition::IsPresent,
        _ => Condition::Always,
    };
    let put = Change::put(condition, options.expiry.unwrap_or(Expiry::Never), value);
    if options.returns_old {
        let returned = Returned::Old;
        return change(turn, Change { returned, ..put }, Shape::Value);
    }
    put_or_change(turn, put)
}

/// Stores a value. This is a plain put if the lifetime has whole seconds and there is no condition.
fn put_or_change(turn: &mut Turn<'_>, put: Change<&[u8]>) -> Done {
    let ttl_s = match put.expiry {
        Expiry::Never => Some(0),
        Expiry::After(ms) if ms % 1000 == 0 => u32::try_from(ms / 1000).ok(),
        _ => None,
    };
    match ttl_s {
        Some(ttl_s) if put.condition == Condition::Always => {
            let put = &mut turn.write_of(1, |key| Request::put(key, ttl_s, put.operand));
            turn.ask(put, Shape::Done)
        }
        _ => change(turn, put, Shape::Done),
    }
}

pub(super) fn setex(turn: &mut Turn<'_>) -> Done {
    let expiry = turn.expiry(2, 1000, true, "setex")?;
    put_or_change(turn, Change::put(Condition::Always, expiry, turn.word(3)))
}

pub(super) fn psetex(turn: &mut Turn<'_>) -> Done {
    let expiry = turn.expiry(2, 1, true, "psetex")?;
    put_or_change(turn, Change::put(Condition::Always, expiry, turn.word(3)))
}

pub(super) fn setnx(turn: &mut Turn<'_>) -> Done {
    let put = Change::put(Condition::IsAbsent, Expiry::Never, turn.word(2));
    change(turn, put, Shape::Count)
}

pub(super) fn getset(turn: &mut Turn<'_>) -> Done {
    let put = Change::put(Condition::Always, Expiry::Never, turn.word(2));
    let returned = Returned::Old;
    change(turn, Change { returned, ..put }, Shape::Value)
}

pub(super) fn getdel(turn: &mut Turn<'_>) -> Done {
    edit(
        turn,
        Edit::Delete,
        Expiry::Keep,
        Returned::Old,
        Shape::Value,
    )
}

pub(super) fn getex(turn: &mut Turn<'_>) -> Done {
    match turn.options(2, "getex")?.expiry {
        Some(expiry) => edit(turn, Edit::Keep, expiry, Returned::Old, Shape::Value),
        None => get(turn),
    }
}

pub(super) fn persist(turn: &mut Turn<'_>) -> Done {
    expire_if(turn, Condition::HasExpiry, Expiry::Never)
}

pub(super) fn expire(turn: &mut Turn<'_>) -> Done {
    set_expiry(turn, 1000, true, "expire")
}

pub(super) fn pexpire(turn: &mut Turn<'_>) -> Done {
    set_expiry(turn, 1, true, "pexpire")
}

pub(super) fn expireat(turn: &mut Turn<'_>) -> Done {
    set_expiry(turn, 1000, false, "expireat")
}

pub(super) fn pexpireat(turn: &mut Turn<'_>) -> Done {
    set_expiry(turn, 1, false, "pexpireat")
}

/// Changes the expiry. Unlike in SET, a time in the past is allowed, and deletes the value.
fn set_expiry(turn: &mut Turn<'_>, unit_ms: i64, is_relative: bool, name: &str) -> Done {
    let (mut nx, mut xx, mut gt, mut lt) = (false, false, false, false);
    for index in 3..turn.words.len() {
        match turn.word(index).to_ascii_uppercase().as_slice() {
            b"NX" => nx = true,
            b"XX" => xx = true,
            b"GT" => gt = true,
            b"LT" => lt = true,
            _ => {
                let other = turn.word(index).escape_ascii();
                return Err(Stop::Error(format!("ERR Unsupported option {other}")));
            }
        }
    }
    let condition = match (nx, xx, gt, lt) {
        (true, false, false, false) => Condition::HasNoExpiry,
        (true, ..) => {
            return error("ERR NX and XX, GT or LT options at the same time are not compatible");
        }
        (_, _, true, true) => {
            return error("ERR GT and LT options at the same time are not compatible");
        }
        // A value that does not expire never expires earlier.
        (_, _, true, _) => Condition::ExpiresEarlier,
        (_, true, _, true) => Condition::HasLaterExpiry,
        (_, _, _, true) => Condition::ExpiresLater,
        (_, true, ..) => Condition::HasExpiry,
        _ => Condition::IsPresent,
    };
    let expiry = turn.time(2, unit_ms, is_relative, name)?;
    expire_if(turn, condition, expiry.unwrap_or(Expiry::At(0)))
}

fn expire_if(turn: &mut Turn<'_>, condition: Condition, expiry: Expiry) -> Done {
    let keep = Change {
        edit: Edit::Keep,
        ..Change::put(condition, expiry, &[][..])
    };
    change(turn, keep, Shape::Count)
}

pub(super) fn incr(turn: &mut Turn<'_>) -> Done {
    add(turn, b"1")
}

pub(super) fn decr(turn: &mut Turn<'_>) -> Done {
    add(turn, b"-1")
}

pub(super) fn incrby(turn: &mut Turn<'_>) -> Done {
    turn.number(2)?;
    add(turn, turn.word(2))
}

pub(super) fn decrby(turn: &mut Turn<'_>) -> Done {
    let Some(negative) = turn.number(2)?.checked_neg() else {
        return error("ERR decrement would overflow");
    };
    add(turn, negative.to_string().as_bytes())
}

fn add(turn: &mut Turn<'_>, operand: &[u8]) -> Done {
    let add = Change {
        edit: Edit::Add,
        returned: Returned::New,
        ..Change::put(Condition::Always, Expiry::Keep, operand)
    };
    change(turn, add, Shape::Integer)
}

pub(super) fn incrbyfloat(turn: &mut Turn<'_>) -> Done {
    let add = Change {
        edit: Edit::AddFraction,
        returned: Returned::New,
        ..Change::put(Condition::Always, Expiry::Keep, turn.word(2))
    };
    change(turn, add, Shape::Value)
}

pub(super) fn append(turn: &mut Turn<'_>) -> Done {
    let append = Change {
        edit: Edit::Append,
        ..Change::put(Condition::Always, Expiry::Keep, turn.word(2))
    };
    change(turn, append, Shape::Length)
}

fn edit(turn: &mut Turn<'_>, edit: Edit, expiry: Expiry, returned: Returned, shape: Shape) -> Done {
    let put = Change::put(Condition::Always, expiry, &[][..]);
    let edit = Change {
        edit,
        returned,
        ..put
    };
    change(turn, edit, shape)
}

fn change(turn: &mut Turn<'_>, change: Change<&[u8]>, shape: Shape) -> Done {
    let request = &mut turn.write_of(1, |key| Request::new(key, Action::Change(change)));
    turn.ask(request, shape)
}

pub(super) fn del(turn: &mut Turn<'_>) -> Done {
    if turn.words.len() == 2 {
        return turn.ask(&mut Request::delete(turn.key(1)), Shape::Count);
    }
    each(turn, 1, Shape::Sum, |turn, group, index| {
        turn.ask_part(group, Request::delete(turn.key(index)))
    })
}

pub(super) fn exists(turn: &mut Turn<'_>) -> Done {
    each(turn, 1, Shape::Sum, |turn, group, index| {
        let (key, prepared) = turn.prepare(index);
        match turn.core.read_local(prepared, &key, turn.now) {
            LocalRead::Value(_) => turn.queue.groups.count(group, 1),
            LocalRead::Absent => {}
            _ => return turn.ask_part(group, Request::get(key)),
        }
        Ok(())
    })
}

pub(super) fn mset(turn: &mut Turn<'_>) -> Done {
    if turn.words.len().is_multiple_of(2) {
        return error("ERR wrong number of arguments for 'mset' command");
    }
    // Check all values before the first one is stored.
    if turn.session.group.is_none() {
        for index in (2..turn.words.len()).step_by(2) {
            turn.check_length(turn.word(index).len())?;
        }
    }
    each(turn, 2, Shape::AllDone, |turn, group, index| {
        let put = turn.write_of(index, |key| Request::put(key, 0, turn.word(index + 1)));
        turn.ask_part(group, put)
    })
}

/// Carries out a command with several keys: passes the index of each one to `start`, and goes on
/// where it had to wait.
fn each(
    turn: &mut Turn<'_>,
    step: usize,
    shape: Shape,
    start: impl Fn(&mut Turn<'_>, u32, usize) -> Done,
) -> Done {
    let group = match turn.session.group {
        Some(group) => group,
        None => {
            let form = turn.form(shape);
            turn.session.next_word = 1;
            *turn.session.group.insert(turn.queue.start_group(form))
        }
    };
    while turn.session.next_word < turn.words.len() {
        turn.next_key()?;
        start(turn, group, turn.session.next_word)?;
        turn.session.next_word += step;
    }
    (turn.session.next_word, turn.session.group) = (0, None);
    turn.queue.close_group(group);
    Ok(())
}
