//! Measures the round trips to the candidates for a finger or a bucket, so that the nearest can be
//! chosen (Gummadi et al., SIGCOMM 2003; Dabek et al., NSDI 2004).
//!
//! A *probe* is two pings in a row, because the first one may have to open the link. A *survey*
//! probes a list of candidates. If the first hosts are all equally far, probing stops for an hour.
//!
//! A survey for a finger ends at a candidate among the nearest eighth of all measured hosts. That
//! halves the probes, and the finger is hardly further away. Most candidates are never used again,
//! so a shard keeps only some of the links that have carried nothing but probes.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::message::{RequestId, RequestIds};
use crate::peer::{NodeName, Peer};

/// The most links for each virtual node that stay open although they have carried nothing but pings.
pub const PROBE_LINKS_MAX: usize = 64;

/// The most new candidates for one finger, or for one bucket at a time.
pub(crate) const CANDIDATES_MAX: usize = 16;

/// The surveys of one routing table. `K` names the purpose of a survey.
#[derive(Clone, Debug)]
pub(crate) struct Proximity<K> {
    ids: RequestIds,
    surveys: VecDeque<Survey<K>>,
    probes: BTreeMap<RequestId, Probe>,
    /// The last results, the newest first. The virtual nodes of a host share them.
    results: VecDeque<Measured>,
    results_max: usize,
    /// When the first survey began.
    since: Option<Duration>,
    next_probe: Duration,
    /// Whether a candidate waits only for `next_probe`.
    is_paced: bool,
    spread: Spread,
    probes_started: u64,
    outputs: VecDeque<ProximityOutput<K>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum ProximityOutput<K> {
    /// Send a ping, and pass its answer to [`Proximity::handle_answer`].
    Ping(NodeName, RequestId),
    /// A survey has ended. It has the probed candidates in order, with `None` for a silent one. The
    /// list is empty if probing has stopped.
    Done(K, Vec<(Peer, Option<Duration>)>),
}

#[derive(Clone, Debug)]
struct Survey<K> {
    key: K,
    candidates: Vec<(Peer, State)>,
    goal: Goal,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Goal {
    /// The round trips of all candidates.
    All,
    /// One near candidate. The later ones are left out when it is found, since each costs a handshake.
    Near,
    /// The round trip of a host that was chosen before.
    Check,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Waiting,
    Probing,
    Done(Option<Duration>),
}

#[derive(Clone, Debug)]
struct Probe {
    host: NodeName,
    sent: Duration,
    first: Option<Duration>,
    is_check: bool,
}

#[derive(Clone, Debug)]
struct Measured {
    host: NodeName,
    at: Duration,
    round_trip: Duration,
}

/// The first round trips of an hour, which tell whether the hosts differ in distance.
#[derive(Clone, Debug, Default)]
struct Spread {
    samples: Vec<Duration>,
    until: Duration,
    is_flat: bool,
    /// An eighth of the samples is shorter. It is zero while they are few.
    near: Duration,
}

impl<K: PartialEq> Proximity<K> {
    /// `tables` is the number of routing tables that share the results.
    pub(crate) fn new(ids: RequestIds, tables: usize) -> Self {
        Self {
            ids,
            surveys: VecDeque::new(),
            probes: BTreeMap::new(),
            results: VecDeque::new(),
            results_max: RESULTS_MAX * tables,
            since: None,
            next_probe: Duration::ZERO,
            is_paced: false,
            spread: Spread::default(),
            probes_started: 0,
            outputs: VecDeque::new(),
        }
    }

    /// Measures candidates after the earlier surveys. Replaces a survey with the same key.
    pub(crate) fn survey(&mut self, key: K, candidates: Vec<Peer>, now: Duration) {
        self.add(Survey::new(key, candidates, Goal::All), false, now);
    }

    /// The same, but only up to a candidate that is among the nearest eighth of all hosts.
    pub(crate) fn search(&mut self, key: K, candidates: Vec<Peer>, now: Duration) {
        self.add(Survey::new(key, candidates, Goal::Near), false, now);
    }

    /// Measures a chosen host, which also keeps its link open. One check at a time passes the surveys.
    pub(crate) fn check(&mut self, key: K, chosen: Peer, now: Duration) {
        let may_pass = self
            .surveys
            .front()
            .is_some_and(|it| it.goal != Goal::Check);
        self.add(Survey::new(key, vec![chosen], Goal::Check), may_pass, now);
    }

    /// Handles an answer. Returns false unless it is that of `from` to a probe.
    pub(crate) fn handle_answer(&mut self, id: RequestId, from: &NodeName, now: Duration) -> bool {
        if self.probes.get(&id).is_none_or(|it| it.host != *from) {
            return false;
        }
        let mut probe = self.probes.remove(&id).expect("it was just found");
        let sample = now.saturating_sub(probe.sent);
        match probe.first.replace(sample) {
            Some(first) => self.end(probe, Some(first.min(sample)), now),
            None => self.ping(probe, now),
        }
        true
    }

    /// A host could not be dialled, or the link to it broke.
    pub(crate) fn handle_unreachable(&mut self, host: &NodeName, now: Duration) {
        self.results.retain(|it| it.host != *host);
        self.give_up(|it| it.host == *host, now);
    }

    pub(crate) fn handle_timeout(&mut self, now: Duration) {
        if self.poll_timeout().is_some_and(|due| due <= now) {
            self.give_up(|it| it.sent + PATIENCE <= now, now);
            self.advance(now);
        }
    }

    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        let silent = self.probes.values().map(|it| it.sent + PATIENCE);
        silent.chain(self.is_paced.then_some(self.next_probe)).min()
    }

    pub(crate) fn poll_output(&mut self) -> Option<ProximityOutput<K>> {
        self.outputs.pop_front()
    }

    /// Whether probing has stopped, because the hosts do not differ in distance.
    pub(crate) fn is_flat(&self, now: Duration) -> bool {
        self.spread.is_flat && now < self.spread.until
    }

    pub(crate) const fn probes(&self) -> u64 {
        self.probes_started
    }

    fn add(&mut self, survey: Survey<K>, is_first: bool, now: Duration) {
        match self.surveys.iter_mut().find(|it| it.key == survey.key) {
            Some(earlier) => *earlier = survey,
            None if is_first => self.surveys.push_front(survey),
            None => self.surveys.push_back(survey),
        }
        self.advance(now);
    }

    /// Starts the next probes, and ends the surveys that have all results.
    fn advance(&mut self, now: Duration) {
        self.is_paced = false;
        if self.is_flat(now) {
            let ended = self.surveys.drain(..);
            let ended = ended.map(|it| ProximityOutput::Done(it.key, Vec::new()));
            return self.outputs.extend(ended);
        }
        let mut at = 0;
        while at < self.surveys.len() && self.start_probes(at, now) {
            match self.surveys[at].results() {
                Some(results) => {
                    let key = self.surveys.remove(at).expect("it was just found").key;
                    self.outputs.push_back(ProximityOutput::Done(key, results));
                }
                None => at += 1,
            }
        }
    }

    /// Returns whether no candidate of a survey has to wait for its probe any more.
    fn start_probes(&mut self, survey: usize, now: Duration) -> bool {
        self.surveys[survey].end_at(self.spread.near);
        let is_check = self.surveys[survey].goal == Goal::Check;
        // The first results may be wrong, because hosts that start together are busy.
        let half_age = now.saturating_sub(*self.since.get_or_insert(now)) / 2;
        let age_max = if is_check {
            CHECK_AGE_MAX
        } else {
            half_age.clamp(CHECK_AGE_MAX, RESULT_AGE_MAX)
        };
        for at in 0..self.surveys[survey].candidates.len() {
            let (peer, state) = &self.surveys[survey].candidates[at];
            if *state != State::Waiting {
                continue;
            }
            let host = peer.name();
            let known = self.results.iter().find(|it| it.host == *host);
            let state = if let Some(known) = known.filter(|it| now < it.at + age_max) {
                State::Done(Some(known.round_trip))
            } else if self.probes.values().any(|it| it.host == *host) {
                State::Probing
            } else if self.probes.len() < PROBES_MAX && self.next_probe <= now {
                let (host, sent, first) = (host.clone(), now, None);
                self.ping(
                    Probe {
                        host,
                        sent,
                        first,
                        is_check,
                    },
                    now,
                );
                self.probes_started += 1;
                self.next_probe = now + PROBE_PAUSE;
                State::Probing
            } else {
                self.is_paced = self.probes.len() < PROBES_MAX;
                return false;
            };
            self.surveys[survey].candidates[at].1 = state;
        }
        true
    }

    fn ping(&mut self, probe: Probe, now: Duration) {
        let id = self.ids.issue();
        self.outputs
            .push_back(ProximityOutput::Ping(probe.host.clone(), id));
        self.probes.insert(id, Probe { sent: now, ..probe });
    }

    fn give_up(&mut self, is_meant: impl Fn(&Probe) -> bool, now: Duration) {
        while let Some((&id, _)) = self.probes.iter().find(|(_, it)| is_meant(it)) {
            let probe = self.probes.remove(&id).expect("it was just found");
            self.end(probe, None, now);
        }
    }

    fn end(&mut self, probe: Probe, round_trip: Option<Duration>, now: Duration) {
        let Probe { host, is_check, .. } = probe;
        for (peer, state) in self.surveys.iter_mut().flat_map(|it| &mut it.candidates) {
            if *state == State::Probing && *peer.name() == host {
                *state = State::Done(round_trip);
            }
        }
        self.results.retain(|it| it.host != host);
        if let Some(round_trip) = round_trip {
            // The chosen hosts are all near, so they say nothing about the others.
            if !is_check {
                self.spread.add(round_trip, now);
            }
            self.results.truncate(self.results_max - 1);
            self.results.push_front(Measured {
                host,
                at: now,
                round_trip,
            });
        }
        self.advance(now);
    }
}

impl<K> Survey<K> {
    fn new(key: K, candidates: Vec<Peer>, goal: Goal) -> Self {
        let candidates = candidates.into_iter().map(|it| (it, State::Waiting));
        Self {
            key,
            candidates: candidates.collect(),
            goal,
        }
    }

    /// Leaves out the candidates that still wait, if the survey has found one that is so `near`.
    fn end_at(&mut self, near: Duration) {
        let is_near = |it: &(Peer, State)| matches!(it.1, State::Done(Some(it)) if it < near);
        if self.goal == Goal::Near && self.candidates.iter().any(is_near) {
            self.candidates.retain(|it| it.1 != State::Waiting);
        }
    }

    fn results(&self) -> Option<Vec<(Peer, Option<Duration>)>> {
        let result = |(peer, state): &(Peer, State)| match state {
            State::Done(round_trip) => Some((peer.clone(), *round_trip)),
            State::Waiting | State::Probing => None,
        };
        self.candidates.iter().map(result).collect()
    }
}

impl Spread {
    fn add(&mut self, sample: Duration, now: Duration) {
        if now >= self.until {
            *self = Self {
                until: now + LIFETIME,
                ..Self::default()
            };
        }
        if self.samples.len() >= SAMPLES_MAX || self.is_flat {
            return;
        }
        self.samples.push(sample);
        self.samples.sort_unstable();
        let (least, count) = (self.samples[0], self.samples.len());
        if count >= SAMPLES_MIN {
            let far = self.samples.iter().filter(|it| is_nearer(least, **it));
            // A busy host delays a few answers.
            self.is_flat = far.count() * SAMPLES_MIN <= count;
            self.near = self.samples[count / 8];
        }
    }
}

/// Whether a round trip is shorter than another one by more than noise.
pub(crate) fn is_nearer(one: Duration, other: Duration) -> bool {
    one + NOISE_MIN.max(one / 10) < other
}

/// The time after which distances are measured anew.
pub(crate) const LIFETIME: Duration = Duration::from_secs(3_600);
const NOISE_MIN: Duration = Duration::from_millis(2);
const SAMPLES_MIN: usize = 16;
const SAMPLES_MAX: usize = 64;
/// The most probes in flight, and the least time between the starts of two.
const PROBES_MAX: usize = 8;
const PROBE_PAUSE: Duration = Duration::from_millis(100);
/// A host that is silent for so long is no candidate. A new link takes four round trips.
const PATIENCE: Duration = Duration::from_secs(3);
/// The results that are kept for each routing table.
pub(crate) const RESULTS_MAX: usize = 64;
/// The greatest age of a result that spares a survey its probe, and a check.
const RESULT_AGE_MAX: Duration = Duration::from_secs(600);
const CHECK_AGE_MAX: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;
