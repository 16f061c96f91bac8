//! The failure detector: the only place that decides whether another host is down.
//!
//! ```text
//! Alive -> Suspect -> Relayed | Down -> Alive
//! ```
//!
//! Every answer of a peer shows that it is alive, so a quiet ring sends nothing extra. A peer that
//! owes an answer gets a ping. If it stays silent or refuses the dial, the shard asks other hosts to
//! try it. A *witness* that reaches the peer carries the frames for it from then on, in a tunnel.
//! Without a witness the peer is down: frames for it fail at once, and only pings go there.
//!
//! The other machines only report to the detector: the gateway its unanswered writes, and replication
//! the peers that miss its deadlines.
//!
//! After any call that takes `&mut self`, call `Peers::poll_output` until it returns `None`, then
//! `Peers::poll_timeout`.

mod peer;
pub(crate) mod tunnels;
mod verdict;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::features;
use proto::message::ReplyTo;
use proto::message::peers::{Finding, Rumour};
use proto::peer::NodeName;

pub use self::peer::PeerState;
use self::peer::{Fading, Peer};
pub(crate) use self::peer::{Path, Via};

/// The peers of one shard.
#[derive(Debug)]
pub struct Peers {
    name: NodeName,
    reach_timeout: Duration,
    /// Whether any host can be a peer. The word of a stranger counts for nothing.
    pub(crate) is_open: bool,
    table: BTreeMap<NodeName, Peer>,
    /// The hosts around this one in the ring.
    neighbours: Vec<NodeName>,
    /// The lateness of this shard's own timers, which stretches all timeouts.
    lateness: Fading,
    tick_at: Option<Duration>,
    /// The last answer, which spares the others of its turn the search in the table.
    heard: Option<(NodeName, Duration)>,
    /// Whether any ping may be unanswered.
    has_pinged: bool,
    /// Whether any peer may be shut out.
    has_knocked: bool,
    /// No tunnel gives way to a link before this time, and no notice counts before the other one.
    reroute_at: Duration,
    notice_at: Duration,
    tunnels_opened: u32,
    given_up: u64,
    verdicts: u64,
    outputs: VecDeque<PeersOutput>,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum PeersOutput {
    /// Send a ping over this shard's own link, whatever the path is.
    Ping(NodeName),
    PingVia(NodeName),
    /// Send a rumour over this shard's own link.
    Tell(NodeName, Rumour),
    Answer(ReplyTo, Rumour),
    TellShards(Rumour),
    Open(NodeName, Via),
    /// Do not wait for the kernel to send again what it could not deliver to a peer for so long.
    Unstick(NodeName, Duration),
    /// The path to a peer has ended. The frames on it may arrive if it `was_up`.
    Lost {
        host: NodeName,
        was_up: bool,
    },
    /// Frames for a peer were dropped, because it has no path.
    Dropped(NodeName),
    /// The link to a peer replaces its tunnel, which still brings the answers that it owes.
    Rerouted(NodeName),
    /// Such a replaced tunnel has ended, and brings no more answers.
    Stranded(NodeName),
    /// A peer stores no copies in time, although it may answer.
    Stalled(NodeName),
    /// Requests for a peer have to wait, or need not any more.
    Suspect(NodeName, bool),
    /// A peer is down. It `is_dead` if it cannot apply the writes that it has received.
    Down {
        host: NodeName,
        is_dead: bool,
    },
    /// A peer has a path again. It `is_back` if it was down, and may have run all the while.
    Up {
        host: NodeName,
        features: u64,
        is_back: bool,
    },
    /// Another host has taken this one for down.
    GivenUp(NodeName),
    /// Another host had taken this one for down, and has reached it again.
    Readmitted(NodeName),
    /// A peer leaves its slots to deputies for so long.
    OnProbation(NodeName, Duration),
}

impl Peers {
    pub(crate) fn new(name: NodeName, reach_timeout: Duration) -> Self {
        Self {
            name,
            reach_timeout,
            is_open: false,
            table: BTreeMap::new(),
            neighbours: Vec::new(),
            lateness: Fading::default(),
            tick_at: None,
            heard: None,
            has_pinged: false,
            has_knocked: false,
            reroute_at: Duration::ZERO,
            notice_at: Duration::ZERO,
            tunnels_opened: 0,
            given_up: 0,
            verdicts: 0,
            outputs: VecDeque::new(),
        }
    }

    /// The peers that this shard has a link to or has tried lately.
    pub fn states(&self) -> impl Iterator<Item = (&NodeName, PeerState)> {
        let tried = self.table.iter().filter(|(_, it)| !it.is_dormant());
        tried.map(|(host, peer)| (host, peer.state()))
    }

    /// How often this shard has declared a peer down that had answered before.
    #[must_use]
    pub const fn given_up(&self) -> u64 {
        self.given_up
    }

    /// A number that grows whenever a peer becomes down or relayed, or ceases to be.
    #[must_use]
    pub const fn verdicts(&self) -> u64 {
        self.verdicts
    }

    /// A score of how late this shard's timers were in the last seconds. It is zero on a healthy host.
    #[must_use]
    pub fn lateness(&self, now: Duration) -> Duration {
        self.lateness.get(now)
    }

    pub(crate) fn is_down(&self, host: &NodeName) -> bool {
        self.table.get(host).is_some_and(|it| it.path == Path::Down)
    }

    pub(crate) fn is_relayed(&self, host: &NodeName) -> bool {
        self.table.get(host).is_some_and(|it| it.via().is_some())
    }

    /// Whether this shard's own link to a peer is in use.
    pub(crate) fn is_linked(&self, host: &NodeName) -> bool {
        self.table.get(host).is_some_and(Peer::is_linked)
    }

    /// Whether a peer takes runs, if that link is in use.
    pub(crate) fn takes_runs(&self, host: &NodeName) -> Option<bool> {
        let peer = self.table.get(host).filter(|it| it.is_linked())?;
        Some(peer.features? & features::RUNS != 0)
    }

    /// Whether the frames for a peer are dropped.
    pub(crate) fn lacks_path(&self, host: &NodeName) -> bool {
        let lacks_path = |it: &Peer| matches!(it.path, Path::Failing | Path::Down);
        self.table.get(host).is_some_and(lacks_path)
    }

    pub(crate) fn set_neighbours(&mut self, hosts: Vec<NodeName>) {
        self.neighbours = hosts;
    }

    /// The path for frames that are ready to leave. The peer owes an answer from now on.
    pub(crate) fn route(&mut self, host: &NodeName, now: Duration) -> Path {
        let peer = self.expect(host, now);
        let path = peer.path.clone();
        if matches!(path, Path::Failing | Path::Down) {
            // The machines may answer the news with more frames, so further news waits for the next timeout.
            if peer.dropped_at.is_some_and(|at| now < at + DROP_PAUSE) {
                peer.has_dropped = true;
                self.tick_by(now);
            } else {
                peer.dropped_at = Some(now);
                self.outputs.push_back(PeersOutput::Dropped(host.clone()));
            }
        }
        path
    }

    /// Dials a peer with a ping, unless this thread has a link to it, waits for one, or has failed to get one.
    pub(crate) fn link(&mut self, host: &NodeName, now: Duration) {
        let is_untried = |it: &Peer| it.path == Path::Direct && it.silence.is_none();
        if !self.is_linked(host) && self.table.get(host).is_none_or(is_untried) {
            self.expect(host, now);
            self.ping(host, now);
        }
    }

    /// A link to a peer is up. One that the peer has dialled shows only that it runs.
    pub(crate) fn handle_hello(
        &mut self,
        host: &NodeName,
        features: u64,
        is_dialled: bool,
        now: Duration,
    ) {
        if is_dialled {
            let peer = self.entry(host, now);
            (peer.features, peer.is_refused) = (Some(features), false);
        } else if self.retry(host, now) {
            // A host that has started again needs the answers of all others to find its place.
            self.tell_shards(host, Finding::Reached(features));
            self.tell_witnesses(host, Finding::Reached(features));
        }
    }

    /// Whether a link with this round trip would not be given up. Only such a link ends a tunnel, or a slow
    /// one would get the next writes again and again, and leave their outcomes unknown.
    #[cold]
    pub(crate) fn is_prompt(&self, host: &NodeName, round_trip: Duration, now: Duration) -> bool {
        let limit = |it: &Peer| it.silence_max(self.reach_timeout, self.lateness.get(now), now);
        self.table
            .get(host)
            .is_some_and(|it| round_trip < limit(it))
    }

    /// A peer has answered on this shard's own link. Returns false if that link is not its path.
    #[inline]
    pub(crate) fn handle_answer(
        &mut self,
        host: &NodeName,
        is_prompt_pong: bool,
        now: Duration,
    ) -> bool {
        let is_known = |(last, at): &(NodeName, Duration)| *at == now && last == host;
        self.heard.as_ref().is_some_and(is_known) || self.hear(host, is_prompt_pong, now)
    }

    /// A peer has sent requests on a link of its own.
    #[inline]
    pub(crate) fn handle_requests(&mut self, host: &NodeName) {
        if self.has_pinged
            && let Some(peer) = self.table.get_mut(host)
            && let Some(silence) = peer.silence.as_mut().filter(|it| it.pinged_at.is_some())
        {
            silence.has_spoken = true;
        }
    }

    /// A peer wants to take part in the ring or in the copies. Returns whether it must not, because it
    /// has stayed down: links between the two hosts can be dialled in only one direction.
    pub(crate) fn shuts_out(&mut self, host: &NodeName, now: Duration) -> bool {
        let is_down = |it: &Peer| it.absence.is_some() || it.path == Path::Down;
        if !self.table.get(host).is_some_and(is_down) {
            return false;
        }
        let peer = self.expect(host, now);
        if peer.knocked_at.is_none() {
            peer.knocked_at = Some(now);
            self.has_knocked = true;
            self.dial_again(host, now);
        }
        self.is_shut_out(host, now)
    }

    /// The same without a new attempt to reach the peer.
    #[inline]
    pub(crate) fn is_shut_out(&self, host: &NodeName, now: Duration) -> bool {
        let is_over = |at| now >= at + self.reach_timeout + self.slack(now);
        self.has_knocked
            && self
                .table
                .get(host)
                .is_some_and(|it| it.knocked_at.is_some_and(is_over))
    }

    /// Whether another host or shard has just reached a peer, so that this shard's own attempt may still succeed.
    pub(crate) fn is_returning(&self, host: &NodeName, now: Duration) -> bool {
        let reported_at = self.table.get(host).and_then(|it| it.reported_at);
        reported_at.is_some_and(|at| now < at + self.reach_timeout + self.slack(now))
    }

    /// Whether a peer has sent requests since it was down, and has not been reached again.
    pub(crate) fn is_knocking(&self, host: &NodeName) -> bool {
        self.table
            .get(host)
            .is_some_and(|it| it.knocked_at.is_some())
    }

    /// The time by which this shard's lateness and the slowest peer stretch the deadlines of progress.
    pub(crate) fn slack(&self, now: Duration) -> Duration {
        let slowest = self.table.values().map(|it| it.round_trip.get(now)).max();
        self.lateness.get(now) + slowest.unwrap_or_default()
    }

    /// A witness has brought answers. Returns their peer, and whether this tunnel is still its path.
    pub(crate) fn handle_relayed(&mut self, via: &Via, now: Duration) -> Option<(NodeName, bool)> {
        let mut peers = self.table.iter_mut();
        let (host, peer) = peers.find(|(_, it)| it.last_via.as_ref() == Some(via))?;
        let is_path = peer.via().is_some();
        if is_path && peer.end_silence(now) {
            self.outputs
                .push_back(PeersOutput::Suspect(host.clone(), false));
        }
        Some((host.clone(), is_path))
    }

    /// This shard's own link to a peer broke, if it `was_up`, or could not be made.
    pub(crate) fn handle_unreachable(&mut self, host: &NodeName, was_up: bool, now: Duration) {
        self.heard = None;
        let is_neighbour = self.neighbours.contains(host);
        let peer = self.entry(host, now);
        peer.features = None;
        let was_connected = std::mem::take(&mut peer.is_connected);
        if peer.path != Path::Direct {
            return;
        }
        if !was_up {
            if was_connected {
                self.lose(host, true, now);
            }
            return self.fail(host, false, now);
        }
        // A new link tells at once whether the process is dead.
        if peer.silence.is_some() || is_neighbour {
            self.expect(host, now).owe_answer(now).pinged_at = None;
            self.probe(host, now);
        }
        self.lose(host, true, now);
    }

    /// The gateway has given up a write after so much `silence`. If the network has not delivered the write
    /// yet, it must not do so after another attempt has succeeded: it would replace later writes. So a link
    /// that is stuck has to end.
    pub(crate) fn handle_unanswered_write(&mut self, host: NodeName, silence: Duration) {
        self.outputs.push_back(PeersOutput::Unstick(host, silence));
    }

    /// A peer has missed a deadline of replication, which counts on [`Peers::slack`]. The copies go on
    /// without it. It is not down while it answers pings: its disk may hang.
    pub(crate) fn handle_stall(&mut self, host: NodeName, now: Duration) {
        self.expect(&host, now);
        self.outputs.push_back(PeersOutput::Stalled(host));
    }

    /// The settings or certificates of a peer allow no link, so no witness may reach it instead.
    pub(crate) fn handle_refusal(&mut self, host: &NodeName, now: Duration) {
        let peer = self.entry(host, now);
        peer.is_refused = true;
        if peer.via().is_some() {
            self.fail(host, true, now);
        }
    }

    pub(crate) fn is_refused(&self, host: &NodeName) -> bool {
        self.table.get(host).is_some_and(|it| it.is_refused)
    }

    /// A peer has opened a tunnel to this host, so the links in the other direction are in question.
    pub(crate) fn handle_tunnel(&mut self, origin: &NodeName, now: Duration) {
        let (host, finding) = (origin.clone(), Finding::Unreached);
        self.tell_shards(origin, finding);
        self.handle_rumour(origin, None, Rumour { host, finding }, now);
    }

    pub(crate) fn handle_closed(&mut self, via: &Via, now: Duration) {
        self.close(|it| it == via, now);
    }

    /// Handles the rumour of another host, which waits for an answer at `reply`, or of another shard.
    pub(crate) fn handle_rumour(
        &mut self,
        from: &NodeName,
        reply: Option<ReplyTo>,
        rumour: Rumour,
        now: Duration,
    ) {
        // A host that was cut off has given up all others, and its notices arrive when that is over.
        let is_absent = self.table.get(from).is_some_and(|it| it.absence.is_some());
        let is_notice = rumour.host == self.name;
        if is_notice && (is_absent || now < self.notice_at) || self.is_open && reply.is_some() {
            return;
        }
        if reply.is_some() {
            // Only the host itself knows whether it takes its slots.
            if matches!(rumour.finding, Finding::OnProbation(_)) && rumour.host != *from {
                return;
            }
            self.outputs
                .push_back(PeersOutput::TellShards(rumour.clone()));
        }
        let Rumour { host, finding } = rumour;
        if is_notice {
            if finding == Finding::Down {
                self.notice_at = now + self.reach_timeout * 2;
                self.outputs.push_back(PeersOutput::GivenUp(from.clone()));
            } else if finding == Finding::Unreached {
                self.outputs
                    .push_back(PeersOutput::Readmitted(from.clone()));
            }
            return;
        }
        if let Finding::OnProbation(left) = finding {
            return self.outputs.push_back(PeersOutput::OnProbation(host, left));
        }
        if matches!(finding, Finding::Reached(_)) {
            if let Some(peer) = self.table.get_mut(&host) {
                peer.reported_at = Some(now);
            }
            self.retry(&host, now);
            return;
        }
        let reply = reply.filter(|_| finding == Finding::Suspect);
        if reply.is_none() && !self.table.contains_key(&host) && !self.neighbours.contains(&host) {
            return;
        }
        let is_rumoured = self
            .table
            .get(&host)
            .is_none_or(|it| it.is_rumoured || it.is_unused(now));
        let peer = self.entry(&host, now);
        if peer.askers.len() < ASKERS_MAX {
            peer.askers.extend(reply);
        }
        if peer.path != Path::Direct {
            return self.testify(&host);
        }
        let peer = self.expect(&host, now);
        peer.is_rumoured = is_rumoured;
        let silence = peer.owe_answer(now);
        silence.is_confirmed |= finding == Finding::Down;
        silence.is_mutual |= finding == Finding::Unreached;
        if silence.pinged_at.is_none() {
            self.ping(&host, now);
        }
        self.judge(&host, now);
    }

    /// Tells some linked peers that this host is on probation.
    pub(crate) fn announce_probation(
        &mut self,
        left: Duration,
        is_meant: impl Fn(&NodeName) -> bool,
    ) {
        let told = self
            .table
            .iter()
            .filter(|(host, peer)| is_meant(host) && peer.features.is_some());
        let own = self.name.clone();
        for host in Vec::from_iter(told.map(|(host, _)| host.clone())) {
            self.tell(&host, &own, Finding::OnProbation(left));
        }
    }

    pub(crate) fn handle_testimony(&mut self, from: &NodeName, rumour: &Rumour, now: Duration) {
        if let Some(peer) = self.table.get_mut(&rumour.host) {
            peer.take_testimony(from, rumour.finding, now);
            self.judge(&rumour.host, now);
        }
    }

    pub(crate) fn is_due(&self, now: Duration) -> bool {
        self.tick_at.is_some_and(|at| at <= now)
    }

    /// Judges all peers. The other machines still wait for answers of the `awaited` ones.
    pub(crate) fn handle_timeout(&mut self, awaited: &[NodeName], now: Duration) {
        let Some(due) = self.tick_at.take_if(|at| *at <= now) else {
            return;
        };
        // The answers may have waited unread for so long.
        let late = (now - due).saturating_sub(TIMER_SLACK);
        // One pause says little about the next seconds, but lateness that lasts adds up.
        let sample = late.min(self.reach_timeout);
        let score = sample.max(self.lateness.get(now) + sample / 2);
        self.lateness.raise(score.min(self.reach_timeout * 5), now);
        for silence in self.table.values_mut().filter_map(|it| it.silence.as_mut()) {
            silence.since = (silence.since + late).min(now);
        }
        awaited.iter().for_each(|host| {
            self.expect(host, now);
        });
        for (host, peer) in &mut self.table {
            if peer.path == Path::Down && peer.is_unused(now) {
                (peer.path, peer.silence) = (Path::Direct, None);
                self.outputs
                    .push_back(PeersOutput::Suspect(host.clone(), false));
            }
        }
        self.table.retain(|_, it| !it.may_be_forgotten(now));
        let watched = self.table.iter().filter(|(_, it)| it.is_watched());
        for host in Vec::from_iter(watched.map(|(host, _)| host.clone())) {
            self.look_after(&host, now);
        }
        let mut silences = self.table.values().flat_map(|it| &it.silence);
        self.has_pinged = silences.any(|it| it.pinged_at.is_some());
        self.has_knocked = self.table.values().any(|it| it.knocked_at.is_some());
    }

    pub(crate) const fn poll_timeout(&self) -> Option<Duration> {
        self.tick_at
    }

    #[inline]
    pub(crate) fn poll_output(&mut self) -> Option<PeersOutput> {
        let output = self.outputs.pop_front()?;
        let is_verdict = matches!(output, PeersOutput::Down { .. } | PeersOutput::Up { .. });
        self.verdicts += u64::from(is_verdict);
        Some(output)
    }

    fn entry(&mut self, host: &NodeName, now: Duration) -> &mut Peer {
        if self.table.len() >= PEERS_MAX && !self.table.contains_key(host) {
            let idle = self.table.iter().filter(|(_, it)| !it.is_watched());
            let oldest = idle.min_by_key(|(_, it)| it.used_at);
            oldest
                .map(|(it, _)| it.clone())
                .map(|it| self.table.remove(&it));
        }
        self.table
            .entry(host.clone())
            .or_insert_with(|| Peer::new(now))
    }

    /// A peer owes an answer.
    fn expect(&mut self, host: &NodeName, now: Duration) -> &mut Peer {
        self.heard = None;
        self.tick_by(now + self.reach_timeout / PING_PART);
        let peer = self.entry(host, now);
        (peer.used_at, peer.is_rumoured) = (now, false);
        peer.owe_answer(now);
        peer
    }

    fn tick_by(&mut self, at: Duration) {
        self.tick_at = Some(self.tick_at.map_or(at, |planned| planned.min(at)));
    }

    fn hear(&mut self, host: &NodeName, is_prompt_pong: bool, now: Duration) -> bool {
        let may_reroute = is_prompt_pong && now >= self.reroute_at;
        let peer = self.entry(host, now);
        if peer.via().is_some() && !may_reroute {
            return false;
        }
        let (was_absent, has_knocked) = (peer.absence.is_some(), peer.knocked_at.is_some());
        let was_suspect = peer.end_silence(now);
        let (path, is_back) = peer.revive();
        let (host, features) = (host.clone(), peer.features.unwrap_or_default());
        let has_askers = !peer.askers.is_empty();
        if peer.has_dropped {
            self.report_dropped(&host);
        }
        if matches!(path, Path::Tunnel(_)) {
            // The copies take a new path for a broken link, and a slot must not lose two at once.
            self.reroute_at = now + self.reach_timeout;
            self.outputs.push_back(PeersOutput::Rerouted(host.clone()));
        }
        if was_suspect || path != Path::Direct {
            self.outputs
                .push_back(PeersOutput::Suspect(host.clone(), false));
        }
        if has_askers {
            self.testify(&host);
        }
        // A peer that was shut out has lost no link. So it does not notice that the rings merge, and
        // dials no other host, which would then try it again.
        if (was_absent || has_knocked) && self.is_linked(&host) {
            self.tell(&host, &host, Finding::Unreached);
        }
        if has_knocked {
            self.tell_witnesses(&host, Finding::Reached(features));
        }
        if is_back {
            self.notice_at = now + self.reach_timeout * 2;
            self.tell_shards(&host, Finding::Reached(features));
            // The hosts behind a partition come back together.
            let down = self.table.iter().filter(|(_, it)| it.path == Path::Down);
            for other in Vec::from_iter(down.map(|(it, _)| it.clone())) {
                self.dial_again(&other, now);
            }
        }
        self.heard = Some((host.clone(), now));
        if was_suspect || path != Path::Direct || was_absent {
            self.outputs.push_back(PeersOutput::Up {
                host,
                features,
                is_back,
            });
        }
        true
    }

    /// Lets frames pass to a peer without a path, because it seems to run. Returns whether it had none.
    fn retry(&mut self, host: &NodeName, now: Duration) -> bool {
        let Some(peer) = self.table.get_mut(host) else {
            return false;
        };
        if !peer.is_dormant() && !matches!(peer.path, Path::Failing | Path::Down) {
            return false;
        }
        (peer.path, peer.silence) = (Path::Direct, None);
        self.report_dropped(host);
        self.expect(host, now).owe_answer(now).is_suspect = true;
        self.dial_again(host, now);
        true
    }

    /// Passes on the news of dropped frames that `route` has held back. It must not follow `Up`: it would
    /// end the streams of the new path, and nothing would open them again.
    fn report_dropped(&mut self, host: &NodeName) {
        if self
            .table
            .get_mut(host)
            .is_some_and(|it| std::mem::take(&mut it.has_dropped))
        {
            self.outputs.push_back(PeersOutput::Dropped(host.clone()));
        }
    }

    fn dial_again(&mut self, host: &NodeName, now: Duration) {
        self.outputs
            .push_back(PeersOutput::Unstick(host.clone(), self.reach_timeout));
        self.entry(host, now).hasten_probe();
        self.probe(host, now);
    }

    fn ping(&mut self, host: &NodeName, now: Duration) {
        let peer = self.entry(host, now);
        peer.owe_answer(now).pinged_at = Some(now);
        let ping = match peer.path {
            Path::Tunnel(_) => PeersOutput::PingVia(host.clone()),
            _ => PeersOutput::Ping(host.clone()),
        };
        self.outputs.push_back(ping);
    }

    /// Pings a peer over the own link, unless the last attempt was just now. Returns whether it does.
    fn probe(&mut self, host: &NodeName, now: Duration) -> bool {
        let peer = self.entry(host, now);
        let (is_due, next) = (peer.begin_probe(now), peer.probe_at);
        if is_due {
            if let Some(silence) = peer.silence.as_mut().filter(|_| peer.path == Path::Direct) {
                silence.pinged_at = Some(now);
            }
            self.outputs.push_back(PeersOutput::Ping(host.clone()));
        }
        if self.table[host].path != Path::Direct {
            self.tick_by(next);
        }
        is_due
    }

    fn look_after(&mut self, host: &NodeName, now: Duration) {
        let peer = self.entry(host, now);
        let (path, is_slow) = (peer.path.clone(), peer.is_probed_seldom());
        // Otherwise two witnesses would make each other dial a lost host without end.
        let may_ask = !peer.is_rumoured;
        self.report_dropped(host);
        let is_probed = path != Path::Direct && self.probe(host, now);
        if path != Path::Down {
            return self.judge(host, now);
        }
        // The own link has had a whole pause since the witness answered.
        if is_probed && is_slow && !self.open_tunnel(host, now) && may_ask {
            self.entry(host, now).owe_answer(now).asked.clear();
            self.ask_witnesses(host, now);
        }
    }

    fn tell(&mut self, to: &NodeName, about: &NodeName, finding: Finding) {
        let host = about.clone();
        if !self.is_open && (to == about || self.is_linked(to)) {
            self.outputs
                .push_back(PeersOutput::Tell(to.clone(), Rumour { host, finding }));
        }
    }

    fn tell_witnesses(&mut self, about: &NodeName, finding: Finding) {
        for witness in self.witnesses(about) {
            self.tell(&witness, about, finding);
        }
    }

    fn tell_shards(&mut self, host: &NodeName, finding: Finding) {
        let host = host.clone();
        self.outputs
            .push_back(PeersOutput::TellShards(Rumour { host, finding }));
    }
}

/// A peer gets a ping after this part of `reach_timeout`.
const PING_PART: u32 = 5;
/// Timers are this late on a healthy host too.
const TIMER_SLACK: Duration = Duration::from_millis(10);
/// The most hosts that wait for this shard's finding about one peer.
const ASKERS_MAX: usize = 1_024;
/// Beyond this number, a new peer replaces the idle one that was used longest ago.
const PEERS_MAX: usize = 4_096;

#[cfg(test)]
mod tests;

/// Frames that are dropped within about a turn are reported together.
const DROP_PAUSE: Duration = Duration::from_millis(1);
