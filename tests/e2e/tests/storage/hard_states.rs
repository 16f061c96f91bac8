//! Power cuts at every step of a shard that logs hard states, compacts them, and starts again.

use harness::random::Dice;
use harness::rounds::sweep;
use proto::key::Key;
use proto::membership::HardState;
use proto::slot::Slot;
use proto::time::Now;
use proto::version::Version;
use sim::disk::crash::CrashChoice;
use sim::disk::{DiskImage, SimDisk};
use storage::shard::{Phase, Shard, ShardConfig};
use storage::store::record::Record;
use storage::wal::settings::{LogConfig, SEGMENT_BYTES_MIN, SyncPolicy};

#[test]
fn a_synced_hard_state_survives_every_power_cut_with_the_records_before_it() {
    for sync in [SyncPolicy::Always, SyncPolicy::Never] {
        let (mut dice, mut image) = (Dice::new(1), DiskImage::default());
        for life in 0..sweep(2, 4) {
            image = live(image, sync, life * STEPS + 1, &mut dice);
        }
    }
}

/// Sets terms from `first` on, each behind a record with that stamp. Returns the last crash image.
fn live(mut image: DiskImage, sync: SyncPolicy, first: u64, dice: &mut Dice) -> DiskImage {
    let (mut shard, mut disk) = start(&image, sync, first);
    let mut set: Vec<_> = (0..GROUPS)
        .map(|group| (0, group, term(&shard, group)))
        .collect();
    for counter in first..first + STEPS {
        let now = Now::at_ms((counter - first) * 5);
        // Most groups change only at the start, so that compaction has to move their hard states.
        let group = dice.index(if counter < 30 { GROUPS } else { 2 });
        let version = Version {
            stamp: counter,
            source: 1,
        };
        let record = Record::new(key(group), version, 0, &[1; 3_000]);
        if dice.one_in(3) && shard.apply(&record, None, now).is_ok() {
            let mut hard_state = HardState::default();
            hard_state.term.counter = counter;
            let tickets = slots(group).map(|slot| shard.set_hard_state(slot, hard_state.clone()));
            set.push((tickets.max().unwrap(), group, counter));
        }
        shard.handle_timeout(now);
        step(&mut shard, &mut disk, now, dice);
        image = disk.crash(&CrashChoice::any(disk.loose_count(), dice).1);
        let (found, _) = start(&image, sync, 0);
        let terms: Vec<_> = (0..GROUPS).map(|group| term(&found, group)).collect();
        for (ticket, group, least) in &set {
            let is_kept = terms[*group] >= *least || *ticket > shard.hard_states_synced();
            assert!(is_kept, "{sync:?}: term {least} is lost at step {counter}");
        }
    }
    assert!(shard.hard_states_synced() > set[set.len() / 2].0);
    assert!(matches!(shard.phase(), Phase::Open(log) if log.segments_freed > 1));
    image
}

/// The term of a group. All its slots must have it, and the record before it must be there.
fn term(shard: &Shard, group: usize) -> u64 {
    let mut terms = slots(group).map(|slot| shard.hard_state(slot).term.counter);
    let term = terms.next().unwrap();
    assert!(terms.all(|other| other == term));
    let record = shard.store().record(&key(group));
    assert!(record.map_or(0, |it| it.version.stamp) >= term);
    term
}

pub(super) fn start(image: &DiskImage, sync: SyncPolicy, seed: u64) -> (Shard, SimDisk) {
    let config = ShardConfig {
        memory_max: 1 << 24,
        tombstone_age_ms: 60_000,
        seed,
    };
    let log = LogConfig {
        node: 1,
        shard: 0,
        segment_bytes: SEGMENT_BYTES_MIN,
        sync,
        space_percent: 200,
        seed,
    };
    let mut shard = Shard::with_log(config, log, None, &image.files());
    let mut disk = SimDisk::from_image(image.clone(), seed);
    while !shard.is_serving() {
        assert!(
            matches!(shard.phase(), Phase::Recovering(_)),
            "{:?}",
            shard.phase()
        );
        step(&mut shard, &mut disk, Now::default(), &mut Dice::new(seed));
    }
    (shard, disk)
}

/// Completes one job, and starts the next ones.
pub(super) fn step(shard: &mut Shard, disk: &mut SimDisk, now: Now, dice: &mut Dice) {
    if disk.in_flight() > 0 {
        shard.handle_disk(disk.complete(dice.index(disk.in_flight())), now);
    }
    while let Some(job) = shard.poll_job(now) {
        disk.submit(job);
    }
}

fn slots(group: usize) -> impl Iterator<Item = Slot> {
    Slot::all().skip(group).step_by(GROUPS).take(100)
}

fn key(group: usize) -> Key {
    Key::from_name(group.to_string())
}

const GROUPS: usize = 6;
const STEPS: u64 = 250;
