//! Room reserved for records whose writes wait for the disk. Such a write was admitted under the
//! memory limit, so there must be room when it is applied.
//!
//! A promise reserves no particular slot. The slab counts how many slots of each class and how many
//! pages for long records are promised, and so always knows how much memory they need at most.

use super::{BIG, PAGE_ENTRY_BYTES, Slab, class_of};
use crate::store::record::HEAD_BYTES;
use crate::store::size_class::{PAGE_BYTES, slots_of};

/// The pages and bytes that all promises together may need.
#[derive(Debug, Default)]
pub(super) struct Promised {
    /// Pages that the promised slots need besides the existing ones.
    slot_pages: u64,
    /// Pages for promised long records, one each.
    big_pages: u64,
    /// Bytes of the pages for long records.
    big_bytes: u64,
    /// Bytes by which deltas make long records longer.
    growth_bytes: u64,
}

impl Promised {
    pub(super) const fn pages(&self) -> u64 {
        self.slot_pages + self.big_pages
    }
}

impl Slab {
    /// Reserves room for a record with `body_bytes` after its head.
    pub(crate) fn promise(&mut self, body_bytes: usize) {
        let record_bytes = HEAD_BYTES + body_bytes;
        let class = class_of(record_bytes);
        if class == BIG {
            self.promised.big_pages += 1;
            self.promised.big_bytes += record_bytes as u64;
            return;
        }
        let before = self.promised_pages(class);
        self.classes[usize::from(class)].promised_slots += 1;
        self.recount_promised(class, before);
    }

    /// Ends a promise, because the record is stored now or its write was dropped.
    pub(crate) fn release(&mut self, body_bytes: usize) {
        let record_bytes = HEAD_BYTES + body_bytes;
        let class = class_of(record_bytes);
        if class == BIG {
            self.promised.big_pages -= 1;
            self.promised.big_bytes -= record_bytes as u64;
            return;
        }
        let before = self.promised_pages(class);
        self.classes[usize::from(class)].promised_slots -= 1;
        self.recount_promised(class, before);
    }

    /// Reserves room for a long record to grow, or with negative `bytes` ends such a promise.
    pub(crate) const fn promise_growth(&mut self, bytes: i64) {
        self.promised.growth_bytes = self.promised.growth_bytes.wrapping_add_signed(bytes);
    }

    /// Whether a record with `body_bytes` after its head has a page of its own.
    pub(crate) fn is_long(body_bytes: usize) -> bool {
        class_of(HEAD_BYTES + body_bytes) == BIG
    }

    /// The most that storing all promised values may add to [`Slab::heap_bytes`], if there is no
    /// spare page.
    pub(crate) fn promised_growth(&self) -> u64 {
        let pages = self.promised.pages();
        if pages == 0 {
            return self.promised.growth_bytes;
        }
        let slot_pages = self.promised.slot_pages;
        let lists = if slot_pages == 0 {
            0
        } else {
            self.list_bytes + slot_pages * LIST_BYTES_PER_PAGE
        };
        slot_pages * PAGE_BYTES as u64
            + self.promised.big_bytes
            + self.promised.growth_bytes
            + lists
            + self.table_growth(pages)
    }

    /// Bytes of the spare page, which can be freed at any time.
    pub(crate) fn spare_bytes(&self) -> u64 {
        self.spare.as_ref().map_or(0, |spare| spare.len() as u64)
    }

    /// Pages that the promised slots of a class need besides the existing ones.
    #[inline]
    pub(super) fn promised_pages(&self, class: u8) -> u32 {
        let own = &self.classes[usize::from(class)];
        if own.promised_slots == 0 {
            return 0;
        }
        let slots = slots_of(class);
        let room = if own.pages.is_empty() {
            0
        } else {
            slots - own.tail_len
        };
        own.promised_slots.saturating_sub(room).div_ceil(slots)
    }

    /// Updates the sum after a change of a class that needed `before` pages.
    #[inline]
    pub(super) fn recount_promised(&mut self, class: u8, before: u32) {
        let after = self.promised_pages(class);
        self.promised.slot_pages += u64::from(after);
        self.promised.slot_pages -= u64::from(before);
    }

    /// Bytes by which the table of pages grows when `pages` pages are added.
    fn table_growth(&self, pages: u64) -> u64 {
        let (len, room) = (self.pages.len() as u64, self.pages.capacity() as u64);
        let needed = len + pages.saturating_sub(self.vacant_len as u64);
        let mut then = room;
        while then < needed {
            then = (then * 2).max(TABLE_LEN_MIN);
        }
        (then - room) * PAGE_ENTRY_BYTES as u64
    }
}

/// Bytes that each new page may add to its class's list of pages, besides what the list takes now:
/// its capacity starts at four numbers and doubles.
const LIST_BYTES_PER_PAGE: u64 = 6 * size_of::<u32>() as u64;

/// The capacity with which a `Vec` starts.
const TABLE_LEN_MIN: u64 = 4;
