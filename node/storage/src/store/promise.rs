//! Promises: memory that is reserved for writes in flight. A put is checked against the memory cap
//! when it arrives, but is stored only when its record is committed. At that time there must be
//! room for it.
//!
//! All promises together cover the memory that the writes in flight may take in addition, even if
//! some writes are dropped or records expire meanwhile. A write that replaces a value of about the
//! same length reuses its slot and needs no promise, but then the old record must not be removed
//! before.

use proto::time::Now;

use super::delta::Delta;
use super::filing::Place;
use super::record::Record;
use super::slab::Slab;
use super::{Origin, Probe, PutError, PutOutcome, Store};

/// The memory that is promised to a write in flight. [`Store::put_promised`] or [`Store::release`]
/// ends the promise.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Promise {
    body_bytes: u32,
    takes: Takes,
}

/// The memory that a write takes when it is applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Takes {
    /// None: it reuses the slot of the record that it replaces.
    Nothing,
    /// A slot of the slab. The key is in the index already.
    Place,
    /// A slot of the slab, and an entry in the index.
    PlaceAndEntry,
    /// So many times [`GROWTH_BYTES`], because a delta makes a long record longer.
    Growth(u16),
}

const GROWTH_BYTES: usize = 512;

/// The record of a key just before a write is applied.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Before {
    /// The record that the store has now, if any.
    Held,
    /// A record in flight, with this many bytes after its head.
    Put(u32),
    /// No record, because a delete is in flight.
    Deleted,
}

impl Store {
    /// Reserves memory for a record with `body_bytes` after its head.
    #[inline(always)]
    pub(crate) fn promise(
        &mut self,
        place: &Place,
        body_bytes: usize,
        before: Before,
    ) -> Result<Promise, PutError> {
        let old_bytes = match before {
            // Do not count on the slot of a tombstone, which may be dropped at any time.
            Before::Held => place
                .handle
                .map(|handle| self.slab.slot(handle))
                .filter(|slot| !slot.is_tombstone())
                .map(|slot| slot.body_bytes()),
            Before::Put(bytes) => usize::try_from(bytes).ok(),
            Before::Deleted => None,
        };
        let takes = match old_bytes {
            Some(old_bytes) if Slab::fits(old_bytes, body_bytes) => Takes::Nothing,
            Some(_) => Takes::Place,
            None => Takes::PlaceAndEntry,
        };
        let body_bytes = u32::try_from(body_bytes).expect("records are bounded");
        let promise = Promise { body_bytes, takes };
        if takes != Takes::Nothing {
            self.set_aside(place, promise)?;
        }
        Ok(promise)
    }

    /// The same for any value. Many deltas of a long value may be in flight, so each of them reserves
    /// only the bytes that it adds.
    #[inline]
    pub(crate) fn promise_for(
        &mut self,
        place: &Place,
        record: &Record<'_>,
        before: Before,
    ) -> Result<Promise, PutError> {
        let body_bytes = record.stored_bytes();
        let base_bytes = Delta::of(record).and_then(|_| match before {
            Before::Held => Some(self.slab.slot(place.handle?).body_bytes()),
            Before::Put(bytes) => Some(bytes as usize),
            Before::Deleted => None,
        });
        let Some(base_bytes) = base_bytes.filter(|it| Slab::is_long(body_bytes.min(*it))) else {
            return self.promise(place, body_bytes, before);
        };
        let takes = match body_bytes.saturating_sub(base_bytes).div_ceil(GROWTH_BYTES) {
            0 => Takes::Nothing,
            units => Takes::Growth(u16::try_from(units).expect("records are bounded")),
        };
        let promise = Promise {
            body_bytes: body_bytes as u32,
            takes,
        };
        if takes != Takes::Nothing {
            self.set_aside(place, promise)?;
        }
        Ok(promise)
    }

    /// The promise for a record that renews the value at `place`; `None` for any other record.
    #[inline(always)]
    pub(crate) fn renewal(&self, place: &Place, record: &Record<'_>, now: Now) -> Option<Promise> {
        let old = self.slab.slot(place.handle?);
        old.is_renewed_by(record, now.wall_ms).then(|| Promise {
            body_bytes: record.body_bytes() as u32,
            takes: Takes::Nothing,
        })
    }

    #[inline(never)]
    fn set_aside(&mut self, place: &Place, promise: Promise) -> Result<(), PutError> {
        let has_number = self.slab.has_number();
        let has_room = promise.takes != Takes::PlaceAndEntry || self.index.has_room(place.hash);
        match promise.takes {
            Takes::Growth(units) => self
                .slab
                .promise_growth(i64::from(units) * GROWTH_BYTES as i64),
            _ => self.slab.promise(promise.len()),
        }
        self.promised_entries += u64::from(promise.takes == Takes::PlaceAndEntry);
        let bytes_used = self.bytes_used() - self.slab.spare_bytes();
        let needed = self.promised_growth();
        let fits = bytes_used + needed <= self.terms.cap;
        if fits && has_number && has_room {
            return Ok(());
        }
        self.release(promise);
        if !fits && self.borrow(bytes_used + needed) {
            return self.set_aside(place, promise);
        }
        Err(self.full(bytes_used, needed))
    }

    #[inline(always)]
    pub(crate) fn release(&mut self, promise: Promise) {
        match promise.takes {
            Takes::Nothing => {}
            Takes::Growth(units) => self
                .slab
                .promise_growth(-i64::from(units) * GROWTH_BYTES as i64),
            Takes::Place | Takes::PlaceAndEntry => self.slab.release(promise.len()),
        }
        self.promised_entries -= u64::from(promise.takes == Takes::PlaceAndEntry);
    }

    /// Stores a record whose memory was promised, unless the key has this version or a newer one.
    #[inline(always)]
    pub(crate) fn put_promised(
        &mut self,
        probe: Probe,
        record: &Record<'_>,
        promise: Promise,
        origin: Origin,
        now: Now,
    ) -> PutOutcome {
        self.release(promise);
        if self.renew(self.guessed(probe), record, origin, now) {
            return PutOutcome::Replaced;
        }
        self.file_promised(probe, record, promise, origin, now)
    }

    #[inline(never)]
    fn file_promised(
        &mut self,
        probe: Probe,
        record: &Record<'_>,
        promise: Promise,
        origin: Origin,
        now: Now,
    ) -> PutOutcome {
        let place = self.place(probe, &record.key);
        if self.has_newer(&place, record, now) {
            return PutOutcome::Stale;
        }
        assert!(
            !self.lacks_base(&place, record),
            "the base of a delta in flight stays"
        );
        if promise.takes != Takes::Nothing
            && self.bytes_used() + self.growth(promise.len(), None) > self.terms.cap
        {
            self.slab.drop_spare();
        }
        let outcome = self.file(&place, record, origin, now);
        if self.bytes_used() > self.terms.cap {
            self.slab.drop_spare();
        }
        outcome
    }

    /// The most memory that all promised records may add, in bytes.
    pub fn promised_growth(&self) -> u64 {
        self.slab.promised_growth() + self.index.growth_of_many(self.promised_entries)
    }
}

impl Promise {
    /// Bytes of the record after its head.
    pub(crate) const fn body_bytes(self) -> u32 {
        self.body_bytes
    }

    fn len(self) -> usize {
        usize::try_from(self.body_bytes).expect("records are bounded")
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;
    use std::time::Duration;

    use proptest::prelude::*;
    use proto::version::Version;

    use super::*;
    use crate::store::Segments;
    use crate::store::StoreLimits;
    use proto::key::Key;

    /// Memory of the slots' lists, which every store has.
    const SLOT_LISTS_BYTES: u64 = 64 * 1024;

    #[derive(Clone, Debug)]
    enum Op {
        Put {
            key: u16,
            ttl_ms: u64,
            len: usize,
        },
        Delete {
            key: u16,
        },
        /// So many writes become durable.
        Apply {
            count: usize,
        },
        /// So many of the last writes are given up.
        Drop {
            count: usize,
        },
        Pass {
            ms: u64,
        },
        Sweep,
    }

    struct Write {
        key: Key,
        version: Version,
        expiry_ms: u64,
        len: usize,
        /// None for a deletion.
        promise: Option<Promise>,
    }

    struct Run {
        store: Store,
        in_flight: VecDeque<Write>,
        now: Now,
        stamp: u64,
        refused: u32,
    }

    fn key(tag: u16) -> Key {
        let mut bytes = [0; 32];
        bytes[..2].copy_from_slice(&tag.to_be_bytes());
        Key::from_bytes(bytes)
    }

    impl Run {
        /// A store with `memory_max` bytes for its records.
        fn new(memory_max: u64, seed: u64) -> Self {
            let memory_max = memory_max + SLOT_LISTS_BYTES;
            Self {
                store: Store::new(StoreLimits { memory_max }, seed),
                in_flight: VecDeque::new(),
                now: Now::at_ms(1_000_000),
                stamp: 0,
                refused: 0,
            }
        }

        fn run(&mut self, op: &Op) {
            match *op {
                Op::Put { key, ttl_ms, len } => self.begin(key, ttl_ms, Some(len)),
                Op::Delete { key } => self.begin(key, 0, None),
                Op::Apply { count } => {
                    (0..count.min(self.in_flight.len())).for_each(|_| self.apply());
                }
                Op::Drop { count } => {
                    for _ in 0..count {
                        let given_up = self.in_flight.pop_back();
                        let promise = given_up.and_then(|write| write.promise);
                        promise.into_iter().for_each(|it| self.store.release(it));
                    }
                }
                Op::Pass { ms } => {
                    self.now.wall_ms += ms;
                    self.now.mono += Duration::from_millis(ms);
                }
                Op::Sweep => {
                    let in_flight = &self.in_flight;
                    let is_in_use = |_, key: &Key| in_flight.iter().any(|it| it.key == *key);
                    self.store.sweep(
                        self.now,
                        crate::slice::Slice::of(64),
                        Segments::NONE,
                        is_in_use,
                        |_| {},
                    );
                }
            }
            self.check();
        }

        fn begin(&mut self, tag: u16, ttl_ms: u64, len: Option<usize>) {
            let key = key(tag);
            let last = self.in_flight.iter().rev().find(|write| write.key == key);
            let before = match last {
                None => Before::Held,
                Some(Write { promise: None, .. }) => Before::Deleted,
                Some(write) => Before::Put(u32::try_from(write.len).unwrap()),
            };
            let place = self.store.place(self.store.probe(&key), &key);
            let promise = len.map(|len| self.store.promise(&place, len, before));
            let Ok(promise) = promise.transpose() else {
                self.refused += 1;
                return;
            };
            self.stamp += 1;
            let version = Version {
                stamp: self.stamp,
                source: 1,
            };
            let expiry_ms = if ttl_ms == 0 {
                0
            } else {
                self.now.wall_ms + ttl_ms
            };
            self.in_flight.push_back(Write {
                key,
                version,
                expiry_ms,
                len: len.unwrap_or(0),
                promise,
            });
        }

        fn apply(&mut self) {
            let Some(write) = self.in_flight.pop_front() else {
                return;
            };
            let Some(promise) = write.promise else {
                let end_ms = self.now.wall_ms + 1_500;
                let tombstone = Record::tombstone(write.key, write.version, end_ms);
                self.store.bury(&tombstone, Origin::default(), self.now);
                return;
            };
            let value = vec![1; write.len];
            let record = Record::new(write.key, write.version, write.expiry_ms, &value);
            let probe = self.store.probe(&record.key);
            self.store
                .put_promised(probe, &record, promise, Origin::default(), self.now);
            self.check();
        }

        fn check(&self) {
            let (used, most) = (self.store.bytes_used(), self.store.memory_max());
            assert!(used <= most, "{used} bytes of {most}");
        }
    }

    fn op(keys: u16) -> impl Strategy<Value = Op> {
        let len = prop_oneof![3 => 0..300usize, 1 => 500..2100usize, 1 => 4000..9000usize];
        let ttl_ms = prop_oneof![2 => Just(0u64), 1 => 1..3_000u64];
        prop_oneof![
            24 => (0..keys, ttl_ms, len)
                .prop_map(|(key, ttl_ms, len)| Op::Put { key, ttl_ms, len }),
            4 => (0..keys).prop_map(|key| Op::Delete { key }),
            3 => (1..60usize).prop_map(|count| Op::Apply { count }),
            1 => (1..40usize).prop_map(|count| Op::Drop { count }),
            1 => (0..2_000u64).prop_map(|ms| Op::Pass { ms }),
            1 => Just(Op::Sweep),
        ]
    }

    fn runs(ops: &[Op], memory_max: u64, seed: u64) {
        let mut run = Run::new(memory_max, seed);
        ops.iter().for_each(|op| run.run(op));
        run.run(&Op::Apply { count: ops.len() });
        assert_eq!(
            run.store.promised_growth(),
            0,
            "every promise was given back"
        );
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / crate::SWEEP_STEP, failure_persistence: None, ..Default::default() })]

        #[test]
        fn what_was_admitted_fits_when_it_comes(
            ops in proptest::collection::vec(op(48), 1..400),
            memory_max in 60_000..600_000u64,
            seed: u64,
        ) {
            runs(&ops, memory_max, seed);
        }

        #[test]
        fn so_it_does_while_the_index_grows(
            ops in proptest::collection::vec(op(u16::MAX), 1..1_500),
            memory_max in 100_000..1_500_000u64,
            seed: u64,
        ) {
            runs(&ops, memory_max, seed);
        }
    }

    /// Small records alone: the index splits while thousands of writes are in flight.
    #[test]
    fn thousands_of_small_writes_in_flight_fit() {
        let caps = [1_500_000, 300_000, 700_000, 3_000_000];
        for memory_max in caps.into_iter().step_by(crate::SWEEP_STEP as usize) {
            let mut run = Run::new(memory_max, 9);
            for round in 0..40u16 {
                for number in 0..1_000 {
                    run.begin(round * 1_000 + number, 0, Some(8));
                }
                run.run(&Op::Apply { count: 700 });
            }
            run.run(&Op::Apply { count: usize::MAX });
            assert!(run.refused > 0, "the cap was reached");
            let used = run.store.bytes_used();
            assert!(used > memory_max * 3 / 4, "{used} of {memory_max} are used");
        }
    }

    #[test]
    fn at_the_cap_a_value_as_long_takes_the_place_of_the_old_one() {
        let mut run = Run::new(200_000, 3);
        while run.refused == 0 {
            let tag = u16::try_from(run.in_flight.len()).unwrap();
            run.begin(tag, 0, Some(100));
        }
        let count = run.in_flight.len();
        for _ in 0..3 {
            (0..10).for_each(|tag| run.begin(tag, 0, Some(100)));
        }
        assert_eq!((run.in_flight.len(), run.refused), (count + 30, 1));
        run.run(&Op::Apply { count: count + 30 });
        (0..10).for_each(|tag| run.begin(tag, 0, Some(99)));
        assert_eq!(run.refused, 1, "99 bytes lie where 100 did");
    }
}
