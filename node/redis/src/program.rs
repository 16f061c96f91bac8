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
use proto::message::{Answer, Change, Edit, Request};

use super::bulks::{self, Bulks};
pub use super::call::Mode;
use super::reply;
pub use super::view::CROSS_SLOT;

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
        bulks::extend(
            &mut self.commands,
            [
                &[mode.database, mode.is_resp3.into(), mode.may_write.into()][..],
                &bulks::pack(words.iter().copied()),
            ],
        );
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
        let bytes_max = program_bytes_max(value_max);
        let scripts = bulks::pack(
            self.scripts
                .iter()
                .flat_map(|(hash, source)| [hash.as_bytes(), source]),
        );
        let mut operand = bulks::pack([&self.watches[..], &scripts]);
        operand.extend(&self.commands);
        if operand.len() > bytes_max {
            return Err(format!(
                "ERR the commands of one step on a slot have at most {bytes_max} bytes: split them; nothing was changed"
            ));
        }
        Ok(Request::call(
            key,
            if self.may_write {
                Edit::Run
            } else {
                Edit::Query
            },
            operand,
        ))
    }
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
#[doc(hidden)]
pub fn first_command(program: &[u8]) -> &'static str {
    let [_, _, _, words] = Bulks(program).array();
    match Bulks(words).next() {
        Some(name) => super::table::find(name).map_or("eval", |it| it.name),
        None => "watch",
    }
}

/// The meaning of a request that [`Request::call`] has made.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(hidden)]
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
    #[doc(hidden)]
    pub fn is_conflict(bytes: &[u8]) -> bool {
        Bulks(bytes).next() == Some(b"conflict")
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
    #[doc(hidden)]
    pub fn visit_errors(bytes: &[u8], mut visit: impl FnMut(&[u8])) {
        match Bulks(bytes).array() {
            [b"failed", text, _] => visit(text),
            [b"done", _, replies] => Bulks(replies)
                .filter_map(|it| it.strip_prefix(b"-"))
                .for_each(visit),
            _ => {}
        }
    }

    #[doc(hidden)]
    pub fn encode_elsewhere(key: &Key) -> Vec<u8> {
        bulks::pack([b"failed", CROSS_SLOT.as_bytes(), key.as_bytes()])
    }

    pub(super) fn encode_done(replies: &[u8], messages: &[u8]) -> Vec<u8> {
        // `reply::bulk` reserves room for the longest head.
        let mut out = Vec::with_capacity(replies.len() + messages.len() + 64);
        bulks::extend(&mut out, [&b"done"[..], messages, replies]);
        out
    }

    #[doc(hidden)]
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
const MALFORMED: &str = "TIMEOUT the answer of the owner is malformed";
