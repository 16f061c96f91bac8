//! Decides whether a lookup whose hop is late also takes the next best way, a *hedge* (Dean and
//! Barroso, The tail at scale, 2013).
//!
//! In a busy ring all hops are late, and hedges would make it busier. So each hop earns only a
//! tenth of a hedge.

use std::time::Duration;

#[derive(Clone, Debug)]
pub(super) struct Hedges {
    pub(super) is_on: bool,
    /// The hops that were sent and not yet spent on hedges.
    credit: u32,
    pub(super) taken: u64,
}

impl Hedges {
    pub(super) const fn new(is_on: bool) -> Self {
        Self {
            is_on,
            credit: CREDIT_MAX,
            taken: 0,
        }
    }

    /// Counts a hop that leaves now. Returns when it is late, if that is before its timeout at `due`.
    /// `expected` is the round trip of its receiver, if that was measured.
    pub(super) fn late_at(
        &mut self,
        expected: Option<Duration>,
        due: Duration,
        now: Duration,
    ) -> Option<Duration> {
        self.credit = CREDIT_MAX.min(self.credit + 1);
        let late_at = now + expected.filter(|_| self.is_on)? * 3 / 2 + SLACK;
        (late_at < due).then_some(late_at)
    }

    /// Takes a hedge, if there is credit for it.
    pub(super) fn take(&mut self) -> bool {
        let credit = self.credit.checked_sub(HOPS_PER_HEDGE);
        self.credit = credit.unwrap_or(self.credit);
        self.taken += u64::from(credit.is_some());
        credit.is_some()
    }
}

const HOPS_PER_HEDGE: u32 = 10;
const CREDIT_MAX: u32 = 10 * HOPS_PER_HEDGE;
/// A host that has other work answers so much later.
const SLACK: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests;
