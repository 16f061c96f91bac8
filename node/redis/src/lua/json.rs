//! `cjson.encode` and `cjson.decode`. They take strings that are not UTF-8, as cjson does.

mod parser;

use super::execution::Execution;
use super::stack::{Exit, Place, Stack, Value};
use super::{DEPTH_MAX, convert};
use crate::abort::Abort;
use crate::call::{Done, Fault};

pub(super) fn decode(
    stack: &mut Stack<'_>,
    execution: &mut Execution<'_, '_>,
) -> Result<Exit, Fault> {
    stack.resize(1);
    let text = stack.text(1).ok_or("bad argument #1 (string expected)")?;
    check_length(text, execution)?;
    execution.view.budget.spend(text.len())?;
    let text = text.to_vec();
    parser::parse(stack, execution, &text)?;
    Ok(Exit::Return(1))
}

pub(super) fn encode(
    stack: &mut Stack<'_>,
    execution: &mut Execution<'_, '_>,
) -> Result<Exit, Fault> {
    let mut out = Vec::new();
    stack.resize(1);
    let done = write(stack, execution, (1, 0), &mut out);
    stack.spend(execution, out.len())?;
    done?;
    stack.push_string(&out);
    Ok(Exit::Return(1))
}

fn write(
    stack: &mut Stack<'_>,
    execution: &mut Execution<'_, '_>,
    (at, depth): (Place, usize),
    out: &mut Vec<u8>,
) -> Done {
    let top = stack.top();
    match stack.get(at) {
        Value::Nil | Value::Null => out.extend(b"null"),
        Value::Boolean(it) => out.extend(if it { &b"true"[..] } else { b"false" }),
        Value::Number(it) if !it.is_finite() => {
            return Err(refusal("number: must not be NaN or Inf"));
        }
        Value::Number(_) => out.extend(push_text(stack, at)?),
        Value::String(it) => quote(it, execution, out),
        Value::Table if depth == DEPTH_MAX => return Err(refusal("table: excessive nesting")),
        Value::Table => write_table(stack, execution, (at, depth + 1), out)?,
        Value::Function => return Err(refusal("function")),
    }
    stack.resize(top);
    check_length(out, execution)?;
    Ok(stack.spend(execution, VALUE_STEPS)?)
}

fn write_table(
    stack: &mut Stack<'_>,
    execution: &mut Execution<'_, '_>,
    (table, depth): (Place, usize),
    out: &mut Vec<u8>,
) -> Done {
    let (mut count, mut last) = (0, 0);
    let indices = stack.for_each(table, |stack, key| {
        let Value::Number(key) = stack.get(key) else {
            return Err(());
        };
        last = last.max(convert::integer(key).filter(|it| *it > 0).ok_or(())?);
        count += 1;
        Ok(())
    });
    stack.spend(execution, count as usize * VALUE_STEPS)?;
    if indices.is_ok() && count > 0 {
        if last > 10.max(2 * count) {
            return Err(refusal("table: excessively sparse array"));
        }
        for index in 1..=last as i32 {
            out.push(if index == 1 { b'[' } else { b',' });
            let item = stack.push_item(table, index);
            write(stack, execution, (item, depth), out)?;
            stack.resize(item - 1);
        }
        out.push(b']');
        return Ok(());
    }
    out.push(b'{');
    let start = out.len();
    stack.for_each(table, |stack, key| {
        out.extend((out.len() > start).then_some(b','));
        quote(push_text(stack, key)?, execution, out);
        out.push(b':');
        check_length(out, execution)?;
        write(stack, execution, (key + 1, depth), out)
    })?;
    out.push(b'}');
    Ok(())
}

fn push_text<'a>(stack: &'a mut Stack<'_>, at: Place) -> Result<&'a [u8], Fault> {
    let copy = stack.push_copy(at);
    let text = stack.text(copy);
    text.ok_or_else(|| refusal("table: a key must be a number or string"))
}

fn quote(text: &[u8], execution: &Execution<'_, '_>, out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in text {
        if out.len() > bytes_max(execution) {
            return;
        }
        match ESCAPED.iter().position(|it| it == byte) {
            Some(at) => out.extend([b'\\', ESCAPES[at]]),
            None if byte.is_ascii_control() => out.extend(format!("\\u{byte:04x}").bytes()),
            None => out.push(*byte),
        }
    }
    out.push(b'"');
}

fn check_length(text: &[u8], execution: &Execution<'_, '_>) -> Result<(), Abort> {
    if text.len() <= bytes_max(execution) {
        return Ok(());
    }
    Err(Abort::limit(format_args!(
        "JSON has at most {} bytes (value_max)",
        bytes_max(execution)
    )))
}

fn bytes_max(execution: &Execution<'_, '_>) -> usize {
    execution.view.value_max.max(proto::limits::VALUE_BYTES_MAX)
}

fn refusal(what: &str) -> Fault {
    format!("Cannot serialise {what}").into()
}

const VALUE_STEPS: usize = 8;
/// The bytes with a short escape code, and the letters of those codes.
const ESCAPED: &[u8; 8] = b"\"\\/\x08\x0c\n\r\t";
const ESCAPES: &[u8; 8] = b"\"\\/bfnrt";
