//! Sends one command for each of many keys, to fill a ring and to check it.

use std::ops::Range;

use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use harness::resp::{Client, Pipeline, Reply};

/// Writes new keys until the ring refuses a whole batch of them, and returns those that it has acknowledged.
pub(super) fn fill(client: &mut Client, prefix: &str, value: &str) -> Vec<String> {
    let mut stored = Vec::new();
    for batch in 0..2_000 {
        let (keys, before) = (
            names(prefix, batch * BATCH..(batch + 1) * BATCH),
            stored.len(),
        );
        let replies = ask(client, &keys, &["SET", KEY, value]);
        let answered = keys.into_iter().zip(&replies);
        stored.extend(answered.filter_map(|(key, it)| (*it == text("OK")).then_some(key)));
        if stored.len() == before && replies.iter().any(|it| says(it, "OOM")) {
            return stored;
        }
    }
    panic!("the ring does not become full");
}

/// A delete with an unknown outcome may have been applied.
pub(super) fn delete(client: &mut Client, keys: &[String]) {
    repeat(client, keys, &["DEL", KEY], |it| {
        matches!(it, Reply::Integer(_))
    });
}

pub(super) fn insist(client: &mut Client, keys: &[String], command: &[&str], right: &Reply) {
    repeat(client, keys, command, |it| it == right);
}

/// Repeats a command for each key as long as it fails. Any other reply has to be right.
pub(super) fn repeat(
    client: &mut Client,
    keys: &[String],
    command: &[&str],
    is_right: impl Fn(&Reply) -> bool,
) {
    for batch in keys.chunks(BATCH) {
        let (mut open, mut error) = (batch.to_vec(), None);
        let done = deadline::within(secs(30), || {
            let mut replies = ask(client, &open, command).into_iter();
            open.retain(|key| match replies.next().expect("a reply") {
                Reply::Error(why) => {
                    error = Some(why);
                    true
                }
                reply if is_right(&reply) => false,
                reply => panic!("{} of {key} gives {reply:?}", command[0]),
            });
            open.is_empty().then_some(())
        });
        assert!(
            done.is_some(),
            "{} of {open:?} fails: {error:?}",
            command[0]
        );
    }
}

pub(super) fn ask(client: &mut Client, keys: &[String], command: &[&str]) -> Vec<Reply> {
    let (mut pipeline, mut words) = (Pipeline::default(), command.to_vec());
    for key in keys {
        words[1] = key;
        pipeline.add(&words, "");
    }
    client.send(&pipeline.commands).expect("the node runs");
    Vec::from_iter(keys.iter().map(|_| client.receive().expect("a reply")))
}

/// Replaces a setting of a host, for its next start.
pub(super) fn set(hosts: &mut Hosts, host: usize, line: &str) {
    let key = |line: &str| line.split('=').next().map(|it| it.trim().to_owned());
    let settings = &mut hosts.plans[host].settings;
    settings.retain(|it| key(it) != key(line));
    settings.push(line.into());
}

pub(super) fn set_memory_max(hosts: &mut Hosts, host: usize, size: &str) {
    set(hosts, host, &format!("memory_max = {size}"));
    let plan = &hosts.plans[host];
    std::fs::write(plan.ini_path(), plan.ini()).expect("the folder is ours");
    hosts.command(host, &["reload"]);
}

pub(super) fn names(prefix: &str, numbers: Range<usize>) -> Vec<String> {
    numbers.map(|it| format!("{prefix}{it}")).collect()
}

pub(super) fn says(reply: &Reply, words: &str) -> bool {
    matches!(reply, Reply::Error(text) if text.contains(words))
}

pub(super) fn text(text: &str) -> Reply {
    Reply::Text(text.into())
}

/// The place of the key in a command.
pub(super) const KEY: &str = "";
const BATCH: usize = 500;
