//! The commands of the programs and their exit codes, as Markdown.

use std::collections::BTreeMap;

use files::exit::Exit;

use super::{head, row};
use crate::hosts::shells::document;
use crate::tools::help::{self, Entry, Help};

pub(super) fn commands() -> Vec<String> {
    let mut lines = Vec::new();
    let mut described = Described::new();
    for help in ["chordite", "loadgen", "bench"]
        .into_iter()
        .flat_map(help::walk)
    {
        let is_program = !help.command.contains(' ');
        if is_program {
            described.clear();
        }
        let level = if is_program { "##" } else { "###" };
        lines.push(format!("\n{level} {}", help.command));
        lines.push(format!("\n`{}`", help.usage));
        // The exit codes have a table of their own.
        let paragraphs = help.paragraphs.iter();
        let paragraphs = paragraphs.filter(|it| !it.starts_with("Exit codes: "));
        lines.extend(paragraphs.map(|it| format!("\n{}", escaped(&sentence(it)))));
        lines.extend(subcommands(&help));
        lines.extend(arguments(&help, &mut described));
    }
    lines
}

pub(super) fn exit_codes() -> Vec<String> {
    let source = document("node/files/src/exit.rs");
    let source = Vec::from_iter(source.lines().map(str::trim));
    let of_chordite = Exit::ALL.iter().filter(|it| **it != Exit::Ok).map(|exit| {
        let variant = format!("{exit:?} = {},", exit.code());
        let at = source.iter().position(|it| *it == variant).expect(&variant);
        let comment = source[at - 1].strip_prefix("/// ").expect(&variant);
        (exit.code(), comment)
    });
    let programs = [
        ("chordite", of_chordite.collect()),
        ("loadgen", explained("loadgen/src/main.rs", LOADGEN)),
        (
            "loadgen check",
            explained("loadgen/check/src/main.rs", CHECK),
        ),
        ("bench", BENCH.to_vec()),
    ];
    let mut lines = head(&["program", "code", "meaning"]);
    for (program, codes) in programs {
        for (code, meaning) in codes {
            lines.push(row(&[&format!("`{program}`"), &code.to_string(), meaning]));
        }
    }
    lines
}

/// For each long row, the first command of the program that has it.
type Described = BTreeMap<String, String>;

fn subcommands(help: &Help) -> Vec<String> {
    let rows = help.subcommands.iter().map(|entry| {
        let link = link(&entry.name, &format!("{} {}", help.command, entry.name));
        row(&[&link, &description(entry)])
    });
    table("command", rows.collect())
}

/// A long description stands once, and later commands link to it.
fn arguments(help: &Help, described: &mut Described) -> Vec<String> {
    let mut rows = Vec::new();
    let mut repeated: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for entry in &help.arguments {
        let name = format!("`{}`", entry.name);
        let line = row(&[&name, &description(entry)]);
        if let Some(first) = described.get(&line) {
            repeated.entry(first.clone()).or_default().push(name);
            continue;
        }
        if line.len() > REPEATED_BYTES_MAX && entry.name.starts_with('-') {
            described.insert(line.clone(), help.command.clone());
        }
        rows.push(line);
    }
    for (first, names) in repeated {
        let see = format!("As for {}.", link(&first, &first));
        rows.push(row(&[&names.join(" "), &see]));
    }
    table("argument", rows)
}

fn table(title: &str, rows: Vec<String>) -> Vec<String> {
    match rows.is_empty() {
        true => rows,
        false => [head(&[title, "meaning"]), rows].concat(),
    }
}

fn link(text: &str, command: &str) -> String {
    format!("[`{text}`](#{})", command.replace(' ', "-"))
}

/// The description on one line, with a break before each of the possible values.
fn description(entry: &Entry) -> String {
    let paragraphs = entry.lines.split(String::is_empty);
    let paragraphs = paragraphs.filter(|lines| !lines.is_empty()).map(|lines| {
        let has_values = lines[0] == "Possible values:";
        let lines = lines.iter().map(|line| match line.strip_prefix("- ") {
            Some(value) if has_values => format!("<br>• {}", escaped(value)),
            _ => line.clone(),
        });
        let text = Vec::from_iter(lines).join(" ");
        let text = Vec::from_iter(text.split_whitespace()).join(" ");
        match has_values {
            true => text + "<br>",
            false => escaped(&sentence(&text)),
        }
    });
    let text = Vec::from_iter(paragraphs).join(" ");
    text.trim_end_matches("<br>").to_owned()
}

/// Restores the full stop that clap removes.
fn sentence(text: &str) -> String {
    let has_end = text.ends_with(['.', ']', ':']);
    format!("{text}{}", if has_end { "" } else { "." })
}

/// Escapes the characters outside of code that Markdown would interpret.
fn escaped(text: &str) -> String {
    let parts = text.split('`').enumerate().map(|(at, part)| match at % 2 {
        0 => part.replace('<', "&lt;").replace('*', "\\*"),
        _ => part.to_owned(),
    });
    Vec::from_iter(parts).join("`")
}

/// The exit codes in a source file, with their meanings.
fn explained(path: &str, meanings: &[(&str, &'static str)]) -> Vec<(u8, &'static str)> {
    let codes = help::exit_codes(path);
    assert_eq!(codes.len(), meanings.len(), "explain each code of {path}");
    let explain = |(name, code): &(String, u8)| {
        let (_, meaning) = meanings.iter().find(|it| it.0 == name).expect(name);
        (*code, *meaning)
    };
    codes.iter().map(explain).collect()
}

const REPEATED_BYTES_MAX: usize = 70;

const LOADGEN: &[(&str, &str)] = &[
    (
        "FINDINGS",
        "A value was wrong or lost, a promise was broken, or with `--strict` any request failed. \
         Also: `compare` found a slower or a failed run, `find-max` found no rate, or a signal aborted the \
         command.",
    ),
    (
        "USAGE",
        "The command line is wrong, a file cannot be read or written, or runs cannot be compared.",
    ),
    (
        "NETWORK",
        "The targets cannot be reached, or the keys cannot be stored before the run.",
    ),
    (
        "BUG",
        "The system refused something that the generator needs.",
    ),
];

const CHECK: &[(&str, &str)] = &[
    ("ILLEGAL", "At least one object is not linearizable."),
    (
        "USAGE",
        "The file is not a history, has no answered call, or is longer than 1 GiB.",
    ),
    (
        "UNDECIDED",
        "No object has failed, but the search for at least one took longer than `--timeout`.",
    ),
];

/// `bench` has one code for all failures, and clap has its own.
const BENCH: &[(u8, &str)] = &[
    (
        1,
        "The command failed, or with `--check` a goal was missed or not measured.",
    ),
    (2, "The command line cannot be parsed."),
];
