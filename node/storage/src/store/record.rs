//! A record, with all fields that the copies of a key have to agree on, and its layout in a slot of
//! the slab.

use proto::key::{KEY_BYTES, Key};
use proto::label;
use proto::label::Kind;
use proto::payload::Payload;
use proto::planted::{self, Bug};
use proto::rank::FORGET_END_MS;
use proto::version::Version;

use super::delta::Delta;
use super::prefetch::{LINE_BYTES, prefetch};

/// A value that was read, borrowed from the store.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct RecordRef<'a> {
    /// The value.
    pub value: &'a [u8],
    /// Its version.
    pub version: Version,
    /// When it expires, milliseconds since 1970; 0 is never.
    pub expiry_ms: u64,
    /// The type of the value.
    pub kind: Kind,
}

/// A record as it is written: a value, or the tombstone of one that was deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Record<'a> {
    /// The key.
    pub key: Key,
    /// Its version; the highest one wins.
    pub version: Version,
    /// When the value expires, in milliseconds since 1970; 0 means never. In a tombstone it is
    /// equal to `end_ms`.
    pub expiry_ms: u64,
    /// When the record is no longer needed, in milliseconds since 1970; 0 means never. It is later
    /// than the expiry if the record has replaced one that would have lived longer: a copy that
    /// missed this write must not bring the older record back.
    pub end_ms: u64,
    /// The value, at most [`proto::limits::LONG_VALUE_BYTES_MAX`] bytes; `None` in a tombstone.
    pub value: Option<&'a [u8]>,
    /// The name of a value whose key is hashed, if it is known.
    pub name: Option<&'a [u8]>,
    /// The type of the value.
    pub kind: Kind,
}

impl<'a> Record<'a> {
    /// A value for a key that has no record.
    #[must_use]
    pub const fn new(key: Key, version: Version, expiry_ms: u64, value: &'a [u8]) -> Self {
        Self {
            key,
            version,
            expiry_ms,
            end_ms: expiry_ms,
            value: Some(value),
            name: None,
            kind: Kind::String,
        }
    }

    /// A tombstone that is needed until `end_ms`.
    #[must_use]
    pub const fn tombstone(key: Key, version: Version, end_ms: u64) -> Self {
        Self {
            key,
            version,
            expiry_ms: end_ms,
            end_ms,
            value: None,
            name: None,
            kind: Kind::String,
        }
    }

    /// The record as it has to be if it replaces one that was needed until `old_end_ms`. Its end is
    /// as late, so that it hides the older record, but at most `age_max_ms` after it was written.
    #[must_use]
    pub fn replacing(self, old_end_ms: u64, age_max_ms: u64) -> Self {
        let bound_ms = self.version.wall_ms().saturating_add(age_max_ms);
        let hidden_ms = if old_end_ms == 0 {
            bound_ms
        } else {
            old_end_ms.min(bound_ms)
        };
        let hidden_ms = hidden_ms.clamp(1, TIME_MS_MAX);
        match self.value {
            // An end of 0 is not known yet. A tombstone of another host has its own end.
            None => Self::tombstone(self.key, self.version, hidden_ms.max(self.end_ms)),
            Some(_) => Self {
                end_ms: later(self.end_ms, hidden_ms),
                ..self
            },
        }
    }

    /// The value, unless it is deleted or has expired at `wall_ms`.
    #[must_use]
    pub fn shown(&self, wall_ms: u64) -> Option<RecordRef<'a>> {
        let is_shown = !is_expired(self.expiry_ms, wall_ms);
        self.value.filter(|_| is_shown).map(|value| RecordRef {
            value,
            version: self.version,
            expiry_ms: self.expiry_ms,
            kind: self.kind,
        })
    }

    /// Bytes of the record after its head.
    #[inline(always)]
    pub(crate) fn body_bytes(&self) -> usize {
        self.content_bytes() + self.end_bytes()
    }

    #[inline(always)]
    pub(crate) const fn end_bytes(&self) -> usize {
        if self.has_end() { END_BYTES } else { 0 }
    }

    /// The same in a store, which keeps the whole value of a delta.
    #[inline(always)]
    pub(crate) fn stored_bytes(&self) -> usize {
        Delta::of(self).map_or_else(
            || self.body_bytes(),
            |it| it.whole(self, &[]).body_bytes() + it.len,
        )
    }

    /// Whether its value is a change of an earlier version, and no value of its own.
    #[inline]
    #[must_use]
    pub fn is_delta(&self) -> bool {
        Delta::of(self).is_some()
    }

    /// The type of its value; `None` for a tombstone.
    #[inline]
    pub fn payload(&self) -> Option<Payload> {
        self.value.map(|value| Payload::of(self.kind, value))
    }

    /// Whether it needs format 5.
    #[must_use]
    pub fn is_of_format_5(&self) -> bool {
        self.key.database() >= proto::key::DATABASES
            || self.key.flushed_database().is_some()
            || self.payload().is_some_and(Payload::needs_format_5)
    }

    /// Bytes of the value and the label.
    #[inline(always)]
    pub fn content_bytes(&self) -> usize {
        self.value.map_or(0, <[u8]>::len) + self.label_bytes()
    }

    #[inline(always)]
    pub(crate) const fn has_label(&self) -> bool {
        label::is_needed(self.kind, self.name.is_some())
    }

    #[inline(always)]
    fn label_bytes(&self) -> usize {
        self.name.map_or(
            usize::from(self.kind != Kind::String) * label::HEAD_BYTES,
            |name| label::HEAD_BYTES + name.len(),
        )
    }

    const fn has_end(&self) -> bool {
        self.end_ms != self.expiry_ms
    }
}

/// Whether a value with this expiry has expired at `wall_ms`.
#[must_use]
pub const fn is_expired(expiry_ms: u64, wall_ms: u64) -> bool {
    expiry_ms != 0 && expiry_ms <= wall_ms
}

impl Record<'_> {
    /// The order to forget the record of a key whose stamp is at most `stamp`. A log obeys it like any
    /// tombstone that has ended: the older record goes, and nothing takes its place.
    #[must_use]
    pub const fn forget(key: Key, stamp: u64) -> Self {
        let source = u64::MAX;
        Self::tombstone(key, Version { stamp, source }, FORGET_END_MS)
    }

    /// Whether this is such an order.
    #[must_use]
    pub const fn is_forget(&self) -> bool {
        self.value.is_none() && self.end_ms == FORGET_END_MS
    }
}

/// Whether a record with this end is no longer needed at `wall_ms`. Hosts keep a record a little
/// longer than its end, so that its copies agree although the hosts' clocks differ.
#[must_use]
pub fn is_forgotten(end_ms: u64, wall_ms: u64) -> bool {
    end_ms != 0 && forgotten_at(end_ms) <= wall_ms
}

/// When a record with this end can be removed.
pub(crate) fn forgotten_at(end_ms: u64) -> u64 {
    if planted::is(Bug::ForgottenAtEnd) {
        return end_ms;
    }
    end_ms.saturating_add(FORGET_AFTER_MS)
}

/// The later of two ends, where 0 means never.
pub(crate) const fn later(one_ms: u64, other_ms: u64) -> u64 {
    if one_ms == 0 || other_ms == 0 {
        0
    } else if one_ms > other_ms {
        one_ms
    } else {
        other_ms
    }
}

/// A record in a slab slot, for reading. Integers are little-endian.
///
/// ```text
/// offset  bytes  field
///      0      8  version: stamp
///      8      8  version: source
///     16      2  value length; 65,535 if the record fills the slab slot to its end
///     18      6  2 bits of flags, then 46 bits of the expiry in milliseconds since 1970
///     24      8  timing wheel: previous record, next record
///     32     32  key
///     64      8  records of the slot: previous record, next record
///     72      2  the low 15 bits of the number of its segment in the log; 1 bit: has a label
///     74      n  value
///   74+n      8  end, when it differs from the expiry
///         2+m+2  label: the name with its length on both sides. The highest bit of the first marks a hash
/// ```
///
/// The slab slot may be longer than the record, unless the value has 65,535 bytes or more.
#[derive(Clone, Copy)]
pub(crate) struct SlabSlot<'a> {
    head: &'a [u8; HEAD_BYTES],
    rest: &'a [u8],
}

impl<'a> SlabSlot<'a> {
    #[inline]
    pub(crate) fn new(bytes: &'a [u8]) -> Self {
        let (head, rest) = bytes.split_first_chunk().expect("a slot holds a head");
        Self { head, rest }
    }

    #[inline]
    pub(crate) fn key(&self) -> &'a [u8; KEY_BYTES] {
        let key = self.head[KEY_AT..].first_chunk();
        key.expect("the key lies in the head")
    }

    #[inline]
    pub(crate) fn version(&self) -> Version {
        Version {
            stamp: u64_at(self.head, 0),
            source: u64_at(self.head, 8),
        }
    }

    #[inline]
    pub(crate) fn expiry_ms(&self) -> u64 {
        self.word() >> TIME_SHIFT
    }

    #[inline]
    pub(crate) fn is_tombstone(&self) -> bool {
        self.word() & TOMBSTONE != 0
    }

    #[inline]
    pub(crate) fn end_ms(&self) -> u64 {
        if self.word() & HAS_END == 0 {
            return self.expiry_ms();
        }
        let end = self.rest[self.value_len()..].first_chunk();
        u64::from_le_bytes(*end.expect("the end follows the value"))
    }

    #[inline]
    pub(crate) fn value_len(&self) -> usize {
        match u16::from_le_bytes([self.head[16], self.head[17]]) {
            UP_TO_END => self.long_value_len(),
            length => usize::from(length),
        }
    }

    /// Bytes of the record after its head.
    pub(crate) fn body_bytes(&self) -> usize {
        self.value_len() + self.end_bytes() + label::bytes(self.label().map(|(_, name)| name))
    }

    #[cold]
    fn long_value_len(&self) -> usize {
        let length = self.rest.last_chunk().filter(|_| self.has_label());
        let label_bytes = length.map_or(0, |it| {
            label::HEAD_BYTES + usize::from(u16::from_le_bytes(*it))
        });
        self.rest.len() - self.end_bytes() - label_bytes
    }

    #[inline(always)]
    fn label(&self) -> Option<(Kind, &'a [u8])> {
        self.has_label().then(|| self.read_label())
    }

    #[inline(never)]
    fn read_label(self) -> (Kind, &'a [u8]) {
        let (word, name) = self.rest[self.value_len() + self.end_bytes()..]
            .split_first_chunk()
            .expect("the label follows the end");
        let word = u16::from_le_bytes(*word);
        (
            if word & IS_HASH == 0 {
                Kind::String
            } else {
                Kind::Hash
            },
            &name[..usize::from(word & !IS_HASH)],
        )
    }

    #[inline]
    fn has_label(&self) -> bool {
        self.head[HEAD_BYTES - 1] & HAS_LABEL != 0
    }

    fn end_bytes(&self) -> usize {
        let has_end = self.word() & HAS_END != 0;
        if has_end { END_BYTES } else { 0 }
    }

    #[inline]
    pub(crate) fn prefetch_segment(&self) {
        prefetch(&self.head[HEAD_BYTES - 1]);
    }

    /// The low bits of the number of the record's segment.
    #[inline]
    pub(crate) fn segment(&self) -> u16 {
        u16::from_le_bytes(*self.head.last_chunk().expect("the segment ends the head"))
            & SEGMENT_MASK
    }

    /// The previous and the next record of the list whose links lie at `at`.
    #[inline]
    pub(crate) fn links(&self, at: usize) -> (u32, u32) {
        let links = u64_at(self.head, at);
        (links as u32, (links >> 32) as u32)
    }

    /// The first byte of the links in the list of its slot.
    #[inline]
    pub(crate) fn slot_links_start(&self) -> &'a u8 {
        &self.head[SLOT_LINKS]
    }

    /// Prefetches the key, which may lie in two cache lines.
    #[inline]
    pub(crate) fn prefetch_key(&self) {
        let [first, .., last] = self.key();
        prefetch(first);
        prefetch(last);
    }

    /// Prefetches the head and the start of the value.
    #[inline]
    pub(crate) fn prefetch(&self) {
        prefetch(&self.head[0]);
        prefetch(&self.head[LINE_BYTES]);
        // A record with a value of 64 bytes may lie in four lines.
        for at in [2 * LINE_BYTES - HEAD_BYTES, LINE_BYTES - 1] {
            self.rest.get(at).into_iter().for_each(prefetch);
        }
    }

    /// The value, unless it is deleted or has expired at `wall_ms`.
    #[inline(always)]
    pub(crate) fn shown(&self, wall_ms: u64) -> Option<RecordRef<'a>> {
        let expiry_ms = self.expiry_ms();
        if self.is_tombstone() || is_expired(expiry_ms, wall_ms) {
            return None;
        }
        Some(RecordRef {
            value: &self.rest[..self.value_len()],
            version: self.version(),
            expiry_ms,
            kind: self.label().unwrap_or_default().0,
        })
    }

    /// Whether `record` is a newer value of the same length that keeps the bucket of this one,
    /// which has not expired at `wall_ms`. Most writes are of this kind. Such a record needs no
    /// memory and no end of its own, and changes nothing in a store but this slot.
    #[inline(always)]
    pub(super) fn is_renewed_by(&self, record: &Record<'_>, wall_ms: u64) -> bool {
        let Some(value) = record.value.filter(|it| it.len() < usize::from(UP_TO_END)) else {
            return false;
        };
        // The length, and no flag.
        let is_alike = self.word() % (1 << TIME_SHIFT) == value.len() as u64 && !record.has_end();
        let old_ms = self.expiry_ms();
        is_alike
            && match self.label() {
                None => !record.has_label(),
                Some((kind, name)) => {
                    kind == record.kind
                        && name.is_empty() == record.name.is_none()
                        && !record.is_delta()
                }
            }
            && keeps_bucket(old_ms, record.expiry_ms)
            && !is_expired(old_ms, wall_ms)
            && self.version() < record.version
    }

    #[inline]
    pub(crate) fn record(&self) -> Record<'a> {
        let (kind, name) = self.label().unwrap_or_default();
        Record {
            key: Key::from_bytes(*self.key()),
            version: self.version(),
            expiry_ms: self.expiry_ms(),
            end_ms: self.end_ms(),
            value: (!self.is_tombstone()).then(|| &self.rest[..self.value_len()]),
            name: Some(name).filter(|it| !it.is_empty()),
            kind,
        }
    }

    #[inline]
    fn word(&self) -> u64 {
        u64_at(self.head, 16)
    }
}

/// Writes `record` over a value of the same key that it renews: see [`SlabSlot::is_renewed_by`].
/// Returns false in any other case.
#[inline(always)]
pub(crate) fn renew_record(
    slot: &mut [u8],
    record: &Record<'_>,
    segment: u16,
    wall_ms: u64,
) -> bool {
    let old = SlabSlot::new(slot);
    if !(old.is_renewed_by(record, wall_ms) && old.key() == record.key.as_bytes()) {
        return false;
    }
    let (value, (head, rest)) = (record.value.unwrap_or(&[]), slot.split_at_mut(HEAD_BYTES));
    write_version(head, record, value.len());
    write_segment(head, segment);
    rest[..value.len()].copy_from_slice(value);
    true
}

#[inline]
pub(crate) fn write_segment(slot: &mut [u8], segment: u16) {
    let [low, high] = (segment & SEGMENT_MASK).to_le_bytes();
    slot[HEAD_BYTES - 1] = high | slot[HEAD_BYTES - 1] & HAS_LABEL;
    slot[HEAD_BYTES - 2] = low;
}

/// Whether the timing wheel need not change when the expiry of a record does. A record that expires
/// later stays in its bucket, and is moved on when that bucket is due. So overwriting a hot key
/// costs the wheel nothing.
#[inline]
pub(super) const fn keeps_bucket(old_ms: u64, new_ms: u64) -> bool {
    match old_ms {
        0 => new_ms == 0,
        _ => old_ms <= new_ms,
    }
}

/// Writes the version of a record, and the word with its length, flags and expiry.
#[inline(always)]
fn write_version(slot: &mut [u8], record: &Record<'_>, value_bytes: usize) {
    let len = u16::try_from(value_bytes).unwrap_or(UP_TO_END);
    let mut word = u64::from(len) | record.expiry_ms.min(TIME_MS_MAX) << TIME_SHIFT;
    if record.value.is_none() {
        word |= TOMBSTONE;
    }
    if record.has_end() {
        word |= HAS_END;
    }
    slot[0..8].copy_from_slice(&record.version.stamp.to_le_bytes());
    slot[8..16].copy_from_slice(&record.version.source.to_le_bytes());
    slot[16..24].copy_from_slice(&word.to_le_bytes());
}

/// Writes `record` into a slab slot that is long enough, and keeps the slot's links and segment.
/// The slot of a value of 65,535 bytes or more has to be exactly as long as the record.
#[inline]
pub(crate) fn write_record(slot: &mut [u8], record: &Record<'_>) {
    let value = record.value.unwrap_or(&[]);
    slot[HEAD_BYTES..][..value.len()].copy_from_slice(value);
    write_around(slot, record, value.len());
}

/// The same without the value, which has `value_bytes` whatever the record says.
#[inline(always)]
pub(super) fn write_around(slot: &mut [u8], record: &Record<'_>, value_bytes: usize) {
    let label_at = HEAD_BYTES + value_bytes + usize::from(record.has_end()) * END_BYTES;
    let is_short = value_bytes < usize::from(UP_TO_END);
    let is_exact = slot.len() == label_at + record.label_bytes();
    assert!(is_short || is_exact, "a long record fills its slot");
    let value_end = HEAD_BYTES + value_bytes;
    if record.has_end() {
        slot[value_end..value_end + END_BYTES].copy_from_slice(&record.end_ms.to_le_bytes());
    }
    write_version(slot, record, value_bytes);
    slot[KEY_AT..KEY_AT + KEY_BYTES].copy_from_slice(record.key.as_bytes());

    slot[HEAD_BYTES - 1] &= !HAS_LABEL;
    if record.has_label() {
        let name = record.name.unwrap_or_default();
        let first = (name.len() as u16
            | if record.kind == Kind::Hash {
                IS_HASH
            } else {
                0
            })
        .to_le_bytes();
        slot[HEAD_BYTES - 1] |= HAS_LABEL;
        let length = (name.len() as u16).to_le_bytes();
        let mut at = label_at;
        for part in [&first, name, &length] {
            slot[at..at + part.len()].copy_from_slice(part);
            at += part.len();
        }
    }
}

#[inline]
fn u64_at(head: &[u8; HEAD_BYTES], at: usize) -> u64 {
    let bytes = head[at..].first_chunk().expect("fields lie in the head");
    u64::from_le_bytes(*bytes)
}

/// Bytes of a record before its value.
pub const HEAD_BYTES: usize = 74;

/// Offsets of the links of the timing wheel, and of the links of the slot's records.
pub(crate) const WHEEL_LINKS: usize = 24;
pub(crate) const SLOT_LINKS: usize = 64;

/// The bits of a segment's number that a record keeps.
pub(crate) const SEGMENT_MASK: u16 = u16::MAX >> 1;

/// The latest time that a record can hold, in milliseconds since 1970: the year 4199. Later times
/// are stored as this one.
pub const TIME_MS_MAX: u64 = (1 << 46) - 1;

/// The time for which a record is kept after its end.
const FORGET_AFTER_MS: u64 = 1_000;

const KEY_AT: usize = 32;
const END_BYTES: usize = 8;
/// The value length of a record that fills its slab slot to the end.
const UP_TO_END: u16 = u16::MAX;
/// In the last byte of the head.
const HAS_LABEL: u8 = 0x80;
const IS_HASH: u16 = 1 << 15;
const TOMBSTONE: u64 = 1 << 16;
const HAS_END: u64 = 1 << 17;
const TIME_SHIFT: u32 = 18;

#[cfg(test)]
mod tests {
    use super::*;
    use proto::limits::VALUE_BYTES_MAX;

    fn version(wall_ms: u64) -> Version {
        Version {
            stamp: wall_ms << 16,
            source: 8,
        }
    }

    #[test]
    fn a_record_reads_as_it_was_written() {
        let key = Key::from_bytes([7; 32]);
        let longest = Record::new(key, version(9), TIME_MS_MAX, &[5; VALUE_BYTES_MAX]);
        let empty = Record::new(key, version(9), 0, &[]);
        let tombstone = Record::tombstone(key, version(9), 77);
        let short_lived = Record::new(key, version(9), 50, b"x").replacing(500, 1_000);
        let long = Record::new(key, version(9), 50, &[6; 65_535]).replacing(500, 1_000);
        for (record, more) in [
            (longest, 0),
            (long, 0),
            (empty, 9),
            (tombstone, 9),
            (short_lived, 9),
        ] {
            let mut bytes = vec![0xaa; HEAD_BYTES + record.body_bytes() + more];
            write_record(&mut bytes, &record);
            let slot = SlabSlot::new(&bytes);
            assert_eq!(slot.record(), record);
            assert_eq!(slot.shown(0), record.shown(0));
            assert_eq!(slot.body_bytes(), record.body_bytes());
            assert_eq!(slot.links(WHEEL_LINKS), (0xaaaa_aaaa, 0xaaaa_aaaa));
        }
    }

    #[test]
    fn expiry_is_reached_at_its_millisecond() {
        assert!(!is_expired(0, u64::MAX));
        assert!(!is_expired(10, 9));
        assert!(is_expired(10, 10));
        assert!(!is_forgotten(10, 1_009) && is_forgotten(10, 1_010));
    }

    /// The record that buries another one stays for as long as that one could live, and for a day
    /// at most.
    #[test]
    fn a_record_is_needed_as_long_as_what_it_replaces_could_live() {
        let (key, day_ms) = (Key::from_bytes([7; 32]), 86_400_000);
        let end = |expiry_ms, old_end_ms| {
            let put = Record::new(key, version(1_000), expiry_ms, b"x");
            put.replacing(old_end_ms, day_ms).end_ms
        };
        assert_eq!(end(5_000, 4_000), 5_000);
        assert_eq!(end(5_000, 6_000), 6_000);
        assert_eq!(end(5_000, 0), 1_000 + day_ms);
        assert_eq!(end(0, 0), 0);
        let tombstone = Record::tombstone(key, version(1_000), 0);
        assert_eq!(tombstone.replacing(6_000, day_ms).end_ms, 6_000);
        assert_eq!(tombstone.replacing(0, day_ms).end_ms, 1_000 + day_ms);
        let tombstone = Record::tombstone(key, version(1_000), 9_000);
        assert_eq!(tombstone.replacing(6_000, day_ms).end_ms, 9_000);
        let put = Record::new(key, version(1_000), 5_000, b"x").replacing(9_000, day_ms);
        assert_eq!(put.replacing(6_000, day_ms).end_ms, 9_000);
    }
}
