//! Prefetches records into the CPU cache for the next requests of a connection.

use proto::dht_api::{self, Parse};
use proto::key::Key;
use proto::slot::Slot;

use crate::engine::core::Core;
use crate::engine::owner::Prepared;
use crate::engine::request::AHEAD_MAX;
use crate::engine::store::Probe;
use crate::runtime::limits::REQUESTS_ALLOWANCE;

/// The next requests in a receive buffer. Their records are prefetched while earlier requests are
/// served: in a large store, a request costs mostly cache misses.
#[derive(Default)]
pub(crate) struct Ahead {
    requests: Vec<Seen>,
    next: usize,
}

/// A request that was looked at.
pub(super) struct Seen {
    pub(super) key: Key,
    pub(super) prepared: Prepared,
    /// The length of the request.
    pub(super) bytes: usize,
}

impl Seen {
    /// The probe of a key, if it is that of this request and this core has it.
    #[inline]
    pub(super) fn probe(&self, key: &Key) -> Option<Probe> {
        match self.prepared {
            Prepared::Here(probe) => (self.key == *key).then_some(probe),
            Prepared::Near(_) | Prepared::Elsewhere(_) => None,
        }
    }
}

impl Ahead {
    /// Prefetches for the next requests in `rest`, if the previous ones are served and `rest` is
    /// long enough. `read` gets the number of a request and the bytes that begin with it. It
    /// returns the key and the length of the request.
    #[inline]
    pub(crate) fn look(
        &mut self,
        core: &Core,
        mut rest: &[u8],
        mut read: impl FnMut(usize, &[u8]) -> Option<(Key, usize)>,
    ) {
        if self.next < self.requests.len() || rest.len() < AHEAD_BYTES_MIN {
            return;
        }
        self.next = 0;
        self.requests.clear();
        self.requests.reserve(AHEAD_MAX);
        // The processor would stall if it hashed a key that it has just stored. So all keys are
        // read first, with a placeholder for where they are.
        for number in 0..AHEAD_MAX {
            let Some((key, bytes)) = read(number, rest) else {
                break;
            };
            self.requests.push(Seen {
                key,
                prepared: Prepared::Near(Slot::new(0)),
                bytes,
            });
            rest = rest.get(bytes..).unwrap_or(&[]);
        }
        for seen in &mut self.requests {
            seen.prepared = core.prepare(&seen.key);
        }
        for seen in &mut self.requests {
            core.warm(&mut seen.prepared);
        }
    }

    /// The current request and its number, if it was looked at.
    pub(super) fn current(&self) -> Option<(usize, &Seen)> {
        self.requests.get(self.next).map(|seen| (self.next, seen))
    }

    /// Goes on to the next request.
    pub(crate) fn pass(&mut self) {
        self.next += 1;
    }
}

/// The bytes of requests below which it does not pay to prefetch.
const AHEAD_BYTES_MIN: usize = 8 * 36;

/// Whether a client has sent more requests than it may always have in progress.
pub(super) fn has_many(mut unread: &[u8]) -> bool {
    for _ in 0..=REQUESTS_ALLOWANCE {
        let Parse::Message { consumed, .. } = dht_api::parse(unread) else {
            return false;
        };
        unread = unread.get(consumed..).unwrap_or(&[]);
    }
    true
}
