//! Computes unions, intersections and differences. The members stay in the values that have them.

use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::abort::Abort;
use super::budget::{BYTES_PER_STEP, Budget, MEMBER_STEPS};
use super::bulks::BULK_BYTES_MIN;
use super::collection::Collection;
use super::packed::score;

/// A collection with the weight of its scores.
pub(super) type Source<'a> = (&'a Collection<'a>, f64);
pub(super) type Scored<'a> = (&'a [u8], f64);

pub(super) struct Combination<'b> {
    pub(super) budget: &'b mut Budget,
    pub(super) aggregate: fn(f64, f64) -> f64,
    /// The secret seed for hashes of members.
    pub(super) seed: u64,
}

/// Members in the order of their arrival, and a table of their places and hashes.
struct Union<'a> {
    members: Vec<Scored<'a>>,
    places: HashTable<(u32, u32)>,
    seed: u64,
}

impl Combination<'_> {
    /// `fits` checks the least bytes of the result, while it grows.
    pub(super) fn union<'a>(
        &mut self,
        sources: &[Source<'a>],
        fits: impl Fn(usize) -> Result<(), Abort>,
    ) -> Result<Vec<Scored<'a>>, Abort> {
        let (mut union, mut bytes) = (self.begin_union(sources)?, 0);
        // All sources have the same order, so each range of hashes needs only a table that fits the cache.
        let members: usize = sources.iter().map(|it| it.0.len()).sum();
        let parts = members.div_ceil(PART_MEMBERS.max(64 * sources.len())) as u64;
        for part in 0..parts {
            union.places.clear();
            for (source, weight) in sources {
                let [start, end] = [part, part + 1].map(|it| source.place_of((it << 32) / parts));
                for [member, value] in source.at_places(start..end) {
                    if union.add(member, or_zero(weigh(value, *weight)), self.aggregate) {
                        bytes += member.len() + BULK_BYTES_MIN;
                    }
                }
            }
            fits(bytes)?;
        }
        Ok(union.members)
    }

    /// Stops at `limit` members. The first source is the smallest.
    pub(super) fn intersection<'a>(
        &mut self,
        sources: &[Source<'a>],
        limit: usize,
    ) -> Result<Vec<Scored<'a>>, Abort> {
        self.filter(sources[0], &sources[1..], true, limit)
    }

    pub(super) fn difference<'a>(
        &mut self,
        sources: &[Source<'a>],
    ) -> Result<Vec<Scored<'a>>, Abort> {
        // Reading a small source costs less than asking it for each member of the first one.
        let (first, _) = sources[0];
        let asking_bytes = first.packed_bytes() + first.len() * MEMBER_STEPS * BYTES_PER_STEP;
        let is_small =
            |(it, _): &Source<'_>| it.len() < first.len() / 4 && it.packed_bytes() <= asking_bytes;
        let (small, large): (Vec<_>, Vec<_>) = sources[1..].iter().copied().partition(is_small);
        let mut found = self.filter(sources[0], &large, false, usize::MAX)?;
        if small.is_empty() || found.is_empty() {
            return Ok(found);
        }
        let mut left = self.begin_union(&small)?;
        for (member, _) in &found {
            left.add(member, 0.0, f64::max);
        }
        let mut stays = vec![true; found.len()];
        for [member, _] in small.iter().flat_map(|(it, _)| it.at_places(0..it.len())) {
            if let Entry::Occupied(known) = left.entry(member).0 {
                stays[known.get().0 as usize] = false;
            }
        }
        let mut stays = stays.into_iter();
        found.retain(|_| stays.next() == Some(true));
        Ok(found)
    }

    /// Counts the work of reading all these sources.
    fn begin_union<'a>(&mut self, sources: &[Source<'_>]) -> Result<Union<'a>, Abort> {
        let lens = sources.iter().map(|it| it.0.len());
        let bytes = sources.iter().map(|it| it.0.packed_bytes());
        self.budget.visit(lens.clone().sum(), bytes.sum())?;
        let least = lens.max().unwrap_or(0);
        Ok(Union {
            members: Vec::with_capacity(least),
            places: HashTable::new(),
            seed: self.seed,
        })
    }

    /// Up to `limit` members of a source that all `others` have, or that none of them has.
    fn filter<'a>(
        &mut self,
        (first, weight): Source<'a>,
        others: &[Source<'_>],
        is_common: bool,
        limit: usize,
    ) -> Result<Vec<Scored<'a>>, Abort> {
        let (mut found, mut batch, mut start) = (Vec::new(), Vec::new(), 0);
        let bytes = |batch: &[Scored<'_>]| batch.iter().map(|it| it.0.len()).sum();
        while start < first.len() && found.len() < limit {
            let count = (limit - found.len())
                .max(start)
                .min(BATCH)
                .min(first.len() - start);
            let pairs = first.at_places(start..start + count);
            batch.extend(pairs.map(|[member, value]| (member, or_zero(weigh(value, weight)))));
            self.budget.visit(count, 0)?;
            let mut looks = 0;
            for (other, weight) in others {
                if batch.is_empty() {
                    break;
                }
                looks += batch.len();
                self.budget.visit(batch.len(), bytes(&batch))?;
                let mut values = Vec::from_iter(other.get_all(&batch, |it| it.0)).into_iter();
                batch.retain_mut(|(_, score)| {
                    let value = values.next().flatten().map(|it| it.1);
                    value.inspect(|it| *score = (self.aggregate)(*score, weigh(it, *weight)));
                    value.is_some() == is_common
                });
            }
            // The order of hashes makes the first batch a fair sample of the work for the others.
            if start == 0 && count < first.len() && limit >= first.len() {
                self.budget
                    .afford(looks * (first.len() - count) / count * MEMBER_STEPS)?;
            }
            found.append(&mut batch);
            start += count;
        }
        found.truncate(limit);
        Ok(found)
    }
}

impl<'a> Union<'a> {
    /// Returns whether the member is new.
    fn add(&mut self, member: &'a [u8], score: f64, aggregate: fn(f64, f64) -> f64) -> bool {
        let (next, (entry, hash)) = (self.members.len(), self.entry(member));
        let place = entry.or_insert((next as u32, hash)).get().0 as usize;
        match self.members.get_mut(place) {
            Some((_, sum)) => *sum = aggregate(*sum, score),
            None => self.members.push((member, score)),
        }
        place == next
    }

    fn entry(&mut self, member: &[u8]) -> (Entry<'_, (u32, u32)>, u32) {
        let hash = xxh3_64_with_seed(member, self.seed) as u32;
        let widen = |hash: u32| u64::from(hash) << 32 | u64::from(hash);
        let is_it = |it: &(u32, u32)| it.1 == hash && self.members[it.0 as usize].0 == member;
        (
            self.places.entry(widen(hash), is_it, |it| widen(it.1)),
            hash,
        )
    }
}

/// The members of a set have the score 1.
fn weigh(value: &[u8], weight: f64) -> f64 {
    weight * if value.is_empty() { 1.0 } else { score(value) }
}

/// Redis takes the sum of opposite infinities, and the product of one with 0, as 0.
pub(super) const fn or_zero(score: f64) -> f64 {
    if score.is_nan() { 0.0 } else { score }
}

const BATCH: usize = 256;
const PART_MEMBERS: usize = 2048;
