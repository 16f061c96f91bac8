//! The steps of slots: at once for an input, and in portions for the backlog of the scheduler.
//!
//! A *step* applies an input to one slot, and then calls [`SlotState::advance`]. It may return credit or room for
//! which other slots wait, but steps do not nest. So each input of the replica has to end with
//! [`Replica::resume`], which gives those slots their steps.
//!
//! News of a host or of the ring concerns thousands of slots, and clients would wait behind their steps. So slots at
//! rest join the *backlog*, which is worked off in *portions* at the scheduler's *pace*
//! (`node/replication/src/host/scheduler.rs`). An *exchange* is a slot's wait for answers of other hosts. It uses their
//! *credit*, and its records use *room* in their windows.

use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;

use super::Replica;
use crate::copies::Copies;
use crate::host::Host;
use crate::host::context::Context;
use crate::host::pace::Exchange;
use crate::host::placement::Placement;
use crate::host::reach::{RECHECK_PAUSE, TIMER_PAUSE};
use crate::host::scheduler::Priority;
use crate::slot::SlotState;

/// After a change of the ring, each *partner* is asked about one slot. Partners are the hosts that this one follows,
/// and those that are in sync but no replicas any more. Nothing else would tell that such a host is gone.
#[derive(Clone, PartialEq, Eq, Hash, Debug, Default)]
pub(super) struct PartnerCheck {
    /// The slots that are left to look at, the next one last.
    slots: Vec<Slot>,
    /// Each slot looks here, and equality of names is much cheaper than their order.
    asked: Vec<NodeName>,
}

impl Replica {
    /// Passes an input to a slot, and lets it take its next steps. Then the slots go on that have
    /// waited for the credit that it returns.
    pub(super) fn step(
        &mut self,
        slot: Slot,
        copies: &mut dyn Copies,
        now: Now,
        input: impl FnOnce(&mut SlotState, &mut Context<'_>),
    ) {
        self.apply(slot, Priority::Background, copies, now, input);
        self.resume(copies, now);
    }

    /// Lets a slot skip the backlog, because a client waits for it.
    #[cold]
    pub(super) fn step_hurried(&mut self, slot: Slot, copies: &mut dyn Copies, now: Now) {
        self.advance_waiting(slot, Priority::Hurried, copies, now);
        self.resume(copies, now);
    }

    /// Gives each of these slots a step with the input in this turn. The exchanges that follow from it keep the pace.
    pub(super) fn step_each(
        &mut self,
        slots: Vec<Slot>,
        copies: &mut dyn Copies,
        now: Now,
        input: impl Fn(&mut SlotState, &mut Context<'_>),
    ) {
        for slot in slots {
            self.apply(slot, Priority::Background, copies, now, &input);
        }
        self.resume(copies, now);
    }

    /// Lets all slots take a step that may have something to do after news of a host or of the ring.
    pub(super) fn advance_all(&mut self, copies: &mut dyn Copies, now: Now) {
        self.advance_concerned(copies, now, |_, _, _| true);
    }

    /// The same after a new view, which has replaced the placement `before`.
    pub(super) fn advance_moved(&mut self, before: &Placement, copies: &mut dyn Copies, now: Now) {
        let mut last = None;
        self.advance_concerned(copies, now, |slot, _, host| {
            host.placement.has_moved(before, slot, &mut last)
        });
    }

    /// The same after a lost host has come back.
    pub(super) fn advance_with(&mut self, back: &NodeName, copies: &mut dyn Copies, now: Now) {
        self.advance_concerned(copies, now, |slot, state, host| {
            host.placement.replicas(slot).contains(back) || state.depends_on(back)
        });
    }

    /// Puts the slots into the backlog whose steps may change anything. A steady slot waits for nothing, so it needs
    /// a step only if the news `concerns` its replicas. A slot in which this host has no part needs none.
    ///
    /// The slots with requests in progress take their steps now, which also cancels their entries in the backlog. So
    /// the backlog is filled first.
    fn advance_concerned(
        &mut self,
        copies: &mut dyn Copies,
        now: Now,
        mut concerns: impl FnMut(Slot, &SlotState, &Host) -> bool,
    ) {
        self.host.void_routes();
        // A host that gives up its slots looks for their deputies among all hosts.
        let (slots, may_skip) = (&self.slots, !self.host.gives_up_slots());
        if self.has_view() {
            for (slot, state) in slots.iter_in(&slots.of_interest) {
                let is_steady = slots.steady.contains(slot) && slots.named.contains(slot);
                let is_needed = match is_steady && may_skip {
                    true => concerns(slot, state, &self.host),
                    false => self.has_part(slot, copies),
                };
                if is_needed {
                    let is_unserved = slots.unserved.contains(slot);
                    self.host.scheduler.push(slot, is_unserved);
                }
            }
        }
        self.step_each(
            self.busy_slots().into_iter().collect(),
            copies,
            now,
            |_, _| {},
        );
    }

    /// Like `Replica::advance_all`, but all those slots take their steps in this turn, which withdraw their routes.
    pub(super) fn advance_all_now(&mut self, copies: &mut dyn Copies, now: Now) {
        self.step_each(
            self.slots.of_interest.iter().collect(),
            copies,
            now,
            |_, _| {},
        );
    }

    /// Passes an input to these slots now. Unlike in `Replica::step_each`, those that stay at rest take the rest of
    /// their step from the backlog.
    pub(super) fn tell_each(
        &mut self,
        slots: Vec<Slot>,
        copies: &mut dyn Copies,
        now: Now,
        input: impl Fn(&mut SlotState, &mut Context<'_>),
    ) {
        for slot in slots {
            let (state, mut cx) = self.slots.open(slot, &mut self.host, copies, now);
            if !state.is_at_rest(cx.stream) {
                self.apply(slot, Priority::Background, copies, now, &input);
                continue;
            }
            input(state, &mut cx);
            // The step cannot wait if the input has started something. A slot without a majority must answer
            // no further request.
            if !state.is_at_rest(cx.stream) || state.lacks_majority(cx.host) {
                self.advance(slot, copies, now);
                continue;
            }
            let is_leading = state.leadership.is_leading();
            assert!(
                is_leading || !self.is_serving(slot),
                "only a step ends the service of a slot"
            );
            // The slot's route may be out of date, so no request may use it before the step.
            self.slots.withdraw(slot);
            self.slots.classify(slot);
            if self.slots.of_interest.contains(slot) && self.has_view() {
                self.host
                    .scheduler
                    .push(slot, self.slots.unserved.contains(slot));
            }
        }
        self.resume(copies, now);
    }

    /// Begins the `PartnerCheck` anew, so that a burst of views costs one pass. The caller has to call
    /// `Replica::resume` afterwards.
    pub(super) fn check_partners(&mut self, copies: &mut dyn Copies, now: Now) {
        self.partner_check = PartnerCheck::default();
        self.partner_check.slots.extend(self.slots.active.iter());
        self.partner_check.slots.reverse();
        self.check_next_partners(copies, now);
    }

    /// Works off as much of the backlog as the pace allows, and plans the next portion. Any step can change
    /// what is most urgent, so the choice starts from the top after each.
    pub(super) fn resume(&mut self, copies: &mut dyn Copies, now: Now) {
        // If this call is late, the shard has stood still, and requests of clients may wait unseen. The pace has to know
        // that before it sizes this portion.
        if let Some(due) = self.host.scheduler.due {
            self.host.scheduler.pace.0.note_delay(due, now.mono);
        }
        self.host.scheduler.due = loop {
            let scheduler = &mut self.host.scheduler;
            let is_checking = !self.partner_check.slots.is_empty();
            if let Some(slot) = scheduler.next_unpaced() {
                // Clients or other hosts wait for this slot, so a spent portion must not stop it.
                self.advance(slot, copies, now);
            } else if !is_checking && !scheduler.has_work(now.mono) {
                // This comes before the pace, so that an idle shard sets no timer.
                scheduler.pace.0.note_done(now.mono);
                break None;
            } else if !scheduler.pace.0.allows_step(now.mono) {
                break scheduler.pace.0.next_at();
            } else if is_checking && !scheduler.has_unserved() {
                // The check yields to slots without an owner. It precedes the rest of the backlog, whose work
                // would rely on partners that may be gone.
                scheduler.pace.0.note_step(now.mono);
                self.check_next_partners(copies, now);
            } else if let Some(slot) = scheduler.next(now.mono) {
                scheduler.pace.0.note_step(now.mono);
                self.advance_waiting(slot, Priority::Background, copies, now);
            }
        };
        self.wake_by(self.host.scheduler.next_due(now.mono));
    }

    /// Files a slot under its new state, and sets the timer for its next step.
    pub(super) fn reindex(&mut self, slot: Slot, copies: &dyn Copies, now: Now) {
        let soon = now.mono + TIMER_PAUSE;
        let due = self
            .slots
            .reindex(slot, &mut self.host, copies.committed(), now.mono);
        self.wake_by(due.map(|at| if at < now.mono { soon } else { at }));
        self.wake_by(self.host.setting_aside.first().map(|_| soon));
        if self.recheck_at.is_none() && !self.slots.doubtful.is_empty() {
            self.recheck_at = Some(now.mono + RECHECK_PAUSE);
            self.wake_by(self.recheck_at);
        }
    }

    /// Whether this host does anything in a slot, or has records or a membership that its owner may need.
    pub(super) fn has_part(&self, slot: Slot, copies: &dyn Copies) -> bool {
        self.slots.active.contains(slot)
            || copies.hard_state(slot).membership.is_some()
            || copies.has_records(slot)
    }

    /// Before the first view no slot has background work, and that view fills the backlog.
    fn has_view(&self) -> bool {
        !self.places().view().own.is_empty()
    }

    /// Lets a slot take a step without an input.
    fn advance(&mut self, slot: Slot, copies: &mut dyn Copies, now: Now) {
        self.apply(slot, Priority::Background, copies, now, |_, _| {});
    }

    /// Lets a slot from the backlog take its step. Its timers, if they are due, are the input.
    fn advance_waiting(
        &mut self,
        slot: Slot,
        priority: Priority,
        copies: &mut dyn Copies,
        now: Now,
    ) {
        let is_overdue = self.host.scheduler.take_overdue(slot);
        self.apply(slot, priority, copies, now, |state, cx| {
            if is_overdue {
                state.handle_timeout(cx);
            }
        });
    }

    /// Takes one step. The caller has to call [`Replica::resume`] afterwards.
    fn apply(
        &mut self,
        slot: Slot,
        mut priority: Priority,
        copies: &mut dyn Copies,
        now: Now,
        input: impl FnOnce(&mut SlotState, &mut Context<'_>),
    ) {
        let served_all_slots = self.serves_all_slots();
        // The pace counts an exchange when it begins. To slow it down later would only keep others waiting.
        if priority == Priority::Background && self.slots.is_in_progress(slot) {
            priority = Priority::Unpaced;
        }
        self.host.work.0.steps += 1;
        self.host.scheduler.begin_step(slot, priority);
        let (state, mut cx) = self.slots.open(slot, &mut self.host, copies, now);
        input(state, &mut cx);
        state.advance(&mut cx);
        // The pace limits take-overs for the sake of the other hosts. A host that is alone asks only hosts that are
        // away, so its claims do not count as such.
        let is_takeover = state.leadership.is_taking_over() && cx.host.placement.has_others();
        self.host.scheduler.end_step();
        // The checks below read the indexes.
        self.reindex(slot, copies, now);
        // The slot was not in progress before, so this step has begun an exchange.
        if priority == Priority::Background && self.slots.is_in_progress(slot) {
            let exchange = match is_takeover {
                true if self.places().follows_lost(slot) => Exchange::Failover,
                true => Exchange::Takeover,
                false => Exchange::Other,
            };
            self.host.work.0.exchanges += 1;
            self.host.scheduler.pace.0.note_exchange(exchange, now.mono);
        }
        if self.serves_all_slots() && !served_all_slots {
            // The take-over has ended, and with it the reasons to ask these hosts or to wait longer for answers.
            self.host.reminding.clear();
            self.host.scheduler.credit.0.forget_founder();
            self.host.is_new = false;
        }
    }

    /// Looks at the next slots of the `PartnerCheck`, and asks those of their partners that were not asked yet.
    fn check_next_partners(&mut self, copies: &mut dyn Copies, now: Now) {
        for _ in 0..LOOKS_PER_STEP {
            let Some(slot) = self.partner_check.slots.pop() else {
                break;
            };
            let state = self
                .slots
                .get(slot)
                .expect("the shard has its active slots");
            let replicas = state
                .leadership
                .group()
                .map(|_| self.places().replicas(slot));
            let is_former =
                |host: &&NodeName| replicas.as_ref().is_some_and(|all| !all.contains(host));
            let partners = state
                .repair
                .in_sync
                .iter()
                .filter(is_former)
                .chain(state.followed());
            let unasked = partners.filter(|host| !self.partner_check.asked.contains(host));
            for host in Vec::from_iter(unasked.cloned()) {
                self.apply(
                    slot,
                    Priority::Background,
                    copies,
                    now,
                    |state, cx| match state.leadership.is_complete() {
                        true => state.repair.bring_in_sync(&host, cx),
                        false => state.follower.check(cx),
                    },
                );
                self.partner_check.asked.push(host);
            }
        }
        if self.partner_check.slots.is_empty() {
            self.partner_check = PartnerCheck::default();
        }
    }
}

/// The check of so many slots takes about as long as a step, so the pace counts it as one.
const LOOKS_PER_STEP: usize = 32;
