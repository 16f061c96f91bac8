//! The errors with which a node refuses a command of a Redis client. Their first word tells
//! programs that nothing was changed, and why.

use std::net::TcpStream;

use harness::builder::RingBuilder;
use harness::certs::Authority;
use harness::deadline::{self, secs};
use harness::namespace::{self, Switch};
use harness::resp::Client;
use harness::serve::Plan;
use harness::{http, ports};

use crate::redis::{connect, run};

#[test]
fn a_node_whose_memory_is_full_refuses_writes_and_serves_reads() {
    let node = RingBuilder::new(1).set(&["memory_max = 16MiB"]).single();
    let mut connection = connect(node.plan.resp());
    let value = "x".repeat(100_000);
    let mut answers =
        (0..1_000).map(|key| (key, run(&mut connection, &format!("SET {key} {value}"))));
    let (key, refusal) = answers.find(|(_, said)| said != "OK").expect("it fills");
    assert!(refusal.starts_with("OOM memory is full"), "{refusal}");
    assert_eq!(run(&mut connection, &format!("GET {key}")), "nil");
    assert_eq!(run(&mut connection, "STRLEN 0"), "100000");
}

#[test]
fn a_node_with_too_few_others_refuses_writes_and_serves_reads() {
    let node = RingBuilder::new(1).set(&["write_quorum_min = 2"]).single();
    let mut connection = connect(node.plan.resp());
    let refusal = run(&mut connection, "SET fruit apple");
    assert!(refusal.starts_with("NOREPLICAS too few hosts"), "{refusal}");
    assert_eq!(run(&mut connection, "GET fruit"), "nil");
}

#[test]
fn a_node_outside_of_a_ring_does_not_say_that_a_key_is_absent() {
    let mut plan = Plan::local("lonely").set("request_deadline = 1s");
    plan.bootstrapper = vec![format!("127.0.0.1:{}", ports::reserve(1))];
    plan.write(&Authority::create("lonely"));
    let node = plan.start();
    let address = node.plan.resp();
    deadline::until("the port is open", secs(20), || {
        TcpStream::connect(address).ok()
    });
    let mut connection = connect(address);
    for command in ["GET fruit", "SET fruit apple"] {
        let refusal = run(&mut connection, command);
        assert!(refusal.starts_with("CLUSTERDOWN"), "{refusal}");
    }
    let named = run(&mut connection, "SENTINEL get-master-addr-by-name mymaster");
    assert_eq!(named, "nil");
    let probe = http::get(node.plan.admin(), "/readyz?serving", secs(20));
    assert_eq!(probe.expect("an answer").status, 503);
}

#[test]
fn clients_on_other_hosts_are_served_only_if_there_is_a_password() {
    if !namespace::are_available() {
        return;
    }
    let switch = Switch::create(2);
    let start = |setting: &str| {
        let mut plan = Plan::local("protected").set(setting);
        plan.host = switch.address(0);
        plan.write(&Authority::create("protected"));
        let node = plan.start_in(&switch.name(0));
        let address = node.plan.cluster();
        let is_open = || TcpStream::connect(address).ok();
        switch.inside(0, || {
            deadline::until("the ports are open", secs(20), is_open)
        });
        node
    };
    // This is the SHA-256 of `open-sesame`.
    let hash = "d7ecdf25eaf3deba0f2628771dbdd22d4138ab6cf38f91ed02a2ca0dec7c8ab7";
    let (open, locked) = (start(""), start(&format!("requirepass = {hash}")));
    let (addresses, with_password) = ([open.plan.resp(), open.plan.cluster()], locked.plan.resp());
    switch.inside(1, || {
        for address in addresses {
            let said = Client::dial(address).rest();
            assert!(said.starts_with("-DENIED"), "{said}");
        }
        let mut connection = connect(with_password);
        assert!(run(&mut connection, "GET fruit").starts_with("NOAUTH"));
        assert_eq!(run(&mut connection, "AUTH open-sesame"), "OK");
        assert_eq!(run(&mut connection, "PING"), "PONG");
    });
}
