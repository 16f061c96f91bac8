//! The slots whose records one host has refused, and the pace at which they try again.
//!
//! Each attempt sends records, so few slots try while the host goes on refusing. But a slot may need the
//! host for its majority, so all have to try soon after the host has recovered. Only the outcome of
//! these attempts sets the pace: other refusals do not tell whether the next attempts would succeed.
//!
//! A *wave* is the slots that try together, once a second. It is `WAVE_GROWTH` times as large as the last one, unless
//! more than half of that one was refused.

use std::collections::BTreeSet;
use std::mem;

use proto::slot::Slot;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct Refusals {
    /// The slots that go on without the host until a wave takes them.
    slots: BTreeSet<Slot>,
    /// The slots that have tried again, and have not been refused since. An answer may take several waves, and a
    /// success is not reported. So the next refusal of such a slot counts as a failed attempt, however late it is.
    retried: BTreeSet<Slot>,
    /// The last slot of the last wave.
    cursor: Option<Slot>,
    /// The number of slots in that wave.
    attempts: usize,
    /// The attempts that were refused since that wave began.
    failures: usize,
}

impl Refusals {
    pub(super) fn contains(&self, slot: Slot) -> bool {
        self.slots.contains(&slot)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub(super) fn insert(&mut self, slot: Slot) {
        self.slots.insert(slot);
        self.failures += usize::from(self.retried.remove(&slot));
    }

    pub(super) fn remove(&mut self, slot: Slot) {
        self.slots.remove(&slot);
    }

    /// Ends the refusals of the slots whose turn it is, and returns these.
    pub(super) fn take_wave(&mut self) -> Vec<Slot> {
        // A few slots may fail for good, such as those with long values on a host with little memory.
        // They must not hold up the others, so only a majority of failures shrinks the wave.
        let count = match mem::take(&mut self.failures) * 2 > self.attempts {
            true => WAVE_SLOTS_MIN,
            false => WAVE_SLOTS_MIN.max(self.attempts * WAVE_GROWTH),
        };
        // The wave goes on behind the last one and wraps around, or the lowest slots could fill every wave.
        let (later, earlier): (Vec<Slot>, Vec<Slot>) = self
            .slots
            .iter()
            .partition(|slot| Some(**slot) > self.cursor);
        let wave = Vec::from_iter(later.into_iter().chain(earlier).take(count));
        for slot in &wave {
            self.slots.remove(slot);
        }
        self.retried.extend(&wave);
        self.cursor = wave.last().copied();
        self.attempts = wave.len();
        wave
    }
}

/// With these two numbers, three good waves of 32, 768 and 18,432 slots cover all 16,384.
const WAVE_SLOTS_MIN: usize = 32;
const WAVE_GROWTH: usize = 24;
