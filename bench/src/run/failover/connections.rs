//! The longest wait of each connection. After a write with an unknown outcome, a node holds the
//! connection's next write of the slot, so a silence has other bounds for such connections.

use std::mem;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use harness::counting::Outcome;

#[derive(Debug, Default)]
pub(super) struct Connections(Vec<Arc<Mutex<Seen>>>);

#[derive(Debug, Default)]
struct Seen {
    longest_wait: Duration,
    has_unknown: bool,
}

/// The longest waits for a good answer.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Waits {
    /// On the connections that had a write with an unknown outcome.
    pub(super) unknown: Duration,
    pub(super) others: Duration,
}

impl Connections {
    /// Adds a connection. The result sends requests like `ask`, and measures them.
    pub(super) fn watch<F>(&mut self, mut ask: F) -> impl FnMut(&str) -> Outcome + use<F>
    where
        F: FnMut(&str) -> Outcome,
    {
        let (seen, mut first_attempt) = (Arc::default(), None);
        self.0.push(Arc::clone(&seen));
        move |key| {
            let since = *first_attempt.get_or_insert_with(Instant::now);
            let outcome = ask(key);
            let mut seen = lock(&seen);
            seen.longest_wait = seen.longest_wait.max(since.elapsed());
            seen.has_unknown |= matches!(outcome, Outcome::Unknown(_));
            if matches!(outcome, Outcome::Counted(_) | Outcome::Done) {
                first_attempt = None;
            }
            outcome
        }
    }

    /// The waits since the last call.
    pub(super) fn take(&self) -> Waits {
        let mut waits = Waits::default();
        for seen in self.0.iter().map(|it| mem::take(&mut *lock(it))) {
            let longest = if seen.has_unknown {
                &mut waits.unknown
            } else {
                &mut waits.others
            };
            *longest = seen.longest_wait.max(*longest);
        }
        waits
    }
}

fn lock(seen: &Mutex<Seen>) -> MutexGuard<'_, Seen> {
    seen.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use harness::deadline::{self, millis};

    use super::*;

    #[test]
    fn only_an_unknown_outcome_sets_a_connection_apart_and_only_for_one_event() {
        let mut connections = Connections::default();
        let mut ask = connections.watch(|key: &str| {
            deadline::pass(millis(5));
            match key {
                "unknown" => Outcome::Unknown(String::new()),
                "refused" => Outcome::Refused(String::new()),
                _ => Outcome::Done,
            }
        });
        drop(["unknown", "good"].map(&mut ask));
        let waits = connections.take();
        assert!(waits.unknown >= millis(10) && waits.others.is_zero());
        drop(["refused", "good"].map(&mut ask));
        let waits = connections.take();
        assert!(waits.others >= millis(10) && waits.unknown.is_zero());
    }
}
