//! `chordite import`, from Valkey and from another node.

mod certificates;
mod roles;
mod sources;

use std::net::{SocketAddr, TcpStream};
use std::path::Path;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::{Finished, Process};
use harness::rounds::sweep;
use harness::{binaries, ports, skip, valkey, workdir};
use proto::key::Key;
use redis::{Connection, Value, cmd};

use super::collections::LIKE_INIT;
use crate::expect::expect;
use crate::redis::{connect, fill, run};

fn import(url: &str, admin: SocketAddr, flags: &[&str]) -> Finished {
    let args = ["import", url, "-a", &admin.to_string()];
    Process::finish(&binaries::chordite(), &[&args, flags].concat(), secs(600))
}

fn import_in_100_mb(time: &Path, source: SocketAddr, admin: SocketAddr) -> Finished {
    let (program, url, admin) = (
        binaries::chordite(),
        format!("redis://{source}"),
        admin.to_string(),
    );
    let args = [
        "-f",
        "%M",
        program.to_str().expect("a path"),
        "import",
        &url,
        "-a",
        &admin,
    ];
    let ended = Process::finish(time, &args, secs(900));
    let kib: u64 = ended
        .stderr
        .lines()
        .last()
        .and_then(|it| it.parse().ok())
        .expect("the peak");
    println!("the import took {kib} KiB");
    assert!(kib << 10 < 100_000_000, "{kib} KiB");
    ended
}

/// Strings, hashes, sets and sorted sets in turn. Some are large, and some have a lifetime.
fn store_all_types(client: &mut Connection, keys: usize) {
    fill(client, keys, |pipeline, number| {
        let name = name(number);
        let members = (0..if number % 997 < 4 { 300 } else { 3 })
            .map(|it| (f64::from(it) / 7.0, format!("m{it}")));
        let members = Vec::from_iter(members);
        match number % 4 {
            0 => pipeline.set(&name, number.to_le_bytes().as_slice()),
            1 => pipeline.hset_multiple(&name, &members),
            2 => pipeline.sadd(&name, Vec::from_iter(members.iter().map(|it| &it.1))),
            _ => pipeline.zadd_multiple(&name, &members),
        };
        if number % 3 == 0 {
            pipeline.expire(&name, 100_000);
        }
    });
}

fn name(number: usize) -> String {
    format!("key\0{number:0width$}", width = number % 5 * 10)
}

fn assert_equal(clients: &mut [Connection; 2], keys: usize) {
    for first in (0..keys).step_by(1_000) {
        let mut pipeline = redis::pipe();
        for number in first..keys.min(first + 1_000) {
            let read = ["GET", "HGETALL", "SMEMBERS", "ZRANGE"][number % 4];
            let range = &["0", "-1", "WITHSCORES"][..if number % 4 == 3 { 3 } else { 0 }];
            pipeline
                .cmd(read)
                .arg(name(number))
                .arg(range)
                .cmd("PEXPIRETIME")
                .arg(name(number));
        }
        let [theirs, ours] = clients.each_mut().map(|client| {
            let replies: Vec<Value> = pipeline.query(client).expect("replies");
            Vec::from_iter((0..).zip(replies).map(|(at, reply): (usize, _)| {
                let words: Vec<Vec<u8>> = match reply {
                    Value::Int(time) => vec![time.to_string().into()],
                    Value::BulkString(bytes) => vec![bytes],
                    other => redis::from_owned_redis_value(other).expect("words"),
                };
                let mut entries = Vec::from_iter(words.chunks(1 + at / 2 % 2).map(<[_]>::to_vec));
                entries.sort_unstable();
                entries
            }))
        });
        assert!(theirs == ours, "the keys from {first} on differ");
    }
}

#[test]
fn an_import_copies_types_lifetimes_and_databases_and_names_what_it_skips() {
    let (source, target) = (
        RingBuilder::new(1).single(),
        RingBuilder::new(1).set(&["value_max = 64KiB"]).single(),
    );
    let (url, admin) = (
        format!("redis://{}", source.plan.resp()),
        target.plan.admin(),
    );
    let mut clients = [&source, &target].map(|it| connect(it.plan.resp()));
    store_all_types(&mut clients[0], 1_200);
    for command in [
        "SELECT 17",
        "SET other 1",
        "SETRANGE long 70000 x",
        "EVAL redis.call('lpush','queue',1) 0",
        "SELECT 0",
    ] {
        run(&mut clients[0], command);
    }
    for (flags, keys) in [(&["--check"][..], "0"), (&[], "1200")] {
        let ended = import(&url, admin, flags);
        assert_eq!(ended.code, Some(1), "{}", ended.stderr);
        for said in [
            "skipped \"long\" in database 17: it has more than",
            "skipped \"queue\" in database 17: a ring has no type list",
        ] {
            assert!(ended.stderr.contains(said), "{}", ended.stderr);
        }
        assert_eq!(run(&mut clients[1], "DBSIZE"), keys);
    }
    assert_equal(&mut clients, 1_200);
    let first = format!("{url}/0");
    assert_eq!(import(&first, admin, &[]).code, Some(0), "a repeat");
    let change = [
        (1, "HSET", "new field"),
        (2, "SADD", "new"),
        (3, "EXPIRE", "900"),
        (4, "SET", "new"),
    ];
    for (number, verb, words) in change {
        let changed = cmd(verb)
            .arg(name(number))
            .arg(Vec::from_iter(words.split(' ')))
            .exec(&mut clients[1]);
        changed.expect("changed");
    }
    let kept = import(&first, admin, &[]);
    assert!(
        kept.code == Some(1) && kept.stderr.contains("own value of 4 keys"),
        "{kept:?}"
    );
    assert_eq!(
        cmd("GET").arg(name(4)).query(&mut clients[1]),
        Ok("new".to_owned())
    );
    assert_eq!(import(&first, admin, &["--replace"]).code, Some(0));
    assert_equal(&mut clients, 1_200);
    assert_eq!(import(&url, admin, &["--into-db", "16"]).code, Some(2));
    assert_eq!(
        import(&format!("{url}/0"), admin, &["--into-db", "16"]).code,
        Some(0)
    );
    let found = ["SELECT 16", "DBSIZE", "SELECT 17", "KEYS *"].map(|it| run(&mut clients[1], it));
    assert_eq!(found, ["OK", "1200", "OK", "['other']"]);
    let wrong = import("redis://:secret@[", admin, &[]);
    assert!(
        wrong.code == Some(2) && !wrong.stderr.contains("secret"),
        "{}",
        wrong.stderr
    );
}

/// Regression: the import trusted INFO, in which a node counts only its own keys.
#[test]
fn each_port_of_each_node_gives_all_keys_of_a_ring_or_names_the_unlisted_ones() {
    let ring = RingBuilder::new(3).dev();
    let (mut client, admin) = (connect(ring.nodes[0].resp), ring.nodes[0].admin);
    store_all_types(&mut client, 50);
    run(&mut client, "SELECT 16");
    store_all_types(&mut client, 99);
    // Two nodes are enough to have one that owns database 16, and one that does not.
    let owner = ring.owner(&ring.all(), Key::in_database(16, b"key").as_bytes());
    let nodes = ring.nodes.iter().cycle().skip(owner).take(sweep(2, 3));
    for address in nodes.flat_map(|it| [it.resp, it.cluster]) {
        expect(
            &import(&format!("redis://{address}/16"), admin, &["--check"]),
            0,
            &["99 keys"],
        );
        expect(
            &import(&format!("redis://{address}"), admin, &["--check"]),
            0,
            &["149 keys"],
        );
    }
    run(&mut client, &format!("SET {} unlisted", "n".repeat(5_000)));
    let url = format!("redis://{}/16", ring.nodes[1].resp);
    expect(
        &import(&url, admin, &["--into-db", "17"]),
        1,
        &["99 of the 100 keys"],
    );
}

#[test]
#[ignore = "long: needs Valkey"]
fn long_members_take_no_memory_and_types_without_commands_are_named() {
    let (Some((_valkey, source)), Some(time)) = (valkey::start(), skip::find("time")) else {
        return;
    };
    let (target, mut client) = (
        RingBuilder::new(1).set(&["value_max = 8MiB"]).single(),
        connect(source),
    );
    for command in [
        "PFADD visitors a b",
        "GEOADD places 13.4 52.5 a -70.6 -33.4 b",
        "ZADD times 1790000000000 a",
    ] {
        run(&mut client, command);
    }
    let ended = import_in_100_mb(&time, source, target.plan.admin());
    expect(&ended, 0, &["\"visitors\" in database 0 is a HyperLogLog"]);
    expect(
        &ended,
        0,
        &["\"places\" in database 0 looks like a geographic key"],
    );
    assert!(!ended.stderr.contains("times"), "{ended:?}");

    for (key, fields, bytes) in [
        ("wide", 100, 3_000_000),
        ("fits", 2, 3_000_000),
        ("skewed", 500, 1),
        ("skewed", 1, 200_000_000),
    ] {
        for field in 0..fields {
            cmd("HSET")
                .arg(key)
                .arg(field)
                .arg("v".repeat(bytes))
                .exec(&mut client)
                .unwrap();
        }
    }
    for rule in ["+memory", "-memory"] {
        assert_eq!(
            run(&mut client, &format!("ACL SETUSER default {rule}")),
            "OK"
        );
        let ended = import_in_100_mb(&time, source, target.plan.admin());
        expect(&ended, 1, &["\"wide\" in database 0: it has more than"]);
        expect(
            &ended,
            1,
            &["imported 4 keys with 5.72 MiB of values, and skipped 2 keys"],
        );
    }
}

#[test]
#[ignore = "long: needs Valkey"]
fn a_million_mixed_keys_are_imported_from_valkey_in_under_100_mb() {
    const KEYS: usize = 1_000_000;
    let (Some((_valkey, source)), Some(time)) = (valkey::start(), skip::find("time")) else {
        return;
    };
    let ring = RingBuilder::new(3).set(&LIKE_INIT).dev();
    let mut clients = [source, ring.nodes[1].resp].map(connect);
    store_all_types(&mut clients[0], KEYS);
    let ended = import_in_100_mb(&time, source, ring.nodes[0].admin);
    assert!(
        ended.code == Some(0) && ended.stderr.contains("imported so far"),
        "{}",
        ended.stderr
    );
    assert_equal(&mut clients, KEYS);
}

#[test]
#[ignore = "long: needs Valkey"]
fn a_cluster_of_valkey_is_imported_with_tls_1_2_and_a_password() {
    let (Some(server), Some(cli), Some(openssl)) = (
        skip::find("valkey-server"),
        skip::find("valkey-cli"),
        skip::find("openssl"),
    ) else {
        return;
    };
    let dir = workdir::create("import-cluster").display().to_string();
    let finish = |program: &Path, args: String| {
        let ended = Process::finish(program, &Vec::from_iter(args.split(' ')), secs(120));
        assert_eq!(
            ended.code,
            Some(0),
            "{args}: {}{}",
            ended.stdout,
            ended.stderr
        );
    };
    let new = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2";
    finish(
        &openssl,
        format!("{new} -subj /CN=ca -keyout {dir}/ca.key -out {dir}/ca.pem"),
    );
    finish(
        &openssl,
        format!(
            "{new} -subj /CN=node -keyout {dir}/key.pem -out {dir}/cert.pem -CA {dir}/ca.pem -CAkey {dir}/ca.key -addext basicConstraints=CA:FALSE -addext subjectAltName=DNS:localhost"
        ),
    );
    let ports = [(); 3].map(|()| ports::reserve(2));
    let _servers = ports.map(|port| {
        let args = format!("--bind 127.0.0.1 --port 0 --tls-port {port} --cluster-port {} --tls-protocols TLSv1.2 --tls-cluster yes --cluster-enabled yes --dir {dir} --cluster-config-file {port}.conf --requirepass secret --tls-cert-file {dir}/cert.pem --tls-key-file {dir}/key.pem --tls-ca-cert-file {dir}/ca.pem", port + 1);
        let process = Process::start(&server, &Vec::from_iter(args.split(' ')));
        deadline::until("Valkey listens", secs(30), || TcpStream::connect(("127.0.0.1", port)).ok());
        process
    });
    let login =
        format!("--tls --cacert {dir}/ca.pem --cert {dir}/cert.pem --key {dir}/key.pem -a secret");
    let nodes = ports.map(|it| format!("127.0.0.1:{it}"));
    finish(
        &cli,
        format!("{login} --cluster create {} --cluster-yes", nodes.join(" ")),
    );
    let commands = (0..20)
        .map(|it| format!("SADD set{it} x"))
        .chain(["HSETEX brief EX 999 FIELDS 1 f v".into()]);
    for command in commands {
        let args = format!("{login} -e -c -p {} {command}", ports[0]);
        deadline::until("the cluster is up", secs(30), || {
            (Process::finish(&cli, &Vec::from_iter(args.split(' ')), secs(20)).code == Some(0))
                .then_some(())
        });
    }
    let (target, url) = (
        RingBuilder::new(1).single(),
        // The cluster names its nodes by their addresses, which the certificate lacks.
        format!("rediss://:secret@localhost:{}", ports[1]),
    );
    let untrusted = import(&url, target.plan.admin(), &[]);
    assert!(
        untrusted.code == Some(5) && untrusted.stderr.contains("--source-ca"),
        "{}",
        untrusted.stderr
    );
    let flags =
        format!("--source-ca {dir}/ca.pem --source-cert {dir}/cert.pem --source-key {dir}/key.pem");
    let ended = import(&url, target.plan.admin(), &Vec::from_iter(flags.split(' ')));
    assert!(
        ended.code == Some(1)
            && ended
                .stderr
                .contains("\"brief\" in database 0: its fields have lifetimes"),
        "{}",
        ended.stderr
    );
    assert_eq!(
        cmd("DBSIZE").query(&mut connect(target.plan.resp())),
        Ok(20)
    );
}
