//! Checks the right of another host to make a request about a slot, and passes the request to the
//! machine that it concerns.
//!
//! These checks keep a replaced owner from changing the copy. A request has to suit this host's protocol. A claimant must
//! then be no farther from the slot than the host that this one follows, and its term must not be older than the logged one.
//! The sender's `clock` only raises this host's stamps, which is always safe, so it may be taken before these checks.
//!
//! The owner also judges *offers* here, and lets another host drop its copy only when that is not needed any more.
//!
//! `expected` is the rank that the owner assumes for this copy, and `None` from an owner without ranks. A *learner* is a
//! host that catches up before it claims. The hard state's `mark` is its newest membership.

use proto::id::Id;
use proto::membership::Term;
use proto::message::ReplyTo;
use proto::message::copies::Copied;
use proto::message::copies::{Authority, CopyInfo, Request, Response};
use proto::message::group::{Holding, OwnerTerm, Progress};
use proto::peer::{NodeName, Peer};
use proto::planted::{self, Bug};
use proto::rank::RankState;
use storage::store::copied::record_of;
use storage::store::record::Record;

use super::SlotState;
use super::follower::{self, Answer, Requester};
use crate::claim::catch_up::Lack;
use crate::host::context::Context;
use crate::host::hang::DiskState;
use crate::host::reach::RETRY;
use crate::repair::{floors, mirror, records};

impl SlotState {
    pub(crate) fn handle_request(
        &mut self,
        requester: Requester<'_>,
        mut request: Request,
        cx: &mut Context<'_>,
    ) {
        let (from, to) = requester;
        if !cx.protocol().logs_memberships() {
            request.remove_term();
        }
        if let Some(refusal) = protocol_refusal(&request, cx) {
            return cx.reply(to, refusal);
        }
        match request {
            Request::Claim {
                vnode,
                owner_term,
                clock,
                at_ms,
                ..
            } => {
                if let Some(distance) = cx.host.placement.distance(cx.slot, from, vnode) {
                    cx.copies.observe(clock);
                    self.take_claim(requester, distance, owner_term, at_ms, cx);
                }
            }
            Request::Store {
                authority,
                write,
                records,
            } => {
                if self.admit(requester, authority, cx) {
                    self.store(requester, authority, write, &records, cx);
                }
            }
            Request::Compare {
                authority,
                digest,
                at_ms,
            } => {
                if self.admit(requester, authority, cx) {
                    self.compare(requester, authority, digest, at_ms, cx);
                }
            }
            Request::CompareRange {
                range,
                digest,
                at_ms,
                ..
            } => {
                let (is_same, rank) = (digest == cx.copies.digest(cx.slot, range, at_ms), None);
                cx.reply(to, Response::Compared { is_same, rank });
            }
            Request::List { after, at_ms, .. } => {
                floors::tell(to, cx);
                cx.reply(to, records::list(cx.slot, after, at_ms, cx.copies));
            }
            Request::Fetch { keys, .. } => {
                let (records, _) = records::fetch(&keys, |_| None, cx.copies);
                cx.reply(to, Response::Fetched { records });
            }
            Request::Remind => self.take_reminder(requester, cx),
            Request::Offer {
                copy,
                at_ms,
                is_gone,
            } => {
                let response = self.take_offer(from, &copy, at_ms, is_gone, cx);
                cx.reply(to, response);
            }
            // A host that wants the slot itself takes no orders about the group. The sender has to win a claim here first.
            Request::Membership { .. } | Request::Dismiss(_) if !self.leadership.is_replica() => {
                cx.reply(to, follows_itself(cx));
            }
            Request::Membership {
                membership,
                clock,
                copy,
                expected,
            } => {
                cx.copies.observe(clock);
                if accept_term(membership.term, to, cx) {
                    self.follower
                        .take_membership(requester, membership, copy, expected, cx);
                }
            }
            Request::Dismiss(term) => {
                if accept_term(term, to, cx) {
                    self.follower.lapse(cx.tip);
                    cx.reply(to, Response::Dismissed(term));
                }
            }
            Request::CatchUp {
                vnode,
                digest,
                at_ms,
                is_full: needs_deputy,
            } => {
                if let Some(response) =
                    self.take_learner(requester, vnode, (digest, at_ms), needs_deputy, cx)
                {
                    cx.reply(to, response);
                }
            }
            Request::Floor(floor) => {
                if self.follower.is_live && self.followed() == Some(from) {
                    floors::inherit(floor, cx);
                }
            }
            // Another claim would miss this host again.
            Request::Ping if cx.host.hang.disk() == DiskState::Hung => {
                cx.reply(to, Response::Failed);
            }
            Request::Ping => cx.reply(to, Response::Pong),
            Request::HasRoom => cx.reply(to, Response::Room(cx.has_room_to_deputise())),
            Request::IsOverfull => cx.reply(to, Response::Overfull(cx.copies.is_overfull())),
            Request::InGroup if self.followed() == Some(from) => cx.copies.note_in_group(cx.slot),
            Request::InGroup => {}
        }
    }

    fn compare(
        &mut self,
        requester: Requester<'_>,
        Authority {
            owner_term,
            expected,
            ..
        }: Authority,
        digest: u64,
        at_ms: u64,
        cx: &mut Context<'_>,
    ) {
        // The copy can get in sync only if the stream has no gap from this position on (rule 5 of the ranks). Noting
        // it may precede the refusal below, because the owner then compares again before it counts on the copy.
        cx.tip.note_comparison(expected);
        if cx.hard_state().is_stale && digest == cx.digest(at_ms) {
            cx.log(|hard_state| hard_state.is_stale = false);
        }
        // A host that cannot log its membership counts for no majority, however equal its copy is.
        let is_useless = !cx.protocol().trusts_unlogged_memberships() && cx.copies.is_stuck();
        let origin = cx.hard_state().membership.as_ref().map(|it| it.origin);
        let is_foreign = origin.is_some() && origin != owner_term.and_then(|it| it.origin);
        // A mirror brings back no deleted value, so a stale copy may stay.
        if is_useless || expected.is_none() && !clear_stale(requester.0, owner_term, cx) {
            return cx.reply(requester.1, Response::Failed);
        }
        self.follower.defer(
            requester,
            Answer::Compared {
                digest,
                at_ms,
                is_foreign,
            },
            cx,
        );
    }

    /// Follows a host that wants to serve the slot, unless this one knows a nearer host.
    fn take_claim(
        &mut self,
        (from, to): Requester<'_>,
        distance: Id,
        owner_term: Option<OwnerTerm>,
        at_ms: u64,
        cx: &mut Context<'_>,
    ) {
        // The distance is checked before the term is logged, or a refused claimant's term would depose the owner.
        if let Some(host) = self.nearer(from, distance, cx) {
            self.follower.check(cx);
            if self.followed() == Some(&host) {
                cx.host.detours.0.set(cx.slot, &host, cx.now.mono);
            }
            return cx.reply(to, Response::Follows { host });
        }
        match owner_term {
            Some(it) if planted::is(Bug::TermNotLogged) && it.term >= cx.hard_state().term => {}
            Some(it) if !accept_term(it.term, to, cx) => return,
            // The claimant has not heard of the upgrade yet, and retries when it has.
            None if cx.protocol().logs_memberships() => return cx.reply(to, follows_itself(cx)),
            _ => {}
        }
        cx.host.left.remove(from);
        // The claimant needs the records that this host is still taking from others, and those of
        // hosts that have left the ring and are still up. Two hosts that leave do not name each
        // other: a claimant would never come to an end.
        let left = cx
            .host
            .left
            .iter()
            .filter(|_| !cx.host.departure.is_leaving);
        let sources = self.repair.sessions.iter().map(|it| &it.host).chain(left);
        for host in sources
            .filter(|host| *host != from)
            .cloned()
            .collect::<Vec<_>>()
        {
            cx.reply(to, Response::Elsewhere { host });
        }
        // A host that joins claims all its slots by itself, so `note_claim` holds back the reminders for it. A rival,
        // which has skipped its catch-up and may have served the slot too, claims its other slots only when reminded.
        // Only a complete copy in a ring with catch-ups can tell the two apart. This reads the role before `resign`.
        let is_rival = cx.protocol().logs_memberships()
            && self.leadership.is_complete()
            && !self.learners.contains(from);
        if self.leadership.is_leading() && !is_rival {
            cx.host.claimants.note_claim(from, cx.now.mono);
        }
        if !self.leadership.is_replica() {
            // If the claimant does not serve in the end, another host needs the records.
            self.follower.offer_by(cx.now.mono + RETRY);
        }
        // This host gives up its own attempt to serve. A catch-up from the claimant goes on, because its source only
        // begins a new term.
        if self
            .leadership
            .catch_up()
            .is_none_or(|it| it.source != *from)
        {
            self.resign(cx);
        }
        self.follower.follow_claim(from, distance, cx.now.mono);
        // A claim compares the whole copy, so the position of an earlier owner's comparison no longer applies.
        cx.tip.note_comparison(None);
        self.follower.defer((from, to), Answer::Held { at_ms }, cx);
    }

    /// This host or the one that it follows, if that is nearer to the slot than the claimant.
    fn nearer(&self, from: &NodeName, distance: Id, cx: &Context<'_>) -> Option<NodeName> {
        if cx.host.departure.is_leaving {
            return None;
        }
        if !self.leadership.is_replica() {
            return (cx.host.placement.own_distance(cx.slot)? < distance)
                .then(|| cx.host.name().clone());
        }
        self.follower
            .nearer_than(Some(distance))
            .filter(|host| *host != from)
            .cloned()
    }

    /// The host that `from` should ask in place of this one, which does not serve the slot.
    fn redirect(&self, from: &NodeName, cx: &Context<'_>) -> Option<NodeName> {
        if let Some(catch_up) = self.leadership.catch_up() {
            return (catch_up.is_served && catch_up.source != *from)
                .then(|| catch_up.source.clone());
        }
        if !self.leadership.is_replica() || self.is_meant() {
            return None;
        }
        // Each host names one that is nearer to the slot, so that `from` is not sent in a circle.
        let placement = &cx.host.placement;
        let own = placement.own_distance(cx.slot);
        let known = placement
            .other(cx.slot, |_| true)
            .filter(|other| Some(cx.slot.position().distance_to(&other.id())) < own);
        let mut hosts = self
            .follower
            .nearer_than(own)
            .into_iter()
            .chain(known.map(Peer::name));
        hosts.find(|host| *host != from).cloned()
    }

    /// Whether the sender may store and compare records here. If not, it is told why.
    fn admit(
        &mut self,
        (from, to): Requester<'_>,
        Authority {
            vnode, owner_term, ..
        }: Authority,
        cx: &mut Context<'_>,
    ) -> bool {
        // A claim need not reach the hosts outside the group. They hear of it from its first request.
        let is_later = owner_term
            .is_some_and(|it| it.origin.is_some() && it.term > cx.hard_state().term)
            && !cx.hard_state().is_member();
        let other = match self.leadership.is_replica() {
            true => self
                .followed()
                .filter(|host| *host != from && !cx.host.departure.is_leaving && !is_later),
            false => Some(cx.host.name()),
        };
        if let Some(host) = other.cloned() {
            if !planted::is(Bug::StoresForAll) {
                cx.reply(to, Response::Follows { host });
            }
            return planted::is(Bug::StoresForAll);
        }
        if let Some(owner_term) = owner_term {
            cx.copies.observe(owner_term.clock);
        }
        // Rivals are refused above, before their terms could be logged. The term comes before `follow`, so that this
        // host never follows an outdated owner. `follow` itself refuses only a virtual node that cannot exist.
        owner_term.is_none_or(|it| accept_term(it.term, to, cx))
            && (cx.host.departure.is_leaving || self.follower.follow(from, vnode, cx))
    }

    fn store(
        &mut self,
        requester: Requester<'_>,
        authority: Authority,
        write: Option<u64>,
        records: &[Copied],
        cx: &mut Context<'_>,
    ) {
        let is_stored = match authority.expected {
            Some(expected) if write.is_none() => follower::take_repair(records, expected, cx),
            _ => {
                let change = Vec::from_iter(records.iter().map(record_of));
                is_willing(requester.0, authority, &change, cx) && self.follower.store(records, cx)
            }
        };
        if let Some(last) = records.last().filter(|_| is_stored && write.is_some()) {
            cx.tip.note_write(last.entry.version.stamp);
        }
        if !is_stored {
            self.note_full(requester.0, cx);
        }
        // A claim shares its records if it can, and must not fail because of that.
        let is_claim =
            write.is_none() && authority.owner_term.is_some_and(|it| it.origin.is_none());
        if is_stored || is_claim {
            return self.follower.defer(requester, Answer::Stored { write }, cx);
        }
        self.follower.lapse(cx.tip);
        cx.reply(requester.1, Response::Failed);
    }

    /// Whether a record of a stream may be stored. If not, the sender is told why.
    pub(crate) fn admit_stream(
        &mut self,
        requester: Requester<'_>,
        authority: Authority,
        records: &[Record<'_>],
        cx: &mut Context<'_>,
    ) -> bool {
        if !self.admit(requester, authority, cx) {
            return false;
        }
        let is_willing = is_willing(requester.0, authority, records, cx);
        if !is_willing {
            self.refuse_record(requester, cx);
        }
        is_willing
    }

    /// This host cannot store a record of a stream.
    pub(crate) fn refuse_record(&mut self, (from, to): Requester<'_>, cx: &mut Context<'_>) {
        mirror::end_refused_change(cx);
        self.note_full(from, cx);
        self.follower.lapse(cx.tip);
        cx.reply(to, Response::Failed);
    }

    fn note_full(&mut self, sender: &NodeName, cx: &Context<'_>) {
        self.leadership.hear_source(sender, |catch_up| {
            catch_up.note_full(cx.host);
            true
        });
    }

    /// Handles a *reminder*: a host serves a slot for which its ring names this one, and asks this one to claim it.
    fn take_reminder(&mut self, (from, to): Requester<'_>, cx: &mut Context<'_>) {
        cx.host.reminding.insert(from.clone());
        // The sender wants the claim, so that waits neither for a check of the followed host nor for a pause.
        self.follower.end_check();
        self.leadership.due = None;
        if self.leadership.is_leading() && self.is_meant() {
            // Two hosts serve. Only a new claim ends the other one's term and takes its records.
            self.gate.drain(cx);
        } else if let Some(host) = self.redirect(from, cx) {
            cx.reply(to, Response::Elsewhere { host });
        }
    }

    /// Answers a host that wants the records before it claims.
    fn take_learner(
        &mut self,
        (from, to): Requester<'_>,
        vnode: u16,
        (digest, at_ms): (Option<u64>, u64),
        needs_deputy: bool,
        cx: &mut Context<'_>,
    ) -> Option<Response> {
        cx.host.left.remove(from);
        // A learner does not serve the slot, whatever it did before.
        if self.followed() == Some(from) {
            self.follower.unfollow();
        }
        if let Some(host) = self
            .followed()
            .filter(|_| !cx.host.departure.is_leaving)
            .cloned()
        {
            return Some(Response::Elsewhere { host });
        }
        // A host that does not serve the slot begins to do so only as the deputy of a learner that cannot write.
        let is_complete = self.leadership.is_complete();
        let will_serve = is_complete || needs_deputy && may_deputise(from, cx);
        let lacks = will_serve.then(|| match digest {
            None => Lack::Room,
            // A deputy's copy can still change in its claim, so an equal digest proves nothing yet.
            Some(digest) if is_complete && digest == cx.digest(at_ms) => Lack::Nothing,
            Some(_) => Lack::Records,
        });
        let placement = &cx.host.placement;
        let is_nearer =
            || placement.distance(cx.slot, from, vnode) < placement.own_distance(cx.slot);
        let progress = if let Some(lacks) = lacks.filter(|_| is_nearer()) {
            let declines = lacks == Lack::Room && self.learners.released().any(|it| it == from);
            // Requests need not wait for the learner's claim, unless the gate has another reason to be closed.
            if declines && self.learners.hosts().count() == 1 && !cx.host.departure.is_retired {
                self.gate.yields_until = self.gate.yields_until.min(Some(cx.now.mono));
            }
            self.learners
                .add((from, to), lacks, needs_deputy, cx.now.mono);
            if lacks == Lack::Nothing && cx.stream.is_empty() {
                // This step already tells the learner to claim.
                return None;
            }
            Progress::Wait
        } else if self.leadership.is_replica() && !cx.hard_state().is_member() {
            Progress::Stranger
        } else {
            Progress::Ready
        };
        let term = cx.hard_state().term;
        Some(Response::Progress(term, progress))
    }

    /// Decides whether another host may drop its copy, and takes its newer records.
    fn take_offer(
        &mut self,
        from: &NodeName,
        copy: &CopyInfo,
        at_ms: u64,
        is_gone: bool,
        cx: &mut Context<'_>,
    ) -> Response {
        if let Some(host) = self.redirect(from, cx) {
            return Response::Elsewhere { host };
        }
        let holding = &copy.holding;
        let (term, own) = (holding.hard_state.term, self.leadership.term);
        // Within one term a copy gets records only from this host, so a merged one stays merged whatever its digest.
        let digest = (!cx.protocol().logs_memberships() || term != own).then_some(holding.digest);
        self.leadership.note_term(term);
        self.leadership.add_respondent(from);
        // The offer may end a doubt, or show that this term is over. A new claim changes the role, so it comes before
        // the steps that depend on the role.
        let is_unheard = self
            .leadership
            .doubtful()
            .is_some_and(|it| !it.has_answered(from) || it.lacks_copy(from, copy));
        if is_unheard || self.leadership.is_leading() && term > own {
            self.claim_again(cx);
        }
        // A copy is *merged* if it has no record that this host still needs.
        let mut is_merged =
            self.repair.has_merged(from, digest) || holding.digest == cx.digest(at_ms);
        if !is_merged && self.leadership.protocol.mirrors() {
            is_merged = self.is_superseded(from, copy);
            if !is_merged && self.leadership.group().is_some() {
                self.claim_with(from, cx);
            }
        }
        // A claim in progress, perhaps one that has just begun, asks for the copy unless it has done so.
        if let Some(evidence) = self.leadership.evidence() {
            let has_answered = evidence.has_answered(from);
            let is_news = holding.hard_state.membership.is_some() && !has_answered;
            // With ranks, the claim weighs the answer itself, and takes the records only if it chooses that copy.
            is_merged |= has_answered && self.leadership.protocol.mirrors();
            if (is_news || !is_merged) && self.repair.session(from).is_none() {
                // The other host was out of reach when this one asked for its copy.
                self.leadership.ask_again(from, &mut self.repair, cx);
            }
        }
        if self.leadership.is_complete() && (is_merged || !self.leadership.protocol.mirrors()) {
            return self.judge_offer(from, holding, is_merged, is_gone, cx);
        }
        let has_all = self.leadership.is_leading() && is_merged;
        // A farther host that claimed between two attempts of this one would defeat each of them.
        let tries_again =
            self.is_meant() && self.leadership.was_refused() && !self.leadership.is_rejected();
        Response::Keep {
            is_serving: !self.leadership.is_replica() || tries_again,
            has_all,
            are_in_sync: false,
        }
    }

    /// Whether this owner with ranks needs nothing from another copy. A copy of the same origin has only writes that
    /// this one has, or that never counted. A copy of another origin has to be merged in a claim.
    fn is_superseded(&self, from: &NodeName, copy: &CopyInfo) -> bool {
        self.leadership.group().is_some_and(|group| {
            let membership = copy.holding.hard_state.membership.as_ref();
            let is_foreign = copy.rank.is_some_and(|it| it.state == RankState::Foreign)
                || membership.is_some_and(|it| it.origin != group.membership.origin);
            !is_foreign || self.repair.has_merged_foreign(from)
        })
    }

    /// Releases a copy only if no group needs it, and all replicas have its records on their disks.
    fn judge_offer(
        &mut self,
        from: &NodeName,
        holding: &Holding,
        is_merged: bool,
        is_gone: bool,
        cx: &Context<'_>,
    ) -> Response {
        let (replicas, host) = (cx.replicas(), &*cx.host);
        let has_all = is_merged
            && self.leadership.is_known()
            && self.repair.has_committed(cx.copies.committed());
        if !is_merged {
            // The copy may be newer: another host may have served the slot meanwhile.
            self.repair.distrust(from);
            // A substitute gets no old records yet, but may have newer ones.
            if !replicas.contains(from)
                || host.placement.is_substitute(cx.slot, from)
                || host.reach.is_away(cx.slot, from)
            {
                self.repair.take_newer(from, cx);
                self.repair.note_digest(from, holding.digest);
            }
        }
        let mut is_surplus = !replicas.contains(from) && !self.learners.contains(from);
        if let Some(group) = self.leadership.group_mut() {
            let is_member = group.membership.names(from);
            // The host has the present membership, but has restarted or missed a write since. It stops counting,
            // so that no write, and no release of another host's copy, relies on it.
            if is_member
                && !holding.is_live
                && holding.hard_state.membership.as_ref() == Some(&group.membership)
                && group.counts(from)
            {
                group.distrust(from);
                self.repair.distrust(from);
            }
            if has_all && (is_member || holding.hard_state.is_member()) {
                group.inform(from, is_gone);
            }
            is_surplus &=
                !is_member && !holding.hard_state.is_member() && group.is_settled(&replicas);
        }
        let is_in_sync = |it: &NodeName| {
            self.repair.is_in_sync(it)
                && !host
                    .outbox
                    .senders
                    .is_lagging(it, host.outbox.number_at_change)
        };
        // The offered copy must have no write that is still on its way to the replicas. If its host has left the group
        // by a membership, it has only writes that were sent before that. The replicas of a settled group have these.
        let is_drained = cx.stream.is_empty()
            || host.protocol().logs_memberships() && holding.hard_state.membership.is_some();
        let are_in_sync = is_surplus && has_all && is_drained && replicas.iter().all(is_in_sync);
        let is_early = planted::is(Bug::ReleaseTooEarly) && is_surplus && has_all;
        if (are_in_sync || is_early) && replicas.len() + 1 == host.placement.copies {
            return Response::Release;
        }
        Response::Keep {
            is_serving: true,
            has_all,
            are_in_sync,
        }
    }
}

/// Whether this host stores a write now.
fn is_willing(
    from: &NodeName,
    authority: Authority,
    records: &[Record<'_>],
    cx: &mut Context<'_>,
) -> bool {
    match authority.expected {
        _ if cx.host.hang.is_aside() => false,
        Some(expected) => {
            cx.protocol().checks_gaps() && follower::admit_write(expected, records, cx)
        }
        None => {
            (!cx.host.departure.is_leaving || cx.protocol().stores_while_leaving())
                && !has_rank(cx)
                && clear_stale(from, authority.owner_term, cx)
        }
    }
}

/// Logs a term if it is higher than this host's. If it is lower, tells the sender this host's term.
/// Returns whether the request may go on. An equal term passes, because all requests of one owner carry it.
fn accept_term(term: Term, to: ReplyTo, cx: &mut Context<'_>) -> bool {
    let own = cx.hard_state().term;
    if term < own {
        cx.reply(to, Response::Outdated(own));
    }
    cx.log_term(term);
    term >= own
}

fn follows_itself(cx: &Context<'_>) -> Response {
    let host = cx.host.name().clone();
    Response::Follows { host }
}

/// The refusal of a request that does not suit this host's protocol or the rank of its copy.
fn protocol_refusal(request: &Request, cx: &Context<'_>) -> Option<Response> {
    let has_ranks = cx.protocol().ranks_copies();
    let expected = match request {
        Request::Store { authority, .. } | Request::Compare { authority, .. } => {
            Some(authority.expected)
        }
        Request::Membership { expected, .. } => Some(*expected),
        _ => None,
    };
    let is_valid = match request {
        // The sender hears of the upgrade soon. Until its next claim, it may go on without ranks.
        Request::Claim { wants_rank, .. } if has_ranks && !wants_rank => {
            return Some(follows_itself(cx));
        }
        _ if expected == Some(None) && has_rank(cx) => return Some(follows_itself(cx)),
        Request::Claim { wants_rank, .. } => has_ranks || !wants_rank,
        Request::Offer { copy, .. } => has_ranks || copy.rank.is_none(),
        // A later owner may have changed the copy that a claimant is mirroring.
        Request::List { source, .. }
        | Request::Fetch { source, .. }
        | Request::CompareRange { source, .. } => {
            source.is_none() || cx.rank() == *source && !cx.copies.is_storing(cx.slot)
        }
        _ => has_ranks || expected.flatten().is_none(),
    };
    (!is_valid || request.needs_memberships() && !cx.protocol().logs_memberships())
        .then_some(Response::Failed)
}

/// Whether an owner with ranks has had a part in the copy.
fn has_rank(cx: &Context<'_>) -> bool {
    cx.protocol().ranks_copies() && cx.copies.rank(cx.slot).is_some()
}

/// Sets a stale copy aside if the sender's slot is known without it. Returns whether the copy may
/// be merged now.
fn clear_stale(from: &NodeName, owner_term: Option<OwnerTerm>, cx: &mut Context<'_>) -> bool {
    if !cx.hard_state().is_stale {
        return true;
    }
    let Some(origin) = owner_term.and_then(|it| it.origin) else {
        return false;
    };
    if cx
        .hard_state()
        .membership
        .iter()
        .all(|membership| membership.origin == origin)
    {
        cx.point_to(from);
        return cx.set_aside();
    }
    // The sender's copy does not stem from this one, which may be the only one of its values.
    cx.log(|hard_state| hard_state.is_stale = false);
    true
}

/// Whether this host can serve the slot in place of a learner whose disk is full or hangs.
fn may_deputise(learner: &NodeName, cx: &Context<'_>) -> bool {
    !cx.host.departure.is_leaving
        && !cx.host.hang.is_aside()
        && (!cx.copies.is_full() || has_better_copy(learner, cx))
}

/// Whether this host is in the slot's group, and the other one is not. If both are full, only this one can serve
/// reads and deletes, because the other has no room for the records.
fn has_better_copy(other: &NodeName, cx: &Context<'_>) -> bool {
    let hard_state = cx.hard_state();
    hard_state.is_member()
        && hard_state
            .membership
            .as_ref()
            .is_some_and(|it| !it.group.contains(other))
}
