//! Sends the clients of a node that has stepped aside elsewhere. Those of Redis Cluster move on at
//! an error. Plain ones look for another node only when their connection ends.

use std::time::Duration;

use redis_commands::reply;

use super::commands::Command;
use super::{Session, Turn};
use crate::aside::{CLUSTER_DOWN, rule};
use crate::front::connections::ApiConnections;

/// Refuses a command on a node that is aside, and returns whether it has. For a key, a plain client gets
/// the answer of the engine instead, which names the missing hosts.
#[cold]
pub(super) fn refuse(turn: &mut Turn<'_>, command: &Command) -> bool {
    let has_begun = turn.session.next_word > 0 || turn.session.attempt.is_some();
    if has_begun || rule::is_own_command(command.name, turn.word(1)) {
        return false;
    }
    let error = if turn.session.lasting.redirects.is_some() {
        CLUSTER_DOWN
    } else {
        turn.session.lasting.refused_at.get_or_insert(turn.now.mono);
        if command.on_keys.is_some() {
            return false;
        }
        &format!("NOREPLICAS {}", rule::REFUSAL)
    };
    turn.session.spoil();
    // In a transaction too, the error must not wait for EXEC.
    turn.queue.answer_now(|out| reply::error(out, error));
    true
}

/// Closes connections after the answers to the commands that have arrived. If the node `has_just`
/// stepped aside, these are all plain clients and subscribers.
pub(crate) fn close(api: &ApiConnections, has_just: bool) {
    let now = api.shell.read_clock();
    let is_overdue = |session: &Session| {
        session
            .lasting
            .refused_at
            .is_some_and(|at| at + GRACE <= now)
    };
    for (_, connection) in api.places.borrow().iter().filter(|it| it.1.speaks_resp()) {
        let is_due = match has_just {
            true => connection.is_subscriber() || connection.session().lasting.redirects.is_none(),
            false => is_overdue(&connection.session()),
        };
        if is_due {
            connection.watchdog.closer().stop_reading();
        }
    }
}

/// The time that a later client has to read its errors. An operator who asks only for the state of
/// the node stays connected.
const GRACE: Duration = Duration::from_secs(1);
