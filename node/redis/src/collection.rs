//! A hash, set, sorted set or list while a program works on it: its bytes ([`super::packed`]), and
//! their [`Index`].

use std::ops::Range;

use super::budget::{BYTES_PER_STEP, MEMBER_STEPS};
use super::edited::Edited;
use super::index::{AHEAD, Entries, Index, Link, hash, rank_key, score_key};
use super::packed::{DEAD, Pair, Type};

#[derive(Debug)]
pub(crate) struct Collection<'a> {
    of: Type,
    pub(super) bytes: Edited<'a>,
    /// `None` until [`Collection::open`].
    pub(super) index: Option<Box<Index>>,
    value_max: usize,
    /// Whether the ranks are out of date, during [`Collection::change_scores`].
    defers_ranks: bool,
    /// The members that changes have visited, until the command ends and pays for them.
    pub(super) visits: usize,
    /// The number of fields that have changed their length in place.
    splices: usize,
    /// The passes over its entries that reads have made instead of opening it.
    pub(super) passes: usize,
    /// The buffer for a new entry.
    entry: Vec<u8>,
}

impl<'a> Collection<'a> {
    pub(super) const fn new(of: Type, bytes: Edited<'a>) -> Self {
        Self {
            of,
            bytes,
            index: None,
            value_max: 0,
            defers_ranks: false,
            visits: 0,
            splices: 0,
            passes: 0,
            entry: Vec::new(),
        }
    }

    /// The same members for another key.
    pub(super) fn copy(&self) -> Self {
        Self {
            index: self.index.as_ref().map(|it| Box::new(it.copy())),
            value_max: self.value_max,
            ..Self::new(self.of, self.bytes.copy())
        }
    }

    pub(super) const fn of(&self) -> Type {
        self.of
    }

    /// Call this before any use of members. `kept` is the index of the stored value.
    pub(super) fn open(&mut self, kept: Option<Box<Index>>, value_max: usize) {
        self.value_max = value_max;
        self.index = kept.or_else(|| {
            let mut index = Box::new(Index::build(self.of, &self.bytes.get().whole()));
            self.bytes.base().inspect(|it| index.commit(*it));
            Some(index)
        });
    }

    pub(super) fn len(&self) -> usize {
        self.index().by_hash.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.index.is_some() && self.len() == 0
    }

    pub(super) fn get(&self, member: &[u8]) -> Option<&[u8]> {
        let (_, found) = self
            .entries()
            .find(&self.index().by_hash, hash(member), member);
        Some(found?.1.pair[1])
    }

    /// The offset and the value of each member that is there. The cache misses of several overlap.
    pub(super) fn get_all<T>(
        &self,
        items: &[T],
        member: impl Fn(&T) -> &[u8] + Copy,
    ) -> impl Iterator<Item = Option<(u32, &[u8])>> {
        let (entries, tree) = (self.entries(), &self.index().by_hash);
        items.chunks(AHEAD).flat_map(move |some| {
            let mut links = [None; AHEAD];
            for (link, item) in links.iter_mut().zip(some) {
                let key = hash(member(item));
                *link = tree.search(|it| it.key < key).1.filter(|it| it.key == key);
                link.inspect(|it| entries.prefetch(it.at));
            }
            some.iter().zip(links).map(move |(item, link)| {
                let Link { key, at } = link?;
                match entries.get(at).pair {
                    [found, value] if found == member(item) => Some((at, value)),
                    _ => entries
                        .find(tree, key, member(item))
                        .1
                        .map(|(at, it)| (at, it.pair[1])),
                }
            })
        })
    }

    /// All members: by rank if the type has ranks, and otherwise in the order of their entries.
    pub(super) fn iter(&self) -> impl ExactSizeIterator<Item = Pair<'_>> {
        let mut offsets = offsets(&self.index().by_rank.to_vec());
        if offsets.is_empty() {
            offsets = self::offsets(&self.index().by_hash.to_vec());
            offsets.sort_unstable();
        }
        self.entries().pairs(offsets)
    }

    /// The length of the value without its dead entries, as far as these are known.
    pub(super) fn packed_bytes(&self) -> usize {
        self.index
            .as_ref()
            .map_or(self.bytes.len(), |it| it.live_bytes)
    }

    /// The value without its dead entries, which the index does not fit.
    pub(super) fn pack(&self) -> Vec<u8> {
        self.of.pack(self.iter())
    }

    /// Whether so many changes of an order pay for a pass over all members.
    fn are_many(&self, changes: usize) -> bool {
        changes >= BULK_MIN.max(self.len() / 16)
    }

    fn entries(&self) -> Entries<'_> {
        Entries(self.of, self.bytes.get())
    }

    fn index(&self) -> &Index {
        self.index.as_ref().expect("it is open")
    }

    fn parts(&mut self) -> (Entries<'_>, &mut Index) {
        (
            Entries(self.of, self.bytes.get()),
            self.index.as_mut().expect("it is open"),
        )
    }
}

/// The members in the order of their hashes, where each has a *place* below [`Collection::len`].
impl Collection<'_> {
    pub(super) fn at_each(&self, places: &[usize]) -> impl Iterator<Item = Pair<'_>> + use<'_> {
        self.entries().pairs(self.offsets_at(places))
    }

    fn offsets_at(&self, places: &[usize]) -> Vec<u32> {
        let tree = &self.index().by_hash;
        let all = (places.len() > self.len() / 32).then(|| tree.to_vec());
        let link = |place: usize| {
            all.as_ref()
                .map_or_else(|| tree.run_at(place)[0], |it| it[place])
        };
        places.iter().map(|it| link(*it).at).collect()
    }

    /// The number of members with a lower hash.
    pub(super) fn place_of(&self, hash: u64) -> usize {
        self.index().by_hash.search(|it| u64::from(it.key) < hash).0
    }

    pub(super) fn at_places(&self, places: Range<usize>) -> impl Iterator<Item = Pair<'_>> {
        self.entries()
            .pairs(offsets(&self.index().by_hash.range(places)))
    }

    /// The places of about `count` members from a cursor on, and the next cursor, which is 0 at the end.
    pub(super) fn page(&self, cursor: u64, count: usize) -> (Range<usize>, u32) {
        let tree = &self.index().by_hash;
        let start = self.place_of(cursor);
        if count >= tree.len() - start {
            return (start..tree.len(), 0);
        }
        // No cursor lies between members with the same hash.
        let last = tree.run_at(start + count - 1)[0].key;
        let (end, next) = tree.search(|it| it.key <= last);
        (start..end, next.map_or(0, |it| it.key))
    }

    pub(super) fn remove_places(&mut self, places: &[usize]) {
        self.remove_entries(self.offsets_at(places));
    }
}

/// The ranks of a sorted set or a list.
impl Collection<'_> {
    pub(super) fn at(&self, rank: usize) -> Pair<'_> {
        self.entries()
            .get(self.index().by_rank.run_at(rank)[0].at)
            .pair
    }

    pub(super) fn range(
        &self,
        ranks: Range<usize>,
        is_reversed: bool,
    ) -> impl ExactSizeIterator<Item = Pair<'_>> {
        let mut offsets = offsets(&self.index().by_rank.range(ranks));
        if is_reversed {
            offsets.reverse();
        }
        self.entries().pairs(offsets)
    }

    pub(super) fn rank(&self, member: &[u8]) -> Option<usize> {
        let key = rank_key(self.of, [member, self.get(member)?])?;
        Some(self.entries().find(&self.index().by_rank, key, member).0)
    }

    /// The number of members below a score, or up to it.
    pub(super) fn count_below(&self, score: f64, has_equal: bool) -> usize {
        let end = score_key(score) + u64::from(has_equal);
        self.index().by_rank.search(|it| it.key < end).0
    }

    /// The number of first members for which `is_before` holds.
    pub(super) fn partition_point(&self, is_before: impl Fn(&[u8]) -> bool) -> usize {
        let entries = self.entries();
        self.index()
            .by_rank
            .search(|it| is_before(entries.get(it.at).pair[0]))
            .0
    }

    pub(super) fn remove_ranks(&mut self, ranks: Range<usize>) {
        self.remove_entries(offsets(&self.index().by_rank.range(ranks)));
    }

    /// Runs `work`, which inserts up to `count` members and uses no rank. Many are sorted at the end.
    pub(super) fn change_scores<T>(
        &mut self,
        count: usize,
        work: impl FnOnce(&mut Self) -> T,
    ) -> T {
        let (most, before) = (self.len() + count, self.bytes.changed_bytes());
        // A sort reads the bytes of all members with equal scores.
        self.defers_ranks = self.are_many(count)
            && 2 * most <= count * most.ilog2() as usize
            && self.packed_bytes() <= count * SORTED_BYTES_PER_CHANGE;
        let result = work(self);
        if std::mem::take(&mut self.defers_ranks) && self.bytes.changed_bytes() != before {
            self.visits += self.len() + self.packed_bytes() / (MEMBER_STEPS * BYTES_PER_STEP);
            let (entries, index) = self.parts();
            let all = offsets(&index.by_hash.to_vec());
            let links = entries
                .pairs(all.clone())
                .zip(all)
                .filter_map(|(pair, at)| rank_key(entries.0, pair).map(|key| Link { key, at }));
            index.by_rank.replace(&entries.sorted(links.collect()));
        }
        result
    }
}

/// Changes of members.
impl Collection<'_> {
    /// Returns whether the member is new. A set that has it does not change.
    pub(super) fn insert(&mut self, member: &[u8], value: &[u8]) -> bool {
        let key = hash(member);
        let (place, old) = self.entries().find(&self.index().by_hash, key, member);
        let old = old.map(|(at, entry)| (at, entry.bytes));
        if old.is_some() && self.of == Type::Set {
            return false;
        }
        self.entry.clear();
        self.of.append(&mut self.entry, [member, value]);
        let keeps_place = self.bytes.len() < ORDERED_BYTES_MAX && self.splices < SPLICES_MAX;
        let at = match old {
            Some((at, bytes)) if bytes == self.entry.len() || keeps_place => {
                self.unrank(at);
                self.overwrite(at, bytes);
                at
            }
            _ => {
                old.inspect(|(at, _)| self.remove_entry(place, *at));
                let at = self.add_entry();
                self.parts().1.by_hash.insert(place, Link { key, at });
                at
            }
        };
        if let Some(key) = rank_key(self.of, [member, value]).filter(|_| !self.defers_ranks) {
            let (entries, index) = self.parts();
            let (rank, _) = entries.find(&index.by_rank, key, member);
            index.by_rank.insert(rank, Link { key, at });
            self.visits += self.len().ilog2() as usize;
        }
        old.is_none()
    }

    /// Returns how many of the members were there.
    pub(super) fn remove(&mut self, members: &[&[u8]]) -> usize {
        let (found, len) = (self.get_all(members, |it| it).flatten(), self.len());
        self.remove_entries(found.map(|(at, _)| at).collect());
        len - self.len()
    }

    fn remove_entries(&mut self, mut offsets: Vec<u32>) {
        offsets.sort_unstable();
        offsets.dedup();
        if !self.are_many(offsets.len()) {
            for at in offsets {
                let (entries, index) = self.parts();
                let place = entries.rank(&index.by_hash, hash(entries.get(at).pair[0]), at);
                self.remove_entry(place, at);
            }
            return;
        }
        self.visits += self.len() / 4;
        for at in offsets {
            self.kill(at);
        }
        let (Entries(_, value), index) = self.parts();
        index.relocate(|at| (value.entry_at(at as usize)[0] != DEAD).then_some(at));
    }

    fn remove_entry(&mut self, place: usize, at: u32) {
        self.unrank(at);
        let (hole, (_, index)) = (self.kill(at), self.parts());
        index.by_hash.remove(place);
        index.holes.truncate(HOLES_MAX - 1);
        index.holes.push_front(hole);
    }

    fn unrank(&mut self, at: u32) {
        let (is_deferred, (entries, index)) = (self.defers_ranks, self.parts());
        if !is_deferred && let Some(key) = rank_key(entries.0, entries.get(at).pair) {
            index.by_rank.remove(entries.rank(&index.by_rank, key, at));
        }
    }

    fn kill(&mut self, at: u32) -> Range<u32> {
        let (entries, index) = self.parts();
        let bytes = entries.get(at).bytes;
        index.live_bytes -= bytes;
        self.bytes.write(at as usize, &[DEAD]);
        at..at + bytes as u32
    }

    /// Appends the new entry. A value that cannot grow fills a hole instead, to avoid a rewrite.
    fn add_entry(&mut self) -> u32 {
        let (end, bytes) = (self.bytes.len(), self.entry.len());
        let (is_full, (_, index)) = (end + bytes > self.value_max, self.parts());
        let hole = is_full.then(|| index.holes.iter().position(|it| it.len() == bytes));
        let at = hole
            .and_then(|it| index.holes.remove(it?))
            .map_or(end as u32, |it| it.start);
        index.live_bytes += bytes;
        self.bytes.write(at as usize, &self.entry);
        at
    }

    /// Puts the new entry into the place of one with `old` bytes.
    fn overwrite(&mut self, at: u32, old: usize) {
        let (start, new) = (at as usize, self.entry.len());
        if new == old {
            return self.bytes.write(start, &self.entry);
        }
        self.splices += 1;
        self.bytes.splice(start..start + old, &self.entry);
        let (_, index) = self.parts();
        index.live_bytes = index.live_bytes + new - old;
        index.relocate(|it| {
            Some(if it > at {
                it + new as u32 - old as u32
            } else {
                it
            })
        });
    }
}

fn offsets<K: Copy>(links: &[Link<K>]) -> Vec<u32> {
    links.iter().map(|it| it.at).collect()
}

/// In a shorter hash, a field keeps its place when its value changes its length, as it does in Redis.
const ORDERED_BYTES_MAX: usize = 2048;
/// Each such change copies the hash, so only the first ones in a program keep their places.
const SPLICES_MAX: usize = 1024;
/// With more bytes than this for each change, the changes cost less than a sort.
const SORTED_BYTES_PER_CHANGE: usize = 1024;
/// Fewer changes never rebuild an order.
const BULK_MIN: usize = 8;
const HOLES_MAX: usize = 64;

#[cfg(test)]
mod tests;
