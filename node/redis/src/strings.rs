//! Commands on several strings, and on parts of one.

use std::ops::Range;

use super::call::{Call, Done};
use super::packed::Type;
use super::reply;
use super::view::Data;

pub(super) fn mget(call: &mut Call<'_, '_>) -> Done {
    let (names, mode, limit) = (&call.args.words[1..], call.mode, call.view.reply_limit());
    let out = &mut call.out;
    reply::array(out, names.len());
    call.view.see_each(mode.database, names, |found| {
        match found.filter(|it| it.of == Type::String) {
            Some(it) => {
                limit.check(out.len() + it.value.len())?;
                reply::bulk(out, &it.value.whole());
            }
            None => reply::nil(out, mode.is_resp3),
        }
        Ok(())
    })?;
    Ok(())
}

pub(super) fn mset(call: &mut Call<'_, '_>) -> Done {
    call.args.has_pairs(1)?;
    set_all(call)?;
    call.ok()
}

pub(super) fn msetnx(call: &mut Call<'_, '_>) -> Done {
    call.args.has_pairs(1)?;
    let mut are_absent = true;
    for index in (1..call.args.words.len()).step_by(2) {
        are_absent &= call.item(index)?.data.is_none();
    }
    if are_absent {
        set_all(call)?;
    }
    call.count(are_absent)
}

fn set_all(call: &mut Call<'_, '_>) -> Done {
    for index in (1..call.args.words.len()).step_by(2) {
        let value = call.args.word(index + 1).to_vec();
        call.item(index)?.set(Data::String(value.into()), 0);
    }
    Ok(())
}

pub(super) fn getrange(call: &mut Call<'_, '_>) -> Done {
    let (first, last) = (call.args.number(2)?, call.args.number(3)?);
    let mut out = std::mem::take(&mut call.out);
    let value = call
        .string(1)?
        .filter(|_| !is_reversed(first, last))
        .unwrap_or_default();
    reply::bulk(&mut out, &value.read(range(first, last, value.len())));
    call.out = out;
    Ok(())
}

pub(super) fn setrange(call: &mut Call<'_, '_>) -> Done {
    let start = usize::try_from(call.args.number(2)?).map_err(|_| "ERR offset is out of range")?;
    let part = call.args.word(3);
    if !part.is_empty() {
        call.write_string(start, part)?;
    }
    let bytes = call.string(1)?.map_or(0, |it| it.len());
    call.count(bytes)
}

/// The places from `first` to `last`. Negative ones count from the end, and stop at the start.
pub(super) fn range(first: i64, last: i64, len: usize) -> Range<usize> {
    let place = |at: i64| {
        usize::try_from(at).unwrap_or_else(|_| len.saturating_sub(at.unsigned_abs() as usize))
    };
    let end = len.min(place(last) + 1);
    place(first).min(end)..end
}

pub(super) const fn is_reversed(first: i64, last: i64) -> bool {
    last < first && first < 0
}
