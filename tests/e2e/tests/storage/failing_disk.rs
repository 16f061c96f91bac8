//! The disk breaks under a running node. The node refuses writes with the reason, acknowledges no
//! failed write, and still answers reads from memory. Once the disk is repaired, a restart has
//! every acknowledged write. A disk that is only slow, or takes writes in parts, breaks nothing.

use std::cell::RefCell;
use std::fs;
use std::path::Path;
use std::sync::atomic::AtomicU64;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::durable::{self, Durable};
use harness::mounts::{self, Disk, Mount};
use harness::pass_through::{Fault, PassThrough};
use harness::rounds::sweep;
use harness::test_slots::Permit;
use harness::workdir;
use harness::writer::{Mix, Writer};
use rustix::io::Errno;

/// The file system takes no more writes, as after an internal error.
#[test]
fn a_file_system_that_turns_read_only_stops_the_writes() {
    ext4_breaks(&["StorageFailed"], |disk, _| disk.fail(), |_| {});
}

/// From one moment on every access to the disk fails, reads included.
#[test]
fn a_file_system_that_is_gone_stops_the_writes() {
    ext4_breaks(&["StorageFailed"], |disk, _| disk.mounted().cut(), |_| {});
}

/// The device below the file system has promised more space than it has, and loses the blocks that
/// do not fit. Some kernels first say that it is full.
#[test]
fn a_disk_that_has_promised_too_much_stops_the_writes() {
    ext4_breaks(
        &["StorageFailed", "StorageFull"],
        |_, memory| drop(memory.ballast(1 << 20)),
        |memory| fs::remove_file(memory.path().join("ballast")).expect("it is there"),
    );
}

#[test]
fn a_disk_whose_writes_fail_stops_the_writes() {
    pass_through_breaks(Fault::Writes(Errno::IO), "fsync = always");
}

/// The node must not repeat a failed sync: the second one would succeed although the data is lost.
#[test]
fn a_disk_whose_syncs_fail_stops_the_writes() {
    pass_through_breaks(Fault::Syncs(Errno::IO), "fsync = interval(10)");
}

#[test]
fn a_disk_that_takes_writes_in_parts_loses_nothing() {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(UNITS);
    for driver in drivers() {
        let shown = PassThrough::create(&workdir::create("backing"));
        let data = shown.path().join("data");
        let mut node = RingBuilder::new(1)
            .set(SETTINGS)
            .set(&[driver, ALWAYS])
            .durable(&data);
        node.start();
        let mut writers = [writer(1)];
        for _ in 0..5 {
            shown.set(Fault::Short(1));
            work(&mut writers[0], &node, 200);
            assert_eq!(shown.hits(), 1, "a write was taken in part");
        }
        // A partial write to a new segment may look like a full disk for a second, but never like a
        // broken one.
        assert_eq!(writers[0].tally.refusals("StorageFailed"), 0);
        node.kill();
        node.start();
        durable::verify(&mut writers, &node);
    }
}

/// A disk that does not answer delays only writes, and reads of the keys that are being written.
/// `bench/benches/faults.rs` judges the speed of the other reads.
#[test]
fn a_disk_that_keeps_silent_holds_up_nobody_who_reads() {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(UNITS);
    for driver in drivers() {
        let shown = PassThrough::create(&workdir::create("backing"));
        let data = shown.path().join("data");
        let settings = [SETTINGS, &[driver, ALWAYS, "request_deadline = 1s"]].concat();
        let mut node = RingBuilder::new(1).set(&settings).durable(&data);
        node.start();
        let mut writers = [writer(1), writer(2)];
        for writer in &mut writers {
            work(writer, &node, WRITES);
        }
        let [waiting, reading] = &mut writers;
        // On a slow machine, writes to the healthy disk may miss the short deadline too.
        let before = waiting.tally.unknown;
        shown.set(Fault::Silence);
        let end = deadline::Limit::new(secs(20));
        let worked = waiting.work(&mut node.client(), &AtomicU64::new(0), |tally| {
            end.check("writes to a silent disk end as unknown");
            tally.unknown < before + 32
        });
        assert_eq!(worked, Ok(()), "the link stays open");
        assert!(shown.hits() > 0, "the disk has met a request");
        reading.verify(&mut node.client());

        shown.set(Fault::None);
        for writer in &mut writers {
            work(writer, &node, WRITES);
        }
        durable::verify(&mut writers, &node);
        node.kill();
        node.start();
        durable::verify(&mut writers, &node);
    }
}

fn ext4_breaks(refusals: &[&str], spoil: impl Fn(&Disk, &Mount), mend: impl Fn(&Mount)) {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(UNITS);
    for driver in drivers() {
        let memory = Mount::tmpfs("128m");
        let image = memory.path().join("image");
        let disk = RefCell::new(Disk::with(&image, 96 << 20, "errors=remount-ro"));
        let data = disk.borrow().path().join("data");
        breaks(
            &data,
            &[driver, ALWAYS],
            refusals,
            || spoil(&disk.borrow(), &memory),
            || {
                disk.borrow_mut().unmount();
                mend(&memory);
                disk.borrow().repair();
                disk.borrow_mut().mount();
            },
        );
    }
}

fn pass_through_breaks(fault: Fault, fsync: &str) {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(UNITS);
    for driver in drivers() {
        let shown = PassThrough::create(&workdir::create("backing"));
        let data = shown.path().join("data");
        let mend = || {
            assert!(shown.hits() > 0, "the fault was met");
            shown.set(Fault::None);
        };
        let refusals = ["StorageFailed"];
        breaks(
            &data,
            &[driver, fsync],
            &refusals,
            || shown.set(fault),
            mend,
        );
    }
}

/// Breaks the disk of a node under load, checks the node, and repairs the disk. The node may refuse
/// writes only with `refusals`.
fn breaks(data: &Path, settings: &[&str], refusals: &[&str], spoil: impl Fn(), mend: impl Fn()) {
    let mut node = RingBuilder::new(1)
        .set(SETTINGS)
        .set(settings)
        .durable(data);
    node.start();
    let mut writers = [writer(1)];
    durable::under_load(&mut writers, &mut node, WRITES, Durable::kill);
    node.start();
    durable::verify(&mut writers, &node);

    let before = writers[0].tally.acknowledged;
    let end = deadline::Limit::new(secs(120));
    let mut is_spoilt = false;
    let worked = writers[0].work(&mut node.client(), &AtomicU64::new(0), |tally| {
        if !is_spoilt && tally.acknowledged > before + 500 {
            spoil();
            is_spoilt = true;
        }
        end.check("the node refuses writes on a broken disk");
        tally.refusals("StorageFailed") < 300
    });
    assert_eq!(worked, Ok(()), "the link stays open");
    node.wait_readyz(503, &["failed"], secs(10));
    assert_eq!(node.metric("chordite_wal_failed"), Some(1.0));
    let refused = &writers[0].tally.refused;
    let told = refused
        .keys()
        .all(|(kind, _)| refusals.contains(&kind.as_str()));
    assert!(told, "refused for other reasons: {refused:?}");
    writers[0].look(&mut node.client());
    writers[0].judge();

    node.kill();
    mend();
    node.start();
    durable::verify(&mut writers, &node);
    durable::under_load(&mut writers, &mut node, WRITES, Durable::kill);
    node.start();
    durable::verify(&mut writers, &node);
}

/// Writes until `count` more writes are acknowledged.
fn work(writer: &mut Writer, node: &Durable, count: u64) {
    let goal = writer.tally.acknowledged + count;
    let end = deadline::Limit::new(secs(120));
    let worked = writer.work(&mut node.client(), &AtomicU64::new(0), |tally| {
        end.check("writes are acknowledged");
        tally.acknowledged < goal
    });
    assert_eq!(worked, Ok(()), "the link stays open");
}

fn writer(seed: u64) -> Writer {
    let mix = Mix {
        keys: 3000,
        gets: 5,
        deletes: 5,
        value_bytes_max: 8000,
        depth: 32,
    };
    Writer::new(&format!("breaker{seed}"), mix, seed)
}

fn drivers() -> [&'static str; 2] {
    [super::on_io_uring(), "io_driver = epoll"]
}

/// The writes to a healthy disk before a fault, and again after it.
const WRITES: u64 = sweep(300, 1000);
const SETTINGS: &[&str] = &["segment_bytes = 1MiB", "value_max = 64KiB"];
const ALWAYS: &str = "fsync = always";
const UNITS: usize = 4;
