//! The rules for single actions of a host. A host that breaks one of them loses a value only if
//! further faults follow, and it takes far more events to find that loss.

use proto::message::copies::Response;
use proto::version::Version;
use replication::{Copies as _, SlotState};
use storage::store::record::is_expired;

use super::cast::Cast;
use super::judge::{is_over, lasting};
use super::world::{Number, World, Written};

/// Whether a host may store records of `from`: it follows that host, or none.
pub(super) fn may_store(cast: &Cast, world: &World, number: Number, from: Number) -> bool {
    let machine = &world.hosts[number].machine;
    let followed = machine.share(cast.slot).and_then(SlotState::followed);
    // A host that leaves goes by the term alone.
    let followed = followed.filter(|_| !world.hosts[number].is_leaving);
    !machine.is_serving(cast.slot) && followed.is_none_or(|name| cast.number(name) == from)
}

/// Whether the answer to a write may name so many hosts. Only the serving host and the replicas in
/// its view of the ring count.
pub(super) fn may_count(cast: &Cast, world: &World, write: &Written, hosts: usize) -> bool {
    let replicas = world.replicas(write.host, cast.plan.copies);
    let counted = 1 + count_disks(cast, world, replicas, write.version) + write.lost;
    hosts <= counted || is_over(cast, world, write)
}

/// Whether a host may send this answer. It answers a claim only when its disk has all records.
pub(super) fn may_reply(cast: &Cast, world: &World, number: Number, response: &Response) -> bool {
    // With ranks the disk writes end one by one, so records that came after the claim may be left.
    cast.plan.ranks.is_some()
        || !matches!(response, Response::Held { .. })
        || !world.hosts[number].log.is_storing(cast.slot)
}

/// Whether a host may drop its copy: as many others have it as there should be copies, or a newer
/// value has replaced it and expired.
pub(super) fn may_drop(cast: &Cast, world: &World, number: Number) -> bool {
    let Some(entry) = lasting(cast, world, number) else {
        return true;
    };
    let others = (0..world.hosts.len()).filter(|other| *other != number);
    let wiped = usize::from(cast.plan.left.wipes - world.left.wipes);
    let is_replaced =
        |write: &Written| write.version > entry.version && is_over(cast, world, write);
    count_disks(cast, world, others, entry.version) + wiped >= cast.plan.copies
        || world.writes.iter().any(is_replaced)
}

/// Whether a host may forget a record with this end: it has ended by the clocks of all hosts.
pub(super) fn may_forget(cast: &Cast, world: &World, end_ms: u64) -> bool {
    (0..world.hosts.len()).all(|number| is_expired(end_ms, cast.wall_ms(world, number)))
}

/// The number of these hosts that have this version or a newer one on their disks.
fn count_disks(
    cast: &Cast,
    world: &World,
    hosts: impl Iterator<Item = Number>,
    version: Version,
) -> usize {
    let has_it = |number: &Number| world.hosts[*number].log.durable(&cast.key) >= Some(version);
    hosts.filter(has_it).count()
}
