//! The entries of a log, byte by byte. They are encoded and checked by hand instead of by a
//! library, because the bytes outlive the version of Chordite that wrote them.

use proto::key::{KEY_BYTES, Key};
use proto::label;
use proto::limits::{LONG_VALUE_BYTES_MAX, NAME_BYTES_MAX, VALUE_BYTES_MAX};
use proto::planted::{self, Bug};
use proto::slot::Slot;
use proto::version::Version;
use xxhash_rust::const_xxh3::const_custom_default_secret;
use xxhash_rust::xxh3::{xxh3_64_with_secret, xxh3_64_with_seed};

use super::buffer::Buffer;
use super::hard_state::HardStateEntry;
use super::names::Lsn;
use crate::store::record::Record;

/// An entry of a log.
///
/// Every entry starts on a multiple of 8 bytes and has this form, integers little-endian:
///
/// ```text
/// offset  bytes  field
///      0      8  checksum: XXH3 of everything after it, seeded with the segment's salt
///      8      4  length of the entry with this header, without the padding after it
///     12      1  kind: 1 commit, 2 record, 3 dropped slot, 4 group, 5 hard state
///     13      1  flags of a record: 1 tombstone, 2 has an end, 4 has a label
///     14      2  zeros
///     16      8  lsn
///     24         fields of the kind
///            0…7 zeros up to the next multiple of 8
/// ```
///
/// Format 3 adds the label and the kinds 4 and 5 to format 2. A group contains the entries of a
/// transaction's records, and has the lsn of the first. Their own checksums are zero, so all of them
/// count or none. In format 5, a record may be a delta or a flush tombstone (`store/delta.rs`,
/// `store/flushes.rs`). [`super::cipher`] describes encrypted batches.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Entry<'a> {
    /// The head of a batch; starts a block.
    ///
    /// ```text
    ///     24      8  durable: every record up to this lsn was acknowledged, or could have been
    ///     32      8  stamp: the greatest version stamp given or seen
    ///     40      4  bytes of the batch, with this record and the padding of the last block
    ///     44      4  zeros
    /// ```
    Commit(Commit),
    /// A value or a tombstone.
    ///
    /// ```text
    ///     24     16  version: stamp, source
    ///     40      8  expiry, milliseconds since 1970; 0 is never. The end of a tombstone
    ///     48     32  key
    ///     80      8  end, if it differs from the expiry
    ///            m   label, if it has one: see `proto::label`
    ///            n   value
    /// ```
    Record(Record<'a>),
    /// All earlier records of a slot are dropped, because other hosts have them.
    ///
    /// ```text
    ///     24      2  slot
    ///     26     22  zeros
    /// ```
    DroppedSlot(Slot),
    /// The hard state of some slots. It replaces their earlier ones.
    HardState(HardStateEntry<'a>),
}

/// The fields of an [`Entry::Commit`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Commit {
    /// Every record up to this lsn was durable when the batch was written.
    pub durable: Lsn,
    /// The greatest version stamp given or seen.
    pub stamp: u64,
    /// Bytes of the batch.
    pub batch_bytes: u32,
}

/// An entry that was read from a segment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Placed<'a> {
    /// Its lsn.
    pub lsn: Lsn,
    /// The entry itself.
    pub entry: Entry<'a>,
    /// Bytes of the entry with its padding.
    pub bytes: usize,
}

impl<'a> Entry<'a> {
    /// Reads the entry at the start of `bytes`. Returns `None` if there is no valid entry that was
    /// written with this salt.
    #[inline]
    #[must_use]
    pub fn decode(bytes: &'a [u8], salt: u64) -> Option<Placed<'a>> {
        Self::decode_with(bytes, &mut Checksums::new(salt))
    }

    /// Like [`Entry::decode`], for one of many entries with the same salt.
    #[inline]
    pub(super) fn decode_with(bytes: &'a [u8], checksums: &mut Checksums) -> Option<Placed<'a>> {
        let length = length_at(bytes)?;
        let record = bytes.get(..length)?;
        let checksum = u64::from_le_bytes(*record.first_chunk()?);
        if checksums.of(checked(record)?) != checksum {
            return None;
        }
        // The padding of a valid entry is zero.
        let padding = bytes.get(length..length.next_multiple_of(ALIGN_BYTES))?;
        if padding.iter().any(|byte| *byte != 0) {
            return None;
        }
        Self::decode_checked(bytes, length)
    }

    /// Reads the entry at the start of `bytes`, which were checked before. Bytes that were not may
    /// give a wrong entry.
    #[inline(always)]
    #[must_use]
    pub(crate) fn decode_trusted(bytes: &'a [u8]) -> Option<Placed<'a>> {
        Self::decode_checked(bytes, length_at(bytes)?)
    }

    #[inline(always)]
    fn decode_checked(bytes: &'a [u8], length: usize) -> Option<Placed<'a>> {
        let padded = length.next_multiple_of(ALIGN_BYTES);
        let body = bytes.get(HEAD_BYTES..length)?;
        let entry = match bytes.get(12..16)? {
            [KIND_COMMIT, 0, 0, 0] if matches!(length, COMMIT_BYTES | LONG_COMMIT_BYTES) => {
                Self::Commit(Commit {
                    durable: Lsn(u64_at(body, 0)?),
                    stamp: u64_at(body, 8)?,
                    batch_bytes: u32::from_le_bytes(*body.get(16..)?.first_chunk()?),
                })
            }
            [KIND_RECORD, flags @ 0..=FLAGS_MAX, 0, 0] => Self::Record(record_at(*flags, body)?),
            [KIND_DROPPED_SLOT, 0, 0, 0] if length == DROPPED_SLOT_BYTES => {
                let number = u16::from_le_bytes(*body.first_chunk()?);
                Self::DroppedSlot(Slot::new(number))
            }
            [KIND_DROPPED_SLOT, 0, 0, 0] if length == FORMAT_1_DELETE_BYTES => {
                Self::Record(record_at(TOMBSTONE, body)?)
            }
            [KIND_HARD_STATE, 0, 0, 0] => Self::HardState(HardStateEntry::decode(body)?),
            _ => return None,
        };
        Some(Placed {
            lsn: Lsn(u64_at(bytes, 16)?),
            entry,
            bytes: padded,
        })
    }

    /// Appends the entry and its padding to `out`, which must have room for them.
    pub fn encode(&self, lsn: Lsn, salt: u64, out: &mut Buffer) {
        let at = out.len();
        self.encode_unsealed(lsn, out);
        seal_all(&mut out.as_mut_bytes()[at..], salt);
    }

    /// The same without the checksum, which [`seal_all`] adds.
    #[inline(always)]
    pub(super) fn encode_unsealed(&self, lsn: Lsn, out: &mut Buffer) {
        let record = match self {
            Self::Commit(commit) => return out.extend(&commit.unsealed(lsn, COMMIT_BYTES)),
            Self::DroppedSlot(slot) => {
                let mut entry = [0; DROPPED_SLOT_BYTES];
                let head = entry_head([KIND_DROPPED_SLOT, 0], DROPPED_SLOT_BYTES, lsn);
                entry[..HEAD_BYTES].copy_from_slice(&head);
                entry[HEAD_BYTES..HEAD_BYTES + 2].copy_from_slice(&slot.number().to_le_bytes());
                return out.extend(&entry);
            }
            Self::HardState(hard_state) => {
                let end = out.len() + self.padded_bytes();
                out.extend(&entry_head([KIND_HARD_STATE, 0], self.length(), lsn));
                out.extend(hard_state.as_bytes());
                return out.resize(end);
            }
            Self::Record(record) => record,
        };
        let (at, length) = (out.len(), self.length());
        let has_end = record.end_ms != record.expiry_ms;
        let flags = if record.value.is_none() { TOMBSTONE } else { 0 }
            | u8::from(has_end) << 1
            | u8::from(record.has_label()) << 2;
        let mut head = [0; RECORD_BYTES];
        head[..HEAD_BYTES].copy_from_slice(&entry_head([KIND_RECORD, flags], length, lsn));
        head[24..32].copy_from_slice(&record.version.stamp.to_le_bytes());
        head[32..40].copy_from_slice(&record.version.source.to_le_bytes());
        head[40..48].copy_from_slice(&record.expiry_ms.to_le_bytes());
        head[48..].copy_from_slice(record.key.as_bytes());
        out.extend(&head);
        if has_end {
            out.extend(&record.end_ms.to_le_bytes());
        }
        if record.has_label() {
            let name = record.name.unwrap_or_default();
            out.extend(&label::head(record.kind, name));
            out.extend(name);
        }
        out.extend(record.value.unwrap_or(&[]));
        if !length.is_multiple_of(ALIGN_BYTES) {
            out.resize(at + length.next_multiple_of(ALIGN_BYTES));
        }
    }

    /// Bytes of the entry in a log, with its padding.
    #[must_use]
    #[inline(always)]
    pub fn padded_bytes(&self) -> usize {
        self.length().next_multiple_of(ALIGN_BYTES)
    }

    /// Whether the entry removes values, and so makes room.
    #[inline]
    #[must_use]
    pub const fn is_delete(&self) -> bool {
        match self {
            Self::Record(record) => record.value.is_none(),
            Self::DroppedSlot(_) => true,
            Self::Commit(_) | Self::HardState(_) => false,
        }
    }

    #[inline(always)]
    fn length(&self) -> usize {
        match self {
            Self::Commit(_) => COMMIT_BYTES,
            Self::Record(record) => RECORD_BYTES + record.body_bytes(),
            Self::DroppedSlot(_) => DROPPED_SLOT_BYTES,
            Self::HardState(hard_state) => HEAD_BYTES + hard_state.as_bytes().len(),
        }
    }
}

impl Commit {
    /// The record's bytes without the checksum. They need no padding.
    pub(super) fn unsealed(&self, lsn: Lsn, length: usize) -> [u8; COMMIT_BYTES] {
        let mut record = [0; COMMIT_BYTES];
        let head = entry_head([KIND_COMMIT, 0], length, lsn);
        record[..HEAD_BYTES].copy_from_slice(&head);
        record[24..32].copy_from_slice(&self.durable.0.to_le_bytes());
        record[32..40].copy_from_slice(&self.stamp.to_le_bytes());
        record[40..44].copy_from_slice(&self.batch_bytes.to_le_bytes());
        record
    }
}

/// The head of a group whose entries have `bytes`.
pub(super) fn group_head(bytes: usize, first: Lsn) -> [u8; HEAD_BYTES] {
    entry_head([KIND_GROUP, 0], HEAD_BYTES + bytes, first)
}

/// The length of the group at the start of `bytes`, if a valid one is there.
pub(super) fn group_bytes(bytes: &[u8], checksums: &mut Checksums) -> Option<usize> {
    let group = bytes
        .get(..length_at(bytes)?)
        .filter(|it| it.get(12..16) == Some(&[KIND_GROUP, 0, 0, 0]))?;
    let mut rest = group
        .get(HEAD_BYTES..)
        .filter(|_| checked(group).map(|it| checksums.of(it)) == u64_at(group, 0))?;
    while !rest.is_empty() {
        let placed =
            Entry::decode_trusted(rest).filter(|it| matches!(it.entry, Entry::Record(_)))?;
        rest = rest.get(placed.bytes..)?;
    }
    Some(group.len())
}

/// The header of an entry of this kind and with these flags, without its checksum.
fn entry_head([kind, flags]: [u8; 2], length: usize, lsn: Lsn) -> [u8; HEAD_BYTES] {
    let length = u32::try_from(length).expect("entries are bounded");
    let mut head = [0; HEAD_BYTES];
    head[8..12].copy_from_slice(&length.to_le_bytes());
    (head[12], head[13]) = (kind, flags);
    head[16..24].copy_from_slice(&lsn.0.to_le_bytes());
    head
}

/// Writes the checksums of the entries in `bytes`, whose other fields are complete. That is faster
/// for many at once: the processor stalls when it hashes bytes that it has just stored.
pub(super) fn seal_all(mut bytes: &mut [u8], salt: u64) {
    let mut checksums = Checksums::new(salt);
    while let Some(length) = length_at(bytes) {
        let (entry, rest) = bytes.split_at_mut(length.next_multiple_of(ALIGN_BYTES));
        let covered = checked(&entry[..length]).expect("an entry has a head");
        let checksum = checksums.of(covered);
        entry[..8].copy_from_slice(&checksum.to_le_bytes());
        bytes = rest;
    }
}

/// Makes the entry at the start of `bytes` void, if it is a record: it gets the least version and
/// ends in 1970, so that every recovery skips it. Its checksum has to be written again.
pub(super) fn void(bytes: &mut [u8]) {
    const LONG_AGO_MS: [u8; 8] = 1u64.to_le_bytes();
    if bytes[12] != KIND_RECORD {
        return;
    }
    bytes[24..40].fill(0);
    bytes[40..48].copy_from_slice(&LONG_AGO_MS);
    if bytes[13] & HAS_END != 0 {
        bytes[RECORD_BYTES..][..8].copy_from_slice(&LONG_AGO_MS);
    }
}

/// Computes the checksums of entries with the same salt. It derives the secret for long entries
/// only once.
#[derive(Clone, Debug)]
pub(super) struct Checksums {
    salt: u64,
    secret: Option<[u8; SECRET_BYTES]>,
}

impl Checksums {
    pub(super) const fn new(salt: u64) -> Self {
        Self { salt, secret: None }
    }

    #[inline(always)]
    fn of(&mut self, covered: &[u8]) -> u64 {
        if covered.len() <= SEEDED_BYTES_MAX {
            return xxh3_64_with_seed(covered, self.salt);
        }
        let derive = || const_custom_default_secret(self.salt);
        xxh3_64_with_secret(covered, self.secret.get_or_insert_with(derive))
    }
}

/// The part of an entry that its checksum covers.
#[inline]
fn checked(record: &[u8]) -> Option<&[u8]> {
    if planted::is(Bug::ChecksumWithoutLength) {
        return record.get(12..record.len() / ALIGN_BYTES * ALIGN_BYTES);
    }
    record.get(8..)
}

/// The length field of the entry at the start of `bytes`, if an entry can have that length.
#[inline]
fn length_at(bytes: &[u8]) -> Option<usize> {
    let length = u32::from_le_bytes(*bytes.get(8..)?.first_chunk()?);
    let length = usize::try_from(length).ok()?;
    (COMMIT_BYTES..=LONG_ENTRY_BYTES_MAX)
        .contains(&length)
        .then_some(length)
}

#[inline]
pub(super) fn u64_at(bytes: &[u8], at: usize) -> Option<u64> {
    bytes
        .get(at..)?
        .first_chunk()
        .map(|bytes| u64::from_le_bytes(*bytes))
}

#[inline(always)]
fn record_at(flags: u8, body: &[u8]) -> Option<Record<'_>> {
    let version = Version {
        stamp: u64_at(body, 0)?,
        source: u64_at(body, 8)?,
    };
    let (expiry_ms, mut rest) = (u64_at(body, 16)?, body.get(24 + KEY_BYTES..)?);
    let mut end_ms = expiry_ms;
    if flags & HAS_END != 0 {
        end_ms = u64_at(rest, 0)?;
        rest = rest.get(8..)?;
    }
    let is_tombstone = flags & TOMBSTONE != 0;
    if is_tombstone && !rest.is_empty() {
        return None;
    }
    let (kind, name) = if flags & HAS_LABEL != 0 {
        label::take(&mut rest)?
    } else {
        Default::default()
    };
    Some(Record {
        key: Key::from_bytes(*body.get(24..)?.first_chunk()?),
        version,
        expiry_ms,
        end_ms,
        value: (!is_tombstone).then_some(rest),
        name,
        kind,
    })
}

/// Bytes of a record without its value, its end and its padding.
pub const RECORD_BYTES: usize = HEAD_BYTES + 24 + KEY_BYTES;

/// Bytes of a commit record.
pub(crate) const COMMIT_BYTES: usize = HEAD_BYTES + 24;

/// Bytes of a commit record in an encrypted segment.
pub(super) const LONG_COMMIT_BYTES: usize = COMMIT_BYTES + 40;

/// Bytes of the largest entry in a ring whose `value_max` is at most 1 MiB.
pub const ENTRY_BYTES_MAX: usize =
    RECORD_BYTES + 8 + label::HEAD_BYTES + NAME_BYTES_MAX + VALUE_BYTES_MAX;

/// The same in any ring.
pub(crate) const LONG_ENTRY_BYTES_MAX: usize =
    ENTRY_BYTES_MAX + LONG_VALUE_BYTES_MAX - VALUE_BYTES_MAX;

/// Entries start on a multiple of this.
pub(crate) const ALIGN_BYTES: usize = 8;

/// The kinds of entries.
pub(super) const KIND_COMMIT: u8 = 1;
pub(super) const KIND_RECORD: u8 = 2;
pub(super) const KIND_DROPPED_SLOT: u8 = 3;
pub(super) const KIND_GROUP: u8 = 4;
pub(super) const KIND_HARD_STATE: u8 = 5;

/// The flags of records.
const TOMBSTONE: u8 = 1;
const HAS_END: u8 = 2;
const HAS_LABEL: u8 = 4;
pub(super) const FLAGS_MAX: u8 = TOMBSTONE | HAS_END | HAS_LABEL;

/// Bytes of a dropped slot: as many as of a commit record, because no entry is shorter.
pub(super) const DROPPED_SLOT_BYTES: usize = COMMIT_BYTES;

/// Format 1 has no flags, and its kind 3 is a delete: a record without a value and without an end.
/// The length tells it from a dropped slot.
pub(super) const FORMAT_1_DELETE_BYTES: usize = RECORD_BYTES;

pub(crate) const HEAD_BYTES: usize = 24;

/// XXH3 derives a secret from its seed for each input that is longer than this.
const SEEDED_BYTES_MAX: usize = 240;

/// The length of the secret that XXH3 derives from a seed.
const SECRET_BYTES: usize = 192;

const _: () = assert!(RECORD_BYTES == 80 && COMMIT_BYTES == 48);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_of_all_lengths_get_the_checksum_that_is_checked() {
        let (value, key) = ([5; 2_000], Key::from_bytes([1; KEY_BYTES]));
        for (length, salt) in (0..value.len()).zip([0, 11, u64::MAX].into_iter().cycle()) {
            let entry = Entry::Record(Record::new(key, Version::default(), 0, &value[..length]));
            let mut bytes = Buffer::with_capacity(entry.padded_bytes());
            entry.encode(Lsn(9), salt, &mut bytes);
            let decoded = Entry::decode(bytes.as_bytes(), salt);
            assert_eq!(decoded.map(|placed| placed.entry), Some(entry));
        }
    }

    fn entries() -> [Entry<'static>; 5] {
        let version = Version {
            stamp: 1,
            source: 2,
        };
        let key = Key::from_bytes([3; 32]);
        let commit = Commit {
            durable: Lsn(4),
            stamp: 5,
            batch_bytes: 6,
        };
        let put = Record::new(key, version, 7, b"value");
        let short_lived = Record { end_ms: 8, ..put };
        let tombstone = Record::tombstone(key, version, 9);
        let records = [put, short_lived, tombstone].map(Entry::Record);
        let [put, short_lived, tombstone] = records;
        let dropped = Entry::DroppedSlot(Slot::new(0x1234));
        [Entry::Commit(commit), put, short_lived, tombstone, dropped]
    }

    #[test]
    fn entries_read_as_they_were_written() {
        for entry in entries() {
            let mut bytes = Buffer::with_capacity(200);
            entry.encode(Lsn(9), 11, &mut bytes);
            assert_eq!(bytes.len(), entry.padded_bytes());
            let read = Entry::decode(bytes.as_bytes(), 11).unwrap();
            assert_eq!((read.lsn, read.entry), (Lsn(9), entry));
            assert_eq!(read.bytes, bytes.len());
            assert_eq!(Entry::decode_trusted(bytes.as_bytes()), Some(read));
            assert_eq!(Entry::decode(bytes.as_bytes(), 12), None, "another salt");
        }
    }

    #[test]
    fn no_flipped_bit_and_no_missing_byte_is_overlooked() {
        for entry in entries() {
            let mut bytes = Buffer::with_capacity(200);
            entry.encode(Lsn(9), 11, &mut bytes);
            for bit in 0..bytes.len() * 8 {
                bytes.as_mut_bytes()[bit / 8] ^= 1 << (bit % 8);
                assert_eq!(Entry::decode(bytes.as_bytes(), 11), None, "{entry:?} {bit}");
                bytes.as_mut_bytes()[bit / 8] ^= 1 << (bit % 8);
            }
            for length in 0..bytes.len() {
                assert_eq!(Entry::decode(&bytes.as_bytes()[..length], 11), None);
            }
        }
    }

    #[test]
    fn the_bytes_of_a_put_stay_as_they_are() {
        let mut bytes = Buffer::with_capacity(200);
        entries()[1].encode(Lsn(9), 11, &mut bytes);
        let hex: String = bytes
            .as_bytes()
            .iter()
            .map(|byte| format!("{byte:02x}"))
            .collect();
        let head = "5500000002000000 0900000000000000 0100000000000000 0200000000000000 \
                    0700000000000000";
        let key = "03".repeat(32);
        let value = "76616c7565000000";
        assert_eq!(hex[16..], format!("{}{key}{value}", head.replace(' ', "")));
    }
}
