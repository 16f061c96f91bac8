//! Sets, sorted sets, deltas, flushes and the databases of one slot, on real nodes.

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::Process;
use harness::ring::Ring;
use harness::{binaries, workdir};
use redis::Connection;

use crate::redis::{connect, run};

/// The `value_max` of `chordite init`, which the builder leaves out.
pub(super) const LIKE_INIT: [&str; 2] = ["shards=2", "value_max=8MiB"];

fn check(client: &mut Connection, transcript: &str) {
    for line in transcript
        .lines()
        .map(str::trim)
        .filter(|it| !it.is_empty())
    {
        let (command, wanted) = line.split_once(" -> ").expect("a command and its reply");
        let reply = run(client, command);
        let is_start = wanted
            .strip_suffix('…')
            .is_some_and(|it| reply.starts_with(it));
        assert!(reply == wanted || is_start, "{command}: {reply}");
    }
}

/// A hash, a set, a sorted set and a string that are long enough for deltas.
fn store_collections(client: &mut Connection, members: usize) {
    let mut pipeline = redis::pipe();
    for number in 0..members {
        let member = format!("member-{number:012}");
        pipeline
            .hset("hash", &member, number)
            .sadd("set", &member)
            .zadd("zset", &member, number)
            .append("string", &member);
    }
    pipeline
        .hdel("hash", "member-000000000001")
        .srem("set", "member-000000000001");
    pipeline
        .expire("zset", 3_600)
        .exec(client)
        .expect("all changes are stored");
}

fn contents(client: &mut Connection) -> [String; 5] {
    [
        "HGETALL hash",
        "SMEMBERS set",
        "ZRANGE zset 0 -1 WITHSCORES",
        "GET string",
        "PEXPIRETIME zset",
    ]
    .map(|it| run(client, it))
}

#[test]
fn a_ring_serves_and_keeps_collections() {
    let mut ring = RingBuilder::new(3).set(&LIKE_INIT).dev();
    a_ring_has_sets_sorted_sets_and_databases_of_one_slot(&ring);
    small_changes_and_questions_move_few_bytes_and_outlast_hosts_and_backups(&mut ring);
}

fn a_ring_has_sets_sorted_sets_and_databases_of_one_slot(ring: &Ring) {
    let mut client = connect(ring.nodes[0].resp);
    check(&mut client, "
        SADD {t}a 3 1 2 -> 3
        SMEMBERS {t}a -> ['1' '2' '3']
        ZADD {t}z 1.5 1 -inf x 7 y -> 3
        ZINTERSTORE {t}c 2 {t}z {t}a WEIGHTS 2 1 -> 1
        ZRANGE {t}c 0 -1 WITHSCORES -> ['1' '4']
        ZRANGE {t}z +inf (1.5 BYSCORE REV -> ['y']
        TYPE {t}z -> zset
        SADD {t}z x -> WRONGTYPE…
        MEMORY USAGE {t}a -> 100
        WAIT 2 0 -> 2
        WAIT 3 20 -> 2
        LPUSH queue job -> ERR unknown command…
        SUNION one other -> CROSSSLOT Keys in request don't hash to the same slot: use one of the databases 16 to 31…
        EVAL return(redis.call('keys','*')) 0 -> CROSSSLOT a script can list keys only in the databases 16 to 31…
        SELECT 32 -> ERR DB index is out of range
        SELECT 16 -> OK
        MSET one 1 other 2 -> OK
        RENAME one third -> OK
        WATCH other third -> OK
        MULTI -> OK
        INCR other -> QUEUED
        SADD fourth x -> QUEUED
        EVAL return(#redis.call('keys','*')) 0 -> QUEUED
        EXEC -> [3 1 3]
        EVAL return(redis.call('scan',0,'type','set')) 0 -> ['0' ['fourth']]
        SCAN 0 TYPE set -> ['0' ['fourth']]
        FLUSHDB -> OK
        DBSIZE -> 0
        SELECT 0 -> OK
        DBSIZE -> 3");
    let refusals = ["commands", "cross_slot"]
        .map(|it| ring.nodes[0].metric(&format!("chordite_api_refused_{it}_total")));
    assert_eq!(refusals, [1, 2]);
    run(&mut client, "LPUSH queue job");
    let told = harness::serve::wait_line(
        "the remedy",
        || ring.log(0),
        &["Let it use one of the databases 16 to 31"],
    );
    assert_eq!(ring.log(0).matches("LPUSH").count(), 1, "{told}");
}

#[test]
fn a_script_scans_each_key_once_while_it_deletes_them() {
    const CLEAR: &str = "local cursor, count = 0, 0
        repeat
            local step = redis.call('scan', cursor, 'match', 'old*', 'count', 10)
            cursor = tonumber(step[1])
            for _, name in ipairs(step[2]) do count = count + 1 redis.call('del', name) end
        until cursor == 0
        return count";
    let node = RingBuilder::new(1)
        .set(&[
            "data_dir = data",
            "reach_timeout = 5s",
            "script_time_max = 2s",
        ])
        .single();
    let (mut client, mut pipeline) = (connect(node.plan.resp()), redis::pipe());
    pipeline
        .cmd("SELECT")
        .arg(31)
        .ignore()
        .set("new", 1)
        .ignore();
    for number in 0..1_500 {
        pipeline.set(format!("old{number}"), 1).ignore();
    }
    let (count,): (usize,) = pipeline
        .cmd("EVAL")
        .arg(CLEAR)
        .arg(0)
        .query(&mut client)
        .expect("a count");
    assert_eq!(
        (count, run(&mut client, "KEYS *")),
        (1_500, "['new']".into())
    );
}

fn small_changes_and_questions_move_few_bytes_and_outlast_hosts_and_backups(ring: &mut Ring) {
    let mut client = connect(ring.nodes[0].resp);
    store_collections(&mut client, 3_000);
    let sent = |ring: &Ring| {
        ring.nodes
            .iter()
            .map(|it| it.metric("chordite_links_sent_bytes_total"))
            .sum::<u64>()
    };
    let mut pipeline = redis::pipe();
    for name in ["hash", "set", "zset", "string"].repeat(25) {
        pipeline
            .exists(name)
            .ttl(name)
            .key_type(name)
            .expire(name, 3_600)
            .strlen("string");
        pipeline
            .setrange("string", 9, name)
            .hset("hash", name, 1)
            .zincr("zset", name, 1);
    }
    // Upkeep adds bytes now and then, and a hundred whole values would be 9 MB every time.
    deadline::until("small changes send few bytes", secs(20), || {
        let before = sent(ring);
        ring.nodes
            .iter()
            .for_each(|it| pipeline.exec(&mut connect(it.resp)).expect("replies"));
        (sent(ring) - before < 2_000_000).then_some(())
    });
    let wanted = contents(&mut client);
    for index in 0..3 {
        ring.kill(index);
        let mut other = connect(ring.nodes[(index + 1) % 3].resp);
        deadline::slowly(secs(30), || (contents(&mut other) == wanted).then_some(()))
            .expect("the copies are served");
        ring.restart(index);
        ring.wait_ideal(&[0, 1, 2], secs(60));
    }

    let (file, copy) = (
        workdir::create("collections").join("backup"),
        RingBuilder::new(1).single(),
    );
    for (verb, admin) in [
        ("backup", ring.nodes[0].admin),
        ("restore", copy.plan.admin()),
    ] {
        let args = [
            verb,
            file.to_str().expect("a path"),
            "-a",
            &admin.to_string(),
        ];
        let ended = Process::finish(&binaries::chordite(), &args, secs(60));
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    }
    assert!(contents(&mut connect(copy.plan.resp())) == wanted);
}

#[test]
fn an_encrypted_log_and_a_backup_of_its_folder_have_the_deltas_and_no_flushed_value() {
    let dir = workdir::create("deltas-at-rest");
    let (key, file) = (dir.join("key"), dir.join("backup"));
    std::fs::write(&key, "ab".repeat(32)).expect("the folder is ours");
    std::fs::set_permissions(&key, std::os::unix::fs::PermissionsExt::from_mode(0o600))
        .expect("the file is ours");
    let [data, key, file] = [dir.join("data"), key, file].map(|it| it.display().to_string());
    let settings = [
        &format!("data_dir = {data}"),
        &format!("encryption_key_file = {key}"),
        "flush = allow",
    ];
    let node = RingBuilder::new(1).set(&settings).single();
    let mut client = connect(node.plan.resp());
    check(&mut client, "SET flushed 1 -> OK\nFLUSHALL -> OK");
    store_collections(&mut client, 300);
    let (wanted, plan) = (contents(&mut client), node.plan.clone());
    drop(node);
    let copy = RingBuilder::new(1).single();
    let admin = copy.plan.admin().to_string();
    for args in [
        &[
            "backup",
            &file,
            "--from",
            &data,
            "--encryption-key-file",
            &key,
        ][..],
        &["restore", &file, "-a", &admin],
    ] {
        let ended = Process::finish(&binaries::chordite(), args, secs(60));
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
    }
    let mut node = plan.start();
    node.wait_ready();
    for node in [node, copy] {
        let mut client = connect(node.plan.resp());
        assert!(contents(&mut client) == wanted);
        assert_eq!(run(&mut client, "DBSIZE"), "4");
    }
}

#[test]
fn a_cache_evicts_collections_that_grow_by_deltas() {
    let node = RingBuilder::new(1)
        .set(&[
            "data_dir = data",
            "memory_max = 4MiB",
            "eviction = allkeys-lru",
        ])
        .single();
    let (mut client, member) = (connect(node.plan.resp()), "m".repeat(1_000));
    for set in 0..200 {
        let mut pipeline = redis::pipe();
        for number in 0..40 {
            pipeline.sadd(set, format!("{member}{number}"));
        }
        pipeline.exec(&mut client).expect("evictions make room");
    }
    let left: usize = run(&mut client, "DBSIZE").parse().expect("a count");
    assert!((20..105).contains(&left), "{left}");
    assert_eq!(run(&mut client, "SCARD 199"), "40");
}

#[test]
fn no_flushed_value_returns_with_a_host_and_no_later_write_is_lost() {
    for minority in ["minority=refuse", "minority=serve"] {
        let mut ring = RingBuilder::without_init(3)
            .set(&[minority, "shards=2"])
            .dev();
        let (mut client, mut pipeline) = (connect(ring.nodes[0].resp), redis::pipe());
        for number in 0..2_000 {
            pipeline.set(number, "old");
        }
        pipeline.exec(&mut client).expect("all values are stored");
        ring.kill(2);
        deadline::slowly(secs(60), || {
            (run(&mut client, "FLUSHDB") == "OK").then_some(())
        })
        .expect("a flush succeeds");
        check(&mut client, "GET 7 -> nil\nSET 8 new -> OK\nDBSIZE -> 1");
        ring.restart(2);
        ring.wait_ideal(&[0, 1, 2], secs(60));
        for node in &ring.nodes {
            deadline::slowly(secs(60), || {
                (node.metric("chordite_store_records") == 1).then_some(())
            })
            .expect("the memory is free");
        }
        check(
            &mut connect(ring.nodes[2].resp),
            "KEYS * -> ['8']\nGET 8 -> 'new'",
        );
    }
}
