//! The bytes of a value while a program changes them. A few changes lie on top of the stored value.
//! It is copied only when there are so many that they pay for the copy.

use std::ops::Range;

use proto::label::Kind;
use proto::version::Version;
use smallvec::SmallVec;
use storage::patched::{Patched, Patches};
use storage::store::delta::{BASE_BYTES_MIN, Delta};

#[derive(Debug)]
pub(crate) struct Edited<'a> {
    content: Content<'a>,
    /// The version that a delta can build on.
    base: Option<Version>,
    changed: SmallVec<[Range<usize>; 2]>,
    /// The patches of a delta with their heads, and the zeros that it adds.
    changed_bytes: usize,
}

#[derive(Clone, Debug)]
enum Content<'a> {
    /// The stored value, the changes, and the new length.
    Shared(Patched<'a>, Patches, usize),
    Owned(Vec<u8>),
}

impl From<Vec<u8>> for Edited<'_> {
    fn from(bytes: Vec<u8>) -> Self {
        Self {
            content: Content::Owned(bytes),
            base: None,
            changed: SmallVec::new(),
            changed_bytes: 0,
        }
    }
}

impl<'a> Edited<'a> {
    pub(super) fn stored(value: Patched<'a>, version: Version) -> Self {
        Self {
            content: Content::Shared(value, Patches::default(), value.len()),
            base: (value.len() >= BASE_BYTES_MIN).then_some(version),
            ..Vec::new().into()
        }
    }

    /// The same bytes for another key.
    pub(super) fn copy(&self) -> Self {
        Self {
            content: self.content.clone(),
            ..Vec::new().into()
        }
    }

    /// The work of [`Edited::copy`], as a number of copied bytes.
    pub(super) fn own_bytes(&self) -> usize {
        match &self.content {
            Content::Shared(_, patches, _) => patches.bytes() + patches.pieces() * PIECE_BYTES,
            Content::Owned(bytes) => bytes.len(),
        }
    }

    #[inline]
    pub(super) fn get(&self) -> Patched<'_> {
        match &self.content {
            Content::Shared(stored, patches, len) => stored.under(patches, *len),
            Content::Owned(bytes) => Patched::new(bytes),
        }
    }

    #[inline]
    pub(super) fn len(&self) -> usize {
        self.get().len()
    }

    pub(super) const fn base(&self) -> Option<Version> {
        self.base
    }

    pub(super) const fn is_changed(&self) -> bool {
        self.changed_bytes > 0
    }

    /// A number that each write changes.
    pub(super) const fn changed_bytes(&self) -> usize {
        self.changed_bytes
    }

    /// Makes these the bytes of another key, for which the stored value is no base.
    pub(super) const fn detach(&mut self) {
        self.base = None;
    }

    /// Overwrites or adds bytes. Zeros fill the gap before them.
    pub(super) fn write(&mut self, at: usize, bytes: &[u8]) {
        let end = at + bytes.len();
        self.changed_bytes += at.saturating_sub(self.len()) + bytes.len();
        match self.changed.last_mut() {
            Some(last) if last.end == at => last.end = end,
            _ => {
                self.changed.push(at..end);
                self.changed_bytes += PATCH_HEAD_BYTES;
            }
        }
        if let Content::Shared(_, patches, len) = &mut self.content {
            if *len >= BASE_BYTES_MIN && patches.pieces() * PIECE_BYTES < *len {
                *len = end.max(*len);
                return patches.write(at, bytes, 0);
            }
            self.content = Content::Owned(self.get().whole().into_owned());
        }
        if let Content::Owned(own) = &mut self.content {
            own.resize(end.max(own.len()), 0);
            own[at..end].copy_from_slice(bytes);
        }
    }

    /// Replaces a range by bytes of another length, which no delta can express.
    pub(super) fn splice(&mut self, range: Range<usize>, bytes: &[u8]) {
        let (old, before) = (self.get().whole(), self.changed_bytes);
        *self = [&old[..range.start], bytes, &old[range.end..]]
            .concat()
            .into();
        self.changed_bytes = before + self.len();
    }

    /// At least the bytes of the patches in [`Edited::delta`], if there is a delta.
    pub(super) fn delta_bytes(&self) -> Option<usize> {
        self.base.map(|_| self.changed_bytes)
    }

    pub(super) fn delta(&mut self, kind: Kind) -> Option<Vec<u8>> {
        self.changed.sort_unstable_by_key(|it| it.start);
        self.changed.dedup_by(|next, last| {
            let touches = next.start <= last.end;
            if touches {
                last.end = last.end.max(next.end);
            }
            touches
        });
        let value = self.get();
        let patches = self
            .changed
            .iter()
            .map(|it| (it.start, value.read(it.clone())));
        Some(Delta::encode(self.base?, (kind, value.len()), patches))
    }

    /// The whole value. Nothing may read it afterwards.
    pub(super) fn take(&mut self) -> Vec<u8> {
        match &mut self.content {
            Content::Owned(bytes) => std::mem::take(bytes),
            Content::Shared(..) => self.get().whole().into_owned(),
        }
    }
}

const PATCH_HEAD_BYTES: usize = 8;
/// A patch takes about as much time as copying so many bytes.
const PIECE_BYTES: usize = 512;
