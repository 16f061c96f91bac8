//! Checks the answers to INCR.
//!
//! A counter may start at any value, because earlier runs leave theirs behind. During a run, no
//! other client may change it.

use std::sync::{Mutex, MutexGuard, PoisonError};

#[derive(Default)]
pub(crate) struct Counters(Box<[Mutex<Counter>]>);

impl Counters {
    pub(crate) fn new(keys: u64) -> Self {
        Self((0..keys).map(|_| Mutex::default()).collect())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn lock(&self, index: u64) -> MutexGuard<'_, Counter> {
        let counter = &self.0[index as usize];
        counter.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Default)]
pub(crate) struct Counter {
    /// Includes failed increments, which may have been applied.
    sent: u64,
    /// The range of the answers; 0 before the first one.
    lowest: u64,
    highest: u64,
    /// Bit `n` is set if `highest - n` was an answer. Concurrent answers arrive in any order.
    seen: u64,
}

impl Counter {
    /// Notes that an increment is sent. Returns the floor, which its answer must exceed.
    pub(crate) fn begin(&mut self) -> u64 {
        self.sent += 1;
        self.highest
    }

    /// Whether `answer` is above its floor, is new, and needs no more increments than were sent.
    pub(crate) fn verify(&mut self, floor: u64, answer: i64) -> bool {
        let Some(answer) = u64::try_from(answer).ok().filter(|it| *it > floor) else {
            return false;
        };
        if self.lowest == 0 || answer < self.lowest {
            self.lowest = answer;
        }
        if answer > self.highest {
            self.seen = shift(self.seen, answer - self.highest);
            self.highest = answer;
        }
        let bit = shift(1, self.highest - answer);
        let is_new = self.seen & bit == 0;
        self.seen |= bit;
        is_new && self.highest - self.lowest < self.sent
    }
}

const fn shift(bits: u64, by: u64) -> u64 {
    if by < 64 { bits << by } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_answers_may_have_any_order_but_no_repeat_or_gap() {
        for (answers, is_right) in [
            ([702, 700, 701], true),
            ([3, 1, 1], false),
            ([1, 2, 4], false),
            ([1, 2, -3], false),
        ] {
            let mut counter = Counter::default();
            let sent = answers.map(|answer| (counter.begin(), answer));
            let verdicts = sent.map(|(floor, answer)| counter.verify(floor, answer));
            assert_eq!(verdicts, [true, true, is_right], "{answers:?}");
        }
    }
}
