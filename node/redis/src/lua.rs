//! Runs Lua scripts in the sandbox of `lua/sandbox.lua`, within limits on time and memory.
//! `lua/meter.h` counts their steps, inside Lua's C code too, and calls a hook that checks the time.

mod bit;
mod convert;
mod execution;
mod json;
mod library;
mod patterns;
mod shebang;
mod stack;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use self::execution::Execution;
use self::stack::{MEMORY_BYTES_MAX, Stack, Value, Vm};
use super::args::Args;
use super::call::{Done, Mode};
use super::view::View;

/// A Lua state with its compiled scripts. It is made at the first use, and anew when it has grown.
#[derive(Debug, Default)]
pub struct Interpreter {
    state: Option<State>,
    runs: u64,
}

#[derive(Debug)]
struct State {
    vm: Vm,
    /// By their source, because the name of a script is only the claim of another node.
    scripts: BTreeMap<Vec<u8>, Script>,
}

#[derive(Clone, Copy, Debug)]
struct Script {
    /// The number under which the state keeps the function.
    number: i32,
    may_write: bool,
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
        let mut state = self.take_state();
        let is_known = state.scripts.contains_key(source);
        let script = (!is_known).then(|| state.compile(source)).transpose();
        self.keep(state);
        script.map(drop)
    }

    /// Runs a script with the `words` of its EVALSHA. As in Redis, writes before an error stay.
    pub(super) fn run(
        &mut self,
        source: &[u8],
        words: &[&[u8]],
        mode: Mode,
        view: &mut View<'_>,
        (reply, messages): (&mut Vec<u8>, &mut Vec<u8>),
    ) -> Done {
        let lists = Args { words, wall_ms: 0 }.of_script()?;
        self.runs += 1;
        let chance = xxhash_rust::xxh3::xxh3_64_with_seed(&self.runs.to_le_bytes(), view.seed());
        let mut execution = Execution::new(view, mode, chance, (reply, messages));
        // A panic drops the state, which could not be used again.
        let mut state = self.take_state();
        let done = state.run(source, lists, &mut execution);
        self.keep(state);
        done
    }

    fn take_state(&mut self) -> State {
        self.state.take().unwrap_or_else(State::new)
    }

    fn keep(&mut self, state: State) {
        if state.scripts.len() < SCRIPTS_MAX && state.vm.used_bytes() < MEMORY_BYTES_MAX / 4 {
            self.state = Some(state);
        }
    }
}

impl State {
    #[cold]
    fn new() -> Self {
        let mut vm = Vm::new();
        library::install(&mut vm.stack());
        Self {
            vm,
            scripts: BTreeMap::new(),
        }
    }

    #[cold]
    fn compile(&mut self, source: &[u8]) -> Result<Script, String> {
        let may_write = shebang::allows_writes(source)?;
        if source.len() > SOURCE_BYTES_MAX {
            return Err(format!("ERR a script has at most {SOURCE_BYTES_MAX} bytes"));
        }
        let comment: &[u8] = if source.starts_with(b"#!") {
            b"--"
        } else {
            b""
        };
        let mut stack = self.vm.stack();
        stack
            .compile(c"@user_script", &[comment, source].concat())
            .map_err(|why| format!("ERR Error compiling script (new function): {why}"))?;
        let number = self.scripts.len() as i32 + 1;
        stack.keep(number);
        let script = Script { number, may_write };
        self.scripts.insert(source.to_vec(), script);
        Ok(script)
    }

    fn run(
        &mut self,
        source: &[u8],
        lists: [&[&[u8]]; 2],
        execution: &mut Execution<'_, '_>,
    ) -> Done {
        let known = self.scripts.get(source).copied();
        if known.is_none() {
            execution.view.budget.spend(COMPILE_STEPS)?;
        }
        let script = known.map_or_else(|| self.compile(source), Ok)?;
        let is_client_resp3 = std::mem::take(&mut execution.mode.is_resp3);
        execution.mode.may_write &= script.may_write;
        let stack = &mut self.vm.stack();
        stack.push_kept(script.number);
        library::push_environment(stack, lists);
        stack.set_environment(1);
        let has_returned = stack.call(1, Some(execution));
        stack.spend(execution, 0)?;
        if !has_returned {
            execution
                .view
                .budget
                .spend(library::ERROR_STEPS + source.len())?;
            return Err(format!("{:.4096} script: {}", error_text(stack), sha1(source)).into());
        }
        stack.resize(1);
        Ok(convert::write_reply(stack, execution, is_client_resp3)?)
    }
}

/// The text of the error that has ended a script. A table brings its own kind of error.
#[cold]
fn error_text(stack: &mut Stack<'_>) -> String {
    let kind = if stack.get(1) == Value::Table {
        ""
    } else {
        "ERR "
    };
    library::push_message(stack);
    match stack.get(stack.top()) {
        Value::String(text) => format!("{kind}{}", String::from_utf8_lossy(text)),
        _ => "ERR unknown error".into(),
    }
}

/// This also guards against CVE-2025-46819: the lexer overflows on a long bracket of 2 GiB.
const SOURCE_BYTES_MAX: usize = 64 << 10;
const SCRIPTS_MAX: usize = 256;
/// Enough to have the time checked before each compilation.
const COMPILE_STEPS: usize = 1 << 15;
/// Most levels of tables in a reply or in JSON.
const DEPTH_MAX: usize = 128;
