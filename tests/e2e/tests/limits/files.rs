//! A node does not start if its limit of open files is too low even for an empty log.

use harness::certs::Authority;
use harness::deadline::secs;
use harness::resp::{Client, Reply};
use harness::serve::Plan;
use harness::skip;
use harness::test_slots::Permit;

/// Regression: the node said `serving`, and some of its shards accepted no clients.
#[test]
fn a_node_serves_with_the_files_that_it_asks_for_and_refuses_to_start_with_fewer() {
    let Some(prlimit) = &skip::find("prlimit") else {
        return;
    };
    let _permit = Permit::take(4);
    for (settings, needed) in [
        (["data_dir = data", "fsync = always"], 488),
        (["data_dir = data", "fsync = interval"], 512),
        (["io_driver = epoll", "fsync = always"], 416),
    ] {
        let mut plan = Plan::local("files");
        plan.settings = Vec::from(settings.map(str::to_owned));
        plan.settings
            .extend(["shards = 24", "segment_bytes = 2MiB"].map(str::to_owned));
        plan.write(&Authority::create("files"));
        let start = |files: usize| {
            let limit = format!("--nofile={files}:{files}");
            plan.clone().start_under(prlimit, &[&limit])
        };

        let refused = start(needed - 1).process.wait(secs(20));
        assert_eq!(refused.code, Some(7), "{refused:?}");
        for words in ["shards = 24", &format!("needs {needed}"), "ulimit -Hn"] {
            assert!(refused.stderr.contains(words), "{refused:?}");
        }
        assert!(!plan.dir.join("data").exists());

        let mut node = start(needed);
        node.wait_ready();
        // The kernel spreads the connections over the shards, and so do the keys.
        for key in (0..200).map(|it| it.to_string()) {
            let reply = Client::dial(plan.resp()).ask(&[&["INCR", &key]]);
            assert_eq!(reply.unwrap(), Reply::Integer(1));
        }
        assert!(!node.log().contains("accepts no more"), "{}", node.log());
    }
}
