//! Reads the metrics of all nodes again and again while a turn runs.

use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::thread::JoinHandle;
use std::time::Duration;

use crate::subjects::admin;

/// A thread that reads the metrics until it is stopped.
#[derive(Debug)]
pub(crate) struct Watch<T> {
    stop: Sender<()>,
    thread: JoinHandle<io::Result<T>>,
}

impl<T: Default + Send + 'static> Watch<T> {
    /// Calls `look` with the finding so far, the number of a node and the text of its metrics.
    #[must_use]
    pub(crate) fn start(
        admins: Vec<SocketAddr>,
        mut look: impl FnMut(&mut T, usize, &str) + Send + 'static,
    ) -> Self {
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let mut found = T::default();
            loop {
                for (number, admin) in admins.iter().enumerate() {
                    look(&mut found, number, &admin::fetch(*admin, "/metrics")?);
                }
                if stopped.recv_timeout(INTERVAL) != Err(RecvTimeoutError::Timeout) {
                    return Ok(found);
                }
            }
        });
        Self { stop, thread }
    }

    /// Stops the thread and returns what it has found.
    pub(crate) fn stop(self) -> io::Result<T> {
        drop(self.stop);
        let ended = self.thread.join();
        ended.unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }
}

/// Shorter than the time that fills a segment of a log. Each read costs a node a fraction of a
/// millisecond.
const INTERVAL: Duration = Duration::from_millis(100);
