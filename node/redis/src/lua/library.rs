//! The functions of the sandbox that are written in Rust, and the guards before some of Lua's own.

use super::execution::Execution;
use super::stack::{Exit, MEMORY_BYTES_MAX, Native, Place, Stack, Value, out_of_memory};
use super::{bit, convert, json, patterns};
use crate::abort::Abort;
use crate::call::Fault;

/// Runs `sandbox.lua`, and makes its result the globals of all scripts.
pub(super) fn install(stack: &mut Stack<'_>) {
    let globals = stack.push_globals();
    let string = stack.push_field(globals, "string");
    guard(stack, globals, &[("unpack", unpack)]);
    guard(stack, string, STRING_GUARDS);
    stack.resize(0);
    let compiled = stack.compile(c"@sandbox", include_bytes!("sandbox.lua"));
    compiled.expect("the sandbox compiles");
    for natives in [NATIVES, bit::NATIVES] {
        let table = stack.push_table(0, natives.len());
        for (name, native) in natives {
            stack.push_string(name.as_bytes());
            stack.push_native(*native);
            stack.set_field(table);
        }
    }
    stack.push_null();
    assert!(stack.call(1, None), "the sandbox runs");
    stack.keep(ENVIRONMENT);
    let frozen = stack.for_each(1, |stack, key| {
        if stack.get(key + 1) == Value::Table {
            stack.freeze(key + 1);
        }
        Ok::<_, std::convert::Infallible>(())
    });
    let Ok(()) = frozen;
    stack.freeze(1);
    stack.set_globals();
}

/// Pushes the globals of one run, with the lists `KEYS` and `ARGV`.
pub(super) fn push_environment(stack: &mut Stack<'_>, lists: [&[&[u8]]; 2]) {
    let own = stack.push_table(0, 3);
    for (name, list) in [b"KEYS", b"ARGV"].into_iter().zip(lists) {
        stack.push_string(name);
        let table = stack.push_table(list.len(), 0);
        for (index, word) in (1..).zip(list) {
            stack.push_string(word);
            stack.set_item(table, index);
        }
        stack.set_field(own);
    }
    stack.push_string(b"_G");
    stack.push_copy(own);
    stack.set_field(own);
    stack.push_kept(ENVIRONMENT);
    stack.set_metatable(own);
}

/// Pushes the message of the error on top: the field `err` of a table, or else the error itself.
pub(super) fn push_message(stack: &mut Stack<'_>) {
    let error = stack.top();
    if stack.get(error) == Value::Table {
        let text = stack.push_field(error, "err");
        if stack.get(text).is_true() {
            return;
        }
        stack.resize(error);
    }
    stack.push_copy(error);
}

fn guard(stack: &mut Stack<'_>, table: Place, guards: &[(&str, Native)]) {
    for (name, native) in guards {
        stack.push_string(name.as_bytes());
        stack.push_field(table, name);
        stack.guard(*native);
        stack.set_field(table);
    }
}

/// `redis.call`, or `redis.pcall` if it returns errors.
fn call<const RAISES: bool>(
    stack: &mut Stack<'_>,
    execution: &mut Execution<'_, '_>,
) -> Result<Exit, Fault> {
    convert::call_with_words(stack, execution)?;
    stack.resize(0);
    convert::push_reply(stack, &mut &execution.reply[..]);
    Ok(match RAISES && execution.reply[0] == b'-' {
        true => Exit::Raise,
        false => Exit::Return(1),
    })
}

fn pcall(stack: &mut Stack<'_>, execution: &mut Execution<'_, '_>) -> Result<Exit, Fault> {
    if stack.top() == 0 {
        return Err("bad argument #1 to 'pcall' (value expected)".into());
    }
    stack.push_boolean(true);
    stack.insert(1);
    if stack.call(2, Some(execution)) {
        return Ok(Exit::Return(stack.top()));
    }
    stack.spend(execution, ERROR_STEPS)?;
    push_message(stack);
    Ok(caught(stack))
}

/// Lua's own runs the handler without hooks after an error of a hook.
fn xpcall(stack: &mut Stack<'_>, execution: &mut Execution<'_, '_>) -> Result<Exit, Fault> {
    stack.resize(2);
    stack.push_boolean(true);
    let body = stack.push_copy(1);
    if stack.call(body, Some(execution)) {
        return Ok(Exit::Return(stack.top() - 2));
    }
    stack.spend(execution, ERROR_STEPS)?;
    push_message(stack);
    if stack.get(2).is_true() {
        let handler = stack.top();
        stack.push_copy(2);
        stack.insert(handler);
        if !stack.call(handler, Some(execution)) {
            return Ok(Exit::Raise);
        }
        stack.resize(handler);
    }
    Ok(caught(stack))
}

/// Returns false and the top value.
fn caught(stack: &mut Stack<'_>) -> Exit {
    stack.push_boolean(false);
    stack.insert(stack.top() - 1);
    Exit::Return(2)
}

fn sha1hex(stack: &mut Stack<'_>, execution: &mut Execution<'_, '_>) -> Result<Exit, Fault> {
    let text = stack.text(1).ok_or("wrong number or type of arguments")?;
    execution.view.budget.spend(256 + text.len())?;
    let hash = super::sha1(text);
    stack.push_string(hash.as_bytes());
    Ok(Exit::Return(1))
}

fn random(stack: &mut Stack<'_>, execution: &mut Execution<'_, '_>) -> Result<Exit, Fault> {
    let fraction = execution.random();
    let (low, high) = match [1, 2].map(|at| stack.get(at).is_true()) {
        [false, false] => {
            stack.push_number(fraction);
            return Ok(Exit::Return(1));
        }
        [_, false] => (1.0, convert::number(stack, 1)?),
        _ => (convert::number(stack, 1)?, convert::number(stack, 2)?),
    };
    (low <= high).then_some(()).ok_or("interval is empty")?;
    stack.push_number((low + fraction * (high.floor() - low + 1.0)).floor());
    Ok(Exit::Return(1))
}

fn randomseed(stack: &mut Stack<'_>, execution: &mut Execution<'_, '_>) -> Result<Exit, Fault> {
    execution.set_seed(convert::number(stack, 1)?);
    Ok(Exit::Return(0))
}

/// Lua's own overflows with bounds that are far apart (CVE-2025-46817).
fn unpack(stack: &mut Stack<'_>, _: &mut Execution<'_, '_>) -> Result<Exit, Fault> {
    if stack.get(1) != Value::Table {
        return Ok(Exit::Guarded);
    }
    let first = stack.number(2).unwrap_or(1.0);
    let last = stack.number(3).unwrap_or_else(|| stack.length(1) as f64);
    match first.abs() + last.abs() < f64::from(1 << 30) {
        true => Ok(Exit::Guarded),
        false => Err("too many results to unpack".into()),
    }
}

/// Lua's own repeats an empty string as often as it is told, and the meter cannot count that.
fn rep(stack: &mut Stack<'_>, _: &mut Execution<'_, '_>) -> Result<Exit, Fault> {
    let (Some(bytes), Some(count)) = (stack.text(1).map(<[u8]>::len), stack.number(2)) else {
        return Ok(Exit::Guarded);
    };
    let count = if bytes == 0 { 0 } else { count as usize };
    if bytes.saturating_mul(count) > MEMORY_BYTES_MAX {
        return Err(out_of_memory().into());
    }
    stack.push_number(count as f64);
    stack.replace(2);
    Ok(Exit::Guarded)
}

/// No hook runs inside the pattern matcher, so the steps of each search are counted first.
fn search(
    stack: &mut Stack<'_>,
    execution: &mut Execution<'_, '_>,
    how: &str,
) -> Result<Exit, Fault> {
    if stack.text(1).is_none() || stack.text(2).is_none() {
        return Ok(Exit::Guarded);
    }
    let (mut start, mut replacement_bytes) = (1, 0);
    if how == "gsub" {
        replacement_bytes = stack.get(3).string().map_or(0, <[u8]>::len);
    } else if let Some(number) = stack.number(3) {
        // C converts a huge number to an integer in its own way.
        start = number as i32;
        stack.push_number(start.into());
        stack.replace(3);
    }
    let is_plain = how == "find" && stack.get(4).is_true();
    let how = if is_plain { "plain" } else { how };
    let [text, pattern] = [1, 2].map(|at| stack.get(at).string().unwrap_or_default());
    let steps = patterns::steps(text, pattern, start as isize, how, replacement_bytes)
        .ok_or_else(|| Abort::limit("a pattern in the script would exceed the time limit"))?;
    stack.spend(execution, steps + pattern.len())?;
    Ok(Exit::Guarded)
}

const NATIVES: &[(&str, Native)] = &[
    ("call", call::<true>),
    ("try_call", call::<false>),
    ("pcall", pcall),
    ("xpcall", xpcall),
    ("sha1hex", sha1hex),
    ("random", random),
    ("randomseed", randomseed),
    ("encode", json::encode),
    ("decode", json::decode),
];

const STRING_GUARDS: &[(&str, Native)] = &[
    ("rep", rep),
    ("find", |stack, execution| search(stack, execution, "find")),
    ("match", |stack, execution| {
        search(stack, execution, "match")
    }),
    ("gmatch", |stack, execution| {
        search(stack, execution, "gmatch")
    }),
    ("gsub", |stack, execution| search(stack, execution, "gsub")),
];

/// To name the variable in an error, Lua goes through all code of its function.
pub(super) const ERROR_STEPS: usize = 2048;

/// The number under which the state keeps the metatable of each run's globals.
const ENVIRONMENT: i32 = -1;
