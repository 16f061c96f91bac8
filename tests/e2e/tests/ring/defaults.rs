//! Nodes whose files name neither a mode nor a data folder nor a rule for founding.

use std::fs;
use std::path::PathBuf;

use harness::certs::Authority;
use harness::deadline::{self, secs};
use harness::mounts::{self, Mount};
use harness::namespace::{self, Switch};
use harness::partitions::Partitions;
use harness::process::{Finished, Process};
use harness::resp::{Client, Reply};
use harness::serve::{Plan, Serve};
use harness::test_slots::Permit;
use harness::{binaries, http, ports};
use proto::id::Id;
use rustix::process::Signal;

#[test]
fn values_and_the_mode_survive_a_restart() {
    let _permit = Permit::take(1);
    let [plan] = plans();
    let node = plan.start_ready();
    assert_eq!(mode(&node), "refuse");
    assert_eq!(answer(&node, &["SET", "fruit", "apple"]), text("OK"));
    let split = ask(&node, &["MSET", "a", "1", "b", "2"]);
    assert!(is_error(&split, "CROSSSLOT"), "{split:?}");
    let plan = node.end(Signal::TERM);
    assert!(folder(&plan).is_dir());

    let node = start(plan.clone().set("minority = serve"));
    assert_eq!(answer(&node, &["GET", "fruit"]), text("apple"));
    node.end(Signal::TERM);
    let node = start(plan);
    assert_eq!(answer(&node, &["GET", "fruit"]), text("apple"));
    assert_eq!(mode(&node), "serve");
}

#[test]
fn a_node_in_memory_serves_and_writes_no_folder() {
    let _permit = Permit::take(1);
    let [plan] = plans();
    let node = start(plan.set("data_dir = none"));
    assert_eq!(answer(&node, &["SET", "fruit", "apple"]), text("OK"));
    assert_eq!(mode(&node), "serve");
    assert!(!folder(&node.plan).exists());
}

#[test]
fn only_a_named_folder_may_lie_in_memory() {
    if mounts::is_skipped() {
        return;
    }
    let (_permit, memory) = (Permit::take(1), Mount::tmpfs("32m"));
    let [mut plan] = plans();
    plan.dir = memory.path().into();
    plan.write(&Authority::create("test"));
    for command in [&["serve"][..], &["serve", "--check"], &["doctor"]] {
        let done = run(&plan, command);
        let said = done.stdout + &done.stderr;
        assert_eq!(done.code, Some(2), "{said}");
        assert!(said.contains("is on tmpfs") && said.contains("`data_dir = none`"));
    }
    assert!(!folder(&plan).exists());
    let node = start(plan.set("data_dir = data"));
    assert_eq!(answer(&node, &["SET", "fruit", "apple"]), text("OK"));
    node.end(Signal::TERM);
}

#[test]
fn a_password_closes_local_access() {
    let _permit = Permit::take(1);
    let [plan] = plans();
    let password = format!("requirepass = {}\n", Id::digest(&[b"secret"]));
    fs::write(plan.ini_path(), plan.ini() + &password).unwrap();
    let refused = run(&plan, &["serve"]);
    assert_eq!(refused.code, Some(2), "{refused:?}");
    assert!(refused.stderr.contains("add `local_clients = password`"));

    // Only in a namespace is the default port of the DHT API the test's own.
    if !namespace::are_available() {
        return;
    }
    let switch = Switch::create(1);
    let api = format!("api_address = {}\n", plan.api());
    fs::write(plan.ini_path(), plan.ini().replace(&api, "") + &password).unwrap();
    let mut node = plan.start_in(&switch.name(0));
    switch.inside(0, || {
        node.wait_ready();
        assert_eq!(node.handle().page("/kv/fruit").status, 401);
        assert!(std::net::TcpStream::connect("127.0.0.1:7401").is_err());
    });
}

#[test]
fn a_blank_host_that_starts_first_founds_no_ring() {
    let _permit = Permit::take(3);
    let nodes = ready(plans::<3>());
    assert_eq!(answer(&nodes[0], &["SET", "count", "1000"]), text("OK"));
    let [first, second, third] = nodes.map(|node| node.end(Signal::KILL));
    fs::remove_dir_all(folder(&first)).unwrap();
    fs::remove_file(first.log_path()).unwrap();
    let first = first.start();
    first.wait_log(&["starts no ring", "bootstrap_expect = all"]);
    assert!(is_error(&ask(&first, &["INCR", "unserved"]), ""));
    let _others = [second.start(), third.start()];
    assert_eq!(answer(&first, &["GET", "count"]), text("1000"));
}

#[test]
fn a_cut_grants_no_lock_twice() {
    let (_permit, partitions) = (Permit::take(3), Partitions::create());
    let nodes = ready(plans::<3>().map(|plan| plan.set(&partitions.setting())));
    let [alone, other, _] = &nodes;
    let name = alone.plan.at(1);
    partitions.cut([[&*name, "*"], ["*", &*name]]);
    alone.wait_log(&["is down"]);
    let locks = Vec::from_iter((0..20).map(|number| format!("lock{number}")));
    for lock in &locks {
        // An attempt that has failed may have taken the lock.
        answer(other, &["SET", lock, "other", "NX"]);
    }
    std::thread::scope(|scope| {
        for lock in &locks {
            scope.spawn(move || {
                let reply = ask(alone, &["SET", lock, "alone", "NX"]);
                assert!(is_error(&reply, ""), "{lock}: {reply:?}");
            });
        }
    });
    partitions.mend();
    for lock in &locks {
        assert_eq!(answer(alone, &["GET", lock]), text("other"));
    }
}

#[test]
fn a_blank_node_names_the_line_with_which_it_joins_a_ring_of_the_other_mode() {
    let _permit = Permit::take(2);
    for (of_ring, of_node, line) in [
        ("minority = serve", "", "minority = serve"),
        ("", "minority = serve", "minority = refuse"),
    ] {
        let [mut first, second] = plans();
        first.bootstrapper.clear();
        let first = start(first.set(of_ring));
        assert_eq!(answer(&first, &["SET", "fruit", "apple"]), text("OK"));
        let second = start(second.set(of_node));
        second.wait_log(&["to join that ring", &format!("`{line}`")]);
        assert_eq!(second.handle().page("/readyz").status, 503);
        let second = start(second.end(Signal::TERM).set(line));
        assert_eq!(answer(&second, &["GET", "fruit"]), text("apple"));
    }
}

#[test]
fn a_first_host_that_has_lost_its_mode_does_not_stay_a_second_ring() {
    let _permit = Permit::take(2);
    let [mut plan, mut second] = plans();
    plan.bootstrapper.clear();
    second.bootstrapper.truncate(1);
    let [first, second] = ready([plan.clone(), second].map(|it| it.set("minority = serve")));
    assert_eq!(answer(&first, &["SET", "fruit", "apple"]), text("OK"));
    first.end(Signal::TERM);
    fs::remove_dir_all(folder(&plan)).unwrap();
    for code in [2, 3] {
        let ended = start(plan.clone()).process.wait(secs(60));
        assert_eq!(ended.code, Some(code), "{ended:?}");
        assert!(ended.stderr.contains("add the line `minority = serve`"));
    }
    let first = start(plan.set("minority = serve"));
    deadline::until("the rings have merged", secs(60), || {
        let has = |node| ask(node, &["GET", "fruit"]) == text("apple");
        (http::get(first.plan.admin(), "/readyz", secs(2)).is_ok() && has(&first) && has(&second))
            .then_some(())
    });
}

#[test]
fn a_first_host_with_an_empty_folder_does_not_stay_a_second_ring() {
    let _permit = Permit::take(2);
    let [mut plan, mut second] = plans();
    plan.bootstrapper.clear();
    second.bootstrapper.truncate(1);
    let [first, second] = ready([plan.clone(), second]);
    assert_eq!(answer(&first, &["SET", "fruit", "apple"]), text("OK"));
    first.end(Signal::TERM);
    fs::remove_dir_all(folder(&plan)).unwrap();
    let ended = start(plan.clone()).process.wait(secs(60));
    assert_eq!(ended.code, Some(3), "{ended:?}");
    assert!(ended.stderr.contains("list those hosts in bootstrapper"));
    // The next start must not serve until a host dials it again.
    let second = second.end(Signal::TERM);
    let again = run(&plan, &["serve"]);
    assert_eq!(again.code, Some(3), "{again:?}");
    assert!(again.stderr.contains("delete the file `second-ring`"));
    let second = start(second);
    fs::remove_dir_all(folder(&plan)).unwrap();
    plan.bootstrapper = vec![second.plan.at(1)];
    assert_eq!(answer(&start(plan), &["GET", "fruit"]), text("apple"));
}

#[test]
fn a_lone_node_keeps_serving_when_a_later_ring_dials_it() {
    let _permit = Permit::take(2);
    let [first, mut second] = plans().map(|mut plan| {
        plan.bootstrapper.clear();
        plan
    });
    let first = start(first);
    assert_eq!(answer(&first, &["SET", "fruit", "apple"]), text("OK"));
    let mistaken = start(second);
    assert_eq!(answer(&mistaken, &["SET", "fruit", "pear"]), text("OK"));
    second = mistaken.end(Signal::TERM);
    second.bootstrapper = vec![first.plan.at(1)];
    let second = start(second);
    for node in [&first, &second] {
        node.wait_log(&["another founding"]);
    }
    let first = start(first.end(Signal::TERM));
    assert_eq!(answer(&first, &["GET", "fruit"]), text("apple"));
}

#[test]
fn another_peer_port_gives_a_node_no_empty_folder() {
    let _permit = Permit::take(1);
    let [plan] = plans();
    let plan = plan.start_ready().end(Signal::TERM);
    let address = format!("p2p_address=127.0.0.1:{}", ports::reserve(1));
    let refused = run(&plan, &["serve", "--set", &address]);
    assert_eq!(refused.code, Some(3), "{refused:?}");
    let found = format!("{} has the data of this node", folder(&plan).display());
    assert!(refused.stderr.contains(&found), "{refused:?}");
}

#[test]
fn the_doctor_warns_of_more_memory_than_the_host_has() {
    let [plan] = plans();
    let plan = plan.set("memory_max = 16TiB").set("fsync = never");
    fs::write(plan.ini_path(), plan.ini()).unwrap();
    let said = run(&plan, &["doctor"]).stdout;
    let is_warning = |line: &str| line.starts_with("warn") && line.contains("a full node takes");
    assert!(said.lines().any(is_warning), "{said}");

    // The unit of the service hides the rest of /proc.
    if mounts::is_skipped() {
        return;
    }
    let hidden = r#"mount -t proc -o subset=pid proc /proc && exec "$0" serve --check -c "$1""#;
    let mut check = std::process::Command::new("unshare");
    check.args(["--mount", "sh", "-c", hidden]);
    let done = check
        .args([binaries::chordite(), plan.ini_path()])
        .output()
        .unwrap();
    let said = String::from_utf8([done.stdout, done.stderr].concat()).unwrap();
    assert!(said.contains("a full node takes"), "{said}");
}

/// Hosts that list each other. Their files are written.
fn plans<const HOSTS: usize>() -> [Plan; HOSTS] {
    let authority = Authority::create("test");
    let plans = [(); HOSTS].map(|()| Plan::local("test").set("segment_bytes = 2MiB"));
    let names = Vec::from_iter(plans.iter().map(|it| it.at(1)));
    plans.map(|mut plan| {
        plan.is_in_memory = false;
        plan.bootstrapper.clone_from(&names);
        plan.write(&authority);
        plan
    })
}

fn start(plan: Plan) -> Serve {
    fs::write(plan.ini_path(), plan.ini()).unwrap();
    plan.start()
}

fn ready<const HOSTS: usize>(plans: [Plan; HOSTS]) -> [Serve; HOSTS] {
    let mut nodes = plans.map(start);
    nodes.iter_mut().for_each(Serve::wait_ready);
    for node in &nodes {
        node.handle().wait_in_sync(secs(60));
    }
    nodes
}

fn run(plan: &Plan, command: &[&str]) -> Finished {
    let ini = plan.ini_path().display().to_string();
    let args = [command, &["-c", &ini]].concat();
    Process::finish(&binaries::chordite(), &args, secs(60))
}

fn folder(plan: &Plan) -> PathBuf {
    plan.dir.join(format!("data-{}", plan.name().port()))
}

fn mode(node: &Serve) -> serde_json::Value {
    node.handle().page("/status").json()["minority"].clone()
}

/// A failed connection counts as an error.
fn ask(node: &Serve, command: &[&str]) -> Reply {
    let reply = Client::new(node.plan.resp(), secs(30)).ask(&[command]);
    reply.unwrap_or_else(|error| Reply::Error(error.to_string()))
}

/// Repeats a command until its reply is no error.
fn answer(node: &Serve, command: &[&str]) -> Reply {
    let answer = || Some(ask(node, command)).filter(|it| !is_error(it, ""));
    deadline::until(&format!("an answer to {command:?}"), secs(60), answer)
}

fn is_error(reply: &Reply, start: &str) -> bool {
    matches!(reply, Reply::Error(it) if it.starts_with(start))
}

fn text(text: &str) -> Reply {
    Reply::Text(text.into())
}
