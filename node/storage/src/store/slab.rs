//! The memory for a shard's records: pages of equal slots, where each size class has pages of its
//! own.
//!
//! Removing a record moves the last record of its class into the hole and tells the caller. So a
//! class never has more than one partly filled page, memory follows the live records exactly, and
//! there is no fragmentation. An empty page is freed, and its number joins a free list inside the
//! table of pages: removing never allocates. A record longer than the largest class has a page of
//! its own, which counts with its length; `blocks` rounds that up.

mod blocks;
mod promise;

use bytes::BytesMut;

use self::blocks::Stacks;
use self::promise::Promised;
use super::delta::Delta;
use super::record::{HEAD_BYTES, Record, SlabSlot, write_around, write_record, write_segment};
use super::size_class::{
    BIG, CLASSES, PAGE_BYTES, SLOT_BYTES_MAX, class_of, slot_bytes_of, slots_of,
};

/// The place of a record: its page and its slot there. The highest bit is never set, because in a
/// link it tells a list from a record.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Handle(pub(crate) u32);

/// A record that was moved to fill a hole.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Moved {
    pub(crate) from: Handle,
    pub(crate) to: Handle,
}

/// The position of a pass through all records. The pass takes one class after the other, each from
/// its last record to its first. A removal moves a record in the same direction, so the pass misses
/// none that was there when it began.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct SlabCursor {
    /// The class; [`CLASSES`] stands for the records that have a page of their own.
    class: u8,
    /// The records of the class that are still to be looked at; `None` for all.
    left: Option<usize>,
}

/// All records of a shard.
pub(crate) struct Slab {
    pages: Vec<Page>,
    /// The first free page number, [`NONE`] when there is none.
    vacant: u32,
    /// Count of free page numbers.
    vacant_len: usize,
    classes: Vec<Class>,
    /// One empty page is kept. Without it, a store whose records just fill a page would allocate
    /// and free a page again and again.
    spare: Option<BytesMut>,
    page_bytes: u64,
    /// Bytes of the classes' lists of pages.
    list_bytes: u64,
    promised: Promised,
    stacks: Stacks,
}

struct Page {
    bytes: BytesMut,
    class: u8,
    slot_bytes: u16,
    /// The neighbours in its stack. For a freed page, `below` is the next free page number.
    below: u32,
    above: u32,
}

#[derive(Clone, Default)]
struct Class {
    pages: Vec<u32>,
    /// Records in the last page.
    tail_len: u32,
    /// Slots reserved for writes in flight.
    promised_slots: u32,
}

impl Slab {
    pub(crate) fn new() -> Self {
        Self {
            pages: Vec::new(),
            vacant: NONE,
            vacant_len: 0,
            classes: vec![Class::default(); usize::from(CLASSES)],
            spare: None,
            page_bytes: 0,
            list_bytes: 0,
            promised: Promised::default(),
            stacks: Stacks::default(),
        }
    }

    #[inline(always)]
    pub(crate) fn slot(&self, handle: Handle) -> SlabSlot<'_> {
        self.pages[handle.page()].slot(handle)
    }

    /// Bytes on the heap: all pages, the spare page and the tables.
    pub(crate) fn heap_bytes(&self) -> u64 {
        let tables =
            self.pages.capacity() * PAGE_ENTRY_BYTES + self.classes.capacity() * size_of::<Class>();
        self.page_bytes + self.list_bytes + tables as u64
    }

    /// The most that storing a record with `body_bytes` behind its head may add to
    /// [`Slab::heap_bytes`].
    pub(crate) fn growth(&self, body_bytes: usize) -> u64 {
        let class = class_of(HEAD_BYTES + body_bytes);
        let own = self.classes.get(usize::from(class));
        let page = match own {
            None => HEAD_BYTES + body_bytes,
            Some(own) if own.has_room(class) => return 0,
            Some(_) if self.spare.is_some() => 0,
            Some(_) => PAGE_BYTES,
        };
        // The spare page saves one allocation, but the tables may still grow.
        let table = if self.vacant == NONE {
            push_growth(&self.pages) * PAGE_ENTRY_BYTES
        } else {
            0
        };
        let list = own.map_or(0, |own| push_growth(&own.pages) * size_of::<u32>());
        (page + table + list) as u64
    }

    /// Bytes that removing the record at `handle` frees, including a page that is then kept as the
    /// spare.
    pub(crate) fn shrinkage(&self, handle: Handle) -> u64 {
        let page = &self.pages[handle.page()];
        match self.classes.get(usize::from(page.class)) {
            Some(own) if own.tail_len > 1 => 0,
            _ => page.bytes.len() as u64,
        }
    }

    pub(crate) fn drop_spare(&mut self) {
        let spare = self.spare.take();
        self.page_bytes -= spare.map_or(0, |bytes| bytes.len() as u64);
    }

    /// Whether there is a number for one more page besides the promised ones; false only beyond
    /// four million pages.
    pub(crate) fn has_number(&self) -> bool {
        let live = self.pages.len() - self.vacant_len;
        live as u64 + self.promised.pages() < PAGES_MAX as u64
    }

    /// Whether a record with `body_bytes` after its head can overwrite one with `old_bytes` in
    /// place.
    #[inline]
    pub(crate) fn fits(old_bytes: usize, body_bytes: usize) -> bool {
        let class = || class_of(HEAD_BYTES + body_bytes);
        old_bytes == body_bytes || class_of(HEAD_BYTES + old_bytes) == class() && class() != BIG
    }

    /// Stores a record in a new slot. Its links are unset.
    pub(crate) fn insert(&mut self, record: &Record<'_>) -> Handle {
        let record_bytes = HEAD_BYTES + record.body_bytes();
        let class = class_of(record_bytes);
        let handle = if class == BIG {
            let bytes = self.stacks.allocate(record_bytes);
            Handle::new(self.add_page(bytes, class), 0)
        } else {
            self.take_slot(class)
        };
        write_record(self.slot_mut(handle), record);
        handle
    }

    /// Replaces the record at `handle` in place and keeps its links. Returns false, and changes
    /// nothing, if the new value does not fit or would fit a smaller slot.
    pub(crate) fn overwrite(&mut self, handle: Handle, record: &Record<'_>) -> bool {
        let record_bytes = HEAD_BYTES + record.body_bytes();
        let page = &self.pages[handle.page()];
        if class_of(record_bytes) != page.class {
            return false;
        }
        if page.class == BIG && page.bytes.len() != record_bytes {
            return false;
        }
        write_record(self.slot_mut(handle), record);
        true
    }

    /// Applies the delta in `record` in place. Returns false, and changes nothing, unless the value is
    /// long and its block has the right size afterwards too.
    pub(crate) fn patch(&mut self, handle: Handle, record: &Record<'_>, delta: &Delta<'_>) -> bool {
        let (old_len, bytes) = (
            self.slot(handle).value_len(),
            HEAD_BYTES + record.stored_bytes(),
        );
        let page = &mut self.pages[handle.page()];
        if page.class != BIG
            || class_of(bytes) != BIG
            || blocks::room(page.bytes.len()) != blocks::room(bytes)
        {
            return false;
        }
        self.page_bytes = self.page_bytes - page.bytes.len() as u64 + bytes as u64;
        page.bytes.truncate(HEAD_BYTES + old_len);
        page.bytes.resize(bytes, 0);
        delta.patch(&mut page.bytes[HEAD_BYTES..]);
        write_around(&mut page.bytes, &delta.whole(record, &[]), delta.len);
        true
    }

    /// Frees the slot. Returns the record that was moved into it, if any. That record keeps its
    /// links.
    pub(crate) fn remove(&mut self, handle: Handle) -> Option<Moved> {
        let class = self.pages[handle.page()].class;
        if class == BIG {
            self.drop_page(handle.page_number());
            return None;
        }
        let promised_pages = self.promised_pages(class);
        let own = &mut self.classes[usize::from(class)];
        let last_page = *own.pages.last().expect("a class with a record has a page");
        own.tail_len -= 1;
        let last = Handle::new(last_page, own.tail_len);
        let is_empty = own.tail_len == 0;
        if is_empty {
            own.pages.pop();
            own.tail_len = if own.pages.is_empty() {
                0
            } else {
                slots_of(class)
            };
        }
        self.recount_promised(class, promised_pages);
        let moved = (last != handle).then(|| self.move_slot(last, handle));
        if is_empty {
            self.drop_page(last_page);
        }
        moved
    }

    /// Sets the links that lie at `at`: the previous and the next record of a list.
    pub(crate) fn write_links(&mut self, handle: Handle, at: usize, (prev, next): (u32, u32)) {
        let links = u64::from(prev) | u64::from(next) << 32;
        self.slot_mut(handle)[at..at + 8].copy_from_slice(&links.to_le_bytes());
    }

    /// Sets the first of the links that lie at `at`.
    pub(crate) fn write_prev(&mut self, handle: Handle, at: usize, prev: u32) {
        self.slot_mut(handle)[at..at + 4].copy_from_slice(&prev.to_le_bytes());
    }

    /// Sets the second of the links that lie at `at`.
    pub(crate) fn write_next(&mut self, handle: Handle, at: usize, next: u32) {
        self.write_prev(handle, at + 4, next);
    }

    #[inline]
    pub(crate) fn write_segment(&mut self, handle: Handle, low: u16) {
        write_segment(self.slot_mut(handle), low);
    }

    /// Moves `cursor` past the next record that `is_it` accepts. Each record that it looks at uses
    /// up one of the `looks`.
    #[inline]
    pub(crate) fn seek(
        &self,
        cursor: &mut SlabCursor,
        looks: &mut u64,
        is_it: impl Fn(SlabSlot<'_>) -> bool,
    ) -> Option<Handle> {
        while *looks > 0 && !cursor.is_at_end() {
            let own = self.classes.get(usize::from(cursor.class));
            let slots = own.map_or(1, |_| slots_of(cursor.class) as usize);
            let len = own.map_or(self.pages.len(), |own| own.len(slots));
            let left = cursor.left.map_or(len, |left| left.min(len));
            let Some(last) = left.checked_sub(1) else {
                (cursor.class, cursor.left) = (cursor.class + 1, None);
                continue;
            };
            let (place, in_page) = (last / slots, last % slots + 1);
            let number = own.map_or(place as u32, |own| own.pages[place]);
            let page = &self.pages[number as usize];
            let has_records = own.is_some() || page.class == BIG && !page.bytes.is_empty();
            let count = in_page.min(usize::try_from(*looks).unwrap_or(usize::MAX));
            let handles = (in_page - count..in_page).map(|slot| Handle::new(number, slot as u32));
            let mut handles = handles.rev();
            let mut ahead = (0..in_page.saturating_sub(SEEK_AHEAD)).rev();
            let found = handles.find(|handle| {
                if let Some(slot) = ahead.next() {
                    page.slot(Handle::new(number, slot as u32))
                        .prefetch_segment();
                }
                has_records && is_it(page.slot(*handle))
            });
            let looked = count - handles.len();
            cursor.left = Some(left - looked);
            *looks -= looked as u64;
            if found.is_some() {
                return found;
            }
        }
        None
    }

    #[inline]
    pub(super) fn slot_mut(&mut self, handle: Handle) -> &mut [u8] {
        let page = &mut self.pages[handle.page()];
        let offset = page.offset(handle);
        &mut page.bytes[offset..]
    }

    fn take_slot(&mut self, class: u8) -> Handle {
        let promised_pages = self.promised_pages(class);
        let own = &self.classes[usize::from(class)];
        if !own.has_room(class) {
            let spare = self.spare.take();
            self.page_bytes -= spare.as_ref().map_or(0, |bytes| bytes.len() as u64);
            let bytes = spare.unwrap_or_else(|| BytesMut::zeroed(PAGE_BYTES));
            let page = self.add_page(bytes, class);
            let own = &mut self.classes[usize::from(class)];
            let before = own.pages.capacity();
            own.pages.push(page);
            own.tail_len = 0;
            self.list_bytes += ((own.pages.capacity() - before) * size_of::<u32>()) as u64;
        }
        let own = &mut self.classes[usize::from(class)];
        let page = *own
            .pages
            .last()
            .expect("a page was made when there was no room");
        own.tail_len += 1;
        let handle = Handle::new(page, own.tail_len - 1);
        self.recount_promised(class, promised_pages);
        handle
    }

    fn move_slot(&mut self, from: Handle, to: Handle) -> Moved {
        let slot_bytes = usize::from(self.pages[from.page()].slot_bytes);
        let mut bytes = [0; SLOT_BYTES_MAX];
        let bytes = &mut bytes[..slot_bytes];
        let source = &self.pages[from.page()];
        let start = source.offset(from);
        bytes.copy_from_slice(&source.bytes[start..start + slot_bytes]);
        self.slot_mut(to)[..slot_bytes].copy_from_slice(bytes);
        Moved { from, to }
    }

    fn add_page(&mut self, bytes: BytesMut, class: u8) -> u32 {
        self.page_bytes += bytes.len() as u64;
        let page = Page {
            bytes,
            class,
            slot_bytes: if class == BIG {
                0
            } else {
                slot_bytes_of(class)
            },
            below: NONE,
            above: NONE,
        };
        if self.vacant != NONE {
            let number = self.vacant;
            let place = &mut self.pages[number as usize];
            self.vacant = place.below;
            self.vacant_len -= 1;
            *place = page;
            self.stacks.push(&mut self.pages, number);
            return number;
        }
        assert!(
            self.pages.len() < PAGES_MAX,
            "page numbers are checked first"
        );
        self.pages.push(page);
        let number = u32::try_from(self.pages.len() - 1).expect("page numbers have 22 bits");
        self.stacks.push(&mut self.pages, number);
        number
    }

    fn drop_page(&mut self, number: u32) {
        let length = self.pages[number as usize].bytes.len();
        let bytes = self.stacks.remove(&mut self.pages, number);
        let page = &mut self.pages[number as usize];
        page.below = self.vacant;
        self.vacant = number;
        self.vacant_len += 1;
        if page.class != BIG && self.spare.is_none() {
            self.spare = Some(bytes);
        } else {
            self.page_bytes -= length as u64;
            if page.class == BIG {
                self.stacks.free(bytes);
            }
        }
    }
}

impl Handle {
    fn new(page: u32, slot: u32) -> Self {
        Self(page << SLOT_BITS | slot)
    }

    #[inline]
    fn page(self) -> usize {
        self.page_number() as usize
    }

    #[inline]
    fn page_number(self) -> u32 {
        self.0 >> SLOT_BITS
    }

    #[inline]
    fn slot(self) -> usize {
        (self.0 & ((1 << SLOT_BITS) - 1)) as usize
    }
}

impl SlabCursor {
    pub(crate) const fn is_at_end(self) -> bool {
        self.class > CLASSES
    }

    /// Goes back before the record that was just found.
    pub(crate) fn step_back(&mut self) {
        self.left = self.left.map(|left| left + 1);
    }
}

impl Page {
    #[inline(always)]
    fn slot(&self, handle: Handle) -> SlabSlot<'_> {
        SlabSlot::new(&self.bytes[self.offset(handle)..])
    }

    #[inline]
    fn offset(&self, handle: Handle) -> usize {
        handle.slot() * usize::from(self.slot_bytes)
    }
}

impl Class {
    /// The number of its records, if a page has so many `slots`.
    fn len(&self, slots: usize) -> usize {
        self.pages.len().saturating_sub(1) * slots + self.tail_len as usize
    }

    fn has_room(&self, class: u8) -> bool {
        !self.pages.is_empty() && self.tail_len < slots_of(class)
    }
}

/// The most that one push may add to the entries of a `Vec` of pages or page numbers. Its capacity
/// starts at four and doubles.
fn push_growth<T>(vec: &Vec<T>) -> usize {
    let room = vec.capacity();
    if vec.len() < room {
        return 0;
    }
    room.max(4)
}

/// The part of a [`Page`] that counts towards the cap. It must not grow: the log of a full node has to
/// fit into the next version.
const PAGE_ENTRY_BYTES: usize = 24;

const NONE: u32 = u32::MAX;

const SLOT_BITS: u32 = 9;

/// Most pages of a shard: 128 GiB in slots.
const PAGES_MAX: usize = 1 << (31 - SLOT_BITS);

const _: () = assert!(PAGE_BYTES / HEAD_BYTES <= 1 << SLOT_BITS);

#[cfg(test)]
impl Slab {
    /// The bytes that the slab should take if these are all its records.
    pub(crate) fn recount(&self, handles: &std::collections::BTreeSet<u32>) -> u64 {
        let mut of_class = vec![0u32; usize::from(CLASSES)];
        let mut bytes = self.spare.as_ref().map_or(0, BytesMut::len);
        for &handle in handles {
            let record_bytes = HEAD_BYTES + self.slot(Handle(handle)).body_bytes();
            match of_class.get_mut(usize::from(class_of(record_bytes))) {
                Some(count) => *count += 1,
                None => bytes += record_bytes,
            }
        }
        for (class, count) in (0..CLASSES).zip(of_class) {
            bytes += count.div_ceil(slots_of(class)) as usize * PAGE_BYTES;
        }
        bytes += self.pages.capacity() * PAGE_ENTRY_BYTES;
        let lists = self.classes.iter().map(|class| class.pages.capacity() * 4);
        (bytes + lists.sum::<usize>() + self.classes.capacity() * size_of::<Class>()) as u64
    }
}

/// The distance in records at which [`Slab::seek`] prefetches.
const SEEK_AHEAD: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;
    use proto::key::Key;
    use proto::version::Version;

    fn record(tag: u8, value: &[u8]) -> Record<'_> {
        Record::new(Key::from_bytes([tag; 32]), Version::default(), 0, value)
    }

    #[test]
    fn removing_keeps_slots_dense_and_gives_pages_back() {
        let mut slab = Slab::new();
        let empty = slab.heap_bytes();
        let slots = slots_of(class_of(HEAD_BYTES + 64)) as usize;
        let handles: Vec<_> = (0..slots + 1)
            .map(|i| slab.insert(&record(i.to_le_bytes()[0], &[1; 64])))
            .collect();
        assert_eq!(slab.page_bytes, 2 * PAGE_BYTES as u64);
        let moved = slab.remove(handles[3]).unwrap();
        assert_eq!((moved.from, moved.to), (handles[slots], handles[3]));
        assert_eq!(slab.slot(handles[3]).key(), &[slots.to_le_bytes()[0]; 32]);
        assert_eq!(slab.page_bytes, 2 * PAGE_BYTES as u64, "one page is spare");
        for &handle in handles[..slots].iter().rev() {
            assert_eq!(slab.remove(handle), None);
        }
        assert_eq!(slab.page_bytes, PAGE_BYTES as u64);
        assert!(slab.heap_bytes() - empty < PAGE_BYTES as u64 + 1024);
        assert_eq!(slab.growth(64), 0);
        assert!(slab.growth(4000) > 4000);
    }

    #[test]
    fn a_spare_page_does_not_hide_the_growth_of_the_tables() {
        let mut slab = Slab::new();
        let short = slab.insert(&record(0, &[1; 64]));
        for tag in 1..4 {
            slab.insert(&record(tag, &[1; 5000]));
        }
        slab.remove(short);
        slab.insert(&record(4, &[1; 5000]));
        assert!(slab.spare.is_some() && slab.pages.len() == slab.pages.capacity());
        let (before, most) = (slab.heap_bytes(), slab.growth(200));
        slab.insert(&record(5, &[1; 200]));
        assert!(slab.heap_bytes() > before, "the tables grew");
        assert_eq!(slab.heap_bytes(), before + most);
    }

    #[test]
    fn long_records_take_their_length_and_give_it_back() {
        let mut slab = Slab::new();
        let handle = slab.insert(&record(1, &[1; 5000]));
        assert_eq!(slab.page_bytes, 5074);
        assert!(!slab.overwrite(handle, &record(1, &[1; 5001])));
        assert!(slab.overwrite(handle, &record(1, &[2; 5000])));
        assert_eq!(slab.slot(handle).record().value, Some(&[2; 5000][..]));
        assert_eq!(slab.remove(handle), None);
        assert_eq!(slab.page_bytes, 0);
    }
}
