//! The library `bit`: operations on 32 bits, whose results are signed.

use super::convert;
use super::execution::Execution;
use super::stack::{Exit, Native, Place, Stack};
use crate::call::Fault;

pub(super) const NATIVES: &[(&str, Native)] = &[
    ("tobit", |stack, _| unary(stack, |it| it)),
    ("bnot", |stack, _| unary(stack, |it| !it)),
    ("bswap", |stack, _| unary(stack, i32::swap_bytes)),
    ("band", |stack, execution| {
        fold(stack, execution, |one, other| one & other)
    }),
    ("bor", |stack, execution| {
        fold(stack, execution, |one, other| one | other)
    }),
    ("bxor", |stack, execution| {
        fold(stack, execution, |one, other| one ^ other)
    }),
    ("lshift", |stack, _| shift(stack, i32::wrapping_shl)),
    ("arshift", |stack, _| shift(stack, i32::wrapping_shr)),
    ("rshift", |stack, _| {
        shift(stack, |it, count| (it as u32).wrapping_shr(count) as i32)
    }),
    ("rol", |stack, _| shift(stack, i32::rotate_left)),
    ("ror", |stack, _| shift(stack, i32::rotate_right)),
    ("tohex", tohex),
];

#[inline]
fn unary(stack: &mut Stack<'_>, operate: impl Fn(i32) -> i32) -> Result<Exit, Fault> {
    stack.push_number(operate(bits(stack, 1)?).into());
    Ok(Exit::Return(1))
}

#[inline]
fn shift(stack: &mut Stack<'_>, operate: impl Fn(i32, u32) -> i32) -> Result<Exit, Fault> {
    stack.push_number(operate(bits(stack, 1)?, bits(stack, 2)? as u32).into());
    Ok(Exit::Return(1))
}

#[inline]
fn fold(
    stack: &mut Stack<'_>,
    execution: &mut Execution<'_, '_>,
    combine: impl Fn(i32, i32) -> i32,
) -> Result<Exit, Fault> {
    let mut result = bits(stack, 1)?;
    for at in 2..stack.top() + 1 {
        // Thousands of arguments may each be a long string of digits.
        if at % 4 == 0 {
            stack.spend(execution, 16)?;
        }
        result = combine(result, bits(stack, at)?);
    }
    stack.push_number(result.into());
    Ok(Exit::Return(1))
}

/// A negative number of digits asks for capital letters.
fn tohex(stack: &mut Stack<'_>, _: &mut Execution<'_, '_>) -> Result<Exit, Fault> {
    let mut text = [0; 8];
    hex::encode_to_slice(bits(stack, 1)?.to_be_bytes(), &mut text).expect("two digits a byte");
    let digits = if stack.get(2).is_true() {
        bits(stack, 2)?
    } else {
        8
    };
    if digits < 0 {
        text.make_ascii_uppercase();
    }
    stack.push_string(&text[8 - digits.unsigned_abs().min(8) as usize..]);
    Ok(Exit::Return(1))
}

/// The lowest 32 bits of an argument, rounded to the nearest even whole number as in Valkey.
#[inline]
fn bits(stack: &Stack<'_>, at: Place) -> Result<i32, Fault> {
    Ok((convert::number(stack, at)? + WHOLE_IN_LOW_BITS).to_bits() as i32)
}

/// 2^52 + 2^51: the last bit of a sum with it has the value 1.
const WHOLE_IN_LOW_BITS: f64 = 6_755_399_441_055_744.0;
