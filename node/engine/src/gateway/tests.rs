//! Tests of writes whose answers are lost, in rings of whole nodes.

mod crashes;
mod deadlines;
mod joins;
mod order;
mod pipelines;

use std::time::Duration;

use proto::key::Key;
use proto::message::{
    Action, Answer, Change, Condition, Edit, Expiry, FailureCode, Request, Returned,
};

use crate::operators::AdminRequest;
use crate::request::Ticket;
use crate::testnet::{Hold, Plan, TestNet};

/// Three hosts with the settings of `init`, or with `minority = serve`, which repeats lost writes.
fn plan(needs_majority: bool, shards: u8) -> Plan {
    match needs_majority {
        true => Plan::new(3, shards),
        false => Plan::without_init(3, shards),
    }
}

/// A ring of two shards each, and a key whose owner the gateway knows.
fn ring(needs_majority: bool, nth_key: usize) -> (TestNet, Key) {
    let mut net = plan(needs_majority, 2).found();
    let key = net.keys_of(OWNER.0)[nth_key];
    assert_eq!(value(&mut net, key), None);
    (net, key)
}

/// The owner executes a pipeline, and its link to the gateway breaks before the answers have left.
fn lose_answers(net: &mut TestNet, requests: &[Request<&[u8]>]) -> Vec<Ticket> {
    let way_back = Hold::Link(OWNER.0, GATEWAY.0);
    net.hold(way_back);
    let tickets = net.begin_all(GATEWAY, requests);
    net.run(1);
    net.break_links(GATEWAY.0, OWNER.0);
    net.release(way_back);
    tickets
}

fn lose_answer(net: &mut TestNet, write: Request<&[u8]>) -> Ticket {
    let ticket = lose_answers(net, &[write])[0];
    assert_eq!(net.answer(ticket), None);
    ticket
}

fn outcome(net: &mut TestNet, ticket: Ticket) -> Answer<Vec<u8>> {
    net.run(6_000);
    net.answer(ticket).expect("an answer by the deadline")
}

fn value(net: &mut TestNet, key: Key) -> Option<Vec<u8>> {
    let answer = net.ask(GATEWAY, Request::get(key), 1_000);
    assert!(!answer.is_failed(), "{answer:?}");
    answer.into_found().map(|(_, found)| found.value)
}

fn is_unknown(answer: &Answer<Vec<u8>>) -> bool {
    matches!(answer, Answer::Failed(it) if it.code == FailureCode::Unknown)
}

/// Regression: the repeated delete of a lock removed the lock of the next client.
#[test]
fn a_lost_write_undoes_a_later_one_only_if_it_is_repeated() {
    for (is_sent_once, is_delete) in [(true, true), (true, false), (false, true), (false, false)] {
        let (mut net, key) = ring(is_sent_once, 0);
        net.ask(GATEWAY, Request::put(key, 0, b"old"), 1_000);
        let write = match is_delete {
            true => Request::delete(key),
            false => Request::put(key, 0, &b"first"[..]),
        };
        let ticket = lose_answer(&mut net, write);
        net.ask(OWNER, Request::put(key, 0, b"second"), 1_000);
        let answer = outcome(&mut net, ticket);
        assert_eq!(is_unknown(&answer), is_sent_once, "{answer:?}");
        let is_kept = value(&mut net, key).as_deref() == Some(b"second");
        assert_eq!(is_kept, is_sent_once, "delete: {is_delete}");
    }
}

#[test]
fn a_lost_write_succeeds_if_the_record_has_its_id() {
    let (mut net, key) = ring(true, 0);
    let ticket = lose_answer(&mut net, Request::put(key, 0, b"first"));
    let Answer::Value(found) = net.ask(OWNER, Request::get(key), 1_000) else {
        panic!("the owner has applied the write");
    };
    let answer = outcome(&mut net, ticket);
    let is_first = matches!(answer, Answer::Stored(it) if it.version == found.version);
    assert!(is_first, "{answer:?}");
}

#[test]
fn a_lost_increment_gets_its_sum_and_a_lost_swap_stays_unknown() {
    let (mut net, key) = ring(true, 0);
    net.ask(GATEWAY, Request::put(key, 0, b"40"), 1_000);
    let mut lose = |edit, returned| {
        let put = Change::put(Condition::Always, Expiry::Keep, &b"2"[..]);
        let change = Change {
            edit,
            returned,
            ..put
        };
        let ticket = lose_answer(&mut net, Request::new(key, Action::Change(change)));
        outcome(&mut net, ticket)
    };
    let Answer::Changed(sum) = lose(Edit::Add, Returned::New) else {
        panic!("the record has the sum");
    };
    assert_eq!((sum.is_applied, sum.value), (true, Some(b"42".to_vec())));
    assert!(is_unknown(&lose(Edit::Put, Returned::Old)));
}

#[test]
fn the_next_write_of_the_client_waits_for_the_outcome() {
    let (mut net, key) = ring(true, 0);
    let first = lose_answer(&mut net, Request::put(key, 0, b"first"));
    let second = net.begin(GATEWAY, Request::put(key, 0, b"second"));
    for ticket in [first, second] {
        let answer = outcome(&mut net, ticket);
        assert!(matches!(answer, Answer::Stored(_)), "{answer:?}");
    }
    assert_eq!(value(&mut net, key).as_deref(), Some(&b"second"[..]));
}

/// The keys differ in the shard that has them.
#[test]
fn the_gateway_asks_its_own_node_if_that_has_inherited_the_key() {
    for nth_key in 0..6 {
        let (mut net, key) = ring(true, nth_key);
        let ticket = lose_answer(&mut net, Request::put(key, 0, b"first"));
        net.operate(OWNER.0, AdminRequest::Leave);
        let answer = outcome(&mut net, ticket);
        assert!(matches!(answer, Answer::Stored(_)), "{answer:?}");
    }
}

#[test]
fn a_write_that_died_with_its_owner_is_not_sent_to_the_successor() {
    let (mut net, key) = ring(true, 0);
    // The write dies with its owner only if no replica gets it.
    let ticket = net.begin(GATEWAY, Request::put(key, 0, b"first"));
    net.delays = Some(|from, _| from == OWNER.0);
    net.run(1);
    net.kill(OWNER.0);
    assert!(is_unknown(&outcome(&mut net, ticket)));
    assert_eq!(value(&mut net, key), None);
}

#[test]
fn a_refused_write_is_still_repeated() {
    let (mut net, key) = ring(true, 0);
    // The write reaches the owner after its time limit, so the owner refuses it.
    let ticket = net.begin(GATEWAY, Request::put(key, 0, b"first"));
    net.skip(Duration::from_millis(1_100));
    let answer = outcome(&mut net, ticket);
    assert!(matches!(answer, Answer::Stored(_)), "{answer:?}");
    assert_eq!(value(&mut net, key).as_deref(), Some(&b"first"[..]));
}

const GATEWAY: (usize, u8) = (0, 0);
const OWNER: (usize, u8) = (1, 0);
