//! The context in which one slot takes a step: its host, its records and the time.

use std::sync::Arc;
use std::time::Duration;

use proto::membership::{GROUP_HOSTS_MAX, HardState, Membership, Term};
use proto::message::ReplyTo;
use proto::peer::NodeName;
use proto::planted::{self, Shortcut};
use proto::rank::{Rank, RankState};
use proto::slot::Slot;
use proto::time::Now;
use storage::store::copied::copy_of;

use super::Host;
use super::hang::DiskState;
use super::scheduler::Work;
use crate::copies::Copies;
use crate::message::{ExchangeId, Request, Response};
use crate::output::Output;
use crate::rules::Protocol;
use crate::rules::ranked::{self, Tip};
use crate::stream::Stream;
use crate::stream::outbox::intern;

/// All that a step of one slot may read and change besides the slot's machines.
pub(crate) struct Context<'a> {
    pub(crate) slot: Slot,
    pub(crate) now: Now,
    pub(crate) host: &'a mut Host,
    pub(crate) copies: &'a mut dyn Copies,
    /// The slot's rows in the table: that of an owner, and that of a replica.
    pub(crate) stream: &'a mut Stream,
    pub(crate) tip: &'a mut Tip,
}

impl Context<'_> {
    pub(crate) const fn protocol(&self) -> Protocol {
        self.host.protocol()
    }

    pub(crate) fn ask(&mut self, to: &NodeName, exchange: ExchangeId, request: Request) {
        self.host.ask(to, self.slot, exchange, request);
    }

    pub(crate) fn reply(&mut self, to: ReplyTo, response: Response) {
        self.host.outbox.reply(to, response);
    }

    pub(crate) fn replicas(&self) -> Arc<[NodeName]> {
        self.host.placement.replicas(self.slot)
    }

    /// The number of this host's virtual node that is nearest to the slot.
    pub(crate) fn vnode(&self) -> u16 {
        self.host.placement.vnode_number(self.slot)
    }

    /// Whether the slot may send requests to these hosts. If not, it takes another step when it may.
    pub(crate) fn admit<'a>(
        &mut self,
        work: Work,
        hosts: impl IntoIterator<Item = &'a NodeName>,
    ) -> bool {
        let scheduler = &mut self.host.scheduler;
        scheduler.admit(self.slot, work, hosts, self.now.mono)
    }

    /// Notes the bytes of records that were sent or taken to make copies equal.
    pub(crate) fn throttle(&mut self, bytes: usize) {
        let rate = self.host.config.repair_rate;
        self.host.scheduler.throttle(bytes, rate, self.now.mono);
    }

    /// The time of the slot's comparison, so many intervals from now. Each slot has its own time within
    /// the interval, and only a few times differ, so that the work comes in small portions.
    pub(crate) fn next_comparison(&self, cycles: u32) -> Duration {
        let interval = self.host.config.compare_interval;
        let cycle = self.now.mono.as_nanos() / interval.as_nanos().max(1);
        let cycle = u32::try_from(cycle).unwrap_or(u32::MAX - cycles);
        interval * (cycle + cycles)
            + interval / PORTIONS * (u32::from(self.slot.number()) / RUN_SLOTS % PORTIONS)
    }

    /// Whether this host's disk and memory allow it to serve in place of another one. A host that has only just
    /// got room still gives up its slots, and two such hosts would pass one back and forth.
    pub(crate) fn can_deputise(&self) -> bool {
        !self.copies.is_full()
            && !self.host.room.is_lacking()
            && !self.copies.lacks_memory()
            && self.host.hang.disk() == DiskState::Working
    }

    pub(crate) fn is_due(&self, at: Option<Duration>) -> bool {
        at.is_some_and(|at| at <= self.now.mono)
    }

    pub(crate) fn digest(&self, at_ms: u64) -> u64 {
        self.copies.digest(self.slot, (None, None), at_ms)
    }

    pub(crate) fn hard_state(&self) -> &HardState {
        let hard_state = self.copies.standing(self.slot);
        if self.protocol().logs_memberships() {
            hard_state
        } else {
            &HardState::BLANK
        }
    }

    /// Changes the hard state, and logs it if it differs.
    pub(crate) fn log(&mut self, change: impl FnOnce(&mut HardState)) {
        let mut hard_state = self.hard_state().clone();
        change(&mut hard_state);
        if self.protocol().logs_memberships() && hard_state != *self.hard_state() {
            assert!(hard_state.term >= self.hard_state().term, "terms ascend");
            self.contest(hard_state.term);
            self.host.ticket = self.copies.set_standing(self.slot, hard_state);
        }
    }

    /// This term is about to replace the slot's present one, whose owner may have a promise.
    pub(crate) fn contest(&mut self, term: Term) {
        let tie = self.hard_state().term.tie;
        if tie != term.tie {
            self.host.promises.contest(tie, self.now.mono);
        }
    }

    /// Whether the promises let this host count for a new term. If not, the slot takes a step when they do.
    pub(crate) fn may_vote(&mut self) -> bool {
        self.host.promises.admit(self.slot, self.now.mono)
    }

    pub(crate) fn log_term(&mut self, term: Term) {
        if term > self.hard_state().term {
            self.log(|hard_state| hard_state.term = term);
        }
    }

    /// Logs a membership. `is_complete` says that this host has all records.
    pub(crate) fn log_membership(&mut self, membership: &mut Membership, is_complete: bool) {
        membership.group = intern(&mut self.host.groups.0, &membership.group);
        let name = self.host.name().clone();
        self.log(|hard_state| {
            hard_state.term = hard_state.term.max(membership.term);
            hard_state.mark = Some(membership.clone());
            hard_state.name = Some(name);
            hard_state.is_void &= !is_complete;
            hard_state.is_stale &= !is_complete;
        });
    }

    /// The rank of this host's copy, if the ring keeps ranks.
    pub(crate) fn rank(&self) -> Option<Rank> {
        let hard_state = self.hard_state();
        if planted::takes(Shortcut::RankByStamp)
            && self.copies.rank(self.slot).is_some_and(|it| it.is_whole())
        {
            let mut stamp = 0;
            self.copies
                .walk(self.slot, &mut |it| stamp = it.version.stamp.max(stamp));
            return Some(Rank::whole(Term::default(), stamp));
        }
        self.protocol().ranks_copies().then(|| {
            let has_records = || self.copies.has_records(self.slot);
            ranked::rank_of(hard_state, self.copies.rank(self.slot), has_records)
        })
    }

    /// Logs a rank, unless the copy has it already. A foreign copy stays without one until it is merged.
    pub(crate) fn log_rank(&mut self, rank: Option<Rank>) {
        if rank != self.copies.rank(self.slot)
            && rank.is_none_or(|it| it.state != RankState::Foreign)
        {
            self.host.ticket = self.copies.set_rank(self.slot, rank);
        }
    }

    /// Whether a hard state is on the disk. A host whose log is stuck must still hand over its records.
    pub(crate) fn is_logged(&self, ticket: u64) -> bool {
        ticket <= self.copies.standings_synced()
            || self.protocol().trusts_unlogged_memberships() && self.copies.is_stuck()
    }

    /// Adds the host whose copy replaces this one to the group of this host's membership. That host's own membership
    /// may never reach its disk, and a newest membership whose hosts have no copy leaves the slot in doubt.
    pub(crate) fn point_to(&mut self, owner: &NodeName) {
        let hard_state = self.hard_state();
        let is_needed = hard_state.is_member() && !self.protocol().changes_need_majority();
        let membership = hard_state
            .mark
            .clone()
            .filter(|it| is_needed && !it.names(owner) && it.group.len() < GROUP_HOSTS_MAX);
        if let Some(mut membership) = membership {
            let mut hosts = Vec::from_iter(membership.group.iter().chain([owner]).cloned());
            hosts.sort();
            membership.group = hosts.into();
            self.log_membership(&mut membership, false);
        }
    }

    /// Removes a stale copy before it can bring back deleted values. Returns false if the log does
    /// not allow that now, or if it takes further steps.
    pub(crate) fn set_aside(&mut self) -> bool {
        if self.copies.is_stuck() || self.copies.is_storing(self.slot) {
            return false;
        }
        self.log(|hard_state| (hard_state.is_void, hard_state.floor) = (true, 0));
        self.host.floors.0.exact.remove(&self.slot);
        let mut records = Vec::new();
        if self.may_drop() {
            self.copies
                .take(self.slot, &mut |record| records.push(copy_of(record)));
        }
        let is_done = !self.copies.has_records(self.slot);
        if is_done {
            self.log(|hard_state| hard_state.is_stale = false);
        } else {
            self.host.setting_aside.insert(self.slot);
        }
        self.host.outbox.push(Output::SetAside { records });
        is_done
    }

    /// A large slot loses records without an entry in the log, so its void membership has to be logged first.
    pub(crate) fn may_drop(&self) -> bool {
        self.is_logged(self.host.ticket) || self.copies.is_small(self.slot)
    }
}

/// The number of times within an interval at which slots are compared.
const PORTIONS: u32 = 12;

/// So many consecutive slots are compared together. They mostly have the same replicas, and share frames.
const RUN_SLOTS: u32 = 128;
