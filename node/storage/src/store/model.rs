//! The store against a model: a `BTreeMap` that does what the store should, under random
//! operations, with the store's parts compared with each other after every one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proptest::prelude::*;
use proto::version::Version;

use super::record::is_expired;
use super::*;

#[derive(Clone, Debug)]
enum Op {
    Put {
        key: u8,
        stamp: u64,
        ttl_ms: u64,
        /// How much longer than the value lives it hides older ones.
        more_ms: u64,
        len: usize,
    },
    Bury {
        key: u8,
        stamp: u64,
        ttl_ms: u64,
    },
    Remove {
        key: u8,
    },
    DropSlot {
        number: u16,
    },
    /// Both clocks go on.
    Pass {
        ms: u64,
    },
    /// The wall clock alone is set forward or back.
    Step {
        ms: i64,
    },
    Sweep {
        budget: usize,
    },
}

/// A record without its key.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Held {
    version: Version,
    expiry_ms: u64,
    end_ms: u64,
    value: Option<Vec<u8>>,
}

struct Run {
    store: Store,
    model: BTreeMap<Key, Held>,
    now: Now,
    has_stepped: bool,
}

/// The key with this tag. The keys share a few slots.
fn key(tag: u8) -> Key {
    let mut bytes = [tag; 32];
    (bytes[0], bytes[1], bytes[2]) = (0, 0, tag % SLOTS_USED);
    Key::from_bytes(bytes)
}

impl Held {
    fn of(record: &Record<'_>) -> Self {
        Self {
            version: record.version,
            expiry_ms: record.expiry_ms,
            end_ms: record.end_ms,
            value: record.value.map(<[u8]>::to_vec),
        }
    }

    fn is_shown(&self, wall_ms: u64) -> bool {
        self.value.is_some() && !is_expired(self.expiry_ms, wall_ms)
    }

    /// Whether it stays when `record` comes.
    fn stays(&self, record: &Record<'_>) -> bool {
        let rank = |version, end_ms: u64| (version, end_ms.wrapping_sub(1));
        rank(self.version, self.end_ms) >= rank(record.version, record.end_ms)
    }
}

impl Run {
    /// A run with `memory_max` bytes for records.
    fn new(memory_max: u64) -> Self {
        let memory_max = memory_max + SLOT_LISTS_BYTES;
        let mut store = Store::new(StoreLimits { memory_max }, 42);
        store.pins = Some(Box::new(super::pins::Pins::new()));
        Self {
            store,
            model: BTreeMap::new(),
            now: Now::at_ms(1_000_000_000),
            has_stepped: false,
        }
    }

    fn apply(&mut self, op: &Op) {
        let bytes_before = self.store.bytes_used();
        let mut may_grow = false;
        match *op {
            Op::Put {
                key: tag,
                stamp,
                ttl_ms,
                more_ms,
                len,
            } => {
                self.put(tag, stamp, (ttl_ms, more_ms), len);
                may_grow = true;
            }
            Op::Bury {
                key: tag,
                stamp,
                ttl_ms,
            } => {
                self.bury(tag, stamp, ttl_ms);
                may_grow = true;
            }
            Op::Remove { key: tag } => {
                let held = self.model.remove(&key(tag));
                let was_shown = held.is_some_and(|held| held.is_shown(self.now.wall_ms));
                assert_eq!(self.store.remove(&key(tag), self.now.wall_ms), was_shown);
            }
            Op::DropSlot { number } => {
                self.store.drop_slot(Slot::new(number));
                self.model.retain(|key, _| key.slot().number() != number);
            }
            Op::Pass { ms } => {
                self.now.wall_ms += ms;
                self.now.mono += Duration::from_millis(ms);
            }
            Op::Step { ms } => {
                self.now.wall_ms = self.now.wall_ms.saturating_add_signed(ms);
                self.has_stepped = true;
            }
            Op::Sweep { budget } => may_grow = self.sweep(budget),
        }
        let bytes = self.store.bytes_used();
        assert!(
            may_grow || bytes <= bytes_before,
            "removing takes no memory"
        );
        self.check();
    }

    /// The expected answer of the store to a record, if memory allows it.
    fn outcome(&self, record: &Record<'_>) -> PutOutcome {
        let wall_ms = self.now.wall_ms;
        match self.model.get(&record.key) {
            Some(held) if !is_forgotten(held.end_ms, wall_ms) && held.stays(record) => {
                PutOutcome::Stale
            }
            Some(held) if held.is_shown(wall_ms) => PutOutcome::Replaced,
            _ => PutOutcome::Inserted,
        }
    }

    fn put(&mut self, tag: u8, stamp: u64, (ttl_ms, more_ms): (u64, u64), len: usize) {
        let version = Version { stamp, source: 1 };
        let value = vec![stamp.to_le_bytes()[0]; len];
        let mut record = Record::new(key(tag), version, 0, &value);
        if ttl_ms != 0 {
            record.expiry_ms = self.now.wall_ms + ttl_ms;
            record.end_ms = record.expiry_ms + more_ms;
        }
        let want = self.outcome(&record);
        let (values, bytes_before) = (self.store.len(), self.store.bytes_used());
        let dropped = self.store.dropped_tombstones();
        let outcome = self.store.put(&record, self.now);
        self.forget_dropped(self.store.dropped_tombstones() - dropped);
        match outcome {
            Ok(outcome) => assert_eq!(outcome, want),
            Err(PutError::Full {
                bytes_used,
                needed,
                memory_max,
            }) => {
                assert!(bytes_used + needed > memory_max);
                assert_ne!(want, PutOutcome::Stale);
                assert_eq!((self.store.len(), self.store.tombstones()), (values, 0));
                assert!(self.store.bytes_used() <= bytes_before);
                return;
            }
            Err(error) => panic!("{error}"),
        }
        if want != PutOutcome::Stale {
            self.model.insert(record.key, Held::of(&record));
        }
    }

    /// Takes the tombstones out of the model that the store has dropped to make room for a value.
    fn forget_dropped(&mut self, dropped: u64) {
        let (store, before) = (&self.store, self.model.len());
        let is_held = |key: &Key| store.find(store.hash(key.as_bytes()), key).is_some();
        self.model
            .retain(|key, held| held.value.is_some() || is_held(key));
        let lost = before - self.model.len();
        assert!(
            lost as u64 <= dropped,
            "{lost} tombstones are gone, {dropped} were dropped"
        );
    }

    fn bury(&mut self, tag: u8, stamp: u64, ttl_ms: u64) {
        let version = Version { stamp, source: 1 };
        let record = Record::tombstone(key(tag), version, self.now.wall_ms + ttl_ms);
        let (want, dropped) = (self.outcome(&record), self.store.dropped_tombstones());
        let outcome = self.store.put(&record, self.now);
        if self.store.dropped_tombstones() > dropped {
            // There was no room for the tombstone: the older record is gone all the same.
            assert_ne!(want, PutOutcome::Stale);
            self.model.remove(&record.key);
            return;
        }
        assert_eq!(outcome, Ok(want));
        if want != PutOutcome::Stale {
            self.model.insert(record.key, Held::of(&record));
        }
    }

    /// Whether an expired value had to become a tombstone.
    fn sweep(&mut self, budget: usize) -> bool {
        let (before, dropped) = (self.store.len(), self.store.dropped_tombstones());
        let swept = self.store.advance(self.now, budget);
        assert_eq!(before - self.store.len(), swept.expired);
        assert!(swept.expired <= budget as u64);
        let (store, wall_ms) = (&self.store, self.now.wall_ms);
        let (mut buried, mut lost) = (0, 0);
        self.model.retain(|key, held| {
            let handle = store.find(store.hash(key.as_bytes()), key);
            let is_over = is_forgotten(held.expiry_ms, wall_ms);
            let Some(handle) = handle else {
                assert!(is_over, "{held:?} was swept too early");
                lost += u64::from(!is_forgotten(held.end_ms, wall_ms));
                return false;
            };
            if store.slab.slot(handle).is_tombstone() && held.value.is_some() {
                assert!(is_over, "{held:?} was swept too early");
                (held.expiry_ms, held.value) = (held.end_ms, None);
                buried += 1;
            }
            true
        });
        assert_eq!(store.dropped_tombstones() - dropped, lost);
        if !swept.has_more && !self.has_stepped {
            let second_ms = wall_ms / 1000 * 1000;
            let mut held = self.model.values();
            assert!(
                held.all(|held| !is_forgotten(held.expiry_ms, second_ms)),
                "a record that was due is gone"
            );
        }
        buried > 0
    }

    fn check(&self) {
        let wall_ms = self.now.wall_ms;
        let mut seen = BTreeMap::new();
        let mut cursor = Some(ScanCursor::default());
        while let Some(at) = cursor {
            cursor = self.store.scan(at, wall_ms, |record| {
                assert!(seen.insert(record.key, Held::of(record)).is_none());
            });
        }
        let known = self.model.iter();
        let known = known.filter(|(_, held)| !is_forgotten(held.end_ms, wall_ms));
        assert!(known.eq(seen.iter()));
        for tag in 0..=KEYS {
            let key = key(tag);
            let probe = self.store.prepare(&key);
            let read = self.store.get_probed(probe, &key, wall_ms);
            let read = read.map(|it| (it.version, it.expiry_ms, Some(it.value.to_vec())));
            let held = self.model.get(&key).filter(|held| held.is_shown(wall_ms));
            let held = held.map(|it| (it.version, it.expiry_ms, it.value.clone()));
            assert_eq!(read, held);
        }
        for number in 0..u16::from(SLOTS_USED) {
            self.store.walk(Slot::new(number), wall_ms, |record| {
                assert_eq!(record.key.slot().number(), number);
                assert_eq!(seen.remove(&record.key), Some(Held::of(record)));
            });
        }
        assert!(seen.is_empty(), "every record is in the list of its slot");
        (0..u16::from(SLOTS_USED)).for_each(|number| self.check_steps(Slot::new(number)));
        self.check_parts();
    }

    /// Walks and digests of a slot, from bounds that are keys of it and from others.
    fn check_steps(&self, slot: Slot) {
        let (store, wall_ms) = (&self.store, self.now.wall_ms);
        let keys: Vec<_> = self.model.keys().filter(|key| key.slot() == slot).collect();
        assert_eq!(store.records_in(slot), keys.len());
        let [low, high] = [1, 4].map(|at| Some(key(slot.number() as u8 + at * SLOTS_USED)));
        for range in [
            (None, None),
            (low, None),
            (None, high),
            (low, high),
            (high, low),
        ] {
            let keys = keys.iter().filter(|key| leaves::contains(range, ***key));
            let records: Vec<_> = keys.map(|key| store.record(key).unwrap()).collect();
            for at_ms in [wall_ms, wall_ms + 65_000, 0, wall_ms] {
                let left = records.iter().filter(|it| !is_expired(it.end_ms, at_ms));
                let sum = left.map(digest_of).fold(0, u64::wrapping_add);
                assert_eq!(store.digest(slot, range, at_ms), sum);
            }
            if range.1.is_none() {
                assert!(
                    records
                        .iter()
                        .map(|it| it.key)
                        .eq(walked(store, slot, range.0))
                );
            }
        }
    }

    /// The byte accounting, and that slab, index, wheels and lists hold the same records.
    fn check_parts(&self) {
        let store = &self.store;
        let (mut handles, mut payload) = (BTreeSet::new(), 0);
        let mut linked = [BTreeSet::new(), BTreeSet::new()];
        let mut from = Some(0);
        while let Some(hash) = from {
            from = store.index.scan(hash, |handle| {
                let slot = store.slab.slot(Handle(handle));
                assert!(handles.insert(handle));
                payload += 32 + slot.value_len() as u64;
                if slot.expiry_ms() != 0 {
                    linked[usize::from(slot.is_tombstone())].insert(handle);
                }
            });
        }
        assert_eq!(handles.len() as u64, store.len() + store.tombstones());
        assert_eq!(payload, store.payload_bytes());
        let [values, tombstones] = linked;
        assert_eq!(store.wheel.handles(&store.slab), values);
        let mut in_wheels = store.tombstone_wheel.handles(&store.slab);
        in_wheels.extend(
            store
                .pinned_tombstone_wheel()
                .into_iter()
                .flat_map(|it| it.handles(&store.slab)),
        );
        assert_eq!(in_wheels, tombstones);
        assert_eq!(tombstones.len() as u64, store.tombstones());
        let slots = 0..usize::from(SLOTS_USED);
        assert_eq!(store.slots.handles(&store.slab, slots), handles);
        assert_eq!(store.slab.recount(&handles), store.slab.heap_bytes());
        assert!(store.bytes_used() <= store.memory_max());
    }
}

/// The keys after `start` in order, with each step checked on the way.
fn walked(store: &Store, slot: Slot, start: Option<Key>) -> Vec<Key> {
    let (mut all, mut after) = (Vec::new(), start);
    for steps in 1.. {
        let mut keys = Vec::new();
        let last = store.walk_from(slot, after, |record| keys.push(record.key));
        assert_eq!(store.bound(slot, start, steps), last);
        assert!(keys.len() <= LIST_RECORDS_MAX);
        assert!(keys.iter().all(|key| leaves::contains((after, last), *key)));
        keys.sort_unstable();
        all.extend(keys);
        if last.is_none() {
            assert_eq!(store.bound(slot, start, steps + 1), None);
            break;
        }
        after = last;
    }
    all
}

#[test]
fn a_large_slot_is_walked_and_compared_in_steps() {
    let (mut store, slot) = (Run::new(1 << 30).store, Slot::of_name(b"tag"));
    let record = |number: u64| {
        let key = Key::from_name(format!("{{tag}}{number}"));
        Record::new(key, Version::default(), number % 2 * 500, b"")
    };
    let mut records: Vec<_> = (0..40_000).map(record).collect();
    for record in &records {
        store.put(record, Now::default()).unwrap();
    }
    records.sort_by_key(|record| record.key);
    assert!(
        records
            .iter()
            .map(|it| it.key)
            .eq(walked(&store, slot, None))
    );
    let sum = |records: &[Record<'_>], at_ms| {
        let left = records.iter().filter(|it| !is_expired(it.end_ms, at_ms));
        left.map(digest_of).fold(0, u64::wrapping_add)
    };
    let part = (Some(records[99].key), Some(records[5_000].key));
    assert_eq!(
        store.digest(slot, part, 500),
        sum(&records[100..=5_000], 500)
    );
    // Too many leaves have ended records, until these are swept.
    assert_eq!(store.digest(slot, (None, None), 500), sum(&records, 0));
    store.advance(Now::at_ms(9_000), usize::MAX);
    assert_eq!(store.digest(slot, (None, None), 500), sum(&records, 500));
    store.drop_slot(slot);
    assert!(store.is_empty() && !store.has_records(slot) && !store.slots.has_digests());
}

/// A case that `a_full_store_refuses_and_keeps_all_values` found. It depends on the last bytes of
/// the memory, so many caps are tried.
#[test]
fn a_spare_page_at_the_cap_does_not_hide_that_the_tables_grow() {
    let put = |key, stamp, ttl_ms, len| Op::Put {
        key,
        stamp,
        ttl_ms,
        more_ms: 0,
        len,
    };
    let ever_ms = 100 * 365 * 86_400_000;
    let ops = [
        put(3, 0, 0, 6689),
        put(4, 0, 0, 0),
        put(7, 0, 1, 1),
        put(6, 0, 0, 5),
        put(6, 1, 1, 9),
        Op::Pass { ms: 1 },
        Op::Sweep { budget: 2 },
        put(0, 0, 1, 0),
        put(5, 0, ever_ms, 13),
        Op::Remove { key: 6 },
        Op::Pass { ms: 902 },
        put(26, 20, ever_ms, 1997),
        put(2, 37, 0, 7912),
        put(14, 32, ever_ms, 4891),
        put(41, 26, 69_380, 555),
        Op::Pass { ms: 4_410_581 },
        Op::Sweep { budget: 32 },
        put(37, 2, 1574, 1938),
        Op::Pass { ms: 65_974 },
        put(38, 28, ever_ms, 2042),
        Op::Sweep { budget: 10 },
        put(40, 33, 60_153, 2081),
        put(36, 4, 4_198_528, 1948),
    ];
    for memory_max in (130_000..160_000).step_by(64 * crate::SWEEP_STEP as usize) {
        let mut run = Run::new(memory_max);
        ops.iter().for_each(|op| run.apply(op));
    }
}

#[test]
fn the_cap_holds_while_the_index_grows_and_shrinks() {
    let caps = (40_000..400_000).step_by(7919);
    for memory_max in caps {
        let memory_max = memory_max + SLOT_LISTS_BYTES;
        let mut store = Store::new(StoreLimits { memory_max }, 42);
        let numbered = |number: u32| {
            let mut bytes = [0; 32];
            bytes[..4].copy_from_slice(&number.to_be_bytes());
            Key::from_bytes(bytes)
        };
        for round in 0..3 {
            let mut count = 0;
            loop {
                let value = vec![0; round * 16];
                let record = Record::new(numbered(count), Version::default(), 0, &value);
                let is_full = store.put(&record, Now::default()).is_err();
                assert!(store.bytes_used() <= memory_max);
                if is_full {
                    break;
                }
                count += 1;
            }
            for number in 0..count {
                assert!(store.remove(&numbered(number), 0));
                assert!(store.bytes_used() <= memory_max);
            }
        }
    }
}

fn op() -> impl Strategy<Value = Op> {
    let len = prop_oneof![
        0..300usize,
        500..1100usize,
        1900..2100usize,
        4000..9000usize,
        65_530..65_540usize
    ];
    let ttl_ms = prop_oneof![
        Just(0u64),
        1..3_000u64,
        60_000..70_000u64,
        4_000_000..5_000_000u64,
        Just(100 * 365 * 86_400_000u64)
    ];
    let ms = prop_oneof![0..2_000u64, 60_000..70_000u64, 4_000_000..5_000_000u64];
    let more_ms = prop_oneof![2 => Just(0u64), 1 => ms.clone()];
    let put = (0..KEYS, 0..40u64, ttl_ms, more_ms, len);
    prop_oneof![
        8 => put.prop_map(|(key, stamp, ttl_ms, more_ms, len)| Op::Put {
            key,
            stamp,
            ttl_ms,
            more_ms,
            len,
        }),
        3 => (0..KEYS, 0..40u64, ms.clone())
            .prop_map(|(key, stamp, ttl_ms)| Op::Bury { key, stamp, ttl_ms }),
        2 => (0..KEYS).prop_map(|key| Op::Remove { key }),
        1 => (0..u16::from(SLOTS_USED)).prop_map(|number| Op::DropSlot { number }),
        3 => ms.prop_map(|ms| Op::Pass { ms }),
        3 => (1..40usize).prop_map(|budget| Op::Sweep { budget }),
    ]
}

fn op_with_steps() -> impl Strategy<Value = Op> {
    let step = (-5_000_000..5_000_000i64).prop_map(|ms| Op::Step { ms });
    prop_oneof![9 => op(), 1 => step]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: ProptestConfig::default().cases / crate::SWEEP_STEP, failure_persistence: None, ..Default::default() })]

    #[test]
    fn a_store_does_what_its_model_does(ops in proptest::collection::vec(op(), 1..120)) {
        let mut run = Run::new(1 << 30);
        ops.iter().for_each(|op| run.apply(op));
    }

    #[test]
    fn so_it_does_with_slots_that_are_split(
        ops in proptest::collection::vec(op(), 1..200),
        list_max in 1..4usize,
    ) {
        let mut run = Run::new(1 << 30);
        run.store.slots = Slots::new(list_max);
        ops.iter().for_each(|op| run.apply(op));
    }

    #[test]
    fn a_clock_that_steps_breaks_nothing(
        ops in proptest::collection::vec(op_with_steps(), 1..120),
    ) {
        let mut run = Run::new(1 << 30);
        ops.iter().for_each(|op| run.apply(op));
    }

    #[test]
    fn a_full_store_refuses_and_keeps_all_values(
        ops in proptest::collection::vec(op(), 1..120),
        memory_max in 60_000..300_000u64,
    ) {
        let mut run = Run::new(memory_max);
        ops.iter().for_each(|op| run.apply(op));
    }
}

const KEYS: u8 = 48;

/// Slots that the keys share.
const SLOTS_USED: u8 = 8;

/// Memory of the slots' lists, which every store has.
const SLOT_LISTS_BYTES: u64 = 64 << 10;
