//! Merges folders whose logs the test writes itself, because a ring needs days and compactions to
//! get into these states.

use std::fs;
use std::path::{Path, PathBuf};

use data::manifest::Manifest;
use harness::serve::Plan;
use harness::workdir;
use proto::key::Key;
use proto::membership::{HardState, Membership, Term};
use proto::message::level::FormatLevel;
use proto::peer::NodeName;
use proto::rank::{Rank, RankState};
use proto::slot::Slot;
use proto::version::{Version, stamp_at};
use storage::store::record::Record;
use storage::wal::buffer::{BLOCK_BYTES, Buffer};
use storage::wal::entry::{Commit, Entry};
use storage::wal::hard_state::EncodedHardState;
use storage::wal::header::SegmentHeader;
use storage::wal::names::{Lsn, SegmentNumber};

use super::{expect_command, values};

#[test]
fn old_tombstones_and_expired_values_hide_older_values_and_dropped_slots_do_not() {
    let dir = &workdir::create("merge");
    let old = ["deleted", "expired", "dropped", "missed"].map(|name| put(name, 1, 0));
    write(dir, "a", 1, &group("ab", 1), &old);
    let newer = [
        Entry::Record(Record::tombstone(Key::from_name("deleted"), version(2), 1)),
        put("expired", 2, 1),
        put("released", 2, 0),
        Entry::DroppedSlot(Slot::of_name(b"released")),
        Entry::DroppedSlot(Slot::of_name(b"dropped")),
    ];
    write(dir, "b", 2, &group("ab", 1), &newer);
    for order in ["--from a --from b", "--from b --from a"] {
        assert_eq!(names(dir, order), ["dropped", "missed"]);
    }
}

#[test]
fn a_floor_hides_only_the_values_that_the_ring_may_evict() {
    let dir = &workdir::create("floors");
    let all = [
        put("both", 1, 0),
        put("lasting", 1, 0),
        put("expiring", 1, 1 << 42),
        put("later", 3, 0),
    ];
    write(dir, "a", 3, &group("ab", 1), &all);
    write(
        dir,
        "b",
        3,
        &HardState {
            floor: version(2).stamp,
            ..group("ab", 1)
        },
        &all[..1],
    );
    expect_command(dir, "backup file --from a --from b", 2, "`eviction`");
    let with = |policy| names(dir, &format!("--from a --from b {}", config(policy)));
    assert_eq!(with("eviction = allkeys-lru"), ["both", "later"]);
    assert_eq!(
        with("eviction = volatile-lru"),
        ["both", "lasting", "later"]
    );
}

#[test]
fn a_folder_older_than_the_tombstones_counts_only_if_its_slots_need_it() {
    let dir = &workdir::create("stale");
    write(dir, "a", 1, &group("ab", 1), &[put("old", 1, 0)]);
    write(dir, "b", 30, &group("ab", 1), &[put("new", 30, 0)]);
    assert_eq!(names(dir, "--from a --from b"), ["new", "old"]);
    write(dir, "b", 30, &group("b", 2), &[put("new", 30, 0)]);
    assert_eq!(names(dir, "--from a --from b"), ["new"]);

    // With `refuse`, a dead host stays in its groups.
    for host in ["b", "c"] {
        write(dir, host, 30, &group("abc", 2), &[put("new", 30, 0)]);
    }
    let all = "--from a --from b --from c";
    expect_command(dir, &format!("backup other {all}"), 2, "`minority` decides");
    let refusing = config("minority = refuse\ndata_dir = a");
    assert_eq!(names(dir, &format!("{all} {refusing}")), ["new"]);
}

#[test]
fn a_majority_of_whole_copies_is_enough_only_with_refuse_and_damage_never_passes() {
    let dir = &workdir::create("majority");
    let segment = write(dir, "a", 1, &group("abc", 1), &[put("key", 1, 0)]);
    write(dir, "b", 1, &group("abc", 1), &[]);
    expect_command(
        dir,
        "backup file --from a --from b",
        3,
        "newer records on c:1:",
    );
    let refusing = format!(
        "--from a --from b {}",
        config("minority = refuse\ndata_dir = a")
    );
    assert_eq!(names(dir, &refusing), ["key"]);
    write(
        dir,
        "b",
        1,
        &HardState {
            is_void: true,
            ..group("abc", 1)
        },
        &[],
    );
    expect_command(dir, &format!("backup other {refusing}"), 3, "--partial");
    let bytes = fs::read(&segment).expect("a segment");
    fs::write(segment, &bytes[..BLOCK_BYTES]).expect("writable");
    expect_command(dir, "backup other --from a --partial", 6, "wal salvage");
    assert!(!dir.join("other").exists());
}

#[test]
fn the_highest_whole_copy_is_taken_alone() {
    let dir = &workdir::create("ranks");
    let hard_state = group("abc", 2);
    let write_ranked = |host, counter, state, entries: &[Entry<'_>]| {
        let rank = Rank {
            term: Term { counter, tie: 1 },
            position: 0,
            state,
        };
        let ranked = EncodedHardState::ranked(&hard_state, Some(rank), &[Slot::of_name(b"t")]);
        let entries = [&[Entry::HardState(ranked.entry())], entries].concat();
        write(dir, host, 3, &hard_state, &entries);
    };
    // The ring went on without a's last writes, and a mirror has taken one of them back on b.
    let (kept, key) = (put("{t}kept", 1, 0), Key::from_name("{t}kept"));
    let delete = Entry::Record(Record::tombstone(key, version(3), 1 << 42));
    let forget = Entry::Record(Record::forget(key, version(3).stamp));
    write_ranked(
        "a",
        1,
        RankState::Whole,
        &[kept, delete, put("{t}lost", 3, 0)],
    );
    write_ranked(
        "b",
        2,
        RankState::Whole,
        &[delete, forget, kept, put("{t}last", 2, 0)],
    );
    write_ranked("c", 2, RankState::Whole, &[kept]);
    let all = "--from a --from b --from c";
    assert_eq!(names(dir, all), ["{t}kept", "{t}last"]);

    write_ranked("c", 3, RankState::Partial, &[kept]);
    expect_command(dir, "wal distrust --dir a", 0, "is distrusted");
    let lack = "1 of 16384 slots may lack writes";
    expect_command(dir, &format!("backup other {all}"), 3, lack);
}

/// The group has deleted a lock, and its logs have no tombstone any more.
#[test]
fn copies_outside_the_group_bring_back_no_deleted_value() {
    let dir = &workdir::create("outside");
    let (kept, lock) = (put("{t}kept", 1, 0), put("{t}lock", 2, 0));
    let (slot, present) = (Slot::of_name(b"t"), group("abc", 2));
    let write_ranked = |host, hard_state: &HardState, rank, entries: &[Entry<'_>]| {
        let ranked = EncodedHardState::ranked(hard_state, Some(rank), &[slot]);
        let entries = [&[Entry::HardState(ranked.entry())], entries].concat();
        write(dir, host, 3, hard_state, &entries);
    };
    let whole = Rank::whole(present.term, 0);
    let delete = EncodedHardState::of_positions(&[(slot, version(3).stamp)]);
    for host in ["a", "b", "c"] {
        write_ranked(
            host,
            &present,
            whole,
            &[kept, Entry::HardState(delete.entry())],
        );
    }
    let released = HardState {
        is_void: true,
        ..present.clone()
    };
    write_ranked("former", &present, whole, &[kept, lock]);
    write_ranked("released", &released, Rank::default(), &[kept, lock]);
    write_ranked("substitute", &HardState::BLANK, Rank::default(), &[lock]);
    let all = "--from a --from b --from c --from former --from released --from substitute";
    assert_eq!(names(dir, all), ["{t}kept"]);
}

#[test]
fn the_folders_of_two_foundings_are_merged_only_for_a_ring_that_merges() {
    let dir = &workdir::create("foundings");
    for (host, founding) in [("a", "00000000000000aa"), ("b", "none")] {
        write(dir, host, 1, &group("ab", 1), &[put(host, 1, 0)]);
        fs::write(dir.join(host).join("founding"), founding).expect("writable");
    }
    assert_eq!(names(dir, "--from a --from b"), ["a", "b"]);
    for host in ["a", "b"] {
        fs::write(dir.join(host).join("minority"), "refuse").expect("writable");
    }
    expect_command(dir, "backup other --from a --from b", 2, "two foundings");
}

/// The names in a complete backup with these arguments.
fn names(dir: &Path, args: &str) -> Vec<String> {
    expect_command(dir, &format!("backup file --force {args}"), 0, "in file\n");
    values(&dir.join("file")).into_keys().collect()
}

/// The flag for a configuration with these lines.
fn config(lines: &str) -> String {
    let plan = Plan::local("merge").set(lines);
    fs::write(plan.ini_path(), plan.ini()).expect("writable");
    format!("-c {}", plan.ini_path().display())
}

/// Writes the folder of a host that has stopped at `hour`, and returns its only segment.
fn write(
    dir: &Path,
    host: &str,
    hour: u64,
    hard_state: &HardState,
    entries: &[Entry<'_>],
) -> PathBuf {
    let (dir, stamp) = (dir.join(host), version(hour).stamp);
    let manifest = Manifest {
        format: 3,
        level: FormatLevel::New,
        ..Manifest::first(&format!("{host}:1"), "merge", 1)
    };
    fs::create_dir_all(manifest.shard_path(&dir, 0)).expect("writable");
    manifest.write(&dir).expect("writable");
    let header = SegmentHeader {
        node: manifest.node_id().expect("a name"),
        shard: 0,
        number: SegmentNumber(1),
        salt: 7,
        least_lsn: Lsn(1),
        stamp_floor: 0,
        segment_bytes: 256 << 10,
        is_recycled: false,
    };
    let commit = Commit {
        durable: Lsn(0),
        stamp,
        batch_bytes: BLOCK_BYTES as u32,
    };
    let hard_state = EncodedHardState::new(hard_state, &Vec::from_iter(Slot::all()));
    let first = [Entry::Commit(commit), Entry::HardState(hard_state.entry())];
    let mut batch = Buffer::with_capacity(BLOCK_BYTES);
    for (lsn, entry) in (1..).zip(first.iter().chain(entries)) {
        entry.encode(Lsn(lsn), header.salt, &mut batch);
    }
    let mut bytes = [header.encode().as_bytes(), batch.as_bytes()].concat();
    bytes.resize(header.segment_bytes as usize, 0);
    let segment = manifest.shard_path(&dir, 0).join("0000000000000001.wal");
    fs::write(&segment, bytes).expect("writable");
    segment
}

/// A hard state whose membership names a host for each letter.
fn group(hosts: &str, counter: u64) -> HardState {
    let term = Term { counter, tie: 1 };
    let group = hosts
        .chars()
        .map(|host| NodeName::parse(&format!("{host}:1")).expect("a name"))
        .collect();
    HardState {
        term,
        membership: Some(Membership {
            term,
            step: 0,
            origin: 1,
            group,
        }),
        ..HardState::BLANK
    }
}

fn put(name: &str, hour: u64, expiry_ms: u64) -> Entry<'static> {
    Entry::Record(Record::new(
        Key::from_name(name),
        version(hour),
        expiry_ms,
        b"value",
    ))
}

const fn version(hour: u64) -> Version {
    Version {
        stamp: stamp_at(hour * 3_600_000),
        source: 1,
    }
}
