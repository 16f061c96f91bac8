//! Tells how busy a thread is, and lets a spare thread rest while it has no client.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use engine::balance::BUSY_STEP;
use rustix::time::ClockId;

use super::Shell;
use crate::io::clock;
use crate::io::notify::Gate;

pub(super) struct Activity {
    /// Wakes the node's balancer.
    balancer: Arc<tokio::sync::Notify>,
    /// The processor time at which the thread does so next.
    tells_at: Cell<Duration>,
    /// The time for which the thread has only polled.
    polled: Cell<Duration>,
    /// The last result of [`Shell::busy_time`], which must not fall.
    busy: Cell<Duration>,
    /// It is open unless the thread rests.
    awake: RefCell<Rc<Gate>>,
}

impl Activity {
    pub(super) fn new(balancer: Arc<tokio::sync::Notify>, is_spare: bool) -> Self {
        let awake = Gate::default();
        if !is_spare {
            awake.open();
        }
        Self {
            balancer,
            tells_at: Cell::default(),
            polled: Cell::default(),
            busy: Cell::default(),
            awake: RefCell::new(Rc::new(awake)),
        }
    }

    /// Takes the thread's processor time at the beginning of a turn.
    #[inline]
    pub(super) fn begin_turn(&self, cpu: Duration) {
        if cpu >= self.tells_at.get() {
            self.tells_at.set(cpu + BUSY_STEP);
            self.balancer.notify_one();
        }
    }

    pub(super) fn note_polling(&self, time: Duration) {
        self.polled.update(|it| it + time);
    }

    pub(super) fn is_resting(&self) -> bool {
        !self.awake.borrow().is_open()
    }

    pub(super) fn wake(&self) {
        self.awake.borrow().open();
    }
}

impl Shell {
    /// The processor time of the thread, without that of busy polling.
    pub(crate) fn busy_time(&self) -> Duration {
        let Activity { polled, busy, .. } = &self.activity;
        let cpu = clock::cpu_time(ClockId::ThreadCPUTime);
        busy.update(|it| it.max(cpu.saturating_sub(polled.get())));
        busy.get()
    }

    /// Call this whenever the number of the thread's connections has changed.
    pub(crate) fn note_clients(&self, open: usize) {
        let rests = self.is_spare && open == 0 && !self.ending.is_open();
        if rests == self.activity.is_resting() {
            return;
        }
        match rests {
            true => drop(self.activity.awake.take()),
            false => self.activity.wake(),
        }
        self.note_rest(rests);
    }

    /// Waits while the thread rests. A loop with a timer calls this before each sleep.
    pub(crate) async fn awake(&self) {
        let gate = Rc::clone(&self.activity.awake.borrow());
        gate.opened().await;
    }
}
