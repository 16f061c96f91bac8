//! Commands on hashes.

use super::abort::Abort;
use super::args::SYNTAX;
use super::call::{Call, Done, check_reply};
use super::fields::Fields;
use super::outcome::{fraction, fraction_sum, whole_number};
use super::{bulks, reply};
use crate::scan::glob;

pub(super) fn hset(call: &mut Call<'_, '_>) -> Done {
    let args = call.args;
    args.has_pairs(2)?;
    let fields = call.hash()?;
    let added = args.words[2..]
        .chunks(2)
        .filter(|pair| fields.insert(pair[0], pair[1]))
        .count();
    call.item(1)?.is_written = true;
    if args.is(0, "HMSET") {
        call.ok()
    } else {
        call.count(added)
    }
}

pub(super) fn hsetnx(call: &mut Call<'_, '_>) -> Done {
    let args = call.args;
    let is_new = call.hash()?.get(args.word(2)).is_none();
    if is_new {
        store(call, args.word(3))?;
    }
    call.count(is_new)
}

pub(super) fn hdel(call: &mut Call<'_, '_>) -> Done {
    let (args, fields) = (call.args, call.hash()?);
    let removed = args.words[2..]
        .iter()
        .filter(|field| fields.remove(field))
        .count();
    call.item(1)?.is_written |= removed > 0;
    call.count(removed)
}

pub(super) fn hincrby(call: &mut Call<'_, '_>) -> Done {
    let (field, added) = (call.args.word(2), call.args.number(3)?);
    let present = call
        .hash()?
        .get(field)
        .map_or(Some(0), whole_number)
        .ok_or("ERR hash value is not an integer")?;
    let sum = present
        .checked_add(added)
        .ok_or("ERR increment or decrement would overflow")?;
    store(call, itoa::Buffer::new().format(sum).as_bytes())?;
    call.count(sum)
}

pub(super) fn hincrbyfloat(call: &mut Call<'_, '_>) -> Done {
    let (field, added) = (call.args.word(2), call.args.word(3));
    if fraction(added)
        .ok_or("ERR value is not a valid float")?
        .0
        .is_infinite()
    {
        return Err("ERR value is NaN or Infinity".into());
    }
    let present = call.hash()?.get(field);
    if present.is_some_and(|it| fraction(it).is_none()) {
        return Err("ERR hash value is not a float".into());
    }
    let sum = fraction_sum(present, added).map_err(|failed| reply::reason(&failed))?;
    reply::bulk(&mut call.out, &sum);
    store(call, &sum)
}

pub(super) fn hmget(call: &mut Call<'_, '_>) -> Done {
    reply::array(&mut call.out, call.args.words.len() - 2);
    hget(call)
}

pub(super) fn hget(call: &mut Call<'_, '_>) -> Done {
    let (args, is_resp3) = (call.args, call.mode.is_resp3);
    show(call, |fields, out| {
        args.words[2..].iter().try_for_each(|field| {
            reply::maybe(out, fields.get(field), is_resp3);
            check_reply(out.len())
        })
    })
}

pub(super) fn hgetall(call: &mut Call<'_, '_>) -> Done {
    let is_resp3 = call.mode.is_resp3;
    show(call, |fields, out| {
        reply::map(out, fields.len(), is_resp3);
        bulks::extend(out, fields.iter().flatten());
        Ok(())
    })
}

/// HKEYS and HVALS.
pub(super) fn column<const AT: usize>(call: &mut Call<'_, '_>) -> Done {
    show(call, |fields, out| {
        reply::array(out, fields.len());
        bulks::extend(out, fields.iter().map(|pair| pair[AT]));
        Ok(())
    })
}

pub(super) fn hlen(call: &mut Call<'_, '_>) -> Done {
    let count = call.hash()?.len();
    call.count(count)
}

pub(super) fn hexists(call: &mut Call<'_, '_>) -> Done {
    let field = call.args.word(2);
    let exists = call.hash()?.get(field).is_some();
    call.count(exists)
}

pub(super) fn hstrlen(call: &mut Call<'_, '_>) -> Done {
    let field = call.args.word(2);
    let bytes = call.hash()?.get(field).map_or(0, <[u8]>::len);
    call.count(bytes)
}

pub(super) fn hrandfield(call: &mut Call<'_, '_>) -> Done {
    let (args, is_resp3, seed) = (call.args, call.mode.is_resp3, call.view.seed());
    let (count, has_values) = (
        (args.words.len() > 2).then(|| args.number(2)).transpose()?,
        args.is(3, "WITHVALUES"),
    );
    if args.words.len() > 3 + usize::from(has_values) {
        return Err(SYNTAX.into());
    }
    let random = |turn: usize, len: usize| {
        xxhash_rust::xxh3::xxh3_64_with_seed(&turn.to_le_bytes(), seed) as usize % len.max(1)
    };
    show(call, |fields, out| {
        let mut pairs = Vec::from_iter(fields.iter());
        let Some(count) = count else {
            reply::maybe(
                out,
                pairs.get(random(0, pairs.len())).map(|it| it[0]),
                is_resp3,
            );
            return Ok(());
        };
        let (repeats, count, width) = (
            count < 0 && !pairs.is_empty(),
            count.unsigned_abs() as usize,
            1 + usize::from(has_values),
        );
        let count = if repeats {
            count
        } else {
            count.min(pairs.len())
        };
        reply::array(
            out,
            if is_resp3 {
                count
            } else {
                count.saturating_mul(width)
            },
        );
        (0..count).try_for_each(|turn| {
            let at = random(turn, pairs.len());
            if is_resp3 && has_values {
                reply::array(out, 2);
            }
            bulks::extend(
                out,
                if repeats {
                    pairs[at]
                } else {
                    pairs.swap_remove(at)
                }
                .into_iter()
                .take(width),
            );
            check_reply(out.len())
        })
    })
}

/// One step returns all fields, as Redis does for a small hash.
pub(super) fn hscan(call: &mut Call<'_, '_>) -> Done {
    let (args, mut pattern, mut width) = (call.args, b"*".to_vec(), 2);
    str::from_utf8(args.word(2))
        .ok()
        .and_then(|it| it.parse::<u64>().ok())
        .ok_or("ERR invalid cursor")?;
    let mut options = 3..if call.hash()?.len() == 0 {
        0
    } else {
        args.words.len()
    };
    while let Some(index) = options.next() {
        match &args.word(index).to_ascii_uppercase()[..] {
            b"MATCH" => pattern = args.pattern(options.next().ok_or(SYNTAX)?)?,
            b"COUNT" if args.number(options.next().ok_or(SYNTAX)?)? > 0 => {}
            b"NOVALUES" => width = 1,
            _ => return Err(SYNTAX.into()),
        }
    }
    let names = call.hash()?.iter().map(|it| it[0].len());
    let comparisons = names.sum::<usize>() * pattern.len();
    if comparisons > COMPARISONS_MAX {
        return Err(Abort::limit("the pattern is too long for a hash of this size").into());
    }
    call.view.budget.spend(comparisons)?;
    show(call, |fields, out| {
        let found = Vec::from_iter(
            fields
                .iter()
                .filter(|pair| glob::matches(&pattern, pair[0]))
                .flat_map(|pair| pair.into_iter().take(width)),
        );
        reply::array(out, 2);
        reply::bulk(out, b"0");
        reply::array(out, found.len());
        bulks::extend(out, found);
        Ok(())
    })
}

/// Sets the field in the third word.
fn store(call: &mut Call<'_, '_>, value: &[u8]) -> Done {
    let field = call.args.word(2);
    call.hash()?.insert(field, value);
    call.item(1)?.is_written = true;
    Ok(())
}

fn show(
    call: &mut Call<'_, '_>,
    write: impl FnOnce(&mut Fields<'_>, &mut Vec<u8>) -> Result<(), Abort>,
) -> Done {
    let mut out = std::mem::take(&mut call.out);
    write(call.hash()?, &mut out)?;
    call.out = out;
    Ok(())
}

const COMPARISONS_MAX: usize = 32 << 20;
