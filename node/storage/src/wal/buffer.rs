//! A buffer that can be written to a disk past the page cache, without unsafe code: its start is
//! aligned and its memory never moves. The runtime passes `as_bytes` to the kernel.

use std::fmt;

/// The unit of every write: the offset, the length and the address of the buffer are multiples of
/// it. It is 4,096 bytes whatever sector size a disk reports: if the real sectors are larger, the
/// disk rewrites the neighbours of a small write, and a power cut would destroy acknowledged
/// records there.
pub const BLOCK_BYTES: usize = 4096;

/// Bytes in memory that start on a block boundary. The buffer can grow up to a capacity that is
/// fixed when it is created.
pub struct Buffer {
    /// After the contents it may have bytes of an earlier use.
    memory: Vec<u8>,
    start: usize,
    end: usize,
    capacity: usize,
}

impl Buffer {
    /// A buffer without memory, which takes the place of one that the disk is using.
    #[must_use]
    pub const fn none() -> Self {
        Self {
            memory: Vec::new(),
            start: 0,
            end: 0,
            capacity: 0,
        }
    }

    /// An empty buffer for `capacity` bytes.
    #[must_use]
    pub fn with_capacity(capacity: usize) -> Self {
        let mut memory: Vec<u8> = Vec::with_capacity(capacity + BLOCK_BYTES);
        let start = memory.as_ptr().align_offset(BLOCK_BYTES);
        assert!(
            start < BLOCK_BYTES,
            "an offset within a block aligns any address"
        );
        memory.resize(start, 0);
        Self {
            memory,
            start,
            end: start,
            capacity,
        }
    }

    /// A buffer of `bytes` zeros, to be read into.
    #[must_use]
    pub fn zeroed(bytes: usize) -> Self {
        let mut buffer = Self::with_capacity(bytes);
        buffer.resize(bytes);
        buffer
    }

    /// Bytes held.
    #[must_use]
    pub fn len(&self) -> usize {
        self.end - self.start
    }

    /// Whether it holds nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The most bytes that it can hold.
    #[must_use]
    pub const fn capacity(&self) -> usize {
        self.capacity
    }

    /// How many more bytes fit.
    #[must_use]
    pub fn room(&self) -> usize {
        self.capacity - self.len()
    }

    /// Empties it.
    pub fn clear(&mut self) {
        self.end = self.start;
    }

    /// Appends `bytes`, which must fit into [`Buffer::room`].
    #[inline(always)]
    pub fn extend(&mut self, bytes: &[u8]) {
        match self.memory.get_mut(self.end..self.end + bytes.len()) {
            Some(room) => room.copy_from_slice(bytes),
            None => self.grow(bytes),
        }
        self.end += bytes.len();
    }

    #[inline(never)]
    fn grow(&mut self, bytes: &[u8]) {
        assert!(
            bytes.len() <= self.room(),
            "a buffer never grows beyond its capacity"
        );
        self.shed();
        self.memory.extend_from_slice(bytes);
    }

    /// Forgets the bytes of earlier uses.
    pub(super) fn shed(&mut self) {
        self.memory.truncate(self.end);
    }

    /// Sets the length to `bytes`, which must be within the capacity. Added bytes are zeros.
    #[inline]
    pub fn resize(&mut self, bytes: usize) {
        self.resize_over(bytes, bytes);
    }

    /// Sets the length. Earlier uses must have left only zeros after the first `used` bytes.
    #[inline]
    pub(super) fn resize_over(&mut self, bytes: usize, used: usize) {
        assert!(
            bytes <= self.capacity,
            "a buffer never grows beyond its capacity"
        );
        let stale = self.end..self.memory.len().min(self.start + bytes.min(used));
        self.memory.get_mut(stale).unwrap_or_default().fill(0);
        self.end = self.start + bytes;
        if self.end > self.memory.len() {
            self.memory.resize(self.end, 0);
        }
    }

    /// The contents.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.memory[self.start..self.end]
    }

    /// The contents, to be changed.
    pub fn as_mut_bytes(&mut self) -> &mut [u8] {
        &mut self.memory[self.start..self.end]
    }

    /// Gives up the buffer, so that the kernel can use its memory: all of the memory, the offset of
    /// the first byte, and the capacity.
    #[must_use]
    pub fn into_parts(mut self) -> (Vec<u8>, usize, usize) {
        self.shed();
        (self.memory, self.start, self.capacity)
    }

    /// Makes a buffer again from the result of [`Buffer::into_parts`].
    ///
    /// # Panics
    /// If these are not the parts of a buffer.
    #[must_use]
    pub fn from_parts((memory, start, capacity): (Vec<u8>, usize, usize)) -> Self {
        let is_aligned = memory.as_ptr().align_offset(BLOCK_BYTES) == start % BLOCK_BYTES;
        assert!(
            is_aligned && memory.len() >= start,
            "the parts belong to a buffer"
        );
        Self {
            end: memory.len(),
            memory,
            start,
            capacity,
        }
    }
}

impl fmt::Debug for Buffer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Buffer({} bytes)", self.len())
    }
}

impl Clone for Buffer {
    fn clone(&self) -> Self {
        let mut copy = Self::with_capacity(self.capacity);
        copy.extend(self.as_bytes());
        copy
    }
}

impl PartialEq for Buffer {
    fn eq(&self, other: &Self) -> bool {
        self.as_bytes() == other.as_bytes()
    }
}

impl Eq for Buffer {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_stays_where_it_is_and_ends_on_a_block() {
        let mut buffer = Buffer::with_capacity(3 * BLOCK_BYTES);
        let address = buffer.as_bytes().as_ptr();
        assert_eq!(address.align_offset(BLOCK_BYTES), 0);
        buffer.extend(&[7; BLOCK_BYTES + 1]);
        buffer.resize(2 * BLOCK_BYTES);
        assert_eq!(
            (buffer.len(), buffer.room()),
            (2 * BLOCK_BYTES, BLOCK_BYTES)
        );
        assert_eq!(buffer.as_bytes()[BLOCK_BYTES..][..2], [7, 0]);
        buffer.resize(3 * BLOCK_BYTES);
        assert_eq!(buffer.as_bytes().as_ptr(), address);
        let mut again = Buffer::from_parts(buffer.into_parts());
        assert_eq!(again.as_bytes().as_ptr(), address);
        again.clear();
        assert!(again.is_empty());
    }

    #[test]
    fn a_copy_is_aligned_too() {
        let copy = Buffer::zeroed(BLOCK_BYTES).clone();
        assert_eq!(copy.as_bytes().as_ptr().align_offset(BLOCK_BYTES), 0);
        assert_eq!(copy, Buffer::zeroed(BLOCK_BYTES).clone());
    }
}
