//! A host that keeps stalling would take its slots back after each stall, and their clients would wait for
//! the failure detector each time. So after its second stall it is *on probation*: it stays a replica for a while.

use std::time::Duration;

/// The stalls of this process.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Probation {
    returned_at: Option<Duration>,
    until: Option<Duration>,
}

impl Probation {
    /// The host was given up, and runs again.
    pub(crate) fn note_return(&mut self, now: Duration) {
        match self.returned_at.map(|at| now.saturating_sub(at)) {
            Some(gap) if gap < GAP_MIN => return,
            Some(gap) if gap <= GAP_MAX => self.until = Some(now + PROBATION),
            _ => {}
        }
        self.returned_at = Some(now);
    }

    /// The end of the probation. It lasts until [`Probation::expire`] has seen that time.
    pub(crate) const fn until(&self) -> Option<Duration> {
        self.until
    }

    pub(crate) fn expire(&mut self, now: Duration) {
        self.until.take_if(|until| *until <= now);
    }
}

/// Several hosts tell of one stall, and their notices do not arrive together.
const GAP_MIN: Duration = Duration::from_millis(1_500);
/// A stall begins or extends a probation only if it follows the previous one within this time.
const GAP_MAX: Duration = Duration::from_secs(60);
/// A probation ends so long after the last stall.
pub const PROBATION: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_second_stall_within_a_minute_begins_a_probation() {
        let until_s = |returns_s: &[u64]| {
            let mut probation = Probation::default();
            for at in returns_s {
                probation.note_return(Duration::from_secs(*at));
            }
            probation.until().map(|it| it.as_secs())
        };
        assert_eq!(until_s(&[0, 1]), None);
        assert_eq!(until_s(&[0, 61, 122]), None);
        assert_eq!(until_s(&[0, 60]), Some(90));
        assert_eq!(until_s(&[0, 3, 6]), Some(36));
    }
}
