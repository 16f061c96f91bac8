//! Turns the writes that a subject's modelled volumes have counted during a turn into costs and figures.

use harness::volume;

use crate::report::costs::{Cost, Counts};
use crate::subjects::subject::Running;
use crate::subjects::volumes::Volumes;

/// The counts of each server's volume. It is empty for a subject on the local disk.
pub(super) fn read(running: &Running) -> Vec<volume::Counts> {
    running.volumes().map(Volumes::counts).unwrap_or_default()
}

pub(super) fn since(first: &[volume::Counts], running: &Running) -> Vec<volume::Counts> {
    let pairs = read(running).into_iter().zip(first);
    pairs.map(|(last, first)| last.since(*first)).collect()
}

/// The writes of all volumes for each of so many requests.
pub(super) fn of_requests(written: &[volume::Counts], requests: f64) -> Counts {
    let mut counts = Counts::new();
    for volume in written {
        *counts.entry(Cost::VolumeWrites).or_default() += volume.writes as f64 / requests;
        *counts.entry(Cost::VolumeKib).or_default() += volume.bytes as f64 / 1024.0 / requests;
    }
    counts
}

/// The MiB that the last node has written, which is the one that a turn restarts.
pub(super) fn of_restart(written: &[volume::Counts]) -> Option<f64> {
    Some(written.last()?.bytes as f64 / f64::from(1 << 20))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_count_all_volumes_and_a_restart_only_the_last() {
        let counts = |writes, mib: u64| volume::Counts {
            writes,
            bytes: mib << 20,
        };
        let written = [counts(100, 1), counts(156, 3)];
        let wanted = [(Cost::VolumeWrites, 0.5), (Cost::VolumeKib, 8.0)];
        assert_eq!(of_requests(&written, 512.0), Counts::from(wanted));
        assert_eq!((of_restart(&written), of_restart(&[])), (Some(3.0), None));
    }
}
