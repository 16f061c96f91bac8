//! Commands on more keys of one slot than one atomic step can hold.

use std::io::Read as _;
use std::net::Shutdown;

use harness::builder::RingBuilder;
use harness::resp::{Client, OK, Pipeline, Reply, bulk};
use harness::ring::Ring;
use proto::key::Key;

/// Regression: with `minority = refuse` these commands were refused, although a release had run them.
/// An MSET does so only in a ring that `splits` it.
pub(super) fn commands_beyond_one_step_run_key_by_key_and_in_order(ring: &Ring, splits: bool) {
    let long = "x".repeat(100_000);
    let cases = [
        ("0", 12, &long[..]),
        ("16", 12, &long),
        ("0", 120, &long[..10_000]),
        ("0", 10_000, "v"),
    ];
    for (case, (database, count, value)) in cases.into_iter().enumerate() {
        let (keys, mut pipeline) = (keys(count), Pipeline::default());
        let counted = format!(":{count}\r\n");
        pipeline.add(&["SELECT", database], OK);
        for some in keys.chunks(if splits { count } else { count / 2 }) {
            pipeline.add(&command("MSET", some, Some(value)), OK);
        }
        pipeline.add(
            &command("MGET", &keys, None),
            &format!("*{count}\r\n{}", bulk(value).repeat(count)),
        );
        pipeline.add(&["SET", &keys[count - 1], "later"], OK);
        pipeline.add(&command("EXISTS", &keys, None), &counted);
        pipeline.add(&command(["UNLINK", "DEL"][case % 2], &keys, None), &counted);
        pipeline.add(&command("TOUCH", &keys, None), ":0\r\n");
        for node in ring
            .nodes
            .iter()
            .take(if splits && count <= 1_000 { 3 } else { 1 })
        {
            Client::dial(node.resp).check(&pipeline);
        }
    }
}

#[test]
fn a_connection_ends_after_a_reply_in_parts() {
    let settings = ["minority=refuse", "value_max=8MiB", "buffers_max=32MiB"];
    let ring = RingBuilder::new(1).set(&settings).dev();
    let (mut client, value) = (Client::dial(ring.nodes[0].resp), "x".repeat(7_000_000));
    assert_eq!(
        client.ask(&[&["SET", "k", &value]]).ok(),
        Some(Reply::Text("OK".into()))
    );
    let (mut mget, mut replies) = (Pipeline::default(), Vec::new());
    mget.add(
        &["MGET", "k", "k", "k", "k", "k", "k"],
        &format!("*6\r\n{}", bulk(&value).repeat(6)),
    );
    client.send(&mget.commands).expect("it is open");
    let mut stream = client.connect().expect("it is open");
    stream.shutdown(Shutdown::Write).expect("it is open");
    stream
        .read_to_end(&mut replies)
        .expect("the node closes the connection");
    assert!(replies == mget.replies);
}

/// One of the two keys is on another shard than the connection.
#[test]
fn a_reply_in_parts_waits_for_its_client_and_is_no_refusal() {
    const COUNT: usize = 1_000;
    let settings = ["minority=refuse", "shards=2", "buffers_max=32MiB"];
    let ring = RingBuilder::new(1).set(&settings).dev();
    let (node, value) = (&ring.nodes[0], "x".repeat(100_000));
    let mut client = Client::dial(node.resp);
    for shard in 0..2 {
        let mut names = (0..).map(|it: u32| it.to_string());
        let key = names.find(|it| Key::from_name(it).slot().shard(2) == shard);
        let (keys, mut mget) = (vec![key.unwrap(); COUNT], Pipeline::default());
        assert!(client.ask(&[&["SET", &keys[0], &value]]).is_ok());
        let before = node.metric("chordite_store_gets_total");
        mget.add(&command("MGET", &keys, None), "");
        client.send(&mget.commands).expect("it is open");
        client.expect(format!("*{COUNT}\r\n").as_bytes());
        let read = node.metric("chordite_store_gets_total") - before;
        assert!(
            read < COUNT as u64,
            "all values were read before the reply began"
        );
        // The node closes a client that fills `buffers_max` and is silent for a second. A busy machine may take so long
        // to build the whole expected reply.
        let part = bulk(&value);
        (0..COUNT).for_each(|_| client.expect(part.as_bytes()));
    }
    assert_eq!(node.metric("chordite_api_refused_sizes_total"), 0);
}

#[test]
fn transactions_are_never_split_and_a_partly_applied_command_has_an_unknown_outcome() {
    let ring = RingBuilder::new(1)
        .set(&[
            "minority=refuse",
            "value_max=1MiB",
            "memory_max=16MiB",
            "shards=1",
            "cross_slot_multi=split",
        ])
        .dev();
    let (mut client, value, keys) = (
        Client::dial(ring.nodes[0].resp),
        "x".repeat(100_000),
        keys(200),
    );
    let mut ask = |commands: &[&[&str]]| client.ask(commands).expect("a reply");
    let [mset, msetnx] = ["MSET", "MSETNX"].map(|name| command(name, &keys[..12], Some(&value)));
    let script = "local all = {} for i = 1, 12 do all[2 * i - 1], all[2 * i] = '{tag}' .. i, ARGV[1] end \
                  return redis.call('MSET', unpack(all))";
    let (eval, exists) = (
        ["EVAL", script, "1", &keys[0], &value],
        command("EXISTS", &keys, None),
    );
    for commands in [
        &[&["MULTI"], &mset[..], &["EXEC"]][..],
        &[&msetnx],
        &[&eval],
    ] {
        let reply = ask(commands);
        assert!(
            matches!(&reply, Reply::Error(it) if it.contains("one step")),
            "{reply:?}"
        );
        assert_eq!(ask(&[&exists]), Reply::Integer(0));
    }
    let reply = ask(&[&command("MSET", &keys, Some(&value))]);
    assert!(
        matches!(&reply, Reply::Error(it) if it.starts_with("TIMEOUT") && it.contains("OOM")),
        "{reply:?}"
    );
    assert!(matches!(ask(&[&exists]), Reply::Integer(1..200)));
}

fn keys(count: usize) -> Vec<String> {
    (0..count).map(|it| format!("{{tag}}{it}")).collect()
}

fn command<'a>(name: &'a str, keys: &'a [String], value: Option<&'a str>) -> Vec<&'a str> {
    let words = keys.iter().flat_map(|key| [Some(key.as_str()), value]);
    [name].into_iter().chain(words.flatten()).collect()
}
