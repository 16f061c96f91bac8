//! Messages and bytes on the simulated network, by kind. Bytes are those of whole frames; TLS
//! records, TCP and IP come on top. Traffic for lookups that a test has started is counted apart
//! from the ring's own traffic.

use std::collections::BTreeMap;

use proto::codec::{encode, kind};
use proto::message::{Message, RequestId};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Count {
    pub messages: u64,
    pub bytes: u64,
}

/// Counts by kind of message.
#[derive(Clone, Debug, Default)]
pub struct Traffic {
    upkeep: BTreeMap<&'static str, Count>,
    lookups: BTreeMap<&'static str, Count>,
    /// The new links for upkeep, and those for the lookups of a test.
    pub(crate) handshakes: [u64; 2],
    /// The hops that were sent because others were late.
    pub(crate) hedges: u64,
    frame: Vec<u8>,
}

impl Traffic {
    /// Counts a message that is sent. `asked`: it serves a lookup that a test has started.
    pub(super) fn count(&mut self, asked: bool, request: RequestId, message: &Message<'_>) {
        self.frame.clear();
        encode(&mut self.frame, request, message);
        let counts = if asked {
            &mut self.lookups
        } else {
            &mut self.upkeep
        };
        let count = counts.entry(kind::name(kind::of(message))).or_default();
        count.messages += 1;
        count.bytes += self.frame.len() as u64;
    }

    /// The ring's own traffic, by kind of message.
    #[must_use]
    pub const fn upkeep(&self) -> &BTreeMap<&'static str, Count> {
        &self.upkeep
    }

    /// Traffic for lookups that a test has started, by kind of message.
    #[must_use]
    pub const fn lookups(&self) -> &BTreeMap<&'static str, Count> {
        &self.lookups
    }

    /// The sum over all kinds.
    #[must_use]
    pub fn sum(counts: &BTreeMap<&'static str, Count>) -> Count {
        counts.values().fold(Count::default(), |sum, count| Count {
            messages: sum.messages + count.messages,
            bytes: sum.bytes + count.bytes,
        })
    }

    pub fn clear(&mut self) {
        self.upkeep.clear();
        self.lookups.clear();
        (self.handshakes, self.hedges) = ([0; 2], 0);
    }
}
