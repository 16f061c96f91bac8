//! Lets slots take their steps: one at once, several together, or all in a paced sweep.

use std::time::Duration;

use proto::slot::Slot;
use proto::time::Now;

use super::context::Context;
use super::reach::{LOOK_PAUSE, PROBE_PAUSE};
use super::{Copies, Replica, SlotState};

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
        self.step_alone(slot, copies, now, input);
        self.resume(copies, now);
    }

    fn step_alone(
        &mut self,
        slot: Slot,
        copies: &mut dyn Copies,
        now: Now,
        input: impl FnOnce(&mut SlotState, &mut Context<'_>),
    ) {
        let was_whole = self.is_whole();
        self.steps.0 += 1;
        let state = self.slots.get_mut(slot);
        let mut cx = Context {
            slot,
            now,
            host: &mut self.host,
            copies,
        };
        input(state, &mut cx);
        state.advance(&mut cx);
        self.host.scheduler.note_step(slot);
        self.refile(slot, copies, now);
        if self.is_whole() && !was_whole {
            self.host.reach.reminding.clear();
            self.host.is_new = false;
        }
    }

    fn resume(&mut self, copies: &mut dyn Copies, now: Now) {
        while let Some(slot) = self.host.scheduler.next(now.mono) {
            self.step_alone(slot, copies, now, |_, _| {});
        }
        self.expect(self.host.scheduler.next_due(now.mono));
    }

    /// The same for the slots that are meant, and not idle.
    pub(super) fn step_all(
        &mut self,
        is_meant: impl Fn(&SlotState) -> bool,
        copies: &mut dyn Copies,
        now: Now,
        input: impl Fn(&mut SlotState, &mut Context<'_>),
    ) {
        self.step_each(self.slots.select(is_meant), copies, now, input);
    }

    pub(super) fn step_each(
        &mut self,
        slots: Vec<Slot>,
        copies: &mut dyn Copies,
        now: Now,
        input: impl Fn(&mut SlotState, &mut Context<'_>),
    ) {
        for slot in slots {
            self.step_alone(slot, copies, now, &input);
        }
        self.resume(copies, now);
    }

    /// Lets all slots take a step that may have something to do: those with writes or in doubt
    /// now, and the others in a sweep.
    pub(super) fn advance_all(&mut self, copies: &mut dyn Copies, now: Now) {
        if !self.places().has_others() {
            // Without other hosts, one step makes a slot ready.
            return self.step_all(SlotState::is_of_interest, copies, now, |_, _| {});
        }
        self.host.reach.void_routes();
        self.host
            .scheduler
            .sweep(self.slots.active.iter(), now.mono);
        let urgent = self.slots.writing.iter().chain(self.slots.doubtful.iter());
        self.step_each(urgent.collect(), copies, now, |_, _| {});
        self.sweep(copies, now);
    }

    /// Passes an input to the slots that are meant. Those at rest take their next steps in a sweep.
    pub(super) fn tell_each(
        &mut self,
        slots: Vec<Slot>,
        copies: &mut dyn Copies,
        now: Now,
        input: impl Fn(&mut SlotState, &mut Context<'_>),
    ) {
        for slot in slots {
            let state = self.slots.get_mut(slot);
            if !state.is_at_rest() {
                self.step_alone(slot, copies, now, &input);
                continue;
            }
            let mut cx = Context {
                slot,
                now,
                host: &mut self.host,
                copies,
            };
            input(state, &mut cx);
            state.stream.set_route(None);
            *self.slots.admitted(slot).expect("the core has the slot") = None;
            let state = self.slots.get_mut(slot);
            // A slot without a majority must answer no further request.
            if state.is_at_rest() && !state.lacks_majority(&self.host) {
                self.host.scheduler.sweep([slot].into_iter(), now.mono);
            } else {
                self.step_alone(slot, copies, now, |_, _| {});
            }
        }
        self.sweep(copies, now);
    }

    /// Steps the next portion of the sweep, if that is due.
    pub(super) fn sweep(&mut self, copies: &mut dyn Copies, now: Now) {
        let is_meant = |slot| self.slots.get(slot).is_some_and(SlotState::is_of_interest);
        let portion = self.host.scheduler.take_portion(is_meant, now.mono);
        self.step_each(portion, copies, now, |_, _| {});
    }

    pub(super) fn refile(&mut self, slot: Slot, copies: &dyn Copies, now: Now) {
        let due = self
            .slots
            .refile(slot, &mut self.host, copies.committed(), now.mono);
        self.expect(due.map(|at| {
            if at < now.mono {
                now.mono + LOOK_PAUSE
            } else {
                at
            }
        }));
        self.expect(
            self.host
                .setting_aside
                .first()
                .map(|_| now.mono + LOOK_PAUSE),
        );
        if self.probe_at.is_none() && !self.slots.doubtful.is_empty() {
            self.probe_at = Some(now.mono + PROBE_PAUSE);
            self.expect(self.probe_at);
        }
    }

    pub(super) fn expect(&mut self, due: Option<Duration>) {
        self.next_look = self.next_look.into_iter().chain(due).min();
    }
}
