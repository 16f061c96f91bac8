//! Keeps work that does not wait for a socket from starving the sockets.
//!
//! The event loop polls the kernel only when no task can run. A timeout that is always due, or a mailbox
//! that is never empty, would keep it from that. So each such source runs its work through [`Slices`].

use std::rc::Rc;
use std::time::Duration;

use super::Shell;
use super::turns::Cause;
use crate::admission::ready_queue::Want;
use crate::io::notify::race;
use crate::limits::TURN_MAX;

/// The time for which one source has worked since it last gave way.
#[derive(Default)]
pub(crate) struct Slices(Duration);

impl Slices {
    /// Does a short piece of work, and returns the time that it took.
    pub(crate) fn run(&mut self, shell: &Shell, cause: Cause, work: impl FnOnce()) -> Duration {
        let ((), time) = shell.timed(cause, work);
        self.0 += time;
        time
    }

    /// Call this between the pieces. After a turn's worth of them, it gives way.
    pub(crate) async fn pause(&mut self, shell: &Shell) {
        if self.0 >= TURN_MAX {
            self.0 = Duration::ZERO;
            shell.give_way().await;
        }
    }
}

impl Shell {
    /// Returns when the sockets have been polled, and the waiting peers have had their turn.
    pub(crate) async fn give_way(&self) {
        let waiter = Rc::default();
        race(
            self.admission.ready.turn(Want::Peer, &waiter),
            self.ending.opened(),
        )
        .await;
    }
}
