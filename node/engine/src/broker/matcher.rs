//! Bounds the broker's work on patterns: for one call, and as a share of the shard's time.

use std::time::Duration;

use proto::message::{Failed, FailureCode};
use redis_commands::glob;
use redis_commands::outcome::invalid;

use crate::request::failure;

#[derive(Debug, Default)]
pub(super) struct Matcher {
    /// Each search moves this on by more than its time, so that other work has its share of the shard.
    busy_until: Duration,
}

pub(super) struct Search {
    steps: usize,
    steps_max: usize,
}

impl Matcher {
    pub(super) fn begin(&self, now: Duration) -> Search {
        let is_busy = self.busy_until > now + BURST;
        Search {
            steps: 0,
            steps_max: if is_busy { BUSY_STEPS_MAX } else { STEPS_MAX },
        }
    }

    /// Fails if the search may be incomplete. An overloaded call is tried again in a later turn.
    pub(super) fn end(&mut self, search: &Search, now: Duration) -> Result<(), Failed> {
        let is_complete = search.steps <= search.steps_max;
        if search.steps_max == BUSY_STEPS_MAX {
            return is_complete
                .then_some(())
                .ok_or_else(|| failure(FailureCode::Overloaded));
        }
        self.busy_until = self.busy_until.max(now) + STEP_TIME * search.steps as u32;
        is_complete.then_some(()).ok_or_else(|| {
            invalid(format!(
                "matching takes over {STEPS_MAX} steps: use shorter channels, or fewer or simpler patterns"
            ))
        })
    }
}

impl Search {
    /// Gives no answer once the steps are used up.
    pub(super) fn matches(&mut self, pattern: &[u8], name: &[u8]) -> Option<bool> {
        self.steps += STEPS_PER_NAME;
        (self.steps <= self.steps_max)
            .then(|| glob::matches_counting(pattern, name, &mut self.steps))
    }
}

const STEPS_MAX: usize = 32_000_000;
/// Cheap calls do not wait behind costly ones.
const BUSY_STEPS_MAX: usize = 4_000;
const STEPS_PER_NAME: usize = 4;
const STEP_TIME: Duration = Duration::from_nanos(6);
const BURST: Duration = Duration::from_millis(50);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_costly_call_only_cheap_ones_run_in_the_same_turn() {
        let (mut matcher, pattern) = (Matcher::default(), format!("*{}b*", "a".repeat(1_000)));
        let mut call = |name: &[u8], seconds| {
            let now = Duration::from_secs(seconds);
            let mut search = matcher.begin(now);
            for _ in 0..200 {
                search.matches(pattern.as_bytes(), name);
            }
            matcher.end(&search, now).map_err(|failed| failed.code)
        };
        assert_eq!(call(&[b'a'; 4_096], 1), Ok(()));
        assert_eq!(call(&[b'a'; 4_096], 1), Err(FailureCode::Overloaded));
        assert_eq!(call(b"news", 1), Ok(()));
        assert_eq!(call(&[b'a'; 4_096], 2), Ok(()));
    }
}
