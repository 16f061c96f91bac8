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
#[inline(always)]
pub(super) fn split(rest: &[u8]) -> Option<(&[u8], &[u8])> {
    // Most lengths have one or two digits.
    let (length, rest) = match rest {
        [ones @ b'0'..=b'9', b'\r', b'\n', rest @ ..] => (usize::from(ones - b'0'), rest),
        [
            tens @ b'0'..=b'9',
            ones @ b'0'..=b'9',
            b'\r',
            b'\n',
            rest @ ..,
        ] => (usize::from((tens - b'0') * 10 + (ones - b'0')), rest),
        _ => split_length(rest)?,
    };
    let (item, rest) = rest.split_at_checked(length)?;
    Some((item, rest.strip_prefix(b"\r\n")?))
}

fn split_length(mut rest: &[u8]) -> Option<(usize, &[u8])> {
    let mut length = 0usize;
    while let [digit @ b'0'..=b'9', later @ ..] = rest {
        (length, rest) = (
            length
                .checked_mul(10)?
                .checked_add(usize::from(digit - b'0'))?,
            later,
        );
    }
    Some((length, rest.strip_prefix(b"\r\n")?))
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

/// Adds one item, which is itself the list of these items.
pub(super) fn nest(out: &mut Vec<u8>, items: &[&[u8]]) {
    let bytes = items.iter().map(|it| encoded_bytes(it.len())).sum();
    reply::bulk_with(out, bytes, |out| extend(out, items.iter().copied()));
}

/// The length of an item with so many bytes of content.
#[inline]
const fn encoded_bytes(content: usize) -> usize {
    match content.checked_ilog10() {
        Some(further_digits) => BULK_BYTES_MIN + further_digits as usize + content,
        None => BULK_BYTES_MIN,
    }
}

/// The number in an item of eight bytes, little-endian; otherwise 0.
#[must_use]
pub fn number(item: &[u8]) -> u64 {
    item.try_into().map_or(0, u64::from_le_bytes)
}

/// The bytes of an empty item.
pub(super) const BULK_BYTES_MIN: usize = 6;
