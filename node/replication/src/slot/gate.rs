//! Whether an owner takes new requests on a slot, or only finishes those in progress.

use std::time::Duration;

use crate::host::context::Context;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Gate {
    /// The writes up to this number were sent before this host last stopped serving.
    pub(crate) closed_at: Unhashed<u64>,
    /// No further request is taken, and those in progress have until then.
    drains_until: Option<Duration>,
    /// No request is taken until then, because of a hand-over. The slot is served again afterwards,
    /// unless the successor has claimed it.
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

    /// This host stops serving when the requests in progress are answered.
    pub(super) fn drain(&mut self, cx: &Context<'_>) {
        self.drains_until
            .get_or_insert(cx.now.mono + cx.host.config.reach_timeout / 2);
        self.closed_at.0 = cx.host.outbox.number;
    }

    pub(super) const fn is_draining(&self) -> bool {
        self.drains_until.is_some()
    }

    pub(super) fn is_drained(&self, cx: &Context<'_>) -> bool {
        self.drains_until
            .is_some_and(|at| at <= cx.now.mono || cx.stream.is_empty())
    }

    /// Whether the slot takes no requests, because another host is about to serve it.
    pub(super) const fn is_closed(&self) -> bool {
        self.is_draining() || self.yields_until.is_some()
    }

    pub(super) fn next_due(&self) -> Option<Duration> {
        self.drains_until.into_iter().chain(self.yields_until).min()
    }
}
