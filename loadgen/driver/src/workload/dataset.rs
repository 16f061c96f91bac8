//! The data of a run, shared by all threads: keys, values, and what is known about their writes.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;

use proto::key::Key;

use crate::workload::counters::Counters;
use crate::workload::inserts::Inserts;
use crate::workload::keyspace::{self, Popularity};
use crate::workload::payload::{Payloads, ValueSizes, Wrong};
use crate::workload::prefix::KeyPrefix;
use crate::workload::writes::Writes;

/// The keys and values that a run reads and writes.
#[derive(Clone, PartialEq, Debug)]
pub struct Data {
    pub keys: u64,
    pub popularity: Popularity,
    /// Keys and values are computed from this seed.
    pub data_seed: u64,
    pub sizes: ValueSizes,
    /// Lifetime of values; 0: the node decides.
    pub ttl_s: u16,
}

pub struct Dataset {
    data_seed: u64,
    pub(crate) prefix: Option<KeyPrefix>,
    payloads: Payloads,
    /// One bit for each key, set when a write of it is confirmed. Bits are never cleared, so
    /// threads need no memory ordering: a thread that sees a bit late skips one check but reports
    /// no false loss.
    stored: Box<[AtomicU64]>,
    /// Keys that had a write with an unknown outcome before any was confirmed.
    maybe_stored: Mutex<BTreeSet<u64>>,
    /// The writes of the first keys. Reads of the others are not checked for old values.
    watched: Box<[Mutex<Writes>]>,
    /// The number of reads that have found a value which another run wrote during this one.
    foreign: AtomicU64,
    /// The sequence numbers of each thread count from here. Each run draws its own start, and so
    /// knows its own values.
    pub(crate) first_count: u64,
    /// Empty unless the writes are increments.
    pub(crate) counters: Counters,
    /// The keys that the run adds.
    pub inserts: Inserts,
    /// Whether the run gives its values no lifetime.
    pub(crate) lasting: bool,
    /// The time from which the targets may evict such values, or let them expire.
    pub(crate) kept_until: OnceLock<Instant>,
    excused: AtomicU64,
}

impl Dataset {
    /// Like `new`, and checks at most `keys_max` keys for old values.
    pub(crate) fn watching(data: &Data, keys_max: u64) -> Self {
        let keys = 0..data.keys.min(keys_max);
        Self {
            watched: keys.map(|_| Mutex::default()).collect(),
            ..Self::new(data)
        }
    }

    /// Counters have keys of their own, because INCR fails on the values that other runs leave.
    pub(crate) fn with_counters(data: &Data) -> Self {
        Self {
            data_seed: !data.data_seed,
            counters: Counters::new(data.keys),
            ..Self::new(data)
        }
    }

    pub(crate) fn new(data: &Data) -> Self {
        let room = match data.popularity {
            Popularity::Latest { .. } => INSERTS_MAX,
            _ => 0,
        };
        let words = (data.keys + room).div_ceil(64);
        Self {
            data_seed: data.data_seed,
            prefix: None,
            payloads: Payloads::new(data.data_seed),
            stored: (0..words).map(|_| AtomicU64::new(0)).collect(),
            maybe_stored: Mutex::default(),
            watched: Box::default(),
            foreign: AtomicU64::new(0),
            first_count: rand::random_range(0..1 << (super::THREAD_SHIFT - 1)),
            counters: Counters::default(),
            inserts: Inserts::new(data.keys, room),
            lasting: data.ttl_s == 0,
            kept_until: OnceLock::new(),
            excused: AtomicU64::new(0),
        }
    }

    pub(crate) fn key(&self, index: u64) -> Key {
        let key = keyspace::key(self.data_seed, index);
        self.prefix.as_ref().map_or(key, |it| it.spell(&key))
    }

    /// Appends the value that write `sequence` stores under key `index`.
    #[inline]
    pub(crate) fn value(&self, out: &mut Vec<u8>, index: u64, sequence: u64, bytes: u32) {
        self.payloads.write(out, index, sequence, bytes as usize);
    }

    /// See [`Payloads::verify`].
    #[inline]
    pub(crate) fn verify(&self, index: u64, value: &[u8]) -> Result<u64, Wrong> {
        self.payloads.verify(index, value)
    }

    /// Called when a write of key `index` is confirmed.
    pub fn mark_stored(&self, index: u64) {
        let bit = 1 << (index % 64);
        let word = &self.stored[(index / 64) as usize];
        // Most writes go to keys that are already marked, and a plain read is cheaper than an
        // atomic write.
        if word.load(Ordering::Relaxed) & bit == 0 {
            word.fetch_or(bit, Ordering::Relaxed);
        }
    }

    /// Called when a write of key `index` may have been applied.
    pub(crate) fn mark_maybe_stored(&self, index: u64) {
        if !self.is_stored(index) {
            lock(&self.maybe_stored).insert(index);
        }
    }

    fn is_stored(&self, index: u64) -> bool {
        self.stored[(index / 64) as usize].load(Ordering::Relaxed) & 1 << (index % 64) != 0
    }

    /// Whether a read of key `index` that starts now must find a value, unless that may be dropped.
    pub(crate) fn must_exist(&self, index: u64) -> bool {
        self.lasting && self.is_stored(index)
    }

    /// Whether the targets have a right to lack a stored value by now. Such absences are counted apart.
    pub(crate) fn excuse_absence(&self) -> bool {
        let is_excused = self
            .kept_until
            .get()
            .is_some_and(|it| *it <= Instant::now());
        self.excused.fetch_add(is_excused.into(), Ordering::Relaxed);
        is_excused
    }

    pub fn excused_absences(&self) -> u64 {
        self.excused.load(Ordering::Relaxed)
    }

    /// The keys to which the run may have given a value.
    pub fn written_keys(&self) -> impl Iterator<Item = u64> {
        let words = (0..).step_by(64).zip(&self.stored);
        let words = words.filter(|(_, word)| word.load(Ordering::Relaxed) != 0);
        let stored = words.flat_map(|(first, _)| first..first + 64);
        let others = lock(&self.maybe_stored).clone().into_iter();
        let others = others.filter(|index| !self.is_stored(*index));
        stored.filter(|index| self.is_stored(*index)).chain(others)
    }

    /// The writes of key `index`, if it is checked for old values.
    pub(crate) fn writes(&self, index: u64) -> Option<MutexGuard<'_, Writes>> {
        self.watched.get(index as usize).map(lock)
    }

    /// Whether the value of write `found` is old for a read that begins and ends now.
    pub(crate) fn is_outdated(&self, index: u64, found: u64, stamp: Option<u64>) -> bool {
        let floor = self.writes(index).map_or(0, |writes| writes.floor());
        self.observe(index, floor, found, stamp)
    }

    /// See [`Writes::observe`]. `found` is 0 for a value that is too short to name its write. `stamp` is
    /// that of its version, if the protocol tells it.
    pub(crate) fn observe(&self, index: u64, floor: u64, found: u64, stamp: Option<u64>) -> bool {
        let Some(mut writes) = self.writes(index).filter(|_| found != 0) else {
            return false;
        };
        if writes.is_own(found) {
            return writes.observe(floor, found);
        }
        // Until a write of this run is confirmed, the key may hold the value of any earlier one.
        if floor == 0 {
            return false;
        }
        let is_old = stamp.is_some_and(|it| writes.predates(it));
        self.foreign
            .fetch_add(u64::from(!is_old), Ordering::Relaxed);
        is_old
    }

    pub fn foreign_values(&self) -> u64 {
        self.foreign.load(Ordering::Relaxed)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The most keys that a run can add. With one bit for each, they take 16 MiB.
const INSERTS_MAX: u64 = 1 << 27;

#[cfg(test)]
mod tests {
    use super::*;

    const DATA: Data = Data {
        keys: 200,
        popularity: Popularity::Uniform,
        data_seed: 1,
        sizes: ValueSizes::Fixed(64),
        ttl_s: 0,
    };

    #[test]
    fn a_value_of_another_run_is_old_only_if_its_version_is_from_before_this_run() {
        let data = Dataset::watching(&DATA, 1);
        assert!(!data.is_outdated(0, 99, Some(1)));
        for sequence in [5, 6] {
            let mut writes = data.writes(0).unwrap();
            let began = writes.begin(sequence);
            writes.note_stamp(sequence * 10);
            writes.confirm(sequence, began);
        }
        assert_eq!(
            [0, 5, 6].map(|it| data.is_outdated(0, it, None)),
            [false, true, false]
        );
        let found = [Some(49), Some(61), None].map(|it| data.is_outdated(0, 99, it));
        assert_eq!((found, data.foreign_values()), ([true, false, false], 2));
    }

    #[test]
    fn a_key_with_an_unknown_outcome_is_written_but_need_not_exist() {
        let data = Dataset::new(&DATA);
        for index in [3, 199] {
            data.mark_maybe_stored(index);
        }
        for index in [3, 64] {
            data.mark_stored(index);
        }
        assert!(data.written_keys().eq([3, 64, 199]));
        assert!(data.must_exist(3) && !data.must_exist(199));
    }
}
