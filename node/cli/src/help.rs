//! The first page of the help, which groups the commands by task, and the hint for an unknown command.

use std::env;
use std::fmt::Write as _;

use clap::Command;
use clap::error::{ContextKind, ContextValue};

pub(super) fn grouped(command: Command) -> Command {
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        let _ = writeln!(template, "\n{title}:");
        for below in names.iter().filter_map(|it| command.find_subcommand(it)) {
            let about = below.get_about().map(ToString::to_string);
            let _ = writeln!(
                template,
                "  {:<12} {}",
                below.get_name(),
                about.unwrap_or_default()
            );
        }
    }
    command.help_template(template + "\nOptions:\n{options}{after-help}")
}

/// Suggests the command that a word of other stores means. clap goes by spelling, and would offer `get` for `set`.
pub(super) fn with_synonym(mut error: clap::Error) -> clap::Error {
    let word = error
        .get(ContextKind::InvalidSubcommand)
        .map(ToString::to_string);
    // Groups such as `ca` have other commands.
    let word = word.filter(|it| env::args_os().nth(1).is_some_and(|first| first == **it));
    let meant = match word.unwrap_or_default().to_lowercase().as_str() {
        "set" | "write" | "store" => "put",
        "read" => "get",
        "delete" | "remove" | "rm" => "del",
        "scan" | "list" | "ls" => "keys",
        _ => return error,
    };
    error.insert(
        ContextKind::SuggestedSubcommand,
        ContextValue::String(meant.into()),
    );
    error
}

const GROUPS: [(&str, &[&str]); 7] = [
    (
        "Start a ring",
        &["dev", "init", "deploy", "install", "serve", "found"],
    ),
    (
        "Read and write values",
        &["get", "put", "del", "keys", "shell"],
    ),
    (
        "Look at a ring",
        &["status", "ring", "top", "lookup", "ready", "doctor"],
    ),
    (
        "Change a ring",
        &["reload", "log-level", "leave", "forget", "upgrade"],
    ),
    (
        "Move and recover data",
        &[
            "backup",
            "restore",
            "import",
            "load",
            "repair",
            "accept-loss",
            "wal",
        ],
    ),
    ("Keys and certificates", &["ca", "keygen"]),
    ("Documentation", &["completions", "man"]),
];

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    #[test]
    fn every_command_is_in_one_group() {
        let command = crate::Cli::command();
        let mut all = Vec::from_iter(command.get_subcommands().map(Command::get_name));
        let mut listed = GROUPS.map(|(_, names)| names).concat();
        all.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, all);
    }
}
