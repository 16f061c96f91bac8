//! Gives all targets equal shares of the requests. A closed loop needs equal numbers of connections for that. In an
//! open loop they may be unequal, and a thread may reach only some of the targets.

use std::collections::BTreeSet;

use super::{Load, Plan};

impl Plan {
    /// Adds connections to a closed loop until all targets have equally many. So do all threads, because the
    /// connections of a thread with fewer of them are faster.
    pub(crate) fn even_out_connections(&mut self) {
        let targets = self.targets.len() as u32;
        if self.load != Load::Closed || targets < 2 {
            return;
        }
        self.connections = self.connections.next_multiple_of(targets);
        while !self.connections.is_multiple_of(self.threads) {
            self.connections += targets;
        }
    }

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan::Target;
    use crate::workload::ycsb::Ycsb;

    #[test]
    fn a_closed_loop_gets_the_fewest_connections_that_targets_and_threads_share_equally() {
        for (targets, threads, asked, wanted) in [
            (5, 1, 8, 10),
            (5, 2, 10, 10),
            (5, 3, 10, 15),
            (5, 4, 5, 20),
            (32, 8, 32, 32),
            (1, 4, 50, 50),
        ] {
            let mut plan = Plan::of_mix(Ycsb::B);
            plan.targets = vec![Target::parse("127.0.0.1:1", false).unwrap(); targets];
            (plan.threads, plan.connections) = (threads, asked);
            plan.even_out_connections();
            let mut each = vec![0; targets];
            for target in (0..threads).flat_map(|it| plan.connections_of(it)) {
                each[target] += 1;
            }
            assert_eq!(each, vec![wanted / targets; targets]);
        }
    }
}
