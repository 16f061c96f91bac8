//! Clients of Redis Cluster, which speak to the owner of each key.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::RangeFrom;
use std::path::Path;
use std::time::Instant;

use harness::builder::RingBuilder;
use harness::deadline::{self, secs};
use harness::process::Process;
use harness::ring::Ring;
use harness::skip::{SYSTEM_PYTHON, has_module, program};
use harness::{dht, http, workdir};
use proto::slot::Slot;
use redis::cluster::{ClusterClient, ClusterConnection, cluster_pipe};
use redis::cluster_routing::{MultipleNodeRoutingInfo, RoutingInfo};
use redis::{AsyncCommands as _, Connection, RedisResult};
use rustix::process::Signal;

use crate::redis::{connect, run};

/// The first and the last slot of each range, with the port of its node.
type Ranges = Vec<(u16, u16, u16)>;

pub(super) fn ranges(connection: &mut Connection) -> Ranges {
    type Node = (String, u16, String, Vec<String>);
    let slots: Vec<(u16, u16, Node)> = redis::cmd("CLUSTER")
        .arg("SLOTS")
        .query(connection)
        .expect("a list of slots");
    let shown = slots.into_iter();
    shown
        .map(|(first, last, node)| (first, last, node.1))
        .collect()
}

pub(super) fn all_nodes_name_the_same_owner_for_each_slot(ring: &Ring) {
    let mut connections: Vec<_> = ring.nodes.iter().map(|it| connect(it.cluster)).collect();
    let all = deadline::until("all nodes agree", secs(10), || {
        let mut all: Vec<Ranges> = connections.iter_mut().map(ranges).collect();
        all.dedup();
        (all.len() == 1).then(|| all.remove(0))
    });
    assert_eq!((all[0].0, all[all.len() - 1].1), (0, 16_383));
    assert!(all.windows(2).all(|pair| pair[0].1 + 1 == pair[1].0));
    let named: BTreeSet<u16> = all.iter().map(|range| range.2).collect();
    assert_eq!(named.len(), 3);

    for command in ["CLUSTER SLOTS", "CLUSTER SHARDS"] {
        let answers = BTreeSet::from_iter(connections.iter_mut().map(|it| run(it, command)));
        assert_eq!(answers.len(), 1, "{answers:?}");
    }

    let first = &mut connections[0];
    assert_eq!(run(first, "CLUSTER KEYSLOT {user}.name"), "5474");
    assert_eq!(
        run(first, "CLUSTER COUNTKEYSINSLOT 16384"),
        "ERR Invalid slot"
    );
    let (id, nodes) = (run(first, "CLUSTER MYID"), run(first, "CLUSTER NODES"));
    let (id, own) = (id.trim_matches('\''), ring.nodes[0].cluster);
    let line = format!("'{id} {own}@{} myself,master ", own.port());
    assert!(id.len() == 40 && nodes.starts_with(&line), "{id}: {nodes}");
    let shards = run(first, "CLUSTER SHARDS");
    for port in named {
        let own = all.iter().filter(|range| range.2 == port);
        let ends: Vec<_> = own.map(|it| format!("{} {}", it.0, it.1)).collect();
        let start = format!("[{}] 'nodes'", ends.join(" "));
        let mut listed = shards.split("['slots' ");
        let shard = listed.find(|shard| shard.starts_with(&start));
        let is_named = |shard: &str| shard.contains(&format!("'port' {port} "));
        assert!(shard.is_some_and(is_named), "{shards}");
    }
    let info = run(first, "INFO");
    assert!(info.contains("cluster_enabled:1") && info.contains("redis_mode:cluster"));
    let mut other = connect(ring.nodes[0].resp);
    let refused = "ERR This instance has cluster support disabled";
    assert_eq!(run(&mut other, "CLUSTER SLOTS"), refused);
}

/// A client that ignores the hint is served all the same.
pub(super) fn a_client_is_sent_to_the_owner_at_most_once_a_second(ring: &Ring) {
    let all = ranges(&mut connect(ring.nodes[0].cluster));
    let mut connection = connect(ring.nodes[0].cluster);
    let own = ring.nodes[0].cluster.port();
    let owner = |name: &str| {
        let slot = Slot::of_name(name.as_bytes()).number();
        let range = all.iter().find(|range| slot <= range.1);
        (slot, range.expect("all slots have an owner").2)
    };
    let names = (0..).map(|number| format!("moved{number}"));
    let (name, (slot, port)) = names
        .map(|name| (name.clone(), owner(&name)))
        .find(|(_, (_, port))| *port != own)
        .expect("two of three nodes are others");
    let (read, write) = (format!("GET {name}"), format!("SET {name} x"));
    let moved = format!("MOVED {slot} 127.0.0.1:{port}");
    assert_eq!(
        run(&mut connection, &write),
        "OK",
        "the first write is passed on"
    );
    // The node may have to look up the owner first, and serves the client meanwhile.
    let begun = Instant::now();
    deadline::until("the client is sent to the owner", secs(10), || {
        (run(&mut connection, &read) == moved).then_some(())
    });
    let answers: Vec<_> = (0..100).map(|_| run(&mut connection, &read)).collect();
    let hints = answers.iter().filter(|answer| **answer == moved).count();
    assert!(hints as u64 <= begun.elapsed().as_secs(), "{hints} hints");
    assert!(
        answers
            .iter()
            .all(|answer| *answer == moved || answer == "'x'")
    );
    let at: SocketAddr = format!("127.0.0.1:{port}").parse().expect("an address");
    let mut direct = connect(at);
    assert_eq!(run(&mut direct, &read), "'x'");
    let size = format!("CLUSTER COUNTKEYSINSLOT {slot}");
    assert_eq!(run(&mut direct, &size), "1");
}

#[test]
#[ignore = "long: several failovers"]
fn the_programs_of_redis_work_with_a_cluster_also_after_a_node_has_died() {
    let ring = RingBuilder::without_init(4).dev();
    let port = ring.nodes[1].cluster.port().to_string();
    let cli = |words: &[&str]| program("redis-cli", &[&["-c", "-p", &port], words].concat());
    let Some(stored) = cli(&["SET", "pear", "green"]) else {
        return;
    };
    assert_eq!(stored.stdout, "OK\n", "{}", stored.stderr);
    benchmark(&port);
    let others = ring.all_but(&[1]);
    ring.kill(ring.owner(&others, &dht::key("pear")));
    deadline::until("redis-cli reads the value", secs(30), || {
        (cli(&["GET", "pear"])?.stdout == "green\n").then_some(())
    });
    deadline::until("the map has no dead node", secs(10), || {
        (cli(&["CLUSTER", "NODES"])?.stdout.trim().lines().count() == 3).then_some(())
    });
    benchmark(&port);
}

fn benchmark(port: &str) {
    let load = [
        "--cluster",
        "-p",
        port,
        "-q",
        "-n",
        "10000",
        "-P",
        "16",
        "-t",
        "ping,set,get,incr,mset",
    ];
    if let Some(said) = program("redis-benchmark", &load) {
        let ended = said.stdout.matches("requests per second").count();
        assert!(
            ended >= 6 && !said.stderr.contains("Error"),
            "{}{}",
            said.stdout,
            said.stderr
        );
    }
}

/// Writes and reads the next values. Returns the addresses of the nodes that the client knows.
fn work(
    client: &mut ClusterConnection,
    numbers: &mut RangeFrom<u64>,
) -> RedisResult<BTreeSet<String>> {
    for number in numbers.take(100) {
        let key = format!("key {number}");
        redis::cmd("SET").arg(&key).arg(number).exec(client)?;
        let read: u64 = redis::cmd("GET").arg(&key).query(client)?;
        assert_eq!(read, number);
    }
    let all_nodes = RoutingInfo::MultiNode((MultipleNodeRoutingInfo::AllNodes, None));
    let answers = client.route_command(&redis::cmd("PING"), all_nodes)?;
    let answers: BTreeMap<String, String> = redis::from_redis_value(&answers)?;
    Ok(answers.into_keys().collect())
}

#[test]
fn redis_rs_follows_when_a_node_dies_and_when_one_joins() {
    let mut ring = RingBuilder::without_init(4).growing_to(5).dev();
    a_blocking_connection_survives_a_kill_and_follows_a_restart(&mut ring);
    ring.wait_whole(&ring.all());
    one_async_connection_of_redis_rs_survives_a_kill_and_follows_a_join(&ring);
}

fn a_blocking_connection_survives_a_kill_and_follows_a_restart(ring: &mut Ring) {
    let addresses: Vec<_> = ring.nodes.iter().map(|it| it.cluster.to_string()).collect();
    let all: BTreeSet<String> = addresses.iter().cloned().collect();
    let rest: BTreeSet<String> = addresses[..3].iter().cloned().collect();
    // The client connects to the first of these, which is the one that dies.
    let start = [3, 0].map(|index| format!("redis://{}/", addresses[index]));
    let client = ClusterClient::new(Vec::from(start)).expect("two addresses");
    let mut connection = client.get_connection().expect("a connection");

    let mut pipeline = cluster_pipe();
    for number in 0..10_000 {
        pipeline
            .cmd("INCR")
            .arg(format!("counter {}", number % 100));
    }
    let counts: Vec<u64> = pipeline.query(&mut connection).expect("all answers");
    assert!(counts.into_iter().eq((0..10_000).map(|at| at / 100 + 1)));

    let mut numbers = 0..;
    let mut use_all = |connection: &mut ClusterConnection| {
        deadline::until("the client uses all nodes", secs(30), || {
            (work(connection, &mut numbers).ok()? == all).then_some(())
        });
    };
    use_all(&mut connection);
    ring.kill(3);
    let mut after_kill = 0..;
    deadline::until("the client works without the node", secs(15), || {
        (work(&mut connection, &mut after_kill).ok()? == rest).then_some(())
    });
    ring.restart(3);
    ring.wait_ideal(&[0, 1, 2, 3], secs(30));
    use_all(&mut connection);
}

/// Unlike the blocking connection, this one needs no `MOVED` to ask for a new map.
fn one_async_connection_of_redis_rs_survives_a_kill_and_follows_a_join(ring: &Ring) {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().build().expect("a runtime");
    let start = [3, 0].map(|index| format!("redis://{}/", ring.nodes[index].cluster));
    let client = ClusterClient::new(Vec::from(start)).expect("two addresses");
    let connection = runtime.block_on(client.get_async_connection());
    let mut connection = connection.expect("a connection");
    let mut pipeline = redis::pipe();
    for _ in 0..10_000 {
        pipeline.incr("counter", 1);
    }
    let counts = runtime.block_on(pipeline.query_async::<Vec<u64>>(&mut connection));
    assert!(counts.expect("all answers").into_iter().eq(1..=10_000));
    let mut numbers = 0u64..;
    let mut count_nodes = async || -> RedisResult<usize> {
        for number in numbers.by_ref().take(100) {
            let () = connection.set(number, number).await?;
            assert_eq!(connection.get::<_, u64>(number).await?, number);
        }
        let all = RoutingInfo::MultiNode((MultipleNodeRoutingInfo::AllNodes, None));
        let answers = connection.route_command(&redis::cmd("PING"), all).await?;
        Ok(answers.as_map_iter().map_or(0, Iterator::count))
    };
    let mut expect_nodes = |count, limit| {
        deadline::until(&format!("the client uses {count} nodes"), limit, || {
            (runtime.block_on(count_nodes()).ok()? == count).then_some(())
        });
    };
    expect_nodes(4, secs(10));
    ring.kill(3);
    expect_nodes(3, secs(15));
    // The new node has an address that the client has never seen.
    let joiner = http::send(ring.page(), "POST /fleet", "\r\n").json();
    let admin = joiner["admin"].as_str().expect("the state of the new node");
    let admin = admin.parse().expect("an address");
    deadline::until("the new node is ready", secs(30), || {
        (http::get(admin, "/readyz", secs(5)).ok()?.status == 200).then_some(())
    });
    expect_nodes(4, secs(30));
}

/// Writes and reads until a node is known, or is not known any longer.
const PYTHON: &str = r#"
import signal, sys, time, redis
from redis.cluster import RedisCluster
signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGUSR1])
port, other, wanted = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3] == "joins"
client = RedisCluster(host="127.0.0.1", port=port, decode_responses=True)
def work():
    for i in range(300):
        client.set(f"k{i}", i)
        assert client.get(f"k{i}") == str(i)
    pipe = client.pipeline()
    for i in range(300):
        pipe.get(f"k{i}")
    assert pipe.execute() == [str(i) for i in range(300)]
work()
pipe = client.pipeline()
for i in range(10_000):
    pipe.set(f"p{i % 100}", i)
assert all(pipe.execute()) and client.get("p99") == "9999"
if redis.VERSION[0] >= 5:
    resp3 = RedisCluster(host="127.0.0.1", port=port, protocol=3)
    assert resp3.set("three", 3) and resp3.mget_nonatomic("three", "p99") == [b"3", b"9999"]
print("works", flush=True)
until = time.time() + 60
while (other in [node.port for node in client.get_nodes()]) != wanted:
    assert time.time() < until, client.get_nodes()
    try:
        work()
    except redis.RedisError as error:
        print(repr(error), flush=True)
# The map changes before all slots are claimed. The test sends a signal when they are.
signal.sigwait([signal.SIGUSR1])
work()
print("done", flush=True)
"#;

#[test]
#[ignore = "long: several failovers"]
fn redis_py_follows_when_a_node_dies_and_when_one_joins() {
    if !has_module("redis") {
        return;
    }
    // Version 4.3 finds no other node if that of slot 0 has died.
    follow_with_python(Path::new(""), false);
}

/// The version of the distribution may be too old for this.
#[test]
#[ignore = "long: fetches its tests"]
fn a_new_redis_py_survives_the_node_from_which_it_has_its_map() {
    let folder = workdir::create("redis-py-cluster");
    if super::redis_py::fetch(&folder) {
        follow_with_python(&folder, true);
    }
}

/// Kills a node and starts it again. Python looks for redis-py in `folder` first. If `kills_first`,
/// the node that dies is the first in the map, and the only one that the client knows at its start.
fn follow_with_python(folder: &Path, kills_first: bool) {
    let mut ring = RingBuilder::without_init(4).set(&["repair_delay=1s"]).dev();
    let first_port = ranges(&mut connect(ring.nodes[0].cluster))[0].2;
    let is_first = |index: &usize| ring.nodes[*index].cluster.port() == first_port;
    let victim = (0..4).find(|it| is_first(it) == kills_first).unwrap();
    let others = ring.all_but(&[victim]);
    let seed = if kills_first { victim } else { others[0] };
    let ports = [others[0], seed, victim].map(|index| ring.nodes[index].cluster.port().to_string());
    let [first, seed, last] = &ports;
    let start = |port: &str, what: &str| {
        let args = ["-c", PYTHON, port, last, what];
        let client = Process::start_with(SYSTEM_PYTHON.as_ref(), &args, |command| {
            command.env("PYTHONPATH", folder);
        });
        wait_for_line(&client, "works");
        client
    };
    let client = start(seed, "dies");
    ring.kill(victim);
    ring.wait_whole(&others);
    client.signal(Signal::USR1);
    wait_for_line(&client, "done");
    let client = start(first, "joins");
    ring.restart(victim);
    ring.wait_whole(&ring.all());
    client.signal(Signal::USR1);
    wait_for_line(&client, "done");
}

fn wait_for_line(client: &Process, word: &str) {
    let said = deadline::within(secs(60), || {
        client
            .stdout()
            .lines()
            .any(|line| line == word)
            .then_some(())
    });
    assert!(said.is_some(), "{}{}", client.stdout(), client.stderr());
}
