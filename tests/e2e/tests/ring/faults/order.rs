//! The requests of a connection on one slot take effect in the order sent.

use std::io::{self, Write as _};
use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Instant;

use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::hosts::Hosts;
use harness::partitions::Partitions;
use harness::resp::{Client, Pipeline, Reply};
use harness::rounds::sweep;
use harness::skip;
use harness::writer::OverOnDrop;
use proto::key::Key;

use super::Mode;

/// Regression: a GET that had waited for a write took its value afterwards, and the reads behind it
/// took theirs on arrival.
pub(super) fn pipelined_reads_never_go_back_while_others_write(mode: Mode) {
    let hosts = &mode.ring(3).busy().start();
    let mut pipeline = Pipeline::default();
    for read in READS {
        for command in ["GET {t}n"].iter().chain(read) {
            pipeline.add(&Vec::from_iter(command.split(' ')), "");
        }
    }
    let increment = |client: &mut Client| count_in(client.ask(&[&["INCR", "{t}n"]]).unwrap());
    increment(&mut client(hosts, 0));
    let is_over = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _over = OverOnDrop(is_over);
        for host in [0, 1, 2, 0] {
            scope.spawn(move || {
                let mut client = client(hosts, host);
                while !is_over.load(Ordering::Relaxed) {
                    increment(&mut client);
                }
            });
        }
        // Each connection comes to one of two shards. That of the slot has a fast path for reads.
        let mut counts = Vec::new();
        for host in (0..3).cycle().take(24) {
            let mut client = client(hosts, host);
            for _ in 0..sweep(4, 8) {
                client.send(&pipeline.commands).unwrap();
                let replies = std::iter::repeat_with(|| client.receive().unwrap());
                let read = Vec::from_iter(replies.filter_map(count_in).take(2 * READS.len()));
                assert!(read.is_sorted(), "through host {host}: {read:?}");
                counts.extend(read);
            }
        }
        assert!(
            counts.is_sorted() && counts.first() < counts.last(),
            "{counts:?}"
        );
    });
}

/// The counter in a reply. The first replies of a transaction have none.
fn count_in(reply: Reply) -> Option<i64> {
    match reply {
        Reply::Integer(count) => Some(count),
        Reply::Text(text) if text == "OK" || text == "QUEUED" => None,
        Reply::Text(text) => Some(text.parse().unwrap()),
        Reply::List(mut replies) => count_in(replies.remove(0)),
        other => panic!("{other:?}"),
    }
}

/// Regression: the gateway sent the next write at the deadline of the first one, which the owner's
/// clock had not reached yet.
pub(super) fn a_late_write_does_not_replace_the_next_one(mode: Mode) {
    // A busy machine stretches the wait for the tunnel, until the first write is late by all clocks.
    let ring = mode.ring(3).set(&["reach_timeout=200ms"]).busy();
    delay_writes(ring, &[(OWNER, "-0.45")]);
}

pub(super) fn no_late_write_does_so_whichever_clock_is_behind(mode: Mode) {
    let lags = ["-0.5", "-0.45", "-0.25"];
    delay_writes(
        mode.ring(3).alone(),
        lags.map(|it| [(GATEWAY, it), (OWNER, it)]).as_flattened(),
    );
}

/// For each host with the shift of its clock, delays writes until their successors are acknowledged.
fn delay_writes(ring: RingBuilder, shifts: &[(usize, &str)]) {
    if skip::find("faketime").is_none() {
        return;
    }
    let partitions = Partitions::create();
    let mut hosts = ring.set(&[&partitions.setting()]).plan();
    for host in [OWNER, GATEWAY] {
        hosts.set_clock(host, "+0");
    }
    hosts.start(0..3);
    let circle = hosts.circle();
    let is_owned = |key: &String| circle.owner(&[0, 1, 2], Key::from_name(key).as_bytes()) == OWNER;
    let mut keys = (0..).map(|it| format!("key{it}")).filter(is_owned);
    for (host, shift) in shifts {
        hosts.set_clock(*host, shift);
        // A gateway that suspects the owner in time keeps the first write, whose outcome is then known.
        deadline::until(
            "a write times out, and the next one succeeds",
            secs(90),
            || {
                hosts.wait_in_sync();
                let keys = Vec::from_iter(keys.by_ref().take(CONNECTIONS));
                let overtaken = overtake(&hosts, &partitions, &keys);
                // Nothing shows that the owner has refused a late write, so it gets time to apply one.
                deadline::pass(millis(500));
                for key in &overtaken {
                    let value = client(&hosts, OWNER).ask(&[&["GET", key]]).unwrap();
                    assert_eq!(
                        value,
                        Reply::Text("second".into()),
                        "host {host} at {shift} s"
                    );
                }
                (!overtaken.is_empty()).then_some(())
            },
        );
        hosts.set_clock(*host, "+0");
    }
}

/// Writes each key twice while the link to the owner holds its bytes back, and then lets them arrive.
/// Returns the keys whose first write has timed out, and whose second one has succeeded.
fn overtake<'a>(hosts: &Hosts, partitions: &Partitions, keys: &'a [String]) -> Vec<&'a String> {
    let set =
        |client: &mut Client, key: &str, value: &str| client.ask(&[&["SET", key, value]]).unwrap();
    let ok = &Reply::Text("OK".into());
    let clients = Vec::from_iter(keys.iter().map(|key| {
        let mut client = client(hosts, GATEWAY);
        assert_eq!(set(&mut client, key, "old"), *ok);
        client
    }));
    let [gateway, owner] = [GATEWAY, OWNER].map(|it| hosts.plans[it].at(1));
    partitions.cut([[gateway.as_str(), &owner]]);
    let overtaken = thread::scope(|scope| {
        let writers = Vec::from_iter(keys.iter().zip(clients).enumerate().map(
            |(at, (key, mut client))| {
                // The first write raises the suspicion, so the later ones time out when the tunnel is near.
                deadline::pass(millis(30));
                scope.spawn(move || {
                    if at % 2 == 1 {
                        return overtakes_over_http(hosts, key).then_some(key);
                    }
                    let sent = Instant::now();
                    let [first, second] = ["first", "second"].map(|it| set(&mut client, key, it));
                    println!("{key} after {:?}: {first:?}, {second:?}", sent.elapsed());
                    let is_unknown = matches!(first, Reply::Error(it) if it.starts_with("TIMEOUT"));
                    (is_unknown && second == *ok).then_some(key)
                })
            },
        ));
        writers
            .into_iter()
            .filter_map(|it| it.join().unwrap())
            .collect()
    });
    partitions.mend();
    overtaken
}

/// Writes a key twice on one HTTP connection. Returns whether only the first write has timed out.
fn overtakes_over_http(hosts: &Hosts, key: &str) -> bool {
    let address = hosts.plans[GATEWAY].admin();
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(secs(60))).unwrap();
    for (value, then) in [("first", "keep-alive"), ("second", "close")] {
        let head = format!("PUT /kv/{key} HTTP/1.1\r\nHost: {address}\r\nConnection: {then}");
        let request = format!("{head}\r\nContent-Length: {}\r\n\r\n{value}", value.len());
        stream.write_all(request.as_bytes()).unwrap();
    }
    let answers = io::read_to_string(stream).unwrap();
    let codes = Vec::from_iter(answers.split("HTTP/1.1 ").filter_map(|it| it.get(..3)));
    println!("{key} over HTTP: {codes:?}");
    assert!(codes.len() == 2 && !codes[0].starts_with('4'), "{answers}");
    codes == ["504", "200"]
}

fn client(hosts: &Hosts, host: usize) -> Client {
    Client::at(hosts.endpoint(host), secs(60))
}

/// Each of these follows a GET.
const READS: [&[&str]; 5] = [
    &["MGET {t}n {t}x"],
    &["MULTI", "GET {t}n", "EXEC"],
    &["EVAL return(redis.call('GET',KEYS[1])) 1 {t}n"],
    &["GETRANGE {t}n 0 -1"],
    &["GET {t}n"],
];

const OWNER: usize = 0;
const GATEWAY: usize = 1;
const CONNECTIONS: usize = 8;
