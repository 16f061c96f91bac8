//! Measures the processor time on the threads of a ring's shards. It limits a large host, whose connections are on other
//! threads.

use anyhow::Result;
use http_client::metrics::{sum, values};

use crate::measure::{Figures, Measure};
use crate::subjects::admin;
use crate::subjects::subject::Running;

/// The busy seconds of all nodes since their start.
#[derive(Clone, Copy, Default)]
pub(super) struct Busy {
    shards: f64,
    threads: f64,
}

/// Returns zeros for a subject that is no ring.
pub(super) fn read(running: &Running) -> Result<Busy> {
    let mut busy = Busy::default();
    for address in running.ring().iter().flat_map(|it| it.admins()) {
        let page = admin::fetch(address, "/metrics")?;
        let shards = sum(&page, "chordite_shards").unwrap_or(0.0) as usize;
        let threads = || values(&page, "chordite_thread_busy_seconds_total");
        busy.shards += threads().take(shards).sum::<f64>();
        busy.threads += threads().sum::<f64>();
    }
    Ok(busy)
}

/// The figures for so many requests.
pub(super) fn since(first: Busy, running: &Running, requests: f64) -> Result<Figures> {
    let last = read(running)?;
    let (shards, threads) = (last.shards - first.shards, last.threads - first.threads);
    let mut figures = Figures::from([
        (Measure::ShardCpuPerRequest, shards * 1e6 / requests),
        (Measure::ShardCpuShare, shards / threads * 100.0),
    ]);
    figures.retain(|_, _| threads > 0.0);
    Ok(figures)
}
