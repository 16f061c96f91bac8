//! Parses the commands in a receive buffer, and gives each of them its turn.

use engine::core::Core;
use engine::owner::Located;
use proto::key::Key;
use proto::limits::program_bytes_max;
use proto::resp::{self, Parse, Words};

use super::{Session, Turn};
use crate::count::bump;
use crate::front::batch::{Dialect, Head, Slice};
use crate::front::connection::Served;
use crate::front::connections::ApiConnections;
use crate::front::users::Users;
use crate::io::receive_buffer::ReceiveBuffer;
use crate::limits::RECEIVE_BYTES_MIN;

impl Session {
    /// Serves the complete commands in `buffer`, up to a slice of work.
    pub(in crate::front) fn serve(
        &mut self,
        slice: &mut Slice<'_>,
        core: &mut Core,
        buffer: &mut ReceiveBuffer,
    ) -> Served {
        let connections = slice.connections;
        if let Some(served) = self.skip(slice.queue, buffer, connections) {
            return served;
        }
        self.lasting.next_bytes = 0;
        connections.figures.set_time(slice.now);
        let (mut words, may_be_long) = (
            connections.words.borrow_mut(),
            buffer.unread().len() > RECEIVE_BYTES_MIN,
        );
        let mut resp = Resp {
            session: self,
            users: &connections.users(),
            value_max: connections.value_max,
            words: &mut *words,
        };
        let served = slice.serve(&mut resp, core, buffer);
        if may_be_long {
            words.iter_mut().for_each(|it| it.shrink_to(WORDS_KEPT));
        }
        served
    }

    /// Notes the least length of the next command, of which only a part has arrived.
    fn await_bytes(&mut self, slice: &mut Slice<'_>, [received, bytes]: [usize; 2]) -> Served {
        if !slice.connections.may_hold(received) {
            return self.reject(slice.queue, resp::Violation::TooLong);
        }
        self.lasting.next_bytes = bytes.min(received + resp::COMMAND_BYTES_MAX);
        Served::All
    }
}

impl ApiConnections {
    /// Whether one command or transaction may take so many bytes. Up to a shard's part of the buffers it waits
    /// for them. A longer one is taken like a pipeline, while the buffers have room for one.
    pub(super) fn may_hold(&self, bytes: usize) -> bool {
        let buffers = &self.shell.admission.buffers;
        bytes <= word_bytes_max(self.value_max).max(buffers.equal_part())
            || buffers.has_backlog_room()
    }
}

/// A longer word is refused before it has arrived.
fn word_bytes_max(value_max: usize) -> usize {
    program_bytes_max(value_max).max(resp::COMMAND_BYTES_MAX)
}

/// A session, with the words of each command of a batch.
struct Resp<'a> {
    session: &'a mut Session,
    users: &'a Users,
    words: &'a mut [Words],
    value_max: usize,
}

impl Dialect for Resp<'_> {
    /// The received length of a command and its least one, or the reason why it is refused.
    type Gap = Result<[usize; 2], resp::Violation>;

    fn parse(&mut self, at: usize, bytes: &[u8]) -> Result<(Key, usize), Self::Gap> {
        let words = &mut self.words[at];
        let length = match self.session.begun.take_if(|_| at == 0) {
            Some((begun, length)) => {
                *words = begun;
                length
            }
            None => {
                let mut parsed = resp::parse(bytes, words);
                if matches!(parsed, Parse::Violation(_)) && self.session.lasting.role.is_some() {
                    parsed = resp::parse_long(bytes, words, word_bytes_max(self.value_max));
                }
                match parsed {
                    Parse::Command { consumed } => consumed,
                    Parse::NeedMore { bytes: least } => return Err(Ok([bytes.len(), least])),
                    Parse::Violation(violation) => return Err(Err(violation)),
                }
            }
        };
        Ok((
            Key::in_database(self.session.lasting.database, words.get(bytes, 1)),
            length,
        ))
    }

    #[inline(always)]
    fn must_pause(&self, slice: &Slice<'_>) -> bool {
        // A command that has begun has to end, however scarce memory is.
        slice.queue.is_full()
            || self.session.awaits_task
            || self.session.group.is_none() && slice.connection.is_scarce(slice.queue)
    }

    fn serve(
        &mut self,
        slice: &mut Slice<'_>,
        core: &mut Core,
        (head, located): (&Head, &Located),
        bytes: &[u8],
    ) -> Result<(), Served> {
        let mut turn = Turn {
            connections: slice.connections,
            connection: slice.connection,
            core,
            queue: slice.queue,
            session: self.session,
            users: self.users,
            first_key: &head.key,
            located,
            words: &self.words[head.at],
            bytes,
            is_last: bytes.len() == head.bytes,
            now: slice.now,
            room: &mut slice.room,
            work: slice.work,
        };
        let served = turn.finish();
        bump(
            &slice.connections.counts.commands,
            u64::from(matches!(served, Ok(()) | Err(Served::Finished))),
        );
        served
    }

    fn put_off(&mut self, head: &Head) {
        let words = &mut self.words[head.at];
        if words.len() > WORDS_KEPT {
            self.session.begun = Some((std::mem::take(words), head.bytes));
        }
    }

    fn end(&mut self, slice: &mut Slice<'_>, gap: Self::Gap) -> Served {
        match gap {
            Ok(bytes) => self.session.await_bytes(slice, bytes),
            Err(violation) => self.session.reject(slice.queue, violation),
        }
    }
}

/// Words of a command for which memory is kept.
const WORDS_KEPT: usize = 64;
