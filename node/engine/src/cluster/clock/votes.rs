//! The peers that a node asks for their clocks, and their last answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::message::health::ClockState;
use proto::peer::NodeName;

use super::agree;

#[derive(Debug, Default)]
pub(super) struct Votes {
    /// Each peer with its last vote, and the time of that.
    peers: BTreeMap<NodeName, Option<(Vote, Duration)>>,
    /// The peers that are in the ring. A starting node also asks others that it meets.
    members: Vec<NodeName>,
    to_ask: BTreeSet<NodeName>,
    /// Answers to questions before this uptime are ignored.
    valid_from_ms: i64,
}

/// The clocks of a host, as offsets to the uptime of this one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Vote {
    pub(super) host: i64,
    pub(super) ring: i64,
    pub(super) state: ClockState,
}

impl Votes {
    /// Takes the first different hosts as peers, and asks the new ones.
    pub(super) fn set_peers<'a>(&mut self, hosts: impl Iterator<Item = &'a NodeName>) {
        let mut seen = BTreeSet::new();
        let chosen: Vec<_> = hosts
            .filter(|it| seen.insert(*it))
            .take(PEERS_MAX)
            .collect();
        self.members = chosen.iter().copied().cloned().collect();
        for host in chosen {
            if !self.peers.contains_key(host) {
                self.peers.insert(host.clone(), None);
                self.to_ask.insert(host.clone());
            }
        }
    }

    pub(super) fn drop_outsiders(&mut self) {
        self.peers.retain(|peer, _| self.members.contains(peer));
    }

    /// Asks a host now if it is one of the peers, or may become one.
    pub(super) fn ask(&mut self, host: &NodeName, may_add: bool) {
        if self.peers.contains_key(host) || may_add && self.peers.len() < PEERS_MAX {
            self.peers.entry(host.clone()).or_default();
            self.to_ask.insert(host.clone());
        }
    }

    pub(super) fn note(&mut self, host: &NodeName, vote: Vote, asked_ms: i64, now: Duration) {
        if asked_ms >= self.valid_from_ms
            && let Some(heard) = self.peers.get_mut(host)
        {
            *heard = Some((vote, now));
        }
    }

    /// Drops the old answers, and asks all peers.
    pub(super) fn begin_poll(&mut self, now: Duration) {
        for (peer, heard) in &mut self.peers {
            heard.take_if(|(_, at)| *at + VOTE_AGE_MAX <= now);
            self.to_ask.insert(peer.clone());
        }
    }

    /// Drops all answers, also those on their way, and asks all peers.
    pub(super) fn forget(&mut self, uptime_ms: i64) {
        self.valid_from_ms = uptime_ms;
        self.begin_poll(Duration::MAX);
    }

    pub(super) fn poll_ask(&mut self) -> Option<NodeName> {
        self.to_ask.pop_first()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    pub(super) fn has_any(&self) -> bool {
        self.votes().next().is_some()
    }

    pub(super) fn are_complete(&self) -> bool {
        self.peers.values().all(Option::is_some)
    }

    pub(super) fn confirm(&self, host: i64) -> bool {
        // A peer that only follows this host confirms nothing.
        self.votes().any(|it| agree(it.host, host))
    }

    pub(super) fn contradict(&self, host: i64) -> bool {
        self.votes().any(|it| !agree(it.ring, host))
    }

    /// Whether a peer has settled on a time other than `time`.
    pub(super) fn any_uses_another(&self, time: i64) -> bool {
        self.votes()
            .any(|it| it.state != ClockState::Comparing && !agree(it.ring, time))
    }

    /// The time of the peers that have compared their clocks.
    pub(super) fn compared(&self) -> Option<i64> {
        let has_compared = |it: &Vote| matches!(it.state, ClockState::Right | ClockState::Wrong);
        lower_median(self.votes().filter(has_compared).map(|it| it.ring))
    }

    /// The time of more than half of the wall clocks. Silent peers count against it, or the first
    /// two answers could outvote this host.
    pub(super) fn majority(&self, own: i64) -> Option<i64> {
        let clocks = || self.votes().map(|it| it.host).chain([own]);
        let middle = lower_median(clocks())?;
        let hosts = 1 + self.peers.len();
        (clocks().filter(|it| agree(*it, middle)).count() * 2 > hosts).then_some(middle)
    }

    /// The median of the times in use. Hosts that go by their wall clocks come first, because an
    /// uptime drifts; hosts that are starting come last.
    pub(super) fn median(&self, own: Vote) -> i64 {
        let rank = |it: &Vote| (it.state == ClockState::Comparing, !agree(it.host, it.ring));
        let all = || self.votes().chain([own]);
        let best = all().map(|it| rank(&it)).min();
        let times = all().filter(|it| Some(rank(it)) == best).map(|it| it.ring);
        lower_median(times).unwrap_or(own.ring)
    }

    fn votes(&self) -> impl Iterator<Item = Vote> {
        self.peers.values().flatten().map(|(vote, _)| *vote)
    }
}

fn lower_median(times: impl Iterator<Item = i64>) -> Option<i64> {
    let mut times: Vec<_> = times.collect();
    times.sort_unstable();
    times.get(times.len().checked_sub(1)? / 2).copied()
}

const PEERS_MAX: usize = 8;
const VOTE_AGE_MAX: Duration = Duration::from_secs(4);
