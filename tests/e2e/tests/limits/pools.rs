//! Pools of connections, which are idle most of the time.

mod http;

use std::net::SocketAddr;

use harness::certs::{Authority, Subject};
use harness::deadline::{self, secs};
use harness::hosts::Hosts;
use harness::native::{Native, Own};
use harness::process::Process;
use harness::resp::{OK, Pipeline, bulk};
use harness::serve::Plan;
use harness::skip;
use proto::key::Key;
use proto::message::{Answer, Message, Request, Role};
use proto::peer::NodeName;

use super::{authority, client};

/// Regression: they kept all of `buffers_max`, and were then closed.
pub(super) fn idle_redis_clients_give_their_buffers_back(hosts: &Hosts, count: usize) {
    let (value, mut long, mut short) = (
        "x".repeat(100_000),
        Pipeline::default(),
        Pipeline::default(),
    );
    long.add(&["SET", "pooled", &value], OK);
    long.add(&["GET", "pooled"], &bulk(&value));
    short.add(&["STRLEN", "pooled"], ":100000\r\n");
    let mut pool = Vec::from_iter((0..count).map(|_| client(hosts, 0)));
    pool.iter_mut().for_each(|it| it.check(&long));
    await_buffers(hosts, count * (16 << 10));

    let mut pipeline = Pipeline::default();
    (0..2_000).for_each(|_| pipeline.add(&["ECHO", &value[..1_000]], &bulk(&value[..1_000])));
    client(hosts, 0).check(&pipeline);
    pool.iter_mut().for_each(|it| it.check(&short));
    assert_eq!(hosts.metric(0, "chordite_api_displaced_total"), 0);
}

pub(super) fn idle_native_clients_give_their_buffers_back(hosts: &Hosts, count: usize) {
    let (key, value) = (Key::from_name("native"), vec![7; 100_000]);
    let mut pool = Vec::from_iter((0..count).map(|_| hosts.native(0)));
    for _ in 0..2 {
        for link in &mut pool {
            let [put, get] =
                [Request::put(key, 0, &value[..]), Request::get(key)].map(Message::Request);
            assert!(link.ask(&put, |it| matches!(it, Message::Answer(Answer::Stored(_)))));
            assert!(link.ask(
                &get,
                |it| matches!(it, Message::Answer(Answer::Value(found)) if found.value == value)
            ));
        }
        await_buffers(hosts, 0);
    }
}

/// Regression: each newcomer closed a connection in its handshake.
pub(super) fn all_https_requests_are_answered(https: SocketAddr, count: usize) {
    let Some(node) = skip::find("node") else {
        return;
    };
    let args = [
        "-e",
        AGENT,
        &format!("https://{https}/kv/absent"),
        &authority(),
        &count.to_string(),
    ];
    let said = Process::finish(&node, &args, secs(300));
    assert_eq!(
        said.stdout,
        format!("{{\"404\":{}}}\n", 2 * count),
        "{}",
        said.stderr
    );
}

/// Regression: idle clients kept all places, and new links were closed.
#[test]
fn an_idle_native_client_makes_room_for_a_peer() {
    /// The links of a shard whose process may open few files.
    const LINKS_MAX: usize = 32;
    let Some(prlimit) = &skip::find("prlimit") else {
        return;
    };
    let (authority, mut plan) = (Authority::create("pool"), Plan::local("pool"));
    plan.settings = vec!["shards = 1".into()];
    plan.write(&authority);
    let mut node = plan.start_under(prlimit, &["--nofile=400:400"]);
    node.wait_ready();
    let (name, address) = (
        NodeName::parse("127.0.0.1:1").unwrap(),
        node.plan.at(1).parse().unwrap(),
    );
    let dial = |subject, role| {
        let own = Own::new(authority.issue(&subject), "pool", &name, role);
        deadline::until("the node takes the link", secs(20), || {
            Native::dial(address, &own, None).ok()
        })
    };
    let _pool = [(); LINKS_MAX].map(|()| dial(Subject::client("pool", &name), Role::Client));
    assert!(
        dial(Subject::node("pool", &name), Role::Node)
            .ask(&Message::Ping, |it| matches!(it, Message::Pong))
    );
    node.wait_log(&["to make room for others"]);
    node.wait_log(&["the limit of open files", "peers=16"]);
}

fn await_buffers(hosts: &Hosts, bytes_max: usize) {
    deadline::until("the buffers are back", secs(30), || {
        (hosts.metric(0, "chordite_buffers_used_bytes") <= bytes_max as u64).then_some(())
    });
}

/// Each worker sends two requests in a row. It prints how often each outcome occurs. Without a shared context, an agent
/// computes for seconds between its connects and its first bytes. A pause stands for that, whatever the machine's speed.
const AGENT: &str = r#"
const https = require("https"), [url, ca, count] = process.argv.slice(1), outcomes = {};
const secureContext = require("tls").createSecureContext({ ca: require("fs").readFileSync(ca) });
const agent = new https.Agent({ keepAlive: true, secureContext });
const ask = () => new Promise((end) => https
  .get(url, { agent }, (it) => it.resume().on("end", () => end(it.statusCode)))
  .on("error", (it) => end(it.message))
).then((it) => outcomes[it] = (outcomes[it] ?? 0) + 1);
Promise.all(Array.from({ length: count }, () => ask().then(ask)))
  .then(() => console.log(JSON.stringify(outcomes)));
process.nextTick(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 2000));
"#;
