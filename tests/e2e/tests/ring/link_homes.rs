//! A link between two hosts ends at the shard that stores its records.

use harness::builder::RingBuilder;
use harness::certs::{Authority, Subject};
use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use harness::native::{Native, Own};
use harness::resp::{Client, Pipeline, Reply};
use harness::serve::Plan;
use harness::skip;
use proto::features;
use proto::key::Key;
use proto::message::{Message, Role};
use proto::peer::NodeName;

#[test]
fn among_hosts_with_equal_shards_no_append_is_mailed() {
    let hosts = start([3, 3, 3]);
    let circle = hosts.circle();
    // Each shard has one link to each peer, so one write shows the way of all its appends.
    for (owner, shard) in (0..3).flat_map(|owner| (0..3).map(move |shard| (owner, shard))) {
        let parcels = || [1, 2].map(|step| parcels(&hosts, (owner + step) % 3));
        let mut client = Client::dial(hosts.resp(owner));
        let mut keys = keys().filter(|it| Key::from_name(it).slot().shard(3) == shard);
        let is_owned =
            |it: &String| circle.owner(&[0, 1, 2], Key::from_name(it).as_bytes()) == owner;
        let key = keys.find(is_owned).expect("each shard owns keys");
        // The upkeep of the ring sends parcels too, now and then.
        let what =
            format!("a write of shard {shard} of host {owner} needs no mail on its replicas");
        deadline::until(&what, secs(30), || {
            let before = parcels();
            assert_eq!(
                client.ask(&[&["SET", &key, "1"]]).unwrap(),
                Reply::Text("OK".into())
            );
            (parcels() == before).then_some(())
        });
    }
}

#[test]
fn hosts_with_unequal_shards_store_all_copies() {
    let hosts = start([2, 4, 3]);
    for host in 0..3 {
        let mut pipeline = Pipeline::default();
        for key in keys() {
            pipeline.add(&["INCR", &key], &format!(":{}\r\n", host + 1));
        }
        Client::dial(hosts.resp(host)).check(&pipeline);
    }
}

#[test]
fn a_link_whose_home_is_full_stays_on_another_shard() {
    /// The links of a shard whose process may open few files.
    const LINKS_MAX: usize = 32;
    let Some(prlimit) = &skip::find("prlimit") else {
        return;
    };
    let (authority, mut plan) = (Authority::create("homes"), Plan::local("homes"));
    plan.settings = vec!["shards = 2".into()];
    plan.write(&authority);
    let mut node = plan.start_under(prlimit, &["--nofile=400:400"]);
    node.wait_ready();

    let name = NodeName::parse("127.0.0.1:1").unwrap();
    let pems = authority.issue(&Subject::node("homes", &name));
    let mut own = Own::new(pems, "homes", &name, Role::Node);
    let of_shard_0 = (0..64)
        .map(|bit| 1 << bit)
        .find(|it| features::dialling_shard(*it) == Some(0));
    own.hello.features |= features::of_node(2) & !features::FOUNDING_ID | of_shard_0.unwrap();
    let address = node.plan.name().as_str().parse().unwrap();
    let mut links = Vec::new();
    // The full shard refuses the links that the kernel gives to it.
    deadline::until(
        "the node has more links than their home takes",
        secs(30),
        || {
            links.extend(Native::dial(address, &own, None));
            links.retain_mut(|link| {
                let ping = link.send(&Message::Ping);
                link.receive(|id, _| (id == ping).then_some(())).is_ok()
            });
            (links.len() > LINKS_MAX).then_some(())
        },
    );
}

/// A write is acknowledged only when all hosts have it. One of them uses epoll.
fn start(shards: [u8; 3]) -> Hosts {
    let mut hosts = RingBuilder::new(3)
        .set(&["write_quorum = 3", "write_quorum_min = 3", "fsync = never"])
        .plan();
    for (plan, shards) in hosts.plans.iter_mut().zip(shards) {
        plan.settings.retain(|it| !it.starts_with("shards"));
        plan.settings.push(format!("shards = {shards}"));
    }
    hosts.plans[0] = hosts.plans[0].clone().set("io_driver = epoll");
    hosts.start(0..3);
    hosts.wait_in_sync();
    hosts
}

fn keys() -> impl Iterator<Item = String> {
    (0..500).map(|it| format!("key {it}"))
}

fn parcels(hosts: &Hosts, host: usize) -> u64 {
    hosts.metric(host, "chordite_mailbox_parcels_total")
}
