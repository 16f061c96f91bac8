//! A hash, set, sorted set or list while a program works on it: the stored bytes ([`super::packed`]),
//! the entries that the program has changed, and an index of their offsets.

use std::cmp::Ordering;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use hashbrown::HashTable;
use proto::version::Version;
use storage::store::delta::Delta;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::packed::{DEAD, Entry, Pair, Type, score};

#[derive(Clone, Debug)]
pub(crate) struct Collection<'a> {
    bytes: Bytes<'a>,
    /// `None` until [`Collection::open`].
    index: Option<Index>,
    /// The length of the value with its edits.
    end: usize,
    edited_bytes: usize,
    /// Whether an entry has changed its length in place, which no delta can express.
    is_resized: bool,
}

#[derive(Clone, Debug)]
struct Bytes<'a> {
    of: Type,
    base: &'a [u8],
    /// New entries by their offsets. A removed entry of the base has only its first byte here.
    edits: BTreeMap<u32, Vec<u8>>,
}

/// The offsets of the live entries. The owner keeps it for the next command on a long value.
#[derive(Clone, Debug)]
pub struct Index {
    by_member: HashTable<u32>,
    /// By score and member in a sorted set, by position in a list, and otherwise by offset.
    order: VecDeque<u32>,
    /// The length of the value without its dead entries.
    live_bytes: usize,
    seed: u64,
}

impl<'a> Collection<'a> {
    /// `base` is empty for a new collection.
    pub(super) fn new(of: Type, base: &'a [u8]) -> Self {
        Self {
            bytes: Bytes {
                of,
                base,
                edits: BTreeMap::new(),
            },
            index: None,
            end: base.len().max(of.sign().len()),
            edited_bytes: 0,
            is_resized: false,
        }
    }

    pub(super) const fn of(&self) -> Type {
        self.bytes.of
    }

    pub(super) const fn base(&self) -> &'a [u8] {
        self.bytes.base
    }

    pub(super) const fn is_open(&self) -> bool {
        self.index.is_some()
    }

    /// Call this before any use of members. `index` is that of the base, if it was kept.
    pub(super) fn open(&mut self, index: Option<Index>, seed: u64) {
        self.index = index.or_else(|| Some(Index::build(self.of(), self.base(), seed)));
    }

    pub(super) const fn take_index(&mut self) -> Option<Index> {
        self.index.take()
    }

    pub(super) fn len(&self) -> usize {
        self.index().order.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.index.as_ref().is_some_and(|it| it.order.is_empty())
    }

    /// The member with this rank, which is below [`Collection::len`].
    pub(super) fn at(&self, rank: usize) -> Pair<'_> {
        self.bytes.entry(self.index().order[rank]).pair
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = Pair<'_>> {
        (0..self.len()).map(|rank| self.at(rank))
    }

    /// The number of first members for which `is_before` holds.
    pub(super) fn partition_point(&self, is_before: impl Fn(Pair<'_>) -> bool) -> usize {
        let order = &self.index().order;
        order.partition_point(|at| is_before(self.bytes.entry(*at).pair))
    }

    pub(super) fn get(&self, member: &[u8]) -> Option<&[u8]> {
        Some(self.bytes.entry(self.find(member)?).pair[1])
    }

    pub(super) fn rank(&self, member: &[u8]) -> Option<usize> {
        Some(self.index().rank(&self.bytes, self.find(member)?))
    }

    /// Returns whether the member is new.
    pub(super) fn insert(&mut self, member: &[u8], value: &[u8]) -> bool {
        let (old, mut entry) = (self.find(member), Vec::new());
        self.of().append(&mut entry, [member, value]);
        let old_bytes = old.map(|at| self.bytes.entry(at).bytes);
        let stays = old_bytes == Some(entry.len()) || self.end < ORDERED_BYTES_MAX;
        let Some((at, old_bytes)) = old.zip(old_bytes).filter(|_| stays) else {
            self.remove(member);
            self.append(entry);
            return old.is_none();
        };
        self.is_resized |= old_bytes != entry.len();
        let (bytes, index) = (&mut self.bytes, self.index.as_mut().expect("it is open"));
        let moves = bytes.of == Type::SortedSet;
        if moves {
            index.order.remove(index.rank(bytes, at));
        }
        index.live_bytes = index.live_bytes - old_bytes + entry.len();
        self.edited_bytes += entry.len() + PATCH_BYTES;
        bytes.edits.insert(at, entry);
        if moves {
            index.order.insert(index.rank(bytes, at), at);
        }
        false
    }

    pub(super) fn remove(&mut self, member: &[u8]) -> bool {
        let rank = self.rank(member);
        rank.inspect(|rank| self.remove_ranks(*rank..rank + 1))
            .is_some()
    }

    pub(super) fn remove_ranks(&mut self, ranks: Range<usize>) {
        let (bytes, index) = (&mut self.bytes, self.index.as_mut().expect("it is open"));
        for at in index.order.drain(ranks) {
            let entry = bytes.entry(at);
            let found = index
                .by_member
                .find_entry(hash(entry.pair[0], index.seed), |it| *it == at);
            found.expect("a live entry is in the index").remove();
            index.live_bytes -= entry.bytes;
            self.edited_bytes += 1 + PATCH_BYTES;
            bytes.edits.entry(at).or_insert_with(|| vec![DEAD])[0] = DEAD;
        }
    }

    fn append(&mut self, entry: Vec<u8>) {
        let (bytes, index) = (&mut self.bytes, self.index.as_mut().expect("it is open"));
        let (at, seed) = (self.end as u32, index.seed);
        self.end += entry.len();
        self.edited_bytes += entry.len() + PATCH_BYTES;
        index.live_bytes += entry.len();
        bytes.edits.insert(at, entry);
        let hash_of = |at: &u32| hash(bytes.entry(*at).pair[0], seed);
        index.by_member.insert_unique(hash_of(&at), at, hash_of);
        let is_last = index
            .order
            .back()
            .is_none_or(|last| bytes.compare(*last, at).is_lt());
        index.order.insert(
            if is_last {
                index.order.len()
            } else {
                index.rank(bytes, at)
            },
            at,
        );
    }

    fn find(&self, member: &[u8]) -> Option<u32> {
        let index = self.index();
        let is_it = |at: &u32| self.bytes.entry(*at).pair[0] == member;
        index
            .by_member
            .find(hash(member, index.seed), is_it)
            .copied()
    }

    const fn index(&self) -> &Index {
        self.index.as_ref().expect("it is open")
    }
}

/// The ways to write it.
impl Collection<'_> {
    pub(super) fn is_changed(&self) -> bool {
        !self.bytes.edits.is_empty()
    }

    /// The length of [`Collection::pack`].
    pub(super) fn packed_bytes(&self) -> usize {
        self.index.as_ref().map_or(self.end, |it| it.live_bytes)
    }

    /// The most bytes of the patches in [`Collection::delta`], if there is a delta whose result fits.
    pub(super) fn delta_bytes(&self, value_max: usize) -> Option<usize> {
        (!self.is_resized && self.end <= value_max).then_some(self.edited_bytes)
    }

    pub(super) fn is_half_dead(&self) -> bool {
        self.end > 2 * self.packed_bytes()
    }

    pub(super) fn pack(&self) -> Vec<u8> {
        if !self.is_open() {
            return self.base().to_vec();
        }
        let mut out = Vec::with_capacity(self.packed_bytes() + 32);
        out.extend(self.of().sign());
        self.iter()
            .for_each(|pair| self.of().append(&mut out, pair));
        out
    }

    pub(super) fn delta(&self, base: Version) -> Vec<u8> {
        let patches = self
            .bytes
            .edits
            .iter()
            .map(|(at, it)| (*at as usize, &it[..]));
        Delta::encode(base, (self.of().kind(), self.end), patches)
    }
}

impl Bytes<'_> {
    #[inline]
    fn entry(&self, at: u32) -> Entry<'_> {
        let bytes = self
            .edits
            .get(&at)
            .map_or_else(|| &self.base[at as usize..], Vec::as_slice);
        self.of.entry(bytes).expect("the index has valid entries")
    }

    fn compare(&self, one: u32, other: u32) -> Ordering {
        match self.of {
            Type::SortedSet | Type::List => {
                compare(self.of, self.entry(one).pair, self.entry(other).pair)
            }
            _ => one.cmp(&other),
        }
    }
}

impl Index {
    fn build(of: Type, base: &[u8], seed: u64) -> Self {
        let mut entries = Vec::from_iter(of.entries(base));
        let mut by_member = HashTable::with_capacity(entries.len());
        for (at, entry) in &entries {
            let has_room = |_: &u32| unreachable!("the table has room for all entries");
            by_member.insert_unique(hash(entry.pair[0], seed), *at as u32, has_room);
        }
        if matches!(of, Type::SortedSet | Type::List) {
            entries.sort_by(|(_, one), (_, other)| compare(of, one.pair, other.pair));
        }
        Self {
            by_member,
            order: entries.iter().map(|(at, _)| *at as u32).collect(),
            live_bytes: of.sign().len() + entries.iter().map(|(_, it)| it.bytes).sum::<usize>(),
            seed,
        }
    }

    pub(super) fn heap_bytes(&self) -> usize {
        self.by_member.allocation_size() + self.order.capacity() * size_of::<u32>()
    }

    /// The place in the order that an entry has, or would have.
    fn rank(&self, bytes: &Bytes<'_>, at: u32) -> usize {
        self.order
            .partition_point(|it| bytes.compare(*it, at).is_lt())
    }
}

fn compare(of: Type, one: Pair<'_>, other: Pair<'_>) -> Ordering {
    let scores = (of == Type::SortedSet).then(|| score(one[1]).partial_cmp(&score(other[1])));
    scores
        .flatten()
        .unwrap_or(Ordering::Equal)
        .then_with(|| one[0].cmp(other[0]))
}

fn hash(member: &[u8], seed: u64) -> u64 {
    xxh3_64_with_seed(member, seed)
}

/// In a shorter hash, a field keeps its place when its value changes its length, as it does in Redis.
const ORDERED_BYTES_MAX: usize = 2048;

/// The head of a patch in a delta.
const PATCH_BYTES: usize = 8;

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::label::Kind;
    use storage::store::record::Record;

    use super::*;
    use crate::packed;

    proptest! {
        #![proptest_config(ProptestConfig { cases: 48, rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        /// Each program works on the bytes and the index that the last one has left.
        #[test]
        fn deltas_and_kept_indexes_follow_a_map(
            of in prop::sample::select(vec![Type::Hash, Type::Set, Type::SortedSet]),
            programs in prop::collection::vec(prop::collection::vec((0..60u8, 0..5u8), 1..12), 1..30),
        ) {
            let (mut model, mut stored, mut kept) = (BTreeMap::new(), Vec::new(), None);
            for program in programs {
                let mut collection = Collection::new(of, &stored);
                collection.open(kept.take(), 7);
                for (member, step) in program {
                    let member = vec![member; 100];
                    let value = match of {
                        Type::Hash => vec![step; usize::from(step / 2)],
                        Type::SortedSet => f64::from(step).to_le_bytes().to_vec(),
                        _ => Vec::new(),
                    };
                    match step {
                        0 => prop_assert_eq!(collection.remove(&member), model.remove(&member).is_some()),
                        _ => prop_assert_eq!(collection.insert(&member, &value), model.insert(member, value).is_none()),
                    }
                }
                let mut wanted = Vec::from_iter(model.iter().map(|(member, value)| [&member[..], value]));
                let mut found = Vec::from_iter(collection.iter());
                if of != Type::SortedSet {
                    found.sort_unstable();
                }
                wanted.sort_by(|one, other| compare(of, *one, *other));
                prop_assert_eq!(found, wanted);
                let whole = collection.pack();
                prop_assert_eq!(whole.len(), collection.packed_bytes());
                if stored.is_empty() || collection.delta_bytes(usize::MAX).is_none() {
                    stored = whole;
                    continue;
                }
                let delta = collection.delta(Version::default());
                kept = collection.take_index();
                let record = Record { kind: Kind::Hash, ..Record::new(proto::key::Key::from_name("k"), Version::default(), 0, &delta) };
                Delta::of(&record).unwrap().apply(&mut stored);
                let compacted = packed::compacted(Kind::Hash, &stored);
                prop_assert_eq!(compacted.len(), whole.len());
                prop_assert_eq!(packed::is_valid(&compacted), !model.is_empty());
            }
        }
    }
}
