//! Clients that people have for Redis, unchanged: the Rust library, redis-cli, redis-benchmark and
//! redis-py.

use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

use harness::binaries;
use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::resp::Client;
use harness::rounds::sweep;
use harness::skip::{SYSTEM_PYTHON, has_module, program};
use redis::Value;

use crate::redis::{connect, run};

/// Commands in their order, each with the reply of redis-server 7.0.
const COMMANDS: &[(&str, &str)] = &[
    ("PING", "PONG"),
    ("PING hi", "'hi'"),
    ("ECHO hi", "'hi'"),
    ("SET a 1", "OK"),
    ("GET a", "'1'"),
    ("SET a '' GET", "'1'"),
    ("GET a", "''"),
    ("SET a 1 XX GET", "''"),
    ("SET b 1 XX", "nil"),
    ("SET b 1 NX", "OK"),
    ("SET b 2 NX", "nil"),
    ("SET b 2 NX GET", "'1'"),
    ("SET b 2 NX XX", "ERR syntax error"),
    ("SETNX b 3", "0"),
    ("SETNX c 3", "1"),
    ("GETSET c 4", "'3'"),
    ("GETDEL c", "'4'"),
    ("GETDEL c", "nil"),
    ("INCR n", "1"),
    ("INCRBY n 41", "42"),
    ("DECR n", "41"),
    ("DECRBY n 50", "-9"),
    ("INCRBYFLOAT n 0.5", "'-8.5'"),
    ("INCR n", "ERR value is not an integer or out of range"),
    ("INCRBY m x", "ERR value is not an integer or out of range"),
    ("SET m 9223372036854775807", "OK"),
    ("INCR m", "ERR increment or decrement would overflow"),
    ("INCRBYFLOAT b x", "ERR value is not a valid float"),
    ("APPEND s ab", "2"),
    ("APPEND s cd", "4"),
    ("STRLEN s", "4"),
    ("STRLEN none", "0"),
    ("GET s", "'abcd'"),
    ("MSET x 0 {x}y 2", "OK"),
    ("GETDEL {x}y", "'2'"),
    ("MSET x 1", "OK"),
    ("SET y 2", "OK"),
    ("SET z 3", "OK"),
    ("MGET x none z", "['1' nil '3']"),
    ("EXISTS x y none x", "3"),
    ("TOUCH x none", "1"),
    ("DEL x y none", "2"),
    ("UNLINK z", "1"),
    ("UNLINK z", "0"),
    ("TYPE s", "string"),
    ("TYPE none", "none"),
    ("TTL s", "-1"),
    ("TTL none", "-2"),
    ("EXPIRE s 100", "1"),
    ("TTL s", "100"),
    ("EXPIRE s 50 GT", "0"),
    ("EXPIRE s 50 LT", "1"),
    ("EXPIRE s 70 NX", "0"),
    ("EXPIRE s 70 XX", "1"),
    (
        "EXPIRE s 70 NX XX",
        "ERR NX and XX, GT or LT options at the same time are not compatible",
    ),
    ("EXPIRE none 70", "0"),
    ("PERSIST s", "1"),
    ("PERSIST s", "0"),
    ("EXPIRE s 50 GT", "0"),
    ("EXPIREAT s 4102444800", "1"),
    ("EXPIRETIME s", "4102444800"),
    ("PEXPIREAT s 4102444800123", "1"),
    ("PEXPIRETIME s", "4102444800123"),
    ("SET s v KEEPTTL", "OK"),
    ("EXPIRETIME s", "4102444800"),
    ("GETEX s PERSIST", "'v'"),
    ("EXPIRETIME s", "-1"),
    ("GETEX s EX 100", "'v'"),
    ("TTL s", "100"),
    ("SET s v", "OK"),
    ("TTL s", "-1"),
    ("EXPIRE s -1", "1"),
    ("GET s", "nil"),
    ("SETEX s 100 v", "OK"),
    ("TTL s", "100"),
    ("SETEX s 0 v", "ERR invalid expire time in 'setex' command"),
    ("PSETEX s 100000 v", "OK"),
    ("TTL s", "100"),
    ("SET s v PX 100000", "OK"),
    ("TTL s", "100"),
    ("SET s v EX 0", "ERR invalid expire time in 'set' command"),
    ("SET s v EX", "ERR syntax error"),
    ("SELECT 0", "OK"),
    ("SELECT 32", "ERR DB index is out of range"),
    ("GET", "ERR wrong number of arguments for 'get' command"),
    ("CLIENT SETNAME me", "OK"),
    ("CLIENT GETNAME", "'me'"),
    ("COMMAND GETKEYS MSET a 1 b 2", "['a' 'b']"),
    ("CONFIG GET databases", "['databases' '32']"),
    (
        "FOO bar",
        "ERR unknown command 'FOO', with args beginning with: 'bar' ",
    ),
    ("MULTI", "OK"),
    ("SET s w", "QUEUED"),
    ("DISCARD", "OK"),
    ("SET s v", "OK"),
    ("DEL a b m n", "4"),
    ("KEYS *", "['s']"),
    ("KEYS x*", "[]"),
    ("SCAN 0 COUNT 1000", "['0' ['s']]"),
    ("DBSIZE", "1"),
    ("RESET", "RESET"),
];

#[test]
fn commands_answer_as_those_of_redis() {
    for settings in [&["data_dir = data"][..], &[]] {
        let node = RingBuilder::new(1).set(settings).single();
        let mut connection = connect(node.plan.resp());
        let mut last_sent = Instant::now();
        for (line, want) in COMMANDS {
            let sent = Instant::now();
            let said = run(&mut connection, line);
            if (*line, *want) == ("TTL s", "100") {
                // The command before has set the lifetime, and TTL rounds to seconds.
                let passed = (last_sent.elapsed() + millis(500)).as_secs();
                let left: u64 = said.parse().expect(&said);
                assert!(
                    (100 - passed..=100).contains(&left),
                    "{line}: {left} ({settings:?})"
                );
            } else {
                assert_eq!(said, *want, "{line} ({settings:?})");
            }
            last_sent = sent;
        }
        let info = run(&mut connection, "INFO server");
        assert!(
            info.contains("redis_version:7") && !info.contains("used_memory"),
            "{info}"
        );
    }
}

#[test]
fn unusual_arguments_get_the_replies_of_valkey() {
    let node = RingBuilder::new(1).single();
    let lines = include_str!("valkey.txt").lines();
    for (line, want) in lines.filter_map(|line| line.split_once(" => ")) {
        let mut client = Client::dial(node.plan.resp());
        client
            .send(format!("{line}\r\n").as_bytes())
            .expect("it is open");
        let socket = client.connect().expect("it is open");
        socket.shutdown(Shutdown::Write).expect("it is open");
        let said = client.rest().trim_end().replace("\r\n", " ");
        let said = said.as_bytes().escape_ascii().to_string();
        assert_eq!(
            said.replace("\\'", "'").replace("\\\"", "\""),
            want,
            "{line}"
        );
    }
    let mut client = connect(node.plan.resp());
    assert_eq!(
        run(&mut client, "COMMAND INFO"),
        run(&mut client, "COMMAND")
    );
    assert_eq!(
        run(&mut client, "COMMAND INFO mset none"),
        "[['mset' -3 [write] 1 -1 2 [@write] [] [['flags' [RW] \
         'begin_search' ['type' 'index' 'spec' ['index' 1]] \
         'find_keys' ['type' 'range' 'spec' ['lastkey' -1 'keystep' 2 'limit' 0]]]] []] nil]"
    );
}

#[test]
#[ignore = "long: over a minute on a busy machine"]
fn a_pipeline_is_answered_in_its_order_by_every_node() {
    let ring = RingBuilder::without_init(5).set(&["replication=2"]).dev();
    for node in &ring.nodes {
        let mut connection = connect(node.resp);
        let mut pipeline = redis::pipe();
        for number in 0..2_500 {
            let key = format!("key {}", number % 100);
            pipeline.cmd("SET").arg(&key).arg(number);
            pipeline.cmd("GET").arg(&key);
            pipeline.cmd("INCR").arg(&key);
            pipeline.cmd("STRLEN").arg(&key);
        }
        let replies: Vec<Value> = pipeline.query(&mut connection).expect("all answers");
        for (number, replies) in replies.chunks(4).enumerate() {
            let next = number as i64 + 1;
            let read = Value::BulkString(number.to_string().into_bytes());
            let length = Value::Int(next.to_string().len() as i64);
            assert_eq!(replies, [Value::Okay, read, Value::Int(next), length]);
        }
    }
    // Each protocol reads what the others have written.
    let mut client = ring.client(0);
    let found = client.read(&harness::dht::key("key 99"));
    assert_eq!(found.as_deref(), Some(&b"2500"[..]));
}

#[test]
fn the_document_lists_all_commands() {
    let page = std::fs::read_to_string(binaries::workspace_dir().join("docs/CLIENTS.md"));
    let page = page.expect("a page");
    let rows = page.lines().filter(|line| line.starts_with("| "));
    let rows = rows
        .skip_while(|line| !line.starts_with("| for |"))
        .take(16);
    let words = rows.flat_map(|line| line.split('`').skip(1).step_by(2));
    let mut listed: Vec<String> = words.map(str::to_lowercase).collect();
    listed.sort();
    let node = RingBuilder::new(1).single();
    let commands = redis::cmd("COMMAND")
        .arg("LIST")
        .query(&mut connect(node.plan.resp()));
    let mut commands: Vec<String> = commands.expect("a list");
    // These only explain why they are not served.
    commands.retain(|name| !["post", "host:"].contains(&name.as_str()));
    commands.sort();
    assert_eq!(listed, commands);
}

/// An increment that was answered counts exactly once, whatever happens to the nodes.
#[test]
fn increments_are_neither_lost_nor_doubled_while_nodes_are_killed() {
    let mut ring = RingBuilder::without_init(sweep(4, 5))
        .set(&["request_deadline=2s", "stabilize_interval=200ms"])
        .dev();
    let (answered, unknown) = (AtomicU64::new(0), AtomicU64::new(0));
    let (stop, is_paced) = (AtomicBool::new(false), &AtomicBool::new(false));
    let mut first = connect(ring.nodes[0].resp);
    thread::scope(|scope| {
        for _ in 0..3 {
            let address = ring.nodes[0].resp;
            let (answered, unknown, stop) = (&answered, &unknown, &stop);
            scope.spawn(move || {
                let mut connection = connect(address);
                while !stop.load(Ordering::Relaxed) {
                    if is_paced.load(Ordering::Relaxed) {
                        deadline::pass(millis(sweep(30, 0)));
                    }
                    for key in 0..10 {
                        match redis::cmd("INCR").arg(key).query::<u64>(&mut connection) {
                            Ok(_) => answered.fetch_add(1, Ordering::Relaxed),
                            Err(error) if error.code() == Some("TIMEOUT") => {
                                unknown.fetch_add(1, Ordering::Relaxed)
                            }
                            Err(error) => {
                                let refusals = ["CLUSTERDOWN", "TRYAGAIN", "NOREPLICAS"];
                                let code = error.code().unwrap_or_default();
                                assert!(refusals.contains(&code), "{error}");
                                0
                            }
                        };
                    }
                }
            });
        }
        for victim in [1, 3] {
            // The kill has to meet increments in flight.
            is_paced.store(false, Ordering::Relaxed);
            let before = answered.load(Ordering::Relaxed);
            let grow = || (answered.load(Ordering::Relaxed) > before + 500).then_some(());
            deadline::until("increments are answered", secs(30), grow);
            ring.kill(victim);
            deadline::pass(millis(300));
            is_paced.store(true, Ordering::Relaxed);
            ring.restart(victim);
            ring.wait_whole(&ring.all());
        }
        stop.store(true, Ordering::Relaxed);
    });
    let sum: u64 = (0..10)
        .map(|key| {
            redis::cmd("GET")
                .arg(key)
                .query::<u64>(&mut first)
                .expect("a value")
        })
        .sum();
    let (answered, unknown) = (answered.into_inner(), unknown.into_inner());
    let most = answered + unknown;
    assert!(
        (answered..=most).contains(&sum),
        "{answered} increments were answered, {unknown} may have been applied, and {sum} were"
    );
}

#[test]
fn bytes_that_are_no_commands_end_only_their_own_connection() {
    let node = RingBuilder::new(1).single();
    let mut other = connect(node.plan.resp());
    let long_line = [b'a'; 70_000];
    for (bytes, want) in [
        (
            &b"*x\r\n"[..],
            "-ERR Protocol error: invalid multibulk length\r\n",
        ),
        (
            b"*1\r\n:1\r\n",
            "-ERR Protocol error: expected '$', got ':'\r\n",
        ),
        (
            b"*2\r\n$3\r\nGET\r\n$536870913\r\n",
            "-ERR Protocol error: invalid bulk length",
        ),
        (
            b"*1\r\n$4\r\nPINGxx",
            "-ERR Protocol error: expected the end of the line",
        ),
        (
            b"GET \"a\r\n",
            "-ERR Protocol error: unbalanced quotes in request\r\n",
        ),
        (
            &long_line,
            "-ERR Protocol error: too big inline request: a line has at most 65536 bytes\r\n",
        ),
        (
            b"POST / HTTP/1.1\r\nHost: x\r\n\r\n",
            "-ERR this is the port of the Redis protocol",
        ),
        (
            b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\n",
            "-ERR unknown command",
        ),
        (b"PING\r\nQUIT\r\nPING\r\n", "+PONG\r\n+OK\r\n"),
    ] {
        let mut stream = TcpStream::connect(node.plan.resp()).expect("a connection");
        stream.set_read_timeout(Some(secs(20))).expect("a limit");
        let _ = stream.write_all(bytes);
        let mut said = Vec::new();
        if want.starts_with("-ERR unknown") {
            // This is a command for the server, although a strange one: the connection stays.
            stream.shutdown(Shutdown::Write).expect("it is open");
        }
        let ended = stream.read_to_end(&mut said);
        let said = String::from_utf8_lossy(&said);
        let shown = bytes.get(..40).unwrap_or(bytes).escape_ascii();
        assert!(
            ended.is_ok() && said.starts_with(want),
            "{shown}: {said} {ended:?}"
        );
        assert_eq!(run(&mut other, "PING"), "PONG");
    }
}

/// Found in a review: the first values were stored, and all later answers were in the wrong place.
#[test]
fn a_long_value_among_others_is_refused_before_any_is_stored() {
    let node = RingBuilder::new(1).single();
    let mut client = connect(node.plan.resp());
    let long = "x".repeat(1_048_577);
    let refused = run(&mut client, &format!("MSET a 1 b {long}"));
    assert_eq!(
        refused,
        "ERR a value has at most 1048576 bytes (value_max), this one has 1048577"
    );
    assert_eq!(run(&mut client, "MGET a b"), "[nil nil]");
    assert_eq!(run(&mut client, &format!("SET a {long}")), refused);
    assert_eq!(run(&mut client, "GET a"), "nil");
}

#[test]
fn a_password_gives_a_role() {
    let hash = |password: &str| proto::id::Id::digest(&[password.as_bytes()]).to_string();
    let users = format!("{}, ann:read:{}", hash("secret"), hash("ann's"));
    let node = RingBuilder::new(1)
        .set(&[&format!("requirepass = {users}")])
        .single();
    let mut client = connect(node.plan.resp());
    for (line, want) in [
        ("GET a", "NOAUTH Authentication required."),
        (
            "AUTH default x",
            "WRONGPASS invalid username-password pair or user is disabled.",
        ),
        (
            "AUTH wrong",
            "WRONGPASS invalid username-password pair or user is disabled.",
        ),
        ("AUTH ann ann's", "OK"),
        ("GET a", "nil"),
        ("SET a 1", "NOPERM this user may not run the 'set' command"),
        (
            "DELIFEQ a 1",
            "NOPERM this user may not run the 'delifeq' command",
        ),
        ("AUTH secret", "OK"),
        ("SET a 1", "OK"),
        ("RESET", "RESET"),
        ("GET a", "NOAUTH Authentication required."),
    ] {
        assert_eq!(run(&mut client, line), want, "{line}");
    }
}

#[test]
fn the_programs_of_redis_work() {
    let node = RingBuilder::new(1).set(&["data_dir = data"]).single();
    let port = node.plan.resp().port().to_string();
    if let Some(said) = program("redis-cli", &["-p", &port, "-3", "SET", "fruit", "apple"]) {
        assert_eq!(said.stdout, "OK\n", "{}", said.stderr);
        let pipe = format!("yes 'INCR n' | head -n 10000 | redis-cli -p {port} --pipe");
        let said = program("sh", &["-c", &pipe]).expect("there is a shell");
        assert!(
            said.stdout.contains("errors: 0, replies: 10000"),
            "{said:?}"
        );
        assert_eq!(run(&mut connect(node.plan.resp()), "GET n"), "'10000'");
    }
    let load = [
        "-p",
        &port,
        "-q",
        "-n",
        "10000",
        "-P",
        "16",
        "-t",
        "ping,set,get,incr,mset",
    ];
    if let Some(said) = program("redis-benchmark", &load) {
        let ended = said.stdout.matches("requests per second").count();
        assert!(
            ended >= 5 && !said.stderr.contains("Error"),
            "{}{}",
            said.stdout,
            said.stderr
        );
    }
}

const PYTHON: &str = r#"
import sys, redis
r = redis.Redis(port=int(sys.argv[1]), decode_responses=True)
assert r.set("k", "v", ex=100, nx=True) and r.set("k", "w", nx=True) is None
assert r.get("k") == "v" and 0 < r.ttl("k") <= 100 and r.getex("k", persist=True) == "v"
pipe = r.pipeline(transaction=False)
for i in range(10_000):
    pipe.incr("n")
assert pipe.execute() == list(range(1, 10_001))
assert r.mset({"a": 1, "{a}b": 2}) and r.set("b", r.getdel("{a}b"))
assert r.mget("a", "b", "c") == ["1", "2", None]
assert sorted(r.scan_iter("?")) == ["a", "b", "k", "n"] and r.dbsize() == 4
assert r.incrbyfloat("f", 0.1) == 0.1 and r.delete("a", "b", "f", "x") == 3
with r.client() as c:
    assert c.client_id() > 0
assert r.info("server")["redis_mode"] == "standalone"
try:
    r.execute_command("LPUSH", "h", "f", "v")
except redis.ResponseError as error:
    assert "unknown command" in str(error)
print("ok")
"#;

#[test]
fn redis_py_works() {
    if !has_module("redis") {
        return;
    }
    let node = RingBuilder::new(1).set(&["data_dir = data"]).single();
    let port = node.plan.resp().port().to_string();
    let said = program(SYSTEM_PYTHON, &["-c", PYTHON, &port]).expect("it is there");
    assert_eq!(said.stdout, "ok\n", "{}", said.stderr);
}
