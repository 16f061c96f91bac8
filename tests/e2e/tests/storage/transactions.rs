//! Crash images of a log with transactions, and with the deletes and floors of a cache.

use harness::random::Dice;
use harness::rounds::sweep;
use proto::key::{ALL_DATABASES, Key};
use proto::label::Kind;
use proto::membership::HardState;
use proto::time::Now;
use proto::version::{Version, stamp_at};
use sim::disk::DiskImage;
use sim::disk::crash::CrashChoice;
use storage::shard::{Phase, Shard};
use storage::store::record::Record;
use storage::wal::settings::SyncPolicy;

use super::hard_states::{start, step};

const KEYS: u8 = 4;

fn key(number: u8) -> Key {
    Key::in_database(number, b"key")
}

/// Transaction n deletes key n modulo 4, and gives the others values that span several sectors.
#[test]
fn every_power_cut_leaves_all_of_a_transaction_or_none() {
    let mut images = 0;
    for (seed, sync) in
        (0..sweep(2, 4)).zip([SyncPolicy::Always, SyncPolicy::Never].into_iter().cycle())
    {
        let (mut dice, (mut shard, mut disk)) =
            (Dice::new(seed), start(&DiskImage::default(), sync, seed));
        let (slot, mut floors) = (key(0).slot(), vec![(0, 0)]);
        for number in 1..=50u8 {
            let (value, now) = (
                vec![number; 1 + dice.index(2_000)],
                Now::at_ms(10 * u64::from(number)),
            );
            let version = Version {
                stamp: stamp_at(now.wall_ms),
                source: 1,
            };
            let record = |at| {
                if at == number % KEYS {
                    Record::tombstone(key(at), version, 0)
                } else {
                    Record {
                        kind: Kind::Hash,
                        ..Record::new(key(at), version, 0, &value)
                    }
                }
            };
            if shard
                .apply_group(&mut (0..KEYS).map(record).collect(), slot, now)
                .is_ok()
                && dice.one_in(8)
            {
                floors.push((
                    shard.set_hard_state(
                        slot,
                        HardState {
                            floor: number.into(),
                            ..HardState::BLANK
                        },
                    ),
                    number,
                ));
            }
            for _ in 0..dice.below(6) {
                step(&mut shard, &mut disk, now, &mut dice);
                let floor = floors
                    .iter()
                    .rfind(|it| it.0 <= shard.hard_states_synced())
                    .unwrap()
                    .1;
                let durable = if sync == SyncPolicy::Always {
                    last(&shard)
                } else {
                    floor
                };
                for (_, choice) in CrashChoice::plan(disk.loose_count(), 1, &mut dice) {
                    let (after, _) = start(&disk.crash(&choice), sync, dice.roll());
                    assert!(
                        last(&after) >= durable && after.hard_state(slot).floor >= floor.into(),
                        "seed {seed}, transaction {number}: {choice:?}"
                    );
                    images += 1;
                }
            }
        }
        assert!(last(&shard) > 30);
    }
    assert!(images > sweep(500, 1_000), "{images}");
}

/// Transaction n sets byte n of two long values by deltas, and one flush ends each series.
#[test]
fn every_power_cut_leaves_a_prefix_of_the_deltas() {
    let (keys, mut images) = ([key(0), key(1)], 0);
    for (seed, sync) in (0..2).zip([SyncPolicy::Always, SyncPolicy::Never]) {
        let (mut dice, (mut shard, mut disk)) =
            (Dice::new(seed), start(&DiskImage::default(), sync, seed));
        let version = |number: usize| Version {
            stamp: stamp_at(10 * number as u64 + 10),
            source: 1,
        };
        let set_bytes = |shard: &Shard| {
            let counts = keys.map(|it| {
                shard.store().get(&it, 0).map(|it| {
                    let count = it.value.iter().take_while(|it| **it == 1).count();
                    assert!(
                        it.value[count..].iter().all(|it| *it == 0) && it.version == version(count)
                    );
                    count
                })
            });
            assert_eq!(counts[0], counts[1], "seed {seed}");
            counts[0]
        };
        let mut number = 0;
        while number <= DELTAS {
            let (now, whole) = (Now::at_ms(10 * number as u64 + 10), [0; 3_000]);
            let base = version(number.saturating_sub(1));
            let delta = [
                &b"^dl1"[..],
                &base.stamp.to_le_bytes(),
                &base.source.to_le_bytes(),
                &3_000_u32.to_le_bytes(),
                &[0],
                &(number as u32).saturating_sub(1).to_le_bytes(),
                &1_u32.to_le_bytes(),
                &[1],
            ]
            .concat();
            let record = |key| match number {
                0 => Record::new(key, version(0), 0, &whole),
                _ => Record {
                    kind: Kind::Hash,
                    ..Record::new(key, version(number), 0, &delta)
                },
            };
            let flush = Record::tombstone(
                Key::flush_tombstone(keys[0].slot(), ALL_DATABASES),
                version(number),
                1 << 40,
            );
            let mut records = if number < DELTAS {
                Vec::from(keys.map(record))
            } else {
                vec![flush]
            };
            number += usize::from(shard.apply_group(&mut records, keys[0].slot(), now).is_ok());
            for _ in 0..dice.below(if number > DELTAS { 40 } else { 4 }) {
                step(&mut shard, &mut disk, now, &mut dice);
                let committed = set_bytes(&shard).filter(|_| sync == SyncPolicy::Always);
                let (_, choice) = CrashChoice::any(disk.loose_count(), &mut dice);
                let found = set_bytes(&start(&disk.crash(&choice), sync, dice.roll()).0);
                assert!(
                    found >= committed || found.is_none() && number > DELTAS,
                    "seed {seed}, delta {number}: {choice:?}"
                );
                images += 1;
            }
        }
        assert!(
            matches!(shard.phase(), Phase::Open(it) if it.segments_freed > 0),
            "compaction has freed a base"
        );
    }
    assert!(images > 300, "{images}");
}

const DELTAS: usize = 150;

/// The number of the transaction that a shard has. Panics if it has parts of several.
fn last(shard: &Shard) -> u8 {
    let found = Vec::from_iter((0..KEYS).map(|at| {
        shard
            .store()
            .get(&key(at), 0)
            .map(|it| (it.value[0], it.kind))
    }));
    let number = found.iter().flatten().next().map_or(0, |it| it.0);
    assert_eq!(
        found,
        Vec::from_iter(
            (0..KEYS).map(|at| (number > 0 && at != number % KEYS).then_some((number, Kind::Hash)))
        )
    );
    number
}
