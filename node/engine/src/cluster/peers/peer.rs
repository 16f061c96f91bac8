//! The record of one peer: its path, its present silence, and the pace of its probes.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::message::ReplyTo;
use proto::message::peers::Finding;
use proto::peer::NodeName;

#[derive(Debug, Default)]
pub(super) struct Peer {
    pub(super) path: Path,
    /// Its last tunnel, which may still bring answers.
    pub(super) last_via: Option<Via>,
    /// The features in its Hello, while this shard's own link to it is up.
    pub(super) features: Option<u64>,
    /// It owes an answer.
    pub(super) silence: Option<Silence>,
    pub(super) has_answered: bool,
    /// Whether it has answered on the present link.
    pub(super) is_connected: bool,
    /// Whether it was declared down since its last answer.
    pub(super) absence: Option<Absence>,
    /// When it first wanted to take part in the ring or in the copies although it was down.
    pub(super) knocked_at: Option<Duration>,
    /// When another host or shard last said that it runs.
    pub(super) reported_at: Option<Duration>,
    /// Whether its settings or certificates allow no link.
    pub(super) is_refused: bool,
    /// The hosts that wait for this shard's finding about it.
    pub(super) askers: Vec<ReplyTo>,
    /// When frames for it were last dropped, and whether the machines have yet to hear of that.
    pub(super) dropped_at: Option<Duration>,
    pub(super) has_dropped: bool,
    pub(super) used_at: Duration,
    /// Whether this shard tries it only because of a rumour, and has no use for it.
    pub(super) is_rumoured: bool,
    /// The next probe leaves no earlier, and the pause after it.
    pub(super) probe_at: Duration,
    probe_pause: Duration,
    pub(super) round_trip: Fading,
}

/// The state of a peer, as operators see it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum PeerState {
    /// It answers.
    Alive,
    /// Its answer is late. Requests for it wait, and lookups avoid it.
    Suspect,
    /// Only a third host reaches it, and carries its frames.
    Relayed,
    /// No host reaches it. The ring and the copies go on without it.
    Down,
}

/// The way of the frames for a peer.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) enum Path {
    /// The shard's own link, which may have to be dialled.
    #[default]
    Direct,
    Tunnel(Via),
    /// There is none, and the witnesses have not answered yet.
    Failing,
    Down,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Absence {
    /// Dials failed at once, so it has started anew when it answers again.
    Dead,
    Silent,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Via {
    pub(crate) witness: NodeName,
    pub(crate) number: u32,
}

#[derive(Debug, Default)]
pub(super) struct Silence {
    /// When it began, plus the time in which this shard did not run.
    pub(super) since: Duration,
    pub(super) pinged_at: Option<Duration>,
    pub(super) is_suspect: bool,
    /// Whether the peer has sent requests meanwhile.
    pub(super) has_spoken: bool,
    /// When the witnesses were first asked.
    pub(super) asked_at: Option<Duration>,
    /// Whether a dial was refused.
    pub(super) has_no_listener: bool,
    /// Whether another host or shard has found the peer down.
    pub(super) is_confirmed: bool,
    /// Whether the peer has given up its own link to this host, and uses a tunnel.
    pub(super) is_mutual: bool,
    /// The witnesses, each with whether it has answered.
    pub(super) asked: BTreeMap<NodeName, bool>,
    /// The first one that has reached the peer, and the peer's features.
    pub(super) witness: Option<(NodeName, u64)>,
}

/// A time that halves every two seconds.
#[derive(Debug, Default)]
pub(super) struct Fading {
    value: Duration,
    at: Duration,
}

impl Peer {
    pub(super) fn new(now: Duration) -> Self {
        Self {
            used_at: now,
            probe_pause: PROBE_PAUSE_MIN,
            ..Self::default()
        }
    }

    pub(super) fn state(&self) -> PeerState {
        match self.path {
            Path::Down => PeerState::Down,
            _ if self.silence.as_ref().is_some_and(|it| it.is_suspect) => PeerState::Suspect,
            _ if self.absence.is_some() => PeerState::Suspect,
            Path::Tunnel(_) => PeerState::Relayed,
            Path::Direct | Path::Failing => PeerState::Alive,
        }
    }

    pub(super) const fn via(&self) -> Option<&Via> {
        match &self.path {
            Path::Tunnel(via) => Some(via),
            _ => None,
        }
    }

    pub(super) fn is_linked(&self) -> bool {
        self.path == Path::Direct && self.features.is_some()
    }

    pub(super) fn is_watched(&self) -> bool {
        self.silence.is_some() || self.path != Path::Direct
    }

    /// Whether it was down when the shard stopped to probe it.
    pub(super) fn is_dormant(&self) -> bool {
        self.absence.is_some() && !self.is_watched()
    }

    /// Whether the shard may stop to probe the peer.
    pub(super) fn is_unused(&self, now: Duration) -> bool {
        now > self.used_at + UNUSED_MAX
    }

    /// A silent peer is remembered, because its return is the end of a partition.
    pub(super) fn may_be_forgotten(&self, now: Duration) -> bool {
        self.is_unused(now)
            && !self.is_watched()
            && self.features.is_none()
            && self.absence != Some(Absence::Silent)
    }

    /// The silence after which the peer is down. A slow peer gets more time, and all do while this
    /// shard is late itself.
    pub(super) fn silence_max(
        &self,
        reach_timeout: Duration,
        lateness: Duration,
        now: Duration,
    ) -> Duration {
        let stretched = reach_timeout * 3 / 2 + self.round_trip.get(now) * 2 + lateness * 3;
        // A peer that sends requests is probably behind with its reading.
        let has_spoken = self.silence.as_ref().is_some_and(|it| it.has_spoken);
        let grace = reach_timeout * if has_spoken { 4 } else { 0 };
        (stretched + grace).min(reach_timeout * 16)
    }

    pub(super) fn owe_answer(&mut self, now: Duration) -> &mut Silence {
        self.silence.get_or_insert_with(|| Silence {
            since: now,
            ..Silence::default()
        })
    }

    /// The peer has answered. Returns whether it was a suspect.
    pub(super) fn end_silence(&mut self, now: Duration) -> bool {
        self.has_answered = true;
        let Some(silence) = self.silence.take() else {
            return false;
        };
        // A peer that was given up too early gets more time from now on.
        if let Some(at) = silence
            .pinged_at
            .filter(|_| self.absence != Some(Absence::Dead))
        {
            let time = now.saturating_sub(at);
            if time <= ROUND_TRIP_MAX {
                self.round_trip.approach(time, now);
            }
        }
        silence.is_suspect
    }

    pub(super) fn take_testimony(&mut self, from: &NodeName, finding: Finding, now: Duration) {
        let Some(silence) = self
            .silence
            .as_mut()
            .filter(|it| it.asked.contains_key(from))
        else {
            return;
        };
        silence.asked.insert(from.clone(), true);
        silence.is_confirmed |= finding == Finding::Down;
        if let Finding::Reached(features) = finding
            && silence.witness.is_none()
        {
            silence.witness = Some((from.clone(), features));
            // If the witness had to wait too, the peer is slow and the link probably works.
            let time = now.saturating_sub(silence.asked_at.unwrap_or(now));
            silence.since = (silence.since + time).min(now);
            self.round_trip.approach(time.min(ROUND_TRIP_MAX), now);
        }
    }

    /// Makes the own link the path. Returns the path before, and whether the peer was down
    /// although it may have run.
    pub(super) fn revive(&mut self) -> (Path, bool) {
        self.hasten_probe();
        (self.is_connected, self.knocked_at) = (true, None);
        let path = std::mem::replace(&mut self.path, Path::Direct);
        (path, self.absence.take() == Some(Absence::Silent))
    }

    /// Makes a tunnel the path. Returns whether the peer was down although it may have run.
    pub(super) fn take_tunnel(&mut self, via: Via) -> bool {
        (self.silence, self.last_via) = (None, Some(via.clone()));
        (self.path, self.knocked_at) = (Path::Tunnel(via), None);
        self.absence.take() == Some(Absence::Silent)
    }

    /// Whether a probe is due. Each one doubles the pause before the next.
    pub(super) fn begin_probe(&mut self, now: Duration) -> bool {
        let is_due = self.probe_at <= now;
        if is_due {
            self.probe_at = now + self.probe_pause;
            self.probe_pause = (self.probe_pause * 2).min(PROBE_PAUSE_MAX);
        }
        is_due
    }

    pub(super) const fn hasten_probe(&mut self) {
        (self.probe_at, self.probe_pause) = (Duration::ZERO, PROBE_PAUSE_MIN);
    }

    pub(super) fn is_probed_seldom(&self) -> bool {
        self.probe_pause == PROBE_PAUSE_MAX
    }
}

impl Silence {
    /// Whether all witnesses have answered, and none has reached the peer.
    pub(super) fn is_denied(&self) -> bool {
        self.witness.is_none() && self.asked.values().all(|has_answered| *has_answered)
    }
}

impl Fading {
    pub(super) fn get(&self, now: Duration) -> Duration {
        let age_ms = now.saturating_sub(self.at).as_millis();
        let age_ms = u32::try_from(age_ms).unwrap_or(u32::MAX);
        let halved = self.value / (1 << (age_ms / HALF_LIFE_MS).min(31));
        halved - halved * (age_ms % HALF_LIFE_MS) / (2 * HALF_LIFE_MS)
    }

    /// Rises towards a sample. One late answer may follow a pause, and says little about the next ones.
    fn approach(&mut self, sample: Duration, now: Duration) {
        self.raise(sample.min(self.get(now) * 2 + ROUND_TRIP_STEP), now);
    }

    pub(super) fn raise(&mut self, value: Duration, now: Duration) {
        if value > self.get(now) {
            *self = Self { value, at: now };
        }
    }
}

/// A later answer is that of a host that was away.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(1_500);
/// The most that a first late answer counts.
const ROUND_TRIP_STEP: Duration = Duration::from_millis(200);
const HALF_LIFE_MS: u32 = 2_000;
const PROBE_PAUSE_MIN: Duration = Duration::from_millis(50);
const PROBE_PAUSE_MAX: Duration = Duration::from_secs(1);
const UNUSED_MAX: Duration = Duration::from_secs(10);
