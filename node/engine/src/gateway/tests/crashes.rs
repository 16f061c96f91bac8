//! Tests of a connection's order when the host that has got a write is killed.

use proto::codec::kind;
use proto::doubt::DoubtRules;
use proto::key::Key;
use proto::message::{Answer, Request};

use super::{FEATURES, GATEWAY, OLD_FEATURES, net_with_keys, value};
use crate::request::Ticket;
use crate::testnet::{TestNet, name};

/// Three nodes, and a key of the victim. The victim is down, and its heir serves the key.
fn ring(needs_majority: bool) -> (TestNet, Key) {
    let (mut net, keys) = net_with_keys(3, 1);
    net.run(20_000);
    let serves = |net: &TestNet, node, key: &Key| net.core((node, 0)).unwrap().serves(key);
    let key = keys
        .into_iter()
        .find(|key| serves(&net, VICTIM, key))
        .unwrap();
    net.kill(VICTIM);
    net.run(20_000);
    assert!(serves(&net, HEIR, &key));
    let rules = DoubtRules {
        needs_majority,
        ..DoubtRules::standard(false)
    };
    net.on(GATEWAY, |core, _| core.set_doubt_rules(rules));
    (net, key)
}

fn restart(net: &mut TestNet, features: u64) {
    net.start(VICTIM);
    net.on(GATEWAY, |core, _| {
        core.handle_hello(&name(VICTIM), features, true).unwrap();
    });
    net.run(50);
}

/// Kills a node, and writes again. The delayed frames arrive right after that write. Returns the time
/// that it has taken.
fn kill_and_write(net: &mut TestNet, node: usize, key: Key, first: Ticket) -> u64 {
    let killed_ms = net.now_ms;
    assert_eq!(net.answer(first), None);
    net.kill(node);
    net.delays = |_, _| false;
    for other in 0..3 {
        net.on((other, 0), |core, now| {
            core.handle_unreachable(&name(node), true, now);
        });
    }
    let second = net.ask(GATEWAY, Request::put(key, 0, b"second"), 5_000);
    assert!(matches!(second, Answer::Stored(_)), "{second:?}");
    assert!(net.answer(first).is_some());
    net.free_requests();
    assert_eq!(value(net, key).as_deref(), Some(&b"second"[..]));
    net.now_ms - killed_ms
}

/// Regression: the gateway gave the write up at once, and it arrived after the next one.
#[test]
fn a_write_that_a_killed_host_has_passed_on_is_not_overtaken() {
    for features in [FEATURES, OLD_FEATURES] {
        let (mut net, key) = ring(true);
        // The host cannot claim its slots, and so passes their requests on.
        net.delays = |from, kind| from == VICTIM && (kind::is_on_copies(kind) || kind == kind::PUT);
        restart(&mut net, features);
        let first = net.begin(GATEWAY, Request::put(key, 0, b"first"));
        net.run(50);
        assert_eq!(net.delayed_requests.len(), 1);
        kill_and_write(&mut net, VICTIM, key, first);
    }
}

/// Regression: the same for a write that the gateway has relayed through a third host.
#[test]
fn a_write_that_a_killed_host_has_relayed_is_not_overtaken() {
    let (mut net, key) = ring(false);
    restart(&mut net, FEATURES);
    net.run(20_000);
    net.delays = |from, kind| kind == kind::RUN || from == HEIR && kind == kind::PUT;
    let first = net.begin(GATEWAY, Request::put(key, 0, b"first"));
    net.run(1_100);
    assert_eq!(net.delayed_requests.len(), 2);
    kill_and_write(&mut net, HEIR, key, first);
}

#[test]
fn a_write_that_has_died_with_its_owner_does_not_hold_up_the_next_one() {
    let (mut net, key) = ring(true);
    restart(&mut net, FEATURES);
    net.run(20_000);
    net.delays = |_, kind| kind == kind::RUN;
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
    restart(&mut net, FEATURES);
    net.run(20_000);
    // The first write needs a lookup, and the second one is only a member of its run.
    for _ in 0..2 {
        net.delays = |_, kind| kind == kind::RUN;
        let first = net.begin(GATEWAY, Request::put(key, 0, b"first"));
        net.run(50);
        assert_eq!(net.delayed_requests.len(), 1);
        net.delays = |_, _| false;
        for _ in 0..2 {
            net.on(GATEWAY, |core, now| {
                core.handle_unreachable(&name(VICTIM), true, now);
                core.handle_hello(&name(VICTIM), FEATURES, true).unwrap();
            });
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
const HEIR: usize = 2;
