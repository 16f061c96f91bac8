//! The resident memory of a node, with values that change their sizes and under a limit.

use harness::builder::RingBuilder;
use harness::certs::Authority;
use harness::deadline::{self, secs};
use harness::process::Process;
use harness::serve::Plan;
use harness::test_slots::Permit;
use harness::{binaries, namespace, skip, usage};

use super::backups::connect;

#[test]
#[ignore = "long: fills 1 GiB six times"]
fn freed_memory_is_reused_for_other_sizes_or_returned() {
    let _permit = Permit::whole_machine();
    let node = RingBuilder::new(1)
        .set(&["memory_max = 1GiB", "data_dir = data", "fsync = never"])
        .single();
    let (mut client, pid) = (connect(node.plan.resp()), node.process.pid());
    for length in [65_536, 20_000, 300, 4_096, 1 << 20, 2_500] {
        let (value, batch, mut count) = (vec![1_u8; length], (4 << 20) / length, 0);
        let full = loop {
            let mut pipe = redis::pipe();
            for number in count..count + batch {
                pipe.set(format!("{length}:{number}"), &value);
            }
            count += batch;
            if let Err(error) = pipe.exec(&mut client) {
                break error;
            }
        };
        assert!(
            full.code() == Some("OOM") && count * length > 400 << 20,
            "{count}: {full}"
        );
        let peak_mib = usage::peak_bytes(pid).expect("the node runs") >> 20;
        println!("{count} values of {length} bytes: at most {peak_mib} MiB so far");
        assert!(peak_mib < 1_280 + 128);
        let most: Vec<_> = (0..count)
            .filter(|it| it % 10 != 0)
            .map(|it| format!("{length}:{it}"))
            .collect();
        for names in most.chunks(1_000) {
            redis::cmd("DEL")
                .arg(names)
                .exec(&mut client)
                .expect("deleted");
        }
    }
    deadline::until("memory is returned", secs(60), || {
        usage::resident_bytes(pid)
            .ok()
            .filter(|bytes| *bytes < 900 << 20)
    });
}

#[test]
fn a_full_node_with_unread_pipelines_stays_within_its_cgroup() {
    if !namespace::are_available() || skip::find("unshare").is_none() {
        return;
    }
    let _permit = Permit::take(2);
    let plan = Plan::local("limited")
        .set("data_dir = data")
        .set("fsync = never");
    plan.write(&Authority::create("limited"));
    let (program, ini) = (binaries::chordite(), plan.ini_path());
    for (file, setting, verdict, sizes) in [
        ("memory.max", "", "ok", "102 MiB of memory_max and 32 MiB"),
        ("memory.high", "", "ok", "102 MiB of memory_max and 32 MiB"),
        (
            "memory.max",
            "CHORDITE_MEMORY_MAX=32MiB",
            "ok",
            "and 102 MiB",
        ),
        (
            "memory.max",
            "CHORDITE_BUFFERS_MAX=64MiB",
            "warn",
            "up to 295 MiB",
        ),
    ] {
        let doctor = format!(
            "{setting} exec '{}' doctor -c '{}'",
            program.display(),
            ini.display()
        );
        let args = ["-m", "sh", "-ec", LIMITED, file, "sh", "-c", &doctor];
        let said = Process::finish("unshare".as_ref(), &args, secs(30));
        assert!(
            said.stdout
                .lines()
                .any(|it| it.starts_with(verdict) && it.contains(sizes)),
            "{file} {setting}: {}{}",
            said.stdout,
            said.stderr
        );
    }

    let mut node = plan.start_under(
        "unshare".as_ref(),
        &["-m", "sh", "-ec", LIMITED, "memory.max"],
    );
    node.wait_ready();
    let (mut client, value) = (connect(node.plan.resp()), vec![1_u8; 100_000]);
    let (count, full) = (0..2_000)
        .find_map(|key| {
            Some((
                key,
                redis::cmd("SET")
                    .arg(key)
                    .arg(&value)
                    .exec(&mut client)
                    .err()?,
            ))
        })
        .expect("the store fills up");
    assert!(
        full.code() == Some("OOM") && count >= 800,
        "{count}: {full}"
    );
    let mut pipe = redis::pipe();
    for key in 0..1_600 {
        pipe.get(key % 800);
    }
    let readers = [(); 2].map(|()| {
        let mut reader = connect(node.plan.resp());
        reader
            .send_packed_command(&pipe.get_packed_pipeline())
            .expect("sent");
        reader
    });
    node.wait_log(&["buffers_max has no room"]);
    let peak_mib = usage::peak_bytes(node.process.pid()).expect("the node runs") >> 20;
    println!("{count} values: at most {peak_mib} MiB");
    assert!(peak_mib < 256, "{peak_mib} MiB");
    drop(readers);
}

/// For a private mount namespace: mocks the cgroup file `$0` with `$LIMIT_BYTES` or 256 MiB, and runs
/// the other arguments.
pub(super) const LIMITED: &str = r#"
    mount -t tmpfs mock /sys/fs/cgroup
    echo max | tee /sys/fs/cgroup/memory.max > /sys/fs/cgroup/memory.high
    echo ${LIMIT_BYTES:-268435456} > /sys/fs/cgroup/$0
    exec "$@"
"#;
