//! Lists of byte strings, each as a bulk string of RESP: the form of packed hashes, of programs and
//! of calls to a broker.

use super::reply;

/// Reads a list, up to its end or to the first malformed item. It contains the unread bytes.
#[derive(Clone, Debug)]
pub struct Bulks<'a>(pub &'a [u8]);

impl<'a> Bulks<'a> {
    /// The next items. Missing ones are empty.
    pub fn array<const N: usize>(&mut self) -> [&'a [u8]; N] {
        [(); N].map(|()| self.next().unwrap_or_default())
    }

    /// The items in groups. An incomplete one is left out.
    pub fn groups<const N: usize>(mut self) -> impl Iterator<Item = [&'a [u8]; N]> {
        std::iter::from_fn(move || {
            let mut group = [&[][..]; N];
            for item in &mut group {
                *item = self.next()?;
            }
            Some(group)
        })
    }
}

impl<'a> Iterator for Bulks<'a> {
    type Item = &'a [u8];

    #[inline]
    fn next(&mut self) -> Option<&'a [u8]> {
        let item;
        (item, self.0) = split(self.0.strip_prefix(b"$")?)?;
        Some(item)
    }
}

/// The item whose bytes after the `$` begin `rest`, and the bytes after it.
#[inline]
pub(super) fn split(mut rest: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut length = 0usize;
    while let [digit @ b'0'..=b'9', later @ ..] = rest {
        (length, rest) = (
            length
                .checked_mul(10)?
                .checked_add(usize::from(digit - b'0'))?,
            later,
        );
    }
    let (item, rest) = rest.strip_prefix(b"\r\n")?.split_at_checked(length)?;
    Some((item, rest.strip_prefix(b"\r\n")?))
}

/// The list of these items.
pub fn pack<'a>(items: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut out = Vec::new();
    extend(&mut out, items);
    out
}

/// Adds items to a list.
pub fn extend<'a>(out: &mut Vec<u8>, items: impl IntoIterator<Item = &'a [u8]>) {
    items.into_iter().for_each(|item| reply::bulk(out, item));
}

/// The number in an item of eight bytes, little-endian; otherwise 0.
#[must_use]
pub fn number(item: &[u8]) -> u64 {
    item.try_into().map_or(0, u64::from_le_bytes)
}

/// The bytes of an empty item.
pub(super) const BULK_BYTES_MIN: usize = 6;
