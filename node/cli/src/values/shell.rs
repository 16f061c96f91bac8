//! `chordite shell`: reads one command a line and runs them over one connection.
//!
//! At a terminal it has a line editor and exits with 0 even after errors. From a pipe it exits with
//! the exit code of the first line that failed, for scripts.

mod editor;

use std::io::{self, BufRead as _, IsTerminal as _, Read as _};

use clap::Args;
use files::exit::Exit;
use redis_commands::packed::Type;

use super::access::check_length;
use super::client::{Client, ClientArgs, NewValue};
use super::key;
use super::key::Keys;
use crate::admin::AdminArgs;
use crate::endpoint::Url;
use crate::failure::Failure;
use crate::inspect::{lookup, ring, status};
use crate::{duration, print};
use editor::Editor;

/// Read and write values interactively
#[derive(Args, Debug)]
pub(crate) struct Shell {
    #[command(flatten)]
    client: ClientArgs,
    /// The node's admin address, for status, ring and lookup; needed only with --identity, if it is
    /// not 127.0.0.1:7601
    #[arg(long = "admin", value_name = "HOST:PORT", value_parser = Url::parse)]
    admin: Option<Url>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Line<'a> {
    Nothing,
    Get(&'a str),
    Put(&'a str, &'a str),
    /// A key, its lifetime and its value.
    PutFor(&'a str, &'a str, &'a str),
    Delete(&'a str),
    Lookup(&'a str),
    Status,
    Ring,
    Help,
    Quit,
}

impl Shell {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let mut session = Session {
            shell: self,
            client: None,
        };
        let mut editor = io::stdin().is_terminal().then(Editor::new).transpose()?;
        let mut first_failure = Exit::Ok;
        while let Some(line) = editor.as_mut().map_or_else(piped_line, Editor::next)? {
            let exit = match session.carry_out(&line) {
                Ok(None) => break,
                Ok(Some(exit)) => exit,
                // Standard output is closed: its reader has gone.
                Err(failure) if failure.message.is_empty() => return Err(failure),
                Err(failure) => {
                    failure.report();
                    failure.exit
                }
            };
            if first_failure == Exit::Ok && editor.is_none() {
                first_failure = exit;
            }
        }
        Ok(first_failure)
    }
}

/// The next line of standard input; `None` at its end.
fn piped_line() -> Result<Option<String>, Failure> {
    let wrong = |why: String| Failure::usage(format!("standard input: {why}"));
    let mut line = Vec::new();
    let mut source = io::stdin().lock().take(LINE_BYTES_MAX as u64 + 1);
    match source
        .read_until(b'\n', &mut line)
        .map_err(|error| wrong(error.to_string()))?
    {
        0 => Ok(None),
        1..=LINE_BYTES_MAX => String::from_utf8(line)
            .map(Some)
            .map_err(|_| wrong("a line is not UTF-8; `chordite put` stores any bytes".into())),
        _ => Err(wrong(format!(
            "a line is longer than the limit of {} MiB",
            LINE_BYTES_MAX >> 20
        ))),
    }
}

/// Runs one line on a node, and returns its output or its error.
pub(crate) fn run_line(node: AdminArgs, line: &str) -> String {
    let shell = Shell {
        client: node.into(),
        admin: None,
    };
    let mut session = Session {
        shell: &shell,
        client: None,
    };
    match parse(line).and_then(|line| session.run(&line)) {
        Ok(Some(output)) => String::from_utf8_lossy(&output).into_owned(),
        Ok(None) => ABSENT.to_owned(),
        Err(failure) => failure.message,
    }
}

#[derive(Debug)]
struct Session<'a> {
    shell: &'a Shell,
    /// The connection. It is opened when it is first needed and dropped when it fails.
    client: Option<Client>,
}

impl Session<'_> {
    /// Runs a line; `None` ends the shell.
    fn carry_out(&mut self, line: &str) -> Result<Option<Exit>, Failure> {
        let line = parse(line)?;
        if line == Line::Quit {
            return Ok(None);
        }
        match self.run(&line)? {
            Some(output) => print::bytes(&output).map(|()| Some(Exit::Ok)),
            None => print::text(ABSENT).map(|()| Some(Exit::Absent)),
        }
    }

    /// Runs a command and returns its output; `None` if its key is absent.
    fn run(&mut self, line: &Line<'_>) -> Result<Option<Vec<u8>>, Failure> {
        let text = match *line {
            Line::Nothing | Line::Quit => String::new(),
            Line::Help => HELP.to_owned(),
            Line::Get(name) => return self.get(&key::parse_text(name)?),
            Line::Put(name, value) => self.put(&key::parse_text(name)?, 0, value)? + hint(value),
            Line::PutFor(name, lifetime, value) => {
                self.put(&key::parse_text(name)?, seconds(lifetime)?, value)?
            }
            Line::Delete(name) => return self.delete(&key::parse_text(name)?),
            Line::Lookup(name) => lookup::trace(&self.admin(), &key::parse_text(name)?.current)?,
            Line::Status => status::render(&self.admin().get("/status")?)?,
            Line::Ring => ring::overview(&self.admin())?,
        };
        Ok(Some(text.into_bytes()))
    }

    fn get(&mut self, key: &Keys) -> Result<Option<Vec<u8>>, Failure> {
        let got = self.with(|client| client.get(key))?;
        Ok(got.map(|got| {
            let end = if got.of == Type::String { "\n" } else { "" };
            [&got.shown(), format!("{end}{}\n", got.about()).as_bytes()].concat()
        }))
    }

    fn put(&mut self, key: &Keys, ttl_s: u32, value: &str) -> Result<String, Failure> {
        check_length(value.len())?;
        let new = NewValue {
            sha256: None,
            key,
            ttl_s,
            value: value.as_bytes(),
        };
        Ok(self.with(|client| client.put(&new))?.said + "\n")
    }

    fn delete(&mut self, key: &Keys) -> Result<Option<Vec<u8>>, Failure> {
        let deleted = self.with(|client| client.delete(key))?;
        Ok(deleted.map(|deleted| (deleted.said + "\n").into_bytes()))
    }

    /// Calls `work` with the connection. If the connection fails, it is dropped, and the next line
    /// opens a new one.
    fn with<T>(
        &mut self,
        work: impl FnOnce(&mut Client) -> Result<T, Failure>,
    ) -> Result<T, Failure> {
        let mut client = match self.client.take() {
            Some(client) => client,
            None => self.shell.client.connect()?,
        };
        let done = work(&mut client);
        if !matches!(&done, Err(failure) if failure.exit == Exit::Network) {
            self.client = Some(client);
        }
        done
    }

    fn admin(&self) -> AdminArgs {
        let mut admin = self.shell.client.admin();
        if let Some(address) = &self.shell.admin {
            admin.address.url = address.clone();
        }
        admin
    }
}

/// Parses a line: the first word is the command, the second the key, and the rest, blanks included,
/// the value.
fn parse(line: &str) -> Result<Line<'_>, Failure> {
    let line = line.trim_start_matches('\u{feff}');
    let line = line.trim_start().trim_end_matches(['\r', '\n']);
    let (command, rest) = split(line);
    let (name, value) = split(rest);
    let parsed = match (command, name, value) {
        ("", ..) => Line::Nothing,
        ("get", name, "") if !name.is_empty() => Line::Get(name),
        ("put", name, value) if !value.is_empty() => Line::Put(name, value),
        ("putex", name, rest) if !split(rest).1.is_empty() => {
            Line::PutFor(name, split(rest).0, split(rest).1)
        }
        ("del", name, "") if !name.is_empty() => Line::Delete(name),
        ("lookup", name, "") if !name.is_empty() => Line::Lookup(name),
        ("status", "", _) => Line::Status,
        ("ring", "", _) => Line::Ring,
        ("help", ..) => Line::Help,
        ("quit" | "exit", ..) => Line::Quit,
        _ => {
            return Err(Failure::usage(format!(
                "unknown command `{line:.60}`; `help` lists all commands"
            )));
        }
    };
    Ok(parsed)
}

fn seconds(lifetime: &str) -> Result<u32, Failure> {
    let wrong = |why: &str| Failure::usage(format!("the lifetime `{lifetime:.60}` is {why}"));
    let parsed = duration::parse(lifetime).map_err(|why| wrong(&why))?;
    files::config::whole_seconds(parsed).ok_or_else(|| wrong("too long"))
}

/// The shells of other DHT programs take `put KEY VALUE SECONDS COPIES`.
fn hint(value: &str) -> &'static str {
    let numbers = value
        .split_whitespace()
        .skip(1)
        .map(|it| it.parse::<u32>().is_ok());
    match Vec::from_iter(numbers.take(3))[..] {
        [true] | [true, true] => {
            "hint: the numbers are part of the value; `putex KEY TIME VALUE` gives a lifetime\n"
        }
        _ => "",
    }
}

fn split(text: &str) -> (&str, &str) {
    let (word, rest) = text.split_once(' ').unwrap_or((text, ""));
    (word, rest.trim_start())
}

/// Room for the longest value and a key.
const LINE_BYTES_MAX: usize = 2 * proto::limits::LONG_VALUE_BYTES_MAX;

const ABSENT: &str = "absent\n";

/// The commands that the tab key completes.
const COMMANDS: &[&str] = &[
    "get ", "put ", "putex ", "del ", "lookup ", "status", "ring", "help", "quit",
];

const HELP: &str = "\
get KEY            read a value
put KEY VALUE      store a value; it runs to the end of the line
putex KEY TIME VALUE
                   the same with a lifetime, such as 60s or 12h
del KEY            delete a value
lookup KEY         the owner of a key, and the way to it
status             the node: its members, neighbours and peers
ring               every member of the ring
help               this text
quit               end (also end of input)
";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_commands() {
        for (line, want) in [
            ("", Line::Nothing),
            ("  get  a\r", Line::Get("a")),
            ("put a  b  c ", Line::Put("a", "b  c ")),
            ("del a", Line::Delete("a")),
            ("lookup a", Line::Lookup("a")),
            ("ring", Line::Ring),
            ("exit", Line::Quit),
        ] {
            assert_eq!(parse(line), Ok(want), "{line}");
        }
        for line in ["get", "get a b", "put a", "status x", "GET a"] {
            assert_eq!(parse(line).unwrap_err().exit, Exit::Usage, "{line}");
        }
    }
}
