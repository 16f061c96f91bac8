//! KEYS, SCAN and DBSIZE in scripts, for the databases that lie in one slot. A cursor is the first 44
//! bits of the hash in the next key, so that it survives as a number of Lua.

use proto::key::{KEY_BYTES, Key, slot_of_database};

use super::abort::Abort;
use super::args::SYNTAX;
use super::call::{Call, Done, Fault};
use super::packed::Type;
use super::view::Data;
use super::{bulks, reply};
use crate::glob;

pub(super) fn keys(call: &mut Call<'_, '_>) -> Done {
    let (_, names) = list(call, (0, usize::MAX), &call.args.pattern(1)?)?;
    write(&mut call.out, &names);
    Ok(())
}

pub(super) fn dbsize(call: &mut Call<'_, '_>) -> Done {
    let (_, names) = list(call, (0, usize::MAX), b"*")?;
    call.count(names.len())
}

pub(super) fn scan(call: &mut Call<'_, '_>) -> Done {
    let (args, mut pattern, mut count, mut wanted) = (call.args, b"*".to_vec(), 0, None);
    let cursor = args.cursor(1)?;
    for index in (2..args.words.len()).step_by(2) {
        match &args.word(index).to_ascii_uppercase()[..] {
            _ if index + 1 == args.words.len() => return Err(SYNTAX.into()),
            b"MATCH" => pattern = args.pattern(index + 1)?,
            b"COUNT" if args.number(index + 1)? > 0 => count = args.count(index + 1)?,
            b"TYPE" => wanted = Some(Type::named(args.word(index + 1))),
            _ => return Err(SYNTAX.into()),
        }
    }
    let (next, found) = list(call, (cursor, count.max(COUNT_MIN)), &pattern)?;
    let mut names = Vec::new();
    for name in found {
        let database = call.mode.database;
        if wanted.is_none()
            || wanted == Some(call.view.item(database, &name)?.data.as_ref().map(Data::of))
        {
            names.push(name);
        }
    }
    reply::array(&mut call.out, 2);
    reply::bulk(&mut call.out, next.to_string().as_bytes());
    write(&mut call.out, &names);
    Ok(())
}

/// Looks at about `count` keys from a cursor on. Returns the next cursor, and the names that match.
fn list(
    call: &mut Call<'_, '_>,
    (cursor, count): (u64, usize),
    pattern: &[u8],
) -> Result<(u64, Vec<Vec<u8>>), Fault> {
    let (database, view) = (call.mode.database, &mut *call.view);
    let any = Key::in_database(database, b"");
    if slot_of_database(database).ok_or(NEEDS_ONE_SLOT)? != view.slot() {
        return Err(Abort::Elsewhere(any).into());
    }
    let (first, end) = (key_at(any, cursor, 0), key_at(any, CURSOR_MAX, u8::MAX));
    let before = cursor.checked_sub(1).map(|it| key_at(any, it, u8::MAX));
    let (mut keys, mut after, mut seen) = (Vec::new(), before, 0);
    loop {
        let mut steps = 0;
        let last = view.list_keys(after, |key, name| {
            if (first..=end).contains(&key) {
                seen += 1;
                let may_match =
                    name.is_none_or(|it| glob::matches_counting(pattern, it, &mut steps));
                keys.extend(may_match.then_some((key, name.is_some())));
            }
        })?;
        view.budget.spend(steps)?;
        after = last.filter(|it| *it < end);
        if after.is_none_or(|it| seen > count && cursor_of(&it) > cursor) {
            break;
        }
    }
    // A key with a newer write is also listed without a name. That entry sorts first and is kept, so
    // the newest name is matched below.
    keys.sort_unstable();
    keys.dedup_by_key(|(key, _)| *key);
    let next = keys.get(count).map(|(key, _)| *key).or(after);
    let next = next.map(|it| cursor_of(&it).max(cursor.saturating_add(1)));
    let mut names = Vec::new();
    keys.retain(|(key, _)| next.is_none_or(|next| cursor_of(key) < next));
    for (at, (key, has_matched)) in keys.iter().enumerate() {
        if let Some((later, _)) = keys.get(at + PREFETCH_DISTANCE) {
            view.prefetch(later);
        }
        // A key without a name has the empty one, or one that is too long to keep.
        let name = view.name_of(key).filter(|it| !it.is_empty() || *key == any);
        let mut steps = KEY_STEPS;
        names.extend(
            name.filter(|it| *has_matched || glob::matches_counting(pattern, it, &mut steps))
                .map(<[u8]>::to_vec),
        );
        view.budget.spend(steps)?;
    }
    Ok((next.filter(|it| *it <= CURSOR_MAX).unwrap_or(0), names))
}

fn write(out: &mut Vec<u8>, names: &[Vec<u8>]) {
    reply::array(out, names.len());
    bulks::extend(out, names.iter().map(Vec::as_slice));
}

fn cursor_of(key: &Key) -> u64 {
    let hash = key.as_bytes()[HASH_AT..]
        .first_chunk()
        .expect("a key has its hash");
    u64::from_be_bytes(*hash) >> CURSOR_SHIFT
}

/// The key of the same database as `any` that has this cursor, and `fill` in all later bits.
fn key_at(any: Key, cursor: u64, fill: u8) -> Key {
    let mut bytes = [fill; KEY_BYTES];
    let hash = cursor.min(CURSOR_MAX) << CURSOR_SHIFT
        | u64::from_be_bytes([fill; 8]) >> (u64::BITS - CURSOR_SHIFT);
    bytes[..HASH_AT].copy_from_slice(&any.as_bytes()[..HASH_AT]);
    bytes[HASH_AT..][..8].copy_from_slice(&hash.to_be_bytes());
    Key::from_bytes(bytes)
}

/// The error in the other databases.
const NEEDS_ONE_SLOT: &str = "CROSSSLOT a script can list keys only in the databases 16 to 31, which lie in one slot each: put one of these numbers into the client's URL";

/// The offset of the hash in a key outside database 0.
const HASH_AT: usize = 11;
const CURSOR_SHIFT: u32 = 20;
const CURSOR_MAX: u64 = u64::MAX >> CURSOR_SHIFT;
/// The store lists up to so many keys at a time, so a smaller step saves nothing.
const COUNT_MIN: usize = 1024;
const KEY_STEPS: usize = 64;
/// The lookups of so many keys overlap their cache misses.
const PREFETCH_DISTANCE: usize = 8;
