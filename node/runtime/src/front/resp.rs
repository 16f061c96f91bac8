//! The connections of clients that speak RESP, the protocol of Redis.
//!
//! Commands on keys go through the core, like the requests of the DHT API. Commands about the whole
//! node are questions that the admin thread answers.

pub(crate) mod clients;
pub(crate) mod commands;
mod describe;
pub(crate) mod dismissal;
mod flush;
mod keys;
mod oversize;
pub(super) mod programs;
mod pubsub;
pub(crate) mod question;
pub(crate) mod refusals;
pub(super) mod script_cache;
mod scripts;
mod sentinel;
mod server;
mod task;
mod transaction;
pub(super) mod wait;

use std::io::Write as _;
use std::net::TcpStream;
use std::rc::Rc;
use std::time::Duration;

use engine::cluster::levels::Levels;
use engine::core::Core;
use engine::owner::{LocalRead, Located, Prepared, whole_number};
use engine::request::{AtOnce, Taker};
use proto::cause::{self, Cause};
use proto::key::Key;
use proto::limits::program_bytes_max;
use proto::message::level::Level;
use proto::message::{Answer, Request};
use proto::resp::{self, Parse, Words};
use proto::slot::Slot;
use proto::time::Now;
use redis_commands::args::{Args, NOT_WHOLE, wrong_count};
use redis_commands::program::Mode;
use redis_commands::reply::{Reply, Shape};
use redis_commands::{bulks, reply, table};
use smallvec::SmallVec;

use self::commands::{Access, Command};
use self::oversize::Oversize;
use self::pubsub::Subscriptions;
use self::transaction::{Step, Transaction, Watches};
use super::batch::{Dialect, Head, Slice};
use super::connection::{ApiConnection, Protocol, Served};
use super::connections::ApiConnections;
use super::ordered;
use super::ordered::{ApiQueue, Form, Number, load};
use super::users::{Role, User, Users};
use crate::cluster::Redirects;
use crate::count::bump;
use crate::io::receive_buffer::ReceiveBuffer;
use crate::limits::{BYTES_PER_WORK, RECEIVE_BYTES_MIN, SLICE_WORK};
pub(super) use pubsub::unsubscribe_all;
pub(crate) use server::REDIS_VERSION;

pub(crate) struct Session {
    /// The least length of the next command, of which only a part has arrived.
    next_bytes: usize,
    /// The number of the connection, the same for as long as it lives.
    id: u64,
    since: Duration,
    /// The name and the version of its library.
    library: [Vec<u8>; 2],
    database: u8,
    is_resp3: bool,
    role: Option<Role>,
    /// The user that has logged in, if one has.
    login: Option<Rc<User>>,
    is_local: bool,
    /// Only for clients of Redis Cluster. The node tells these which node has a key.
    redirects: Option<Redirects>,
    /// When the client first needed the ring while the node was aside.
    refused_at: Option<Duration>,
    transaction: Option<Box<Transaction>>,
    watches: Watches,
    subscriptions: Subscriptions,
    /// Messages that have come in the middle of an answer.
    pushes: Vec<u8>,
    awaits_task: bool,
    /// Whether the present command is answered, if it was tried as one step.
    attempt: Option<bool>,
    /// The next word of a command with several keys, which has begun; 0 if there is none.
    next_word: usize,
    /// The group of that command.
    group: Option<u32>,
    /// The words and the length of that command, if it is too long to parse it for each slice.
    begun: Option<(Words, usize)>,
    oversize: Option<Oversize>,
}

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

impl Session {
    pub(super) fn new(
        id: u64,
        users: &Users,
        is_local: bool,
        is_cluster: bool,
        since: Duration,
    ) -> Self {
        Self {
            next_bytes: 0,
            id,
            since,
            library: Default::default(),
            database: 0,
            is_resp3: false,
            role: users.initial_role(is_local),
            login: None,
            is_local,
            redirects: is_cluster.then(Redirects::default),
            refused_at: None,
            transaction: None,
            watches: Watches::None,
            subscriptions: Subscriptions::default(),
            pushes: Vec::new(),
            awaits_task: false,
            attempt: None,
            next_word: 0,
            group: None,
            begun: None,
            oversize: None,
        }
    }

    /// A command was refused, so its transaction must not run.
    fn spoil(&mut self) {
        if let Some(transaction) = &mut self.transaction {
            transaction.spoil();
        }
    }

    /// Notes the least length of the next command, of which only a part has arrived.
    fn await_bytes(&mut self, slice: &mut Slice<'_>, [received, bytes]: [usize; 2]) -> Served {
        if !slice.connections.may_hold(received) {
            return self.reject(slice.queue, resp::Violation::TooLong);
        }
        self.next_bytes = bytes.min(received + resp::COMMAND_BYTES_MAX);
        Served::All
    }
}

impl ApiConnections {
    /// Whether one command or transaction may take so many bytes. Up to a core's part of the buffers it waits
    /// for them. A longer one is taken like a pipeline, while the buffers have room for one.
    fn may_hold(&self, bytes: usize) -> bool {
        let buffers = &self.shell.admission.buffers;
        bytes <= word_bytes_max(self.value_max).max(buffers.equal_part())
            || buffers.has_backlog_room()
    }
}

/// A longer word is refused before it has arrived.
fn word_bytes_max(value_max: usize) -> usize {
    program_bytes_max(value_max).max(resp::COMMAND_BYTES_MAX)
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

impl ApiConnection {
    /// Whether the next command cannot have arrived completely. A client that sends a long one byte
    /// by byte would otherwise cost much time.
    pub(super) fn awaits_more(&self, unread: &[u8]) -> bool {
        match &self.protocol {
            Protocol::Dht => false,
            Protocol::Resp(session) => unread.len() < session.borrow().next_bytes,
        }
    }

    /// Whether this is a Redis client that has logged in, or needs no password.
    pub(super) fn is_logged_in(&self) -> bool {
        matches!(&self.protocol, Protocol::Resp(session) if session.borrow().role.is_some())
    }

    /// Whether `users` would give this client a lower role than it has, or none.
    pub(super) fn has_lost_rights(&self, users: &Users) -> bool {
        self.speaks_resp() && {
            let session = self.session();
            users.role_now(session.login.as_deref(), session.is_local) < session.role
        }
    }

    pub(super) fn is_subscriber(&self) -> bool {
        matches!(&self.protocol, Protocol::Resp(session) if !session.borrow().subscriptions.is_empty())
    }

    /// Sends a message to a subscriber, after the answers to its commands so far.
    pub(super) fn push(&self, words: &[&[u8]]) {
        let mut session = self.session();
        let is_resp3 = session.is_resp3;
        let write = |out: &mut Vec<u8>| {
            reply::push(out, words.len(), is_resp3);
            bulks::extend(out, words.iter().copied());
        };
        if session.next_word > 0 && session.group.is_none() {
            write(&mut session.pushes);
            self.kept_bytes.set(session.pushes.len());
        } else {
            self.queue.borrow_mut().answer_now(write);
        }
        self.account();
        self.wake_writer();
    }

    fn session(&self) -> std::cell::RefMut<'_, Session> {
        match &self.protocol {
            Protocol::Resp(session) => session.borrow_mut(),
            Protocol::Dht => unreachable!("only a Redis client has a session"),
        }
    }

    /// Ends a command that was waiting to go on, because the client sends nothing more.
    pub(super) fn end_command(&self) {
        if let Protocol::Resp(session) = &self.protocol
            && let Some(group) = session.borrow_mut().group.take()
        {
            self.queue.borrow_mut().close_group(group);
        }
    }
}

impl Session {
    /// Serves the complete commands in `buffer`, up to a slice of work.
    pub(super) fn serve(
        &mut self,
        slice: &mut Slice<'_>,
        core: &mut Core,
        buffer: &mut ReceiveBuffer,
    ) -> Served {
        let connections = slice.connections;
        if let Some(served) = self.skip(slice.queue, buffer, connections) {
            return served;
        }
        self.next_bytes = 0;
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
                if matches!(parsed, Parse::Violation(_)) && self.session.role.is_some() {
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
            Key::in_database(self.session.database, words.get(bytes, 1)),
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

impl<'a> Turn<'a> {
    /// Carries out the command. The error says why it has to wait, or that the session ends.
    fn finish(&mut self) -> Result<(), Served> {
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
        if let Some(meter) = &self.queue.meter {
            meter.count(self.first_key, || self.queue.next_asked() == asked);
        }
        Ok(())
    }

    /// The command, if the client may run it now.
    fn command(&self) -> Result<&'static Command, String> {
        let command = commands::find(self.word(0)).ok_or_else(|| self.unknown(self.word(0)))?;
        let name = command.name;
        match (self.session.role, command.access) {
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

    fn lacks_format_5(&self) -> String {
        match self.core.delta_levels().map(Levels::own) {
            Some(Level::Joining) => "CLUSTERDOWN this node is not a member of a ring yet".into(),
            _ => format!("ERR {}", table::NEEDS_FORMAT_5),
        }
    }

    /// Whether the connection is only for messages now.
    fn is_listening(&self) -> bool {
        !self.session.subscriptions.is_empty() && !self.session.is_resp3
    }

    /// Selects a database. The keys of the batch belong to the old one, so the slice ends.
    fn select(&mut self, database: u8) {
        if std::mem::replace(&mut self.session.database, database) != database {
            *self.work = SLICE_WORK.max(*self.work);
        }
    }

    fn all_words(&self) -> SmallVec<[&'a [u8]; 8]> {
        (0..self.words.len())
            .map(|index| self.word(index))
            .collect()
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
            database: self.session.database,
            is_resp3: self.session.is_resp3,
            may_write,
        }
    }

    fn run(&mut self, command: &Command) -> Done {
        if self.connections.cluster.aside.is_on() && dismissal::refuse(self, command) {
            return Ok(());
        }
        if self.session.transaction.is_some() {
            return match (command.on_keys, command.run) {
                (None, Some(run)) => run(self),
                _ => transaction::queue_command(self, command),
            };
        }
        let is_read = command.access == Access::Role(Role::Read);
        let begins = self.session.next_word == 0
            && self.session.attempt.is_none()
            && command.on_keys.is_some();
        if self.session.redirects.is_some() && is_read && begins && self.is_last {
            self.redirect(command)?;
        }
        match command.run {
            Some(run) => run(self),
            None => keys::run(self, command),
        }
    }

    /// Tells a client of Redis Cluster if another node has the first key of its command.
    ///
    /// The client then sends the command again, after all that it has sent meanwhile. So this is
    /// only for reads, and not for those in the middle of a pipeline.
    fn redirect(&mut self, command: &Command) -> Done {
        let Some(index) = command.keys(self.words.len()).next() else {
            return Ok(());
        };
        let ((key, located), now) = (self.locate(index), self.now.mono);
        let Some(redirects) = &mut self.session.redirects else {
            return Ok(());
        };
        let is_outdated = redirects.is_outdated(self.core.ring_changed_at, now);
        let slot = match located.prepared {
            Prepared::Elsewhere(slot) => slot,
            _ if is_outdated => key.slot(),
            _ => return Ok(()),
        };
        let cluster = &self.connections.cluster;
        let (place, is_old) = redirects.judge(slot, is_outdated, cluster, now);
        if is_old {
            self.connections.ask_for_new_map();
        }
        place.map_or(Ok(()), |place| Err(Stop::Error(format!("MOVED {place}"))))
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
            Key::in_database(self.session.database, self.word(index))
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
        let is_resp3 = self.session.is_resp3;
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

    /// Reads the key in a word and answers in this form. `is_query` says that the command is nothing but
    /// this read, so that a program which only reads can replace it.
    fn read(&mut self, index: usize, shape: Shape, is_query: bool) -> Done {
        let (key, located) = self.locate(index);
        let (now, reply) = (self.now, self.reply(shape));
        let slot = match self.core.read_located(&located, &key, now) {
            LocalRead::Value(found) => {
                *self.work += found.value.len() / BYTES_PER_WORK;
                let write = |out: &mut Vec<u8>| {
                    reply.write_found(found.value, found.expiry_ms, now.wall_ms, out);
                };
                self.queue.answer_now(write);
                return Ok(());
            }
            LocalRead::Absent => {
                return self.answer(|out| reply.write_absent(out));
            }
            LocalRead::Pending => located.slot,
            LocalRead::Near(slot) | LocalRead::Elsewhere(slot) => Some(slot),
        };
        // A plain read would make the next write of the slot wait for the disk of the last one.
        let follows_write = || {
            !self.is_last
                && self.queue.is_writing(|| slot.unwrap_or_else(|| key.slot()))
                && self.may_query()
        };
        let is_question = !reply.has_value() && self.may_ask();
        if is_query && (is_question || follows_write()) {
            return keys::run_at_owner(self, key, false);
        }
        self.ask(
            &mut Request {
                slot,
                ..Request::get(key)
            },
            shape,
        )
    }

    /// Whether a program can read wherever a plain read can.
    fn may_query(&self) -> bool {
        self.core.protocol().queries_every_slot()
            || self.core.levels().own().writes_format_3() && !self.core.replica().has_partners()
    }

    /// Whether a program can answer a question about a value, so that the value need not travel.
    fn may_ask(&self) -> bool {
        self.core.protocol().queries_every_slot() || self.core.has_format_5()
    }

    /// Goes on to the next key of a command, unless others have their turn first.
    fn next_key(&mut self) -> Done {
        if self.queue.is_full() {
            return Err(Stop::Wait(Served::Paused));
        }
        if *self.work >= SLICE_WORK {
            return Err(Stop::Wait(Served::Slice));
        }
        *self.work += 1;
        Ok(())
    }

    /// Passes a request on a key to the core. Its answer is sent in this form.
    #[inline(always)]
    fn ask(&mut self, request: &mut Request<&[u8]>, shape: Shape) -> Done {
        self.admit(request)?;
        let reply = self.reply(shape);
        if request.is_write() {
            self.write(request, reply);
        } else {
            let access = if request.is_call() {
                ordered::Access::Other
            } else {
                ordered::Access::Read
            };
            let number = self.queue.start(
                (request.key, request.slot),
                Form::Resp(reply),
                access,
                request.held_bytes(),
            );
            let taker = self.pass(Number::Asked(number), request);
            if !self.core.confirms_reads() {
                self.queue.hand(taker);
            }
        }
        Ok(())
    }

    /// Passes a write to the core. Its answer is often known at once, for example without a log and
    /// copies.
    #[inline(always)]
    fn write(&mut self, request: &mut Request<&[u8]>, reply: Reply) {
        let ticket = Number::Asked(self.queue.next_asked()).ticket(self.connection.place);
        let refusals = &self.connections.counts.refusals;
        let (queue, wall_ms) = (&mut *self.queue, self.now.wall_ms);
        let mut on_answer = |answer: &Answer<&[u8]>| {
            refusals.note_answer(answer);
            queue.answer_now(|out| reply.write(answer, wall_ms, out));
        };
        let located = Some(self.located).filter(|_| *self.first_key == request.key);
        request.slot = located.and_then(|it| it.slot);
        let at_once = AtOnce {
            probe: located.and_then(Located::probe),
            on_answer: &mut on_answer,
        };
        let taker = self
            .core
            .handle_or_answer(ticket, request, self.now, at_once);
        if taker != Taker::Answered {
            self.connection.written.note(request);
            let form = Form::Resp(reply);
            self.queue.start(
                (request.key, request.slot),
                form,
                ordered::Access::Write,
                request.held_bytes(),
            );
        }
    }

    fn ask_part(&mut self, group: u32, mut request: Request<&[u8]>) -> Done {
        self.admit(&request)?;
        let (is_read, held_bytes) = (!request.is_write(), request.held_bytes());
        let part = self.queue.groups.start_part(group, is_read, held_bytes);
        self.pass(Number::Part(part), &mut request);
        Ok(())
    }

    #[inline(always)]
    fn admit(&mut self, request: &Request<&[u8]>) -> Done {
        if !request.is_call() {
            self.check_length(request.value_bytes())?;
        }
        let bytes = request.held_bytes();
        if request.is_write() {
            self.await_reads(|| request.slot.unwrap_or_else(|| request.key.slot()))?;
            return self.take_room(1, bytes, load(bytes));
        }
        self.take_room(1, bytes, self.queue.read_load())
    }

    /// Waits for the plain reads that could see a write of a slot.
    fn await_reads(&self, slot: impl FnOnce() -> Slot) -> Done {
        if self.queue.is_reading(slot) || self.queue.groups.are_reading() {
            return Err(Stop::Wait(Served::Paused));
        }
        Ok(())
    }

    /// Takes the room for so many requests, which together hold `bytes` and add `load`.
    fn take_room(&mut self, requests: usize, bytes: usize, load: usize) -> Done {
        if !self.core.has_room_for(requests, bytes) {
            return Err(Stop::Wait(Served::Full));
        }
        *self.room = self
            .room
            .checked_sub(load)
            .ok_or(Stop::Wait(Served::Full))?;
        *self.work += bytes / BYTES_PER_WORK;
        Ok(())
    }

    /// Checks the length of a value. The node has room for any value that passes.
    fn check_length(&self, bytes: usize) -> Done {
        let value_max = self.connections.value_max;
        if bytes > value_max {
            return Err(Stop::Error(reply::reason(&cause::value_too_long(
                value_max, bytes,
            ))));
        }
        Ok(())
    }

    fn pass(&mut self, number: Number, request: &mut Request<&[u8]>) -> Taker {
        self.connection.written.note(request);
        let ticket = number.ticket(self.connection.place);
        let probe = self
            .located
            .probe()
            .filter(|_| *self.first_key == request.key);
        self.core.handle_probed(ticket, request, probe, self.now)
    }

    /// The error for an unknown command, as Redis words it.
    fn unknown(&self, name: &[u8]) -> String {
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

fn error(text: &str) -> Done {
    Err(Stop::Error(text.to_owned()))
}

/// Words of a command for which memory is kept.
const WORDS_KEPT: usize = 64;

/// The most arguments, and the most bytes of each, that an error shows.
const SHOWN_WORDS_MAX: usize = 8;
const SHOWN_BYTES_MAX: usize = 128;
