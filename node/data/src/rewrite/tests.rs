//! Tests that rewrite data folders and interrupt the rewrite at every disk operation. The next
//! start must find exactly the records that count.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use files::config::Config;
use files::exit::Exit;
use proto::key::Key;
use proto::membership::{HardState, Term};
use proto::rank::{Rank, RankState};
use proto::slot::Slot;
use proto::time::Now;
use proto::version::Version;
use storage::store::record::Record;
use storage::wal::cipher::MasterKey;
use storage::wal::entry::Entry;
use storage::wal::hard_state::EncodedHardState;
use storage::wal::recovery::{RecoveryConfig, RecoveryError};
use tempfile::TempDir;

use super::generation::Generation;
use super::salvage::Salvage;
use super::watch::{Progress, Watch};
use super::writing::Writer;
use super::{Layout, RewriteError, reading, reshard};
use crate::folder::DataFolder;
use crate::hard_states::HardStates;
use crate::keys::Keys;
use crate::manifest::{Manifest, generation_path};

const NOW_MS: u64 = 1_000_000_000;

/// The end of all tombstones.
const END_MS: u64 = NOW_MS + 60_000;
const NODE: u64 = 77;
const KEYS: Keys = Keys {
    current: Some(MasterKey::new([1; 32])),
    previous: Some(MasterKey::new([2; 32])),
};

/// The values that a client of the node would see, with version and expiry.
type Seen = BTreeMap<Key, (Version, u64, Vec<u8>)>;

/// The tombstones that other hosts may need, with version and end.
type Buried = BTreeMap<Key, (Version, u64)>;

fn layout(shards: u8) -> Layout {
    Layout {
        node: NODE,
        shards,
        segment_bytes: 64 * 1024,
        memory_max: 1 << 30,
        tombstone_age: Duration::from_secs(60),
        seed: 5,
        now: Now::at_ms(NOW_MS),
    }
}

fn owner(shards: u8) -> Config {
    Config {
        shards,
        ..Config::defaults()
    }
}

fn key(number: u32) -> Key {
    Key::from_name(format!("key {number}"))
}

fn value(number: u32, round: u64) -> Vec<u8> {
    let length = 100 + (number as usize * 37) % 900;
    vec![(u64::from(number) + round) as u8; length]
}

/// The writes in their order. Every key is written twice or more; some keys have expired, some are
/// deleted, and some are deleted and written again. [`folder`] drops some slots after them.
fn history(keys: u32) -> Vec<(u64, u32, Option<u64>)> {
    let mut history = Vec::new();
    for round in 1..=2 {
        for number in 0..keys {
            let stamp = round * 1_000_000 + u64::from(number);
            let expiry_ms = match number % 5 {
                0 => 0,
                // The second version has expired; the first one never would.
                1 if round == 2 => NOW_MS,
                _ => NOW_MS + u64::from(number) + 1,
            };
            history.push((stamp, number, Some(expiry_ms)));
        }
    }
    for number in (0..keys).filter(|number| number % 7 == 3) {
        history.push((3_000_000 + u64::from(number), number, None));
        if number % 2 == 0 {
            history.push((4_000_000 + u64::from(number), number, Some(0)));
        }
    }
    history
}

/// A data folder with `shards` shards and this history, and the values that a client would see.
fn folder(shards: u8, keys: u32) -> (TempDir, Seen) {
    let dir = tempfile::tempdir().unwrap();
    drop(DataFolder::open(dir.path(), &owner(shards)).unwrap());
    let mut seen = Seen::new();
    let mut tell = |_: &Progress| Ok(());
    let generation = Generation::new(dir.path(), 0, shards);
    for (shard, path) in generation.shards() {
        let mut watch = Watch::new(&mut tell);
        let config = layout(shards).log(shard);
        let mut writer = Writer::new(&path, config, 0, &mut watch);
        for (stamp, number, expiry_ms) in history(keys) {
            let (key, source) = (key(number), NODE);
            if shard_of(&key, shards) != shard {
                continue;
            }
            let (version, value) = (Version { stamp, source }, value(number, stamp));
            seen.remove(&key);
            let record = match expiry_ms {
                Some(expiry_ms) => Record::new(key, version, expiry_ms, &value),
                None => Record::tombstone(key, version, END_MS),
            };
            writer.append(&Entry::Record(record)).unwrap();
            if record.shown(NOW_MS).is_some() {
                seen.insert(key, (version, record.expiry_ms, value));
            }
        }
        let dropped = (0..keys).step_by(40).map(key);
        for key in dropped.filter(|key| shard_of(key, shards) == shard) {
            let slot = key.slot();
            writer.append(&Entry::DroppedSlot(slot)).unwrap();
            seen.retain(|key, _| key.slot() != slot);
        }
        writer.finish().unwrap();
    }
    (dir, seen)
}

/// The shard that has a key in a generation with `shards` shards.
fn shard_of(key: &Key, shards: u8) -> u16 {
    u16::from(key.slot().shard(shards))
}

/// The values in the generation in use, or the error with which a node would refuse to start.
fn read(dir: &Path) -> Result<Seen, RecoveryError> {
    read_all(dir).map(|(seen, _)| seen)
}

fn read_all(dir: &Path) -> Result<(Seen, Buried), RecoveryError> {
    let manifest = Manifest::read(dir).unwrap().unwrap();
    let (mut seen, mut buried) = (Seen::new(), Buried::new());
    let mut tell = |_: &Progress| Ok(());
    let mut watch = Watch::new(&mut tell);
    for (shard, path) in Generation::in_use(dir, &manifest).shards() {
        let config = RecoveryConfig {
            node: NODE,
            shard,
            is_salvage: false,
        };
        let found = reading::read_shard(
            &path,
            config,
            KEYS.stored(&manifest).unwrap(),
            &mut watch,
            |entry| {
                match entry {
                    Entry::Record(record) => {
                        assert_eq!(shard_of(&record.key, manifest.shards), shard);
                        seen.remove(&record.key);
                        buried.remove(&record.key);
                        if let Some(found) = record.shown(NOW_MS) {
                            let value = found.value.to_vec();
                            seen.insert(record.key, (found.version, found.expiry_ms, value));
                        } else if record.end_ms > NOW_MS {
                            buried.insert(record.key, (record.version, record.end_ms));
                        }
                    }
                    Entry::DroppedSlot(slot) => {
                        seen.retain(|key, _| key.slot() != *slot);
                        buried.retain(|key, _| key.slot() != *slot);
                    }
                    Entry::Commit(_) | Entry::HardState(_) => {}
                }
                Ok(())
            },
        );
        let start = found.unwrap().outcome?;
        assert!(start.stamp >= 2_000_000, "stamp {}", start.stamp);
    }
    Ok((seen, buried))
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().flatten() {
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            fs::copy(entry.path(), target).unwrap();
        }
    }
}

fn names(dir: &Path) -> Vec<String> {
    let entries = fs::read_dir(dir).unwrap().flatten();
    let names = entries.map(|entry| entry.file_name().into_string().unwrap());
    let mut names: Vec<_> = names.collect();
    names.sort();
    names
}

fn resharded(dir: &Path, shards: u8, watch: &mut Watch<'_>) -> Result<u64, RewriteError> {
    let manifest = Manifest::read(dir).unwrap().unwrap();
    let done = reshard(dir, &manifest, &layout(shards), watch)?;
    let after = Manifest::read(dir).unwrap().unwrap();
    assert_eq!((after.shards, after.generation), (shards, done.generation));
    assert_eq!(done.generation, manifest.generation + 1);
    Ok(done.records)
}

/// Runs `work` and interrupts it before its `limit`-th disk operation. Returns whether it finished.
fn cut_short(limit: u64, work: impl FnOnce(&mut Watch<'_>) -> Result<(), RewriteError>) -> bool {
    let mut tell = |progress: &Progress| {
        let is_over = progress.operations >= limit;
        if is_over {
            Err(io::Error::other("cut short"))
        } else {
            Ok(())
        }
    };
    match work(&mut Watch::new(&mut tell)) {
        Ok(()) => true,
        Err(RewriteError::Stopped(_)) => false,
        Err(error) => panic!("operation {limit}: {error}"),
    }
}

#[test]
fn every_record_finds_its_new_shard() {
    let (dir, seen) = folder(1, 300);
    assert!(seen.len() > 150 && seen.len() < 250, "{} seen", seen.len());
    let all = read_all(dir.path()).unwrap();
    assert_eq!(all.0, seen);
    assert!(all.1.len() > 10, "{} buried", all.1.len());
    for shards in [3, 2, 7, 7, 1] {
        let mut tell = |_: &Progress| Ok(());
        let records = resharded(dir.path(), shards, &mut Watch::new(&mut tell)).unwrap();
        assert_eq!(records, seen.len() as u64);
        assert_eq!(read_all(dir.path()).unwrap(), all, "{shards} shards");
    }
    assert_eq!(
        names(dir.path()),
        ["lock", "manifest.json", "minority", "wal-5"]
    );
}

#[test]
fn progress_is_told() {
    let (dir, seen) = folder(2, 200);
    let mut phases = Vec::new();
    let mut tell = |progress: &Progress| {
        if phases
            .last()
            .is_none_or(|last: &Progress| last.phase != progress.phase)
        {
            phases.push(*progress);
        }
        *phases.last_mut().unwrap() = *progress;
        Ok(())
    };
    resharded(dir.path(), 3, &mut Watch::new(&mut tell)).unwrap();
    let words: Vec<_> = phases
        .iter()
        .map(|progress| progress.phase.word())
        .collect();
    assert_eq!(
        words,
        ["reading", "writing", "reading back", "switching over"]
    );
    let read = phases[0];
    assert!(read.bytes_total > 64 * 1024 && read.bytes_read <= read.bytes_total);
    // Tombstones are written as well.
    let written = phases[3].records_written;
    assert_eq!(phases[1].records_total, written);
    assert!(written > seen.len() as u64, "{written} written");
}

#[test]
fn an_empty_log_keeps_its_stamp() {
    let (dir, _) = folder(1, 40);
    let far = Layout {
        now: Now::at_ms(NOW_MS * 2),
        ..layout(4)
    };
    let manifest = Manifest::read(dir.path()).unwrap().unwrap();
    let mut tell = |_: &Progress| Ok(());
    reshard(dir.path(), &manifest, &far, &mut Watch::new(&mut tell)).unwrap();
    // `read` checks the stamps of all shards.
    assert!(read(dir.path()).unwrap().len() < 20);
}

#[test]
fn what_does_not_fit_leaves_all_as_it_was() {
    let (dir, seen) = folder(1, 3_000);
    let manifest = Manifest::read(dir.path()).unwrap().unwrap();
    let small = Layout {
        // The lists of the slots take 64 KiB of each shard.
        memory_max: 100_000 + 3 * (64 << 10),
        ..layout(3)
    };
    let mut tell = |_: &Progress| Ok(());
    let error = reshard(dir.path(), &manifest, &small, &mut Watch::new(&mut tell)).unwrap_err();
    assert_eq!(error.exit(), Exit::Storage);
    assert!(error.to_string().contains("memory_max"), "{error}");
    assert_eq!(read(dir.path()).unwrap(), seen);
}

#[test]
fn cut_short_at_any_operation_the_old_generation_or_the_new_one_is_whole() {
    let (base, seen) = folder(3, 150);
    let mut is_done = false;
    let mut generations = Vec::new();
    let mut limit = 0;
    while !is_done {
        limit += 1;
        let dir = tempfile::tempdir().unwrap();
        copy(base.path(), dir.path());
        is_done = cut_short(limit, |watch| resharded(dir.path(), 2, watch).map(drop));
        assert_eq!(read(dir.path()).unwrap(), seen, "operation {limit}");
        // The next start removes the leftovers and completes the rewrite.
        let folder = DataFolder::open(dir.path(), &owner(2)).unwrap();
        folder.remove_others().unwrap();
        drop(folder);
        let manifest = Manifest::read(dir.path()).unwrap().unwrap();
        generations.push(manifest.generation);
        let wal = format!("wal-{}", manifest.generation);
        assert_eq!(
            names(dir.path()),
            ["lock", "manifest.json", "minority", &wal]
        );
        if manifest.shards != 2 {
            let mut tell = |_: &Progress| Ok(());
            resharded(dir.path(), 2, &mut Watch::new(&mut tell)).unwrap();
        }
        assert_eq!(read(dir.path()).unwrap(), seen, "after operation {limit}");
    }
    assert!(limit > 30, "{limit} operations");
    assert!(generations.is_sorted() && generations.contains(&0));
    assert!(generations.iter().filter(|number| **number == 1).count() >= 2);
}

/// Overwrites a part of the first shard's first segment.
fn damage(dir: &Path) -> PathBuf {
    let file = generation_path(dir, 0).join("shard-000/0000000000000001.wal");
    let open = fs::OpenOptions::new().write(true).open(&file).unwrap();
    open.write_all_at(&[0xee; 512], 8 * 1024).unwrap();
    file
}

fn examine(dir: &Path, watch: &mut Watch<'_>) -> Result<Salvage, RewriteError> {
    let manifest = Manifest::read(dir).unwrap().unwrap();
    let all = Layout {
        memory_max: u64::MAX,
        ..layout(manifest.shards)
    };
    Salvage::examine(dir, &manifest, &all, None, watch)
}

fn salvaged(dir: &Path, watch: &mut Watch<'_>) -> Result<Option<PathBuf>, RewriteError> {
    let manifest = Manifest::read(dir).unwrap().unwrap();
    let salvage = examine(dir, watch)?;
    if salvage.losses().is_empty() {
        return Ok(None);
    }
    let done = salvage.mend(dir, &manifest, &layout(manifest.shards), watch)?;
    Ok(done.quarantine)
}

#[test]
fn a_salvage_keeps_what_can_be_read_and_the_damaged_files() {
    let (dir, seen) = folder(2, 200);
    let file = damage(dir.path());
    let bytes = fs::read(&file).unwrap();
    assert!(matches!(read(dir.path()), Err(RecoveryError::Damaged(_))));
    let mut tell = |_: &Progress| Ok(());
    let mut watch = Watch::new(&mut tell);
    let examined = examine(dir.path(), &mut watch).unwrap();
    let losses = examined.losses();
    let [loss] = losses else {
        panic!("{losses:?}");
    };
    assert_eq!(loss.shard, 0);
    assert!(loss.range.from <= 8 * 1024 && loss.range.to >= 8 * 1024 + 512);
    let quarantine = salvaged(dir.path(), &mut watch).unwrap().unwrap();
    assert_eq!(quarantine, dir.path().join("quarantine-0"));
    let kept = quarantine.join("shard-000/0000000000000001.wal");
    assert_eq!(fs::read(kept).unwrap(), bytes);
    let note = fs::read_to_string(quarantine.join("SALVAGED.txt")).unwrap();
    assert!(
        note.contains("shard 0, 0000000000000001.wal: bytes"),
        "{note}"
    );
    let left = read(dir.path()).unwrap();
    let lost = seen.keys().filter(|key| !left.contains_key(key)).count();
    let lost_max = usize::try_from(loss.records()).unwrap();
    assert!(lost <= lost_max, "{lost} keys of {lost_max} records");
    for (key, (version, ..)) in &left {
        // An older version may come back in place of a lost one, but never a newer one.
        let newest = seen
            .get(key)
            .map_or(u64::MAX, |(version, ..)| version.stamp);
        assert!(version.stamp <= newest);
    }
    assert_eq!(
        salvaged(dir.path(), &mut watch).unwrap(),
        None,
        "nothing to do"
    );
    assert_eq!(read(dir.path()).unwrap(), left);
}

#[test]
fn a_salvage_into_another_folder_changes_nothing() {
    let (dir, _) = folder(2, 100);
    damage(dir.path());
    let before = names(dir.path());
    let out = tempfile::tempdir().unwrap();
    let manifest = Manifest::read(dir.path()).unwrap().unwrap();
    let mut tell = |_: &Progress| Ok(());
    let mut watch = Watch::new(&mut tell);
    let salvage = examine(dir.path(), &mut watch).unwrap();
    let target = out.path().join("new");
    let done = salvage
        .copy(&target, &manifest, &layout(2), &mut watch)
        .unwrap();
    assert_eq!(read(&target).unwrap().len() as u64, done.rewritten.records);
    assert_eq!(names(dir.path()), before);
    assert!(matches!(read(dir.path()), Err(RecoveryError::Damaged(_))));
    let again = examine(dir.path(), &mut watch).unwrap();
    let refused = again.copy(&target, &manifest, &layout(2), &mut watch);
    assert_eq!(refused.unwrap_err().exit(), Exit::Data);
}

#[test]
fn a_salvage_cut_short_at_any_operation_loses_nothing_more() {
    let (base, _) = folder(2, 120);
    let damaged = fs::read(damage(base.path())).unwrap();
    let whole = tempfile::tempdir().unwrap();
    copy(base.path(), whole.path());
    let mut tell = |_: &Progress| Ok(());
    salvaged(whole.path(), &mut Watch::new(&mut tell)).unwrap();
    let want = read(whole.path()).unwrap();
    let mut is_done = false;
    let mut limit = 0;
    while !is_done {
        limit += 1;
        let dir = tempfile::tempdir().unwrap();
        copy(base.path(), dir.path());
        is_done = cut_short(limit, |watch| salvaged(dir.path(), watch).map(drop));
        // A start before the next salvage must not remove the damaged files.
        let folder = DataFolder::open(dir.path(), &owner(2)).unwrap();
        folder.remove_others().unwrap();
        drop(folder);
        let mut tell = |_: &Progress| Ok(());
        salvaged(dir.path(), &mut Watch::new(&mut tell)).unwrap();
        assert_eq!(read(dir.path()).unwrap(), want, "operation {limit}");
        let kept = dir
            .path()
            .join("quarantine-0/shard-000/0000000000000001.wal");
        assert_eq!(fs::read(kept).unwrap(), damaged, "operation {limit}");
    }
    assert!(limit > 30, "{limit} operations");
}

#[test]
fn ranks_survive_other_shards_without_the_records_at_their_positions() {
    let dir = tempfile::tempdir().unwrap();
    drop(DataFolder::open(dir.path(), &owner(1)).unwrap());
    let mut tell = |_: &Progress| Ok(());
    let mut watch = Watch::new(&mut tell);
    let path = generation_path(dir.path(), 0).join("shard-000");
    let mut writer = Writer::new(&path, layout(1).log(0), 0, &mut watch);
    let (term, key) = (Term { counter: 3, tie: 4 }, Key::from_name("ended"));
    let (moved, repaired) = (Slot::new(1), Slot::new(2));
    let partial = Rank {
        state: RankState::Partial,
        ..Rank::whole(term, 5)
    };
    let ranked = |rank, slots: &[_]| EncodedHardState::ranked(&HardState::BLANK, Some(rank), slots);
    for encoded in [
        ranked(Rank::whole(term, 0), &[moved, key.slot()]),
        ranked(partial, &[repaired]),
        EncodedHardState::of_positions(&[(moved, 6), (key.slot(), 6), (repaired, 6)]),
    ] {
        writer.append(&Entry::HardState(encoded.entry())).unwrap();
    }
    let expired = Record::new(
        key,
        Version {
            stamp: 7,
            source: 1,
        },
        9,
        b"value",
    );
    for record in [expired, Record::forget(key, 8)] {
        writer.append(&Entry::Record(record)).unwrap();
    }
    writer.finish().unwrap();
    resharded(dir.path(), 3, &mut watch).unwrap();
    let mut found = HardStates::default();
    for (shard, path) in Generation::new(dir.path(), 1, 3).shards() {
        let config = layout(3).recovery(shard, false);
        let read = reading::read_shard(&path, config, None, &mut watch, |entry| {
            found.apply(entry);
            Ok(())
        });
        read.unwrap().outcome.unwrap();
    }
    assert_eq!(
        [moved, key.slot(), repaired].map(|slot| found.rank(slot).unwrap()),
        [Rank::whole(term, 6), Rank::whole(term, 7), partial]
    );
}

#[test]
fn the_last_hard_states_survive_other_shards_and_a_bad_byte() {
    let dir = tempfile::tempdir().unwrap();
    drop(DataFolder::open(dir.path(), &owner(1)).unwrap());
    let mut tell = |_: &Progress| Ok(());
    let mut watch = Watch::new(&mut tell);
    let path = generation_path(dir.path(), 0).join("shard-000");
    let mut writer = Writer::new(&path, layout(1).log(0), 0, &mut watch);
    let mut wanted = BTreeMap::new();
    for step in [1, 50] {
        let mut hard_state = HardState::default();
        hard_state.term.counter = step as u64;
        let slots: Vec<_> = Slot::all().step_by(step).collect();
        let encoded = EncodedHardState::new(&hard_state, &slots);
        writer.append(&Entry::HardState(encoded.entry())).unwrap();
        wanted.extend(slots.into_iter().map(|slot| (slot, hard_state.clone())));
    }
    writer.finish().unwrap();
    resharded(dir.path(), 3, &mut watch).unwrap();
    let file = generation_path(dir.path(), 1).join("shard-000/0000000000000001.wal");
    let file = fs::OpenOptions::new().write(true).open(file).unwrap();
    file.write_all_at(&[0xee], 4_096 + 100).unwrap();
    assert!(salvaged(dir.path(), &mut watch).unwrap().is_some());
    let mut found = BTreeMap::new();
    for (shard, path) in Generation::new(dir.path(), 2, 3).shards() {
        let config = layout(3).recovery(shard, false);
        let read = reading::read_shard(&path, config, None, &mut watch, |entry| {
            let Entry::HardState(entry) = entry else {
                panic!("{entry:?}")
            };
            for slot in entry.slots() {
                assert_eq!(u16::from(slot.shard(3)), shard);
                found.insert(slot, entry.hard_state());
            }
            Ok(())
        });
        read.unwrap().outcome.unwrap();
    }
    assert!(found == wanted);
}

#[test]
fn encryption_is_switched_on_changed_and_off_whenever_the_rewrite_is_cut_short() {
    let (mut base, seen) = folder(1, 60);
    let stored = |dir: &Path| KEYS.stored(&Manifest::read(dir).unwrap().unwrap()).unwrap();
    for key in [KEYS.previous, KEYS.current, None] {
        let run = |dir: &Path, limit| {
            cut_short(limit, |watch| {
                super::rewrite(
                    dir,
                    &Manifest::read(dir).unwrap().unwrap(),
                    &layout(1),
                    [stored(dir), key],
                    watch,
                )
                .map(drop)
            })
        };
        for limit in 1.. {
            let dir = tempfile::tempdir().unwrap();
            copy(base.path(), dir.path());
            let is_done = run(dir.path(), limit);
            assert!(run(dir.path(), u64::MAX));
            assert_eq!(
                (
                    &read(dir.path()).unwrap(),
                    stored(dir.path()),
                    names(dir.path()).len()
                ),
                (&seen, key, 4),
                "operation {limit}"
            );
            if is_done {
                assert!(limit > 10);
                base = dir;
                break;
            }
        }
    }
}
