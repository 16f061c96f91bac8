//! The time by which a node stamps and expires: the wall clock of its host while that agrees with
//! the ring, and otherwise the ring's time, counted on by the host's uptime.
//!
//! Shard 0 asks a few peers for their clocks, and mails its [`Verdict`] to the other shards. Each shard
//! notices a jump by itself. The ring's time is the first of these that exists:
//!
//! 1. For a node that starts: the time of a peer that has compared.
//! 2. The time on which the wall clocks of more than half of the hosts agree. Before it takes that time,
//!    a starting node waits a while for peers that are silent or use another time.
//! 3. The median of the times in use. Of two that is the earlier one, so that no value ends early.
//! 4. For a node that gets no answers: the time in use, and after a wait its own wall clock.
//!
//! All times are kept as *offsets*: milliseconds since 1970 minus the uptime. After any call that
//! takes `&mut self`, call `poll_ask` and `poll_verdict` until they return `None`.

pub(crate) mod hold;
#[cfg(test)]
mod tests;
mod votes;

use std::time::Duration;

use proto::message::health::{ClockReading, ClockState};
use proto::peer::NodeName;
use proto::time::Now;

use self::votes::{Vote, Votes};

/// The clock of one shard. It does nothing before its first reading.
#[derive(Debug, Default)]
pub struct RingClock {
    /// Whether this shard asks the peers and decides for its node.
    is_deciding: bool,
    /// The offset of the host's wall clock at the last reading.
    host: Option<i64>,
    /// The uptime minus the monotonic time. It grows while the host is suspended.
    lead_ms: i64,
    verdict: Verdict,
    mailed: Option<Verdict>,
    correction_ms: i64,
    votes: Votes,
    joined_at: Option<Duration>,
    /// The last moment at which the wall clock showed the time in use, or a peer answered.
    backed_at: Duration,
    has_met_peers: bool,
    next_poll: Option<Duration>,
}

/// The time of a node, as shard 0 has decided it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Verdict {
    state: ClockState,
    offset: i64,
}

impl RingClock {
    /// The result of the comparison with the peers.
    #[inline]
    #[must_use]
    pub const fn state(&self) -> ClockState {
        self.verdict.state
    }

    /// The milliseconds to add to the host's wall clock, as it was last read; 0 if it is right.
    #[inline]
    #[must_use]
    pub const fn correction_ms(&self) -> i64 {
        self.correction_ms
    }

    /// The time for the shard's inputs at this time of the host's clocks.
    #[must_use]
    pub(crate) const fn corrected(&self, host: Now) -> Now {
        host.shifted(self.correction_ms)
    }

    pub(crate) fn new(is_deciding: bool) -> Self {
        Self {
            is_deciding,
            ..Self::default()
        }
    }

    /// Takes a reading of the host's clocks. `uptime` also counts while the host is suspended.
    pub(crate) fn handle_reading(&mut self, host: Now, uptime: Duration) {
        self.lead_ms = millis(uptime) - millis(host.mono);
        let offset = signed(host.wall_ms) - millis(uptime);
        match self.host.replace(offset) {
            None => {
                self.verdict = Verdict {
                    state: ClockState::Comparing,
                    offset,
                };
                self.next_poll = self.is_deciding.then_some(host.mono + POLL_INTERVAL);
            }
            Some(last) if !agree(last, offset) => {
                // The uptime may be the wrong one of the two: it stops in a paused virtual machine.
                self.votes.forget(millis(uptime));
                self.backed_at = host.mono;
            }
            Some(_) => {}
        }
        self.decide(host.mono);
    }

    /// This node is a member of a ring with these other hosts, nearest first.
    pub(crate) fn handle_hosts<'a>(
        &mut self,
        hosts: impl Iterator<Item = &'a NodeName>,
        now: Duration,
    ) {
        if self.next_poll.is_some() {
            self.joined_at.get_or_insert(now);
            self.votes.set_peers(hosts);
            self.has_met_peers |= !self.votes.is_empty();
            self.drop_outsiders();
            self.decide(now);
        }
    }

    pub(crate) fn handle_link(&mut self, peer: &NodeName) {
        self.votes.ask(
            peer,
            self.is_deciding && self.state() == ClockState::Comparing,
        );
    }

    /// Takes the answer to the question with this number.
    pub(crate) fn handle_answer(
        &mut self,
        from: &NodeName,
        number: u32,
        reading: ClockReading,
        now: Duration,
    ) {
        let uptime_ms = self.uptime_ms(now);
        let trip_ms = (uptime_ms as u32).wrapping_sub(number).cast_signed().max(0);
        let asked_ms = uptime_ms - i64::from(trip_ms);
        // The peer has read its clock at some moment of the round trip. Take the one that fits the
        // time in use best, so that a slow answer never looks like a wrong clock.
        let offset = |ms| {
            self.verdict
                .offset
                .clamp(signed(ms) - uptime_ms, signed(ms) - asked_ms)
        };
        let vote = Vote {
            host: offset(reading.host_ms),
            ring: offset(reading.ring_ms),
            state: reading.state,
        };
        self.votes.note(from, vote, asked_ms, now);
        self.backed_at = now;
        self.decide(now);
    }

    pub(crate) fn handle_verdict(&mut self, verdict: Verdict, now: Duration) {
        self.verdict = verdict;
        self.decide(now);
    }

    pub(crate) fn handle_timeout(&mut self, now: Duration) {
        if self.next_poll.is_some_and(|due| due <= now) {
            self.next_poll = Some(now + POLL_INTERVAL);
            self.drop_outsiders();
            self.votes.begin_poll(now);
            self.decide(now);
        }
    }

    pub(crate) const fn poll_timeout(&self) -> Option<Duration> {
        self.next_poll
    }

    /// The next peer to ask, and the number of the question: the low bits of the uptime.
    pub(crate) fn poll_ask(&mut self, now: Duration) -> Option<(NodeName, u32)> {
        Some((self.votes.poll_ask()?, self.uptime_ms(now) as u32))
    }

    /// The verdict, if the other shards need it.
    pub(crate) fn poll_verdict(&mut self) -> Option<Verdict> {
        let Verdict { state, offset } = self.verdict;
        let is_known = |it: Verdict| it.state == state && it.offset.abs_diff(offset) < DRIFT_MS;
        if self.next_poll.is_none()
            || state == ClockState::Comparing
            || self.mailed.is_some_and(is_known)
        {
            return None;
        }
        self.mailed = Some(self.verdict);
        self.mailed
    }

    /// The last verdict that the other threads have got.
    pub(crate) const fn mailed(&self) -> Option<Verdict> {
        self.mailed
    }

    /// The answer to a peer, at this corrected time.
    pub(crate) const fn reading(&self, now: Now) -> ClockReading {
        ClockReading {
            host_ms: now.shifted(-self.correction_ms).wall_ms,
            ring_ms: now.wall_ms,
            state: self.state(),
        }
    }

    /// The first host of a ring has only the clocks of those that wait to join it, so they count
    /// until it has compared.
    fn drop_outsiders(&mut self) {
        if self.state() != ClockState::Comparing && self.joined_at.is_some() {
            self.votes.drop_outsiders();
        }
    }

    fn decide(&mut self, now: Duration) {
        let Some(host) = self.host else { return };
        if self.state() == ClockState::Comparing {
            self.verdict.offset = host;
        }
        if self.is_deciding
            && let Some(ring) = self.ring_offset(host, now)
        {
            self.adopt(host, ring, now);
        }
        let is_right = self.state() != ClockState::Wrong && agree(host, self.verdict.offset);
        self.correction_ms = if is_right {
            0
        } else {
            self.verdict.offset - host
        };
    }

    /// The ring's time by the rules of this module; `None` while a starting node has to wait.
    fn ring_offset(&self, host: i64, now: Duration) -> Option<i64> {
        let Verdict {
            state,
            offset: ring,
        } = self.verdict;
        let (votes, own) = (&self.votes, Vote { host, ring, state });
        if state == ClockState::Comparing {
            return votes.compared().or_else(|| {
                let majority = votes.majority(host);
                let wait = match majority {
                    // An outvoted peer has to change its time first. If this node answered its claims
                    // earlier, the peer would take slots over with versions from its wrong clock.
                    Some(time) if votes.any_uses_another(time) => DISPUTE_WAIT,
                    Some(_) if votes.are_complete() => Duration::ZERO,
                    None if votes.contradict(host) => DISPUTE_WAIT,
                    _ => POLL_INTERVAL,
                };
                (now >= self.joined_at? + wait)
                    .then(|| majority.unwrap_or_else(|| votes.median(own)))
            });
        }
        let found = if !votes.has_any() {
            let wait = if self.has_met_peers {
                CUT_OFF_WAIT
            } else {
                LONE_WAIT
            };
            (now >= self.backed_at + wait).then_some(host)
        } else if self.joined_at.is_some() {
            votes
                .majority(host)
                .or_else(|| votes.are_complete().then(|| votes.median(own)))
        } else {
            // The few hosts that a joiner has met are not the ring.
            None
        };
        found.or(Some(ring))
    }

    fn adopt(&mut self, host: i64, ring: i64, now: Duration) {
        // A clock at the limit must not change its state with every answer.
        let limit_ms = if self.state() == ClockState::Wrong {
            TOLERANCE_MS / 2
        } else {
            TOLERANCE_MS
        };
        let (state, offset) = if host.abs_diff(ring) > limit_ms {
            (ClockState::Wrong, ring)
        } else if self.state() == ClockState::Right || self.votes.confirm(host) {
            (ClockState::Right, host)
        } else {
            (ClockState::Unconfirmed, host)
        };
        if state != ClockState::Wrong {
            self.backed_at = now;
        }
        self.verdict = Verdict { state, offset };
    }

    fn uptime_ms(&self, now: Duration) -> i64 {
        millis(now) + self.lead_ms
    }
}

const fn agree(one: i64, other: i64) -> bool {
    one.abs_diff(other) <= TOLERANCE_MS
}

fn millis(time: Duration) -> i64 {
    time.as_millis() as i64
}

/// Cuts a time to the 48 bits of a version, so that no number from a peer can overflow a sum.
fn signed(ms: u64) -> i64 {
    ms.min((1 << 48) - 1).cast_signed()
}

/// Clocks that differ by more disagree.
const TOLERANCE_MS: u64 = 2_000;
/// The other shards get a new verdict when the time has moved by so much.
const DRIFT_MS: u64 = 50;
/// The time between two questions to a peer.
const POLL_INTERVAL: Duration = Duration::from_millis(1_500);
/// The time that a starting node waits for more hosts if its peers disagree with it.
const DISPUTE_WAIT: Duration = Duration::from_secs(10);
/// The time after which a node that has never had a peer follows a jump.
const LONE_WAIT: Duration = Duration::from_secs(10);
/// The same for a node that has lost its peers.
const CUT_OFF_WAIT: Duration = Duration::from_secs(600);
