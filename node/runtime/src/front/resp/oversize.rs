//! Refuses commands that are too long for the receive buffer, and keeps their connections.

use proto::resp::{LONG_COMMAND_BYTES_MAX, LONG_WORDS_MAX, Skip, Violation};

use super::{ApiConnections, ApiQueue, Served, Session, reply};
use crate::io::receive_buffer::ReceiveBuffer;

/// A command that is dropped as it arrives.
pub(super) struct Oversize {
    skip: Skip,
    limit: Violation,
}

impl Session {
    /// Handles bytes that the parser does not take. As with Redis, a client that has not logged in
    /// loses its connection at a limit too.
    #[cold]
    pub(super) fn reject(&mut self, queue: &mut ApiQueue, violation: Violation) -> Served {
        if self.lasting.role.is_none()
            || !matches!(violation, Violation::TooMany | Violation::TooLong)
        {
            return tell(queue, violation);
        }
        self.oversize = Some(Oversize {
            skip: Skip::default(),
            limit: violation,
        });
        Served::Slice
    }

    /// Drops the received part of such a command, and answers at its end. Returns `None` if there
    /// is no such command.
    #[inline]
    pub(super) fn skip(
        &mut self,
        queue: &mut ApiQueue,
        buffer: &mut ReceiveBuffer,
        connections: &ApiConnections,
    ) -> Option<Served> {
        let Oversize { skip, limit } = self.oversize.as_mut()?;
        match skip.advance(buffer.unread()) {
            Ok(0) => return Some(Served::All),
            Ok(count) => buffer.consume(count),
            Err(violation) => return Some(tell(queue, violation)),
        }
        if skip.is_done() {
            let value_max = connections.value_max;
            let text = match limit {
                Violation::TooMany => {
                    format!("ERR a command has at most {LONG_WORDS_MAX} words: split it")
                }
                _ => format!(
                    "ERR the command is too long: a value has at most {value_max} bytes \
                     (value_max), and a whole command {LONG_COMMAND_BYTES_MAX}, within the room in buffers_max"
                ),
            };
            queue.answer_now(|out| reply::error(out, &text));
            connections.counts.refusals.note(&text);
            self.oversize = None;
            self.spoil();
        }
        Some(Served::Slice)
    }
}

fn tell(queue: &mut ApiQueue, violation: Violation) -> Served {
    let text = format!("ERR Protocol error: {violation}");
    queue.answer_now(|out| reply::error(out, &text));
    Served::Violation
}
