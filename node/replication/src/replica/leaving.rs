//! This host leaves the ring: it finishes its writes, stops serving, and tells its neighbours.
//!
//! A planned stop begins with `retire`, which gives the requests in progress a `reach_timeout` to end, so that their
//! outcomes are not unknown. `leave` then ends all terms. A host that loses its ring calls `leave` at once. Afterwards
//! each slot offers its copy to the other hosts (`node/replication/src/slot/follower.rs`).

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
            // The slot takes no new requests. It would serve again after `yields_until`, so that time only has to be
            // later than `leaves_by`.
            self.slots.get_mut(slot).gate.yields_until = Some(until * 2);
            // The cached route still says that the gate is open.
            self.slots.withdraw(slot);
            self.reindex(slot, copies, now);
        }
    }

    /// Stops serving, because this host has retired or is in no ring. Both can happen to one host, so a second call
    /// only ends the wait of `retire`.
    pub(super) fn leave(&mut self, copies: &dyn Copies, now: Now) {
        self.leaves_by = None;
        // A host that leaves while it is cut off gets no further view, and would have no host to offer its copies to.
        let has_recalled =
            self.host.departure.is_gone && self.host.placement.recall_others(now.mono);
        if std::mem::replace(&mut self.host.departure.is_leaving, true) && !has_recalled {
            return;
        }
        // A host without records need not wait for neighbours that it cannot reach. Records on their way to the disk
        // count too.
        self.was_empty = copies.committed() == copies.appended();
        for slot in self.slots.all() {
            self.was_empty &= !copies.has_records(slot);
            // The slot's writes leave the queue that they share with other slots, because the end of a term closes only
            // the slot's own queue.
            self.slots.separate(slot);
            let (state, stream, _) = self.slots.parts(slot);
            state.leave(slot, stream, &mut self.host, copies, now.mono);
            self.reindex(slot, copies, now);
        }
        // This is last, because the message says that this host serves nothing any more.
        self.tell_leaving();
    }

    /// Tells each neighbour once, also those that a later view brings. A neighbour stays in `unconfirmed` until it
    /// confirms or cannot be reached.
    pub(super) fn tell_leaving(&mut self) {
        for to in self.host.placement.neighbours() {
            if self.told.insert(to.clone()) {
                self.unconfirmed.insert(to.clone());
                self.host.outbox.send(Output::Leaving { to: to.clone() });
            }
        }
    }
}
