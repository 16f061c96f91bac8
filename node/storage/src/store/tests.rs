//! Tests of a store's memory, lifetimes, tombstones and lists.

use super::*;

fn key(number: u64) -> Key {
    let mut bytes = [0; 32];
    bytes[..8].copy_from_slice(&number.to_be_bytes());
    Key::from_bytes(bytes)
}

const fn version(stamp: u64) -> Version {
    Version { stamp, source: 0 }
}

fn record(number: u64, stamp: u64, expiry_ms: u64, value: &[u8]) -> Record<'_> {
    Record::new(key(number), version(stamp), expiry_ms, value)
}

fn tombstone(number: u64, stamp: u64, end_ms: u64) -> Record<'static> {
    Record::tombstone(key(number), version(stamp), end_ms)
}

fn store(memory_max: u64) -> Store {
    Store::new(StoreLimits { memory_max }, 7)
}

/// Fills the store with values of `len` bytes and says how many it took.
fn fill(store: &mut Store, len: usize) -> u64 {
    let value = vec![3; len];
    (0..)
        .find(|&n| store.put(&record(n, 1, 0, &value), Now::default()).is_err())
        .unwrap()
}

/// The keys of a slot, in their order.
fn keys_of(store: &Store, slot: Slot, wall_ms: u64) -> Vec<Key> {
    let mut keys = Vec::new();
    store.walk(slot, wall_ms, |record| keys.push(record.key));
    keys.sort();
    keys
}

#[test]
fn records_that_are_expected_in_vain_take_no_room_from_others() {
    for len in [100, 5_000] {
        let (mut plain, mut expecting) = (store(4 << 20), store(4 << 20));
        expecting.expect_records(u64::MAX);
        assert!(expecting.bytes_used() > plain.bytes_used() + 200_000);
        let count = fill(&mut expecting, len);
        assert_eq!(count, fill(&mut plain, len));
        assert!((0..count).all(|number| expecting.get(&key(number), 0).is_some()));
    }
}

#[test]
fn a_warmed_probe_is_right_after_records_have_moved() {
    let mut store = store(u64::MAX);
    for number in 0..3 {
        let put = store.put(&record(number, 1, 0, b"old"), Now::default());
        assert_eq!(put, Ok(PutOutcome::Inserted));
    }
    let probes = [0, 1, 2].map(|number| {
        let mut probe = store.prepare(&key(number));
        store.warm(&mut probe);
        probe
    });
    // Record 2 moves into the place of record 0. Its bytes stay in its old place, where its probe
    // must not find them after it was removed.
    assert!(store.remove(&key(0), 0) && store.remove(&key(2), 0));
    let put = store.put(&record(1, 2, 0, &[7; 100]), Now::default());
    assert_eq!(put, Ok(PutOutcome::Replaced));
    let read = |number: u64| store.get_probed(probes[number as usize], &key(number), 0);
    let values = [0, 1, 2].map(|number| read(number).map(|found| found.value));
    assert_eq!(values, [None, Some(&[7; 100][..]), None]);
}

#[test]
fn overhead_is_at_most_56_bytes_a_record() {
    let (count, lens): (_, &[_]) = if cfg!(debug_assertions) {
        (250_000, &[65])
    } else {
        (1_000_000, &[64, 65, 200, 400])
    };
    for &len in lens {
        let mut store = store(u64::MAX);
        let value = vec![1; len];
        for number in 0..count {
            let expiry_ms = 1_000_000 + number;
            store
                .put(&record(number, 1, expiry_ms, &value), Now::default())
                .unwrap();
        }
        assert_eq!(store.payload_bytes(), count * (32 + len as u64));
        let overhead = store.overhead_bytes() as f64 / count as f64;
        assert!(
            overhead <= 56.0,
            "{overhead} bytes a record with {len} byte values"
        );
    }
}

#[test]
fn at_the_cap_new_keys_are_refused_and_overwrites_that_fit_are_not() {
    let mut store = store(MEMORY_MAX);
    let count = fill(&mut store, 100);
    let now = Now::default();
    // A record takes 174 bytes, and the index at most 13 more. The last page may not fit.
    let bytes_min = (1 << 20) - 32 * 1024;
    assert!(count * (174 + 13) > bytes_min, "{count} records fit");
    assert!(store.bytes_used() <= MEMORY_MAX);
    let full = store.put(&record(count, 1, 0, &[0; 100]), now);
    assert!(matches!(full, Err(PutError::Full { .. })));
    assert!(store.get(&key(count), 0).is_none());
    let outcome = store.put(&record(5, 2, 0, &[9; 100]), now);
    assert_eq!(outcome, Ok(PutOutcome::Replaced));
    assert_eq!(store.get(&key(5), 0).unwrap().value, [9; 100]);
    let wider = store.put(&record(5, 3, 0, &[8; 60_000]), now);
    assert!(matches!(wider, Err(PutError::Full { .. })));
    assert_eq!(store.get(&key(5), 0).unwrap().value, [9; 100]);
}

#[test]
fn a_full_store_of_one_length_takes_another_after_deletes() {
    let mut store = store(MEMORY_MAX);
    let count = fill(&mut store, 100);
    for number in 0..count {
        assert!(store.remove(&key(number), 0));
    }
    assert!(fill(&mut store, 1000) * 1032 > (1 << 20) * 8 / 10);
}

#[test]
fn a_long_record_may_be_replaced_by_one_as_long_at_the_cap() {
    let mut store = store(MEMORY_MAX);
    fill(&mut store, 60_000);
    let now = Now::default();
    let outcome = store.put(&record(3, 2, 0, &[1; 59_990]), now);
    assert_eq!(outcome, Ok(PutOutcome::Replaced));
    let too_long = store.put(&record(3, 3, 0, &vec![1; 16_777_217]), now);
    assert_eq!(too_long, Err(PutError::TooLong { bytes: 16_777_217 }));
}

/// Regression: the cap and the bytes that the old record gives back were added up beyond 64 bits.
#[test]
fn a_store_without_a_cap_replaces_its_only_record() {
    let (mut store, now) = (store(u64::MAX), Now::default());
    for (stamp, len) in [(1, 100), (2, 1_000), (3, 60_000), (4, 100)] {
        let value = vec![1; len];
        let put = store.put(&record(1, stamp, 0, &value), now);
        assert!(put.is_ok(), "{put:?}");
    }
}

#[test]
fn a_sweep_keeps_to_its_budget_and_says_that_more_is_due() {
    let mut store = store(u64::MAX);
    for number in 0..1000 {
        store
            .put(&record(number, 1, 5_000, &[1]), Now::at_ms(1))
            .unwrap();
    }
    // A record stays for a second after its expiry.
    assert_eq!(store.advance(Now::at_ms(5_999), 9999), Swept::default());
    let due_s = store.next_sweep_s().unwrap();
    assert_eq!(due_s, 6);
    let now = Now::at_ms(6_000);
    assert_eq!(
        store.advance(now, 600),
        Swept {
            expired: 600,
            has_more: true
        }
    );
    assert_eq!(
        store.advance(now, 600),
        Swept {
            expired: 400,
            has_more: false
        }
    );
    assert!(store.is_empty());
    assert_eq!(store.next_sweep_s(), None);
}

#[test]
fn a_hot_key_with_a_ttl_costs_nothing_but_its_record() {
    let mut store = store(u64::MAX);
    store
        .put(&record(1, 1, 10_000, &[1; 50]), Now::at_ms(1))
        .unwrap();
    let bytes = store.bytes_used();
    for stamp in 2..100_000 {
        let now = Now::at_ms(stamp);
        store
            .put(&record(1, stamp, stamp + 10_000, &[1; 50]), now)
            .unwrap();
    }
    assert_eq!(store.bytes_used(), bytes);
    assert_eq!(store.advance(Now::at_ms(110_000), 100).expired, 0);
    assert_eq!(store.advance(Now::at_ms(111_000), 100).expired, 1);
}

#[test]
fn a_ttl_of_years_is_reached_in_a_few_steps() {
    let mut store = store(u64::MAX);
    let expiry_ms = 20 * 365 * 86_400_000 + 123;
    store
        .put(&record(1, 1, expiry_ms, &[1]), Now::at_ms(77))
        .unwrap();
    let mut steps = 0;
    while let Some(due_s) = store.next_sweep_s() {
        let now = Now::at_ms(due_s * 1000);
        assert_eq!(
            store.get(&key(1), now.wall_ms).is_some(),
            now.wall_ms < expiry_ms
        );
        store.advance(now, 1);
        steps += 1;
    }
    assert!(store.is_empty() && steps <= 7, "{steps} steps");
}

#[test]
fn an_older_record_loses_against_a_tombstone_until_that_is_forgotten() {
    let mut store = store(u64::MAX);
    let now = Now::at_ms(1_000);
    let put = |store: &mut Store, stamp, now| store.put(&record(1, stamp, 0, b"x"), now);
    assert_eq!(put(&mut store, 1, now), Ok(PutOutcome::Inserted));
    let buried = store.put(&tombstone(1, 3, 5_000), now);
    assert_eq!(buried, Ok(PutOutcome::Replaced));
    assert_eq!(store.get(&key(1), 1_000), None);
    assert_eq!((store.len(), store.tombstones()), (0, 1));
    // Of two copies of a tombstone, the one that is needed longer stays.
    for (end_ms, outcome) in [(4_000, PutOutcome::Stale), (6_000, PutOutcome::Inserted)] {
        assert_eq!(store.put(&tombstone(1, 3, end_ms), now), Ok(outcome));
    }
    assert_eq!(store.advance(Now::at_ms(6_999), 9), Swept::default());
    let last = Now::at_ms(6_999);
    assert_eq!(put(&mut store, 2, last), Ok(PutOutcome::Stale));
    // The end counts, not the sweep.
    let mut unswept = store;
    let after = Now::at_ms(7_000);
    assert_eq!(put(&mut unswept, 2, after), Ok(PutOutcome::Inserted));
    assert_eq!((unswept.len(), unswept.tombstones()), (1, 0));
    assert_eq!(unswept.next_sweep_s(), None);
}

#[test]
fn a_newer_record_wins_against_a_tombstone() {
    let mut store = store(u64::MAX);
    let now = Now::at_ms(1_000);
    store.put(&tombstone(1, 3, 5_000), now).unwrap();
    let put = store.put(&record(1, 4, 0, b"new"), now);
    assert_eq!(put, Ok(PutOutcome::Inserted));
    assert_eq!(
        store.put(&tombstone(1, 3, 9_000), now),
        Ok(PutOutcome::Stale)
    );
    assert_eq!(store.advance(Now::at_ms(20_000), 9), Swept::default());
    assert_eq!(store.get(&key(1), 20_000).unwrap().value, b"new");
}

#[test]
fn an_expired_value_goes_on_hiding_the_one_it_replaced() {
    let mut store = store(u64::MAX);
    let short_lived = Record {
        end_ms: 9_000,
        ..record(1, 2, 5_000, &[1; 500])
    };
    store.put(&short_lived, Now::at_ms(1_000)).unwrap();
    assert_eq!(store.get(&key(1), 5_000), None);
    let swept = store.advance(Now::at_ms(6_000), 9);
    assert_eq!((swept.expired, store.tombstones()), (1, 1));
    let older = |store: &mut Store, ms| store.put(&record(1, 1, 0, b"old"), Now::at_ms(ms));
    assert_eq!(older(&mut store, 9_999), Ok(PutOutcome::Stale));
    let swept = store.advance(Now::at_ms(10_000), 9);
    assert_eq!((swept.expired, store.tombstones()), (0, 0));
    assert_eq!(older(&mut store, 10_000), Ok(PutOutcome::Inserted));
}

#[test]
fn tombstones_count_as_memory_and_give_it_back() {
    let mut store = store(u64::MAX);
    let empty = store.bytes_used();
    for number in 0..10_000 {
        store
            .put(&tombstone(number, 1, 5_000), Now::at_ms(1))
            .unwrap();
    }
    assert_eq!((store.len(), store.tombstones()), (0, 10_000));
    assert_eq!(store.payload_bytes(), 10_000 * 32);
    let bytes = store.bytes_used() - empty;
    assert!((720_000..1_000_000).contains(&bytes), "{bytes}");
    let swept = store.advance(Now::at_ms(6_000), 10_000);
    assert_eq!(swept, Swept::default());
    assert_eq!((store.tombstones(), store.payload_bytes()), (0, 0));
    assert!(store.bytes_used() - empty < 50_000);
}

#[test]
fn at_most_a_quarter_of_the_memory_is_tombstones() {
    let mut store = store(MEMORY_MAX);
    let now = Now::at_ms(1);
    for number in 0..20_000 {
        let end_ms = 5_000 + number * 1_000;
        store.put(&tombstone(number, 1, end_ms), now).unwrap();
        assert!(store.tombstones() * 72 <= MEMORY_MAX / 4);
    }
    let kept = store.tombstones();
    assert!(kept * 100 > MEMORY_MAX / 4, "{kept} tombstones are kept");
    assert_eq!(store.dropped_tombstones(), 20_000 - kept);
    // The first to go are those whose end is near.
    let put = |store: &mut Store, number| store.put(&record(number, 0, 0, b"x"), now);
    assert_eq!(put(&mut store, 0), Ok(PutOutcome::Inserted));
    assert_eq!(put(&mut store, 19_999), Ok(PutOutcome::Stale));
    let count = fill(&mut store, 100);
    assert!(
        count * 132 > (1 << 20) / 2,
        "{count} values fit beside them"
    );
}

/// Regression: tombstones that end within the same hour were dropped in the reverse order of their writes.
#[test]
fn the_oldest_tombstones_go_first_and_the_times_tell_when_a_new_one_has_gone() {
    let mut store = store(MEMORY_MAX);
    let bury = |store: &mut Store, number: u64| {
        let record = tombstone(number, 1, 86_400_000 + number);
        store.put(&record, Now::at_ms(1)).unwrap();
        let times = store.tombstone_times();
        times.dropped_end_ms >= times.new_end_ms
    };
    (0..10_000).for_each(|number| _ = bury(&mut store, number));
    let (kept, dropped) = (store.tombstones(), store.dropped_tombstones());
    assert!((0..10_000).all(|it| store.record(&key(it)).is_some() == (it >= dropped)));

    assert_eq!(store.mark_tombstones(), 86_400_000);
    assert!(!bury(&mut store, 0), "a comparison has brought it back");
    let first_loss = (10_000..20_000).find(|number| bury(&mut store, *number));
    assert_eq!(first_loss, Some(10_000 + kept));
}

#[test]
fn a_delete_in_a_full_store_makes_room() {
    let mut store = store(MEMORY_MAX);
    fill(&mut store, 60_000);
    let now = Now::at_ms(1);
    // The rest is filled as well, so that there is no room for a page of tombstones.
    for (number, len) in (1_000..).zip([30_000, 15_000, 8_000]) {
        let value = vec![1; len];
        let _ = store.put(&record(number, 1, 0, &value), now);
    }
    let before = store.bytes_used();
    store.put(&tombstone(0, 2, 5_000), now).unwrap();
    assert_eq!((store.tombstones(), store.dropped_tombstones()), (0, 1));
    assert_eq!(store.get(&key(0), 1), None);
    assert!(store.bytes_used() < before - 60_000);
    store.put(&tombstone(1, 2, 5_000), now).unwrap();
    assert_eq!((store.tombstones(), store.dropped_tombstones()), (1, 1));
}

/// Twenty records in each of two slots. Some are overwritten with other lengths, removed, deleted
/// or expired, so that others move in memory.
#[test]
fn every_record_is_found_by_its_slot_wherever_it_lies() {
    let mut store = store(u64::MAX);
    let now = Now::at_ms(1_000);
    let slots = [Slot::new(3), Slot::new(9)];
    let key = |number: u8| {
        let mut bytes = [number; 32];
        (bytes[0], bytes[1]) = (0, 0);
        bytes[2] = if number < 20 { 3 } else { 9 };
        Key::from_bytes(bytes)
    };
    let put = |store: &mut Store, number, stamp, expiry_ms, len: usize| {
        let value = vec![number; len];
        let record = Record::new(key(number), version(stamp), expiry_ms, &value);
        store.put(&record, now).unwrap();
    };
    (0..40).for_each(|number| put(&mut store, number, 1, 0, 100));
    (0..40)
        .step_by(3)
        .for_each(|number| put(&mut store, number, 2, 5_000, 300));
    let bury = |number| Record::tombstone(key(number), version(3), 9_000);
    store.put(&bury(7), now).unwrap();
    store.put(&bury(9), now).unwrap();
    assert!(store.remove(&key(1), 1_000) && store.remove(&key(21), 1_000));
    let of = |numbers: std::ops::Range<u8>, gone: &dyn Fn(u8) -> bool| -> Vec<Key> {
        numbers.filter(|&number| !gone(number)).map(key).collect()
    };
    let removed = |number| number == 1 || number == 21;
    assert_eq!(keys_of(&store, slots[0], 1_000), of(0..20, &removed));
    assert_eq!(keys_of(&store, slots[1], 1_000), of(20..40, &removed));
    assert_eq!(keys_of(&store, Slot::new(4), 1_000), []);
    // The records that have expired go, the tombstones stay.
    assert_eq!(store.advance(Now::at_ms(6_000), 99).expired, 12);
    let expired = |number| removed(number) || number % 3 == 0 && number != 9;
    assert_eq!(keys_of(&store, slots[0], 6_000), of(0..20, &expired));
    assert_eq!(keys_of(&store, slots[1], 6_000), of(20..40, &expired));
    store.drop_slot(slots[0]);
    assert_eq!(keys_of(&store, slots[0], 6_000), []);
    assert_eq!(keys_of(&store, slots[1], 6_000), of(20..40, &expired));
    assert_eq!((store.len(), store.tombstones()), (13, 0));
}

/// A megabyte for records, and the lists of the slots.
const MEMORY_MAX: u64 = (1 << 20) + (64 << 10);

/// Records move in memory when others are removed, and when they expire and leave a tombstone.
#[test]
fn a_pass_finds_each_record_of_the_sought_segments_while_the_store_changes() {
    let memory_max = u64::MAX;
    let mut store = Store::new(StoreLimits { memory_max }, 1);
    let key_of = |number: u64| Key::from_name(number.to_string().as_bytes());
    let (value, version) = ([7; 3000], Version::default());
    for segment in 1..=6_000 {
        let value = &value[..[0, 10, 900, 3000][segment as usize % 4]];
        let record = Record {
            end_ms: 0,
            ..Record::new(key_of(segment), version, segment % 5 * segment * 4, value)
        };
        let (probe, origin) = (store.probe(&record.key), Origin::new(None, segment));
        let put = store.put_probed(probe, &record, origin, Now::default());
        put.unwrap();
    }
    let (sought, mut cursor) = (Segments::new(1_001, 4_000), SlabCursor::default());
    let (mut steps, mut found) = (0, 0);
    while !cursor.is_at_end() {
        steps += 1;
        if let Some((handle, _)) = store.seek(&mut cursor, sought, &mut 3) {
            store.set_segment(handle, 10_000);
            found += 1;
        }
        if steps % 4 == 0 {
            store.remove(&key_of(steps * 7 % 6_001), 0);
        }
        store.sweep(
            Now::at_ms(steps * 30),
            crate::slice::Slice::of(8),
            sought,
            |_, _| false,
            |_| {},
        );
    }
    assert!(found > 2_000 && store.tombstones() > 1_000, "{found}");
    let mut looks = u64::MAX;
    let missed = store.seek(&mut SlabCursor::default(), sought, &mut looks);
    assert_eq!(missed, None);
}

#[test]
fn a_name_is_kept_beside_values_of_any_length_and_counted_in_its_slot() {
    let mut store = Store::new(
        StoreLimits {
            memory_max: 1 << 24,
        },
        1,
    );
    let (name, value) = ([7; 300], vec![9; 70_000]);
    let (key, now, mut version) = (Key::from_name(name), Now::default(), Version::default());
    for bytes in [0, 1, 305, 65_534, 65_535, 70_000] {
        for (has_name, expiry_ms, end_ms) in
            [(true, 0, 0), (true, 0, 0), (false, 0, 0), (true, 5, 9)]
        {
            version.stamp += 1;
            let record = Record {
                end_ms,
                name: has_name.then_some(&name[..]),
                ..Record::new(key, version, expiry_ms, &value[..bytes])
            };
            store
                .put_probed(store.probe(&key), &record, Origin::new(None, 0xffff), now)
                .unwrap();
            assert!(store.record(&key) == Some(record), "{bytes} bytes");
            let expiring = u32::from(expiry_ms != 0);
            assert_eq!(
                store.tally(key.slot()),
                Tally {
                    values: 1,
                    expiring
                }
            );
        }
    }
    store.remove(&key, 0);
    assert_eq!(
        (store.tally(key.slot()), store.payload_bytes()),
        (Tally::default(), 0)
    );
}

#[test]
fn a_volatile_cache_keeps_the_latest_tombstones_of_values_without_expiry() {
    let (mut store, now) = (store(4 << 20), Now::default());
    store.set_eviction(Eviction::VolatileLru);
    for number in 0..30_000 {
        let expiry_ms = if number % 10 == 0 { 0 } else { 90_000 };
        store.put(&record(number, 1, expiry_ms, b"x"), now).unwrap();
        store.put(&tombstone(number, 2, 60_000), now).unwrap();
    }
    for number in (0..30_000).step_by(10).map(|it| 29_990 - it).take(1024) {
        assert_eq!(
            store.put(&record(number, 1, 0, b"x"), now),
            Ok(PutOutcome::Stale)
        );
    }
    store.advance(
        Now {
            mono: std::time::Duration::from_secs(100),
            wall_ms: 100_000,
        },
        usize::MAX,
    );
    assert_eq!(store.tombstones, 0, "pinned tombstones end too");
}

#[test]
fn a_value_is_worth_more_than_a_pinned_tombstone() {
    let (mut store, now) = (store(4 << 20), Now::default());
    store.set_eviction(Eviction::VolatileLru);
    for number in 1_000_000..1_000_500 {
        store.put(&record(number, 1, 0, b"x"), now).unwrap();
        store.put(&tombstone(number, 2, 60_000), now).unwrap();
    }
    assert_eq!(store.tombstones, 500);
    fill(&mut store, 100);
    assert_eq!(store.tombstones, 0);
}
