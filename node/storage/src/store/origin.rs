//! Where a record belongs: its slot in the ring, and its segment in the log.
//!
//! A record keeps only the low 15 bits of the segment's number. If a log has more segments than
//! these can tell apart, compaction moves some records earlier than necessary, which does no harm.

use proto::slot::Slot;

use super::record::SEGMENT_MASK;

/// The facts about a record that are not among its fields.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Origin {
    /// The slot of its key, if it was computed already.
    pub(super) slot: Option<Slot>,
    /// The number of its segment; 0 without a log.
    pub(super) segment: u64,
}

/// A range of the numbers of segments.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Segments {
    first: u16,
    len: u64,
}

impl Origin {
    pub(crate) const fn new(slot: Option<Slot>, segment: u64) -> Self {
        Self { slot, segment }
    }
}

impl Segments {
    pub(crate) const NONE: Self = Self { first: 0, len: 0 };

    /// The numbers from `first` to `last`, including both.
    pub(crate) const fn new(first: u64, last: u64) -> Self {
        Self {
            first: first as u16,
            len: last - first + 1,
        }
    }

    /// Whether one of them has these low bits.
    #[inline]
    pub(super) fn contains(self, low: u16) -> bool {
        u64::from(low.wrapping_sub(self.first) & SEGMENT_MASK) < self.len
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_goes_on_where_the_low_bits_start_again() {
        let segments = Segments::new((3 << 16) - 1, (3 << 16) + 1);
        let lows = [u16::MAX - 1, u16::MAX, 0, 1, 2];
        let contained = lows.map(|low| segments.contains(low));
        assert_eq!(contained, [false, true, true, true, false]);
        assert!(!Segments::NONE.contains(0) && Segments::new(5, 1 << 17).contains(4));
    }
}
