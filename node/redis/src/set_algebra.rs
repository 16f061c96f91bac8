//! Unions, intersections and differences of sets and sorted sets. All keys lie in one slot.

use std::collections::BTreeSet;
use std::ops::Range;

use super::args::SYNTAX;
use super::budget::MEMBER_STEPS;
use super::call::{Call, Done, Fault};
use super::collection::Collection;
use super::combination::{Combination, Scored, or_zero};
use super::index::{score_key, sort_by_member};
use super::members::Listing;
use super::packed::Type;
use super::reply::WRONG_TYPE;
use super::view::{Data, check_length};
use super::{scores, sets};

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Union,
    Intersection,
    Difference,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Output {
    Reply,
    Value,
    Count,
}

/// The keys that a command combines, and its options.
struct Sources {
    of: Type,
    /// The places of the keys among the words.
    keys: Range<usize>,
    weights: Vec<f64>,
    aggregate: fn(f64, f64) -> f64,
    /// The most members of an intersection.
    limit: usize,
    output: Output,
}

/// SUNION, SINTER and SDIFF.
pub(super) fn of_sets(call: &mut Call<'_, '_>, operation: Operation) -> Done {
    let (sources, is_resp3) = (
        Sources::new(Type::Set, 1..call.args.words.len()),
        call.mode.is_resp3,
    );
    let (found, out) = sources.combine(call, operation)?;
    sets::write(out, found.into_iter().map(|it| it.0).collect(), is_resp3);
    Ok(())
}

pub(super) fn store_sets(call: &mut Call<'_, '_>, operation: Operation) -> Done {
    Sources::new(Type::Set, 2..call.args.words.len()).store(call, operation)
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
    count_common(call, Sources::new(Type::Set, 2..2 + count))
}

pub(super) fn zintercard(call: &mut Call<'_, '_>) -> Done {
    let sources = Sources::counted(call, 1)?;
    count_common(call, sources)
}

/// ZUNION, ZINTER and ZDIFF.
pub(super) fn of_sorted(call: &mut Call<'_, '_>, operation: Operation) -> Done {
    let mut sources = Sources::counted(call, 1)?;
    let has_values = sources.read_options(call, operation, true)?;
    let listing = Listing {
        of: Type::SortedSet,
        has_values,
        is_resp3: call.mode.is_resp3,
    };
    let (found, out) = sources.combine(call, operation)?;
    listing.begin(out, found.len());
    for (member, score) in found {
        listing.add(out, [member, &score.to_le_bytes()]);
    }
    Ok(())
}

pub(super) fn store_sorted(call: &mut Call<'_, '_>, operation: Operation) -> Done {
    let mut sources = Sources::counted(call, 2)?;
    sources.read_options(call, operation, false)?;
    sources.store(call, operation)
}

/// Replaces the value of the first key, whatever its type.
pub(super) fn store(call: &mut Call<'_, '_>, of: Type, count: usize, packed: Vec<u8>) -> Done {
    call.view.budget.visit(count, packed.len())?;
    let target = call.item(1)?;
    target.remove();
    if count > 0 {
        target.set(Data::Collection(Collection::new(of, packed.into())), 0);
    }
    call.count(count)
}

fn count_common(call: &mut Call<'_, '_>, mut sources: Sources) -> Done {
    let (args, mut limit) = (call.args, 0);
    for index in (sources.keys.end..args.words.len()).step_by(2) {
        if !args.is(index, "LIMIT") || index + 1 == args.words.len() {
            return Err(SYNTAX.into());
        }
        limit = args
            .count(index + 1)
            .map_err(|_| "ERR LIMIT can't be negative")?;
    }
    sources.output = Output::Count;
    if limit > 0 {
        sources.limit = limit;
    }
    let count = sources.combine(call, Operation::Intersection)?.0.len();
    call.count(count)
}

impl Sources {
    fn new(of: Type, keys: Range<usize>) -> Self {
        Self {
            of,
            weights: vec![1.0; keys.len()],
            keys,
            limit: usize::MAX,
            output: Output::Reply,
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

    /// Returns the place of a key in the view, and its length. A command on sorted sets takes sets too.
    fn open(&self, call: &mut Call<'_, '_>, index: usize) -> Result<(usize, usize), Fault> {
        let place = call.view.touch(call.mode.database, call.args.word(index))?;
        let len = match call.view.open(place, self.of)? {
            Some(it) => it.len(),
            None => call.view.open(place, Type::Set)?.ok_or(WRONG_TYPE)?.len(),
        };
        Ok((place, len))
    }

    fn store(mut self, call: &mut Call<'_, '_>, operation: Operation) -> Done {
        self.output = Output::Value;
        let ((found, _), mut packed) = (self.combine(call, operation)?, self.of.sign().to_vec());
        let count = found.len();
        for (member, score) in found {
            self.of.append(&mut packed, [member, &score.to_le_bytes()]);
        }
        store(call, self.of, count, packed)
    }

    /// Returns the members of the result, and the buffer for the reply.
    fn combine<'c>(
        &self,
        call: &'c mut Call<'_, '_>,
        operation: Operation,
    ) -> Result<(Vec<Scored<'c>>, &'c mut Vec<u8>), Fault> {
        let (mut places, mut members) = (Vec::new(), 0);
        for index in self.keys.clone() {
            let (place, len) = self.open(call, index)?;
            places.push(place);
            members += len;
            // A union that is too large needs no further index. It also sorts and writes these members.
            if operation == Operation::Union && len > LARGE_MEMBERS {
                call.view
                    .budget
                    .afford((members + 3 * len) * MEMBER_STEPS)?;
            }
        }
        // To subtract a source again changes nothing.
        if operation == Operation::Difference {
            let others = BTreeSet::from_iter(places.drain(1..));
            places.extend(others);
        }
        let (value_max, reply_limit, seed) = (
            call.view.value_max,
            call.view.reply_limit(),
            call.view.hash_seed(),
        );
        let (opened, budget) = call.view.opened(&places);
        let mut sources = Vec::from_iter(opened.into_iter().zip(self.weights.iter().copied()));
        // Redis adds the scores in this order, which decides how the sum is rounded.
        if operation != Operation::Difference {
            sources.sort_by_key(|(it, _)| it.len());
        }
        let mut combination = Combination {
            budget,
            aggregate: self.aggregate,
            seed,
        };
        let mut found = match operation {
            Operation::Union if self.output == Output::Value => {
                combination.union(&sources, |it| check_length(it, value_max))
            }
            Operation::Union => combination.union(&sources, |it| reply_limit.check(it)),
            Operation::Intersection => combination.intersection(&sources, self.limit),
            Operation::Difference => combination.difference(&sources),
        }?;
        match (self.output, self.of) {
            (Output::Count, _) | (Output::Value, Type::SortedSet) => {}
            (_, of) => {
                combination.budget.visit(
                    2 * found.len(),
                    2 * found.iter().map(|it| it.0.len()).sum::<usize>(),
                )?;
                let key = |it: &Scored<'_>| if of == Type::Set { 0 } else { score_key(it.1) };
                found.sort_unstable_by_key(key);
                for equal in found.chunk_by_mut(|one, other| key(one) == key(other)) {
                    sort_by_member(equal, |it| it.0);
                }
            }
        }
        Ok((found, &mut call.out))
    }
}

/// For smaller sources, a check of the budget costs more than it can save.
const LARGE_MEMBERS: usize = 1024;
