//! The work that a starting shard puts off until it knows the time.

use std::mem;
use std::time::Duration;

use proto::message::ReplyTo;
use proto::message::copies::Request;
use proto::message::health::ClockState;
use proto::peer::NodeName;

/// Requests about copies, and the removal of expired records.
#[derive(Debug, Default)]
pub(crate) struct Hold {
    asks: Vec<(NodeName, ReplyTo, Request)>,
    bytes: usize,
    /// While expired records are kept without a peer: the next check, and the latest end.
    keeping: Option<(Duration, Duration)>,
}

impl Hold {
    /// Keeps a request whose frame has so many bytes. Returns false if there is no room.
    pub(crate) fn push(
        &mut self,
        from: &NodeName,
        reply: ReplyTo,
        ask: Request,
        bytes: usize,
    ) -> bool {
        let has_room = self.bytes < ASKS_BYTES_MAX;
        if has_room {
            self.bytes += bytes + size_of::<(NodeName, ReplyTo, Request)>();
            self.asks.push((from.clone(), reply, ask));
        }
        has_room
    }

    /// The comparison has ended. Returns the requests in their order.
    pub(crate) fn release(&mut self, now: Duration) -> Vec<(NodeName, ReplyTo, Request)> {
        self.keeping = Some((now, now + KEEPING_MAX));
        mem::take(&mut self.asks)
    }

    /// Returns true once, when expired records may be removed. The first host of a ring that starts
    /// has no clock to compare with, and the second may follow it. So they keep them while they wait
    /// for other hosts.
    pub(crate) fn poll_expiry(
        &mut self,
        clock: ClockState,
        awaits_hosts: impl FnOnce() -> bool,
        now: Duration,
    ) -> bool {
        let Some((_, end)) = self.keeping.filter(|(due, _)| *due <= now) else {
            return false;
        };
        let keeps = clock != ClockState::Right && now < end && awaits_hosts();
        self.keeping = keeps.then_some((now + CHECK_PAUSE, end));
        !keeps
    }

    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        self.keeping.map(|(due, _)| due)
    }
}

const ASKS_BYTES_MAX: usize = 16 << 20;
const CHECK_PAUSE: Duration = Duration::from_millis(250);
const KEEPING_MAX: Duration = Duration::from_secs(600);
