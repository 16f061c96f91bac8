//! The data folder, or a part of it, disappears under a running node. The node notices, refuses
//! writes with the reason, and still answers reads. It acknowledges writes to a removed file for a
//! moment at most. If other nodes have copies, it leaves the ring.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::dht::{self, Client};
use harness::durable::Durable;
use harness::workdir;
use rustix::process::Signal;

/// The promise of docs/OPERATING.md. Writes that are acknowledged in this time are lost.
const NOTICED_WITHIN: Duration = secs(2);

#[test]
fn a_data_folder_that_is_moved_away_ends_the_writes_until_a_restart() {
    let nodes = ["io_driver = auto", "io_driver = epoll"].map(|driver| {
        let (mut node, data) = node_with_data(driver);
        let away = data.with_extension("away");
        fs::rename(&data, &away).expect("the folder is writable");
        expect_refusal(&mut node, "shard-000 is gone");
        // Moving the folder back does not help: writes made meanwhile may be missing.
        fs::rename(&away, &data).expect("the folder is writable");
        node
    });
    deadline::pass(NOTICED_WITHIN);
    for mut node in nodes {
        expect_refusal(&mut node, "shard-000 is gone");
        node.kill();
        node.start();
        let serve = node.serve();
        serve.wait_log(&["recovered", "records=10"]);
        assert_eq!(serve.client().read(&dht::key("3")), Some(b"value".into()));
    }
}

#[test]
fn a_data_folder_that_is_removed_ends_the_writes_and_the_next_start_says_that_it_is_new() {
    let (mut node, data) = node_with_data("shards = 1");
    fs::remove_dir_all(&data).expect("the folder is writable");
    expect_refusal(&mut node, "shard-000 is gone");
    node.stop();
    fs::remove_file(node.plan.log_path()).expect("there is a log");
    node.start();
    node.serve().wait_log(&["the data folder is new"]);
    assert_eq!(node.serve().client().read(&dht::key("3")), None);
}

#[test]
fn a_segment_that_is_removed_ends_the_writes() {
    let (mut node, data) = node_with_data("shards = 1");
    let segment = first_segment(&data.join("wal-0/shard-000"));
    fs::remove_file(&segment).expect("the folder is writable");
    expect_refusal(&mut node, "was removed or replaced");
    node.serve().process.signal(Signal::TERM);
}

#[test]
fn a_node_whose_log_has_failed_leaves_its_keys_to_the_others() {
    let mut ring = RingBuilder::without_init(3).dev();
    let keys: Vec<_> = (0..100).map(|at| dht::key(&at.to_string())).collect();
    let victim = ring.owner(&ring.all(), &keys[0]);
    let mut client = ring.client((victim + 1) % 3);
    keys.iter().for_each(|key| client.write(key, b"old"));
    fs::remove_dir_all(ring.nodes[victim].dir.join("data")).expect("it is there");
    ring.wait_end(victim, secs(30));
    assert!(
        ring.log(victim)
            .contains("the log failed: leaving the ring")
    );
    for key in &keys {
        assert_eq!(client.read(key), Some(b"old".into()));
        client.write(key, b"new");
    }
    ring.restart(victim);
    ring.wait_ideal(&ring.all(), secs(30));
    assert_eq!(ring.client(victim).read(&keys[0]), Some(b"new".into()));
}

/// A node that has written ten values, and its data folder.
fn node_with_data(setting: &str) -> (Durable, PathBuf) {
    let data = workdir::create("lost").join("data");
    let mut node = RingBuilder::new(1)
        .set(&["segment_bytes = 256KiB", "value_max = 64KiB", setting])
        .durable(&data);
    node.start();
    let mut client = node.serve().client();
    for number in 0..10 {
        client.write(&dht::key(&number.to_string()), b"value");
    }
    (node, data)
}

/// Expects that the node soon refuses writes for a reason that contains `why`, reports this
/// everywhere, and still answers reads.
fn expect_refusal(node: &mut Durable, why: &str) {
    node.wait_readyz(503, &["[-] log writes: shard 0: ", why], NOTICED_WITHIN);
    let status = node.admin("/status").json();
    assert_eq!(status["is_ready"].as_bool(), Some(false));
    let refusal = status["wal"]["refusal"].as_str().unwrap_or_default();
    assert!(refusal.contains(why), "{refusal}");
    let serve = node.serve();
    serve.wait_log(&["ERROR", "writes are refused", why]);
    let mut client: Client = serve.client();
    client.send(&dht::put(&dht::key("new"), b"lost"));
    assert_eq!(client.read(&dht::key("new")), None);
    assert_eq!(client.read(&dht::key("3")), Some(b"value".into()));
}

fn first_segment(folder: &Path) -> PathBuf {
    let files = fs::read_dir(folder).expect("the shard's folder");
    let mut files: Vec<PathBuf> = files.flatten().map(|entry| entry.path()).collect();
    files.sort();
    files.swap_remove(0)
}
