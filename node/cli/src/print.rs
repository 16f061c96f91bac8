//! Standard output. All commands print through this file: a reader that goes away (`| head`) must
//! end the command quietly, but makes `println!` panic. `--json` prints one object, whose field
//! `schema` is the version of its fields.

use std::borrow::Cow;
use std::io::{self, IsTerminal as _, Write as _};

use files::exit::Exit;
use serde::Serialize;
use serde_json::Value;

use super::failure::Failure;

/// A pipe or a file gets the bytes unchanged, and a terminal their [`harmless`] form.
pub(crate) fn bytes(bytes: &[u8]) -> Result<(), Failure> {
    let mut stdout = io::stdout().lock();
    let written = if stdout.is_terminal() {
        stdout.write_all(harmless(&String::from_utf8_lossy(bytes)).as_bytes())
    } else {
        stdout.write_all(bytes)
    };
    let written = written.and_then(|()| stdout.flush());
    written.map_err(|error| Failure::output(&error))
}

/// The form of a value for standard output: quoted on a terminal, unless it is plain text.
pub(crate) fn value(value: &[u8]) -> Cow<'_, [u8]> {
    let is_plain = |text| harmless(text) == text;
    if io::stdout().is_terminal() && !str::from_utf8(value).is_ok_and(is_plain) {
        return quoted(value).into_bytes().into();
    }
    value.into()
}

pub(crate) fn quoted(bytes: &[u8]) -> String {
    format!("\"{}\"", bytes.escape_ascii())
}

/// Escapes the characters with which text could command a terminal. The escapes are those of JSON,
/// so that the output of `--json` keeps its meaning.
pub(crate) fn harmless(text: &str) -> String {
    let mut shown = String::with_capacity(text.len());
    for (at, letter) in text.char_indices() {
        let is_layout = matches!(letter, '\t' | '\n') || text[at..].starts_with("\r\n");
        if letter.is_control() && !is_layout {
            shown += &format!("\\u{:04x}", u32::from(letter));
        } else {
            shown.push(letter);
        }
    }
    shown
}

pub(crate) fn text(text: &str) -> Result<(), Failure> {
    bytes(text.as_bytes())
}

pub(crate) fn json(report: &impl Serialize) -> Result<String, Failure> {
    let text = serde_json::to_string(report);
    let text = text.map_err(|error| Failure::new(Exit::Bug, format!("writing JSON: {error}")))?;
    Ok(text + "\n")
}

/// Reports the result of a command: in one line, or with `--json` as a field of `object`.
pub(crate) fn done(said: &str, is_json: bool, mut object: Value) -> Result<Exit, Failure> {
    text(&if is_json {
        object["schema"] = SCHEMA.into();
        object["said"] = said.into();
        json(&object)?
    } else {
        format!("{said}\n")
    })?;
    Ok(Exit::Ok)
}

/// Prints a node's response as one JSON object; a list becomes its field `list`.
pub(crate) fn node_json(answer: Value, list: &str) -> Result<(), Failure> {
    let mut object = match answer {
        Value::Object(_) => answer,
        answer => serde_json::json!({ list: answer }),
    };
    object["schema"] = SCHEMA.into();
    text(&format!("{object:#}\n"))
}

/// A number with its noun: `1 hop`, `2 hops`.
pub(crate) fn count(number: impl Into<u64>, thing: &str) -> String {
    match number.into() {
        1 => format!("1 {thing}"),
        number => format!("{number} {thing}s"),
    }
}

/// The version of the objects that `--json` prints. It grows when a field changes its meaning.
pub(crate) const SCHEMA: u32 = 1;
