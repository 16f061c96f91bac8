//! Many subscribers of one node.

use std::thread;

use harness::hosts::Hosts;
use harness::resp::{Pipeline, Reply};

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
