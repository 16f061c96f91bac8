//! Converts between the values of Lua and those of RESP, by the rules of Redis.

use proto::limits::program_bytes_max;
use proto::resp::COMMAND_BYTES_MAX;
use smallvec::SmallVec;

use super::DEPTH_MAX;
use super::execution::Execution;
use super::stack::{Place, Stack, Value};
use crate::abort::Abort;
use crate::budget::BYTES_PER_STEP;
use crate::call::Fault;
use crate::outcome::whole_number;
use crate::{call, reply, scores};

/// An argument that has to be a number.
#[inline]
pub(super) fn number(stack: &Stack<'_>, at: Place) -> Result<f64, Fault> {
    stack.number(at).ok_or_else(|| no_number(at))
}

#[cold]
fn no_number(at: Place) -> Fault {
    format!("bad argument #{at} (number expected)").into()
}

/// The integer that equals a number. Minus zero has none.
pub(super) fn integer(number: f64) -> Option<i64> {
    Some(number as i64).filter(|it| (*it as f64).to_bits() == number.to_bits())
}

/// Runs the command whose words are on the stack.
pub(super) fn call_with_words(
    stack: &Stack<'_>,
    execution: &mut Execution<'_, '_>,
) -> Result<(), Abort> {
    let mut digits = SmallVec::<[u8; 128]>::new();
    // For each number: its index among the words, and the end of its digits.
    let mut numbers = SmallVec::<[(usize, usize); 8]>::new();
    let (mut words, mut bytes) = (SmallVec::<[&[u8]; 16]>::new(), 0);
    let bytes_max = program_bytes_max(execution.view.value_max).max(COMMAND_BYTES_MAX);
    for at in 1..stack.top() + 1 {
        let word = match stack.get(at) {
            Value::String(text) => text,
            Value::Number(number) => {
                match integer(number) {
                    Some(it) => digits.extend_from_slice(itoa::Buffer::new().format(it).as_bytes()),
                    None => digits.extend_from_slice(number.to_string().as_bytes()),
                }
                numbers.push((words.len(), digits.len()));
                &[]
            }
            _ => return call::finish(Err(NO_WORD.into()), &words, execution.view, execution.reply),
        };
        bytes += word.len();
        if bytes + digits.len() > bytes_max {
            return Err(Abort::limit(format_args!(
                "a command has at most {bytes_max} bytes, which follows from value_max"
            )));
        }
        words.push(word);
    }
    let mut start = 0;
    for &(index, end) in &numbers {
        (words[index], start) = (&digits[start..end], end);
    }
    execution.command(&words)
}

/// Takes the first value from a reply that this node has written, and pushes it.
pub(super) fn push_reply(stack: &mut Stack<'_>, rest: &mut &[u8]) {
    let end = rest.iter().position(|byte| *byte == b'\r');
    let end = end.expect("a reply has whole lines");
    let (kind, line) = (rest[0], &rest[1..end]);
    let number = whole_number(line).unwrap_or(0);
    *rest = &rest[end + 2..];
    match kind {
        b'_' => drop(stack.push_nil()),
        b':' => stack.push_number(number as f64),
        b'+' | b'-' => {
            let table = stack.push_table(0, 1);
            stack.push_string(if kind == b'+' { b"ok" } else { b"err" });
            stack.push_string(line);
            stack.set_field(table);
        }
        b',' => {
            let table = stack.push_table(0, 1);
            stack.push_string(b"double");
            stack.push_number(scores::parse(line).unwrap_or_default());
            stack.set_field(table);
        }
        _ if number < 0 => stack.push_boolean(false),
        b'$' => {
            let (text, later) = rest.split_at(number as usize);
            *rest = &later[2..];
            stack.push_string(text);
        }
        b'%' | b'~' => {
            let outer = stack.push_table(0, 1);
            stack.push_string(if kind == b'%' { b"map" } else { b"set" });
            let map = stack.push_table(0, 0);
            for _ in 0..number {
                push_reply(stack, rest);
                if kind == b'%' {
                    push_reply(stack, rest);
                } else {
                    stack.push_boolean(true);
                }
                stack.set_field(map);
            }
            stack.set_field(outer);
        }
        _ => {
            let table = stack.push_table(number as usize, 0);
            for index in 1..number as i32 + 1 {
                push_reply(stack, rest);
                stack.set_item(table, index);
            }
        }
    }
}

/// Makes the top value the reply of the run.
pub(super) fn write_reply(
    stack: &mut Stack<'_>,
    execution: &mut Execution<'_, '_>,
    is_resp3: bool,
) -> Result<(), Abort> {
    execution.reply.clear();
    Writer {
        execution,
        is_resp3,
    }
    .value(stack, stack.top(), 0)
}

struct Writer<'w, 'r, 's> {
    /// Its mode has the version of RESP that the script has chosen.
    execution: &'w mut Execution<'r, 's>,
    /// That of the client.
    is_resp3: bool,
}

impl Writer<'_, '_, '_> {
    fn value(&mut self, stack: &mut Stack<'_>, at: Place, depth: usize) -> Result<(), Abort> {
        let (out, has_booleans) = (&mut *self.execution.reply, self.execution.mode.is_resp3);
        match stack.get(at) {
            Value::Boolean(it) if has_booleans && self.is_resp3 => {
                out.extend(if it { b"#t\r\n" } else { b"#f\r\n" });
            }
            Value::Boolean(it) if it || has_booleans => reply::integer(out, it.into()),
            Value::Number(number) => reply::integer(out, number as i64),
            Value::String(text) => reply::bulk(out, text),
            Value::Table if depth == DEPTH_MAX => {
                return Err(Abort::limit(format_args!(
                    "a reply has at most {DEPTH_MAX} levels"
                )));
            }
            Value::Table => {
                let top = stack.top();
                stack.spend(self.execution, TABLE_STEPS)?;
                if !(stack.may_have_fields(at) && self.special(stack, at, depth + 1)?) {
                    self.array(stack, at, depth + 1)?;
                }
                stack.resize(top);
            }
            _ => reply::nil(out, self.is_resp3),
        }
        self.execution
            .view
            .reply_limit()
            .check(self.execution.reply.len())
    }

    fn array(&mut self, stack: &mut Stack<'_>, table: Place, depth: usize) -> Result<(), Abort> {
        let (start, mut count) = (self.execution.reply.len(), 0);
        loop {
            let item = stack.push_item(table, count + 1);
            if stack.get(item) == Value::Nil {
                break;
            }
            self.value(stack, item, depth)?;
            stack.resize(item - 1);
            count += 1;
        }
        self.prepend(start, |out| reply::array(out, count as usize))
    }

    /// Writes a table that stands for another type than an array. Returns whether it is one.
    fn special(
        &mut self,
        stack: &mut Stack<'_>,
        table: Place,
        depth: usize,
    ) -> Result<bool, Abort> {
        for name in SPECIAL_FIELDS {
            let field = stack.push_field(table, name);
            let (out, is_resp3) = (&mut *self.execution.reply, self.is_resp3);
            let line = |text| String::from_utf8_lossy(text).replace(['\r', '\n'], " ");
            match (name, stack.get(field)) {
                ("err", Value::String(text)) => reply::error(out, &line(text)),
                ("ok", Value::String(text)) => reply::simple(out, &line(text)),
                ("big_number", Value::String(text)) => {
                    reply::line(out, b'(', &line(text), is_resp3);
                }
                ("double", Value::Number(number)) => {
                    reply::line(out, b',', &scores::text(number).to_lowercase(), is_resp3);
                }
                ("verbatim_string", Value::Table) => {
                    let parts = ["format", "string"].map(|name| stack.push_field(field, name));
                    let [Some(format), Some(text)] = parts.map(|at| stack.get(at).string()) else {
                        continue;
                    };
                    reply::verbatim(out, format, text, is_resp3);
                }
                ("map", Value::Table) => self.entries(stack, field, 2, depth)?,
                ("set", Value::Table) => self.entries(stack, field, 1, depth)?,
                _ => continue,
            }
            return Ok(true);
        }
        Ok(false)
    }

    /// Writes the keys of a table as a set if `width` is 1, or with their values as a map.
    fn entries(
        &mut self,
        stack: &mut Stack<'_>,
        table: Place,
        width: Place,
        depth: usize,
    ) -> Result<(), Abort> {
        let (start, mut count, is_resp3) = (self.execution.reply.len(), 0, self.is_resp3);
        stack.for_each(table, |stack, key| {
            count += 1;
            (key..key + width).try_for_each(|at| self.value(stack, at, depth))
        })?;
        let head = if width == 2 { reply::map } else { reply::set };
        self.prepend(start, |out| head(out, count, is_resp3))
    }

    /// Writes a head before the items from `start` on.
    fn prepend(&mut self, start: usize, write: impl FnOnce(&mut Vec<u8>)) -> Result<(), Abort> {
        let out = &mut *self.execution.reply;
        let end = out.len();
        write(out);
        out[start..].rotate_left(end - start);
        self.execution
            .view
            .budget
            .spend((end - start) / BYTES_PER_STEP)
    }
}

const SPECIAL_FIELDS: [&str; 7] = [
    "err",
    "ok",
    "big_number",
    "verbatim_string",
    "double",
    "map",
    "set",
];
const NO_WORD: &str = "ERR Lua redis lib command arguments must be strings or integers";
const TABLE_STEPS: usize = 16;
