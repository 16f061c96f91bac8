//! Judges a peer that does not answer: asks witnesses, and then takes a tunnel or declares it down.

use std::time::Duration;

use proto::message::peers::{Finding, Rumour};
use proto::peer::NodeName;

use super::peer::{Absence, Path, PeerState, Via};
use super::{PING_PART, Peers, PeersOutput};

impl Peers {
    /// Takes the next step for a peer that owes an answer.
    pub(super) fn judge(&mut self, host: &NodeName, now: Duration) {
        let (reach_timeout, lateness) = (self.reach_timeout, self.lateness.get(now));
        let peer = self.entry(host, now);
        let limit = peer.silence_max(reach_timeout, lateness, now);
        let (is_failing, has_answered) = (peer.path == Path::Failing, peer.has_answered);
        let Some(silence) = peer.silence.as_mut().filter(|_| peer.path != Path::Down) else {
            return;
        };
        let age = now.saturating_sub(silence.since);
        let needs_ping = silence.pinged_at.is_none() && age >= reach_timeout / PING_PART;
        let is_suspect = is_failing
            || age >= limit / SUSPECT_PART
            || silence.is_confirmed && age >= reach_timeout;
        let is_news = is_suspect && !std::mem::replace(&mut silence.is_suspect, true);
        self.tick_by(now + reach_timeout / TICK_PART);
        if needs_ping && !is_failing {
            self.ping(host, now);
        }
        if is_news {
            self.outputs
                .push_back(PeersOutput::Suspect(host.clone(), true));
            self.tell_shards(host, Finding::Suspect);
        }
        if !is_suspect {
            return;
        }
        self.ask_witnesses(host, now);
        let silence = self.entry(host, now).owe_answer(now);
        let is_over = match (is_failing, silence.witness.is_some()) {
            (true, true) => true,
            (true, false) => silence.is_denied() || age >= limit / SUSPECT_PART,
            (false, true) => silence.is_mutual || age >= limit,
            // A first handshake may be slow, and has deadlines of its own.
            (false, false) if !has_answered => silence.is_confirmed || age >= reach_timeout * 8,
            (false, false) => silence.is_confirmed || age >= limit,
        };
        if is_over {
            self.decide(host, age, now);
        }
    }

    /// Gives up the present path of a peer, which has been silent for `age`.
    fn decide(&mut self, host: &NodeName, age: Duration, now: Duration) {
        let peer = self.entry(host, now);
        let (path, is_linked) = (peer.path.clone(), peer.is_linked());
        let silence = peer.owe_answer(now);
        let (is_dead, has_witness) = (silence.has_no_listener, silence.witness.is_some());
        let told = Vec::from_iter(silence.asked.keys().cloned());
        peer.path = Path::Down;
        if path != Path::Failing {
            // A host that was paused reads this first, and then knows that others serve its slots.
            if is_linked && !has_witness {
                self.tell(host, host, Finding::Down);
            }
            self.outputs
                .push_back(PeersOutput::Unstick(host.clone(), age));
            self.lose(host, true, now);
        }
        self.probe(host, now);
        if self.open_tunnel(host, now) {
            return;
        }
        let peer = self.entry(host, now);
        let is_news = peer.has_answered && peer.absence.is_none();
        if is_news {
            peer.absence = Some(if is_dead {
                Absence::Dead
            } else {
                Absence::Silent
            });
        }
        self.given_up += u64::from(is_news);
        self.testify(host);
        for witness in told.iter().filter(|_| is_news) {
            self.tell(witness, host, Finding::Down);
        }
        self.tell_shards(host, Finding::Down);
        let host = host.clone();
        self.outputs.push_back(PeersOutput::Down { host, is_dead });
    }

    /// Makes a tunnel the path of a peer, if a witness in reach has reached it.
    pub(super) fn open_tunnel(&mut self, host: &NodeName, now: Duration) -> bool {
        let peer = self.entry(host, now);
        let found = peer.owe_answer(now).witness.take();
        let found = found.filter(|_| !peer.is_refused);
        let Some((witness, features)) = found.filter(|(it, _)| self.is_linked(it)) else {
            return false;
        };
        self.tunnels_opened = self.tunnels_opened.wrapping_add(1);
        let number = self.tunnels_opened;
        let via = Via { witness, number };
        let is_back = self.entry(host, now).take_tunnel(via.clone());
        self.report_dropped(host);
        self.testify(host);
        let host = host.clone();
        self.outputs.extend([
            PeersOutput::Open(host.clone(), via),
            PeersOutput::Suspect(host.clone(), false),
            PeersOutput::Up {
                host,
                features,
                is_back,
            },
        ]);
        true
    }

    /// A dial has failed, or a tunnel that `was_up` has ended. Witnesses decide what that means.
    pub(super) fn fail(&mut self, host: &NodeName, was_up: bool, now: Duration) {
        let reach_timeout = self.reach_timeout;
        let peer = self.entry(host, now);
        peer.path = Path::Failing;
        if was_up {
            peer.silence = None;
        }
        let silence = peer.owe_answer(now);
        // A dial that has timed out says nothing about the process.
        silence.has_no_listener = !was_up && now < silence.since + reach_timeout * 2;
        self.testify(host);
        self.lose(host, was_up, now);
        self.judge(host, now);
    }

    pub(super) fn lose(&mut self, host: &NodeName, was_up: bool, now: Duration) {
        self.outputs.push_back(PeersOutput::Lost {
            host: host.clone(),
            was_up,
        });
        self.close(|via| via.witness == *host, now);
    }

    pub(super) fn close(&mut self, is_meant: impl Fn(&Via) -> bool, now: Duration) {
        let peers = self.table.iter();
        let closed = peers.filter(|(_, it)| it.via().is_some_and(&is_meant));
        for host in Vec::from_iter(closed.map(|(host, _)| host.clone())) {
            self.fail(&host, true, now);
        }
        let may_owe = now < self.reroute_at + self.reach_timeout * REPLACED_TIMES;
        for (host, peer) in &mut self.table {
            let has_ended = peer.last_via.take_if(|via| is_meant(via)).is_some();
            if has_ended && may_owe && peer.path == Path::Direct {
                self.outputs.push_back(PeersOutput::Stranded(host.clone()));
            }
        }
    }

    /// Asks further hosts to try a suspect. So they also learn of a failure before they need the host.
    pub(super) fn ask_witnesses(&mut self, host: &NodeName, now: Duration) {
        if self.is_open || self.is_refused(host) {
            return;
        }
        let unlinked = self.neighbours.iter();
        let unlinked = unlinked.filter(|it| *it != host && !self.table.contains_key(it));
        let wanted = WITNESSES_MAX.saturating_sub(self.table.len());
        for neighbour in Vec::from_iter(unlinked.take(wanted).cloned()) {
            self.expect(&neighbour, now);
            self.ping(&neighbour, now);
        }
        for witness in self.witnesses(host) {
            let silence = self.entry(host, now).owe_answer(now);
            if silence.asked.len() < WITNESSES_MAX && !silence.asked.contains_key(&witness) {
                if silence.asked.is_empty() {
                    silence.asked_at = Some(now);
                }
                silence.asked.insert(witness.clone(), false);
                self.tell(&witness, host, Finding::Suspect);
            }
        }
    }

    /// The hosts to ask about a peer. Each host begins behind its own name, so that they differ.
    pub(super) fn witnesses(&self, host: &NodeName) -> Vec<NodeName> {
        let others = self.table.range(&self.name..);
        let others = others.chain(self.table.range(..&self.name));
        let able = others
            .filter(|(it, peer)| *it != host && peer.is_linked())
            .filter(|(_, peer)| peer.state() == PeerState::Alive);
        able.take(WITNESSES_MAX).map(|(it, _)| it.clone()).collect()
    }

    /// Answers the hosts that have asked about a peer.
    pub(super) fn testify(&mut self, host: &NodeName) {
        let Some(peer) = self.table.get_mut(host) else {
            return;
        };
        let finding = match (&peer.path, peer.features) {
            (Path::Direct, Some(features)) => Finding::Reached(features),
            (Path::Down, _) => Finding::Down,
            _ => Finding::Unreached,
        };
        self.outputs.extend(peer.askers.drain(..).map(|reply| {
            let host = host.clone();
            PeersOutput::Answer(reply, Rumour { host, finding })
        }));
    }
}

/// A silent peer is judged again after this part of `reach_timeout`.
const TICK_PART: u32 = 10;
/// A peer is a suspect after this part of the silence that makes it down.
const SUSPECT_PART: u32 = 3;
const WITNESSES_MAX: usize = 8;
/// A replaced tunnel may owe answers for so many times `reach_timeout`.
const REPLACED_TIMES: u32 = 10;
