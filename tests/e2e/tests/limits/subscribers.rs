//! Many subscribers of one node.

use std::thread;

use harness::builder::RingBuilder;
use harness::hosts::Hosts;
use harness::resp::{Client, Pipeline, Reply};

use super::client;

/// Regression: each subscriber had a copy of each message, and most of them were closed.
pub(super) fn all_get_a_burst(hosts: &Hosts, subscribers: usize, messages: usize) {
    let channel = format!("{messages} to {subscribers}");
    let mut all = Vec::from_iter((0..subscribers).map(|_| client(hosts, 0)));
    for subscriber in &mut all {
        assert!(matches!(
            subscriber.ask(&[&["SUBSCRIBE", &channel]]),
            Ok(Reply::List(_))
        ));
    }
    let (mut burst, mut expected) = (Pipeline::default(), Pipeline::default());
    for number in 0..messages {
        let text = format!("{number:5}").repeat(1_000);
        burst.add(
            &["PUBLISH", &channel, &text],
            &format!(":{subscribers}\r\n"),
        );
        // A message has the form of a command.
        expected.add(&["message", &channel, &text], "");
    }
    thread::scope(|scope| {
        scope.spawn(|| client(hosts, 1).check(&burst));
        for part in expected.commands.chunks(100_000) {
            all.iter_mut().for_each(|it| it.expect(part));
        }
    });
}

/// Regression: the readers were closed, because nothing slowed the publisher. Each has a pattern of its own
/// or the channel, and one more subscriber reads nothing.
pub(super) fn a_burst_of_long_messages_closes_no_reader(
    hosts: &Hosts,
    readers: usize,
    messages: usize,
) {
    let subscribe = |words: &[&str]| {
        let mut subscriber = client(hosts, 0);
        assert!(matches!(subscriber.ask(&[words]), Ok(Reply::List(_))));
        subscriber
    };
    let closed = || hosts.metric(0, "chordite_api_slow_subscribers_total");
    let (closed_before, _deaf) = (closed(), subscribe(&["SUBSCRIBE", "long"]));
    let text = |number: usize| format!("{number:8}").repeat(125_000);
    thread::scope(|scope| {
        for reader in 0..readers {
            let pattern = format!("lon[g{reader}]");
            let (mut subscriber, head) = match reader % 2 {
                0 => (
                    subscribe(&["SUBSCRIBE", "long"]),
                    vec!["message".to_owned()],
                ),
                _ => (
                    subscribe(&["PSUBSCRIBE", &pattern]),
                    vec!["pmessage".to_owned(), pattern],
                ),
            };
            scope.spawn(move || {
                for number in 0..messages {
                    let (mut expected, text) = (Pipeline::default(), text(number));
                    let words = head.iter().map(String::as_str).chain(["long", &text]);
                    expected.add(&Vec::from_iter(words), "");
                    subscriber.expect(&expected.commands);
                }
            });
        }
        let (mut publisher, mut burst) = (client(hosts, 1), Pipeline::default());
        (0..messages).for_each(|it| burst.add(&["PUBLISH", "long", &text(it)], ""));
        publisher
            .send(&burst.commands)
            .expect("the node reads all commands");
        for _ in 0..messages {
            let reply = publisher.receive().expect("the node answers");
            assert!(
                matches!(reply, Reply::Integer(it) if it >= readers as i64),
                "{reply:?}"
            );
        }
    });
    assert_eq!(closed() - closed_before, 1);
}

/// Regression: one client took all subscriptions of its shard, and nothing was logged.
#[test]
fn only_the_client_with_the_most_subscriptions_pays_for_them() {
    let node = RingBuilder::new(1).set(&["shards=1"]).single();
    let subscribe = |client: &mut Client, prefix: &str, count: usize| {
        // A pattern with a long name counts as twenty subscriptions.
        let names = Vec::from_iter((0..count / 20).map(|it| format!("{prefix}{it:130}")));
        let words = ["PSUBSCRIBE"]
            .into_iter()
            .chain(names.iter().map(String::as_str));
        let first = client.ask(&[&Vec::from_iter(words)]).unwrap();
        if let Reply::Error(why) = first {
            return Err(why);
        }
        (1..names.len()).for_each(|_| drop(client.receive().unwrap()));
        Ok(())
    };
    let [largest, second, small] = &mut [(); 3].map(|()| Client::dial(node.plan.resp()));
    for _ in 0..2 {
        assert_eq!(subscribe(largest, "a", 100_000), Ok(()));
    }
    assert!(
        subscribe(largest, "b", 20)
            .unwrap_err()
            .contains("a client has at most 100000")
    );
    node.wait_log(&["refusing a subscriber", "100000"]);
    assert!(
        subscribe(second, "c", 60_000)
            .unwrap_err()
            .contains("at most 150000")
    );
    assert_eq!(subscribe(second, "c", 50_000), Ok(()));

    assert_eq!(subscribe(small, "d", 20), Ok(()));
    assert!(largest.receive().is_err());
    node.wait_log(&["closing the client with the most subscriptions"]);
    let patterns = Client::dial(node.plan.resp()).ask(&[&["PUBSUB", "NUMPAT"]]);
    assert_eq!(patterns.unwrap(), Reply::Integer(50_020 / 20));
}
