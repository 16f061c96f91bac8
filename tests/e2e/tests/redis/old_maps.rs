//! Clients of Redis Cluster whose map lacks a host. Their SCAN used to miss its keys, and their FLUSHDB left them.

use std::fs;
use std::path::Path;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::Process;
use harness::ring::Ring;
use harness::skip::SYSTEM_PYTHON;
use harness::{binaries, ports, workdir};
use proto::slot::Slot;
use redis::Connection;
use rustix::process::Signal;

use super::redis_cluster::ranges;
use super::{connect, fill, node_clients, redis_py, run};

/// The commands that cover one node, and whose answers a client combines.
const OF_ONE_NODE: [&str; 10] = [
    "SCAN 0",
    "KEYS *",
    "DBSIZE",
    "RANDOMKEY",
    "CLUSTER COUNTKEYSINSLOT 7",
    "PUBSUB NUMSUB a",
    "PUBSUB SHARDNUMSUB a",
    "SCRIPT FLUSH",
    "FLUSHDB",
    "FLUSHALL",
];

pub(super) fn a_client_learns_of_a_host_that_has_returned_whatever_it_sends(ring: &mut Ring) {
    ring.stop(2);
    ring.wait_ideal(&[0, 1], secs(60));
    let address = ring.nodes[0].cluster;
    let open = || {
        let mut connection = connect(address);
        assert_eq!(run(&mut connection, "PING"), "PONG");
        connection
    };
    let mut idle = OF_ONE_NODE.map(|_| open());
    let [mut busy, mut refreshed, mut subscriber] = [(); 3].map(|()| open());
    let mut writers = [(); 4].map(|()| open());
    ring.restart(2);
    ring.wait_whole(&ring.all());

    let map = ranges(&mut refreshed);
    let names_at = |node: usize| {
        let (map, port) = (&map, ring.nodes[node].cluster.port());
        (0..).map(|it| format!("name{it}")).filter(move |name| {
            let slot = Slot::of_name(name.as_bytes()).number();
            (map.iter()).any(|it| (it.0..=it.1).contains(&slot) && it.2 == port)
        })
    };
    for name in names_at(0).take(100) {
        assert_eq!(run(&mut busy, &format!("SET {name} 1")), "OK");
    }
    for (command, connection) in OF_ONE_NODE.iter().zip(&mut idle) {
        let (size, said) = (run(&mut open(), "DBSIZE"), run(connection, command));
        assert!(said.starts_with("CLUSTERDOWN"), "{command}: {said}");
        for current in [&mut busy, &mut refreshed] {
            assert_eq!(run(current, "DBSIZE"), size, "after {command}");
        }
        let again = run(connection, command);
        assert!(!again.starts_with("CLUSTERDOWN"), "{command}: {again}");
    }

    let name = names_at(2).next().expect("the node has slots");
    let slot = Slot::of_name(name.as_bytes()).number();
    let moved = format!("MOVED {slot} {}", ring.nodes[2].cluster);
    let sent = [
        &["INCR #"][..],
        &["SPUBLISH # 1"],
        &["EVAL return(1) 1 #"],
        &["MULTI", "INCR #", "EXEC"],
    ];
    for (commands, writer) in sent.iter().zip(&mut writers) {
        let mut send = |line: &str| run(writer, &line.replace('#', &name));
        let said = deadline::until(&format!("{commands:?} is redirected"), secs(20), || {
            let said = Vec::from_iter(commands.iter().map(|it| send(it)));
            said.contains(&moved).then_some(said)
        });
        assert!(
            said.len() == 1 || said[2].starts_with("EXECABORT"),
            "{said:?}"
        );
        // A hint does not prove that the client has asked for a whole map.
        assert!(send("DBSIZE").starts_with("CLUSTERDOWN"), "{commands:?}");
    }

    // The client asks the host of the channel's slot, whichever host the subscriber has.
    run(&mut subscriber, &format!("SSUBSCRIBE {name}"));
    for (node, count) in ring.nodes.iter().zip([0, 0, 1]) {
        let said = run(
            &mut connect(node.cluster),
            &format!("PUBSUB SHARDNUMSUB {name}"),
        );
        assert_eq!(said, format!("['{name}' {count}]"));
    }
}

#[test]
#[ignore = "long: a ring of its own"]
fn the_hosts_in_a_map_cover_the_keys_of_a_host_that_clients_cannot_reach() {
    let mut ring = RingBuilder::new(3).set(&["flush=allow"]).dev();
    let hidden = format!("127.0.0.2:{}", ports::reserve(1));
    let ini = ring.nodes[2].dir.join("node.ini");
    let text = fs::read_to_string(&ini).expect("dev wrote it");
    ring.stop(2);
    fs::write(
        &ini,
        text.replace(&ring.nodes[2].cluster.to_string(), &hidden),
    )
    .expect("the folder is ours");
    ring.restart(2);
    ring.wait_whole(&ring.all());
    let mut plain = connect(ring.nodes[0].resp);
    let hidden = hidden.parse().expect("an address");
    for hosts in [
        &[ring.nodes[0].cluster, ring.nodes[1].cluster][..],
        &[hidden],
    ] {
        fill(&mut plain, 3_000, |pipeline, number| {
            pipeline.set(number, 1);
        });
        let mut connections = Vec::from_iter(hosts.iter().map(|it| connect(*it)));
        for range in ranges(&mut connections[0]) {
            assert!(hosts.iter().any(|it| it.port() == range.2), "{range:?}");
        }
        let size = |it: &mut Connection| run(it, "DBSIZE").parse::<usize>().expect("a number");
        assert_eq!(connections.iter_mut().map(size).sum::<usize>(), 3_000);
        for connection in &mut connections {
            assert_eq!(run(connection, "FLUSHDB"), "OK");
        }
        assert_eq!(size(&mut plain), 0);
    }
}

#[test]
#[ignore = "long: fetches its clients"]
fn redis_py_and_ioredis_cover_all_keys_after_a_restart_a_join_and_a_leave() {
    let folder = workdir::create("old-maps");
    if !redis_py::fetch(&folder) || !node_clients::fetch(&folder, &node_clients::PACKAGES) {
        return;
    }
    // Both languages look for the libraries beside the program.
    let sources = binaries::workspace_dir().join("tests/e2e/tests/redis/scan");
    let programs = [(SYSTEM_PYTHON, "old_maps.py"), ("node", "old_maps.mjs")];
    for (language, name) in programs {
        let script = folder.join(name);
        fs::copy(sources.join(name), &script).expect("the folder is ours");
        let mut ring = RingBuilder::new(4).set(&["flush=allow"]).busy().dev();
        let start = |ring: &Ring| start_clients(language, &script, ring);

        let clients = start(&ring);
        ring.stop(3);
        wait_rounds(&clients);
        ring.restart(3);
        ring.wait_whole(&ring.all());
        check(clients, "a restart");

        let clients = start(&ring);
        ring.leave(3);
        ring.wait_whole(&[0, 1, 2]);
        check(clients, "a leave");

        let clients = start(&ring);
        ring.replace(3);
        ring.wait_whole(&ring.all());
        check(clients, "a join");
    }
}

fn start_clients(language: &str, script: &Path, ring: &Ring) -> Process {
    let (script, port) = (
        script.display().to_string(),
        ring.nodes[0].cluster.port().to_string(),
    );
    let clients = Process::start("/usr/bin/env".as_ref(), &[language, &script, &port]);
    wait_rounds(&clients);
    clients
}

/// Waits until the clients have used enough keys to reach every host.
fn wait_rounds(clients: &Process) {
    let rounds = || clients.stdout().lines().filter(|it| *it == "round").count();
    for goal in (rounds() + 1..).take(15) {
        let has_worked = deadline::within(secs(120), || (rounds() >= goal).then_some(()));
        assert!(
            has_worked.is_some(),
            "{}{}",
            clients.stdout(),
            clients.stderr()
        );
    }
}

fn check(clients: Process, change: &str) {
    wait_rounds(&clients);
    clients.signal(Signal::USR1);
    let said = clients.wait(secs(300));
    let faults = Vec::from_iter(said.stdout.lines().filter(|it| *it != "round"));
    assert!(
        faults.is_empty() && said.code == Some(0),
        "after {change}: {faults:#?}{}",
        said.stderr
    );
}
