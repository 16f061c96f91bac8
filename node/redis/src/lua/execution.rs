//! One run of a script: the commands that it can call, and the state that they change.

use proto::limits::NAME_BYTES_MAX;

use crate::abort::Abort;
use crate::args::{Args, wrong_count};
use crate::call::{Done, Mode, READ_ONLY};
use crate::view::View;
use crate::{bulks, call, channels, reply};

pub(super) struct Execution<'r, 's> {
    pub(super) view: &'r mut View<'s>,
    pub(super) mode: Mode,
    /// The reply to the last command, and in the end that of the script.
    pub(super) reply: &'r mut Vec<u8>,
    messages: &'r mut Vec<u8>,
    /// The reason why the script has to end. `pcall` does not catch it.
    pub(super) abort: Option<Abort>,
    /// The generator of C is shared by all scripts, so each run has a Lehmer generator of its own.
    seed: u64,
}

impl<'r, 's> Execution<'r, 's> {
    pub(super) const fn new(
        view: &'r mut View<'s>,
        mode: Mode,
        chance: u64,
        (reply, messages): (&'r mut Vec<u8>, &'r mut Vec<u8>),
    ) -> Self {
        Self {
            view,
            mode,
            reply,
            messages,
            abort: None,
            seed: chance % (MODULUS - 1) + 1,
        }
    }

    /// Carries out `redis.call`. The reply may be an error.
    pub(super) fn command(&mut self, words: &[&[u8]]) -> Result<(), Abort> {
        let is_named = |name: &&str| words[0].eq_ignore_ascii_case(name.as_bytes());
        let done = if words.is_empty() {
            Err("ERR Please specify at least one argument for this redis lib call".into())
        } else if let Some(name) = KEYLESS.into_iter().find(is_named) {
            self.keyless(name, words)
        } else {
            call::run(words, self.mode, self.view, self.reply)
        };
        call::finish(done, words, self.view, self.reply)
    }

    pub(super) fn set_seed(&mut self, number: f64) {
        self.seed = number.floor().rem_euclid((MODULUS - 1) as f64) as u64 + 1;
    }

    /// A number between 0 and 1.
    pub(super) fn random(&mut self) -> f64 {
        self.seed = self.seed * 48_271 % MODULUS;
        self.seed as f64 / (MODULUS + 1) as f64
    }

    fn keyless(&mut self, name: &str, words: &[&[u8]]) -> Done {
        let (wall_ms, value_max) = (self.view.now.wall_ms, self.view.value_max);
        let (args, out) = (Args { words, wall_ms }, &mut *self.reply);
        out.clear();
        match (name, words.len()) {
            ("ping", 1) => reply::simple(out, "PONG"),
            ("ping" | "echo", 2) => reply::bulk(out, words[1]),
            ("time", 1) => reply::time(out, wall_ms),
            ("select", 2) => {
                self.mode.database = args.database(1)?;
                reply::ok(out);
            }
            ("setresp", 2) => {
                self.mode.is_resp3 = args.is(1, "3");
                reply::ok(out);
            }
            ("publish" | "spublish", 3) if !self.mode.may_write => return Err(READ_ONLY.into()),
            ("publish" | "spublish", 3) => {
                if words[1].len() > NAME_BYTES_MAX || words[2].len() > value_max {
                    return Err(format!("ERR a channel has at most {NAME_BYTES_MAX} bytes, and a message {value_max} (value_max)").into());
                }
                channels::check(words[1])?;
                bulks::extend(self.messages, words.iter().copied());
                self.view.reply_limit().check(self.messages.len())?;
                reply::integer(out, 0);
            }
            _ => return Err(wrong_count(name).into()),
        }
        Ok(())
    }
}

const KEYLESS: [&str; 7] = [
    "ping", "echo", "time", "select", "setresp", "publish", "spublish",
];
const MODULUS: u64 = (1 << 31) - 1;
