//! Crash images of a log with transactions, and with the deletes and floors of a cache.

use harness::random::Dice;
use node::engine::shard::Shard;
use node::engine::store::record::Record;
use node::engine::wal::settings::SyncPolicy;
use proto::key::Key;
use proto::label::Kind;
use proto::mark::Standing;
use proto::time::Now;
use proto::version::{Version, stamp_at};
use sim::disk::DiskImage;
use sim::disk::crash::CrashChoice;

use super::standings::{start, step};

const KEYS: u8 = 4;

fn key(number: u8) -> Key {
    Key::in_database(number, b"key")
}

/// Transaction n deletes key n modulo 4, and gives the others values that span several sectors.
#[test]
fn every_power_cut_leaves_all_of_a_transaction_or_none() {
    let mut images = 0;
    for (seed, sync) in (0..4).zip([SyncPolicy::Always, SyncPolicy::Never].into_iter().cycle()) {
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
                    shard.set_standing(
                        slot,
                        Standing {
                            floor: number.into(),
                            ..Standing::BLANK
                        },
                    ),
                    number,
                ));
            }
            for _ in 0..dice.below(6) {
                step(&mut shard, &mut disk, now, &mut dice);
                let floor = floors
                    .iter()
                    .rfind(|it| it.0 <= shard.standings_synced())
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
                        last(&after) >= durable && after.standing(slot).floor >= floor.into(),
                        "seed {seed}, transaction {number}: {choice:?}"
                    );
                    images += 1;
                }
            }
        }
        assert!(last(&shard) > 30);
    }
    assert!(images > 1_000, "{images}");
}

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
