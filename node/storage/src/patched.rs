//! A value with changes on top of it, which can be read without a copy of the whole.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::ops::Range;

use proto::label::Kind;
use proto::version::Version;
use smallvec::SmallVec;

use crate::store::record::RecordRef;

/// Like [`RecordRef`], for a value whose last changes may not be in the store yet.
#[derive(Clone, Copy, Debug)]
pub struct PatchedRecord<'a> {
    pub value: Patched<'a>,
    pub version: Version,
    pub expiry_ms: u64,
    pub kind: Kind,
}

/// A base, followed by zeros, under the patches of the writes in flight and those of a program.
#[derive(Clone, Copy, Debug, Default)]
pub struct Patched<'a> {
    base: &'a [u8],
    /// The upper one comes first.
    layers: [Option<&'a Patches>; 2],
    len: usize,
}

/// Pieces of a value that do not overlap, by their offsets. Each has the number of its last write.
#[derive(Clone, Debug, Default)]
pub struct Patches(BTreeMap<usize, (u64, SmallVec<[u8; 32]>)>);

impl<'a> From<RecordRef<'a>> for PatchedRecord<'a> {
    #[inline]
    fn from(record: RecordRef<'a>) -> Self {
        Self {
            value: Patched::new(record.value),
            version: record.version,
            expiry_ms: record.expiry_ms,
            kind: record.kind,
        }
    }
}

impl<'a> Patched<'a> {
    #[inline(always)]
    pub const fn new(base: &'a [u8]) -> Self {
        Self {
            base,
            layers: [None; 2],
            len: base.len(),
        }
    }

    /// The value after further changes, which have given it the length `len`.
    #[inline]
    pub fn under(mut self, patches: &'a Patches, len: usize) -> Self {
        assert!(self.layers[1].is_none(), "a value has two layers at most");
        if !patches.0.is_empty() {
            self.layers = [Some(patches), self.layers[0]];
        }
        Self { len, ..self }
    }

    #[inline(always)]
    pub const fn len(&self) -> usize {
        self.len
    }

    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Bytes that begin with the entry at an offset. This suits a value of entries, where each patch
    /// has begun at an entry, and the last patch of this entry has covered it.
    #[inline]
    pub fn entry_at(&self, at: usize) -> &'a [u8] {
        let patched = || {
            self.layers
                .iter()
                .find_map(|it| it.as_ref()?.rest_of_piece(at))
        };
        self.layers[0]
            .and_then(|_| patched())
            .unwrap_or_else(|| self.base.get(at..).unwrap_or_default())
    }

    #[inline(always)]
    pub fn whole(&self) -> Cow<'a, [u8]> {
        self.read(0..self.len)
    }

    /// The bytes in a range. Those after the value's end are zeros.
    #[inline(always)]
    pub fn read(&self, range: Range<usize>) -> Cow<'a, [u8]> {
        match self.base.get(range.clone()) {
            Some(bytes) if self.layers[0].is_none() => bytes.into(),
            _ => self.assemble(range),
        }
    }

    fn assemble(&self, Range { start, end }: Range<usize>) -> Cow<'a, [u8]> {
        let mut bytes = Cow::from(&self.base[start.min(self.base.len())..end.min(self.base.len())]);
        if bytes.len() < end - start {
            bytes.to_mut().resize(end - start, 0);
        }
        for layer in self.layers.iter().rev().flatten() {
            let pieces = layer.0.range(..end).rev();
            for (&at, (_, piece)) in pieces.take_while(|(at, it)| **at + it.1.len() > start) {
                let (from, to) = (at.max(start), end.min(at + piece.len()));
                bytes.to_mut()[from - start..to - start]
                    .copy_from_slice(&piece[from - at..to - at]);
            }
        }
        bytes
    }
}

impl Patches {
    pub fn pieces(&self) -> usize {
        self.0.len()
    }

    /// The length of all pieces together.
    pub fn bytes(&self) -> usize {
        self.0.values().map(|(_, piece)| piece.len()).sum()
    }

    /// Takes time for `bytes` and for the pieces that it removes, however long its neighbours are.
    pub fn write(&mut self, at: usize, mut bytes: &[u8], number: u64) {
        while !bytes.is_empty() {
            let end = at + bytes.len();
            match self.0.range_mut(..end).next_back() {
                Some((&start, (last, piece))) if start + piece.len() >= end => {
                    let (rest, inside) = bytes.split_at(start.saturating_sub(at));
                    piece[end - start - inside.len()..end - start].copy_from_slice(inside);
                    (*last, bytes) = (number, rest);
                }
                Some((&start, _)) if start >= at => drop(self.0.remove(&start)),
                before => {
                    if let Some((start, (_, piece))) = before {
                        piece.truncate(at - start);
                    }
                    self.0.insert(at, (number, SmallVec::from_slice(bytes)));
                    return;
                }
            }
        }
    }

    /// Forgets the writes up to this number, because the base has them now.
    pub(crate) fn prune(&mut self, number: u64) {
        self.0.retain(|_, (last, _)| *last > number);
    }

    fn rest_of_piece(&self, at: usize) -> Option<&[u8]> {
        let (start, (_, piece)) = self.0.range(..=at).next_back()?;
        piece.get(at - start..).filter(|it| !it.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

        /// The base has the first writes, the lower layer the next ones, and the upper layer the rest.
        #[test]
        fn patches_read_like_a_changed_copy(
            writes in prop::collection::vec((0..90usize, 0..20usize), 18),
            (start, bytes) in (0..60usize, 0..60usize),
        ) {
            let (mut base, mut layers) = (Vec::new(), <[Patches; 2]>::default());
            let mut model = vec![99; 40];
            for (number, (at, len)) in (1..).zip(writes) {
                model.resize(model.len().max(at + len), 0);
                model[at..at + len].fill(number);
                layers[usize::from(number > 12)].write(at, &vec![number; len], number.into());
                if number == 6 {
                    base.clone_from(&model);
                }
            }
            layers[0].prune(6);
            let value = layers.iter().fold(Patched::new(&base), |it, layer| it.under(layer, model.len()));
            prop_assert_eq!(&value.whole()[..], &model[..]);
            model.resize(120, 0);
            prop_assert_eq!(&value.read(start..start + bytes)[..], &model[start..start + bytes]);
        }
    }
}
