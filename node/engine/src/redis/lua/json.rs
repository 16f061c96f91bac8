//! `cjson.encode` and `cjson.decode`. They take strings that are not UTF-8, as cjson does.

mod parser;

use crate::redis::view::Abort;
use mlua::{Error, Lua, LuaString, Result, Table, Value};

use super::DEPTH_MAX;

pub(super) fn decode(lua: &Lua, text: &[u8]) -> Result<Value> {
    check_length(lua, text)?;
    parser::parse(lua, text)
}

pub(super) fn encode(lua: &Lua, value: &Value) -> Result<LuaString> {
    let mut out = Vec::new();
    write(lua, value, 0, &mut out)?;
    lua.create_string(out)
}

fn write(lua: &Lua, value: &Value, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    match value {
        _ if value.is_nil() || value.is_null() => out.extend(b"null"),
        Value::Boolean(it) => out.extend(it.to_string().bytes()),
        Value::Number(it) if !it.is_finite() => {
            return Err(refusal("number: must not be NaN or Inf"));
        }
        Value::Integer(_) | Value::Number(_) => out.extend(text(lua, value)?.as_bytes().iter()),
        Value::String(it) => quote(&it.as_bytes(), out),
        Value::Table(_) if depth == DEPTH_MAX => return Err(refusal("table: excessive nesting")),
        Value::Table(table) => write_table(lua, table, depth + 1, out)?,
        other => return Err(refusal(other.type_name())),
    }
    check_length(lua, out)
}

fn write_table(lua: &Lua, table: &Table, depth: usize, out: &mut Vec<u8>) -> Result<()> {
    super::check_time(lua)?;
    let indices =
        table
            .pairs::<Value, Value>()
            .flatten()
            .try_fold((0, 0), |(count, last), (key, _)| {
                Some((count + 1, key.as_integer().filter(|it| *it > 0)?.max(last)))
            });
    if let Some((count, last @ 1..)) = indices {
        if last > 10.max(2 * count) {
            return Err(refusal("table: excessively sparse array"));
        }
        for index in 1..=last {
            out.push(if index == 1 { b'[' } else { b',' });
            write(lua, &table.raw_get(index)?, depth, out)?;
        }
        out.push(b']');
        return Ok(());
    }
    out.push(b'{');
    for (turn, (key, value)) in table.pairs::<Value, Value>().flatten().enumerate() {
        out.extend((turn > 0).then_some(b','));
        quote(&text(lua, &key)?.as_bytes(), out);
        out.push(b':');
        check_length(lua, out)?;
        write(lua, &value, depth, out)?;
    }
    out.push(b'}');
    Ok(())
}

fn text(lua: &Lua, value: &Value) -> Result<LuaString> {
    lua.coerce_string(value.clone())?
        .ok_or_else(|| refusal("table: a key must be a number or string"))
}

fn quote(text: &[u8], out: &mut Vec<u8>) {
    out.push(b'"');
    for byte in text.iter().take(BYTES_MAX) {
        match ESCAPED.iter().position(|it| it == byte) {
            Some(at) => out.extend([b'\\', ESCAPES[at]]),
            None if byte.is_ascii_control() => out.extend(format!("\\u{byte:04x}").bytes()),
            None => out.push(*byte),
        }
    }
    out.push(b'"');
}

fn check_length(lua: &Lua, text: &[u8]) -> Result<()> {
    (text.len() <= BYTES_MAX).then_some(()).ok_or_else(|| {
        super::abort(
            lua,
            Abort::limit(format_args!("JSON has at most {BYTES_MAX} bytes")),
        )
    })
}

fn refusal(what: &str) -> Error {
    Error::runtime(format!("Cannot serialise {what}"))
}

const BYTES_MAX: usize = proto::limits::VALUE_BYTES_MAX;
/// The bytes with a short escape code, and the letters of those codes.
const ESCAPED: &[u8; 8] = b"\"\\/\x08\x0c\n\r\t";
const ESCAPES: &[u8; 8] = b"\"\\/bfnrt";
