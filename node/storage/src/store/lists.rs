//! Doubly linked lists of the records in a slab. The links are inside the records: each record has
//! a pair of them for each kind of list that it may be in. So a list needs no memory except its
//! head. The first record links back to its list, and in a *queue* the last one links on to it too.

use super::prefetch;
use super::slab::{Handle, Slab};

/// Lists that use the pair of links at offset `AT` of a record.
pub(crate) struct Lists<const AT: usize, const ARE_QUEUES: bool = false> {
    /// The first record of each list.
    heads: Vec<u32>,
    /// The last record of each queue that has a first one.
    tails: Vec<u32>,
}

impl<const AT: usize, const ARE_QUEUES: bool> Lists<AT, ARE_QUEUES> {
    pub(crate) fn new(count: usize) -> Self {
        let heads = vec![NONE; count];
        let tails = vec![NONE; if ARE_QUEUES { count } else { 0 }];
        Self { heads, tails }
    }

    pub(crate) fn heap_bytes(&self) -> u64 {
        ((self.heads.len() + self.tails.len()) * size_of::<u32>()) as u64
    }

    /// Begins to load the head of a list into the processor's cache.
    #[inline]
    pub(crate) fn prefetch(&self, list: usize) {
        prefetch(&self.heads[list]);
    }

    #[inline]
    pub(crate) fn first(&self, list: usize) -> Option<Handle> {
        handle(self.heads[list])
    }

    pub(crate) fn iter(&self, slab: &Slab, list: usize) -> impl Iterator<Item = Handle> {
        std::iter::successors(self.first(list), |at| Self::next(slab, *at))
    }

    pub(crate) fn next(slab: &Slab, at: Handle) -> Option<Handle> {
        handle(slab.slot(at).links(AT).1)
    }

    /// Removes a record from its list. Returns the list's number if the list is empty now.
    pub(crate) fn unlink(&mut self, slab: &mut Slab, at: Handle) -> Option<usize> {
        let (prev, next) = slab.slot(at).links(AT);
        self.set_prev(slab, next, prev);
        self.set_next(slab, prev, next);
        (handle(prev).is_none() && handle(next).is_none()).then(|| list_of(prev))
    }

    /// Puts the record at `to` into a list in place of another record, whose links it has already.
    pub(crate) fn relink(&mut self, slab: &mut Slab, to: Handle) {
        let (prev, next) = slab.slot(to).links(AT);
        self.set_prev(slab, next, to.0);
        self.set_next(slab, prev, to.0);
    }

    /// Moves all records of a list to another one, which is empty.
    pub(crate) fn move_all(&mut self, slab: &mut Slab, from: usize, to: usize) {
        self.heads[to] = std::mem::replace(&mut self.heads[from], NONE);
        let Some(first) = self.first(to) else { return };
        slab.write_prev(first, AT, LIST_FLAG | to as u32);
        if ARE_QUEUES {
            self.tails[to] = self.tails[from];
            slab.write_next(Handle(self.tails[to]), AT, LIST_FLAG | to as u32);
        }
    }

    #[inline]
    fn set_prev(&mut self, slab: &mut Slab, link: u32, prev: u32) {
        match handle(link) {
            Some(at) => slab.write_prev(at, AT, prev),
            None if ARE_QUEUES => self.tails[list_of(link)] = prev,
            None => {}
        }
    }

    #[inline]
    fn set_next(&mut self, slab: &mut Slab, link: u32, next: u32) {
        match handle(link) {
            Some(at) => slab.write_next(at, AT, next),
            None => self.heads[list_of(link)] = next,
        }
    }
}

impl<const AT: usize> Lists<AT> {
    /// Adds an empty list, and returns its number.
    pub(crate) fn add(&mut self) -> usize {
        self.heads.push(NONE);
        self.heads.len() - 1
    }

    /// Empties a list. Its records have to be pushed to other lists.
    pub(crate) fn clear(&mut self, list: usize) {
        self.heads[list] = NONE;
    }

    /// Puts a record at the front of a list.
    pub(crate) fn push(&mut self, slab: &mut Slab, list: usize, at: Handle) {
        let first = std::mem::replace(&mut self.heads[list], at.0);
        slab.write_links(at, AT, (LIST_FLAG | list as u32, first));
        if let Some(next) = handle(first) {
            slab.write_prev(next, AT, at.0);
        }
    }
}

impl<const AT: usize> Lists<AT, true> {
    /// Puts a record at the end of a queue.
    pub(crate) fn push_back(&mut self, slab: &mut Slab, list: usize, at: Handle) {
        let link = LIST_FLAG | list as u32;
        let last = self.first(list).map_or(link, |_| self.tails[list]);
        slab.write_links(at, AT, (last, link));
        self.set_next(slab, last, at.0);
        self.tails[list] = at.0;
    }
}

fn handle(link: u32) -> Option<Handle> {
    (link & LIST_FLAG == 0).then_some(Handle(link))
}

const fn list_of(link: u32) -> usize {
    (link & !LIST_FLAG) as usize
}

const NONE: u32 = u32::MAX;

/// Set in a link that names a list instead of a record.
const LIST_FLAG: u32 = 1 << 31;

#[cfg(test)]
impl<const AT: usize, const ARE_QUEUES: bool> Lists<AT, ARE_QUEUES> {
    /// Every record in these lists, with the links checked on the way.
    pub(crate) fn handles(
        &self,
        slab: &Slab,
        lists: impl IntoIterator<Item = usize>,
    ) -> std::collections::BTreeSet<u32> {
        let mut handles = std::collections::BTreeSet::new();
        for list in lists {
            let (mut prev, mut at) = (LIST_FLAG | list as u32, self.heads[list]);
            while handle(at).is_some() {
                let links = slab.slot(Handle(at)).links(AT);
                assert_eq!(links.0, prev, "list {list}");
                assert!(handles.insert(at));
                (prev, at) = (at, links.1);
            }
            if ARE_QUEUES && self.first(list).is_some() {
                assert_eq!((list_of(at), self.tails[list]), (list, prev));
            }
        }
        handles
    }
}
