//! The part of a host that keeps a copy of a slot for another one: it stores the records and memberships
//! of the host that it follows, asks whether its copy is still needed, and hands it over when it
//! leaves the ring.
//!
//! The owner counts on this host's answers as durable, so they wait in `deferred` until the disk has what they confirm.
//! An *offer* describes the copy to the followed host, and only the verdict `Release` lets this host drop it as surplus.
//! A *check* is an offer that finds out whether that host still serves. The hard state's `mark` is its newest membership.

use std::collections::VecDeque;
use std::time::Duration;

use proto::id::Id;
use proto::membership::{Membership, Term};
use proto::message::ReplyTo;
use proto::message::copies::Copied;
use proto::message::copies::{CopyInfo, Request, Response};
use proto::message::group::{CopyState, Holding};
use proto::peer::{NodeName, Peer};
use proto::planted::{self, Bug, Shortcut};
use proto::rank::{Rank, RankState};
use storage::shard::Intake;
use storage::store::copied::record_of;
use storage::store::record::Record;
use storage::wal::names::Lsn;

use super::DiskWait;
use crate::host::Host;
use crate::host::context::Context;
use crate::host::reach::{HAND_OVER_PAUSE, RETRY};
use crate::host::scheduler::Work;
use crate::output::Output;
use crate::repair::{floors, mirror};
use crate::rules::ranked::{self, Tip};
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Follower {
    /// The host whose records this one stores, and its distance from the slot.
    followed: Option<(NodeName, Id)>,
    /// The host that is nearest to the slot, if another host has named it.
    pub(crate) nearest: Option<NodeName>,
    /// Whether this host has had all records, and has been sent every write since.
    pub(crate) is_live: bool,
    /// Whether this host has claimed the slot, and no later owner is known to have its records.
    pub(crate) has_led: bool,
    /// The term in which it has last shown its copy, unless it may have missed a record since.
    shown_in: Option<Term>,
    /// Grows whenever an earlier answer to an offer becomes void.
    exchange: Unhashed<u32>,
    open: OpenQuestions,
    /// When the followed host counts as stalled, if it owes an answer.
    answer_by: Duration,
    /// The slot is not claimed before this time, because the followed host was asked.
    checked_until: Option<Duration>,
    next_offer: NextOffer,
    /// Whether the copy is released, and records are left to be removed.
    pub(crate) is_dropping: bool,
    pub(crate) debt: Debt,
    /// Answers that wait for this host's disk, in the order of their lsns.
    deferred: VecDeque<Deferred>,
}

/// The questions that the followed host has yet to answer. One verdict answers both.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct OpenQuestions {
    /// Does that host serve the slot?
    check: bool,
    /// Is this copy still needed?
    offer: bool,
}

/// The plan for the next offer. [`Follower::unfollow`] drops it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
struct NextOffer {
    at: Option<Duration>,
    /// The offers in a row that may have had newer records. Each doubles the pause.
    repeats: u32,
    /// Whether the offer is due, and waits for credit.
    is_queued: bool,
}

/// The hosts that may still lack records of this one, which leaves the ring.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Debt {
    /// The next owner. Even a host that only restarts waits for it.
    pub(crate) to_owner: bool,
    /// Any host that should have a copy. Only a host that leaves for good waits for those.
    pub(crate) to_group: bool,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Deferred {
    lsn: Lsn,
    /// The hard state that has to be synced first. It is 0 if the answer needs none.
    ticket: u64,
    host: NodeName,
    to: Unhashed<ReplyTo>,
    answer: Answer,
    /// The rank of the copy at `lsn`, which has to be logged first.
    rank: Option<Rank>,
}

/// An answer that has to wait until the disk has everything that was appended before.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Answer {
    Held {
        at_ms: u64,
    },
    Compared {
        digest: u64,
        at_ms: u64,
        is_foreign: bool,
    },
    Stored {
        write: Option<u64>,
    },
    MembershipLogged(Term, u32, CopyState),
}

/// The sender of a request, and where the answer goes.
pub(crate) type Requester<'a> = (&'a NodeName, ReplyTo);

impl Follower {
    pub(crate) fn followed(&self) -> Option<&NodeName> {
        self.followed.as_ref().map(|(host, _)| host)
    }

    /// The followed host, if it is nearer to the slot than `distance`.
    pub(crate) fn nearer_than(&self, distance: Option<Id>) -> Option<&NodeName> {
        let followed = self
            .followed
            .as_ref()
            .filter(|(_, it)| Some(*it) < distance);
        followed.map(|(host, _)| host)
    }

    pub(crate) fn is_awaited(&self, from: &NodeName, exchange: u32) -> bool {
        self.followed() == Some(from) && exchange == self.exchange.0
    }

    pub(crate) const fn is_checking(&self) -> bool {
        self.open.check || self.checked_until.is_some()
    }

    /// Whether no owner is known to have seen this copy.
    pub(crate) const fn is_loose(&self) -> bool {
        self.followed.is_none() || self.open.offer || self.has_led
    }

    /// Whether further records of this host change nothing here. While an offer is open, each of them
    /// has to void a late `Release`.
    pub(crate) fn is_settled(&self, host: &NodeName) -> bool {
        self.followed() == Some(host) && !self.open.check && !self.open.offer
    }

    pub(crate) fn deferred(&self) -> impl Iterator<Item = (&NodeName, ReplyTo)> {
        self.deferred.iter().map(|it| (&it.host, it.to.0))
    }

    /// The answers keep their order, so only the first one counts.
    pub(crate) fn disk_wait(&self) -> Option<DiskWait> {
        self.deferred.front().map(|first| DiskWait {
            lsn: first.lsn,
            // Its rank is logged as soon as the records are committed.
            ticket: if first.rank.is_some() {
                0
            } else {
                first.ticket
            },
        })
    }

    pub(crate) fn next_due(&self) -> Option<Duration> {
        let answer_by = self.asked().map(|_| self.answer_by);
        [self.next_offer.at, self.checked_until, answer_by]
            .into_iter()
            .flatten()
            .min()
    }

    /// The followed host, if it owes the answer to a check or an offer.
    pub(crate) fn asked(&self) -> Option<&NodeName> {
        self.followed()
            .filter(|_| self.open.check || self.open.offer)
    }

    pub(crate) fn silent(&self, now: Duration) -> Option<&NodeName> {
        self.asked().filter(|_| self.answer_by <= now)
    }

    pub(crate) fn holding(&self, digest: u64, cx: &Context<'_>) -> Holding {
        Holding {
            digest,
            hard_state: cx.hard_state().clone(),
            is_live: self.is_live,
        }
    }

    /// This host may have missed a record.
    pub(crate) const fn lapse(&mut self, tip: &mut Tip) {
        self.is_live = false;
        self.shown_in = None;
        tip.lapse();
    }

    /// Follows no host any more, and ignores the answers to earlier offers.
    pub(crate) fn unfollow(&mut self) {
        self.void_answers();
        self.followed = None;
        self.checked_until = None;
        self.next_offer = NextOffer::default();
    }

    pub(crate) const fn end_check(&mut self) {
        self.open.check = false;
        self.checked_until = None;
    }

    fn void_answers(&mut self) {
        // The odd ids belong to the sessions of a repair.
        self.exchange.0 = self.exchange.0.wrapping_add(2) % EXCHANGE_IDS;
        self.open = OpenQuestions::default();
        self.is_dropping = false;
    }

    /// Follows a host that claims the slot.
    pub(crate) fn follow_claim(&mut self, host: &NodeName, distance: Id, now: Duration) {
        if self.open.offer || self.next_offer.is_queued {
            self.offer_again(now);
        }
        let offer_at = self.next_offer.at;
        self.unfollow();
        self.followed = Some((host.clone(), distance));
        self.next_offer.at = offer_at;
    }

    /// Follows a host that sends records or compares them. Returns false if the ring allows no
    /// such virtual node.
    pub(crate) fn follow(&mut self, host: &NodeName, vnode: u16, cx: &Context<'_>) -> bool {
        let soon = cx.now.mono + RETRY;
        let Some(distance) = cx.host.placement.distance(cx.slot, host, vnode) else {
            return false;
        };
        // An offer only guesses the distance. With that guess, a further host could win a claim here.
        let before = self.followed.replace((host.clone(), distance));
        if before.is_none_or(|(it, _)| it != *host) {
            // Perhaps no other host knows of this copy, and this one stops serving before it has
            // the records.
            self.next_offer.at = Some(soon);
        } else if self.open.offer {
            self.offer_again(cx.now.mono);
        } else if self.next_offer.repeats == 0 {
            self.next_offer.at.take_if(|at| *at > soon);
        }
        self.void_answers();
        true
    }

    /// Applies records. Returns false if this host has no room for them.
    pub(crate) fn store(&mut self, records: &[Copied], cx: &mut Context<'_>) -> bool {
        let mut is_stored = true;
        // The tombstones behind a refused value make room.
        for copied in records {
            cx.copies.observe(copied.entry.version.stamp);
            if is_stored || copied.value.is_none() {
                let applied = cx
                    .copies
                    .apply(&[record_of(copied)], None, cx.slot, false, cx.now);
                is_stored &= applied.is_ok();
            }
        }
        if !is_stored {
            if planted::is(Bug::RefusalCostsMembership) {
                cx.log(|hard_state| hard_state.membership = None);
            }
            mirror::end_refused_change(cx);
            self.lapse(cx.tip);
        }
        is_stored
    }

    /// Logs a membership. A host gets its first one only when it has all records.
    ///
    /// `copy` is the owner's view of this copy: it is unseen, `Merged` if the owner needs none of its records, or in
    /// sync if it also has all of the owner's. The caller has refused older terms. A membership that a later step of
    /// the same term has overtaken is answered without being logged, and the owner ignores the answer to an old step.
    pub(crate) fn take_membership(
        &mut self,
        requester: Requester<'_>,
        mut membership: Membership,
        mut copy: CopyState,
        expected: Option<Rank>,
        cx: &mut Context<'_>,
    ) {
        let has_gap = expected.is_some_and(|it| cx.tip.has_gap(it, copy));
        let has_shown = self.shown_in == Some(membership.term) && !has_gap;
        if expected.is_some() {
            // A copy without a logged rank takes the term of its membership as one. The new membership would thus raise
            // the rank of old records, so their present rank is logged first.
            cx.log_rank(cx.rank());
        }
        if planted::takes(Shortcut::RankByMembership) && cx.rank().is_some_and(|it| it.is_whole()) {
            cx.log_rank(Some(Rank::whole(membership.term, 0)));
        }
        if copy == CopyState::InSync && !has_shown {
            // The owner means the copy before a restart, a pause or a refusal.
            cx.reply(requester.1, Response::Failed);
            copy = CopyState::Merged;
        }
        let is_in_sync = copy == CopyState::InSync;
        // If the owner has seen this copy in its term, it knows the records from this host's own time as owner.
        self.has_led &= copy == CopyState::Unseen || !has_shown;
        if cx
            .hard_state()
            .membership
            .as_ref()
            .map_or(is_in_sync, |own| *own <= membership)
        {
            cx.log_membership(&mut membership, is_in_sync);
            // A *stale* copy was off for so long that it may have deleted values. An owner that has merged it has
            // chosen to keep its records, so there is nothing left to set aside.
            if copy == CopyState::Merged && has_shown && cx.hard_state().is_stale {
                cx.log(|hard_state| hard_state.is_stale = false);
            }
            let is_member = membership.names(cx.host.name());
            self.is_live = is_member && (self.is_live || is_in_sync);
            if is_member && is_in_sync && !cx.host.departure.is_leaving {
                // The owner has seen the copy, and needs it.
                self.next_offer.at = None;
                self.next_offer.repeats = 0;
            } else if !is_member && cx.copies.has_records(cx.slot) {
                self.offer_by(cx.now.mono + RETRY);
            }
        }
        // The rank does not depend on whether the membership was logged: `has_shown` vouches for it in either case,
        // and `log_whole` lowers no rank.
        let mut rank = expected
            .filter(|_| is_in_sync)
            .map(|it| Rank::whole(it.term, it.position));
        if let Some(rank) = rank {
            cx.tip.make_whole(rank, cx.copies.appended());
        }
        // Log the rank only after pending records commit, or it could cover records that the log drops.
        if let Some(rank) = rank.take_if(|_| !cx.copies.is_storing(cx.slot)) {
            log_whole(rank, cx);
        }
        self.defer(
            requester,
            Answer::MembershipLogged(membership.term, membership.step, copy),
            cx,
        );
        if let Some(last) = self.deferred.back_mut() {
            last.rank = rank;
        }
    }

    /// Answers once this host's disk has everything that is appended now.
    pub(crate) fn defer(
        &mut self,
        (host, to): Requester<'_>,
        answer: Answer,
        cx: &mut Context<'_>,
    ) {
        let (is_early, ticket) = match answer {
            Answer::Stored { .. } => (planted::is(Bug::StoredBeforeDisk), 0),
            Answer::Held { .. } => (planted::is(Bug::HeldBeforeDisk), cx.host.ticket),
            Answer::Compared { .. } => (false, 0),
            Answer::MembershipLogged(..) => (false, cx.host.ticket),
        };
        // This is noted now and not when the answer leaves, so that a `lapse` during the wait withdraws it.
        if matches!(answer, Answer::Held { .. } | Answer::Compared { .. }) {
            self.shown_in = Some(cx.hard_state().term);
        }
        if is_early {
            return self.send(to, answer, cx);
        }
        let lsn = cx.copies.appended();
        assert!(
            self.deferred.back().is_none_or(|last| last.lsn <= lsn),
            "answers keep their order"
        );
        self.deferred.push_back(Deferred {
            lsn,
            ticket,
            host: host.clone(),
            to: Unhashed(to),
            answer,
            rank: None,
        });
    }

    /// Sends the answers for which the disk has everything. A host that is aside refuses them all.
    pub(crate) fn flush(&mut self, cx: &mut Context<'_>) {
        if cx.host.hang.is_aside() {
            for Deferred { to, answer, .. } in std::mem::take(&mut self.deferred) {
                cx.tip.lose();
                self.refuse(to.0, answer, cx);
            }
        }
        while let Some(first) = self.deferred.front_mut()
            && first.lsn <= cx.copies.committed()
        {
            match (first.rank.take(), &mut first.answer) {
                (Some(rank), _) if cx.tip.has_lasted(rank.term, first.lsn) => {
                    log_whole(rank, cx);
                    first.ticket = cx.host.ticket;
                }
                (Some(_), Answer::MembershipLogged(.., copy)) => *copy = CopyState::Merged,
                _ => {}
            }
            if !cx.is_logged(first.ticket) && !cx.copies.is_stuck() {
                return;
            }
            // `Held` is the vote for a claimant. The former owner may still answer reads under this host's promise.
            if matches!(first.answer, Answer::Held { .. }) && !cx.may_vote() {
                return;
            }
            let (to, answer, is_logged) = (first.to.0, first.answer, cx.is_logged(first.ticket));
            self.deferred.pop_front();
            match is_logged {
                true => self.send(to, answer, cx),
                false => self.refuse(to, answer, cx),
            }
            if self.deferred.is_empty() {
                self.deferred = VecDeque::new();
            }
        }
    }

    /// The log takes no hard state. The sender goes on without this host, which counts for no majority.
    fn refuse(&mut self, to: ReplyTo, answer: Answer, cx: &mut Context<'_>) {
        self.lapse(cx.tip);
        cx.reply(to, Response::Failed);
        // `Failed` does not end the owner's wait for the membership. This answer does, but is never `InSync`.
        if let Answer::MembershipLogged(term, step, copy) = answer {
            let copy = copy.min(CopyState::Merged);
            self.send(to, Answer::MembershipLogged(term, step, copy), cx);
        }
    }

    fn send(&self, to: ReplyTo, answer: Answer, cx: &mut Context<'_>) {
        let clock = cx.copies.stamp();
        let response = match answer {
            Answer::Held { at_ms } => {
                if cx.protocol().logs_memberships() {
                    floors::tell(to, cx);
                }
                let copy = self.describe(cx.digest(at_ms), cx);
                Response::Held { copy, clock }
            }
            Answer::Compared {
                digest,
                at_ms,
                is_foreign,
            } => Response::Compared {
                is_same: digest == cx.digest(at_ms),
                // The owner's next stamp has to be above all that this copy has had.
                rank: cx.rank().map(|it| Rank {
                    position: cx.copies.position(cx.slot),
                    state: if is_foreign {
                        RankState::Foreign
                    } else {
                        it.state
                    },
                    ..it
                }),
            },
            Answer::Stored { write } => Response::Stored { write },
            Answer::MembershipLogged(term, step, copy) => {
                Response::MembershipLogged(term, step, copy)
            }
        };
        cx.reply(to, response);
    }

    fn describe(&self, digest: u64, cx: &Context<'_>) -> CopyInfo {
        CopyInfo {
            holding: Box::new(self.holding(digest, cx)),
            has_hard_state: cx.protocol().logs_memberships(),
            rank: cx.rank(),
        }
    }

    /// The log has dropped the records after `kept`.
    ///
    /// Each dropped record that this host took as a replica has an acknowledgement waiting, here or in a stream. Its
    /// refusal ends the copy's time in sync (`Tip::lose`), so `flush` logs no whole rank. `Replica::handle_dropped` has
    /// refused those of streams already. The other answers are computed when they are sent, so they wait no longer.
    pub(crate) fn handle_dropped(&mut self, kept: Lsn, cx: &mut Context<'_>) {
        let mut has_refused = false;
        self.deferred.retain_mut(|it| {
            let is_refused = it.lsn > kept && matches!(it.answer, Answer::Stored { .. });
            if is_refused {
                cx.reply(it.to.0, Response::Failed);
            }
            has_refused |= is_refused;
            it.lsn = it.lsn.min(kept);
            !is_refused
        });
        if has_refused {
            self.lapse(cx.tip);
            cx.tip.lose();
        }
    }

    /// Refuses the waiting claims of a host that this one follows no longer. Perhaps only one link
    /// has broken: then the claimant is there, and claims again.
    pub(crate) fn refuse_claims(&mut self, claimant: &NodeName, host: &mut Host) {
        self.deferred.retain(|it| {
            let is_claim = it.host == *claimant && matches!(it.answer, Answer::Held { .. });
            if is_claim {
                host.outbox.reply(
                    it.to.0,
                    Response::Follows {
                        host: host.name().clone(),
                    },
                );
            }
            !is_claim
        });
    }

    /// Asks the followed host whether it serves the slot, because another host wants to.
    pub(crate) fn check(&mut self, cx: &mut Context<'_>) {
        if self.followed.is_some() && !self.open.check {
            self.open.check = true;
            self.checked_until = Some(cx.now.mono + cx.host.config.reach_timeout);
            self.send_offer(cx);
        }
    }

    /// Sets the hand-overs that this host must finish before it may stop.
    pub(crate) fn owe(&mut self, debt: Debt, now: Duration) {
        self.debt = debt;
        self.next_offer.at = debt.to_group.then_some(now + HAND_OVER_PAUSE);
    }

    pub(crate) fn offer_by(&mut self, at: Duration) {
        self.next_offer.at = Some(self.next_offer.at.map_or(at, |planned| planned.min(at)));
    }

    /// The owner may lack records of this copy, and the link may break while it takes them.
    fn offer_again(&mut self, now: Duration) {
        self.offer_by(now + RETRY * (1 << self.next_offer.repeats));
        self.next_offer.repeats = OFFER_DOUBLINGS.min(self.next_offer.repeats + 1);
    }

    /// Handles the timers. A host that is about to claim the slot offers nothing.
    pub(crate) fn handle_timeout(&mut self, will_claim: bool, cx: &mut Context<'_>) {
        self.checked_until.take_if(|at| *at <= cx.now.mono);
        if self
            .next_offer
            .at
            .take_if(|at| *at <= cx.now.mono)
            .is_some()
            && !will_claim
        {
            self.offer(cx);
        }
    }

    /// Offers the copy, or removes more of one that is released.
    fn offer(&mut self, cx: &mut Context<'_>) {
        let has_records = cx.copies.has_records(cx.slot);
        self.is_dropping &= has_records && !cx.copies.is_stuck();
        if self.is_dropping {
            return self.drop_records(cx);
        }
        // A host that leaves must not overlook records that are still on their way to its disk.
        let is_storing = cx.host.departure.is_leaving && cx.copies.is_storing(cx.slot);
        if !has_records && !is_storing && !self.has_needed_membership(cx) {
            self.debt = Debt::default();
            self.has_led = false;
            return;
        }
        let host = self.followed().or_else(|| self.peek_nearest(cx)).cloned();
        self.next_offer.is_queued = !cx.admit(Work::Background, &host);
        if self.next_offer.is_queued {
            return;
        }
        if self.followed.is_none()
            && let Some(host) = self.nearest(cx)
        {
            // The host may have a nearer virtual node. Its next message corrects the distance.
            let distance = cx.host.placement.distance(cx.slot, &host, 0);
            self.followed = distance.map(|distance| (host, distance));
        }
        self.open.offer = self.followed.is_some();
        self.send_offer(cx);
    }

    /// Whether the next owner may need this host's membership, even without records. An owner can lose the slot
    /// before it is in the group. The group then still follows it, and offers nothing for minutes.
    fn has_needed_membership(&self, cx: &Context<'_>) -> bool {
        let hard_state = cx.hard_state();
        hard_state.is_member()
            || self.has_led && hard_state.membership.is_some() && !cx.host.departure.is_leaving
    }

    /// Plans the next offer, unless there is one in time.
    pub(crate) fn plan(&mut self, will_claim: bool, cx: &mut Context<'_>) {
        if std::mem::take(&mut self.next_offer.is_queued) && !will_claim {
            self.offer(cx);
        }
        if !cx.host.placement.has_others() || self.next_offer.is_queued {
            return;
        }
        if self.next_offer.at.is_none() {
            self.next_offer.at = Some(self.usual_offer_time(cx));
        }
        // An owner tells only the hosts of its group when it needs their copies no more, so any other host keeps asking.
        if !will_claim && has_copy_outside_group(cx) {
            let doublings = self.next_offer.repeats.min(OUTSIDE_DOUBLINGS);
            self.offer_by(cx.now.mono + RETRY * (1 << doublings));
        }
    }

    fn usual_offer_time(&self, cx: &Context<'_>) -> Duration {
        let has_copy = || {
            !self.deferred.is_empty()
                || cx.copies.has_records(cx.slot)
                || self.has_needed_membership(cx)
                || cx.copies.is_storing(cx.slot)
        };
        let is_awaited = self.debt.to_owner || self.debt.to_group && cx.host.departure.is_gone;
        if is_awaited && !self.open.offer {
            cx.now.mono + HAND_OVER_PAUSE
        } else if self.debt.to_group || (self.followed.is_none() || self.has_led) && has_copy() {
            // No host has asked for this copy, which may have what the others lack.
            cx.now.mono + RETRY
        } else {
            // Each comparison of the owner puts this off, so a copy is offered only if the owner has forgotten it.
            cx.next_comparison(SILENT_INTERVALS)
        }
    }

    fn send_offer(&mut self, cx: &mut Context<'_>) {
        self.answer_by = cx.now.mono + cx.host.urgent_timeout();
        let Some(host) = self.followed() else { return };
        let (at_ms, is_gone) = (cx.now.wall_ms, cx.host.departure.is_gone);
        // While records are on their way to the disk, the digest differs from that of every copy.
        // So the owner compares the records, which waits for the disk, before it releases.
        let unseen = cx
            .copies
            .is_storing(cx.slot)
            .then(|| cx.copies.appended().0);
        let digest = cx.digest(at_ms).wrapping_add(unseen.unwrap_or(0));
        let request = Request::Offer {
            copy: self.describe(digest, cx),
            at_ms,
            is_gone,
        };
        cx.ask(host, Some(self.exchange.0), request);
    }

    /// Takes the followed host's answer to an offer.
    pub(crate) fn take_verdict(&mut self, response: Response, cx: &mut Context<'_>) {
        let was_offered = std::mem::take(&mut self.open).offer;
        self.has_led &= !matches!(
            response,
            Response::Release | Response::Keep { has_all: true, .. }
        );
        match response {
            // The records of a host that leaves stay on its disk. It may come back.
            Response::Release if cx.host.departure.is_leaving => {
                self.debt = Debt::default();
            }
            // A claimant would still count this host's membership as a complete copy, so the records stay.
            Response::Release if cx.hard_state().is_member() => {}
            // The copy stops counting first, and loses its records last. Otherwise a crash could leave a part of it
            // that still counts. For a large slot, `drop_records` therefore waits until the disk has the hard state.
            Response::Release => {
                self.lapse(cx.tip);
                cx.tip.lose();
                cx.log_rank(cx.copies.rank(cx.slot).map(|_| Rank::default()));
                cx.log(|hard_state| {
                    hard_state
                        .membership
                        .take_if(|_| planted::is(Bug::MembershipDropped));
                    hard_state.is_void = hard_state.membership.is_some();
                    hard_state.floor = 0;
                });
                cx.host.floors.0.exact.remove(&cx.slot);
                self.next_offer.repeats = 0;
                self.drop_records(cx);
            }
            Response::Keep {
                is_serving,
                has_all,
                are_in_sync,
            } => {
                self.debt.to_owner &= !has_all;
                self.debt.to_group &= !are_in_sync;
                if !is_serving {
                    self.unfollow();
                } else if self.debt.to_group {
                    self.next_offer.at = None;
                } else if has_all && !has_copy_outside_group(cx) {
                    self.next_offer.repeats = 0;
                } else if was_offered || !has_all {
                    // Checks come at the pace of other hosts' claims, and would soon double the pause to its limit.
                    self.offer_again(cx.now.mono);
                }
            }
            Response::Elsewhere { host } => {
                self.unfollow();
                self.nearest = Some(host);
                self.next_offer.at = Some(cx.now.mono);
            }
            _ => self.offer_again(cx.now.mono),
        }
    }

    fn drop_records(&mut self, cx: &mut Context<'_>) {
        self.is_dropping = true;
        self.next_offer.at = Some(cx.now.mono);
        if cx.may_drop() {
            cx.host.outbox.push(Output::Drop { slot: cx.slot });
        }
    }

    /// The host that the ring names for the slot, as far as this one can tell.
    pub(crate) fn nearest(&mut self, cx: &Context<'_>) -> Option<NodeName> {
        let nearest = self.peek_nearest(cx).cloned();
        // Another host's hint is used only once, because it may be out of date.
        self.nearest = None;
        nearest
    }

    pub(crate) fn peek_nearest<'a>(&'a self, cx: &'a Context<'_>) -> Option<&'a NodeName> {
        let told = self.nearest.as_ref().filter(|host| *host != cx.host.name());
        let may_ask =
            |peer: &Peer| !cx.host.departure.is_leaving || !cx.host.reach.is_lost(peer.name());
        told.or_else(|| Some(cx.host.placement.other(cx.slot, may_ask)?.name()))
    }
}

/// Whether this host stays in the ring, and has records of a slot whose group it is not in. It may have stood in for
/// another host, or have been replaced.
fn has_copy_outside_group(cx: &Context<'_>) -> bool {
    cx.protocol().logs_memberships()
        && !cx.host.departure.is_leaving
        && !cx.hard_state().is_member()
        && (cx.copies.has_records(cx.slot) || cx.copies.is_storing(cx.slot))
}

/// Whether the copy may take a write of an owner that expects this rank.
pub(super) fn admit_write(expected: Rank, records: &[Record<'_>], cx: &mut Context<'_>) -> bool {
    if cx.tip.is_at(expected) {
        return true;
    }
    let is_admitted = admit_repair(expected, (records, Intake::Stream), cx);
    if is_admitted {
        cx.tip.note_partial_write(expected);
    }
    is_admitted
}

/// Takes records that an owner pushes to make this copy equal to its own. Returns false if it
/// cannot.
pub(super) fn take_repair(records: &[Copied], expected: Rank, cx: &mut Context<'_>) -> bool {
    // Copies of one rank differ in the tombstones that they have dropped, and a list may be out
    // of date.
    let is_in_sync = cx.tip.is_at(expected);
    let is_new = |it: &&Copied| {
        !is_in_sync
            || !cx.copies.is_writing(&it.entry.key)
            || planted::takes(Shortcut::ForgetsNewWrites)
    };
    let records = Vec::from_iter(records.iter().filter(is_new).map(record_of));
    let stays_whole = is_in_sync && !records.iter().any(|it| mirror::changes_value(it, cx));
    (stays_whole || admit_repair(expected, (&records, Intake::Repair), cx))
        && mirror::replace(&records, false, cx).is_ok()
}

/// Makes the copy partial, unless the owner relies on it and so has to hear of the change first.
fn admit_repair(expected: Rank, change: (&[Record<'_>], Intake), cx: &mut Context<'_>) -> bool {
    let is_admitted =
        ranked::may_change(expected) && mirror::begin_change(cx.tip.position(), change, cx).is_ok();
    if is_admitted {
        cx.tip.begin_repair();
    }
    is_admitted
}

/// Logs the rank of a copy that is in sync, unless its records show as much.
fn log_whole(rank: Rank, cx: &mut Context<'_>) {
    if cx
        .rank()
        .is_none_or(|it| !it.is_whole() || it.order() < rank.order())
    {
        cx.log_rank(Some(rank));
    }
}

/// A replica offers its copy after so many times `compare_interval` without a request of the owner.
const SILENT_INTERVALS: u32 = 3;
/// The pause before the next offer of a copy doubles up to this many times.
const OFFER_DOUBLINGS: u32 = 7;
/// The same for a copy outside the group. Its offers then cost about as much as the comparisons of the slot.
const OUTSIDE_DOUBLINGS: u32 = 5;
/// The exchange ids of offers stay below those that the codec reserves.
const EXCHANGE_IDS: u32 = 1 << 31;
