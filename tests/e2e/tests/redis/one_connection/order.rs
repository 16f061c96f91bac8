//! Pipelined writes on two keys of a slot take effect in their order while their owner ends.
//!
//! Each write appends its own number, so a value shows the order in which they were applied. Each
//! round has new keys, because the log gets the whole value for every append.

use harness::deadline::{Limit, secs};
use harness::process;
use harness::resp::{Client, Pipeline, Reply};
use harness::ring::Ring;
use rustix::process::Signal;

use crate::redis::connect;

/// Sends rounds of writes through `gateway`, and `signal` to the owner amid them. It goes on until
/// a whole round succeeds without the owner. Returns the errors among the replies.
pub(super) fn holds_at(
    signal: Signal,
    ring: &Ring,
    [gateway, owner]: [usize; 2],
    tag: &str,
) -> Vec<Reply> {
    let address = ring.nodes[gateway].resp;
    let mut client = Client::dial(address);
    let keys = |round: usize| [0, 1].map(|key| format!("{tag}round{round}.{key}"));
    let send = |client: &mut Client, round| {
        let sent = client.send(&commands(&keys(round)));
        sent.expect("the node reads all commands");
    };
    let (mut rounds, limit) = (Vec::<Vec<Reply>>::new(), Limit::new(secs(60)));
    // The gateway always has the next round already. The last one is read like the others.
    let (mut sent, mut is_over) = (1, false);
    send(&mut client, 0);
    while rounds.len() < sent {
        limit.check("a round succeeds without the owner");
        let has_ended = !process::runs(ring.nodes[owner].pid);
        if !is_over {
            send(&mut client, sent);
            sent += 1;
        }
        let mut replies = Vec::new();
        for number in 0..WRITES {
            replies.push(client.receive().expect("a reply"));
            if (rounds.len(), number) == (2, 0) {
                ring.signal(owner, signal);
            }
        }
        is_over |= has_ended && !replies.iter().any(is_error);
        rounds.push(replies);
    }
    let mut reader = connect(address);
    for (round, replies) in rounds.iter().enumerate() {
        let read = redis::cmd("MGET").arg(&keys(round)).query(&mut reader);
        let values: [Option<String>; 2] = read.expect("the new owner answers");
        if let Err(why) = judge(replies, &values) {
            panic!("round {round} at {signal:?}: {why}\n{values:?}\n{replies:?}");
        }
    }
    rounds.into_iter().flatten().filter(is_error).collect()
}

/// The keys that a write appends to. Its reply is the new length of the first one.
const fn targets(number: usize) -> &'static [usize] {
    match number % 4 {
        0 => &[0],
        1 => &[1],
        2 => &[0, 1],
        _ => &[1, 0],
    }
}

fn commands(keys: &[String; 2]) -> Vec<u8> {
    let mut pipeline = Pipeline::default();
    for number in 0..WRITES {
        let mark = mark(number);
        match *targets(number) {
            [one, other] => {
                let words = ["EVAL", APPEND_TO_BOTH, "2", &keys[one], &keys[other], &mark];
                pipeline.add(&words, "");
            }
            _ => pipeline.add(&["APPEND", &keys[targets(number)[0]], &mark], ""),
        }
    }
    pipeline.commands
}

/// Applies the writes in their order, and compares the replies and the final values. A write that
/// has timed out counts as applied if any value has it.
fn judge(replies: &[Reply], values: &[Option<String>; 2]) -> Result<(), String> {
    let values = values
        .each_ref()
        .map(|it| it.as_deref().unwrap_or_default());
    let mut expected = [String::new(), String::new()];
    for (number, reply) in replies.iter().enumerate() {
        let (mark, targets) = (mark(number), targets(number));
        let is_unknown = matches!(reply, Reply::Error(it) if it.starts_with("TIMEOUT"));
        if !is_error(reply) || is_unknown && values.iter().any(|it| it.contains(&mark)) {
            targets.iter().for_each(|key| expected[*key] += &mark);
        }
        let length = expected[targets[0]].len();
        if !is_error(reply) && *reply != Reply::Integer(length as i64) {
            return Err(format!("write {number} gets {reply:?} instead of {length}"));
        }
    }
    if expected != values {
        return Err(format!("the values should be {expected:?}"));
    }
    Ok(())
}

fn mark(number: usize) -> String {
    format!("<{number}>")
}

fn is_error(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(_))
}

/// The writes of a round.
const WRITES: usize = 120;

const APPEND_TO_BOTH: &str =
    "redis.call('APPEND', KEYS[2], ARGV[1]) return redis.call('APPEND', KEYS[1], ARGV[1])";
