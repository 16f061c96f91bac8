//! Polls a condition of another process until it holds or the time is over.

use std::time::Duration;

/// Calls `probe` until it finds something. Fails when `within` is over.
pub(crate) fn wait_until<T>(
    what: &str,
    within: Duration,
    probe: impl FnMut() -> Option<T>,
) -> Result<T, DeadlineError> {
    wait_calmly(what, within, PAUSE, probe)
}

/// The same with longer pauses, for conditions that cost the other process time.
pub(crate) fn wait_calmly<T>(
    what: &str,
    within: Duration,
    pause: Duration,
    probe: impl FnMut() -> Option<T>,
) -> Result<T, DeadlineError> {
    harness::deadline::poll(within, pause, probe).ok_or_else(|| DeadlineError {
        what: what.to_owned(),
        within,
    })
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("timed out after {within:?} waiting for {what}")]
pub struct DeadlineError {
    /// The condition, in words.
    pub what: String,
    pub(crate) within: Duration,
}

/// Short compared with the start of a process, long compared with reading a file.
const PAUSE: Duration = Duration::from_millis(5);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_looks_at_least_once_and_gives_up() {
        assert_eq!(wait_until("x", Duration::ZERO, || Some(1)), Ok(1));
        assert!(wait_until("x", Duration::ZERO, || None::<()>).is_err());
    }
}
