//! The hosts that a node remembers, and those of them that are down. The roster serves operators
//! and restarts: the ring and the copies never ask it whether a host is alive. It only tells the
//! copies which hosts are gone for good, so that their repair does not wait for these.
//!
//! A neighbour in the ring is remembered once it has answered as a member. While the ring does not
//! list it, or it cannot be dialled, it gets a probe every second. It stays until it leaves for
//! good, an operator forgets it, or it does not run and the ring has all copies without it. A
//! bootstrapper that has not joined gets probes while it answers them. A quiet ring has no probes.
//!
//! After any call that takes `&mut self`, call `Roster::poll_output` until it returns `None`.

mod membership;
mod missing;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use proto::chord::Ring;
use proto::copy_rules::Zone;
use proto::limits::PEERS_IN_MESSAGE_MAX;
use proto::message::Message;
use proto::message::report::{Report, Vitals};
use proto::peer::NodeName;
use proto::roster::Remembered;
use proto::time::Now;

use self::membership::is_in_ring;
pub use self::missing::Fault;
use self::missing::{Missing, PROBE_INTERVAL, PROBES_MAX};

/// The roster of a node. Shard 0 has it.
#[derive(Debug)]
pub struct Roster {
    name: NodeName,
    /// In an open ring, a host speaks only for itself.
    is_open: bool,
    remembered: Remembered,
    /// The other hosts in the lists of this node's members; `None` while it is in no ring.
    listed: Option<BTreeSet<NodeName>>,
    /// The hosts that should be listed, and get probes.
    missing: BTreeMap<NodeName, Missing>,
    /// The linked hosts, each with its last answer and the time of that.
    reports: BTreeMap<NodeName, Option<(Duration, Report)>>,
    /// The last peer that has reported this node as down, and since when all answers have done so.
    unreached_by: Option<(NodeName, Duration)>,
    vitals: Vitals,
    is_in_doubt: bool,
    probe_at: Option<Duration>,
    intervals: usize,
    outputs: VecDeque<RosterOutput>,
}

#[derive(Debug)]
pub(crate) enum RosterOutput {
    /// Ask a host whether it is a member, and call [`Roster::handle_probed`] with its answer.
    Probe(NodeName),
    /// Send [`Roster::report`] to a host, and pass its answer to [`Roster::handle_answer`].
    Report(NodeName),
    /// Tell the copies of all shards that these hosts, and no others, are gone for good.
    Gone(BTreeSet<NodeName>),
}

impl Roster {
    pub(crate) fn new(name: NodeName, mut remembered: Remembered, is_open: bool) -> Self {
        let others = remembered.members.into_iter().filter(|it| it.0 != name);
        remembered.members = others.take(HOSTS_MAX).collect();
        remembered.gone.remove(&name);
        let mut roster = Self {
            name,
            is_open,
            remembered,
            listed: None,
            missing: BTreeMap::new(),
            reports: BTreeMap::new(),
            unreached_by: None,
            vitals: Vitals::default(),
            is_in_doubt: false,
            probe_at: None,
            intervals: 0,
            outputs: VecDeque::new(),
        };
        if !roster.remembered.gone.is_empty() {
            roster.tell_gone();
        }
        roster
    }

    /// The state to store for the next process.
    #[must_use]
    pub const fn remembered(&self) -> &Remembered {
        &self.remembered
    }

    /// The hosts that are down.
    pub fn down(&self) -> impl Iterator<Item = (&NodeName, &Fault)> {
        self.missing
            .iter()
            .filter_map(|(host, it)| Some((host, it.fault()?)))
    }

    /// Since when the first of them has been missing, in monotonic time.
    #[must_use]
    pub fn down_since(&self) -> Option<Duration> {
        self.missing.values().filter_map(Missing::down_since).min()
    }

    /// The missing hosts that do not count as down, such as a bootstrapper that is about to join.
    pub fn undecided(&self) -> impl Iterator<Item = &NodeName> {
        let missing = self.missing.iter();
        missing.filter_map(|(host, it)| it.fault().is_none().then_some(host))
    }

    /// Whether a host stays only until [`crate::core::Core::handle_in_sync`].
    #[must_use]
    pub fn misses_hosts(&self) -> bool {
        !self.missing.is_empty()
    }

    /// Whether a host has left for good, or was forgotten.
    #[must_use]
    pub fn is_gone(&self, host: &NodeName) -> bool {
        self.remembered.gone.contains_key(host)
    }

    /// Whether a host should answer. The ring also dials former members, in case they have formed another ring.
    #[must_use]
    pub fn expects(&self, host: &NodeName) -> bool {
        let is_listed = self.listed.as_ref().is_none_or(|it| it.contains(host));
        !self.is_gone(host) && (is_listed || self.remembered.members.contains_key(host))
    }

    /// The reason why hosts that run may serve without this one.
    #[must_use]
    pub fn exclusion(&self, now: Duration) -> Option<String> {
        let running = || self.down().filter(|(_, fault)| fault.obstacle().is_some());
        let is_outnumbered = running().count() > self.listed.as_ref().map_or(0, BTreeSet::len);
        let explain = |is_meant: fn(&Fault) -> bool| {
            let (host, fault) = running().find(|(_, fault)| is_outnumbered && is_meant(fault))?;
            Some(format!("{host} runs, but {}", fault.obstacle()?))
        };
        let unreached = || {
            let (host, since) = self.unreached_by.as_ref()?;
            let why = "the name does not lead here, or the port is closed";
            (now >= *since + PROBE_INTERVAL * PROBES_MAX)
                .then(|| format!("{host} runs, but cannot dial {}: {why}", self.name))
        };
        // That a host is outside this ring may only be the effect of another reason.
        explain(|it| *it != Fault::Outside)
            .or_else(unreached)
            .or_else(|| explain(|_| true))
    }

    /// The report that this node sends unasked. Only an answer may tell of a hung disk, because hosts
    /// do not take `HANG_REPORT` as a request.
    #[must_use]
    pub fn report(&self) -> Report {
        self.describe(false)
    }

    /// The report for a host that has asked for it, which may be this one.
    #[must_use]
    pub fn answer(&self) -> Report {
        self.describe(true)
    }

    fn describe(&self, tells_hang: bool) -> Report {
        let mut vitals = self.vitals;
        vitals.is_disk_hung &= tells_hang;
        Report {
            vitals,
            down: self.down().map(|(host, _)| host.clone()).collect(),
            gone: self.remembered.gone.clone(),
        }
    }

    /// Exchanges reports with a host. Returns false if it has no link.
    pub fn exchange(&mut self, host: &NodeName) -> bool {
        let is_able = self.reports.contains_key(host);
        self.outputs
            .extend(is_able.then(|| RosterOutput::Report(host.clone())));
        is_able
    }

    /// The report with which a host has answered after this monotonic time.
    #[must_use]
    pub fn report_of(&self, host: &NodeName, since: Duration) -> Option<&Report> {
        let (at, report) = self.reports.get(host)?.as_ref()?;
        (*at > since).then_some(report)
    }

    /// Notes that a host, perhaps this one, is gone for good. Later reports tell the others.
    pub fn forget(&mut self, host: &NodeName, now: Now) {
        let since_ms = self.remembered.members.get(host).copied();
        self.note_gone(host, now.wall_ms.max(since_ms.unwrap_or(0)));
    }

    /// Takes the state of the whole node, which no single shard knows.
    pub fn handle_vitals(&mut self, vitals: Vitals, is_in_doubt: bool, now: Now) {
        (self.vitals, self.is_in_doubt) = (vitals, is_in_doubt);
        self.plan(now);
    }

    /// A dial has failed. `refusal` is the reason if the host runs.
    pub fn handle_dial_failed(&mut self, host: &NodeName, refusal: Option<String>, now: Now) {
        if let Some(missing) = self.miss(host, now) {
            missing.handle_dial_failed(refusal);
        }
        self.plan(now);
    }

    pub(crate) fn handle_unreachable(&mut self, host: &NodeName) {
        self.reports.remove(host);
        self.unreached_by.take_if(|(by, _)| by == host);
    }

    /// A link that this shard has dialled is up.
    pub(crate) fn handle_link(&mut self, host: &NodeName) {
        self.reports.insert(host.clone(), None);
    }

    pub(crate) fn handle_zone(&mut self, host: &NodeName, zone: Zone) {
        let Remembered { members, zones, .. } = &mut self.remembered;
        // A host tells its zone before it is remembered as a member.
        if zones.len() >= 2 * HOSTS_MAX {
            zones.retain(|it, _| members.contains_key(it));
        }
        match zone.is_blank() {
            true => zones.remove(host),
            false => zones.insert(host.clone(), zone),
        };
    }

    pub(crate) fn handle_listed(&mut self, listed: Option<BTreeSet<NodeName>>, now: Now) {
        let before = std::mem::replace(&mut self.listed, listed);
        let Some(listed) = self.listed.as_ref().filter(|_| self.listed != before) else {
            return;
        };
        let members = self.remembered.members.keys();
        let lost = Vec::from_iter(members.filter(|it| !listed.contains(it)).cloned());
        let changed = listed ^ &before.unwrap_or_default();
        for host in &lost {
            self.miss(host, now);
        }
        let probed = Vec::from_iter(self.probed().filter(|it| changed.contains(it)).cloned());
        self.outputs
            .extend(probed.into_iter().map(RosterOutput::Probe));
        self.plan(now);
    }

    pub(crate) fn handle_probed(
        &mut self,
        host: &NodeName,
        answer: &Message<'_>,
        ring: &Ring,
        now: Now,
    ) {
        if matches!(answer, Message::Neighbours(_))
            && self.listed.as_ref().is_some_and(|it| it.contains(host))
        {
            self.missing.remove(host);
            let Remembered { members, gone, .. } = &mut self.remembered;
            let gone_ms = gone.remove(host);
            let after_ms = gone_ms.map_or(0, |it| it.saturating_add(1));
            if members.len() < HOSTS_MAX {
                members
                    .entry(host.clone())
                    .or_insert(now.wall_ms.max(after_ms));
            }
            if gone_ms.is_some() {
                self.tell_gone();
            }
        } else if let Some(missing) = self.missing.get_mut(host) {
            match (
                self.remembered.members.contains_key(host),
                is_in_ring(answer, ring),
            ) {
                (true, is_here) => missing.handle_probed(is_here, STRAY_INTERVALS),
                (false, false) => missing.handle_probed(false, JOIN_INTERVALS),
                (false, true) => drop(self.missing.remove(host)),
            }
        }
    }

    /// This shard has dialled a bootstrapper, which should be a member since it runs.
    pub(crate) fn handle_bootstrapper(&mut self, host: &NodeName, now: Now) {
        if !self.is_gone(host)
            && !self.remembered.members.contains_key(host)
            && self.missing.len() < HOSTS_MAX
        {
            self.missing
                .entry(host.clone())
                .or_insert(Missing::new(now.mono));
            self.plan(now);
        }
    }

    /// A host has asked for this one's neighbours, as it does every second while it misses this one.
    pub(crate) fn handle_heard(&mut self, from: &NodeName, now: Now) {
        if let Some(missing) = self.missing.get_mut(from) {
            missing.handle_heard(now.mono);
        }
    }

    /// Takes the report of a host that asks for this one's.
    pub(crate) fn handle_request(&mut self, from: &NodeName, report: &Report, now: Now) {
        self.handle_heard(from, now);
        self.take_gone(from, report, now);
    }

    pub(crate) fn handle_answer(&mut self, from: &NodeName, mut report: Report, now: Now) {
        self.take_gone(from, &report, now);
        report.gone.clear();
        let since = self.unreached_by.take().map_or(now.mono, |it| it.1);
        self.unreached_by = report
            .down
            .contains(&self.name)
            .then(|| (from.clone(), since));
        self.reports.insert(from.clone(), Some((now.mono, report)));
    }

    /// All slots of this node have their copies on the listed hosts. Drops the hosts that have been
    /// missing for `delay`, unless they run outside the ring, or fewer than `copies` hosts are left.
    pub(crate) fn handle_in_sync(&mut self, copies: usize, delay: Duration, now: Now) {
        let Some(listed) = self.listed.as_ref().filter(|it| it.len() + 1 >= copies) else {
            return;
        };
        self.missing.retain(|host, it| {
            let stays = listed.contains(host) || !it.may_be_dropped(delay, now.mono);
            if !stays {
                drop_member(&mut self.remembered, host);
            }
            stays
        });
    }

    pub(crate) fn handle_timeout(&mut self, now: Now) {
        if self.probe_at.take_if(|at| *at <= now.mono).is_none() || self.listed.is_none() {
            return;
        }
        self.missing.retain(|host, it| {
            it.begin_interval(now.mono);
            self.remembered.members.contains_key(host) || it.fault() != Some(&Fault::Unreachable)
        });
        let probed = Vec::from_iter(self.probed().cloned());
        self.outputs
            .extend(probed.into_iter().map(RosterOutput::Probe));
        // A peer may know that a missing host has left, or that this one cannot be dialled.
        self.intervals += 1;
        let is_member = |it: &&NodeName| self.remembered.members.contains_key(*it);
        let peers = Vec::from_iter(self.reports.keys().filter(is_member));
        if let Some(turn) = self.intervals.checked_rem(peers.len()) {
            self.outputs
                .push_back(RosterOutput::Report(peers[turn].clone()));
        }
        self.plan(now);
    }

    pub(crate) const fn poll_timeout(&self) -> Option<Duration> {
        self.probe_at
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }

    pub(crate) fn poll_output(&mut self) -> Option<RosterOutput> {
        self.outputs.pop_front()
    }

    /// The missing hosts, and the listed ones that have not answered yet.
    fn probed(&self) -> impl Iterator<Item = &NodeName> {
        let members = &self.remembered.members;
        let new = self
            .listed
            .iter()
            .flatten()
            .filter(|it| !members.contains_key(*it) && !self.missing.contains_key(*it));
        self.missing
            .keys()
            .chain(new.take(HOSTS_MAX - members.len()))
    }

    fn miss(&mut self, host: &NodeName, now: Now) -> Option<&mut Missing> {
        self.remembered.members.get(host)?;
        let missing = Missing::new(now.mono);
        Some(self.missing.entry(host.clone()).or_insert(missing))
    }

    fn plan(&mut self, now: Now) {
        if self.is_in_doubt || self.unreached_by.is_some() || self.probed().next().is_some() {
            self.probe_at.get_or_insert(now.mono + PROBE_INTERVAL);
        }
    }

    fn take_gone(&mut self, from: &NodeName, report: &Report, now: Now) {
        for (host, at_ms) in &report.gone {
            if host == from {
                self.forget(host, now);
            } else if !self.is_open && *host != self.name {
                self.note_gone(host, *at_ms);
            }
        }
        self.plan(now);
    }

    /// Ignores the news if the host has been a member since.
    fn note_gone(&mut self, host: &NodeName, at_ms: u64) {
        let Remembered { members, gone, .. } = &self.remembered;
        if members
            .get(host)
            .or(gone.get(host))
            .is_some_and(|it| *it > at_ms)
        {
            return;
        }
        drop_member(&mut self.remembered, host);
        self.missing.remove(host);
        let gone = &mut self.remembered.gone;
        let is_new = gone.insert(host.clone(), at_ms).is_none();
        if gone.len() > GONE_MAX
            && let Some((oldest, _)) = gone.iter().min_by_key(|(_, at_ms)| **at_ms)
        {
            gone.remove(&oldest.clone());
        }
        if is_new {
            self.tell_gone();
        }
    }

    fn tell_gone(&mut self) {
        let hosts = self.remembered.gone.keys().cloned().collect();
        self.outputs.push_back(RosterOutput::Gone(hosts));
    }
}

fn drop_member(remembered: &mut Remembered, host: &NodeName) {
    remembered.members.remove(host);
    remembered.zones.remove(host);
}

/// The most hosts that a node remembers as members.
const HOSTS_MAX: usize = PEERS_IN_MESSAGE_MAX;
/// The most hosts that it remembers as gone.
const GONE_MAX: usize = 64;

/// A host is down after so many answers from outside the ring: successor lists need a moment to follow
/// a change, and a new host needs longer to join.
const STRAY_INTERVALS: u32 = 3;
const JOIN_INTERVALS: u32 = 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_copies_learn_of_the_stored_gone_hosts_and_of_each_new_one_once() {
        let [own, old, dead] = ["a:1", "b:1", "c:1"].map(|it| NodeName::parse(it).unwrap());
        let mut remembered = Remembered::default();
        remembered.gone.insert(old.clone(), 0);
        let mut roster = Roster::new(own, remembered, false);
        roster.forget(&dead, Now::default());
        roster.forget(&dead, Now::default());
        let told = std::iter::from_fn(|| match roster.poll_output()? {
            RosterOutput::Gone(hosts) => Some(Vec::from_iter(hosts)),
            other => panic!("{other:?}"),
        });
        assert_eq!(Vec::from_iter(told), [vec![old.clone()], vec![old, dead]]);
    }
}
