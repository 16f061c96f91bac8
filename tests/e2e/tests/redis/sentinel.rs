//! The discovery of Redis Sentinel, and the connections of a node that steps aside.
//! `hosts/failover.rs` has real clients.

use std::net::SocketAddr;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::http;
use harness::resp::{Client, Reply};
use harness::ring::Ring;
use rustix::process::Signal;

use crate::redis::{connect, run};

pub(super) fn each_node_names_itself_as_the_master_and_the_others_as_sentinels(ring: &Ring) {
    for node in &ring.nodes {
        let own = format!("['127.0.0.1' '{}']", node.resp.port());
        for address in [node.resp, node.cluster] {
            let named = run(
                &mut connect(address),
                "SENTINEL get-master-addr-by-name mymaster",
            );
            assert_eq!(named, own);
        }
    }
    let first = &mut connect(ring.nodes[0].resp);
    let others = deadline::until("the node knows the others", secs(10), || {
        let others = run(first, "SENTINEL SENTINELS mymaster");
        (others.matches("'flags' 'sentinel'").count() == 2).then_some(others)
    });
    for node in &ring.nodes[1..] {
        assert!(others.contains(&format!("'port' '{}'", node.cluster.port())));
    }
    let master = run(first, "SENTINEL MASTER mymaster");
    assert!(master.contains("'flags' 'master'") && master.contains("'num-other-sentinels' '2'"));
    assert!(run(first, "SENTINEL MASTERS").contains(&master));
    for (command, start) in [
        ("SENTINEL REPLICAS mymaster", "[]"),
        ("SENTINEL SLAVES mymaster", "[]"),
        ("ROLE", "['master' 0 []]"),
        ("SENTINEL GET-MASTER-ADDR-BY-NAME other", "nil"),
        ("SENTINEL MASTER other", "ERR No such master"),
        ("SENTINEL MASTER", "ERR unknown subcommand"),
        ("SENTINEL FAILOVER mymaster", "ERR unknown subcommand"),
    ] {
        let said = run(first, command);
        assert!(said.starts_with(start), "{command}: {said}");
    }
}

#[test]
fn a_node_announces_a_lost_host_and_closes_plain_clients_when_it_is_the_last() {
    let ring = RingBuilder::new(3).set(&["bootstrap_expect=2"]).dev();
    ring.wait_whole(&ring.all());
    let (resp, admin) = (ring.nodes[0].resp, ring.nodes[0].admin);
    let probe = || {
        http::get(admin, "/readyz?serving", secs(20))
            .unwrap()
            .status
    };
    let mut subscriber = send(resp, "SUBSCRIBE +switch-master");
    subscriber.expect(b"*3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n");
    let idle = send(resp, "PING");
    for forged in [
        "PUBLISH +switch-master forged",
        "EVAL return(redis.call('publish','+switch-master','forged')) 0",
    ] {
        let said = run(&mut connect(resp), forged);
        assert!(said.starts_with("NOPERM only nodes publish"), "{said}");
    }
    let mut queued = send(
        resp,
        "MULTI\r\nPUBLISH +switch-master \"mymaster a 1 b 2\"\r\nEXEC",
    );
    queued.expect(b"+OK\r\n+QUEUED\r\n*1\r\n-NOPERM");
    let mut of_cluster = connect(ring.nodes[0].cluster);

    ring.kill(2);
    let message = loop {
        if let Reply::List(parts) = subscriber.receive().unwrap()
            && let [_, _, Reply::Text(text)] = &parts[..]
            && text.starts_with("mymaster ")
        {
            break text.clone();
        }
    };
    assert!(message.ends_with(&format!(" 127.0.0.1 {}", resp.port())));
    ring.wait_whole(&[0, 1]);
    assert_eq!(probe(), 200);

    ring.kill(1);
    assert_eq!(idle.rest(), "+PONG\r\n");
    subscriber.rest();
    assert_eq!(probe(), 503);
    for (command, start) in [
        ("GET fruit", "CLUSTERDOWN"),
        ("MULTI", "OK"),
        ("INCR count", "CLUSTERDOWN"),
        ("EXEC", "EXECABORT"),
        ("CLUSTER SLOTS", "[]"),
        ("CLIENT SETNAME ioredis-cluster(refresher)", "OK"),
        ("CLUSTER SLOTS", "CLUSTERDOWN"),
    ] {
        let said = run(&mut of_cluster, command);
        assert!(said.starts_with(start), "{command}: {said}");
    }
    // A later client is closed only if it needs the ring, and it gets its answers first.
    let mut operator = connect(resp);
    assert!(run(&mut operator, "ROLE").starts_with("['slave'"));
    let answers = send(resp, "GET fruit\r\nINCR count").rest();
    assert_eq!(answers.matches("-NOREPLICAS").count(), 2, "{answers}");
    assert_eq!(run(&mut operator, "PING"), "PONG");
}

#[test]
#[ignore = "long: five nodes"]
fn two_nodes_that_reach_only_each_other_step_aside_until_a_third_is_back() {
    let settings = ["bootstrap_expect=3", "replication=5"];
    let mut ring = RingBuilder::new(5).set(&settings).dev();
    ring.wait_whole(&ring.all());
    (2..5).for_each(|index| ring.kill(index));
    wait_probes(&ring, &[0, 1], 503);
    ring.restart(2);
    wait_probes(&ring, &[0, 1], 200);
}

#[test]
#[ignore = "long: eight nodes"]
fn a_node_whose_slots_are_all_in_doubt_relays_while_others_serve() {
    let settings = ["bootstrap_expect=5", "virtual_nodes=1"];
    let mut ring = RingBuilder::new(8).set(&settings).dev();
    ring.wait_whole(&ring.all());
    let order = ring.order(&ring.all());
    // The hosts fail at once, or the groups would replace one after the other.
    let kill = |places: &[usize]| {
        places
            .iter()
            .for_each(|it| ring.signal(order[*it], Signal::STOP));
        places.iter().for_each(|it| ring.kill(order[*it]));
    };
    kill(&[1, 2]);
    deadline::until("all slots of the first host are in doubt", secs(60), || {
        let page = http::get(ring.nodes[order[0]].admin, "/metrics", secs(20)).ok()?;
        let in_doubt = page.metric("chordite_slots_in_doubt")?;
        (in_doubt > 0.0 && in_doubt >= page.metric("chordite_slots_served")?).then_some(())
    });
    wait_probes(&ring, &order[..1], 200);
    // No group has both of the hosts that remain.
    kill(&[3, 4, 6, 7]);
    wait_probes(&ring, &order[..1], 503);
    // This host has no copy of the first one's slots.
    ring.restart(order[4]);
    wait_probes(&ring, &order[..1], 200);
}

fn wait_probes(ring: &Ring, nodes: &[usize], status: u16) {
    for index in nodes {
        deadline::until(&format!("the probe gets {status}"), secs(60), || {
            let probe = http::get(ring.nodes[*index].admin, "/readyz?serving", secs(20));
            (probe.ok()?.status == status).then_some(())
        });
    }
}

fn send(address: SocketAddr, commands: &str) -> Client {
    let mut client = Client::dial(address);
    client.send(format!("{commands}\r\n").as_bytes()).unwrap();
    client
}
