//! Limits how many tests run at the same time. A ring takes as many units as it has nodes; a test
//! that measures time takes all units.
//!
//! Tests get their units in the order in which they ask, so that small rings do not starve large
//! ones. A test that needs all units waits outside of that queue, because the cores would idle while
//! the tests before it end.
//!
//! The number of units suits a slow machine. On a fast one, rings mostly wait for their timers, so
//! half as many units again are lent while the cores have time to spare, unless a test has all units.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use crate::usage::MachineLoad;

/// Units taken until the permit is dropped.
#[derive(Debug)]
pub struct Permit {
    units: usize,
}

impl Permit {
    /// Waits until `units` are free and takes them. If there are not as many in total, takes all.
    pub fn take(units: usize) -> Self {
        let cores = thread::available_parallelism().map_or(1, usize::from);
        let all = cores * UNITS_PER_CORE;
        let units = units.min(all);
        let mut queue = queue();
        let ticket = (1..all).contains(&units).then_some(queue.issued);
        queue.issued += u64::from(ticket.is_some());
        loop {
            let is_quiet = queue.load.busy_cores() < cores as f64 * QUIET_BELOW;
            let is_next = ticket.is_none_or(|it| it == queue.served);
            if is_next && has_room(&queue.taken, units, all, is_quiet) {
                break;
            }
            let waited = CHANGED.wait_timeout(queue, LOAD_CHECK_PERIOD);
            queue = waited.unwrap_or_else(PoisonError::into_inner).0;
        }
        queue.served += u64::from(ticket.is_some());
        queue.taken.push(units);
        CHANGED.notify_all();
        Self { units }
    }

    /// Waits until no other test holds a permit, and takes all units.
    pub fn whole_machine() -> Self {
        Self::take(usize::MAX)
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let taken = &mut queue().taken;
        let own = taken.iter().position(|it| *it == self.units);
        taken.swap_remove(own.expect("each permit is listed"));
        CHANGED.notify_all();
    }
}

/// Whether a test may have `units`, of `all` that the machine has, beside the permits that are `taken`.
fn has_room(taken: &[usize], units: usize, all: usize, is_quiet: bool) -> bool {
    let wanted = || taken.iter().chain([&units]);
    let may_borrow = is_quiet && wanted().all(|it| *it < all);
    let loan = if may_borrow { all / 2 } else { 0 };
    units == 0 || wanted().sum::<usize>() <= all + loan
}

struct Queue {
    /// The units of each permit.
    taken: Vec<usize>,
    /// The tickets that tests have drawn, and those that have got their units.
    issued: u64,
    served: u64,
    load: MachineLoad,
}

fn queue() -> MutexGuard<'static, Queue> {
    static QUEUE: Mutex<Queue> = Mutex::new(Queue {
        taken: Vec::new(),
        issued: 0,
        served: 0,
        load: MachineLoad::UNKNOWN,
    });
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

static CHANGED: Condvar = Condvar::new();

/// The units of a test that keeps one core busy.
pub const UNITS_PER_CORE: usize = 8;
/// The cores have time to spare while they are busy for less than this share of it.
const QUIET_BELOW: f64 = 0.8;
const LOAD_CHECK_PERIOD: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quiet_machine_lends_units_unless_a_test_has_all() {
        let most = |taken: &[usize], is_quiet| {
            (0..=16).rfind(|units| has_room(taken, *units, 16, is_quiet))
        };
        assert_eq!(most(&[], false), Some(16));
        assert_eq!(most(&[5, 5, 5], false), Some(1));
        assert_eq!(most(&[5, 5, 5], true), Some(9));
        assert_eq!(most(&[5, 5, 5, 5], true), Some(4));
        assert_eq!(most(&[5, 5, 5, 5], false), Some(0));
        assert_eq!(most(&[1], true), Some(15));
        assert_eq!(most(&[16], true), Some(0));
    }
}
