//! One command of a program, with its access to the view.

use std::borrow::Cow;

use proto::label::Kind;
use proto::limits::PROGRAM_BYTES_MAX;
use proto::message::{Answer, Change, Changed, Edit, Returned, Route};
use proto::version::Version;

use super::args::{Args, wrong_count};
use super::fields::Fields;
use super::outcome::{Effect, outcome};
use super::reply::{self, Reply, Shape, WRONG_TYPE};
use super::simple::{Simple, increment};
use super::table::{KEY_COMMANDS, Run, takes};
use super::view::{Abort, Data, Item, View};
use crate::store::record::RecordRef;

pub(super) struct Call<'c, 's> {
    pub(super) args: Args<'c>,
    pub(super) view: &'c mut View<'s>,
    pub(super) mode: Mode,
    pub(super) out: Vec<u8>,
}

/// The part of a client's session that commands depend on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Mode {
    /// The selected database.
    pub database: u8,
    /// Whether replies have version 3 of the protocol.
    pub is_resp3: bool,
    /// Whether the client's role allows writes.
    pub may_write: bool,
}

pub(super) enum Fault {
    Error(String),
    Abort(Abort),
}

pub(super) type Done = Result<(), Fault>;

impl From<String> for Fault {
    fn from(text: String) -> Self {
        Self::Error(text)
    }
}

impl From<&str> for Fault {
    fn from(text: &str) -> Self {
        Self::Error(text.into())
    }
}

impl From<Abort> for Fault {
    fn from(abort: Abort) -> Self {
        Self::Abort(abort)
    }
}

/// Runs a command on keys, and returns its reply.
pub(super) fn run(words: &[&[u8]], mode: Mode, view: &mut View<'_>) -> Result<Vec<u8>, Fault> {
    let args = Args {
        words,
        wall_ms: view.now.wall_ms,
    };
    let command = KEY_COMMANDS.iter().find(|it| args.is(0, it.name)).ok_or_else(|| format!("ERR Unknown Redis command called from script: '{:.64}'; scripts have only the commands on strings and hashes", String::from_utf8_lossy(args.word(0))))?;
    if !takes(command.arity, words.len()) {
        return Err(wrong_count(command.name).into());
    }
    if command.is_write && !mode.may_write {
        return Err(READ_ONLY.into());
    }
    let mut call = Call {
        args,
        view,
        mode,
        out: Vec::new(),
    };
    let done = match command.run {
        Run::Simple(parse) => call.simple(parse(args)?),
        Run::AtOwner(run) => run(&mut call),
    };
    call.view.settle(!command.is_write)?;
    done.map(|()| call.out)
}

pub(super) fn check_reply(bytes: usize) -> Result<(), Abort> {
    if bytes <= REPLY_BYTES_MAX {
        return Ok(());
    }
    Err(Abort::limit(format_args!(
        "the replies of one step have at most {REPLY_BYTES_MAX} bytes: ask for less"
    )))
}

impl<'s> Call<'_, 's> {
    /// The key in a word.
    pub(super) fn item(&mut self, index: usize) -> Result<&mut Item<'s>, Abort> {
        self.view.item(self.mode.database, self.args.word(index))
    }

    pub(super) fn string(&mut self, index: usize) -> Result<Option<&[u8]>, Fault> {
        match &self.item(index)?.data {
            None => Ok(None),
            Some(Data::String(value)) => Ok(Some(value)),
            Some(Data::Hash(_)) => Err(WRONG_TYPE.into()),
        }
    }

    /// The string of the first key for writing, filled up with zeros to at least `bytes`.
    /// The caller notes any other change.
    pub(super) fn string_mut(&mut self, bytes: usize) -> Result<&mut [u8], Fault> {
        self.string(1)?;
        if bytes > self.view.value_max {
            return Err(format!(
                "ERR string exceeds maximum allowed size of {} bytes (value_max)",
                self.view.value_max
            )
            .into());
        }
        let item = self.item(1)?;
        let Data::String(value) = item.data.get_or_insert(Data::String(Cow::default())) else {
            unreachable!("the type was checked")
        };
        let value = value.to_mut();
        item.is_written |= bytes > value.len();
        value.resize(bytes.max(value.len()), 0);
        Ok(value)
    }

    /// The hash of the first key; an empty one if it has none.
    pub(super) fn hash(&mut self) -> Result<&mut Fields<'s>, Fault> {
        match self
            .item(1)?
            .data
            .get_or_insert_with(|| Data::Hash(Fields::default()))
        {
            Data::Hash(fields) => Ok(fields.open()),
            Data::String(_) => Err(WRONG_TYPE.into()),
        }
    }

    pub(super) fn count(&mut self, count: impl TryInto<i64>) -> Done {
        reply::integer(&mut self.out, count.try_into().unwrap_or(i64::MAX));
        Ok(())
    }

    pub(super) fn ok(&mut self) -> Done {
        reply::ok(&mut self.out);
        Ok(())
    }

    pub(super) fn read(&mut self, index: usize, shape: Shape) -> Done {
        let (reply, wall_ms, out) = (
            Reply {
                shape,
                is_resp3: self.mode.is_resp3,
            },
            self.args.wall_ms,
            &mut self.out,
        );
        let item = self.view.item(self.mode.database, self.args.word(index))?;
        match &item.data {
            None => reply.write_absent(out),
            Some(Data::String(value)) => reply.write_found(value, item.expiry_ms, wall_ms, out),
            Some(Data::Hash(_)) => reply.write_hash(item.expiry_ms, wall_ms, out),
        }
        Ok(check_reply(out.len())?)
    }

    fn simple(&mut self, simple: Simple<'_>) -> Done {
        match simple {
            Simple::Read(shape) => self.read(1, shape),
            Simple::Change(change, shape) => self.change(&change, shape),
            Simple::Add(number) => {
                self.change(&increment(number.to_string().as_bytes()), Shape::Integer)
            }
        }
    }

    fn change(&mut self, change: &Change<&[u8]>, shape: Shape) -> Done {
        let (value_max, wall_ms, version) =
            (self.view.value_max, self.args.wall_ms, Version::default());
        let item = self.view.item(self.mode.database, self.args.word(1))?;
        let found = item.data.as_ref().map(|data| {
            let (kind, value) = match data {
                Data::String(value) => (Kind::String, &value[..]),
                Data::Hash(_) => (Kind::Hash, &[][..]),
            };
            RecordRef {
                value,
                version,
                expiry_ms: item.expiry_ms,
                kind,
            }
        });
        let is_hit = found.is_some();
        let outcome =
            outcome(change, found, value_max, wall_ms).map_err(|failed| reply::reason(&failed))?;
        let new = match &outcome.effect {
            Effect::Put(value, _) => value.as_deref().unwrap_or(change.operand),
            Effect::Nothing | Effect::Delete => &[],
        };
        let value = match change.returned {
            Returned::Nothing => None,
            Returned::Old => found.map(|it| it.value),
            Returned::New => Some(new),
        };
        let changed = Changed {
            is_applied: outcome.is_applied,
            version,
            expiry_ms: 0,
            value_bytes: new.len() as u32,
            hosts: 1,
            route: Route::default(),
            value,
        };
        Reply {
            shape,
            is_resp3: self.mode.is_resp3,
        }
        .write(&Answer::Changed(changed), wall_ms, &mut self.out);
        match outcome.effect {
            Effect::Nothing => {}
            Effect::Delete => drop(item.delete()),
            Effect::Put(_, expiry_ms) if change.edit == Edit::Keep => {
                (item.expiry_ms, item.is_written) = (expiry_ms, true);
            }
            Effect::Put(_, expiry_ms) => item.set(Data::String(new.to_vec().into()), expiry_ms),
        }
        self.view.reads[usize::from(is_hit)] += u64::from(change.returned == Returned::Old);
        Ok(())
    }
}

pub(super) const READ_ONLY: &str =
    "ERR Write commands are not allowed from read-only scripts, or for the role read";
const REPLY_BYTES_MAX: usize = PROGRAM_BYTES_MAX - 1024;
