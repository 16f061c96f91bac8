//! The errors of a configuration. Each is one line: where the setting is, what is wrong, what is
//! allowed.

use std::path::PathBuf;

use thiserror::Error;

/// A mistake in the configuration, which the operator has to correct.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum ConfigError {
    #[error("{}: cannot read the configuration: {why}", file.display())]
    Unreadable { file: PathBuf, why: String },
    /// The line is not shown, because it may have a password.
    #[error("{at}: the line is neither `key = value` nor `[section]` nor a comment")]
    Syntax { at: String },
    #[error("{}", list(.0))]
    Several(Vec<ConfigError>),
    /// A section that neither this node nor another module that shares the file has.
    #[error("{at}: unknown section [{section:.60}]{hint}")]
    UnknownSection {
        at: String,
        section: String,
        /// The nearest known section, or the reason why this one is unknown.
        hint: String,
    },
    #[error("{at}: unknown key `{key:.60}`{hint}")]
    UnknownKey {
        /// File and line, variable or flag.
        at: String,
        key: String,
        /// The nearest known key, or where to find the list of all keys.
        hint: String,
    },
    /// A known key in the wrong section of the file.
    #[error("{at}: `{key}` belongs {place}")]
    Misplaced {
        at: String,
        key: &'static str,
        /// Where it belongs.
        place: &'static str,
    },
    #[error("{at}: `{key}` is set a second time; the first is on line {first_line}")]
    Repeated {
        /// File and line of the second setting.
        at: String,
        key: &'static str,
        /// Line of the first setting.
        first_line: usize,
    },
    #[error("{at}: {key} = {value:.200}: {why}; allowed: {allowed}")]
    BadValue {
        /// File and line, variable or flag.
        at: String,
        key: &'static str,
        /// The value as written.
        value: String,
        why: String,
        allowed: String,
    },
    /// A key without default is not set anywhere.
    #[error(
        "{at}: `{key}` is not set ({doc}); set it {place}, or {variable}{}",
        way_to(key)
    )]
    Missing {
        /// The file, or `configuration` if there is no file.
        at: String,
        key: &'static str,
        /// The meaning of the key.
        doc: &'static str,
        /// Where it belongs in the file.
        place: &'static str,
        variable: String,
    },
    /// Two settings, each in its range, contradict each other.
    #[error("{at}: {key} = {value}: {why}")]
    Relation {
        /// Where the setting that must change was made.
        at: String,
        key: &'static str,
        /// The value as written.
        value: String,
        /// The relation that must hold, with the other value and where it was set.
        why: String,
    },
}

impl ConfigError {
    /// Fails with one error that has all of `errors`, unless there are none.
    pub(super) fn of_all(mut errors: Vec<Self>) -> Result<(), Self> {
        if errors.len() > 1 {
            return Err(Self::Several(errors));
        }
        errors.pop().map_or(Ok(()), Err)
    }
}

/// The end of an error about a missing file of a node's identity: the commands that make it.
pub(crate) fn way_to(key: &str) -> &'static str {
    match key {
        "hostkey" | "hostcert" | "ca_cert" => {
            "; for a new ring, `chordite ca init ca` and `chordite ca issue ca --advertise HOST:PORT --out DIR` \
             make the files for hostkey, hostcert and ca_cert"
        }
        _ => "",
    }
}

fn list(errors: &[ConfigError]) -> String {
    let mut lines = vec!["the configuration has several errors:".to_owned()];
    lines.extend(errors.iter().take(ERRORS_MAX).map(ToString::to_string));
    if errors.len() > ERRORS_MAX {
        lines.push("and more".into());
    }
    lines.join("\n  ")
}

/// A file with more errors is hardly a configuration, and is not read to its end.
pub(super) const ERRORS_MAX: usize = 30;
