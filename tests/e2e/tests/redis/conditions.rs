//! `SET … IFEQ` and `DELIFEQ` on a ring. `valkey.txt` has their options.

use std::thread;

use harness::ring::Ring;

use crate::redis::{connect, run};

pub(super) fn a_value_is_replaced_or_deleted_only_if_it_is_equal(ring: &Ring) {
    for node in &ring.nodes {
        let client = &mut connect(node.resp);
        for (line, want) in CASES {
            let said = run(client, line);
            assert!(said.starts_with(want), "{line}: {said}");
        }
    }
    of_rival_clients_exactly_one_succeeds(ring);
}

fn of_rival_clients_exactly_one_succeeds(ring: &Ring) {
    let client = &mut connect(ring.nodes[0].resp);
    assert_eq!(run(client, "SET count 0"), "OK");
    // A client tries a step only after the one before has succeeded for some client.
    let steps = (0..STEPS).map(|it| (format!("SET count {} IFEQ {it}", it + 1), ["OK", "nil"]));
    let steps = Vec::from_iter(steps.chain([(format!("DELIFEQ count {STEPS}"), ["1", "0"])]));
    let compete = |address| {
        let client = &mut connect(address);
        Vec::from_iter(steps.iter().map(|(line, _)| run(client, line)))
    };
    let replies: Vec<_> = thread::scope(|scope| {
        let addresses = ring.nodes.iter().map(|it| it.resp);
        let rivals = Vec::from_iter(addresses.map(|it| scope.spawn(move || compete(it))));
        rivals.into_iter().map(|it| it.join().unwrap()).collect()
    });
    for (step, (line, [won, lost])) in steps.iter().enumerate() {
        let count = |reply| replies.iter().filter(|it| it[step] == reply).count();
        assert_eq!([count(*won), count(*lost)], [1, 2], "{line}: {replies:?}");
    }
}

const STEPS: usize = 30;

/// Commands in their order, each with the start of its reply.
const CASES: &[(&str, &str)] = &[
    ("SET lock a NX PX 900000", "OK"),
    ("SET lock b IFEQ b", "nil"),
    ("SET lock a IFEQ a PXAT 4102444800123", "OK"),
    ("DELIFEQ lock b", "0"),
    ("PEXPIRETIME lock", "4102444800123"),
    ("MULTI", "OK"),
    ("SET lock b IFEQ a GET", "QUEUED"),
    ("SET lock c IFEQ a", "QUEUED"),
    ("DELIFEQ lock a", "QUEUED"),
    ("EXEC", "['a' nil 0]"),
    (
        "EVAL return(redis.call('set',KEYS[1],'c','ifeq','b')) 1 lock",
        "OK",
    ),
    (
        "EVAL_RO return(redis.call('delifeq',KEYS[1],'c')) 1 lock",
        "ERR Write commands",
    ),
    ("EVAL return(redis.call('delifeq',KEYS[1],'c')) 1 lock", "1"),
    ("SET lock d IFEQ ''", "nil"),
    ("EXISTS lock", "0"),
    // A long string is compared with its deltas.
    ("SETRANGE long 5000 a", "5001"),
    (
        "EVAL return(redis.call('delifeq',KEYS[1],('\\0'):rep(5000)..'b')) 1 long",
        "0",
    ),
    ("SETRANGE long 5000 b", "5001"),
    (
        "EVAL return(redis.call('delifeq',KEYS[1],('\\0'):rep(5000)..'b')) 1 long",
        "1",
    ),
    // The key keeps its name, which is longer than a key.
    ("SET the-name-of-this-lock-has-more-than-32-bytes a", "OK"),
    (
        "SET the-name-of-this-lock-has-more-than-32-bytes b IFEQ a",
        "OK",
    ),
    (
        "KEYS the-name-*",
        "['the-name-of-this-lock-has-more-than-32-bytes']",
    ),
    (
        "DELIFEQ the-name-of-this-lock-has-more-than-32-bytes b",
        "1",
    ),
];
