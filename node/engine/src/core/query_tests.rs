//! The fast path of queries, on the shard of their keys, in a visit, by mail and from another host.

use std::collections::BTreeSet;

use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use proto::key::Key;
use proto::message::{Answer, Request};
use redis_commands::program::{Mode, Outcome};
use redis_commands::query::Query;
use redis_commands::table::{KEY_COMMANDS, KeyCommand, takes};
use storage::store::Eviction;

use super::Core;
use crate::cluster::formats::Support;
use crate::testnet::{Hold, Place, Plan, Reads, TestNet, program, words};

const VISITOR: Place = (0, 0);
const OWNER: Place = (0, 1);

/// A ring, and the hash tag of a slot of [`OWNER`]. In a command, `@` stands for that tag.
struct Ring {
    net: TestNet,
    tag: String,
    is_resp3: bool,
}

impl Ring {
    fn new(reads: Reads) -> Self {
        let mut plan = Plan::new(3, 2);
        plan.reads = reads;
        plan.adjust = |it| it.config.params.value_max = 1 << 20;
        let mut net = plan.found();
        net.has_visits = true;
        let keys = net.keys_of(0);
        let key = keys.iter().find(|it| it.slot().shard(2) == 1).unwrap();
        let tag = format!("{{{}}}", str::from_utf8(key.name().unwrap()).unwrap());
        let mut ring = Self {
            net,
            tag,
            is_resp3: false,
        };
        ring.write("SET @string value");
        ring.write("HSET @hash a 1 b 2");
        // This brings the lease.
        ring.ask(OWNER, &["GET @string"]);
        ring
    }

    fn key(&self) -> Key {
        Key::from_name(&self.tag)
    }

    fn mode(&self, may_write: bool) -> Mode {
        Mode {
            database: 0,
            is_resp3: self.is_resp3,
            may_write,
        }
    }

    fn program(&self, may_write: bool, commands: &[&str]) -> Request<Vec<u8>> {
        let program = program(self.mode(may_write), &self.tag, commands);
        program.request(self.key()).unwrap()
    }

    fn write(&mut self, command: &str) {
        let program = self.program(true, &[command]);
        let reply = last_reply(&self.net.ask(OWNER, program.borrowed(), 10));
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }

    /// The last reply of a program. At [`OWNER`] that never takes the fast path.
    fn ask(&mut self, place: Place, commands: &[&str]) -> String {
        let program = self.program(false, commands);
        last_reply(&self.net.ask(place, program.borrowed(), 10))
    }

    /// The reply on the fast path of the shard that has the keys, if there is one.
    fn ask_fast(&mut self, command: &str) -> Option<String> {
        let (words, key, mut reply) = (words(&self.tag, command), self.key(), None);
        let query = Query {
            mode: self.mode(false),
            words: &Vec::from_iter(words.iter().map(String::as_bytes)),
        };
        self.net.on(OWNER, |core, now| {
            let done = core.query_local(&core.locate(&key), &key, &query, now);
            reply = done.map(|(reply, _)| reply.escape_ascii().to_string());
        });
        reply
    }

    /// Sends commands in one turn of [`VISITOR`]. Returns how many were served in a visit, and all replies.
    fn visit(&mut self, commands: &[&str]) -> (u64, Vec<String>) {
        let before = self.owner().counters().visited_reads;
        let programs = Vec::from_iter(commands.iter().map(|it| self.program(false, &[it])));
        let requests = Vec::from_iter(programs.iter().map(Request::borrowed));
        let tickets = self.net.begin_all(VISITOR, &requests).into_iter();
        let replies = Vec::from_iter(tickets.map(|it| last_reply(&self.net.wait(it, 10))));
        (self.owner().counters().visited_reads - before, replies)
    }

    fn owner(&self) -> &Core {
        self.net.core(OWNER).unwrap()
    }
}

fn last_reply(answer: &Answer<Vec<u8>>) -> String {
    match Outcome::of(&answer.borrowed()) {
        Outcome::Done { replies, .. } => {
            let last = redis_commands::bulks::Bulks(&replies).last().unwrap();
            last.escape_ascii().to_string()
        }
        other => format!("-{other:?}"),
    }
}

fn pairs(count: usize, pair: impl Fn(usize) -> String) -> String {
    Vec::from_iter((0..count).map(pair)).join(" ")
}

const KEYS: [&str; 5] = ["@string", "@hash", "@set", "@zset", "@absent"];
const MEMBERS: [&str; 8] = ["m0", "m1", "m2", "m3", "m7", "1", "2", "-5"];

/// A write of one of the keys. Large collections get an index, and dead entries.
fn any_write() -> impl Strategy<Value = String> {
    let many = |start: &'static str, pair: fn(usize) -> String| {
        select(vec![1, 5, 150]).prop_map(move |count| format!("{start} {}", pairs(count, pair)))
    };
    let of_member =
        |start: &'static str| select(&MEMBERS).prop_map(move |it| format!("{start} {it}"));
    prop_oneof![
        "SET @string [a-z0-9]{0,40}",
        many("HSET @hash", |it| format!("m{it} {it}")),
        many("SADD @set", |it| format!("m{it} {it}")),
        many("ZADD @zset", |it| format!("{} m{it}", it % 7)),
        "HSET @hash m[0-3] [a-z]{0,12}",
        "SADD @set [12]",
        of_member("HDEL @hash"),
        of_member("SREM @set"),
        of_member("ZREM @zset"),
        select(&KEYS).prop_map(|key| format!("DEL {key}")),
        select(&KEYS).prop_map(|key| format!("EXPIRE {key} 1000")),
    ]
}

/// A call of a command, which is often valid.
fn any_read(command: &KeyCommand) -> impl Strategy<Value = String> {
    let (key, member, number) = (
        "@(string|hash|set|zset|absent)",
        "(m0|m1|m2|m3|m7|1|2|-5)",
        "(0|1|2|5|-1|-3)",
    );
    let rest = match command.name {
        "getbit" => format!("{key} {number}"),
        "sdiff" | "sinter" | "sunion" => format!("{key}( @(set|absent)){{0,3}}"),
        "zrank" | "zrevrank" => format!("{key} {member}( WITHSCORE)?"),
        "zcount" | "zrangebyscore" | "zrevrangebyscore" => format!("{key} {number} {number}"),
        "memory" => format!("USAGE {key}"),
        "bitpos" => format!("{key} [01]( {number})?"),
        "bitfield_ro" => format!("{key} GET u8 [0-9]"),
        "zlexcount" | "zrangebylex" => format!(r"{key} (-|\[m1) (\+|\(m3)"),
        "zrevrangebylex" => format!(r"{key} (\+|\(m3) (-|\[m1)"),
        "hscan" | "sscan" | "zscan" => format!(r"{key} 0( COUNT 20)?( MATCH m1\*)?"),
        // These counts leave only the order to chance.
        "hrandfield" | "srandmember" | "zrandmember" => format!("{key} (0|1000)"),
        "zrange" | "zrevrange" => format!("{key} {number} {number}( WITHSCORES)?"),
        _ if command.key_words.0 == 2 => format!("2 {key} {key}"),
        _ if command.key_words.1 == -1 => format!("{key}( {key}){{0,20}}"),
        _ if takes(command.arity, 3) && command.arity < -2 => format!("{key}( {member}){{1,12}}"),
        _ if command.arity == 3 => format!("{key} {member}"),
        _ if takes(command.arity, 4) => format!("{key} {number} {number}"),
        _ => key.to_owned(),
    };
    proptest::string::string_regex(&format!("{} {rest}", command.name)).unwrap()
}

fn draw<T: std::fmt::Debug>(runner: &mut TestRunner, strategy: impl Strategy<Value = T>) -> T {
    strategy.new_tree(runner).unwrap().current()
}

#[test]
fn each_read_has_the_same_reply_on_the_fast_path_and_as_a_program() {
    // A scan opens a collection, so the command behind it uses an index.
    const OPENING: [&str; 3] = ["HSCAN @hash 0", "SSCAN @set 0", "ZSCAN @zset 0"];
    let (mut ring, runner) = (Ring::new(Reads::Local), &mut TestRunner::deterministic());
    let reads = Vec::from_iter(KEY_COMMANDS.iter().filter(|it| !it.is_write));
    let calls = Vec::from_iter(reads.iter().map(|it| any_read(it).boxed()));
    let (mut fast, writes) = (BTreeSet::new(), any_write().boxed());
    for round in 0..60 {
        (0..4).for_each(|_| ring.write(&draw(runner, &writes)));
        ring.is_resp3 = round % 2 == 1;
        for (read, call) in reads.iter().zip(&calls) {
            let command: &str = &draw(runner, call);
            let form = |reply: String| {
                let mut bytes = reply.into_bytes();
                if read.name.contains("rand") {
                    bytes.sort_unstable();
                }
                String::from_utf8(bytes).unwrap()
            };
            let slow = form(ring.ask(OWNER, &[command]));
            let indexed = ring.ask(OWNER, &[&OPENING[..], &[command]].concat());
            assert_eq!(form(indexed), slow, "{command} with an index");
            let at_owner = ring.ask_fast(command).map(form);
            let (visited, replies) = ring.visit(&[command]);
            assert_eq!(form(replies.concat()), slow, "{command} from another shard");
            let forwarded = ring.ask((1, round % 2), &[command]);
            assert_eq!(form(forwarded), slow, "{command} from another host");
            assert_eq!(visited == 1, at_owner.is_some(), "{command}");
            if let Some(reply) = at_owner {
                assert_eq!(reply, slow, "{command}");
                fast.insert((read.name, ring.is_resp3));
            }
        }
    }
    let all = reads
        .iter()
        .flat_map(|it| [(it.name, false), (it.name, true)]);
    let never_fast = Vec::from_iter(all.filter(|it| !fast.contains(it)));
    assert_eq!(never_fast, []);
}

#[test]
fn a_query_is_counted_once_and_leaves_the_timers_of_a_visited_shard() {
    let mut ring = Ring::new(Reads::Leased);
    ring.write(&format!("SET @long {}", "x".repeat(20_000)));
    let counts = |ring: &Ring| {
        let counters = ring.owner().counters();
        [counters.gets, counters.hits, counters.leased_reads]
    };
    let mget = "MGET @string @absent @absent";
    let (before, timeout) = (counts(&ring), ring.owner().poll_timeout());
    assert!(ring.ask_fast(mget).is_some());
    assert_eq!(ring.visit(&[mget]).0, 1);
    assert_eq!(ring.owner().poll_timeout(), timeout);
    // The first query has run when the second one ends the visit.
    assert_eq!(ring.visit(&[mget, "MGET @long"]).0, 0);
    assert_eq!(
        counts(&ring),
        [before[0] + 10, before[1] + 4, before[2] + 4]
    );
}

#[test]
fn a_collection_without_its_index_is_mailed_and_then_visited() {
    let mut ring = Ring::new(Reads::Local);
    ring.write(&format!(
        "HSET @wide {}",
        pairs(200, |it| format!("m{it} {it}"))
    ));
    ring.net.on(OWNER, |core, _| {
        core.owner.programs.indexes = Default::default();
    });
    assert_eq!(ring.ask_fast("HGET @wide m7"), None);
    for visited in [0, 1] {
        let replies = vec![r"$1\r\n7\r\n".to_owned()];
        assert_eq!(ring.visit(&["HGET @wide m7"]), (visited, replies));
    }
}

#[test]
fn long_values_long_replies_and_much_work_leave_the_fast_path() {
    let mut ring = Ring::new(Reads::Local);
    ring.write(&format!("SET @long {}", "x".repeat(40_000)));
    ring.write(&format!("HSET @text a {}", "x".repeat(900)));
    ring.write(&format!("SADD @texts {}", "x".repeat(20_000)));
    ring.ask(OWNER, &["SCARD @texts"]);
    let many = |start: &str, word: &str, count| format!("{start}{}", word.repeat(count));
    for (command, is_fast) in [
        ("STRLEN @long".to_owned(), false),
        (many("HMGET @text", " a", 17), true),
        (many("HMGET @text", " a", 19), false),
        (many("MGET", " @string", 300), true),
        (many("EXISTS", " @string", 500), false),
        ("HRANDFIELD @hash -100000".to_owned(), false),
        ("HGET @string a".to_owned(), false),
        ("MGET @string elsewhere".to_owned(), false),
        ("KEYS *".to_owned(), false),
        ("DEL @string".to_owned(), false),
        ("SSCAN @texts 0 MATCH y".to_owned(), true),
        (many("SSCAN @texts 0 MATCH *", "?", 1_000) + "y*", false),
    ] {
        assert_eq!(ring.ask_fast(&command).is_some(), is_fast, "{command:.40}");
    }
    assert_eq!(ring.visit(&["HGET @text a"; 30]).0, 0);
    assert_eq!(ring.visit(&["HGET @text a"; 20]).0, 20);
}

#[test]
fn a_query_waits_for_a_write_of_any_of_its_keys() {
    let mut ring = Ring::new(Reads::Local);
    ring.net.hold(Hold::Disk(0));
    let [write, read] = [(true, "SET @string new"), (false, "MGET @absent @string")]
        .map(|(may_write, command)| ring.program(may_write, &[command]));
    ring.net.begin(OWNER, write.borrowed());
    assert_eq!(ring.ask_fast("MGET @absent @string"), None);
    assert!(ring.ask_fast("MGET @absent @hash").is_some());
    let read = ring.net.begin(VISITOR, read.borrowed());
    ring.net.run(5);
    assert_eq!(ring.net.answer(read), None);
    ring.net.release(Hold::Disk(0));
    assert!(last_reply(&ring.net.wait(read, 10)).contains("new"));
}

#[test]
fn a_query_without_a_lease_waits_for_a_round() {
    let mut ring = Ring::new(Reads::Leased);
    assert!(ring.ask_fast("HGET @hash a").is_some());
    ring.net.run(100);
    assert_eq!(ring.visit(&["HGET @hash a"]).0, 0);
    ring.net.run(100);
    assert_eq!(ring.ask_fast("HGET @hash a"), None);
    assert_eq!(Ring::new(Reads::Confirmed).ask_fast("HGET @hash a"), None);
}

#[test]
fn a_ring_that_takes_no_programs_takes_no_queries() {
    let mut ring = Ring::new(Reads::Local);
    ring.net
        .on(OWNER, |core, _| core.capabilities.names = Support::Off);
    assert_eq!(ring.ask_fast("HGET @hash a"), None);
}

#[test]
fn a_query_counts_as_a_use_of_each_cached_key() {
    let mut ring = Ring::new(Reads::Local);
    ring.net.on(OWNER, |core, _| {
        core.owner.set_eviction(Eviction::AllKeysLru);
    });
    ring.ask(OWNER, &["MGET @string @hash @absent"]);
    ring.net.skip(std::time::Duration::from_millis(40));
    assert_eq!(ring.visit(&["EXISTS @hash @string"]).0, 1);
    let keys = ["string", "hash", "absent"].map(|it| Key::from_name(format!("{}{it}", ring.tag)));
    ring.net.on(OWNER, |core, now| {
        let probes = keys.map(|key| core.locate(&key).probe().unwrap());
        let idle_ms = probes.map(|it| core.owner.evictor.recency.idle_ms(it, now));
        assert_eq!(idle_ms, [0, 0, 40]);
    });
}
