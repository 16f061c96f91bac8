//! Lists and counts the keys of a ring, with real clients and while its hosts change.

use std::fs;
use std::net::SocketAddr;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::Finished;
use harness::rounds::sweep;
use harness::skip::{SYSTEM_PYTHON, has_module, program};
use harness::{binaries, http, workdir};
use proto::id::Id;
use proto::key::Key;
use redis::Commands as _;
use serde_json::json;

use super::node_clients::fetch;
use super::{connect, fill, run};

/// Stores names of 0 to 300 bytes and returns them sorted. `tagged` of them share one slot, and expire.
fn store_names(address: SocketAddr, count: usize, tagged: usize) -> Vec<String> {
    let name = |number: usize| match number {
        0 => String::new(),
        _ if number % (count / tagged) == 1 => format!("{{tag}}{number:x<0$}", number % 200),
        _ => format!("{number:x<0$}", number % 301),
    };
    let names = sorted((0..count).map(name));
    fill(&mut connect(address), names.len(), |pipeline, number| {
        let name = &names[number];
        match name.starts_with('{') {
            true => pipeline.set_ex(name, 1, 3_600),
            false => pipeline.set(name, 1),
        };
    });
    names
}

fn sorted(names: impl IntoIterator<Item = String>) -> Vec<String> {
    let mut names = Vec::from_iter(names);
    names.sort();
    names
}

fn keys(address: SocketAddr, pattern: &str) -> Vec<String> {
    sorted(
        connect(address)
            .keys::<_, Vec<String>>(pattern)
            .expect("a list"),
    )
}

#[track_caller]
fn assert_same(found: &[String], wanted: &[String]) {
    assert!(
        found == wanted,
        "{} names instead of these {}",
        found.len(),
        wanted.len()
    );
}

fn assert_printed(said: Option<Finished>, wanted: &[String]) {
    let Some(said) = said else { return };
    assert_eq!(said.code, Some(0), "{}", said.stderr);
    assert_same(&sorted(said.stdout.lines().map(str::to_owned)), wanted);
}

#[test]
fn clients_list_exactly_the_keys_of_a_ring_through_any_node() {
    let ring = RingBuilder::new(4).set(&["shards=2", "fsync=never"]).dev();
    // The tagged names exceed the bytes of a page, and the others fill about two pages on each shard.
    let count = sweep(4_000, 20_000);
    let names = store_names(ring.nodes[0].resp, count, 2_000);
    let in_hex = Vec::from_iter(names.iter().map(hex::encode));
    let (sources, folder) = (
        binaries::workspace_dir().join("tests/e2e/tests/redis/scan"),
        workdir::create("scan"),
    );
    let [python, script] =
        [sources.join("list.py"), folder.join("list.mjs")].map(|it| it.display().to_string());
    fs::copy(sources.join("list.mjs"), &script).expect("the folder is ours");
    let (has_python, has_node) = (has_module("redis"), fetch(&folder, &["redis@4.7.1"]));
    let (mut own, mut expiring) = (Vec::new(), 0);
    for node in &ring.nodes {
        let port = node.resp.port().to_string();
        // In the short sweep, the two libraries take turns.
        let is_even = node.index.is_multiple_of(2);
        if has_python && sweep(is_even, true) {
            assert_printed(program(SYSTEM_PYTHON, &[&python, "plain", &port]), &in_hex);
        }
        if has_node && sweep(!is_even, true) {
            assert_printed(program("node", &[&script, &port]), &in_hex);
        }
        assert_eq!(run(&mut connect(node.resp), "DBSIZE"), count.to_string());
        assert_eq!(keys(node.resp, "{tag}*").len(), 2_000);
        let part = keys(node.cluster, "*");
        assert_eq!(
            run(&mut connect(node.cluster), "DBSIZE"),
            part.len().to_string()
        );
        let expires = part.iter().filter(|name| name.starts_with('{')).count();
        let info = run(&mut connect(node.resp), "INFO keyspace");
        assert!(
            part.is_empty() || info.contains(&format!("keys={},expires={expires},", part.len())),
            "{info}"
        );
        expiring += expires;
        own.extend(part);
    }
    assert_same(&sorted(own), &names);
    assert_eq!(expiring, 2_000);
    let cluster = ring.nodes[0].cluster;
    if has_python {
        assert_printed(
            program(
                SYSTEM_PYTHON,
                &[&python, "cluster", &cluster.port().to_string()],
            ),
            &in_hex,
        );
    }
    if let Some(said) = program("redis-cli", &["--cluster", "check", &cluster.to_string()]) {
        assert!(
            said.stdout.contains(&format!("{count} keys in")),
            "{said:?}"
        );
    }
}

#[test]
fn a_scan_goes_on_across_a_failover_a_join_and_a_restart() {
    let mut ring = RingBuilder::without_init(3).set(&["repair_delay=1s"]).dev();
    let names = store_names(ring.nodes[0].resp, 3_000, 300);
    let (mut cursor, mut found, mut steps) = (0, Vec::new(), 0);
    while cursor != 0 || steps == 0 {
        match steps {
            2 => ring.kill(2),
            4 => ring.replace(2),
            6 => {
                ring.wait_whole(&ring.all());
                ring.stop(0);
            }
            8 => ring.restart(0),
            _ => {}
        }
        let (next, page): (u64, Vec<String>) = deadline::until("a page", secs(60), || {
            let page = redis::cmd("SCAN")
                .arg(cursor)
                .query(&mut connect(ring.nodes[1].resp));
            page.inspect_err(|error| assert_eq!(error.code(), Some("TRYAGAIN")))
                .ok()
        });
        assert!(next < 1 << 53);
        found.extend(page);
        (cursor, steps) = (next, steps + 1);
    }
    assert!(steps > 9, "the scan took {steps} steps");
    assert_same(&sorted(found), &names);
    // These two have their names from a log and from other hosts.
    ring.wait_whole(&ring.all());
    ring.stop(1);
    ring.wait_whole(&[0, 2]);
    assert_same(&keys(ring.nodes[2].resp, "*"), &names);
}

#[test]
fn every_kind_of_write_keeps_the_name() {
    let password = format!("requirepass = {}", Id::digest(&[b"secret"]));
    let node = RingBuilder::new(1)
        .set(&["data_dir = data", "cross_slot_multi = split", &password])
        .single();
    let (mut client, admin) = (connect(node.plan.resp()), node.plan.admin());
    assert_eq!(run(&mut client, "AUTH secret"), "OK");
    let chordite = |args: &[&str]| {
        let said = node.handle().command(args);
        assert_eq!(said.code, Some(0), "{said:?}");
        said
    };
    let long = |start: &str| format!("{start:-<4096}");
    let mut names = Vec::new();
    for line in [
        "SET # 1",
        "SETNX # 1",
        "SETEX # 99 1",
        "GETSET # 1",
        "INCR #",
        "APPEND # 1",
        "MSET a 1 # 1",
    ] {
        let name = long(&line.replace(' ', "_"));
        run(&mut client, &line.replace('#', &name));
        assert_eq!(run(&mut client, &format!("EXPIRE {name} 3600")), "1");
        names.push(name);
    }
    let [large, by_http, by_tool] =
        ["large", "http", "tool/?% é"].map(|it| long(it)[..4096].to_owned());
    let value = "v".repeat(1 << 20);
    let () = client.set(&large, &value).expect("the longest value");
    assert!(client.get::<_, String>(&large).expect("a value") == value);
    assert_eq!(
        http::send(
            admin,
            &format!("PUT /kv/{by_http}"),
            "Content-Length: 1\r\n\r\n1"
        )
        .status,
        200
    );
    chordite(&["put", &by_tool, "1"]);
    chordite(&[
        "put",
        "--hex",
        &Key::from_name(&large).to_string(),
        "by its hash",
    ]);
    assert_eq!(run(&mut client, &format!("SET {large}+ unnamed")), "OK");
    assert_eq!(run(&mut client, &format!("GET {large}+")), "'unnamed'");
    let () = client.set(b"\xff\n\0", 1).expect("any bytes");
    names.extend([
        large,
        by_http,
        by_tool,
        "a".into(),
        r#""\xff\n\x00""#.into(),
    ]);

    let said = chordite(&["keys"]);
    assert_same(
        &sorted(said.stdout.lines().map(str::to_owned)),
        &sorted(names),
    );
    assert!(
        said.stderr.contains("1 key without a stored name"),
        "{}",
        said.stderr
    );
    let page = http::send(admin, "GET /keys?match=%3F%0A*", "\r\n").json();
    assert_eq!(
        page,
        json!({ "cursor": 0, "keys": [{ "hex": "ff0a00" }], "unnamed": 1 })
    );
    assert_eq!(
        http::send(admin, "GET /keys", "Via: a proxy\r\n\r\n").status,
        401
    );
    assert_eq!(
        http::send(admin, "GET /keys?cursor=12345", "\r\n").status,
        400
    );
    for cursor in [12_345, 1 << 53, u64::MAX] {
        assert!(run(&mut client, &format!("SCAN {cursor}")).starts_with("ERR invalid cursor"));
    }
}
