//! Finds out why the ring does not list a host.

use std::fmt;
use std::time::Duration;

use proto::roster::CANNOT_DIAL;

#[derive(Debug, Default)]
pub(super) struct Missing {
    since: Duration,
    /// The probes since its last answer, or since it began to send requests.
    unanswered: u32,
    /// The time of its last request.
    heard_at: Option<Duration>,
    /// Its answers in a row from outside this ring.
    strays: u32,
    fault: Option<Fault>,
}

/// Why a host counts as down.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fault {
    /// It cannot be dialled, or answers no probe.
    Unreachable,
    /// It answers, but is no member of this node's ring.
    Outside,
    /// It runs, but settings or certificates allow no link, for this reason.
    Refused(String),
    /// It sends requests, but this node cannot dial it.
    OneWay,
}

impl Missing {
    pub(super) fn new(since: Duration) -> Self {
        Self {
            since,
            ..Self::default()
        }
    }

    pub(super) const fn fault(&self) -> Option<&Fault> {
        self.fault.as_ref()
    }

    pub(super) fn down_since(&self) -> Option<Duration> {
        self.fault.as_ref().map(|_| self.since)
    }

    /// Whether it has been missing for `delay`, and shows no sign of running outside the ring.
    pub(super) fn may_be_dropped(&self, delay: Duration, now: Duration) -> bool {
        let may_be_outside = match self.fault {
            None => self.strays > 0,
            Some(Fault::Unreachable) => self.is_heard(now),
            Some(_) => true,
        };
        now >= self.since + delay && !may_be_outside
    }

    pub(super) fn begin_interval(&mut self, now: Duration) {
        if self.unanswered >= PROBES_MAX && !matches!(self.fault, Some(Fault::Refused(_))) {
            self.fault = Some(match self.is_heard(now) {
                true => Fault::OneWay,
                false => Fault::Unreachable,
            });
        }
        self.unanswered = self.unanswered.saturating_add(1);
    }

    pub(super) fn handle_dial_failed(&mut self, refusal: Option<String>) {
        self.fault = match refusal {
            // The peer has chosen a part of this text, and terminals show it.
            Some(why) => Some(Fault::Refused(why.replace(char::is_control, " "))),
            None if self.fault == Some(Fault::OneWay) => return,
            None => Some(Fault::Unreachable),
        };
    }

    pub(super) fn handle_probed(&mut self, is_in_ring: bool, strays_max: u32) {
        self.unanswered = 0;
        self.strays = if is_in_ring {
            0
        } else {
            self.strays.saturating_add(1)
        };
        let is_down = !is_in_ring && (self.fault.is_some() || self.strays >= strays_max);
        self.fault = is_down.then_some(Fault::Outside);
    }

    pub(super) fn handle_heard(&mut self, now: Duration) {
        // A host that has just come back needs the time to answer a probe.
        if self.fault == Some(Fault::Unreachable) && !self.is_heard(now) {
            self.unanswered = 0;
        }
        self.heard_at = Some(now);
    }

    fn is_heard(&self, now: Duration) -> bool {
        let intervals = match self.fault {
            Some(Fault::OneWay) => SILENT_INTERVALS,
            _ => PROBES_MAX,
        };
        self.heard_at
            .is_some_and(|at| now < at + PROBE_INTERVAL * intervals)
    }
}

impl Fault {
    /// The words that follow "it runs, but"; `None` if the host shows no sign of life.
    #[must_use]
    pub fn obstacle(&self) -> Option<&str> {
        match self {
            Self::Unreachable => None,
            Self::Outside => Some("is not in this node's ring"),
            Self::Refused(why) => Some(why),
            Self::OneWay => Some(CANNOT_DIAL),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.obstacle() {
            Some(why) => write!(f, "it runs, but {why}"),
            None => f.write_str("it does not answer"),
        }
    }
}

pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// A host is down after so many probes without an answer.
pub(super) const PROBES_MAX: u32 = 2;
/// A host that is known to run counts as dead only after so many intervals without a request. It may be busy with
/// this node's slots, and the advice for a dead host is to give up its data.
const SILENT_INTERVALS: u32 = 5;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_that_cannot_be_dialled_still_runs_when_its_requests_are_late() {
        let mut missing = Missing::new(Duration::ZERO);
        let mut fault_in = |interval, is_heard| {
            if is_heard {
                missing.handle_heard(PROBE_INTERVAL * interval);
            }
            missing.begin_interval(PROBE_INTERVAL * interval);
            missing.handle_dial_failed(None);
            missing.fault().cloned()
        };
        let faults =
            Vec::from_iter((0..8).map(|interval| fault_in(interval, interval <= 2).unwrap()));
        assert_eq!(faults[2..7], vec![Fault::OneWay; 5]);
        assert_eq!(faults[7], Fault::Unreachable);
    }
}
