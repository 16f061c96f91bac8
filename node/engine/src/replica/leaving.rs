//! This host leaves the ring: it finishes its writes, tells its neighbours, and stays until other
//! hosts have its records.

use proto::peer::NodeName;
use proto::time::Now;

use super::{Copies, Replica, ReplicaOutput};

impl Replica {
    /// Finishes the writes in progress and stops to serve, because this host is about to leave the
    /// ring: for good, or until it starts again. See [`Replica::has_handed_over`].
    pub fn retire(&mut self, is_for_good: bool, copies: &impl Copies, now: Now) {
        (self.is_retired, self.host.is_gone) = (true, is_for_good);
        if self.is_quiet() {
            return self.leave(copies, now);
        }
        let until = now.mono + self.host.config.reach_timeout;
        self.leaves_by = Some(until);
        self.expect(self.leaves_by);
        for slot in self.slots.select(|it| it.leadership.is_leading()) {
            self.slots.get_mut(slot).stream.yield_until(Some(until * 2));
            self.refile(slot, copies, now);
        }
    }

    /// A host has confirmed that it knows that this one leaves.
    pub fn handle_told(&mut self, host: &NodeName) {
        self.untold.remove(host);
    }

    /// Whether all hosts after this one know that it leaves.
    #[must_use]
    pub fn has_told(&self) -> bool {
        self.untold.is_empty() && self.leaves_by.is_none()
    }

    /// Whether this host, which has left the ring, may end. If it has left for good, all hosts that
    /// should have copies must have all of its records. Otherwise other hosts must serve what this
    /// one served, or have left the ring as well.
    #[must_use]
    pub fn has_handed_over(&self) -> bool {
        let mut followers = self.slots.iter().map(|(_, state)| &state.follower);
        let is_out = |it: &NodeName| {
            self.host.reach.left.contains(it) || self.was_empty && self.host.reach.is_lost(it)
        };
        let is_last = self.places().neighbours().all(is_out);
        match self.host.is_gone {
            true => self.was_empty && is_last || followers.all(|it| !it.is_needed()),
            false => is_last || followers.all(|it| !it.is_owing()),
        }
    }

    /// Stops to serve, because this host is in no ring.
    pub(super) fn leave(&mut self, copies: &dyn Copies, now: Now) {
        self.leaves_by = None;
        if std::mem::replace(&mut self.host.is_leaving, true) {
            return;
        }
        self.was_empty = copies.committed() == copies.appended();
        for slot in self.slots.all() {
            self.was_empty &= !copies.has_records(slot);
            self.slots
                .get_mut(slot)
                .leave(slot, &mut self.host, copies, now.mono);
            self.refile(slot, copies, now);
        }
        self.tell_leaving();
    }

    pub(super) fn tell_leaving(&mut self) {
        self.host
            .outbox
            .senders
            .flush(&mut self.host.outbox.outputs);
        for to in self.host.placement.neighbours() {
            if self.told.insert(to.clone()) {
                self.untold.insert(to.clone());
                self.host
                    .outbox
                    .outputs
                    .push_back(ReplicaOutput::Leaving { to: to.clone() });
            }
        }
    }
}
