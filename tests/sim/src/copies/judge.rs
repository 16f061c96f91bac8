//! The properties that must hold in every state, and after every fault is healed.

use std::time::Duration;

use proto::message::copies::Entry;
use storage::store::record::is_expired;

use super::cast::Cast;
use super::plan::Step;
use super::world::{Host, Number, World, Written};
use super::{history, promises};

/// Checks what must hold in every state.
pub fn holds(cast: &Cast, world: &World) -> Result<(), String> {
    keeps_rules(world)?;
    if cast.plan.ranks.is_some() {
        return history::holds(cast, world).and_then(|()| history::are_whole(cast, world));
    }
    is_durable(cast, world)?;
    // A host that has refused a record counts as away for a while, although it answers.
    if cast.plan.left.fills == 0 {
        names_enough(world)?;
    }
    are_in_order(cast, world)?;
    promises::hold(cast, world)?;
    shows_newest(cast, world)
}

/// Checks that no host has broken one of [`super::rules`].
fn keeps_rules(world: &World) -> Result<(), String> {
    world.offence.map_or(Ok(()), |action| Err(action.into()))
}

/// Checks that each write has a higher version than all earlier ones, also those of a host that has
/// died since, if no more faults were possible than the promise allows. That host must have served
/// for some time: the versions of two hosts that begin to serve at once are equally far ahead.
fn are_in_order(cast: &Cast, world: &World) -> Result<(), String> {
    let mut pairs = world.writes.windows(2);
    match pairs.find(|pair| pair[0].version >= pair[1].version && !pair[0].is_ahead) {
        Some(pair) if cast.is_calm() => {
            let (first, second) = (pair[0].version, pair[1].version);
            Err(format!("{second} was written after {first}"))
        }
        _ => Ok(()),
    }
}

/// Checks that each answered write, or a newer one, is on as many disks as its answer said.
fn is_durable(cast: &Cast, world: &World) -> Result<(), String> {
    for write in &world.writes {
        let Some(hosts) = write.hosts.filter(|_| !is_over(cast, world, write)) else {
            continue;
        };
        let promised = hosts.saturating_sub(write.lost);
        let has_it = |log: &super::log::Log| log.durable(&cast.key) >= Some(write.version);
        let found = world.hosts.iter().filter(|host| has_it(&host.log)).count();
        if found < promised {
            let version = write.version;
            return Err(format!(
                "{version} was answered with {promised} hosts, and {found} have it"
            ));
        }
    }
    Ok(())
}

/// Checks that each answer names as many hosts as the quorum, unless others were out of reach.
fn names_enough(world: &World) -> Result<(), String> {
    for Written { hosts, needed, .. } in &world.writes {
        if let Some(hosts) = hosts.filter(|hosts| hosts < needed) {
            return Err(format!(
                "a write was answered with {hosts} hosts, and {needed} were in reach"
            ));
        }
    }
    Ok(())
}

/// Whether the value of a write has expired by the clock of some host.
pub(super) fn is_over(cast: &Cast, world: &World, write: &Written) -> bool {
    is_expired(write.expiry_ms, latest_ms(cast, world))
}

pub(super) fn latest_ms(cast: &Cast, world: &World) -> u64 {
    let hosts = 0..world.hosts.len();
    hosts
        .map(|host| cast.wall_ms(world, host))
        .max()
        .unwrap_or(0)
}

/// Checks that a serving host has the newest answered write, if no more faults were possible than
/// the promise allows. A write that fewer hosts than the quorum have was answered while others were
/// away, and is as safe as these few. When the newest value has expired, no older answered one may
/// be there again. If one link is cut, two hosts may serve, and only the nearest one has all
/// writes.
fn shows_newest(cast: &Cast, world: &World) -> Result<(), String> {
    let quorum = Some(cast.plan.write_quorum);
    let answered = world.writes.iter().filter(|write| write.hosts >= quorum);
    let Some(newest) = answered.clone().max_by_key(|write| write.version) else {
        return Ok(());
    };
    let is_stale = |number: &Number| {
        let held = world.hosts[*number].log.newest(&cast.key);
        if held.is_some_and(|held| held.entry.version >= newest.version) {
            return false;
        }
        let wall_ms = cast.wall_ms(world, *number);
        let shown = held.filter(|held| !is_expired(held.expiry_ms, wall_ms));
        let is_answered = |version| answered.clone().any(|write| write.version == version);
        !is_over(cast, world, newest) || shown.is_some_and(|held| is_answered(held.entry.version))
    };
    let is_serving = |number: &Number| {
        let host = &world.hosts[*number];
        host.machine.is_serving(cast.slot) && !host.is_asleep
    };
    let mut hosts = world.hosts.iter();
    let nearest = hosts.position(|host| host.is_up && host.is_member);
    let is_judged =
        |number: &Number| cast.is_calm() || cast.has_one_cut() && Some(*number) == nearest;
    let serving = (0..world.hosts.len()).filter(is_serving);
    match serving.filter(is_judged).find(is_stale) {
        Some(number) => Err(format!(
            "{number} serves, and lacks the answered write {}",
            newest.version
        )),
        None => Ok(()),
    }
}

/// Heals everything. Soon afterwards one host must serve, and all copies that are wanted must be
/// equal. When the copies were compared again, no other host may have one, and no answered write
/// may be lost.
pub(crate) fn heals(cast: &Cast, world: &World) -> Result<(), String> {
    let mut world = world.clone();
    let mut is_soon = true;
    for _ in 0..ROUNDS_MAX {
        let steps = cast.healing(&world);
        if steps.is_empty() {
            if is_soon && accept_loss(cast, &mut world) {
                continue;
            }
            let has_short = world.hosts.iter().any(|host| is_due_soon(host));
            if is_soon && !has_short {
                check_copies(cast, &world)?;
                is_soon = false;
            }
            if !is_soon && check_rest(cast, &world).is_ok() {
                return outlasts_any_loss(cast, &world);
            }
            for number in 0..world.hosts.len() {
                if may_end(&world, number) {
                    retire(cast, &mut world, number);
                } else if world.hosts[number].is_up && !is_soon || is_due_soon(&world.hosts[number])
                {
                    cast.tick(&mut world, number);
                }
            }
            continue;
        }
        take_all(cast, &mut world, steps)?;
    }
    check_rest(cast, &world)?;
    // Hosts that have all left for good go on to look for one that takes their records.
    if members(&world).is_empty() {
        return Ok(());
    }
    // The wall clocks stand still during the healing. So a host never forgets a record that has
    // ended, cannot take an older one in its place, and compares the copies again and again.
    if has_ended_record(cast, &world) {
        return Ok(());
    }
    Err("the hosts do not come to rest".to_owned())
}

/// Takes those of the steps that earlier ones have not made impossible.
fn take_all(cast: &Cast, world: &mut World, steps: Vec<Step>) -> Result<(), String> {
    for step in steps {
        if cast.steps(world).contains(&step) {
            cast.apply(world, step);
        }
    }
    match cast.plan.ranks {
        Some(_) => holds(cast, world).map_err(|why| format!("during the healing, {why}")),
        None => Ok(()),
    }
}

/// Checks that a ring with ranks that is in sync goes on without any one of three replicas.
fn outlasts_any_loss(cast: &Cast, world: &World) -> Result<(), String> {
    let replicas = Vec::from_iter(members(world).into_iter().take(cast.plan.copies));
    if cast.plan.ranks.is_none() || replicas.len() < 3 {
        return Ok(());
    }
    for lost in replicas {
        let mut world = world.clone();
        retire(cast, &mut world, lost);
        let successor = members(&world)[0];
        for _ in 0..ROUNDS_MAX {
            let steps = cast.healing(&world);
            if steps.is_empty() && world.hosts[successor].machine.is_serving(cast.slot) {
                break;
            }
            if steps.is_empty() && is_due_soon(&world.hosts[successor]) {
                cast.tick(&mut world, successor);
            }
            take_all(cast, &mut world, steps)?;
        }
        if !world.hosts[successor].machine.is_serving(cast.slot) {
            return Err(format!(
                "{successor} does not serve after the loss of {lost} alone"
            ));
        }
    }
    Ok(())
}

/// Ends a doubt that has lasted, if the promises allow it to. Returns whether there was one.
fn accept_loss(cast: &Cast, world: &mut World) -> bool {
    let is_stuck = |number: &Number| {
        world.hosts[*number].machine.is_in_doubt(|| cast.slot)
            && promises::may_stay_in_doubt(&cast.plan)
    };
    let Some(stuck) = members(world).first().copied().filter(is_stuck) else {
        return false;
    };
    cast.on(world, stuck, replication::Replica::accept_loss);
    true
}

/// Whether a timer of a host runs out soon. The comparisons of copies come later.
fn is_due_soon(host: &Host) -> bool {
    let due = host.machine.poll_timeout();
    host.is_up && due.is_some_and(|due| due < host.clock + SOON)
}

/// Ends a host for good. Its writes are as safe from now on as the copies that others have.
fn retire(cast: &Cast, world: &mut World, number: usize) {
    cast.crash(world, number);
    world.hosts[number].is_member = false;
    let World { hosts, writes, .. } = world;
    for write in writes {
        let others = hosts.iter().filter(|host| host.is_member);
        let copies = others.filter(|host| host.log.durable(&cast.key) >= Some(write.version));
        let left = write.lost + copies.count().max(1);
        write.hosts = write.hosts.map(|hosts| hosts.min(left));
    }
}

/// Whether the process of a leaving host may end: other hosts have what it has.
fn may_end(world: &World, number: usize) -> bool {
    let host = &world.hosts[number];
    host.is_leaving && host.is_up && host.machine.has_handed_over()
}

/// The hosts of the ring, the nearest one first.
fn members(world: &World) -> Vec<usize> {
    let members = (0..world.hosts.len()).filter(|number| {
        let host = &world.hosts[*number];
        host.is_up && host.is_member && !host.is_leaving
    });
    members.collect()
}

/// The record that a host has on its disk, unless it has ended by the clock of some host.
pub(super) fn lasting(cast: &Cast, world: &World, number: Number) -> Option<Entry> {
    let held = world.hosts[number].log.held(&cast.key);
    let entry = held.map(|copied| copied.entry);
    entry.filter(|entry| !is_expired(entry.end_ms, latest_ms(cast, world)))
}

/// Whether a host has a record that has ended, and keeps older ones away for another second. These
/// may live longer if it did not replace them, and only then does the host take them.
fn has_ended_record(cast: &Cast, world: &World) -> bool {
    let has_held = |number: &Number| world.hosts[*number].log.held(&cast.key).is_some();
    let mut held = members(world).into_iter().filter(has_held);
    // A mirror replaces such a record like any other.
    cast.plan.ranks.is_none() && held.any(|number| lasting(cast, world, number).is_none())
}

fn check_copies(cast: &Cast, world: &World) -> Result<(), String> {
    let members = members(world);
    let is_serving = |number: &usize| world.hosts[*number].machine.is_serving(cast.slot);
    let serving: Vec<_> = (0..world.hosts.len()).filter(is_serving).collect();
    let Some(&first) = members.first() else {
        return Ok(());
    };
    if serving != [first] {
        return Err(format!("{serving:?} serve, and not only {first}"));
    }
    if cast.plan.ranks.is_some() {
        return history::are_in_sync(cast, world, &members[..members.len().min(cast.plan.copies)]);
    }
    if has_ended_record(cast, world) {
        return Ok(());
    }
    let version = |number| lasting(cast, world, number).map(|entry| entry.version);
    let mut replicas = members.iter().take(cast.plan.copies);
    match replicas.find(|replica| version(**replica) != version(first)) {
        Some(replica) => Err(format!("the copies of {first} and {replica} differ")),
        None => Ok(()),
    }
}

fn check_rest(cast: &Cast, world: &World) -> Result<(), String> {
    keeps_rules(world)?;
    check_copies(cast, world)?;
    let members = members(world);
    let Some(&first) = members.first().filter(|_| !has_ended_record(cast, world)) else {
        return Ok(());
    };
    let kept = lasting(cast, world, first);
    let (replicas, others) = members.split_at(members.len().min(cast.plan.copies));
    let host = &world.hosts[first];
    if cast.plan.memberships.is_some() && host.machine.report(&host.log).lacking > 0 {
        return Err(format!("{first} does not report the slot as in sync"));
    }
    for number in members.iter().filter(|_| cast.plan.memberships.is_some()) {
        let is_live = world.hosts[*number]
            .machine
            .share(cast.slot)
            .is_some_and(replication::SlotState::is_live);
        let is_member = world.hosts[*number].log.durable_hard_state().is_member();
        if [is_live, is_member] != [replicas.contains(number); 2] {
            return Err(format!(
                "the replicas are {replicas:?}; {number} is live: {is_live}, in its group: {is_member}"
            ));
        }
    }
    // With ranks, the copies may differ in the tombstones that they have dropped.
    let differs = |it: &&Number| cast.plan.left.sheds == 0 && lasting(cast, world, **it) != kept;
    if let Some(replica) = replicas.iter().find(differs) {
        return Err(format!(
            "the copies of {first} and {replica} end at different times"
        ));
    }
    if let Some(spare) = others
        .iter()
        .find(|it| lasting(cast, world, **it).is_some())
    {
        return Err(format!("{spare} keeps a copy that is not needed"));
    }
    let writes = world.writes.iter();
    let answered = writes.filter(|write| write.hosts.is_some_and(|hosts| hosts > write.lost));
    let mut answered = answered.filter(|write| !is_over(cast, world, write));
    let newest = kept.map(|entry| entry.version);
    let lost = answered.find_map(|it| (Some(it.version) > newest).then_some(it.version));
    match lost {
        Some(version) => Err(format!("the answered write {version} is lost")),
        None => Ok(()),
    }
}

/// Longer than all timers but those of comparisons.
const SOON: Duration = Duration::from_secs(5);

/// The most rounds of messages and timers until all faults are healed.
const ROUNDS_MAX: usize = 300;
