//! The data of a run, shared by all threads: keys, values, and one bit for each key that is known
//! to be stored.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use proto::key::Key;

use crate::workload::counters::Counters;
use crate::workload::inserts::Inserts;
use crate::workload::keyspace::{self, Popularity};
use crate::workload::payload::{Payloads, ValueSizes, Wrong};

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

pub(crate) struct Dataset {
    data_seed: u64,
    payloads: Payloads,
    /// One bit for each key, set when a write of it is confirmed. Bits are never cleared, so
    /// threads need no memory ordering: a thread that sees a bit late skips one check but reports
    /// no false loss.
    stored: Box<[AtomicU64]>,
    /// The last write of each key; empty without churn.
    last: Box<[Mutex<LastWrite>]>,
    /// Empty unless the writes are increments.
    pub(crate) counters: Counters,
    /// The keys that the run adds.
    pub(crate) inserts: Inserts,
    /// Whether values never expire. A missing value counts as lost only if this is true.
    pub(crate) lasting: bool,
}

/// The last write of a key, as far as it is known.
#[derive(Default)]
struct LastWrite {
    /// Its number. 0 if it is not known, because it failed or had others beside it.
    sequence: u64,
    /// Writes without an answer yet.
    under_way: u32,
    /// Whether one of them had others beside it.
    is_mixed: bool,
}

impl Dataset {
    /// Like `new`, and remembers the last write of each key.
    pub(crate) fn with_last_writes(data: &Data) -> Self {
        Self {
            last: (0..data.keys).map(|_| Mutex::default()).collect(),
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
            payloads: Payloads::new(data.data_seed),
            stored: (0..words).map(|_| AtomicU64::new(0)).collect(),
            last: Box::default(),
            counters: Counters::default(),
            inserts: Inserts::new(data.keys, room),
            lasting: data.ttl_s == 0,
        }
    }

    pub(crate) fn key(&self, index: u64) -> Key {
        keyspace::key(self.data_seed, index)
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
    fn mark_stored(&self, index: u64) {
        let bit = 1 << (index % 64);
        let word = &self.stored[(index / 64) as usize];
        // Most writes go to keys that are already marked, and a plain read is cheaper than an
        // atomic write.
        if word.load(Ordering::Relaxed) & bit == 0 {
            word.fetch_or(bit, Ordering::Relaxed);
        }
    }

    /// Whether a read of key `index` that starts now must find a value.
    pub(crate) fn must_exist(&self, index: u64) -> bool {
        let bit = 1 << (index % 64);
        self.lasting && self.stored[(index / 64) as usize].load(Ordering::Relaxed) & bit != 0
    }

    /// Called when a write of key `index` is sent.
    pub(crate) fn begin_write(&self, index: u64) {
        let Some(last) = self.last.get(index as usize) else {
            return;
        };
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        last.is_mixed |= last.under_way > 0;
        last.under_way += 1;
    }

    /// Called when the write `sequence` of key `index` has ended.
    pub(crate) fn end_write(&self, index: u64, sequence: u64, is_stored: bool) {
        if is_stored {
            self.mark_stored(index);
        }
        self.inserts.end(index);
        let Some(last) = self.last.get(index as usize) else {
            return;
        };
        let mut last = last.lock().unwrap_or_else(PoisonError::into_inner);
        let is_known = is_stored && !last.is_mixed;
        last.sequence = if is_known { sequence } else { 0 };
        last.under_way -= 1;
        last.is_mixed &= last.under_way > 0;
    }

    /// The write whose value key `index` must have now; 0 if that is not known.
    pub(crate) fn last_write(&self, index: u64) -> u64 {
        let last = self.last.get(index as usize);
        let last = last.map(|it| it.lock().unwrap_or_else(PoisonError::into_inner));
        last.filter(|last| last.under_way == 0)
            .map_or(0, |last| last.sequence)
    }

    /// Whether key `index` must have the value of another write than `found`.
    pub(crate) fn is_outdated(&self, index: u64, found: u64) -> bool {
        self.has_missed(index, self.last_write(index), found)
    }

    /// Whether a read has missed the write `last`, which was the last one when the read began. If
    /// another write has begun since then, the read is not judged.
    pub(crate) fn has_missed(&self, index: u64, last: u64, found: u64) -> bool {
        last != 0 && found != 0 && found != last && self.last_write(index) == last
    }
}

/// The most keys that a run can add. With one bit for each, they take 16 MiB.
const INSERTS_MAX: u64 = 1 << 27;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_value_that_a_later_write_replaced_is_outdated() {
        let data = Dataset::with_last_writes(&Data {
            keys: 1,
            popularity: Popularity::Uniform,
            data_seed: 1,
            sizes: ValueSizes::Fixed(64),
            ttl_s: 0,
        });
        let write = |sequence, is_stored| {
            data.begin_write(0);
            data.end_write(0, sequence, is_stored);
        };
        write(1, true);
        write(2, true);
        assert!(data.is_outdated(0, 1) && !data.is_outdated(0, 2));
        write(3, false);
        assert!(
            !data.is_outdated(0, 2),
            "nobody knows whether it was stored"
        );
        data.begin_write(0);
        write(5, true);
        data.end_write(0, 4, true);
        assert!(!data.is_outdated(0, 4), "two writes at once have no order");
        write(6, true);
        assert!(data.is_outdated(0, 5));
        data.begin_write(0);
        assert!(!data.has_missed(0, 6, 7), "a read may see a new write");
        data.end_write(0, 7, true);
        assert!(!data.has_missed(0, 6, 6) && !data.has_missed(0, 6, 7));
        assert!(data.has_missed(0, 7, 6));
    }
}
