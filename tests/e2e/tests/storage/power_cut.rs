//! Power cuts at any moment under load. The data folder is on an ext4 of its own, which loses
//! everything that was not synced. SIGKILL alone keeps the page cache and can never reveal a
//! missing sync.
//!
//! Half of the rounds cut the file system below that one. There the disk itself has a volatile
//! cache, and a direct write that was not flushed is lost too. `CHORDITE_ROUNDS` sets the number of
//! rounds; `just power-cut` runs 1,000.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::time::Duration;

use data::segments::DSYNC;
use harness::builder::RingBuilder;
use harness::dht::Client;
use harness::durable::{self};
use harness::power::{Cache, Stack};
use harness::random::Dice;
use harness::test_slots::Permit;
use harness::writer::{Mix, Writer};
use harness::{deadline, mounts, payload, rounds};
use rustix::fs::{Mode, OFlags};

#[test]
fn nothing_acknowledged_is_lost_in_a_power_cut() {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(UNITS);
    let seed = rounds::seed("power_cut");
    let mut dice = Dice::new(seed);
    let variants: &[&[&str]] = &[
        &["shards = 1", super::on_io_uring()],
        &["shards = 2", "io_driver = epoll"],
        &[
            "shards = 4",
            "encryption_key = thirty-two-bytes-of-a-test-key-1",
        ],
    ];
    for settings in variants {
        for cache in [Cache::None, Cache::Volatile] {
            let mut stack = Stack::create(cache);
            let mut node = RingBuilder::new(1)
                .set(settings)
                .set(SETTINGS)
                .durable(&stack.path().join("data"));
            let mut writers = writers(seed);
            let rounds = rounds::count(rounds::sweep(12, 20)).div_ceil(2 * variants.len() as u64);
            for round in 0..rounds {
                node.start();
                durable::verify(&mut writers, &node);
                let acknowledged = 50 + dice.below(1500);
                let moment = Duration::from_micros(dice.below(5000));
                durable::under_load(&mut writers, &mut node, acknowledged, |node| {
                    deadline::pass(moment);
                    stack.cut();
                    node.kill();
                });
                stack.mend();
                if (round == 0 && cache == Cache::Volatile) || dice.one_in(5) {
                    // Cut the power once more, while the node starts.
                    node.launch();
                    deadline::pass(Duration::from_micros(dice.below(60_000)));
                    stack.cut();
                    node.end();
                    stack.mend();
                }
            }
            node.start();
            durable::verify(&mut writers, &node);
            let acknowledged: u64 = writers.iter().map(|it| it.tally.acknowledged).sum();
            println!("{settings:?}, {cache:?}: {rounds} cuts, {acknowledged} acknowledged, 0 lost");
        }
    }
}

/// The DHT API acknowledges no writes, but a value that it has served is durable.
#[test]
fn a_value_that_was_served_is_there_after_a_power_cut() {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(UNITS);
    let mut stack = Stack::create(Cache::Volatile);
    let mut node = RingBuilder::new(1)
        .set(SETTINGS)
        .durable(&stack.path().join("data"));
    node.start();
    let mut served: Vec<u64> = Vec::new();
    for round in 0..rounds::count(5).div_ceil(4) {
        let mut client = node.serve().client();
        for number in round * 300..(round + 1) * 300 {
            put(&mut client, number);
            if is_there(&mut client, number) {
                served.push(number);
            }
        }
        stack.cut();
        node.kill();
        stack.mend();
        node.start();
        let mut client = node.serve().client();
        let lost = served
            .iter()
            .filter(|number| !is_there(&mut client, **number));
        assert_eq!(
            lost.count(),
            0,
            "of {} values that were served",
            served.len()
        );
    }
    assert!(
        served.len() >= 300,
        "only {} GETs were served",
        served.len()
    );
}

/// Checks the test itself: without syncs, a power cut loses acknowledged writes, on both kinds of
/// disk.
#[test]
fn a_node_that_never_syncs_is_found_out() {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(UNITS);
    for cache in [Cache::None, Cache::Volatile] {
        let lost = (0..SELF_PROOF_ROUNDS).any(|round| {
            let mut stack = Stack::create(cache);
            let mut node = RingBuilder::new(1)
                .set(&["fsync = never"])
                .durable(&stack.path().join("data"));
            node.start();
            let mut writers = writers(round);
            durable::under_load(&mut writers, &mut node, 2000, |node| {
                stack.cut();
                node.kill();
            });
            stack.mend();
            node.start();
            durable::read_back(&mut writers, &node) > 0
        });
        assert!(
            lost,
            "{cache:?}: {SELF_PROOF_ROUNDS} cuts without a loss: the test would miss a missing sync"
        );
    }
}

/// Checks the test itself: of two direct writes, the one that was not flushed is lost, but only on
/// the disk with a volatile cache.
#[test]
fn the_disk_with_a_cache_forgets_what_was_not_flushed() {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(1);
    for cache in [Cache::None, Cache::Volatile] {
        let mut stack = Stack::create(cache);
        let file = stack.path().join("file");
        write(&file, 0, &[1; 2 * BLOCK], OFlags::empty());
        write(&file, 0, &[2; BLOCK], OFlags::DIRECT | DSYNC);
        write(&file, BLOCK, &[2; BLOCK], OFlags::DIRECT);
        stack.cut();
        stack.mend();
        let bytes = fs::read(&file).expect("the file was forced to the disk");
        let kept = if cache == Cache::Volatile { 1 } else { 2 };
        assert_eq!([bytes[0], bytes[BLOCK]], [2, kept], "{cache:?}");
    }
}

/// Writes `blocks` at `offset`. Without flags the file is synced afterwards.
fn write(path: &Path, offset: usize, blocks: &[u8], flags: OFlags) {
    let mode = Mode::RUSR | Mode::WUSR;
    let file = rustix::fs::open(path, OFlags::WRONLY | OFlags::CREATE | flags, mode);
    let file = File::from(file.expect("the file system is writable"));
    // Direct writes need memory that is aligned to blocks.
    let mut memory = vec![0; blocks.len() + BLOCK];
    let start = memory.as_ptr().align_offset(BLOCK);
    memory[start..start + blocks.len()].copy_from_slice(blocks);
    let aligned = &memory[start..start + blocks.len()];
    file.write_all_at(aligned, offset as u64)
        .expect("there is room");
    if flags.is_empty() {
        file.sync_all().expect("the disk is well");
        let folder = path.parent().expect("a file has a folder");
        File::open(folder)
            .and_then(|folder| folder.sync_all())
            .expect("the disk is well");
    }
}

fn put(client: &mut Client, number: u64) {
    let key = payload::key("served", number);
    client.send(&harness::dht::put(
        key.as_bytes(),
        &payload::value(&key, 1, 3000),
    ));
}

fn is_there(client: &mut Client, number: u64) -> bool {
    let key = payload::key("served", number);
    let value = client.read(key.as_bytes());
    value.is_some_and(|value| value == payload::value(&key, 1, 3000))
}

fn writers(seed: u64) -> Vec<Writer> {
    let mix = |at: usize| Mix {
        keys: [60, 400][at],
        gets: 10,
        deletes: 10,
        value_bytes_max: [600, 6000][at],
        depth: [8, 64][at],
    };
    (0..2)
        .map(|at| Writer::new(&format!("w{at}"), mix(at), seed + at as u64))
        .collect()
}

/// Small segments: power cuts also hit the moments when one begins or ends, and each start finds
/// room for a new one on the small disk.
const SETTINGS: &[&str] = &[
    "fsync = always",
    "segment_bytes = 256KiB",
    "value_max = 64KiB",
];
const SELF_PROOF_ROUNDS: u64 = 5;
const BLOCK: usize = 4096;
const UNITS: usize = 4;
