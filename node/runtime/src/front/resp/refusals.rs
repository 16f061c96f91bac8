//! Counts the commands that are refused because of their name, size or keys, and logs each cause
//! once with its remedy. Many libraries hide such an error, and then serve old data.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Mutex;

use proto::cause::Cause;
use proto::message::{Answer, FailureCode};
use redis_commands::program::Outcome;

use crate::count::bump;

/// The refusals of one shard: of commands, of sizes, and of keys in several slots.
#[derive(Debug, Default)]
pub(crate) struct Refusals([Cell<u64>; 3]);

impl Refusals {
    pub(crate) fn counts(&self) -> [u64; 3] {
        self.0.each_ref().map(Cell::get)
    }

    /// Takes the errors in an answer of an owner.
    #[inline]
    pub(crate) fn note_answer(&self, answer: &Answer<&[u8]>) {
        match answer {
            Answer::Failed(failed) if failed.code == FailureCode::Invalid => {
                self.note(&failed.reason);
            }
            Answer::Changed(changed) => {
                Outcome::visit_errors(changed.value.unwrap_or_default(), |text| {
                    self.note(&String::from_utf8_lossy(text));
                });
            }
            _ => {}
        }
    }

    /// Takes the text of any error. The log gets nothing of it but the name of an unknown command.
    #[cold]
    pub(crate) fn note(&self, error: &str) {
        static TOLD: Mutex<BTreeSet<(&str, String)>> = Mutex::new(BTreeSet::new());
        let Some((count, remedy)) = Cause::of_reply(error).and_then(advice) else {
            return;
        };
        bump(&self.0[count], 1);
        let is_name = |it: &&str| {
            it.len() <= 24 && it.bytes().all(|it| it.is_ascii_alphabetic() || it == b'.')
        };
        let quoted = error.split('\'').nth(1).filter(|_| remedy == UNKNOWN);
        let command = quoted.filter(is_name).unwrap_or_default().to_uppercase();
        let Ok(mut told) = TOLD.lock() else { return };
        if (command.is_empty() || told.len() < TOLD_MAX) && told.insert((remedy, command.clone())) {
            let command = Some(command).filter(|it| !it.is_empty());
            tracing::warn!(
                command,
                "a client was refused, which its library may hide: {remedy}"
            );
        }
    }
}

/// The counter and the remedy of a cause, if it is a refusal.
#[rustfmt::skip]
const fn advice(cause: Cause) -> Option<(usize, &'static str)> {
    Some(match cause {
        Cause::UnknownCommand | Cause::UnknownScriptCommand => (COMMAND, UNKNOWN),
        Cause::CrossSlot => (SLOTS, SEVERAL_SLOTS),
        Cause::FlushDisabled => (COMMAND, "it has sent FLUSHDB or FLUSHALL. Set `flush = allow`"),
        Cause::FlushForbidden => (COMMAND, "it has sent FLUSHDB or FLUSHALL. Give it the role admin"),
        Cause::OldFormat => (COMMAND, "the ring has an older format. Run `chordite upgrade`"),
        Cause::CommandTooLong => (SIZE, "a command is too long. Split it, or raise value_max and buffers_max"),
        Cause::ValueTooLong => (SIZE, "a value is too long. Raise value_max on all hosts, up to 16MiB"),
        Cause::StepTooLarge => (SIZE, "a command, script or transaction is too large. Split it, or raise value_max"),
        Cause::RequestTooLarge => (SIZE, "a command or transaction is too large. Split it, or raise buffers_max"),
        Cause::TimeLimit => (SIZE, "a script takes too long. Split it, or raise script_time_max on all hosts"),
        Cause::WrongType | Cause::Certificate | Cause::General(_) => return None,
    })
}

const COMMAND: usize = 0;
const SIZE: usize = 1;
const SLOTS: usize = 2;

const UNKNOWN: &str = "Chordite lacks this command. docs/CLIENTS.md lists those that it has";

const SEVERAL_SLOTS: &str = "its keys lie in several slots. Let it use one of the databases 16 to 31, or give \
    its keys the same {tag}, and keep commands such as KEYS and FLUSHDB out of a MULTI. If its MULTI and MSET need \
    not be atomic, set `cross_slot_multi = split`";

/// The most unknown commands that are logged.
const TOLD_MAX: usize = 64;
