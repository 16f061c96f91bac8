//! The connections of clients that speak RESP, the protocol of Redis.
//!
//! Commands on keys go through the shard, like the requests of the DHT API. Commands about the whole
//! node are questions that the admin thread answers.
//!
//! `intake` parses commands, `dispatch` starts each one as a [`Turn`], and `requests` passes its reads and
//! writes on. The other modules have the commands.

pub(crate) mod clients;
pub(crate) mod commands;
mod describe;
pub(crate) mod dismissal;
mod dispatch;
mod flush;
mod intake;
mod keys;
mod old_maps;
mod oversize;
pub(super) mod programs;
mod pubsub;
pub(crate) mod question;
pub(crate) mod refusals;
mod requests;
pub(super) mod script_cache;
mod scripts;
mod sentinel;
mod server;
mod session;
mod task;
mod transaction;
mod wait;
pub(super) mod written;

use std::io::Write as _;
use std::net::TcpStream;
use std::rc::Rc;

use engine::core::Core;
use engine::owner::Located;
use proto::key::Key;
use proto::message::Request;
use proto::resp::Words;
use proto::time::Now;
use redis_commands::args::{Args, NOT_WHOLE};
use redis_commands::outcome::whole_number;
use redis_commands::program::Mode;
use redis_commands::query;
use redis_commands::reply::{self, Reply, Shape};

use self::transaction::Step;
use super::connection::{ApiConnection, Served};
use super::connections::ApiConnections;
use super::ordered::{ApiQueue, Form};
use super::users::{Role, Users};
use crate::limits::SLICE_WORK;
pub(super) use pubsub::unsubscribe_all;
pub(crate) use server::REDIS_VERSION;
pub(crate) use session::{MovedSession, Session};

/// The end of a command without a regular answer.
enum Stop {
    Wait(Served),
    /// The command has failed with this text, which begins with the kind of error.
    Error(String),
}

impl From<String> for Stop {
    fn from(text: String) -> Self {
        Self::Error(text)
    }
}

type Done = Result<(), Stop>;

/// A command that is being carried out, and everything that it needs.
struct Turn<'a> {
    connections: &'a Rc<ApiConnections>,
    connection: &'a ApiConnection,
    core: &'a mut Core,
    queue: &'a mut ApiQueue,
    session: &'a mut Session,
    users: &'a Users,
    /// The second word as a key, and where that key is.
    first_key: &'a Key,
    located: &'a Located,
    /// The words of the command, and the bytes that they lie in.
    words: &'a Words,
    bytes: &'a [u8],
    /// Whether the client has sent nothing after this command so far.
    is_last: bool,
    now: Now,
    /// The load that the connection may still add.
    room: &'a mut usize,
    work: &'a mut usize,
}

impl<'a> Turn<'a> {
    /// Selects a database. The keys of the batch belong to the old one, so the slice ends.
    fn select(&mut self, database: u8) {
        if std::mem::replace(&mut self.session.lasting.database, database) != database {
            *self.work = SLICE_WORK.max(*self.work);
        }
    }

    #[inline(always)]
    fn all_words(&self) -> query::Words<'a> {
        let mut words = query::Words::new();
        words.reserve(self.words.len());
        (0..self.words.len()).for_each(|index| words.push(self.word(index)));
        words
    }

    const fn args<'w>(&self, words: &'w [&'w [u8]]) -> Args<'w> {
        Args {
            words,
            wall_ms: self.now.wall_ms,
        }
    }

    fn pattern(&self, index: usize) -> Result<Vec<u8>, String> {
        self.args(&[self.word(index)]).pattern(0)
    }

    const fn mode(&self, may_write: bool) -> Mode {
        Mode {
            database: self.session.lasting.database,
            is_resp3: self.session.lasting.is_resp3,
            may_write,
        }
    }

    /// A word of the command; empty if there are not so many.
    fn word(&self, index: usize) -> &'a [u8] {
        self.words.get(self.bytes, index)
    }

    /// Whether a word is `text`, in small or capital letters.
    fn is(&self, index: usize, text: &str) -> bool {
        self.word(index).eq_ignore_ascii_case(text.as_bytes())
    }

    #[inline(always)]
    fn key(&self, index: usize) -> Key {
        if index == 1 {
            *self.first_key
        } else {
            Key::in_database(self.session.lasting.database, self.word(index))
        }
    }

    /// A write that may store a value under the key in a word.
    #[inline(always)]
    fn write_of<'v>(
        &self,
        index: usize,
        build: impl FnOnce(Key) -> Request<&'v [u8]>,
    ) -> Request<&'v [u8]>
    where
        'a: 'v,
    {
        let key = self.key(index);
        // The request is built only once: the processor stalls when it copies what it has just stored.
        let name = Request::put(key, 0, &[][..]).named(self.word(index)).name;
        Request { name, ..build(key) }
    }

    /// A word as a key, and where that key is.
    #[inline(always)]
    fn locate(&self, index: usize) -> (Key, Located) {
        if index == 1 {
            return (*self.first_key, *self.located);
        }
        let key = self.key(index);
        (key, self.core.locate(&key))
    }

    fn number(&self, index: usize) -> Result<i64, Stop> {
        let number = whole_number(self.word(index));
        number.ok_or_else(|| Stop::Error(NOT_WHOLE.into()))
    }

    fn reply(&self, shape: Shape) -> Reply {
        let is_resp3 = self.session.lasting.is_resp3;
        Reply { shape, is_resp3 }
    }

    fn form(&self, shape: Shape) -> Form {
        Form::Resp(self.reply(shape))
    }

    /// Answers at once, or at the end of the transaction.
    fn answer(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> Done {
        if self.session.transaction.is_some() {
            let mut out = Vec::new();
            write(&mut out);
            return transaction::queue(self, out.len(), |_| Step::Ready(out));
        }
        self.queue.answer_now(write);
        Ok(())
    }
}

fn error(text: &str) -> Done {
    Err(Stop::Error(text.to_owned()))
}

/// Refuses a client of another host.
pub(super) fn refuse(mut stream: TcpStream) {
    // The socket is new, so it has room for the line.
    let _ = stream.write_all(&refusal());
}

/// The answer to a client of another host while no password is set.
pub(super) fn refusal() -> Vec<u8> {
    let text = "DENIED this node serves only clients on its own host, because no password is set: \
                set requirepass in its configuration";
    let mut out = Vec::new();
    reply::error(&mut out, text);
    out
}

/// The answer to a client without TLS that has to use it.
pub(super) const NEEDS_TLS: &[u8] =
    b"-ERR this port needs TLS: connect with rediss:// or redis-cli --tls\r\n";
