//! Bounds the peak memory of a node while many clients read or write values of 7 MB at once. The ring has
//! three hosts, with the settings of `chordite init` and the defaults under a limit of 512 MiB. Further
//! arguments select the lines that contain them. With `-- --test` the crowds are small, and nothing is judged.

use std::time::Instant;
use std::{env, fs};

use harness::builder::RingBuilder;
use harness::ring::crowd::{Crowd, READS, UNDER_512_MIB, WRITES};
use harness::usage;

fn main() {
    let (flags, names): (Vec<_>, Vec<_>) = env::args().skip(1).partition(|it| it.starts_with("--"));
    let is_full = flags == ["--bench"];
    let (all, mut highest_mib) = ([&READS[..], &WRITES].concat(), 0);
    for (clients, keys, ways) in [
        (100, 1, &all[..]),
        (1_000, 1, &READS[..2]),
        (300, 10, &READS[..2]),
    ] {
        let (clients, bytes) = if is_full {
            (clients, 7_000_000)
        } else {
            (6, 50_000)
        };
        let ring = RingBuilder::new(3).set(&UNDER_512_MIB).dev();
        let crowd = Crowd::store(&ring, keys, bytes);
        for way in ways {
            let name = format!("crowds/{clients} on {keys}/{way:?}");
            if !names.is_empty() && !names.iter().any(|it| name.contains(it)) {
                continue;
            }
            for node in &ring.nodes {
                fs::write(format!("/proc/{}/clear_refs", node.pid), "5")
                    .expect("a reset of the peak");
            }
            let start = Instant::now();
            crowd.run(*way, clients);
            let peaks = ring
                .nodes
                .iter()
                .map(|it| usage::peak_bytes(it.pid).expect("it runs") >> 20);
            let peaks = Vec::from_iter(peaks);
            println!("{name}: {:.1?}, peaks of {peaks:?} MiB", start.elapsed());
            highest_mib = peaks.into_iter().fold(highest_mib, u64::max);
        }
    }
    assert!(
        !is_full || highest_mib < 512,
        "{highest_mib} MiB exceed the limit"
    );
}
