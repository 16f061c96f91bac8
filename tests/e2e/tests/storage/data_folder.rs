//! The data folder of a real node. Values survive a restart with every I/O driver and every `fsync`
//! policy. Data of another node is refused. A node that still reads its log reports its progress
//! and accepts no clients.

use std::fs;
use std::io::ErrorKind;
use std::net::TcpStream;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::PathBuf;

use harness::certs::Authority;
use harness::deadline::{self, millis, secs};
use harness::dht::{self, Client, KeyBytes};
use harness::process::{Finished, Process};
use harness::rounds::sweep;
use harness::serve::{Plan, Serve};
use harness::{binaries, http, ports, workdir};
use rustix::process::Signal;

use crate::expect::expect_refusal;

#[test]
fn data_survives_kill_and_stop_with_every_driver_and_every_fsync() {
    for driver in ["auto", "epoll"] {
        for fsync in ["always", "interval", "interval(5)", "never"] {
            let settings = [
                &format!("io_driver = {driver}"),
                &format!("fsync = {fsync}"),
                "shards = 2",
            ];
            let mut node = durable(&settings);
            write(&mut node.client(), 0..50, 600);
            // A value that is served has at least been written to the file, and a kill does not
            // touch the page cache.
            for (signal, round) in [(Signal::KILL, 1), (Signal::TERM, 2)] {
                node = node.end(signal).start_ready();
                let mut client = node.client();
                expect_values(&mut client, 0..50 * round, 600);
                write(&mut client, 50 * round..50 * (round + 1), 600);
            }
            let status = node.handle().page("/status");
            // Compaction may have written some records a second time.
            let recovered = status.json()["recovery"]["records"].as_u64();
            assert!(recovered >= Some(100), "{driver} {fsync}: {recovered:?}");
        }
    }
}

#[test]
fn data_of_a_local_ring_is_found_by_the_next_one_in_the_folder() {
    let dir = workdir::create("data-of-dev").display().to_string();
    let first = ports::reserve(15);
    let at = |offset: u16| (first + offset).to_string();
    let (api, p2p, admin, resp, cluster) = (at(0), at(3), at(6), at(9), at(12));
    let nodes: u16 = sweep(2, 3);
    let count = nodes.to_string();
    let args = ["dev", "--nodes", &count, "--dir", &dir, "--api-port", &api];
    let others = [
        "--p2p-port",
        &p2p,
        "--admin-port",
        &admin,
        "--resp-port",
        &resp,
        "--cluster-port",
        &cluster,
    ];
    let args = [&args[..], &others].concat();
    let clients = || {
        let ports = (first..first + nodes).map(|port| format!("127.0.0.1:{port}"));
        ports.map(|address| Client::connect(address.parse().expect("an address")))
    };
    for round in 0..2 {
        let mut ring = Process::start(&binaries::chordite(), &args);
        deadline::until("dev says ready", secs(60), || {
            assert!(ring.status().is_none(), "dev ended: {}", ring.stderr());
            ring.stdout()
                .lines()
                .any(|line| line == "ready")
                .then_some(())
        });
        for mut client in clients() {
            if round == 0 {
                write(&mut client, 0..20, 100);
            } else {
                expect_values(&mut client, 0..20, 100);
            }
        }
        ring.signal(Signal::INT);
        let ended = ring.wait(secs(30));
        assert_eq!(ended.code, Some(0), "{}", ended.stderr);
        // All nodes end, so that it would be in vain to hand values over.
        for node in 0..nodes {
            let log = fs::read_to_string(format!("{dir}/node-{node}/log.txt")).expect("a log");
            let has_left = log.contains("left the ring");
            assert!(log.contains("stopped") && !has_left, "{log}");
        }
    }
}

#[test]
fn data_of_another_node_or_format_is_refused_and_left_alone() {
    let plan = durable(&[]).end(Signal::TERM);
    let manifest = data(&plan).join("manifest.json");
    let own = fs::read_to_string(&manifest).expect("a manifest");
    let foreign = own.replace(plan.name().as_str(), "10.0.0.1:7501");
    let other_ring = own.replace(&format!("\"{}\"", plan.ring), "\"elsewhere\"");
    let newer = own.replace("\"format\": 5", "\"format\": 6");
    for (text, words) in [
        (&foreign, "the data of node 10.0.0.1:7501"),
        (&other_ring, "data of the ring elsewhere"),
        (
            &newer,
            "format 6, this version reads formats 1 to 5: use the newer version",
        ),
        (&"{".to_owned(), "manifest.json cannot be parsed"),
    ] {
        assert_ne!(text, &own);
        fs::write(&manifest, text).expect("the folder is writable");
        expect_refusal(&serve(&plan), 3, &[&place_of(&plan, "data_dir"), words]);
        let left = fs::read_to_string(&manifest).expect("a manifest");
        assert_eq!(&left, text);
    }
    fs::remove_file(&manifest).expect("the folder is writable");
    expect_refusal(&serve(&plan), 3, &["no manifest.json"]);
    fs::write(&manifest, own).expect("the folder is writable");
    expect_values(&mut plan.start_ready().client(), 0..10, 100);
}

#[test]
fn data_in_use_is_refused_to_a_second_process() {
    let node = durable(&[]);
    let mut second = Plan::local("data");
    second.settings = node.plan.settings.clone();
    second.ports[0] = ports::reserve(1);
    second.write(&Authority::create("data"));
    let pid = format!("({})", node.process.pid());
    let words = [&place_of(&second, "data_dir"), "another process", &pid];
    expect_refusal(&serve(&second), 3, &words);
    expect_values(&mut node.client(), 0..10, 100);
}

#[test]
fn data_where_nothing_can_be_written_is_refused() {
    // The kernel's own file systems refuse new files even to root.
    for (folder, words) in [("/sys/kernel", "write lock"), ("/sys/data", "create it")] {
        let plan = Plan::local("data").set(&format!("data_dir = {folder}"));
        plan.write(&Authority::create("data"));
        let place = place_of(&plan, "data_dir");
        expect_refusal(&serve(&plan), 3, &[&place, folder, words]);
    }
}

#[test]
fn data_that_is_damaged_or_too_large_is_refused_with_its_place() {
    let plan = durable(&["value_max = 4000", "memory_max = 8MiB"]).end(Signal::TERM);
    let mut small = plan.clone();
    for setting in &mut small.settings {
        *setting = setting.replace("8MiB", "96KiB");
    }
    let node = plan.start_ready();
    // Write far more than the new limit: recovery may take a little more memory than `memory_max`.
    write(&mut node.client(), 0..700, 3000);
    let plan = node.end(Signal::TERM);
    fs::write(small.ini_path(), small.ini()).expect("the folder is writable");
    let place = place_of(&small, "memory_max");
    expect_refusal(
        &serve(&small),
        2,
        &[&place, "memory_max = 98304", "shard 0"],
    );
    fs::write(plan.ini_path(), plan.ini()).expect("the folder is writable");

    let segments = fs::read_dir(data(&plan).join("wal-0/shard-000")).expect("the shard's folder");
    let segments = segments.map(|entry| entry.expect("a segment").path());
    for segment in segments {
        // In segments without records this does no harm.
        let file = fs::OpenOptions::new().write(true).open(segment);
        let file = file.expect("a segment");
        file.write_all_at(&[0xda; 64 * 1024], 4096)
            .expect("a write");
    }
    let place = place_of(&plan, "data_dir");
    expect_refusal(
        &serve(&plan),
        6,
        &[&place, "shard 0: segment ", "is damaged"],
    );
}

#[test]
fn data_that_is_being_read_keeps_clients_out_and_shows_how_far_it_is() {
    let node = durable(&["ttl_max = 30d"]);
    // In one pipeline, a request could wait behind 95 MB and miss its deadline.
    for first in (10..1500).step_by(149) {
        write(&mut node.client(), first..first + 149, 64_000);
    }
    let mut node = node.end(Signal::TERM).start();
    let progress = recovering(&mut node);
    assert!(
        progress.contains(" %, ") && progress.contains("MB/s"),
        "{progress}"
    );
    // A node that is stopped while it reads its log has nothing to finish.
    let plan = node.end(Signal::TERM);

    let node = plan.start_ready();
    expect_values(&mut node.client(), 10..1500, 64_000);
    node.wait_log(&["recovered", "records=", "torn_bytes="]);
    let verbose = node.handle().page("/readyz?verbose");
    assert!(verbose.body.contains("[+] log writes"), "{}", verbose.body);
    let page = node.handle().page("/metrics");
    for name in [
        "wal_segments",
        "wal_used_bytes",
        "recovery_records_total",
        "wal_full",
    ] {
        assert!(page.body.contains(&format!("chordite_{name} ")), "{name}");
    }
}

/// Waits until the node reports that it reads its log, checks that it accepts no clients meanwhile,
/// and returns the reported line.
fn recovering(node: &mut Serve) -> String {
    let (admin, api) = (node.plan.admin(), node.plan.api());
    let ask = || {
        let reply = http::get(admin, "/readyz", secs(20)).ok()?;
        let line = reply.body.lines().next()?.to_owned();
        assert_ne!(
            reply.status, 200,
            "the node was ready before the test saw it recover"
        );
        line.starts_with("[-] recovering: shard 0 at ")
            .then_some(line)
    };
    // A fast machine reads the whole log within a few of the usual pauses.
    deadline::poll(secs(60), millis(2), || {
        ask()?;
        let refused = TcpStream::connect(api).err();
        // If the node still reads its log now, it was reading when it refused the connection.
        let line = ask()?;
        let refused = refused.expect("a node that reads its log accepts no clients");
        assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
        Some(line)
    })
    .expect("the node reads its log and accepts no clients")
}

/// A node with a data folder and ten values.
fn durable(settings: &[&str]) -> Serve {
    let mut plan = Plan::local("data").set("segment_bytes = 4MiB");
    let dir = format!("data_dir = {}/data", plan.dir.display());
    plan = plan.set(&dir);
    for setting in settings {
        let key = setting.split('=').next().unwrap_or_default();
        plan.settings.retain(|line| !line.starts_with(key));
        plan = plan.set(setting);
    }
    plan.write(&Authority::create("data"));
    let node = plan.start_ready();
    write(&mut node.client(), 0..10, 100);
    node
}

/// Writes values of `bytes` bytes under numbered keys and reads each of them: only a value that is
/// served has been acknowledged.
fn write(client: &mut Client, numbers: Range<usize>, bytes: usize) {
    for number in numbers.clone() {
        client.send(&dht::put(&key(number), &value(number, bytes)));
    }
    expect_values(client, numbers, bytes);
}

fn expect_values(client: &mut Client, numbers: Range<usize>, bytes: usize) {
    for number in numbers {
        let found = client.read(&key(number));
        assert!(found == Some(value(number, bytes)), "value {number}");
    }
}

fn key(number: usize) -> KeyBytes {
    dht::key(&format!("key {number}"))
}

fn value(number: usize, bytes: usize) -> Vec<u8> {
    let word = format!("{number} ").into_bytes();
    word.repeat(bytes.div_ceil(word.len()))[..bytes].to_vec()
}

fn data(plan: &Plan) -> PathBuf {
    plan.dir.join("data")
}

fn serve(plan: &Plan) -> Finished {
    let ini = plan.ini_path().display().to_string();
    Process::finish(&binaries::chordite(), &["serve", "-c", &ini], secs(20))
}

/// File and line of a setting, as error messages name them.
fn place_of(plan: &Plan, key: &str) -> String {
    let ini = plan.ini();
    let line = ini.lines().position(|line| line.starts_with(key));
    let line = line.expect("the setting is in the file") + 1;
    format!("node.ini:{line}")
}
