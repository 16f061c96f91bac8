//! The times at which a cache's keys were last used. A record has no room for its own, so each key
//! has two places in a shared table, and the older time counts.

use proto::time::Now;
use storage::store::Probe;

/// It is empty unless the policy needs it.
#[derive(Debug, Default)]
pub(crate) struct Recency(Vec<u32>);

impl Recency {
    pub(super) fn fit(&mut self, records: u64) {
        if self.0.is_empty() {
            self.0 = vec![0; PLACES_MIN];
        }
        while (self.0.len() as u64) < 2 * records {
            self.0.extend_from_within(..);
        }
    }

    #[inline(always)]
    pub(super) fn touch(&mut self, probe: Probe, now: Now) {
        if !self.0.is_empty() {
            for at in self.places(probe) {
                self.0[at] = ticks(now);
            }
        }
    }

    pub(crate) fn idle_ms(&self, probe: Probe, now: Now) -> u64 {
        let [one, other] = self
            .places(probe)
            .map(|at| ticks(now).wrapping_sub(self.0[at]));
        u64::from(one.max(other)) * TICK_MS
    }

    /// Both lie within 64 bytes.
    fn places(&self, probe: Probe) -> [usize; 2] {
        let first = probe.hash() as usize & (self.0.len() - 1);
        [first, first ^ ((probe.hash() >> 32) as usize & 15)]
    }
}

const fn ticks(now: Now) -> u32 {
    (now.mono.as_millis() as u64 / TICK_MS) as u32
}

const TICK_MS: u64 = 4;
const PLACES_MIN: usize = 16 * 1024;
