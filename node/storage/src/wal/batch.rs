//! A batch that is being filled: the content of one write. Its place is fixed from the start,
//! because the checksums of its records depend on the segment.

use super::buffer::{BLOCK_BYTES, Buffer};
use super::entry::{COMMIT_BYTES, Commit, Entry, Placed, seal_all, void};
use super::names::{FileName, Lsn, SegmentNumber};
use crate::store::prefetch;
use crate::store::record::Record;

/// Largest batch, in whole blocks. Only a longer record has a batch of its own that is larger.
pub const BATCH_BYTES_MAX: usize = 256 * 1024;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Place {
    pub(super) segment: SegmentNumber,
    pub(super) salt: u64,
    /// Bytes from the start of the file.
    pub(super) offset: u64,
}

/// The records of one write. Once they are committed, they are applied to the store in this order,
/// and `Log::recycle` gets the memory back.
#[derive(Debug)]
pub struct Batch {
    pub(super) place: Place,
    /// The lsn of its commit record.
    pub(super) first: Lsn,
    pub(super) last: Lsn,
    pub(super) buffer: Buffer,
    /// Offsets of the records that callers appended, without those that compaction moved.
    pub(super) starts: Vec<u32>,
    pub(super) moved_bytes: u64,
    /// Most bytes that the batch may have at its place.
    room_bytes: usize,
    commit_bytes: usize,
    /// After so many bytes, earlier batches have left only zeros in the buffer. Most of a small batch is padding.
    used_bytes: usize,
}

/// The memory of a finished batch, for the next one.
#[derive(Debug)]
pub(super) struct Memory(Buffer, Vec<u32>, usize);

impl Memory {
    pub(super) fn new(bytes: usize) -> Self {
        Self(Buffer::with_capacity(bytes), Vec::new(), 0)
    }

    pub(super) fn of(batch: Batch) -> Self {
        Self(batch.buffer, batch.starts, batch.used_bytes)
    }
}

impl Place {
    pub(super) const fn file(&self) -> FileName {
        FileName::Segment(self.segment)
    }
}

impl Batch {
    /// An empty batch at `place`, where `room_bytes` are free. It reuses the given memory and never
    /// outgrows it.
    pub(super) fn open(
        place: Place,
        first: Lsn,
        commit_bytes: usize,
        room_bytes: usize,
        Memory(mut buffer, mut starts, used_bytes): Memory,
    ) -> Self {
        buffer.clear();
        let buffer_bytes = buffer.room();
        buffer.resize(commit_bytes);
        starts.clear();
        Self {
            place,
            first,
            last: first,
            buffer,
            starts,
            moved_bytes: 0,
            used_bytes,
            commit_bytes,
            room_bytes: room_bytes.min(buffer_bytes),
        }
    }

    pub(super) fn has_room(&self, bytes: usize) -> bool {
        self.buffer.len() + bytes <= self.room_bytes
    }

    /// Whether it has records that compaction has moved, and nothing else.
    pub(super) fn has_only_moves(&self) -> bool {
        self.moved_bytes > 0 && self.buffer.len() == self.commit_bytes + self.moved_bytes as usize
    }

    /// Adds a record and returns its lsn. The caller has checked that there is room.
    #[inline(always)]
    pub(super) fn push(&mut self, entry: &Entry<'_>) -> Lsn {
        self.last = self.last.next();
        entry.encode_unsealed(self.last, &mut self.buffer);
        self.last
    }

    /// Notes that a caller appended the next record, not compaction.
    #[inline(always)]
    pub(super) fn mark(&mut self) {
        let start = u32::try_from(self.buffer.len()).expect("batches are small");
        self.starts.push(start);
    }

    /// Pads the batch to the end of its last block, and adds its commit record and the checksums.
    pub(super) fn close(&mut self, durable: Lsn, stamp: u64) {
        let (len, padded) = (self.buffer.len(), self.padded_bytes() as usize);
        self.buffer.resize_over(padded, self.used_bytes);
        self.buffer.shed();
        self.used_bytes = len;
        let batch_bytes = u32::try_from(self.buffer.len()).expect("batches are small");
        let commit = Commit {
            durable,
            stamp,
            batch_bytes,
        };
        let bytes = self.buffer.as_mut_bytes();
        bytes[..COMMIT_BYTES].copy_from_slice(&commit.unsealed(self.first, self.commit_bytes));
        seal_all(bytes, self.place.salt);
    }

    /// Makes the callers' records in a closed batch void. All entries keep their places and lsns.
    pub(super) fn void(&mut self) {
        let bytes = self.buffer.as_mut_bytes();
        for start in self.starts.drain(..) {
            void(&mut bytes[start as usize..]);
        }
        seal_all(bytes, self.place.salt);
    }

    /// Bytes of the batch on the disk.
    pub(super) fn padded_bytes(&self) -> u64 {
        self.buffer.len().next_multiple_of(BLOCK_BYTES) as u64
    }

    /// The lsn of its last record.
    #[must_use]
    pub fn last(&self) -> Lsn {
        self.last
    }

    /// The segment that contains it.
    #[must_use]
    pub const fn segment(&self) -> SegmentNumber {
        self.place.segment
    }

    /// The record with this lsn, if a caller has appended it to this batch.
    pub(super) fn record(&self, lsn: Lsn) -> Option<Record<'_>> {
        let bytes = self.buffer.as_bytes();
        let placed = |start: &u32| Entry::decode_trusted(bytes.get(*start as usize..)?);
        let is_before = |start: &u32| placed(start).is_some_and(|placed| placed.lsn < lsn);
        let at = self.starts.partition_point(is_before);
        match placed(self.starts.get(at)?) {
            Some(Placed {
                lsn: found,
                entry: Entry::Record(record),
                ..
            }) if found == lsn => Some(record),
            _ => None,
        }
    }

    /// The records that callers appended, without the commit record and those that compaction
    /// moved.
    pub fn entries(&self) -> impl ExactSizeIterator<Item = Placed<'_>> {
        let bytes = self.buffer.as_bytes();
        self.starts.iter().map(
            #[inline(always)]
            move |start| {
                let record = bytes.get(*start as usize..).unwrap_or(&[]);
                AHEAD_BYTES
                    .iter()
                    .filter_map(|at| record.get(*at))
                    .for_each(prefetch);
                Entry::decode_trusted(record).expect("a batch contains valid records")
            },
        )
    }
}

/// The offsets from a record at which [`Batch::entries`] prefetches. The write to the disk has evicted
/// the batch from the nearer caches.
const AHEAD_BYTES: [usize; 3] = [768, 832, 896];

const _: () = assert!(BATCH_BYTES_MAX.is_multiple_of(BLOCK_BYTES));

#[cfg(test)]
mod tests {
    use proto::key::Key;
    use proto::version::Version;

    use super::*;

    #[test]
    fn a_batch_in_used_memory_has_the_bytes_of_one_in_new_memory() {
        let place = Place {
            segment: SegmentNumber(1),
            salt: 1,
            offset: 0,
        };
        let close = |memory, bytes| {
            let (mut batch, value) = (
                Batch::open(place, Lsn(1), COMMIT_BYTES, usize::MAX, memory),
                vec![0xff; bytes],
            );
            batch.push(&Entry::Record(Record::new(
                Key::from_name("key"),
                Version {
                    stamp: 1,
                    source: 1,
                },
                0,
                &value,
            )));
            batch.close(Lsn(0), 1);
            batch
        };
        let mut memory = Memory::new(BATCH_BYTES_MAX);
        for bytes in [3_000, 1, 9_001, 5, 4_500, 3_968, 3_969, 8_000, 4_100, 0, 77] {
            let batch = close(memory, bytes);
            assert_eq!(
                batch.buffer,
                close(Memory::new(BATCH_BYTES_MAX), bytes).buffer,
                "{bytes}"
            );
            memory = Memory::of(batch);
        }
    }
}
