//! FLUSHDB and FLUSHALL: one flush tombstone for each slot, which is written like any delete.

use std::pin::pin;

use futures_util::{StreamExt as _, stream};
use proto::key::{ALL_DATABASES, Key, slot_of_database};
use proto::message::{Answer, Request};
use proto::slot::Slot;
use redis_commands::reply;

use super::question::About;
use super::{Done, Turn, error};

pub(super) fn flush(turn: &mut Turn<'_>) -> Done {
    if turn.words.len() > 1 + usize::from(turn.is(1, "SYNC") || turn.is(1, "ASYNC")) {
        return error("ERR syntax error");
    }
    let (is_all, has_tombstones) = (turn.is(0, "FLUSHALL"), turn.core.has_format_5());
    let database = if is_all {
        ALL_DATABASES
    } else {
        turn.session.lasting.database
    };
    let own_slots = turn.own_slots()?;
    turn.question_then(
        About::Flush {
            is_all,
            has_tombstones,
        },
        async move |task, said| {
            if let Some(why) = said.strip_prefix(b"-") {
                task.connections
                    .counts
                    .refusals
                    .note(&String::from_utf8_lossy(why));
            } else if has_tombstones {
                let slots = match (slot_of_database(database).filter(|_| !is_all), own_slots) {
                    (Some(slot), _) => vec![slot],
                    (None, Some(own)) => task.connections.cluster.covered(&own).iter().collect(),
                    (None, None) => Slot::all().collect(),
                };
                let slices = stream::iter(slots.chunks(TOMBSTONES_PER_SLICE)).then(async |slots| {
                    task.connections.shell.give_way().await;
                    stream::iter(slots)
                });
                let tombstones = slices
                    .flatten()
                    .map(|slot| task.ask(Request::delete(Key::flush_tombstone(*slot, database))));
                let mut answers = pin!(tombstones.buffer_unordered(TOMBSTONES_AT_ONCE));
                // A flush tombstone is never sent again: it would delete the writes that have followed the first one.
                while let Some(answer) = answers.next().await {
                    if let Answer::Failed(failed) = answer {
                        said.clear();
                        reply::error(
                            said,
                            &format!("TIMEOUT some values may be left: {}", failed.reason),
                        );
                    }
                }
            }
        },
    )
}

const TOMBSTONES_AT_ONCE: usize = 4_096;
const TOMBSTONES_PER_SLICE: usize = 256;
