//! One thread's claim on a limit that all threads of the node share.

use std::cell::Cell;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

#[derive(Default)]
pub(super) struct OwnClaim(Cell<usize>);

impl OwnClaim {
    /// Replaces this thread's part of the `sum` of all claims, and returns the claims of the others. An unchanged
    /// claim writes nothing, because all threads read that cache line.
    #[inline]
    pub(super) fn renew(&self, claim: usize, sum: &AtomicUsize) -> usize {
        let change = claim.wrapping_sub(self.0.replace(claim));
        if change != 0 {
            sum.fetch_add(change, Relaxed);
        }
        sum.load(Relaxed) - claim
    }
}
