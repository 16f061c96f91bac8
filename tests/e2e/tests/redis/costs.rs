//! Commands on large values. A transaction has a limit on its work, which follows from sizes. So a long
//! one shows without a clock that a command does not work on a whole value. `bench/benches/commands.rs`
//! measures the times.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::resp::{Client, Pipeline, Reply, bulk};
use harness::ring::Ring;
use harness::rounds::sweep;
use harness::serve::wait_line;
use proto::key::Key;

use super::collections::LIKE_INIT;
use super::{connect, run};

#[test]
fn plain_commands_have_no_time_limit() {
    long_commands(RingBuilder::new(1), 20_000);
}

#[test]
#[ignore = "long: the largest values"]
fn the_longest_commands_let_no_host_count_as_down() {
    long_commands(RingBuilder::new(3).alone(), 280_000);
}

fn long_commands(builder: RingBuilder, members: usize) {
    let ring = builder.set(&LIKE_INIT).set(&["script_time_max=1ms"]).dev();
    let db = &mut Database::of(ring.nodes[0].resp);
    let scored = list(0..members, |it| format!("{} m{it}", it * 104_729 % members));
    db.counts(&format!("ZADD z {scored}"), members);
    db.counts(&format!("HSET h {scored}"), members);
    db.counts(&format!("SADD s {}", names(0..members)), members);
    db.counts("SUNIONSTORE union s s", members);
    let sorted = BTreeSet::from_iter((0..members).map(|it| format!("m{it}")));
    assert!(db.ask("SMEMBERS union") == Reply::List(sorted.into_iter().map(Reply::Text).collect()));
    db.counts("ZINTERSTORE common 2 z s", members);
    let most = members / 10 * 9;
    let replies = db.transaction(&format!("ZREMRANGEBYSCORE z 0 ({most};ZCARD z"), 1);
    assert_eq!(replies, numbers([most, members - most]));
    let parts = (0..250).map(|part| {
        format!(
            "ZADD m{part} {}",
            list(0..210, |it| format!("{it} {part}.{it}"))
        )
    });
    db.counts(&Vec::from_iter(parts).join(";"), 210);
    db.counts(&format!("ZUNIONSTORE all 250 {}", names(0..250)), 250 * 210);

    for command in ["SUNIONSTORE", "SINTERSTORE"] {
        db.fails(
            &format!("{command} z{}", " s".repeat(1_000)),
            "too large for one step",
        );
    }
    db.fails("SRANDMEMBER s -999999999", "ask for less");
    db.counts("ZCARD z", members - most);
    let reply = db.eval("while true do end");
    assert!(
        matches!(&reply, Reply::Error(it) if it.contains("1 ms (script_time_max)")),
        "{reply:?}"
    );
    wait_line(
        "the remedy",
        || ring.log(0),
        &["refused", "script_time_max"],
    );
    for node in &ring.nodes {
        assert_eq!(node.metric("chordite_peers_given_up_total"), 0);
    }
}

#[test]
fn small_commands_do_not_work_on_whole_values() {
    let (ring, mut db) = lone(&[]);
    db.counts(&format!("SADD s {}", names(0..100_000)), 100_000);
    db.counts("SETRANGE b 7999999 x", 8_000_000);
    db.counts("COPY b c", 1);
    let logged = || ring.nodes[0].metric("chordite_wal_batch_bytes_total");
    let before = logged();
    let commands =
        "SINTERCARD 2 s s LIMIT 1;SETBIT b 77 1;SETBIT b 77 0;SETRANGE c 9 y;STRLEN b;COPY s b";
    assert_eq!(
        db.transaction(commands, 1_000),
        numbers([1, 0, 1, 8_000_000, 8_000_000, 0].repeat(1_000))
    );
    assert!(logged() - before < 100_000);
    db.counts(&format!("ZADD z 1 {}", "m".repeat(4_000_000)), 1);
    for commands in ["BITCOUNT b;", "ZCARD z;COPY z t;ZREMRANGEBYRANK t 0 0;"] {
        db.fails(&format!("MULTI;{}EXEC", commands.repeat(1_000)), "one step");
    }
}

/// Regression: each of these was charged for a whole value, and refused.
#[test]
fn changes_of_nothing_differences_copies_and_new_names_cost_little() {
    let (_ring, mut db) = lone(&[]);
    let zadd = |count| format!("ZADD z {}", list(0..count, |it| format!("1 m{it}")));
    db.counts(&zadd(1_600), 1_600);
    assert_eq!(db.transaction(&zadd(100), 2_000), numbers([0; 2_000]));

    db.counts("SADD a 1 2 3 4 5 6 7 8", 8);
    db.counts(&format!("SADD b {}", "x".repeat(2_000_000)), 1);
    assert_eq!(db.transaction("SDIFFSTORE c a b", 700), numbers([8; 700]));
    db.counts(&format!("ZDIFFSTORE c 4001 z{}", " b".repeat(4_000)), 1_600);
    let copies = "SADD b m;COPY b c REPLACE;SREM b m;SISMEMBER c m";
    assert_eq!(db.transaction(copies, 700), numbers([1; 2_800]));
    db.counts("SCARD c", 2);

    let renames = "SADD b m;RENAMENX b d;SREM d m;RENAMENX d b";
    assert_eq!(db.transaction(renames, 400), numbers([1; 1_600]));
    db.counts("SCARD b;SADD b m;RENAMENX b d;SISMEMBER d m", 1);
    db.counts("EXISTS b", 0);
}

#[test]
fn pipelined_changes_build_on_those_in_flight() {
    let (mut ring, mut db) = lone(&[]);
    let (mut model, mut pipeline) = ("-".repeat(9_000), Pipeline::default());
    pipeline.add(&["SET", "b", &model], "+OK\r\n");
    for turn in 0..2_000 {
        let (at, part) = (
            turn * 104_729 % 300 + model.len() - 330,
            turn.to_string().repeat(1 + turn % 7),
        );
        model.replace_range(at..at + part.len(), &part);
        pipeline.add(
            &["SETRANGE", "b", &at.to_string(), &part],
            &format!(":{}\r\n", model.len()),
        );
        model.push('+');
        pipeline.add(&["APPEND", "b", "+"], &format!(":{}\r\n", model.len()));
        pipeline.add(
            &["GETRANGE", "b", "-400", "-1"],
            &bulk(&model[model.len() - 400..]),
        );
    }
    db.0.check(&pipeline);
    ring.resize(1);
    assert_eq!(
        Database::of(ring.nodes[0].resp).ask("GET b"),
        Reply::Text(model)
    );
}

#[test]
fn a_collection_of_the_greatest_length_replaces_members_without_rewrites() {
    let (ring, mut db) = lone(&["value_max=1000001"]);
    let member = |it| format!("{it:093}");
    db.counts(&format!("SADD s {}", list(0..10_000, member)), 10_000);
    db.fails("SADD s x", "value_max");
    let logged = || ring.nodes[0].metric("chordite_wal_batch_bytes_total");
    let before = logged();
    for it in 0..20 {
        db.counts(
            &format!("SREM s {};SADD s {}", member(it), member(10_000 + it)),
            1,
        );
    }
    assert!(logged() - before < 1_000_000);
    db.counts("COPY s t;SINTERCARD 2 s t", 10_000);
}

#[test]
fn indexes_stay_while_there_is_room_and_outlive_refusals() {
    let (ring, mut db) = lone(&["shards=1", "memory_max=64MiB"]);
    let gauge = |name| ring.nodes[0].metric(&format!("chordite_store_{name}_bytes"));
    let await_indexes =
        |what, most| deadline::until(what, secs(30), || (gauge("indexes") <= most).then_some(()));
    db.counts(
        &format!("ZADD z {}", list(0..12_000, |it| format!("{it} m{it}"))),
        12_000,
    );
    let each = |command: fn(usize) -> String| Vec::from_iter((0..80).map(command)).join(";");
    db.counts(&each(|it| format!("COPY z m{it}")), 1);
    // The transaction needs more than one turn to build these indexes.
    assert_eq!(
        db.transaction(&each(|it| format!("ZRANK m{it} m7")), 1),
        numbers([7; 80])
    );
    let all = gauge("indexes");
    assert!(all > 80 * 12_000 * 20, "{all}");
    db.fails("MULTI;ZADD m0 -1 x;ZREMRANGEBYRANK m1 0 9000;ZCARD m2;DEL m2;ZCARD m4;RENAME m4 t;ZADD t -1 x;ZRANDMEMBER z -999999999;EXEC", "nothing was changed");
    db.counts("EXPIRE m3 900", 1);
    assert!(gauge("indexes") >= all);
    assert_eq!(
        db.transaction(&each(|it| format!("ZRANK m{it} m7")), 1),
        numbers([7; 80])
    );

    let value = "x".repeat(500_000);
    let is_full =
        (0..200).any(|it| matches!(db.ask(&format!("SET b{it} {value}")), Reply::Error(_)));
    assert!(is_full && gauge("used") > 63 << 20);
    await_indexes("the indexes yield", 4 << 20);
    db.counts("ZRANK z m7", 7);
    db.fails(&format!("ZADD z -1 {value}{value}"), "OOM");
    db.counts("ZRANK z m7", 7);
    db.ask("FLUSHDB");
    await_indexes("the indexes follow their values", 0);
}

#[test]
fn a_scan_in_pages_survives_rewrites_and_failovers() {
    let mut ring = RingBuilder::new(3).set(&LIKE_INIT).dev();
    let mut db = Database::of(ring.nodes[0].resp);
    db.counts(&format!("SADD s {}", names(0..128)), 128);
    assert_eq!(db.page("SSCAN s 0 COUNT 10").1.len(), 128);
    db.counts("SADD s m128", 1);
    assert_eq!(db.page("SSCAN s 0 COUNT 10").1.len(), 10);
    db.counts(
        &format!("SADD s {};ZUNIONSTORE z 1 s", names(0..3_000)),
        3_000,
    );
    db.counts(
        &format!("HSET h {}", list(0..3_000, |it| format!("m{it} 1"))),
        3_000,
    );
    assert_eq!(db.page("SSCAN s 0").1.len(), 3_000);
    assert_eq!(
        db.page("ZSCAN z 18446744073709551615 COUNT 9223372036854775807"),
        (0, vec![])
    );
    let mut scans = ["SSCAN s", "ZSCAN z", "HSCAN h"].map(|it| (it, 0, BTreeSet::new()));
    let owner = ring.owner(&ring.all(), Key::in_database(16, b"s").as_bytes());
    for turn in 0..5 {
        for (command, cursor, seen) in &mut scans {
            let count = if turn < 4 { 200 } else { 3_000 };
            let (next, words) = db.page(&format!("{command} {cursor} COUNT {count}"));
            assert_eq!(next == 0, turn == 4);
            assert!(words.into_iter().all(|it| it == "1" || seen.insert(it)));
            *cursor = next;
        }
        if turn == 0 {
            db.counts(
                &["SREM s", "ZREM z", "HDEL h"]
                    .map(|it| format!("{it} {}", names(0..2_000)))
                    .join(";"),
                2_000,
            );
        } else if turn <= sweep(2, 3) {
            // The owner fails first, and is back before the next host fails.
            if turn > 1 {
                ring.restart((owner + turn - 2) % 3);
                ring.wait_ideal(&[0, 1, 2], secs(60));
            }
            ring.kill((owner + turn - 1) % 3);
            db = Database::of(ring.nodes[(owner + turn) % 3].resp);
            deadline::until("the slot is served", secs(60), || {
                (db.ask("SCARD s") == Reply::Integer(1_000)).then_some(())
            });
        }
    }
    for (command, _, seen) in scans {
        assert!(
            (2_000..3_000).all(|it| seen.contains(&format!("m{it}"))),
            "{command}"
        );
    }
}

#[test]
fn the_scripts_of_caches_work_in_pages() {
    cache_scripts(RingBuilder::new(1), 10_000, 12_000);
}

#[test]
#[ignore = "long: 100,000 keys on a ring"]
fn the_scripts_of_large_caches_work_in_pages_on_a_ring() {
    cache_scripts(RingBuilder::new(3).busy(), 20_000, 100_000);
}

/// Deletes the items of a tag as Symfony does, and then half of the other keys as WordPress does a group.
fn cache_scripts(builder: RingBuilder, tagged: usize, keys: usize) {
    let limits = [
        "reach_timeout=5s",
        "script_time_max=2s",
        "request_deadline=15s",
    ];
    let ring = builder.set(&LIKE_INIT).set(&limits).dev();
    let db = &mut Database::of(ring.nodes[0].resp);
    let name = |it| format!("site:group{}:item-{it:020}", it % 2);
    for start in (0..keys).step_by(2_000) {
        db.ask(&format!(
            "MSET {}",
            list(start..start + 2_000, |it| name(it) + " value")
        ));
    }
    db.counts(&format!("SADD tag {}", list(0..tagged, name)), tagged);
    let in_pages = |scan, then| {
        format!(
            "local page, deleted = {{0}}, 0
             while page[1] ~= '0' do
               page = redis.call({scan})
               for at = 1, #page[2] do deleted = deleted + redis.call('del', page[2][at]) end
               {then}
             end
             return deleted"
        )
    };
    let script = in_pages(
        "'sscan', 'tag', tonumber(page[1]), 'count', 5000",
        "redis.call('srem', 'tag', unpack(page[2]))",
    );
    assert_eq!(db.eval(&script), Reply::Integer(tagged as i64));
    let (script, half) = (
        in_pages("'scan', page[1], 'match', '*:group1:*'", ""),
        (keys - tagged) / 2,
    );
    assert_eq!(db.eval(&script), Reply::Integer(half as i64));
    db.counts("DBSIZE", half);
}

#[test]
fn a_script_stores_long_values_and_smove_spares_a_watch() {
    let (ring, mut db) = lone(&["reach_timeout=5s", "script_time_max=2s"]);
    for (value, bytes) in [
        ("kb:rep(3000)", 3_000_000),
        ("kb:rep(8388)", 8_388_000),
        ("cjson.encode({kb:rep(3000)})", 3_000_004),
    ] {
        let script = format!(
            "local kb = ('x'):rep(1000) redis.call('set', 'k', {value}) return redis.call('strlen', 'k')"
        );
        assert_eq!(db.eval(&script), Reply::Integer(bytes));
    }
    db.ask("SADD a m;SADD b m;WATCH b");
    Database::of(ring.nodes[0].resp).counts("SMOVE a b m", 1);
    assert_eq!(db.transaction("SCARD a;SCARD b", 1), numbers([0, 1]));
}

/// A client of database 16.
struct Database(Client);

impl Database {
    fn of(address: SocketAddr) -> Self {
        let mut db = Self(Client::dial(address));
        assert_eq!(db.ask("SELECT 16"), Reply::Text("OK".into()));
        db
    }

    /// Semicolons separate the commands. Returns the first error, or the last reply.
    fn ask(&mut self, commands: &str) -> Reply {
        let words = Vec::from_iter(commands.split(';').map(|it| Vec::from_iter(it.split(' '))));
        self.0
            .ask(&Vec::from_iter(words.iter().map(Vec::as_slice)))
            .expect("a reply")
    }

    fn transaction(&mut self, commands: &str, times: usize) -> Reply {
        self.ask(&format!(
            "MULTI;{}EXEC",
            format!("{commands};").repeat(times)
        ))
    }

    fn eval(&mut self, script: &str) -> Reply {
        self.0.ask(&[&["EVAL", script, "0"]]).expect("a reply")
    }

    #[track_caller]
    fn counts(&mut self, commands: &str, count: usize) {
        assert_eq!(
            self.ask(commands),
            Reply::Integer(count as i64),
            "{commands:.40}"
        );
    }

    #[track_caller]
    fn fails(&mut self, commands: &str, why: &str) {
        let reply = self.ask(commands);
        assert!(
            matches!(&reply, Reply::Error(it) if it.contains(why)),
            "{commands:.40}: {reply:?}"
        );
    }

    fn page(&mut self, command: &str) -> (u32, Vec<String>) {
        let reply = self.ask(command);
        let text = |it: &Reply| match it {
            Reply::Text(text) => text.clone(),
            other => panic!("{other:?}"),
        };
        if let Reply::List(parts) = &reply
            && let [cursor, Reply::List(words)] = &parts[..]
        {
            return (
                text(cursor).parse().expect("32 bits"),
                words.iter().map(text).collect(),
            );
        }
        panic!("{command}: {reply:?}")
    }
}

fn lone(settings: &[&str]) -> (Ring, Database) {
    let ring = RingBuilder::new(1).set(&LIKE_INIT).set(settings).dev();
    let db = Database::of(ring.nodes[0].resp);
    (ring, db)
}

fn list(numbers: Range<usize>, words: impl Fn(usize) -> String) -> String {
    Vec::from_iter(numbers.map(words)).join(" ")
}

fn names(numbers: Range<usize>) -> String {
    list(numbers, |it| format!("m{it}"))
}

fn numbers(all: impl IntoIterator<Item = usize>) -> Reply {
    Reply::List(
        all.into_iter()
            .map(|it| Reply::Integer(it as i64))
            .collect(),
    )
}

/// Regression: the whole collection travelled to the gateway, which then refused it.
pub(super) fn a_get_of_a_large_collection_is_refused_without_fetching_it(ring: &Ring) {
    let (member, mut clients) = (
        "m".repeat(900_000),
        Vec::from_iter(ring.nodes.iter().map(|it| connect(it.resp))),
    );
    assert_eq!(run(&mut clients[0], &format!("SADD large {member}")), "1");
    let sent = || {
        ring.nodes
            .iter()
            .map(|it| it.metric("chordite_links_sent_bytes_total"))
            .sum::<u64>()
    };
    let before = sent();
    for client in &mut clients {
        for _ in 0..20 {
            assert!(run(client, "GET large").starts_with("WRONGTYPE"));
            assert_eq!(run(client, "MGET large other"), "[nil nil]");
        }
    }
    assert!(sent() - before < 10 * 900_000);
    for node in &ring.nodes {
        let packed = harness::http::get(
            node.admin,
            "/kv/large?packed_hash=1",
            harness::deadline::secs(10),
        );
        assert!(packed.expect("an answer").body.contains(&member));
    }
}
