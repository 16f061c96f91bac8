//! This host leaves the ring: it finishes its writes, stops serving, and tells its neighbours.

use proto::time::Now;

use super::Replica;
use crate::copies::Copies;
use crate::output::Output;

impl Replica {
    /// Finishes the writes in progress and stops serving, because this host is about to leave the
    /// ring: for good, or until it starts again. See [`Replica::has_handed_over`].
    pub fn retire(&mut self, is_for_good: bool, copies: &impl Copies, now: Now) {
        self.host.departure.is_retired = true;
        self.host.departure.is_gone = is_for_good;
        if is_for_good {
            self.host.scheduler.pace.0.note_leaving(now.mono);
        }
        if self.is_drained() {
            return self.leave(copies, now);
        }
        let until = now.mono + self.host.config.reach_timeout;
        self.leaves_by = Some(until);
        self.wake_by(self.leaves_by);
        for slot in self.slots.select(|it| it.leadership.is_leading()) {
            self.slots.get_mut(slot).gate.yields_until = Some(until * 2);
            self.slots.withdraw(slot);
            self.reindex(slot, copies, now);
        }
    }

    /// Stops to serve, because this host is in no ring.
    pub(super) fn leave(&mut self, copies: &dyn Copies, now: Now) {
        self.leaves_by = None;
        if std::mem::replace(&mut self.host.departure.is_leaving, true) {
            return;
        }
        self.was_empty = copies.committed() == copies.appended();
        for slot in self.slots.all() {
            self.was_empty &= !copies.has_records(slot);
            self.slots.separate(slot);
            let (state, stream, _) = self.slots.parts(slot);
            state.leave(slot, stream, &mut self.host, copies, now.mono);
            self.reindex(slot, copies, now);
        }
        self.tell_leaving();
    }

    pub(super) fn tell_leaving(&mut self) {
        for to in self.host.placement.neighbours() {
            if self.told.insert(to.clone()) {
                self.untold.insert(to.clone());
                self.host.outbox.send(Output::Leaving { to: to.clone() });
            }
        }
    }
}
