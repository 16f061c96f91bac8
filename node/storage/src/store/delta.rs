//! A delta: a record that changes some bytes of a value, or only its expiry.
//!
//! In logs and streams it is a [`Payload::Delta`] with the value below. A store never keeps
//! one: it applies it to the *base*, the version that the delta names. Integers are little-endian.
//!
//! ```text
//! offset  bytes  field
//!      0      4  `^dl1`
//!      4     16  version of the base: stamp, source
//!     20      4  length of the new value; added bytes are zeros unless a patch covers them
//!     24      1  its type: see `proto::label`
//!     25      …  patches: offset u32, length u32, bytes
//! ```

use proto::label::Kind;
use proto::limits::LONG_VALUE_BYTES_MAX;
use proto::payload::Payload;
use proto::version::Version;

use super::record::Record;

/// A shorter value is always written whole.
pub const BASE_BYTES_MIN: usize = 1024;

#[derive(Clone, Copy, Debug)]
pub struct Delta<'a> {
    pub base: Version,
    pub len: usize,
    pub(crate) kind: Kind,
    patches: &'a [u8],
}

impl<'a> Delta<'a> {
    /// The delta in a record, if it has a valid one.
    #[inline]
    pub fn of(record: &Record<'a>) -> Option<Self> {
        // The kind alone rules out a string, which keeps the path of SET short.
        Self::decode(
            record
                .value
                .filter(|_| record.kind == Payload::Delta.kind())?,
        )
    }

    #[inline(never)]
    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (stamp, rest) = bytes
            .strip_prefix(Payload::Delta.prefix())?
            .split_first_chunk()?;
        let (source, rest) = rest.split_first_chunk()?;
        let (len, rest) = rest.split_first_chunk()?;
        let (kind, patches) = rest.split_first()?;
        let delta = Self {
            base: Version {
                stamp: u64::from_le_bytes(*stamp),
                source: u64::from_le_bytes(*source),
            },
            len: u32::from_le_bytes(*len) as usize,
            kind: Kind::from_byte(*kind)?,
            patches,
        };
        let mut rest = patches;
        while !rest.is_empty() {
            take_patch(&mut rest).filter(|(at, bytes)| at + bytes.len() <= delta.len)?;
        }
        (delta.len <= LONG_VALUE_BYTES_MAX).then_some(delta)
    }

    pub fn encode(
        base: Version,
        (kind, len): (Kind, usize),
        patches: impl IntoIterator<Item = (usize, impl AsRef<[u8]>)>,
    ) -> Vec<u8> {
        let mut out = Vec::with_capacity(128);
        out.extend(Payload::Delta.prefix());
        out.extend(base.stamp.to_le_bytes());
        out.extend(base.source.to_le_bytes());
        out.extend((len as u32).to_le_bytes());
        out.push(kind as u8);
        for (at, bytes) in patches {
            let bytes = bytes.as_ref();
            out.extend((at as u32).to_le_bytes());
            out.extend((bytes.len() as u32).to_le_bytes());
            out.extend(bytes);
        }
        out
    }

    /// The offset and the bytes of each patch.
    pub fn patches(&self) -> impl Iterator<Item = (usize, &'a [u8])> {
        let mut rest = self.patches;
        std::iter::from_fn(move || take_patch(&mut rest))
    }

    /// Whether it changes only the expiry of a value of this length.
    pub const fn keeps(&self, len: usize) -> bool {
        self.patches.is_empty() && self.len == len
    }

    /// Turns the bytes of the base into the new value.
    pub fn apply(&self, value: &mut Vec<u8>) {
        value.resize(self.len, 0);
        self.patch(value);
    }

    /// The same for bytes that have the new length already.
    pub(super) fn patch(&self, value: &mut [u8]) {
        for (at, bytes) in self.patches() {
            value[at..][..bytes.len()].copy_from_slice(bytes);
        }
    }

    /// The record of this delta, with the whole value.
    pub(crate) const fn whole<'r>(&self, record: &Record<'r>, value: &'r [u8]) -> Record<'r> {
        Record {
            kind: self.kind,
            value: Some(value),
            ..*record
        }
    }
}

fn take_patch<'a>(rest: &mut &'a [u8]) -> Option<(usize, &'a [u8])> {
    let mut number = || Some(u32::from_le_bytes(rest.split_off(..4)?.try_into().ok()?) as usize);
    let (at, len) = (number()?, number()?);
    Some((at, rest.split_off(..len)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_patch_beyond_the_value_or_cut_off_is_no_delta() {
        let encode =
            |len| Delta::encode(Version::default(), (Kind::String, len), [(2, &b"abc"[..])]);
        let valid = encode(5);
        assert!(Delta::decode(&valid).is_some());
        assert!(Delta::decode(&valid[..valid.len() - 1]).is_none());
        assert!(Delta::decode(&encode(4)).is_none());
    }
}
