//! Tells how many synced writes the disk of a data folder allows, and what would raise that.
//!
//! A batch carries all writes that came while the one before it was in flight, so the time of a batch
//! decides the rate. If the volume limits its writes a second, that time grows with the shards.

use std::path::Path;
use std::time::Duration;

use files::config::Config;
use storage::wal::settings::SyncPolicy;

use super::probe::{self, FLIGHT_LEAST, ProbeError, Waits};
use super::{Finding, data};
use crate::print;

pub(super) fn examine(config: &Config) -> Vec<Finding> {
    let Some(dir) = config.data_dir.as_deref().map(data::nearest_existing) else {
        return Vec::new();
    };
    if let Some(why) = obstacle(config, &dir) {
        return vec![Finding::fine(SPEED, format!("not measured: {why}"))];
    }
    match probe::run(&dir, config.shards) {
        Ok(waits) => {
            let mut speed = speed(waits, config.shards);
            speed.detail.extend(caveat(&dir));
            vec![speed, write_rate(waits, config.shards)]
        }
        Err(ProbeError::Late) => vec![Finding::warn(
            SPEED,
            format!(
                "timed out after {} s waiting for synced writes",
                probe::TIME_MAX.as_secs()
            ),
            "the disk hangs or is very slow: check it, or choose a faster volume",
        )],
        Err(ProbeError::Failed(why)) => {
            vec![Finding::warn(SPEED, format!("not measured: {why}"), "")]
        }
    }
}

/// Why a measurement would be useless or harmful.
fn obstacle(config: &Config, dir: &Path) -> Option<&'static str> {
    let needed_bytes = probe::FILE_BYTES as u64 * u64::from(probe::flight(config.shards));
    // A running node must still find room for its next segment.
    let needed_bytes = needed_bytes + u64::from(config.segment_bytes);
    if config.fsync != SyncPolicy::Always {
        Some("only with fsync = always does a write wait for the disk")
    } else if data::free_bytes(dir).is_some_and(|free| free < needed_bytes) {
        Some("the disk is nearly full")
    } else {
        files::disk::volatility(dir).map(|_| "the folder is in memory")
    }
}

/// These file systems may skip the sync of a file without a name, since no restart would find it.
fn caveat(dir: &Path) -> Option<&'static str> {
    const BTRFS: u32 = 0x9123_683e;
    const ZFS: u32 = 0x2fc1_2fc1;
    matches!(rustix::fs::statfs(dir).ok()?.f_type as u32, BTRFS | ZFS)
        .then_some("; on btrfs and ZFS the log may be much slower than this")
}

fn speed(waits: Waits, shards: u8) -> Finding {
    let mut rounds = vec![(1, waits.alone), (FLIGHT_LEAST, waits.few)];
    rounds.extend((shards > FLIGHT_LEAST).then_some((shards, waits.all)));
    let round = |(flight, wait): (u8, Duration)| {
        let (rate, ms) = (per_second(flight.into(), wait), wait.as_secs_f64() * 1e3);
        match flight {
            1 => format!("{rate} synced writes a second alone ({ms:.2} ms each)"),
            _ => format!("{rate} with {flight} at once ({ms:.2} ms)"),
        }
    };
    let rounds: Vec<_> = rounds.into_iter().map(round).collect();
    Finding::fine(SPEED, rounds.join(", "))
}

fn write_rate(waits: Waits, shards: u8) -> Finding {
    let sets = |wait: Duration| per_second(CLIENTS, wait.mul_f64(BATCHES_PER_SET));
    let detail = format!(
        "with {}, the disk allows about {} SETs a second from {CLIENTS} clients",
        print::count(shards, "shard"),
        sets(waits.all)
    );
    let is_slower_than = |wait: Duration| waits.all >= wait.mul_f64(CLEAR_RATIO);
    if waits.all <= FAST_WAIT {
        Finding::fine(RATE, detail)
    } else if is_slower_than(waits.few) {
        Finding::warn(
            RATE,
            format!("{detail}, and {} with {FLIGHT_LEAST}", sets(waits.few)),
            "fewer shards would help, and so would a volume with more writes a second (IOPS)",
        )
    } else if is_slower_than(waits.alone) {
        let advice = "a volume with more writes a second (IOPS) would help, but fewer shards would gain little";
        Finding::warn(RATE, detail, advice)
    } else {
        let advice = "a volume with a lower latency would help, but fewer shards would gain little";
        Finding::warn(RATE, detail, advice)
    }
}

/// The rate of `count` events in each `period`, with the two digits that a short measurement supports.
fn per_second(count: u32, period: Duration) -> u64 {
    let rate = (f64::from(count) / period.as_secs_f64().max(1e-9)).round() as u64;
    let unit = 10_u64.pow(rate.max(10).ilog10() - 1);
    (rate + unit / 2) / unit * unit
}

const SPEED: &str = "disk speed";
const RATE: &str = "write rate";

/// Each of them waits for a reply before it sends the next request.
const CLIENTS: u32 = 48;
/// A write waits for the rest of the batch in flight, and then for its own. The owner and the replicas
/// do that at the same time.
const BATCHES_PER_SET: f64 = 1.5;
/// Up to this time of a write, the processors and the network matter as much as the disk.
const FAST_WAIT: Duration = Duration::from_millis(2);
/// A smaller difference between two rounds may be noise.
const CLEAR_RATIO: f64 = 1.3;

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    /// A volume that begins so many writes a second, and answers each after the latency.
    fn volume(rate: u32, latency_us: u64, shards: u8) -> Waits {
        let wait = |flight: u8| {
            (Duration::from_secs(flight.into()) / rate).max(Duration::from_micros(latency_us))
        };
        Waits {
            alone: wait(1),
            few: wait(FLIGHT_LEAST),
            all: wait(probe::flight(shards)),
        }
    }

    #[test]
    fn the_advice_names_the_limit_of_the_volume() {
        for (rate, latency_us, shards, sets, advice) in [
            // Three hosts on this volume took 8,600, 3,700 and 2,100 SETs a second.
            (1_000, 3_000, 1, "8000", "a volume with more writes"),
            (1_000, 3_000, 8, "4000", "fewer shards would help"),
            (1_000, 3_000, 16, "2000", "fewer shards would help"),
            (3_000, 1_000, 4, "24000", ""),
            (3_000, 1_000, 16, "6000", "fewer shards would help"),
            (16_000, 1_000, 16, "32000", ""),
            (16_000, 5_000, 64, "6400", "a volume with a lower latency"),
            (500_000, 50, 64, "250000", ""),
        ] {
            let finding = write_rate(volume(rate, latency_us, shards), shards);
            let is_right = finding.detail.contains(&format!("about {sets} SETs"))
                && finding.advice.starts_with(advice)
                && (finding.verdict == Verdict::Fine) == advice.is_empty();
            assert!(is_right, "{rate} {latency_us} {shards}: {finding:?}");
        }
    }

    #[test]
    fn the_lines_give_each_round_and_the_gain_of_fewer_shards() {
        let waits = volume(1_000, 3_000, 16);
        assert_eq!(
            speed(waits, 16).detail,
            "330 synced writes a second alone (3.00 ms each), 1000 with 4 at once (4.00 ms), \
             1000 with 16 at once (16.00 ms)"
        );
        assert!(write_rate(waits, 16).detail.ends_with("and 8000 with 4"));
        assert!(speed(waits, 4).detail.ends_with("4 at once (4.00 ms)"));
    }

    #[test]
    fn rates_have_two_digits_also_at_the_extremes() {
        let rates = [0, 7, 810, 400_000, 4_000_000].map(Duration::from_micros);
        let rates = rates.map(|it| per_second(1, it));
        assert_eq!(rates, [1_000_000_000, 140_000, 1_200, 3, 0]);
    }
}
