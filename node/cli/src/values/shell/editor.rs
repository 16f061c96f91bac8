//! The line editor of `chordite shell`. It keeps its history between sessions, and the tab key
//! completes commands.

use std::path::PathBuf;
use std::{env, fs};

use rustyline::completion::Completer;
use rustyline::error::ReadlineError;
use rustyline::highlight::Highlighter;
use rustyline::hint::Hinter;
use rustyline::history::DefaultHistory;
use rustyline::validate::Validator;
use rustyline::{Context, Helper};

use super::COMMANDS;
use crate::failure::Failure;

pub(super) struct Editor {
    editor: rustyline::Editor<Commands, DefaultHistory>,
    /// The file of the history; `None` if there is no folder for it.
    history: Option<PathBuf>,
}

impl Editor {
    pub(super) fn new() -> Result<Self, Failure> {
        let editor = rustyline::Editor::new();
        let mut editor: rustyline::Editor<_, _> = editor.map_err(|error| failure(&error))?;
        editor.set_helper(Some(Commands));
        let history = history_file();
        if let Some(file) = &history {
            // Before the first session there is no history.
            let _ = editor.load_history(file);
        }
        Ok(Self { editor, history })
    }

    /// The next line; `None` at the end of input.
    pub(super) fn next(&mut self) -> Result<Option<String>, Failure> {
        loop {
            match self.editor.readline("> ") {
                Ok(line) => {
                    // The shell also works without a history.
                    let _ = self.editor.add_history_entry(&line);
                    return Ok(Some(line));
                }
                // Ctrl-C discards the line.
                Err(ReadlineError::Interrupted) => {}
                Err(ReadlineError::Eof) => return Ok(None),
                Err(error) => return Err(failure(&error)),
            }
        }
    }
}

impl Drop for Editor {
    fn drop(&mut self) {
        if let Some(file) = &self.history {
            let _ = self.editor.save_history(file);
        }
    }
}

/// The history's file, in the folder for state that programs keep between sessions (XDG Base
/// Directory).
fn history_file() -> Option<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let home = || Some(PathBuf::from(env::var_os("HOME")?).join(".local/state"));
    let folder = state.or_else(home)?.join("chordite");
    fs::create_dir_all(&folder).ok()?;
    let file = folder.join("shell-history");
    // rustyline would read a file of any length.
    match fs::metadata(&file) {
        Ok(found) if !found.is_file() => None,
        Ok(found) if found.len() > input::TEXT_BYTES_MAX => {
            let (file, limit) = (file.display(), input::TEXT_BYTES_MAX >> 20);
            eprintln!("warning: no history is kept while {file} is longer than {limit} MiB");
            None
        }
        _ => Some(file),
    }
}

fn failure(error: &ReadlineError) -> Failure {
    Failure::usage(format!("cannot read from the terminal: {error}"))
}

/// Completes the first word of a line.
struct Commands;

impl Completer for Commands {
    type Candidate = String;

    fn complete(
        &self,
        line: &str,
        position: usize,
        _context: &Context<'_>,
    ) -> rustyline::Result<(usize, Vec<String>)> {
        let typed = line.get(..position).unwrap_or(line);
        let fitting = COMMANDS.iter().filter(|command| command.starts_with(typed));
        Ok((0, fitting.map(|command| (*command).to_owned()).collect()))
    }
}

impl Hinter for Commands {
    type Hint = String;
}

impl Highlighter for Commands {}

impl Validator for Commands {}

impl Helper for Commands {}
