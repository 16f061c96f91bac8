//! Exchanges with other hosts about one slot.

use std::time::Duration;

use proto::key::Key;
use proto::slot::Slot;
use proto::time::Now;

use super::share::{Role, Unhashed};
use crate::wal::names::Lsn;

/// An exchange with another host about one slot.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) struct Talk {
    /// The number of the exchange, which all its requests and answers have.
    pub(super) round: Unhashed<u32>,
    pub(super) stage: Stage,
    /// The time of the last message.
    pub(super) since: Duration,
    /// The wall clock of this host when the exchange began.
    pub(super) at_ms: u64,
    /// Whether the claim was sent a second time, or must not be.
    pub(super) is_repeated: bool,
    /// The last lsn when the exchange began. At its end the other host has all records up to there.
    pub(super) covers: Lsn,
    /// Keys whose records the other host lacks.
    pub(super) lacks: Vec<Key>,
    /// Whether the other host should have no copy, and only hands over newer records.
    pub(super) is_spare: bool,
    /// The digest of the other host's copy, if that host has told it.
    pub(super) held: Option<u64>,
    /// Whether this host has learnt records from a third one since the exchange began. Then the
    /// copies have to be compared again.
    pub(super) is_outdated: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(super) enum Stage {
    /// A claim was sent at this time. A patient claimant waits for up to [`PATIENCE`] times
    /// `reach_timeout`, even if the host is silent.
    Claimed { at: Duration, is_patient: bool },
    /// The own disk does not have all records yet.
    Syncing,
    /// The digest was sent.
    Comparing,
    /// The exchange goes on when fewer slots are at it. A claim then asks for the records of a copy
    /// that differs, and a comparison sends the digest.
    Queued,
    /// The records after a key were asked for.
    Listing { after: Option<Key> },
    /// Records were asked for. Afterwards the list goes on after `next`, unless it has ended.
    Fetching { keys: Vec<Key>, next: Option<Key> },
    /// Records that the other host lacks were sent.
    Pushing,
    /// Such records wait until the rate limit allows more.
    Resting,
}

impl Stage {
    /// Whether digests or records are on their way.
    pub(super) const fn is_moving(&self) -> bool {
        !matches!(
            self,
            Self::Claimed { .. } | Self::Syncing | Self::Queued | Self::Resting
        )
    }
}

impl Talk {
    pub(super) const fn claim(is_repeated: bool, is_patient: bool, now: Now) -> Self {
        let at = now.mono;
        Self {
            round: Unhashed(0),
            stage: Stage::Claimed { at, is_patient },
            since: now.mono,
            at_ms: now.wall_ms,
            is_repeated,
            covers: Lsn(0),
            lacks: Vec::new(),
            is_spare: false,
            held: None,
            is_outdated: false,
        }
    }

    pub(super) const fn comparison(covers: Lsn, is_spare: bool) -> Self {
        Self {
            round: Unhashed(0),
            stage: Stage::Syncing,
            since: Duration::ZERO,
            at_ms: 0,
            is_repeated: false,
            covers,
            lacks: Vec::new(),
            is_spare,
            held: None,
            is_outdated: false,
        }
    }

    /// When the other host counts as silent, if it does not answer.
    pub(super) fn until(&self, reach_timeout: Duration) -> Option<Duration> {
        match self.stage {
            Stage::Syncing | Stage::Queued | Stage::Resting => None,
            Stage::Claimed {
                at,
                is_patient: false,
            } => {
                let silent = self.since + reach_timeout;
                Some(silent.min(at + reach_timeout * PATIENCE))
            }
            Stage::Claimed { at, .. } => Some(at + reach_timeout * PATIENCE),
            _ => Some(self.since + reach_timeout * PATIENCE),
        }
    }
}

/// When a slot is compared next. Each slot has its own time within the interval, and only a few
/// times differ, so that the work comes in small portions.
pub(super) fn next_comparison(slot: Slot, role: Role, interval: Duration, now: Now) -> Duration {
    let cycles = if role == Role::Serving { 1 } else { 3 };
    let cycle = now.mono.as_nanos() / interval.as_nanos().max(1);
    let cycle = u32::try_from(cycle).unwrap_or(u32::MAX - cycles);
    let portion = interval / PORTIONS * u32::from(slot.number() % PORTIONS as u16);
    interval * (cycle + cycles) + portion
}

/// The number of times within an interval at which slots are compared.
const PORTIONS: u32 = 12;

/// A host may be silent for this much longer in an exchange of records, for which no client waits.
/// The answer to a claim may take as long while the host answers other claims, and if the claimant
/// has just joined the ring: its own copy may be old or gone.
const PATIENCE: u32 = 8;
