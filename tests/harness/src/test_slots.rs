//! Limits how many tests run at the same time. A ring takes as many units as it has nodes; a test
//! that measures time takes all units.
//!
//! Tests get their units in the order in which they ask, so that small rings do not starve large
//! ones. A test that needs all units waits outside of that queue, because the cores would idle while
//! the tests before it end.

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;

/// Units taken until the permit is dropped.
#[derive(Debug)]
pub struct Permit {
    units: usize,
}

impl Permit {
    /// Waits until `units` are free and takes them. If there are not as many in total, takes all.
    pub fn take(units: usize) -> Self {
        let all = all_units();
        let units = units.min(all);
        let mut queue = queue();
        let ticket = (1..all).contains(&units).then_some(queue.issued);
        queue.issued += u64::from(ticket.is_some());
        while queue.taken + units > all || ticket.is_some_and(|it| it != queue.served) {
            queue = CHANGED.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
        queue.served += u64::from(ticket.is_some());
        queue.taken += units;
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
        queue().taken -= self.units;
        CHANGED.notify_all();
    }
}

struct Queue {
    taken: usize,
    /// The tickets that tests have drawn, and those that have got their units.
    issued: u64,
    served: u64,
}

fn queue() -> MutexGuard<'static, Queue> {
    static QUEUE: Mutex<Queue> = Mutex::new(Queue {
        taken: 0,
        issued: 0,
        served: 0,
    });
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

static CHANGED: Condvar = Condvar::new();

fn all_units() -> usize {
    thread::available_parallelism().map_or(1, usize::from) * UNITS_PER_CORE
}

/// The units of a test that keeps one core busy.
#[doc(hidden)]
pub const UNITS_PER_CORE: usize = 8;
