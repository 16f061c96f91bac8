//! Bounds on time beside faults that only the harness of the tests can make: a silent or frozen disk, a
//! cut between two hosts, and crashes of chosen neighbours. The disks and the cut need root.
//!
//! `cargo bench` fails if a bound is missed. With `-- --test` it does not judge the times.

use std::env;
use std::process::ExitCode;
use std::sync::atomic::AtomicU64;
use std::thread;
use std::time::{Duration, Instant};

use bench::runner::Runner;
use harness::builder::RingBuilder;
use harness::deadline::{self, millis, secs};
use harness::disk_ring::DiskRing;
use harness::pass_through::{Fault, PassThrough};
use harness::resp::{Client, Reply};
use harness::ring::Ring;
use harness::writer::{Mix, Writer};
use harness::{dht, mounts, namespace, workdir};
use proto::key::Key;
use proto::message::{Answer, Message, Request};

/// A name, a bound in seconds, and a measurement that is `None` if the machine cannot make it.
type Case = (&'static str, u64, fn() -> Option<Duration>);

const CASES: &[Case] = &[
    ("faults/silent_disk/io_uring", 1, || silent_disk("io_uring")),
    ("faults/silent_disk/epoll", 1, || silent_disk("epoll")),
    ("faults/hanging_disk/always", 6, || {
        hanging_disk("fsync = always")
    }),
    ("faults/hanging_disk/interval", 6, || {
        hanging_disk("fsync = interval")
    }),
    ("faults/hanging_disk/epoll", 6, || {
        hanging_disk("io_driver = epoll")
    }),
    ("faults/detour", 2, detour),
    ("faults/healing/1_of_2", 3, || Some(healing(2, 1))),
    ("faults/healing/1_of_8", 3, || Some(healing(8, 1))),
    ("faults/healing/2_of_8", 3, || Some(healing(8, 2))),
    ("faults/stop", 5, || Some(stop())),
    ("faults/maps", 5, || Some(maps())),
];

fn main() -> ExitCode {
    let is_judged = env::args().any(|it| it == "--bench") && env::args().all(|it| it != "--test");
    let filter = env::args().nth(1).filter(|it| !it.starts_with("--"));
    let filter = filter.unwrap_or_default();
    let mut code = ExitCode::SUCCESS;
    for (name, bound_s, measure) in CASES.iter().filter(|it| it.0.contains(&filter)) {
        let Some(took) = measure() else { continue };
        let verdict = if !is_judged {
            "not judged"
        } else if took < secs(*bound_s) {
            "ok"
        } else {
            if !Runner::from_environment().excuses(name) {
                code = ExitCode::FAILURE;
            }
            "SLOWER"
        };
        println!(
            "{name:<28} {:.3} s, bound {bound_s} s: {verdict}",
            took.as_secs_f64()
        );
    }
    code
}

/// The time of 3,000 reads while writes of other keys wait for the disk.
fn silent_disk(driver: &str) -> Option<Duration> {
    if mounts::is_skipped() {
        return None;
    }
    let disk = PassThrough::create(&workdir::create("backing"));
    let driver = format!("io_driver = {driver}");
    let settings = [
        &driver,
        "fsync = always",
        "request_deadline = 1s",
        "segment_bytes = 1MiB",
        "value_max = 64KiB",
    ];
    let node = RingBuilder::without_init(1).set(&settings);
    let mut node = node.durable(&disk.path().join("data"));
    node.start();
    let work = |writer: &mut Writer, unknown| {
        let end = deadline::Limit::new(secs(20));
        let worked = writer.work(&mut node.client(), &AtomicU64::new(0), |tally| {
            end.check("the writes end");
            tally.acknowledged < 1000 || tally.unknown < unknown
        });
        assert_eq!(worked, Ok(()), "the link stays open");
    };
    let [mut waiting, mut reading] = [1, 2].map(|seed| {
        let mix = Mix {
            keys: 3000,
            gets: 5,
            deletes: 5,
            value_bytes_max: 8000,
            depth: 32,
        };
        let mut writer = Writer::new(&format!("writer{seed}"), mix, seed);
        work(&mut writer, 0);
        writer
    });
    disk.set(Fault::Silence);
    work(&mut waiting, 32);
    let asked = Instant::now();
    reading.verify(&mut node.client());
    let took = asked.elapsed();
    disk.set(Fault::None);
    reading.judge();
    Some(took)
}

/// The time from the freeze of one of three disks until the end of the last request that fails or
/// stalls, through any host. The result is the longest of three runs, one for each host.
fn hanging_disk(setting: &str) -> Option<Duration> {
    let ring = DiskRing::plan(RingBuilder::new(3).set(&[setting]).alone())?.start();
    let outages = ring.disks.iter().map(|disk| {
        ring.hosts.wait_in_sync();
        let mut frozen = None;
        let trouble = ring.count_during(|| {
            deadline::pass(millis(500));
            frozen = Some((Instant::now(), disk.freeze()));
            deadline::pass(HANG_WATCHED);
        });
        let (since, _frozen) = frozen.expect("the event has run");
        trouble.ended_at.expect("some request met the hang") - since
    });
    outages.max()
}

/// The slowest write or read, from each node to each owner, after a cut between two of four nodes.
fn detour() -> Option<Duration> {
    if !namespace::are_available() {
        return None;
    }
    let settings = ["shards = 1", "data_dir = none"];
    let ring = RingBuilder::without_init(4).set(&settings);
    let ring = ring.bootstrappers(1).in_namespaces().start();
    let (switch, circle) = (ring.switch(), ring.circle());
    let all = circle.all();
    switch.inside(0, || circle.wait_whole(&all));
    switch.mute(0, 1);
    switch.mute(1, 0);
    let slowest = switch.everywhere(|via| {
        let mut client = ring.native(via);
        let ask = |owner: &usize| {
            let mut keys = (0..).map(|at| dht::key(&format!("{via} {at}")));
            let key = keys.find(|key| circle.owner(&all, key) == *owner);
            let key = Key::from_bytes(key.expect("every node owns some"));
            let asked = Instant::now();
            client.ask(&Message::Request(Request::put(key, 60, VALUE)), |answer| {
                let is_stored = matches!(answer, Message::Answer(Answer::Stored(_)));
                assert!(is_stored, "{answer:?}");
            });
            let written = Instant::now();
            client.ask(&Message::Request(Request::get(key)), |answer| {
                let is_read =
                    matches!(answer, Message::Answer(Answer::Value(it)) if it.value == VALUE);
                assert!(is_read, "{answer:?}");
            });
            written.elapsed().max(written - asked)
        };
        all.iter().map(ask).max()
    });
    slowest.into_iter().flatten().max()
}

/// The time from a crash of neighbours until the start of the last request that fails. Its bound
/// is three stabilise intervals.
fn healing(nodes: usize, crashes: usize) -> Duration {
    let settings = ["stabilize_interval=1s", "request_deadline=2s"];
    let ring = RingBuilder::without_init(nodes)
        .set(&settings)
        .alone()
        .dev();
    ring.wait_ideal(&ring.all(), secs(30));
    let victims = &ring.order(&ring.all())[..crashes];
    let live = ring.all_but(victims);
    let killed = Instant::now();
    victims.iter().for_each(|victim| ring.kill(*victim));
    let last_failure = |via: usize| {
        let (mut at, mut failed) = (Duration::ZERO, Duration::ZERO);
        while at < HEALING_WATCHED {
            at = killed.elapsed();
            let key = dht::key(&format!("{via} {at:?}"));
            let owner = ring.nodes[ring.owner(&live, &key)].p2p.to_string();
            let is_found = ring.lookup(via, &key, secs(12)) == Ok(owner);
            let mut client = ring.client(via);
            client.send(&dht::put(&key, VALUE));
            if client.read(&key).as_deref() != Some(VALUE) || !is_found {
                failed = at;
            }
            deadline::pass(millis(10));
        }
        failed
    };
    thread::scope(|scope| {
        let start = |via: usize| scope.spawn(move || last_failure(via));
        let clients: Vec<_> = live.iter().copied().map(start).collect();
        let failures = clients
            .into_iter()
            .map(|it| it.join().expect("every request ends"));
        failures.max().unwrap_or_default()
    })
}

/// The time from the end of a node that stops in order until the ring is ideal.
fn stop() -> Duration {
    let ring = RingBuilder::without_init(4).alone().dev();
    ring.wait_whole(&ring.all());
    ring.stop(3);
    let stopped = Instant::now();
    ring.wait_ideal(&[0, 1, 2], secs(30));
    stopped.elapsed()
}

/// How long the maps for cluster clients lag behind the ring, after a kill or a join.
fn maps() -> Duration {
    let settle = |ring: &Ring, live: &[usize]| {
        ring.wait_ideal(live, secs(30));
        let since = Instant::now();
        for node in live {
            let mut client = Client::new(ring.nodes[*node].cluster, secs(30));
            deadline::until("the map has the live nodes", secs(30), || {
                let Ok(Reply::Text(map)) = client.ask(&[&["CLUSTER", "NODES"]]) else {
                    return None;
                };
                (map.trim().lines().count() == live.len()).then_some(())
            });
        }
        since.elapsed()
    };
    let mut ring = RingBuilder::without_init(4).alone().dev();
    settle(&ring, &ring.all());
    ring.kill(3);
    let without = settle(&ring, &[0, 1, 2]);
    ring.restart(3);
    without.max(settle(&ring, &ring.all()))
}

const HANG_WATCHED: Duration = Duration::from_secs(10);
const HEALING_WATCHED: Duration = Duration::from_secs(5);
const VALUE: &[u8] = b"written";
