//! Orderly ends: a node that is told to stop leaves the ring, answers its open requests and exits
//! with 0. The nodes that `dev` has started end with it, however it ends.

use std::collections::BTreeSet;
use std::fs;
use std::time::Instant;

use harness::builder::RingBuilder;
use harness::certs::{Subject, issue_from};
use harness::deadline::{self, secs};
use harness::namespace::{self, Switch};
use harness::native::{Native, Own};
use harness::process;
use harness::ring::Ring;
use harness::serve::{Plan, Serve, authority_dir};
use proto::key::Key;
use proto::message::{Message, Request, RequestId, Role};
use proto::peer::NodeName;
use rustix::process::Signal;

use super::faults::stock::{expect, pipe, write};

#[test]
fn a_node_told_to_stop_leaves_and_exits_with_0() {
    // The hand-over has to end before the node's own deadline, so it gets a core and begins after the join.
    let ring = RingBuilder::without_init(3).busy().dev();
    let node = newcomer(&ring);
    for member in ring.nodes.iter().chain([&node.node(3)]) {
        member.wait_in_sync(secs(60));
    }
    let pid = node.process.pid();
    let key = harness::dht::key("while leaving");
    let mut client = ring.client(0);
    client.write(&key, b"there");
    node.process.signal(Signal::TERM);
    // After a leave the ring is whole again without any timeout.
    let mut through = ring.client(1);
    deadline::until("the node has stopped", secs(60), || {
        let answer = through
            .try_read(&key, secs(5))
            .expect("an answer while a node leaves");
        drop(answer);
        (!process::runs(pid)).then_some(())
    });
    ring.wait_ideal(&ring.all(), secs(30));
    // Each step of a stop warns if it has missed its deadline.
    let log = node.log();
    assert!(log.contains("left the ring"), "{log}");
    for miss in ["in time", "do not have all records"] {
        assert!(!log.contains(miss), "{log}");
    }
    let finished = node.process.wait(secs(5));
    assert_eq!(finished.code, Some(0), "{}", finished.stderr);
}

#[test]
fn a_node_told_to_stop_answers_what_is_in_flight() {
    let ring = RingBuilder::without_init(3).dev();
    let node = newcomer(&ring);
    let keys: Vec<_> = (0..IN_FLIGHT)
        .map(|number| harness::dht::key(&format!("in flight {number}")))
        .collect();
    let (mut client, mut native) = (node.client(), native_client(&ring, &node.plan));
    // Requests for keys of the paused node stay in flight until other nodes take over or it wakes
    // up.
    ring.pause(2);
    client.send(&keys.iter().flat_map(harness::dht::get).collect::<Vec<_>>());
    let mut asked: BTreeSet<RequestId> = keys
        .iter()
        .map(|key| {
            let key = Key::from_bytes(*key);
            native.send(&Message::Request(Request::get(key)))
        })
        .collect();
    // The Pong shows that the node has read all requests before the Ping.
    let ping = native.send(&Message::Ping);
    let ponged = native.receive(|request, _| {
        asked.remove(&request);
        (request == ping).then_some(())
    });
    ponged.expect("a Pong");
    node.process.signal(Signal::TERM);
    ring.signal(2, Signal::CONT);
    for key in &keys {
        let answer = client.receive_answer(key, secs(10));
        assert_eq!(answer.expect("every GET is answered"), None);
    }
    client.expect_closed();
    while !asked.is_empty() {
        let answered = native.receive(|request, _| asked.remove(&request).then_some(()));
        answered.unwrap_or_else(|error| panic!("{} unanswered: {error}", asked.len()));
    }
    let finished = node.process.wait(secs(20));
    assert_eq!(finished.code, Some(0), "{}", finished.stderr);
}

#[test]
fn leave_tells_its_progress_and_fails_at_its_limit_while_no_node_takes_the_values() {
    let ring = RingBuilder::new(2).dev();
    let key = harness::dht::key("kept");
    ring.client(0).write(&key, b"there");
    ring.pause(1);
    let admin = ring.nodes[0].admin.to_string();
    let args = ["leave", "-a", &admin, "--limit", "2s"];
    let said = process::Process::finish(&harness::binaries::chordite(), &args, secs(20));
    assert_eq!(said.code, Some(5), "{said:?}");
    assert!(said.stderr.contains(" to move\n"), "{said:?}");
    assert!(said.stderr.contains("keep its data folder"), "{said:?}");
    // The silent node holds up the check, which was once skipped without a word.
    let warnings = said.stderr.matches("leaves without the check");
    assert_eq!(warnings.count(), 1, "{said:?}");
    // The node goes on without the command.
    ring.signal(1, Signal::CONT);
    ring.wait_end(0, secs(30));
    let read = ring.client(1).try_read(&key, secs(10)).expect("an answer");
    assert_eq!(read.as_deref(), Some(&b"there"[..]));
}

/// Regression: the hosts that had stood in for the isolated one kept its values for minutes.
#[test]
#[ignore = "long: five hosts, and the simulator has the same story"]
fn a_leave_beside_an_isolated_host_ends_in_sync_and_without_surplus_copies() {
    const KEYS: usize = 2_000;
    const LEAVER: usize = 3;
    const ISOLATED: usize = 4;
    if !namespace::are_available() {
        return;
    }
    let mut hosts = RingBuilder::new(5).in_namespaces().start();
    let address = hosts.resp(0);
    let set = |value| move |key| format!("SET key{key} {value}");
    hosts.at(0, || write(address, KEYS, set("old")));
    let change = |change| {
        hosts
            .switch()
            .between(&[0, 1, 2, LEAVER], &[ISOLATED], change);
    };
    // The command refuses to begin while a host is down.
    let leave = hosts.begin(LEAVER, &["leave"]);
    hosts.running[&LEAVER].wait_log(&["left the ring"]);
    change(Switch::mute);
    let healing = Instant::now() + secs(4);
    deadline::until("the others have taken writes for 4 s", secs(60), || {
        let answers = hosts.at(0, || pipe(address, KEYS, set("meanwhile")));
        (answers.contains(&"OK".into()) && Instant::now() > healing).then_some(())
    });
    change(Switch::unmute);
    let left = leave.wait(secs(90));
    assert_eq!(left.code, Some(0), "{left:?}");
    hosts
        .running
        .remove(&LEAVER)
        .unwrap()
        .process
        .wait(secs(60));
    hosts.wait_in_sync();
    hosts.at(0, || write(address, KEYS, set("new")));
    let records = || -> u64 {
        let running = hosts.running.keys();
        running
            .map(|it| hosts.metric(*it, "chordite_store_records"))
            .sum()
    };
    let has_three_copies = || (records() == 3 * KEYS as u64).then_some(());
    let ended = deadline::slowly(secs(90), has_three_copies);
    assert!(ended.is_some(), "{} records for {KEYS} keys", records());
    hosts.wait_in_sync();
    let (address, get) = (hosts.resp(ISOLATED), |key| format!("GET key{key}"));
    hosts.at(ISOLATED, || expect(address, KEYS, get, "new"));
}

#[test]
fn a_ring_of_one_told_to_stop_exits_with_0() {
    let node = RingBuilder::new(1).single();
    node.process.signal(Signal::TERM);
    let finished = node.process.wait(secs(10));
    assert_eq!(finished.code, Some(0), "{}", finished.stderr);
}

#[test]
fn a_node_that_waits_for_its_ring_can_be_stopped() {
    let mut plan = Plan::local("lonely");
    // No node listens there, so this one keeps asking.
    plan.bootstrapper = vec![format!("127.0.0.1:{}", harness::ports::reserve(1))];
    plan.write(&harness::certs::Authority::create("lonely"));
    let node = plan.start();
    deadline::until("the node is alive", secs(20), || {
        let reply = harness::http::get(node.plan.admin(), "/livez", secs(2)).ok()?;
        (reply.status == 200).then_some(())
    });
    let ready = harness::http::get(node.plan.admin(), "/readyz?verbose", secs(2)).expect("HTTP");
    assert_eq!(
        ready.status, 503,
        "not ready before it is a member: {}",
        ready.body
    );
    node.process.signal(Signal::TERM);
    let finished = node.process.wait(secs(10));
    assert_eq!(finished.code, Some(0), "{}", finished.stderr);
}

#[test]
fn dev_told_to_stop_stops_its_nodes() {
    for signal in [Signal::TERM, Signal::INT] {
        let ring = RingBuilder::new(2).dev();
        ring.dev.signal(signal);
        let pids: Vec<u32> = ring.nodes.iter().map(|node| node.pid).collect();
        let finished = ring.dev.wait(secs(20));
        assert_eq!(finished.code, Some(0), "{}", finished.stderr);
        let left: Vec<_> = pids.iter().filter(|pid| process::runs(**pid)).collect();
        assert!(left.is_empty(), "still running: {left:?}");
    }
}

#[test]
fn the_nodes_of_a_killed_dev_die_with_it() {
    let ring = RingBuilder::new(2).dev();
    ring.dev.signal(Signal::KILL);
    for node in &ring.nodes {
        let gone = || (!process::runs(node.pid)).then_some(());
        deadline::until("a node dies with dev", secs(5), gone);
    }
}

/// Connects to the node of `plan` as a native client with a certificate of its own.
fn native_client(ring: &Ring, plan: &Plan) -> Native {
    let subject = Subject::client(&ring.ring, &NodeName::parse(CLIENT).expect("a name"));
    let pems = issue_from(&authority_dir(&ring.dir), &subject);
    let name = NodeName::parse(CLIENT).expect("a name");
    let own = Own::new(pems, &ring.ring, &name, Role::Client);
    let to = plan.name();
    let addr = to.as_str().parse().expect("an address");
    Native::dial(addr, &own, Some(&to)).expect("the node accepts the client")
}

/// Starts a fourth node, which is not a child of `dev`, and waits until it has joined `ring`.
fn newcomer(ring: &Ring) -> Serve {
    let mut plan = Plan::local(&ring.ring);
    plan.bootstrapper = vec![ring.nodes[0].p2p.to_string(), ring.nodes[1].p2p.to_string()];
    let subject = Subject::node(&plan.ring, &plan.name());
    plan.write_with(&issue_from(&authority_dir(&ring.dir), &subject));
    let mut node = plan.start();
    node.wait_ready();
    deadline::slowly(secs(60), || {
        (ring.nodes[2].member_count() == Some(4 * usize::from(ring.places))).then_some(())
    })
    .expect("the ring lists the members of four nodes");
    assert!(
        fs::metadata(node.plan.log_path()).is_ok(),
        "the log file is where the configuration puts it"
    );
    node
}

/// Requests of each client in flight when the node is told to stop.
const IN_FLIGHT: usize = 100;

/// The name in the native client's certificate.
const CLIENT: &str = "leaving-client:1";
