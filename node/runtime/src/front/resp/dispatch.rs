//! Finds a command, checks that the client may run it here and now, and starts it.

use proto::cause::Cause;
use proto::message::level::{Format, FormatLevel};
use redis_commands::args::wrong_count;
use redis_commands::{reply, table};

use super::commands::{self, Access, Command};
use super::{Done, Stop, Turn, dismissal, keys, old_maps, transaction};
use crate::front::connection::Served;

impl Turn<'_> {
    /// Carries out the command. The error says why it has to wait, or that the session ends.
    pub(super) fn finish(&mut self) -> Result<(), Served> {
        if self.words.is_empty() {
            return Ok(());
        }
        let command = match self.command() {
            Ok(command) => command,
            Err(mut text) => {
                if self.is(0, "EXEC") && Cause::of_reply(&text).and_then(Cause::word) == Some("ERR")
                {
                    if let Some((transaction, _)) = transaction::end(self) {
                        self.select(transaction.database);
                    }
                    transaction::end_watches(self);
                    text.replace_range(..3, "EXECABORT Transaction discarded because of:");
                }
                self.connections.counts.refusals.note(&text);
                self.session.spoil();
                self.queue.answer_now(|out| reply::error(out, &text));
                return Ok(());
            }
        };
        let asked = self.queue.next_asked();
        if let Some(meter) = &mut self.queue.meter {
            meter.command = command.number;
        }
        match self.run(command) {
            Ok(()) => {}
            Err(Stop::Wait(served)) => return Err(served),
            Err(Stop::Error(text)) => {
                self.connections.counts.refusals.note(&text);
                drop(self.answer(|out| reply::error(out, &text)));
            }
        }
        if let Some(redirects) = &mut self.session.lasting.redirects {
            redirects.end_command(self.is_last);
        }
        if let Some(meter) = &self.queue.meter {
            meter.count(self.first_key, || self.queue.next_asked() == asked);
        }
        Ok(())
    }

    /// The command, if the client may run it now.
    fn command(&self) -> Result<&'static Command, String> {
        let command = commands::find(self.word(0)).ok_or_else(|| self.unknown(self.word(0)))?;
        let name = command.name;
        match (self.session.lasting.role, command.access) {
            _ if !table::takes(command.arity, self.words.len()) => Err(wrong_count(name)),
            (None, Access::Role(_)) => Err("NOAUTH Authentication required.".into()),
            (Some(role), Access::Role(needed)) if role < needed => {
                Err(format!("NOPERM this user may not run the '{name}' command"))
            }
            _ if command
                .on_keys
                .is_some_and(table::KeyCommand::needs_format_5)
                && !self.core.has_format_5() =>
            {
                Err(self.lacks_format_5())
            }
            _ if self.session.transaction.is_some()
                && (name.ends_with("subscribe") || matches!(name, "auth" | "hello")) =>
            {
                Err("ERR Command not allowed inside a transaction".into())
            }
            _ if self.is_listening()
                && !name.ends_with("subscribe")
                && !matches!(name, "ping" | "quit" | "reset") =>
            {
                Err(format!(
                    "ERR Can't execute '{name}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context"
                ))
            }
            _ => Ok(command),
        }
    }

    pub(super) fn lacks_format_5(&self) -> String {
        match self.core.level(Format::Deltas) {
            Some(FormatLevel::Joining) => {
                "CLUSTERDOWN this node is not a member of a ring yet".into()
            }
            _ => format!("ERR {}", table::NEEDS_FORMAT_5),
        }
    }

    /// Whether the connection is only for messages now.
    pub(super) fn is_listening(&self) -> bool {
        !self.session.subscriptions.is_empty() && !self.session.lasting.is_resp3
    }

    fn run(&mut self, command: &Command) -> Done {
        if self.connections.cluster.aside.is_on() && dismissal::refuse(self, command) {
            return Ok(());
        }
        if self.session.lasting.redirects.is_some()
            && let Some(error) = old_maps::check(self, command)
        {
            return transaction::refuse(self, &error);
        }
        if self.session.transaction.is_some() {
            return match (command.on_keys, command.run) {
                (None, Some(run)) => run(self),
                _ => transaction::queue_command(self, command),
            };
        }
        match command.run {
            Some(run) => run(self),
            None => keys::run(self, command),
        }
    }

    /// The error for an unknown command, as Redis words it.
    pub(super) fn unknown(&self, name: &[u8]) -> String {
        let show = |word: &[u8]| {
            let shown = word.get(..SHOWN_BYTES_MAX).unwrap_or(word);
            shown.escape_ascii().to_string()
        };
        let arguments = (1..self.words.len()).take(SHOWN_WORDS_MAX);
        let arguments = arguments.map(|index| format!("'{}' ", show(self.word(index))));
        let arguments: String = arguments.collect();
        let hint = if commands::is_of_other_type(name) {
            "(Chordite has strings, hashes, sets and sorted sets, and no lists, streams or blocking reads)"
        } else {
            ""
        };
        let name = show(name);
        format!("ERR unknown command '{name}', with args beginning with: {arguments}{hint}")
    }
}

/// The most arguments, and the most bytes of each, that an error shows.
const SHOWN_WORDS_MAX: usize = 8;
const SHOWN_BYTES_MAX: usize = 128;
