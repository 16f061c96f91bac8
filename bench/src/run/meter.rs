//! Counts the costs of a ring's turn: from the metrics of its nodes, and packets from the kernel.
//!
//! A turn of requests counts only while its load is under way. Before that, the client asks each
//! host for its slots and opens its connections, which costs a large ring more than the load.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use http_client::metrics;

use crate::report::costs::{Cost, Counts};
use crate::subjects::admin;
use crate::subjects::ring::Ring;

/// A thread that reads the counters of a ring at the start and at the end of a load.
pub(super) struct Meter {
    stop: Sender<()>,
    thread: JoinHandle<Result<Metered>>,
}

/// The findings of a meter.
pub(super) struct Metered {
    pub(super) costs: Counts,
    /// `None` for an idle turn.
    pub(super) cpu_per_request_us: Option<f64>,
}

/// The counters of a ring at one moment.
struct Reading {
    /// The metrics of all nodes, one page after the other.
    pages: String,
    packets: f64,
    at: Instant,
}

impl Meter {
    /// Counts for each second, until it is stopped.
    pub(super) fn of_idle(ring: &Ring) -> Result<Self> {
        let (admins, is_synced) = (ring.admins(), syncs_each_batch(ring));
        let first = Reading::now(&admins)?;
        Ok(Self::spawn(move |stopped| {
            let _ = stopped.recv();
            let last = Reading::now(&admins)?;
            Ok(Metered {
                costs: last.costs_since(&first, is_synced, (last.at - first.at).as_secs_f64()),
                cpu_per_request_us: None,
            })
        }))
    }

    /// Waits for a load of the Redis protocol, and counts for each of its requests, at most for
    /// `length`. A request has so many `commands`.
    pub(super) fn of_requests(ring: &Ring, commands: usize, length: Duration) -> Result<Self> {
        let (admins, is_synced) = (ring.admins(), syncs_each_batch(ring));
        let asked = admins[0];
        let before = commands_at(asked)?;
        let idle_packets = packets_a_second()?;
        Ok(Self::spawn(move |stopped| {
            while commands_at(asked)? < before + COMMANDS_OF_START {
                let is_over = stopped.recv_timeout(POLL) != Err(RecvTimeoutError::Timeout);
                ensure!(!is_over, TOO_SHORT);
            }
            let end = Instant::now() + length;
            let first = Reading::now(&admins)?;
            let _ = stopped.recv_timeout(end.saturating_duration_since(Instant::now()));
            let last = Reading::now(&admins)?;
            let requests = last.growth_since(&first, COMMANDS) / commands as f64;
            ensure!(requests > 0.0, TOO_SHORT);
            let mut costs = last.costs_since(&first, is_synced, requests);
            let idle = idle_packets * (last.at - first.at).as_secs_f64();
            let packets = (last.packets - first.packets - idle).max(0.0);
            costs.insert(Cost::Packets, packets / requests);
            let cpu = last.growth_since(&first, "chordite_cpu_seconds_total");
            Ok(Metered {
                costs,
                cpu_per_request_us: Some(cpu * 1e6 / requests),
            })
        }))
    }

    pub(super) fn stop(self) -> Result<Metered> {
        drop(self.stop);
        joined(self.thread.join())
    }

    fn spawn(count: impl FnOnce(Receiver<()>) -> Result<Metered> + Send + 'static) -> Self {
        let (stop, stopped) = mpsc::channel();
        let thread = thread::spawn(move || count(stopped));
        Self { stop, thread }
    }
}

impl Reading {
    /// Asks all nodes at once, because a busy one is slow to answer.
    fn now(admins: &[SocketAddr]) -> Result<Self> {
        let pages: Result<String, _> = thread::scope(|scope| {
            let ask = |admin| scope.spawn(move || admin::fetch(admin, "/metrics"));
            let asked = Vec::from_iter(admins.iter().copied().map(ask));
            asked.into_iter().map(|it| joined(it.join())).collect()
        });
        Ok(Self {
            pages: pages?,
            packets: packets()?,
            at: Instant::now(),
        })
    }

    fn growth_since(&self, first: &Self, name: &str) -> f64 {
        let of = |it: &Self| metrics::sum(&it.pages, name).unwrap_or(0.0);
        of(self) - of(first)
    }

    /// The growth of the nodes' counters, divided by `divisor`, and their memory.
    fn costs_since(&self, first: &Self, is_synced: bool, divisor: f64) -> Counts {
        let before = counts(&first.pages, is_synced);
        let mut costs = counts(&self.pages, is_synced);
        for (cost, count) in &mut costs {
            *count = (*count - before.get(cost).unwrap_or(&0.0)) / divisor;
        }
        let resident = metrics::sum(&self.pages, "chordite_memory_resident_bytes");
        costs.extend(resident.map(|bytes| (Cost::MemoryMib, bytes / f64::from(1 << 20))));
        costs
    }
}

fn joined<T>(ended: thread::Result<T>) -> T {
    ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn commands_at(admin: SocketAddr) -> Result<f64> {
    Ok(metrics::sum(&admin::fetch(admin, "/metrics")?, COMMANDS).unwrap_or(0.0))
}

fn syncs_each_batch(ring: &Ring) -> bool {
    let mut settings = ring.settings().iter();
    settings.all(|(key, value)| key != "fsync" || value == "always")
}

/// The sums of the counters that the nodes have.
fn counts(pages: &str, syncs_each_batch: bool) -> Counts {
    let mut counts = BTreeMap::new();
    let durable_writes = syncs_each_batch.then_some((Cost::Syncs, "wal_batches"));
    for (cost, name) in COUNTERS.into_iter().chain(durable_writes) {
        if let Some(count) = metrics::sum(pages, &format!("chordite_{name}_total")) {
            *counts.entry(cost).or_default() += count;
        }
    }
    counts
}

/// The kernel counts for the whole machine, where idle rings send packets too.
fn packets_a_second() -> Result<f64> {
    let (before, start) = (packets()?, Instant::now());
    thread::sleep(IDLE_SAMPLE);
    Ok((packets()? - before) / start.elapsed().as_secs_f64())
}

/// The TCP segments that this machine has sent.
fn packets() -> Result<f64> {
    let snmp = std::fs::read_to_string(SNMP).context(SNMP)?;
    segments_sent(&snmp).with_context(|| format!("{SNMP} has no OutSegs"))
}

/// Each protocol has a line of names and a line of values.
fn segments_sent(snmp: &str) -> Option<f64> {
    let mut lines = snmp.lines().filter(|line| line.starts_with("Tcp:"));
    let mut pairs = lines.next()?.split(' ').zip(lines.next()?.split(' '));
    pairs.find(|(name, _)| *name == "OutSegs")?.1.parse().ok()
}

const SNMP: &str = "/proc/net/snmp";
const COMMANDS: &str = "chordite_resp_commands_total";
const TOO_SHORT: &str = "the load ended before its costs were counted: raise --seconds";

/// More commands than a client sends to a node before its load.
const COMMANDS_OF_START: f64 = 100.0;

const POLL: Duration = Duration::from_millis(20);
const IDLE_SAMPLE: Duration = Duration::from_millis(100);

const COUNTERS: [(Cost, &str); 5] = [
    (Cost::Mails, "mailbox_parcels"),
    (Cost::Wakes, "mailbox_wakes"),
    (Cost::Frames, "frames_received"),
    (Cost::Syncs, "wal_syncs"),
    (Cost::Leased, "store_leased_reads"),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_is_a_sync_only_if_it_is_written_durably() {
        let page = "chordite_wal_batches_total 20\nchordite_wal_syncs_total 1\n";
        let of_two_nodes = |is_synced| counts(&page.repeat(2), is_synced);
        assert_eq!(of_two_nodes(true), Counts::from([(Cost::Syncs, 42.0)]));
        assert_eq!(of_two_nodes(false), Counts::from([(Cost::Syncs, 2.0)]));
    }

    #[test]
    fn counters_are_divided_and_memory_is_not() {
        let reading = |parcels: u32| Reading {
            pages: format!(
                "chordite_mailbox_parcels_total {parcels}\n\
                 chordite_memory_resident_bytes 3145728\n"
            ),
            packets: 0.0,
            at: Instant::now(),
        };
        let costs = reading(70).costs_since(&reading(20), true, 100.0);
        let wanted = [(Cost::Mails, 0.5), (Cost::MemoryMib, 3.0)];
        assert_eq!(costs, Counts::from(wanted));
    }

    #[test]
    fn segments_are_found_by_the_name_of_their_column() {
        let snmp = "Ip: OutSegs\nIp: 1\nTcp: InSegs OutSegs OutRsts\nTcp: 5 7 9\n";
        assert_eq!(segments_sent(snmp), Some(7.0));
        assert_eq!(segments_sent("Tcp: OutSegs\n"), None);
    }
}
