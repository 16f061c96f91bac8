//! Command lines and configurations that name little, or flags without effect, work.

use std::fs;
use std::path::Path;

use harness::builder::RingBuilder;
use harness::certs::Authority;
use harness::deadline::secs;
use harness::namespace::{self, Switch};
use harness::process::{Finished, Process};
use harness::serve::{Plan, Serve};
use harness::{binaries, http};

#[test]
fn flags_without_effect_are_accepted() {
    let node = RingBuilder::new(1).single();
    let api = node.plan.api();
    let put = run(
        &binaries::chordite(),
        &format!("put k v --replication 2 --ttl 0 --address {api}"),
    );
    assert_eq!(put.code, Some(0), "{}", put.stderr);
    let get = run(&binaries::chordite(), &format!("get k -a {api}"));
    assert!(
        get.stdout == "v" && get.stderr.contains("expires never"),
        "{}",
        get.stderr
    );
    let load = run(
        &binaries::loadgen(),
        &format!("run -t {api} --replication 2 -n 10 -w 0"),
    );
    assert_eq!(load.code, Some(0), "{}", load.stderr);
}

#[test]
fn some_settings_need_not_fit_the_defaults_of_others() {
    for (key, value, status) in [
        ("segment_bytes", "256KiB", 200),
        ("ttl_default", "7d", 200),
        ("memory_max", "1MiB", 507),
    ] {
        let node = RingBuilder::new(1)
            .set(&["data_dir = data", &format!("{key} = {value}")])
            .single();
        node.wait_log(&["warn", key]);
        let put = |bytes: usize| {
            let rest = format!("Content-Length: {bytes}\r\n\r\n{}", "v".repeat(bytes));
            http::send(node.plan.admin(), "PUT /kv/k", &rest).status
        };
        assert_eq!((put(1 << 20), put(65_495)), (status, 200), "{key}");
        reloads_without_a_change(&node);
    }
}

#[test]
fn nodes_that_name_no_redis_ports_share_a_host() {
    if !namespace::are_available() {
        return;
    }
    let switch = Switch::create(1);
    let start = || {
        let plan = Plan::local("sparse");
        plan.write(&Authority::create("sparse"));
        let ini = plan
            .ini()
            .replace("resp_address", ";")
            .replace("cluster_address", ";");
        fs::write(plan.ini_path(), ini).unwrap();
        let mut node = plan.start_in(&switch.name(0));
        switch.inside(0, || node.wait_ready());
        node
    };
    let (_first, second) = (start(), start());
    for key in ["resp_address", "cluster_address"] {
        second.wait_log(&["warn", "in use", key]);
    }
    assert!(!second.wait_log(&["serving", "cluster="]).contains(":7701 "));
    switch.inside(0, || reloads_without_a_change(&second));
}

#[test]
fn the_dht_api_address_is_enough_to_put_and_get() {
    if !namespace::are_available() {
        return;
    }
    let switch = Switch::create(2);
    let plan = Plan {
        host: switch.address(0),
        ..Plan::local("sparse")
    };
    plan.write(&Authority::create("sparse"));
    fs::write(
        plan.ini_path(),
        plan.ini().replace(&plan.at(0), "0.0.0.0:7401"),
    )
    .unwrap();
    let mut node = plan.start_in(&switch.name(0));
    switch.inside(0, || node.wait_ready());
    let api = format!("--dht-api -a {}:7401", switch.address(0));
    let program = binaries::chordite().display().to_string();
    for (host, line, code, said) in [
        (1, format!("put k pear {api}"), 0, "stored 4 bytes"),
        (1, format!("get k {api}"), 0, "pear"),
        (1, format!("get other {api}"), 1, "absent"),
        (1, format!("del k {api}"), 2, "admin address"),
        (1, format!("put k v --ttl 1d {api}"), 2, "65535"),
        (1, format!("get k -a {}", node.plan.at(1)), 5, "--identity"),
        (0, "get k --dht-api".to_owned(), 0, "pear"),
    ] {
        let name = switch.name(host);
        let args = ["netns", "exec", &name, &program]
            .into_iter()
            .chain(line.split(' '));
        let done = Process::finish(Path::new("ip"), &Vec::from_iter(args), secs(30));
        let text = done.stdout + &done.stderr;
        assert!(
            done.code == Some(code) && text.contains(said),
            "{line}: {text}"
        );
    }
}

fn reloads_without_a_change(node: &Serve) {
    let reply = http::send(node.plan.admin(), "POST /reload", "\r\n");
    assert!(
        reply.status == 200 && !reply.body.contains("restart"),
        "{}",
        reply.body
    );
}

fn run(program: &Path, line: &str) -> Finished {
    Process::finish(program, &Vec::from_iter(line.split(' ')), secs(30))
}
