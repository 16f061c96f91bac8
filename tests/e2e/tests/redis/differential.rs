//! The same random commands get the same replies from a ring and from Valkey 9.

use harness::builder::RingBuilder;
use harness::deadline::secs;
use harness::process::Process;
use harness::{binaries, skip, valkey};

#[test]
#[ignore = "long: needs Valkey"]
fn a_ring_replies_as_valkey_does() {
    let (Some(python), Some((_valkey, theirs))) = (skip::find("python3"), valkey::start()) else {
        return;
    };
    let ring = RingBuilder::without_init(3)
        .set(&["fsync=never", "shards=2"])
        .dev();
    let script = binaries::workspace_dir().join("tests/e2e/tests/redis/differential/compare.py");
    let [theirs, ours] = [theirs, ring.nodes[0].resp].map(|it| it.port().to_string());
    let ended = Process::finish(
        &python,
        &[
            script.to_str().expect("a path of ours"),
            &theirs,
            &ours,
            "40",
        ],
        secs(600),
    );
    assert_eq!(ended.code, Some(0), "{}{}", ended.stdout, ended.stderr);
}
