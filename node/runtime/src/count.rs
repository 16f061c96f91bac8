//! Counters of one shard. Only its thread counts.

use std::cell::Cell;

pub(crate) fn bump(count: &Cell<u64>, by: u64) {
    count.set(count.get() + by);
}
