//! Connections move between the threads of a node, and their clients notice nothing.

use std::fs;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::dht;
use harness::endpoint::{self, Endpoint};
use harness::hosts::Hosts;
use harness::resp::{Client, OK, Pipeline, Reply, bulk};
use proto::id::Id;

#[test]
fn moving_connections_keep_their_order_and_their_state() {
    move_connections(&endpoint::tls_settings(), 1_000);
}

#[test]
#[ignore = "long: 10,000 moves, twice"]
fn ten_thousand_moves_lose_no_reply_with_tls_and_with_epoll() {
    move_connections(&endpoint::tls_settings(), 10_000);
    move_connections(&["io_driver = epoll"], 10_000);
}

fn move_connections(settings: &[&str], moves: u64) {
    let hash = Id::digest(&[PASSWORD.as_bytes()]);
    let users = format!("requirepass = app:write:{hash}, guest:read:{hash}");
    let ring = RingBuilder::new(3).set(settings).set(&[&users]).busy();
    let mut hosts = ring.plan();
    // The hosts differ in their threads and in their shards.
    let own = ["threads = 5", "balancing = rotate"].map(String::from);
    hosts.plans[0].settings.extend(own);
    harness::serve::replace(&mut hosts.plans[1].settings, "shards = 3");
    hosts.start(0..3);
    hosts.wait_in_sync();
    assert_eq!(connections(&hosts).len(), 2, "a spare thread has started");

    let (mut subscriber, mut watcher) = (login(&hosts, "app"), login(&hosts, "app"));
    assert!(subscriber.ask(&[&["SUBSCRIBE", "news"]]).is_ok());
    assert!(watcher.ask(&[&["WATCH", "watched"]]).is_ok());
    let is_over = AtomicBool::new(false);
    let counters = thread::scope(|scope| {
        let (hosts, is_over) = (&hosts, &is_over);
        let runs = move || !is_over.load(Ordering::Relaxed);
        let pools = [0, 1].map(|pool| scope.spawn(move || count(hosts, pool, runs)));
        let others = [
            scope.spawn(move || use_dht_api(hosts, runs)),
            scope.spawn(move || use_other_commands(hosts, runs)),
        ];
        let has_failed = || {
            pools.iter().any(thread::ScopedJoinHandle::is_finished)
                || others.iter().any(thread::ScopedJoinHandle::is_finished)
        };
        let moved = || hosts.metric(0, "chordite_api_moved_connections_total") >= moves;
        let has_moved = deadline::slowly(secs(300), || (moved() || has_failed()).then_some(()));
        is_over.store(true, Ordering::Relaxed);
        assert!(has_moved.is_some(), "the connections do not move");
        pools.map(|it| it.join().expect("all replies are right"))
    });
    assert_eq!(connections(&hosts).len(), 5);

    let mut writer = login(&hosts, "app");
    let published = writer.ask(&[&["SET", "watched", "1"], &["PUBLISH", "news", "moved"]]);
    assert_eq!(published.ok(), Some(Reply::Integer(1)));
    subscriber
        .expect(format!("*3\r\n{}", ["message", "news", "moved"].map(bulk).concat()).as_bytes());
    let executed = watcher.ask(&[&["MULTI"], &["GET", "watched"], &["EXEC"]]);
    assert_eq!(executed.ok(), Some(Reply::Nil));
    drop((subscriber, watcher, writer));

    // The connections of the pools are idle now.
    let ini = hosts.plans[0].ini().replace("balancing = rotate", "");
    fs::write(hosts.plans[0].ini_path(), ini).expect("the folder is ours");
    hosts.command(0, &["reload"]);
    deadline::until("the spare threads have no clients", secs(60), || {
        (connections(&hosts)[2..] == [0; 3]).then_some(())
    });
    counters
        .into_iter()
        .flatten()
        .for_each(|mut it| it.count_on());
}

/// A client that counts in a database of its own.
struct Counter {
    client: Client,
    name: String,
    id: i64,
    count: usize,
}

impl Counter {
    fn new(hosts: &Hosts, database: usize) -> Self {
        let (mut client, name) = (login(hosts, "app"), format!("counter-{database}"));
        let database = database.to_string();
        let commands = [
            &["SELECT", &database][..],
            &["CLIENT", "SETNAME", &name],
            &["CLIENT", "ID"],
        ];
        let Ok(Reply::Integer(id)) = client.ask(&commands) else {
            panic!("the client has no id");
        };
        Self {
            client,
            name,
            id,
            count: 0,
        }
    }

    /// Sends the next commands up to the middle of one, and returns the rest of them with all their replies.
    fn begin(&mut self) -> Pipeline {
        let mut pipeline = Pipeline::default();
        self.count += 1;
        for key in ["a", "b", "c", "d"] {
            pipeline.add(&["INCR", key], &format!(":{}\r\n", self.count));
            pipeline.add(&["GET", key], &bulk(&self.count.to_string()));
        }
        pipeline.add(&["CLIENT", "GETNAME"], &bulk(&self.name));
        pipeline.add(&["CLIENT", "ID"], &format!(":{}\r\n", self.id));
        let rest = pipeline
            .commands
            .split_off(1 + self.count * 7 % (pipeline.commands.len() - 1));
        self.client.send(&pipeline.commands).expect("it is open");
        Pipeline {
            commands: rest,
            ..pipeline
        }
    }

    fn count_on(&mut self) {
        let rest = self.begin();
        self.client.check(&rest);
    }
}

/// Keeps eight connections busy, and returns them.
fn count(hosts: &Hosts, pool: usize, runs: impl Fn() -> bool) -> Vec<Counter> {
    let mut counters = Vec::from_iter((0..8).map(|it| Counter::new(hosts, pool * 8 + it)));
    while runs() {
        let rests = Vec::from_iter(counters.iter_mut().map(Counter::begin));
        for (counter, rest) in counters.iter_mut().zip(&rests) {
            counter.client.send(&rest.commands).expect("it is open");
        }
        for (counter, rest) in counters.iter_mut().zip(&rests) {
            counter.client.expect(&rest.replies);
        }
    }
    counters
}

/// A PUT gets no answer, and still has to take effect before the GET behind it.
fn use_dht_api(hosts: &Hosts, runs: impl Fn() -> bool) {
    let mut client = dht::Client::connect(hosts.plans[0].api());
    for number in (0_u32..).take_while(|_| runs()) {
        let (key, value) = (
            dht::key(&format!("dht-{}", number % 5)),
            number.to_be_bytes(),
        );
        client.send(&dht::put(&key, &value));
        client.send(&dht::get(&key));
        client.expect(&dht::success(&key, &value));
    }
}

/// Checks a role, RESP3 at the port for Redis Cluster, a transaction, a script and WAIT.
fn use_other_commands(hosts: &Hosts, runs: impl Fn() -> bool) {
    let (mut guest, mut app) = (login(hosts, "guest"), login(hosts, "app"));
    let address = hosts.plans[0].cluster();
    let mut cluster = Client::at(
        Endpoint {
            address,
            ..hosts.endpoint(0)
        },
        secs(60),
    );
    assert!(
        cluster
            .ask(&[&["AUTH", "app", PASSWORD], &["HELLO", "3"]])
            .is_ok()
    );
    for number in (1..).take_while(|_| runs()) {
        let refusal = guest.ask(&[&["SET", "guarded", "1"]]);
        assert!(
            matches!(&refusal, Ok(Reply::Error(it)) if it.starts_with("NOPERM")),
            "{refusal:?}"
        );
        let mut pipeline = Pipeline::default();
        pipeline.add(&["CLIENT", "GETNAME"], "_\r\n");
        cluster.check(&pipeline);
        let refusal = cluster.ask(&[&["SELECT", "1"]]);
        assert!(matches!(refusal, Ok(Reply::Error(_))), "{refusal:?}");
        let mut pipeline = Pipeline::default();
        let durable = ["appendonly", "yes"].map(bulk).concat();
        pipeline.add(
            &["CONFIG", "GET", "appendonly"],
            &format!("*2\r\n{durable}"),
        );
        pipeline.add(&["MULTI"], OK);
        pipeline.add(&["INCR", "steps"], "+QUEUED\r\n");
        pipeline.add(&["EXEC"], &format!("*1\r\n:{number}\r\n"));
        pipeline.add(
            &["EVAL", "return redis.call('GET', KEYS[1])", "1", "steps"],
            &bulk(&number.to_string()),
        );
        app.check(&pipeline);
        assert_eq!(
            app.ask(&[&["WAIT", "2", "0"]]).ok(),
            Some(Reply::Integer(2))
        );
    }
}

fn login(hosts: &Hosts, user: &str) -> Client {
    let mut client = Client::at(hosts.endpoint(0), secs(60));
    let reply = client.ask(&[&["AUTH", user, PASSWORD]]);
    assert_eq!(reply.ok(), Some(Reply::Text("OK".into())));
    client
}

/// The connections of each running thread of the first host.
fn connections(hosts: &Hosts) -> Vec<u64> {
    let page = hosts.page(0, "/metrics").expect("the node answers").body;
    let values = http_client::metrics::values(&page, "chordite_thread_connections");
    values.map(|it| it as u64).collect()
}

const PASSWORD: &str = "only-for-this-test";
