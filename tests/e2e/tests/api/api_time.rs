//! The rows of docs/REFERENCE.md that take time: lifetimes, stalled messages and idle connections.
//! Also the kinds of addresses on which the API can listen.

use std::thread;
use std::time::{Duration, Instant};

use harness::builder::RingBuilder;
use harness::certs::Authority;
use harness::deadline::{self, millis, secs};
use harness::dht::{self, Client, End, KeyBytes};
use harness::serve::Plan;

use crate::api::targets::Target;
use crate::api::{bad_inputs, http_semantics, slow_readers};

/// Each case waits for seconds beside its own node, so they run at the same time.
#[test]
fn lifetimes_and_the_deadlines_for_slow_and_bad_clients_hold() {
    thread::scope(|scope| {
        scope.spawn(lifetimes_are_clamped_and_kept);
        scope.spawn(a_second_put_replaces_the_expiry);
        scope.spawn(a_stalled_message_is_closed_after_one_deadline);
        scope.spawn(bad_inputs::bad_input_disturbs_no_other_client);
        scope.spawn(http_semantics::a_megabyte_may_arrive_at_150_kilobytes_a_second);
        scope.spawn(slow_readers::a_reader_of_any_protocol_may_pause_for_ten_seconds);
    });
}

fn lifetimes_are_clamped_and_kept() {
    let bounds = ["ttl_min = 2s", "ttl_default = 3s", "ttl_max = 4s"];
    let node = RingBuilder::new(1).set(&bounds).single();
    let given_and_kept = [(1, 2), (0, 3), (u16::MAX, 4), (3, 3)];
    thread::scope(|scope| {
        for (ttl, kept) in given_and_kept {
            let node = &node;
            scope.spawn(move || {
                let (mut client, key) = (node.client(), dht::key(&format!("ttl {ttl}")));
                let sent = Instant::now();
                client.send(&dht::put_with(&key, ttl, 1, 0, b"mortal"));
                expect_lifetime(&mut client, &key, sent, secs(kept));
            });
        }
    });
}

fn a_second_put_replaces_the_expiry() {
    let node = RingBuilder::new(1).set(&["ttl_min = 1s"]).single();
    thread::scope(|scope| {
        for (first, second) in [(1, 3), (60, 2)] {
            let node = &node;
            scope.spawn(move || {
                let (mut client, key) = (node.client(), dht::key(&format!("again {first}")));
                client.send(&dht::put_with(&key, first, 1, 0, b"first"));
                let sent = Instant::now();
                client.send(&dht::put_with(&key, second, 1, 0, b"second"));
                expect_lifetime(&mut client, &key, sent, secs(u64::from(second)));
            });
        }
    });
}

/// The lifetime begins between `sent` and the first answer. The lower bound counts from `sent` and
/// the upper one from that answer, so a slow request breaks neither.
fn expect_lifetime(client: &mut Client, key: &KeyBytes, sent: Instant, kept: Duration) {
    assert!(
        client.read(key).is_some(),
        "a PUT is seen by the GET behind it"
    );
    let gone = || client.read(key).is_none().then_some(());
    deadline::until("the value expires", kept + EXPIRY_SLACK, gone);
    let lived = sent.elapsed();
    assert!(lived > kept - millis(20), "lived {lived:?}, not {kept:?}");
}

fn a_stalled_message_is_closed_after_one_deadline() {
    let target = Target::single();
    let put = dht::put(&target.key("stalled"), &[1; 1000]);
    thread::scope(|scope| {
        // Clients that stop after a few bytes, inside the header, or inside the value.
        for length in [1, 3, 20, 500] {
            let (target, put) = (&target, &put);
            scope.spawn(move || {
                let mut client = target.client();
                client.send(&put[..length]);
                assert_eq!(
                    client.watch(FRAME_DEADLINE_MAX),
                    End::Closed,
                    "{length} bytes"
                );
            });
        }
        // One byte every half second: each read succeeds, but the message as a whole is too slow.
        scope.spawn(|| {
            let (mut client, started) = (target.client(), Instant::now());
            let mut bytes = put.iter();
            loop {
                let sent = client.try_send(&[*bytes.next().expect("closed long before the end")]);
                if sent.is_err() || client.watch(millis(500)) == End::Closed {
                    break;
                }
                assert!(
                    started.elapsed() < FRAME_DEADLINE_MAX,
                    "a slow message is not closed"
                );
            }
        });
    });
    assert_eq!(target.client().read(&target.key("stalled")), None);
}

#[test]
#[ignore = "long: waits for a minute"]
fn an_idle_connection_is_kept_for_a_minute() {
    let (single, gateway) = (Target::single(), Target::gateway());
    thread::scope(|scope| {
        for target in [&single, &gateway] {
            for used in [false, true] {
                scope.spawn(move || {
                    let (mut client, key) = (target.client(), target.key("idle"));
                    if used {
                        client.write(&key, b"before");
                    }
                    assert_eq!(client.watch(secs(61)), End::Silence, "kept for 61 s");
                    client.write(&key, b"after");
                });
            }
        }
    });
}

#[test]
fn the_api_listens_on_ipv6_and_on_host_names() {
    for host in ["[::1]", "localhost"] {
        if let Err(why) = std::net::TcpListener::bind(format!("{host}:0")) {
            harness::skip::because(format_args!("this machine lacks {host}: {why}"));
            continue;
        }
        let mut plan = Plan::local("hosts");
        plan.host = host.to_owned();
        plan.write(&Authority::create("hosts"));
        let ports = plan.ports;
        let node = plan.start();
        let address = |port: u16| {
            use std::net::ToSocketAddrs as _;
            let mut found = format!("{host}:{port}")
                .to_socket_addrs()
                .expect("a local name");
            found.next().expect("an address")
        };
        deadline::until("the node is ready", secs(20), || {
            let reply = harness::http::get(address(ports[2]), "/readyz", secs(2)).ok()?;
            (reply.status == 200).then_some(())
        });
        let mut client = Client::connect(address(ports[0]));
        client.write(&dht::key("host"), host.as_bytes());
        drop(node);
    }
}

const EXPIRY_SLACK: Duration = Duration::from_secs(1);
/// The node's deadline is 10 s; a busy machine may add to it.
const FRAME_DEADLINE_MAX: Duration = Duration::from_secs(14);
