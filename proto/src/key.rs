//! Keys: the 32 bytes that name a value, and how a name becomes a key.

use std::cmp::Ordering;
use std::fmt;

use crate::id::Id;
use crate::slot::Slot;

/// Length of a key in bytes.
pub const KEY_BYTES: usize = 32;

/// The number of databases whose keys are spread over all slots.
pub const DATABASES: u8 = 16;

/// The number of all databases. Each one from [`DATABASES`] on lies in a single slot.
pub const ALL_DATABASES: u8 = 32;

const OTHER_DATABASE: [u8; 7] = [0xf7, 0x1c, 0xa9, 0x5e, 0xd2, 0x83, 0xdb];

/// The bytes of a flush tombstone between its slot and its database. They sort first within a slot.
const FLUSH_BYTES: [u8; 28] = *b"\0\0\0\0\0\0\0\0\0\0\0\0\0\0\xf7\x1c\xa9\x5e\xd2\x83\xdb\0flush\0";

/// The slot of a database that lies in a single one. These slots are spread over the ring, and over
/// the shards of a node.
#[must_use]
pub const fn slot_of_database(database: u8) -> Option<Slot> {
    match database.checked_sub(DATABASES) {
        Some(index) => Some(Slot::new(
            (index as u16).wrapping_mul(1025).wrapping_add(512),
        )),
        None => None,
    }
}

/// A client's key: 32 opaque bytes, stored and compared whole.
///
/// Without its alignment, a key in an enum is copied in overlapping pieces, and the processor
/// stalls when it reads the copy.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
#[repr(align(8))]
pub struct Key([u8; KEY_BYTES]);

/// Keys are ordered like their bytes. The derived order would call `memcmp` for each comparison.
impl Ord for Key {
    #[inline]
    fn cmp(&self, other: &Self) -> Ordering {
        let numbers = |key: &Self| <(_, _)>::from(key.halves().map(u128::swap_bytes));
        numbers(self).cmp(&numbers(other))
    }
}

impl PartialOrd for Key {
    #[inline]
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The keys after the first bound, up to and including the second one. `None` is no bound.
pub type KeyRange = (Option<Key>, Option<Key>);

impl Key {
    /// The key with these 32 bytes.
    #[must_use]
    pub const fn from_bytes(bytes: [u8; KEY_BYTES]) -> Self {
        Self(bytes)
    }

    /// The key of a name. A name of up to 32 bytes is padded with NUL, as the VoidPhone reference
    /// client does. A longer name, or one that begins or ends with NUL, has this key:
    ///
    /// ```text
    /// offset  bytes  field
    ///      0      1  NUL
    ///      1      2  slot, big-endian
    ///      3     29  the first bytes of the name's SHA-256
    /// ```
    #[inline(always)]
    #[must_use]
    pub fn from_name(name: impl AsRef<[u8]>) -> Self {
        let name = name.as_ref();
        let is_hashed =
            name.len() > KEY_BYTES || name.first() == Some(&0) || name.last() == Some(&0);
        let halves = if is_hashed {
            Self::from_hashed_name(name).halves()
        } else {
            let (low, high) = name.split_at(name.len().min(KEY_BYTES / 2));
            [padded(low), padded(high)]
        };
        let mut bytes = [0; KEY_BYTES];
        bytes[..KEY_BYTES / 2].copy_from_slice(&halves[0].to_le_bytes());
        bytes[KEY_BYTES / 2..].copy_from_slice(&halves[1].to_le_bytes());
        Self(bytes)
    }

    /// The key of a name in a database. Outside database 0 every name is hashed, and the key has
    /// the same slot, or that of [`slot_of_database`]. Its bytes 3 to 9 are a constant, and byte 10 is the database.
    #[must_use]
    #[inline(always)]
    pub fn in_database(database: u8, name: &[u8]) -> Self {
        if database == 0 {
            return Self::from_name(name);
        }
        let Self(mut bytes) = Self::from_hashed_name(name);
        bytes[3..10].copy_from_slice(&OTHER_DATABASE);
        bytes[10] = database;
        if let Some(slot) = slot_of_database(database) {
            bytes[1..3].copy_from_slice(&slot.number().to_be_bytes());
        }
        Self(bytes)
    }

    /// The key whose tombstone deletes all older records of a slot: those of one database, or of all
    /// for [`ALL_DATABASES`].
    #[must_use]
    pub fn flush_tombstone(slot: Slot, database: u8) -> Self {
        let mut bytes = [0; KEY_BYTES];
        bytes[1..3].copy_from_slice(&slot.number().to_be_bytes());
        bytes[3..KEY_BYTES - 1].copy_from_slice(&FLUSH_BYTES);
        bytes[KEY_BYTES - 1] = database;
        Self(bytes)
    }

    /// The database, if this is a [`Key::flush_tombstone`].
    #[inline]
    #[must_use]
    pub fn flushed_database(&self) -> Option<u8> {
        let [first, _, _, middle @ .., database] = &self.0;
        (*first == 0 && *middle == FLUSH_BYTES && *database <= ALL_DATABASES).then_some(*database)
    }

    /// Whether this is a flush tombstone that concerns `other`, a key of the same slot.
    #[inline]
    #[must_use]
    pub fn flushes(&self, other: &Self) -> bool {
        self.flushed_database().is_some_and(|it| {
            (it == ALL_DATABASES || it == other.database()) && other.flushed_database().is_none()
        })
    }

    /// The database of the key.
    #[must_use]
    #[inline]
    pub fn database(&self) -> u8 {
        let is_other =
            self.0[0] == 0 && self.0[3..10] == OTHER_DATABASE && self.0[10] < ALL_DATABASES;
        if is_other { self.0[10] } else { 0 }
    }

    /// The key of a name in data of format 1: up to 32 bytes are padded with NUL,
    /// and a longer name has its SHA-256 as key. New code uses [`Key::from_name`].
    #[must_use]
    pub fn from_text(text: &str) -> Self {
        let mut bytes = [0; KEY_BYTES];
        match bytes.get_mut(..text.len()) {
            Some(start) => start.copy_from_slice(text.as_bytes()),
            None => bytes = *Id::digest(&[text.as_bytes()]).as_bytes(),
        }
        Self(bytes)
    }

    /// Inlining this function slows down the copy of short names.
    #[inline(never)]
    fn from_hashed_name(name: &[u8]) -> Self {
        let mut bytes = [0; KEY_BYTES];
        bytes[1..3].copy_from_slice(&Slot::of_name(name).number().to_be_bytes());
        bytes[3..].copy_from_slice(&Id::digest(&[name]).as_bytes()[..KEY_BYTES - 3]);
        Self(bytes)
    }

    /// The name from which the key was made; `None` if the key has only a hash of it.
    #[must_use]
    pub fn name(&self) -> Option<&[u8]> {
        (!self.is_hashed()).then(|| self.unpadded())
    }

    /// Whether the key has only a hash of its name.
    #[inline(always)]
    #[must_use]
    pub fn is_hashed(&self) -> bool {
        self.0[0] == 0 && self.0 != [0; KEY_BYTES]
    }

    /// The 32 bytes.
    #[must_use]
    pub const fn as_bytes(&self) -> &[u8; KEY_BYTES] {
        &self.0
    }

    /// The slot of the key: that of the name from which the key was made. A key that was not made
    /// from a name has a slot as well.
    #[must_use]
    pub fn slot(&self) -> Slot {
        let [first, high, low, ..] = self.0;
        if first == 0 {
            return Slot::new(u16::from_be_bytes([high, low]));
        }
        if self.has_braces() {
            Slot::of_name(self.unpadded())
        } else {
            Slot::of_bytes(self.unpadded())
        }
    }

    /// The position on the ring: that of the slot.
    #[must_use]
    pub fn position(&self) -> Id {
        self.slot().position()
    }

    /// Whether the key contains both `{` and `}`. It compares all bytes at once, without a branch.
    /// If it is inlined, the compiler takes the key apart first.
    #[inline(never)]
    fn has_braces(&self) -> bool {
        let bits = |byte: &u8| u8::from(*byte == b'{') | u8::from(*byte == b'}') << 1;
        self.0.iter().fold(0, |found, byte| found | bits(byte)) == 0b11
    }

    /// The bytes before the NULs at the end.
    fn unpadded(&self) -> &[u8] {
        let zero_bits = match self.halves() {
            [first, 0] => u128::BITS + first.leading_zeros(),
            [_, last] => last.leading_zeros(),
        };
        &self.0[..KEY_BYTES - zero_bits as usize / 8]
    }

    /// The bytes as two little-endian numbers.
    #[inline(always)]
    fn halves(&self) -> [u128; 2] {
        let (halves, _) = self.0.as_chunks();
        [halves[0], halves[1]].map(u128::from_le_bytes)
    }
}

/// Up to 16 bytes as a little-endian number. Two loads that overlap cost less than a copy of
/// unknown length, after which the processor stalls when it reads the key.
#[inline(always)]
fn padded(bytes: &[u8]) -> u128 {
    if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
        let [first, last] = [first, last].map(|half| u128::from(u64::from_le_bytes(*half)));
        return first | last << (8 * (bytes.len() - 8));
    }
    let number = |number: u64, byte: &u8| number << 8 | u64::from(*byte);
    u128::from(bytes.iter().rev().fold(0, number))
}

/// All 64 hexadecimal digits.
impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({self})")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    #[test]
    fn keys_are_ordered_like_their_bytes() {
        let all = Vec::from_iter((0..KEY_BYTES).flat_map(|at| {
            [0, 0x80, 0xff].map(|byte| {
                let mut bytes = [1; KEY_BYTES];
                bytes[at] = byte;
                bytes
            })
        }));
        for one in &all {
            for other in &all {
                assert_eq!(Key(*one).cmp(&Key(*other)), one.cmp(other));
            }
        }
    }

    #[test]
    fn a_name_of_each_length_is_padded() {
        let name: Vec<u8> = (0xe0..=0xff).collect();
        for length in 0..=KEY_BYTES {
            let mut bytes = [0; KEY_BYTES];
            bytes[..length].copy_from_slice(&name[..length]);
            assert_eq!(Key::from_name(&name[..length]), Key::from_bytes(bytes));
        }
    }

    #[test]
    fn short_names_are_their_own_keys_and_others_have_their_slot_and_hash() {
        let short = Key::from_name("test");
        assert_eq!(&short.as_bytes()[..5], b"test\0");
        let exact = "x".repeat(32);
        assert_eq!(Key::from_name(&exact).as_bytes(), exact.as_bytes());
        for name in [&b"x".repeat(33)[..], b"\0x", b"x\0"] {
            let key = Key::from_name(name);
            let hash = Id::digest(&[name]);
            assert_eq!((key.0[0], &key.0[3..]), (0, &hash.as_bytes()[..29]));
            assert_eq!(key.slot(), Slot::of_name(name));
            assert_eq!(key.name(), None);
        }
        assert_eq!(short.name(), Some(&b"test"[..]));
        assert_eq!(Key::from_name("").name(), Some(&b""[..]));
    }

    #[test]
    fn a_key_has_the_slot_of_its_name() {
        for name in ["", "a", "{user1000}.following", &"long ".repeat(40)] {
            assert_eq!(Key::from_name(name).slot(), Slot::of_name(name.as_bytes()));
        }
        let key = Key::from_bytes([0xff; 32]);
        assert_eq!(key.position(), key.slot().position());
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]

        #[test]
        fn any_bytes_can_be_a_name(name in vec(prop_oneof![Just(0), any::<u8>()], 0..40)) {
            prop_assert_eq!(Key::from_name(&name).slot(), Slot::of_name(&name));
        }
    }

    #[test]
    fn a_key_of_any_length_has_its_name_and_the_slot_of_its_name() {
        let longest = b"a\0\x01\x80efghijklmno\0\x01r{st}wxyz012345";
        let names = (0..=KEY_BYTES).map(|length| &longest[..length]);
        for name in names.filter(|name| name.last() != Some(&0)) {
            assert_eq!(Key::from_name(name).name(), Some(name));
            assert_eq!(Key::from_name(name).slot(), Slot::of_name(name));
        }
    }
}
