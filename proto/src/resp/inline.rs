//! Splits an inline command into words, with the quotes and escapes of Redis.

use super::{INLINE_START, Violation, Words};

/// Adds the words of a line to `words`.
pub(super) fn split(line: &[u8], words: &mut Words) -> Result<(), Violation> {
    words.inline.clear();
    let place = |words: &Words| INLINE_START.saturating_add(words.inline.len());
    let mut rest = line.trim_ascii_start();
    while !rest.is_empty() {
        let start = place(words);
        rest = word(rest, &mut words.inline)?.trim_ascii_start();
        words.push(start, place(words));
    }
    Ok(())
}

/// Appends the first word of `rest` to `out`, and returns the bytes after it.
fn word<'a>(mut rest: &'a [u8], out: &mut Vec<u8>) -> Result<&'a [u8], Violation> {
    loop {
        match rest {
            [quote @ (b'"' | b'\''), after @ ..] => return quoted(*quote, after, out),
            [byte, after @ ..] if !byte.is_ascii_whitespace() => {
                out.push(*byte);
                rest = after;
            }
            _ => return Ok(rest),
        }
    }
}

/// The same after an opening quote. The closing quote has to end the word.
fn quoted<'a>(quote: u8, mut rest: &'a [u8], out: &mut Vec<u8>) -> Result<&'a [u8], Violation> {
    loop {
        let (byte, after) = match rest {
            [] => return Err(Violation::Quotes),
            [b'\\', letter, after @ ..] if quote == b'"' || *letter == quote => {
                unescape(*letter, after)
            }
            [byte, after @ ..] if *byte == quote => {
                let ends = after.first().is_none_or(u8::is_ascii_whitespace);
                return ends.then_some(after).ok_or(Violation::Quotes);
            }
            [byte, after @ ..] => (*byte, after),
        };
        out.push(byte);
        rest = after;
    }
}

/// The byte that a backslash and `letter` stand for, and the bytes after the escape.
fn unescape(letter: u8, rest: &[u8]) -> (u8, &[u8]) {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    if let (b'x', [high, low, after @ ..]) = (letter, rest)
        && let (Some(high), Some(low)) = (digit(high), digit(low))
    {
        return ((high.wrapping_shl(4) | low) as u8, after);
    }
    let byte = match letter {
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'a' => 0x07,
        b'b' => 0x08,
        other => other,
    };
    (byte, rest)
}
