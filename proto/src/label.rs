//! The label of a record in format 3: the facts that its key does not tell. The log and the
//! messages between nodes have the same bytes for it.
//!
//! ```text
//! offset  bytes  field
//!      0      1  type of the value: 0, a string. Others are reserved
//!      1      1  database: 0. Others are reserved
//!      2      2  length n of the name, little-endian
//!      4      n  the name, if the key is its hash
//! ```

use crate::limits::NAME_BYTES_MAX;

/// Bytes of a label before the name.
pub const HEAD_BYTES: usize = 4;

/// Bytes of the label of a record with this name; it has none without a name.
#[inline(always)]
#[must_use]
pub fn bytes(name: Option<&[u8]>) -> usize {
    name.map_or(0, |name| HEAD_BYTES + name.len())
}

/// The bytes before this name.
///
/// # Panics
/// If the name is longer than [`NAME_BYTES_MAX`].
#[must_use]
pub fn head(name: &[u8]) -> [u8; HEAD_BYTES] {
    assert!(name.len() <= NAME_BYTES_MAX, "a name above its limit");
    let [low, high] = (name.len() as u16).to_le_bytes();
    [0, 0, low, high]
}

/// The name in the label at the start of `bytes`, and the bytes after it.
#[must_use]
pub fn split(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let [0, 0, low, high, rest @ ..] = bytes else {
        return None;
    };
    let length = usize::from(u16::from_le_bytes([*low, *high]));
    rest.split_at_checked(length)
        .filter(|_| length <= NAME_BYTES_MAX)
}
