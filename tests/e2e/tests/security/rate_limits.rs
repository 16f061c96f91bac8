//! Limits for each client address. A client that asks too fast is slowed down and still gets the
//! right answers. A client that opens too many connections is refused until it closes some.

use std::time::{Duration, Instant};

use harness::builder::RingBuilder;
use harness::certs::{Authority, Subject};
use harness::deadline::{self, secs};
use harness::dht::{self, Client, End};
use harness::native::{Native, Own};
use harness::serve::Serve;
use proto::key::Key;
use proto::message::{Answer, Message, Request, Role};
use proto::peer::NodeName;

use crate::redis::{connect, run};

#[test]
fn a_client_of_the_dht_api_that_asks_too_fast_is_slowed_and_never_told_absent() {
    let node = RingBuilder::new(1).set(LIMITS).single();
    let mut client = node.client();
    let key = dht::key("slowed");
    client.write(&key, b"value");
    let started = Instant::now();
    client.send(&dht::get(&key).repeat(REQUESTS));
    for _ in 0..REQUESTS {
        let answer = client.receive_answer(&key, secs(10)).expect("an answer");
        assert_eq!(answer.as_deref(), Some(&b"value"[..]));
    }
    judge_pace(started);
    node.wait_log(&["127.0.0.1", "slowed", "requests_per_second"]);
    let metrics = node.handle().page("/metrics");
    let slowed = "chordite_rate_limited_requests_total 0";
    assert!(!metrics.body.contains(slowed), "{}", metrics.body);
}

#[test]
fn a_native_client_that_asks_too_fast_is_slowed() {
    let authority = Authority::create("limits");
    let node = RingBuilder::new(1)
        .named("limits")
        .set(LIMITS)
        .single_signed_by(&authority);
    let mut client = native(&authority, &node).expect("the node accepts the client");
    let key = Key::from_name("slowed");
    let put = Message::Request(Request::put(key, 60, b"value"));
    client.ask(&put, |answer| {
        assert!(matches!(answer, Message::Answer(Answer::Stored(_))));
    });
    let started = Instant::now();
    for _ in 0..REQUESTS {
        let get = Message::Request(Request::get(key));
        client.ask(&get, |answer| {
            assert!(matches!(answer, Message::Answer(Answer::Value(_))));
        });
    }
    judge_pace(started);
}

#[test]
fn a_redis_client_that_asks_too_fast_is_slowed() {
    let node = RingBuilder::new(1).set(LIMITS).single();
    let mut client = connect(node.plan.resp());
    assert_eq!(run(&mut client, "SET slowed value"), "OK");
    let started = Instant::now();
    let mut pipeline = redis::pipe();
    for _ in 0..REQUESTS {
        pipeline.cmd("GET").arg("slowed");
    }
    let values: Vec<String> = pipeline.query(&mut client).expect("all answers");
    assert_eq!(values, ["value"; REQUESTS]);
    judge_pace(started);
}

#[test]
fn an_address_has_as_many_connections_as_it_may_have() {
    let authority = Authority::create("limits");
    let settings = ["[rate_limiter]", "connections_per_address = 2"];
    let node = RingBuilder::new(1)
        .named("limits")
        .set(&settings)
        .single_signed_by(&authority);
    let mut first = node.client();
    let mut second = node.client();
    let key = dht::key("places");
    first.write(&key, b"value");
    assert_eq!(second.read(&key).as_deref(), Some(&b"value"[..]));
    assert_eq!(
        node.client().watch(secs(5)),
        End::Closed,
        "a third connection"
    );
    drop(first);
    deadline::until("a new connection is accepted again", secs(5), || {
        let mut next = Client::connect(node.plan.api());
        let read = next.try_read(&key, secs(1)).ok()?;
        read.is_some().then_some(())
    });
    let links: Vec<_> = (0..2).map(|_| native(&authority, &node)).collect();
    assert!(
        links.iter().all(Result::is_ok),
        "each API has its own limit on connections"
    );
    let refused = native(&authority, &node).map(|mut link| link.expect_refused());
    let reason = refused.unwrap_or_else(|reason| reason);
    assert!(reason.contains("too many connections"), "{reason}");
    let _held = [(); 2].map(|()| connect(node.plan.resp()));
    let mut third = Client::connect(node.plan.resp());
    assert_eq!(third.watch(secs(5)), End::Closed, "a third Redis client");
}

fn native(authority: &Authority, node: &Serve) -> Result<Native, String> {
    let name = NodeName::parse("client:1").expect("a name");
    let pems = authority.issue(&Subject::client("limits", &name));
    let own = Own::new(pems, "limits", &name, Role::Client);
    Native::dial(node.plan.at(1).parse().expect("an address"), &own, None)
}

/// Checks that the requests beyond the burst took as long as the limit demands.
fn judge_pace(started: Instant) {
    let elapsed = started.elapsed();
    assert!(elapsed >= Duration::from_millis(900), "{elapsed:?}");
}

const LIMITS: &[&str] = &[
    "[rate_limiter]",
    "requests_per_second = 50",
    "burst_size = 10",
];
const REQUESTS: usize = 60;
