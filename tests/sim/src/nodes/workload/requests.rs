//! Turns calls into the requests that the Redis server makes of them, and answers into outcomes.

use history::{Call, Outcome, accounts};
use proto::message::{Action, Answer, Change, Condition, Edit, Expiry, Request, Returned};
use redis_commands::bulks::Bulks;
use redis_commands::program::{Mode, Program};
use redis_commands::{program, reply};

use super::object::{Kind, Object};

/// The request for a call. A transfer or the release of a lock is a script if `prefers_script`. Otherwise a transfer
/// is a transaction, which `watches` guard.
pub(super) fn of(
    object: &Object,
    call: Call,
    prefers_script: bool,
    watches: Vec<u8>,
) -> Request<Vec<u8>> {
    let (key, names) = (
        object.keys()[0],
        object.key_names.each_ref().map(String::as_bytes),
    );
    let change = |change| Request::new(key, Action::Change(change));
    let mode = Mode {
        may_write: call.is_write(),
        database: object.database(),
        ..Mode::default()
    };
    let mut program = Program::default();
    program.watches = watches;
    match call {
        Call::Get => return Request::get(key),
        Call::Set(0) => return Request::delete(object.flush_tombstone()),
        Call::Set(value) => return Request::put(key, 0, digits(value)).named(names[0].to_vec()),
        Call::GetAll if object.kind == Kind::Members => {
            program.push(mode, &[b"hget", names[0], b"n"]);
            program.push(mode, &[b"zscore", names[1], b"n"]);
            program.push(mode, &[b"hget", names[2], b"n"]);
        }
        Call::Transfer { from, amount } | Call::TransferIf { from, amount, .. }
            if object.kind == Kind::Members =>
        {
            program.scripts.insert("add".into(), ADD.into());
            for (account, amount) in accounts(from).into_iter().zip([-amount, amount]) {
                program.push(
                    mode,
                    &[
                        b"evalsha",
                        b"add",
                        b"1",
                        names[account],
                        &digits(account as i64),
                        &digits(amount),
                    ],
                );
            }
        }
        Call::Delete => return Request::delete(key),
        Call::SetIfAbsent(value) => {
            return change(Change::put(
                Condition::IsAbsent,
                Expiry::Keep,
                digits(value),
            ));
        }
        Call::Increment => {
            return change(Change {
                edit: Edit::Add,
                returned: Returned::New,
                ..Change::put(Condition::Always, Expiry::Keep, digits(1))
            });
        }
        Call::GetAll => program.push(mode, &[b"mget", names[0], names[1], names[2]]),
        Call::SetIfEqual { old, new } => {
            program.push(
                mode,
                &[b"set", names[0], &digits(new), b"ifeq", &digits(old)],
            );
        }
        Call::DeleteIfEqual(value) if !prefers_script => {
            program.push(mode, &[b"delifeq", names[0], &digits(value)]);
        }
        Call::DeleteIfEqual(value) => {
            program.scripts.insert("unlock".into(), UNLOCK.into());
            program.push(
                mode,
                &[b"evalsha", b"unlock", b"1", names[0], &digits(value)],
            );
        }
        Call::Transfer { from, amount } if prefers_script => {
            let [from, to] = accounts(from).map(|it| names[it]);
            program.scripts.insert("transfer".into(), TRANSFER.into());
            program.push(
                mode,
                &[b"evalsha", b"transfer", b"2", from, to, &digits(amount)],
            );
        }
        Call::Transfer { from, amount } | Call::TransferIf { from, amount, .. } => {
            let [from, to] = accounts(from).map(|it| names[it]);
            program.push(mode, &[b"decrby", from, &digits(amount)]);
            program.push(mode, &[b"incrby", to, &digits(amount)]);
        }
        other => unreachable!("no object chooses {other}"),
    }
    program.request(key).expect("a short program")
}

/// WATCH of all keys of an object.
pub(super) fn watch(object: &Object) -> Request<Vec<u8>> {
    let (mut program, keys) = (Program::default(), object.keys());
    keys.iter().for_each(|key| program.watch(key));
    program.request(keys[0]).expect("a short program")
}

/// The tokens in the answer to [`watch`], unless it has failed.
pub(super) fn watches(answer: &Answer<Vec<u8>>) -> Option<Vec<u8>> {
    match program::Outcome::of(&answer.borrowed()) {
        program::Outcome::Done { replies, .. } => Some(replies),
        program::Outcome::Conflict | program::Outcome::Failed(_) => None,
    }
}

/// The outcome of a call. There is no answer if the node has ended.
pub(super) fn outcome(call: Call, answer: Option<&Answer<Vec<u8>>>) -> Outcome {
    let Some(answer) = answer else {
        return Outcome::Unknown("the node has ended".into());
    };
    let flag = |is_set: bool| Outcome::Answer(vec![Some(is_set.into())]);
    match (call, answer) {
        (_, Answer::Failed(failed)) => of_error(&reply::reason(failed)),
        (Call::Get, Answer::Absent(_)) => Outcome::Answer(vec![None]),
        (Call::Get, Answer::Value(found)) => of_digits(&found.value),
        (Call::Set(_), Answer::Stored(_)) => Outcome::Answer(Vec::new()),
        (Call::Delete, Answer::Stored(_)) => flag(true),
        (Call::Delete, Answer::Absent(_)) => flag(false),
        (Call::SetIfAbsent(_), Answer::Changed(it)) => flag(it.is_applied),
        (Call::Increment, Answer::Changed(it)) => {
            of_digits(it.value.as_deref().unwrap_or_default())
        }
        (_, Answer::Changed(_)) => match program::Outcome::of(&answer.borrowed()) {
            program::Outcome::Done { replies, .. } => match (call, Bulks(&replies).next()) {
                (Call::SetIfEqual { .. }, Some(b"+OK\r\n")) => flag(true),
                (Call::SetIfEqual { .. }, Some(b"$-1\r\n")) => flag(false),
                _ => of_replies(&replies),
            },
            program::Outcome::Conflict => Outcome::Refused(CONFLICT.into()),
            program::Outcome::Failed(text) => of_error(&text),
        },
        _ => Outcome::Garbled(format!("{answer:?}")),
    }
}

fn of_error(text: &str) -> Outcome {
    let code = text.split(' ').next().unwrap_or_default();
    match code {
        "TIMEOUT" => Outcome::Unknown(code.into()),
        // All requests are valid, so no fault explains these errors.
        "ERR" | "NOPERM" | "WRONGTYPE" | "CROSSSLOT" => Outcome::Garbled(text.into()),
        _ => Outcome::Refused(code.into()),
    }
}

fn of_digits(bytes: &[u8]) -> Outcome {
    let text = String::from_utf8_lossy(bytes);
    match text.parse() {
        Ok(number) => Outcome::Answer(vec![Some(number)]),
        Err(_) => Outcome::Garbled(text.into()),
    }
}

/// The numbers and nils in the replies of a program.
fn of_replies(replies: &[u8]) -> Outcome {
    let text = String::from_iter(Bulks(replies).map(String::from_utf8_lossy));
    let values = text.lines().filter_map(|line| match line {
        "$-1" => Some(Ok(None)),
        _ if line.starts_with(['*', '$']) => None,
        _ => Some(line.trim_start_matches(':').parse().map(Some)),
    });
    match values.collect() {
        Ok(values) => Outcome::Answer(values),
        Err(_) => Outcome::Garbled(text),
    }
}

fn digits(number: i64) -> Vec<u8> {
    number.to_string().into_bytes()
}

/// The refusal of an EXEC whose watched keys have changed.
pub(super) const CONFLICT: &str = "a watched key has changed";

const UNLOCK: &[u8] =
    b"if redis.call('GET', KEYS[1]) == ARGV[1] then return redis.call('DEL', KEYS[1]) end return 0";
const TRANSFER: &[u8] =
    b"return {redis.call('DECRBY', KEYS[1], ARGV[1]), redis.call('INCRBY', KEYS[2], ARGV[1])}";

/// Account 1 is a sorted set, and account 2 has a lifetime. A long member makes each of them take deltas.
const ADD: &[u8] = b"local key, long = KEYS[1], string.rep('x', 1100)
if ARGV[1] == '1' then
  redis.call('ZADD', key, 'NX', 0, long)
  return redis.call('ZINCRBY', key, ARGV[2], 'n')
end
redis.call('HSETNX', key, 'long', long)
if ARGV[1] == '2' then redis.call('EXPIRE', key, 100000000) end
return redis.call('HINCRBY', key, 'n', ARGV[2])";
