//! Passes the answer of another host to the machine that waits for it.
//!
//! An answer can arrive after this host has changed its role or begun another session. It is *current* if its exchange
//! id is that of the present session with its sender, or of the present offer. Only a current answer continues these.
//! Other answers still count if they show a later term, a copy that the claim has missed, or to an owner its rival. The
//! answers to memberships name their term instead of an exchange, and a catch-up knows its answers by their sender.
//!
//! A *learner* is a host that catches up from this one before it claims. A *deputy* serves in place of a host that is
//! full, hangs or is on probation. A *detour* is the next host on the way to an owner
//! (`node/replication/src/fallback.rs`).

use proto::message::copies::{CopyInfo, ExchangeId, Request, Response};
use proto::message::group::Progress;
use proto::peer::NodeName;
use proto::planted::{self, Bug, Shortcut};
use proto::rank::{Rank, RankState};
use storage::shard::WriteError;
use storage::wal::log::AppendError;

use super::SlotState;
use crate::claim::group::Group;
use crate::host::context::Context;
use crate::host::reach::RETRY;

impl SlotState {
    pub(crate) fn handle_response(
        &mut self,
        from: &NodeName,
        exchange: ExchangeId,
        response: Response,
        cx: &mut Context<'_>,
    ) {
        // A replica has no sessions. It waits only for the verdict on its offer, and for the source of its catch-up.
        if self.leadership.is_replica() {
            return self.take_as_replica(from, exchange, response, cx);
        }
        let is_current = exchange.is_some_and(|it| self.is_awaited(from, it));
        let is_claiming = self.leadership.is_claiming();
        match response {
            Response::Follows { .. } if is_current && planted::is(Bug::RefusalIgnored) => {
                self.abort_session(from, false, cx);
            }
            Response::Follows { host } => self.take_refusal(from, &host, is_current, cx),
            Response::Elsewhere { host } if host == *cx.host.name() => {}
            // The owner has asked the wrong host to claim the slot, and asks `host` at once.
            Response::Elsewhere { host } if !is_claiming => {
                self.follower.nearest = Some(host);
                self.leadership.due = Some(cx.now.mono);
            }
            Response::Elsewhere { host } => {
                // `host` may have records that the claim needs. If it has answered, it has logged the term and takes no
                // records of earlier ones, so its answer still holds.
                let has_answered = cx.protocol().logs_memberships()
                    && self
                        .leadership
                        .evidence()
                        .is_some_and(|it| it.has_answered(&host));
                if !has_answered && self.repair.session(&host).is_none() {
                    self.leadership.ask(&host, &mut self.repair, cx);
                }
            }
            Response::Failed if is_current => self.abort_session(from, true, cx),
            Response::Held { copy, clock } => self.take_held(from, is_current, copy, clock, cx),
            Response::Floor(floor) => self.repair.note_floor(from, exchange, floor),
            Response::MembershipLogged(..) | Response::Dismissed(_) | Response::Outdated(_) => {
                self.take_group_response(from, &response, cx);
            }
            Response::Progress(..) => {}
            Response::Compared { is_same, rank }
                if is_current && !is_claiming && self.was_missed(from, rank, is_same, cx) =>
            {
                self.claim_with(from, cx);
            }
            response if is_current => self.continue_session(from, &response, cx),
            _ => {}
        }
    }

    fn take_as_replica(
        &mut self,
        from: &NodeName,
        exchange: ExchangeId,
        response: Response,
        cx: &mut Context<'_>,
    ) {
        let is_current = exchange.is_some_and(|it| self.is_awaited(from, it));
        // The ring names this host, but a nearer one serves. The requests that arrive here have to go there.
        if is_current
            && self.leadership.is_named
            && matches!(
                response,
                Response::Release
                    | Response::Keep {
                        is_serving: true,
                        ..
                    }
            )
            && self
                .follower
                .nearer_than(cx.host.placement.own_distance(cx.slot))
                .is_some()
        {
            cx.host.detours.0.set(cx.slot, from, cx.now.mono);
        }
        match is_current {
            true => self.follower.take_verdict(response, cx),
            false => self.take_progress(from, exchange, &response, cx),
        }
    }

    /// Takes the answer of a host that follows `owner` instead of this one.
    fn take_refusal(
        &mut self,
        from: &NodeName,
        owner: &NodeName,
        is_current: bool,
        cx: &mut Context<'_>,
    ) {
        if !cx.stream.is_empty() {
            // The other replicas may still store the writes in progress, so these get time to end first. A later
            // step finds the gate drained, and stops serving. If this host then claims again, a new refusal comes here.
            return self.gate.drain(cx);
        }
        if !self.leadership.is_claiming() {
            return match self.learners.contains(from) {
                // The learner was told to claim. This host pauses, or its own claim would cross the learner's.
                true => self.back_off(cx),
                // If this host is still meant to serve, it tries again without a pause.
                false => self.stop(cx),
            };
        }
        // Only a claimant can tell an old refusal from a new one, because the refusal of a write has no exchange id. So
        // an owner has stopped above in any case, which is always safe. A claimant waits for its present answer.
        if !is_current {
            return;
        }
        // A claimant that the ring does not name leaves the slot to `owner`, unless that is its own learner. A deputy
        // retries a few times first, because the answer may be out of date.
        let is_rejected = self.leadership.is_rejected();
        if !self.leadership.is_named
            && !self.learners.contains(owner)
            && (is_rejected || !self.learners.need_deputy())
        {
            return self.resign(cx);
        }
        // The sender keeps following a host that this one may be unable to reach, so it carries the requests.
        if is_rejected {
            cx.host.detours.0.set(cx.slot, from, cx.now.mono);
        }
        self.back_off(cx);
    }

    /// Whether a copy must not be mirrored before a claim has asked for it: it has records of another
    /// origin, stamps that the next write would not exceed, or a vote that it may have forgotten.
    fn was_missed(
        &self,
        host: &NodeName,
        rank: Option<Rank>,
        is_same: bool,
        cx: &Context<'_>,
    ) -> bool {
        rank.filter(|_| self.leadership.protocol.mirrors())
            .is_some_and(|rank| {
                rank.position > cx.stream.position()
                    || rank.state == RankState::Lost && self.may_have_voted(host)
                    || rank.state == RankState::Foreign
                        && !is_same
                        && !self.repair.has_merged_foreign(host)
            })
    }

    /// Whether a host may have given a later term its majority before it lost its disk. Together
    /// with it, this host would then be a second majority. A claim that has seen the lost copy has not counted it.
    fn may_have_voted(&self, host: &NodeName) -> bool {
        let mut groups = self.leadership.group().into_iter().flat_map(Group::groups);
        groups.any(|it| it.contains(host))
            && !self.repair.was_lost(host)
            && !planted::takes(Shortcut::MirrorsLostDiskAtOnce)
    }

    /// Takes the answer to `CatchUp`. The claim begins when the closure below returns false.
    fn take_progress(
        &mut self,
        from: &NodeName,
        exchange: ExchangeId,
        response: &Response,
        cx: &mut Context<'_>,
    ) {
        // The claim has to exceed this term, or it would be refused.
        if let Response::Progress(term, _) | Response::Outdated(term) = response {
            self.leadership.note_term(*term);
        }
        if matches!(response, Response::Progress(_, Progress::Ready))
            && self.followed() == Some(from)
        {
            // A *check* asks the followed host whether it still serves, and a claim waits for its end. `Ready` is an
            // answer to that question too. If this host declines below, it begins no claim that could need the check.
            self.follower.end_check();
        }
        self.leadership
            .hear_source(from, |catch_up| match response {
                Response::Progress(_, Progress::Ready) => {
                    catch_up.is_overtaken(exchange) || catch_up.decline(cx)
                }
                Response::Failed => false,
                Response::Progress(_, Progress::Wait) => {
                    catch_up.wait(cx);
                    true
                }
                Response::Progress(_, Progress::Stranger) => catch_up.move_on(None, cx),
                Response::Elsewhere { host } => catch_up.move_on(Some(host), cx),
                _ => true,
            });
    }

    /// Takes a host's answer to a claim, which may have ended or given up on that host by now.
    fn take_held(
        &mut self,
        from: &NodeName,
        is_current: bool,
        copy: CopyInfo,
        clock: u64,
        cx: &mut Context<'_>,
    ) {
        cx.host.detours.0.end(cx.slot, from);
        let holding = &copy.holding;
        // Even a late answer in this term spares the further claim that `may_have_voted` asks for.
        let is_lost = copy.rank.is_some_and(|it| it.state == RankState::Lost);
        if is_lost && holding.hard_state.term == self.leadership.term {
            self.repair.note_lost(from);
        }
        let evidence = self.leadership.evidence().or(self.leadership.doubtful());
        let has_answered = match evidence {
            Some(evidence) => evidence.has_answered(from),
            None => self.repair.has_merged(from, None),
        };
        if is_current {
            cx.host.reach.end_refusal(cx.slot, from);
            cx.copies.observe(clock);
            self.repair.note_digest(from, holding.digest);
            return self.leadership.handle_held(from, copy, clock);
        }
        // The host has logged the term with its first answer, so a second one shows no records of another owner.
        if has_answered && cx.protocol().logs_memberships() {
            return;
        }
        // The answer comes too late, and the host may have newer records.
        if self.leadership.is_complete() {
            // With ranks, a foreign copy is taken when its host offers it.
            if !self.leadership.protocol.mirrors() {
                self.repair.take_newer(from, cx);
            }
            // A live host believes that it gets all writes, so it has to learn the present group.
            if let Some(group) = self.leadership.group_mut().filter(|_| holding.is_live) {
                group.inform(from, false);
            }
        } else if self.leadership.is_leading() {
            // The slot is in doubt, and this copy may end that.
            self.leadership.add_respondent(from);
            self.reclaim(cx);
        } else if self.repair.session(from).is_none() {
            self.leadership.ask_again(from, &mut self.repair, cx);
        }
    }

    fn take_group_response(&mut self, from: &NodeName, response: &Response, cx: &mut Context<'_>) {
        let own = self.leadership.term;
        match (response, self.leadership.group_mut()) {
            (&Response::MembershipLogged(term, step, copy), Some(group)) if term == own => {
                group.handle_membership_logged(from, step, copy);
            }
            (&Response::Dismissed(term), Some(group)) if term == own => {
                group.handle_dismissed(from);
                // The host has forgotten the comparisons so far, and may miss writes from now on.
                self.repair.distrust(from);
                if self.repair.session(from).is_some_and(|it| it.pushes) {
                    self.repair.abort(from);
                }
            }
            (&Response::Outdated(term), _) if term > own => {
                self.leadership.note_term(term);
                if planted::takes(Shortcut::ServesWhileClaiming) {
                    self.leadership.term.counter = term.counter + 1;
                    cx.ask(
                        from,
                        None,
                        Request::Claim {
                            vnode: cx.vnode(),
                            owner_term: self.leadership.owner_term(0, cx.host),
                            clock: 0,
                            at_ms: cx.now.wall_ms,
                            wants_rank: true,
                        },
                    );
                }
                // As after a refusal, the requests in progress end first, and the drained gate then ends the term.
                if !cx.stream.is_empty() {
                    return self.gate.drain(cx);
                }
                self.stop(cx);
                self.leadership.retry_soon(cx.now.mono);
            }
            _ => {}
        }
    }

    fn continue_session(&mut self, from: &NodeName, response: &Response, cx: &mut Context<'_>) {
        // A host of the group lacks few records, so it takes them even above its memory cap. So does a deputy, because
        // the slot would have no owner otherwise.
        let is_beyond_cap = match self.leadership.evidence() {
            Some(evidence) => evidence.is_keeper(cx.host.name()) || self.learners.need_deputy(),
            // An owner takes them in any case, or a full ring could not even delete values.
            None => cx.protocol().logs_memberships(),
        };
        match self.repair.handle_response(
            from,
            response,
            self.sending(cx.stream, cx.host),
            is_beyond_cap,
            cx,
        ) {
            Ok(()) => drop(self.end_sessions(cx)),
            // The slot is known without these records, and another claim would not make room.
            Err(_) if self.leadership.group().is_some() => {
                self.repair.abort(from);
                self.repair.rest_until = Some(cx.now.mono + RETRY);
            }
            Err(WriteError::Log(AppendError::Busy)) => self.back_off(cx),
            Err(_) => self.delegate(from, cx),
        }
    }

    /// This host has no room for the records of `source`. It asks the nearest host of the group to
    /// serve in its place.
    fn delegate(&mut self, source: &NodeName, cx: &mut Context<'_>) {
        // The deputy is chosen first, because `back_off` discards the answers to the claim.
        let deputy = self
            .leadership
            .evidence()
            .filter(|_| cx.protocol().logs_memberships())
            .map(|evidence| {
                let mut hosts = cx.host.placement.hosts_after(cx.slot);
                let keeper = hosts.find(|it| evidence.is_keeper(it) && !cx.host.left.contains(it));
                keeper.unwrap_or(source).clone()
            });
        self.back_off(cx);
        // The learners of this host have to fetch the records from a host that has them.
        self.learners.refer(source, cx.host);
        if deputy.is_some() && self.leadership.is_named {
            self.leadership.ask_deputy(deputy.as_ref(), cx);
        }
    }
}
