//! Whether an owner takes new requests on a slot, or only finishes those in progress. To stop at once would leave the
//! outcomes of its writes unknown.
//!
//! The gate closes in two ways. It *drains* when the term has to end, for example because a replica follows another
//! host. The owner then stops for certain, and claims again if it is still meant to serve. It *yields* while the owner
//! hands the slot over or leaves the ring. The term goes on meanwhile, so the gate can open again.

use std::time::Duration;

use crate::host::context::Context;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Gate {
    /// The writes up to this number were sent before this host last stopped serving, or was told to drain. Their
    /// refusals belong to a term that is over or ending, so they do not count against the replica.
    pub(crate) closed_at: Unhashed<u64>,
    /// The time at which a draining owner stops, even if requests are still in progress.
    drains_until: Option<Duration>,
    /// The time at which `SlotState::hand_over` may open a yielding gate again, unless the successor has claimed the
    /// slot.
    pub(crate) yields_until: Option<Duration>,
}

impl Gate {
    /// The gate of a host that has stopped serving after the write with this number.
    pub(super) fn after(number: u64) -> Self {
        Self {
            closed_at: Unhashed(number),
            ..Self::default()
        }
    }

    /// Lets this host stop serving when the requests in progress are answered. They get little time, because another
    /// host may be waiting for the slot.
    pub(super) fn drain(&mut self, cx: &Context<'_>) {
        self.drain_within(cx.host.config.reach_timeout / 2, cx);
    }

    /// Like [`Gate::drain`], with another time for the requests. A further call can only shorten their time.
    pub(super) fn drain_within(&mut self, time: Duration, cx: &Context<'_>) {
        let until = cx.now.mono + time;
        self.drains_until = Some(self.drains_until.map_or(until, |it| it.min(until)));
        self.closed_at.0 = cx.host.outbox.number;
    }

    pub(super) const fn is_draining(&self) -> bool {
        self.drains_until.is_some()
    }

    pub(super) fn is_drained(&self, cx: &Context<'_>) -> bool {
        self.drains_until
            .is_some_and(|at| at <= cx.now.mono || cx.stream.is_empty())
    }

    /// Whether the slot takes no requests, because its term is ending or another host is about to serve it.
    pub(super) const fn is_closed(&self) -> bool {
        self.is_draining() || self.yields_until.is_some()
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.drains_until.into_iter().chain(self.yields_until).min()
    }
}
