//! Tells which promises about known slots apply to a run so far.
//!
//! All need memberships, `fsync = always`, one founding, and no accepted loss.
//!
//! | promise | also needs |
//! |---|---|
//! | completeness: answers stem from a complete copy | |
//! | durability: a known slot has all answered writes | `serve`, no lost disk, no cut, no slot presumed after `doubt_wait`, clocks within 500 ms |
//! | write order: an answered write has seen all earlier ones | `refuse`, no lost disk |
//! | liveness: all slots become known without a command | all hosts back with their disks |
//!
//! Memberships are synced whatever `fsync` says, and two rings merge. So liveness is also demanded with a
//! weaker `fsync` and after a second founding.

use std::time::Duration;

use engine::core::Core;
use history::judge::Rule;
use proto::message::level::FormatLevel;

use super::clients::name;
use super::coverage::RarePath;
use super::host::Input;
use super::inject::SKEW_MS_MAX;
use super::ledger::Kind;
use super::node_events::NodeState;
use super::run::Run;
use super::swarm::Profile;
use super::tally::FaultKind;

/// The events that end promises, as far as the tally of faults does not show them.
#[derive(Debug, Default)]
pub(super) struct Promises {
    pub(super) memberships: Memberships,
    /// A host without a ring on its disk has founded one, after the first founding.
    pub(super) was_refounded: bool,
    /// Counters or locks were lost before the upgrade.
    lacks_keys: bool,
    has_presumed: bool,
    has_given_up: bool,
    has_accepted_loss: bool,
    /// The last node that began to leave for good, and the number of disturbances then.
    leaver: Option<(usize, u64)>,
    /// The disks that were wiped after such a leave, or restored in a sound ring. They end no promise.
    pub(super) disks_retired: usize,
    /// The least and the most that a clock was ahead, in milliseconds.
    ahead_ms: (i64, i64),
}

/// Whether the slots have memberships.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Memberships {
    /// The ring has format 2. An operator upgrades it from this time on, once all slots are in sync.
    Planned(Duration),
    /// The upgrade began after so many cuts and ends of processes.
    Begun(u64),
    /// Another one came before all memberships were durable.
    Disturbed,
    #[default]
    Done,
}

impl Promises {
    pub(super) fn has_memberships(&self) -> bool {
        self.memberships == Memberships::Done
    }

    pub(super) fn note_clock(&mut self, ahead_ms: i64) {
        self.ahead_ms = (self.ahead_ms.0.min(ahead_ms), self.ahead_ms.1.max(ahead_ms));
    }

    /// Whether all clocks have stayed within the documented distance of each other.
    pub(super) const fn clocks_agree(&self) -> bool {
        self.ahead_ms.0.abs_diff(self.ahead_ms.1) <= SKEW_MS_MAX
    }

    fn note_shard(&mut self, core: &Core) {
        let report = core.doubt_report();
        self.has_presumed |= report.presumed > 0;
        self.has_given_up |= report.given_up > 0;
    }
}

impl Run {
    /// The strongest rule that the ring promises now. Fails if a node has ended a doubt in a way
    /// that its settings do not allow.
    pub(super) fn promised(&mut self) -> Result<Rule, String> {
        self.world
            .shards()
            .for_each(|shard| self.promises.note_shard(shard));
        let (promises, rules) = (&self.promises, self.swarm.setup.doubt);
        self.coverage
            .hit_if(RarePath::SlotPresumed, promises.has_presumed);
        self.coverage
            .hit_if(RarePath::LossAccepted, promises.has_given_up);
        if promises.has_given_up && !promises.has_accepted_loss {
            return Err("a node has given up a slot without a command".into());
        }
        if promises.has_presumed && (rules.needs_majority || rules.doubt_wait.is_none()) {
            return Err(format!("a node has presumed a slot under {rules:?}"));
        }
        let is_void = promises.was_refounded || promises.lacks_keys || promises.has_given_up;
        Ok(
            if is_void || !promises.has_memberships() || !self.swarm.is_strict() {
                Rule::Written
            } else if self.has_lost_disks() {
                Rule::Complete
            } else if rules.needs_majority {
                Rule::Writes
            } else if self.cuts() > 0 || promises.has_presumed || !promises.clocks_agree() {
                Rule::Complete
            } else {
                Rule::Reads
            },
        )
    }

    /// Counts the seed for the promises that have applied through all its faults.
    pub(super) fn count_promises(&mut self) -> Result<(), String> {
        let promised = self.promised()?;
        self.coverage
            .hit_if(RarePath::P1Applied, promised >= Rule::Complete);
        self.coverage
            .hit_if(RarePath::P2Applied, promised == Rule::Reads);
        self.coverage
            .hit_if(RarePath::P3Applied, promised == Rule::Writes);
        Ok(())
    }

    /// Whether liveness does not apply, so that slots may wait for an operator.
    pub(super) fn may_need_operator(&self) -> bool {
        self.has_lost_disks() || self.promises.memberships == Memberships::Disturbed
    }

    /// An operator accepts the loss of all slots in doubt.
    pub(super) fn accept_loss(&mut self) {
        self.promises.has_accepted_loss = true;
        self.end_promise();
        for node in 0..self.nodes.len() {
            self.world.tell_all(node, || Input::AcceptLoss);
        }
    }

    /// Whether deleted values stay away: no tombstone has ended or was displaced.
    pub(super) fn keeps_tombstones(&self) -> bool {
        let was_full = self.is_tight() || self.world.tally().of(FaultKind::MemoryFull) > 0;
        !was_full && self.swarm.profile != Profile::Log
    }

    /// The faults so far after which a host may have given up another one that still ran.
    fn cuts(&self) -> u64 {
        if self.nodes.len() == 1 || self.swarm.is_calm {
            // In a calm seed only disks are slow, and `reach_timeout` is longer than they take.
            return 0;
        }
        CUTS.iter().map(|kind| self.world.tally().of(*kind)).sum()
    }

    /// Keeps the counts of a process that has ended, and looks for the exception from durability.
    pub(super) fn note_end(&mut self, node: usize) {
        for shard in self.world.hosts[node].last.iter().flatten() {
            self.promises.note_shard(shard);
        }
        for account in 0..self.ledger.accounts.len() {
            if self.is_on_its_way(account, node) {
                self.ledger.accounts[account].is_excused = true;
            }
        }
    }

    /// Whether the node that has ended was the last one with a write that a survivor still lacks.
    fn is_on_its_way(&self, account: usize, ended: usize) -> bool {
        let now = self.world.now();
        let written_at = self.ledger.written_at(account, now);
        let account = &self.ledger.accounts[account];
        let key = name(account.key);
        let shard = |node| key.slot().shard(self.swarm.setup.shards_of(node));
        let version = |core: &Core| core.shard().store().record(&key).map(|it| it.version);
        let last = self.world.last_core(ended, shard(ended)).and_then(version);
        let may_be_deleted = account.kind == Kind::Lock && !self.keeps_tombstones();
        let (mut lags, mut is_kept) = (false, false);
        for node in 0..self.nodes.len() {
            let Some(process) = &self.world.hosts[node].process else {
                continue;
            };
            let own = version(&process.seats[usize::from(shard(node))].core);
            let since = Duration::from_nanos(process.since);
            lags |= own < last && (own.is_some() || may_be_deleted) && since < written_at;
            is_kept |= own >= last && (process.boot == 1 || since + RETURN_MAX < now);
        }
        lags && !is_kept
    }

    /// The number of cuts and of ends of processes so far.
    fn disturbances(&self) -> u64 {
        let ends = [FaultKind::Kill, FaultKind::PowerCut, FaultKind::Leave];
        let ends: u64 = ends.iter().map(|kind| self.world.tally().of(*kind)).sum();
        ends + self.cuts()
    }

    pub(super) const fn has_lost_disks(&self) -> bool {
        self.history.disks_lost > self.promises.disks_retired
    }

    /// Lets a node leave for good, if the ring is sound.
    pub(super) fn begin_leave(&mut self, node: usize) {
        if self.is_sound() && self.world.leave_for_good(node) {
            self.promises.leaver = Some((node, self.disturbances()));
            // A ring that has shrunk below three hosts may go on with one.
            self.clients.needs_two_disks &= self.nodes.len() > 3;
        }
    }

    /// Wipes the disks of a node that has left for good. After a disturbed leave the host comes back
    /// with them, so that liveness still applies.
    pub(super) fn end_leave(&mut self, node: usize) {
        if self.promises.leaver == Some((node, self.disturbances())) {
            self.replace_disks(node);
            self.promises.disks_retired += 1;
            self.coverage.hit(RarePath::LeftForGood);
        }
    }

    /// Upgrades the ring when the command would, and notes when the memberships are durable.
    pub(super) fn look_at_upgrade(&mut self) {
        let faults = self.disturbances();
        let is_upgraded = |core: &Core| core.name_level() == FormatLevel::Upgraded;
        match self.promises.memberships {
            Memberships::Planned(at)
                if at <= self.world.now() && !self.is_liveness && self.is_sound() =>
            {
                self.world
                    .tell(0, |_| Input::Engine(|core, _| core.upgrade()));
                self.promises.memberships = Memberships::Begun(faults);
            }
            Memberships::Begun(before) if faults > before => {
                self.promises.memberships = Memberships::Disturbed;
            }
            Memberships::Begun(_) if self.world.shards().all(is_upgraded) && self.is_sound() => {
                let has =
                    |node, key| self.owns(node, key) && self.held(node).contains_key(&name(key));
                let is_there = |key| (0..self.nodes.len()).any(|node| has(node, key));
                self.promises.lacks_keys = !self.ledger.accounts.iter().all(|it| is_there(it.key));
                self.promises.memberships = Memberships::Done;
                self.coverage.hit(RarePath::Upgraded);
            }
            _ => {}
        }
    }

    /// Whether all hosts are in the ring and reach each other, and all slots are in sync.
    pub(super) fn is_sound(&self) -> bool {
        let (world, nodes) = (&self.world, 0..self.nodes.len());
        let answers = |node: usize| {
            let is_cut = nodes.clone().any(|other| world.is_cut(node, other));
            let is_closed = !world.hosts[node].closed_to.is_empty();
            let has_log = !self.is_poisoned(node) && !self.is_full(node);
            self.is_whole(node) && has_log && !world.is_paused(node) && !is_cut && !is_closed
        };
        nodes.clone().all(answers)
            && world
                .shards()
                .all(|core| core.copies_report().incomplete() == 0)
            && self.are_in_sync()
            && self.is_ideal()
    }

    /// Describes the record of a key on each host, one host a line.
    pub(super) fn shown_key(&self, key: usize) -> String {
        let key = name(key);
        let line = |node: usize| {
            let number = key.slot().shard(self.swarm.setup.shards_of(node));
            let (state, running) = (self.world.state(node), self.world.core(node, number));
            let running = running.filter(|_| state != NodeState::Recovering);
            let role = match running {
                Some(core) if core.is_in_doubt(key.slot()) => ", in doubt",
                Some(core) if core.serves(&key) => ", serves the slot",
                _ => "",
            };
            let core = running.or(self.world.last_core(node, number));
            let record = core.and_then(|core| core.shard().store().record(&key));
            let record = record.map_or("no record".into(), |it| {
                let value = it.value.map_or("deleted".into(), String::from_utf8_lossy);
                format!("{value} as {}", it.version)
            });
            format!("    shard {node}.{number} ({state:?}{role}): {record}\n")
        };
        (0..self.nodes.len()).map(line).collect()
    }
}

/// A host whose disk is full or fails cannot store memberships, and may be silent like a slow one.
const CUTS: [FaultKind; 12] = [
    FaultKind::Partition,
    FaultKind::OneWayPartition,
    FaultKind::OneWayLink,
    FaultKind::LinkBroken,
    FaultKind::DialRefused,
    FaultKind::SlowMessage,
    FaultKind::Pause,
    FaultKind::Stall,
    FaultKind::SlowDisk,
    FaultKind::StuckDisk,
    FaultKind::DiskFull,
    FaultKind::DiskError,
];

/// For this long after its restart, other hosts may still take a host for down.
const RETURN_MAX: Duration = Duration::from_secs(4);
