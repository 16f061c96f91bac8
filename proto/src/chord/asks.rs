//! The open requests of one member: sends them again, and finds out which members are dead.
//!
//! A request is sent again after each timeout, and the timeout doubles every time. If the link to
//! the receiver breaks, the request is sent once more over a new link. A receiver is dead if it
//! stays silent, or if the new link fails as well. A single broken link proves nothing: a process
//! that was stopped and continued finds all of its links broken.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::message::{Message, RequestId, RequestIds};
use crate::peer::{NodeName, Peer};

use super::ChordOutput;
use super::bounds::{ASK_TRIES_MAX, RELINK_DELAY};
use super::rtt::{RttBounds, RttTable};

/// The purpose of a request.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Purpose {
    /// Step 1 of stabilisation.
    Head,
    /// Step 2 of stabilisation.
    Candidate,
    /// To check whether the predecessor is alive.
    Predecessor,
    /// To get a place in the ring.
    Join,
    /// To tell a neighbour that this member leaves.
    Leave,
}

#[derive(Clone, Debug)]
pub(super) struct Ask {
    pub(super) to: Peer,
    pub(super) purpose: Purpose,
    message: Message<'static>,
    sent: Duration,
    tries: u8,
    due: Duration,
    link: Link,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Link {
    /// Sent over the existing link.
    Any,
    /// The link broke. The request is sent again when it is due.
    Broken,
    /// Sent again over a new link.
    Fresh,
}

#[derive(Clone, Debug)]
pub(super) struct Asks {
    ids: RequestIds,
    open: BTreeMap<RequestId, Ask>,
    rtt: RttTable,
    /// Whether a failure detector judges the hosts. Silence then tells only about one member.
    pub(super) has_detector: bool,
}

impl Asks {
    pub(super) const fn new(ids: RequestIds) -> Self {
        Self {
            ids,
            open: BTreeMap::new(),
            rtt: RttTable::new(RTT_BOUNDS),
            has_detector: false,
        }
    }

    /// Registers a request to a member and returns the message to send.
    pub(super) fn open(
        &mut self,
        to: Peer,
        purpose: Purpose,
        message: Message<'static>,
        now: Duration,
    ) -> ChordOutput {
        let request = self.ids.issue();
        let ask = Ask {
            due: now + self.rtt.guess(to.name()),
            to,
            purpose,
            message,
            sent: now,
            tries: 1,
            link: Link::Any,
        };
        let output = ask.output(request);
        self.open.insert(request, ask);
        output
    }

    pub(super) fn asked(&self, request: RequestId) -> Option<&Ask> {
        self.open.get(&request)
    }

    /// Removes a request that was answered, and measures its round trip.
    pub(super) fn close(&mut self, request: RequestId, now: Duration) -> Option<Ask> {
        let ask = self.open.remove(&request)?;
        // Karn's rule (RFC 6298, section 3): a request that was sent twice gives no measurement.
        // Its late answer lengthens the timeout until an answer comes in time.
        if ask.tries > 1 {
            self.rtt.timed_out(ask.to.name());
        } else if ask.link == Link::Any {
            self.rtt
                .measured(ask.to.name(), now.saturating_sub(ask.sent), now);
        }
        Some(ask)
    }

    /// The link to `node` broke, or could not be opened. Requests get one more try over a new link.
    /// Those that already had it are returned: their receivers are dead.
    pub(super) fn break_link(&mut self, node: &NodeName, now: Duration) -> Vec<Ask> {
        let mut dead = Vec::new();
        for (request, ask) in &mut self.open {
            match ask.link {
                _ if ask.to.name() != node => {}
                Link::Any => {
                    ask.link = Link::Broken;
                    ask.due = now + RELINK_DELAY;
                }
                Link::Broken => {}
                Link::Fresh => dead.push(*request),
            }
        }
        let take = |request| self.open.remove(&request);
        dead.into_iter().filter_map(take).collect()
    }

    /// Sends due requests again and returns those that have no tries left: their receivers are
    /// dead.
    pub(super) fn expire(&mut self, now: Duration, resend: &mut Vec<ChordOutput>) -> Vec<Ask> {
        let mut dead = Vec::new();
        for (request, ask) in &mut self.open {
            if ask.due > now {
                continue;
            }
            if ask.link == Link::Broken {
                ask.link = Link::Fresh;
            } else if ask.tries < ASK_TRIES_MAX {
                ask.tries += 1;
            } else if !self.has_detector || now >= ask.sent + PATIENCE_MAX {
                dead.push(*request);
                continue;
            }
            let timeout = self.rtt.guess(ask.to.name()) * (1 << (ask.tries - 1));
            ask.due = now + timeout.min(RTT_BOUNDS.max);
            resend.push(ask.output(*request));
        }
        let take = |request| self.open.remove(&request);
        dead.into_iter().filter_map(take).collect()
    }

    /// Removes the requests to a dead node, and returns them.
    pub(super) fn give_up(&mut self, node: &NodeName) -> Vec<Ask> {
        let (dead, open): (BTreeMap<_, _>, _) = std::mem::take(&mut self.open)
            .into_iter()
            .partition(|(_, ask)| ask.to.name() == node);
        self.open = open;
        dead.into_values().collect()
    }

    pub(super) fn next_id(&self) -> RequestId {
        self.ids.clone().issue()
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.open.values().map(|ask| ask.due).min()
    }

    pub(super) fn is_asking(&self, node: &NodeName) -> bool {
        self.open.values().any(|ask| ask.to.name() == node)
    }

    /// All open requests, oldest first.
    pub(super) fn questions(&self) -> impl Iterator<Item = (RequestId, Purpose, &Peer)> {
        let open = self.open.iter();
        open.map(|(request, ask)| (*request, ask.purpose, &ask.to))
    }

    pub(super) fn has(&self, purpose: Purpose) -> bool {
        self.open.values().any(|ask| ask.purpose == purpose)
    }

    /// Drops all requests, because their answers no longer matter.
    pub(super) fn clear(&mut self) {
        self.open.clear();
    }

    pub(super) const fn rtt(&self) -> &RttTable {
        &self.rtt
    }
}

impl Ask {
    fn output(&self, request: RequestId) -> ChordOutput {
        ChordOutput::Ask {
            to: self.to.name().clone(),
            request,
            message: self.message.clone(),
        }
    }
}

/// The age up to which a request gets further tries if a failure detector watches its receiver.
const PATIENCE_MAX: Duration = Duration::from_secs(10);

/// Long timeouts: taking a live member for dead costs far more than waiting a little longer.
const RTT_BOUNDS: RttBounds = RttBounds {
    initial: Duration::from_secs(1),
    min: Duration::from_millis(200),
    max: Duration::from_secs(4),
};

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chord::sample::{params, sorted_peers};

    #[test]
    fn with_a_detector_a_silent_member_is_asked_for_ten_seconds() {
        let mut asks = Asks::new(RequestIds::new(0, 1, 0));
        asks.has_detector = true;
        let to = sorted_peers(&params(3), 1).remove(0);
        asks.open(to, Purpose::Head, Message::Ping, Duration::ZERO);
        let (mut resent, mut now) = (Vec::new(), Duration::ZERO);
        while let Some(due) = asks.due() {
            now = due;
            asks.expire(now, &mut resent);
        }
        assert_eq!((now.as_secs(), resent.len()), (11, 3));
    }
}
