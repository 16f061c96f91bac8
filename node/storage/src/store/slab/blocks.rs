//! Frees the memory of pages in the reverse order of its allocation.
//!
//! The allocator keeps blocks of about the same size together, and cannot use the holes between
//! them for other sizes. So the pages of each such size form a stack. When one is dropped, the top
//! one moves into its block, and the top block is freed. Handles do not change.
//!
//! The allocator also rounds a block up by as much as a third. So a high stack of long records cuts
//! its blocks from chunks of 1 to 2 MiB. A longer block shares its memory with no other, so it is
//! freed without a move.

use std::mem;

use bytes::BytesMut;

use super::{BIG, NONE, Page};

/// The first stack has the pages with slots, and the others long records.
#[derive(Default)]
pub(super) struct Stacks(Vec<Stack>);

#[derive(Default)]
struct Stack {
    top: u32,
    /// The blocks of long records that are in use.
    len: usize,
    /// The blocks of the last chunk that were used before, and its part that was not.
    free: Vec<BytesMut>,
    rest: BytesMut,
}

impl Stacks {
    /// A block for a long record, with room for any other one of the same stack.
    pub(super) fn allocate(&mut self, bytes: usize) -> BytesMut {
        let (room, count) = (room(bytes), blocks_per_chunk(bytes));
        let stack = self.stack_mut(BIG, bytes);
        let mut block = if stack.len < SINGLE_CHUNKS * count {
            BytesMut::with_capacity(room)
        } else if let Some(block) = stack.free.pop() {
            block
        } else {
            if stack.len.is_multiple_of(count) {
                stack.rest = BytesMut::with_capacity(room * count);
            }
            let rest = stack.rest.split_off(room);
            mem::replace(&mut stack.rest, rest)
        };
        stack.len += 1;
        block.resize(bytes, 0);
        block
    }

    /// Frees the block that [`Stacks::remove`] has returned for a long record.
    pub(super) fn free(&mut self, block: BytesMut) {
        let (count, stack) = (
            blocks_per_chunk(block.len()),
            self.stack_mut(BIG, block.len()),
        );
        stack.len -= 1;
        if stack.len < SINGLE_CHUNKS * count || stack.len.is_multiple_of(count) {
            (stack.free, stack.rest) = Default::default();
        } else {
            stack.free.push(block);
        }
    }

    pub(super) fn push(&mut self, pages: &mut [Page], number: u32) {
        if is_single(&pages[number as usize]) {
            return;
        }
        let below = *self.top_mut(&pages[number as usize]);
        self.link(pages, below, number, NONE);
    }

    /// Takes a page off its stack, and returns the block that is left over.
    pub(super) fn remove(&mut self, pages: &mut [Page], number: u32) -> BytesMut {
        if is_single(&pages[number as usize]) {
            return mem::take(&mut pages[number as usize].bytes);
        }
        let head = self.top_mut(&pages[number as usize]);
        let top = mem::replace(head, pages[*head as usize].below);
        if let Some(next) = pages.get_mut(*head as usize) {
            next.above = NONE;
        }
        let hole = &mut pages[number as usize];
        let (mut block, below, above) = (mem::take(&mut hole.bytes), hole.below, hole.above);
        if top != number {
            block.clear();
            block.extend_from_slice(&pages[top as usize].bytes);
            mem::swap(&mut block, &mut pages[top as usize].bytes);
            self.link(pages, below, top, above);
        }
        block
    }

    fn link(&mut self, pages: &mut [Page], below: u32, number: u32, above: u32) {
        let page = &mut pages[number as usize];
        (page.below, page.above) = (below, above);
        match above {
            NONE => *self.top_mut(page) = number,
            _ => pages[above as usize].below = number,
        }
        if let Some(page) = pages.get_mut(below as usize) {
            page.above = number;
        }
    }

    fn top_mut(&mut self, page: &Page) -> &mut u32 {
        &mut self.stack_mut(page.class, page.bytes.len()).top
    }

    fn stack_mut(&mut self, class: u8, bytes: usize) -> &mut Stack {
        let bits = step_bits(bytes);
        let index = match class {
            BIG => 1 + (bits - STEP_BITS_MIN) as usize * 8 + ((bytes - 1) >> bits) % 8,
            _ => 0,
        };
        if self.0.len() <= index {
            self.0.resize_with(index + 1, || Stack {
                top: NONE,
                ..Stack::default()
            });
        }
        &mut self.0[index]
    }
}

fn is_single(page: &Page) -> bool {
    blocks_per_chunk(page.bytes.len()) == 1
}

/// The capacity of the block for a long record.
pub(super) const fn room(bytes: usize) -> usize {
    bytes.next_multiple_of(1 << step_bits(bytes))
}

/// There are eight sizes from one power of two to the next.
const fn step_bits(bytes: usize) -> u32 {
    (bytes - 1).ilog2() - 3
}

const fn blocks_per_chunk(bytes: usize) -> usize {
    1 << 17_u32.saturating_sub(step_bits(bytes))
}

const STEP_BITS_MIN: u32 = step_bits(super::SLOT_BYTES_MAX);
/// A stack allocates its blocks singly until they would fill so many chunks. This bounds the share of
/// the unused part of its last chunk.
const SINGLE_CHUNKS: usize = 8;

#[cfg(test)]
mod tests {
    use super::super::Slab;
    use super::*;

    #[test]
    fn the_pages_that_are_left_have_the_oldest_blocks_and_their_own_bytes() {
        let mut slab = Slab::new();
        let bytes = |number: usize| vec![number as u8; 140_000 + number * 10];
        for number in 0..100 {
            let mut block = slab.stacks.allocate(bytes(number).len());
            block.fill(number as u8);
            slab.add_page(block, BIG);
            let passing = slab.stacks.allocate(140_000);
            let passing = slab.add_page(passing, BIG);
            slab.drop_page(passing);
        }
        let blocks: Vec<_> = slab.pages.iter().map(|page| page.bytes.as_ptr()).collect();
        for (count, number) in (1..=100).map(|count| (count, count * 37 % 100)) {
            slab.drop_page(number as u32);
            for (number, page) in slab
                .pages
                .iter()
                .enumerate()
                .filter(|it| !it.1.bytes.is_empty())
            {
                assert_eq!(page.bytes, bytes(number));
                assert!(blocks[..100 - count].contains(&page.bytes.as_ptr()));
            }
        }
        assert_eq!(slab.page_bytes, 0);
        for stack in slab.stacks.0 {
            assert_eq!(
                (
                    stack.top,
                    stack.len,
                    stack.free.len(),
                    stack.rest.capacity()
                ),
                (NONE, 0, 0, 0)
            );
        }
    }
}
