//! A ring in which each host has a file system of its own, and clients that count in it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use crate::builder::RingBuilder;
use crate::deadline::{self, millis};
use crate::hosts::Hosts;
use crate::mounts::{self, Disk, Mount};
use crate::resp::{Client, Reply};
use crate::serve;
use crate::writer::OverOnDrop;

/// The fields are in the order in which they have to end.
pub struct DiskRing {
    pub hosts: Hosts,
    pub disks: Vec<Disk>,
    _images: Mount,
}

/// The trouble that clients have met.
#[derive(Debug, Default)]
pub struct Trouble {
    pub errors: Vec<String>,
    /// The end of the last request that failed, or took longer than half a second.
    pub ended_at: Option<Instant>,
}

impl DiskRing {
    /// Hosts that do not run yet; `None` if this machine cannot mount their disks.
    #[must_use]
    pub fn plan(builder: RingBuilder) -> Option<Self> {
        if mounts::is_skipped() {
            return None;
        }
        let (mut hosts, images, mut disks) = (builder.plan(), Mount::tmpfs("2g"), Vec::new());
        for (host, plan) in hosts.plans.iter_mut().enumerate() {
            let disk = Disk::create(&images.path().join(host.to_string()), DISK_BYTES);
            let line = format!("data_dir = {}/data", disk.path().display());
            serve::replace(&mut plan.settings, &line);
            disks.push(disk);
        }
        Some(Self {
            hosts,
            disks,
            _images: images,
        })
    }

    /// Starts the hosts that do not run, and waits for all copies.
    #[must_use]
    pub fn start(mut self) -> Self {
        let stopped = (0..self.hosts.plans.len()).filter(|it| !self.hosts.running.contains_key(it));
        self.hosts.start(Vec::from_iter(stopped));
        self.hosts.wait_in_sync();
        self
    }

    /// Lets clients of each host increment counters during `event`. Panics if a count is lost or repeated.
    pub fn count_during(&self, event: impl FnOnce()) -> Trouble {
        let is_over = &AtomicBool::new(false);
        thread::scope(|scope| {
            let start = |number| {
                let client = Client::dial(self.hosts.resp(number % self.hosts.plans.len()));
                scope.spawn(move || count(client, number, is_over))
            };
            let end = OverOnDrop(is_over);
            let clients = Vec::from_iter((0..self.hosts.plans.len() * CLIENTS_PER_HOST).map(start));
            event();
            drop(end);
            let mut all = Trouble::default();
            for client in clients {
                let trouble = client.join().expect("all counts are right");
                all.errors.extend(trouble.errors);
                all.ended_at = all.ended_at.max(trouble.ended_at);
            }
            all
        })
    }
}

/// Goes round the counters of one client. The last round begins after the event.
fn count(mut client: Client, number: usize, is_over: &AtomicBool) -> Trouble {
    let mut trouble = Trouble::default();
    // The least and the greatest value that each counter may have.
    let mut bounds = [(0, i64::MAX / 2); COUNTERS_PER_CLIENT];
    loop {
        let is_last = is_over.load(Ordering::Relaxed);
        for (counter, (least, most)) in bounds.iter_mut().enumerate() {
            let (key, asked) = (format!("counter {number} {counter}"), Instant::now());
            let reply = client.ask(&[&["INCR", &key]]);
            *most += 1;
            if let Ok(Reply::Integer(value)) = reply {
                assert!(
                    *least < value && value <= *most,
                    "{key} is {value} after {least}"
                );
                (*least, *most) = (value, value);
            } else {
                trouble.errors.push(format!("{key}: {reply:?}"));
                trouble.ended_at = Some(Instant::now());
            }
            if asked.elapsed() > SLOW {
                trouble.ended_at = Some(Instant::now());
            }
            deadline::pass(millis(10));
        }
        if is_last {
            return trouble;
        }
    }
}

const DISK_BYTES: u64 = 384 << 20;
const CLIENTS_PER_HOST: usize = 2;
const COUNTERS_PER_CLIENT: usize = 20;
const SLOW: Duration = millis(500);
