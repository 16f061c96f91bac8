//! Runs a program against a view. [`super::program`] has the formats.

use std::io::Write;

use proto::key::Key;
use smallvec::SmallVec;

use super::abort::Abort;
use super::bulks::{self, Bulks};
use super::call::{self, Mode};
use super::lua::Interpreter;
use super::program::Outcome;
use super::reply;
use super::view::View;

/// The interpreter and the buffers that the programs of a shard share.
#[derive(Debug, Default)]
pub struct Runner {
    interpreter: Interpreter,
    /// The reply and the messages of the present command.
    reply: Vec<u8>,
    published: Vec<u8>,
    /// Those of all commands so far.
    replies: Vec<u8>,
    messages: Vec<u8>,
}

/// Stands for the time since which an absent key has not been written.
pub struct Absence {
    pub process: u64,
    /// Another host may have served the slot between two terms.
    pub term: u64,
    pub number: u64,
}

impl Runner {
    /// Returns the encoded outcome.
    pub fn run(
        &mut self,
        program: &[u8],
        may_write: bool,
        view: &mut View<'_>,
        absence: impl FnMut(Key) -> Absence,
    ) -> Result<Vec<u8>, Abort> {
        let mut program = Bulks(program);
        let [watches, scripts] = program.array();
        if scripts.is_empty() {
            view.budget.lift_time_limit();
        }
        let outcome = self.watch(watches, view, absence).and_then(|is_unchanged| {
            if !is_unchanged {
                return Ok(Outcome::Conflict.encode());
            }
            for [mode, words] in program.groups() {
                self.command(Mode::decode(mode, may_write), words, scripts, view)?;
            }
            Ok(Outcome::encode_done(&self.replies, &self.messages))
        });
        for buffer in [
            &mut self.reply,
            &mut self.published,
            &mut self.replies,
            &mut self.messages,
        ] {
            buffer.clear();
            buffer.shrink_to(KEPT_BYTES_MAX);
        }
        outcome
    }

    /// Returns whether the watched keys are unchanged. The tokens of new watches become the replies.
    fn watch(
        &mut self,
        watches: &[u8],
        view: &mut View<'_>,
        mut absence: impl FnMut(Key) -> Absence,
    ) -> Result<bool, Abort> {
        for [key, seen] in Bulks(watches).groups() {
            let malformed = |_| Abort::limit("a watched key is malformed");
            let key = Key::from_bytes(key.try_into().map_err(malformed)?);
            let token = &mut self.reply;
            token.clear();
            let written = match view.version(key)?.ok_or_else(|| absence(key)) {
                Ok(version) => write!(token, "{version}"),
                Err(it) => write!(token, "{:x} {:x} {:x}", it.process, it.term, it.number),
            };
            written.expect("a vector takes all bytes");
            if seen.is_empty() {
                bulks::extend(&mut self.replies, [key.as_bytes(), &token[..]]);
            } else if seen != token {
                return Ok(false);
            }
            view.reply_limit().check(self.replies.len())?;
        }
        Ok(true)
    }

    fn command(
        &mut self,
        mode: Mode,
        packed: &[u8],
        scripts: &[u8],
        view: &mut View<'_>,
    ) -> Result<(), Abort> {
        let mut words = SmallVec::<[_; 16]>::new();
        words.extend(Bulks(packed));
        self.published.clear();
        let done = match words[..] {
            [b"evalsha", hash, ..] => {
                let script = Bulks(scripts).groups().find(|[name, _]| *name == hash);
                let [_, source] = script.unwrap_or_default();
                let outputs = (&mut self.reply, &mut self.published);
                self.interpreter.run(source, &words, mode, view, outputs)
            }
            _ => call::run(&words, mode, view, &mut self.reply),
        };
        call::finish(done, &words, view, &mut self.reply)?;
        reply::bulk(&mut self.replies, &self.reply);
        reply::bulk(&mut self.messages, &self.published);
        view.reply_limit()
            .check(self.replies.len() + self.messages.len())
    }
}

const KEPT_BYTES_MAX: usize = 16 << 10;
