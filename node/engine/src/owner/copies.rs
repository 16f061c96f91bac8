//! The copies of this shard's records on other hosts. The owner passes messages to [`Replica`], and
//! lets requests wait until enough hosts have a write.

use std::collections::BTreeSet;
use std::sync::Arc;

use proto::chord::Joiners;
use proto::codec::Appended;
use proto::copy_rules::Zone;

use proto::key::Key;
use proto::message::ReplyTo;
use proto::message::copies::{Copied, ExchangeId, Request, Response};
use proto::message::level::FormatLevel;
use proto::message::round::{Confirmed, Probes, RoundAnswer, RoundProbe};
use proto::message::stream::Span;
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;
use replication::{CopiesReport, Output, Replica, SharedView};
use storage::shard::Shard;
use storage::store::{Probe, to_warm};
use storage::wal::names::Lsn;

use super::Owner;
use super::forming::Forming;
use super::replies::Until;
use super::settling::Change;

impl Owner {
    /// Takes over a new routing view. The copies follow when it has settled.
    pub fn handle_view(&mut self, view: &SharedView, now: Now) {
        self.memberships
            .begin(&mut self.replica, &mut self.shard, now);
        let followed = self.replica.places().view();

        let is_joining = !followed.is_serving() && view.is_serving() && !view.hops.is_empty();
        let is_urgent = !is_joining && !view.owns_no_more(followed) || self.replica.lacks_hosts();
        let change = match (is_urgent, is_joining) {
            (true, _) => Change::Urgent,
            (false, true) if view.own.len() < self.members => Change::Joining,
            (false, true) => Change::Joined,
            (false, false) => Change::Neighbours,
        };
        let (is_followed, is_new) = (view.own == followed.own, view.own != self.view.own);
        self.view = Arc::clone(view);
        if let Some(forming) = self.forming.as_mut().filter(|_| is_new) {
            forming.handle_view(view, now.mono);
        }
        let has_moved = is_new
            && std::mem::replace(&mut self.named, view.slots_without(&self.on_probation))
                != self.named;
        if !is_followed && (is_new || is_urgent || self.settling.due().is_none()) {
            self.settling.handle_view(change, has_moved, now.mono);
        }
        // A host that is alone or in no ring decides about requests by the view, and not by the copies.
        let is_apart = view.hops.is_empty() || !view.is_serving();
        if is_followed || is_apart || self.settling.due().is_some_and(|at| at <= now.mono) {
            return self.follow_view(now);
        }
        self.update_is_alone();
    }

    /// Takes requests from all gateways for the slots that this node probably serves in place of these hosts.
    pub(crate) fn deputise_for(&mut self, hosts: BTreeSet<NodeName>) {
        self.named = self.view.slots_without(&hosts);
        self.on_probation = hosts;
    }

    /// Speeds up the claim of a slot for which a request waits.
    pub(crate) fn hasten(&mut self, slot: Slot, now: Now) {
        self.settling.hasten();
        self.replica.hurry(slot, &mut self.shard, now);
    }

    /// Takes the number of requests that the shard has had so far.
    pub(crate) fn note_requests(&mut self, requests: u64, now: Now) {
        if std::mem::replace(&mut self.requests_seen, requests) != requests {
            self.replica.note_clients(now);
        }
    }

    /// Passes an input to the replica that may change whether this node is alone.
    #[inline]
    pub(crate) fn steer_copies(&mut self, input: impl FnOnce(&mut Replica, &mut Shard)) {
        input(&mut self.replica, &mut self.shard);
        self.update_is_alone();
    }

    /// Tells the copies if the progress of the disk has changed.
    #[inline]
    pub(super) fn watch_disk(&mut self, now: Now) {
        let state = self
            .disk_watch
            .judge(|| self.replica.hang_timeout(), now.mono);
        if state != self.replica.disk_state() {
            self.steer_copies(|it, shard| it.handle_disk_state(state, shard, now));
        }
    }

    /// Gives an idle disk a write and a sync, which show whether it hangs.
    pub(crate) fn probe_disk(&mut self, now: Now) {
        if self.disk_watch.needs_probe(now.mono) {
            self.memberships.hasten_heartbeat(now.mono);
        }
    }

    pub(crate) const fn mark_tombstones(&mut self) -> u64 {
        self.shard.mark_tombstones()
    }

    /// A host has a path again. It `is_back` from behind a partition.
    pub(crate) fn handle_up(&mut self, host: &NodeName, is_back: bool, now: Now) {
        if is_back && self.replica.begin_merge(&mut self.shard, now) {
            self.settling.begin_merge(now.mono);
        } else if self.waits_for_join_of(host) {
            let joiners = Joiners {
                hosts: [host.clone()].into(),
                founder: None,
            };
            self.expect_joiners(&joiners, now);
        }
        self.steer_copies(|it, shard| it.handle_up(host, shard, now));
    }

    /// Whether a host that has begun to answer is about to join a ring that forms. It answers claims before
    /// that, so a host that is alone would win all slots.
    fn waits_for_join_of(&self, host: &NodeName) -> bool {
        match self.forming {
            Some(_) => self.view.hops.iter().all(|hop| hop.name() != host),
            None => {
                self.view.hops.is_empty()
                    && self.replica.has_doubts()
                    && self.replica.protocol().writes_need_majority()
            }
        }
    }

    /// Holds the claims until these hosts are in the ring too.
    pub(crate) fn expect_joiners(&mut self, joiners: &Joiners, now: Now) {
        self.forming
            .get_or_insert(Forming::new(now.mono))
            .expect(&joiners.hosts, now.mono);
        self.steer_copies(|it, shard| it.begin_forming(joiners, shard, now));
    }

    pub(super) fn end_forming(&mut self, now: Now) {
        if self.forming.take().is_none() {
            return;
        }
        // The claims have to begin with the last view, or the hold was in vain.
        if self.settling.due().is_some() {
            self.follow_view(now);
        }
        self.steer_copies(|it, shard| it.end_forming(shard, now));
    }

    /// Handles a request of another host about the copies of a slot.
    pub(crate) fn handle_copy_request(
        &mut self,
        from: &NodeName,
        to: ReplyTo,
        request: Request,
        now: Now,
    ) {
        self.memberships
            .begin(&mut self.replica, &mut self.shard, now);
        if let Some(at_ms) = request.at_ms() {
            self.peer_clocks.note(from, at_ms, now);
        }
        if matches!(request, Request::HasRoom) {
            // The sender asks again, and must not count on an idle disk that hangs like its own.
            self.probe_disk(now);
        }
        let slot = Slot::new(to.request.instance());
        if let Request::Store { write, records, .. } = &request
            && write.is_none()
            && self.replica.deputy(slot).is_some()
        {
            self.counters.claimed_records += records.len() as u64;
        }
        self.steer_copies(|it, shard| it.handle_request(from, to, slot, request, shard, now));
    }

    pub(crate) fn handle_copy_response(
        &mut self,
        from: &NodeName,
        slot: Slot,
        exchange: ExchangeId,
        response: Response,
        now: Now,
    ) {
        if let Response::Fetched { records } = &response
            && !self.replica.is_serving(slot)
        {
            self.counters.claimed_records += records.len() as u64;
        }
        self.steer_copies(|it, shard| {
            it.handle_response(from, slot, exchange, response, shard, now);
        });
    }

    pub(crate) fn handle_append(
        &mut self,
        from: &NodeName,
        to: ReplyTo,
        span: Span,
        records: &[Appended<'_>],
        now: Now,
    ) {
        self.memberships
            .begin(&mut self.replica, &mut self.shard, now);
        let mut probes = std::mem::take(&mut self.probes);
        probes.clear();
        probes.extend(records.iter().map(|it| {
            self.replica.prefetch(it.slot());
            self.shard.prepare(&it.key())
        }));
        self.replica.handle_stream(
            (from, to),
            span,
            #[inline(always)]
            |at, shard: &Shard| {
                for probe in to_warm(&mut probes, at) {
                    shard.warm(probe);
                }
                let (record, rank) = records[at].read();
                (record, rank, Some(probes[at]))
            },
            &mut self.shard,
            now,
        );
        self.probes = probes;
        self.update_is_alone();
    }

    pub(crate) fn handle_missed(&mut self, to: ReplyTo, span: Span, slots: Vec<Slot>) {
        self.replica.handle_missed(to, span, slots, &self.shard);
    }

    pub(crate) fn handle_round(&mut self, probe: &RoundProbe, now: Now) -> RoundAnswer {
        self.replica.handle_round(
            probe,
            (self.config.shard, self.config.shards),
            &mut self.shard,
            now,
        )
    }

    pub(crate) fn handle_probes(&mut self, to: ReplyTo, probes: &Probes) -> Confirmed {
        self.replica.handle_probes(to, probes, &self.shard)
    }

    /// The hosts in the memberships that name this one.
    pub(crate) fn group_hosts(&self) -> Vec<NodeName> {
        let hard_states = Slot::all()
            .map(|slot| self.shard.hard_state(slot))
            .filter(|it| it.is_member());
        let mut hosts = BTreeSet::new();
        hosts.extend(
            hard_states
                .flat_map(|it| &it.membership)
                .flat_map(|membership| membership.group.iter()),
        );
        hosts.into_iter().cloned().collect()
    }

    /// The ring has this level, or had it once.
    pub(crate) fn handle_level(&mut self, level: FormatLevel, now: Now) {
        self.may_evict = level.writes_format();
        self.memberships
            .handle_level(level, &mut self.replica, &mut self.shard, now);
        self.update_is_alone();
    }

    /// All hosts of the ring know ranks, or no longer.
    pub(crate) fn handle_ranks(&mut self, knows_ranks: bool, now: Now) {
        self.memberships
            .handle_ranks(knows_ranks, &mut self.replica, &mut self.shard, now);
        self.update_is_alone();
    }

    /// An owner that is replaced keeps the writes which it could not confirm, and those were never acknowledged. Of a
    /// value from another owner, or from before its own start, it cannot tell that.
    fn take_set_aside(&mut self, records: Vec<Copied>) {
        if self.replica.protocol().mirrors() {
            let copies = records
                .iter()
                .filter(|it| !self.clock.has_given(it.entry.version));
            self.possibly_lost += copies.count() as u64;
        }
        self.set_aside.extend(records);
    }

    pub(crate) fn poll_set_aside(&mut self) -> Option<Vec<Copied>> {
        (!self.set_aside.is_empty()).then(|| std::mem::take(&mut self.set_aside))
    }

    /// A host cannot be reached.
    pub fn handle_unreachable(&mut self, host: &NodeName, now: Now) {
        self.broker.handle_unreachable(host);
        self.steer_copies(|it, shard| it.handle_unreachable(host, shard, now));
    }

    /// Notes the zone of a host.
    pub(crate) fn handle_zone(&mut self, host: &NodeName, zone: Zone, now: Now) {
        self.steer_copies(|it, shard| it.handle_zone(host, zone, shard, now));
    }

    /// This shard did not run for some time: see [`Replica::handle_pause`].
    pub fn handle_pause(&mut self, now: Now) {
        self.settling.handle_pause(now.mono);
        self.expect_merge(now);
        self.steer_copies(|it, shard| it.handle_pause(shard, now));
    }

    /// The running shards of a host can lose all neighbours while one shard stands still. Alone, the
    /// host would claim its slots without catching up, and so fail the writes of their present owners.
    fn expect_merge(&mut self, now: Now) {
        if self.view.hops.is_empty()
            && self.view.is_serving()
            && self.settling.take_waking(now.mono)
            && self.replica.expect_merge(&mut self.shard, now)
        {
            self.settling.begin_merge(now.mono);
        }
    }

    /// A host is about to leave the ring.
    pub fn handle_leaving(&mut self, host: &NodeName, now: Now) {
        self.replica.handle_leaving(host, &mut self.shard, now);
    }

    /// Stops serving, because this node is about to leave the ring: for good, or until it starts
    /// again.
    pub fn retire(&mut self, is_for_good: bool, now: Now) {
        self.steer_copies(|it, shard| it.retire(is_for_good, shard, now));
        // The hand-over is background work too.
        self.end_forming(now);
    }

    /// A host knows that this node leaves.
    pub(crate) fn handle_told(&mut self, host: &NodeName) {
        self.replica.handle_told(host);
    }

    /// Compares the copies of all records now.
    pub fn compare_copies(&mut self, now: Now) {
        self.replica.compare_all(now);
    }

    /// The state of the copies, for reports.
    #[must_use]
    pub fn copies_report(&self) -> CopiesReport {
        let mut report = self.replica.report(&self.shard);
        if self.settling.due().is_some() {
            // The ring has changed, and other hosts may have to get copies.
            report.lacking = report.served;
            report.unserved = self.replica.count_unserved(&self.view);
        }
        if self.forming.is_some() {
            // A founder has claimed all slots, but is not ready while their copies wait.
            report.unserved += std::mem::take(&mut report.served);
        }
        report
    }

    /// The greatest difference between the clocks of this host and another one, in milliseconds.
    #[must_use]
    pub fn clock_skew_ms(&self, now: Now) -> u64 {
        self.peer_clocks.skew_ms(now.mono)
    }

    /// The state of the copies on other hosts.
    #[must_use]
    pub const fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Whether the state of the log has changed since the copies were told.
    #[inline]
    pub(crate) fn has_log_news(&self) -> bool {
        self.committed != self.log_state()
    }

    #[inline]
    fn log_state(&self) -> (Lsn, u64, [bool; 2]) {
        let is_stuck = self.replica.protocol().logs_memberships() && self.shard.is_stuck();
        (
            self.shard.committed(),
            self.shard.hard_states_synced(),
            [is_stuck, self.shard.is_full()],
        )
    }

    /// Tells the copies if the state of the log has changed.
    #[inline]
    pub(crate) fn pass_log_news(&mut self, now: Now) {
        let committed = self.log_state();
        if std::mem::replace(&mut self.committed, committed) != committed {
            self.replica.handle_committed(&mut self.shard, now);
            self.update_is_alone();
        }
    }

    /// The next message to another host about copies.
    pub(crate) fn poll_copy_output(&mut self) -> Option<Output> {
        loop {
            let output = self.replica.poll_output()?;
            match output {
                Output::Unknown { lsn } => self.take_unknown(lsn),
                Output::Drop { slot } => self.shard.take_step(slot, &mut self.drops, |_| {}),
                Output::SetAside { records } => self.take_set_aside(records),
                _ => {
                    self.counters.count_copies(&output);
                    return Some(output);
                }
            }
        }
    }

    pub(super) fn follow_view(&mut self, now: Now) {
        self.settling.end(
            self.view.own.len() > 1 && !self.view.hops.is_empty(),
            now.mono,
        );
        self.expect_merge(now);
        let shard = &mut self.shard;
        self.replica.handle_view(&self.view, shard, now);
        self.update_is_alone();
    }

    /// Notes whether this node is the only one in the ring and serves every slot.
    pub(super) fn update_is_alone(&mut self) {
        let view = &self.view;
        self.is_alone = view.hops.is_empty() && view.is_serving() && self.replica.is_plain();
    }

    /// The event that makes the newest record of a key visible, if that is pending.
    #[inline(always)]
    pub(super) fn pending(&self, probe: Probe, key: &Key, slot: Option<Slot>) -> Option<Until> {
        let Some(last) = self.shard.pending().last_write(probe, key) else {
            return self.unconfirmed(key, slot);
        };
        let is_sent = self.last_unconfirmed(key, slot, last.lsn) == Some(last.lsn);
        Some(if is_sent {
            Until::Confirmed(last.lsn)
        } else {
            Until::Committed(last.lsn)
        })
    }

    /// The latest [`Owner::pending`] of several keys of a slot. A search for each key would pass all writes of the slot
    /// each time, so that an MGET behind a long MSET could hold the shard for seconds.
    #[inline]
    pub(super) fn pending_of_all<'a>(
        &self,
        keys: impl Iterator<Item = (&'a Key, Probe)> + Clone,
        slot: Slot,
    ) -> Option<Until> {
        keys.clone().next()?;
        let pending = self.shard.pending();
        let written = |(key, probe)| Some((pending.last_write(probe, key)?.lsn, key, probe));
        match keys.clone().filter_map(written).max_by_key(|it| it.0) {
            // This write is later than all that the log has committed.
            Some((_, key, probe)) => self.pending(probe, key, Some(slot)),
            None => (self.replica)
                .unconfirmed_of_all(slot, keys.map(|it| it.0), self.shard.committed())
                .map(Until::Confirmed),
        }
    }

    /// The event that makes the value of a key visible, if this host has committed the value and
    /// too few others have confirmed it.
    #[inline]
    pub(super) fn unconfirmed(&self, key: &Key, slot: Option<Slot>) -> Option<Until> {
        let last = self.last_unconfirmed(key, slot, self.shard.committed());
        last.map(Until::Confirmed)
    }

    #[inline]
    fn last_unconfirmed(&self, key: &Key, slot: Option<Slot>, upto: Lsn) -> Option<Lsn> {
        if self.replica.is_quiet() {
            return None;
        }
        self.replica
            .unconfirmed(slot.unwrap_or_else(|| key.slot()), key, upto)
    }
}
