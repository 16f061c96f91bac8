//! Commands on hashes. [`super::members`] has those that other types share.

use super::call::{Call, Done};
use super::outcome::{fraction, fraction_sum, whole_number};
use super::packed::Type::Hash;
use super::{bulks, reply};

pub(super) fn hset(call: &mut Call<'_, '_>) -> Done {
    let args = call.args;
    args.has_pairs(2)?;
    let (fields, pairs) = (call.collection(1, Hash)?, args.words[2..].chunks(2));
    let added = pairs.filter(|pair| fields.insert(pair[0], pair[1])).count();
    if args.is(0, "HMSET") {
        call.ok()
    } else {
        call.count(added)
    }
}

pub(super) fn hsetnx(call: &mut Call<'_, '_>) -> Done {
    let (args, fields) = (call.args, call.collection(1, Hash)?);
    let is_new = fields.get(args.word(2)).is_none() && fields.insert(args.word(2), args.word(3));
    call.count(is_new)
}

pub(super) fn hincrby(call: &mut Call<'_, '_>) -> Done {
    let (field, added) = (call.args.word(2), call.args.number(3)?);
    let fields = call.collection(1, Hash)?;
    let present = fields
        .get(field)
        .map_or(Some(0), whole_number)
        .ok_or("ERR hash value is not an integer")?;
    let sum = present
        .checked_add(added)
        .ok_or("ERR increment or decrement would overflow")?;
    fields.insert(field, itoa::Buffer::new().format(sum).as_bytes());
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
    let fields = call.collection(1, Hash)?;
    let present = fields.get(field);
    if present.is_some_and(|it| fraction(it).is_none()) {
        return Err("ERR hash value is not a float".into());
    }
    let sum = fraction_sum(present, added).map_err(|failed| reply::reason(&failed))?;
    fields.insert(field, &sum);
    reply::bulk(&mut call.out, &sum);
    Ok(())
}

pub(super) fn hgetall(call: &mut Call<'_, '_>) -> Done {
    let is_resp3 = call.mode.is_resp3;
    let (fields, out) = call.look_up(Hash, 2)?;
    reply::map(out, fields.len(), is_resp3);
    fields.for_each(|pair| bulks::extend(out, pair));
    Ok(())
}

/// HKEYS and HVALS.
pub(super) fn column<const AT: usize>(call: &mut Call<'_, '_>) -> Done {
    let (fields, out) = call.look_up(Hash, 2)?;
    reply::array(out, fields.len());
    fields.for_each(|pair| reply::bulk(out, pair[AT]));
    Ok(())
}

pub(super) fn hexists(call: &mut Call<'_, '_>) -> Done {
    let field = call.args.word(2);
    let exists = call.look_up(Hash, 1)?.0.get(field).is_some();
    call.count(exists)
}

pub(super) fn hstrlen(call: &mut Call<'_, '_>) -> Done {
    let field = call.args.word(2);
    let bytes = call.look_up(Hash, 1)?.0.get(field).map_or(0, <[u8]>::len);
    call.count(bytes)
}
