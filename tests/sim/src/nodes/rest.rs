//! Checks that a healed ring comes to rest: its nodes report that all slots are in sync, the group of each slot has
//! the hosts that the ring names, and no other host keeps records of that slot.

use std::fmt::Write as _;
use std::time::Duration;

use engine::core::Core;
use proto::slot::Slot;

use super::node_events::{NodeEvent, NodeState};
use super::setup::Setup;
use super::world::World;

/// Waits until the ring is in sync, and then until its surplus copies are gone. All running hosts must be healed.
pub(super) fn await_rest(world: &mut World, event: &str) -> Result<(), String> {
    await_sync(world, event, World::run_for)?;
    let find = |world: &World| find_unsynced(world).or_else(|| find_surplus(world));
    await_none(world, RELEASE_MAX, find, World::run_for)
        .map_err(|why| format!("{event}, and {why}"))
}

/// Waits until all nodes report that their slots are in sync. `run_for` lets the time pass, perhaps under load.
pub(super) fn await_sync(
    world: &mut World,
    event: &str,
    run_for: impl FnMut(&mut World, Duration),
) -> Result<(), String> {
    await_none(world, SYNC_MAX, find_unsynced, run_for).map_err(|why| format!("{event}, and {why}"))
}

/// A fault of the ring, and the slot that shows it.
type Finding = (String, Option<Slot>);

fn await_none(
    world: &mut World,
    time: Duration,
    find: impl Fn(&World) -> Option<Finding>,
    mut run_for: impl FnMut(&mut World, Duration),
) -> Result<(), String> {
    let bound = world.now() + time;
    loop {
        run_for(world, LOOK_PAUSE);
        while let Some(event) = world.poll_event() {
            if matches!(
                event,
                NodeEvent::Refused { .. } | NodeEvent::Misbehaved { .. }
            ) {
                return Err(format!("{event:?}"));
            }
        }
        match find(world) {
            None => return Ok(()),
            Some((fault, slot)) if world.now() >= bound => {
                let shown = slot.map(|it| shown_slot(world, it)).unwrap_or_default();
                return Err(format!("after {time:?} {fault}\n{shown}"));
            }
            Some(_) => {}
        }
    }
}

fn find_unsynced(world: &World) -> Option<Finding> {
    let mut served = 0;
    for node in running(world) {
        for core in (0..world.setup().shards_of(node)).filter_map(|shard| world.core(node, shard)) {
            let report = core.copies_report();
            if world.state(node) != NodeState::Serving || !core.is_member() {
                return Some((format!("node {node} is no member"), None));
            }
            if report.unserved + report.incomplete() > 0 {
                let mut slots = world.setup().slots.iter().copied();
                let slot = slots.find(|it| core.replica().is_incomplete(*it, core.shard()));
                return Some((format!("node {node} is not in sync: {report:?}"), slot));
            }
            served += report.served;
        }
    }
    (served != world.setup().slots.len() as u64)
        .then(|| (format!("{served} slots are served"), None))
}

fn find_surplus(world: &World) -> Option<Finding> {
    let hosts_of = world.placement();
    world.setup().slots.iter().find_map(|&slot| {
        let hosts = hosts_of(slot);
        // While fewer hosts have a copy than should, no copy is removed and no group shrinks.
        if hosts.len() < world.setup().copies {
            return None;
        }
        let shard = |node: usize| shard_of(world, node, slot).map(Core::shard);
        let has_records = |node: usize| shard(node).is_some_and(|it| it.store().has_records(slot));
        let membership = shard(hosts[0])?.hard_state(slot).membership.iter();
        let mut voters = membership.flat_map(|it| it.group.iter().map(Setup::node_of));
        let fault = match running(world).find(|it| !hosts.contains(it) && has_records(*it)) {
            Some(node) => format!("node {node} keeps a copy"),
            None => format!("node {} votes", voters.find(|it| !hosts.contains(it))?),
        };
        Some((format!("{fault} beside the hosts {hosts:?}"), Some(slot)))
    })
}

/// Describes the part of each host in a slot, one host a line.
fn shown_slot(world: &World, slot: Slot) -> String {
    let mut text = format!("    {slot:?} belongs to {:?}\n", world.placement()(slot));
    for node in running(world) {
        if let Some(core) = shard_of(world, node, slot) {
            let (shard, state) = (core.shard(), core.replica().share(slot));
            let (hard_state, rank) = (shard.hard_state(slot), shard.rank(slot));
            let _ = writeln!(text, "    node {node}: {hard_state:?}, {rank:?}, {state:?}");
        }
    }
    text
}

fn shard_of(world: &World, node: usize, slot: Slot) -> Option<&Core> {
    world.core(node, slot.shard(world.setup().shards_of(node)))
}

fn running(world: &World) -> impl Iterator<Item = usize> {
    (0..world.setup().nodes).filter(|node| world.core(*node, 0).is_some())
}

/// The default `repair_delay` and the time for a repair. It is below the default `compare_interval`.
const SYNC_MAX: Duration = Duration::from_secs(50);
/// The offers of a copy that has stood in for `repair_delay` are 32 s apart.
const RELEASE_MAX: Duration = Duration::from_secs(45);
const LOOK_PAUSE: Duration = Duration::from_millis(250);
