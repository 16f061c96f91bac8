//! The machines of one slot, and the order in which they take their steps (`SlotState::advance`). Each machine owns its
//! state. `requests` and `responses` pass the messages of other hosts to them.
//!
//! This file keeps the machines consistent when the host changes its role: a claimant follows no other host, a replica
//! has no sessions, and no request of a client outlives the term in which it began.
//!
//! - `leadership` has the role. A host *leads* once its claim has ended, even in doubt, and is *complete* if it leads
//!   with all records.
//! - `repair` has the *sessions*, each of which takes or compares the copy of one other host.
//! - `gate` holds new requests back: it *drains* before this host stops serving, and *yields* during a hand-over.
//! - `follower` stores the records of another owner.
//! - `learners` are the hosts that catch up from this one before they claim.
//!
//! A host is *named* if the ring makes it the owner, and *meant* to serve if it is named or the *deputy* of a learner
//! that cannot serve. A *substitute* is a replica only because another host is missing for now.

pub(crate) mod follower;
mod gate;
mod requests;
mod responses;
mod routing;
pub(crate) mod table;

use std::sync::Arc;
use std::time::Duration;

use proto::message::ReplyTo;
use proto::message::copies::Request;
use proto::peer::NodeName;
use proto::planted::{self, Bug, Shortcut};
use proto::slot::Slot;
use storage::wal::names::Lsn;

use self::follower::{Debt, Follower};
use self::gate::Gate;
use crate::claim::Leadership;
use crate::claim::catch_up::{Lack, Learners};
use crate::claim::group::Group;
use crate::copies::Copies;
use crate::host::Host;
use crate::host::context::Context;
use crate::host::reach::{HAND_OVER_PAUSE, RETRY};
use crate::host::scheduler::Work;
use crate::repair::Repair;
use crate::repair::session::Sending;
use crate::stream::Stream;
use crate::stream::priming::Priming;
use crate::stream::queue::Delivery;
use crate::unhashed::Unhashed;

/// This host's part in one slot.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub struct SlotState {
    pub(crate) leadership: Leadership,
    pub(crate) repair: Repair,
    pub(crate) gate: Gate,
    /// The keys whose whole values were sent to replicas that are not in sync, so that deltas may follow.
    pub(crate) priming: Unhashed<Option<Box<Priming>>>,
    pub(crate) follower: Follower,
    pub(crate) learners: Learners,
    /// When an owner compares the copies again.
    pub(crate) compare_at: Option<Duration>,
    /// The turn of this slot in the repair after a loss. New replicas get no older records before that time.
    pub(crate) repair_at: Option<Duration>,
}

/// The way in which another host fails.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Loss {
    /// The path to it has ended. The host may still be there.
    Link,
    /// It has missed a deadline of progress.
    Stall,
    /// It answers, and stores no records.
    Refusal,
}

/// The record and the hard state that the disk has to have before a slot can go on.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct DiskWait {
    pub(crate) lsn: Lsn,
    pub(crate) ticket: u64,
}

impl DiskWait {
    /// Any progress of the disk ends this wait.
    const NEXT: Self = Self {
        lsn: Lsn(0),
        ticket: 0,
    };

    /// A wait that ends no later than either.
    pub(crate) fn or(self, other: Self) -> Self {
        Self {
            lsn: self.lsn.min(other.lsn),
            ticket: self.ticket.min(other.ticket),
        }
    }
}

impl SlotState {
    /// The host that this one follows.
    #[must_use]
    pub fn followed(&self) -> Option<&NodeName> {
        self.follower.followed()
    }

    /// The requests whose answers wait for this host's disk.
    pub fn owed(&self) -> impl Iterator<Item = ReplyTo> {
        self.follower.deferred().map(|(_, to)| to)
    }

    /// Whether this host waits for an answer with this number.
    #[must_use]
    pub fn is_awaited(&self, from: &NodeName, exchange: u32) -> bool {
        let session = self.repair.session(from);
        self.follower.is_awaited(from, exchange)
            || session.is_some_and(|it| it.exchange.0 == exchange)
    }

    /// Whether this host has had all records, and has been sent every write since.
    #[must_use]
    pub const fn is_live(&self) -> bool {
        self.follower.is_live
    }

    /// The other hosts that get the writes: the replicas, the rest of the group, and the learners.
    pub(crate) fn targets(&self, slot: Slot, host: &Host) -> Arc<[NodeName]> {
        let mut targets = host.placement.replicas(slot);
        let members = self
            .leadership
            .group()
            .into_iter()
            .flat_map(Group::write_targets);
        for other in members.chain(self.learners.hosts()) {
            if other != host.name() && !targets.contains(other) {
                targets = targets.iter().chain([other]).cloned().collect();
            }
        }
        targets
    }

    /// Whether no other host has a part in the slot, apart from the replicas.
    fn is_private(&self) -> bool {
        self.learners.is_empty()
            && self
                .leadership
                .group()
                .is_none_or(|it| it.membership.group.len() == 1)
    }

    /// Whether all replicas are in sync and in the group, and no other host may have newer records.
    pub(crate) fn is_in_sync(&self, replicas: &[NodeName], committed: Lsn) -> bool {
        // A session that does not push only fetches, from a host that may have newer records.
        let is_asking = self.repair.sessions.iter().any(|it| !it.pushes)
            || !self.repair.has_committed(committed);
        let has_membership = self
            .leadership
            .group()
            .is_none_or(|it| it.is_settled(replicas));
        self.leadership.is_known()
            && !is_asking
            && has_membership
            && replicas.iter().all(|it| self.repair.is_in_sync(it))
    }

    /// The progress of this host's disk for which a step waits, if any does.
    pub(crate) fn disk_wait(&self, committed: Lsn) -> Option<DiskWait> {
        let membership = self.leadership.group().and_then(Group::ticket);
        let waits = [
            self.follower.disk_wait(),
            self.repair.is_waiting(committed).then_some(DiskWait::NEXT),
            membership.map(|ticket| DiskWait {
                ticket,
                ..DiskWait::NEXT
            }),
        ];
        waits.into_iter().flatten().reduce(DiskWait::or)
    }

    /// Whether nothing is in progress: this host serves or follows, and no host waits for another.
    pub(crate) fn is_at_rest(&self, stream: &Stream) -> bool {
        let leadership = &self.leadership;
        let is_settled = match leadership.group() {
            Some(group) => group.is_settled(&[]),
            None => leadership.is_replica() && leadership.catch_up().is_none(),
        };
        is_settled
            && stream.is_empty()
            && !self.gate.is_closed()
            && self.repair.sessions.is_empty()
            && self.learners.is_empty()
            && self.follower.asked().is_none()
            && self.owed().next().is_none()
    }

    /// Whether clients may wait for the slot's sessions, which then bypass the pace and `repair_rate`.
    pub(crate) fn is_urgent(&self, stream: &Stream) -> bool {
        !self.leadership.is_known()
            || !stream.is_empty()
            || self.gate.is_closed()
            || self.learners.lack_records()
    }

    /// Whether a change of the ring may give this slot work. A replica without any timer counts too, because it plans
    /// its first offer only once the ring has other hosts.
    fn is_of_interest(&self) -> bool {
        self.leadership.has_duty() || self.follower.next_due().is_none()
    }

    /// Whether this host at most keeps a copy, and need not hand it over.
    pub(crate) fn is_passive(&self) -> bool {
        !self.leadership.has_duty() && !self.follower.debt.to_group
    }

    /// Whether this host has no part in the slot, apart from a planned offer.
    pub(crate) fn is_idle(&self) -> bool {
        !self.is_of_interest()
            && self.followed().is_none()
            && self.owed().next().is_none()
            && self.learners.is_empty()
    }

    /// The hosts that owe answers, apart from those to writes.
    pub(crate) fn asked(&self) -> impl Iterator<Item = &NodeName> + Clone {
        let sessions = self.repair.sessions.iter().filter(|it| it.is_asking());
        let members = self.leadership.group().map(Group::awaited);
        let members = members.into_iter().flatten().map(|(it, _)| it);
        let source = self.leadership.catch_up().and_then(|it| it.asked());
        let others = sessions.map(|it| &it.host).chain(members);
        others.chain(source).chain(self.follower.asked())
    }

    /// Whether the loss of a host may change anything, apart from the requests in progress.
    pub(crate) fn depends_on(&self, host: &NodeName) -> bool {
        self.followed() == Some(host)
            || self.repair.session(host).is_some()
            || self.repair.is_in_sync(host)
            || self.leadership.is_claiming() && self.repair.has_merged(host, None)
            || self.learners.contains(host)
            || self.leadership.group().is_some_and(|it| it.involves(host))
            || self
                .leadership
                .catch_up()
                .is_some_and(|it| it.source == *host)
            || self.follower.deferred().any(|(it, _)| it == host)
    }

    /// When there is something to do next, apart from the timeouts of writes.
    pub(crate) fn next_due(&self, host: &Host, now: Duration) -> Option<Duration> {
        let times = [
            self.leadership.next_due(host),
            self.repair.next_due(host, now),
            self.follower.next_due(),
            self.learners.next_due(),
            self.gate.next_due(),
            self.compare_at,
            self.repair_at,
        ];
        times.into_iter().flatten().min()
    }

    /// Lets each machine take its next step, after an input or a timer.
    ///
    /// The phases follow a host's way through its roles: an old term ends, a replica claims, a claimant wins, and an
    /// owner leads. So one call goes as far as it can without an answer. Work that a phase leaves for an earlier one
    /// waits for the next step, so an input, a timer or the scheduler has to cause one.
    pub(crate) fn advance(&mut self, cx: &mut Context<'_>) {
        // The cached route follows from the state that this step may change.
        cx.stream.route.0 = None;
        self.learners.expire(cx.now.mono);
        self.repair_at.take_if(|at| *at <= cx.now.mono);
        // A deferred answer can make this copy whole, which a claim in this step has to count.
        self.follower.flush(cx);

        self.end_term_if_due(cx);
        if self.leadership.is_replica() {
            self.try_claim(cx);
        }
        // Most sessions end with an answer. One that `unblock` ends gets no further answer, so it has to go before the
        // claim looks whether sessions are left. Otherwise the claim would wait for a step that nothing causes.
        if !self.repair.sessions.is_empty() {
            self.repair.unblock(self.sending(cx.stream, cx.host), cx);
            self.end_sessions(cx);
        }
        if self.leadership.is_claiming() {
            self.advance_claim(cx);
        }
        if self.leadership.is_leading() {
            self.lead(cx);
        } else if self.leadership.is_replica() {
            self.follower.plan(self.is_meant(), cx);
        }
        // The phases above only queue their comparisons, so that all of them ask for credit together. A comparison that
        // is queued after this point would wait for another step, and the copies could stay different.
        if !self.repair.sessions.is_empty() {
            self.start_sessions(cx);
        }
        // A hand-over waits for an empty stream and a learner in sync, and `lead` may just have brought about both.
        let was_closed = self.gate.is_closed();
        self.hand_over(cx);
        if self.gate.is_closed() != was_closed {
            // `lead` may have cached a route with the gate's former state.
            cx.stream.route.0 = None;
        }
        self.assert_role(cx);
    }

    /// Ends this host's term or claim if it cannot go on, and perhaps claims again.
    fn end_term_if_due(&mut self, cx: &mut Context<'_>) {
        if !self.leadership.is_replica() && !cx.protocol().continues(self.leadership.protocol) {
            // With requests in progress this only drains the gate, which a later step finds drained.
            self.claim_again(cx);
        }
        if self.gate.is_drained(cx) {
            self.stop(cx);
        }
        // A host that has just stopped has neither doubt to retry nor a group, so it claims only if it is meant to.
        if self.leadership.should_retry_claim(cx) || self.lacks_majority(cx.host) {
            self.reclaim(cx);
        }
        // This is last, because a stop above would reopen the gate that it closes, and a claim that has just begun
        // would never end on a hanging disk.
        if cx.host.gives_up_slots() {
            self.step_aside(cx);
        }
    }

    fn start_sessions(&mut self, cx: &mut Context<'_>) {
        // A session's first request depends on whether its host was told that it is in sync, and `lead` may just have
        // told it.
        let group = self.leadership.group();
        self.repair
            .rely_on(|host| group.is_some_and(|it| it.relies_on(host)));
        self.repair
            .start_queued(self.sending(cx.stream, cx.host), cx);
    }

    /// Each machine has state only in the roles that use it.
    fn assert_role(&self, cx: &Context<'_>) {
        let is_replica = self.leadership.is_replica();
        assert!(
            is_replica || self.followed().is_none(),
            "only a replica follows"
        );
        assert!(
            !is_replica || self.repair.sessions.is_empty(),
            "a replica has no sessions"
        );
        assert!(
            self.leadership.is_leading()
                || cx.stream.is_empty()
                || planted::takes(Shortcut::ValueOutlivesTerm),
            "only a leader has requests"
        );
    }

    /// Tells the learners that have the records to claim. An owner first gives its writes a `reach_timeout` to end,
    /// and takes no more until the claim has had its time.
    fn hand_over(&mut self, cx: &mut Context<'_>) {
        let (is_complete, repair) = (self.leadership.is_complete(), &self.repair);
        // A host without a complete copy has nothing to send, so a learner need not wait for it. One that needs a
        // deputy does wait, because it has asked this host to get the records and to serve.
        let has_records = |host: &NodeName, needs_deputy: bool| match is_complete {
            true => repair.is_in_sync(host),
            false => !needs_deputy,
        };
        let is_over = cx.is_due(self.gate.yields_until);
        if !self.learners.has_ready(has_records) {
            if is_over {
                // The gate opens again, unless a released learner is still busy claiming other slots. Its late claim
                // would leave the outcomes of new writes unknown.
                let is_busy = |it| cx.host.claimants.is_claiming(it, cx.now.mono);
                let is_coming = self.learners.released().any(is_busy);
                self.gate.yields_until = is_coming.then(|| cx.now.mono + HAND_OVER_PAUSE);
            }
            return;
        }
        // The gate yields twice for `reach_timeout`: first for the requests in progress, and from the release on for
        // the learner's claim. Requests that outlast the first wait do not hold the learner up.
        let may_release = cx.stream.is_empty() || is_over;
        if self.leadership.is_leading() && (may_release || self.gate.yields_until.is_none()) {
            let until = cx.now.mono + cx.host.config.reach_timeout;
            self.gate.yields_until = Some(until);
        }
        if may_release {
            let term = self.leadership.term;
            self.learners
                .release(has_records, term, cx.host, cx.now.mono);
        }
    }

    /// This host's disk is full or hangs. It lets the next host of the group serve, if enough of them
    /// can write.
    fn step_aside(&mut self, cx: &mut Context<'_>) {
        let Some(deputy) = self.choose_deputy(cx) else {
            return;
        };
        // A full disk lets the requests in progress end first. With a hanging disk they would not end, so this host
        // stops at once, and the outcomes of the writes stay unknown.
        if (cx.stream.is_empty() || cx.host.hang.is_aside()) && cx.admit(Work::Urgent, [&deputy]) {
            self.stop(cx);
            self.learners.refer(&deputy, cx.host);
            self.leadership.ask_deputy(Some(&deputy), cx);
        } else {
            // Writes wait for the deputy, instead of failing here.
            let until = cx.now.mono + cx.host.config.reach_timeout;
            self.gate.yields_until = Some(until);
        }
    }

    /// The next host of the group that can write and is still in the ring. It is `None` if too few hosts can write to
    /// serve the slot without this one.
    fn choose_deputy(&self, cx: &Context<'_>) -> Option<NodeName> {
        let host = &*cx.host;
        let group = match self.leadership.group() {
            Some(group) => &group.membership.group,
            // A claim on a full disk fails by itself, but one on a hanging disk would never end.
            None => {
                &self
                    .leadership
                    .evidence()
                    .filter(|_| host.hang.is_aside())?
                    .newest()?
                    .group
            }
        };
        let is_able = |it: &&NodeName| {
            host.room.is_writable(it) && group.contains(it) && !host.reach.is_away(cx.slot, it)
        };
        let able = || host.placement.hosts_after(cx.slot).filter(is_able);
        let deputy = able().find(|it| !host.left.contains(it))?;
        host.are_enough(able().count(), group.len())
            .then(|| deputy.clone())
    }

    /// Whether the ring names this host, or a learner has asked it to be its deputy.
    fn is_meant(&self) -> bool {
        self.leadership.is_named || self.learners.need_deputy()
    }

    /// Whether this host leads a group whose majority it needs and cannot reach.
    pub(crate) fn lacks_majority(&self, host: &Host) -> bool {
        let group = self
            .leadership
            .group()
            .filter(|_| host.protocol().writes_need_majority());
        group.is_some_and(|it| !it.is_majority(host.name(), |it| !host.reach.is_lost(it)))
    }

    /// Takes a replica's next step towards serving, if it is meant to serve.
    fn try_claim(&mut self, cx: &mut Context<'_>) {
        if !self.is_meant() {
            return self.leadership.resign();
        }
        // The claim waits for the pause after a refusal, for the followed host's answer whether it still serves, and
        // for the rings to merge after a partition.
        if self.leadership.due.is_some() || self.follower.is_checking() || cx.host.is_merging {
            return;
        }
        if self.followed().is_some()
            && self
                .follower
                .nearer_than(cx.host.placement.own_distance(cx.slot))
                .is_some()
        {
            // The followed host is nearer to the slot, although the ring does not list it yet, or no longer. The other
            // replicas would refuse a claim while it serves, so this host asks it first.
            return self.follower.check(cx);
        }
        // Another host may serve the slot. Then even a host with all records catches up, so that the other one can
        // finish its writes. A deputy does not, because the named host has left the slot to it.
        let has_rival = !self.is_live() || self.followed().is_some() || self.leadership.has_rival;
        let may_lag = cx.protocol().logs_memberships() && has_rival && !self.learners.need_deputy();
        let is_behind = may_lag || self.leadership.catch_up().is_some();
        if !is_behind || !self.leadership.must_catch_up(self.follower.followed(), cx) {
            self.claim(cx);
        }
    }

    fn claim(&mut self, cx: &mut Context<'_>) {
        assert!(
            self.leadership.is_replica(),
            "the last term ends before a claim begins"
        );
        // The claimant's own answer needs no digest.
        if self
            .leadership
            .claim(self.follower.holding(0, cx), &mut self.repair, cx)
        {
            // From here on, no record of the former owner may change the copy that the claim compares.
            self.follower.unfollow();
            self.follower.has_led = cx.protocol().logs_memberships();
            cx.tip.lose();
            // A learner is nearer to the slot, so the claim does not ask it as a successor. But one that needs a
            // deputy may have the slot's only membership.
            for host in self.learners.hosts() {
                if self.repair.session(host).is_none() {
                    self.leadership.ask(host, &mut self.repair, cx);
                }
            }
            // The claim's requests leave at once, but it does not end before the disk has this host's own records. Its
            // rank can grow until then, so the choice of a copy reads it again.
            if cx.protocol().logs_memberships() {
                self.repair.wait_for_disk(cx);
            }
        }
    }

    /// Claims the slot anew. A host that the ring does not name does so too, because no other host may know where the
    /// records are.
    fn reclaim(&mut self, cx: &mut Context<'_>) {
        self.stop(cx);
        self.claim(cx);
    }

    /// Claims the slot anew. With requests in progress, it stops after them, and claims if it is still meant to serve.
    fn claim_again(&mut self, cx: &mut Context<'_>) {
        match cx.stream.is_empty() {
            true => self.reclaim(cx),
            false => self.gate.drain(cx),
        }
    }

    /// Claims the slot anew, and also asks this host. With ranks, only a claim takes records of
    /// other copies.
    pub(crate) fn claim_with(&mut self, host: &NodeName, cx: &mut Context<'_>) {
        cx.host.reminding.insert(host.clone());
        let peer = cx.host.outbox.senders.find(host);
        let queue = cx.stream.queue();
        let others = queue.and_then(|it| it.quorum.count(|other| Some(*other) != peer));
        if others.is_some_and(|it| it >= cx.host.config.write_quorum) {
            // The writes in flight can end without that host, and no rival waits for the slot. So they keep their
            // deadline of progress. With less time, a slow disk would leave their outcomes unknown.
            self.gate.drain_within(cx.host.urgent_timeout(), cx);
        } else {
            self.claim_again(cx);
        }
    }

    fn advance_claim(&mut self, cx: &mut Context<'_>) {
        if !self.leadership.advance_claim(&mut self.repair, cx) {
            return self.back_off(cx);
        }
        if self.leadership.is_claiming() {
            return;
        }
        let (targets, group) = (self.targets(cx.slot, cx.host), self.leadership.group());
        // Hosts whose copies were equal in the claim are in sync without a comparison. A substitute's copy of an empty
        // slot is equal too, but in sync it would replace a host that is about to return.
        let may_count = |other: &NodeName| {
            group.is_some()
                && targets.contains(other)
                && (has_part(other, group, &self.learners)
                    || !cx.host.placement.is_substitute(cx.slot, other))
        };
        self.repair.end_claim(may_count, cx);
        open_stream(self.leadership.start_stamp, cx);
    }

    /// Takes an owner's step. The group follows from the sessions that have ended, new sessions from the group, and the
    /// answers to clients from both.
    fn lead(&mut self, cx: &mut Context<'_>) {
        self.leadership.plan_reminder(cx);
        if self.compare_at.is_none() && cx.host.placement.has_others() {
            self.compare_at = Some(cx.next_comparison(1));
        }
        // The copy of a slot in doubt may lack records, so it must not be sent to other hosts.
        if self.leadership.is_complete() {
            self.end_sessions(cx);
            // The group decides which hosts need a comparison, and whether one may begin yet. In the other order, a
            // comparison could wait for a step that nothing causes, and the slot would never be served.
            self.advance_group(cx);
            self.advance_repair(cx);
            // A session that ends at once can put a host in sync, and no answer would cause another step.
            if self.end_sessions(cx) {
                return self.lead(cx);
            }
        }
        // This caches the route, so it is last. An earlier route would not match the group after the steps above.
        if !cx.stream.is_empty() {
            self.answer_requests(cx);
        }
    }

    /// Tells the hosts that are in sync so, and changes the membership.
    fn advance_group(&mut self, cx: &mut Context<'_>) {
        let position = self
            .leadership
            .protocol
            .checks_gaps()
            .then(|| cx.stream.position());
        let (stamps, learners) = ((cx.stream.bound(), position), &self.learners);
        if let Some(group) = self.leadership.group_mut() {
            group.advance(&self.repair, stamps, |it| learners.contains(it), cx);
            if group.is_open {
                self.follower.is_live = true;
            }
        }
    }

    /// Queues a comparison for each host that gets the writes and may lack records, unless it can wait.
    fn advance_repair(&mut self, cx: &mut Context<'_>) {
        let (slot, learners) = (cx.slot, &self.learners);
        let sending = self.sending(cx.stream, cx.host);
        let (targets, group) = (self.targets(slot, cx.host), self.leadership.group());
        // A comparison may make the other host set its stale copy aside, so the disk has to have this host's first
        // membership before one begins.
        if group.is_some_and(|it| it.ticket().is_some() && !it.is_open) {
            return;
        }
        // The founder of a ring would build the groups of all empty slots, only to hand them over to the hosts that are
        // about to claim them.
        let is_passing = !self.leadership.is_named
            && group.is_some_and(|it| it.membership.group.len() == 1)
            && cx.host.claimants.expects_claims(cx.now.mono)
            && !cx.copies.has_records(slot);
        let may_wait = |other: &NodeName, cx: &Context<'_>| {
            // A write that has missed the host may need it for its quorum, and can reach it only through a repair.
            let is_needed = cx
                .stream
                .queue()
                .is_some_and(|it| it.has_missed(cx.host.outbox.senders.find(other)))
                || has_part(other, group, learners);
            // A comparison waits for a change of the host's membership. A learner with an equal copy needs none,
            // because this step releases it. A host that is not needed waits for the slot's turn, and a substitute
            // until the missing host is given up.
            group.is_some_and(|it| it.is_busy_with(other))
                || learners.lack_of(other) == Some(Lack::Nothing) && cx.stream.is_empty()
                || !is_needed
                    && (is_passing
                        || self.repair_at.is_some()
                        || cx.host.placement.is_substitute(slot, other))
        };
        self.repair.advance(&targets, may_wait, sending, cx);
    }

    /// Judges the requests in progress by the present group, in which other hosts may count by now.
    fn answer_requests(&mut self, cx: &mut Context<'_>) {
        let quorum = self.renew_route(cx.slot, cx.stream, cx.host).read_quorum;
        cx.stream.answer(cx.copies.committed(), &mut cx.host.outbox);
        if cx.stream.reads > 0 {
            cx.host.rounds.note_time(cx.now.mono);
            cx.host.rounds.move_reads(cx.slot, Some(quorum));
        }
    }

    /// Removes the sessions that have ended, and returns whether there were any. A session that has pushed records also
    /// confirms the writes in flight that it covers.
    fn end_sessions(&mut self, cx: &mut Context<'_>) -> bool {
        let mut has_ended = false;
        while let Some(session) = self.repair.poll_done(cx) {
            has_ended = true;
            if session.pushes
                && let Some(queue) = cx.stream.queue_mut()
            {
                queue.set_deliveries(
                    cx.host.outbox.senders.id(&session.host),
                    session.covers,
                    Delivery::Stored,
                );
            }
        }
        has_ended
    }

    /// The values that the requests of sessions take from the other machines.
    pub(crate) fn sending(&self, stream: &Stream, host: &Host) -> Sending {
        Sending {
            owner_term: self.leadership.owner_term(stream.bound(), host),
            position: stream.position(),
            is_urgent: self.is_urgent(stream),
        }
    }

    /// Becomes a replica. The outcomes of the writes in progress are unknown.
    pub(crate) fn stop(&mut self, cx: &mut Context<'_>) {
        self.end_term(cx.slot, cx.stream, cx.host);
    }

    fn end_term(&mut self, slot: Slot, stream: &mut Stream, host: &mut Host) {
        self.leadership.stop();
        self.repair.reset();
        stream.close(&mut host.outbox);
        // The held reads have values of this term, which a round of a later term must not confirm. So they are refused.
        if !planted::takes(Shortcut::ValueOutlivesTerm) && std::mem::take(&mut stream.reads) > 0 {
            host.rounds.move_reads(slot, None);
        }
        // A late refusal of one of this term's writes must not count against a replica in the next term.
        self.gate = Gate::after(host.outbox.number);
        self.priming.0 = None;
        self.compare_at = None;
    }

    /// Stops, and claims again after a pause.
    fn back_off(&mut self, cx: &mut Context<'_>) {
        self.stop(cx);
        self.leadership.postpone(cx.now.mono);
        if cx.host.stays_away() {
            // A claim needs the disk too. The catch-up asks another host to serve instead.
            self.leadership.catch_up_first();
        }
    }

    /// Leaves the slot to another host.
    fn resign(&mut self, cx: &mut Context<'_>) {
        self.stop(cx);
        self.step_down(cx.host, cx.now.mono);
    }

    /// Gives up the wish to serve, and releases the learners, which would otherwise wait for records that never come.
    fn step_down(&mut self, host: &mut Host, now: Duration) {
        self.leadership.resign();
        std::mem::take(&mut self.learners).release(|_, _| true, self.leadership.term, host, now);
    }

    /// This host leaves the ring. It stops serving, and notes which hand-overs it has to finish before it may end.
    pub(crate) fn leave(
        &mut self,
        slot: Slot,
        stream: &mut Stream,
        host: &mut Host,
        copies: &dyn Copies,
        now: Duration,
    ) {
        let was_leading = self.leadership.is_leading();
        self.end_term(slot, stream, host);
        self.step_down(host, now);
        self.leadership.set_named(false, now);
        self.follower.unfollow();
        let is_member = host.protocol().logs_memberships() && copies.hard_state(slot).is_member();
        // A record on its way to the disk may belong to this slot, and the next owner may need a membership even
        // without records.
        let is_needed =
            copies.committed() < copies.appended() || copies.has_records(slot) || is_member;
        let debt = Debt {
            to_owner: was_leading && is_needed,
            to_group: is_needed,
        };
        self.follower.owe(debt, now);
    }

    /// Another host leaves the ring. It serves nothing any more, but still hands over records.
    pub(crate) fn handle_leaving(&mut self, host: &NodeName, cx: &mut Context<'_>) {
        if self.followed() == Some(host) {
            self.follower.unfollow();
        }
        self.learners.remove(host);
        self.leadership.hear_source(host, |_| false);
        if self.leadership.is_claiming() && self.repair.session(host).is_none() {
            self.leadership.ask(host, &mut self.repair, cx);
        } else if self.leadership.is_complete() && !cx.protocol().logs_memberships() {
            // Without memberships, the owner fetches the leaver's records, and does not wait for its offer.
            self.repair.distrust(host);
            self.repair.abort(host);
            self.repair.take_newer(host, cx);
        }
    }

    /// Goes on without a host. If the host has only refused records, it keeps its other parts in the slot.
    pub(crate) fn lose(&mut self, host: &NodeName, loss: Loss, cx: &mut Context<'_>) {
        self.repair.distrust(host);
        let peer = cx.host.outbox.senders.find(host);
        if let Some(queue) = cx.stream.queue_mut() {
            if let Some(peer) = peer {
                queue.set_deliveries(peer, Lsn(u64::MAX), Delivery::Missed);
            }
            // The other hosts get their full time to answer again.
            queue.extend_waits(Duration::MAX, cx.now.mono);
        }
        // The host may miss writes from now on, so it needs the base of each delta again.
        self.priming
            .0
            .take_if(|it| !it.retain(|other| Some(*other) != peer));
        if loss == Loss::Refusal {
            // The host still hands over its records, so only a session that sends it some has to end.
            if self.leadership.is_leading() && self.repair.session(host).is_some_and(|it| it.pushes)
            {
                self.repair.abort(host);
            }
            return self
                .leadership
                .group_mut()
                .into_iter()
                .for_each(|it| it.distrust(host));
        }
        if self.followed() == Some(host) {
            self.follower.unfollow();
        }
        // Perhaps only this host's link to the claimant has broken. The claimant is told to claim again, or it would
        // serve in the end without this copy. After a stall the links are whole, and the waiting answer still arrives.
        if loss == Loss::Link {
            self.follower.refuse_claims(host, cx.host);
        }
        self.learners.remove(host);
        self.leadership.hear_source(host, |it| it.move_on(None, cx));
        self.abort_session(host, loss == Loss::Link, cx);
        // The claim has counted on this host, which is lost before it has confirmed the first membership.
        if self.leadership.group_mut().is_some_and(|it| !it.lose(host)) {
            self.reclaim(cx);
        }
    }

    /// Ends the session with a host, whose answer to a claim then no longer counts. If it `may_repeat`, the claim asks
    /// that host once more.
    fn abort_session(&mut self, host: &NodeName, may_repeat: bool, cx: &mut Context<'_>) {
        if let Some(session) = self.repair.abort(host) {
            self.leadership.discard_answer(host);
            if may_repeat && !session.is_repeated {
                self.leadership.ask_again(host, &mut self.repair, cx);
            }
        }
    }

    /// The log has dropped the records after `kept`.
    pub(crate) fn handle_dropped(&mut self, kept: Lsn, cx: &mut Context<'_>) {
        self.follower.handle_dropped(kept, cx);
        let has_lost_writes = cx.stream.handle_dropped(kept);
        // The replicas may have the lost writes, and the next ones would get the same ranks.
        let has_forked = has_lost_writes
            && self.leadership.protocol.ranks_copies()
            && !planted::takes(Shortcut::GoesOnAfterDrop);
        if self.repair.handle_dropped(kept, has_lost_writes) || has_forked {
            // A new claim begins a new term, and fetches the dropped records of other hosts again.
            self.back_off(cx);
        }
    }

    /// This shard has not run for so long that the others may have gone on without it.
    pub(crate) fn handle_pause(&mut self, cx: &mut Context<'_>) {
        if !self.leadership.is_replica() {
            self.stop(cx);
        } else if self.is_live() {
            self.follower.offer_by(cx.now.mono + RETRY);
        }
        self.follower.lapse(cx.tip);
    }

    /// Other hosts have taken this one for down. The requests in progress get time to end, in case no claim has
    /// followed.
    pub(crate) fn handle_given_up(&mut self, cx: &mut Context<'_>) {
        if cx.host.is_unreliable() && self.leadership.has_duty() {
            // An interrupted claim would begin again at once. The catch-up asks another host to serve instead.
            self.leadership.catch_up_first();
        }
        if cx.stream.is_empty() {
            return self.handle_pause(cx);
        }
        // Only an owner has requests. It catches up before it serves again, because it expects a rival from now on.
        self.give_way(cx);
    }

    /// Stops once the requests in progress are answered, because another host has probably served the slot meanwhile.
    pub(crate) fn give_way(&mut self, cx: &mut Context<'_>) {
        self.leadership.expect_rival();
        self.gate.drain(cx);
    }

    /// The ring begins to keep memberships. An owner logs one for each slot that it serves, and a founder for all
    /// slots. `founding` is the origin of the new ring, if this host founds it.
    pub(crate) fn begin_memberships(
        &mut self,
        founding: Option<u64>,
        start_stamp: u64,
        cx: &mut Context<'_>,
    ) {
        if self.leadership.is_leading() || founding.is_some() {
            self.leadership.found(founding.unwrap_or_default(), cx);
            self.repair.reset();
            open_stream(start_stamp, cx);
            // A founder has all records. Its next step would note that, but with ranks a claim comes first. That claim
            // would ask each host that joins meanwhile, for all slots and without credit.
            self.follower.is_live |= founding.is_some() && self.leadership.is_known();
        }
        // The claim has begun without a term, so it has to begin again.
        if self.leadership.is_claiming() {
            self.stop(cx);
        }
    }

    /// The ring has given way to one without memberships.
    pub(crate) fn end_memberships(&mut self, cx: &mut Context<'_>) {
        self.learners = Learners::default();
        self.follower.has_led = false;
        self.resign(cx);
        self.follower.lapse(cx.tip);
    }

    /// The hosts that have missed a deadline of progress. One that answers other requests is busy, and
    /// gets more time. To go on without it would change all its groups, and make the ring busier still.
    pub(crate) fn stalled(&self, cx: &mut Context<'_>) -> Vec<NodeName> {
        let (host, now) = (&*cx.host, cx.now.mono);
        let mut stalled = Vec::new();
        if let Some(queue) = cx.stream.queue_mut()
            && let Some(since) = now.checked_sub(host.urgent_timeout())
        {
            stalled = if host.protocol().writes_need_majority() {
                self.targets(cx.slot, host)
            } else {
                host.placement.replicas(cx.slot)
            }
            .to_vec();
            let senders = &host.outbox.senders;
            stalled.retain(|it| {
                !host.reach.is_away(cx.slot, it)
                    && queue.is_silent(senders.find(it), since, senders)
            });
            // No host in reach is to blame for the late writes. They begin a new wait, or they would be due at every
            // run of the timers.
            if stalled.is_empty() {
                queue.extend_waits(since, now);
            }
        }
        // A late host that has answered nothing lately has stalled at once. A busy one gets a further `timeout`.
        let lately = now.saturating_sub(host.urgent_timeout());
        let late = self
            .overdue(host, now)
            .filter(|it| !host.reach.has_answered(it, lately));
        stalled.extend(
            late.chain(self.overdue(host, now.saturating_sub(host.timeout())))
                .cloned(),
        );
        stalled
    }

    /// The hosts whose answers were due by this time, apart from those to writes.
    fn overdue<'a>(&'a self, host: &'a Host, at: Duration) -> impl Iterator<Item = &'a NodeName> {
        let sessions = self
            .repair
            .sessions
            .iter()
            .filter(move |it| it.until(host).is_some_and(|until| until <= at));
        let members = self.leadership.group().into_iter().flat_map(Group::awaited);
        let members = members.filter(move |(_, since)| *since + host.timeout() <= at);
        let source = self.leadership.catch_up().and_then(|it| it.silent(at));
        let others = sessions.map(|it| &it.host).chain(members.map(|(it, _)| it));
        others.chain(source).chain(self.follower.silent(at))
    }

    /// Handles the timers that are due: it reminds the named host to claim, offers the copy, or compares the copies.
    pub(crate) fn handle_timeout(&mut self, cx: &mut Context<'_>) {
        // A reminder tells the named host to claim a slot that this one still serves. If it crosses that host's claim,
        // the host starts over. So none is sent while a learner catches up, or while the claims after the forming of
        // the ring are coming.
        let may_remind = self.learners.is_empty()
            && !cx.host.claimants.expects_claims(cx.now.mono)
            && !planted::is(Bug::NoReminder);
        // A host that is claiming other slots gets no reminder either. The claims of other hosts do not count, or many
        // joiners would come one by one.
        let is_claiming = |cx: &Context<'_>| {
            self.follower
                .peek_nearest(cx)
                .is_some_and(|it| cx.host.claimants.is_claiming(it, cx.now.mono))
        };
        // A host that this one knows only by a referral may serve already, and claims only when reminded.
        let is_referred = self.leadership.has_doubt() && self.follower.nearest.is_some();
        if self.leadership.handle_timeout(cx)
            && may_remind
            && (is_referred || !is_claiming(cx))
            && let Some(host) = self.follower.nearest(cx)
        {
            cx.ask(&host, None, Request::Remind);
        }
        self.follower
            .handle_timeout(self.is_meant() || !self.leadership.is_replica(), cx);
        if self.compare_at.take_if(|at| *at <= cx.now.mono).is_none() {
            return;
        }
        // A slot in doubt must not send its copy to other hosts, so it uses the interval for another claim.
        if !self.leadership.is_complete() {
            return self.reclaim(cx);
        }
        for host in self.targets(cx.slot, cx.host).iter() {
            let may_wait =
                !self.repair.is_in_sync(host) && cx.host.placement.is_substitute(cx.slot, host);
            if !cx.host.reach.is_away(cx.slot, host) && !may_wait {
                self.repair.bring_in_sync(host, cx);
            }
        }
    }
}

/// Whether a host needs all records now, even if it is a replica only as a substitute.
fn has_part(host: &NodeName, group: Option<&Group>, learners: &Learners) -> bool {
    learners.contains(host) || group.is_some_and(|it| it.involves(host))
}

/// Begins the stamps of a new term above `start_stamp`, and lets this host's own log have their first bound.
fn open_stream(start_stamp: u64, cx: &mut Context<'_>) {
    if cx.protocol().bounds_stamps() {
        cx.stream.open(start_stamp);
        cx.copies.observe(cx.stream.bound());
    }
}
