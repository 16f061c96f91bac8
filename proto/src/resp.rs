//! Reads the requests of RESP, the protocol of Redis. Versions 2 and 3 send them in the same form.
//!
//! ```text
//! *2\r\n $3\r\nGET\r\n $3\r\nkey\r\n     an array of words, each with its length in bytes
//! GET "my key"\r\n                       an inline command: words in one line, as people type them
//! ```
//!
//! The words of an array stay in the receive buffer; those of an inline command are copied. Reading
//! reports a violation as soon as the wrong byte has arrived.

#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects
    )
)]

mod inline;
mod skip;

use thiserror::Error;

pub use self::skip::Skip;

/// Largest command in bytes, with all its words: a little less than 2 MiB, so that it fits into a
/// buffer of that length.
pub const COMMAND_BYTES_MAX: usize = 2047 * 1024;

/// Most words of a command. This bounds the time for reading it.
pub const WORDS_MAX: usize = 32 * 1024;

/// The same as [`COMMAND_BYTES_MAX`] for [`parse_long`].
pub const LONG_COMMAND_BYTES_MAX: usize = (128 << 20) - 1024;

/// The same as [`WORDS_MAX`] for [`parse_long`].
pub const LONG_WORDS_MAX: usize = 1 << 20;

/// Longest inline command in bytes.
pub const LINE_BYTES_MAX: usize = 64 * 1024;

/// The places of a command's words in the receive buffer.
#[derive(Clone, Debug, Default)]
pub struct Words {
    places: Vec<(u32, u32)>,
    /// The words of an inline command without their escapes. Their places count from
    /// `INLINE_START`.
    inline: Vec<u8>,
}

/// The result of reading the bytes received so far.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Parse {
    /// The command is incomplete, but valid so far.
    NeedMore {
        /// The least length that it can have. With fewer bytes it need not be read again.
        bytes: usize,
    },
    /// A whole command, and how many bytes it takes. Without words it asks for nothing.
    Command {
        /// Its length in bytes.
        consumed: usize,
    },
    /// The client broke the protocol: tell it and close the connection. After
    /// [`Violation::TooMany`] and [`Violation::TooLong`], a [`Skip`] can find the next command.
    Violation(Violation),
}

/// How a client broke the protocol. The texts begin like those of Redis.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Error)]
pub enum Violation {
    /// The number of words is no number, or too large.
    #[error("invalid multibulk length")]
    Count,
    /// The command has more words than this server can take.
    #[error("invalid multibulk length: a command has at most {WORDS_MAX} words")]
    TooMany,
    /// The length of a word is no number.
    #[error("invalid bulk length")]
    Length,
    /// The command is longer than this server can take.
    #[error("invalid bulk length: a command has at most {COMMAND_BYTES_MAX} bytes")]
    TooLong,
    /// A word does not begin with `$`.
    #[error("expected '$', got '{}'", .0.escape_ascii())]
    Word(u8),
    /// A word is not followed by the end of the line.
    #[error("expected the end of the line after a word")]
    End,
    /// An inline command is too long.
    #[error("too big inline request: a line has at most {LINE_BYTES_MAX} bytes")]
    Line,
    /// The quotes of an inline command are not balanced.
    #[error("unbalanced quotes in request")]
    Quotes,
}

impl Words {
    /// The number of words.
    #[must_use]
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// Whether there are none.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    /// A word in `bytes`, from which these words were read; empty if there are not so many.
    #[inline]
    #[must_use]
    pub fn get<'a>(&'a self, bytes: &'a [u8], index: usize) -> &'a [u8] {
        let word = self.places.get(index).and_then(|(start, end)| {
            let (start, end) = (usize::try_from(*start).ok()?, usize::try_from(*end).ok()?);
            bytes.get(start..end).or_else(|| {
                let place = start.checked_sub(INLINE_START)?..end.checked_sub(INLINE_START)?;
                self.inline.get(place)
            })
        });
        word.unwrap_or_default()
    }

    /// Frees memory beyond that for so many words.
    pub fn shrink_to(&mut self, words: usize) {
        self.places.clear();
        self.places.shrink_to(words);
        self.inline = Vec::new();
    }

    #[inline]
    fn push(&mut self, start: usize, end: usize) {
        let place = |at: usize| u32::try_from(at).unwrap_or(u32::MAX);
        self.places.push((place(start), place(end)));
    }
}

/// Reads the command at the start of `bytes` into `words`.
#[inline(always)]
pub fn parse(bytes: &[u8], words: &mut Words) -> Parse {
    match short_array(bytes, words) {
        Some(consumed) => Parse::Command { consumed },
        None => parse_any(
            bytes,
            words,
            [WORDS_MAX, COMMAND_BYTES_MAX, COMMAND_BYTES_MAX],
        ),
    }
}

/// Like [`parse`], with the limits for a client that has logged in. No word may be longer than
/// `word_max` bytes.
pub fn parse_long(bytes: &[u8], words: &mut Words, word_max: usize) -> Parse {
    parse_any(
        bytes,
        words,
        [LONG_WORDS_MAX, LONG_COMMAND_BYTES_MAX, word_max],
    )
}

/// Reads a command of any form, also an incomplete one.
#[inline(never)]
fn parse_any(bytes: &[u8], words: &mut Words, limits: [usize; 3]) -> Parse {
    words.places.clear();
    let read = match bytes.first() {
        None => return Parse::NeedMore { bytes: 1 },
        Some(b'*') => array(bytes, words, limits),
        Some(_) => line(bytes, words),
    };
    match read {
        Ok(Length::Whole(consumed)) => Parse::Command { consumed },
        Ok(Length::AtLeast(bytes)) => Parse::NeedMore { bytes },
        Err(violation) => Parse::Violation(violation),
    }
}

enum Length {
    Whole(usize),
    /// The command is incomplete.
    AtLeast(usize),
}

/// The fast path of [`array`], for a complete command that has only short numbers. Returns its
/// length, or `None` for any other bytes. It reads eight bytes at the start of each line, so it
/// also gives up if the last word has less than two bytes and nothing follows it.
#[inline(always)]
fn short_array(bytes: &[u8], words: &mut Words) -> Option<usize> {
    let (count, mut at) = short_number(bytes, 0, b'*')?;
    words.places.resize(count, (0, 0));
    for word in &mut words.places {
        let (length, start) = short_number(bytes, at, b'$')?;
        let end = start.wrapping_add(length);
        at = end.wrapping_add(END.len());
        if bytes.get(end..at)? != END {
            return None;
        }
        // Such a command has about a million bytes at most.
        *word = (start as u32, end as u32);
    }
    Some(at)
}

/// Reads the line at `at`, if it has `mark` and a number of up to three digits. Returns the number
/// and the start of the next line.
#[inline(always)]
fn short_number(bytes: &[u8], at: usize, mark: u8) -> Option<(usize, usize)> {
    let line = u64::from_le_bytes(*bytes.get(at..)?.first_chunk()?);
    let digit = |place: u32| {
        let digit = (line.wrapping_shr(place.wrapping_mul(8)) as u8).wrapping_sub(b'0');
        (digit < 10).then_some(usize::from(digit))
    };
    let mut number = digit(1).filter(|_| line as u8 == mark)?;
    for place in 2..5_u32 {
        if (line.wrapping_shr(place.wrapping_mul(8)) as u16).to_le_bytes() == END {
            return Some((
                number,
                at.wrapping_add(place as usize).wrapping_add(END.len()),
            ));
        }
        number = number.wrapping_mul(10).wrapping_add(digit(place)?);
    }
    None
}

fn array(
    bytes: &[u8],
    words: &mut Words,
    [words_max, bytes_max, word_max]: [usize; 3],
) -> Result<Length, Violation> {
    let one_more = bytes.len().saturating_add(1);
    let Some((count, mut at)) = number(bytes, 1, Violation::Count)? else {
        return Ok(Length::AtLeast(one_more));
    };
    if count > words_max {
        return Err(Violation::TooMany);
    }
    for left in (1..=count).rev() {
        // The words that follow a place have at least this length together.
        let least = |at: usize, words: usize| {
            let bytes = words.saturating_mul(WORD_BYTES_MIN).saturating_add(at);
            Length::AtLeast(bytes.max(one_more))
        };
        match bytes.get(at) {
            None => return Ok(least(at, left)),
            Some(b'$') => {}
            Some(other) => return Err(Violation::Word(*other)),
        }
        let Some((length, start)) = number(bytes, at.saturating_add(1), Violation::Length)? else {
            return Ok(least(at, left));
        };
        let end = start.saturating_add(length);
        if end > bytes_max || length > word_max {
            return Err(Violation::TooLong);
        }
        at = end.saturating_add(END.len());
        match bytes.get(end..at) {
            None => return Ok(least(at, left.saturating_sub(1))),
            Some(END) => words.push(start, end),
            Some(_) => return Err(Violation::End),
        }
    }
    Ok(Length::Whole(at))
}

/// Reads the number at `at` and the end of its line. Returns the number and the start of the next
/// line, or `None` if the line is incomplete.
fn number(
    bytes: &[u8],
    at: usize,
    violation: Violation,
) -> Result<Option<(usize, usize)>, Violation> {
    let rest = bytes.get(at..).unwrap_or_default();
    let mut number = 0usize;
    for (digits, byte) in rest.iter().enumerate() {
        match byte {
            b'0'..=b'9' if digits < DIGITS_MAX => {
                let digit = usize::from(byte.saturating_sub(b'0'));
                number = number.saturating_mul(10).saturating_add(digit);
            }
            b'\r' if digits > 0 => {
                let next = at.saturating_add(digits).saturating_add(END.len());
                return match rest.get(digits.saturating_add(1)) {
                    Some(b'\n') => Ok(Some((number, next))),
                    Some(_) => Err(violation),
                    None => Ok(None),
                };
            }
            _ => return Err(violation),
        }
    }
    Ok(None)
}

fn line(bytes: &[u8], words: &mut Words) -> Result<Length, Violation> {
    let Some(length) = bytes
        .iter()
        .take(LINE_BYTES_MAX)
        .position(|it| *it == b'\n')
    else {
        return if bytes.len() >= LINE_BYTES_MAX {
            Err(Violation::Line)
        } else {
            Ok(Length::AtLeast(bytes.len().saturating_add(1)))
        };
    };
    inline::split(bytes.get(..length).unwrap_or_default(), words)?;
    Ok(Length::Whole(length.saturating_add(1)))
}

const END: &[u8] = b"\r\n";

/// A place beyond any receive buffer.
const INLINE_START: usize = 0xf000_0000;

/// Bytes of an empty word: `$0`, and two ends of lines.
const WORD_BYTES_MIN: usize = 6;

/// Digits of the longest number that is read. Redis allows no longer words either.
const DIGITS_MAX: usize = 10;

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    fn read(bytes: &[u8]) -> (Parse, Vec<Vec<u8>>) {
        let mut words = Words::default();
        let parse = parse(bytes, &mut words);
        let words = (0..words.len()).map(|index| words.get(bytes, index).to_vec());
        (parse, words.collect())
    }

    fn encode(words: &[Vec<u8>]) -> Vec<u8> {
        let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
        for word in words {
            bytes.extend(format!("${}\r\n", word.len()).bytes());
            bytes.extend(word);
            bytes.extend(END);
        }
        bytes
    }

    #[test]
    fn lines_are_split_into_words() {
        for (line, want) in [
            (&b"PING\r\n"[..], &[&b"PING"[..]][..]),
            (b" get  \"my key\" \n", &[b"get", b"my key"]),
            (b"set k ''\r\n", &[b"set", b"k", b""]),
            (b"\r\n", &[]),
        ] {
            let consumed = line.len();
            let words = want.iter().map(|word| word.to_vec()).collect();
            assert_eq!(read(line), (Parse::Command { consumed }, words));
        }
    }

    #[test]
    fn what_is_no_command_is_a_violation() {
        for (bytes, violation) in [
            (&b"*x\r\n"[..], Violation::Count),
            (b"*\r\n", Violation::Count),
            (b"*-1\r\n", Violation::Count),
            (b"*99999999999\r\n", Violation::Count),
            (b"*32769\r\n", Violation::TooMany),
            (b"*1\r\n:", Violation::Word(b':')),
            (b"*1\r\n$-1\r\n", Violation::Length),
            (b"*1\r\n$536870912\r\n", Violation::TooLong),
            (b"*1\r\n$1\r\nabc", Violation::End),
            (b"get \"a\r\n", Violation::Quotes),
            (b"get \"a\"b\r\n", Violation::Quotes),
            (&[b'a'; LINE_BYTES_MAX], Violation::Line),
        ] {
            let got = read(bytes).0;
            assert_eq!(got, Parse::Violation(violation), "{}", bytes.escape_ascii());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

        #[test]
        fn arrays_are_read_when_they_are_whole(words in vec(vec(any::<u8>(), 0..20), 0..5)) {
            let mut bytes = encode(&words);
            for cut in 0..bytes.len() {
                let Parse::NeedMore { bytes: least } = read(&bytes[..cut]).0 else {
                    panic!("{cut} bytes are no command");
                };
                prop_assert!(least > cut && least <= bytes.len(), "{least} at {cut}");
            }
            let consumed = bytes.len();
            bytes.extend(b"*1\r\n");
            prop_assert_eq!(read(&bytes), (Parse::Command { consumed }, words));
        }

        #[test]
        fn the_fast_path_reads_like_the_general_one(
            lengths in vec(prop_oneof![0..12usize, 95..105usize, 995..1005usize], 0..12),
            wrong in select(b"*$0:/\r\nx".to_vec()),
        ) {
            let words: Vec<_> = lengths.iter().map(|length| vec![b'x'; *length]).collect();
            let good = [encode(&words), b"PING\r\n".to_vec()].concat();
            let (mut fast, mut general) = (Words::default(), Words::default());
            let is_short = lengths.iter().all(|length| *length < 1000);
            prop_assert_eq!(short_array(&good, &mut fast).is_some(), is_short);
            for at in (0..good.len()).filter(|at| good[*at] != b'x') {
                let mut bytes = good.clone();
                bytes[at] = wrong;
                prop_assert_eq!(parse(&bytes, &mut fast), parse_any(&bytes, &mut general, [WORDS_MAX, COMMAND_BYTES_MAX, COMMAND_BYTES_MAX]));
                prop_assert_eq!(&fast.places, &general.places);
            }
        }

        #[test]
        fn arbitrary_bytes_never_panic(
            bytes in vec(prop_oneof![select(b"*$1\r\n\"".to_vec()), any::<u8>()], 0..60),
        ) {
            let (parse, _) = read(&bytes);
            if let Parse::Command { consumed } = parse {
                prop_assert!(consumed <= bytes.len());
            }
        }
    }
}
