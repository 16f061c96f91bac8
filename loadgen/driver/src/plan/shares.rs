//! Gives all targets of an open loop equal shares of the requests, although they may have unequal numbers of
//! connections, and a thread may reach only some of them.

use std::collections::BTreeSet;

use super::{Load, Plan};

impl Plan {
    /// For each target, the number of threads that have a connection to it.
    pub(crate) fn threads_of_targets(&self) -> Vec<u32> {
        let mut threads = vec![0; self.targets.len()];
        for target in (0..self.threads).flat_map(|it| self.reached_by(it)) {
            threads[target] += 1;
        }
        threads
    }

    /// The rate of a thread, over the mean rate of all threads.
    pub(crate) fn pace_of(&self, thread: u32) -> f64 {
        if self.has_equal_threads() {
            return 1.0;
        }
        let threads = self.threads_of_targets();
        let reached = self.reached_by(thread).into_iter();
        let targets: f64 = reached.map(|it| 1.0 / f64::from(threads[it])).sum();
        targets * f64::from(self.threads) / self.targets.len() as f64
    }

    /// How many of the requests thread `thread` sends.
    pub(crate) fn requests_of(&self, thread: u32) -> Option<u64> {
        let (all, threads) = (self.requests?, u64::from(self.threads));
        if self.has_equal_threads() {
            return Some(all / threads + u64::from(u64::from(thread) < all % threads));
        }
        let before = |thread: u32| {
            let pace: f64 = (0..thread).map(|it| self.pace_of(it)).sum();
            (all as f64 * pace / threads as f64).round() as u64
        };
        Some(before(thread + 1) - before(thread))
    }

    fn has_equal_threads(&self) -> bool {
        self.load == Load::Closed || self.connections_each() > 0
    }

    fn reached_by(&self, thread: u32) -> BTreeSet<usize> {
        self.connections_of(thread).collect()
    }
}
