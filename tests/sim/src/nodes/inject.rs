//! The faults of network, disks, clocks and shards that a driver can inject.

use engine::core::Core;
use std::time::Duration;

use storage::wal::names::FileName;

use super::drive::DiskMood;
use super::host::{Input, Place};
use super::link::{Cargo, LinkId};
use super::net::{Path, Side, nanos};
use super::tally::FaultKind;
use super::world::{Event, World};

impl World {
    /// Sets the delays and faults of messages from one host to another.
    pub(crate) fn set_path(&mut self, from: usize, to: usize, path: Path) {
        *self.net.path_mut(from, to) = path;
    }

    /// The delays and faults of messages from one host to another.
    #[must_use]
    pub fn path(&self, from: usize, to: usize) -> Path {
        *self.net.path(from, to)
    }

    /// Cuts both directions between two hosts until they are healed. Returns whether that changes
    /// anything.
    pub fn partition(&mut self, a: usize, b: usize) -> bool {
        let changes = self.cut(a, b) | self.cut(b, a);
        if changes {
            self.tally.count(FaultKind::Partition);
            self.note(a, None, || format!("is cut off from {b}"));
        }
        changes
    }

    /// Cuts the direction from one host to another until they are healed. Returns whether that
    /// changes anything.
    pub(crate) fn cut_one_way(&mut self, from: usize, to: usize) -> bool {
        let changes = self.cut(from, to);
        if changes {
            self.tally.count(FaultKind::OneWayPartition);
            self.note(from, None, || format!("cannot reach {to}"));
        }
        changes
    }

    /// Heals both directions between two hosts. Messages that were held back arrive, unless their
    /// connection has ended.
    pub fn heal(&mut self, a: usize, b: usize) {
        for (from, to) in [(a, b), (b, a)] {
            if self.net.set_cut(from, to, None) {
                self.note(from, None, || format!("can reach {to} again"));
                self.resume_links(from, to);
            }
        }
    }

    /// Heals all partitions.
    pub fn heal_all(&mut self) {
        for a in 0..self.setup.nodes {
            for b in a + 1..self.setup.nodes {
                self.heal(a, b);
            }
        }
    }

    /// Whether the direction from one host to another is cut.
    #[must_use]
    pub fn is_cut(&self, from: usize, to: usize) -> bool {
        self.net.cut_since(from, to).is_some()
    }

    /// Breaks all links between two hosts and returns their number. The first messages in transit
    /// may still arrive, in order and without gaps.
    pub(crate) fn break_links(&mut self, a: usize, b: usize) -> usize {
        if self.is_cut(a, b) || self.is_cut(b, a) {
            return 0;
        }
        let links = self.net.links_between(a, b);
        links.iter().for_each(|link| self.break_link(*link));
        if !links.is_empty() {
            self.note(a, None, || format!("loses {} links with {b}", links.len()));
        }
        links.len()
    }

    fn break_link(&mut self, link: LinkId) {
        self.tally.count(FaultKind::LinkBroken);
        for side in [Side::Dialler, Side::Acceptor] {
            self.lose_some(link, side);
            self.transmit(link, side, Cargo::End);
        }
    }

    /// Breaks the links that these hosts have dialled to a node, and drops their dials until the
    /// next call. The node's own links to them go on working.
    pub(crate) fn close_to(&mut self, node: usize, hosts: Vec<usize>) {
        for &host in &hosts {
            self.tally.count(FaultKind::OneWayLink);
            if self.is_cut(host, node) || self.is_cut(node, host) {
                continue;
            }
            for link in self.net.links_between(host, node) {
                if self.net.link(link).host == node {
                    self.break_link(link);
                }
            }
        }
        if self.hosts[node].closed_to != hosts {
            self.note(node, None, || format!("drops the dials of {hosts:?}"));
            self.hosts[node].closed_to = hosts;
        }
    }

    /// Sets whether a host's memory limit is below what it holds, as a reload of its settings can.
    pub(crate) fn fill_memory(&mut self, node: usize, is_full: bool) {
        if std::mem::replace(&mut self.hosts[node].is_memory_full, is_full) == is_full {
            return;
        }
        if is_full {
            self.tally.count(FaultKind::MemoryFull);
        }
        self.note(node, None, || format!("memory is full: {is_full}"));
        self.tell_all(node, || Input::Renew);
    }

    /// Gives each shard of a host this limit of memory, also after a restart.
    pub(super) fn set_memory_max(&mut self, node: usize, bytes: u64) {
        self.hosts[node].memory_max = Some(bytes);
        self.note(node, None, || format!("may use {bytes} bytes of memory"));
        self.tell_all(node, || Input::Renew);
    }

    /// The memory of the records on those shards of a node that have read their logs.
    pub(super) fn memory_used(&self, node: usize) -> u64 {
        let shards = (0..self.setup.shards_of(node)).filter_map(|shard| self.core(node, shard));
        let shards = shards.map(Core::shard).filter(|it| it.is_serving());
        shards.map(|it| it.memory().bytes_used).sum()
    }

    /// Gives each disk of a host room for so many bytes.
    pub(super) fn set_capacity(&mut self, node: usize, bytes: u64) {
        self.hosts[node].capacity = Some(bytes);
        self.note(node, None, || format!("has disks of {bytes} bytes"));
    }

    /// Sets whether a host refuses new connections, even while its node serves.
    pub(crate) fn refuse_dials(&mut self, node: usize, refuses: bool) {
        self.hosts[node].refuses_dials = refuses;
    }

    /// Sets the speed and the faults of a host's disks.
    pub(crate) fn set_disk(&mut self, node: usize, mood: DiskMood) {
        let host = &mut self.hosts[node];
        let is_freed = host.mood.is_stuck && !mood.is_stuck;
        host.mood = mood;
        if !is_freed {
            return;
        }
        let boot = host.process.as_ref().map_or(0, |process| process.boot);
        for shard in 0..self.setup.shards_of(node) {
            for number in self.hosts[node].drives[usize::from(shard)].take_stuck() {
                let at = self.now + self.dice.below(nanos(mood.latency_max) + 1);
                let to = Place::new(node, shard, boot);
                self.agenda.plan(at, Event::Disk { to, number });
            }
        }
    }

    #[must_use]
    pub fn disk(&self, node: usize) -> DiskMood {
        self.hosts[node].mood
    }

    /// Flips one bit in a random file of a shard's log and returns the name of the file. Returns
    /// `None` when there is no such file or the host has power.
    pub(crate) fn flip_bit(&mut self, node: usize, shard: u8) -> Option<FileName> {
        let host = &mut self.hosts[node];
        if host.has_power {
            return None;
        }
        let drive = &mut host.drives[usize::from(shard)];
        let flipped = drive.flip_bit(&mut self.dice, &mut self.tally);
        self.note(node, Some(shard), || {
            format!("a bit of {flipped:?} is flipped")
        });
        flipped
    }

    /// Sets a host's wall clock to `ahead_ms` ahead of true time. `drift_ppm` is the drift in
    /// microseconds per second.
    pub fn set_clock(&mut self, node: usize, ahead_ms: i64, drift_ppm: i64) {
        let before_ms = self.ahead_ms(node);
        self.hosts[node].clock.set(self.now, ahead_ms, drift_ppm);
        let is_beyond = ahead_ms.unsigned_abs() > SKEW_MS_MAX;
        if is_beyond {
            self.tally.count(FaultKind::SkewBeyond);
        } else if ahead_ms != 0 || drift_ppm != 0 {
            self.tally.count(FaultKind::SkewWithin);
        }
        if ahead_ms < before_ms {
            self.tally.count(FaultKind::ClockBack);
        }
        self.note(node, None, || format!("clock is {ahead_ms} ms ahead"));
    }

    /// Makes one in `one_in` turns of a node's shards up to `max` longer; none when 0.
    pub(crate) fn set_stalls(&mut self, node: usize, one_in: u64, max: Duration) {
        self.hosts[node].stalls = (one_in, max);
    }

    /// Delays one in `one_in` messages between a node's shards by up to `max`; none when 0.
    pub(crate) fn set_mail(&mut self, node: usize, one_in: u64, max: Duration) {
        self.hosts[node].slow_mail = (one_in, max);
    }

    fn cut(&mut self, from: usize, to: usize) -> bool {
        if !self.net.set_cut(from, to, Some(self.now)) {
            return false;
        }
        for link in self.net.links_between(from, to) {
            self.expect_stall(link, Side::Dialler);
            self.expect_stall(link, Side::Acceptor);
        }
        true
    }
}

/// The clock skew that docs/GUARANTEES.md allows for, in milliseconds.
pub(super) const SKEW_MS_MAX: u64 = 500;
