//! Commands on keys of any type.

use super::args::SYNTAX;
use super::call::{Call, Done, Fault};
use super::reply;
use super::view::Data;

pub(super) fn del(call: &mut Call<'_, '_>) -> Done {
    let mut count = 0;
    for index in 1..call.args.words.len() {
        count += usize::from(call.item(index)?.remove());
    }
    call.count(count)
}

pub(super) fn exists(call: &mut Call<'_, '_>) -> Done {
    let (names, mut count) = (&call.args.words[1..], 0);
    call.view.see_each(call.mode.database, names, |found| {
        count += usize::from(found.is_some());
        Ok(())
    })?;
    call.count(count)
}

/// MEMORY USAGE: the bytes of the record on one host.
pub(super) fn memory(call: &mut Call<'_, '_>) -> Done {
    let args = call.args;
    if !args.is(1, "USAGE") || args.words.len() < 3 {
        return Err(
            "ERR MEMORY has only the subcommand USAGE KEY; `INFO memory` covers the node".into(),
        );
    }
    for index in (3..args.words.len()).step_by(2) {
        if !args.is(index, "SAMPLES")
            || index + 1 == args.words.len()
            || args.number(index + 1)? < 0
        {
            return Err(SYNTAX.into());
        }
    }
    match call.item(2)?.memory_bytes() {
        Some(bytes) => reply::integer(&mut call.out, bytes as i64),
        None => reply::nil(&mut call.out, call.mode.is_resp3),
    }
    Ok(())
}

pub(super) fn rename(call: &mut Call<'_, '_>) -> Done {
    give_name(call, true)?;
    call.ok()
}

pub(super) fn renamenx(call: &mut Call<'_, '_>) -> Done {
    let is_done = give_name(call, false)?;
    call.count(is_done)
}

pub(super) fn copy(call: &mut Call<'_, '_>) -> Done {
    let (args, mut database, mut replaces) = (call.args, call.mode.database, false);
    let mut options = 3..args.words.len();
    while let Some(index) = options.next() {
        if args.is(index, "REPLACE") {
            replaces = true;
        } else {
            database = args.database(
                options
                    .next()
                    .filter(|_| args.is(index, "DB"))
                    .ok_or(SYNTAX)?,
            )?;
        }
    }
    let is_done = transfer::<true>(call, database, args.word(2), replaces)?;
    call.count(is_done)
}

pub(super) fn move_to(call: &mut Call<'_, '_>) -> Done {
    let is_done = transfer::<false>(call, call.args.database(2)?, call.args.word(1), false)?;
    call.count(is_done)
}

fn give_name(call: &mut Call<'_, '_>, replaces: bool) -> Result<bool, Fault> {
    call.item(1)?.data.as_ref().ok_or("ERR no such key")?;
    let name = call.args.word(2);
    Ok(name != call.args.word(1) && transfer::<false>(call, call.mode.database, name, replaces)?)
}

/// Copies or moves the value of the first key. Returns whether it has done so.
fn transfer<const IS_COPY: bool>(
    call: &mut Call<'_, '_>,
    database: u8,
    name: &[u8],
    replaces: bool,
) -> Result<bool, Fault> {
    if (database, name) == (call.mode.database, call.args.word(1)) {
        return Err("ERR source and destination objects are the same".into());
    }
    let is_free = call.view.item(database, name)?.data.is_none() || replaces;
    let source = call.item(1)?;
    let expiry_ms = source.expiry_ms;
    let value = is_free.then(|| match IS_COPY {
        true => source.data.as_ref().map(Data::copy),
        false => source.take(),
    });
    let Some((data, bytes)) = value.flatten() else {
        return Ok(false);
    };
    call.view.has_moved |= !IS_COPY;
    call.view.budget.visit(0, bytes)?;
    call.view.item(database, name)?.set(data, expiry_ms);
    Ok(true)
}
