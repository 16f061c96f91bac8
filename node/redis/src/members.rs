//! The commands that hashes, sets and sorted sets have in common.

use std::collections::BTreeMap;

use super::args::SYNTAX;
use super::bulks::BULK_BYTES_MIN;
use super::call::{Call, Done};
use super::packed::{Pair, Type, score};
use super::{reply, scores};
use crate::glob;

/// The form in which members are listed.
#[derive(Clone, Copy)]
pub(super) struct Listing {
    pub(super) of: Type,
    pub(super) has_values: bool,
    /// Whether scores are numbers, and each member is a pair with its value.
    pub(super) is_resp3: bool,
}

impl Listing {
    pub(super) fn begin(self, out: &mut Vec<u8>, members: usize) {
        let width = 1 + usize::from(self.has_values && !self.is_resp3);
        reply::array(out, members.saturating_mul(width));
    }

    pub(super) fn add(self, out: &mut Vec<u8>, [member, value]: Pair<'_>) {
        if self.has_values && self.is_resp3 {
            reply::array(out, 2);
        }
        reply::bulk(out, member);
        if self.has_values {
            write_value(out, self.of, Some(value), self.is_resp3);
        }
    }
}

pub(super) fn count(call: &mut Call<'_, '_>, of: Type) -> Done {
    let count = call.look_up(of, 1)?.0.len();
    call.count(count)
}

pub(super) fn remove(call: &mut Call<'_, '_>, of: Type) -> Done {
    let (args, collection) = (call.args, call.collection(1, of)?);
    let removed = collection.remove(&args.words[2..]);
    call.count(removed)
}

/// For each member in the command, its value or score, or in a set whether it is there.
pub(super) fn get(call: &mut Call<'_, '_>, of: Type) -> Done {
    let (args, is_resp3, limit) = (call.args, call.mode.is_resp3, call.view.reply_limit());
    let members = &args.words[2..];
    let (collection, out) = call.look_up(of, members.len())?;
    collection.get_each(members, |value| {
        write_value(out, of, value, is_resp3);
        Ok(limit.check(out.len())?)
    })
}

/// The same as an array.
pub(super) fn get_many(call: &mut Call<'_, '_>, of: Type) -> Done {
    reply::array(&mut call.out, call.args.words.len() - 2);
    get(call, of)
}

/// HRANDFIELD, SRANDMEMBER and ZRANDMEMBER.
pub(super) fn random(call: &mut Call<'_, '_>, of: Type) -> Done {
    let (args, is_resp3, limit) = (call.args, call.mode.is_resp3, call.view.reply_limit());
    if of == Type::Set && args.words.len() > 3 {
        return Err(SYNTAX.into());
    }
    let count = (args.words.len() > 2).then(|| args.number(2)).transpose()?;
    let has_values = args.is(
        3,
        if of == Type::Hash {
            "WITHVALUES"
        } else {
            "WITHSCORES"
        },
    );
    if args.words.len() > 3 + usize::from(has_values) {
        return Err(SYNTAX.into());
    }
    let (seed, listing) = (
        call.view.seed(),
        Listing {
            of,
            has_values,
            is_resp3,
        },
    );
    let (collection, out) = call.show(1, of)?;
    let len = collection.len();
    let Some(count) = count else {
        let member = collection
            .at_each(&sample(seed, len, len.min(1), true))
            .next()
            .map(|it| it[0]);
        reply::maybe(out, member, is_resp3);
        return Ok(());
    };
    let (repeats, count) = (count < 0 && len > 0, count.unsigned_abs() as usize);
    let count = if repeats { count } else { count.min(len) };
    limit.check(count.saturating_mul(BULK_BYTES_MIN))?;
    listing.begin(out, count);
    for pair in collection.at_each(&sample(seed, len, count, repeats)) {
        listing.add(out, pair);
        limit.check(out.len())?;
    }
    Ok(())
}

/// So many random places below `len`. Unless it `repeats` them, this is the start of a shuffle.
pub(super) fn sample(seed: u64, len: usize, count: usize, repeats: bool) -> Vec<usize> {
    let random =
        |turn: usize| xxhash_rust::xxh3::xxh3_64_with_seed(&turn.to_le_bytes(), seed) as usize;
    if repeats || count == 1 {
        return (0..count).map(|turn| random(turn) % len).collect();
    }
    // Of the places beyond this list, only the swapped ones are kept.
    let (mut places, mut swapped) = (
        Vec::from_iter(0..if count > len / 32 { len } else { count }),
        BTreeMap::new(),
    );
    for turn in 0..count {
        match turn + random(turn) % (len - turn) {
            at if at < places.len() => places.swap(turn, at),
            at => places[turn] = swapped.insert(at, places[turn]).unwrap_or(at),
        }
    }
    places.truncate(count);
    places
}

/// A small collection comes whole, as in Redis, and so does any other without COUNT.
pub(super) fn scan(call: &mut Call<'_, '_>, of: Type) -> Done {
    let (args, mut pattern, mut count) = (call.args, b"*".to_vec(), None);
    let mut listing = Listing {
        of,
        has_values: of != Type::Set,
        is_resp3: false,
    };
    let cursor = args.cursor(2)?;
    let mut options = 3..if call.collection(1, of)?.is_empty() {
        0
    } else {
        args.words.len()
    };
    while let Some(index) = options.next() {
        match (&args.word(index).to_ascii_uppercase()[..], of) {
            (b"MATCH", _) => pattern = args.pattern(options.next().ok_or(SYNTAX)?)?,
            (b"COUNT", _) if args.number(options.next().ok_or(SYNTAX)?)? > 0 => {
                count = Some(args.count(index + 1)?);
            }
            (b"NOVALUES", Type::Hash) | (b"NOSCORES", Type::SortedSet) => {
                listing.has_values = false;
            }
            _ => return Err(SYNTAX.into()),
        }
    }
    let place = call.view.touch(call.mode.database, args.word(1))?;
    // A single member can be long enough to exceed the budget. For a query, any member can.
    let short_bytes = if call.view.is_query {
        0
    } else {
        LONG_MEMBER_BYTES
    };
    let ((opened, budget), out) = (call.view.opened(&[place]), &mut call.out);
    let (pairs, next) = match count.filter(|_| opened[0].len() > UNPAGED_MAX) {
        Some(count) => {
            let (places, next) = opened[0].page(cursor, count);
            (Vec::from_iter(opened[0].at_places(places)), next)
        }
        None => (opened[0].iter().collect(), 0),
    };
    budget.visit(pairs.len(), 0)?;
    let mut found = Vec::with_capacity(pairs.len());
    for pair in pairs {
        if pair[0].len() > short_bytes {
            budget.afford(glob::steps_max(&pattern, pair[0].len()))?;
        }
        let mut steps = 0;
        found.extend(glob::matches_counting(&pattern, pair[0], &mut steps).then_some(pair));
        budget.spend(steps)?;
    }
    reply::array(out, 2);
    reply::bulk(out, itoa::Buffer::new().format(next).as_bytes());
    listing.begin(out, found.len());
    found.into_iter().for_each(|pair| listing.add(out, pair));
    Ok(())
}

fn write_value(out: &mut Vec<u8>, of: Type, value: Option<&[u8]>, is_resp3: bool) {
    match (of, value) {
        (Type::Set, _) => reply::integer(out, value.is_some().into()),
        (Type::SortedSet, Some(value)) => scores::write(out, score(value), is_resp3),
        _ => reply::maybe(out, value, is_resp3),
    }
}

/// The most members of a collection that is never scanned in pages.
const UNPAGED_MAX: usize = 128;
const LONG_MEMBER_BYTES: usize = 64 << 10;
