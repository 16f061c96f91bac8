//! A node is at its limit of threads, so io_uring cancels the disk operations that have to wait. The
//! node took that for a failed disk, and exited.

use harness::builder::RingBuilder;
use harness::certs::Authority;
use harness::deadline::{self, millis, secs};
use harness::disk_ring::DiskRing;
use harness::{binaries, skip};
use rustix::process::Signal;

#[test]
fn a_node_at_its_limit_of_threads_outlasts_a_short_freeze() {
    outlast_freeze(&[]);
}

#[test]
#[ignore = "long: a second ring"]
fn a_node_at_its_limit_of_threads_writes_and_syncs_the_page_cache() {
    outlast_freeze(&["fsync = interval"]);
}

fn outlast_freeze(settings: &[&str]) {
    let Some(mut ring) = start(settings) else {
        return;
    };
    let trouble = ring.count_during(|| {
        // Only a shard that has written a moment ago gives its next write to io_uring.
        deadline::until("the kernel cancels an operation", secs(120), || {
            deadline::pass(millis(200));
            let frozen = ring.disks[LIMITED].freeze();
            deadline::pass(millis(400));
            drop(frozen);
            let log = ring.hosts.running[&LIMITED].log();
            assert!(!log.contains("writes are refused"), "{log}");
            log.contains("which the disk thread repeats").then_some(())
        });
    });
    assert_eq!(trouble.errors.first(), None);
    ring.hosts.wait_in_sync();
    // This checks the exit code.
    ring.hosts.end([LIMITED], Signal::QUIT);
}

fn start(settings: &[&str]) -> Option<DiskRing> {
    runtime::check_io_uring().map_err(skip::because).ok()?;
    let setpriv = skip::find("setpriv")?;
    let mut ring = DiskRing::plan(RingBuilder::new(3).set(settings))?;
    let (hosts, authority) = (&mut ring.hosts, Authority::create("test"));
    hosts.plans.iter().for_each(|plan| plan.write(&authority));
    // The kernel keeps its first thread for good, so the limit comes before the ring's first writes.
    let node = hosts.plans[LIMITED]
        .clone()
        .start_under(&setpriv, AS_NOBODY);
    node.wait_log(&["serving"]);
    // Only the node's own user can lower its limit without a capability that containers lack.
    let pid = format!("--pid={}", node.process.pid());
    let limited = skip::program(
        "setpriv",
        &[AS_NOBODY, &["prlimit", "--nproc=1", &pid]].concat(),
    )?;
    assert_eq!(limited.code, Some(0), "{limited:?}");
    hosts.running.insert(LIMITED, node);
    for host in [0, 2] {
        hosts.launch(host, &binaries::chordite());
    }
    Some(ring.start())
}

const LIMITED: usize = 1;

/// The limit does not apply to root. The capability lets the node use the files of the test.
const AS_NOBODY: &[&str] = &[
    "--reuid=65534",
    "--inh-caps=+dac_override",
    "--ambient-caps=+dac_override",
    "--pdeathsig=KILL",
];
