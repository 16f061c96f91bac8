//! Runs Lua scripts in the sandbox of `lua/sandbox.lua`, within limits on time and memory.
//! A hook checks the time, and `lua/meter.h` makes Lua call it inside its C code too.

mod convert;
mod json;
mod patterns;
mod shebang;

use std::collections::BTreeMap;
use std::time::Duration;

use mlua::{
    Function, HookTriggers, Lua, LuaOptions, LuaString, StdLib, Table, Value, Variadic, VmState,
};
use proto::limits::NAME_BYTES_MAX;

use super::args::Args;
use super::call::{self, Fault, Mode, READ_ONLY, check_reply};
use super::program::with_error;
use super::view::{Abort, View};
use super::{bulks, reply};

/// Reads the processor time of the calling thread.
pub type Stopwatch = fn() -> Duration;

/// The time of a program. Without a stopwatch, each check counts as a microsecond.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Budget {
    stopwatch: Option<Stopwatch>,
    start: Duration,
    checks: u64,
    limit: Duration,
}

impl Budget {
    pub(crate) fn new(stopwatch: Option<Stopwatch>, limit: Duration) -> Self {
        Self {
            stopwatch,
            start: stopwatch.map(|read| read()).unwrap_or_default(),
            checks: 0,
            limit,
        }
    }

    pub(crate) fn used(&self) -> Duration {
        self.stopwatch
            .map_or(Duration::from_micros(self.checks), |read| {
                read().saturating_sub(self.start)
            })
    }

    pub(super) fn check(&mut self) -> Result<(), Abort> {
        self.checks += 1;
        if self.used() <= self.limit {
            return Ok(());
        }
        Err(Abort::limit(format_args!(
            "a script or transaction may take {} ms, and this one has reached that time limit",
            self.limit.as_millis()
        )))
    }
}

/// A Lua state with its compiled scripts. It is made at the first use, and anew when it has grown.
#[derive(Debug, Default)]
pub struct Interpreter {
    state: Option<State>,
    runs: u64,
}

#[derive(Debug)]
struct State {
    lua: Lua,
    run: Function,
    compiled: BTreeMap<Vec<u8>, Function>,
}

/// The name of a script: its SHA-1 in hexadecimal digits.
#[must_use]
pub fn sha1(bytes: &[u8]) -> String {
    hex::encode(ring::digest::digest(
        &ring::digest::SHA1_FOR_LEGACY_USE_ONLY,
        bytes,
    ))
}

impl Interpreter {
    /// Checks the first line, the length and the syntax of a script.
    pub fn check(&mut self, source: &[u8]) -> Result<(), String> {
        shebang::allows_writes(source)?;
        self.compile(source).map(drop)
    }

    fn compile(&mut self, source: &[u8]) -> Result<(&State, Function), String> {
        if source.len() > SOURCE_BYTES_MAX {
            return Err(format!("ERR a script has at most {SOURCE_BYTES_MAX} bytes"));
        }
        let failed =
            |error: mlua::Error| format!("ERR Error compiling script (new function): {error}");
        let kept = self.state.take().filter(|it| {
            it.compiled.len() < COMPILED_MAX && it.lua.used_memory() < MEMORY_BYTES_MAX / 4
        });
        let state = self
            .state
            .insert(kept.map_or_else(State::new, Ok).map_err(failed)?);
        if !state.compiled.contains_key(source) {
            // No bytecode begins with a space.
            let text = [
                if source.starts_with(b"#!") {
                    &b"--"[..]
                } else {
                    b" "
                },
                source,
            ]
            .concat();
            state.compiled.insert(
                source.to_vec(),
                state
                    .lua
                    .load(text)
                    .set_name("@user_script")
                    .into_function()
                    .map_err(failed)?,
            );
        }
        Ok((state, state.compiled[source].clone()))
    }

    /// Runs a script with the `words` of its EVALSHA. As in Redis, writes before an error stay.
    pub(super) fn run(
        &mut self,
        source: &[u8],
        words: &[&[u8]],
        mode: Mode,
        (view, messages): (&mut View<'_>, &mut Vec<u8>),
        budget: Budget,
    ) -> Result<Vec<u8>, Fault> {
        let lists = Args { words, wall_ms: 0 }.of_script()?;
        self.runs += 1;
        let chance =
            xxhash_rust::xxh3::xxh3_64_with_seed(&self.runs.to_le_bytes(), view.seed()) as u32;
        let (State { lua, run, .. }, script) = self.compile(source)?;
        let may_write = shebang::allows_writes(source)? && mode.may_write;
        let mut inner = Mode {
            is_resp3: false,
            may_write,
            ..mode
        };
        lua.set_app_data(budget);
        let ended = lua.scope(|scope| {
            let command = scope.create_function_mut(|lua, words: Variadic<Value>| {
                let done = convert::words(&words).and_then(|words| {
                    command(
                        &Vec::from_iter(words.iter().map(Vec::as_slice)),
                        &mut inner,
                        view,
                        messages,
                    )
                });
                convert::from_reply(
                    lua,
                    &mut &with_error(done).map_err(|why| abort(lua, why))?[..],
                )
            })?;
            let [keys, rest] = lists.map(|list| {
                lua.create_sequence_from(list.iter().map(|it| mlua::BString::from(*it)))
            });
            run.call::<(bool, Value)>((script, command, keys?, rest?, chance))
        });
        lua.remove_app_data::<Budget>();
        let why = match (lua.remove_app_data::<Abort>(), ended) {
            (Some(why), _) => why,
            (None, Ok((true, value))) => {
                let mut out = Vec::new();
                convert::to_reply(
                    &value,
                    [inner.is_resp3, mode.is_resp3],
                    (0, &mut { budget }),
                    &mut out,
                )?;
                return Ok(out);
            }
            (None, Ok((false, error))) => {
                let text = error.as_string().map(LuaString::to_string_lossy);
                let text = text.unwrap_or_default();
                return Err(format!("{text:.4096} script: {}", sha1(source)).into());
            }
            (None, Err(_)) => out_of_memory(),
        };
        self.state
            .take_if(|it| it.lua.used_memory() > MEMORY_BYTES_MAX / 4);
        Err(why.into())
    }
}

impl State {
    fn new() -> mlua::Result<Self> {
        let lua = Lua::new_with(
            StdLib::TABLE | StdLib::STRING | StdLib::MATH,
            LuaOptions::new().catch_rust_panics(true),
        )?;
        let run = lua
            .load(include_str!("lua/sandbox.lua"))
            .set_name("@sandbox")
            .call(helpers(&lua)?)?;
        lua.set_memory_limit(MEMORY_BYTES_MAX)?;
        // The hook also fails each call of `pcall`, so no script can catch an abort for good.
        lua.set_hook(
            HookTriggers::new()
                .on_calls()
                .every_nth_instruction(INSTRUCTIONS_PER_CHECK),
            |lua, _| check_time(lua).map(|()| VmState::Continue),
        )?;
        Ok(Self {
            lua,
            run,
            compiled: BTreeMap::new(),
        })
    }
}

fn helpers(lua: &Lua) -> mlua::Result<Table> {
    let helpers = lua.create_table()?;
    helpers.set("null", Value::NULL)?;
    helpers.set(
        "sha1hex",
        lua.create_function(|_, text: LuaString| Ok(sha1(&text.as_bytes())))?,
    )?;
    helpers.set(
        "encode",
        lua.create_function(|lua, value: Value| json::encode(lua, &value))?,
    )?;
    helpers.set(
        "decode",
        lua.create_function(|lua, text: LuaString| json::decode(lua, &text.as_bytes()))?,
    )?;
    helpers.set(
        "band",
        lua.create_function(|_, (one, other): (f64, f64)| {
            Ok((one.round_ties_even() as i64 & other.round_ties_even() as i64) as i32)
        })?,
    )?;
    helpers.set(
        "out_of_memory",
        lua.create_function(|lua, ()| Err::<(), _>(abort(lua, out_of_memory())))?,
    )?;
    helpers.set(
        "check_pattern",
        lua.create_function(
            |lua, (text, pattern, start, how, added): (LuaString, LuaString, f64, String, usize)| {
                let is_cheap =
                    patterns::is_cheap(&text.as_bytes(), &pattern.as_bytes(), start as isize, &how, added);
                is_cheap.then_some(()).ok_or_else(|| {
                    abort(
                        lua,
                        Abort::limit("a pattern in the script would exceed the time limit"),
                    )
                })
            },
        )?,
    )?;
    Ok(helpers)
}

/// Carries out `redis.call`.
fn command(
    words: &[&[u8]],
    mode: &mut Mode,
    view: &mut View<'_>,
    messages: &mut Vec<u8>,
) -> Result<Vec<u8>, Fault> {
    let (args, mut out) = (
        Args {
            words,
            wall_ms: view.now.wall_ms,
        },
        Vec::new(),
    );
    match (&args.word(0).to_ascii_lowercase()[..], words.len()) {
        (_, 0) => {
            return Err("ERR Please specify at least one argument for this redis lib call".into());
        }
        (b"ping", 1) => reply::simple(&mut out, "PONG"),
        (b"ping" | b"echo", 2) => reply::bulk(&mut out, words[1]),
        (b"time", 1) => reply::time(&mut out, args.wall_ms),
        (b"select", 2) => {
            mode.database = args.database(1)?;
            reply::ok(&mut out);
        }
        (b"setresp", 2) => {
            mode.is_resp3 = args.is(1, "3");
            reply::ok(&mut out);
        }
        (b"publish" | b"spublish", 3) if !mode.may_write => return Err(READ_ONLY.into()),
        (b"publish" | b"spublish", 3) => {
            if words[1].len() > NAME_BYTES_MAX || words[2].len() > view.value_max {
                return Err(format!("ERR a channel has at most {NAME_BYTES_MAX} bytes, and a message {} (value_max)", view.value_max).into());
            }
            bulks::extend(messages, words.iter().copied());
            check_reply(messages.len())?;
            reply::integer(&mut out, 0);
        }
        (name @ (b"ping" | b"echo" | b"time" | b"select" | b"publish" | b"spublish"), _) => {
            return Err(super::args::wrong_count(&String::from_utf8_lossy(name)).into());
        }
        _ => return call::run(words, *mode, view),
    }
    Ok(out)
}

/// Fails if the script is over its time, or was aborted before.
fn check_time(lua: &Lua) -> mlua::Result<()> {
    let earlier = lua.app_data_ref::<Abort>().map(|it| it.clone());
    let why = lua
        .app_data_mut::<Budget>()
        .and_then(|mut budget| earlier.or_else(|| budget.check().err()));
    why.map_or(Ok(()), |why| Err(abort(lua, why)))
}

fn abort(lua: &Lua, why: Abort) -> mlua::Error {
    lua.set_app_data(why);
    mlua::Error::runtime("aborted")
}

fn out_of_memory() -> Abort {
    Abort::limit(format_args!(
        "the script has reached its memory limit of {} MiB",
        MEMORY_BYTES_MAX >> 20
    ))
}

const MEMORY_BYTES_MAX: usize = 32 << 20;
/// This also guards against CVE-2025-46819: the lexer overflows on a long bracket of 2 GiB.
const SOURCE_BYTES_MAX: usize = 64 << 10;
const COMPILED_MAX: usize = 256;
/// The meter brings a check forward after costly instructions.
const INSTRUCTIONS_PER_CHECK: u32 = 64;
/// Most levels of tables in a reply or in JSON.
const DEPTH_MAX: usize = 128;
