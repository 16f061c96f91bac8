//! The context in which one slot takes a step: its host, its records and the time.
//!
//! The parts of `SlotState` change the slot's hard state and rank through this context. It keeps terms from going back.
//! With a new term it stops renewing the former owner's lease (docs/design/reads.md#leases). It leaves the *ticket* of
//! each change in `Host::ticket`. An answer that relies on the change has to wait until `Context::is_logged` is true
//! for that ticket.
//!
//! The hard state's `mark` is this host's newest membership. That membership is *void* once the host drops the records.
//! The copy is *stale* if the host was off for longer than `tombstone_age`, so that it may have values whose deletes
//! the other hosts have forgotten.

use std::sync::Arc;
use std::time::Duration;

use proto::membership::{GROUP_HOSTS_MAX, HardState, Membership, Term};
use proto::message::ReplyTo;
use proto::message::copies::{ExchangeId, Request, Response};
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

    /// Whether the scheduler lets the slot send requests to these hosts now. If not, it gives the slot another step
    /// later.
    pub(crate) fn admit<'a>(
        &mut self,
        work: Work,
        hosts: impl IntoIterator<Item = &'a NodeName>,
    ) -> bool {
        let scheduler = &mut self.host.scheduler;
        scheduler.admit(self.slot, work, hosts, self.now.mono)
    }

    /// Counts the bytes of records that a repair has sent or taken against `repair_rate`.
    pub(crate) fn throttle(&mut self, bytes: usize) {
        let rate = self.host.config.repair_rate;
        self.host.scheduler.throttle(bytes, rate, self.now.mono);
    }

    /// The time of the slot's comparison in the interval that is `cycles` after the present one. The slots are spread
    /// over `PORTIONS` times within an interval, so that they are not all compared at once.
    pub(crate) fn next_comparison(&self, cycles: u32) -> Duration {
        let interval = self.host.config.compare_interval;
        let cycle = self.now.mono.as_nanos() / interval.as_nanos().max(1);
        let cycle = u32::try_from(cycle).unwrap_or(u32::MAX - cycles);
        interval * (cycle + cycles)
            + interval / PORTIONS * (u32::from(self.slot.number()) / RUN_SLOTS % PORTIONS)
    }

    /// Whether this host's disk and memory allow it to serve in place of another one. A host that has only just
    /// got room still gives up its slots, and two such hosts would pass one back and forth.
    pub(crate) fn has_room_to_deputise(&self) -> bool {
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

    /// The slot's hard state. It is blank while the ring keeps no memberships, whatever the log has from an earlier
    /// ring.
    pub(crate) fn hard_state(&self) -> &HardState {
        let hard_state = self.copies.hard_state(self.slot);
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
            // This comes first, because it needs the term that is being replaced.
            self.contest(hard_state.term);
            self.host.ticket = self.copies.set_hard_state(self.slot, hard_state);
        }
    }

    /// Notes that `term` is about to replace the slot's present one. If that term's owner has a promise of this host,
    /// `Context::may_vote` is false until the promise is over. The tie of a term identifies the owner's shard.
    pub(crate) fn contest(&mut self, term: Term) {
        let tie = self.hard_state().term.tie;
        if tie != term.tie {
            self.host.promises.contest(tie, self.now.mono);
        }
    }

    /// Whether this host may answer a claim or complete its own, because no former owner can still read from a lease
    /// that it has promised. If not, the slot takes a step when the promises are over.
    pub(crate) fn may_vote(&mut self) -> bool {
        self.host.promises.admit(self.slot, self.now.mono)
    }

    pub(crate) fn log_term(&mut self, term: Term) {
        if term > self.hard_state().term {
            self.log(|hard_state| hard_state.term = term);
        }
    }

    /// Logs a membership. `is_complete` says that this host has all records, so that it is neither void nor stale.
    pub(crate) fn log_membership(&mut self, membership: &mut Membership, is_complete: bool) {
        // Most slots have the same group as many others, so they share one list.
        membership.group = intern(&mut self.host.groups.0, &membership.group);
        let name = self.host.name().clone();
        self.log(|hard_state| {
            hard_state.term = hard_state.term.max(membership.term);
            hard_state.membership = Some(membership.clone());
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

    /// Logs a rank, unless the copy has it already. A foreign copy, whose records stem from no membership, stays
    /// without a rank until it is merged.
    pub(crate) fn log_rank(&mut self, rank: Option<Rank>) {
        if rank != self.copies.rank(self.slot)
            && rank.is_none_or(|it| it.state != RankState::Foreign)
        {
            self.host.ticket = self.copies.set_rank(self.slot, rank);
        }
    }

    /// Whether the hard state with this ticket is on the disk. In a ring that needs no majorities, a stuck log counts
    /// too, because its host must still hand over its records.
    pub(crate) fn is_logged(&self, ticket: u64) -> bool {
        ticket <= self.copies.hard_states_synced()
            || self.protocol().trusts_unlogged_memberships() && self.copies.is_stuck()
    }

    /// Adds the host whose copy replaces this one to the group of this host's membership. That host's own membership
    /// may never reach its disk, and a newest membership whose hosts have no copy leaves the slot in doubt.
    pub(crate) fn point_to(&mut self, owner: &NodeName) {
        let hard_state = self.hard_state();
        let is_needed = hard_state.is_member() && !self.protocol().changes_need_majority();
        let membership = hard_state
            .membership
            .clone()
            .filter(|it| is_needed && !it.names(owner) && it.group.len() < GROUP_HOSTS_MAX);
        if let Some(mut membership) = membership {
            let mut hosts = Vec::from_iter(membership.group.iter().chain([owner]).cloned());
            hosts.sort();
            membership.group = hosts.into();
            self.log_membership(&mut membership, false);
        }
    }

    /// Removes a stale copy before it can bring back deleted values, and outputs its records for the operator. Returns
    /// whether the copy is gone. It is not if the log does not allow the removal now, or if the slot is too large for
    /// one step. The timers go on with a large slot while the log allows it, and otherwise the next request does.
    pub(crate) fn set_aside(&mut self) -> bool {
        if self.copies.is_stuck() || self.copies.is_storing(self.slot) {
            return false;
        }
        // The membership turns void first, so that no claimant takes the remaining records for a complete copy.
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

    /// Whether records of the slot may be removed now. A large slot loses them in several steps, so its void membership
    /// has to be on the disk first. Otherwise a crash could leave a part of the copy that counts as complete. The
    /// caller has to rule out a stuck log.
    pub(crate) fn may_drop(&self) -> bool {
        self.is_logged(self.host.ticket) || self.copies.is_small(self.slot)
    }
}

/// The number of times within an interval at which slots are compared.
const PORTIONS: u32 = 12;

/// So many consecutive slots are compared together. They mostly have the same replicas, and share frames.
const RUN_SLOTS: u32 = 128;
