//! The timing wheel that finds expired records: linked lists, whose links are inside the records.
//!
//! It has seven levels of 64 buckets (Varghese and Lauck 1987, scheme 7). A bucket of the lowest
//! level is one second wide; each further level is 64 times as wide. When time reaches a bucket of
//! a higher level, its records are spread over the levels below, so that a record moves at most
//! once for each level. The wheel turns with the monotonic clock and never back. It only finds
//! records that may have expired: the expiry time in the record decides.
//!
//! A bucket keeps its records in the order of their arrival. One for tomorrow is over an hour wide, and a
//! store that has to drop a tombstone must not take the newest, which other copies are most likely to lack.

use super::lists::Lists;
use super::record::{TIME_MS_MAX, WHEEL_LINKS};
use super::slab::{Handle, Slab};

/// Lists of records by the second in which they are due.
pub(crate) struct Wheel {
    lists: Lists<WHEEL_LINKS, true>,
    /// One bit for each bucket of a level that has records.
    occupied: [u64; LEVELS],
    /// The second up to which buckets have been emptied into the pending list.
    now_s: u64,
}

impl Wheel {
    pub(crate) fn new() -> Self {
        Self {
            lists: Lists::new(LISTS),
            occupied: [0; LEVELS],
            now_s: 0,
        }
    }

    pub(crate) fn heap_bytes(&self) -> u64 {
        self.lists.heap_bytes()
    }

    /// The earliest second in which something may be due; `None` when the wheel is empty.
    #[inline]
    pub(crate) fn next_s(&self) -> Option<u64> {
        if self.lists.first(PENDING).is_some() {
            return Some(self.now_s);
        }
        if self.occupied.iter().fold(0, |all, it| all | it) == 0 {
            return None;
        }
        self.next_bucket().map(|(_, due_s)| due_s)
    }

    /// The record that has been in the earliest bucket for the longest time.
    pub(crate) fn first(&self) -> Option<Handle> {
        let pending = self.lists.first(PENDING);
        pending.or_else(|| self.lists.first(self.next_bucket()?.0))
    }

    /// Adds the record to the bucket of second `due_s`, or to the pending list when that second has
    /// passed.
    pub(crate) fn link(&mut self, slab: &mut Slab, handle: Handle, due_s: u64) {
        let due_s = due_s.min(DUE_S_MAX);
        if due_s <= self.now_s {
            self.lists.push_back(slab, PENDING, handle);
            return;
        }
        let level = ((due_s ^ self.now_s).ilog2() / LEVEL_BITS) as usize;
        let bucket = (due_s >> (level as u32 * LEVEL_BITS)) as usize % BUCKETS;
        self.occupied[level] |= 1 << bucket;
        self.lists.push_back(slab, level * BUCKETS + bucket, handle);
    }

    pub(crate) fn unlink(&mut self, slab: &mut Slab, handle: Handle) {
        if let Some(list) = self.lists.unlink(slab, handle)
            && list != PENDING
        {
            self.vacate(list);
        }
    }

    /// Call this after a record was moved to `to` with its links: makes its neighbours in the list
    /// point there.
    pub(crate) fn relink(&mut self, slab: &mut Slab, to: Handle) {
        self.lists.relink(slab, to);
    }

    /// Removes a record whose bucket has been reached by second `now_s`, and returns it. It may not
    /// have expired yet, because the bucket was a wide one or the record was given more time: the
    /// caller checks the expiry and links the record again if needed.
    pub(crate) fn pop(&mut self, slab: &mut Slab, now_s: u64) -> Option<Handle> {
        loop {
            if let Some(handle) = self.lists.first(PENDING) {
                self.unlink(slab, handle);
                return Some(handle);
            }
            let Some((list, due_s)) = self.next_bucket().filter(|&(_, due_s)| due_s <= now_s)
            else {
                self.now_s = self.now_s.max(now_s.min(DUE_S_MAX));
                return None;
            };
            self.now_s = due_s;
            self.vacate(list);
            self.lists.move_all(slab, list, PENDING);
        }
    }

    /// The second up to which the wheel has turned.
    pub(crate) fn now_s(&self) -> u64 {
        self.now_s
    }

    /// Notes that a bucket has no record.
    fn vacate(&mut self, list: usize) {
        self.occupied[list / BUCKETS] &= !(1 << (list % BUCKETS));
    }

    /// The earliest bucket with records and the second in which it begins. The levels above agree
    /// with the present second, so the lowest occupied level has it, in its lowest occupied bucket.
    #[inline(never)]
    fn next_bucket(&self) -> Option<(usize, u64)> {
        let level = self.occupied.iter().position(|&buckets| buckets != 0)?;
        let bucket = self.occupied[level].trailing_zeros();
        let shift = level as u32 * LEVEL_BITS;
        let above = self.now_s >> (shift + LEVEL_BITS) << (shift + LEVEL_BITS);
        Some((
            level * BUCKETS + bucket as usize,
            above | u64::from(bucket) << shift,
        ))
    }
}

/// Number of levels: the last one reaches beyond the latest expiry a record can hold.
const LEVELS: usize = 7;

/// Bits of the second's number that choose a bucket of one level.
const LEVEL_BITS: u32 = 6;

const BUCKETS: usize = 1 << LEVEL_BITS;

/// Number of lists: one for each bucket, and the pending list.
const LISTS: usize = LEVELS * BUCKETS + 1;

/// The list of records whose bucket has been reached.
const PENDING: usize = LEVELS * BUCKETS;

/// The last second that has a bucket of its own.
const DUE_S_MAX: u64 = (1 << (LEVELS as u32 * LEVEL_BITS)) - 1;

const _: () = assert!(TIME_MS_MAX / 1000 < DUE_S_MAX / 2);

#[cfg(test)]
impl Wheel {
    /// Every record in a list, with the links and marks checked on the way.
    pub(crate) fn handles(&self, slab: &Slab) -> std::collections::BTreeSet<u32> {
        for list in 0..PENDING {
            let is_occupied = self.occupied[list / BUCKETS] >> (list % BUCKETS) & 1 == 1;
            assert_eq!(is_occupied, self.lists.first(list).is_some(), "list {list}");
        }
        self.lists.handles(slab, 0..LISTS)
    }
}
