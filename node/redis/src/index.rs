//! The index of a collection: the offsets of its live entries, in two orders.
//!
//! The order by hash finds a member, and is the order of scans. A cursor is a hash, so the hash has no
//! seed and must never change. Members whose hashes collide are ordered by their bytes, so a client
//! gains nothing by choosing them.

use std::collections::VecDeque;
use std::ops::Range;

use proto::version::Version;
use storage::patched::Patched;
use storage::store::prefetch;
use xxhash_rust::xxh3::xxh3_64;

use super::bulks;
use super::packed::{Entry, Pair, Type, score};
use super::tree::Tree;

#[derive(Debug, Default)]
pub struct Index {
    pub(super) by_hash: Tree<Link<u32>>,
    /// By score in a sorted set, and by position in a list. It is empty for the other types.
    pub(super) by_rank: Tree<Link<u64>>,
    /// The length of the value without its dead entries.
    pub(super) live_bytes: usize,
    /// The entries that have died last.
    pub(super) holes: VecDeque<Range<u32>>,
    /// The version that [`Index::undo`] returns to, and its live bytes.
    committed: Option<(Version, usize)>,
}

/// The offset of an entry, after the key that decides most comparisons without a look at the entry.
#[derive(Clone, Copy, Debug, Default)]
#[repr(Rust, packed(4))]
pub(super) struct Link<K: Copy> {
    pub(super) key: K,
    pub(super) at: u32,
}

/// The value that an index points into.
#[derive(Clone, Copy)]
pub(super) struct Entries<'a>(pub(super) Type, pub(super) Patched<'a>);

impl Index {
    pub(super) fn build(of: Type, value: &[u8]) -> Self {
        let (mut hashes, mut ranks, mut live_bytes) = (Vec::new(), Vec::new(), of.sign().len());
        for (at, Entry { pair, bytes }) in of.entries(value) {
            let at = at as u32;
            hashes.push(Link {
                key: hash(pair[0]),
                at,
            });
            ranks.extend(rank_key(of, pair).map(|key| Link { key, at }));
            live_bytes += bytes;
        }
        let entries = Entries(of, Patched::new(value));
        Self {
            by_hash: Tree::new(&entries.sorted(hashes)),
            by_rank: Tree::new(&entries.sorted(ranks)),
            live_bytes,
            ..Self::default()
        }
    }

    /// The index for a copy of the value.
    pub(super) fn copy(&self) -> Self {
        Self {
            by_hash: Tree::new(&self.by_hash.to_vec()),
            by_rank: Tree::new(&self.by_rank.to_vec()),
            live_bytes: self.live_bytes,
            ..Self::default()
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        let holes = self.holes.capacity() * size_of::<Range<u32>>();
        size_of::<Self>() + self.by_hash.heap_bytes() + self.by_rank.heap_bytes() + holes
    }

    /// Gives each entry a new offset, or removes it.
    pub(super) fn relocate(&mut self, place: impl Fn(u32) -> Option<u32>) {
        fn apply<K: Copy + Default>(tree: &mut Tree<Link<K>>, place: impl Fn(u32) -> Option<u32>) {
            let mut links = tree.to_vec();
            links.retain_mut(|link| place(link.at).map(|at| link.at = at).is_some());
            tree.replace(&links);
        }
        apply(&mut self.by_hash, &place);
        apply(&mut self.by_rank, &place);
        self.holes.clear();
    }

    pub(super) fn version(&self) -> Option<Version> {
        self.committed.map(|it| it.0)
    }

    /// The value has this version now.
    pub(super) fn commit(&mut self, version: Version) {
        self.by_hash.commit();
        self.by_rank.commit();
        self.committed = Some((version, self.live_bytes));
    }

    /// Takes back the changes since the last commit, if there was one.
    pub(super) fn undo(&mut self) {
        if let Some((_, live_bytes)) = self.committed {
            self.by_hash.undo();
            self.by_rank.undo();
            self.holes.clear();
            self.live_bytes = live_bytes;
        }
    }
}

impl<'a> Entries<'a> {
    #[inline]
    pub(super) fn get(&self, at: u32) -> Entry<'a> {
        let entry = self.0.entry(self.1.entry_at(at as usize));
        entry.expect("the index has valid entries")
    }

    #[inline]
    pub(super) fn prefetch(&self, at: u32) {
        let bytes = self.1.entry_at(at as usize);
        bytes.iter().step_by(32).take(2).for_each(prefetch);
    }

    /// The members at these offsets. Their cache misses overlap.
    pub(super) fn pairs(self, offsets: Vec<u32>) -> impl ExactSizeIterator<Item = Pair<'a>> {
        offsets.iter().take(AHEAD).for_each(|at| self.prefetch(*at));
        (0..offsets.len()).map(move |turn| {
            offsets.get(turn + AHEAD).inspect(|at| self.prefetch(**at));
            self.get(offsets[turn]).pair
        })
    }

    /// The rank that a member with this key has or would have, and its offset and entry.
    #[inline]
    pub(super) fn find<K: Copy + Default + Ord>(
        &self,
        tree: &Tree<Link<K>>,
        key: K,
        member: &[u8],
    ) -> (usize, Option<(u32, Entry<'a>)>) {
        let open = |(rank, link): (usize, Option<Link<K>>)| {
            let link = link.filter(|it| key == { it.key });
            (rank, link.map(|it| (it.at, self.get(it.at))))
        };
        let is_it = |(_, entry): &(u32, Entry<'_>)| entry.pair[0] == member;
        let first = open(tree.search(|it| key > { it.key }));
        if first.1.as_ref().is_none_or(is_it) {
            return first;
        }
        let (rank, found) = open(tree.search(|it| {
            let by_member = || member.cmp(self.get(it.at).pair[0]);
            key.cmp(&{ it.key }).then_with(by_member).is_gt()
        }));
        (rank, found.filter(is_it))
    }

    /// The rank of an entry of the tree. Only a malformed value has a member twice.
    pub(super) fn rank<K: Copy + Default + Ord>(
        &self,
        tree: &Tree<Link<K>>,
        key: K,
        at: u32,
    ) -> usize {
        match self.find(tree, key, self.get(at).pair[0]) {
            (rank, Some((found, _))) if found == at => rank,
            (first, _) => (first..tree.len())
                .find(|rank| tree.run_at(*rank)[0].at == at)
                .expect("a live entry is in the index"),
        }
    }

    pub(super) fn sorted<K: Copy + Ord>(&self, mut links: Vec<Link<K>>) -> Vec<Link<K>> {
        links.sort_unstable_by_key(|it| it.key);
        for equal in links.chunk_by_mut(|one, other| ({ one.key }) == { other.key }) {
            // In the order of their offsets, the entries are read without cache misses.
            equal.sort_unstable_by_key(|it| it.at);
            sort_by_member(equal, |it| self.get(it.at).pair[0]);
        }
        links
    }
}

/// Most comparisons need only a copy of the first bytes in which the members differ.
pub(super) fn sort_by_member<'a, T: Copy>(items: &mut [T], member: impl Fn(&T) -> &'a [u8]) {
    if items.len() < 16 {
        return items.sort_unstable_by_key(member);
    }
    let common = items
        .iter()
        .map(&member)
        .fold(member(&items[0]), |common, it| {
            match it.starts_with(common) {
                true => common,
                false => &common[..common.iter().zip(it).take_while(|(a, b)| a == b).count()],
            }
        });
    let mut keyed = Vec::from_iter(items.iter().map(|item| {
        let bytes = member(item)[common.len()..].iter().chain(&[0; 8]).take(8);
        (bytes.fold(0, |key, it| key << 8 | u64::from(*it)), *item)
    }));
    keyed.sort_unstable_by_key(|it| it.0);
    for equal in keyed.chunk_by_mut(|one, other| one.0 == other.0) {
        equal.sort_by_cached_key(|it| member(&it.1));
    }
    items
        .iter_mut()
        .zip(keyed)
        .for_each(|(item, sorted)| *item = sorted.1);
}

#[inline]
pub(super) fn hash(member: &[u8]) -> u32 {
    (xxh3_64(member) >> 32) as u32
}

/// The key of a member in [`Index::by_rank`], if its type has ranks.
#[inline]
pub(super) fn rank_key(of: Type, [member, value]: Pair<'_>) -> Option<u64> {
    match of {
        Type::SortedSet => Some(score_key(score(value))),
        Type::List => Some(bulks::number(member).swap_bytes()),
        _ => None,
    }
}

/// An integer that is ordered like the score. Both zeros have the same one.
pub(super) fn score_key(score: f64) -> u64 {
    let bits = (score + 0.0).to_bits();
    if bits >> 63 == 0 {
        bits | 1 << 63
    } else {
        !bits
    }
}

/// The number of entries that are prefetched together.
pub(super) const AHEAD: usize = 16;

#[cfg(test)]
mod tests {
    /// Cursors have to survive an update of the program.
    #[test]
    fn the_hash_of_a_member_is_fixed() {
        assert_eq!(
            ["", "a"].map(|it| super::hash(it.as_bytes())),
            [0x2d06_8005, 0xe6c6_32b6]
        );
    }
}
