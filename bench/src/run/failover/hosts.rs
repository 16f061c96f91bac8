//! The ring of the scenario, and its events. The clients use node 0, which always runs.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use harness::counting::Outcome;
use harness::resp;

use super::connections::Connections;
use super::event::{Event, Witness};
use crate::binaries::Binaries;
use crate::deadline;
use crate::subjects::admin;
use crate::subjects::ring::{self, Ring, RingNode, RingOptions};

#[derive(Debug)]
pub(super) struct Hosts {
    ring: Ring,
    /// The number of the sixth node, while there is one.
    guest: Option<usize>,
}

impl Hosts {
    pub(super) fn start(binaries: &Binaries, folder: &Path) -> Result<Self> {
        let options = RingOptions {
            nodes: HOSTS,
            shards: 1,
            settings: vec![("reads".into(), "leased".into())],
            ..RingOptions::default()
        };
        let ring = Ring::start(binaries, folder, &options)?;
        Ok(Self { ring, guest: None })
    }

    pub(super) fn about(&self) -> Result<String> {
        Ok(format!("{NAME}: {}, default timeouts", self.ring.about()?))
    }

    /// The frames that all hosts receive from the start of a sixth one until the ring is quiet
    /// again, without those of an idle ring in the same time. The host then leaves.
    pub(super) fn frames_of_join(&mut self) -> Result<f64> {
        let (before, idle_rate) = self.wait_quiet()?;
        let began = Instant::now();
        self.join()?;
        let (after, _) = self.wait_quiet()?;
        let idle = idle_rate * began.elapsed().as_secs_f64();
        self.leave()?;
        Ok((after - before - idle).max(0.0))
    }

    /// Goes through all events. Each round has another victim.
    pub(super) fn round(&mut self, round: u32, hold: Duration) -> Result<Vec<Event>> {
        let victim = 1 + round as usize % usize::from(HOSTS - 1);
        let address: SocketAddr = self.ring.nodes()[0].resp.parse()?;
        let mut witness = Witness::start(NAME, &format!("round{round}"), hold, || {
            let mut client = resp::Client::new(address, PATIENCE);
            move |key: &str| Outcome::of(client.ask(&[&["INCR", key]]))
        })?;
        witness.admin = Some(self.ring.nodes()[0].admin);
        let _reader = keep_leases(address, &mut witness.readers);
        witness.see("rest", || Ok(()))?;
        for [fault, order, mending, order_back] in FAULTS {
            witness.see(fault, || Ok(self.ring.order(victim, order)?))?;
            witness.see(mending, || {
                self.ring.order(victim, order_back)?;
                self.wait_in_sync()
            })?;
        }
        witness.see("join", || self.join())?;
        witness.see("leave", || self.leave())?;
        Ok(witness.events)
    }

    pub(super) fn stop(self) -> Result<()> {
        Ok(self.ring.stop()?)
    }

    fn join(&mut self) -> Result<()> {
        self.guest = Some(self.ring.add()?);
        self.wait_in_sync()
    }

    fn leave(&mut self) -> Result<()> {
        let guest = self.guest.take().context("no host has joined")?;
        self.ring.order(guest, "leave")?;
        self.wait_in_sync()
    }

    fn members(&self) -> Vec<RingNode> {
        let numbers = (0..usize::from(HOSTS)).chain(self.guest);
        numbers.map(|it| self.ring.nodes()[it].clone()).collect()
    }

    fn wait_in_sync(&self) -> Result<()> {
        let members = self.members();
        let is_in_sync = |node: &RingNode| admin::fetch(node.admin, "/readyz?level").is_ok();
        // The newest node is the last one to be ready, so the others are seldom disturbed.
        let are_in_sync = || members.iter().rev().all(is_in_sync).then_some(());
        Ok(deadline::wait_calmly(
            "all copies",
            IN_SYNC_WITHIN,
            PAUSE,
            are_in_sync,
        )?)
    }

    /// Waits until the rate of frames has stopped falling. Returns their count and that rate.
    fn wait_quiet(&self) -> Result<(f64, f64)> {
        let members = self.members();
        let frames = || ring::metric_of(&members, FRAMES)?.context("the nodes count no frames");
        let (mut count, mut rate) = (frames()?, f64::INFINITY);
        for _ in 0..WINDOWS_MAX {
            std::thread::sleep(WINDOW);
            let (count_before, rate_before) = (count, rate);
            count = frames()?;
            rate = (count - count_before) / WINDOW.as_secs_f64();
            if rate >= rate_before * 0.8 && rate <= rate_before * 1.25 {
                break;
            }
        }
        Ok((count, rate))
    }
}

/// Reads keys of all hosts until the result is dropped. Without reads no host would have a lease, and
/// a failover would wait for no promise.
fn keep_leases(address: SocketAddr, readers: &mut Connections) -> Sender<()> {
    let (running, ended) = mpsc::channel();
    let (mut client, mut numbers) = (resp::Client::new(address, PATIENCE), 0_u64..);
    let mut read = readers.watch(move |prefix: &str| {
        let keys = numbers.by_ref().take(READ_KEYS);
        let keys = Vec::from_iter(keys.map(|it| format!("{prefix}-{it}")));
        let words = ["MGET"].into_iter().chain(keys.iter().map(String::as_str));
        match client.ask(&[&Vec::from_iter(words)]) {
            Ok(resp::Reply::List(_)) => Outcome::Done,
            other => Outcome::Refused(format!("{other:?}")),
        }
    });
    std::thread::spawn(move || {
        while ended.recv_timeout(READ_PAUSE) == Err(RecvTimeoutError::Timeout) {
            read("read");
        }
    });
    running
}

pub(super) const NAME: &str = "chordite";

/// The name of an event and its order to `chordite dev`, then the same for the way back.
const FAULTS: [[&str; 4]; 3] = [
    ["stop", "stop", "start", "start"],
    ["kill", "kill", "restart", "start"],
    ["silence", "pause", "healing", "resume"],
];

const READ_PAUSE: Duration = Duration::from_millis(10);
const READ_KEYS: usize = 20;
const HOSTS: u16 = 5;
const FRAMES: &str = "chordite_frames_received_total";

/// Longer than a node takes to answer with an error.
const PATIENCE: Duration = Duration::from_secs(20);
const IN_SYNC_WITHIN: Duration = Duration::from_secs(120);
const PAUSE: Duration = Duration::from_millis(250);

/// Long enough to contain the periodic work of an idle ring.
const WINDOW: Duration = Duration::from_secs(2);
const WINDOWS_MAX: u32 = 15;
