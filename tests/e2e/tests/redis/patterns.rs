//! The broker's work on patterns is bounded.

use harness::builder::RingBuilder;
use harness::resp::{Client, Pipeline, bulk};

use super::{connect, run};

/// With 200 such patterns, each message took 600 million steps.
#[test]
fn costly_patterns_match_within_the_limit_or_the_call_is_refused() {
    let node = RingBuilder::new(1)
        .set(&["request_deadline = 15s"])
        .single();
    let (mut subscriber, client) = (
        Client::dial(node.plan.resp()),
        &mut connect(node.plan.resp()),
    );
    let pattern = |number: usize| format!("*{}{number:04}*", "a".repeat(1_000));
    let channel = |number: usize| format!("{}{number:04}", "a".repeat(4_092));
    let mut count = 0;
    let mut subscribe = |subscriber: &mut Client, command: &str, names: Vec<String>| {
        let mut pipeline = Pipeline::default();
        for name in names {
            count += 1;
            let reply = format!("*3\r\n{}{}:{count}\r\n", bulk(command), bulk(&name));
            pipeline.add(&[command, &name], &reply);
        }
        subscriber.check(&pipeline);
    };

    subscribe(
        &mut subscriber,
        "psubscribe",
        (0..200).map(pattern).collect(),
    );
    for number in [0, 7, 199] {
        assert_eq!(run(client, &format!("PUBLISH {} hi", channel(number))), "1");
        let words = ["pmessage", &pattern(number), &channel(number), "hi"].map(bulk);
        subscriber.expect(format!("*4\r\n{}", words.concat()).as_bytes());
    }

    subscribe(
        &mut subscriber,
        "psubscribe",
        (200..500).map(pattern).collect(),
    );
    let refusal = run(client, &format!("PUBLISH {} hi", channel(0)));
    assert!(refusal.contains("simpler patterns"), "{refusal}");
    assert_eq!(run(client, "PUBLISH news hi"), "0");

    // These replies also show that the refused message was not delivered.
    subscribe(
        &mut subscriber,
        "subscribe",
        (0..500).map(channel).collect(),
    );
    let refusal = run(client, &format!("PUBSUB CHANNELS {}", pattern(0)));
    assert!(refusal.contains("simpler patterns"), "{refusal}");
    assert_eq!(run(client, "PUBSUB NUMPAT"), "500");
}
