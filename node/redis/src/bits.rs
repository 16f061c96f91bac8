//! Commands on the bits of strings. Bit 0 is the highest one of the first byte.

use std::borrow::Cow;
use std::ops::Range;

use storage::ShortValue;
use storage::patched::Patched;

use super::args::{Args, SYNTAX};
use super::call::{Call, Done, Fault};
use super::outcome::whole_number;
use super::reply;
use super::strings::{is_reversed, range};
use super::view::Data;

pub(super) fn getbit(call: &mut Call<'_, '_>) -> Done {
    let at = offset(call.args.word(2), 1)?;
    let bit = get(
        &call.string(1)?.unwrap_or_default().read(at / 8..at / 8 + 1),
        at % 8,
    );
    call.count(bit)
}

pub(super) fn setbit(call: &mut Call<'_, '_>) -> Done {
    let at = offset(call.args.word(2), 1)?;
    let bit = whole_number(call.args.word(3))
        .filter(|it| matches!(it, 0 | 1))
        .ok_or("ERR bit is not an integer or out of range")?;
    let value = call.string(1)?.unwrap_or_default();
    let mut byte = [value.read(at / 8..at / 8 + 1)[0]];
    let old = get(&byte, at % 8);
    if old != (bit == 1) || at / 8 >= value.len() {
        set(&mut byte, at % 8, bit == 1);
        call.write_string(at / 8, &byte)?;
    }
    call.count(old)
}

pub(super) fn bitcount(call: &mut Call<'_, '_>) -> Done {
    let span = Span::parse(call.args, 2)?;
    let value = call
        .string(1)?
        .filter(|_| !is_reversed(span.first, span.last))
        .unwrap_or_default();
    let bits = span.bits(value.len());
    let count: u32 = blocks(value, bits.clone(), false)
        .map(|(_, it)| count_ones(&it))
        .sum();
    call.view.budget.visit(0, bits.len() / 8)?;
    call.count(count)
}

pub(super) fn bitpos(call: &mut Call<'_, '_>) -> Done {
    let flip = match call.args.number(2)? {
        0 => u8::MAX,
        1 => 0,
        _ => return Err("ERR The bit argument must be 1 or 0.".into()),
    };
    let (span, has_end) = (Span::parse(call.args, 3)?, call.args.words.len() > 4);
    let Some(value) = call.string(1)? else {
        return call.count(-i64::from(flip == 0));
    };
    let bits = span.bits(value.len());
    let found = blocks(value, bits.clone(), flip != 0)
        .filter(|(_, block)| block.iter().fold(0, |any, it| any | it ^ flip) != 0)
        .find_map(|(start, block)| {
            (start..)
                .zip(block.iter().map(|it| it ^ flip))
                .find(|it| it.1 != 0)
        });
    let end = found.map_or(bits.end / 8, |(at, _)| at);
    call.view.budget.visit(0, end - bits.start / 8)?;
    // Without an end, zeros follow the string.
    let beyond = (flip != 0 && !has_end && !bits.is_empty()).then_some(bits.end);
    call.count(
        found
            .map(|(at, byte)| at * 8 + byte.leading_zeros() as usize)
            .or(beyond)
            .map_or(-1, |at| at as i64),
    )
}

pub(super) fn bitop(call: &mut Call<'_, '_>) -> Done {
    let args = call.args;
    let combine: fn(&mut [u8], &[u8]) = match &args.word(1).to_ascii_uppercase()[..] {
        b"AND" => |result, it| merge(result, it, |one, other| one & other),
        b"OR" => |result, it| merge(result, it, |one, other| one | other),
        b"XOR" => |result, it| merge(result, it, |one, other| one ^ other),
        b"NOT" if args.words.len() == 4 => |result, it| merge(result, it, |one, _| !one),
        b"NOT" => return Err("ERR BITOP NOT must be called with a single source key.".into()),
        _ => return Err(SYNTAX.into()),
    };
    let mut bytes = 0;
    for index in 3..args.words.len() {
        bytes = bytes.max(call.string(index)?.map_or(0, |it| it.len()));
    }
    call.view.budget.visit(0, bytes * (args.words.len() - 2))?;
    let mut result = call
        .string(3)?
        .unwrap_or_default()
        .read(0..bytes)
        .into_owned();
    for index in 4 - usize::from(args.is(1, "NOT"))..args.words.len() {
        combine(
            &mut result,
            &call.string(index)?.unwrap_or_default().whole(),
        );
    }
    call.count(result.len())?;
    if result.is_empty() {
        call.item(2)?.remove();
    } else {
        call.item(2)?.set(Data::String(result.into()), 0);
    }
    Ok(())
}

pub(super) fn bitfield(call: &mut Call<'_, '_>) -> Done {
    let (fields, is_resp3, mut out) =
        (Field::parse_all(call.args)?, call.mode.is_resp3, Vec::new());
    reply::array(&mut out, fields.len());
    if let Some(end) = fields
        .iter()
        .filter(|it| it.operand.is_some())
        .map(|it| it.bits.end)
        .max()
    {
        if call.args.is(0, "BITFIELD_RO") {
            return Err("ERR BITFIELD_RO only supports the GET subcommand".into());
        }
        if call.string(1)?.map_or(0, |it| it.len()) < end.div_ceil(8) {
            call.write_string(end.div_ceil(8), &[])?;
        }
    }
    call.string(1)?;
    for mut field in fields {
        let (start, end) = (field.bits.start / 8, field.bits.end.div_ceil(8));
        field.bits = field.bits.start - start * 8..field.bits.end - start * 8;
        let old = call.string(1)?.unwrap_or_default().read(start..end);
        let mut new = ShortValue::from_slice(&old);
        match field.apply(&mut new) {
            Some(number) => reply::integer(&mut out, number as i64),
            None => reply::nil(&mut out, is_resp3),
        }
        if new[..] != old[..] {
            call.write_string(start, &new)?;
        }
    }
    call.out = out;
    Ok(())
}

/// The range of BITCOUNT and BITPOS.
struct Span {
    first: i64,
    last: i64,
    unit_bits: usize,
}

impl Span {
    fn parse(args: Args<'_>, at: usize) -> Result<Self, String> {
        let number = |index, usual| {
            if index < args.words.len() {
                args.number(index)
            } else {
                Ok(usual)
            }
        };
        let (first, last) = (number(at, 0)?, number(at + 1, -1)?);
        let unit_bits = match args.words.len() - at {
            ..3 => 8,
            3 if args.is(at + 2, "BYTE") => 8,
            3 if args.is(at + 2, "BIT") => 1,
            _ => return Err(SYNTAX.into()),
        };
        Ok(Self {
            first,
            last,
            unit_bits,
        })
    }

    fn bits(&self, bytes: usize) -> Range<usize> {
        let units = range(self.first, self.last, bytes * 8 / self.unit_bits);
        units.start * self.unit_bits..units.end * self.unit_bits
    }
}

/// An operation of BITFIELD.
struct Field {
    bits: Range<usize>,
    is_signed: bool,
    operand: Option<i64>,
    adds: bool,
    overflow: Overflow,
}

#[derive(Clone, Copy)]
enum Overflow {
    Wrap,
    Saturate,
    Fail,
}

impl Field {
    fn parse_all(args: Args<'_>) -> Result<Vec<Self>, Fault> {
        let (mut fields, mut at, mut overflow) = (Vec::new(), 2, Overflow::Wrap);
        while at < args.words.len() {
            let (_, words) = [("OVERFLOW", 2), ("GET", 3), ("SET", 4), ("INCRBY", 4)]
                .into_iter()
                .find(|(name, words)| args.is(at, name) && at + words <= args.words.len())
                .ok_or(SYNTAX)?;
            if words == 2 {
                overflow = match &args.word(at + 1).to_ascii_uppercase()[..] {
                    b"WRAP" => Overflow::Wrap,
                    b"SAT" => Overflow::Saturate,
                    b"FAIL" => Overflow::Fail,
                    _ => return Err("ERR Invalid OVERFLOW type specified".into()),
                };
            } else {
                let (is_signed, width) = match args
                    .word(at + 1)
                    .split_first()
                    .map(|(sign, width)| (sign, whole_number(width)))
                {
                    Some((b'i', Some(width @ 1..=64))) => (true, width),
                    Some((b'u', Some(width @ 1..=63))) => (false, width),
                    _ => return Err(WRONG_FIELD.into()),
                };
                let start = match args.word(at + 2) {
                    [b'#', index @ ..] => offset(index, width),
                    bit => offset(bit, 1),
                }?;
                fields.push(Self {
                    bits: start..start + width as usize,
                    is_signed,
                    operand: (words == 4).then(|| args.number(at + 3)).transpose()?,
                    adds: args.is(at, "INCRBY"),
                    overflow,
                });
            }
            at += words;
        }
        Ok(fields)
    }

    fn get(&self, value: &[u8]) -> i128 {
        let sign = -i128::from(self.is_signed && get(value, self.bits.start));
        self.bits
            .clone()
            .fold(sign, |number, at| number << 1 | i128::from(get(value, at)))
    }

    fn apply(&self, value: &mut [u8]) -> Option<i128> {
        let old = self.get(value);
        let Some(operand) = self.operand else {
            return Some(old);
        };
        let new = if self.adds {
            old + i128::from(operand)
        } else if self.is_signed {
            operand.into()
        } else {
            operand.cast_unsigned().into()
        };
        let end = 1 << (self.bits.len() - usize::from(self.is_signed));
        let fitting = new.clamp(if self.is_signed { -end } else { 0 }, end - 1);
        let new = match self.overflow {
            Overflow::Wrap => new,
            Overflow::Fail if new != fitting => return None,
            Overflow::Fail | Overflow::Saturate => fitting,
        };
        for (shift, at) in self.bits.clone().rev().enumerate() {
            set(value, at, new >> shift & 1 == 1);
        }
        Some(if self.adds { self.get(value) } else { old })
    }
}

fn offset(word: &[u8], unit_bits: i64) -> Result<usize, &'static str> {
    whole_number(word)
        .and_then(|it| u32::try_from(it.checked_mul(unit_bits)?).ok())
        .map(|at| at as usize)
        .ok_or("ERR bit offset is not an integer or out of range")
}

/// The bytes with some of these bits, in blocks with their offsets. Their other bits read as `filler`.
fn blocks(
    value: Patched<'_>,
    bits: Range<usize>,
    filler: bool,
) -> impl Iterator<Item = (usize, Cow<'_, [u8]>)> {
    let last = bits.end.div_ceil(8);
    (bits.start / 8..last)
        .step_by(BLOCK_BYTES)
        .map(move |start| {
            let end = last.min(start + BLOCK_BYTES);
            let mut block = value.read(start..end);
            for at in (start * 8..bits.start).chain(bits.end..end * 8) {
                set(block.to_mut(), at - start * 8, filler);
            }
            (start, block)
        })
}

fn count_ones(bytes: &[u8]) -> u32 {
    let (words, rest) = bytes.as_chunks();
    let words = words.iter().map(|it| u64::from_ne_bytes(*it).count_ones());
    words.chain(rest.iter().map(|it| it.count_ones())).sum()
}

/// Zeros follow `other`, which is no longer than `result`.
fn merge(result: &mut [u8], other: &[u8], combine: impl Fn(u8, u8) -> u8) {
    let (common, rest) = result.split_at_mut(other.len());
    common
        .iter_mut()
        .zip(other)
        .for_each(|(it, other)| *it = combine(*it, *other));
    rest.iter_mut().for_each(|it| *it = combine(*it, 0));
}

fn get(value: &[u8], at: usize) -> bool {
    value
        .get(at / 8)
        .is_some_and(|byte| byte & 0x80 >> (at % 8) != 0)
}

fn set(value: &mut [u8], at: usize, bit: bool) {
    value[at / 8] ^= u8::from(bit != get(value, at)) << (7 - at % 8);
}

const BLOCK_BYTES: usize = 2048;
const WRONG_FIELD: &str = "ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is.";
