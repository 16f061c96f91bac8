//! A node under a low limit of open files: it does not start if that is too low even for an empty log, and otherwise
//! makes room for new clients.

use std::io::ErrorKind;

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

/// Regression: a shard closed its own idle clients first, although other threads had older ones.
#[test]
fn the_longest_idle_client_of_all_threads_makes_room() {
    let Some(prlimit) = &skip::find("prlimit") else {
        return;
    };
    let _permit = Permit::take(2);
    let settings = ["shards = 2", "threads = 4", "balancing = spare"];
    let plan = settings.into_iter().fold(Plan::local("files"), Plan::set);
    plan.write(&Authority::create("files"));
    let mut node = plan.clone().start_under(prlimit, &["--nofile=512:512"]);
    node.wait_ready();
    let node = node.handle();
    let on_shards_and_spares = || {
        let page = node.page("/metrics").body;
        let mut threads = http_client::metrics::values(&page, "chordite_thread_connections");
        let on_shards = threads.by_ref().take(2).sum::<f64>();
        [on_shards, threads.sum()].map(|it| it as usize)
    };
    let dial = || Client::dial(plan.resp());

    // A client that sends requests moves to a spare thread, and a silent one stays on the shard that has accepted it.
    let (mut old, mut counts) = (Vec::new(), [0, 0]);
    for is_moved in [true, false].repeat(8) {
        let mut client = dial();
        counts[usize::from(is_moved)] += 1;
        deadline::until("the client is on its thread", secs(60), || {
            if is_moved {
                let reply = client.ask(&[&["PING"][..]; 200]);
                assert_eq!(reply.ok(), Some(Reply::Text("PONG".into())));
            }
            (on_shards_and_spares() == counts).then_some(())
        });
        old.push(client);
    }
    // A client that has sent requests counts as idle after a second.
    deadline::pass(secs(1));

    // The node has places for 64 clients, and keeps 16 of them free.
    let mut new = Vec::from_iter((old.len()..48).map(|_| dial()));
    for (number, client) in (1..).zip(&mut old) {
        new.push(dial());
        deadline::until("one more client has made room", secs(60), || {
            let is_displaced = node.metric("chordite_api_displaced_total") == number;
            (is_displaced && on_shards_and_spares().iter().sum::<usize>() == 48).then_some(())
        });
        let error = client.receive().unwrap_err();
        let is_closed = matches!(
            error.kind(),
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset
        );
        assert!(is_closed, "old client {number} is still open: {error}");
    }
}
