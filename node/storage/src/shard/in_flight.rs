//! The writes in flight: records that are appended to the log but not committed yet, in the order
//! of their lsns, and the last one of each key.
//!
//! The writes have consecutive numbers. A small hash table has the number of the last write for
//! each bucket, and each write that of the one before it in its bucket. The number of a committed
//! write ends such a chain, so nothing has to be removed from the table. It uses the hash that the
//! store has computed already, which has a secret seed.

use std::collections::VecDeque;

use proto::key::{KEY_BYTES, Key};
use proto::label::Kind;
use proto::message::copies::Copied;
use proto::rank::FORGET_END_MS;
use proto::slot::Slot;
use proto::version::Version;

use super::drafts::Drafts;
use crate::ShortValue;
use crate::rewind::pop_and_rewind;
use crate::store::copied::{copy_of, record_of};
use crate::store::record::Record;
use crate::store::{Before, Newest, Probe, Promise, prefetch};
use crate::wal::names::Lsn;

/// The writes in flight of a shard, in the order of their lsns.
#[derive(Debug)]
pub(super) struct InFlight {
    /// The hash table. Its length is a power of two.
    buckets: Vec<u64>,
    /// Each write, with the number of the one before it in its bucket.
    writes: VecDeque<(Write, u64)>,
    /// The number of the first write. It is above 0, which stands for none.
    first: u64,
    /// The expiries and values of the writes that a change may build on. The disk has the batch with
    /// the records themselves.
    values: Kept<((u64, Kind), ShortValue)>,
    /// All deltas among the writes. Compaction needs them on every host.
    deltas: Kept<Copied>,
    pub(super) drafts: Drafts,
    /// The names and expiries of the values among them that a script may list.
    names: Kept<(Vec<u8>, u64)>,
    /// The number of the last write of a flush tombstone, or 0.
    last_flush: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Write {
    pub(super) lsn: Lsn,
    /// Whether it changes no record at its commit: it has dropped the slot, or repeats a value for
    /// compaction.
    pub(super) is_keyless: bool,
    pub(super) probe: Probe,
    pub(super) key: Key,
    /// The slot of the key, if it was computed already.
    pub(super) slot: Option<Slot>,
    pub(super) newest: Newest,
    /// The memory promised for a value; `None` for a tombstone.
    pub(super) promise: Option<Promise>,
    /// The part of that memory which holds the record's end.
    pub(super) end_bytes: u8,
}

/// The last write of a key that is in flight.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Last {
    pub lsn: Lsn,
    /// Whether it is a tombstone.
    pub is_delete: bool,
    pub(super) newest: Newest,
    /// The record that the next write of the key will replace.
    pub(super) before: Before,
}

impl Last {
    /// The version and the end of the key's record after this write, unless that forgets the record.
    #[inline]
    pub(super) fn record(&self) -> Option<Newest> {
        (self.newest.end_ms != FORGET_END_MS).then_some(self.newest)
    }

    /// This write of a flush tombstone, as it looks to a key that it deletes, whose own last write is `own`.
    pub(super) fn flushing(mut self, own: Option<Self>) -> Self {
        self.lsn = own.map_or(self.lsn, |it| it.lsn.max(self.lsn));
        self.newest.end_ms = FORGET_END_MS;
        self
    }
}

impl InFlight {
    pub(super) fn new() -> Self {
        Self {
            buckets: vec![0; BUCKETS_MIN],
            writes: VecDeque::new(),
            first: 1,
            values: VecDeque::new(),
            deltas: VecDeque::new(),
            drafts: Drafts::default(),
            names: VecDeque::new(),
            last_flush: 0,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.writes.len()
    }

    #[inline]
    pub(super) fn last_lsn(&self) -> Option<Lsn> {
        self.writes.back().map(|(write, _)| write.lsn)
    }

    #[inline]
    pub(super) fn iter(&self) -> impl Iterator<Item = &Write> + Clone {
        self.writes.iter().map(|(write, _)| write)
    }

    /// Prefetches the bucket of a key that is about to be read or written.
    #[inline(always)]
    pub(super) fn prepare(&self, hash: u64) {
        if !self.writes.is_empty() {
            prefetch(&self.buckets[self.bucket(hash)]);
        }
    }

    #[inline(always)]
    pub(super) fn contains(&self, hash: u64, key: &Key) -> bool {
        self.find(hash, key).is_some()
    }

    #[inline]
    pub(super) fn last(&self, hash: u64, key: &Key) -> Option<Last> {
        let write = self.find(hash, key)?;
        let put = |promise: Promise| Before::Put(promise.body_bytes());
        Some(Last {
            lsn: write.lsn,
            is_delete: write.promise.is_none(),
            newest: write.newest,
            before: write.promise.map_or(Before::Deleted, put),
        })
    }

    /// Adds a write that was appended. Its lsn must be higher than all others.
    #[inline(always)]
    pub(super) fn push(&mut self, write: Write) {
        assert!(self.last_lsn() < Some(write.lsn), "lsns ascend");
        if self.writes.len() * BUCKETS_PER_WRITE >= self.buckets.len() {
            self.rebuild(self.buckets.len() * 2);
        }
        let mut before = 0;
        if !write.is_keyless {
            let (at, number) = (self.bucket(write.probe.hash()), self.next_number());
            before = std::mem::replace(&mut self.buckets[at], number);
            if write.promise.is_none() && write.key.flushed_database().is_some() {
                self.last_flush = number;
            }
        }
        // Skip the write that this one replaces, so that a hot key does not make a long chain.
        if let Some((earlier, next)) = self.numbered(before)
            && earlier.is_of(write.probe.hash(), &write.key)
        {
            before = *next;
        }
        // The processor would stall if it copied the write as a whole, so each field is set.
        self.writes.push_back((Write::DROP, before));
        if let Some((last, _)) = self.writes.back_mut() {
            Write {
                lsn: last.lsn,
                is_keyless: last.is_keyless,
                probe: last.probe,
                key: last.key,
                slot: last.slot,
                newest: Newest {
                    version: last.newest.version,
                    end_ms: last.newest.end_ms,
                },
                promise: last.promise,
                end_bytes: last.end_bytes,
            } = write;
        }
    }

    /// Keeps the value of the last write until that is committed.
    #[inline]
    pub(super) fn keep_value(&mut self, expiry_and_kind: (u64, Kind), value: &[u8]) {
        let lsn = self.last_lsn().expect("a write is in flight");
        self.values
            .push_back((lsn, (expiry_and_kind, ShortValue::from_slice(value))));
    }

    /// The expiry and the value of a write, if they were kept.
    pub(super) fn value(&self, lsn: Lsn) -> Option<((u64, Kind), &[u8])> {
        let (expiry_and_kind, value) = find_kept(&self.values, lsn)?;
        Some((*expiry_and_kind, value))
    }

    /// Keeps the last write, which is a delta, until it is committed.
    pub(super) fn keep_delta(&mut self, record: &Record<'_>) {
        let lsn = self.last_lsn().expect("a write is in flight");
        self.deltas.push_back((lsn, copy_of(record)));
    }

    /// Keeps the name of the last write until that is committed.
    pub(super) fn keep_name(&mut self, name: &[u8], expiry_ms: u64) {
        let lsn = self.last_lsn().expect("a write is in flight");
        self.names.push_back((lsn, (name.to_vec(), expiry_ms)));
    }

    pub(super) fn name(&self, lsn: Lsn) -> Option<(&[u8], u64)> {
        let (name, expiry_ms) = find_kept(&self.names, lsn)?;
        Some((name, *expiry_ms))
    }

    pub(super) fn delta(&self, lsn: Lsn) -> Option<Record<'_>> {
        find_kept(&self.deltas, lsn).map(record_of)
    }

    /// The last write of a key that is no delta, and the deltas after it.
    pub(super) fn deltas_of(&self, key: &Key) -> (Option<Lsn>, Vec<Record<'_>>) {
        let (mut whole, mut deltas) = (None, Vec::new());
        for (write, _) in self
            .writes
            .iter()
            .filter(|(it, _)| it.key == *key && !it.is_keyless)
        {
            match self.delta(write.lsn) {
                Some(delta) => deltas.push(delta),
                None => (whole, deltas) = (Some(write.lsn), Vec::new()),
            }
        }
        (whole, deltas)
    }

    /// The write that gives a key this version.
    pub(super) fn lsn_of(&self, key: &Key, version: Version) -> Option<Lsn> {
        let mut writes = self.writes.iter().rev();
        let found = writes.find(|(it, _)| it.newest.version == version && it.key == *key);
        found.map(|(it, _)| it.lsn)
    }

    pub(super) fn has_deltas(&self) -> bool {
        !self.deltas.is_empty()
    }

    /// Whether a flush may be in flight.
    #[inline]
    pub(super) const fn has_flushes(&self) -> bool {
        self.last_flush >= self.first
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = Key> {
        self.writes
            .iter()
            .filter(|(it, _)| !it.is_keyless)
            .map(|(it, _)| it.key)
    }

    pub(super) fn has_slot(&self, slot: Slot) -> bool {
        let of = |write: &Write| write.slot.unwrap_or_else(|| write.key.slot());
        self.writes.iter().any(|(write, _)| of(write) == slot)
    }

    /// Adds a write that changes no record at its commit.
    pub(super) fn push_keyless(&mut self, lsn: Lsn, slot: Slot) {
        let slot = Some(slot);
        self.push(Write {
            lsn,
            slot,
            ..Write::DROP
        });
    }

    /// Removes the first writes, which the log has committed with all lsns up to `last`.
    pub(super) fn commit(&mut self, count: usize, last: Lsn) {
        self.first += count as u64;
        if count < self.writes.len() {
            self.writes.drain(..count);
        } else {
            // The next writes begin at the start of the memory again, which is in the cache.
            self.writes.clear();
            self.buckets.truncate(BUCKETS_KEPT);
        }
        while pop_kept(&mut self.values, last).is_some() {}
        while pop_kept(&mut self.names, last).is_some() {}
        while let Some((lsn, delta)) = pop_kept(&mut self.deltas, last) {
            self.drafts.commit(&record_of(&delta).key, lsn);
        }
    }

    /// Removes the writes from `from` on, and passes each to `forgotten`.
    pub(super) fn drop_from(&mut self, from: Lsn, mut forgotten: impl FnMut(&Write)) {
        let kept = self.writes.partition_point(|(write, _)| write.lsn < from);
        self.values.retain(|(lsn, ..)| *lsn < from);
        self.names.retain(|(lsn, ..)| *lsn < from);
        self.deltas.retain(|(lsn, _)| *lsn < from);
        self.drafts = Drafts::default();
        let dropped = self.writes.drain(kept..);
        dropped.for_each(|(write, _)| forgotten(&write));
        self.rebuild(self.buckets.len());
    }

    /// Builds a new table with so many `buckets` from the writes.
    #[cold]
    fn rebuild(&mut self, buckets: usize) {
        (self.buckets, self.last_flush) = (vec![0; buckets], 0);
        for (write, _) in std::mem::take(&mut self.writes) {
            self.push(write);
        }
    }

    #[inline(always)]
    pub(super) fn find(&self, hash: u64, key: &Key) -> Option<&Write> {
        if self.writes.is_empty() {
            return None;
        }
        let mut number = self.buckets[self.bucket(hash)];
        loop {
            let (write, before) = self.numbered(number)?;
            if write.is_of(hash, key) {
                return Some(write);
            }
            number = *before;
        }
    }

    /// The write with this number, unless it is committed.
    #[inline(always)]
    fn numbered(&self, number: u64) -> Option<&(Write, u64)> {
        self.writes.get(number.checked_sub(self.first)? as usize)
    }

    fn next_number(&self) -> u64 {
        self.first + self.writes.len() as u64
    }

    #[inline(always)]
    fn bucket(&self, hash: u64) -> usize {
        hash as usize & (self.buckets.len() - 1)
    }
}

impl Write {
    const DROP: Self = Self {
        lsn: Lsn(0),
        is_keyless: true,
        probe: Probe::of(0),
        key: Key::from_bytes([0; KEY_BYTES]),
        slot: None,
        newest: Newest {
            version: Version {
                stamp: 0,
                source: 0,
            },
            end_ms: 0,
        },
        promise: None,
        end_bytes: 0,
    };

    #[inline]
    fn is_of(&self, hash: u64, key: &Key) -> bool {
        self.probe.hash() == hash && self.key == *key
    }
}

/// A part of some writes, in the order of their lsns.
type Kept<T> = VecDeque<(Lsn, T)>;

fn find_kept<T>(kept: &Kept<T>, lsn: Lsn) -> Option<&T> {
    Some(&kept[kept.binary_search_by_key(&lsn, |it| it.0).ok()?].1)
}

#[inline]
fn pop_kept<T>(kept: &mut Kept<T>, upto: Lsn) -> Option<(Lsn, T)> {
    kept.front().filter(|it| it.0 <= upto)?;
    pop_and_rewind(kept)
}

const BUCKETS_MIN: usize = 64;

/// The table shrinks to this length when it is empty, so that it stays in the cache.
const BUCKETS_KEPT: usize = 4096;

/// With so many buckets, the processor guesses right that a bucket is empty.
const BUCKETS_PER_WRITE: usize = 4;

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    #[test]
    fn a_value_is_kept_until_its_write_is_committed_or_dropped() {
        let mut in_flight = InFlight::new();
        for lsn in 1..=3 {
            in_flight.push(Write {
                lsn: Lsn(lsn),
                ..Write::DROP
            });
            in_flight.keep_value((lsn, Kind::Hash), b"value");
        }
        in_flight.commit(1, Lsn(1));
        in_flight.drop_from(Lsn(3), |_| {});
        assert_eq!(
            [1, 2, 3].map(|lsn| in_flight.value(Lsn(lsn))),
            [None, Some(((2, Kind::Hash), &b"value"[..])), None]
        );
    }

    use crate::store::record::Record;

    fn key(tag: u64) -> Key {
        let mut bytes = [0; 32];
        bytes[..8].copy_from_slice(&tag.to_le_bytes());
        Key::from_bytes(bytes)
    }

    /// Few hashes, so that keys share them and chains are long.
    fn write(lsn: u64, tag: u64) -> Write {
        Write {
            lsn: Lsn(lsn),
            is_keyless: false,
            probe: Probe::of(tag / 3 * 5),
            key: key(tag),
            slot: None,
            newest: Newest::of(&Record::tombstone(key(tag), Version::default(), lsn)),
            promise: None,
            end_bytes: 0,
        }
    }

    fn last(in_flight: &InFlight, tag: u64) -> Option<u64> {
        let write = write(0, tag);
        let last = in_flight
            .last(write.probe.hash(), &write.key)
            .map(|last| last.lsn.0);
        assert_eq!(
            in_flight.contains(write.probe.hash(), &write.key),
            last.is_some()
        );
        last
    }

    fn agrees(in_flight: &InFlight, model: &VecDeque<Write>, tags: u64) {
        let mut lasts = BTreeMap::new();
        for write in model {
            lasts.insert(write.key, write.lsn.0);
        }
        for tag in 0..tags {
            assert_eq!(
                last(in_flight, tag),
                lasts.get(&key(tag)).copied(),
                "key {tag}"
            );
        }
        assert_eq!(in_flight.len(), model.len());
    }

    #[test]
    fn it_agrees_with_a_model() {
        let (mut in_flight, mut model) = (InFlight::new(), VecDeque::new());
        let (tags, mut lsn, mut dice) = (300, 0, 1u64);
        for _ in 0..6_000 {
            dice = dice
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            let roll = dice >> 33;
            match roll % 16 {
                0 => {
                    let from = u64::saturating_sub(lsn, roll / 16 % 40);
                    let mut forgotten = Vec::new();
                    in_flight.drop_from(Lsn(from), |write| forgotten.push(write.lsn.0));
                    let kept = model.partition_point(|write: &Write| write.lsn.0 < from);
                    let want: Vec<u64> = model.drain(kept..).map(|write| write.lsn.0).collect();
                    assert_eq!(forgotten, want);
                    agrees(&in_flight, &model, tags);
                }
                1..=7 => {
                    let first = in_flight.iter().next().map(|write| write.lsn);
                    assert_eq!(first, model.pop_front().map(|write| write.lsn));
                    if let Some(lsn) = first {
                        in_flight.commit(1, lsn);
                    }
                }
                _ => {
                    lsn += 1 + roll / 16 % 3;
                    let write = write(lsn, roll / 64 % tags);
                    in_flight.push(write);
                    model.push_back(write);
                }
            }
        }
        agrees(&in_flight, &model, tags);
        in_flight.commit(in_flight.len(), Lsn(lsn));
        agrees(&in_flight, &VecDeque::new(), tags);
    }

    #[test]
    fn the_last_write_says_what_the_next_one_finds() {
        let mut in_flight = InFlight::new();
        in_flight.push(write(4, 1));
        let found = in_flight.last(write(0, 1).probe.hash(), &key(1));
        let want = Last {
            lsn: Lsn(4),
            is_delete: true,
            newest: write(4, 1).newest,
            before: Before::Deleted,
        };
        assert_eq!(found, Some(want));
    }
}
