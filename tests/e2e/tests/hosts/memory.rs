//! The resident memory of a node whose values change their sizes.

use harness::deadline::{self, secs};
use harness::serve::Serve;
use harness::test_slots::Permit;
use harness::usage;

use super::backups::connect;

#[test]
#[ignore = "long: fills 1 GiB six times"]
fn freed_memory_is_reused_for_other_sizes_or_returned() {
    let _permit = Permit::whole_machine();
    let node = Serve::single(
        "memory",
        &["memory_max = 1GiB", "data_dir = data", "fsync = never"],
    );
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
