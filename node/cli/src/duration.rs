//! Durations on the command line, written as in the configuration file.

use std::time::Duration;

/// Parses `250ms`, `10s` or `1m` for clap; a plain number is seconds. Zero is refused, because
/// every request would time out.
pub(crate) fn parse(text: &str) -> Result<Duration, String> {
    let parsed = files::config::parse_duration(text).filter(|duration| !duration.is_zero());
    parsed.ok_or_else(|| WRONG.into())
}

pub(crate) fn parse_or_zero(text: &str) -> Result<Duration, String> {
    files::config::parse_duration(text).ok_or_else(|| WRONG.into())
}

const WRONG: &str = "not a duration such as 250ms, 10s or 1m";
