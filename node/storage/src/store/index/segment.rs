//! A segment of the index: a hash table of 64 buckets, each as long as a cache line.
//!
//! A bucket has 12 entries, each a tag byte and a handle. An entry is in its home bucket or, when
//! that is full, in the next one with room; each bucket counts the entries that passed it (the
//! scheme of Facebook's F14). So most lookups read one cache line, and removing needs no
//! tombstones.

/// A part of the index, which is a small hash table.
pub(crate) struct Segment {
    /// [`BUCKETS`] buckets, or none when the segment is vacant.
    buckets: Box<[Bucket]>,
    pub(super) len: u16,
    /// How many of the hash's highest bits all entries share.
    pub(super) depth: u8,
    /// For a vacant segment: the next vacant one.
    pub(super) next_vacant: u32,
}

/// One cache line. Bytes 0–11 of `head` are tags, 0 where there is no entry; bytes 12–13 count the
/// entries that passed this bucket because it was full.
#[derive(Clone, Copy)]
#[repr(align(64))]
struct Bucket {
    head: [u8; 16],
    handles: [u32; ENTRIES],
}

impl Segment {
    pub(super) fn new(depth: u32) -> Self {
        Self {
            buckets: vec![Bucket::EMPTY; BUCKETS].into_boxed_slice(),
            len: 0,
            depth: u8::try_from(depth).expect("depths are below 64"),
            next_vacant: 0,
        }
    }

    /// The handle stored under `hash` that `is_it` accepts.
    #[inline(always)]
    pub(super) fn find(&self, hash: u64, mut is_it: impl FnMut(u32) -> bool) -> Option<u32> {
        let buckets = self.table();
        let tag = tag_of(hash);
        let mut at = home_of(hash);
        for _ in 0..BUCKETS {
            let bucket = &buckets[at];
            let mut hits = bucket.matches(tag);
            while hits != 0 {
                let handle = bucket.handles[first_of(hits)];
                if is_it(handle) {
                    return Some(handle);
                }
                hits &= hits - 1;
            }
            if bucket.passed() == 0 {
                return None;
            }
            at = (at + 1) % BUCKETS;
        }
        None
    }

    /// The tags that a lookup of `hash` reads first.
    #[inline]
    pub(super) fn home(&self, hash: u64) -> &[u8; 16] {
        &self.table()[home_of(hash)].head
    }

    pub(super) fn drain_into(&mut self, handles: &mut Vec<u32>) {
        handles.extend(self.handles());
        self.buckets.fill(Bucket::EMPTY);
        self.len = 0;
    }

    /// Frees the memory; the segment must not be used again.
    pub(super) fn vacate(&mut self, next_vacant: u32) {
        self.buckets = Box::default();
        self.next_vacant = next_vacant;
    }

    #[inline]
    fn table(&self) -> &[Bucket; BUCKETS] {
        self.buckets
            .first_chunk()
            .expect("the directory names no vacant segment")
    }

    pub(super) fn insert(&mut self, hash: u64, handle: u32) {
        let mut at = home_of(hash);
        for _ in 0..BUCKETS {
            let bucket = &mut self.buckets[at];
            let vacant = bucket.matches(NO_TAG);
            if vacant != 0 {
                let entry = first_of(vacant);
                bucket.head[entry] = tag_of(hash);
                bucket.handles[entry] = handle;
                self.len += 1;
                return;
            }
            bucket.count_passed(true);
            at = (at + 1) % BUCKETS;
        }
        unreachable!("room was checked before");
    }

    pub(super) fn remove(&mut self, hash: u64, handle: u32) -> bool {
        let Some((at, entry)) = self.position(hash, handle) else {
            return false;
        };
        self.buckets[at].head[entry] = NO_TAG;
        self.len -= 1;
        let mut passed = home_of(hash);
        while passed != at {
            self.buckets[passed].count_passed(false);
            passed = (passed + 1) % BUCKETS;
        }
        true
    }

    pub(super) fn replace(&mut self, hash: u64, old: u32, new: u32) -> bool {
        let Some((at, entry)) = self.position(hash, old) else {
            return false;
        };
        self.buckets[at].handles[entry] = new;
        true
    }

    fn position(&self, hash: u64, handle: u32) -> Option<(usize, usize)> {
        let tag = tag_of(hash);
        let mut at = home_of(hash);
        for _ in 0..BUCKETS {
            let bucket = &self.buckets[at];
            let mut hits = bucket.matches(tag);
            while hits != 0 {
                let entry = first_of(hits);
                if bucket.handles[entry] == handle {
                    return Some((at, entry));
                }
                hits &= hits - 1;
            }
            if bucket.passed() == 0 {
                return None;
            }
            at = (at + 1) % BUCKETS;
        }
        None
    }

    pub(super) fn handles(&self) -> impl Iterator<Item = u32> {
        self.buckets.iter().flat_map(|bucket| {
            let entries = bucket.head.iter().zip(&bucket.handles);
            entries
                .filter(|&(&tag, _)| tag != NO_TAG)
                .map(|(_, &handle)| handle)
        })
    }
}

impl Bucket {
    const EMPTY: Self = Self {
        head: [0; 16],
        handles: [0; ENTRIES],
    };

    /// A byte for each entry, in which one bit is set if the entry has this tag.
    #[inline]
    fn matches(&self, tag: u8) -> u128 {
        const LOW_BITS: u64 = u64::from_le_bytes([0x7f; 8]);
        let equal = |tags: [u8; 8]| {
            let differences = u64::from_le_bytes(tags) ^ (u64::from(tag) * (u64::MAX / 0xff));
            // The sum carries into the highest bit of each byte in which a lower bit differs.
            u128::from(!(((differences & LOW_BITS) + LOW_BITS) | differences | LOW_BITS))
        };
        let (halves, _) = self.head.as_chunks();
        (equal(halves[0]) | equal(halves[1]) << 64) & ((1 << (8 * ENTRIES)) - 1)
    }

    #[inline]
    fn passed(&self) -> u16 {
        u16::from_le_bytes([self.head[12], self.head[13]])
    }

    fn count_passed(&mut self, is_more: bool) {
        let passed = self.passed();
        let passed = if is_more { passed + 1 } else { passed - 1 };
        self.head[12..14].copy_from_slice(&passed.to_le_bytes());
    }
}

/// The first entry in a result of [`Bucket::matches`], which has a byte for each entry.
#[inline]
fn first_of(hits: u128) -> usize {
    hits.trailing_zeros() as usize / 8
}

/// The home bucket of a hash, chosen by bits that the directory does not use.
#[inline]
fn home_of(hash: u64) -> usize {
    hash as usize % BUCKETS
}

/// The tag of a hash, made of bits that choose neither segment nor bucket; never [`NO_TAG`].
#[inline]
fn tag_of(hash: u64) -> u8 {
    hash.to_le_bytes()[1].max(1)
}

const NO_TAG: u8 = 0;

const BUCKETS: usize = 64;

const ENTRIES: usize = 12;

pub(super) const SEGMENT_ENTRIES: usize = BUCKETS * ENTRIES;

pub(super) const SEGMENT_BYTES: usize = size_of::<[Bucket; BUCKETS]>();

const _: () = assert!(size_of::<Bucket>() == 64);
