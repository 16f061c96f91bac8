//! Limits the exchanges that are in progress at the same time. Records on their way take memory,
//! and a host that is asked too much at once answers too late.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::message::copies::Copied;
use proto::slot::Slot;

use super::message::record_of;
use super::records::size;
use super::session::{Stage, SyncSession};

/// The slots with exchanges in progress, and those that have to wait.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Queue {
    /// Slots with digests or records on their way.
    moving: BTreeSet<Slot>,
    /// Slots whose exchanges wait until there are fewer of these. Those for which clients wait come
    /// first.
    queued: BTreeSet<(bool, Slot)>,
    /// By this time, the records that were sent and taken so far have used up their share of the
    /// network.
    paced_until: Duration,
}

impl Queue {
    /// Notes the state of a slot's exchanges.
    pub(super) fn set(&mut self, slot: Slot, sessions: &[SyncSession], is_urgent: bool) {
        let is_comparison = !is_urgent;
        let is_queued = sessions.iter().any(|it| it.stage == Stage::Queued);
        if sessions.iter().any(SyncSession::is_moving) {
            self.moving.insert(slot);
        } else {
            self.moving.remove(&slot);
        }
        self.queued.remove(&(!is_comparison, slot));
        if is_queued {
            self.queued.insert((is_comparison, slot));
        } else {
            self.queued.remove(&(is_comparison, slot));
        }
    }

    /// The next slot whose exchanges may go on.
    pub(super) fn next(&mut self, now: Duration) -> Option<Slot> {
        let (is_comparison, slot) = self.queued.first().copied()?;
        if self.moving.len() >= MOVING_MAX || is_comparison && self.rests_until(now).is_some() {
            return None;
        }
        self.queued.pop_first();
        self.moving.insert(slot);
        Some(slot)
    }

    /// Notes that records were sent or taken to make copies equal. `rate` is the most bytes in a
    /// second.
    pub(super) fn pace(&mut self, records: &[Copied], rate: u64, now: Duration) {
        let bytes: usize = records.iter().map(|copied| size(&record_of(copied))).sum();
        let nanos = (bytes as u64).saturating_mul(1_000_000_000) / rate.max(1);
        self.paced_until = self.paced_until.max(now) + Duration::from_nanos(nanos);
    }

    /// The time until which no more records may be sent to make copies equal.
    pub(super) fn rests_until(&self, now: Duration) -> Option<Duration> {
        let until = self.paced_until.saturating_sub(BURST);
        (until > now).then_some(until)
    }

    /// When the next slot may go on, if it waits only for that time.
    pub(super) fn next_due(&self, now: Duration) -> Option<Duration> {
        self.rests_until(now).filter(|_| !self.queued.is_empty())
    }

    /// Forgets all exchanges.
    pub(super) fn clear(&mut self) {
        self.moving.clear();
        self.queued.clear();
    }
}

/// Records may be sent ahead of the rate limit by this time, because a core looks after its slots
/// only every 20 ms.
const BURST: Duration = Duration::from_millis(50);

/// The most slots of a core with digests or records on their way. Each may have a long message on
/// its way to or from each host.
const MOVING_MAX: usize = 256;
