//! Describes the values that a configuration key allows.

use super::{Key, Kind, VOTES_MAX};
use crate::config::value::{self, show_duration, show_size};

impl Key {
    /// The allowed values, with their range and their syntax.
    #[must_use]
    pub fn allowed(&self) -> String {
        let brief = self.allowed_in_brief();
        match self.kind {
            Kind::Count {
                min, max, words, ..
            } => format!("{}a whole number from {min} to {max}", alternatives(words)),
            Kind::Founding { .. } => format!("{RULES} or a whole number from 1 to {VOTES_MAX}"),
            Kind::Duration { .. } => format!("a duration from {brief} ({TIME_UNITS})"),
            Kind::Wait { .. } => format!("{brief} ({TIME_UNITS})"),
            Kind::Size { .. } => format!("a size from {brief} ({SIZE_UNITS})"),
            Kind::Address { .. } => ADDRESS.into(),
            Kind::OptionalAddress { .. } => format!("{ADDRESS}, or blank"),
            Kind::Name { .. } => format!("{brief}, port 1 to 65535, or blank"),
            Kind::Names { .. } | Kind::Hosts { .. } | Kind::RoundTrips { .. } => {
                format!("{brief} separated by commas, or blank")
            }
            Kind::Secret { .. } => format!("{brief}, or blank"),
            Kind::Path { .. } => "the path of a file".into(),
            Kind::OptionalPath { .. } => format!("{brief}, or blank for none"),
            Kind::Paths { .. } => "the path of a file, or several separated by commas".into(),
            Kind::Users { .. } => format!("{USERS} separated by commas, or blank; {USER_PARTS}"),
            Kind::Limit { .. }
            | Kind::Sync { .. }
            | Kind::Word { .. }
            | Kind::RingName { .. }
            | Kind::Zone { .. } => brief,
        }
    }

    /// The allowed values, for a page that explains their syntax once.
    #[must_use]
    pub fn allowed_in_brief(&self) -> String {
        match self.kind {
            Kind::Count {
                min, max, words, ..
            } => format!("{}{min} to {max}", alternatives(words)),
            Kind::Founding { .. } => format!("{RULES} or 1 to {VOTES_MAX}"),
            Kind::Limit { max, .. } => {
                format!("a whole number up to {max}; 0 or blank is no limit")
            }
            Kind::Duration { min, max, .. } => {
                format!("{} to {}", show_duration(min), show_duration(max))
            }
            Kind::Wait { max, auto, .. } => format!(
                "{}`never` or a duration up to {}",
                auto.map_or("", |_| "`auto`, "),
                show_duration(max)
            ),
            Kind::Size { min, max, step, .. } => sizes(min, max, step),
            Kind::Sync { .. } => value::sync_allowed(),
            Kind::Word { words, .. } => words.join(" | "),
            Kind::Address { .. } | Kind::OptionalAddress { .. } => "an address".into(),
            Kind::Name { .. } => "HOST:PORT".into(),
            Kind::Names { .. } => "HOST:PORT, or several".into(),
            Kind::Hosts { .. } => "a host name without a port, or several".into(),
            Kind::Secret { .. } => "32 bytes or 64 hexadecimal digits".into(),
            Kind::RoundTrips { .. } => "HOST:PORT=TIME up to 1s, or several".into(),
            Kind::Path { .. } | Kind::OptionalPath { .. } => "a path".into(),
            Kind::Paths { .. } => "a path, or several".into(),
            Kind::RingName { .. } => "1 to 64 letters, digits, `-`, `_` and `.`".into(),
            Kind::Zone { .. } => "up to 32 letters, digits, `-`, `_` and `.`".into(),
            Kind::Users { .. } => format!("{USERS}; {USER_PARTS}"),
        }
    }
}

/// The words that can stand for a number, followed by "or".
fn alternatives<T>(words: &[(&str, T)]) -> String {
    let or = if words.is_empty() { "" } else { " or " };
    let quoted = Vec::from_iter(words.iter().map(|(word, _)| format!("`{word}`")));
    quoted.join(", ") + or
}

fn sizes(min: u64, max: u64, step: u64) -> String {
    let min = match min {
        1 => "1 byte".into(),
        _ => show_size(min),
    };
    let multiple = match step {
        1 => String::new(),
        _ => format!(", a multiple of {}", show_size(step)),
    };
    format!("{min} to {}{multiple}", show_size(max))
}

const ADDRESS: &str = "ADDRESS:PORT, [IPv6]:PORT or HOST:PORT, port 1 to 65535";
const RULES: &str = "`all`, `never`, `now`";
const TIME_UNITS: &str = "units ms, s, m, h, d; plain numbers are seconds";
const SIZE_UNITS: &str = "units KiB, MiB, GiB, TiB; plain numbers are bytes";
const USERS: &str = "HASH or NAME:ROLE:HASH, or several";
const USER_PARTS: &str = "HASH is the SHA-256 of a password and ROLE is read, write or admin";
