//! Doubly linked lists of the records in a slab. The links are inside the records: each record has
//! a pair of them for each kind of list that it may be in. So a list needs no memory except its
//! head.

use super::prefetch;
use super::slab::{Handle, Slab};

/// Lists that use the pair of links at offset `AT` of a record.
pub(crate) struct Lists<const AT: usize> {
    /// The first record of each list.
    heads: Vec<u32>,
}

impl<const AT: usize> Lists<AT> {
    pub(crate) fn new(count: usize) -> Self {
        let heads = vec![NONE; count];
        Self { heads }
    }

    pub(crate) fn heap_bytes(&self) -> u64 {
        (self.heads.len() * size_of::<u32>()) as u64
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
        std::iter::successors(self.first(list), |at| handle(slab.slot(*at).links(AT).1))
    }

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

    /// Removes a record from its list. Returns the list's number if the list is empty now.
    pub(crate) fn unlink(&mut self, slab: &mut Slab, at: Handle) -> Option<usize> {
        let (prev, next) = slab.slot(at).links(AT);
        if let Some(next) = handle(next) {
            slab.write_prev(next, AT, prev);
        }
        if prev & LIST_FLAG == 0 {
            slab.write_next(Handle(prev), AT, next);
            return None;
        }
        let list = (prev & !LIST_FLAG) as usize;
        self.heads[list] = next;
        (next == NONE).then_some(list)
    }

    /// Puts the record at `to` into a list in place of another record, whose links it has already.
    pub(crate) fn relink(&mut self, slab: &mut Slab, to: Handle) {
        let (prev, next) = slab.slot(to).links(AT);
        if let Some(next) = handle(next) {
            slab.write_prev(next, AT, to.0);
        }
        if prev & LIST_FLAG == 0 {
            slab.write_next(Handle(prev), AT, to.0);
        } else {
            self.heads[(prev & !LIST_FLAG) as usize] = to.0;
        }
    }

    /// Moves all records of a list to another one, which is empty.
    pub(crate) fn move_all(&mut self, slab: &mut Slab, from: usize, to: usize) {
        let first = std::mem::replace(&mut self.heads[from], NONE);
        self.heads[to] = first;
        if let Some(first) = handle(first) {
            slab.write_prev(first, AT, LIST_FLAG | to as u32);
        }
    }
}

fn handle(link: u32) -> Option<Handle> {
    (link != NONE).then_some(Handle(link))
}

const NONE: u32 = u32::MAX;

/// Set in a link that names a list instead of a record.
const LIST_FLAG: u32 = 1 << 31;

#[cfg(test)]
impl<const AT: usize> Lists<AT> {
    /// Every record in these lists, with the links checked on the way.
    pub(crate) fn handles(
        &self,
        slab: &Slab,
        lists: impl IntoIterator<Item = usize>,
    ) -> std::collections::BTreeSet<u32> {
        let mut handles = std::collections::BTreeSet::new();
        for list in lists {
            let (mut prev, mut at) = (LIST_FLAG | list as u32, self.heads[list]);
            while at != NONE {
                let links = slab.slot(Handle(at)).links(AT);
                assert_eq!(links.0, prev, "list {list}");
                assert!(handles.insert(at));
                (prev, at) = (at, links.1);
            }
        }
        handles
    }
}
