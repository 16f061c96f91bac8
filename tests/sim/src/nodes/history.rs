//! Records what clients were told, for the checks of `judge`.
//!
//! Each put has a value of its own, so that a value that is found tells its write. A write may be
//! applied more than once, because a gateway repeats it when an owner does not answer.

use std::collections::BTreeMap;
use std::ops::AddAssign;
use std::time::Duration;

use proto::version::Version;
use serde::Serialize;

use super::clock_history::ClockHistory;
use super::held::Held;
use crate::log_oracle::Found;
pub(super) use crate::log_script::number_of;
use crate::log_script::value_of;

/// All writes of a run.
#[derive(Debug)]
pub struct History {
    pub(super) seed: u64,
    pub(super) hosts: Vec<Book>,
    pub(super) writes: Vec<Write>,
    /// The writes of each key, in the order in which they were sent.
    pub(super) by_key: Vec<Vec<WriteId>>,
    /// The write behind each version that was seen.
    pub(super) named: BTreeMap<(usize, Version), WriteId>,
    /// Whether never more hosts are away than the promise allows, so that every read shows the
    /// newest answered write.
    pub(super) is_calm: bool,
    /// Whether logs lose no acknowledged write, and with it the clock of its host.
    pub(super) is_strict: bool,
    /// Whether the time of a version may lag behind the clock, as with `minority = refuse`.
    pub(super) may_lag: bool,
    /// The number of disks that were lost.
    pub(super) disks_lost: usize,
    pub tally: Tally,
}

/// The number of a write, in the order of sending.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct WriteId(pub usize);

/// Counts of answers and comparisons.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize)]
pub struct Tally {
    /// Writes that were acknowledged.
    pub acknowledged: u64,
    /// Writes with an unknown outcome.
    pub unknown: u64,
    /// Writes that were refused.
    pub refused: u64,
    /// Reads that found a value.
    pub values: u64,
    /// Reads that found no value.
    pub absent: u64,
    /// Records that were compared in scans of whole stores.
    pub records: u64,
    /// Keys that were absent because their lifetime was over.
    pub expired: u64,
    /// Writes with an unknown outcome that turned out to be applied.
    pub(crate) unknown_applied: u64,
    /// Writes that turned out to be applied more than once.
    pub repeated: u64,
    /// Writes that a log was allowed to lose, because it answers before it syncs.
    pub(crate) lost_weakly: u64,
    /// Answers about counters and locks that had to stem from a complete copy.
    pub(crate) under_p1: u64,
    /// Those of them that had to show all answered writes.
    pub(crate) under_p2: u64,
    /// Those of them that were given while a majority had to order the writes.
    pub(crate) under_p3: u64,
    /// Wrong answers about counters and locks that broke no promise.
    pub(crate) not_promised: u64,
    /// Records that hosts dropped because they were off for too long.
    pub set_aside: u64,
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        self.acknowledged += other.acknowledged;
        self.unknown += other.unknown;
        self.refused += other.refused;
        self.values += other.values;
        self.absent += other.absent;
        self.records += other.records;
        self.expired += other.expired;
        self.unknown_applied += other.unknown_applied;
        self.repeated += other.repeated;
        self.lost_weakly += other.lost_weakly;
        self.under_p1 += other.under_p1;
        self.under_p2 += other.under_p2;
        self.under_p3 += other.under_p3;
        self.not_promised += other.not_promised;
        self.set_aside += other.set_aside;
    }
}

/// The notes on one host.
#[derive(Debug)]
pub(super) struct Book {
    /// The part of a version that names this host.
    pub(super) node: u64,
    pub(super) wall: ClockHistory,
    /// For each key, the greatest version that the host has had.
    pub(super) greatest: Vec<Version>,
}

/// One write.
#[derive(Debug)]
pub(super) struct Write {
    pub(super) key: usize,
    /// Length of the value; `None` for a delete.
    pub(super) bytes: Option<usize>,
    pub(super) ttl_ms: u64,
    pub(super) outcome: Outcome,
    /// Whether the write may have been applied more often than its answer says.
    pub(super) may_repeat: bool,
    pub(super) sent: Sight,
    /// For each host, the greatest version of the key that it had when the write was sent.
    had: Vec<Version>,
}

/// The outcome of a write.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Outcome {
    /// There is no answer, or the answer says that the outcome is unknown.
    Unknown,
    /// Applied with this version, and on the disks of so many hosts.
    Stored(Version, usize),
    /// The write changed nothing.
    Refused,
}

/// A snapshot, taken when a request is sent or answered.
#[derive(Clone, Debug)]
pub struct Sight {
    pub(super) at: Duration,
    pub(super) key: usize,
    /// The newest answered write of the key.
    pub(super) newest: Option<(Version, WriteId)>,
    /// The wall clock of each host, milliseconds.
    pub(super) walls: Vec<u64>,
}

impl History {
    /// An empty history for `keys` keys. `nodes` are the hosts as their versions name them.
    #[must_use]
    pub fn new(nodes: &[u64], keys: usize, seed: u64, is_calm: bool) -> Self {
        let book = |node: &u64| Book {
            node: *node,
            wall: ClockHistory::default(),
            greatest: vec![Version::default(); keys],
        };
        Self {
            seed,
            hosts: nodes.iter().map(book).collect(),
            writes: Vec::new(),
            by_key: vec![Vec::new(); keys],
            named: BTreeMap::new(),
            is_calm,
            is_strict: false,
            may_lag: false,
            disks_lost: 0,
            tally: Tally::default(),
        }
    }

    /// A snapshot of what is promised for a key now.
    #[must_use]
    pub(crate) fn sight(&self, key: usize, at: Duration, walls: &[u64]) -> Sight {
        Sight {
            at,
            key,
            newest: self.newest(key),
            walls: walls.to_vec(),
        }
    }

    /// The answered write of a key with the greatest version, without those that may be lost
    /// because as many disks are as its answer named hosts.
    pub(super) fn newest(&self, key: usize) -> Option<(Version, WriteId)> {
        let stored = |id: &WriteId| match self.writes[id.0].outcome {
            Outcome::Stored(version, hosts) if hosts > self.disks_lost => Some((version, *id)),
            _ => None,
        };
        self.by_key.get(key)?.iter().filter_map(stored).max()
    }

    /// Notes that a put is sent. Its value is [`History::value`].
    pub fn put(&mut self, sight: Sight, bytes: usize, ttl_s: u32) -> WriteId {
        let ttl_ms = match ttl_s {
            0 => FOREVER_MS,
            seconds => u64::from(seconds) * 1_000,
        };
        self.begin(sight, Some(bytes.max(VALUE_BYTES_MIN)), ttl_ms)
    }

    /// Notes that a delete is sent.
    pub fn delete(&mut self, sight: Sight) -> WriteId {
        self.begin(sight, None, 0)
    }

    fn begin(&mut self, sight: Sight, bytes: Option<usize>, ttl_ms: u64) -> WriteId {
        let id = WriteId(self.writes.len());
        let had = self.hosts.iter().map(|host| host.greatest[sight.key]);
        let had = had.collect();
        self.by_key[sight.key].push(id);
        self.writes.push(Write {
            key: sight.key,
            bytes,
            ttl_ms,
            outcome: Outcome::Unknown,
            may_repeat: false,
            sent: sight,
            had,
        });
        id
    }

    /// The value of a put. Every put has a different one.
    #[must_use]
    pub fn value(&self, id: WriteId) -> Vec<u8> {
        let bytes = self.writes[id.0].bytes.unwrap_or(0);
        let mut value = value_of(self.seed ^ id.0 as u64, bytes);
        let number = (id.0 as u64).to_le_bytes();
        value
            .iter_mut()
            .zip(number)
            .for_each(|(byte, of)| *byte = of);
        value
    }

    /// Notes that a write was acknowledged with `version`, which so many hosts have. `may_repeat`
    /// is true when the write may have reached an owner more than once.
    pub fn stored(
        &mut self,
        id: WriteId,
        (version, hosts): (Version, u8),
        may_repeat: bool,
        now: &Sight,
    ) -> Result<(), String> {
        self.tally.acknowledged += 1;
        let host = self.host_of(version)?;
        self.check_stamp(version, now)?;
        let write = &mut self.writes[id.0];
        let (key, earlier) = (write.key, write.sent.newest);
        write.may_repeat = may_repeat;
        write.outcome = Outcome::Stored(version, usize::from(hosts));
        self.name(version, id)?;
        let greatest = self.hosts[host].greatest[key];
        self.hosts[host].greatest[key] = version.max(greatest);
        // The versions of a host ascend, whatever happens to its clock. It may have taken over the
        // earlier write only after it gave this one its version, or lost it with its disks.
        let had = self.writes[id.0].had[host].min(greatest);
        let is_own =
            |earlier| self.is_strict && had >= earlier && self.host_of(earlier) == Ok(host);
        let must_replace = |earlier| version <= earlier && (self.is_calm || is_own(earlier));
        match earlier {
            Some((earlier, other)) if !may_repeat && must_replace(earlier) => {
                let (this, other) = (self.shown(id), self.shown(other));
                Err(format!(
                    "{this} does not replace {other}, which was answered before"
                ))
            }
            _ => Ok(()),
        }
    }

    /// Notes that a write was refused. It must never be seen.
    pub fn refused(&mut self, id: WriteId) {
        self.tally.refused += 1;
        self.writes[id.0].outcome = Outcome::Refused;
    }

    /// Notes that the outcome of a write is unknown.
    pub fn unknown(&mut self, id: WriteId) {
        self.tally.unknown += 1;
        self.writes[id.0].may_repeat = true;
    }

    /// Notes that a delete found no value. If the delete may have reached an owner more than once,
    /// an earlier attempt may have removed the value.
    pub(crate) fn found_absent(
        &mut self,
        id: WriteId,
        may_repeat: bool,
        now: &Sight,
    ) -> Result<(), String> {
        if may_repeat {
            self.unknown(id);
            return Ok(());
        }
        let sent = self.writes[id.0].sent.clone();
        // This delete changed nothing. Take it out first, so that it cannot explain why the key was
        // absent.
        self.refused(id);
        self.absent(&sent, now)
    }

    /// Checks a read that found a value. `host` is the host that answered, if that is known.
    pub fn read(
        &mut self,
        host: Option<usize>,
        sent: &Sight,
        found: &Found,
        now: &Sight,
    ) -> Result<(), String> {
        self.tally.values += 1;
        let id = self.check_found(host, sent, found, now)?;
        if self.is_calm {
            self.check_newest(id, sent, found, now)?;
        }
        Ok(())
    }

    /// Checks a read that found no value.
    pub fn absent(&mut self, sent: &Sight, now: &Sight) -> Result<(), String> {
        self.tally.absent += 1;
        if self.is_calm {
            self.check_absent(sent, now)?;
        }
        Ok(())
    }

    /// Checks all records that a host has at one moment, and notes them.
    pub fn scan(
        &mut self,
        host: usize,
        records: &Held,
        at: Duration,
        walls: &[u64],
    ) -> Result<(), String> {
        for (key, copied) in records {
            let number = number_of(key).filter(|key| *key < self.by_key.len());
            let Some(number) = number else {
                return Err(format!("host {host} has {key:?}, which was never written"));
            };
            self.tally.records += 1;
            let version = copied.entry.version;
            self.hosts[host].greatest[number] = version;
            if let Some(value) = &copied.value {
                let found = Found {
                    version,
                    expiry_ms: copied.expiry_ms,
                    value: value.clone(),
                };
                let now = self.sight(number, at, walls);
                let agrees = self.check_found(None, &now, &found, &now);
                agrees.map_err(|why| format!("all records of host {host}: {why}"))?;
            }
        }
        Ok(())
    }

    /// Notes that a host got empty disks.
    pub fn replace(&mut self, host: usize) {
        self.disks_lost += 1;
        self.hosts[host].greatest.fill(Version::default());
    }

    /// Notes that a wall clock was set.
    pub(crate) fn jump(&mut self, host: usize, at: Duration, before_ms: u64, after_ms: u64) {
        self.hosts[host].wall.jump(at, before_ms, after_ms);
    }

    /// Describes a write.
    #[must_use]
    pub fn shown(&self, id: WriteId) -> String {
        let write = &self.writes[id.0];
        let what = match write.bytes {
            Some(bytes) => format!("put {} of {bytes} bytes, {} ms", id.0, write.ttl_ms),
            None => format!("delete {}", id.0),
        };
        let repeats = if write.may_repeat {
            ", may be repeated"
        } else {
            ""
        };
        let (key, at, outcome) = (write.key, write.sent.at, write.outcome);
        format!("{what} of key {key} at {at:?} ({outcome:?}{repeats})")
    }
}

/// The lifetime of a value that does not expire.
pub(super) const FOREVER_MS: u64 = u64::MAX / 2;

impl History {
    pub(super) fn host_of(&self, version: Version) -> Result<usize, String> {
        let host = self
            .hosts
            .iter()
            .position(|host| host.node == version.host());
        host.ok_or_else(|| format!("no host gives versions like {version:?}"))
    }

    /// Checks that a version of a key belongs to one write only.
    pub(super) fn name(&mut self, version: Version, id: WriteId) -> Result<(), String> {
        let key = self.writes[id.0].key;
        let known = *self.named.entry((key, version)).or_insert(id);
        if known == id {
            return Ok(());
        }
        let (one, other) = (self.shown(known), self.shown(id));
        Err(format!("{version:?} belongs to {one} and to {other}"))
    }
}

/// Shortest value: it has room for the number of its write.
const VALUE_BYTES_MIN: usize = 8;
