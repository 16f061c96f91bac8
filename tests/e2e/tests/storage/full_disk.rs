//! A full disk: the node refuses writes with the reason, still answers reads, and loses no
//! acknowledged write. Once there is space again, it takes writes again by itself.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicU64;

use harness::binaries;
use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::durable::{self, Durable};
use harness::http;
use harness::mounts::{self, Disk, Mount};
use harness::pass_through::{Fault, PassThrough};
use harness::process::Process;
use harness::rounds::sweep;
use harness::skip;
use harness::test_slots::Permit;
use harness::workdir;
use harness::writer::{Mix, Writer};
use rustix::io::Errno;

#[test]
fn a_full_tmpfs_refuses_writes_until_there_is_room() {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(UNITS);
    let memory = Mount::tmpfs("64m");
    fill_and_free(&memory, super::on_io_uring());
}

#[test]
fn a_full_ext4_refuses_writes_until_there_is_room() {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(UNITS);
    let memory = Mount::tmpfs("80m");
    let disk = Disk::create(&memory.path().join("image"), 64 << 20);
    fill_and_free(disk.mounted(), "io_driver = epoll");
}

#[test]
fn a_disk_without_room_within_a_segment_is_full() {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(UNITS);
    let shown = PassThrough::create(&workdir::create("backing"));
    let fill = || shown.set(Fault::Writes(Errno::NOSPC));
    fill_within_segment(shown.path(), &[], fill, || shown.set(Fault::None));
}

#[test]
#[ignore = "long: needs btrfs"]
fn a_full_btrfs_refuses_writes_until_there_is_room() {
    fill_after_copy("btrfs", 128 << 20);
}

#[test]
#[ignore = "long: needs XFS"]
fn a_full_xfs_with_a_copy_of_the_folder_refuses_writes_until_there_is_room() {
    fill_after_copy("xfs", 320 << 20);
}

/// A copy shares the blocks of the segments, so that each write needs new ones.
fn fill_after_copy(kind: &str, bytes: u64) {
    if mounts::is_skipped() {
        return;
    }
    let _permit = Permit::take(UNITS);
    for settings in [
        [super::on_io_uring(), "fsync = always"],
        ["io_driver = epoll", "fsync = always"],
        [super::on_io_uring(), "fsync = interval(10)"],
    ] {
        let memory = Mount::tmpfs("330m");
        let disk = match Mount::of_kind(kind, &memory.path().join("image"), bytes) {
            Ok(disk) => disk,
            Err(why) => return skip::because(why),
        };
        let [data, copy, ballast] =
            ["data", "copy", "ballast"].map(|name| disk.path().join(name).display().to_string());
        let fill = || {
            let args = ["-a", "--reflink=always", &data, &copy];
            // A segment that is renamed meanwhile may be missing in the copy.
            Process::finish(Path::new("cp"), &args, secs(20));
            let mut file = fs::File::create(&ballast).expect("there is room for a name");
            while file.write_all(&[1; 1 << 16]).is_ok() {}
        };
        let free = || fs::remove_file(&ballast).expect("it is there");
        fill_within_segment(disk.path(), &settings, fill, free);
    }
}

/// Takes all room away while the current segment is far from its end. The first time, room comes
/// back while the node runs. The second time, the node restarts before that.
fn fill_within_segment(dir: &Path, settings: &[&str], fill: impl Fn(), free: impl Fn()) {
    let settings = [&["segment_bytes = 4MiB"], settings].concat();
    let mut node = RingBuilder::new(1)
        .set(&settings)
        .durable(&dir.join("data"));
    node.start();
    deadline::until("the spare segment is ready", secs(20), || {
        (node.segments().len() > 1).then_some(())
    });
    let mut writers = [Writer::new("within", Mix { keys: 2000, ..MIX }, 1)];
    until_acknowledged(&mut writers[0], &node, 100);
    fill();
    until_full(&mut writers[0], &node);
    // A dropped write may come back if the node ends before there is room.
    writers[0].look(&mut node.client());
    writers[0].judge();
    free();
    node.wait_readyz(200, &[], secs(60));
    until_acknowledged(&mut writers[0], &node, 100);
    durable::verify(&mut writers, &node);

    fill();
    until_full(&mut writers[0], &node);
    node.stop();
    node.launch();
    node.wait_readyz(503, &["full"], secs(20));
    free();
    node.wait_readyz(200, &[], secs(60));
    durable::verify(&mut writers, &node);
}

fn until_acknowledged(writer: &mut Writer, node: &Durable, count: u64) {
    let goal = writer.tally.acknowledged + count;
    let end = deadline::Limit::new(secs(60));
    let worked = writer.work(&mut node.client(), &AtomicU64::new(0), |tally| {
        end.check("writes are acknowledged");
        tally.acknowledged < goal
    });
    assert_eq!(worked, Ok(()), "the link stays open");
}

/// The limit on file sizes is smaller than a segment. Such a write fails with EFBIG, and also sends
/// a signal that ends a process unless the process ignores it.
#[test]
fn a_limit_on_file_sizes_does_not_kill_the_node() {
    let Some(prlimit) = &skip::find("prlimit") else {
        return;
    };
    let _permit = Permit::take(UNITS);
    for driver in [super::on_io_uring(), "io_driver = epoll"] {
        let data = workdir::create("limited");
        let mut node = RingBuilder::new(1)
            .set(SETTINGS)
            .set(&[driver])
            .durable(&data);
        node.launch_under(prlimit, &["--fsize=196608"]);
        node.wait_readyz(503, &["too large"], secs(20));
        let mut writer = [Writer::new("limited", Mix { keys: 2000, ..MIX }, 1)];
        let mut client = node.client();
        let end = deadline::Limit::new(secs(20));
        let worked = writer[0].work(&mut client, &AtomicU64::new(0), |tally| {
            end.check("writes are refused");
            tally.refusals("StorageFull") < 100
        });
        assert_eq!(worked, Ok(()), "the link stays open");
        assert_eq!(writer[0].tally.acknowledged, 0);
        durable::verify(&mut writer, &node);
        node.kill();
        node.start();
        durable::under_load(&mut writer, &mut node, 500, Durable::kill);
        node.start();
        durable::verify(&mut writer, &node);
    }
}

/// Fills the file system with a node's log, and then frees space.
fn fill_and_free(disk: &Mount, driver: &str) {
    let data = disk.path().join("data");
    let mut node = RingBuilder::new(1)
        .set(SETTINGS)
        .set(&[driver])
        .durable(&data);
    node.start();
    let ballast = disk.ballast(ROOM_BYTES);
    let mut writers = [Writer::new("filler", MIX, 1)];
    until_full(&mut writers[0], &node);
    assert!(
        writers[0].tally.acknowledged > 100,
        "{:?}",
        writers[0].tally
    );
    is_full(&mut writers, &node);

    node.kill();
    node.launch();
    is_full(&mut writers, &node);
    until_full(&mut writers[0], &node);

    fs::remove_file(ballast).expect("it is there");
    node.wait_readyz(200, &[], secs(10));
    until_acknowledged(&mut writers[0], &node, 2000);
    durable::under_load(&mut writers, &mut node, 500, Durable::kill);
    node.start();
    durable::verify(&mut writers, &node);
}

/// Writes until the node has refused 300 more writes.
fn until_full(writer: &mut Writer, node: &Durable) {
    let refused = writer.tally.refusals("StorageFull");
    let end = deadline::Limit::new(secs(120));
    let worked = writer.work(&mut node.client(), &AtomicU64::new(0), |tally| {
        end.check("the node refuses writes on a full disk");
        tally.refusals("StorageFull") < refused + 300
    });
    assert_eq!(worked, Ok(()), "the link stays open");
    let kinds = &writer.tally.refused;
    let told = kinds
        .keys()
        .all(|(kind, why)| kind == "StorageFull" && why.contains("full"));
    assert!(told, "refused for other reasons, or for none: {kinds:?}");
}

/// Checks how an operator and a client see a full disk, and that reads go on.
fn is_full(writers: &mut [Writer], node: &Durable) {
    deadline::until("load balancers keep the node", secs(20), || {
        let probe = http::get(node.plan.admin(), "/readyz?serving", secs(20));
        (probe.ok()?.status == 200).then_some(())
    });
    deadline::until(
        "the probe and the metric show a full disk",
        secs(20),
        || {
            let probe = http::get(node.plan.admin(), "/readyz", secs(20)).ok()?;
            let is_shown = probe.status == 503
                && probe.body.contains("full")
                && node.metric("chordite_wal_full") == Some(1.0);
            // Compaction may have freed a segment since the last write, and the log then has room until it is used.
            if !is_shown {
                until_full(&mut writers[0], node);
            }
            is_shown.then_some(())
        },
    );
    durable::verify(writers, node);
    let identity: PathBuf = node.client_pems().write(&node.plan.dir.join("client"));
    let (identity, name) = (identity.display().to_string(), node.plan.at(1));
    // Compaction frees a segment now and then, so that a put may succeed. It can regain the room of a replaced value
    // again and again, so only new keys are sure to use the room up.
    let (value, mut count) = ("v".repeat(32 << 10), 0);
    let refused = deadline::until("a put is refused on the command line", secs(20), || {
        count += 1;
        let key = format!("key {count}");
        let args = ["put", &key, &value, "--identity", &identity, "-a", &name];
        let put = Process::finish(&binaries::chordite(), &args, secs(20));
        (put.code != Some(0)).then_some(put)
    });
    assert_eq!(refused.code, Some(6), "{}", refused.stderr);
    assert!(refused.stderr.contains("full"), "{}", refused.stderr);
}

const ROOM_BYTES: u64 = sweep(2 << 20, 6 << 20);

/// The values of all keys are several times as long as the room on a disk. Each check reads every key.
const MIX: Mix = Mix {
    keys: sweep(10_000, 30_000),
    gets: 5,
    deletes: 1,
    value_bytes_max: 8000,
    depth: 64,
};
const SETTINGS: &[&str] = &[
    "fsync = always",
    "segment_bytes = 256KiB",
    "value_max = 64KiB",
];
const UNITS: usize = 4;
