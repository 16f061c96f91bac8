//! Tests of a connection's order when reads wait or are repeated, and when the owner's clock is behind.

use proto::codec::kind;
use proto::key::Key;
use proto::message::{Answer, Request};

use super::{GATEWAY, OWNER, is_unknown, ring, value};
use crate::core::Core;
use crate::request::Ticket;
use crate::testnet::{Hold, TestNet};

fn read(net: &mut TestNet, ticket: Ticket) -> Option<Vec<u8>> {
    let answer = net.wait(ticket, 5_000);
    assert!(!answer.is_failed(), "{answer:?}");
    answer.into_found().map(|(_, found)| found.value)
}

/// Regression: the first read took its value after its wait or at its next attempt, and the second one on arrival.
#[test]
fn a_read_is_not_older_than_one_that_has_waited_before_it() {
    for (reader, is_claimed_again) in [GATEWAY, OWNER, (OWNER.0, 1)]
        .into_iter()
        .flat_map(|it| [(it, false), (it, true)])
    {
        let (mut net, hot) = ring(true, 0);
        let mut keys = (0..).map(|it: u32| Key::from_name(it.to_string()));
        let cold = keys.find(|it| it.slot() == hot.slot()).unwrap();
        net.hold(Hold::Disk(OWNER.0));
        net.begin(RIVALS[0], Request::put(hot, 0, b"old"));
        net.run(5);
        let reads = net.begin_all(reader, &[Request::get(hot), Request::get(cold)]);
        net.run(5);
        assert_eq!(
            net.answer(reads[1]),
            None,
            "the first read may still be repeated"
        );
        net.begin_all(
            RIVALS[1],
            &[cold, hot].map(|it| Request::put(it, 0, &b"new"[..])),
        );
        net.run(5);
        if is_claimed_again {
            net.on((OWNER.0, hot.slot().shard(2)), Core::handle_pause);
        }
        net.release(Hold::Disk(OWNER.0));
        let are_new = [0, 1].map(|it| read(&mut net, reads[it]).as_deref() == Some(b"new"));
        assert!(
            are_new.is_sorted(),
            "{reader:?}, claimed again: {is_claimed_again}"
        );
    }
}

/// Regression: the next write left at the limit of the first one, which the owner's clock had not reached.
#[test]
fn only_the_sequence_of_a_lost_write_waits_for_the_slowest_clock() {
    let (mut net, key) = ring(true, 0);
    net.offset_clock(OWNER.0, -500);
    net.delays = Some(|_, kind| kind::is_request_batch(kind));
    let sent_ms = net.now().wall_ms;
    let first = net.begin(GATEWAY, Request::put(key, 0, b"first"));
    net.run(50);
    assert_eq!(net.delayed_requests.len(), 1);
    net.delays = None;
    net.break_links(GATEWAY.0, OWNER.0);
    assert!(is_unknown(&net.wait(first, 750)));

    let second = net.begin(GATEWAY, Request::put(key, 0, b"second"));
    let other_slot = net.keys_of(OWNER.0)[1];
    for (place, key) in [(GATEWAY, other_slot), (RIVALS[0], key)] {
        let answer = net.ask(place, Request::put(key, 0, b"other"), 50);
        assert!(matches!(answer, Answer::Stored(_)), "{answer:?}");
    }
    assert!(matches!(net.wait(second, 600), Answer::Stored(_)));
    let waited_ms = net.now().wall_ms - sent_ms;
    assert!((1_240..1_280).contains(&waited_ms), "{waited_ms} ms");
    net.free_requests();
    assert_eq!(value(&mut net, key).as_deref(), Some(&b"second"[..]));
}

const RIVALS: [(usize, u8); 2] = [(2, 0), (2, 1)];
