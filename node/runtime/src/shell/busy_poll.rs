//! Busy polling (`busy_poll_us`): keeps the event loop awake for a while after its last work.
//! Waking a sleeping thread costs the waking thread 15 µs and delays every request. The task reads
//! zero bytes from a file again and again. Such a read completes at once, and the event loop
//! handles all other completions in the same pass; a task that only woke itself would starve the
//! others.

use std::rc::Rc;
use std::time::Duration;

use monoio::fs::File;

use super::Shell;

/// Polls until the worker ends, each time for `patience` after the last turn that had work.
pub(crate) async fn run(shell: Rc<Shell>, patience: Duration) {
    let file = match std::fs::File::open(NOTHING).and_then(File::from_std) {
        Ok(file) => file,
        Err(error) => return tracing::warn!(%error, file = NOTHING, "busy polling is off"),
    };
    while !shell.ending.is_open() {
        shell.busy.notified().await;
        let mut turns = shell.turns();
        let mut idle_since = shell.read_clock();
        let mut now = idle_since;
        while now.saturating_sub(idle_since) < patience && !shell.ending.is_open() {
            let (result, _) = file.read_at(Vec::new(), 0).await;
            if result.is_err() {
                return;
            }
            let before = std::mem::replace(&mut now, shell.read_clock());
            if shell.turns() == turns {
                shell.activity.note_polling(now.saturating_sub(before));
            } else {
                (turns, idle_since) = (shell.turns(), now);
            }
        }
    }
    let _ = file.close().await;
}

/// A file from which zero bytes can always be read.
const NOTHING: &str = "/dev/null";
