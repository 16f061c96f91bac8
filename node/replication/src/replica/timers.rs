//! The work of the copies that is due by time: deadlines of progress, new attempts, and the repair
//! after a loss.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::message::copies::Ask;
use proto::slot::Slot;
use proto::time::Now;

use super::context::Context;
use super::evidence::Evidence;
use super::message::{PROBE_ROUND, ROOM_ROUND};
use super::reach::{LOOK_PAUSE, PROBE_PAUSE};
use super::slot::Loss;
use super::{Copies, Replica, SlotState};

/// Does all that is due, and plans the next look.
pub(super) fn look(replica: &mut Replica, copies: &mut impl Copies, now: Now) {
    retry_away(replica, copies, now);
    probe(replica, copies, now);
    replace_lost(replica, copies, now);
    if let Some(slot) = replica.host.setting_aside.pop_first() {
        replica.step(slot, copies, now, |state, cx| {
            // A claim may need the copy after all, and merge other records into it.
            if cx.standing().is_stale && state.leadership.is_holder() {
                cx.set_aside();
            }
        });
    }
    let patience = replica.host.urgent_patience();
    let (most, pause) = replica.host.scheduler.timer_portion(now.mono);
    let due = replica.slots.take_due(most, patience, now.mono);
    let pause = if due.len() == most { pause } else { LOOK_PAUSE };
    let mut stalled = BTreeSet::from_iter(replica.check_streams(copies, now));
    for &slot in &due {
        let cx = Context {
            slot,
            now,
            host: &mut replica.host,
            copies,
        };
        stalled.extend(replica.slots.get_mut(slot).stalled(&cx));
    }
    for host in stalled {
        replica.lose(&host, Loss::Stall, copies, now);
    }
    replica.step_each(due, copies, now, SlotState::handle_timeout);
    replica.after_answers(copies, now);
    let next = [
        replica.slots.next_due(patience),
        replica
            .host
            .outbox
            .senders
            .waiting()
            .map(|(_, since)| since + replica.host.patience())
            .min(),
        replica.host.reach.retry_at(),
        replica.places().next_given_up(),
        replica.host.scheduler.next_due(now.mono),
        replica.probe_at,
        replica.leaves_by,
        replica.host.setting_aside.first().map(|_| now.mono),
    ];
    replica.next_look = next
        .into_iter()
        .flatten()
        .min()
        .map(|at| at.max(now.mono + pause));
}

/// Tries to reach the hosts that are away, each with the comparison of one slot. Forgets those
/// that should have no copy.
fn retry_away(replica: &mut Replica, copies: &mut dyn Copies, now: Now) {
    let (hosts, refused) = replica.host.reach.take_retries(now.mono);
    for slot in refused {
        replica.step(slot, copies, now, |_, _| {});
    }
    for host in hosts {
        let needs_it = |(slot, state): &(Slot, &SlotState)| {
            state.leadership.is_complete() && state.targets(*slot, &replica.host).contains(&host)
        };
        let slot = replica
            .slots
            .iter_active()
            .find(needs_it)
            .map(|(slot, _)| slot);
        match slot {
            Some(slot) => replica.step(slot, copies, now, |state, cx| {
                state.repair.compare(&host, true, cx);
            }),
            None => replica.host.reach.forget(&host),
        }
    }
}

/// Tries to reach the hosts that the claims of slots in doubt have missed. A full host asks its
/// neighbours whether they have room.
pub(super) fn probe(replica: &mut Replica, copies: &dyn Copies, now: Now) {
    if replica.probe_at.take_if(|at| *at <= now.mono).is_none() {
        return;
    }
    let mut missing = BTreeMap::new();
    for (slot, state) in replica.slots.iter_active() {
        let hosts = state
            .leadership
            .doubtful()
            .into_iter()
            .flat_map(Evidence::missing);
        missing.extend(hosts.map(|host| (host, slot)));
    }
    let mut asked = Vec::from_iter(
        missing
            .into_iter()
            .map(|(host, slot)| (host.clone(), slot, PROBE_ROUND)),
    );
    if replica.host.room.is_lacking() {
        replica.host.room.note_own(copies.is_full(), now.mono);
    }
    if replica.host.room.is_lacking() {
        replica.probe_at = Some(now.mono + PROBE_PAUSE);
        let hosts = BTreeSet::from_iter(replica.places().neighbours());
        let slot = replica.slots.iter().next().map(|(slot, _)| slot);
        asked.extend(
            hosts
                .into_iter()
                .filter_map(|it| Some((it.clone(), slot?, ROOM_ROUND))),
        );
    }
    for (host, slot, round) in asked {
        replica
            .host
            .ask(&host, slot, round, (Ask::Fetch { keys: Vec::new() }, None));
        replica.probe_at = Some(now.mono + PROBE_PAUSE);
    }
}

/// Gives up the lost hosts that have not come back in time. Other hosts get copies in their
/// place, for a few slots at a time, so that enough time is left for clients.
fn replace_lost(replica: &mut Replica, copies: &mut dyn Copies, now: Now) {
    if !replica.host.placement.give_up_overdue(now.mono) {
        return;
    }
    let portion =
        (replica.host.config.repair_delay / REPAIR_SHARE).min(REPAIR_TIME_MAX) / REPAIR_PORTIONS;
    replica.host.reach.void_routes();
    let slots = replica.slots.select(SlotState::is_of_interest);
    replica.tell_each(slots, copies, now, |state, cx| {
        if !state.is_urgent() && !cx.holders().iter().all(|it| state.repair.is_in_sync(it)) {
            let turn = u32::from(cx.slot.number()) % REPAIR_PORTIONS;
            // A slot that still waits for its turn after an earlier loss keeps it.
            state.repair_at.get_or_insert(now.mono + portion * turn);
        }
    });
}

/// The copies of a lost host are replaced within this share of `repair_delay`, but within no more
/// than this time, in so many portions.
const REPAIR_SHARE: u32 = 4;
const REPAIR_TIME_MAX: Duration = Duration::from_secs(4);
const REPAIR_PORTIONS: u32 = 64;
