//! Every legal request ends, with any number of shards, and a closed client frees all that it held.

use std::collections::HashMap;
use std::thread;

use harness::builder::RingBuilder;
use harness::certs::{Authority, Subject};
use harness::deadline::{self, millis, secs};
use harness::native::{Native, Own};
use harness::random::Dice;
use harness::resp::{Client, OK, Pipeline, bulk};
use harness::serve::Serve;
use harness::test_slots::Permit;
use harness::{dht, open_files, rounds, usage};
use proto::key::Key;
use proto::limits::VALUE_BYTES_MAX;
use proto::message::{Answer, Message, Request};
use proto::peer::NodeName;
use proto::resp::{COMMAND_BYTES_MAX, LONG_WORDS_MAX, WORDS_MAX};

/// An idle shard has 17 open files.
const FILES_OF_64_SHARDS: u64 = 64 * 17;

#[test]
fn requests_of_all_sizes_agree_with_a_map_and_leave_nothing_behind() {
    let _permit = Permit::take(2);
    let mut dice = Dice::new(rounds::seed("budgets"));
    let turns = rounds::count(rounds::sweep(2, 4));
    for shards in [1, 2, 16, 64] {
        if shards == 64 && !open_files::are_available(FILES_OF_64_SHARDS) {
            continue;
        }
        let mut settings = vec!["buffers_max = 64MiB"];
        settings.extend(dice.one_in(2).then_some("requests_max = 64"));
        settings.extend((shards <= 2 && dice.one_in(2)).then_some("data_dir = data"));
        println!("{shards} shards, {settings:?}");
        let node = &start(shards, &settings);
        thread::scope(|scope| {
            for client in [
                redis_client,
                redis_client,
                broken_client,
                dht_client,
                native_client,
            ] {
                let mut model = Model::new(dice.roll());
                scope.spawn(move || (0..turns).for_each(|_| client(node, &mut model)));
            }
        });
        await_rest(node);
    }
}

#[test]
fn a_long_mset_does_not_wait_for_its_own_values() {
    for (shards, count) in [(16, 100), (2, 1_000)] {
        let (node, value) = (start(shards, &[]), "x".repeat(1_000));
        let keys: Vec<_> = (0..count).map(|key| format!("{key}")).collect();
        let mut words = vec!["MSET"];
        words.extend(keys.iter().flat_map(|key| [key.as_str(), &value]));
        let mut pipeline = Pipeline::default();
        pipeline.add(&words, OK);
        for key in &keys {
            pipeline.add(&["GET", key], &bulk(&value));
        }
        Client::dial(node.plan.resp()).check(&pipeline);
    }
}

/// The answers are twenty times an equal part of `buffers_max`.
#[test]
fn a_pipeline_may_use_the_memory_of_all_shards() {
    if !open_files::are_available(FILES_OF_64_SHARDS) {
        return;
    }
    let _permit = Permit::take(2);
    let (node, value) = (start(64, &["buffers_max = 16MiB"]), "x".repeat(1_000));
    let mut pipeline = Pipeline::default();
    for _ in 0..5_000 {
        pipeline.add(&["SET", "k", &value], OK);
        pipeline.add(&["GET", "k"], &bulk(&value));
    }
    pipeline.add(&["DBSIZE"], ":1\r\n");
    for _ in 0..100_000 {
        pipeline.add(&["SET", "k", &value[..50]], OK);
    }
    Client::dial(node.plan.resp()).check(&pipeline);
    await_rest(&node);
}

#[test]
#[ignore = "long: outlasts the 30 s in which a client has to read"]
fn a_pipeline_may_take_any_time() {
    let (node, value) = (start(1, &[]), "x".repeat(500_000));
    let (mut client, mut pipeline) = (Client::dial(node.plan.resp()), Pipeline::default());
    for _ in 0..40 {
        pipeline.add(&["ECHO", &value], &bulk(&value));
        client.send(&pipeline.commands).expect("it is open");
        pipeline.commands.clear();
        deadline::pass(secs(1));
    }
    client.check(&pipeline);
}

#[test]
fn unread_answers_leave_room_for_others_and_end_with_their_client() {
    let (node, value) = (start(1, &["buffers_max = 32MiB"]), "x".repeat(100_000));
    let (mut other, mut greedy) = (
        Client::dial(node.plan.resp()),
        Client::dial(node.plan.resp()),
    );
    let mut pipeline = Pipeline::default();
    pipeline.add(&["SET", "k", &value], OK);
    other.check(&pipeline);
    greedy
        .send(&b"GET k\r\n".repeat(2_000))
        .expect("it is open");
    node.wait_log(&["buffers_max", "pipelines"]);
    assert!((24 << 20..32 << 20).contains(&node.handle().metric("chordite_buffers_used_bytes")));
    other.check(&pipeline);
    drop((other, greedy));
    await_rest(&node);
}

#[test]
#[ignore = "long: outlasts the 10 s in which a short command has to arrive"]
fn a_long_command_may_arrive_slowly() {
    let node = start(1, &[]);
    let (mut client, mut pipeline) = (Client::dial(node.plan.resp()), Pipeline::default());
    pipeline.add(&["SET", "k", &"x".repeat(700_000)], OK);
    for part in std::mem::take(&mut pipeline.commands).chunks(50_000) {
        client.send(part).expect("it is open");
        deadline::pass(secs(1));
    }
    client.check(&pipeline);
}

#[test]
#[ignore = "long: outlasts the 30 s in which a client has to read"]
fn a_trickle_of_commands_does_not_keep_unread_answers() {
    let node = start(1, &[]);
    let (mut client, mut pipeline) = (Client::dial(node.plan.resp()), Pipeline::default());
    pipeline.add(&["SET", "k", &"x".repeat(VALUE_BYTES_MAX)], OK);
    client.check(&pipeline);
    client.send(&b"GET k\r\n".repeat(50)).expect("it is open");
    deadline::until("the node closes the connection", secs(90), || {
        deadline::pass(secs(2));
        client.send(b"PING\r\n").err()
    });
    await_rest(&node);
}

#[test]
fn long_commands_that_fill_the_memory_do_not_wait_for_each_other() {
    let _permit = Permit::take(4);
    let node = start(1, &["buffers_max = 16MiB"]);
    let mut pipeline = Pipeline::default();
    pipeline.add(&["SET", "k", &"x".repeat(VALUE_BYTES_MAX)], OK);
    let start = std::sync::Barrier::new(60);
    thread::scope(|scope| {
        for _ in 0..60 {
            scope.spawn(|| {
                start.wait();
                Client::dial(node.plan.resp()).check(&pipeline);
            });
        }
    });
    await_rest(&node);
}

#[test]
fn a_command_over_a_limit_is_refused_and_its_connection_goes_on() {
    let node = start(1, &["value_max = 1000"]);
    let before = usage::resident_bytes(node.process.pid()).expect("it runs");
    let too_long = "-ERR the command is too long: a value has at most 1000 bytes (value_max), and \
                    a whole command 134216704, within the room in buffers_max\r\n";
    let (mut pipeline, value) = (Pipeline::default(), "SET a 12\r\n".repeat(5_000_000));
    pipeline.add(&["SET", "a", &value[..4_000_000]], too_long);
    pipeline.add(&["SET", "a", &value, "NX"], too_long);
    // A command may be longer than any of its words may be.
    let mut words = vec!["DEL", &value[..COMMAND_BYTES_MAX - 100]];
    words.resize(1_000, "");
    pipeline.add(&words, ":0\r\n");
    let too_many = "-ERR a command has at most 1048576 words: split it\r\n";
    pipeline.add(&vec!["DEL"; LONG_WORDS_MAX + 1], too_many);
    let refused = "-ERR a value has at most 1000 bytes (value_max), this one has 1001\r\n";
    pipeline.add(&["MSET", "a", "1", "b", &value[..1_001]], refused);
    pipeline.add(&["EXISTS", "a", "b"], ":0\r\n");
    Client::dial(node.plan.resp()).check(&pipeline);
    let peak = usage::peak_bytes(node.process.pid()).expect("it runs");
    assert!(peak < before + (32 << 20), "from {before} to {peak} bytes");
    await_rest(&node);
}

fn redis_client(node: &Serve, model: &mut Model) {
    Client::dial(node.plan.resp()).check(&model.pipeline());
}

/// Leaves at any byte of a pipeline, without reading.
fn broken_client(node: &Serve, model: &mut Model) {
    let commands = model.pipeline().commands;
    let cut = commands.len().min(model.dice.index(commands.len() * 2));
    let mut client = Client::dial(node.plan.resp());
    client.send(&commands[..cut]).expect("it is open");
    if model.dice.one_in(2) {
        let socket = client.connect().expect("it is open");
        rustix::net::sockopt::set_socket_linger(socket, Some(millis(0))).expect("a socket");
    }
}

fn dht_client(node: &Serve, model: &mut Model) {
    let (mut client, mut written) = (node.client(), HashMap::new());
    for _ in 0..model.size(50) {
        let key = dht::key(&model.key());
        let value = model.value(proto::dht_api::VALUE_BYTES_MAX - 1) + "!";
        client.send(&dht::put(&key, value.as_bytes()));
        written.insert(key, value);
    }
    let gets: Vec<u8> = written.keys().flat_map(dht::get).collect();
    // The client leaves with requests in progress.
    client.send(&gets.repeat(3));
    for (key, value) in &written {
        client.expect(&dht::success(key, value.as_bytes()));
    }
}

fn native_client(node: &Serve, model: &mut Model) {
    let own = Own::of_client(&node.plan.dir.join("client"), RING);
    let address = node.plan.at(1).parse().expect("an address");
    let mut client = Native::dial(address, &own, Some(&node.plan.name())).expect("a link");
    let (key, value) = (Key::from_name(model.key()), model.value(VALUE_BYTES_MAX));
    let put = Message::Request(Request::put(key, 0, value.as_bytes()));
    assert!(client.ask(&put, |it| matches!(it, Message::Answer(Answer::Stored(_)))));
    let count = 1 + model.size((VALUE_BYTES_MAX / (1 + value.len())).min(100));
    // The client leaves with requests in progress.
    for _ in 0..2 * count {
        client.send(&Message::Request(Request::get(key)));
    }
    for _ in 0..count {
        let is_right = client.receive(|_, message| match message {
            Message::Answer(Answer::Value(found)) => Some(found.value == value.as_bytes()),
            other => panic!("{other:?}"),
        });
        assert_eq!(is_right, Ok(true));
    }
}

/// Chooses the requests of one client, and knows the values of its keys.
struct Model {
    dice: Dice,
    prefix: u32,
    map: HashMap<String, String>,
}

impl Model {
    fn new(seed: u64) -> Self {
        Self {
            dice: Dice::new(seed),
            prefix: seed as u32,
            map: HashMap::new(),
        }
    }

    /// A number up to `max`. All orders of magnitude are likely, and so is `max` itself.
    fn size(&mut self, max: usize) -> usize {
        let bits = self.dice.below(u64::from(max.max(1).ilog2()) + 5);
        self.dice.index(1 << bits).min(max)
    }

    fn key(&mut self) -> String {
        let number = self.size(1_000);
        format!("{:x}:{number}", self.prefix)
    }

    fn value(&mut self, bytes_max: usize) -> String {
        let bytes = self.size(bytes_max);
        let mut value = format!("{:016x}", self.dice.roll()).repeat(bytes / 16 + 1);
        value.truncate(bytes);
        value
    }

    fn pipeline(&mut self) -> Pipeline {
        let mut pipeline = Pipeline::default();
        let (words_max, bytes_max) = (self.size(WORDS_MAX - 1), self.size(VALUE_BYTES_MAX));
        let mut words = 0;
        while words < 3_000 && pipeline.commands.len() + pipeline.replies.len() < 2 << 20 {
            let count = self.size(words_max).max(1);
            let (command, reply) = self.command(count, bytes_max);
            words += command.len();
            pipeline.add(
                &command.iter().map(String::as_str).collect::<Vec<_>>(),
                &reply,
            );
        }
        pipeline
    }

    /// A command with up to `count` keys, and its reply.
    fn command(&mut self, count: usize, bytes_max: usize) -> (Vec<String>, String) {
        let names = [
            "SET", "GET", "GETSET", "MSET", "MSET", "MGET", "EXISTS", "DEL",
        ];
        let name = names[self.dice.index(names.len())];
        let count = match name {
            "SET" | "GET" | "GETSET" => 1,
            "MSET" => (count / 2).max(1),
            _ => count,
        };
        let (mut words, mut values) = (vec![name.to_owned()], String::new());
        let (mut found, mut bytes) = (0, 20);
        for _ in 0..count {
            let key = self.key();
            let value = name.ends_with("SET").then(|| self.value(bytes_max));
            bytes += key.len() + value.as_ref().map_or(0, String::len) + 20;
            if bytes > COMMAND_BYTES_MAX || values.len() > 3 << 20 {
                break;
            }
            let old = self.map.get(&key);
            found += usize::from(old.is_some());
            if name.contains("GET") {
                values += &old.map_or_else(|| "$-1\r\n".into(), |old| bulk(old));
            }
            words.push(key.clone());
            if let Some(value) = value {
                words.push(value.clone());
                self.map.insert(key, value);
            } else if name == "DEL" {
                self.map.remove(&key);
            }
        }
        let reply = match name {
            "SET" | "MSET" => OK.into(),
            "GET" | "GETSET" => values,
            "MGET" => format!("*{}\r\n{values}", words.len() - 1),
            _ => format!(":{found}\r\n"),
        };
        (words, reply)
    }
}

fn start(shards: u8, settings: &[&str]) -> Serve {
    let (authority, shards) = (Authority::create("test"), format!("shards = {shards}"));
    let ring = RingBuilder::new(1).named(RING).set(&[
        &shards,
        "memory_max = 4GiB",
        // An MSET that runs key by key takes a part of the budgets for each key.
        "cross_slot_multi = split",
        "request_deadline = 15s",
    ]);
    let node = ring.set(settings).single_signed_by(&authority);
    let client = Subject::client(RING, &NodeName::parse("client:1").expect("a name"));
    authority
        .issue(&client)
        .write(&node.plan.dir.join("client"));
    node
}

/// Waits until nothing of any budget is in use.
fn await_rest(node: &Serve) {
    for name in [
        "api_connections_open",
        "links_accepted_open",
        "operations",
        "requests_used",
        "buffers_used_bytes",
    ] {
        let name = format!("chordite_{name}");
        let is_zero = || (node.handle().metric(&name) == 0).then_some(());
        deadline::until(&format!("{name} is 0"), secs(20), is_zero);
    }
}

const RING: &str = "budgets";
