//! Prefetches records into the CPU cache for the next requests of a connection.

use proto::dht_api::{self, Parse};
use proto::key::Key;

use crate::engine::core::Core;
use crate::engine::owner::Prepared;
use crate::engine::request::AHEAD_MAX;
use crate::engine::store::{Probe, prefetch, to_warm};
use crate::runtime::limits::REQUESTS_ALLOWANCE;

/// The next requests in a receive buffer. Their records are prefetched while earlier requests are
/// served: in a large store, a request costs mostly cache misses.
#[derive(Default)]
pub(crate) struct Ahead {
    /// The key and the length of each request, and where the key is.
    heads: Vec<(Key, usize)>,
    places: Vec<Prepared>,
    next: usize,
}

/// A request that was looked at.
#[derive(Clone, Copy)]
pub(super) struct Seen<'a> {
    pub(super) key: &'a Key,
    pub(super) prepared: &'a Prepared,
    /// The length of the request.
    pub(super) bytes: usize,
}

impl Seen<'_> {
    /// The probe of the key, if this core has it.
    #[inline]
    pub(super) const fn probe(self) -> Option<Probe> {
        match *self.prepared {
            Prepared::Here(probe) => Some(probe),
            Prepared::Near(_) | Prepared::Elsewhere(_) => None,
        }
    }
}

impl Ahead {
    /// Prefetches for the next requests in `rest`, if that is long enough. Call this before each
    /// request. `read` gets the number of a request and the bytes that begin with it. It returns
    /// the key and the length of the request.
    #[inline]
    pub(crate) fn look(
        &mut self,
        core: &Core,
        mut rest: &[u8],
        mut read: impl FnMut(usize, &[u8]) -> Option<(Key, usize)>,
    ) {
        if self.next >= self.heads.len() && rest.len() >= AHEAD_BYTES_MIN {
            self.next = 0;
            self.heads.clear();
            self.heads.reserve(AHEAD_MAX);
            // The processor would stall if it hashed a key that it has just stored. So all keys are
            // read first.
            for number in 0..AHEAD_MAX {
                let lines = LINES_AHEAD.iter().filter_map(|at| rest.get(*at));
                lines.for_each(prefetch);
                let Some(head) = read(number, rest) else {
                    break;
                };
                rest = rest.get(head.1..).unwrap_or(&[]);
                self.heads.push(head);
            }
            self.places.clear();
            let places = self.heads.iter().map(|(key, _)| core.prepare(key));
            self.places.extend(places);
        }
        for place in to_warm(&mut self.places, self.next) {
            core.warm(place);
        }
    }

    /// The current request and its number, if it was looked at.
    #[inline]
    pub(super) fn current(&self) -> Option<(usize, Seen<'_>)> {
        let ((key, bytes), prepared) = (self.heads.get(self.next)?, self.places.get(self.next)?);
        let bytes = *bytes;
        Some((
            self.next,
            Seen {
                key,
                prepared,
                bytes,
            },
        ))
    }

    /// Goes on to the next request.
    pub(crate) fn pass(&mut self) {
        self.next += 1;
    }
}

/// The bytes of requests below which it does not pay to prefetch.
pub(super) const AHEAD_BYTES_MIN: usize = 8 * 36;

/// Offsets from the current request at which the receive buffer is prefetched. The receives of
/// other connections have evicted it from the fastest cache.
const LINES_AHEAD: [usize; 2] = [512, 576];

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
