//! With default settings, MULTI and MSET are atomic or are refused with their remedies.

use std::thread;

use harness::builder::RingBuilder;
use harness::resp::{Client, Reply};
use harness::ring::Ring;
use harness::serve::wait_line;

use crate::redis::{connect, run};

/// The words by which an error and the log name the three remedies.
pub(super) const REMEDIES: [&str; 3] = ["{tag}", "databases 16 to 31", "cross_slot_multi = split"];

/// A database, and two keys that have one slot in it.
const IN_ONE_SLOT: [(&str, [&str; 2]); 2] = [("0", ["{t}a", "{t}b"]), ("16", ["a", "b"])];

pub(super) fn multi_and_mset_are_atomic_or_refused(ring: &Ring) {
    several_slots_are_refused_and_the_log_has_the_remedies(ring);
    a_command_on_all_keys_shares_no_transaction(ring);
    for (database, keys) in IN_ONE_SLOT {
        no_transaction_sees_half_of_a_transfer(ring, database, keys);
        two_msets_leave_no_mixture(ring, database, keys);
        let mut client = dial(ring, 0, database);
        assert_eq!(
            ask(&mut client, &["DEL", keys[0], keys[1]]),
            Reply::Integer(2)
        );
    }
    an_mset_beyond_one_step_changes_nothing(ring);
}

/// Regression: 117 of 1,592 such transactions saw half of a transfer, and 87 of 200 pairs of such
/// MSETs left a mixture.
fn several_slots_are_refused_and_the_log_has_the_remedies(ring: &Ring) {
    const REFUSED: [&str; 5] = [
        "MULTI; DECRBY a 1; INCRBY b 1; EXEC",
        "MULTI; GET a; GET b; EXEC",
        "MULTI; MSET a 1 b 1; EXEC",
        "MULTI; DEL a b; EXEC",
        "MSET a 1 b 1",
    ];
    for (index, node) in ring.nodes.iter().enumerate() {
        let client = &mut connect(node.resp);
        let refusals = || node.metric("chordite_api_refused_cross_slot_total");
        let before = refusals();
        assert_eq!(last(client, "MSET a 5; MSET b 7"), "OK");
        for commands in REFUSED {
            let reply = last(client, commands);
            assert!(reply.starts_with("CROSSSLOT"), "{commands}: {reply}");
            assert!(REMEDIES.iter().all(|it| reply.contains(it)), "{reply}");
        }
        let reply = run(&mut connect(node.cluster), "MSET a 1 b 1");
        assert!(reply.starts_with("CROSSSLOT"), "{reply}");
        assert_eq!(refusals() - before, REFUSED.len() as u64 + 1);
        let told = wait_line("the remedies", || ring.log(index), &REMEDIES);
        assert!(told.contains("WARN"), "{told}");
        assert_eq!(ring.log(index).matches(REMEDIES[2]).count(), 1);
        for (command, expected) in [
            ("MGET a b", "['5' '7']"),
            ("EXISTS a b", "2"),
            ("TOUCH a b", "2"),
            ("UNLINK a c", "1"),
            ("DEL a b", "1"),
        ] {
            assert_eq!(run(client, command), expected, "{command}");
        }
    }
}

/// Such a command is a step of its own, so other clients could write between it and the rest.
fn a_command_on_all_keys_shares_no_transaction(ring: &Ring) {
    for database in ["0", "16"] {
        let client = &mut connect(ring.nodes[0].resp);
        assert_eq!(last(client, &format!("SELECT {database}; SET a 1")), "OK");
        for commands in [
            "MULTI; FLUSHDB; SET a 2",
            "MULTI; SET a 2; DBSIZE",
            "MULTI; SET a 2; SCAN 0",
            "MULTI; RANDOMKEY; DEL a",
            "MULTI; KEYS *; FLUSHALL",
            "WATCH a; MULTI; FLUSHDB",
        ] {
            let reply = last(client, &format!("{commands}; EXEC"));
            assert!(reply.starts_with("CROSSSLOT"), "{commands}: {reply}");
            assert!(reply.contains("outside the MULTI"), "{commands}: {reply}");
        }
        assert_eq!(last(client, "MULTI; PING; KEYS a; EXEC"), "[PONG ['a']]");
        let reply = last(client, "MULTI; GETDEL a; INFO server; EXEC");
        assert!(reply.starts_with("['1' "), "{reply}");
    }
}

fn no_transaction_sees_half_of_a_transfer(ring: &Ring, database: &str, [a, b]: [&str; 2]) {
    thread::scope(|scope| {
        for node in 0..ring.nodes.len() {
            scope.spawn(move || {
                let mut client = dial(ring, node, database);
                for _ in 0..ROUNDS {
                    let reply = client.ask(&[&["MULTI"], &["DECR", a], &["INCR", b], &["EXEC"]]);
                    let Ok(Reply::List(both)) = &reply else {
                        panic!("{reply:?}");
                    };
                    assert!(
                        matches!(both[..], [Reply::Integer(a), Reply::Integer(b)] if a + b == 0),
                        "{both:?}"
                    );
                }
            });
        }
    });
}

fn two_msets_leave_no_mixture(ring: &Ring, database: &str, [a, b]: [&str; 2]) {
    let mut clients = [0, 1].map(|node| dial(ring, node, database));
    for round in 0..ROUNDS {
        for (node, client) in clients.iter_mut().enumerate() {
            let mset = format!("MSET {a} {round}.{node} {b} {round}.{node}\r\n");
            client.send(mset.as_bytes()).expect("it is open");
        }
        clients.iter_mut().for_each(|it| it.expect(b"+OK\r\n"));
        let reply = ask(&mut clients[round % 2], &["MGET", a, b]);
        assert!(
            matches!(&reply, Reply::List(it) if it[0] == it[1]),
            "{reply:?}"
        );
    }
}

/// Regression: such an MSET ran key by key. The node refuses the long values, and the owner the many keys.
fn an_mset_beyond_one_step_changes_nothing(ring: &Ring) {
    let long = "x".repeat(100_000);
    for (database, tag, count, value) in [("16", "", 12, &long[..]), ("0", "{t}", 10_000, "v")] {
        let keys = Vec::from_iter((0..count).map(|it| format!("{tag}{it}")));
        let pairs = keys.iter().flat_map(|key| [key, value]);
        let mset = Vec::from_iter(["MSET"].into_iter().chain(pairs));
        let mut client = dial(ring, 1, database);
        let reply = ask(&mut client, &mset);
        assert!(
            matches!(&reply, Reply::Error(it) if it.contains("one step") && it.contains("split")),
            "{reply:?}"
        );
        let exists = ["EXISTS", &keys[0], &keys[count - 1]];
        assert_eq!(ask(&mut client, &exists), Reply::Integer(0));
    }
    wait_line(
        "the remedy",
        || ring.log(1),
        &["Split it, or raise value_max"],
    );
}

/// A ring that merges has its own way to run a command on several keys.
#[test]
fn a_node_in_memory_splits_no_mset_either() {
    let node = RingBuilder::new(1)
        .set(&["data_dir=none", "minority=serve"])
        .single();
    let client = &mut connect(node.plan.resp());
    assert!(run(client, "MSET a 1 b 1").starts_with("CROSSSLOT"));
    let mset = |count| String::from_iter((0..count).map(|it| format!(" {{t}}{it} v")));
    let reply = run(client, &format!("MSET{}", mset(10_000)));
    assert!(reply.contains("one step"), "{reply}");
    assert_eq!(run(client, "DBSIZE"), "0");
    assert_eq!(run(client, &format!("MSET{}", mset(2_000))), "OK");
    assert_eq!(run(client, "DBSIZE"), "2000");
}

/// Runs commands that semicolons separate, and shows the last reply.
fn last(client: &mut redis::Connection, commands: &str) -> String {
    let replies = commands.split("; ").map(|it| run(client, it));
    replies.fold(String::new(), |_, it| it)
}

fn dial(ring: &Ring, node: usize, database: &str) -> Client {
    let mut client = Client::dial(ring.nodes[node].resp);
    assert_eq!(
        ask(&mut client, &["SELECT", database]),
        Reply::Text("OK".into())
    );
    client
}

fn ask(client: &mut Client, words: &[&str]) -> Reply {
    client.ask(&[words]).expect("a reply")
}

const ROUNDS: usize = 30;
