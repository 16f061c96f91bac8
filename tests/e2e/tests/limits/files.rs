//! A node under a low limit of open files: it does not start if that is too low even for an empty log, and otherwise
//! makes room for new clients.

use harness::certs::Authority;
use harness::deadline::{self, secs};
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

/// The shards accept all connections, and have no idle ones of their own here.
#[test]
fn idle_clients_of_spare_threads_make_room_for_new_ones() {
    let Some(prlimit) = &skip::find("prlimit") else {
        return;
    };
    let _permit = Permit::take(2);
    let settings = ["shards = 2", "threads = 4", "balancing = spare"];
    let plan = settings.into_iter().fold(Plan::local("files"), Plan::set);
    plan.write(&Authority::create("files"));
    let mut node = plan.clone().start_under(prlimit, &["--nofile=512:512"]);
    node.wait_ready();
    let (node, mut idle) = (node.handle(), Vec::new());
    let on_shards = || {
        let page = node.page("/metrics").body;
        let threads = http_client::metrics::values(&page, "chordite_thread_connections");
        threads.take(2).sum::<f64>()
    };
    // The node has places for 64 clients.
    for _ in 0..10 {
        // At the limit, the node may close a client that has sent nothing in its first 50 ms.
        let mut new = [(); 8].map(|()| {
            let mut client = Client::dial(plan.resp());
            let reply = client.ask(&[&["PING"]]);
            assert_eq!(reply.ok(), Some(Reply::Text("PONG".into())));
            client
        });
        deadline::until("the new clients are on spare threads", secs(60), || {
            for client in &mut new {
                let reply = client.ask(&[&["PING"][..]; 200]);
                assert_eq!(reply.ok(), Some(Reply::Text("PONG".into())));
            }
            (on_shards() == 0.0).then_some(())
        });
        idle.extend(new);
    }
    assert!(node.metric("chordite_api_displaced_total") >= 16);
}
