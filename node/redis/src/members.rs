//! The commands that hashes, sets and sorted sets have in common.

use std::collections::BTreeMap;

use super::abort::Abort;
use super::args::SYNTAX;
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
    let count = call.collection(1, of)?.len();
    call.count(count)
}

pub(super) fn remove(call: &mut Call<'_, '_>, of: Type) -> Done {
    let (args, collection) = (call.args, call.collection(1, of)?);
    let removed = args.words[2..]
        .iter()
        .filter(|it| collection.remove(it))
        .count();
    call.count(removed)
}

/// For each member in the command, its value or score, or in a set whether it is there.
pub(super) fn get(call: &mut Call<'_, '_>, of: Type) -> Done {
    let (args, is_resp3, limit) = (call.args, call.mode.is_resp3, call.view.reply_limit());
    let (collection, out) = call.show(1, of)?;
    for member in &args.words[2..] {
        write_value(out, of, collection.get(member), is_resp3);
        limit.check(out.len())?;
    }
    Ok(())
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
        let member = sample(seed, len, false)
            .next()
            .map(|it| collection.at(it)[0]);
        reply::maybe(out, member, is_resp3);
        return Ok(());
    };
    let (repeats, count) = (count < 0 && len > 0, count.unsigned_abs() as usize);
    let count = if repeats { count } else { count.min(len) };
    listing.begin(out, count);
    for rank in sample(seed, len, repeats).take(count) {
        listing.add(out, collection.at(rank));
        limit.check(out.len())?;
    }
    Ok(())
}

/// Random ranks below `len`. Unless it `repeats` them, this is a shuffle that keeps only its swaps.
pub(super) fn sample(seed: u64, len: usize, repeats: bool) -> impl Iterator<Item = usize> {
    let mut swapped = BTreeMap::new();
    (0..if repeats { usize::MAX } else { len }).map(move |turn| {
        let random = xxhash_rust::xxh3::xxh3_64_with_seed(&turn.to_le_bytes(), seed) as usize;
        if repeats {
            return random % len;
        }
        let (at, first) = (
            turn + random % (len - turn),
            *swapped.get(&turn).unwrap_or(&turn),
        );
        swapped.insert(at, first).unwrap_or(at)
    })
}

/// One step returns all members, as Redis does for a small collection.
pub(super) fn scan(call: &mut Call<'_, '_>, of: Type) -> Done {
    let (args, mut pattern) = (call.args, b"*".to_vec());
    let mut listing = Listing {
        of,
        has_values: of != Type::Set,
        is_resp3: false,
    };
    args.cursor(2)?;
    let mut options = 3..if call.collection(1, of)?.is_empty() {
        0
    } else {
        args.words.len()
    };
    while let Some(index) = options.next() {
        match (&args.word(index).to_ascii_uppercase()[..], of) {
            (b"MATCH", _) => pattern = args.pattern(options.next().ok_or(SYNTAX)?)?,
            (b"COUNT", _) if args.number(options.next().ok_or(SYNTAX)?)? > 0 => {}
            (b"NOVALUES", Type::Hash) | (b"NOSCORES", Type::SortedSet) => {
                listing.has_values = false;
            }
            _ => return Err(SYNTAX.into()),
        }
    }
    let names = call.collection(1, of)?.iter().map(|it| it[0].len());
    // A prefix fails or matches at once.
    let prefix = pattern.strip_suffix(b"*").unwrap_or(&pattern);
    let is_prefix = !prefix.iter().any(|it| b"*[".contains(it));
    let width = if is_prefix { 1 } else { pattern.len() };
    let comparisons = names.sum::<usize>() * width;
    if comparisons > COMPARISONS_MAX {
        return Err(Abort::limit(format_args!(
            "the pattern is too long for a {} of this size",
            of.name()
        ))
        .into());
    }
    call.view.budget.spend(comparisons)?;
    let (collection, out) = call.show(1, of)?;
    let found = Vec::from_iter(
        collection
            .iter()
            .filter(|it| glob::matches(&pattern, it[0])),
    );
    reply::array(out, 2);
    reply::bulk(out, b"0");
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

const COMPARISONS_MAX: usize = 32 << 20;
