//! Decides whether a command of a Redis Cluster client runs, or tells the client to renew its map.

use engine::owner::Prepared;
use proto::slot::Slot;
use redis_commands::outcome::whole_number;

use super::Turn;
use super::commands::{Access, Command};
use super::transaction::Watches;
use crate::cluster::redirects::{Case, Resend};
use crate::front::users::Role;

/// The error that a command gets instead of running, if there is one.
#[inline]
pub(super) fn check(turn: &mut Turn<'_>, command: &Command) -> Option<String> {
    let redirects = turn.session.lasting.redirects.as_mut()?;
    let awaits_answers = turn.queue.in_flight() > 0;
    redirects.begin_command(turn.core.slots_lost_at, awaits_answers, turn.now.mono);
    let is_wary = redirects.is_wary(turn.is_last);
    // A command that has begun has to end.
    if turn.session.next_word > 0 || turn.session.attempt.is_some() {
        return None;
    }
    let Some(index) = first_key(turn, command) else {
        return check_keyless(turn, command);
    };
    let (key, located) = turn.locate(index);
    let is_elsewhere = matches!(located.prepared, Prepared::Elsewhere(_));
    let error = match is_elsewhere || is_wary {
        true => redirect(
            turn,
            command,
            located.slot.unwrap_or_else(|| key.slot()),
            is_elsewhere,
        ),
        false => None,
    };
    turn.session.lasting.redirects.as_mut()?.note_keys();
    error
}

/// The word by which a client chooses the host. WATCH and subscriptions are never redirected: they work on any host.
#[inline]
fn first_key(turn: &Turn<'_>, command: &Command) -> Option<usize> {
    let index = match command.name {
        _ if command.on_keys.is_some() => usize::try_from(command.key_words.0).ok()?,
        "spublish" => 1,
        name if name.starts_with("eval") && whole_number(turn.word(2)) > Some(0) => 3,
        _ => return None,
    };
    (1..turn.words.len()).contains(&index).then_some(index)
}

#[inline(never)]
fn redirect(
    turn: &mut Turn<'_>,
    command: &Command,
    slot: Slot,
    is_elsewhere: bool,
) -> Option<String> {
    let (session, own_slots) = (&mut *turn.session, turn.core.own_slots());
    let is_read = command.on_keys.is_some() && command.access == Access::Role(Role::Read);
    let resend = match &session.transaction {
        None if is_read => Resend::Freely,
        Some(transaction) if transaction.len() > 0 => Resend::Never,
        _ if !matches!(session.watches, Watches::None) => Resend::Never,
        // Libraries such as ioredis 5 pass the error on to the program if other writes of its pipeline succeed.
        None if !turn.is_last => Resend::Never,
        _ => Resend::InOrder,
    };
    let case = Case {
        slot,
        resend,
        is_elsewhere,
        // In a hand-over, two hosts could send a write to each other again and again.
        is_foreign: own_slots.is_some_and(|it| !it.contains(slot)),
        is_last: turn.is_last,
        ring_changed_at: turn.core.ring_changed_at,
        now: turn.now.mono,
    };
    let redirects = session.lasting.redirects.as_mut()?;
    let (error, needs_map) = redirects.judge(case, &turn.connections.cluster);
    if needs_map {
        turn.connections.ask_for_new_map(case.ring_changed_at);
    }
    error
}

/// Libraries renew their map after `CLUSTERDOWN`, and have no way to follow `MOVED` without a key.
#[inline(never)]
fn check_keyless(turn: &mut Turn<'_>, command: &Command) -> Option<String> {
    let is_part = |names: &[&str]| names.iter().any(|name| turn.is(1, name));
    let asks_for_map = command.name == "cluster" && is_part(&["SLOTS", "SHARDS", "NODES"]);
    // A client combines these answers of all hosts in its map.
    let covers_one_host = match command.name {
        "dbsize" | "flushall" | "flushdb" | "keys" | "randomkey" => true,
        // Any other cursor is valid only for the slots with which its scan began.
        "scan" => str::from_utf8(turn.word(1)).is_ok_and(|it| it.parse() == Ok(0u64)),
        "cluster" => is_part(&["COUNTKEYSINSLOT"]),
        "pubsub" => is_part(&["NUMSUB", "SHARDNUMSUB"]),
        "script" => is_part(&["FLUSH"]),
        _ => false,
    };
    if covers_one_host && turn.core.own_slots().is_none() {
        return Some(MOVING.into());
    }
    let redirects = turn.session.lasting.redirects.as_mut()?;
    let was_in_doubt = (asks_for_map || covers_one_host) && redirects.end_doubt();
    (covers_one_host && was_in_doubt).then(|| OLD_MAP.into())
}

const OLD_MAP: &str = "CLUSTERDOWN this command covers one node, and your slot map may lack another: \
    refresh the map, and ask all nodes again; nothing was changed";
pub(super) const MOVING: &str = "CLUSTERDOWN the slots of this node are changing: \
    refresh the slot map, and ask all nodes again; nothing was changed";
