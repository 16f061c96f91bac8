//! A client that only waits holds no room that others need, and a closed one holds nothing.

use std::net::Shutdown;

use engine::broker::HUB;
use harness::certs::Authority;
use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use harness::resp::{Client, OK, Pipeline, Reply};
use harness::serve::Plan;
use harness::{open_files, process, skip};
use rustix::process::Signal;

use super::bulk::{KEY, insist, names, text};
use super::{client, start};

#[test]
fn clients_in_wait_hold_up_no_others() {
    let (mut hosts, _) = start(&["buffers_max = 32MiB"]);
    assert_eq!(
        half_close(&hosts, "SET a 1\r\nWAIT 2 0\r\nGET a\r\n"),
        "+OK\r\n:2\r\n$1\r\n1\r\n"
    );
    let (mut writer, written) = (client(&hosts, 1), names("early", 0..2_000));
    insist(&mut writer, &written, &["SET", KEY, "1"], &text("OK"));
    lose_a_host(&mut hosts);
    waits_cost_little(&hosts, &mut writer);
    assert_eq!(
        half_close(
            &hosts,
            "SET a 2\r\nWAIT 2 300\r\nWAIT 2 0\r\nMULTI\r\nWAIT 2 0\r\nEXEC\r\n"
        ),
        "+OK\r\n:1\r\n:1\r\n+OK\r\n+QUEUED\r\n*1\r\n:1\r\n"
    );
    others_pass_waits(&hosts, 60, 1, 100_000);
    others_pass_waits(&hosts, 4, 1_000, 1);

    let mut patient = client(&hosts, 0);
    patient.send(b"SET a 3\r\nWAIT 2 0\r\n").expect("it runs");
    patient.expect(OK.as_bytes());
    hosts.start([2]);
    patient.expect(b":2\r\n");
    writer.send(b"WAIT 2 0\r\n").expect("it runs");
    writer.expect(b":2\r\n");
}

/// Regression: while a host was down, each WAIT asked about all slots that its connection had ever written.
/// `writer` is a client of host 1.
fn waits_cost_little(hosts: &Hosts, writer: &mut Client) {
    let requests = || hosts.metric(1, "chordite_gateway_requests_total");
    let before = requests();
    let mut round = Pipeline::default();
    round.add(&["SET", "late", "1"], OK);
    round.add(&["WAIT", "1", "0"], ":1\r\n");
    round.add(&["WAIT", "2", "1"], ":1\r\n");
    (0..10).for_each(|_| writer.check(&round));
    let cost = requests() - before;
    assert!(cost < 200, "{cost} requests for other hosts");
}

/// Regression: messages waited behind the reply to any command in progress.
#[test]
fn a_subscriber_of_resp3_gets_messages_while_its_command_waits() {
    let (hosts, _) = start(&["reach_timeout = 30s", "request_deadline = 5m"]);
    let keys = names("absent", 0..60).join(" ");
    let keys = keys.as_str();
    let commands = [
        ("wait", "3 0", String::new()),
        ("mget", keys, format!("*60\r\n{}", "_\r\n".repeat(60))),
        ("exists", keys, ":0\r\n".into()),
        ("del", keys, ":0\r\n".into()),
        ("keys", "*", String::new()),
    ];
    let mut subscribers = commands.each_ref().map(|_| subscriber(&hosts));
    let message = ">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\nx\r\n";
    // As in Valkey, a client's own message follows its reply.
    subscribers[0].send(b"PUBLISH news x\r\n").expect("it runs");
    subscribers[0].expect(b":5\r\n");
    (subscribers.iter_mut()).for_each(|it| it.expect(message.as_bytes()));

    let broker = hosts.circle().owner(&[0, 1, 2], HUB.as_bytes());
    let paused = hosts.running[&if broker == 1 { 2 } else { 1 }]
        .process
        .pid();
    process::pause(paused);
    let mut publisher = client(&hosts, 0);
    for (subscriber, (name, words, _)) in subscribers.iter_mut().zip(&commands) {
        (subscriber.send(format!("{name} {words}\r\n").as_bytes())).expect("it runs");
        deadline::until("the command has begun", secs(30), || {
            let list = publisher.ask(&[&["CLIENT", "LIST"]]).ok()?;
            matches!(list, Reply::Text(it) if it.contains(&format!("cmd={name}"))).then_some(())
        });
    }
    let published = publisher.ask(&[&["PUBLISH", "news", "x"]]);
    assert_eq!(published.expect("a reply"), Reply::Integer(5));
    (subscribers.iter_mut()).for_each(|it| it.expect(message.as_bytes()));
    process::signal(paused, Signal::CONT);
    for (subscriber, (.., reply)) in subscribers.iter_mut().zip(&commands) {
        subscriber.expect(reply.as_bytes());
    }
}

/// A client of RESP3 that has subscribed to `news`.
fn subscriber(hosts: &Hosts) -> Client {
    let mut client = client(hosts, 0);
    client.send(b"HELLO 3\r\nPING\r\n").expect("it runs");
    client.expect(b"%7\r\n");
    while client.receive().expect("a field of HELLO") != text("PONG") {}
    client.send(b"SUBSCRIBE news\r\n").expect("it runs");
    client.expect(b">3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n");
    client
}

#[test]
#[ignore = "long: hundreds of connections"]
fn ten_times_as_many_clients_in_wait_hold_up_no_others() {
    if !open_files::are_available(8_000) {
        return;
    }
    let (mut hosts, _) = start(&["buffers_max = 32MiB"]);
    lose_a_host(&mut hosts);
    others_pass_waits(&hosts, 600, 1, 100_000);
    others_pass_waits(&hosts, 150, 2_000, 1);
}

#[test]
fn requests_for_a_silent_owner_hold_up_no_others() {
    others_pass_stalled_pipelines(60);
}

#[test]
#[ignore = "long: hundreds of connections"]
fn ten_times_as_many_requests_for_a_silent_owner_hold_up_no_others() {
    if open_files::are_available(8_000) {
        others_pass_stalled_pipelines(600);
    }
}

#[test]
fn a_client_in_wait_makes_room_for_a_new_connection() {
    let Some(prlimit) = &skip::find("prlimit") else {
        return;
    };
    let mut plan = Plan::local("waits");
    plan.settings = vec!["shards = 1".into()];
    plan.write(&Authority::create("waits"));
    let mut node = plan.start_under(prlimit, &["--nofile=400:400"]);
    node.wait_ready();
    // Without room, a client would have to outlast the minute of the others' WAIT.
    let _waiting = [(); 50].map(|()| {
        let mut client = Client::new(node.plan.resp(), secs(30));
        client.send(b"PING\r\nWAIT 1 0\r\n").expect("it runs");
        client.expect(b"+PONG\r\n");
        client
    });
    node.wait_log(&["all the connections that the limit of open files allows"]);
}

/// Each of `count` clients writes so many keys and bytes, and waits for the host that is down.
fn others_pass_waits(hosts: &Hosts, count: usize, keys: usize, bytes: usize) {
    let (keys, value) = (names("written", 0..keys), "x".repeat(bytes));
    let mut waiting = Vec::from_iter((0..count).map(|_| client(hosts, 0)));
    for client in &mut waiting {
        insist(client, &keys, &["SET", KEY, &value], &text("OK"));
    }
    for (client, later) in waiting.iter_mut().zip([0, 2_000].into_iter().cycle()) {
        let commands = format!("WAIT 2 {}\r\n{}", 25 * later, "PING\r\n".repeat(later));
        client.send(commands.as_bytes()).expect("it runs");
    }
    let in_wait = || match client(hosts, 0).ask(&[&["CLIENT", "LIST"]]) {
        Ok(Reply::Text(list)) => list.matches("cmd=wait").count(),
        other => panic!("{other:?}"),
    };
    deadline::until("all clients wait, and hold no room", secs(30), || {
        let is_free = in_wait() == count
            && hosts.metric(0, "chordite_requests_used") == 0
            && hosts.metric(0, "chordite_buffers_used_bytes") <= count as u64 * (32 << 10);
        is_free.then_some(())
    });
    write_much(hosts, "other");
    assert_eq!(in_wait(), count);

    drop(waiting);
    deadline::until("the waits end with their connections", secs(20), || {
        (hosts.metric(0, "chordite_api_connections_open") == 0).then_some(())
    });
}

/// The owner of a third of the slots stands still, and the ring takes long to notice.
fn others_pass_stalled_pipelines(count: usize) {
    let (hosts, _) = start(&["reach_timeout = 30s", "request_deadline = 5m"]);
    let mut stalled = Vec::from_iter((0..count).map(|_| client(&hosts, 0)));
    insist(
        &mut stalled[0],
        &names("any", 0..100),
        &["SET", KEY, "1"],
        &text("OK"),
    );
    process::pause(hosts.running[&2].process.pid());
    let mut tags = (0..).map(|it| format!("{{{it}}}"));
    let served = deadline::until("a slot of another host answers", secs(30), || {
        let tag = tags.next()?;
        let reply = Client::at(hosts.endpoint(0), secs(1) / 4).ask(&[&["SET", &tag, "1"]]);
        reply.is_ok_and(|it| it == text("OK")).then_some(tag)
    });
    let mut pipeline = Pipeline::default();
    for key in names("any", 0..200) {
        pipeline.add(&["SET", &key, "1"], OK);
    }
    for client in &mut stalled {
        client.send(&pipeline.commands).expect("it runs");
    }
    hosts.running[&0].wait_log(&["leave their part of requests_max to others"]);
    write_much(&hosts, &served);
    let log = hosts.running[&0].log();
    assert!(log.contains("requests_max is reached"), "{log}");
}

/// Neither a long value nor a pipeline fits into the allowance of a client that sends little.
fn write_much(hosts: &Hosts, key: &str) {
    let (mut long, mut many) = (Pipeline::default(), Pipeline::default());
    long.add(&["SET", key, &"x".repeat(10_000)], OK);
    (0..500).for_each(|_| many.add(&["SET", key, "1"], OK));
    // Successive connections reach all shards.
    for _ in 0..4 {
        let mut other = Client::at(hosts.endpoint(0), secs(30));
        other.check(&long);
        other.check(&many);
    }
}

fn lose_a_host(hosts: &mut Hosts) {
    hosts.kill([2]);
    let keys = names("any", 0..1_000);
    insist(
        &mut client(hosts, 0),
        &keys,
        &["SET", KEY, "1"],
        &text("OK"),
    );
}

/// The replies to a client like `printf … | nc`.
fn half_close(hosts: &Hosts, commands: &str) -> String {
    let mut client = Client::at(hosts.endpoint(0), secs(30));
    client.send(commands.as_bytes()).expect("it runs");
    let socket = client.connect().expect("a connection");
    socket.shutdown(Shutdown::Write).expect("a connection");
    client.rest()
}
