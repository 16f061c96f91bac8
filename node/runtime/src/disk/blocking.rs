//! Lets the admin thread write to a disk that may hang. Tokio's pool would not do, because the end of
//! its runtime waits for all its threads.

use std::time::Duration;
use std::{io, thread};

use tokio::sync::oneshot;
use tokio::time::timeout;

/// Runs `work` on a thread of its own, which goes on even if the wait for it times out.
pub(crate) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, receiver) = oneshot::channel();
    let thread = thread::Builder::new().name("chordite-files".into());
    thread.spawn(move || drop(sender.send(work())))?;
    let late = |_| io::Error::new(io::ErrorKind::TimedOut, "the disk does not answer");
    let ended = timeout(PATIENCE, receiver).await.map_err(late)?;
    ended.map_err(io::Error::other)?
}

const PATIENCE: Duration = Duration::from_secs(2);
