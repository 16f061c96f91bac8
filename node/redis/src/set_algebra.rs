//! Unions, intersections and differences of sets and sorted sets. All keys lie in one slot.

use std::collections::BTreeMap;
use std::ops::Range;

use super::args::SYNTAX;
use super::call::{Call, Done, Fault};
use super::collection::Collection;
use super::members::Listing;
use super::packed::{Type, score};
use super::view::Data;
use super::{scores, sets};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

/// The keys that a command combines, and its options.
struct Sources {
    of: Type,
    /// The places of the keys among the words.
    keys: Range<usize>,
    weights: Vec<f64>,
    aggregate: fn(f64, f64) -> f64,
}

/// SUNION, SINTER and SDIFF.
pub(super) fn of_sets(call: &mut Call<'_, '_>, operation: Operation) -> Done {
    let found = Sources::new(Type::Set, 1..call.args.words.len()).combine(call, operation)?;
    sets::write(
        &mut call.out,
        found.keys().map(Vec::as_slice).collect(),
        call.mode.is_resp3,
    );
    Ok(())
}

pub(super) fn store_sets(call: &mut Call<'_, '_>, operation: Operation) -> Done {
    let found = Sources::new(Type::Set, 2..call.args.words.len()).combine(call, operation)?;
    store(call, Type::Set, found)
}

pub(super) fn sintercard(call: &mut Call<'_, '_>) -> Done {
    let args = call.args;
    let count = args
        .count(1)
        .ok()
        .filter(|it| *it > 0)
        .ok_or("ERR numkeys should be greater than 0")?;
    if count > args.words.len() - 2 {
        return Err("ERR Number of keys can't be greater than number of args".into());
    }
    count_common(call, &Sources::new(Type::Set, 2..2 + count))
}

pub(super) fn zintercard(call: &mut Call<'_, '_>) -> Done {
    let sources = Sources::counted(call, 1)?;
    count_common(call, &sources)
}

/// ZUNION, ZINTER and ZDIFF.
pub(super) fn of_sorted(call: &mut Call<'_, '_>, operation: Operation) -> Done {
    let mut sources = Sources::counted(call, 1)?;
    let has_values = sources.read_options(call, operation, true)?;
    let found = in_order(sources.combine(call, operation)?);
    let listing = Listing {
        of: Type::SortedSet,
        has_values,
        is_resp3: call.mode.is_resp3,
    };
    listing.begin(&mut call.out, found.len());
    for (member, score) in found {
        listing.add(&mut call.out, [&member, &score.to_le_bytes()]);
    }
    Ok(())
}

pub(super) fn store_sorted(call: &mut Call<'_, '_>, operation: Operation) -> Done {
    let mut sources = Sources::counted(call, 2)?;
    sources.read_options(call, operation, false)?;
    let found = sources.combine(call, operation)?;
    store(call, Type::SortedSet, in_order(found))
}

/// Replaces the value of the first key, whatever its type.
pub(super) fn store(
    call: &mut Call<'_, '_>,
    of: Type,
    members: impl IntoIterator<Item = (Vec<u8>, f64)>,
) -> Done {
    call.item(1)?.remove();
    let target = call.collection(1, of)?;
    for (member, score) in members {
        target.insert(&member, &score.to_le_bytes());
    }
    let count = target.len();
    call.count(count)
}

fn count_common(call: &mut Call<'_, '_>, sources: &Sources) -> Done {
    let (args, mut limit) = (call.args, 0);
    for index in (sources.keys.end..args.words.len()).step_by(2) {
        if !args.is(index, "LIMIT") || index + 1 == args.words.len() {
            return Err(SYNTAX.into());
        }
        limit = args
            .count(index + 1)
            .map_err(|_| "ERR LIMIT can't be negative")?;
    }
    let count = sources.combine(call, Operation::Intersection)?.len();
    call.count(if limit == 0 { count } else { count.min(limit) })
}

fn in_order(members: BTreeMap<Vec<u8>, f64>) -> Vec<(Vec<u8>, f64)> {
    let mut members = Vec::from_iter(members);
    members.sort_by(|one, other| (one.1 + 0.0).total_cmp(&(other.1 + 0.0)));
    members
}

impl Sources {
    fn new(of: Type, keys: Range<usize>) -> Self {
        Self {
            of,
            weights: vec![1.0; keys.len()],
            keys,
            aggregate: |sum, it| or_zero(sum + it),
        }
    }

    /// The keys of a command on sorted sets, whose number is in a word.
    fn counted(call: &mut Call<'_, '_>, at: usize) -> Result<Self, Fault> {
        let args = call.args;
        let count = usize::try_from(args.number(at)?).unwrap_or(0);
        if count == 0 {
            let name = String::from_utf8_lossy(args.word(0)).to_lowercase();
            return Err(format!("ERR at least 1 input key is needed for '{name}' command").into());
        }
        if count >= args.words.len() - at {
            return Err(SYNTAX.into());
        }
        let sources = Self::new(Type::SortedSet, at + 1..at + 1 + count);
        for index in sources.keys.clone() {
            sources.open(call, index)?;
        }
        Ok(sources)
    }

    /// Returns whether the command asks for scores.
    fn read_options(
        &mut self,
        call: &Call<'_, '_>,
        operation: Operation,
        is_listed: bool,
    ) -> Result<bool, Fault> {
        let (args, weighs, mut has_scores) = (call.args, operation != Operation::Difference, false);
        let mut options = self.keys.end..args.words.len();
        while let Some(index) = options.next() {
            match &args.word(index).to_ascii_uppercase()[..] {
                b"WEIGHTS" if weighs && options.len() >= self.keys.len() => {
                    for (weight, index) in self.weights.iter_mut().zip(&mut options) {
                        *weight = scores::parse(args.word(index))
                            .ok_or("ERR weight value is not a float")?;
                    }
                }
                b"AGGREGATE" if weighs => {
                    self.aggregate = match &args
                        .word(options.next().ok_or(SYNTAX)?)
                        .to_ascii_uppercase()[..]
                    {
                        b"SUM" => |sum, it| or_zero(sum + it),
                        b"MIN" => f64::min,
                        b"MAX" => f64::max,
                        _ => return Err(SYNTAX.into()),
                    };
                }
                b"WITHSCORES" if is_listed => has_scores = true,
                _ => return Err(SYNTAX.into()),
            }
        }
        Ok(has_scores)
    }

    /// A command on sorted sets takes sets too.
    fn open<'c, 's>(
        &self,
        call: &'c mut Call<'_, 's>,
        index: usize,
    ) -> Result<&'c mut Collection<'s>, Fault> {
        let is_set =
            matches!(&call.item(index)?.data, Some(Data::Collection(it)) if it.of() == Type::Set);
        call.collection(index, if is_set { Type::Set } else { self.of })
    }

    fn combine(
        &self,
        call: &mut Call<'_, '_>,
        operation: Operation,
    ) -> Result<BTreeMap<Vec<u8>, f64>, Fault> {
        let mut sources = Vec::new();
        for (index, weight) in self.keys.clone().zip(&self.weights) {
            sources.push((self.open(call, index)?.len(), index, *weight));
        }
        // Redis adds the scores in this order, which decides how the sum is rounded.
        if operation != Operation::Difference {
            sources.sort_by_key(|(len, ..)| *len);
        }
        let mut found = BTreeMap::<Vec<u8>, f64>::new();
        for (turn, (len, index, weight)) in sources.into_iter().enumerate() {
            let source = self.open(call, index)?;
            let weighed = |value: &[u8]| weight * if value.is_empty() { 1.0 } else { score(value) };
            let is_added = turn == 0 || operation == Operation::Union;
            let looks = if is_added { len } else { found.len() };
            if is_added {
                for [member, value] in source.iter() {
                    let score = or_zero(weighed(value));
                    let known = found.entry(member.to_vec());
                    known
                        .and_modify(|it| *it = (self.aggregate)(*it, score))
                        .or_insert(score);
                }
            } else {
                found.retain(|member, score| {
                    let value = source.get(member);
                    value.inspect(|it| *score = (self.aggregate)(*score, weighed(it)));
                    value.is_some() == (operation == Operation::Intersection)
                });
            }
            call.view.budget.spend(looks * MEMBER_STEPS)?;
        }
        Ok(found)
    }
}

/// Redis takes the sum of opposite infinities, and the product of one with 0, as 0.
const fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

const MEMBER_STEPS: usize = 64;
