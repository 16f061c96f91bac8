//! This host leaves the ring: it finishes its writes, stops to serve, and tells its neighbours.

use proto::time::Now;

use super::{Copies, Replica, ReplicaOutput};

/// Takes no more writes, and leaves when those in progress are answered.
pub(super) fn begin(replica: &mut Replica, is_for_good: bool, copies: &impl Copies, now: Now) {
    (replica.is_retired, replica.host.is_gone) = (true, is_for_good);
    if is_for_good {
        replica.host.scheduler.note_leaving(now.mono);
    }
    if replica.is_quiet() {
        return leave(replica, copies, now);
    }
    let until = now.mono + replica.host.config.reach_timeout;
    replica.leaves_by = Some(until);
    replica.expect(replica.leaves_by);
    for slot in replica.slots.select(|it| it.leadership.is_leading()) {
        replica
            .slots
            .get_mut(slot)
            .stream
            .yield_until(Some(until * 2));
        replica.refile(slot, copies, now);
    }
}

/// Stops to serve, because this host is in no ring.
pub(super) fn leave(replica: &mut Replica, copies: &dyn Copies, now: Now) {
    replica.leaves_by = None;
    if std::mem::replace(&mut replica.host.is_leaving, true) {
        return;
    }
    replica.was_empty = copies.committed() == copies.appended();
    for slot in replica.slots.all() {
        replica.was_empty &= !copies.has_records(slot);
        replica
            .slots
            .get_mut(slot)
            .leave(slot, &mut replica.host, copies, now.mono);
        replica.refile(slot, copies, now);
    }
    tell_leaving(replica);
}

pub(super) fn tell_leaving(replica: &mut Replica) {
    for to in replica.host.placement.neighbours() {
        if replica.told.insert(to.clone()) {
            replica.untold.insert(to.clone());
            replica
                .host
                .outbox
                .send(ReplicaOutput::Leaving { to: to.clone() }, None);
        }
    }
}
