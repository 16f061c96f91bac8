//! Finds the records of each slot, and their digest, in steps of bounded length.
//!
//! A small slot is one list, whose digest is cached until it changes. A large slot has several
//! leaves. The cache and the leaves do not count towards the memory cap: the cache has a fixed size,
//! and a leaf takes some 150 bytes.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;

use proto::key::{Key, KeyRange};
use proto::slot::{SLOTS, Slot};

use super::digest::{Outline, Sum};
use super::leaves::{Leaf, Leaves, contains, covers};
use super::lists::Lists;
use super::prefetch;
use super::record::SLOT_LINKS;
use super::slab::{Handle, Slab};

pub(super) struct Slots {
    /// The list of each small slot has the slot's number. The lists of leaves follow.
    lists: Lists<SLOT_LINKS>,
    free_lists: Vec<usize>,
    /// The number of records in each slot, or [`LARGE`].
    lens: Vec<u16>,
    large: BTreeMap<Slot, Leaves>,
    /// The digests of small slots. A node that never compares copies does not have this table.
    sums: OnceCell<Vec<Cell<Sum>>>,
    /// The most records in a list.
    list_max: usize,
}

impl Slots {
    pub(super) fn new(list_max: usize) -> Self {
        Self {
            lists: Lists::new(usize::from(SLOTS)),
            free_lists: Vec::new(),
            lens: vec![0; usize::from(SLOTS)],
            large: BTreeMap::new(),
            sums: OnceCell::new(),
            list_max,
        }
    }

    /// Begins to load the entries of a slot that a write changes. `is_new` says that it adds a record.
    #[inline]
    pub(super) fn prefetch(&self, slot: Slot, is_new: bool) {
        if let Some(sums) = self.sums.get() {
            prefetch(&sums[index(slot)]);
        }
        if is_new {
            self.lists.prefetch(index(slot));
            prefetch(&self.lens[index(slot)]);
        }
    }

    #[inline]
    pub(super) fn link(&mut self, slab: &mut Slab, slot: Slot, handle: Handle) {
        let (after, list, len) = if let Some(leaves) = self.touch(slot) {
            let record = Outline::of(slab.slot(handle));
            let (after, leaf) = leaves.find(record.key);
            leaf.add(&record);
            (after, leaf.list, leaf.len)
        } else {
            self.lens[index(slot)] += 1;
            (None, index(slot), usize::from(self.lens[index(slot)]))
        };
        self.lists.push(slab, list, handle);
        if len > self.list_max {
            self.split(slab, slot, after, list);
        }
    }

    /// Removes a record that is still in the slab.
    pub(super) fn unlink(&mut self, slab: &mut Slab, slot: Slot, handle: Handle) {
        let emptied = self.lists.unlink(slab, handle);
        let Some(leaves) = self.touch(slot) else {
            self.lens[index(slot)] -= 1;
            return;
        };
        let record = Outline::of(slab.slot(handle));
        let (after, leaf) = leaves.find(record.key);
        leaf.subtract(&record);
        let Some(emptied) = emptied else {
            return;
        };
        leaves.remove(after);
        if leaves.all().len() == 1 {
            let (_, &mut Leaf { list, len, .. }) = leaves.find(record.key);
            self.lists.move_all(slab, list, index(slot));
            self.lens[index(slot)] = len as u16;
            self.free_lists.push(list);
            self.large.remove(&slot);
        }
        self.free_lists.push(emptied);
    }

    /// Notes that a record has moved to `to`, with its links.
    #[inline]
    pub(super) fn relink(&mut self, slab: &mut Slab, to: Handle) {
        self.lists.relink(slab, to);
    }

    /// Whether any digest is kept. If not, [`Slots::replace`] need not be called.
    #[inline]
    pub(super) fn has_digests(&self) -> bool {
        !self.large.is_empty() || self.sums.get().is_some()
    }

    /// Notes that the record at `new` has replaced `old`. `slot` is given if it was computed already.
    #[inline]
    pub(super) fn replace(&mut self, slab: &Slab, slot: Option<Slot>, old: &Outline, new: Handle) {
        if let Some(leaves) = self.touch(slot.unwrap_or_else(|| old.key.slot())) {
            let (_, leaf) = leaves.find(old.key);
            leaf.subtract(old);
            leaf.add(&Outline::of(slab.slot(new)));
        }
    }

    /// Any record of a slot.
    #[inline]
    pub(super) fn first(&self, slot: Slot) -> Option<Handle> {
        let in_leaf = || self.lists.first(self.leaves(slot)?.all().next()?.list);
        self.lists.first(index(slot)).or_else(in_leaf)
    }

    pub(super) fn len(&self, slot: Slot) -> usize {
        match self.leaves(slot) {
            Some(leaves) => leaves.all().map(|leaf| leaf.len).sum(),
            None => usize::from(self.lens[index(slot)]),
        }
    }

    /// The end of a step that begins after a key; `None` is the end of the slot.
    pub(super) fn step(&self, slot: Slot, after: Option<Key>) -> Option<Key> {
        self.leaves(slot)?.step(after, self.list_max)
    }

    pub(super) fn within(
        &self,
        slab: &Slab,
        slot: Slot,
        range: KeyRange,
    ) -> impl Iterator<Item = Handle> {
        let leaves = self.leaves(slot).into_iter();
        let lists = leaves.flat_map(move |it| it.within(range).map(|(_, leaf)| leaf.list));
        lists
            .chain([index(slot)])
            .flat_map(|list| self.lists.iter(slab, list))
            .filter(move |handle| contains(range, Key::from_bytes(*slab.slot(*handle).key())))
    }

    pub(super) fn digest(&self, slab: &Slab, slot: Slot, range: KeyRange, at_ms: u64) -> u64 {
        if let Some(leaves) = self.leaves(slot) {
            return self.digest_leaves(slab, leaves, range, at_ms);
        }
        if range != (None, None) || self.len(slot) < CACHED_RECORDS_MIN {
            return self.sum(slab, index(slot), range, at_ms).digest;
        }
        let unknown = || vec![Cell::new(Sum::UNKNOWN); usize::from(SLOTS)];
        let sums = self.sums.get_or_init(unknown);
        if !sums[index(slot)].get().holds_at(at_ms) {
            self.renew_sums(slab, sums, index(slot), at_ms);
        }
        sums[index(slot)].get().digest
    }

    /// Caches the sums of a small slot and of some neighbours, which are claimed and compared together with it. A list
    /// waits for the memory at each record, so several lists in turns take hardly longer than one.
    fn renew_sums(&self, slab: &Slab, sums: &[Cell<Sum>], wanted: usize, at_ms: u64) {
        let block = wanted / BLOCK_SLOTS * BLOCK_SLOTS;
        let is_due = |list: &usize| {
            let is_cached = (CACHED_RECORDS_MIN..=self.list_max).contains(&self.lens[*list].into());
            is_cached && !sums[*list].get().holds_at(at_ms)
        };
        let lists = (wanted..block + BLOCK_SLOTS).chain(block..wanted);
        let begin = |list| (list, self.lists.first(list), Sum::EMPTY);
        // Together they have no more records than one long list, so that a step stays short.
        let mut records = 0;
        let lists = lists.filter(is_due).take_while(|list| {
            records += usize::from(self.lens[*list]);
            records <= self.list_max
        });
        let mut walks = Vec::from_iter(lists.map(begin));
        assert!(
            walks.first().is_some_and(|(list, ..)| *list == wanted),
            "the wanted slot is due and fits into a step, so the cap never leaves it out"
        );
        while !walks.is_empty() {
            walks.retain_mut(|(list, next, sum)| {
                let Some(at) = *next else {
                    sums[*list].set(*sum);
                    return false;
                };
                sum.add(&Outline::of(slab.slot(at)), at_ms);
                *next = Lists::<SLOT_LINKS>::next(slab, at);
                next.inspect(|it| slab.slot(*it).prefetch());
                true
            });
        }
    }

    /// Ended records are left out of all leaves or of none, because two hosts with equal
    /// records may have different leaves.
    fn digest_leaves(&self, slab: &Slab, leaves: &Leaves, range: KeyRange, at_ms: u64) -> u64 {
        let may_have_ended = |leaf: &Leaf| leaf.whole_until_ms.get() < at_ms;
        let mut to_walk = leaves.within(range).filter(|it| may_have_ended(it.1));
        let is_exact = to_walk.nth(WALKED_LEAVES_MAX).is_none();
        let at_ms = if is_exact { at_ms } else { 0 };
        let digests = leaves.within(range).map(|(own, leaf)| {
            let is_covered = covers(range, own);
            if is_covered && at_ms <= leaf.whole_until_ms.get() {
                return leaf.digest;
            }
            let sum = self.sum(slab, leaf.list, range, at_ms);
            if is_covered && sum.first_ms == 0 {
                leaf.whole_until_ms.set(sum.last_ms);
            }
            sum.digest
        });
        digests.fold(0, u64::wrapping_add)
    }

    fn sum(&self, slab: &Slab, list: usize, range: KeyRange, at_ms: u64) -> Sum {
        let handles = self.lists.iter(slab, list);
        let records = handles.map(|handle| Outline::of(slab.slot(handle)));
        let mut sum = Sum::EMPTY;
        for record in records.filter(|it| contains(range, it.key)) {
            sum.add(&record, at_ms);
        }
        sum
    }

    /// Makes two leaves of a list whose range begins after `after`.
    #[cold]
    fn split(&mut self, slab: &mut Slab, slot: Slot, after: Option<Key>, list: usize) {
        let handles = self.lists.iter(slab, list);
        let records: Vec<_> = handles.map(|it| (it, Outline::of(slab.slot(it)))).collect();
        let mut keys: Vec<_> = records.iter().map(|(_, record)| record.key).collect();
        let median = *keys.select_nth_unstable((records.len() - 1) / 2).1;
        self.lists.clear(list);
        if list != index(slot) {
            self.free_lists.push(list);
        }
        let mut leaf = || Leaf::new(self.free_lists.pop().unwrap_or_else(|| self.lists.add()));
        let mut halves = [leaf(), leaf()];
        for (handle, record) in records.iter().rev() {
            let half = &mut halves[usize::from(record.key > median)];
            half.add(record);
            self.lists.push(slab, half.list, *handle);
        }
        let ([lower, upper], leaves) = (halves, self.large.entry(slot).or_default());
        leaves.insert(after, lower);
        leaves.insert(Some(median), upper);
        self.lens[index(slot)] = LARGE;
    }

    #[inline]
    fn leaves(&self, slot: Slot) -> Option<&Leaves> {
        (self.lens[index(slot)] == LARGE).then(|| &self.large[&slot])
    }

    /// Forgets the cached digest of a slot that changes. Returns its leaves, if it is large.
    #[inline]
    fn touch(&mut self, slot: Slot) -> Option<&mut Leaves> {
        if let Some(sums) = self.sums.get() {
            sums[index(slot)].set(Sum::UNKNOWN);
        }
        let is_large = !self.large.is_empty() && self.lens[index(slot)] == LARGE;
        is_large.then(|| self.large.get_mut(&slot))?
    }
}

fn index(slot: Slot) -> usize {
    usize::from(slot.number())
}

/// The most records in a small slot, in a leaf, and in a step of a walk.
pub(super) const LIST_RECORDS_MAX: usize = 1_024;

/// The most leaves that a digest walks to leave out ended records.
const WALKED_LEAVES_MAX: usize = 16;

/// The digest of fewer records is not worth a cache.
const CACHED_RECORDS_MIN: usize = 3;

/// Only the slots within such a block of neighbours get their digests together.
const BLOCK_SLOTS: usize = 128;

const LARGE: u16 = u16::MAX;

const _: () = assert!(LIST_RECORDS_MAX + 1 < LARGE as usize);

#[cfg(test)]
impl Slots {
    /// Every record of the first slots and of all leaves, with the links checked on the way.
    pub(super) fn handles(
        &self,
        slab: &Slab,
        slots: std::ops::Range<usize>,
    ) -> std::collections::BTreeSet<u32> {
        let leaves = self.large.values().flat_map(Leaves::all);
        let lists = slots.chain(leaves.map(|leaf| leaf.list));
        self.lists.handles(slab, lists)
    }
}

#[cfg(test)]
mod tests {
    use proto::version::Version;

    use super::*;
    use crate::store::record::Record;

    /// Regression: the digest of one slot could walk eight long lists.
    #[test]
    fn a_digest_renews_its_own_slot_first_and_walks_no_more_records_than_one_list_has() {
        let (mut slots, mut slab) = (Slots::new(30), Slab::new());
        // Slot 3 is large, slot 4 is too short for the cache, and slot 128 is in the next block.
        let lens = [
            (0, 20),
            (1, 30),
            (2, 10),
            (3, 31),
            (4, 2),
            (127, 5),
            (128, 3),
        ];
        let short = (5..17).map(|slot| (slot, 3));
        let records = (lens.into_iter().chain(short)).flat_map(|(slot, len)| vec![slot; len]);
        for (tag, slot) in (0..=u8::MAX).zip(records) {
            let record = Record::new(Key::from_bytes([tag; 32]), Version::default(), 0, b"");
            let handle = slab.insert(&record);
            slots.link(&mut slab, Slot::new(slot), handle);
        }
        let (all, mut cached) = ((None, None), Vec::new());
        for (wanted, renewed) in [
            (127, vec![0, 127]),
            (1, vec![1]),
            (2, vec![2, 5, 6, 7, 8, 9, 10]),
            (5, vec![]),
            (16, vec![11, 12, 13, 14, 15, 16]),
        ] {
            let digest = slots.digest(&slab, Slot::new(wanted), all, 1);
            assert_eq!(digest, slots.sum(&slab, wanted.into(), all, 1).digest);
            cached.extend(renewed);
            cached.sort_unstable();
            let sums = slots.sums.get().unwrap();
            let holding = (0..sums.len()).filter(|it| sums[*it].get().holds_at(1));
            assert_eq!(Vec::from_iter(holding), cached, "after slot {wanted}");
        }
    }
}
