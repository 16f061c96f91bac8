//! Returns memory to the operating system that connections or records have freed. The allocator
//! keeps what a thread has freed until that thread allocates again, which may be never.

use std::rc::Rc;
use std::time::{Duration, Instant};

use super::Shell;
use crate::io::notify::{First, race};
use crate::io::timer::Timer;

/// Watches the memory of a shard until the worker ends.
pub(crate) async fn run(shell: Rc<Shell>) {
    let (mut timer, mut most, mut most_stored) = (Timer::new(), 0, 0);
    loop {
        if shell.activity.is_resting() {
            shell.admission.balance();
            collect();
            shell.awake().await;
        }
        let interval = if shell.admission.buffers.is_plentiful() {
            INTERVAL
        } else {
            INTERVAL / 10
        };
        let pause = timer.sleep_until(Instant::now() + interval);
        let First::Left(()) = race(pause, shell.ending.opened()).await else {
            return;
        };
        // Other shards take and free memory without waking this one.
        shell.admission.buffers.balance();
        if !shell.admission.buffers.is_plentiful() || !shell.admission.ready.clients().is_empty() {
            // The end of a turn calls the clients that wait, and closes stalled connections.
            shell.now();
        }
        let held = shell.admission.memory.taken();
        most = most.max(held);
        let stored = shell.look(|core| core.shard().store().bytes_used()) as usize;
        most_stored = most_stored.max(stored);
        // Return memory only if the shard needs much less than before: memory that is soon needed
        // again is cheaper to keep.
        if most - held >= held.max(BYTES_MIN) || most_stored - stored >= BYTES_MIN.max(stored / 8) {
            shell.timed("returning memory to the system", collect);
            (most, most_stored) = (held, stored);
        }
    }
}

#[expect(unsafe_code, reason = "the allocator's only interface is that of C")]
fn collect() {
    // SAFETY: the call takes no pointer, affects only memory that this thread has freed, and is
    // allowed at any time.
    unsafe { libmimalloc_sys::mi_collect(true) }
}

const INTERVAL: Duration = Duration::from_secs(1);

/// Less memory than this is not worth the walk through all memory of the thread.
const BYTES_MIN: usize = 16 * 1024 * 1024;
