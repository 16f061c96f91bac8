//! Writes the replies of RESP, in version 2 or 3.

use proto::cause::{self, Cause};
use proto::label::Kind;
use proto::message::{Answer, Changed, Failed};

use super::packed::Type;
use super::program::Outcome;

/// How the answer to a command is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Reply {
    /// The part that is shown.
    pub shape: Shape,
    /// Whether the client has chosen version 3 of the protocol.
    pub is_resp3: bool,
}

/// The part of an answer that a client sees.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Shape {
    /// The value, or nil.
    Value,
    /// The same for MGET, where a hash is nil.
    Listed,
    /// The reply in the outcome of a program.
    Program,
    /// `OK`, or nil if nothing was changed.
    Done,
    /// 1 if the key had or has a value that the command is about, else 0.
    Count,
    /// The new value as an integer.
    Integer,
    /// The length of the value.
    Length,
    /// The name of the type, or `none`.
    Type,
    /// The time until the value expires, in units of so many milliseconds.
    TimeLeft(u16),
    /// The time at which the value expires, in units of so many milliseconds since 1970.
    Expiry(u16),
    /// The sum over the parts of a group.
    Sum,
    /// `OK` if all parts of a group have succeeded.
    AllDone,
    /// Bytes that are encoded already.
    Raw,
}

impl Reply {
    /// Whether the reply may contain a long value.
    pub const fn has_value(self) -> bool {
        matches!(
            self.shape,
            Shape::Value | Shape::Listed | Shape::Program | Shape::Raw
        )
    }

    /// Writes the answer to a request.
    #[inline]
    pub fn write(self, answer: &Answer<&[u8]>, wall_ms: u64, out: &mut Vec<u8>) {
        match answer {
            Answer::Failed(failed) => error(out, &reason(failed)),
            Answer::Value(found) => self.write_found(found.value, found.expiry_ms, wall_ms, out),
            Answer::Absent(_) => self.write_absent(out),
            Answer::Changed(found) if answer.is_hash() => {
                let of = Type::of(Kind::Hash, found.value.unwrap_or_default());
                self.write_collection(of, found.expiry_ms, wall_ms, out);
            }
            Answer::Stored(_) => match self.shape {
                Shape::Count => integer(out, 1),
                _ => ok(out),
            },
            Answer::Changed(changed) => self.write_changed(changed, out),
            Answer::Owner(_) => error(out, "ERR the node gave the answer to another question"),
        }
    }

    /// Writes the answer to a read that has found a value.
    #[inline]
    pub fn write_found(self, value: &[u8], expiry_ms: u64, wall_ms: u64, out: &mut Vec<u8>) {
        match self.shape {
            Shape::Listed | Shape::Program | Shape::Value | Shape::Raw => bulk(out, value),
            Shape::Length => integer(out, signed(value.len() as u64)),
            Shape::Type => simple(out, "string"),
            Shape::TimeLeft(_) | Shape::Expiry(_) if expiry_ms == 0 => integer(out, -1),
            Shape::TimeLeft(unit_ms) => {
                integer(out, rounded(expiry_ms.saturating_sub(wall_ms), unit_ms));
            }
            Shape::Expiry(unit_ms) => integer(out, rounded(expiry_ms, unit_ms)),
            Shape::Count | Shape::Integer | Shape::Sum => integer(out, 1),
            Shape::Done | Shape::AllDone => ok(out),
        }
    }

    pub(super) fn write_collection(
        self,
        of: Type,
        expiry_ms: u64,
        wall_ms: u64,
        out: &mut Vec<u8>,
    ) {
        match self.shape {
            Shape::Value | Shape::Length => error(out, WRONG_TYPE),
            Shape::Listed => nil(out, self.is_resp3),
            Shape::Type => simple(out, of.name()),
            _ => self.write_found(&[], expiry_ms, wall_ms, out),
        }
    }

    /// Writes the answer to a request that has found nothing.
    #[inline]
    pub fn write_absent(self, out: &mut Vec<u8>) {
        match self.shape {
            Shape::Value
            | Shape::Done
            | Shape::Listed
            | Shape::Program
            | Shape::AllDone
            | Shape::Raw => nil(out, self.is_resp3),
            Shape::Count | Shape::Length | Shape::Integer | Shape::Sum => integer(out, 0),
            Shape::Type => simple(out, "none"),
            Shape::TimeLeft(_) | Shape::Expiry(_) => integer(out, -2),
        }
    }

    fn write_changed(self, changed: &Changed<&[u8]>, out: &mut Vec<u8>) {
        match (self.shape, changed.value) {
            (Shape::Value | Shape::Raw, Some(value)) => bulk(out, value),
            (Shape::Value | Shape::Raw, None) => nil(out, self.is_resp3),
            (Shape::Integer, Some(value)) => {
                out.push(b':');
                out.extend_from_slice(value);
                out.extend_from_slice(END);
            }
            (Shape::Program, Some(bytes)) => Outcome::write_encoded(bytes, out),
            (Shape::Length, _) => integer(out, i64::from(changed.value_bytes)),
            (Shape::Done, _) if changed.is_applied => ok(out),
            (Shape::Done, _) => nil(out, self.is_resp3),
            _ => integer(out, i64::from(changed.is_applied)),
        }
    }
}

/// The count that a part adds to its group, or its error. A program is an EXISTS of one key.
pub fn counted(answer: &Answer<&[u8]>) -> Result<u64, Vec<u8>> {
    match answer {
        Answer::Failed(failed) => Err(reason(failed).into_bytes()),
        Answer::Absent(_) => Ok(0),
        Answer::Changed(Changed {
            value: Some(outcome),
            ..
        }) if !answer.is_hash() => match Outcome::decode(outcome) {
            Outcome::Done { replies, .. } => Ok(u64::from(
                super::bulks::Bulks(&replies).next() == Some(b":1\r\n"),
            )),
            Outcome::Failed(text) => Err(text.into_bytes()),
            Outcome::Conflict => Ok(0),
        },
        Answer::Changed(changed) => Ok(u64::from(changed.is_applied || answer.is_hash())),
        Answer::Stored(_) | Answer::Value(_) | Answer::Owner(_) => Ok(1),
    }
}

/// The text of an error. Its first word tells programs the kind of failure, as with Redis.
pub fn reason(failed: &Failed) -> String {
    match Cause::of(failed).word() {
        Some(word) => format!("{word} {}", failed.reason),
        None => failed.reason.clone(),
    }
}

/// `OK`.
#[inline]
pub fn ok(out: &mut Vec<u8>) {
    out.extend_from_slice(b"+OK\r\n");
}

/// A short text without line breaks.
pub fn simple(out: &mut Vec<u8>, text: &str) {
    out.push(b'+');
    out.extend_from_slice(text.as_bytes());
    out.extend_from_slice(END);
}

/// An error. `text` begins with its kind.
pub fn error(out: &mut Vec<u8>, text: &str) {
    out.push(b'-');
    out.extend_from_slice(text.replace(['\r', '\n'], " ").as_bytes());
    out.extend_from_slice(END);
}

/// No value.
#[inline]
pub fn nil(out: &mut Vec<u8>, is_resp3: bool) {
    out.extend_from_slice(if is_resp3 { b"_\r\n" } else { b"$-1\r\n" });
}

/// No array.
pub fn nil_array(out: &mut Vec<u8>, is_resp3: bool) {
    out.extend_from_slice(if is_resp3 { b"_\r\n" } else { b"*-1\r\n" });
}

/// A whole number.
#[inline]
pub fn integer(out: &mut Vec<u8>, number: i64) {
    out.push(b':');
    if number < 0 {
        out.push(b'-');
    }
    digits(out, number.unsigned_abs());
}

/// Any bytes.
#[inline]
pub fn bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    bulk_with(out, bytes.len(), |out| out.extend_from_slice(bytes));
}

/// A bulk string with a length of `bytes`, whose content `write` adds.
#[inline(always)]
pub(super) fn bulk_with(out: &mut Vec<u8>, bytes: usize, write: impl FnOnce(&mut Vec<u8>)) {
    // The room for a further head lets a nested string do without a second allocation.
    out.reserve(bytes + 2 * HEAD_BYTES_MAX);
    match u8::try_from(bytes) {
        Ok(length @ ..10) => out.extend_from_slice(&[b'$', b'0' + length, b'\r', b'\n']),
        // Many values have a length of two digits.
        Ok(length @ 10..100) => {
            let (tens, ones) = (b'0' + length / 10, b'0' + length % 10);
            out.extend_from_slice(&[b'$', tens, ones, b'\r', b'\n']);
        }
        _ => {
            out.push(b'$');
            digits(out, bytes as u64);
        }
    }
    write(out);
    out.extend_from_slice(END);
}

/// A text of several lines, which version 3 marks as readable.
pub fn text(out: &mut Vec<u8>, text: &str, is_resp3: bool) {
    verbatim(out, b"txt", text.as_bytes(), is_resp3);
}

/// A text with the first three letters of its format, which version 2 gets without them.
pub(super) fn verbatim(out: &mut Vec<u8>, format: &[u8], text: &[u8], is_resp3: bool) {
    if !is_resp3 {
        return bulk(out, text);
    }
    out.push(b'=');
    digits(out, text.len() as u64 + 4);
    out.extend(format.iter().chain(b"   ").take(3).chain(b":"));
    out.extend_from_slice(text);
    out.extend_from_slice(END);
}

/// A line of version 3, which version 2 gets as a bulk string.
pub(super) fn line(out: &mut Vec<u8>, kind: u8, text: &str, is_resp3: bool) {
    if !is_resp3 {
        return bulk(out, text.as_bytes());
    }
    out.push(kind);
    out.extend_from_slice(text.as_bytes());
    out.extend_from_slice(END);
}

/// The head of an array. Its items follow.
pub fn array(out: &mut Vec<u8>, items: usize) {
    out.push(b'*');
    digits(out, items as u64);
}

/// The head of a message that no command has asked for.
pub fn push(out: &mut Vec<u8>, items: usize, is_resp3: bool) {
    out.push(if is_resp3 { b'>' } else { b'*' });
    digits(out, items as u64);
}

/// Some bytes, or nil.
pub fn maybe(out: &mut Vec<u8>, bytes: Option<&[u8]>, is_resp3: bool) {
    match bytes {
        Some(bytes) => bulk(out, bytes),
        None => nil(out, is_resp3),
    }
}

/// The reply to TIME.
pub fn time(out: &mut Vec<u8>, wall_ms: u64) {
    array(out, 2);
    for part in [wall_ms / 1000, wall_ms % 1000 * 1000] {
        bulk(out, part.to_string().as_bytes());
    }
}

/// The head of a set, which version 2 sends as an array.
pub fn set(out: &mut Vec<u8>, items: usize, is_resp3: bool) {
    out.push(if is_resp3 { b'~' } else { b'*' });
    digits(out, items as u64);
}

/// The head of a map, which version 2 sends as an array. Each entry has two items.
pub fn map(out: &mut Vec<u8>, entries: usize, is_resp3: bool) {
    if is_resp3 {
        out.push(b'%');
        digits(out, entries as u64);
    } else {
        array(out, entries * 2);
    }
}

/// Writes a number and the end of the line.
#[inline]
fn digits(out: &mut Vec<u8>, mut number: u64) {
    let mut text = [b'0'; DIGITS_MAX];
    let mut at = DIGITS_MAX;
    loop {
        at -= 1;
        text[at] += (number % 10) as u8;
        number /= 10;
        if number == 0 {
            break;
        }
    }
    out.extend_from_slice(&text[at..]);
    out.extend_from_slice(END);
}

/// A time in units. Redis rounds seconds to the nearest one.
fn rounded(ms: u64, unit_ms: u16) -> i64 {
    signed(ms.saturating_add(u64::from(unit_ms) / 2) / u64::from(unit_ms))
}

fn signed(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// The error for a value of another type.
pub const WRONG_TYPE: &str = cause::WRONG_TYPE;

const END: &[u8] = b"\r\n";

const DIGITS_MAX: usize = 20;

/// Most bytes of a bulk string besides its content.
const HEAD_BYTES_MAX: usize = 1 + DIGITS_MAX + 4;

#[cfg(test)]
mod tests {
    use proto::message::{FailureCode, Route};

    use super::*;

    fn written(write: impl FnOnce(&mut Vec<u8>)) -> String {
        let mut out = Vec::new();
        write(&mut out);
        String::from_utf8_lossy(&out).into_owned()
    }

    #[test]
    fn numbers_are_written_in_full() {
        assert_eq!(written(|out| integer(out, 0)), ":0\r\n");
        assert_eq!(
            written(|out| integer(out, i64::MIN)),
            ":-9223372036854775808\r\n"
        );
        assert_eq!(
            written(|out| digits(out, u64::MAX)),
            "18446744073709551615\r\n"
        );
        assert_eq!(
            written(|out| bulk(out, b"ten bytes!")),
            "$10\r\nten bytes!\r\n"
        );
    }

    #[test]
    fn nothing_found_has_the_form_that_the_command_needs() {
        for (shape, is_resp3, want) in [
            (Shape::Value, false, "$-1\r\n"),
            (Shape::Value, true, "_\r\n"),
            (Shape::Count, true, ":0\r\n"),
            (Shape::TimeLeft(1), false, ":-2\r\n"),
            (Shape::Type, false, "+none\r\n"),
        ] {
            let reply = Reply { shape, is_resp3 };
            let absent = Answer::Absent(Route::default());
            assert_eq!(
                written(|out| reply.write(&absent, 0, out)),
                want,
                "{reply:?}"
            );
        }
    }

    #[test]
    fn an_error_is_one_line() {
        let failed = Answer::Failed(Failed {
            code: FailureCode::Unknown,
            reason: "first\r\n+OK".into(),
        });
        let reply = Reply {
            shape: Shape::Done,
            is_resp3: false,
        };
        let line = written(|out| reply.write(&failed, 0, out));
        assert_eq!(line, "-TIMEOUT first  +OK\r\n");
    }
}
