//! Deltas and flushes in a shard with a log.

use std::collections::BTreeMap;

use proto::key::ALL_DATABASES;
use proto::label::Kind;

use super::*;
use crate::store::delta::Delta;

const LONG: [u8; 3_000] = [1; 3_000];

fn name(number: u64) -> Key {
    Key::from_name(format!("{{t}}{number}"))
}

fn delta(key: Key, version: Version, expiry_ms: u64, bytes: &[u8]) -> Record<'_> {
    Record {
        kind: Kind::Hash,
        ..Record::new(key, version, expiry_ms, bytes)
    }
}

fn flush_tombstone(database: u8, version: Version) -> Record<'static> {
    Record::tombstone(
        Key::flush_tombstone(name(0).slot(), database),
        version,
        version.wall_ms() + 60_000,
    )
}

fn bytes(shard: &Shard, key: &Key, ms: u64) -> Option<Vec<u8>> {
    shard.store().get(key, ms).map(|it| it.value.to_vec())
}

fn finish(shard: &mut Shard, disk: &mut MemoryDisk, jobs: &mut Vec<DiskJob>, now: Now) {
    for job in jobs.drain(..) {
        shard.handle_disk(disk.carry_out(job), now);
    }
}

/// The disk is always some writes behind, so compaction meets values with deltas in flight.
#[test]
fn a_restart_finds_the_values_of_a_model_after_deltas_flushes_expiries_and_compaction() {
    for seed in 1..=6_u64 {
        let mut state = seed;
        let mut below = |end: u64| {
            state = xxhash_rust::xxh3::xxh3_64(&state.to_le_bytes());
            state % end
        };
        let (mut disk, mut jobs) = (MemoryDisk::default(), Vec::new());
        let (mut shard, mut model) = (
            started(&mut disk, 0),
            BTreeMap::<Key, (Version, u64, Vec<u8>)>::new(),
        );
        let mut freed = 0;
        for step in 1..=3_000 {
            let (ms, key) = (step * 10, name(below(6)));
            let (now, version, expiry_ms) = (
                Now::at_ms(ms),
                version(ms, 0),
                [0, ms + 400][below(2) as usize],
            );
            model.retain(|_, (_, expiry_ms, _)| *expiry_ms == 0 || *expiry_ms > ms);
            let found = shard
                .pending()
                .read_newest(shard.prepare(&key), &key, now)
                .unwrap();
            assert_eq!(
                found.map(|it| it.value.whole()).as_deref(),
                model.get(&key).map(|it| &it.2[..]),
                "seed {seed}, step {step}"
            );
            let mut value = model.get(&key).map_or(LONG.to_vec(), |it| it.2.clone());
            value.resize(value.len() + below(3) as usize * 40, 7);
            let at = below(3_000) as usize;
            value[at] = step as u8;
            let encoded = model.get(&key).map(|(base, _, old)| {
                let patches = [(at, &value[at..=at]), (old.len(), &value[old.len()..])];
                Delta::encode(*base, (Kind::String, value.len()), patches)
            });
            let record = match (&encoded, below(400)) {
                (_, 0) => flush_tombstone([0, ALL_DATABASES][below(2) as usize], version),
                (Some(bytes), _) if value.len() < 20_000 => delta(key, version, expiry_ms, bytes),
                (Some(_), _) => Record::tombstone(key, version, 0),
                (None, _) => Record::new(key, version, expiry_ms, &value),
            };
            if shard.apply(&record, None, now).is_ok() {
                shard.keep_value(&record);
                Delta::of(&record).inspect(|it| shard.keep_draft(&record, it));
                model.retain(|it, _| !record.key.flushes(it) && *it != record.key);
                model.extend(
                    record
                        .value
                        .map(|_| (key, (version, expiry_ms, value.clone()))),
                );
            }
            finish(&mut shard, &mut disk, &mut jobs, now);
            shard.handle_timeout(now);
            jobs.extend(std::iter::from_fn(|| shard.poll_job(now)));
            if step % 150 == 0 {
                finish(&mut shard, &mut disk, &mut jobs, now);
                run(&mut shard, &mut disk, now);
                let Phase::Open(report) = shard.phase() else {
                    panic!("{:?}", shard.phase())
                };
                freed += report.segments_freed;
                shard = started(&mut disk, ms);
                for key in (0..6).map(name) {
                    assert_eq!(
                        bytes(&shard, &key, ms),
                        model.get(&key).map(|it| it.2.clone()),
                        "seed {seed}, step {step}"
                    );
                }
            }
        }
        assert!(freed > 50, "{freed}");
    }
}

#[test]
fn a_delta_without_its_base_is_refused_and_in_a_log_is_damage() {
    let (key, [first, second, third]) = (name(1), [1, 2, 3].map(|it| version(1_000, it)));
    let encoded = Delta::encode(second, (Kind::String, LONG.len()), [(0, &b"x"[..])]);
    let (mut shard, now) = (started(&mut MemoryDisk::default(), 0), Now::at_ms(1_000));
    shard
        .apply(&Record::new(key, first, 0, &LONG), None, now)
        .unwrap();
    let group = &mut vec![
        Record::new(name(2), third, 0, b"v"),
        delta(key, third, 0, &encoded),
    ];
    assert!(
        shard.apply(&group[1], None, now).is_err()
            && shard.apply_group(group, key.slot(), now).is_err()
    );
    assert_eq!(shard.writes_in_flight(), 1);

    let orphan = Entry::Record(delta(key, third, 9_000, &encoded));
    let mut disk = written(&[orphan]);
    let mut shard = Shard::with_log(CONFIG, LOG, None, &disk.files());
    run(&mut shard, &mut disk, now);
    assert!(
        matches!(shard.phase(), Phase::Failed(error) if error.to_string().contains("no segment has"))
    );
    assert_eq!(
        bytes(&started(&mut disk, 9_000), &key, 9_000),
        None,
        "an expired value is not missed"
    );
    let rewrite = Entry::Record(Record::new(key, third, 9_000, &LONG));
    assert!(
        bytes(
            &started(&mut written(&[orphan, rewrite]), 1_000),
            &key,
            1_000
        )
        .is_some()
    );
}

/// The log has twice as many bytes of expired values as the store may hold.
#[test]
fn a_prolonged_value_is_found_in_a_second_pass_if_its_base_had_no_room() {
    let [first, second, third] = [1, 2, 3].map(|it| version(1_000, it));
    let [one, two] = [(first, 0), (second, 1)]
        .map(|(base, at)| Delta::encode(base, (Kind::String, LONG.len()), [(at, &b"x"[..])]));
    let (mut disk, now) = (MemoryDisk::default(), Now::at_ms(1_000));
    let mut writer = Shard::with_log(
        ShardConfig {
            memory_max: 1 << 24,
            ..CONFIG
        },
        LogConfig {
            space_percent: u32::MAX,
            ..LOG
        },
        None,
        &[],
    );
    let bases = (0..700).map(|it| Record::new(name(it), first, 2_000, &LONG));
    let later = [
        delta(name(0), second, 3_000, &one),
        delta(name(0), third, 90_000, &two),
        delta(name(1), second, 3_000, &one),
        delta(name(2), second, 90_000, &one),
        Record::tombstone(name(2), third, 0),
    ];
    run(&mut writer, &mut disk, now);
    for record in bases.chain(later) {
        writer.apply(&record, None, now).unwrap();
        run(&mut writer, &mut disk, now);
    }
    let (mut shard, now, mut has_second_pass) = (
        Shard::with_log(CONFIG, LOG, None, &disk.files()),
        Now::at_ms(5_000),
        false,
    );
    while let Some(job) = shard.poll_job(now) {
        shard.handle_disk(disk.carry_out(job), now);
        has_second_pass |= matches!(&shard.backing, Backing::Recovering(it) if it.first.is_some());
    }
    assert!(has_second_pass && shard.is_serving());
    // Compaction has to keep the value when it frees the segments of all bases.
    for ms in (5..20).map(|it| it * 1_000) {
        shard.handle_timeout(Now::at_ms(ms));
        run(&mut shard, &mut disk, Now::at_ms(ms));
    }
    assert!(matches!(shard.phase(), Phase::Open(report) if report.segments_freed > 0));
    for shard in [shard, started(&mut disk, 20_000)] {
        assert_eq!(
            bytes(&shard, &name(0), 20_000),
            Some([b"xx", &LONG[2..]].concat())
        );
        assert_eq!(shard.memory().records, 1);
    }
}

#[test]
fn a_flush_hides_older_records_at_once_and_frees_them_in_steps() {
    let (mut shard, now) = (
        Shard::new(ShardConfig {
            memory_max: 1 << 30,
            ..CONFIG
        }),
        Now::at_ms(1_000),
    );
    let (slot, other) = (name(0).slot(), Key::in_database(1, b"{t}"));
    let put = |key, write| Record::new(key, version(1_000, write), 0, b"v");
    for key in (0..5_000).map(name).chain([other]) {
        shard.apply(&put(key, 1), None, now).unwrap();
    }
    let before = shard.store().digest(slot, (None, None), 0);
    shard
        .apply(&flush_tombstone(0, version(1_000, 5)), None, now)
        .unwrap();
    assert_eq!(shard.apply(&put(name(1), 4), None, now), Ok(Applied::Stale));
    shard.apply(&put(name(2), 6), None, now).unwrap();
    assert_ne!(shard.store().digest(slot, (None, None), 0), before);
    let mut steps = 0;
    while shard.memory().records > 2 {
        let mut shown = Vec::new();
        shard
            .store()
            .walk(slot, 0, |it| shown.extend(it.value.map(|_| it.key)));
        shown.sort_unstable();
        assert_eq!(
            (shown, shard.store().tally(slot).values),
            (vec![other, name(2)], 2)
        );
        assert_eq!(shard.poll_timeout(), Some(Duration::ZERO));
        shard.handle_timeout(now);
        steps += 1;
    }
    assert!(steps >= 3 && bytes(&shard, &name(2), 0).is_some());
}

/// The flush tombstone was never acknowledged, so the chosen copy has values that it has deleted here.
#[test]
fn a_mirror_brings_values_back_from_under_a_flush_that_the_other_copy_lacks() {
    let (mut disk, now, slot) = (MemoryDisk::default(), Now::at_ms(1_000), name(0).slot());
    let mut shard = started(&mut disk, 0);
    let old = |number| Record::new(name(number), version(1_000, 1), 0, b"v");
    for record in [old(1), old(2), flush_tombstone(0, version(1_000, 2))] {
        shard.apply(&record, None, now).unwrap();
    }
    run(&mut shard, &mut disk, now);
    shard.replace_record(&old(1), slot, false, now).unwrap();
    run(&mut shard, &mut disk, now);
    for shard in [&shard, &started(&mut disk, 2_000)] {
        assert_eq!(
            [1, 2].map(|it| bytes(shard, &name(it), 0).is_some()),
            [true, false]
        );
        assert_eq!(
            shard
                .store()
                .record(&flush_tombstone(0, Version::default()).key),
            None
        );
    }
}
