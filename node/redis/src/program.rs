//! Programs: commands that the owner of a slot runs as one step. All lists are [`super::bulks`].
//!
//! ```text
//! program   watches | scripts: hash, source, … | commands: mode, words, …
//! watches   key, token, …; a key with an empty token asks for one
//! wait      `copies` | the number of a write, or nothing → that number, and a count of hosts
//! outcome   status | for each command, its messages: name, channel, text, … | replies, or the new watches
//! ```

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::key::Key;
use proto::limits::program_bytes_max;
use proto::message::{Answer, Change, Changed, Edit, Request, Route};
use proto::version::Version;
use smallvec::SmallVec;

use super::bulks::{self, Bulks};
pub use super::call::Mode;
use super::reply;
use super::view::CROSS_SLOT;

/// A program, as a gateway builds it.
#[derive(Clone, Debug, Default)]
pub struct Program {
    /// The keys that must be unchanged.
    pub watches: Vec<u8>,
    /// The source of each script that an EVALSHA names.
    pub scripts: BTreeMap<String, Arc<[u8]>>,
    commands: Vec<u8>,
    may_write: bool,
}

impl Program {
    /// Adds a command.
    pub fn push(&mut self, mode: Mode, words: &[&[u8]]) {
        self.may_write |= mode.may_write;
        // Most programs then need no further memory.
        self.commands.reserve(USUAL_BYTES);
        encode_command(&mut self.commands, mode, words);
    }

    /// The request of a program with only this command. It equals that of [`Program::request_within`], and takes
    /// one allocation.
    #[inline]
    pub fn of_command(
        (mode, words): (Mode, &[&[u8]]),
        key: Key,
        value_max: usize,
    ) -> Result<Request<Vec<u8>>, String> {
        let mut operand = Vec::with_capacity(USUAL_BYTES);
        operand.extend_from_slice(NO_WATCHES_OR_SCRIPTS);
        encode_command(&mut operand, mode, words);
        call(key, mode.may_write, operand, value_max)
    }

    /// Asks for a token that tells whether this key changes.
    pub fn watch(&mut self, key: &Key) {
        bulks::extend(&mut self.watches, [&key.as_bytes()[..], &[]]);
    }

    /// The request for the owner of `key`, or the error for a program that is too long.
    pub fn request(&self, key: Key) -> Result<Request<Vec<u8>>, String> {
        self.request_within(key, 0)
    }

    /// The same in a ring with this `value_max`.
    pub fn request_within(&self, key: Key, value_max: usize) -> Result<Request<Vec<u8>>, String> {
        let scripts = self.scripts.iter();
        let scripts = scripts.flat_map(|(hash, source)| [hash.as_bytes(), source]);
        let scripts = SmallVec::<[_; 2]>::from_iter(scripts);
        let script_bytes: usize = scripts.iter().map(|it| it.len()).sum();
        let bytes = self.watches.len() + script_bytes + self.commands.len();
        let mut operand = Vec::with_capacity(bytes + HEADS_BYTES);
        reply::bulk(&mut operand, &self.watches);
        bulks::nest(&mut operand, &scripts);
        operand.extend_from_slice(&self.commands);
        call(key, self.may_write, operand, value_max)
    }
}

#[inline]
fn encode_command(out: &mut Vec<u8>, mode: Mode, words: &[&[u8]]) {
    reply::bulk(out, &mode.encode());
    bulks::nest(out, words);
}

#[inline]
fn call(
    key: Key,
    may_write: bool,
    program: Vec<u8>,
    value_max: usize,
) -> Result<Request<Vec<u8>>, String> {
    let bytes_max = program_bytes_max(value_max);
    if program.len() > bytes_max {
        return Err(format!(
            "ERR the commands of one step on a slot have at most {bytes_max} bytes: split them; nothing was changed"
        ));
    }
    let edit = if may_write { Edit::Run } else { Edit::Query };
    Ok(Request::call(key, edit, program))
}

/// Asks how many other hosts have the writes of a key's slot up to a number. The answer has the
/// number of the last write if none is given, and then the count.
#[must_use]
pub fn ask_copies(key: Key, upto: Option<u64>) -> Request<Vec<u8>> {
    let upto = upto.map(u64::to_le_bytes);
    Request::call(
        key,
        Edit::Query,
        bulks::pack([COPIES, upto.as_ref().map_or(&[], |it| it)]),
    )
}

/// The name of the first command in an encoded program.
pub fn first_command(program: &[u8]) -> &'static str {
    let [_, _, _, words] = Bulks(program).array();
    match Bulks(words).next() {
        Some(name) => super::table::find(name).map_or("eval", |it| it.name),
        None => "watch",
    }
}

/// The mode and the words of the command in an encoded program that has nothing else. The mode allows no write.
#[inline]
pub fn only_command(program: &[u8]) -> Option<(Mode, Bulks<'_>)> {
    let mut command = Bulks(program.strip_prefix(NO_WATCHES_OR_SCRIPTS)?);
    let (mode, words) = (command.next()?, command.next()?);
    command
        .0
        .is_empty()
        .then(|| (Mode::decode(mode, false), Bulks(words)))
}

/// The meaning of a request that [`Request::call`] has made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Call<'a> {
    /// Run this encoded [`Program`].
    Program(&'a [u8]),
    /// Count the replicas that have the writes up to this one, for WAIT: see [`ask_copies`].
    Wait(Option<u64>),
    /// Pass these words to the broker of messages.
    Broker(&'a [u8]),
}

impl<'a> Call<'a> {
    pub fn of(change: &Change<&'a [u8]>) -> Self {
        if change.edit == Edit::Broker {
            return Self::Broker(change.operand);
        }
        match Bulks(change.operand).array() {
            [COPIES, []] => Self::Wait(None),
            [COPIES, upto] => Self::Wait(Some(bulks::number(upto))),
            _ => Self::Program(change.operand),
        }
    }
}

/// The result of a program.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Outcome {
    /// It has run.
    Done {
        /// The reply to each command.
        replies: Vec<u8>,
        /// The messages of each command, which the gateway has to publish.
        messages: Vec<u8>,
    },
    /// A watched key has changed, so it has not run.
    Conflict,
    /// It has ended with this error, and without effect unless that is `TIMEOUT`.
    Failed(String),
}

impl Outcome {
    /// Whether these bytes encode [`Outcome::Conflict`].
    pub fn is_conflict(bytes: &[u8]) -> bool {
        Bulks(bytes).next() == Some(b"conflict")
    }

    /// The answer that carries an encoded outcome, or the result of another call.
    #[inline]
    pub fn answer<V>(bytes: V) -> Answer<V> {
        Answer::Changed(Changed {
            is_applied: true,
            version: Version::default(),
            expiry_ms: 0,
            value_bytes: 0,
            hosts: 1,
            route: Route::default(),
            value: Some(bytes),
        })
    }

    /// The outcome in the answer to a program.
    #[must_use]
    pub fn of(answer: &Answer<&[u8]>) -> Self {
        match answer {
            Answer::Failed(failed) => Self::Failed(reply::reason(failed)),
            Answer::Changed(changed) => Self::decode(changed.value.unwrap_or_default()),
            _ => Self::decode(&[]),
        }
    }

    /// Writes the reply to a program of one command.
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Self::Done { replies, .. } if !replies.is_empty() => {
                out.extend_from_slice(Bulks(replies).array::<1>()[0]);
            }
            Self::Failed(text) => reply::error(out, text),
            _ => reply::error(out, MALFORMED),
        }
    }

    /// Like [`Outcome::write`], for an encoded outcome.
    #[inline]
    pub(super) fn write_encoded(bytes: &[u8], out: &mut Vec<u8>) {
        match Self::plain_replies(bytes).and_then(|mut it| it.next()) {
            Some(reply) => out.extend_from_slice(reply),
            None => Self::decode(bytes).write(out),
        }
    }

    /// The replies in an encoded outcome, if the program has run and has no messages to publish.
    #[inline]
    pub fn plain_replies(bytes: &[u8]) -> Option<Bulks<'_>> {
        let [messages, replies] = Bulks(bytes.strip_prefix(DONE)?).array();
        let is_plain = Bulks(messages).all(<[u8]>::is_empty);
        is_plain.then_some(Bulks(replies))
    }

    /// Adds the encoded outcome of a program whose only command has this reply, and no messages.
    #[inline]
    pub fn encode_reply(reply: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(DONE);
        bulks::nest(out, &[&[]]);
        bulks::nest(out, &[reply]);
    }

    /// The key of another slot that has ended a program.
    #[must_use]
    pub fn elsewhere(answer: &Answer<&[u8]>) -> Option<Key> {
        let Answer::Changed(changed) = answer else {
            return None;
        };
        let [b"failed", _, key] = Bulks(changed.value?).array() else {
            return None;
        };
        key.try_into().ok().map(Key::from_bytes)
    }

    /// Visits the text of each error in an encoded outcome, without copying its replies.
    #[inline]
    pub fn visit_errors(bytes: &[u8], mut visit: impl FnMut(&[u8])) {
        match Bulks(bytes).array() {
            [b"failed", text, _] => visit(text),
            [b"done", _, replies] => Bulks(replies)
                .filter_map(|it| it.strip_prefix(b"-"))
                .for_each(visit),
            _ => {}
        }
    }

    pub fn encode_elsewhere(key: &Key) -> Vec<u8> {
        bulks::pack([b"failed", CROSS_SLOT.as_bytes(), key.as_bytes()])
    }

    pub(super) fn encode_done(replies: &[u8], messages: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(replies.len() + messages.len() + HEADS_BYTES);
        out.extend_from_slice(DONE);
        bulks::extend(&mut out, [messages, replies]);
        out
    }

    pub fn encode(&self) -> Vec<u8> {
        match self {
            Self::Done { replies, messages } => Self::encode_done(replies, messages),
            Self::Conflict => bulks::pack([&b"conflict"[..]]),
            Self::Failed(text) => bulks::pack([b"failed", text.as_bytes()]),
        }
    }

    pub(super) fn decode(bytes: &[u8]) -> Self {
        match Bulks(bytes).array() {
            [b"done", messages, replies] => Self::Done {
                replies: replies.to_vec(),
                messages: messages.to_vec(),
            },
            [b"conflict", ..] => Self::Conflict,
            [b"failed", text, _] => Self::Failed(String::from_utf8_lossy(text).into()),
            _ => Self::Failed(MALFORMED.into()),
        }
    }
}

/// Marks a [`Call::Wait`]. No list of watches has these bytes.
const COPIES: &[u8] = b"copies";
/// The start of a program that has only commands on keys.
const NO_WATCHES_OR_SCRIPTS: &[u8] = b"$0\r\n\r\n$0\r\n\r\n";
/// The status of [`Outcome::Done`], as an item.
const DONE: &[u8] = b"$4\r\ndone\r\n";
/// The heads of the items of a program or an outcome, with the room that [`reply::bulk`] reserves.
const HEADS_BYTES: usize = 96;
const USUAL_BYTES: usize = 256;
const MALFORMED: &str = "TIMEOUT the answer of the owner is malformed";
