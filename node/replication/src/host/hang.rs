//! Whether this host's disk hangs, and how long the host then leaves its slots to others.
//!
//! Such a host still answers pings, so the failure detector moves none of its slots. The host has to *step aside* by
//! itself (docs/design/failover.md#a-disk-that-hangs). Its refusals end as soon as the disk moves (`is_aside`). Its
//! slots return only later (`stays_away`), so that a disk that keeps stalling does not move them back and forth.

use std::time::Duration;

/// The progress of a shard's disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub enum DiskState {
    /// It finishes its jobs, or has none.
    #[default]
    Working,
    /// It has made no progress for a second.
    Late,
    /// It has made none for [`crate::Replica::hang_timeout`].
    Hung,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Hang {
    disk: DiskState,
    incident: Option<Incident>,
    /// Whether the disk hangs now, and enough other hosts can go on without it.
    is_aside: bool,
    /// When this host last came back, and how often in a row it has stepped aside soon afterwards.
    returned_at: Option<Duration>,
    relapses: u32,
}

/// The time from a late job until the disk has worked for a while.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Incident {
    /// When the disk last became late, and the longest time for which it has stayed so.
    late_at: Duration,
    longest: Duration,
    /// When the disk was last seen late or hung, or has just recovered from that.
    seen_at: Duration,
    stage: Stage,
}

/// The worst that has happened in an incident.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
enum Stage {
    Late,
    Hung,
    Aside,
}

impl Hang {
    #[inline]
    pub(crate) const fn disk(&self) -> DiskState {
        self.disk
    }

    /// Whether this host gives up its slots, and refuses all requests that would wait for its disk.
    #[inline]
    pub(crate) const fn is_aside(&self) -> bool {
        self.is_aside
    }

    /// Whether [`Hang::note`] has to be called regularly. Only such a call ends an incident, or lets the slack grow.
    pub(crate) const fn has_incident(&self) -> bool {
        self.incident.is_some()
    }

    /// Whether the disk has hung, and has not worked for long enough since.
    #[inline]
    pub(crate) fn has_hung(&self) -> bool {
        self.stage() >= Some(Stage::Hung)
    }

    /// Whether this host has stepped aside, and must not take its slots back yet.
    pub(crate) fn stays_away(&self) -> bool {
        self.stage() == Some(Stage::Aside)
    }

    /// The extra time that other hosts get while this one waits for its own disk. Their disks may
    /// hang for the same reason, and no claim could end meanwhile.
    pub(crate) fn slack(&self) -> Duration {
        match &self.incident {
            Some(it) if it.stage < Stage::Aside => it.longest.min(SLACK_MAX),
            _ => Duration::ZERO,
        }
    }

    pub(crate) fn note(&mut self, disk: DiskState, now: Duration) {
        let before = std::mem::replace(&mut self.disk, disk);
        self.is_aside &= disk == DiskState::Hung;
        if (before, disk) == (DiskState::Working, DiskState::Working) {
            return self.end_incident(now);
        }
        let incident = self.incident.get_or_insert(Incident {
            late_at: now,
            longest: Duration::ZERO,
            seen_at: now,
            stage: Stage::Late,
        });
        // Each stall is timed by itself, so that many short ones do not add up to a long slack.
        if before == DiskState::Working {
            incident.late_at = now;
        }
        incident.seen_at = now;
        incident.longest = incident.longest.max(now.saturating_sub(incident.late_at));
        if disk == DiskState::Hung {
            incident.stage = incident.stage.max(Stage::Hung);
        }
    }

    pub(crate) fn step_aside(&mut self, now: Duration) {
        let incident = self.incident.as_mut().expect("the disk hangs");
        self.is_aside = true;
        // Further hangs within one incident are no relapses, because the host has not come back in between.
        if std::mem::replace(&mut incident.stage, Stage::Aside) < Stage::Aside {
            self.relapses = match self.returned_at {
                Some(at) if now < at + RELAPSE_TIME => RELAPSES_MAX.min(self.relapses + 1),
                _ => 0,
            };
        }
    }

    fn end_incident(&mut self, now: Duration) {
        let was_aside = self.stays_away();
        let recovery = RECOVERY_TIME * if was_aside { 1 << self.relapses } else { 1 };
        let ended = self.incident.take_if(|it| now >= it.seen_at + recovery);
        if ended.is_some() && was_aside {
            self.returned_at = Some(now);
        }
    }

    #[inline]
    fn stage(&self) -> Option<Stage> {
        self.incident.as_ref().map(|it| it.stage)
    }
}

/// A disk has to work for so long before its host comes back. Each relapse doubles that time.
const RECOVERY_TIME: Duration = Duration::from_secs(3);
const RELAPSES_MAX: u32 = 4;
/// A hang is a relapse within this time after the host's return.
const RELAPSE_TIME: Duration = Duration::from_secs(60);
const SLACK_MAX: Duration = Duration::from_secs(60);

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets the disk hang for a moment. Returns the seconds until the host comes back.
    fn absence(hang: &mut Hang, at_s: u64) -> u64 {
        hang.note(DiskState::Hung, Duration::from_secs(at_s));
        hang.step_aside(Duration::from_secs(at_s));
        let is_back = |passed: &u64| {
            hang.note(DiskState::Working, Duration::from_secs(at_s + passed));
            assert!(!hang.is_aside());
            !hang.stays_away()
        };
        (0..100).find(is_back).unwrap()
    }

    #[test]
    fn each_relapse_doubles_the_absence() {
        let mut hang = Hang::default();
        let absences = [0, 50, 100, 150, 200, 250, 400].map(|at_s| absence(&mut hang, at_s));
        assert_eq!(absences, [3, 6, 12, 24, 48, 48, 3]);
    }

    #[test]
    fn short_waits_do_not_add_up_to_more_slack() {
        let mut hang = Hang::default();
        for (second, disk) in (0..30).zip([DiskState::Late, DiskState::Working].into_iter().cycle())
        {
            hang.note(disk, Duration::from_secs(second));
        }
        assert_eq!(hang.slack(), Duration::from_secs(1));
    }

    #[test]
    fn a_host_stays_away_while_its_disk_is_late_again_and_again() {
        let mut hang = Hang::default();
        hang.note(DiskState::Hung, Duration::ZERO);
        hang.step_aside(Duration::ZERO);
        let states = [DiskState::Working, DiskState::Working, DiskState::Late];
        for (second, disk) in (1..30).zip(states.into_iter().cycle()) {
            hang.note(disk, Duration::from_secs(second));
            assert!(hang.stays_away());
        }
    }
}
