//! A subscriber gets every acknowledged message, or its connection ends.

use std::path::Path;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use harness::process::{self, Process};
use harness::resp::{Client, Reply};
use harness::{binaries, namespace, released, skip, workdir};
use rustix::process::Signal;

use super::libraries::fetch_python_packages;

#[test]
fn subscribers_stay_through_a_planned_stop_of_the_broker_and_are_closed_after_a_loss() {
    let mut hosts = RingBuilder::new(3).start();
    let broker = broker(&hosts);
    let [one, other] = [1, 2].map(|it| (broker + it) % 3);
    let mut subscribers = [one, other].map(|host| subscribe(&hosts, host, "news"));
    let mut all_get = |hosts: &Hosts, text: &str| {
        assert_eq!(publish(hosts, other, text), 2);
        for subscriber in &mut subscribers {
            assert_eq!(next(subscriber).as_deref(), Some(text));
        }
    };
    hosts.end([broker], Signal::TERM);
    all_get(&hosts, "handed over");
    hosts.start([broker]);
    hosts.wait_in_sync();
    all_get(&hosts, "handed back");

    // The broker gives up a paused host, and acknowledges messages without it.
    let pid = hosts.running[&one].process.pid();
    process::pause(pid);
    let mut acknowledged = 1;
    while publish(&hosts, other, "missed") == 2 {
        acknowledged += 1;
    }
    process::signal(pid, Signal::CONT);
    let [paused, bystander] = &mut subscribers;
    assert!(std::iter::from_fn(|| next(paused)).count() < acknowledged);
    assert!((0..acknowledged).all(|_| next(bystander).is_some()));
    hosts.wait_in_sync();

    let mut sentinel = subscribe(&hosts, other, "+switch-master");
    hosts.kill([broker]);
    assert_eq!(next(bystander), None);
    hosts.running[&other]
        .wait_log(&["closing subscribers, because they may have missed a message"]);
    sentinel.send(b"PING\r\n").unwrap();
    while sentinel.receive().unwrap()
        != Reply::List(["pong", ""].map(|it| Reply::Text(it.into())).into())
    {}
}

/// Regression: the script was answered, and its message dropped.
#[test]
fn a_script_whose_message_is_not_published_gets_an_error() {
    let node = RingBuilder::new(1)
        .set(&["request_deadline=15s", "cross_slot_multi=split"])
        .single();
    let [client, subscriber] = &mut [(); 2].map(|()| Client::dial(node.plan.resp()));
    // The broker refuses a message whose patterns take too long to match.
    for number in 0..500 {
        let pattern = format!("*{}{number:04}*", "a".repeat(1_000));
        subscriber.ask(&[&["PSUBSCRIBE", &pattern]]).unwrap();
    }
    let script = "redis.call('incr', 'runs') redis.call('publish', ('a'):rep(4096), 'hi') return 1";
    for commands in [
        &[&["EVAL", script, "1", "runs"][..]][..],
        &[&["EVAL", script, "0"]],
        &[&["MULTI"], &["EVAL", script, "1", "runs"], &["EXEC"]],
        &[
            &["MULTI"],
            &["GET", "other"],
            &["EVAL", script, "1", "runs"],
            &["EXEC"],
        ],
    ] {
        let reply = format!("{:?}", client.ask(commands).unwrap());
        assert!(
            reply.contains("Error(\"TIMEOUT the command has run"),
            "{reply}"
        );
    }
    assert_eq!(
        client.ask(&[&["GET", "runs"]]).unwrap(),
        Reply::Text("4".into())
    );
}

#[test]
#[ignore = "long: builds a release"]
fn messages_pass_between_this_version_and_the_release_with_either_as_the_broker() {
    let Some(old) = released::chordite() else {
        return;
    };
    for old_host in 0..3 {
        let mut hosts = RingBuilder::new(3).plan();
        hosts.launch(old_host, &old);
        hosts.start((0..3).filter(|it| *it != old_host));
        hosts.wait_in_sync();
        let mut subscribers = [0, 1, 2].map(|host| subscribe(&hosts, host, "news"));
        // The texts are longer than all windows together.
        for number in 0..30 {
            let text = format!("{number:5}").repeat(100_000);
            assert_eq!(publish(&hosts, number % 3, &text), 3);
            assert!(
                subscribers
                    .iter_mut()
                    .all(|it| next(it).as_ref() == Some(&text))
            );
        }
    }
}

/// Celery reads a stored result only when a message tells it to, or after it has connected again.
#[test]
#[ignore = "long: fetches Celery"]
fn celery_gets_all_results_through_a_pause_and_through_a_cut() {
    let folder = workdir::create("celery");
    if !namespace::are_available() || !fetch_python_packages(&folder, &["celery[redis]==5.5.3"]) {
        return;
    }
    let hosts = RingBuilder::new(3).in_namespaces().start();
    let script = binaries::workspace_dir().join("tests/e2e/tests/redis/libraries/results.py");
    // Each host has the waiting client in turn, and so does the broker.
    for (waiter, is_cut) in (0..3).flat_map(|it| [(it, false), (it, true)]) {
        let start = |role: &str, host: usize| {
            let (name, port) = (
                hosts.switch().name(host),
                hosts.resp(host).port().to_string(),
            );
            let (script, run) = (script.display().to_string(), format!("{waiter}-{is_cut}"));
            let args = [
                "netns",
                "exec",
                &name,
                skip::SYSTEM_PYTHON,
                &script,
                role,
                &port,
                &run,
            ];
            Process::start_with(Path::new("ip"), &args, |it| {
                it.env("PYTHONPATH", &folder);
            })
        };
        let says = |process: &Process, words: &str| {
            deadline::until(words, secs(120), || {
                process.stdout().contains(words).then_some(())
            });
        };
        let client = start("wait", waiter);
        says(&client, "subscribed");
        // The cut separates the client's host from the broker, or the broker from the worker's host.
        let other = Some(broker(&hosts)).filter(|it| *it != waiter);
        let others = [other.unwrap_or((waiter + 1) % 3)];
        let worker = start("store", others[0]);
        says(&client, "got 10\n");
        let pid = hosts.running[&waiter].process.pid();
        match is_cut {
            true => hosts
                .switch()
                .between(&[waiter], &others, namespace::Switch::mute),
            false => process::pause(pid),
        }
        deadline::pass(secs(3));
        match is_cut {
            true => hosts
                .switch()
                .between(&[waiter], &others, namespace::Switch::unmute),
            false => process::signal(pid, Signal::CONT),
        }
        for ended in [worker, client].map(|it| it.wait(secs(120))) {
            assert_eq!(
                ended.code,
                Some(0),
                "{waiter} {is_cut}: {}{}",
                ended.stdout,
                ended.stderr
            );
        }
        hosts.wait_in_sync();
    }
}

/// The host that serves slot 0, which has the key with an empty name.
fn broker(hosts: &Hosts) -> usize {
    hosts.circle().owner(&[0, 1, 2], &[0; 32])
}

fn subscribe(hosts: &Hosts, host: usize, channel: &str) -> Client {
    let mut client = Client::at(hosts.endpoint(host), secs(60));
    let reply = client.ask(&[&["SUBSCRIBE", channel]]);
    assert!(matches!(reply, Ok(Reply::List(_))), "{reply:?}");
    client
}

/// Returns the number of receivers.
fn publish(hosts: &Hosts, host: usize, text: &str) -> i64 {
    match Client::at(hosts.endpoint(host), secs(60)).ask(&[&["PUBLISH", "news", text]]) {
        Ok(Reply::Integer(count)) => count,
        other => panic!("{other:?}"),
    }
}

/// The text of the next message; `None` at the end of the connection. Silence fails the test.
fn next(subscriber: &mut Client) -> Option<String> {
    match subscriber.receive() {
        Ok(Reply::List(mut words)) => match words.pop() {
            Some(Reply::Text(text)) => Some(text),
            other => panic!("{other:?}"),
        },
        Err(error) if error.kind() != std::io::ErrorKind::WouldBlock => None,
        other => panic!("{other:?}"),
    }
}
