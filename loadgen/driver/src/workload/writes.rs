//! Tells whether a read has found an old value.
//!
//! A value is old if its write had taken effect before another write began, and that other write
//! was confirmed before the read began. A write without an answer may take effect at any later
//! time, so its value is never old until a read has seen it.

use std::collections::{BTreeSet, VecDeque};
use std::ops::RangeInclusive;

use super::THREAD_SHIFT;

/// The writes of one key, named by their sequence numbers. Times are ticks of the key's own clock.
#[derive(Default)]
pub(crate) struct Writes {
    clock: u64,
    /// The latest time at which a confirmed write began.
    floor: u64,
    /// Writes that are in flight, or whose outcome is unknown.
    open: BTreeSet<u64>,
    /// Covers the counts of unknown outcomes for which `open` has no room.
    unsure: Option<RangeInclusive<u64>>,
    /// The latest writes that have taken effect, and when that became known.
    applied: VecDeque<(u64, u64)>,
    /// All other writes had taken effect by this time.
    forgotten: u64,
    /// Covers the counts of all writes.
    own: Option<RangeInclusive<u64>>,
    /// The stamp in the version of the first confirmed write.
    first_stamp: Option<u64>,
}

impl Writes {
    /// Notes that a write is sent, and returns the time.
    pub(crate) fn begin(&mut self, sequence: u64) -> u64 {
        self.open.insert(sequence);
        cover(&mut self.own, sequence);
        self.clock += 1;
        self.clock
    }

    /// Notes the answer to a write that `began` at this time. The answer may be late.
    pub(crate) fn confirm(&mut self, sequence: u64, began: u64) {
        self.open.remove(&sequence);
        self.floor = self.floor.max(began);
        self.apply(sequence);
    }

    pub(crate) fn note_stamp(&mut self, stamp: u64) {
        self.first_stamp.get_or_insert(stamp);
    }

    /// Whether the first confirmed write has replaced a value with this stamp.
    pub(crate) fn predates(&self, stamp: u64) -> bool {
        Some(stamp) < self.first_stamp
    }

    /// Notes that a write has no confirmation so far.
    pub(crate) fn doubt(&mut self, sequence: u64) {
        if self.open.len() > OPEN_MAX && self.open.remove(&sequence) {
            cover(&mut self.unsure, sequence);
        }
    }

    /// A read that begins now must find no value that had taken effect before this time.
    pub(crate) const fn floor(&self) -> u64 {
        self.floor
    }

    /// Whether this run can have written that value to the key.
    pub(crate) fn is_own(&self, sequence: u64) -> bool {
        covers(self.own.as_ref(), sequence)
    }

    /// Notes that a read with this `floor` has `found` a value, and returns whether it is old.
    pub(crate) fn observe(&mut self, floor: u64, found: u64) -> bool {
        if self.open.remove(&found) {
            self.apply(found);
        }
        match self.applied.iter().find(|it| it.0 == found) {
            Some((_, applied)) => *applied < floor,
            None => self.forgotten < floor && !covers(self.unsure.as_ref(), found),
        }
    }

    fn apply(&mut self, sequence: u64) {
        self.applied.retain(|it| it.0 != sequence);
        // Forgetting a write that a new read may still find would excuse all older ones too.
        while let Some(&(_, applied)) = self.applied.front()
            && self.applied.len()
                >= if applied < self.floor {
                    REPLACED_MAX
                } else {
                    APPLIED_MAX
                }
        {
            self.forgotten = applied;
            self.applied.pop_front();
        }
        self.clock += 1;
        self.applied.push_back((sequence, self.clock));
    }
}

fn cover(range: &mut Option<RangeInclusive<u64>>, sequence: u64) {
    let count = sequence & COUNT_MASK;
    let (first, last) = range
        .take()
        .map_or((count, count), RangeInclusive::into_inner);
    *range = Some(first.min(count)..=last.max(count));
}

fn covers(range: Option<&RangeInclusive<u64>>, sequence: u64) -> bool {
    range.is_some_and(|range| range.contains(&(sequence & COUNT_MASK)))
}

/// The count in a sequence number, without its thread.
const COUNT_MASK: u64 = (1 << THREAD_SHIFT) - 1;

const OPEN_MAX: usize = 256;
const APPLIED_MAX: usize = 1_024;

/// A few replaced writes are kept for the reads that are in flight.
const REPLACED_MAX: usize = 4;

#[cfg(test)]
mod tests {
    use super::*;

    fn write(writes: &mut Writes, sequence: u64) {
        let began = writes.begin(sequence);
        writes.confirm(sequence, began);
    }

    fn is_old(writes: &mut Writes, found: u64) -> bool {
        writes.observe(writes.floor(), found)
    }

    #[test]
    fn only_a_value_that_a_later_write_replaced_is_old() {
        let mut writes = Writes::default();
        (1..=9).for_each(|sequence| write(&mut writes, sequence));
        assert_eq!(
            [1, 8, 9].map(|it| is_old(&mut writes, it)),
            [true, true, false]
        );
        let began = writes.begin(10);
        write(&mut writes, 11);
        writes.confirm(10, began);
        let found = [9, 10, 11].map(|it| is_old(&mut writes, it));
        assert_eq!(
            found,
            [true, false, false],
            "two writes at once have no order"
        );
    }

    #[test]
    fn an_old_value_is_found_after_a_burst_of_writes() {
        let mut writes = Writes::default();
        write(&mut writes, 1);
        let burst = Vec::from_iter((2..100).map(|it| (it, writes.begin(it))));
        for (sequence, began) in burst {
            writes.confirm(sequence, began);
        }
        assert_eq!(
            [1, 2, 99].map(|it| is_old(&mut writes, it)),
            [true, false, false]
        );
    }

    #[test]
    fn a_read_may_find_any_value_of_its_own_time() {
        let mut writes = Writes::default();
        (1..=2).for_each(|sequence| write(&mut writes, sequence));
        let floor = writes.floor();
        (3..=4).for_each(|sequence| write(&mut writes, sequence));
        assert_eq!(
            [1, 2, 3].map(|it| writes.observe(floor, it)),
            [true, false, false]
        );
        (5..=20).for_each(|sequence| write(&mut writes, sequence));
        assert!(!writes.observe(floor, 2));
    }

    /// A write that had timed out counted as finished, and so its value as old.
    #[test]
    fn a_write_without_an_answer_may_take_effect_later_but_only_once() {
        let mut writes = Writes::default();
        write(&mut writes, 1);
        writes.begin(2);
        writes.doubt(2);
        assert!(!is_old(&mut writes, 1));
        (3..=9).for_each(|sequence| write(&mut writes, sequence));
        assert!(is_old(&mut writes, 1) && is_old(&mut writes, 8));
        assert!(!is_old(&mut writes, 2));
        write(&mut writes, 10);
        assert!(is_old(&mut writes, 2));
    }

    #[test]
    fn unknown_outcomes_take_bounded_memory_and_stay_allowed() {
        let mut writes = Writes::default();
        write(&mut writes, 1);
        for sequence in 2..10_000 {
            writes.begin(sequence);
            writes.doubt(sequence);
        }
        (10_000..10_002).for_each(|sequence| write(&mut writes, sequence));
        assert_eq!(writes.open.len(), OPEN_MAX);
        let found = [1, 10_000, 2, 9_999].map(|it| is_old(&mut writes, it));
        assert_eq!(found, [true, true, false, false]);
    }
}
