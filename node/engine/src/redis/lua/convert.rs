//! Converts between the values of Lua and those of RESP, by the rules of Redis.

use mlua::{Lua, Table, Value};
use proto::resp::COMMAND_BYTES_MAX;

use super::{Budget, DEPTH_MAX};
use crate::redis::call::{Fault, check_reply};
use crate::redis::outcome::whole_number;
use crate::redis::reply;
use crate::redis::view::Abort;

/// The arguments of `redis.call`.
pub(super) fn words(values: &[Value]) -> Result<Vec<Vec<u8>>, Fault> {
    let mut bytes = 0;
    values
        .iter()
        .map(|value| {
            let word = match value {
                Value::String(text) => text.as_bytes().to_vec(),
                Value::Integer(number) => number.to_string().into(),
                Value::Number(number) => number.to_string().into(),
                _ => {
                    return Err(
                        "ERR Lua redis lib command arguments must be strings or integers".into(),
                    );
                }
            };
            bytes += word.len();
            if bytes > COMMAND_BYTES_MAX {
                return Err(Abort::limit(format_args!(
                    "a command has at most {COMMAND_BYTES_MAX} bytes"
                ))
                .into());
            }
            Ok(word)
        })
        .collect()
}

/// Takes the first value from a reply that this node has written.
pub(super) fn from_reply(lua: &Lua, rest: &mut &[u8]) -> mlua::Result<Value> {
    let end = rest
        .iter()
        .position(|byte| *byte == b'\r')
        .expect("a reply has whole lines");
    let (kind, line) = (rest[0], &rest[1..end]);
    let number = whole_number(line).unwrap_or(0);
    *rest = &rest[end + 2..];
    Ok(match kind {
        b'_' => Value::Nil,
        b':' => Value::Number(number as f64),
        b'+' | b'-' => Value::Table(lua.create_table_from([(
            if kind == b'+' { "ok" } else { "err" },
            lua.create_string(line)?,
        )])?),
        _ if number < 0 => Value::Boolean(false),
        b'$' => {
            let (text, later) = rest.split_at(number as usize);
            *rest = &later[2..];
            Value::String(lua.create_string(text)?)
        }
        _ => {
            let table = lua.create_table()?;
            for index in 1..=number {
                let key = if kind == b'%' {
                    from_reply(lua, rest)?
                } else {
                    Value::Integer(index)
                };
                table.raw_set(key, from_reply(lua, rest)?)?;
            }
            Value::Table(if kind == b'%' {
                lua.create_table_from([("map", table)])?
            } else {
                table
            })
        }
    })
}

/// `resp3` tells whether the script and the client have chosen that version.
pub(super) fn to_reply(
    value: &Value,
    resp3: [bool; 2],
    (depth, budget): (usize, &mut Budget),
    out: &mut Vec<u8>,
) -> Result<(), Abort> {
    match value {
        Value::Boolean(it) if resp3 == [true; 2] => {
            out.extend(if *it { b"#t\r\n" } else { b"#f\r\n" });
        }
        Value::Boolean(it) if *it || resp3[0] => reply::integer(out, (*it).into()),
        Value::Integer(number) => reply::integer(out, *number),
        Value::Number(number) => reply::integer(out, *number as i64),
        Value::String(text) => reply::bulk(out, &text.as_bytes()),
        Value::Table(_) if depth == DEPTH_MAX => {
            return Err(Abort::limit(format_args!(
                "a reply has at most {DEPTH_MAX} levels"
            )));
        }
        Value::Table(table) => write_table(table, resp3, (depth + 1, budget), out)?,
        _ => reply::nil(out, resp3[1]),
    }
    check_reply(out.len())
}

fn write_table(
    table: &Table,
    resp3: [bool; 2],
    (depth, budget): (usize, &mut Budget),
    out: &mut Vec<u8>,
) -> Result<(), Abort> {
    budget.check()?;
    let field = |name: &str| table.raw_get(name).unwrap_or(Value::Nil);
    if let Value::String(text) = field("err") {
        reply::error(out, &text.to_string_lossy());
    } else if let Value::String(text) = field("ok") {
        reply::simple(out, &text.to_string_lossy().replace(['\r', '\n'], " "));
    } else if let Value::String(digits) = field("big_number") {
        let digits = digits.to_string_lossy().replace(['\r', '\n'], " ");
        if resp3[1] {
            out.extend(format!("({digits}\r\n").bytes());
        } else {
            reply::bulk(out, digits.as_bytes());
        }
    } else if let Some([Ok(Value::String(format)), Ok(Value::String(text))]) =
        field("verbatim_string")
            .as_table()
            .map(|it| ["format", "string"].map(|name| it.raw_get(name)))
    {
        let (start, head) = (
            out.len(),
            format
                .as_bytes()
                .iter()
                .chain(b"   ")
                .take(3)
                .chain(b":")
                .filter(|_| resp3[1])
                .copied()
                .collect::<Vec<_>>(),
        );
        reply::bulk(out, &[&head, &*text.as_bytes()].concat());
        if resp3[1] {
            out[start] = b'=';
        }
    } else if let Some(number) = field("double")
        .as_number()
        .or(field("double").as_integer().map(|it| it as f64))
    {
        if resp3[1] {
            out.extend(format!(",{number}\r\n").to_lowercase().bytes());
        } else {
            reply::bulk(out, number.to_string().as_bytes());
        }
    } else if let Some((width, items)) = [(2, "map"), (1, "set")]
        .into_iter()
        .find_map(|(width, name)| Some((width, field(name).as_table()?.clone())))
    {
        let (head, mut body, mut count) = (
            if width == 2 { reply::map } else { reply::set },
            Vec::new(),
            0,
        );
        for (key, value) in items.pairs::<Value, Value>().flatten() {
            count += 1;
            [key, value][..width]
                .iter()
                .try_for_each(|it| to_reply(it, resp3, (depth, budget), &mut body))?;
            check_reply(out.len() + body.len())?;
        }
        head(out, count, resp3[1]);
        out.extend(body);
    } else {
        let (start, mut count, mut head) = (out.len(), 0, Vec::new());
        for item in table.sequence_values::<Value>().flatten() {
            count += 1;
            to_reply(&item, resp3, (depth, budget), out)?;
        }
        reply::array(&mut head, count);
        out.splice(start..start, head);
    }
    Ok(())
}
