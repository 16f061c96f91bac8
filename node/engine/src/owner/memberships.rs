//! Switches the memberships and ranks of slots on and off with the levels of the ring, and notices at the start that
//! the host was off for longer than `tombstone_age`.

use std::time::Duration;

use proto::membership::HardState;
use proto::message::level::FormatLevel;
use proto::slot::Slot;
use proto::time::{Now, earliest};
use proto::version::stamp_at;
use replication::Replica;
use storage::shard::Shard;

#[derive(Debug, Default)]
pub(crate) struct Memberships {
    level: FormatLevel,
    /// The level that the replica follows. There is none before the log is read.
    applied: Option<FormatLevel>,
    knows_ranks: bool,
    /// Whether the log may lack acknowledged writes, and the ticket of the ranks that say so.
    pub(crate) distrusts: bool,
    distrust_ticket: u64,
    /// When to check again whether such a log has caught up in a ring without ranks.
    distrust_check_at: Option<Duration>,
    /// A random number of this shard and process.
    tie: u64,
    /// Whether this host has founded the ring. It logs the memberships only when it meets another host,
    /// and again if it has crashed at that moment.
    is_founder: bool,
    /// Whether the file system had no room at the start.
    pub(super) starts_on_full_disk: bool,
    tombstone_age_ms: u64,
    /// When the log next gets the time, so that an idle host does not seem to have been off.
    heartbeat_at: Option<Duration>,
}

impl Memberships {
    pub(super) fn new(tie: u64, tombstone_age_ms: u64) -> Self {
        Self {
            tie,
            tombstone_age_ms,
            ..Self::default()
        }
    }

    /// A shard may hear of the founding after a higher level.
    pub(super) fn handle_level(
        &mut self,
        level: FormatLevel,
        replica: &mut Replica,
        shard: &mut Shard,
        now: Now,
    ) {
        self.level = self.level.max(level);
        self.is_founder |= level == FormatLevel::Founding;
        if self.applied.is_some() {
            self.apply(replica, shard, now);
        }
    }

    pub(super) fn handle_ranks(
        &mut self,
        knows_ranks: bool,
        replica: &mut Replica,
        shard: &mut Shard,
        now: Now,
    ) {
        if std::mem::replace(&mut self.knows_ranks, knows_ranks) != knows_ranks
            && self.applied.is_some()
        {
            replica.set_ranks(knows_ranks, shard, now);
            self.distrust(replica, shard, now);
        }
    }

    pub(crate) fn has_distrusted(&self, shard: &Shard) -> bool {
        self.applied.is_some()
            && !self.distrusts
            && self.distrust_ticket <= shard.hard_states_synced()
    }

    /// A folder from before the upgrade has no ranks yet, and gets them when the host hears of the upgrade.
    fn distrust(&mut self, replica: &mut Replica, shard: &mut Shard, now: Now) {
        if self.distrusts && !replica.protocol().defers_distrust() {
            replica.distrust(shard, now);
            (self.distrusts, self.distrust_ticket) = (false, replica.ticket());
        }
        self.distrust_check_at = self.distrusts.then_some(now.mono + DISTRUST_CHECK_PAUSE);
    }

    /// Without ranks, the copies are merged with those of the other hosts. A later upgrade can trust them.
    pub(super) fn check_distrust(&mut self, replica: &Replica, shard: &Shard, now: Now) {
        if self.distrust_check_at.is_some_and(|at| at <= now.mono) {
            let report = replica.report(shard);
            self.distrusts = report.served == 0 || report.unserved + report.incomplete() > 0;
            self.distrust_check_at = self.distrusts.then_some(now.mono + DISTRUST_CHECK_PAUSE);
        }
    }

    /// The folder of the shard is empty. If the host was in a ring, it has lost its copies.
    pub(super) fn handle_empty_log(&mut self) {
        self.is_founder &= self.level <= FormatLevel::Founding;
    }

    /// Call this before each view and each request of another host.
    #[inline]
    pub(super) fn begin(&mut self, replica: &mut Replica, shard: &mut Shard, now: Now) {
        if self.applied.is_none() && shard.is_serving() {
            self.start(replica, shard, now);
        }
    }

    #[cold]
    fn start(&mut self, replica: &mut Replica, shard: &mut Shard, now: Now) {
        let was_off = shard.stamp() < stamp_at(now.wall_ms.saturating_sub(self.tombstone_age_ms));
        // A log with terms and without memberships is not the one with which the host has founded.
        self.is_founder &= Slot::all().all(|slot| *shard.hard_state(slot) == HardState::BLANK);
        replica.set_ranks(self.knows_ranks, shard, now);
        self.apply(replica, shard, now);
        self.distrust(replica, shard, now);
        if was_off && replica.protocol().logs_memberships() {
            replica.handle_absence(shard, now);
        }
        // The replica knows only now whether its ring has deputies.
        if self.starts_on_full_disk {
            replica.note_full_disk(shard, now);
        }
    }

    fn apply(&mut self, replica: &mut Replica, shard: &mut Shard, now: Now) {
        let before = self.applied.replace(self.level);
        let has_memberships = self.level.is_agreed();
        // A founder that has joined a ring of format 2 logs no memberships at its upgrade, and neither
        // does a host that knew no level.
        let is_own_ring = self.level == FormatLevel::New || before == Some(FormatLevel::Founding);
        let founds = self.is_founder && is_own_ring && !shard.has_memberships();
        if has_memberships && before == Some(FormatLevel::Joining)
            || !has_memberships && replica.protocol().logs_memberships()
        {
            replica.end_memberships(shard, now);
        }
        if has_memberships && before == Some(FormatLevel::Compatible) {
            // Memberships from before the ring gave way to one of format 2 say nothing about its copies now.
            for slot in Slot::all() {
                if *shard.hard_state(slot) != HardState::BLANK {
                    shard.set_hard_state(slot, HardState::BLANK);
                }
            }
        }
        if has_memberships && (founds || !replica.protocol().logs_memberships()) {
            replica.begin_memberships(self.tie, founds, shard, now);
        }
        self.heartbeat_at =
            (has_memberships && shard.has_log()).then(|| now.mono + self.heartbeat_pause());
    }

    pub(super) fn hasten_heartbeat(&mut self, now: Duration) {
        self.heartbeat_at = self.heartbeat_at.map(|_| now);
    }

    /// `slot` is any slot of the shard.
    pub(super) fn handle_timeout(&mut self, slot: Slot, shard: &mut Shard, now: Now) {
        if self.heartbeat_at.is_some_and(|at| at <= now.mono) {
            self.heartbeat_at = Some(now.mono + self.heartbeat_pause());
            // The last room on a full disk is for memberships.
            if shard.refusal().is_none() {
                shard.observe(stamp_at(now.wall_ms));
                shard.set_hard_state(slot, shard.hard_state(slot).clone());
            }
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        earliest([self.heartbeat_at, self.distrust_check_at])
    }

    fn heartbeat_pause(&self) -> Duration {
        Duration::from_millis((self.tombstone_age_ms / HEARTBEATS).max(HEARTBEAT_MS_MIN))
    }
}

/// The heartbeats within `tombstone_age`.
const HEARTBEATS: u64 = 16;
const HEARTBEAT_MS_MIN: u64 = 500;
const DISTRUST_CHECK_PAUSE: Duration = Duration::from_secs(1);
