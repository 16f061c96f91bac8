//! When the copies follow a new routing view. That costs a pass over all slots and many messages,
//! and views come in bursts: one for each virtual node of a host that joins or dies.

use std::time::Duration;

/// How a view differs from the one that the copies follow.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Change {
    /// Slots wait for this host, or it has nowhere to keep its copies.
    Urgent,
    /// Some virtual nodes of this host have joined. They own long arcs for a moment.
    Joining,
    /// All of them have joined. Other hosts still serve their slots.
    Joined,
    /// Other hosts have come or gone.
    Neighbours,
}

#[derive(Debug, Default)]
pub(super) struct Settling {
    wait: Option<Wait>,
    /// The next urgent view waits until then.
    rests_until: Duration,
    /// After a partition, the rings of both sides are one by then, or when a view has settled.
    pub(super) merged_at: Option<Duration>,
    /// A host that is still alone in its ring waits for the merge until then.
    merge_deadline: Duration,
    /// After a pause, the views that arrive until then may be from the time of the pause.
    waking_until: Option<Duration>,
}

#[derive(Debug)]
struct Wait {
    since: Duration,
    /// When the view has been the same for long enough.
    quiet_at: Duration,
    /// When the own arcs last changed.
    moved_at: Duration,
    latest: Duration,
}

impl Settling {
    /// Notes a view. `has_moved` says that it has other own arcs than the one before.
    pub(super) fn handle_view(&mut self, change: Change, has_moved: bool, now: Duration) {
        let wait = self.wait.get_or_insert(Wait {
            since: now,
            quiet_at: now,
            moved_at: now,
            latest: now + FORMING_MAX,
        });
        if has_moved {
            wait.moved_at = now;
        }
        if change == Change::Urgent {
            wait.latest = wait.latest.min(self.rests_until.max(now));
        }
        let pause = match change {
            Change::Joining => WAIT_MAX / 2,
            Change::Joined => JOIN_PAUSE,
            Change::Urgent | Change::Neighbours => VIEW_PAUSE,
        };
        // The longer the ring has been changing, the likelier is another change.
        wait.quiet_at = now + pause.max(now.saturating_sub(wait.since).min(WAIT_MAX) / 2);
    }

    /// A request cannot be served here, perhaps because of the wait.
    pub(super) fn hasten(&mut self) {
        if let Some(wait) = &mut self.wait {
            wait.latest = wait.latest.min(wait.since + WAIT_MAX / 3);
        }
    }

    pub(super) fn handle_pause(&mut self, now: Duration) {
        self.waking_until = Some(now + WAIT_MAX / 3);
    }

    /// Whether a pause has just ended. Tells that only once.
    pub(super) fn take_waking(&mut self, now: Duration) -> bool {
        self.waking_until.take().is_some_and(|until| now < until)
    }

    pub(super) fn begin_merge(&mut self, now: Duration) {
        self.merged_at = Some(now + WAIT_MAX / 3);
        self.merge_deadline = now + WAIT_MAX;
    }

    /// Whether the merge has just ended, and the copies follow its result.
    pub(super) fn poll_merged(&mut self, is_alone: bool, now: Duration) -> bool {
        // Alone, this host would serve its old copies again, and go on with them in the merged ring.
        if is_alone && now < self.merge_deadline && self.merged_at.is_some_and(|at| at <= now) {
            self.merged_at = Some(now + JOIN_PAUSE);
        }
        self.wait.is_none() && self.merged_at.take_if(|at| *at <= now).is_some()
    }

    /// When the copies have to follow, unless they do already.
    pub(super) fn due(&self) -> Option<Duration> {
        let wait = self.wait.as_ref()?;
        Some(wait.quiet_at.min(wait.moved_at + WAIT_MAX).min(wait.latest))
    }

    /// The copies follow the view now. `expects_more` says that it may be the first of a burst.
    pub(super) fn end(&mut self, expects_more: bool, now: Duration) {
        if self.wait.take().is_some() && expects_more {
            self.rests_until = now + URGENT_PAUSE;
            self.merged_at = self.merged_at.and(Some(now));
        }
    }
}

const URGENT_PAUSE: Duration = Duration::from_millis(10);
const JOIN_PAUSE: Duration = Duration::from_millis(150);
pub(super) const VIEW_PAUSE: Duration = Duration::from_millis(400);
/// The longest wait after the last change of the own arcs.
pub(super) const WAIT_MAX: Duration = Duration::from_secs(3);
/// The longest wait in a ring that forms. To move slots meanwhile would slow that down.
pub(super) const FORMING_MAX: Duration = Duration::from_secs(15);

#[cfg(test)]
mod tests {
    use super::*;

    /// When the copies follow, if such a view comes every 100 ms.
    fn follows_at(change: Change, has_moved: bool, has_requests: bool) -> Duration {
        let (mut settling, mut now) = (Settling::default(), Duration::ZERO);
        while settling.due().is_none_or(|at| at > now) {
            settling.handle_view(change, has_moved, now);
            if has_requests {
                settling.hasten();
            }
            now += Duration::from_millis(100);
        }
        settling.due().expect("it waits")
    }

    #[test]
    fn only_a_forming_ring_without_requests_waits_for_long() {
        assert_eq!(follows_at(Change::Joined, true, false), FORMING_MAX);
        assert_eq!(
            follows_at(Change::Joined, true, true),
            Duration::from_secs(1)
        );
        assert_eq!(follows_at(Change::Neighbours, false, false), WAIT_MAX);
        assert_eq!(follows_at(Change::Urgent, true, false), Duration::ZERO);
    }

    /// Regression: the rings merged after 1.4 s, and a counter went back.
    #[test]
    fn a_merge_lasts_longer_while_the_host_is_alone() {
        let ends_at = |alone_until: u64| {
            let mut settling = Settling::default();
            settling.begin_merge(Duration::ZERO);
            (0..)
                .step_by(50)
                .find(|ms| settling.poll_merged(*ms < alone_until, Duration::from_millis(*ms)))
        };
        assert_eq!(
            [0, 1_400, u64::MAX].map(ends_at),
            [1_000, 1_450, 3_100].map(Some)
        );
    }

    #[test]
    fn urgent_views_in_a_burst_are_followed_together() {
        let mut settling = Settling::default();
        settling.handle_view(Change::Urgent, true, Duration::ZERO);
        settling.end(true, Duration::ZERO);
        for change in [Change::Urgent, Change::Neighbours, Change::Urgent] {
            settling.handle_view(change, true, Duration::from_millis(1));
            assert_eq!(settling.due(), Some(URGENT_PAUSE));
        }
    }
}
