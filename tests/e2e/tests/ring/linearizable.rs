//! Each slot of a ring with the settings of `chordite init` is linearizable: partitions that once
//! broke that, and commands on several keys. In a ring of three, A owns the keys of a test.
//!
//! Each ring is cut only once, because A would be on probation after a second cut.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, TryRecvError};
use std::thread;

use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::dht;
use harness::partitions::Partitions;
use harness::resp::{Client, Reply};
use harness::ring::Ring;
use proto::key::Key;
use proto::message::{Answer, Message, Request};
use rustix::process::Signal;

#[test]
fn commands_on_several_keys_are_atomic() {
    let hosts = Hosts::start();
    a_command_on_keys_of_one_slot_is_one_step_as_far_as_it_fits(&hosts);
    a_transfer_of_an_owner_that_was_cut_off_is_whole_or_absent(&hosts);
}

#[test]
fn reads_and_writes_keep_their_order() {
    let hosts = Hosts::start();
    a_long_pipeline_of_confirmed_reads_keeps_its_order_without_errors(&hosts);
    reads_through_another_host_need_no_round(&hosts);
    reads_at_the_owner_are_confirmed_first_through_each_interface(&hosts);
    a_write_whose_answer_is_lost_does_not_undo_the_next_one(&hosts);
}

#[test]
fn a_lease_serves_only_reads_and_ends_in_time() {
    let hosts = Hosts::with(&["reads=leased"]);
    reads_use_leases_and_requests_that_decide_about_locks_never_do(&hosts);
    a_lease_ends_while_its_owner_is_paused(&hosts);
}

fn a_transfer_of_an_owner_that_was_cut_off_is_whole_or_absent(hosts: &Hosts) {
    let [a, b, c] = hosts.keys();
    hosts.answer(B, &["MSET", &a, "100", &b, "100", &c, "100"]);
    hosts.cut(&[[Some(A), None], [None, Some(A)]]);
    let transfer = |host, from: &str, to: &str, amount: &str| {
        let [less, more] = [["DECRBY", from, amount], ["INCRBY", to, amount]];
        let commands = [&["MULTI"][..], &less, &more, &["EXEC"]];
        hosts.client(host).ask(&commands).unwrap()
    };
    let first = transfer(A, &a, &b, "10");
    assert!(is_error(&first), "{first:?}");
    let before = hosts.answer(B, &["MGET", &a, &b, &c]);
    assert_eq!(before, texts(&["100", "100", "100"]));
    let second = transfer(B, &b, &c, "1");
    assert_eq!(second, Reply::List([99, 101].map(Reply::Integer).into()));
    hosts.mend();
    hosts.expect(&["MGET", &a, &b, &c], &texts(&["100", "99", "101"]));
}

#[test]
fn a_lock_that_was_seen_free_does_not_come_back_with_its_owner() {
    let hosts = Hosts::start();
    let [lock] = hosts.keys();
    hosts.cut(&[[Some(A), None]]);
    let taken = hosts.ask(B, &["SET", &lock, "held", "NX"]);
    // If B suspects A already, it keeps the write for the new owner, which grants the lock.
    let is_granted = taken == text("OK");
    assert!(is_granted || is_timeout(&taken), "{taken:?}");
    let deleted = hosts.answer(B, &["DEL", &lock]);
    assert_eq!(deleted, Reply::Integer(is_granted.into()));
    assert_eq!(hosts.answer(B, &["GET", &lock]), Reply::Nil);
    hosts.mend();
    hosts.expect(&["GET", &lock], &Reply::Nil);
}

fn a_write_whose_answer_is_lost_does_not_undo_the_next_one(hosts: &Hosts) {
    let [a, b, c, d, e, f] = hosts.keys();
    // Each command changes its first key.
    let commands = [
        &["DEL", &a][..],
        &["SET", &b, "lost"],
        &["DEL", &c, &d],
        &["MSET", &e, "lost", &f, "lost"],
    ];
    for command in commands {
        hosts.answer(B, &["SET", command[1], "old"]);
    }
    hosts.cut(&[[Some(A), Some(B)]]);
    thread::scope(|scope| {
        for command in commands {
            scope.spawn(|| hosts.ask(B, command));
            scope.spawn(|| {
                let has_changed = || hosts.answer(C, &["GET", command[1]]) != text("old");
                deadline::until("A has the write", PATIENCE, || has_changed().then_some(()));
                assert_eq!(hosts.ask(C, &["SET", command[1], "next"]), text("OK"));
            });
        }
    });
    hosts.mend();
    hosts.expect(&["MGET", &a, &b, &c, &e], &texts(&["next"; 4]));
}

#[test]
fn an_owner_that_was_replaced_unawares_answers_nothing() {
    let hosts = Hosts::start();
    let [key] = hosts.keys();
    let commands = [
        &["DEL", &key][..],
        &["GET", &key],
        &["SET", &key, "other", "XX"],
        &["MGET", &key, &key],
    ];
    hosts.cut(&[[Some(A), None], [None, Some(A)]]);
    let (stop, stopped) = mpsc::channel::<()>();
    let replies = thread::scope(|scope| {
        let hosts = &hosts;
        // A does not count the time in which it stands still, and takes no stall this short for a pause.
        scope.spawn(move || {
            while stopped.try_recv() == Err(TryRecvError::Empty) {
                hosts.ring.pause(A);
                deadline::pass(millis(1_200));
                hosts.ring.signal(A, Signal::CONT);
                deadline::pass(millis(10));
            }
        });
        hosts.answer(B, &["SET", &key, "new"]);
        drop(stop);
        let asking = commands.map(|command| scope.spawn(|| hosts.ask(A, command)));
        asking.map(|it| it.join().unwrap())
    });
    assert!(replies.iter().all(is_error), "{replies:?}");
    hosts.mend();
    hosts.expect(&["GET", &key], &text("new"));
}

/// Regression: after a step had failed, its keys were read or written one by one.
fn a_command_on_keys_of_one_slot_is_one_step_as_far_as_it_fits(hosts: &Hosts) {
    let keys: [String; 2_000] = hosts.keys();
    let keys = keys.each_ref().map(String::as_str);
    let mset = |keys: &[&str], value| {
        let pairs = keys.iter().flat_map(|key| [*key, value]);
        hosts.ask(B, &Vec::from_iter(["MSET"].into_iter().chain(pairs)))
    };
    let on = |name, keys: &[&str]| hosts.ask(B, &[&[name], keys].concat());
    let (long, some) = ("x".repeat(60_000), &keys[..20]);
    assert!(is_error(&mset(some, &long)));
    assert_eq!(on("EXISTS", some), Reply::Integer(0));
    for half in some.chunks(10) {
        assert_eq!(mset(half, &long), text("OK"));
    }
    assert!(on("MGET", some) == Reply::List(vec![text(&long); 20]));

    assert_eq!(mset(&keys, "0"), text("OK"));
    thread::scope(|scope| {
        let writer = scope.spawn(|| {
            for value in ["1", "2", "3", "4", "5"] {
                assert_eq!(mset(&keys, value), text("OK"));
            }
        });
        while !writer.is_finished() {
            let Reply::List(values) = on("MGET", &keys) else {
                panic!("MGET has failed");
            };
            assert!(values.iter().all(|it| *it == values[0]), "half of an MSET");
        }
    });
    assert_eq!(on("DEL", &keys), Reply::Integer(2_000));
}

fn a_long_pipeline_of_confirmed_reads_keeps_its_order_without_errors(hosts: &Hosts) {
    let [a, b] = hosts.keys();
    hosts.answer(A, &["SET", &a, "0"]);
    for host in [A, B] {
        let (mut pipeline, mut expected) = (redis::pipe(), Vec::new());
        for round in 0..4 {
            pipeline.cmd("SET").arg(&b).arg(round).ignore();
            for _ in 0..500 {
                pipeline.get(&b).exists(&b).get(&[&a, &b]);
                let [zero, value] =
                    [0, round].map(|it| redis::Value::BulkString(it.to_string().into()));
                let both = redis::Value::Array(vec![zero, value.clone()]);
                expected.extend([value, redis::Value::Int(1), both]);
            }
        }
        let client = redis::Client::open(format!("redis://{}", hosts.ring.nodes[host].resp));
        let mut connection = client.unwrap().get_connection().unwrap();
        connection.set_read_timeout(Some(PATIENCE)).unwrap();
        let replies: Vec<redis::Value> = pipeline.query(&mut connection).unwrap();
        let wrong = replies
            .iter()
            .zip(&expected)
            .position(|(got, it)| got != it);
        assert_eq!((replies.len(), wrong), (expected.len(), None));
    }
}

fn reads_through_another_host_need_no_round(hosts: &Hosts) {
    let ([key, absent], mut client) = (hosts.keys(), hosts.client(B));
    let counts = || {
        let page = hosts.ring.nodes[A].page("/metrics");
        ["voted", "confirmed", "leased"].map(|it| {
            page.metric(&format!("chordite_store_{it}_reads_total"))
                .unwrap() as u64
        })
    };
    hosts.answer(A, &["SET", &key, "held"]);
    // The first read fetches the gateway's set, and so does one after a slot has moved.
    deadline::until("a GET and a query have a vote", PATIENCE, || {
        let [voted, confirmed, _] = counts();
        assert_eq!(client.ask(&[&["GET", &key]]).unwrap(), text("held"));
        assert_eq!(
            client.ask(&[&["EXISTS", &key, &key]]).unwrap(),
            Reply::Integer(2)
        );
        (counts() == [voted + 2, confirmed, 0]).then_some(())
    });
    let [voted, confirmed, _] = counts();
    assert_eq!(
        client.ask(&[&["MGET", &key, &absent]]).unwrap(),
        Reply::List(vec![text("held"), Reply::Nil])
    );
    assert_eq!(counts(), [voted + 1, confirmed, 0]);
}

/// A read that counts as voted and as confirmed has waited in a read batch.
fn reads_at_the_owner_are_confirmed_first_through_each_interface(hosts: &Hosts) {
    let ([key], node) = (hosts.keys(), &hosts.ring.nodes[A]);
    hosts.answer(A, &["SET", &key, "held"]);
    let counts = || {
        let page = node.page("/metrics");
        ["voted", "confirmed"].map(|it| {
            page.metric(&format!("chordite_store_{it}_reads_total"))
                .unwrap() as u64
        })
    };
    let path = key.replace('{', "%7B").replace('}', "%7D");
    let reads: [(&str, &dyn Fn()); 5] = [
        ("GET", &|| {
            assert_eq!(hosts.answer(A, &["GET", &key]), text("held"));
        }),
        ("a query", &|| {
            assert_eq!(hosts.answer(A, &["STRLEN", &key]), Reply::Integer(4));
        }),
        ("HTTP", &|| {
            assert_eq!(node.page(&format!("/kv/{path}")).body, "held");
        }),
        ("the DHT API", &|| {
            let found = hosts.ring.client(A).read(&dht::key(&key));
            assert_eq!(found.as_deref(), Some(&b"held"[..]));
        }),
        ("the native API", &|| {
            let get = Message::Request(Request::get(Key::from_name(&key)));
            let is_held = |it: &Message<'_>| matches!(it, Message::Answer(Answer::Value(it)) if it.value == b"held");
            assert!(hosts.ring.native(A).ask(&get, is_held));
        }),
    ];
    for (what, read) in reads {
        // The first read of a shard fetches the set of the voter.
        deadline::until(what, PATIENCE, || {
            let before = counts();
            read();
            (counts() == before.map(|it| it + 1)).then_some(())
        });
    }
}

fn reads_use_leases_and_requests_that_decide_about_locks_never_do(hosts: &Hosts) {
    let ([lock, absent], mut client) = (hosts.keys(), hosts.client(A));
    let counts = || {
        let page = hosts.ring.nodes[A].page("/metrics");
        ["leased", "confirmed"].map(|it| {
            page.metric(&format!("chordite_store_{it}_reads_total"))
                .unwrap() as u64
        })
    };
    hosts.answer(A, &["SET", &lock, "held"]);
    let get = ["GET", &lock];
    let aborted = [&["MULTI"][..], &get, &["EXEC"]];
    for (commands, reply) in [
        (&[&["SET", &lock, "mine", "NX"][..]][..], Reply::Nil),
        (&[&["DEL", &absent]], Reply::Integer(0)),
        (&aborted, Reply::Nil),
    ] {
        // The command has met a lease if the reads on both sides of it have.
        deadline::until("a lease lasts for three requests", PATIENCE, || {
            client
                .ask(&[&["WATCH", &lock], &["SET", &lock, "held"], &get])
                .unwrap();
            let before = counts();
            assert_eq!(client.ask(&[&get]).unwrap(), text("held"));
            assert_eq!(client.ask(commands).unwrap(), reply);
            assert_eq!(client.ask(&[&get]).unwrap(), text("held"));
            let [leased, confirmed] = counts();
            assert_eq!(leased + confirmed, before[0] + before[1] + 3);
            assert!(confirmed > before[1], "{commands:?} has used a lease");
            (leased == before[0] + 2).then_some(())
        });
    }
}

fn a_lease_ends_while_its_owner_is_paused(hosts: &Hosts) {
    let ([key], mut client) = (hosts.keys(), hosts.client(A));
    hosts.answer(A, &["SET", &key, "old"]);
    assert_eq!(client.ask(&[&["GET", &key]]).unwrap(), text("old"));
    hosts.ring.pause(A);
    hosts.cut(&[[Some(A), None], [None, Some(A)]]);
    hosts.answer(B, &["SET", &key, "new"]);
    hosts.ring.signal(A, Signal::CONT);
    assert_ne!(client.ask(&[&["GET", &key]]).unwrap(), text("old"));
}

struct Hosts {
    ring: Ring,
    partitions: Partitions,
    /// A hash tag whose slot A owns.
    tag: String,
    keys_used: AtomicUsize,
}

impl Hosts {
    fn start() -> Self {
        Self::with(&[])
    }

    fn with(settings: &[&str]) -> Self {
        let partitions = Partitions::create();
        let ring = RingBuilder::new(3).set(&[&partitions.setting()]);
        let ring = ring.set(settings).dev();
        let mut tags = (0..).map(|number| format!("tag{number}"));
        let tag = tags.find(|tag| ring.owner(&[A, B, C], Key::from_name(tag).as_bytes()) == A);
        let hosts = Self {
            tag: tag.expect("the tags have no end"),
            keys_used: AtomicUsize::new(0),
            ring,
            partitions,
        };
        hosts.wait_in_sync();
        // A partition then meets links that are up, and gateways that know the owner.
        hosts.expect(&["GET", &hosts.keys::<1>()[0]], &Reply::Nil);
        hosts
    }

    /// New keys of one slot of A.
    fn keys<const COUNT: usize>(&self) -> [String; COUNT] {
        let first = self.keys_used.fetch_add(COUNT, Ordering::Relaxed);
        std::array::from_fn(|at| format!("{{{}}}{}", self.tag, first + at))
    }

    /// Blocks directions from one host to another one. `None` stands for all hosts.
    fn cut(&self, directions: &[[Option<usize>; 2]]) {
        let name = |host: Option<usize>| host.map_or("*", |it| self.ring.nodes[it].p2p.as_str());
        self.partitions
            .cut(directions.iter().map(|it| it.map(name)));
        // The nodes read the file every 20 ms, and give a silent host up after 750 ms at the earliest.
        deadline::pass(millis(200));
    }

    fn mend(&self) {
        self.partitions.mend();
        self.wait_in_sync();
    }

    /// Waits until the hosts form one ring in which all copies were compared.
    fn wait_in_sync(&self) {
        self.ring.wait_ideal(&[A, B, C], PATIENCE);
        for host in [A, B, C] {
            self.ring.wait_in_sync(host, PATIENCE);
        }
    }

    fn client(&self, host: usize) -> Client {
        Client::new(self.ring.nodes[host].resp, PATIENCE)
    }

    fn ask(&self, host: usize, command: &[&str]) -> Reply {
        self.client(host).ask(&[command]).unwrap()
    }

    /// Repeats a command until its reply is no error.
    fn answer(&self, host: usize, command: &[&str]) -> Reply {
        let answer = || Some(self.ask(host, command)).filter(|it| !is_error(it));
        deadline::until(&format!("an answer to {}", command[0]), PATIENCE, answer)
    }

    fn expect(&self, command: &[&str], expected: &Reply) {
        for host in [A, B, C] {
            assert_eq!(&self.answer(host, command), expected, "through host {host}");
        }
    }
}

fn text(text: &str) -> Reply {
    Reply::Text(text.into())
}

fn texts(texts: &[&str]) -> Reply {
    Reply::List(texts.iter().map(|it| text(it)).collect())
}

fn is_error(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(_))
}

fn is_timeout(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(it) if it.starts_with("TIMEOUT"))
}

const A: usize = 0;
const B: usize = 1;
const C: usize = 2;
const PATIENCE: std::time::Duration = secs(60);
