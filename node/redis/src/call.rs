//! One command of a program, with its access to the view.

use proto::key::ALL_DATABASES;
use proto::message::{Change, Condition, Returned};
use storage::patched::Patched;

use super::abort::Abort;
use super::args::{Args, wrong_count};
use super::budget::BYTES_PER_STEP;
use super::change;
use super::collection::Collection;
use super::lookup::Lookup;
use super::packed::Type;
use super::reply::{self, Reply, Shape, WRONG_TYPE};
use super::simple::{Simple, increment};
use super::table::{self, Handler, takes};
use super::view::{Data, Item, View};

pub(super) struct Call<'c, 's> {
    pub(super) args: Args<'c>,
    pub(super) view: &'c mut View<'s>,
    pub(super) mode: Mode,
    pub(super) out: Vec<u8>,
    /// The word of the last key that [`Call::item`] has found, and its place in the view.
    last_key: Option<(usize, usize)>,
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

impl Mode {
    pub(super) fn encode(self) -> [u8; 3] {
        [self.database, self.is_resp3.into(), self.may_write.into()]
    }

    /// The mode of a command in a program, which `may_write` or not.
    pub(super) fn decode(bytes: &[u8], may_write: bool) -> Self {
        let [database, is_resp3, writes] = bytes.try_into().unwrap_or_default();
        Self {
            database: database % ALL_DATABASES,
            is_resp3: is_resp3 != 0,
            may_write: writes != 0 && may_write,
        }
    }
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

/// Runs a command on keys. Its reply replaces the content of `out`.
pub(super) fn run(words: &[&[u8]], mode: Mode, view: &mut View<'_>, out: &mut Vec<u8>) -> Done {
    let args = Args {
        words,
        wall_ms: view.now.wall_ms,
    };
    let command = table::find(args.word(0)).ok_or_else(|| unknown(args.word(0)))?;
    if !takes(command.arity, words.len()) {
        return Err(wrong_count(command.name).into());
    }
    if command.needs_format_5() && !view.has_format_5 {
        return Err(format!("ERR {}", table::NEEDS_FORMAT_5).into());
    }
    if command.is_write && !mode.may_write {
        return Err(READ_ONLY.into());
    }
    out.clear();
    let mut call = Call {
        args,
        view,
        mode,
        out: std::mem::take(out),
        last_key: None,
    };
    let done = match command.handler {
        Handler::Simple(parse) => call.simple(parse(args)?),
        Handler::AtOwner(handler) => handler(&mut call),
    };
    *out = call.out;
    view.settle(!command.is_write)?;
    done
}

/// Ends a command: its error becomes its reply, and its words and reply count as work.
pub(super) fn finish(
    done: Done,
    words: &[&[u8]],
    view: &mut View<'_>,
    out: &mut Vec<u8>,
) -> Result<(), Abort> {
    match done {
        Ok(()) => {}
        Err(Fault::Abort(abort)) => return Err(abort),
        Err(Fault::Error(text)) => {
            out.clear();
            reply::error(out, &text);
        }
    }
    view.budget
        .spend(steps_of(words) + out.len() / BYTES_PER_STEP)
}

/// The work of a command for its words.
#[inline]
pub(super) fn steps_of(words: &[&[u8]]) -> usize {
    let bytes: usize = words.iter().map(|it| it.len()).sum();
    COMMAND_STEPS + words.len() * WORD_STEPS + bytes / BYTES_PER_STEP
}

#[cold]
fn unknown(name: &[u8]) -> String {
    format!(
        "ERR Unknown Redis command called from script: '{:.64}'; scripts have the commands on strings, hashes, sets and sorted sets, and a few on lists",
        String::from_utf8_lossy(name)
    )
}

impl<'s> Call<'_, 's> {
    /// The key in a word.
    pub(super) fn item(&mut self, index: usize) -> Result<&mut Item<'s>, Abort> {
        let place = match self.last_key {
            Some((last, place)) if last == index => place,
            _ => self.view.touch(self.mode.database, self.args.word(index))?,
        };
        self.last_key = Some((index, place));
        Ok(self.view.item_at(place))
    }

    pub(super) fn string(&mut self, index: usize) -> Result<Option<Patched<'_>>, Fault> {
        match &self.item(index)?.data {
            None => Ok(None),
            Some(Data::String(value)) => Ok(Some(value.get())),
            Some(Data::Collection(_)) => Err(WRONG_TYPE.into()),
        }
    }

    /// Writes into the string of the first key. Zeros fill the gap before `at`.
    pub(super) fn write_string(&mut self, at: usize, part: &[u8]) -> Done {
        let (old_bytes, bytes) = (self.string(1)?.map_or(0, |it| it.len()), at + part.len());
        if bytes > self.view.value_max {
            return Err(format!(
                "ERR string exceeds maximum allowed size of {} bytes (value_max)",
                self.view.value_max
            )
            .into());
        }
        // Filling memory with zeros takes an eighth of the time that a scan does.
        self.view
            .budget
            .visit(1, bytes.saturating_sub(old_bytes) / 8)?;
        let item = self.item(1)?;
        let Data::String(value) = item
            .data
            .get_or_insert_with(|| Data::String(Vec::new().into()))
        else {
            unreachable!("the type was checked")
        };
        value.write(at, part);
        item.is_written = true;
        Ok(())
    }

    /// The collection of the key in a word; an empty one if it has no value.
    pub(super) fn collection(
        &mut self,
        index: usize,
        of: Type,
    ) -> Result<&mut Collection<'s>, Fault> {
        let found = self
            .view
            .collection(self.mode.database, self.args.word(index), of)?;
        found.ok_or_else(|| WRONG_TYPE.into())
    }

    /// That collection, and the buffer for the reply about it.
    pub(super) fn show(
        &mut self,
        index: usize,
        of: Type,
    ) -> Result<(&Collection<'s>, &mut Vec<u8>), Fault> {
        let name = self.args.word(index);
        let found = self.view.collection(self.mode.database, name, of)?;
        Ok((found.ok_or(WRONG_TYPE)?, &mut self.out))
    }

    /// The collection at the first key, for a command that only reads it, in at most `passes` over its members.
    #[inline]
    pub(super) fn look_up(
        &mut self,
        of: Type,
        passes: usize,
    ) -> Result<(Lookup<'_>, &mut Vec<u8>), Fault> {
        let key = (self.mode.database, self.args.word(1));
        let found = self.view.look_up(key, of, passes)?;
        Ok((found.ok_or(WRONG_TYPE)?, &mut self.out))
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
        match self.view.see(self.mode.database, self.args.word(index))? {
            None => reply.write_absent(out),
            Some(it) if it.of != Type::String => {
                reply.write_collection(it.of, it.expiry_ms, wall_ms, out);
            }
            Some(it) if shape == Shape::Length => reply::integer(out, it.value.len() as i64),
            Some(it) => {
                let shown = if reply.has_value() { it.value.len() } else { 0 };
                reply.write_found(&it.value.read(0..shown), it.expiry_ms, wall_ms, out);
            }
        }
        Ok(self.view.reply_limit().check(out.len())?)
    }

    fn simple(&mut self, simple: Simple<'_>) -> Done {
        match simple {
            Simple::Read(shape) => self.read(1, shape),
            Simple::Change(change, shape) => self.change(&change, shape),
            Simple::IfEqual(index, mut change, shape) => {
                let expected = self.args.word(index);
                let differs =
                    |it: Patched<'_>| it.len() != expected.len() || it.whole() != expected;
                if self.string(1)?.is_some_and(differs) {
                    // The key has a value, so this condition fails, and the reply is that of any failed one.
                    change.condition = Condition::IsAbsent;
                }
                self.change(&change, shape)
            }
            Simple::Add(number) => {
                let mut digits = itoa::Buffer::new();
                self.change(&increment(digits.format(number).as_bytes()), Shape::Integer)
            }
        }
    }

    fn change(&mut self, change: &Change<&[u8]>, shape: Shape) -> Done {
        let (value_max, wall_ms) = (self.view.value_max, self.args.wall_ms);
        let item = self.item(1)?;
        let is_hit = item.data.is_some();
        let answer = change::apply(change, item, value_max, wall_ms);
        self.view.reads[usize::from(is_hit)] += u64::from(change.returned == Returned::Old);
        let answer = answer.map_err(|failed| reply::reason(&failed))?;
        let is_resp3 = self.mode.is_resp3;
        Reply { shape, is_resp3 }.write(&answer.as_deref(), wall_ms, &mut self.out);
        Ok(())
    }
}

pub(super) const READ_ONLY: &str =
    "ERR Write commands are not allowed from read-only scripts, or for the role read";

const COMMAND_STEPS: usize = 64;
const WORD_STEPS: usize = 16;
