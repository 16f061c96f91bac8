//! Pipelined messages keep their order, and stay behind the earlier commands of their connection.

use std::collections::BTreeSet;
use std::thread;

use harness::deadline::{self, secs};
use harness::resp::{Client, OK, Pipeline};
use harness::ring::Ring;

use crate::redis::{connect, run};

/// 2,000 messages on several channels reach a subscriber at node `listener`.
pub(super) fn all_arrive_in_order(ring: &Ring, gateway: usize, listener: usize) {
    let channels = ["a", "b", "c"].map(|it| format!("{it}{gateway}"));
    let (mut pipeline, mut expected) = (Pipeline::default(), Vec::new());
    for (number, channel) in (0..2_000).zip(channels.iter().cycle()) {
        pipeline.add(&["PUBLISH", channel, &number.to_string()], ONE);
        expected.push((channel.as_str(), number.to_string()));
    }
    publish(ring, [gateway, listener], &pipeline, &expected, |_| {});
}

/// Each message names a key that the command before it has set, and the subscriber finds that key.
pub(super) fn none_passes_a_write(ring: &Ring, gateway: usize, listener: usize, tag: &str) {
    let channel = format!("written{gateway}");
    let (mut pipeline, mut expected) = (Pipeline::default(), Vec::new());
    for number in 0..150 {
        // Every second key lies in the slot of the script, and the others anywhere.
        let key = format!("{}{channel}.{number}", [tag, ""][number % 2]);
        pipeline.add(&["SET", &key, "there"], OK);
        match number % 3 {
            0 => pipeline.add(&["PUBLISH", &channel, &key], ONE),
            1 => {
                let script = "redis.call('PUBLISH', ARGV[1], ARGV[2]) return 1";
                pipeline.add(&["EVAL", script, "1", tag, &channel, &key], ONE);
            }
            _ => {
                pipeline.add(&["MULTI"], OK);
                pipeline.add(&["PUBLISH", &channel, &key], "+QUEUED\r\n");
                pipeline.add(&["EXEC"], &format!("*1\r\n{ONE}"));
            }
        }
        expected.push((channel.as_str(), key));
    }
    let mut reader = connect(ring.nodes[listener].resp);
    publish(ring, [gateway, listener], &pipeline, &expected, |key| {
        assert_eq!(run(&mut reader, &format!("GET {key}")), "'there'", "{key}");
    });
}

/// Sends a pipeline while a subscriber expects these channels and texts. `on_message` gets each
/// text when it arrives.
fn publish(
    ring: &Ring,
    [gateway, listener]: [usize; 2],
    pipeline: &Pipeline,
    expected: &[(&str, String)],
    mut on_message: impl FnMut(&str),
) {
    let address = ring.nodes[gateway].resp;
    let (mut connection, mut asker) = (connect(ring.nodes[listener].resp), connect(address));
    let mut subscriber = connection.as_pubsub();
    for channel in BTreeSet::from_iter(expected.iter().map(|(channel, _)| channel)) {
        subscriber.subscribe(channel).expect("a subscription");
        deadline::until("the broker has the subscription", secs(20), || {
            let counted = run(&mut asker, &format!("PUBSUB NUMSUB {channel}"));
            counted.ends_with(" 1]").then_some(())
        });
    }
    thread::scope(|scope| {
        scope.spawn(|| Client::dial(address).check(pipeline));
        for (channel, text) in expected {
            let message = subscriber.get_message().expect("a message");
            let got: String = message.get_payload().expect("a text");
            assert_eq!((message.get_channel_name(), &got), (*channel, text));
            on_message(text);
        }
    });
}

const ONE: &str = ":1\r\n";
