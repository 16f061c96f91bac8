//! The claim of a slot: whether this host claims or serves it, in which term, and whether it is known.
//!
//! ```text
//! Replica -> CatchingUp -> Claiming -> Known | InDoubt | NoMembership -> Replica
//! ```
//!
//! A claim keeps a host from serving a slot whose acknowledged writes it may lack
//! (docs/design/replication.md#one-claim). It takes these steps:
//!
//! 1. `Leadership::claim` picks a term above all that this host knows, and asks the hosts that may have a copy.
//! 2. `Leadership::advance_claim` asks the further hosts that the answers name. It takes records only when all have
//!    answered or are lost, because each answer can change the group and the best copy.
//! 3. The verdict comes when this host's disk has those records, and its own promises to the former owner are over.
//!
//! A host is *named* if the ring makes it the slot's owner. It *leads* once its claim has ended, even in doubt. A
//! *rival* is another host that may serve the slot. `node/replication/src/claim/evidence.rs` defines the words for the
//! answers.

pub(crate) mod catch_up;
pub(crate) mod evidence;
pub(crate) mod group;

use std::collections::BTreeSet;
use std::time::Duration;

use proto::membership::Term;
use proto::message::copies::CopyInfo;
use proto::message::group::{Holding, OwnerTerm};
use proto::peer::NodeName;
use proto::planted::{self, Bug, Shortcut};
use proto::rank::Rank;
use proto::slot::Slot;

use self::catch_up::{CatchUp, next_source};
use self::evidence::Evidence;
use self::group::Group;
use crate::host::Host;
use crate::host::context::Context;
use crate::host::reach::{HAND_OVER_PAUSE, RETRY};
use crate::host::scheduler::Work;
use crate::repair::records::take_head_start;
use crate::repair::{Mirroring, Repair};
use crate::rules::Protocol;
use crate::rules::known::{Criteria, Verdict};
use crate::rules::ranked::Choice;

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Leadership {
    role: Role,
    /// Whether the ring names this host for the slot.
    pub(crate) is_named: bool,
    /// The term of this host's last claim.
    pub(crate) term: Term,
    /// The protocol with which that claim began.
    pub(crate) protocol: Protocol,
    /// The highest counter of a term that another host has named.
    seen: u64,
    /// The greatest version stamp of the hosts that have answered the claim.
    pub(crate) start_stamp: u64,
    /// Whether the next claim begins without catching up.
    is_caught_up: bool,
    /// Whether the former owner has stopped serving for this host. The next claim then does not wait for credit.
    is_successor: bool,
    /// Whether another host may serve the slot, although this one has not heard of it.
    pub(crate) has_rival: bool,
    /// Claims that were refused in a row.
    refused: u32,
    /// When a replica may claim, and when an owner reminds the one that the ring names.
    pub(crate) due: Option<Duration>,
    /// The doubt lasts until a claim ends it.
    doubt: Option<Box<Doubt>>,
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
enum Role {
    #[default]
    Replica,
    CatchingUp(Box<CatchUp>),
    Claiming(Box<Evidence>),
    /// Serves in a ring that keeps no memberships.
    NoMembership,
    Known(Box<Group>),
    InDoubt(Box<Evidence>),
}

#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
struct Doubt {
    since: Duration,
    /// Since when half of the group has answered. The other hosts have `doubt_wait` from then on.
    half_since: Option<Duration>,
    /// When the last claim was judged.
    judged_at: Duration,
    /// Whether clients hear of the doubt. At first they wait, because most doubts end at once.
    is_declared: bool,
    accepts_loss: bool,
    /// Whether a host that the last claim has missed is there now.
    has_news: bool,
    /// The hosts of the group that the last claim has missed, or has found without their data.
    awaited: Vec<NodeName>,
    /// Further hosts to ask, because they have shown a copy.
    extra_hosts: BTreeSet<NodeName>,
}

impl Leadership {
    pub(crate) const fn is_replica(&self) -> bool {
        matches!(self.role, Role::Replica | Role::CatchingUp(_))
    }

    pub(crate) const fn is_claiming(&self) -> bool {
        matches!(self.role, Role::Claiming(_))
    }

    /// Whether this host claims the slot, or is about to. One that leaves it to a deputy is not.
    pub(crate) fn is_taking_over(&self) -> bool {
        self.is_claiming() || self.catch_up().is_some_and(|it| !it.needs_deputy)
    }

    /// Whether the ring names this host, or the host catches up, claims or leads, or has a declared doubt.
    pub(crate) fn has_duty(&self) -> bool {
        self.is_named || !matches!(self.role, Role::Replica) || self.awaited().is_some()
    }

    /// Whether the claim has ended. Clients may still have to wait.
    pub(crate) const fn is_leading(&self) -> bool {
        !self.is_replica() && !self.is_claiming()
    }

    /// Whether this host leads, and its copy may be sent to others as complete.
    pub(crate) const fn is_complete(&self) -> bool {
        matches!(self.role, Role::Known(_) | Role::NoMembership)
    }

    /// Whether this host answers all requests.
    pub(crate) fn is_known(&self) -> bool {
        self.is_complete() && self.group().is_none_or(|it| it.is_open)
    }

    /// Whether this host answers only the requests that need no complete copy.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.doubtful().is_some() && self.awaited().is_some()
    }

    /// Whether the last claim has ended in doubt.
    pub(crate) const fn has_doubt(&self) -> bool {
        self.doubt.is_some()
    }

    /// The hosts that a slot in doubt waits for, also while it is claimed again.
    pub(crate) fn awaited(&self) -> Option<&[NodeName]> {
        self.doubt
            .as_ref()
            .filter(|it| it.is_declared)
            .map(|it| &it.awaited[..])
    }

    pub(crate) fn group(&self) -> Option<&Group> {
        match &self.role {
            Role::Known(group) => Some(group),
            _ => None,
        }
    }

    pub(crate) fn group_mut(&mut self) -> Option<&mut Group> {
        match &mut self.role {
            Role::Known(group) => Some(group),
            _ => None,
        }
    }

    pub(crate) fn catch_up(&self) -> Option<&CatchUp> {
        match &self.role {
            Role::CatchingUp(catch_up) => Some(catch_up),
            _ => None,
        }
    }

    /// The answers to the claim in progress.
    pub(crate) fn evidence(&self) -> Option<&Evidence> {
        match &self.role {
            Role::Claiming(evidence) => Some(evidence),
            _ => None,
        }
    }

    /// The answers that have left the slot in doubt.
    pub(crate) fn doubtful(&self) -> Option<&Evidence> {
        match &self.role {
            Role::InDoubt(evidence) => Some(evidence),
            _ => None,
        }
    }

    /// The term for this host's requests, if the protocol has terms. `clock` is the bound of stamps that the receiver
    /// has to log. The origin is `None` until the slot is known.
    pub(crate) fn owner_term(&self, clock: u64, host: &Host) -> Option<OwnerTerm> {
        let origin = self.group().map(|group| group.membership.origin);
        host.protocol().logs_memberships().then_some(OwnerTerm {
            term: self.term,
            clock,
            origin,
        })
    }

    pub(crate) fn next_due(&self, host: &Host) -> Option<Duration> {
        let role = match &self.role {
            Role::CatchingUp(catch_up) => Some(catch_up.due),
            Role::Known(group) => group
                .awaited()
                .map(|(_, since)| since + host.timeout())
                .min(),
            Role::InDoubt(_) => self
                .doubt
                .iter()
                .flat_map(|it| [it.declared_at(host), it.ends_at(host)])
                .flatten()
                .min(),
            _ => None,
        };
        role.into_iter().chain(self.due).min()
    }

    pub(crate) fn set_named(&mut self, is_named: bool, now: Duration) {
        if self.is_leading() && self.is_named && !is_named {
            // Usually the other host claims the slot by itself.
            self.due = Some(now + HAND_OVER_PAUSE);
        }
        if self.is_named != is_named {
            self.refused = 0;
        }
        self.is_named = is_named;
    }

    /// Notes another host's term, which the next claim has to exceed.
    pub(crate) fn note_term(&mut self, term: Term) {
        self.seen = self.seen.max(term.counter);
    }

    /// Becomes a replica, which claims again if it is still meant to serve.
    pub(crate) fn stop(&mut self) {
        self.role = Role::Replica;
        self.due = None;
    }

    /// Another host is to serve the slot.
    pub(crate) fn resign(&mut self) {
        self.stop();
        self.is_caught_up = false;
        self.is_successor = false;
        self.doubt = None;
    }

    /// Claims again after a pause, which doubles with each refusal in a row.
    pub(crate) fn postpone(&mut self, now: Duration) {
        self.due = Some(now + CLAIM_PAUSE_MIN * (1 << self.refused));
        self.refused = CLAIM_PAUSE_DOUBLINGS.min(self.refused + 1);
    }

    /// Like [`Leadership::postpone`], but the first two retries need no pause.
    pub(crate) fn retry_soon(&mut self, now: Duration) {
        let needs_pause = self.refused > 1;
        self.postpone(now);
        self.due.take_if(|_| !needs_pause);
    }

    /// The next claim begins with a catch-up.
    pub(crate) const fn catch_up_first(&mut self) {
        self.has_rival = true;
        self.is_caught_up = false;
    }

    /// Another host may serve the slot, so the next claim catches up first and forgets earlier refusals.
    pub(crate) const fn expect_rival(&mut self) {
        self.catch_up_first();
        self.refused = 0;
    }

    pub(crate) const fn was_refused(&self) -> bool {
        self.refused > 0
    }

    /// Whether several claims in a row were refused, so that the refusal is unlikely to be merely out of date.
    pub(crate) const fn is_rejected(&self) -> bool {
        self.refused >= REJECTED_CLAIMS
    }

    /// Handles the timers. Returns whether to remind the host that the ring names.
    pub(crate) fn handle_timeout(&mut self, cx: &mut Context<'_>) -> bool {
        if let Role::CatchingUp(catch_up) = &mut self.role {
            catch_up.advance(cx);
        }
        if let Some(doubt) = &mut self.doubt {
            doubt.is_declared |= cx.is_due(doubt.declared_at(cx.host));
        }
        self.due.take_if(|at| *at <= cx.now.mono).is_some() && self.is_leading() && !self.is_named
    }

    pub(crate) fn plan_reminder(&mut self, cx: &Context<'_>) {
        if !self.is_named {
            // The other host takes its slots one after the other, and needs no reminder meanwhile.
            let is_busy = cx.host.claimants.is_being_claimed(cx.now.mono);
            let pause = if is_busy { RETRY * 4 } else { RETRY };
            self.due.get_or_insert(cx.now.mono + pause);
        }
    }

    /// Whether another claim may end the doubt: a time is over, or the ring has a new host.
    pub(crate) fn should_retry_claim(&self, cx: &Context<'_>) -> bool {
        let is_over = |doubt: &Doubt| doubt.accepts_loss || cx.is_due(doubt.ends_at(cx.host));
        self.doubtful().is_some()
            && (self.doubt.as_deref().is_some_and(is_over)
                || self.has_new_respondent(cx.slot, cx.host))
    }

    /// Whether a slot in doubt could get an answer that its last claim has lacked.
    pub(crate) fn has_new_respondent(&self, slot: Slot, host: &Host) -> bool {
        self.doubtful()
            .zip(self.doubt.as_ref())
            .is_some_and(|(evidence, doubt)| {
                doubt.has_news
                    || host
                        .placement
                        .hosts_after(slot)
                        .any(|it| !evidence.has_asked(it))
            })
    }

    pub(crate) fn add_respondent(&mut self, host: &NodeName) {
        if let Some(doubt) = &mut self.doubt {
            doubt.extra_hosts.insert(host.clone());
        }
    }

    /// Lets the next step claim a slot in doubt again, and ask this host too.
    pub(crate) fn retry_with(&mut self, host: &NodeName) {
        let doubt = self.doubt.as_mut().expect("the slot is in doubt");
        doubt.extra_hosts.insert(host.clone());
        doubt.has_news = true;
    }

    /// Lets the hosts in reach suffice for the next verdict.
    pub(crate) fn accept_loss(&mut self) {
        if let Some(doubt) = &mut self.doubt {
            doubt.accepts_loss = true;
        }
    }

    /// Begins to catch up, unless that is done. Returns whether the claim has to wait for it.
    pub(crate) fn must_catch_up(&mut self, hint: Option<&NodeName>, cx: &mut Context<'_>) -> bool {
        if !self.is_caught_up && self.catch_up().is_none() {
            let source = next_source(hint, &[], cx);
            if cx.admit(Work::Background, &source) {
                self.begin_catch_up(hint, false, cx);
            }
        }
        !self.is_caught_up
    }

    /// Asks a host to serve the slot until this one can write again, even if that host does not serve yet.
    pub(crate) fn ask_deputy(&mut self, host: Option<&NodeName>, cx: &mut Context<'_>) {
        self.begin_catch_up(host, true, cx);
    }

    /// Asks a host to serve the slot until this one has the records.
    fn begin_catch_up(
        &mut self,
        host: Option<&NodeName>,
        needs_deputy: bool,
        cx: &mut Context<'_>,
    ) {
        assert!(self.is_replica(), "a host catches up before it claims");
        let catch_up = CatchUp::begin(host, needs_deputy, cx);
        self.is_caught_up = catch_up.is_none();
        self.role = catch_up
            .map(Box::new)
            .map_or(Role::Replica, Role::CatchingUp);
    }

    /// Passes news of the catch-up's source to `goes_on`. The claim begins if that returns false.
    pub(crate) fn hear_source(
        &mut self,
        from: &NodeName,
        goes_on: impl FnOnce(&mut CatchUp) -> bool,
    ) {
        if let Role::CatchingUp(catch_up) = &mut self.role
            && catch_up.source == *from
            && !goes_on(catch_up)
        {
            self.role = Role::Replica;
            self.is_caught_up = true;
            self.is_successor = true;
        }
    }

    /// Asks the next hosts for their copies, and to follow this one. Returns false if the claim has to wait for credit,
    /// which limits the slots that wait for one peer. `own` is the answer of this host itself.
    pub(crate) fn claim(
        &mut self,
        own: Holding,
        repair: &mut Repair,
        cx: &mut Context<'_>,
    ) -> bool {
        assert!(self.is_replica(), "one claim at a time");
        let (host, hosts) = (&*cx.host, self.hosts_to_ask(cx));
        // Only a named host waits for credit, because any other may resign at its next step. A successor does not wait
        // either, because no host serves the slot meanwhile.
        let may_wait = self.is_named && !std::mem::take(&mut self.is_successor);
        // A host that knows no other one goes on to ask those in its membership, so it needs their credit.
        let group_hosts = own
            .hard_state
            .membership
            .iter()
            .filter(|_| hosts.is_empty())
            .flat_map(|membership| membership.group.iter());
        let group_hosts = Vec::from_iter(group_hosts.filter(|it| *it != host.name()));
        if may_wait && !cx.admit(Work::Claim, hosts.iter().chain(group_hosts)) {
            return false;
        }
        // The *head start* sets the clock for versions ahead, so that this host's writes beat the last ones of the
        // former owner, which it may not see. `decide` takes it when this host begins to serve. A ring without
        // memberships takes it here too. The others wait, because a host that starts alone may have a wrong clock.
        if !cx.protocol().logs_memberships() {
            take_head_start(cx.copies, cx.now);
        }
        let (host, mut evidence) = (&*cx.host, Box::<Evidence>::default());
        // The last claim may have ended before its term was logged, so the hard state alone is not enough.
        let counter = self
            .seen
            .max(self.term.counter)
            .max(own.hard_state.term.counter);
        if let Some(term) = host.rules.term(counter.saturating_add(1)) {
            self.term = term;
            self.start_stamp = if host.protocol().bounds_stamps() {
                cx.copies.stamp()
            } else {
                0
            };
            evidence.note_asked(host.name());
            evidence.add(host.name(), own);
            evidence.set_rank(host.name(), cx.rank());
        }
        self.role = Role::Claiming(evidence);
        // If this claim fails, the next one does not repeat the catch-up.
        self.is_caught_up = true;
        self.protocol = cx.protocol();
        repair.begin_claim(self.protocol);
        // The requests come last, because `ask` does nothing in another role, and `begin_claim` drops all sessions.
        hosts.iter().for_each(|host| self.ask(host, repair, cx));
        true
    }

    /// The hosts that a claim asks first.
    fn hosts_to_ask(&self, cx: &Context<'_>) -> BTreeSet<NodeName> {
        let host = &*cx.host;
        let mut hosts: BTreeSet<_> = cx.replicas().iter().cloned().collect();
        if !planted::is(Bug::ClaimAsksFew) {
            let most = if host.protocol().logs_memberships() {
                host.placement.copies.max(ASKED_FIRST_MIN)
            } else {
                usize::MAX
            };
            hosts.extend(host.placement.hosts_after(cx.slot).take(most).cloned());
        }
        // Other hosts may have records too: those that serve slots of this one, the founder of a new ring, those that
        // have left it, and those that have shown a copy during a doubt.
        let left = host
            .left
            .iter()
            .filter(|_| !planted::is(Bug::LeaverNotAsked));
        let extra_hosts = self.doubt.iter().flat_map(|it| &it.extra_hosts);
        hosts.extend(
            host.reminding
                .iter()
                .chain(host.founder())
                .chain(left)
                .chain(extra_hosts)
                .cloned(),
        );
        hosts
    }

    /// Sends the claim to a host, if this one claims the slot.
    pub(crate) fn ask(&mut self, host: &NodeName, repair: &mut Repair, cx: &mut Context<'_>) {
        self.send_claim(host, false, repair, cx);
    }

    /// Like [`Leadership::ask`], but the claim goes on without the host if its link fails once more.
    pub(crate) fn ask_again(&mut self, host: &NodeName, repair: &mut Repair, cx: &mut Context<'_>) {
        self.send_claim(host, true, repair, cx);
    }

    fn send_claim(
        &mut self,
        host: &NodeName,
        is_repeated: bool,
        repair: &mut Repair,
        cx: &mut Context<'_>,
    ) {
        if let Role::Claiming(evidence) = &mut self.role
            && host != cx.host.name()
        {
            evidence.note_asked(host);
            repair.claim(host, is_repeated, self.owner_term(0, cx.host), cx);
        }
    }

    /// Takes a host's answer to the claim. `clock` is the greatest stamp that it has seen, above which the term begins.
    pub(crate) fn handle_held(&mut self, from: &NodeName, copy: CopyInfo, clock: u64) {
        if let Role::Claiming(evidence) = &mut self.role {
            evidence.add(from, *copy.holding);
            evidence.set_rank(from, copy.rank.filter(|_| self.protocol.ranks_copies()));
            self.start_stamp = self.start_stamp.max(clock);
        }
    }

    /// A host is lost before the claim has taken its copy.
    pub(crate) fn discard_answer(&mut self, host: &NodeName) {
        if let Role::Claiming(evidence) = &mut self.role {
            evidence.discard_answer(host);
        }
    }

    /// Takes the next step of the claim, which goes to all successors unless the first answers are
    /// conclusive. Returns false if it cannot go on.
    #[must_use]
    pub(crate) fn advance_claim(&mut self, repair: &mut Repair, cx: &mut Context<'_>) -> bool {
        // Unlike in Raft, the claimant logs its term only at the end. With majorities that is safe, because it serves
        // nothing before its disk has the first membership, and a restarted process draws another tie. But the wait
        // for a promise should overlap with the claim.
        cx.contest(self.term);
        let criteria = self.criteria(cx);
        // A request to a further host ends the state between sources. So this comes first, and no copy is chosen while
        // an answer is outstanding.
        if let Some(evidence) = self.evidence().filter(|_| repair.is_between_sources()) {
            let mut hosts = evidence.unasked();
            if hosts.is_empty() && cx.protocol().logs_memberships() && !evidence.is_conclusive() {
                let after = cx.host.placement.hosts_after(cx.slot);
                let others: BTreeSet<_> = after.chain(&cx.host.reminding).collect();
                hosts.extend(
                    others
                        .into_iter()
                        .filter(|it| !evidence.has_asked(it))
                        .cloned(),
                );
            }
            for host in hosts {
                self.ask(&host, repair, cx);
            }
        }
        let Role::Claiming(evidence) = &mut self.role else {
            return true;
        };
        // This host's copy has a final rank only when the disk has all its records.
        let is_ready = !self.protocol.ranks_copies() || repair.has_committed(cx.copies.committed());
        if repair.is_between_sources() && is_ready && !take_copies(evidence, criteria, repair, cx) {
            return false;
        }
        let is_taken = repair.sessions.is_empty() && repair.has_committed(cx.copies.committed());
        if is_taken && (planted::takes(Shortcut::ClaimantSkipsPromise) || cx.may_vote())
            || planted::is(Bug::ServesAtOnce)
        {
            let evidence = std::mem::take(evidence);
            self.decide(evidence, criteria, repair, cx);
        }
        true
    }

    /// Ends the claim with the verdict on its answers.
    fn decide(
        &mut self,
        evidence: Box<Evidence>,
        criteria: Criteria,
        repair: &mut Repair,
        cx: &mut Context<'_>,
    ) {
        self.refused = 0;
        if !cx.protocol().logs_memberships() {
            take_head_start(cx.copies, cx.now);
            self.role = Role::NoMembership;
            return;
        }
        let verdict = evidence.verdict(criteria);
        if verdict == Verdict::InDoubt {
            return self.enter_doubt(evidence, cx);
        }
        // The head start counts from now, because the former owner may have written throughout the claim. It does not
        // change `start_stamp`, and thus not the rank below.
        take_head_start(cx.copies, cx.now);
        cx.host.presumed += u64::from(verdict == Verdict::Presumed);
        cx.host.given_up += u64::from(verdict == Verdict::GivenUp);
        // The rank comes before the membership, so that the wait for the membership's ticket covers both.
        if self.protocol.ranks_copies() {
            cx.log_rank(Some(Rank::whole(self.term, self.start_stamp)));
        }
        let group = Group::succeed(self.term, &evidence, verdict, cx);
        let hosts = evidence.answers().map(|(host, _)| host);
        repair.note_foreign(
            hosts.filter(|it| evidence.is_foreign_to(Some(group.membership.origin), it)),
        );
        self.role = Role::Known(Box::new(group));
        self.doubt = None;
        // This host may lose the slot and fall behind, so a later claim may need a catch-up again.
        self.is_caught_up = false;
        self.has_rival = false;
    }

    /// Ends the claim in doubt. The times of an earlier doubt run on.
    fn enter_doubt(&mut self, evidence: Box<Evidence>, cx: &mut Context<'_>) {
        // The claimant's own answer is one of the answers. A host that is cut off logs no term if writes need a
        // majority, or it would depose the owner on its return.
        if cx.protocol().logs_unanswered_terms() || evidence.answers().count() > 1 {
            cx.log_term(self.term);
        }
        let since = cx.now.mono;
        let doubt = self.doubt.get_or_insert_with(|| {
            Box::new(Doubt {
                since,
                ..Doubt::default()
            })
        });
        doubt.judged_at = cx.now.mono;
        doubt.has_news = false;
        // `doubt_wait` runs on through repeated claims, but starts anew after one that has reached less than half.
        doubt.half_since = evidence
            .has_half()
            .then(|| doubt.half_since.unwrap_or(since));
        doubt.awaited = evidence.awaited();
        self.role = Role::InDoubt(evidence);
    }

    /// Makes the first membership of a slot that had none. An owner goes on without a claim.
    pub(crate) fn found(&mut self, origin: u64, cx: &mut Context<'_>) {
        let hard_state = cx.hard_state();
        let counter = hard_state.term.counter + u64::from(hard_state.term != Term::default());
        let former_term = self.term;
        self.term = cx
            .host
            .rules
            .term(counter)
            .expect("the memberships have begun");
        // This logs the membership in any role. A host that does not serve finds it at its next claim.
        let mut group = Group::found(self.term, origin, cx);
        if self.role == Role::NoMembership {
            group.previous_term.0 = Some(former_term);
            self.protocol = cx.protocol().without_claim();
            self.role = Role::Known(Box::new(group));
        }
    }

    fn criteria(&self, cx: &Context<'_>) -> Criteria {
        let doubt = self.doubt.as_ref();
        Criteria {
            rules: cx.host.rules,
            waited_with_half: doubt
                .and_then(|it| it.half_since)
                .map_or(Duration::ZERO, |since| cx.now.mono.saturating_sub(since)),
            waited: doubt.map_or(Duration::ZERO, |it| cx.now.mono.saturating_sub(it.since)),
            accepts_loss: doubt.is_some_and(|it| it.accepts_loss),
        }
    }
}

impl Doubt {
    /// When clients begin to hear of the doubt, unless they do already.
    fn declared_at(&self, host: &Host) -> Option<Duration> {
        (!self.is_declared).then(|| self.since + host.config.reach_timeout * 2)
    }

    /// The next time at which fewer answers are enough. A time that the last verdict has seen would only repeat it.
    fn ends_at(&self, host: &Host) -> Option<Duration> {
        host.rules
            .doubt_deadlines(self.since, self.half_since)
            .filter(|at| *at > self.judged_at)
            .min()
    }
}

/// Goes on with the next copy that the claim needs. Returns false if it has to begin anew.
fn take_copies(
    evidence: &mut Evidence,
    criteria: Criteria,
    repair: &mut Repair,
    cx: &mut Context<'_>,
) -> bool {
    // The own rank may have changed since the claim began, for example because the disk has committed more writes.
    if evidence.has_ranks() {
        evidence.set_rank(cx.host.name(), cx.rank());
    }
    match evidence.choice(cx.host.name()) {
        // A mirror would remove this host's own records of another origin. A merge with the chosen copy has the same result
        // as a mirror into which they are merged.
        Some(Choice::Mirror(source, _)) if evidence.has_foreign_records(cx.host.name()) => {
            repair.pass_over(|it| it == source || evidence.is_foreign(it), cx);
        }
        Some(Choice::Mirror(source, rank)) => match repair.mirror(source, rank, cx) {
            // The mirror is complete. Only copies of another origin are merged into it, and only now, because a mirror
            // would remove their records again.
            Mirroring::Done => repair.pass_over(|it| evidence.is_foreign(it), cx),
            Mirroring::InProgress => return true,
            Mirroring::MustRestart => return false,
        },
        // No copy can be chosen, so the claim takes none and ends in doubt.
        Some(Choice::Wait) if evidence.verdict(criteria) == Verdict::InDoubt => {
            repair.pass_over(|_| false, cx);
        }
        // The copies are merged: they have no ranks, the ranks cannot decide, or the loss is accepted.
        _ => {
            if !skip_stale(evidence, criteria, repair, cx) {
                return false;
            }
        }
    }
    // A stale copy is not passed on, because it could bring deleted values back.
    let may_push = cx.protocol().shares_during_claim() && !cx.hard_state().is_stale;
    let left = cx.host.left.clone();
    repair.choose_source(
        |it| may_push && evidence.is_keeper(it) && !left.contains(it),
        cx,
    );
    true
}

/// Leaves out the stale copies that the claim must not take. Returns false if this host cannot set
/// its own one aside.
fn skip_stale(
    evidence: &mut Evidence,
    criteria: Criteria,
    repair: &mut Repair,
    cx: &mut Context<'_>,
) -> bool {
    let is_in_doubt = || evidence.verdict(criteria) == Verdict::InDoubt;
    let unwanted = evidence.unwanted(criteria);
    // In doubt, this host keeps its stale copy, which may be the only one left.
    if unwanted.contains(cx.host.name()) && !is_in_doubt() {
        // The membership first names the hosts whose copies replace this one, so that a later claim asks them.
        let sources = evidence
            .group()
            .filter(|it| evidence.is_keeper(it) && !unwanted.contains(it));
        sources.for_each(|it| cx.point_to(it));
        if !cx.set_aside() {
            return false;
        }
        evidence.skip(cx.host.name());
    }
    for host in unwanted {
        if repair.abort(&host).is_some() {
            evidence.skip(&host);
        }
    }
    true
}

/// The pause after a claim that was refused. It doubles with each refusal in a row.
const CLAIM_PAUSE_MIN: Duration = Duration::from_millis(50);
const CLAIM_PAUSE_DOUBLINGS: u32 = 4;
const REJECTED_CLAIMS: u32 = 3;
/// A claim first asks one successor more than the replicas, and at least this many.
const ASKED_FIRST_MIN: usize = 3;
