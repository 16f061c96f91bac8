//! The replica of a shard: it passes each input to the slots that it concerns, and collects their outputs. Despite its
//! name, it plays the owner's part too.
//!
//! An input first changes the state that all slots share, and then lets slots take their steps, so that each step sees
//! the news. A shard has thousands of slots, and must not step them all in every turn
//! (`node/replication/src/replica/steps.rs`):
//!
//! - `step` and `step_each` step their slots at once.
//! - `tell_each` passes the input at once, but leaves the steps of slots at rest to the scheduler's *backlog*.
//! - `advance_all` voids all routes and fills the backlog. Only the slots with requests in progress step at once.
//! - `advance_moved` and `advance_with` do the same, but leave out the *steady* slots that the news does not concern.
//!
//! A host is *lost* when it has no path or has missed a deadline. The slots go on without it until it is *back*.

mod appends;
mod disk;
mod leaving;
mod queries;
mod reads;
mod steps;
mod timers;
mod writes;

use std::collections::BTreeSet;
use std::time::Duration;

use proto::chord::Joiners;
use proto::copy_rules::Zone;
use proto::doubt::DoubtRules;
use proto::message::ReplyTo;
use proto::message::copies::{ExchangeId, Request, Response};
use proto::peer::{NodeName, RingParams};
use proto::planted::{self, Bug};
use proto::rank::Rank;
use proto::slot::Slot;
use proto::time::{Now, earliest};
use storage::wal::names::Lsn;

use self::steps::PartnerCheck;
use crate::SharedView;
use crate::claim::evidence::Evidence;
use crate::config::ReplicaConfig;
use crate::copies::Copies;
use crate::host::Host;
use crate::host::placement::Placement;
use crate::host::scheduler::Scheduler;
use crate::output::Output;
use crate::repair::mirror;
use crate::slot::follower::Debt;
use crate::slot::table::Slots;
use crate::slot::{Loss, SlotState};
use crate::stream::queue::Delivery;
use crate::stream::receipts::Receipts;

/// The copies of a shard's slots.
///
/// After the calls of a turn that take `&mut self`, call [`Replica::poll_output`] and [`Replica::poll_stored`] until
/// they return `None`, and then [`Replica::poll_timeout`]. Call [`Replica::handle_committed`] when the disk has more.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct Replica {
    host: Host,
    slots: Slots,
    receipts: Receipts,
    /// Whether this host had no records when it left the ring.
    was_empty: bool,
    /// This host leaves when its writes are answered, and at this time at the latest.
    leaves_by: Option<Duration>,
    /// The hosts that were told that this one leaves.
    told: BTreeSet<NodeName>,
    /// Those of `told` that are in reach and have not confirmed it.
    unconfirmed: BTreeSet<NodeName>,
    /// When to ping the hosts that slots in doubt wait for, and to look at a full or late disk.
    recheck_at: Option<Duration>,
    /// No slot has anything to do before this time.
    timer_at: Option<Duration>,
    partner_check: PartnerCheck,
}

impl Replica {
    /// The copies of `slots`, which are those of one shard of the host `name`, in ascending order.
    /// The host follows no other one, serves nothing, and keeps no memberships.
    #[must_use]
    pub fn new(
        config: ReplicaConfig,
        params: &RingParams,
        name: &NodeName,
        slots: Vec<Slot>,
    ) -> Self {
        let mut placement = Placement::new(params, name, config.copies);
        placement.set_zone(name, config.zone);
        Self {
            host: Host::new(config, placement, Scheduler::new(&slots)),
            slots: Slots::new(slots),
            receipts: Receipts::default(),
            was_empty: false,
            leaves_by: None,
            told: BTreeSet::new(),
            unconfirmed: BTreeSet::new(),
            recheck_at: None,
            timer_at: None,
            partner_check: PartnerCheck::default(),
        }
    }

    /// Replaces the rules of a node with a data folder. Call this before any input.
    pub const fn set_doubt_rules(&mut self, rules: DoubtRules) {
        self.host.rules.set_doubt(rules);
    }

    /// Shares `repair_rate` with the other shards of this host. Call this before any input.
    pub fn share_rate(&mut self, booker: crate::Booker) {
        self.host.scheduler.booker.0 = Some(booker);
    }

    /// Leaves the other shards of this host their parts of what may be in flight to a peer. Call this before any input.
    pub fn share_budgets(&mut self, shards: u8) {
        self.host.scheduler.share_budgets(shards);
    }

    /// Keeps memberships from now on. `tie` is a random number of this shard and process. The slots that this host
    /// serves get their first memberships, and all slots if it `founds` the ring.
    pub fn begin_memberships(
        &mut self,
        tie: u64,
        founds: bool,
        copies: &mut impl Copies,
        now: Now,
    ) {
        self.host.rules.set_memberships(Some(tie));
        self.host.rounds.begin(tie);
        if self.protocol().writes_need_majority() {
            self.host.promises.inherit(now.mono);
        }
        let start_stamp = copies.stamp();
        self.tell_each(self.slots.all(), copies, now, |state, cx| {
            state.begin_memberships(founds.then_some(tie), start_stamp, cx);
        });
    }

    /// Sets whether all hosts know ranks. With `minority = refuse`, the slots that this host serves are
    /// then claimed again. Without ranks, the copies lose those that they have.
    pub fn set_ranks(&mut self, are_known: bool, copies: &mut impl Copies, now: Now) {
        let is_new = self.host.rules.set_ranks(are_known);
        let allows_ranks = self.host.rules.allows_ranks;
        // An open frame keeps the layout with which it began, so the next writes need new frames.
        self.host.outbox.flush();
        self.host.outbox.senders.sends_ranks = allows_ranks;
        let outdated = self
            .slots
            .all()
            .into_iter()
            .filter(|it| !allows_ranks && copies.rank(*it).is_some());
        self.step_each(outdated.collect(), copies, now, |_, cx| {
            cx.tip.lose();
            cx.log_rank(None);
        });
        if is_new {
            self.claim_all(copies, now);
        }
    }

    /// The disk may have lost acknowledged writes, so no copy counts for a majority until it is
    /// mirrored. Call this before any message.
    pub fn distrust(&mut self, copies: &mut impl Copies, now: Now) {
        self.step_each(self.slots.all(), copies, now, |_, cx| {
            if cx.protocol().ranks_copies()
                && (cx.hard_state().membership.is_some() || cx.copies.has_records(cx.slot))
            {
                cx.log_rank(Some(Rank::default()));
            }
        });
    }

    /// Ends the memberships, because the ring has given way to one of format 2.
    pub fn end_memberships(&mut self, copies: &mut impl Copies, now: Now) {
        self.host.rules.set_memberships(None);
        self.step_each(self.slots.all(), copies, now, SlotState::end_memberships);
    }

    /// This host was off for longer than `tombstone_age`. Call this before any message.
    pub fn handle_absence(&mut self, copies: &mut impl Copies, now: Now) {
        self.step_each(self.slots.all(), copies, now, |_, cx| {
            if cx.copies.has_records(cx.slot) {
                cx.log(|hard_state| hard_state.is_stale = true);
            }
        });
    }

    /// Makes the slots that are in doubt known, with the records of the hosts in reach.
    pub fn accept_loss(&mut self, copies: &mut impl Copies, now: Now) {
        let is_in_doubt = |state: &SlotState| state.leadership.awaited().is_some();
        self.step_each(self.slots.select(is_in_doubt), copies, now, |state, _| {
            state.leadership.accept_loss();
        });
    }

    /// Takes over a new routing view.
    pub fn handle_view(&mut self, view: &SharedView, copies: &mut impl Copies, now: Now) {
        let is_member = view.is_serving();
        // The host leaves before it takes the view, because it has to tell the neighbours in the old one.
        if self.places().is_member() && !is_member {
            self.leave(copies, now);
        }
        let host = &mut self.host;
        host.is_new |= !host.placement.is_member();
        // A host that has left remembers its neighbours, because they take over its records.
        if host.departure.is_leaving
            && (view.own.is_empty() || host.departure.is_retired && view.hops.is_empty())
        {
            return;
        }
        // A host that has only lost its ring serves again when it has joined one. A retired host does not.
        let is_back = is_member && host.departure.is_leaving && !host.departure.is_retired;
        let before = (view.own != host.placement.view().own).then(|| host.placement.clone());
        if !host
            .placement
            .set_view(view, now.mono + host.config.repair_delay)
            && !is_back
        {
            return;
        }
        host.outbox.number_at_change = host.outbox.number;
        if is_back {
            host.departure.is_leaving = false;
            self.told.clear();
        }
        self.wake_by(self.places().next_given_up());
        if self.host.departure.is_leaving {
            // The view may have new neighbours, which have not been told.
            self.tell_leaving();
        }
        // Most slots take their steps later, from the backlog. So this loop updates the indexes that a step would,
        // because they decide which slots enter the backlog, and which go first.
        let named = view.own_slots();
        for slot in self.slots.all() {
            let is_named = !self.host.departure.is_leaving && named.contains(slot);
            if is_named == self.slots.named.contains(slot) && !is_back {
                continue;
            }
            self.slots.active.set(slot, true);
            let state = self.slots.get_mut(slot);
            state.leadership.set_named(is_named, now.mono);
            if is_back {
                // The host stays, so it no longer has to hand its copy over.
                state.follower.owe(Debt::default(), now.mono);
            }
            self.slots.classify(slot);
            let is_served = self.is_serving(slot) || self.is_in_doubt(|| slot);
            self.slots.unserved.set(slot, is_named && !is_served);
        }
        // Usually the step that serves the last slot clears this, but a view may leave no slot to serve.
        self.host.is_new &= !is_member || !self.serves_all_slots();
        // The check asks the hosts that slots rely on whether they are still there, and does only a first portion here.
        // Both ways below end with `resume`, which sets the timer for the rest. In the other order, the rest would hang.
        self.check_partners(copies, now);
        match before.filter(|it| it.has_others() && self.places().has_others() && !is_back) {
            Some(before) => self.advance_moved(&before, copies, now),
            None => self.claim_all(copies, now),
        }
    }

    /// Notes the zone of a host.
    pub fn handle_zone(&mut self, host: &NodeName, zone: Zone, copies: &mut impl Copies, now: Now) {
        if self.host.placement.set_zone(host, zone) {
            self.host.outbox.number_at_change = self.host.outbox.number;
            self.advance_all(copies, now);
        }
    }

    /// Notes the number of copies that a host asks for.
    pub fn note_copies_wanted(
        &mut self,
        host: &NodeName,
        wanted: usize,
        copies: &mut impl Copies,
        now: Now,
    ) {
        if self.host.placement.set_wanted(host, wanted) {
            self.host.outbox.number_at_change = self.host.outbox.number;
            self.advance_all(copies, now);
        }
    }

    /// Notes all hosts that are gone for good. Other hosts get their copies without `repair_delay`.
    pub fn handle_gone(&mut self, hosts: BTreeSet<NodeName>, copies: &mut impl Copies, now: Now) {
        if self.host.placement.set_forgotten(hosts) {
            self.advance_all(copies, now);
        }
    }

    /// Handles a request of another host about a slot.
    pub fn handle_request(
        &mut self,
        from: &NodeName,
        to: ReplyTo,
        slot: Slot,
        request: Request,
        copies: &mut impl Copies,
        now: Now,
    ) {
        if self.slots.get(slot).is_none() {
            return;
        }
        if matches!(request, Request::Offer { is_gone: true, .. })
            && self
                .host
                .placement
                .forget_lost(from, now.mono + self.host.config.repair_delay)
        {
            self.advance_all(copies, now);
        }
        // The sender serves a slot of this host. After many joins at once, the claims of other slots in doubt may have
        // missed it too. This precedes the step, which also notes the sender, so that its first reminder is recognised.
        if request == Request::Remind
            && !self.slots.doubtful.is_empty()
            && self.host.reminding.insert(from.clone())
        {
            self.retry_doubts(from, |evidence| !evidence.has_asked(from));
        }
        // The sender counts as in reach for this step already. The other slots follow afterwards.
        let is_back = self.host.reach.hear(from);
        self.step(slot, copies, now, |state, cx| {
            state.handle_request((from, to), request, cx);
        });
        if is_back {
            self.advance_with(from, copies, now);
        }
    }

    /// Handles the answer of a host to a request of this exchange.
    pub fn handle_response(
        &mut self,
        from: &NodeName,
        slot: Slot,
        exchange: ExchangeId,
        response: Response,
        copies: &mut impl Copies,
        now: Now,
    ) {
        let Some(state) = self.slots.get(slot) else {
            return;
        };
        self.host.reach.note_answer(from, now.mono);
        // A host answers this from memory, even if its disk hangs. So the answer returns before `hear`, and brings no
        // lost host back.
        if let Response::Room(has_room) = response {
            return self.take_room(from, has_room, copies, now);
        }
        if let Response::Overfull(is_overfull) = response {
            return self.take_overfull(from, slot, is_overfull, now);
        }
        let is_refusal = response == Response::Failed && state.leadership.is_leading();
        if is_refusal {
            self.host.reach.refuse(slot, from, now.mono);
            self.wake_by(self.host.reach.retry_at);
            self.note_refusal(from, slot, now);
        }
        // A refusal concerns one slot, and `hear` the whole host, so neither undoes the other. Both precede the step
        // below, in which the slot gives the refuser up and must see the new reach.
        let is_back = self.host.reach.hear(from);
        match response {
            // A write went as a `Store`, which no watermark covers.
            Response::Stored {
                write: Some(number),
            } => {
                let peer = self.host.outbox.senders.id(from);
                self.host.outbox.senders.end_single(peer, number);
                self.slots
                    .set_delivery(slot, peer, number, Delivery::Stored);
                self.slots
                    .release_own(slot, &mut self.host, copies.committed());
                self.after_answers(copies, now);
            }
            // Outside an exchange, a `Store` without a write has carried the base of a delta.
            Response::Stored { write: None } if exchange.is_none() => {
                let peer = self.host.outbox.senders.id(from);
                self.host.outbox.senders.end_base(peer, slot);
            }
            Response::Pong => {
                self.retry_doubts(from, |evidence| evidence.missing().any(|it| it == from));
                self.resume(copies, now);
            }
            response => self.step(slot, copies, now, |state, cx| {
                if is_refusal {
                    state.lose(from, Loss::Refusal, cx);
                }
                let may_refuse_write = exchange.is_none()
                    && matches!(
                        response,
                        Response::Failed | Response::Follows { .. } | Response::Outdated(_)
                    );
                state.handle_response(from, exchange, response, cx);
                // The answer does not say which `Store` it refuses. After `Failed`, an owner awaits none of the slot.
                // The other answers concern a term, so only the writes before its end are given up. That end is read
                // last, because the answer may just have caused it.
                if may_refuse_write {
                    let upto = if is_refusal {
                        u64::MAX
                    } else {
                        state.gate.closed_at.0
                    };
                    cx.host.outbox.senders.end_singles(from, slot, upto);
                }
            }),
        }
        if is_back {
            self.advance_with(from, copies, now);
        }
    }

    /// Stretches the deadlines of progress, because this shard or a peer is short of processor time.
    pub const fn set_slack(&mut self, slack: Duration) {
        self.host.slack.0 = slack;
    }

    /// The shard has had requests of clients, so background work has to leave time for the next ones.
    pub fn note_clients(&mut self, now: Now) {
        self.host.scheduler.pace.0.note_clients(now.mono);
    }

    /// A host has a path again.
    pub fn handle_up(&mut self, host: &NodeName, copies: &mut impl Copies, now: Now) {
        if self.host.reach.hear(host) {
            self.advance_with(host, copies, now);
        }
    }

    /// A partition has healed. The other side has probably served the slots that are in doubt here, or
    /// all if this host was alone. Returns whether there are any: they wait for [`Replica::end_merge`].
    pub fn begin_merge(&mut self, copies: &mut impl Copies, now: Now) -> bool {
        let was_alone = self.lacks_hosts() && self.protocol().logs_memberships();
        // A lone host also has slots that are between two claims. These give way too, which makes them forget their
        // refusals, because a refused slot passes no requests on.
        let slots = self.slots.select(|it| match was_alone {
            true => it.leadership.has_duty(),
            false => !it.leadership.is_replica() && it.leadership.has_doubt(),
        });
        self.host.is_merging |= !slots.is_empty();
        self.step_each(slots, copies, now, SlotState::give_way);
        self.host.is_merging
    }

    /// This host is alone after a pause, in which the others have probably served all slots. Returns
    /// whether the slots wait for [`Replica::end_merge`].
    pub fn expect_merge(&mut self, copies: &mut impl Copies, now: Now) -> bool {
        if !self.has_partners() || !self.protocol().logs_memberships() {
            return false;
        }
        self.host.is_merging = true;
        let slots = self.slots.select(|it| it.leadership.has_duty());
        self.step_each(slots, copies, now, SlotState::give_way);
        true
    }

    /// The rings of both sides have become one.
    pub fn end_merge(&mut self, copies: &mut impl Copies, now: Now) {
        self.host.is_merging = false;
        self.claim_all(copies, now);
    }

    /// Further hosts are about to join, so slots would move to places that they leave seconds later. All
    /// background work waits for [`Replica::end_forming`], and only requests claim their slots.
    pub fn begin_forming(&mut self, joiners: &Joiners, copies: &mut impl Copies, now: Now) {
        self.host.scheduler.pace.0.is_held = true;
        if let Some(founder) = &joiners.founder {
            self.host
                .scheduler
                .credit
                .0
                .share(founder, joiners.hosts.len());
        }
        // The slots in doubt become replicas. Otherwise they would be claimed again even if the ring names another host
        // by then.
        self.step_each(
            self.slots.doubtful.iter().collect(),
            copies,
            now,
            SlotState::give_way,
        );
    }

    pub fn end_forming(&mut self, copies: &mut impl Copies, now: Now) {
        self.host.scheduler.pace.0.is_held = false;
        self.host.claimants.expect_claims(now.mono);
        self.resume(copies, now);
    }

    /// From now on this host serves only slots whose majority needs another host. Call this before the first view.
    pub const fn begin_seconding(&mut self) {
        self.host.lacks_second_host = true;
    }

    pub fn end_seconding(&mut self, copies: &mut impl Copies, now: Now) {
        self.host.lacks_second_host = false;
        // The hold shows only in the indexes of the table, so a step without an input ends it.
        let is_held = |it: &SlotState| it.leadership.is_known();
        let mut slots = self.slots.select(is_held);
        slots.retain(|slot| !self.is_serving(*slot));
        self.step_each(slots, copies, now, |_, _| {});
    }

    /// A client waits for a slot, so its next step needs no credit.
    pub fn hurry(&mut self, slot: Slot, copies: &mut impl Copies, now: Now) {
        if self.host.scheduler.is_waiting(slot) && !self.is_serving(slot) {
            self.step_hurried(slot, copies, now);
        }
    }

    /// Whether a slot has become known since the last call.
    pub fn take_opened(&mut self) -> bool {
        std::mem::take(&mut self.slots.has_opened.0)
    }

    /// The path to a host has ended: the link is refused, broken or silent.
    pub fn handle_unreachable(&mut self, host: &NodeName, copies: &mut impl Copies, now: Now) {
        // A host that leaves has to remember which others have left.
        if !self.host.departure.is_leaving {
            self.host.left.remove(host);
        }
        self.unconfirmed.remove(host);
        // The host can no longer be a deputy, and is no longer asked whether it is full.
        self.host.room.note_other(host, false, now.mono);
        self.host.room.judge(host, false);
        self.host.outbox.senders.close(host);
        self.lose(host, Loss::Link, copies, now);
    }

    /// A host leaves the ring. It serves nothing any more, but still hands over records.
    pub fn handle_leaving(&mut self, host: &NodeName, copies: &mut impl Copies, now: Now) {
        self.host.left.insert(host.clone());
        let is_meant = |state: &SlotState| state.leadership.is_leading() || state.depends_on(host);
        self.tell_each(self.slots.select(is_meant), copies, now, |state, cx| {
            state.handle_leaving(host, cx);
        });
    }

    /// This shard did not run for longer than [`ReplicaConfig::pause_max`], so that others may have
    /// begun serving its slots. It claims them again before it answers any request.
    pub fn handle_pause(&mut self, copies: &mut impl Copies, now: Now) {
        if self.has_partners() && !planted::is(Bug::SleeperAnswers) {
            self.host.scheduler.pace.0.note_absence(now.mono);
            self.step_each(self.slots.all(), copies, now, SlotState::handle_pause);
        }
    }

    /// Other hosts have taken this one for down, and may have begun serving its slots.
    pub fn handle_given_up(&mut self, copies: &mut impl Copies, now: Now) {
        // Before this process has joined, the notice means an earlier one.
        if self.protocol().logs_memberships() && self.places().is_member() {
            self.host.probation.note_return(now.mono);
            self.wake_by(self.host.probation.until());
        }
        let back_at = self.probation_end().unwrap_or(now.mono);
        self.host.scheduler.pace.0.note_absence(back_at);
        if !planted::is(Bug::SleeperAnswers) {
            self.step_each(self.slots.all(), copies, now, SlotState::handle_given_up);
        }
    }

    /// The log has dropped all records from this lsn on.
    pub fn handle_dropped(&mut self, from: Lsn, copies: &mut impl Copies, now: Now) {
        let kept = Lsn(from.0.saturating_sub(1));
        // This comes before any step, which could append records with the lsns of the dropped ones.
        let changes = std::mem::take(&mut self.host.first_changes);
        for change in &changes {
            let (_, mut cx) = self.slots.open(change.slot, &mut self.host, copies, now);
            mirror::undo_change(change, kept, &mut cx);
        }
        self.refuse_receipts(kept, copies);
        // A slot is concerned if it has lost a write, waits for the disk, or has just become partial.
        let has_lost = |slot: &Slot| self.last_unconfirmed(*slot) > Some(kept);
        let mut slots = BTreeSet::from_iter(self.slots.writing.iter().filter(has_lost));
        slots.extend(self.slots.select(|it| it.disk_wait(kept).is_some()));
        slots.extend(changes.iter().map(|it| it.slot));
        self.step_each(slots.into_iter().collect(), copies, now, |state, cx| {
            state.handle_dropped(kept, cx);
        });
    }

    /// Call this when the log has committed more records or hard states, or is stuck.
    pub fn handle_committed(&mut self, copies: &mut impl Copies, now: Now) {
        self.receipts
            .flush(copies.committed(), &mut self.host.outbox.outputs);
        self.release_writes(copies.committed());
        self.host.forget_stored_changes(copies);
        if !self.slots.waiting.is_empty() {
            // If the disk will not get there, the slots have to refuse the requests that wait for it.
            let is_hopeless = copies.is_stuck() || self.host.hang.is_aside();
            let (lsn, ticket) = (copies.committed(), copies.hard_states_synced());
            let mut slots = Vec::new();
            self.slots.waiting.retain(|slot, wait| {
                let has_ended = is_hopeless || wait.lsn <= lsn && wait.ticket <= ticket;
                slots.extend(has_ended.then_some(*slot));
                !has_ended
            });
            self.step_each(slots, copies, now, |_, _| {});
        }
        // This follows the release of the writes, which may have drained slots.
        self.after_answers(copies, now);
        if copies.is_full() {
            self.note_full_disk(copies, now);
        }
    }

    /// The version stamp of the next write of a slot, if the clock must not give it.
    #[inline(always)]
    pub fn next_stamp(&mut self, slot: Slot, copies: &mut impl Copies, now: Now) -> Option<u64> {
        if !self.protocol().bounds_stamps()
            || !self.is_serving(slot)
            || planted::is(Bug::StampsUnbounded)
        {
            return None;
        }
        let stream = self.slots.stream_mut(slot);
        let stamp = stream.next_stamp(now);
        // This host's own next claim has to begin above the bound too.
        copies.observe(stream.bound());
        Some(stamp)
    }

    /// Compares all copies now.
    pub fn compare_all(&mut self, now: Now) {
        for slot in self.slots.select(|it| it.leadership.is_leading()) {
            self.compare_at(slot, now.mono);
        }
    }

    /// This host has refused a claim without reading it. The other copies may have accepted it, so an owner
    /// compares with them `reach_timeout` after the last attempt. Otherwise only its next write would find out
    /// that it is deposed, and would have an unknown outcome.
    pub fn handle_refused_claim(&mut self, slot: Slot, now: Now) {
        if self
            .slots
            .get(slot)
            .is_some_and(|it| it.leadership.is_complete())
        {
            self.compare_at(slot, now.mono + self.host.config.reach_timeout);
        }
    }

    fn compare_at(&mut self, slot: Slot, at: Duration) {
        self.slots.get_mut(slot).compare_at = Some(at);
        self.slots.plan(slot, at);
        self.wake_by(Some(at));
    }

    /// When the timers are due, in monotonic time.
    #[inline]
    #[must_use]
    pub const fn poll_timeout(&self) -> Option<Duration> {
        let host = &self.host;
        earliest([
            self.timer_at,
            host.scheduler.due,
            host.rounds.due,
            host.promises.due,
            host.outbox.senders.flush_at(),
        ])
    }

    /// A host has confirmed that it knows that this one leaves.
    pub fn handle_told(&mut self, host: &NodeName) {
        self.unconfirmed.remove(host);
    }

    /// The driver has sent a message about a slot, or about a run of slots.
    pub const fn count_message(&mut self) {
        self.host.work.0.messages += 1;
    }

    /// Whether [`Replica::poll_output`] may return anything.
    #[inline]
    pub fn has_output(&self) -> bool {
        !self.host.outbox.outputs.is_empty() || self.host.outbox.senders.has_frames()
    }

    /// The next effect. A ring with ranks also has [`Replica::poll_question`] and
    /// [`Replica::poll_verdict`].
    #[inline]
    pub fn poll_output(&mut self) -> Option<Output> {
        let outbox = &mut self.host.outbox;
        outbox.senders.end_turn(&mut outbox.outputs);
        self.settle_reads();
        loop {
            let output = self.host.outbox.outputs.pop_front()?;
            match output {
                // A later input of the same turn has cancelled the drop, because the records are needed again.
                Output::Drop { slot } if !self.slots.get_mut(slot).follower.is_dropping => {}
                _ => return Some(output),
            }
        }
    }

    /// Like `advance_all`, after news that may let this host claim slots. Without other hosts, one step makes
    /// a slot ready, so a single node serves as soon as it has its view.
    fn claim_all(&mut self, copies: &mut dyn Copies, now: Now) {
        if self.places().is_member() && !self.places().has_others() {
            self.advance_all_now(copies, now);
        } else {
            self.advance_all(copies, now);
        }
    }

    /// Lets each slot in doubt claim again if its last claim `has_missed` this host.
    fn retry_doubts(&mut self, host: &NodeName, has_missed: impl Fn(&Evidence) -> bool) {
        for slot in Vec::from_iter(self.slots.doubtful.iter()) {
            let leadership = &mut self.slots.get_mut(slot).leadership;
            if leadership.doubtful().is_some_and(&has_missed) {
                leadership.retry_with(host);
                self.host.scheduler.push(slot, true);
            }
        }
    }

    /// The slots with requests in progress.
    fn busy_slots(&self) -> BTreeSet<Slot> {
        let mut slots = self.host.rounds.slots();
        slots.extend(self.slots.writing.iter());
        slots
    }

    fn is_drained(&mut self) -> bool {
        self.settle_reads();
        self.is_quiet() && self.host.rounds.is_idle()
    }

    fn wake_by(&mut self, due: Option<Duration>) {
        self.timer_at = earliest([self.timer_at, due]);
    }

    /// Goes on with the hand-overs and the departure that have waited for the answers to requests.
    #[inline]
    fn after_answers(&mut self, copies: &mut dyn Copies, now: Now) {
        while let Some(slot) = self.slots.drained.pop() {
            self.step(slot, copies, now, |_, _| {});
        }
        if self
            .leaves_by
            .is_some_and(|at| at <= now.mono || self.is_drained())
        {
            self.leave(copies, now);
        }
    }

    /// Goes on without a host that is out of reach or does not do its part.
    fn lose(&mut self, host: &NodeName, loss: Loss, copies: &mut dyn Copies, now: Now) {
        self.host
            .outbox
            .senders
            .give_up(host, self.host.outbox.number);
        let peer = self.host.outbox.senders.find(host);
        if let Some(peer) = peer {
            self.host.rounds.reset(peer, self.host.rounds.shards(peer));
        }
        self.host.detours.0.lose(host);
        if self.host.founder() == Some(host) {
            self.host.scheduler.credit.0.forget_founder();
        }
        let retry_at = self.host.reach.lose(host, now.mono);
        self.wake_by(Some(retry_at));
        // Each send to a dead host ends here, which must not cost a pass over all slots. So only the first loss of its
        // link looks at them all, and a further one at the slots that have asked the host since. `depends_on` ignores
        // requests in progress, so the busy slots are always told.
        let mut slots = self.busy_slots();
        match (loss == Loss::Link)
            .then(|| self.host.reach.take_askers(host))
            .flatten()
        {
            Some(askers) => slots.extend(
                askers
                    .into_iter()
                    .filter(|it| self.share(*it).is_some_and(|it| it.depends_on(host))),
            ),
            None => slots.extend(self.slots.select(|it| it.depends_on(host))),
        }
        self.tell_each(slots.into_iter().collect(), copies, now, |state, cx| {
            state.lose(host, loss, cx);
        });
    }
}

#[cfg(test)]
mod tests;
