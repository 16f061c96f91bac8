//! The label of a record in format 3: the facts that its key does not tell. The log and the
//! messages between nodes have the same bytes for it.
//!
//! ```text
//! offset  bytes  field
//!      0      1  type of the value: 0 a string, 1 a hash
//!      1      1  0; the key tells the database
//!      2      2  length n of the name, little-endian
//!      4      n  the name, if the key is its hash
//! ```

use crate::limits::NAME_BYTES_MAX;

/// The type of a value.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum Kind {
    /// Any bytes.
    #[default]
    String,
    /// Fields and their values in turn, each as a bulk string of RESP. In format 5, the first byte may
    /// name another collection instead, or a delta.
    Hash,
}

impl Kind {
    /// The type with this number.
    #[must_use]
    pub const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::String),
            1 => Some(Self::Hash),
            _ => None,
        }
    }
}

/// Whether a record needs a label.
#[must_use]
#[inline(always)]
pub const fn is_needed(kind: Kind, has_name: bool) -> bool {
    has_name || !matches!(kind, Kind::String)
}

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
pub fn head(kind: Kind, name: &[u8]) -> [u8; HEAD_BYTES] {
    assert!(name.len() <= NAME_BYTES_MAX, "a name above its limit");
    let [low, high] = (name.len() as u16).to_le_bytes();
    [kind as u8, 0, low, high]
}

/// Takes the label from the start of `bytes`: the type and the name.
#[inline(always)]
pub fn take<'a>(bytes: &mut &'a [u8]) -> Option<(Kind, Option<&'a [u8]>)> {
    let &[kind, 0, low, high] = bytes.split_off(..HEAD_BYTES)? else {
        return None;
    };
    let length = usize::from(u16::from_le_bytes([low, high]));
    let name = bytes
        .split_off(..length)
        .filter(|_| length <= NAME_BYTES_MAX)?;
    Some((Kind::from_byte(kind)?, (length > 0).then_some(name)))
}
