//! Deleted locks whose values are still in the folder of a host.

use std::fs;
use std::path::Path;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use redis::Commands as _;

use super::{expect_command, tree, values};
use crate::redis::{connect, run};

#[test]
fn a_backup_of_all_folders_has_no_lock_that_was_deleted_after_a_host_left() {
    let settings = [
        "tombstone_age=1s",
        "ttl_default=1s",
        "segment_bytes=256KiB",
        "value_max=64KiB",
    ];
    let mut ring = RingBuilder::new(4).set(&settings).dev();
    ring.wait_whole(&ring.all());
    let (dir, mut client) = (&ring.dir.clone(), connect(ring.nodes[0].resp));
    for n in 0..40 {
        for name in ["held", "released"] {
            let set = format!("SET {name}-{n} owner NX EX 3600");
            assert_eq!(run(&mut client, &set), "OK");
        }
    }
    ring.leave(3);
    ring.wait_whole(&[0, 1, 2]);
    for n in 0..40 {
        assert_eq!(client.del(format!("released-{n}")), Ok(1));
    }

    // Even an ended tombstone would hide the value in a merge, so compaction has to free them all.
    let has_trace = |node: usize| mentions(&dir.join(format!("node-{node}/data")), b"released-");
    let filler = "x".repeat(60_000);
    deadline::until("the logs have no tombstone", secs(90), || {
        for n in 0..16 {
            let () = client.set(format!("filler-{n}"), &filler).expect("stored");
        }
        (!(0..3).any(has_trace)).then_some(())
    });
    ring.crash();
    assert!(has_trace(3));

    let from = String::from_iter((0..4).map(|node| format!(" --from node-{node}/data")));
    expect_command(dir, &format!("backup all{from}"), 0, "in all\n");
    let saved = values(&dir.join("all"));
    let count = |name| saved.keys().filter(|it| it.starts_with(name)).count();
    assert_eq!((count("held"), count("released")), (40, 0));
}

/// Whether a file below `dir` contains these bytes.
fn mentions(dir: &Path, name: &[u8]) -> bool {
    let mut files = tree(dir).into_iter().filter_map(|it| fs::read(it).ok());
    files.any(|bytes| bytes.windows(name.len()).any(|it| it == name))
}
