//! The bounds that all histograms of times share, so that they can be merged.

use hdrhistogram::Histogram;

/// Covers up to a day in nanoseconds, with three significant digits.
pub(crate) fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, VALUE_NS_MAX, 3).expect("the bounds are valid")
}

const VALUE_NS_MAX: u64 = 86_400 * 1_000_000_000;
