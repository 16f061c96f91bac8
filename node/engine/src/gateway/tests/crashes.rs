//! Tests of a connection's order when the host that has got a write is killed.

use proto::codec::kind;
use proto::key::Key;
use proto::message::{Answer, Request};

use super::{GATEWAY, plan, value};
use crate::request::Ticket;
use crate::testnet::TestNet;

/// Three nodes, and a key of the victim. The victim is down, and its successor serves the key.
fn ring(needs_majority: bool) -> (TestNet, Key) {
    let mut net = plan(needs_majority, 1).found();
    let key = net.keys_of(VICTIM)[0];
    net.kill(VICTIM);
    net.run(20_000);
    assert!(net.keys_of(SUCCESSOR).contains(&key));
    (net, key)
}

/// Kills a node, and writes again. The delayed frames arrive right after that write. Returns the time
/// that it has taken.
fn kill_and_write(net: &mut TestNet, node: usize, key: Key, first: Ticket) -> u64 {
    let killed_ms = net.now().wall_ms;
    assert_eq!(net.answer(first), None);
    net.kill(node);
    net.delays = None;
    let second = net.ask(GATEWAY, Request::put(key, 0, b"second"), 5_000);
    assert!(matches!(second, Answer::Stored(_)), "{second:?}");
    assert!(net.answer(first).is_some());
    net.free_requests();
    assert_eq!(value(net, key).as_deref(), Some(&b"second"[..]));
    net.now().wall_ms - killed_ms
}

/// Regression: the gateway gave the write up at once, and it arrived after the next one.
#[test]
fn a_write_that_a_killed_host_has_passed_on_is_not_overtaken() {
    let (mut net, key) = ring(true);
    // The host cannot claim its slots, and so passes their requests on.
    net.delays =
        Some(|from, kind| from == VICTIM && (kind::is_on_copies(kind) || kind == kind::PUT));
    net.start(VICTIM);
    net.run(50);
    let first = net.begin(GATEWAY, Request::put(key, 0, b"first"));
    net.run(50);
    assert_eq!(net.delayed_requests.len(), 1);
    kill_and_write(&mut net, VICTIM, key, first);
}

/// Regression: the same for a write that the gateway has relayed through a third host.
#[test]
fn a_write_that_a_killed_host_has_relayed_is_not_overtaken() {
    let (mut net, key) = ring(false);
    net.start(VICTIM);
    net.run(20_000);
    net.delays =
        Some(|from, kind| kind::is_request_batch(kind) || from == SUCCESSOR && kind == kind::PUT);
    let first = net.begin(GATEWAY, Request::put(key, 0, b"first"));
    net.run(1_100);
    assert_eq!(net.delayed_requests.len(), 2);
    kill_and_write(&mut net, SUCCESSOR, key, first);
}

#[test]
fn a_write_that_has_died_with_its_owner_does_not_hold_up_the_next_one() {
    let (mut net, key) = ring(true);
    net.start(VICTIM);
    net.run(20_000);
    net.delays = Some(|_, kind| kind::is_request_batch(kind));
    let first = net.begin(GATEWAY, Request::put(key, 0, b"first"));
    net.run(50);
    assert_eq!(net.delayed_requests.len(), 1);
    let waited_ms = kill_and_write(&mut net, VICTIM, key, first);
    assert!(waited_ms < 200, "{waited_ms} ms");
}

/// Regression: the gateway waited a whole second, although no answer could come any more.
#[test]
fn a_write_on_a_lost_path_ends_at_its_time_limit_and_is_not_applied_later() {
    let (mut net, key) = ring(true);
    net.start(VICTIM);
    net.run(20_000);
    // The first write needs a lookup, and the second one is only a member of its request batch.
    for _ in 0..2 {
        net.delays = Some(|_, kind| kind::is_request_batch(kind));
        let first = net.begin(GATEWAY, Request::put(key, 0, b"first"));
        net.run(50);
        assert_eq!(net.delayed_requests.len(), 1);
        net.delays = None;
        for _ in 0..2 {
            net.break_links(GATEWAY.0, VICTIM);
            net.deliver();
        }
        net.run(690);
        assert_eq!(net.answer(first), None);
        net.run(50);
        assert!(net.answer(first).is_some_and(|it| super::is_unknown(&it)));
        net.free_requests();
        assert_eq!(value(&mut net, key), None);
    }
}

const VICTIM: usize = 1;
const SUCCESSOR: usize = 2;
