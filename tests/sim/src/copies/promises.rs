//! The promises of known slots (docs/GUARANTEES.md, docs/MODES.md), each with its conditions.

use proto::message::copies::Request;
use proto::version::Version;

use super::cast::Cast;
use super::judge::is_over;
use super::plan::{Plan, Start};
use super::world::{Number, World, Written};

/// Checks the promises that hold in every state.
pub(super) fn hold(cast: &Cast, world: &World) -> Result<(), String> {
    let Some(rules) = cast.plan.memberships else {
        return Ok(());
    };
    let answered = || {
        world
            .writes
            .iter()
            .filter(|it| it.hosts.is_some() && !is_over(cast, world, it))
    };
    let is_lasting = cast.plan.lives_ms == [0; 3];
    for (number, host) in world.hosts.iter().enumerate() {
        if !host.machine.is_serving(cast.slot) || host.is_asleep || !is_lasting {
            continue;
        }
        let held = newest(cast, world, number);
        if held.is_none() && cast.plan.start != Start::Fresh {
            return Err(format!("completeness: {number} serves without a copy"));
        }
        let missed = answered().find(|it| held < Some(it.version) && !it.is_stranded);
        if let Some(write) = missed.filter(|_| is_uncut(&cast.plan)) {
            return Err(format!(
                "durability: {number} serves, and lacks the answered write {}",
                write.version
            ));
        }
    }
    // A write without an answer counts too: its version would win when the copies are merged.
    for write in
        answered().filter(|_| rules.needs_majority && cast.plan.left.wipes == 0 && is_lasting)
    {
        let overlooks = |it: &&Written| it.base < Some(write.version) && write.version < it.version;
        if let Some(other) = world.writes.iter().find(overlooks) {
            return Err(format!(
                "write order: {} replaces {} without having seen it",
                other.version, write.version
            ));
        }
    }
    Ok(())
}

/// Whether a ring with `minority = serve` has neither a cut nor a lost disk.
pub(super) fn is_uncut(plan: &Plan) -> bool {
    plan.memberships.is_some_and(|it| !it.needs_majority) && plan.left.cuts + plan.left.wipes == 0
}

/// Whether a slot may need `accept-loss` although all members are back.
pub(super) const fn may_stay_in_doubt(plan: &Plan) -> bool {
    plan.ranks.is_none() && (plan.left.wipes > 0 || plan.left.leaves > 0 && plan.left.cuts > 0)
}

pub(super) fn note_sent(world: &mut World, to: Number, request: &Request) {
    if matches!(request, Request::Store { authority, write: Some(_), .. } if authority.owner_term.is_some())
        && let Some(write) = world.writes.last_mut()
    {
        write.sent.push(to);
    }
}

/// A host goes down. The writes that it has may never reach a live host now.
pub(super) fn note_outage(cast: &Cast, world: &mut World, number: Number) {
    for at in 0..world.writes.len() {
        let write = &world.writes[at];
        let has_it = |host: Number| newest(cast, world, host) >= Some(write.version);
        let is_live = |host: Number| {
            world.hosts[host]
                .machine
                .share(cast.slot)
                .is_some_and(replication::SlotState::is_live)
        };
        world.writes[at].is_stranded |=
            has_it(number) && write.sent.iter().any(|it| is_live(*it) && !has_it(*it));
    }
}

fn newest(cast: &Cast, world: &World, number: Number) -> Option<Version> {
    Some(world.hosts[number].log.newest(&cast.key)?.entry.version)
}
