//! Transactions, scripts, databases, hashes, messages and eviction on rings.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::thread;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::Process;
use harness::resp::Client;
use harness::ring::Ring;
use harness::{binaries, http, workdir};
use proto::id::Id;
use redis::{Commands as _, Connection, InfoDict};
use rustix::process::Signal;

use crate::redis::{connect, run};

/// Runs commands that semicolons separate. The last reply has to begin with `expected`.
#[track_caller]
fn check(client: &mut Connection, commands: &str, expected: &str) {
    let replies = Vec::from_iter(commands.split("; ").map(|it| run(client, it)));
    assert!(
        replies.last().unwrap().starts_with(expected),
        "{commands}: {replies:?}"
    );
}

fn info(address: SocketAddr, field: &str) -> u64 {
    redis::cmd("INFO")
        .query::<InfoDict>(&mut connect(address))
        .unwrap()
        .get(field)
        .unwrap()
}

#[test]
fn a_ring_serves_applications() {
    let ring = RingBuilder::without_init(3).set(&["shards=2"]).dev();
    transactions_are_atomic_within_a_slot(&ring);
    readers_never_see_half_of_a_transaction(&ring);
    a_backup_has_hashes_and_databases(&ring);
    a_watcher_gets_each_value(&ring);
    messages_keep_their_order_and_data_outlives_the_broker(&ring);
}

fn transactions_are_atomic_within_a_slot(ring: &Ring) {
    let [one, other] = &mut [0, 1].map(|at| connect(ring.nodes[at].resp));
    check(
        one,
        "MULTI; MSET a 1 b 2; INCR a; MGET b a c; DBSIZE; DEL a b c; EXEC",
        "[OK 2 ['2' '2' nil] 2 2]",
    );
    assert_eq!(info(ring.nodes[0].resp, "split_transactions"), 1);
    for commands in [
        "WATCH a; MULTI; SET b 1; EXEC",
        "WATCH a b; MULTI; SET b 1; EXEC",
        "MSETNX a 1 b 1",
        "EVAL redis.call('set','a',1)redis.pcall('set','b',1) 1 a",
    ] {
        check(one, commands, "CROSSSLOT");
    }
    check(
        &mut connect(ring.nodes[0].cluster),
        "MULTI; SET a 1; SET b 1; EXEC",
        "CROSSSLOT",
    );
    check(one, "MULTI; SET a 1; LPUSH a 1; EXEC", "EXECABORT");
    check(one, "EXISTS a b", "0");
    check(one, "EVAL return(redis.call('exists','a')) 0", "0");
    for (commands, expected) in [
        (
            "EVAL return(1) 0; PING; SET a 7; EVAL return(redis.call('getdel','a')) 0",
            "[1 PONG OK '7']",
        ),
        (
            "EVAL return(redis.call('incr','b')) 0; EVAL return(redis.call('del','b')) 0",
            "[1 1]",
        ),
    ] {
        let client = &mut connect(ring.nodes[0].cluster);
        check(client, &format!("MULTI; {commands}; EXEC"), expected);
    }
    for (between, expected) in [
        ("SET a 1; DEL a", "nil"),
        ("SET {a}b 1", "[1]"),
        ("SET a 1", "nil"),
        ("GET a", "[2]"),
    ] {
        check(one, "WATCH a", "OK");
        check(other, between, "");
        check(one, "MULTI; INCR a; EXEC", expected);
    }
}

fn readers_never_see_half_of_a_transaction(ring: &Ring) {
    thread::scope(|scope| {
        for address in ring.nodes.iter().map(|it| it.resp) {
            scope.spawn(move || {
                let mut client = connect(address);
                for _ in 0..50 {
                    check(&mut client, "MULTI; INCR {n}1; INCR {n}2; EXEC", "[");
                    let (one, other): (u64, u64) = client.mget(&["{n}1", "{n}2"]).unwrap();
                    assert_eq!(one, other);
                }
            });
        }
    });
    check(&mut connect(ring.nodes[0].resp), "GET {n}2", "'150'");
}

fn a_backup_has_hashes_and_databases(ring: &Ring) {
    let (client, admin, folder) = (
        &mut connect(ring.nodes[0].resp),
        ring.nodes[1].admin,
        workdir::create("applications"),
    );
    let chordite = |command| {
        let ended = Process::finish(
            &binaries::chordite(),
            &[
                command,
                folder.join("backup").to_str().unwrap(),
                "--admin",
                &admin.to_string(),
            ],
            secs(60),
        );
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    };
    check(
        client,
        "SELECT 15; HSET '' z 1 a 2; EXPIRE '' 9999; SET a other; DBSIZE",
        "2",
    );
    chordite("backup");
    check(client, "FLUSHDB; RANDOMKEY", "nil");
    assert_eq!(http::get(admin, "/kv/a", secs(20)).unwrap().body, "2");
    chordite("restore");
    check(
        client,
        "MULTI; HGETALL ''; PERSIST ''; SCAN 0 TYPE hash; EXEC",
        "[['z' '1' 'a' '2'] 1 ['0' ['']]]",
    );
    assert_eq!(
        http::get(admin, "/kv/a?db=15", secs(20)).unwrap().body,
        "other"
    );
}

fn a_watcher_gets_each_value(ring: &Ring) {
    let (client, mut events) = (
        &mut connect(ring.nodes[0].resp),
        BufReader::new(send(
            ring.nodes[1].admin,
            "GET /kv/watched/watch HTTP/1.1\r\nHost: localhost\r\n\r\n",
        ))
        .lines()
        .map(Result::unwrap),
    );
    let mut expect = |line: &str| assert!(events.by_ref().take(40).any(|it| it == line), "{line}");
    expect("event: absent");
    for number in 1..=20 {
        check(client, "INCR watched", "");
        expect(&format!("data: {number}"));
    }
    check(client, "PEXPIRE watched 100", "1");
    expect("event: absent");
}

/// The node that serves slot 0.
fn broker(ring: &Ring) -> usize {
    let is_broker = |at: &usize| {
        run(&mut connect(ring.nodes[*at].cluster), "SET '' 1") == "OK"
            && run(
                &mut connect(ring.nodes[*at].cluster),
                "CLUSTER COUNTKEYSINSLOT 0",
            ) == "1"
    };
    deadline::until("slot 0 has a server", secs(30), || {
        (0..ring.nodes.len()).find(is_broker)
    })
}

fn messages_keep_their_order_and_data_outlives_the_broker(ring: &Ring) {
    let broker = broker(ring);
    let [publisher, subscriber] = &mut [1, 2].map(|at| connect(ring.nodes[(broker + at) % 3].resp));
    let mut subscriber = subscriber.as_pubsub();
    subscriber.psubscribe("news*").unwrap();
    let mut pipeline = redis::pipe();
    for number in 0..100 {
        pipeline.publish(format!("news{number}"), number);
    }
    assert_eq!(pipeline.query(publisher), Ok(vec![1; 100]));
    subscriber.subscribe("counted").unwrap();
    assert_eq!(
        ring.nodes
            .iter()
            .filter(|it| run(&mut connect(it.cluster), "PUBSUB NUMSUB counted") == "['counted' 1]")
            .count(),
        1
    );
    check(publisher, "EVAL redis.call('publish','news',100) 0", "nil");
    for number in 0..=100 {
        assert_eq!(subscriber.get_message().unwrap().get_payload(), Ok(number));
    }
    ring.kill(broker);
    check(publisher, "SELECT 15; HGET '' a", "'2'");
}

fn send(address: SocketAddr, text: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(secs(20))).unwrap();
    stream.write_all(text.as_bytes()).unwrap();
    stream
}

#[test]
fn scripts_keep_to_their_limits_and_roles() {
    let hash = Id::digest(&[b"word"]);
    let node = RingBuilder::new(1)
        .set(&[
            &format!("requirepass = app:write:{hash}, guest:read:{hash}"),
            "slowlog_after = 0",
        ])
        .single();
    let client = &mut connect(node.plan.resp());
    check(
        client,
        "AUTH app word; MULTI; SET a 1; SET b 1; EXEC",
        "CROSSSLOT",
    );
    let mut fails = |script: &str, why| {
        let error = redis::cmd("EVAL")
            .arg(script)
            .arg(1)
            .arg("a")
            .exec(client)
            .expect_err(script);
        assert!(error.to_string().contains(why), "{script}: {error}");
    };
    for script in [
        "while true do pcall(function() while true do end end) end",
        "local function f() return f() end xpcall(f, f)",
        "pcall(function() local s = 'x' while true do s = s .. s end end)",
        "string.find(('a'):rep(99), ('a*'):rep(20) .. 'b')",
        "string.rep('x', 2^30)",
        "local t = {} for i = 1, 60 do t = {t, t} end return t",
        "string.gsub(('a'):rep(1e6), '', ('%0'):rep(1e6))",
        "cjson.encode(('a'):rep(2e6))",
        "local t = {} t[1] = t return t",
        "return ('x'):rep(2^21)",
    ] {
        fails(
            &format!("redis.call('set', 'a', 1) {script}"),
            "nothing was changed",
        );
    }
    for name in [
        "os",
        "io",
        "loadstring",
        "dofile",
        "require",
        "getfenv",
        "coroutine",
        "debug",
    ] {
        fails(&format!("return {name}"), "nonexistent global");
    }
    fails("\x1bLuaQ", "compiling");
    fails("error('bad \\255 byte')", "bad \u{fffd} byte");
    fails("string.len = nil", "readonly");
    fails(
        "local function f() ('a'):gsub('a', f) end f()",
        "stack overflow",
    );
    check(
        client,
        "EVAL rawset(string,'len',0) 0; EVAL return(string.len('ab')) 0",
        "2",
    );
    for commands in ["EVAL_RO", "AUTH guest word; EVAL"] {
        check(
            client,
            &format!("{commands} redis.call('set','a',1) 1 a"),
            "ERR Write commands",
        );
    }
    check(client, "CLIENT SETNAME me; EXISTS a", "0");
    assert!(run(client, "SLOWLOG GET 1").contains("['EXISTS'"));
    assert!(run(client, "CLIENT LIST").contains(" name=me "));
    assert!(run(client, "INFO commandstats").contains("cmdstat_auth:calls=2,"));
}

#[test]
fn info_counts_every_expiry_and_the_reads_of_writes() {
    let node = RingBuilder::new(1).single();
    let (address, client) = (node.plan.resp(), &mut connect(node.plan.resp()));
    check(
        client,
        "GETSET a 1; GETEX a; SET a 2 GET; MULTI; GETDEL a; GETDEL a; EXEC",
        "['2' nil]",
    );
    assert_eq!(
        ["keyspace_hits", "keyspace_misses"].map(|it| info(address, it)),
        [3, 2]
    );

    check(
        client,
        "PSETEX a 1 1; PSETEX {b}1 1 1; PSETEX {b}2 1 1; PSETEX c 1 1",
        "OK",
    );
    deadline::until("all have expired", secs(20), || {
        (run(client, "EXISTS c") == "0").then_some(())
    });
    check(
        client,
        "INCR a; INCR a; MULTI; INCR {b}1; INCR {b}2; EXEC",
        "[1 1]",
    );
    deadline::until("the sweep has come", secs(20), || {
        (run(client, "DBSIZE") == "3").then_some(())
    });
    assert_eq!(info(address, "expired_keys"), 4);
}

/// The request for each slot has its own copy of a script, and those copies were not counted.
#[test]
fn the_scripts_of_a_transaction_count_towards_its_limit() {
    let node = RingBuilder::new(1).single();
    let client = &mut connect(node.plan.resp());
    let source = format!("return 1 --{}", "x".repeat(60_000));
    let hash: String = redis::cmd("SCRIPT")
        .arg("LOAD")
        .arg(source)
        .query(client)
        .unwrap();
    let mut transaction = |tag: &str| {
        let mut pipeline = redis::pipe();
        pipeline.cmd("MULTI");
        for key in 0..5_000 {
            pipeline
                .cmd("EVALSHA")
                .arg(&hash)
                .arg(1)
                .arg(format!("{tag}{key}"));
        }
        pipeline.cmd("DISCARD").exec(client)
    };
    assert_eq!(transaction("{one}"), Ok(()));
    let refusal = transaction("many").unwrap_err().to_string();
    assert!(refusal.contains("exceeds 128 MiB"), "{refusal}");
}

/// The broker queued all messages for a host, however far its link lagged behind.
#[test]
fn a_publisher_waits_while_the_link_to_a_subscriber_lags() {
    // The broker has to go on while the only other host is paused.
    let ring = RingBuilder::new(2)
        .set(&["minority=serve"])
        .set(&["shards=1", "reach_timeout=5s", "request_deadline=1s"])
        .dev();
    let broker = broker(&ring);
    let [publisher, subscriber] = &mut [0, 1].map(|at| connect(ring.nodes[(broker + at) % 2].resp));
    let mut subscriber = subscriber.as_pubsub();
    subscriber.subscribe("news").unwrap();
    // A longer message would wait beyond `request_deadline`.
    let mut publish = |number: u8| publisher.publish::<_, _, u8>("news", vec![number; 1 << 17]);
    deadline::until("the broker has settled", secs(30), || {
        (publish(0) == Ok(1)).then_some(())
    });
    ring.pause(1 - broker);
    let sent = (1..255)
        .take_while(|number| publish(*number) == Ok(1))
        .count() as u8;
    ring.signal(1 - broker, Signal::CONT);
    assert!((16..64).contains(&sent), "{sent} messages were queued");
    for number in 0..=sent {
        assert_eq!(
            subscriber.get_message().unwrap().get_payload_bytes()[0],
            number
        );
    }
    deadline::until("the link has caught up", secs(30), || {
        (publish(0) == Ok(1)).then_some(())
    });
}

#[test]
fn a_subscriber_that_does_not_read_is_closed() {
    let node = RingBuilder::new(1).single();
    let (mut slow, client) = (
        Client::dial(node.plan.resp()),
        &mut connect(node.plan.resp()),
    );
    slow.ask(&[&["SUBSCRIBE", "news"]]).unwrap();
    deadline::until("it is gone", secs(60), || {
        (client.publish("news", vec![0u8; 1 << 20]) == Ok(0)).then_some(())
    });
    assert_eq!(
        info(
            node.plan.resp(),
            "client_output_buffer_limit_disconnections"
        ),
        1
    );
}

#[test]
fn a_full_cache_takes_all_writes_and_keeps_what_is_read() {
    let ring = RingBuilder::without_init(3)
        .set(&["eviction=volatile-lru", "memory_max=4MiB", "fsync=never"])
        .dev();
    let (client, value) = (&mut connect(ring.nodes[0].resp), vec![b'x'; 1_000]);
    check(
        client,
        "SET lasting 1; SETEX hot 9999 1; SETEX cold 9999 1",
        "OK",
    );
    for batch in 0..240 {
        let mut pipeline = redis::pipe();
        for number in 0..50 {
            pipeline.set_ex(50 * batch + number, &value, 9_999).ignore();
        }
        // Programs that have to wait for room keep their order.
        let counts: (i32, i32) = pipeline
            .get("hot")
            .ignore()
            .hincr("count", "n", 1)
            .hincr("count", "n", 1)
            .query(client)
            .unwrap();
        assert_eq!(counts, (2 * batch + 1, 2 * batch + 2));
    }
    check(client, "MGET lasting hot cold", "['1' '1' nil]");
    deadline::until("each value is there or counted", secs(20), || {
        let evicted: u64 = ring
            .nodes
            .iter()
            .map(|it| info(it.resp, "evicted_keys"))
            .sum();
        (run(client, "DBSIZE") == (12_004 - evicted).to_string()).then_some(())
    });
    let refusal = (0..500).find_map(|number| {
        client
            .set::<_, _, ()>(format!("lasting{number}"), value.repeat(20))
            .err()
    });
    assert_eq!(refusal.unwrap().code(), Some("OOM"));
}
