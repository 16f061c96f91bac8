//! A turn during which the last node of a ring stops gracefully and starts again, as in an upgrade.
//! Clients of the other nodes increment counters all the time, and retry after an error.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use harness::counting::{Clients, Outcome};
use harness::volume::Counts;

use super::{Findings, Given};
use crate::deadline;
use crate::measure::{Figures, Measure};
use crate::scenario::Load;
use crate::subjects::admin;
use crate::subjects::ring::Ring;
use crate::subjects::subject::Running;

pub(super) fn take(running: &mut Running, load: &Load, given: Given) -> Result<Findings> {
    let clients = start_clients(running, load, given)?;
    wait_served(&clients)?;
    let before = clients.take();
    let ring = running.ring_mut().context(NO_RING)?;
    let start = restart_last(ring)?;
    wait_calm(ring)?;
    wait_served(&clients)?;
    let tally = clients.take();
    let wrong = [&before.wrong[..], &tally.wrong].concat();
    ensure!(wrong.is_empty(), "wrong counts: {wrong:?}");
    let mut figures = Figures::from([(Measure::StartSeconds, start.as_secs_f64())]);
    if load.connections > 0 {
        figures.extend([
            (Measure::Slowest, tally.longest_wait().as_secs_f64() * 1e6),
            (Measure::Faults, tally.errors.len() as f64),
        ]);
    }
    let limits = tally.errors.into_iter().take(1).collect();
    Ok(Findings { figures, limits })
}

fn start_clients(running: &Running, load: &Load, given: Given) -> Result<Clients> {
    let nodes = running.ring().context(NO_RING)?.nodes();
    let others = nodes[..nodes.len() - 1].iter().cycle();
    let mut increments = Vec::new();
    for node in others.take(load.connections as usize) {
        let mut client = running.login().client(node.resp.parse()?)?;
        increments.push(move |key: &str| Outcome::of(client.ask(&[&["INCR", key]])));
    }
    Ok(Clients::start(&format!("turn{}", given.turn), increments))
}

fn wait_served(clients: &Clients) -> Result<()> {
    ensure!(
        clients.wait_all_keys(WITHIN),
        "keys are not served within {WITHIN:?}; the last error: {:?}",
        clients.take().errors.last()
    );
    Ok(())
}

/// Returns the time from the start of the node until it is ready. Waits for all copies, too.
fn restart_last(ring: &mut Ring) -> Result<Duration> {
    let last = ring.nodes().len() - 1;
    ring.order(last, "stop")?;
    let started = Instant::now();
    ring.order(last, "start")?;
    let admins = ring.admins();
    let is_ready = || admin::fetch(admins[last], "/readyz").ok();
    deadline::wait_calmly("readiness", WITHIN, READY_PAUSE, is_ready)?;
    let start = started.elapsed();
    let is_in_sync = |admin: &_| admin::fetch(*admin, "/readyz?level").is_ok();
    // The restarted node is the last one to be in sync, so the others are seldom disturbed.
    let are_in_sync = || admins.iter().rev().all(is_in_sync).then_some(());
    deadline::wait_calmly("all copies", WITHIN, IN_SYNC_PAUSE, are_in_sync)?;
    Ok(start)
}

/// A node that is ready may still prepare segments. Those writes belong to its restart.
fn wait_calm(ring: &Ring) -> Result<()> {
    let has_calm_window = || {
        let before = ring.volumes().counts();
        std::thread::sleep(WINDOW);
        let pairs = ring.volumes().counts().into_iter().zip(before);
        is_calm(&Vec::from_iter(
            pairs.map(|(now, before)| now.since(before)),
        ))
        .then_some(())
    };
    Ok(deadline::wait_until(
        "a calm volume",
        WITHIN,
        has_calm_window,
    )?)
}

/// Whether the last node has written hardly more than the others, which have the same clients.
fn is_calm(written: &[Counts]) -> bool {
    written.split_last().is_none_or(|(last, others)| {
        let most = others.iter().map(|it| it.bytes).max().unwrap_or(0);
        last.bytes <= most + CALM_BYTES_MAX
    })
}

const NO_RING: &str = "only a node can be restarted";
const WITHIN: Duration = Duration::from_secs(120);
const READY_PAUSE: Duration = Duration::from_millis(20);

/// The nodes look at all their slots for each answer, and must have time for clients.
const IN_SYNC_PAUSE: Duration = Duration::from_millis(250);

const WINDOW: Duration = Duration::from_secs(1);
const CALM_BYTES_MAX: u64 = 1 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_writes_of_clients_do_not_prolong_a_restart() {
        let of = |mib: [u64; 3]| {
            is_calm(&mib.map(|it| Counts {
                writes: 1,
                bytes: it << 20,
            }))
        };
        assert_eq!(
            [[0, 0, 0], [4, 5, 5], [4, 5, 9]].map(of),
            [true, true, false]
        );
        assert!(is_calm(&[]));
    }
}
