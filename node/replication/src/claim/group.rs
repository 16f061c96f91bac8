//! The group of a known slot, as its owner keeps it. The owner sends out the first membership, adds hosts
//! that are in sync, and removes those that are away or replaced. One change ends before the next
//! one begins.
//!
//! A later claimant trusts the newest membership that it finds (docs/design/replication.md#known-slots). The two kinds
//! of rings justify that trust in different ways:
//!
//! - With `minority = refuse`, a change adds or removes one host, and needs a majority in sync of both the former and
//!   the new group. So the majorities of successive groups overlap (`change_one`).
//! - With `minority = serve`, one *live* host, which believes that it has got all writes, makes a slot known. So the
//!   owner *dismisses* a host, which ends that belief, before it stops sending it writes (`grown`, `shrunk`).
//!
//! `replicas` are the hosts that should have copies by the ring, and the group moves towards them. A membership's
//! *step* counts the changes within its term. A *ticket* is the number by which the log reports that a hard state is
//! synced.

use std::sync::Arc;
use std::time::Duration;

use proto::membership::{GROUP_HOSTS_MAX, Membership, Term};
use proto::message::copies::Request;
use proto::message::group::CopyState;
use proto::peer::NodeName;
use proto::planted::{self, Bug, Shortcut};
use proto::rank::Rank;

use super::evidence::Evidence;
use crate::host::Host;
use crate::host::context::Context;
use crate::repair::{Repair, floors};
use crate::rules::known::Verdict;
use crate::unhashed::Unhashed;

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Group {
    pub(crate) membership: Membership,
    /// The ticket of the membership, until this host's disk has it.
    ticket: Option<u64>,
    /// The hosts of the membership before, while a change is in progress.
    former: Option<Arc<[NodeName]>>,
    /// Whether the first membership is confirmed, so that clients may be answered.
    pub(crate) is_open: bool,
    /// The hosts that get the memberships, and those that are being removed.
    members: Vec<Member>,
    /// The latest term in which a host may have served before. No decision of replication depends on it.
    pub(crate) previous_term: Unhashed<Option<Term>>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug)]
struct Member {
    host: NodeName,
    /// The state that its next membership declares.
    copy: CopyState,
    /// The step and the state in the last membership that was sent, and in the last one confirmed.
    sent: Option<(u32, CopyState)>,
    confirmed: Option<(u32, CopyState)>,
    /// When it was last asked.
    since: Duration,
    tenure: Tenure,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
enum Tenure {
    Stays,
    /// It leaves the ring for good.
    Leaves,
    /// It was sent `Dismiss`, and still gets the writes until it answers.
    Dismissing,
    Dismissed,
    /// It could not be dismissed, and gets no memberships.
    Unreachable,
}

impl Group {
    /// Logs a membership that no other host has to confirm, because there was none before.
    pub(crate) fn found(term: Term, origin: u64, cx: &mut Context<'_>) -> Self {
        let mut group = Self::new(term, origin, vec![cx.host.name().clone()], cx);
        group.is_open = true;
        group
    }

    /// Logs the first membership of a claim.
    pub(crate) fn succeed(
        term: Term,
        evidence: &Evidence,
        verdict: Verdict,
        cx: &mut Context<'_>,
    ) -> Self {
        let me = cx.host.name().clone();
        // After an accepted loss, the slot begins anew: with this host alone, and with a new origin.
        let is_lost = verdict == Verdict::GivenUp;
        cx.host.lacks_second_host &= !is_lost;
        let mut hosts: Vec<_> = evidence.group().filter(|_| !is_lost).cloned().collect();
        // A group at its limit makes room for this host.
        if planted::is(Bug::AbsentForgotten) || hosts.len() == GROUP_HOSTS_MAX {
            hosts.retain(|host| evidence.has_answered(host));
            hosts.truncate(GROUP_HOSTS_MAX - 1);
        }
        // With majorities the first membership keeps the group, even without this host. `change_one` adds it later.
        if hosts.is_empty() || !cx.protocol().changes_need_majority() {
            hosts.push(me.clone());
        }
        // A host sets its stale copy aside for an owner of the same origin. But if the slot is only presumed known from
        // stale copies, as after a long stop of all hosts, the absent hosts may have newer records. A new origin keeps
        // them.
        let is_guess = verdict == Verdict::Presumed
            && evidence
                .answers()
                .any(|(host, it)| it.hard_state.is_stale && evidence.is_keeper(host));
        let origin = evidence.origin().filter(|_| !is_lost && !is_guess);
        let mut group = Self::new(term, origin.unwrap_or(term.tie ^ term.counter), hosts, cx);
        // An owner serves only once enough hosts have its membership, and the claim of a known slot has reached one of
        // them. So no host has served in a later term than that of the newest membership.
        let newest = evidence.newest().filter(|_| verdict == Verdict::Known);
        group.previous_term.0 = newest.map(|it| it.term);
        // The hosts of the group get the membership, and so do those that only believe to be in it. A host without a
        // membership gets its first one when it is in sync.
        for (host, holding) in evidence.answers() {
            let hard_state = &holding.hard_state;
            let is_named = hard_state.membership.is_some() && group.membership.names(host);
            if *host != me && (is_named || hard_state.is_member()) {
                group.member(host).copy = match evidence.is_skipped(host) {
                    true => CopyState::Unseen,
                    false => CopyState::Merged,
                };
            }
        }
        // Without majorities, a later change removes a silent host, which cannot be dismissed.
        for host in evidence.missing() {
            if group.membership.names(host) && !cx.protocol().changes_need_majority() {
                group.member(host).tenure = Tenure::Unreachable;
            }
        }
        group
    }

    fn new(term: Term, origin: u64, mut hosts: Vec<NodeName>, cx: &mut Context<'_>) -> Self {
        hosts.sort();
        hosts.dedup();
        let mut membership = Membership {
            term,
            step: 0,
            origin,
            group: hosts.into(),
        };
        cx.log_membership(&mut membership, true);
        Self {
            membership,
            ticket: Some(cx.host.ticket),
            former: None,
            is_open: false,
            members: Vec::new(),
            previous_term: Unhashed(None),
        }
    }

    pub(crate) const fn ticket(&self) -> Option<u64> {
        self.ticket
    }

    /// Whether the group has all `replicas`, and every host has confirmed the membership.
    pub(crate) fn is_settled(&self, replicas: &[NodeName]) -> bool {
        let is_idle = self.is_open && self.ticket.is_none() && self.former.is_none();
        let has_all = replicas
            .iter()
            .all(|host| self.membership.names(host) && self.counts(host));
        is_idle && has_all && !self.members.iter().any(Member::is_awaited)
    }

    /// The hosts that have to get each write. This host may be among them, and some come twice.
    pub(crate) fn write_targets(&self) -> impl Iterator<Item = &NodeName> {
        let hosts = self.groups().flatten();
        hosts.filter(|host| !self.find(host).is_some_and(Member::is_out))
    }

    /// Whether a host may still believe that it gets all writes, although it is being removed.
    fn is_dismissing(&self, host: &NodeName) -> bool {
        self.find(host)
            .is_some_and(|it| it.tenure == Tenure::Dismissing)
    }

    /// Whether a comparison with a host has to wait: it is being removed, or does not know yet that its copy is
    /// *merged*, which means that the claim has taken its records into account. The first membership tells it so.
    /// Before that, a host that was away for long would set its copy aside at the comparison, although it counts.
    pub(crate) fn is_busy_with(&self, host: &NodeName) -> bool {
        self.is_dismissing(host)
            || !self.is_open && self.find(host).is_some_and(|it| it.sent.is_none())
    }

    pub(crate) fn involves(&self, host: &NodeName) -> bool {
        self.find(host).is_some() || self.groups().any(|group| group.contains(host))
    }

    /// Whether this host and the others for which `has` returns true are more than half of the
    /// group, and during a change of the former group too.
    pub(crate) fn is_majority(&self, me: &NodeName, has: impl Fn(&NodeName) -> bool) -> bool {
        self.groups()
            .all(|group| is_majority(group, |host| host == me || has(host)))
    }

    /// Whether a host has confirmed a membership of this term with all records, and has got all writes
    /// since.
    pub(crate) fn counts(&self, host: &NodeName) -> bool {
        let confirmed = self.find(host).and_then(|it| it.confirmed);
        confirmed.is_some_and(|(_, copy)| copy == CopyState::InSync)
    }

    /// Whether a host was told that its copy is in sync. From then on it has to refuse a write
    /// after a gap.
    pub(crate) fn relies_on(&self, host: &NodeName) -> bool {
        self.find(host).is_some_and(Member::is_relied_on)
    }

    /// The hosts whose answers are awaited, each with the time of the request.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = (&NodeName, Duration)> + Clone {
        let awaited = self.members.iter().filter(|it| it.is_awaited());
        awaited.map(|it| (&it.host, it.since))
    }

    pub(crate) fn handle_membership_logged(&mut self, host: &NodeName, step: u32, copy: CopyState) {
        if let Some(member) = self.find_mut(host)
            && let Some(sent) = member.sent.filter(|sent| sent.0 == step)
        {
            // `distrust` may have lowered `sent` meanwhile, and a late answer must not make the host count again.
            member.confirmed = member.confirmed.max(Some((step, copy.min(sent.1))));
        }
    }

    pub(crate) fn handle_dismissed(&mut self, host: &NodeName) {
        if self.is_dismissing(host) {
            self.member(host).tenure = Tenure::Dismissed;
        }
    }

    /// A host has shown a membership that names it, so it gets the present membership. It `is_gone` if it has left the
    /// ring for good.
    pub(crate) fn inform(&mut self, host: &NodeName, is_gone: bool) {
        let member = self.member(host);
        member.tenure = match member.tenure {
            Tenure::Stays | Tenure::Unreachable if is_gone => Tenure::Leaves,
            Tenure::Unreachable => Tenure::Stays,
            tenure => tenure,
        };
    }

    /// A host in reach may lack records.
    pub(crate) fn distrust(&mut self, host: &NodeName) {
        self.find_mut(host).into_iter().for_each(Member::distrust);
    }

    /// Only the `targets` get the next writes.
    pub(crate) fn keep_targets(&mut self, targets: &[NodeName]) {
        let others = self
            .members
            .iter_mut()
            .filter(|it| !targets.contains(&it.host));
        others.for_each(Member::distrust);
    }

    /// A host is out of reach. Returns false if the first membership has not reached it, so that the slot
    /// has to be claimed again.
    #[must_use]
    pub(crate) fn lose(&mut self, host: &NodeName) -> bool {
        let is_open = self.is_open;
        let Some(member) = self.find_mut(host) else {
            return true;
        };
        if matches!(member.tenure, Tenure::Stays | Tenure::Leaves) {
            // The host stays in the group, but no change waits for its answer any more.
            let has_membership = is_open || member.confirmed.is_some();
            self.members.retain(|it| it.host != *host);
            return has_membership;
        }
        member.tenure = Tenure::Unreachable;
        member.sent = None;
        member.confirmed = None;
        true
    }

    /// Sends the memberships that are due, and begins the next change. `clock` goes with each membership, and so
    /// does the `position` of a slot with ranks.
    /// Hosts that `is_wanted` accepts stay although they are not replicas.
    pub(crate) fn advance(
        &mut self,
        repair: &Repair,
        (clock, position): (u64, Option<u64>),
        is_wanted: impl Fn(&NodeName) -> bool,
        cx: &mut Context<'_>,
    ) {
        let replicas = cx.replicas();
        loop {
            self.ticket
                .take_if(|ticket| *ticket <= cx.copies.hard_states_synced());
            // No other host gets a membership before this host's disk has it, because this host counts itself among
            // those that have logged it. Without majorities, a host whose log is stuck may still send its first one and
            // serve, so that it can hand its records over. But it begins no change, which a restart would forget.
            if self
                .ticket
                .is_some_and(|ticket| self.membership.step > 0 || !cx.is_logged(ticket))
            {
                return;
            }
            let needs_majority = cx.protocol().changes_need_majority();
            for host in &repair.in_sync {
                // With majorities, a new replica confirms that it is in sync before a change adds it to the group.
                let is_candidate = needs_majority && replicas.contains(host);
                if is_candidate || self.groups().any(|group| group.contains(host)) {
                    let member = self.member(host);
                    if matches!(member.tenure, Tenure::Stays | Tenure::Leaves) {
                        member.copy = CopyState::InSync;
                    }
                }
            }
            self.send_memberships(clock, position, cx);
            self.is_open |= planted::is(Bug::ServesBeforeMembership)
                || planted::takes(Shortcut::ServesBeforeSync);
            if !self.is_confirmed(cx.host) {
                return;
            }
            self.is_open = true;
            self.former = None;
            // The log is stuck, as above.
            if self.ticket.is_some() {
                return;
            }
            // A removed host is forgotten only now, so that it has got the membership that removes it.
            let membership = &self.membership;
            self.members.retain(|it| {
                membership.names(&it.host) || needs_majority && replicas.contains(&it.host)
            });
            let hosts = match needs_majority {
                true => self.change_one(&replicas, cx),
                false => self
                    .grown(&replicas, repair, cx)
                    .or_else(|| self.shrunk(&replicas, &is_wanted, cx)),
            };
            let Some(hosts) = hosts else { return };
            self.change(hosts, cx);
        }
    }

    fn send_memberships(&mut self, clock: u64, position: Option<u64>, cx: &mut Context<'_>) {
        for member in &mut self.members {
            let wanted = Some((self.membership.step, member.copy));
            if member.sent < wanted
                && !matches!(member.tenure, Tenure::Unreachable | Tenure::Dismissing)
            {
                // This precedes the change of `sent`. The membership that first declares a copy in sync must not expect
                // it to be whole already.
                let expected = position
                    .map(|it| Rank::expected(self.membership.term, it, member.is_relied_on()));
                member.sent = wanted;
                member.since = cx.now.mono;
                let (membership, copy) = (self.membership.clone(), member.copy);
                let request = Request::Membership {
                    membership,
                    clock,
                    copy,
                    expected,
                };
                cx.ask(&member.host, None, request);
                // The floor follows the membership, because the host takes it only once it is live.
                if let Some(floor) = floors::own(cx).filter(|_| copy == CopyState::InSync) {
                    cx.ask(&member.host, None, Request::Floor(floor));
                }
            }
        }
    }

    /// Whether no membership lacks its answer, and the hosts in sync are a majority where the protocol needs one.
    fn is_confirmed(&self, host: &Host) -> bool {
        let has_majority = || self.is_majority(host.name(), |it| self.counts(it));
        let is_confirmed = self.members.iter().all(|it| it.sent == it.confirmed)
            && (!host.protocol().changes_need_majority() || has_majority());
        is_confirmed || planted::is(Bug::ChangeUnconfirmed)
    }

    fn change(&mut self, mut hosts: Vec<NodeName>, cx: &mut Context<'_>) {
        hosts.sort();
        assert!(
            self.is_open && self.former.is_none(),
            "one change at a time"
        );
        assert!(hosts.contains(cx.host.name()), "the owner keeps the slot");
        self.former = Some(std::mem::replace(&mut self.membership.group, hosts.into()));
        self.membership.step += 1;
        cx.host.work.0.group_changes += 1;
        cx.log_membership(&mut self.membership, true);
        self.ticket = Some(cx.host.ticket);
    }

    /// The group with the replicas that are in sync, if it lacks any.
    fn grown(
        &self,
        replicas: &[NodeName],
        repair: &Repair,
        cx: &Context<'_>,
    ) -> Option<Vec<NodeName>> {
        let host = &*cx.host;
        let is_new = |it: &&NodeName| {
            !self.membership.names(it) && repair.is_in_sync(it) && !host.reach.is_away(cx.slot, it)
        };
        let new = replicas
            .iter()
            .filter(is_new)
            .take(GROUP_HOSTS_MAX - self.membership.group.len());
        new.clone().next()?;
        Some(self.membership.group.iter().chain(new).cloned().collect())
    }

    /// Dismisses the hosts that have to go. Returns the group without those that know it or cannot
    /// be told, if there are any.
    fn shrunk(
        &mut self,
        replicas: &[NodeName],
        is_wanted: impl Fn(&NodeName) -> bool,
        cx: &mut Context<'_>,
    ) -> Option<Vec<NodeName>> {
        let (hosts, term) = (Arc::clone(&self.membership.group), self.membership.term);
        // A host in reach is replaced only when the slot has enough copies in sync without it.
        let is_complete = replicas.len() + 1 >= cx.host.placement.copies
            && replicas.iter().all(|it| self.counts(it));
        for host in hosts.iter() {
            let is_replaced = is_complete && !replicas.contains(host) && !is_wanted(host);
            let goes = match self.find(host).map_or(Tenure::Stays, |it| it.tenure) {
                Tenure::Stays => is_replaced || cx.host.reach.is_away(cx.slot, host),
                tenure => tenure == Tenure::Leaves,
            };
            if !goes || host == cx.host.name() {
                continue;
            }
            self.distrust(host);
            let member = self.member(host);
            if planted::is(Bug::NoDismiss) {
                member.tenure = Tenure::Dismissed;
                continue;
            }
            member.tenure = Tenure::Dismissing;
            member.since = cx.now.mono;
            cx.ask(host, None, Request::Dismiss(term));
        }
        self.members
            .iter()
            .any(Member::is_out)
            .then(|| self.write_targets().cloned().collect())
    }

    /// The group with one host more or less, so that its majorities overlap with the present ones. The group grows
    /// before it shrinks, so that a replacement does not reduce the number of copies.
    fn change_one(&self, replicas: &[NodeName], cx: &Context<'_>) -> Option<Vec<NodeName>> {
        let host = &*cx.host;
        let (me, hosts) = (host.name(), &self.membership.group);
        if planted::is(Bug::ChangeUnconfirmed)
            && hosts.iter().any(|it| host.reach.is_away(cx.slot, it))
        {
            return Some(vec![me.clone()]);
        }
        let counts = |it: &NodeName| it == me || self.counts(it);
        let leaves = |it: &NodeName| self.find(it).is_some_and(|it| it.tenure == Tenure::Leaves);
        let mut new = [me]
            .into_iter()
            .chain(replicas)
            .filter(|it| !hosts.contains(it) && !leaves(it));
        // A host that leaves stays in the group while another one in reach may still get in sync and replace it.
        let may_grow = new.clone().any(|it| !host.reach.is_away(cx.slot, it));
        // A substitute stands in for a host that may soon return. It may be in sync because a write has waited for it,
        // but the other host still keeps its place.
        let is_regular = |it: &NodeName| it == me || !host.placement.is_substitute(cx.slot, it);
        if let Some(new) =
            new.find(|it| counts(it) && is_regular(it) && hosts.len() < GROUP_HOSTS_MAX)
        {
            return Some(hosts.iter().chain([new]).cloned().collect());
        }
        let is_surplus =
            |it: &NodeName| hosts.len() > host.placement.copies && !replicas.contains(it);
        let going = hosts
            .iter()
            .filter(|it| *it != me && (is_surplus(it) || leaves(it) && !may_grow));
        // A host that leaves goes first, and then one that is not in sync.
        let going = going.min_by_key(|it| (!leaves(it), counts(it)))?;
        let rest: Vec<_> = hosts.iter().filter(|it| *it != going).cloned().collect();
        // The change could not end, and writes would wait, unless a majority of the rest is in sync.
        (rest.contains(me) && is_majority(&rest, counts)).then_some(rest)
    }

    pub(crate) fn groups(&self) -> impl Iterator<Item = &[NodeName]> {
        [&*self.membership.group]
            .into_iter()
            .chain(self.former.as_deref())
    }

    fn find(&self, host: &NodeName) -> Option<&Member> {
        self.members.iter().find(|it| it.host == *host)
    }

    fn find_mut(&mut self, host: &NodeName) -> Option<&mut Member> {
        self.members.iter_mut().find(|it| it.host == *host)
    }

    fn member(&mut self, host: &NodeName) -> &mut Member {
        let place = self.members.iter().position(|it| it.host == *host);
        let place = place.unwrap_or_else(|| {
            self.members.push(Member {
                host: host.clone(),
                copy: CopyState::Unseen,
                sent: None,
                confirmed: None,
                since: Duration::ZERO,
                tenure: Tenure::Stays,
            });
            self.members.len() - 1
        });
        &mut self.members[place]
    }
}

impl Member {
    /// Takes back that the copy is in sync. `sent` falls too, so that the membership is sent again after the next
    /// comparison. `confirmed` falls with it, so that the host neither counts nor seems to owe an answer.
    fn distrust(&mut self) {
        self.copy = self.copy.min(CopyState::Merged);
        for (_, copy) in self.sent.iter_mut().chain(&mut self.confirmed) {
            *copy = self.copy.min(*copy);
        }
    }

    fn is_relied_on(&self) -> bool {
        self.sent.is_some_and(|(_, copy)| copy == CopyState::InSync)
    }

    fn is_awaited(&self) -> bool {
        self.sent != self.confirmed || self.tenure == Tenure::Dismissing
    }

    const fn is_out(&self) -> bool {
        matches!(self.tenure, Tenure::Dismissed | Tenure::Unreachable)
    }
}

fn is_majority(group: &[NodeName], has: impl Fn(&NodeName) -> bool) -> bool {
    group.iter().filter(|host| has(host)).count() * 2 > group.len()
}
