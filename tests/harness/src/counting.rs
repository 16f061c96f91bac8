//! Clients that increment counters at a steady pace while hosts come and go. They note each wait
//! and each error, and check each count.
//!
//! A client has keys of its own and takes them in turn. It stays at a key until it gets a count, so
//! that quick errors do not hide an outage.

use std::io;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use crate::deadline::{self, millis};
use crate::resp::Reply;

/// The running clients. They end when this is dropped.
#[derive(Debug)]
pub struct Clients(Arc<Shared>);

/// The outcome of one increment.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    Counted(u64),
    /// A good answer of a server that tells no count.
    Done,
    /// An error that promises that nothing was written.
    Refused(String),
    /// An error after which the increment may have been applied.
    Unknown(String),
}

#[derive(Clone, Debug, Default)]
pub struct Tally {
    /// For each good answer: the time of the first attempt, and how long the client has waited.
    pub waits: Vec<(Instant, Duration)>,
    pub errors: Vec<String>,
    /// Counts that repeat, go back or skip a number.
    pub wrong: Vec<String>,
}

#[derive(Debug)]
struct Shared {
    is_ended: AtomicBool,
    log: Mutex<Log>,
}

#[derive(Debug)]
struct Log {
    tally: Tally,
    /// The good answers of each client so far.
    answers: Vec<usize>,
}

impl Clients {
    /// Starts a thread for each function, which increments the key that it is given. The keys begin
    /// with `name`, and must be new. The threads stay in the caller's network namespace.
    pub fn start<F>(name: &str, increments: impl IntoIterator<Item = F>) -> Self
    where
        F: FnMut(&str) -> Outcome + Send + 'static,
    {
        let increments: Vec<F> = increments.into_iter().collect();
        let count = increments.len();
        let shared = Arc::new(Shared {
            is_ended: AtomicBool::new(false),
            log: Mutex::new(Log {
                tally: Tally::default(),
                answers: vec![0; count],
            }),
        });
        for (client, increment) in increments.into_iter().enumerate() {
            let (shared, name) = (Arc::clone(&shared), name.to_owned());
            thread::spawn(move || {
                // The requests of all clients are spread evenly over the time.
                deadline::pass(PACE.mul_f64(client as f64 / count as f64));
                shared.count(&name, client, increment);
            });
        }
        Self(shared)
    }

    /// Waits until every key has got one more count, and so has been checked. Returns whether that
    /// has happened within `limit`.
    #[must_use]
    pub fn wait_all_keys(&self, limit: Duration) -> bool {
        let before = self.0.log().answers.clone();
        let are_counted = || {
            let log = self.0.log();
            let mut pairs = log.answers.iter().zip(&before);
            pairs
                .all(|(now, before)| *now > before + KEYS)
                .then_some(())
        };
        deadline::within(limit, are_counted).is_some()
    }

    /// The answers since the last call.
    #[must_use]
    pub fn take(&self) -> Tally {
        std::mem::take(&mut self.0.log().tally)
    }
}

impl Drop for Clients {
    fn drop(&mut self) {
        self.0.is_ended.store(true, Ordering::Relaxed);
    }
}

impl Shared {
    fn count(&self, name: &str, client: usize, mut increment: impl FnMut(&str) -> Outcome) {
        let mut counts = vec![0..=0; KEYS];
        let (mut key, mut first_attempt) = (0, None);
        while !self.is_ended.load(Ordering::Relaxed) {
            // The braces let a command use further keys of the same slot.
            let name = format!("{{{name}-{client}-{key}}}");
            let sent = Instant::now();
            let since = *first_attempt.get_or_insert(sent);
            let outcome = increment(&name);
            let wait = since.elapsed();
            let mut log = self.log();
            let wrong = check(&mut counts[key], &outcome);
            log.tally
                .wrong
                .extend(wrong.map(|it| format!("{name} {it}")));
            if let Outcome::Refused(error) | Outcome::Unknown(error) = outcome {
                log.tally.errors.push(error);
            } else {
                log.tally.waits.push((since, wait));
                log.answers[client] += 1;
                (key, first_attempt) = ((key + 1) % KEYS, None);
            }
            drop(log);
            deadline::pass(PACE.saturating_sub(sent.elapsed()));
        }
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Outcome {
    /// Reads the reply to an INCR. A list has the counts of several keys, which have to agree.
    #[must_use]
    pub fn of(reply: io::Result<Reply>) -> Self {
        match reply {
            Ok(Reply::Integer(count)) if count > 0 => Self::Counted(count.unsigned_abs()),
            Ok(Reply::List(mut all)) if !all.is_empty() && all.iter().all(|it| *it == all[0]) => {
                Self::of(Ok(all.swap_remove(0)))
            }
            Ok(Reply::Error(error)) if error.starts_with("TIMEOUT") => Self::Unknown(error),
            Ok(Reply::Error(error)) => Self::Refused(error),
            Ok(other) => Self::Unknown(format!("{other:?}")),
            Err(error) => Self::Unknown(error.to_string()),
        }
    }
}

impl Tally {
    #[must_use]
    pub fn longest_wait(&self) -> Duration {
        let waits = self.waits.iter().map(|(_, wait)| *wait);
        waits.max().unwrap_or_default()
    }
}

/// Updates the values that a counter may have. Returns what is wrong with the outcome.
fn check(values: &mut RangeInclusive<u64>, outcome: &Outcome) -> Option<String> {
    let (least, most) = values.clone().into_inner();
    match *outcome {
        Outcome::Counted(count) => {
            // An increment with an unknown outcome may still arrive later.
            let is_right = (least + 1..=most + 1).contains(&count);
            *values = count..=if is_right { most + 1 } else { count };
            (!is_right).then(|| format!("was {least} to {most}, and has become {count}"))
        }
        Outcome::Unknown(_) => {
            *values = least..=most + 1;
            None
        }
        Outcome::Done | Outcome::Refused(_) => None,
    }
}

/// The time between two requests of a client.
pub const PACE: Duration = millis(50);

/// The keys of each client.
const KEYS: usize = 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_outcome_excuses_a_skipped_count() {
        let is_right = |between: Outcome, count| {
            let mut values = 5..=5;
            check(&mut values, &between);
            check(&mut values, &Outcome::Counted(count)).is_none()
        };
        let counts = [5, 6, 7, 8];
        let refused = counts.map(|count| is_right(Outcome::Refused(String::new()), count));
        let unknown = counts.map(|count| is_right(Outcome::Unknown(String::new()), count));
        assert_eq!(refused, [false, true, false, false]);
        assert_eq!(unknown, [false, true, true, false]);
    }
}
