//! The work of the copies that is due by time: deadlines of progress, new attempts, and the repair after a loss.
//!
//! A host can answer pings while its disk or one of its shards hangs. So each answer has a *deadline of progress*, and a
//! host that misses one has *stalled* (docs/design/replication.md#the-life-of-a-copy). These deadlines are checked
//! within `TIMER_PAUSE`. The timers of all other slots pass through the scheduler's backlog, because thousands may be
//! due at once.
//!
//! A slot's *plan* is the time at which the table wakes it. A host is *away* if it is out of reach or refuses records.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::message::copies::Request;
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;

use super::Replica;
use crate::claim::evidence::Evidence;
use crate::copies::Copies;
use crate::host::reach::{RECHECK_PAUSE, TIMER_PAUSE};
use crate::slot::{Loss, SlotState};

impl Replica {
    /// Call this at the time given by [`Replica::poll_timeout`]. Returns the hosts that have missed a
    /// deadline of progress, for the failure detector.
    #[must_use]
    pub fn run_timers(&mut self, copies: &mut impl Copies, now: Now) -> BTreeSet<NodeName> {
        // The backlog, staggered frames and reads have their own times, which `TIMER_PAUSE` must not delay. So they
        // precede the check of `timer_at`.
        if self.host.scheduler.due.is_some_and(|at| at <= now.mono) {
            self.resume(copies, now);
        }
        if self
            .host
            .outbox
            .senders
            .flush_at()
            .is_some_and(|at| at <= now.mono)
        {
            self.host.outbox.flush();
        }
        let mut stalled = self.run_read_timers(copies, now);
        if self.timer_at.take_if(|at| *at <= now.mono).is_none() {
            return stalled;
        }
        // The end of a probation needs no steps: the catch-ups repeat their requests, and so notice it by themselves.
        self.host.probation.expire(now.mono);
        // These four begin new work, and are independent of each other. They repeat no request that is overdue, so they
        // renew no deadline. They precede `take_due`, so that it sees the plans of their steps.
        self.retry_away(copies, now);
        self.recheck_hosts(copies, now);
        self.replace_lost(copies, now);
        self.continue_setting_aside(copies, now);
        let timeout = self.host.urgent_timeout();
        let mut due = self.slots.take_due(timeout, now.mono);
        // Only a slot with work in progress has deadlines, and those must not wait in the backlog.
        let at_rest = due.extract_if(.., |slot| !self.slots.is_in_progress(*slot));
        for slot in Vec::from_iter(at_rest) {
            self.defer_timers(slot, now);
        }
        stalled.extend(self.check_streams(copies, now));
        // The deadlines are judged before the steps, which may repeat a request and so renew its deadline.
        for &slot in &due {
            let (state, mut cx) = self.slots.open(slot, &mut self.host, copies, now);
            stalled.extend(state.stalled(&mut cx));
        }
        self.step_each(due, copies, now, SlotState::handle_timeout);
        self.after_answers(copies, now);
        self.timer_at = self.next_timer(timeout, now);
        stalled
    }

    /// The failure detector has found that a host makes no progress. The copies go on without it until it
    /// sends anything.
    pub fn handle_stalled(&mut self, host: &NodeName, copies: &mut impl Copies, now: Now) {
        self.lose(host, Loss::Stall, copies, now);
        self.after_answers(copies, now);
    }

    /// Removes one slice of one large stale copy, so that the turn stays short.
    fn continue_setting_aside(&mut self, copies: &mut dyn Copies, now: Now) {
        if let Some(slot) = self.host.setting_aside.pop_first() {
            self.step(slot, copies, now, |state, cx| {
                // Since the last slice, a claim may have needed the copy after all, and merged other records into it.
                if cx.hard_state().is_stale && state.leadership.is_replica() {
                    cx.set_aside();
                }
            });
        }
    }

    /// Puts a slot into the backlog whose plan is due, and that has no work in progress.
    fn defer_timers(&mut self, slot: Slot, now: Now) {
        // A plan is never postponed, so it may be the deadline of an answer that has come. Then the slot only needs
        // a new plan, and no step.
        match self
            .share(slot)
            .and_then(|it| it.next_due(&self.host, now.mono))
        {
            Some(at) if at > now.mono => self.slots.plan(slot, at),
            _ => self
                .host
                .scheduler
                .push_overdue(slot, self.slots.unserved.contains(slot)),
        }
    }

    /// This replaces all times that were given to `wake_by`, so it has to list every source of them. `timeout` is that
    /// of writes.
    fn next_timer(&mut self, timeout: Duration, now: Now) -> Option<Duration> {
        let next = [
            self.slots.next_due(timeout),
            self.host
                .outbox
                .senders
                .waiting()
                .map(|(_, since)| since + self.host.timeout())
                .min(),
            self.host.reach.retry_at,
            self.places().next_given_up(),
            self.host.scheduler.next_due(now.mono),
            self.recheck_at,
            self.host.probation.until(),
            self.leaves_by,
            self.host.setting_aside.first().map(|_| now.mono),
        ];
        let next = next.into_iter().flatten().min();
        next.map(|at| at.max(now.mono + TIMER_PAUSE))
    }

    /// Tries the hosts that are away again. The slots whose refusals have run out take a step. Each lost host gets the
    /// comparison of one slot, because any answer brings it back for all. It is forgotten if no slot needs it.
    fn retry_away(&mut self, copies: &mut dyn Copies, now: Now) {
        let (hosts, refused) = self.host.reach.take_retries(now.mono);
        self.step_each(refused, copies, now, |_, _| {});
        for host in hosts {
            let needs_it = |(slot, state): &(Slot, &SlotState)| {
                state.targets(*slot, &self.host).contains(&host)
            };
            let slot = self
                .slots
                .iter_in(&self.slots.complete)
                .find(needs_it)
                .map(|(slot, _)| slot);
            match slot {
                Some(slot) => self.step(slot, copies, now, |state, cx| {
                    state.repair.bring_in_sync(&host, cx);
                }),
                None => drop(self.host.reach.forget(&host)),
            }
        }
    }

    /// Pings the hosts that the claims of slots in doubt have missed, and looks at the disks.
    pub(super) fn recheck_hosts(&mut self, copies: &dyn Copies, now: Now) {
        if self.recheck_at.take_if(|at| *at <= now.mono).is_none() {
            return;
        }
        // One ping for each host is enough, because its answer makes all slots claim again that have missed it.
        let mut missing = BTreeMap::new();
        for (slot, state) in self.slots.iter_in(&self.slots.doubtful) {
            let hosts = state
                .leadership
                .doubtful()
                .into_iter()
                .flat_map(Evidence::missing);
            missing.extend(hosts.map(|host| (host, slot)));
        }
        for (host, slot) in missing {
            self.host.ask(host, slot, None, Request::Ping);
            self.recheck_at = Some(now.mono + RECHECK_PAUSE);
        }
        self.recheck_disk(copies, now);
    }

    /// Gives up the lost hosts that have not come back in time. Other hosts get copies in their
    /// place, for a few slots at a time, so that enough time is left for clients.
    fn replace_lost(&mut self, copies: &mut dyn Copies, now: Now) {
        if !self.host.placement.give_up_overdue(now.mono) {
            return;
        }
        let portion =
            (self.host.config.repair_delay / REPAIR_SHARE).min(REPAIR_TIME_MAX) / REPAIR_PORTIONS;
        self.host.void_routes();
        let slots = self.slots.of_interest.iter();
        let slots = slots.filter(|it| self.has_part(*it, copies)).collect();
        self.tell_each(slots, copies, now, |state, cx| {
            // A slot for whose repair clients may wait gets no turn, and so is repaired without the delay.
            if !state.is_urgent(cx.stream)
                && !cx.replicas().iter().all(|it| state.repair.is_in_sync(it))
            {
                let turn = u32::from(cx.slot.number()) % REPAIR_PORTIONS;
                // A slot that still waits for its turn after an earlier loss keeps it.
                state.repair_at.get_or_insert(now.mono + portion * turn);
            }
        });
    }
}

/// The repairs after a loss begin within `repair_delay` divided by this number.
const REPAIR_SHARE: u32 = 4;
/// The limit of that time, however long `repair_delay` is.
const REPAIR_TIME_MAX: Duration = Duration::from_secs(4);
/// The number of turns into which that time is divided.
const REPAIR_PORTIONS: u32 = 64;
