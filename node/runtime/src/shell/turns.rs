//! Measures the turns of a shard, and names the cause of a long one.

use std::time::Duration;

use engine::latency::Histogram;

/// A kind of work, in words for the diagnostic log.
pub(crate) type Cause = &'static str;

#[derive(Default)]
pub(super) struct Turns {
    pub(super) lengths: Histogram,
    /// The beginning of the present turn, and the thread's processor time then.
    began: Option<(Duration, Duration)>,
    /// The present work, and its beginning.
    work: (Cause, Duration),
    /// The longest uninterrupted work of the present turn.
    longest: (Duration, Cause),
}

#[derive(PartialEq, Eq, Debug)]
pub(super) struct LongTurn {
    pub(super) began: Duration,
    pub(super) length: Duration,
    pub(super) cpu: Duration,
    pub(super) cause: Cause,
}

impl Turns {
    pub(super) const fn begin(&mut self, now: Duration, cpu: Duration) {
        self.began = Some((now, cpu));
        self.work = (REQUESTS, now);
        self.longest = (Duration::ZERO, REQUESTS);
    }

    /// The turn goes on with this work.
    pub(super) fn switch(&mut self, cause: Cause, now: Duration) {
        let (last, since) = std::mem::replace(&mut self.work, (cause, now));
        let length = now.saturating_sub(since);
        if length > self.longest.0 {
            self.longest = (length, last);
        }
    }

    /// `cpu` reads the thread's processor time.
    pub(super) fn end(
        &mut self,
        now: Duration,
        cpu: impl FnOnce() -> Duration,
    ) -> Option<LongTurn> {
        let (began, cpu_before) = self.began.take()?;
        let length = now.saturating_sub(began);
        self.lengths.record(length);
        (length >= LONG_TURN).then(|| {
            self.switch(REQUESTS, now);
            LongTurn {
                began,
                length,
                cpu: cpu().saturating_sub(cpu_before),
                cause: self.longest.1,
            }
        })
    }
}

/// The cause of all work that names no other.
pub(super) const REQUESTS: Cause = "requests of clients";
pub(super) const MAIL: Cause = "mail of other shards";
/// A turn is logged from this processor time on, or from this length if it has mostly waited.
pub(super) const LONG_TURN: Duration = Duration::from_millis(50);
pub(super) const LONG_WAIT: Duration = Duration::from_millis(250);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_turn_is_counted_and_a_long_one_names_its_longest_work() {
        let (mut turns, ms) = (Turns::default(), Duration::from_millis);
        turns.begin(ms(0), ms(0));
        turns.switch("mail", ms(0));
        assert_eq!(turns.end(ms(49), || ms(49)), None);
        assert_eq!(turns.end(ms(500), || ms(49)), None);
        turns.begin(ms(1_000), ms(50));
        turns.switch("expiry", ms(1_010));
        turns.switch("mail", ms(1_045));
        let long = LongTurn {
            began: ms(1_000),
            length: ms(60),
            cpu: ms(55),
            cause: "expiry",
        };
        assert_eq!(turns.end(ms(1_060), || ms(105)), Some(long));
        assert_eq!(turns.lengths.sum(), ms(109));
    }
}
