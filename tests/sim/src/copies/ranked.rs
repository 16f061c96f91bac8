//! The events that only a ring with ranks has: transactions, streams, and the finer
//! faults of a log.

use proto::features;
use proto::time::Now;
use proto::version::{VersionClock, WriteId};
use replication::Copies as _;
use storage::store::copied::record_of;
use storage::store::record::Record;

use super::cast::Cast;
use super::plan::{Change, Ranks, Step};
use super::world::{Content, Number, World};

/// Adds the events that are possible at a host that runs.
pub(super) fn list(
    cast: &Cast,
    ranks: Ranks,
    world: &World,
    number: Number,
    steps: &mut Vec<Step>,
) {
    let (host, left, slot) = (&world.hosts[number], &world.left, cast.slot);
    let (log, is_serving) = (&host.log, host.machine.is_serving(slot));
    let reigns = world.history.reigns(number, log.hard_state(slot).term);
    let events = [
        (Step::EndTurn(number), log.is_in_turn()),
        (Step::SyncFirst(number), log.has_backlog()),
        (Step::Upgrade(number), !host.knows_ranks),
        (Step::Read(number), left.reads > 0 && is_serving && reigns),
        (Step::Shed(number), left.sheds > 0 && log.has_tombstones()),
        (Step::Stall(number), left.stalls > 0 && log.is_busy()),
        (Step::Tear(number), left.crashes > 0 && log.has_dropped()),
        (Step::Salvage(number), left.crashes > 0 && left.wipes > 0),
    ];
    steps.extend(
        events
            .into_iter()
            .filter_map(|(step, is_possible)| is_possible.then_some(step)),
    );
    let has_room = !log.is_full && !log.is_stuck();
    if left.writes > 0 && is_serving && has_room && host.machine.may_write(|| slot) {
        let has_value = |key: usize| {
            log.newest(&cast.keys[key])
                .is_some_and(|it| it.value.is_some())
        };
        let changes = ranks
            .changes
            .iter()
            .filter(|it| it.deleted().is_none_or(has_value));
        steps.extend(changes.map(|it| Step::Change(number, *it)));
    }
    for (&(from, to), packets) in world.links.iter() {
        let is_append = packets
            .front()
            .is_some_and(|it| matches!(it.content, Content::Append(_)));
        if to == number && left.skips > 0 && is_append {
            steps.push(Step::Skip(from, to));
        }
    }
}

/// Lets a host apply a write or a transaction, as `engine::owner` does.
pub(super) fn change(cast: &Cast, world: &mut World, number: Number, change: Change) {
    let (count, wall_ms) = (world.history.begun, cast.wall_ms(world, number));
    let life_ms = cast.plan.lives_ms[count as usize % cast.plan.lives_ms.len()];
    let expiry_ms = if life_ms == 0 { 0 } else { wall_ms + life_ms };
    let host = &mut *world.hosts[number];
    let (log, mono, slot) = (&mut host.log, host.clock, cast.slot);
    let now = Now { mono, wall_ms };
    let mut clock = VersionClock::new(cast.peers[number].id().high());
    let mut records = Vec::new();
    for &at in change.keys() {
        let key = cast.keys[at];
        clock.observe(log.stamp());
        let mut version = clock.next(wall_ms, WriteId(count + 1));
        let least = log.newest(&key).map_or(0, |it| it.entry.version.stamp + 1);
        let bounded = host.machine.next_stamp(slot, log, now);
        version.stamp = bounded.map_or(version.stamp, |it| it.max(least));
        records.push(match change.deleted() == Some(at) {
            true => Record::tombstone(key, version, 0),
            false => Record::new(key, version, expiry_ms, b"v"),
        });
    }
    log.append_newer(&records, false, now)
        .expect("the log has room");
    // The log has computed how long the records are needed.
    let keys = change.keys().iter().map(|at| &cast.keys[*at]);
    let appended = keys.map(|key| log.newest(key).cloned().zip(log.in_flight(key)));
    let (copies, lsns): (Vec<_>, Vec<_>) = appended.map(|it| it.expect("it was appended")).unzip();
    world.history.note_write(cast, number, log, change.keys());
    cast.on(world, number, |machine, log, now| {
        machine.write_group(
            slot,
            &Vec::from_iter(copies.iter().map(record_of)),
            &lsns,
            log,
            now,
        );
    });
}

/// The disk of a host runs full, and its log drops the records on their way.
pub(super) fn stall(cast: &Cast, world: &mut World, number: Number) {
    let log = &mut world.hosts[number].log;
    let kept = log.committed();
    log.stall();
    world.history.note_dropped(number, kept);
    cast.on(world, number, |machine, log, now| {
        machine.handle_dropped(kept.next(), log, now);
        machine.handle_committed(log, now);
    });
}

/// Opens the streams of a host on its links that are up.
pub(super) fn open_streams(cast: &Cast, world: &mut World, number: Number) {
    for (other, peer) in cast.peers.iter().enumerate() {
        if world.reaches(number, other)
            && !world.hosts[number].broken[other]
            && !world.hosts[number].linked[other]
        {
            let host = &mut *world.hosts[number];
            host.linked[other] = true;
            host.machine.handle_link(peer.name(), features::of_node(1));
        }
    }
}
