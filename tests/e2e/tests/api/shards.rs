//! A request needs no second thread: native clients dial the shard of their key, and other reads visit it.

use std::fs;

use chordite_client::{Client, Identity};
use harness::builder::RingBuilder;
use harness::certs::{Authority, Subject};
use harness::deadline::{self, secs};
use harness::endpoint::{Endpoint, tls_settings};
use harness::process::Process;
use harness::resp::{self, Pipeline, Reply};
use harness::ring::Ring;
use harness::serve::Plan;
use harness::{binaries, deployed, http, skip, workdir};
use proto::key::Key;
use proto::message::{Answer, Message, Request};
use proto::peer::NodeName;

use super::client_crate::client_of;

const MAILED: &str = "chordite_mailbox_hops_total";
const VISITED: &str = "chordite_visit_reads_total";

type Finds<'a> = &'a mut dyn FnMut(&str) -> bool;

fn total(ring: &Ring, name: &str) -> u64 {
    ring.nodes.iter().map(|it| it.metric(name)).sum()
}

async fn put_keys(client: &Client, count: usize) {
    for key in (0..count).map(|it| it.to_string()) {
        client.put(&key, &key, None).await.unwrap();
    }
}

#[tokio::test]
async fn clients_of_a_ring_reach_the_shards_of_their_keys_without_mail() {
    // A read visits another shard only if it waits for no other host.
    let ring = RingBuilder::new(3)
        .set(&["shards = 3", "reads = leased"])
        .set(&tls_settings())
        .dev();
    ring.wait_whole(&ring.all());
    let client = client_of(&ring);
    // The client tries a connection again that a busy machine has not opened in time.
    let all_direct = async {
        let mut mailed = None;
        while mailed.replace(total(&ring, MAILED)) != mailed {
            put_keys(&client, 100).await;
        }
    };
    tokio::time::timeout(secs(60), all_direct)
        .await
        .expect("no write is mailed");

    let (mailed, identity) = (
        total(&ring, MAILED),
        ring.dir.join("client").display().to_string(),
    );
    let target = [
        "run",
        "--native",
        ring.nodes[0].p2p.as_str(),
        "--identity",
        &identity,
    ];
    for pace in ["--depth=2", "--rate=1000"] {
        let load = [
            "--direct",
            "--connections=9",
            "--puts=1",
            "--requests=500",
            "--warmup=0s",
            "--keep",
            pace,
        ];
        let out = workdir::create("shards").display().to_string();
        let ended = Process::finish(
            &binaries::loadgen(),
            &[&target[..], &load, &["--out", &out]].concat(),
            secs(90),
        );
        assert_eq!(ended.code, Some(0), "{ended:?}");
    }
    assert_eq!(total(&ring, MAILED), mailed);

    let mut plain = resp::Client::at(
        Endpoint {
            address: ring.nodes[0].resp,
            has_tls: true,
        },
        secs(30),
    );
    let mut check = |read: &[&str], key: &str, expected: Reply| {
        let words = Vec::from_iter(read.iter().map(|it| it.replace('#', key)));
        let words = Vec::from_iter(words.iter().map(String::as_str));
        assert_eq!(plain.ask(&[&words]).unwrap(), expected, "{words:?}");
    };
    let keys = Vec::from_iter((0..100).map(|it| it.to_string()));
    for key in &keys {
        check(&["HSET", "{#}hash", "field", "#"], key, Reply::Integer(1));
    }
    let reads: [(&[&str], ReplyOfValue); 4] = [
        (&["GET", "#"], |value| value),
        (&["HGET", "{#}hash", "field"], |value| value),
        (&["EXISTS", "{#}hash"], |_| Reply::Integer(1)),
        (&["MGET", "{#}absent", "#"], |value| {
            Reply::List(vec![Reply::Nil, value])
        }),
    ];
    for (read, reply) in reads {
        let visits = || Vec::from_iter(ring.nodes.iter().map(|it| it.metric(VISITED)));
        let (before, what) = (
            visits(),
            format!("{} visits at the gateway and at the other owners", read[0]),
        );
        deadline::until(&what, secs(60), || {
            for key in &keys {
                check(read, key, reply(Reply::Text(key.clone())));
            }
            visits()
                .iter()
                .zip(&before)
                .all(|(now, before)| now > before)
                .then_some(())
        });
    }
}

/// A node of an earlier release offers no further connections either.
#[tokio::test]
async fn a_client_keeps_to_one_connection_where_those_of_an_address_are_limited() {
    let ring = RingBuilder::new(1)
        .set(&["shards = 4", "connections_per_address = 4"])
        .dev();
    let clients = [client_of(&ring), client_of(&ring)];
    for client in &clients {
        put_keys(client, 50).await;
    }
    assert!(total(&ring, MAILED) > 50);
    assert_eq!(total(&ring, "chordite_rate_limited_connections_total"), 0);
}

#[tokio::test]
async fn connections_to_further_shards_leave_room_for_other_clients() {
    /// A node with so few files has 64 links, which is less than two for each client.
    const CLIENTS: usize = 36;
    let Some(prlimit) = &skip::find("prlimit") else {
        return;
    };
    let (authority, mut plan) = (Authority::create("shards"), Plan::local("shards"));
    plan.settings = vec!["shards = 2".into()];
    plan.write(&authority);
    let mut node = plan.start_under(prlimit, &["--nofile=400:400"]);
    node.wait_ready();
    let pems = authority.issue(&Subject::client(
        "shards",
        &NodeName::parse("127.0.0.1:1").unwrap(),
    ));
    let identity = Identity::from_folder(pems.write(&workdir::create("client"))).unwrap();
    let clients =
        [(); CLIENTS].map(|()| Client::new(identity.clone(), [node.plan.name().as_str()]).unwrap());
    for client in &clients {
        put_keys(client, 8).await;
    }
    let links = node.handle().metric("chordite_links_accepted_open");
    assert!((CLIENTS as u64..60).contains(&links), "{links} links");
}

type ReplyOfValue = fn(Reply) -> Reply;

#[test]
fn the_reads_of_every_front_visit_unless_that_is_turned_off() {
    for (setting, grows, stays) in [
        ("visits = on", VISITED, None),
        ("visits = off", MAILED, Some(VISITED)),
    ] {
        let ring = RingBuilder::new(1).set(&["shards = 4", setting]).dev();
        let (node, mut dht, mut native) = (&ring.nodes[0], ring.client(0), ring.native(0));
        let (mut redis, keys) = (
            resp::Client::dial(node.resp),
            Vec::from_iter((0..16).map(|it| format!("key{it}"))),
        );
        for key in &keys {
            dht.write(Key::from_name(key).as_bytes(), b"value");
        }
        let fronts: [(&str, Finds<'_>); 4] = [
            ("Redis", &mut |key| {
                redis.ask(&[&["GET", key]]).unwrap() == Reply::Text("value".into())
            }),
            ("the DHT API", &mut |key| {
                dht.read(Key::from_name(key).as_bytes()).unwrap() == b"value"
            }),
            ("the native API", &mut |key| {
                native.ask(&Message::Request(Request::get(Key::from_name(key))), |it| matches!(it, Message::Answer(Answer::Value(found)) if found.value == b"value"))
            }),
            ("HTTP", &mut |key| {
                http::request(node.admin, "GET", &format!("/kv/{key}"), "", secs(30))
                    .unwrap()
                    .body
                    == "value"
            }),
        ];
        for (front, finds) in fronts {
            let before = total(&ring, grows);
            deadline::until(&format!("{grows} grows with {front}"), secs(30), || {
                assert!(keys.iter().all(|key| finds(key)), "{front}");
                (total(&ring, grows) > before).then_some(())
            });
        }
        assert!(stays.is_none_or(|it| total(&ring, it) == 0));
    }
}

/// The node encrypts a lone answer and sends it at once. The socket then takes only a part of one.
#[test]
fn answers_over_tls_keep_their_order_when_the_socket_fills() {
    let node = RingBuilder::new(1)
        .set(&["shards = 1"])
        .set(&tls_settings())
        .single();
    let endpoint = Endpoint {
        address: node.plan.resp(),
        has_tls: true,
    };
    let [mut slow, mut other] = [(); 2].map(|()| resp::Client::at(endpoint, secs(30)));
    let mut replies = Vec::new();
    for number in 0..300 {
        let (mut echo, text) = (Pipeline::default(), format!("{number:3000}"));
        echo.add(&["ECHO", &text], &resp::bulk(&text));
        slow.send(&echo.commands).unwrap();
        replies.extend(echo.replies);
        // This gives each command a turn of its own.
        other.ask(&[&["PING"]]).unwrap();
    }
    slow.expect(&replies);
}

#[test]
fn the_scenario_deployed_has_all_settings_of_init() {
    let folder = workdir::create("init");
    let chosen = deployed::settings(&binaries::chordite(), 3, &folder).unwrap();
    let read = |path| fs::read_to_string(path).unwrap();
    let scenario = read(binaries::workspace_dir().join("bench/scenarios/deployed.toml"));
    let of_ring = scenario
        .lines()
        .find(|it| it.starts_with("settings"))
        .unwrap();
    // These only tell a node where its files and its peers are.
    let local = "hostkey hostcert ca_cert ring advertise bootstrapper bootstrap_expect data_dir";
    let ini = read(folder.join("127.0.0.1/node.ini"));
    let mut others = Vec::from_iter(ini.lines().filter_map(|it| it.split_once(" = ")));
    others.retain(|(key, _)| {
        !key.ends_with("_address")
            && !local.split(' ').any(|it| it == *key)
            && !chosen.contains_key(*key)
    });
    assert_eq!(of_ring.matches(" = \"").count(), others.len(), "{others:?}");
    for (key, value) in others {
        let (key, value) = if key == "requirepass" {
            ("password", "")
        } else {
            (key, value)
        };
        assert!(of_ring.contains(&format!("{key} = \"{value}")), "{key}");
    }
}
