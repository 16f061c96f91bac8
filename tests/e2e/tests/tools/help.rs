//! Reads the pages of `--help` and the exit codes of the programs.

use std::process::Stdio;
use std::{fs, iter};

use harness::binaries;
use harness::deadline::secs;
use harness::process::Process;

/// The help of one command.
pub(crate) struct Help {
    /// The program and its subcommands, such as `chordite ca init`.
    pub(crate) command: String,
    /// The usage line, without its title.
    pub(crate) usage: String,
    /// The paragraphs before and after the lists, each on one line.
    pub(crate) paragraphs: Vec<String>,
    /// The arguments and flags, without `--help`.
    pub(crate) arguments: Vec<Entry>,
    pub(crate) subcommands: Vec<Entry>,
}

/// One item of a list in the help.
pub(crate) struct Entry {
    /// Such as `-c, --config <FILE>`.
    pub(crate) name: String,
    /// The lines of its description. An empty line ends a paragraph.
    pub(crate) lines: Vec<String>,
}

/// The help of a command, followed by that of all commands below it.
pub(crate) fn walk(command: &str) -> Vec<Help> {
    let help = Help::parse(command, &ask(command));
    let names = help.subcommands.iter().map(|it| &it.name);
    let below = Vec::from_iter(names.flat_map(|name| walk(&format!("{command} {name}"))));
    iter::once(help).chain(below).collect()
}

/// The names and values of the constants `EXIT_…` in a source file.
pub(crate) fn exit_codes(path: &str) -> Vec<(String, u8)> {
    let source = fs::read_to_string(binaries::workspace_dir().join(path)).expect(path);
    let constant = |line: &str| {
        let rest = line.strip_prefix("const EXIT_")?.strip_suffix(';')?;
        let (name, code) = rest.split_once(": u8 = ")?;
        Some((name.to_owned(), code.parse().expect(line)))
    };
    source.lines().filter_map(constant).collect()
}

impl Help {
    fn parse(command: &str, text: &str) -> Self {
        let mut help = Self {
            command: command.to_owned(),
            usage: String::new(),
            paragraphs: Vec::new(),
            arguments: Vec::new(),
            subcommands: Vec::new(),
        };
        for part in parts(text) {
            match &part[..] {
                [first, ..] if first.starts_with("Usage: ") => {
                    help.usage = unwrapped(&part).replacen("Usage: ", "", 1);
                }
                [title, list @ ..] if title.ends_with(':') => {
                    // The first page of `chordite` has a list of commands for each task.
                    let has_commands =
                        *title == "Commands:" || command == "chordite" && *title != "Options:";
                    match has_commands {
                        true => help.subcommands.extend(entries(list)),
                        false => help.arguments.extend(entries(list)),
                    }
                }
                _ => help.paragraphs.push(unwrapped(&part)),
            }
        }
        // Other lists explain the words of a report.
        let is_argument = |name: &str| name.starts_with(['-', '<', '[']) && name != "-h, --help";
        help.arguments.retain(|it| is_argument(&it.name));
        help.subcommands.retain(|it| it.name != "help");
        help
    }
}

impl Entry {
    /// The flags that stand for this entry, with its aliases.
    pub(crate) fn flags(&self) -> Vec<String> {
        let text = self.lines.join(" ");
        let aliases = text.split("[alias").skip(1);
        let aliases = aliases.filter_map(|rest| rest.split(']').next());
        let names = iter::once(self.name.as_str()).chain(aliases);
        let words = names.flat_map(|it| it.split([' ', ',', '[', '.']));
        let flags = words.filter(|word| word.starts_with('-'));
        flags.map(str::to_owned).collect()
    }
}

/// Runs `--help` so that the caller's terminal has no effect: clap takes its width from any of the
/// three standard streams.
fn ask(command: &str) -> String {
    let words = Vec::from_iter(command.split(' ').chain(["--help"]));
    let program = binaries::chordite().with_file_name(words[0]);
    let process = Process::start_with(&program, &words[1..], |it| {
        it.stdin(Stdio::null());
        it.env("COLUMNS", "10000").env("NO_COLOR", "1");
    });
    let finished = process.wait(secs(20));
    assert_eq!(finished.code, Some(0), "{command}: {finished:?}");
    finished.stdout
}

/// Splits a page into paragraphs and lists. A list may have empty lines.
fn parts(text: &str) -> Vec<Vec<&str>> {
    let mut parts: Vec<Vec<&str>> = Vec::new();
    let mut follows_gap = true;
    for line in text.lines() {
        let is_gap = line.trim().is_empty();
        match parts.last_mut() {
            Some(part) if is_gap => part.push(""),
            None if is_gap => {}
            Some(part) if !follows_gap || line.starts_with(' ') => part.push(line),
            _ => parts.push(vec![line]),
        }
        follows_gap = is_gap;
    }
    parts
}

/// A description is indented further than its entry, or follows it after two blanks.
fn entries(list: &[&str]) -> Vec<Entry> {
    let mut entries: Vec<Entry> = Vec::new();
    for line in list {
        let text = line.trim();
        if line.starts_with("      --") || !text.is_empty() && !line.starts_with("   ") {
            let (name, rest) = text.split_once("  ").unwrap_or((text, ""));
            entries.push(Entry {
                name: name.to_owned(),
                lines: vec![rest.trim().to_owned()],
            });
        } else {
            entries.last_mut().expect(line).lines.push(text.to_owned());
        }
    }
    entries
}

fn unwrapped(lines: &[&str]) -> String {
    Vec::from_iter(lines.iter().flat_map(|line| line.split_whitespace())).join(" ")
}
