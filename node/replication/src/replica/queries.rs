//! The questions that the owner and the operators ask about the copies. They change nothing.
//!
//! Many of them come with each request. These read the sets and rows of `node/replication/src/slot/table.rs` where they
//! can, because the slots' states do not fit into the processor's cache. Some take the slot as a closure, so that the
//! key is hashed only if the answer depends on it.
//!
//! The ring *names* the host that should own a slot. A *deputy* serves the slot in its place, and a *learner* is a host
//! that catches up with the one that serves. A replica *follows* the host whose claim it has accepted. The *backlog*
//! has the slots whose next steps wait for the scheduler.

use std::time::Duration;

use proto::key::Key;
use proto::message::{Failed, FailureCode};
use proto::peer::{NodeName, Peer};
use proto::slot::Slot;
use smallvec::SmallVec;
use storage::wal::names::Lsn;

use super::Replica;
use crate::SharedView;
use crate::claim::catch_up::CatchUp;
use crate::copies::Copies;
use crate::host::placement::Placement;
use crate::report::{CopiesReport, DoubtReport, Tenure, WorkCounts};
use crate::rules::Protocol;
use crate::slot::SlotState;

impl Replica {
    /// Whether this host answers all requests on a slot.
    #[inline]
    #[must_use]
    pub fn is_serving(&self, slot: Slot) -> bool {
        self.slots.serving.contains(slot)
    }

    /// The term in which this host serves a slot, if it does.
    pub fn tenure(&self, slot: Slot) -> Option<Tenure> {
        let leadership = &self
            .slots
            .get(slot)
            .filter(|_| self.is_serving(slot))?
            .leadership;
        Some(Tenure {
            term: leadership.term,
            previous: leadership.group().and_then(|it| it.previous_term.0),
        })
    }

    /// The hosts that are likely to serve a slot next, now that this one has stopped.
    pub fn successors(&self, slot: Slot) -> Vec<NodeName> {
        let (state, places) = (self.slots.get(slot), self.places());
        // A replica's refusal can stop an owner before the claimant's own request arrives.
        let learners = state.into_iter().flat_map(|it| it.learners.hosts());
        let nearest = places.other(slot, |_| true).map(Peer::name);
        let next = places.hosts_after(slot).take(self.replication().max(2) - 1);
        let claimants = [
            state.and_then(SlotState::followed),
            nearest,
            self.deputy(slot),
        ];
        let hosts = claimants.into_iter().flatten().chain(learners).chain(next);
        let mut hosts = Vec::from_iter(hosts.filter(|it| *it != self.host.name()).cloned());
        hosts.sort();
        hosts.dedup();
        hosts
    }

    /// Whether this host answers for a slot, and cannot tell whether it has all records.
    #[inline]
    #[must_use]
    pub fn is_in_doubt(&self, slot: impl FnOnce() -> Slot) -> bool {
        !self.slots.in_doubt.is_empty() && self.slots.in_doubt.contains(slot())
    }

    /// Whether a slot is in doubt, and no new claim that may end the doubt waits in the backlog.
    #[inline]
    pub fn stays_in_doubt(&self, mut slot: impl FnMut() -> Slot) -> bool {
        self.is_in_doubt(&mut slot) && !self.will_reclaim(slot())
    }

    /// Whether a slot in doubt waits for a step, in which it could get an answer that its last claim has lacked.
    #[cold]
    fn will_reclaim(&self, slot: Slot) -> bool {
        self.host.scheduler.is_outdated(slot)
            && self
                .slots
                .get(slot)
                .is_some_and(|it| it.leadership.has_new_respondent(slot, &self.host))
    }

    /// Until when this host leaves its slots to deputies, because it has stalled repeatedly.
    pub const fn probation_end(&self) -> Option<Duration> {
        self.host.probation.until()
    }

    /// Whether this host has joined a running ring, whose hosts serve its slots until it has claimed them. A ring that
    /// is still forming does not count.
    pub const fn is_newcomer(&self) -> bool {
        self.host.is_new && !self.host.scheduler.pace.0.is_held
    }

    /// Whether the last claim of any slot has ended in doubt.
    pub const fn has_doubts(&self) -> bool {
        !self.slots.doubtful.is_empty()
    }

    /// Whether any doubt has lasted so long that clients hear of it.
    pub const fn has_lasting_doubts(&self) -> bool {
        !self.slots.in_doubt.is_empty()
    }

    /// The hosts that a slot in doubt waits for.
    #[must_use]
    pub fn awaited(&self, slot: Slot) -> &[NodeName] {
        self.slots
            .get(slot)
            .and_then(|it| it.leadership.awaited())
            .unwrap_or_default()
    }

    /// The refusal of a request on a slot in doubt.
    pub fn doubt_error(&self, slot: Slot) -> Failed {
        let hosts = match self.awaited(slot) {
            [] => "the hosts that keep it".to_owned(),
            hosts => Vec::from_iter(hosts.iter().map(NodeName::as_str)).join(", "),
        };
        Failed {
            code: FailureCode::TooFewHosts,
            reason: format!(
                "slot {} is in doubt, and nothing was changed: it waits for {hosts}; see `chordite ring`",
                slot.number()
            ),
        }
    }

    /// The number of steps that the slots have taken, as a measure of work.
    #[must_use]
    pub const fn steps(&self) -> u64 {
        self.host.work.0.steps
    }

    #[must_use]
    pub const fn work(&self) -> WorkCounts {
        self.host.work.0
    }

    /// The ticket of the last hard state or rank that was logged: see [`Copies::hard_states_synced`].
    pub const fn ticket(&self) -> u64 {
        self.host.ticket
    }

    /// The number of copies of each slot: the largest `replication` of this host and its peers.
    #[must_use]
    pub const fn replication(&self) -> usize {
        self.host.placement.copies
    }

    /// The protocol that the ring runs now.
    #[inline]
    pub const fn protocol(&self) -> Protocol {
        self.host.protocol()
    }

    /// This host's part in a slot, unless the slot belongs to another shard.
    #[must_use]
    pub fn share(&self, slot: Slot) -> Option<&SlotState> {
        self.slots.get(slot)
    }

    /// Begins to load the row of a slot into the processor's cache.
    #[inline]
    pub fn prefetch(&self, slot: Slot) {
        self.slots.prefetch(slot);
    }

    /// The place of this host in the ring.
    #[must_use]
    pub const fn places(&self) -> &Placement {
        &self.host.placement
    }

    /// Whether this host serves slots and knows no other host for their copies.
    #[must_use]
    pub fn lacks_hosts(&self) -> bool {
        // A host also counts as serving if it only holds its slots back: while the ring forms, or while it waits for a
        // second copy.
        let is_idle = self.slots.serving.is_empty() && self.slots.doubtful.is_empty();
        let is_held = self.host.scheduler.pace.0.is_held && self.places().is_member();
        (!is_idle || is_held || self.lacks_second_host() && self.places().is_member())
            && !self.has_neighbours()
    }

    /// Whether [`Replica::begin_seconding`] is in force.
    pub const fn lacks_second_host(&self) -> bool {
        self.host.lacks_second_host
    }

    pub fn has_neighbours(&self) -> bool {
        self.places().neighbours().next().is_some()
    }

    /// Whether this host answers for all slots that the ring names it for.
    #[must_use]
    pub const fn serves_all_slots(&self) -> bool {
        self.slots.unserved.is_empty()
    }

    /// Whether this host's slots are all known, and their writes go only to the replicas. If the host is also alone in
    /// the ring, it can serve a request without looking at its slot. That is never so if writes need a majority.
    #[must_use]
    pub const fn is_plain(&self) -> bool {
        self.serves_all_slots()
            && self.slots.doubtful.is_empty()
            && self.slots.shared.is_empty()
            && !self.protocol().writes_need_majority()
            && !(self.host.departure.is_leaving && self.protocol().logs_memberships())
    }

    /// Whether other hosts may go on without this one. They need not be in its view of the ring.
    #[must_use]
    pub fn has_partners(&self) -> bool {
        // A membership can name hosts that the view lacks, as in a partition. A slot is `shared` if its group has other
        // hosts, or if it has learners.
        self.places().has_others()
            || self.protocol().logs_memberships()
                && !(self.serves_all_slots() && self.slots.shared.is_empty())
    }

    /// Whether a write of a slot concerns no other host now. That is never so if writes need a majority.
    #[must_use]
    pub fn is_single(&self, slot: Slot) -> bool {
        let is_shared = self.slots.shared.contains(slot) || self.protocol().writes_need_majority();
        !is_shared && (self.host.placement.copies < 2 || self.places().replicas(slot).is_empty())
    }

    pub fn is_in_sync(&self, slot: Slot, host: &NodeName) -> bool {
        self.slots
            .get(slot)
            .is_some_and(|it| it.repair.is_in_sync(host))
    }

    /// Whether no write waits for other hosts.
    #[inline]
    #[must_use]
    pub fn is_quiet(&self) -> bool {
        self.slots.writing.is_empty()
    }

    /// The last write of a key, up to `upto`, that not enough hosts have confirmed. A flush that deletes the key counts
    /// as its write.
    #[must_use]
    pub fn unconfirmed(&self, slot: Slot, key: &Key, upto: Lsn) -> Option<Lsn> {
        if !self.slots.writing.contains(slot) {
            return None;
        }
        self.slots.last_write(slot, |it| {
            (it.key == *key || it.key.flushes(key)) && it.lsn <= upto
        })
    }

    /// The latest [`Replica::unconfirmed`] of several keys, in one pass over the writes of their slot.
    #[must_use]
    pub fn unconfirmed_of_all<'a>(
        &self,
        slot: Slot,
        keys: impl Iterator<Item = &'a Key>,
        upto: Lsn,
    ) -> Option<Lsn> {
        if !self.slots.writing.contains(slot) {
            return None;
        }
        let mut keys = SmallVec::<[_; 8]>::from_iter(keys);
        keys.sort_unstable();
        let concerns = |written: &Key| {
            keys.binary_search(&written).is_ok()
                || written.flushed_database().is_some() && keys.iter().any(|it| written.flushes(it))
        };
        self.slots
            .last_write(slot, |it| it.lsn <= upto && concerns(&it.key))
    }

    /// The last write of a slot that not enough hosts have confirmed.
    pub fn last_unconfirmed(&self, slot: Slot) -> Option<Lsn> {
        self.slots.last_write(slot, |_| true)
    }

    /// Whether enough hosts are in reach for a write.
    #[must_use]
    #[inline(always)]
    pub fn may_write(&self, slot: impl FnOnce() -> Slot) -> bool {
        self.host.config.write_quorum_min <= 1 && !self.protocol().writes_need_majority()
            || self.has_hosts(slot())
    }

    #[inline]
    fn has_hosts(&self, slot: Slot) -> bool {
        // The route is in the processor's cache, and the group is not.
        match self
            .slots
            .stream(slot)
            .and_then(|it| it.route_in(self.host.reach.route_version.0))
        {
            Some(route) => {
                debug_assert_eq!(route.has_hosts, self.count_hosts(slot));
                route.has_hosts
            }
            None => self.count_hosts(slot),
        }
    }

    fn count_hosts(&self, slot: Slot) -> bool {
        let is_there = |host: &NodeName| !self.host.reach.is_away(slot, host);
        let group = self.slots.get(slot).and_then(|it| it.leadership.group());
        let has_majority = !self.protocol().writes_need_majority()
            || group.is_some_and(|it| it.is_majority(self.host.name(), is_there));
        let hosts = 1 + self
            .places()
            .replicas(slot)
            .iter()
            .filter(|it| is_there(it))
            .count();
        has_majority && hosts >= self.host.config.write_quorum_min
    }

    /// Whether the next write of a slot has to wait until a majority has confirmed earlier ones: its
    /// stamps have run out, or it could leave a majority of the copies partial.
    #[inline(always)]
    pub fn holds_up_writes(&self, slot: Slot) -> bool {
        let Some(stream) = self.slots.stream(slot).filter(|it| it.has_writes()) else {
            return false;
        };
        let may_pipeline = match stream.route_in(self.host.reach.route_version.0) {
            Some(route) => route.may_pipeline,
            None => self
                .slots
                .get(slot)
                .is_none_or(|it| it.may_pipeline(self.host.name())),
        };
        !may_pipeline || !stream.has_stamps()
    }

    /// The host that probably serves a slot until this one claims it: the one that it follows, or else the `next` one
    /// on the ring. `None` once this host catches up, claims, or has had a claim refused.
    pub fn server<'a>(&'a self, slot: Slot, next: Option<&'a NodeName>) -> Option<&'a NodeName> {
        let state = self
            .slots
            .get(slot)
            .filter(|it| it.leadership.is_replica() && it.leadership.catch_up().is_none())
            .filter(|it| !it.leadership.was_refused())?;
        state.followed().or(next)
    }

    /// The virtual nodes that the ring has lost lately, if their hosts may have served a slot meanwhile.
    pub fn returning(&self, slot: Slot) -> impl Iterator<Item = &Peer> {
        let has_rival = self.share(slot).is_some_and(|it| it.leadership.has_rival);
        let reach = &self.host.reach;
        let is_out = |host: &NodeName| reach.is_lost(host) || self.host.left.contains(host);
        // This condition is the same for all lost nodes, so it keeps all of them or none.
        let lost = self
            .places()
            .lost()
            .take_while(move |_| has_rival || self.host.is_merging);
        lost.filter(move |it| !is_out(it.name()))
    }

    /// The next host on a detour around a broken link (`node/replication/src/fallback.rs`). A claimant passes the
    /// slot's requests to a replica that has refused its claims, and that replica passes them to the owner.
    pub fn detour(&self, slot: Slot, now: Duration) -> Option<&NodeName> {
        let (host, state) = (self.host.detours.0.get(slot, now)?, self.slots.get(slot)?);
        // The entry may be out of date. It holds for a replica that still follows that host, and for a claimant that
        // the ring still names and the replicas still refuse.
        let is_rejected = state.leadership.is_named && state.leadership.is_rejected();
        state
            .followed()
            .map_or(is_rejected, |it| it == host)
            .then_some(host)
    }

    /// The hosts that have told this one that they leave the ring, and still run.
    pub fn leavers(&self) -> impl Iterator<Item = &NodeName> {
        self.host.left.iter()
    }

    /// The hosts that owe answers. Some come twice.
    pub fn awaited_hosts(&self) -> impl Iterator<Item = &NodeName> {
        let streams = self.host.outbox.senders.waiting().map(|(host, _)| host);
        let outbox = &self.host.outbox;
        let probes = self.host.rounds.awaited().map(|it| outbox.senders.name(it));
        streams
            .chain(probes)
            .chain(self.host.scheduler.credit.0.awaited_hosts())
    }

    /// The host that serves a slot until this one has its records.
    #[must_use]
    pub fn deputy(&self, slot: Slot) -> Option<&NodeName> {
        let catch_up = self.slots.get(slot)?.leadership.catch_up()?;
        catch_up.is_served.then_some(&catch_up.source)
    }

    /// Whether a host that the ring names catches up on a slot from this one, or has asked it to serve.
    #[must_use]
    pub fn is_deputy(&self, slot: Slot) -> bool {
        self.slots.shared.contains(slot)
            && self
                .slots
                .get(slot)
                .is_some_and(|it| !it.learners.is_empty())
    }

    /// Whether all hosts after this one know that it leaves.
    #[must_use]
    pub fn has_told(&self) -> bool {
        self.unconfirmed.is_empty() && self.leaves_by.is_none()
    }

    /// Whether this host, which has left the ring, may end. If it has left for good, all hosts that
    /// should have copies must have all of its records. Otherwise other hosts must serve what this
    /// one served, or have left the ring as well.
    #[must_use]
    pub fn has_handed_over(&self) -> bool {
        let mut followers = self.slots.iter().map(|(_, state)| &state.follower);
        // A host without records does not wait for neighbours that it cannot reach.
        let is_out = |it: &NodeName| {
            self.host.left.contains(it) || self.was_empty && self.host.reach.is_lost(it)
        };
        let is_last = self.places().neighbours().all(is_out);
        // The last host may stop for a restart, because its records return with it. It may not leave for good with
        // records that no other host has.
        match self.host.departure.is_gone {
            true => self.was_empty && is_last || followers.all(|it| !it.debt.to_group),
            false => is_last || followers.all(|it| !it.debt.to_owner),
        }
    }

    /// The state of all copies.
    #[must_use]
    pub fn report(&self, copies: &impl Copies) -> CopiesReport {
        self.report_on(self.slots.iter(), copies)
    }

    /// Whether the report counts a slot as unserved or incomplete.
    pub fn is_incomplete(&self, slot: Slot, copies: &impl Copies) -> bool {
        let state = self.slots.get(slot).map(|it| (slot, it));
        let report = self.report_on(state.into_iter(), copies);
        report.unserved + report.incomplete() > 0
    }

    fn report_on<'a>(
        &self,
        slots: impl Iterator<Item = (Slot, &'a SlotState)>,
        copies: &impl Copies,
    ) -> CopiesReport {
        let mut report = CopiesReport::default();
        for (slot, state) in slots {
            // The first two cases spare most slots a look at their states. `in_sync` dates from a slot's last step, so
            // it does not count for a slot with news in the backlog.
            if self.slots.in_sync.contains(slot) && !self.host.scheduler.is_outdated(slot) {
                debug_assert!(state.is_in_sync(&self.places().replicas(slot), copies.committed()));
                report.served += 1;
                continue;
            }
            if self.slots.passive.contains(slot) {
                debug_assert!(
                    state.is_passive()
                        && state.follower.is_loose() == self.slots.loose.contains(slot)
                );
                let is_loose = self.slots.loose.contains(slot) && !self.host.departure.is_leaving;
                report.loose += u64::from(is_loose && copies.has_records(slot));
                continue;
            }
            report.leaving += u64::from(state.follower.debt.to_group);
            if self.is_serving(slot) || self.is_in_doubt(|| slot) {
                report.served += 1;
                report.lacking +=
                    u64::from(!state.is_in_sync(&self.places().replicas(slot), copies.committed()));
                report.misplaced += u64::from(!state.leadership.is_named);
            } else if is_excused(state) {
                report.lacking += 1;
            } else {
                report.unserved += u64::from(state.leadership.is_named);
                let is_loose = state.follower.is_loose() && !self.host.departure.is_leaving;
                report.loose += u64::from(is_loose && copies.has_records(slot));
            }
        }
        report
    }

    /// The number of slots that a view names this host for, and that it does not serve.
    #[must_use]
    pub fn count_unserved(&self, view: &SharedView) -> u64 {
        let named = view.own_slots();
        let unserved = self.slots.iter().filter(|(slot, state)| {
            named.contains(*slot) && !self.is_serving(*slot) && !is_excused(state)
        });
        unserved.count() as u64
    }

    /// The slots that need an operator's attention.
    #[must_use]
    pub fn doubt_report(&self) -> DoubtReport {
        let mut report = DoubtReport {
            presumed: self.host.presumed,
            given_up: self.host.given_up,
            ..DoubtReport::default()
        };
        if self.serves_all_slots() && self.slots.doubtful.is_empty() {
            return report;
        }
        for (_, state) in self
            .slots
            .iter_active()
            .filter(|(slot, _)| !self.slots.passive.contains(*slot))
        {
            if state.leadership.catch_up().is_some_and(CatchUp::lacks_room) {
                report.without_room += 1;
            } else if let Some(awaited) = state.leadership.awaited() {
                report.in_doubt += 1;
                report.awaited.extend(awaited.iter().cloned());
            }
        }
        report
    }
}

/// Whether this host does all that it can for a slot that it does not serve as known: the slot is in doubt, or a deputy
/// serves it because this host is full or unreliable. Such a slot does not count as unserved.
fn is_excused(state: &SlotState) -> bool {
    let leadership = &state.leadership;
    leadership.awaited().is_some() || leadership.catch_up().is_some_and(CatchUp::is_delegated)
}
