//! The promises of a shard to the owners that read from leases (docs/design/reads.md#leases). For `PROMISE_TIME` after
//! a probe, the shard helps no other host to take the asker's slots. Otherwise that host could write while the asker
//! still answers reads from its own copy.
//!
//! An *asker* is the shard of an owner, and is known by the tie that all its terms have. A term that replaces one of
//! the asker's *contests* the promise. The shard logs the term at once, but answers no claim and completes none of its
//! own until the promise is over. It makes no new promises meanwhile, so the waits of all slots overlap.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::message::round::RoundProbe;
use proto::planted::{self, Shortcut};
use proto::slot::Slot;

pub(super) const PROMISE_TIME: Duration = Duration::from_millis(50);

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Promises {
    /// Whether the clock is fit for promises. See `Replica::trust_clock`.
    pub(crate) is_allowed: bool,
    askers: Vec<Asker>,
    /// The promises of an earlier process may last until then.
    inherited_until: Duration,
    /// No promise is made before this time, because one was contested.
    refuses_until: Duration,
    /// The slots whose claims wait, and until when.
    waiting: BTreeSet<Slot>,
    pub(crate) due: Option<Duration>,
}

/// A shard that has lately asked for a promise.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Asker {
    tie: u64,
    /// The latest round in which it has asked.
    round: u64,
    /// The end of the promise for which it has last asked, even if that was refused.
    wanted_until: Duration,
    promised_until: Duration,
    is_contested: bool,
}

impl Promises {
    /// Assumes that the process before this one has just made a promise, because promises are not logged. Call this
    /// before the process answers its first claim.
    pub(crate) fn inherit(&mut self, now: Duration) {
        if self.is_allowed && !planted::takes(Shortcut::RestartForgetsPromise) {
            self.inherited_until = now + PROMISE_TIME;
        }
    }

    /// Makes or ends the promise to the sender of a probe. Returns whether it has made one.
    pub(crate) fn handle_probe(&mut self, probe: &RoundProbe, now: Duration) -> bool {
        if !probe.wants_promise || !self.is_allowed {
            // The owner has given up its leases. But if a later probe has overtaken this one, the owner may rely on the
            // promise for that probe.
            let is_later = |it: &Asker| {
                it.round > probe.round && !planted::takes(Shortcut::LateReleaseEndsPromise)
            };
            self.askers.retain(|it| it.tie != probe.tie || is_later(it));
            // The waiting claims may go on sooner now.
            self.due = self.due.map(|_| self.binds_until());
            return false;
        }
        let place = self
            .askers
            .iter()
            .position(|it| it.tie == probe.tie)
            .unwrap_or_else(|| {
                self.askers.retain(|it| now < it.wanted_until);
                self.askers.push(Asker {
                    tie: probe.tie,
                    ..Asker::default()
                });
                self.askers.len() - 1
            });
        let asker = &mut self.askers[place];
        asker.round = asker.round.max(probe.round);
        asker.wanted_until = now + PROMISE_TIME;
        let is_free = self.refuses_until <= now;
        if is_free {
            // A contested promise is over by now, because `REFUSAL_TIME` is longer than a promise.
            asker.promised_until = asker.wanted_until;
            asker.is_contested = false;
        }
        is_free
    }

    /// The term of another shard replaces one with this tie, or is about to.
    pub(crate) fn contest(&mut self, tie: u64, now: Duration) {
        for asker in &mut self.askers {
            if asker.tie == tie && now < asker.wanted_until {
                asker.is_contested = true;
                self.refuses_until = now + REFUSAL_TIME;
            } else if planted::takes(Shortcut::SecondClaimSkipsWait) {
                asker.is_contested = false;
            }
        }
    }

    /// Whether this shard may answer a claim, or complete its own. If not, the slot waits for [`Promises::take_due`].
    pub(crate) fn admit(&mut self, slot: Slot, now: Duration) -> bool {
        let until = self.binds_until();
        if now < until {
            self.waiting.insert(slot);
            self.due = Some(until);
        }
        until <= now
    }

    /// The next portion of the slots that have waited, once their wait is over.
    pub(crate) fn take_due(&mut self, now: Duration) -> Option<Vec<Slot>> {
        self.due.filter(|at| *at <= now)?;
        let portion = std::iter::from_fn(|| self.waiting.pop_first())
            .take(PORTION)
            .collect();
        self.due.take_if(|_| self.waiting.is_empty());
        Some(portion)
    }

    /// The end of the last contested promise. It holds up the claims of all slots: once a slot has logged the new term,
    /// its hard state no longer names the asker, and a second claim would skip the wait.
    fn binds_until(&self) -> Duration {
        let contested = self.askers.iter().filter(|it| it.is_contested);
        contested
            .map(|it| it.promised_until)
            .fold(self.inherited_until, Duration::max)
    }
}

/// A shard makes no promise for so long after one was contested, because further claims are likely.
const REFUSAL_TIME: Duration = PROMISE_TIME.saturating_mul(2);
/// The most slots that go on in one turn.
const PORTION: usize = 256;
