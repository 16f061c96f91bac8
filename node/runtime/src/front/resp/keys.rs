//! Commands on keys.

use std::cell::LazyCell;

use engine::owner::LocalRead;
use proto::cause::Cause;
use proto::key::Key;
use proto::limits::VALUE_BYTES_MAX;
use proto::message::{Action, Change, Expiry, FailureCode, Request};
use redis_commands::program::{Outcome, Program};
use redis_commands::reply;
use redis_commands::reply::Shape;
use redis_commands::simple::{Simple, increment};
use redis_commands::view::CROSS_SLOT;

use super::commands::Command;
use super::{Done, Served, Stop, Turn, error, programs};

pub(super) fn run(turn: &mut Turn<'_>, command: &Command) -> Done {
    if command.name == "set" && turn.words.len() == 3 {
        return put(turn, 0, turn.word(2));
    }
    parse_and_run(turn, command)
}

#[inline(never)]
fn parse_and_run(turn: &mut Turn<'_>, command: &Command) -> Done {
    let on_keys = command.on_keys.expect("other commands have their own way");
    let is_write = on_keys.is_write;
    if !on_keys.is_simple() {
        let mut keys = command.keys(turn.words.len()).peekable();
        if !is_write && turn.query_here(keys.peek().copied().unwrap_or(0)) {
            return Ok(());
        }
        return run_at_owner(turn, common_key(turn, keys)?, is_write);
    }
    let words = turn.all_words();
    match on_keys.parse(turn.args(&words)).expect("it is simple")? {
        Simple::Read(shape) => turn.read(1, shape, !is_write),
        Simple::IfEqual(..) => run_at_owner(turn, turn.key(1), is_write),
        Simple::Add(number) => change(
            turn,
            increment(number.to_string().as_bytes()),
            Shape::Integer,
        ),
        Simple::Change(it, shape) => match plain_ttl_s(&it) {
            Some(ttl_s) => put(turn, ttl_s, it.operand),
            None => change(turn, it, shape),
        },
    }
}

pub(super) fn run_at_owner(turn: &mut Turn<'_>, key: Key, is_write: bool) -> Done {
    let request = program(turn, key, is_write)?;
    turn.ask(&mut request.borrowed(), Shape::Program)
}

#[inline(always)]
fn put(turn: &mut Turn<'_>, ttl_s: u32, value: &[u8]) -> Done {
    let put = &mut turn.write_of(1, |key| Request::put(key, ttl_s, value));
    turn.ask(put, Shape::Done)
}

/// The lifetime of a change that is a plain put.
fn plain_ttl_s(change: &Change<&[u8]>) -> Option<u32> {
    match change.expiry {
        _ if !change.is_repeatable() => None,
        Expiry::Never => Some(0),
        Expiry::After(ms) if ms % 1000 == 0 => u32::try_from(ms / 1000).ok(),
        _ => None,
    }
}

/// The first of the keys in these words, if they all have one slot.
pub(super) fn common_key(
    turn: &Turn<'_>,
    mut indices: impl Iterator<Item = usize>,
) -> Result<Key, String> {
    let first = turn.key(indices.next().unwrap_or(0));
    let slot = LazyCell::new(|| first.slot());
    indices
        .all(|index| turn.key(index).slot() == *slot)
        .then_some(first)
        .ok_or_else(|| CROSS_SLOT.into())
}

fn program(turn: &Turn<'_>, key: Key, is_write: bool) -> Result<Request<Vec<u8>>, String> {
    let command = (turn.mode(is_write), &turn.all_words()[..]);
    Program::of_command(command, key, turn.connections.value_max)
}

/// Runs a command on several keys of one slot as one step, so that it never meets half of a
/// transaction. Returns false if it has to go key by key.
fn in_one_step(turn: &mut Turn<'_>, step: usize, is_write: bool) -> Result<bool, Stop> {
    if let Some(is_answered) = turn.session.attempt.take() {
        return Ok(is_answered);
    }
    let is_strict = turn.core.protocol().keeps_commands_whole();
    let keys = (1..turn.words.len()).step_by(step);
    if turn.session.next_word > 0 || keys.len() < 2 {
        return Ok(false);
    }
    if !is_write && turn.query_here(1) {
        return Ok(true);
    }
    let fits = fits_step(turn, keys.len(), is_write);
    if !is_strict && !fits {
        return Ok(false);
    }
    let Ok(key) = common_key(turn, keys) else {
        return Ok(false);
    };
    if !is_strict || !fits {
        return try_together(turn, key, step, is_write);
    }
    if turn.is(0, "MGET") {
        let request = program(turn, key, false)?;
        return programs::start_mget(turn, request).map(|()| true);
    }
    // Single writes after a failure could be seen one by one, and would repeat a step that may have
    // been applied.
    run_at_owner(turn, key, is_write).map(|()| true)
}

/// Whether a command on so many keys is within the limits of a step for certain, apart from its replies.
fn fits_step(turn: &Turn<'_>, keys: usize, is_write: bool) -> bool {
    let keys_max = match turn.core.protocol().keeps_commands_whole() {
        true => STRICT_KEYS_MAX,
        false => STEP_KEYS_MAX,
    };
    let own_bytes: usize = (1..turn.words.len()).map(|it| turn.word(it).len()).sum();
    let bytes = own_bytes + keys * if is_write { RECORD_BYTES } else { WORD_BYTES };
    keys <= keys_max && bytes <= turn.connections.value_max.max(VALUE_BYTES_MAX)
}

/// Tries a command as one step. Returns false if it has to go key by key: it is too large, or with
/// `minority = serve` the owner takes no program.
fn try_together(turn: &mut Turn<'_>, key: Key, step: usize, is_write: bool) -> Result<bool, Stop> {
    turn.await_earlier()?;
    let Ok(request) = program(turn, key, is_write) else {
        return Ok(false);
    };
    let is_strict = turn.core.protocol().keeps_commands_whole();
    turn.alone_with_values(async move |task, out| {
        let outcome = Outcome::of(&task.ask(request).await.borrowed());
        let is_declined = matches!(&outcome, Outcome::Failed(text) if may_split(Cause::of_reply(text), is_strict, step));
        task.connection.session().attempt = Some(!is_declined);
        if !is_declined {
            outcome.write(out);
        }
    })?;
    Err(Stop::Wait(Served::Paused))
}

/// Whether a command may succeed key by key after it has failed as one step.
pub(super) fn may_split(cause: Option<Cause>, is_strict: bool, step: usize) -> bool {
    match cause.map(Cause::code) {
        Some(FailureCode::Invalid) => cause.and_then(Cause::word).is_some(),
        // A gateway repeats only single writes after a failover.
        Some(FailureCode::TooFewHosts | FailureCode::Unknown) => !is_strict,
        // A full disk takes only single deletes.
        Some(FailureCode::MemoryFull | FailureCode::StorageFull) => step == 1,
        _ => false,
    }
}

pub(super) fn get(turn: &mut Turn<'_>) -> Done {
    turn.read(1, Shape::Value, true)
}

pub(super) fn mget(turn: &mut Turn<'_>) -> Done {
    if in_one_step(turn, 1, false)? {
        return Ok(());
    }
    // Below, each value is an answer of its own, and a message could get between them.
    if !turn.session.subscriptions.is_empty() {
        return programs::mget_alone(turn);
    }
    let count = turn.words.len();
    if turn.session.next_word == 0 {
        turn.queue.answer_now(|out| reply::array(out, count - 1));
        turn.session.next_word = 1;
    }
    while turn.session.next_word < count {
        turn.next_key()?;
        turn.read(turn.session.next_word, Shape::Listed, false)?;
        turn.session.next_word += 1;
    }
    turn.session.next_word = 0;
    Ok(())
}

fn change(turn: &mut Turn<'_>, change: Change<&[u8]>, shape: Shape) -> Done {
    let request = &mut turn.write_of(1, |key| Request::new(key, Action::Change(change)));
    turn.ask(request, shape)
}

pub(super) fn del(turn: &mut Turn<'_>) -> Done {
    if turn.words.len() == 2 {
        return turn.ask(&mut Request::delete(turn.key(1)), Shape::Count);
    }
    each(turn, 1, Shape::Sum, true, |turn, group, index| {
        turn.ask_part(group, Request::delete(turn.key(index)))
    })
}

pub(super) fn exists(turn: &mut Turn<'_>) -> Done {
    // A group that reads would hold up the writes of all keys.
    if turn.words.len() == 2 {
        return turn.read(1, Shape::Count, true);
    }
    each(turn, 1, Shape::Sum, false, |turn, group, index| {
        let ((key, located), may_ask) = (turn.locate(index), turn.may_ask());
        match turn.core.read_local(&located, &key, turn.now) {
            LocalRead::Value(_) => turn.queue.groups.count(group, 1),
            LocalRead::Absent => {}
            _ if may_ask => {
                let command = (turn.mode(false), &[b"exists", turn.word(index)][..]);
                let program = Program::of_command(command, key, turn.connections.value_max)?;
                return turn.ask_part(group, program.borrowed());
            }
            _ => return turn.ask_part(group, Request::get(key)),
        }
        Ok(())
    })
}

pub(super) fn mset(turn: &mut Turn<'_>) -> Done {
    if turn.words.len().is_multiple_of(2) {
        return error("ERR wrong number of arguments for 'mset' command");
    }
    // A command that has begun goes on in its way, also if a reload has changed the setting since.
    if turn.session.group.is_none() && turn.session.attempt.is_none() {
        // Check all values before the first one is stored.
        for index in (2..turn.words.len()).step_by(2) {
            turn.check_length(turn.word(index).len())?;
        }
        if turn.words.len() > 3 && !turn.connections.splits_multi.get() {
            let key = common_key(turn, (1..turn.words.len()).step_by(2));
            return run_at_owner(turn, key.map_err(|_| NOT_ATOMIC.to_owned())?, true);
        }
    }
    each(turn, 2, Shape::AllDone, true, |turn, group, index| {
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
    is_write: bool,
    start: impl Fn(&mut Turn<'_>, u32, usize) -> Done,
) -> Done {
    if in_one_step(turn, step, is_write)? {
        return Ok(());
    }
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

/// The error for a MULTI or MSET that would run with `cross_slot_multi = split`.
pub(super) const NOT_ATOMIC: &str = "CROSSSLOT Keys in request don't hash to the same slot, so it cannot be atomic: give the keys the same {tag}, use one of the databases 16 to 31, which lie in one slot each, or set `cross_slot_multi = split` on the nodes if it need not be atomic; nothing was changed";

/// The most keys that are tried as one step with `minority = serve`.
const STEP_KEYS_MAX: usize = 1_024;

/// The most keys that are sure to fit into a step with ranks.
const STRICT_KEYS_MAX: usize = 16 * 1_024;

/// The most bytes that a step counts for a written key, and for a word, besides their own.
const RECORD_BYTES: usize = 128;
const WORD_BYTES: usize = 16;
