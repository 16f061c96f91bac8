//! The properties of a configuration key. Parsing, validation, error texts and the reference
//! (`--help-config`, the man page) all follow from the table in `table`.

mod allowed;
mod table;

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use proto::chord::FoundingRule;
use proto::copy_rules::Zone;
use proto::peer::{NodeName, RingParams};
use storage::wal::cipher::MasterKey;
use storage::wal::settings::SyncPolicy;

use super::error::ConfigError;
use super::ini::items;
use super::layers::{ENVIRONMENT_PREFIX, Setting};
use super::users::User;
use super::{AUTO, Config, value};
pub use table::KEYS;

#[derive(Clone, Copy, Debug)]
pub struct Key {
    /// The name in the file and in `--set`; the environment variable has it in capitals.
    pub name: &'static str,
    pub section: Section,
    /// The default as text; `None` if the key must be set.
    pub default: Option<&'static str>,
    /// The meaning: one sentence without a full stop.
    pub doc: &'static str,
    /// Whether a running node applies a new value when it reloads its configuration.
    pub is_live: bool,
    /// The allowed values, and the field that they are stored in.
    pub(super) kind: Kind,
}

/// The part of the file that a key belongs to.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Section {
    Global,
    Dht,
    RateLimiter,
}

impl Section {
    /// The node's own sections, each with its name.
    pub const NAMED: [(&str, Self); 2] = [("dht", Self::Dht), ("rate_limiter", Self::RateLimiter)];

    /// The section's place in the file, for messages.
    #[must_use]
    pub const fn place(self) -> &'static str {
        match self {
            Self::Global => "before the first section",
            Self::Dht => "in section [dht]",
            Self::RateLimiter => "in section [rate_limiter]",
        }
    }
}

/// A word that may replace a number, and the function that gives the number.
type Word = (&'static str, fn() -> u64);

/// The allowed values of a key, and the function that stores one in its field.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    /// A whole number; one of `words` may replace it.
    Count {
        min: u64,
        max: u64,
        words: &'static [Word],
        set: fn(&mut Config, u64),
    },
    /// A whole number; 0 or blank means no limit.
    Limit {
        max: u32,
        set: fn(&mut Config, Option<NonZeroU32>),
    },
    Duration {
        min: Duration,
        max: Duration,
        set: fn(&mut Config, Duration),
    },
    /// A duration or `never`. With `auto`, the key may also be `auto`, and gets that function's value.
    Wait {
        max: Duration,
        auto: Option<fn(&Config) -> Option<Duration>>,
        set: fn(&mut Config, Option<Duration>),
    },
    /// A size that is a multiple of `step`.
    Size {
        min: u64,
        max: u64,
        step: u64,
        set: fn(&mut Config, u64),
    },
    /// A number of votes, or a word.
    Founding {
        set: fn(&mut Config, FoundingRule),
    },
    /// The fsync policy.
    Sync {
        set: fn(&mut Config, SyncPolicy),
    },
    /// One of several words; `set` gets the index of the word.
    Word {
        words: &'static [&'static str],
        set: fn(&mut Config, usize),
    },
    Address {
        set: fn(&mut Config, SocketAddr),
    },
    /// An address; blank means none.
    OptionalAddress {
        set: fn(&mut Config, Option<SocketAddr>),
    },
    /// `host:port`; when it is blank, `relations` fills the field.
    Name {
        set: fn(&mut Config, NodeName),
    },
    Names {
        set: fn(&mut Config, Vec<NodeName>),
    },
    RoundTrips {
        set: fn(&mut Config, Vec<(NodeName, Duration)>),
    },
    Hosts {
        set: fn(&mut Config, Vec<String>),
    },
    Path {
        set: fn(&mut Config, PathBuf),
    },
    /// A path; blank means none.
    OptionalPath {
        set: fn(&mut Config, Option<PathBuf>),
    },
    Paths {
        set: fn(&mut Config, Vec<PathBuf>),
    },
    RingName {
        set: fn(&mut Config, &str),
    },
    Zone {
        set: fn(&mut Config, Zone),
    },
    Users {
        set: fn(&mut Config, Vec<User>),
    },
    /// A key for encryption; blank means none.
    Secret {
        set: fn(&mut Config, Option<MasterKey>),
    },
}

#[must_use]
pub fn find(name: &str) -> Option<&'static Key> {
    KEYS.iter().find(|key| key.name == name)
}

/// The name of a key or section as the table spells it.
pub(super) fn normalised(name: &str) -> String {
    name.to_ascii_lowercase().replace('-', "_")
}

/// The part of a mistyped setting that a message may show: the rest can be a password.
#[must_use]
pub fn first_word(text: &str) -> &str {
    text.trim()
        .split([' ', '\t', ':'])
        .next()
        .unwrap_or_default()
}

/// The reference of all keys for `--help-config`, one paragraph each.
#[must_use]
pub fn reference() -> String {
    let mut text = String::new();
    for key in KEYS {
        let default = key.default_shown();
        let change = if key.is_live {
            "a reload applies it"
        } else {
            "a change needs a restart"
        };
        let _ = write!(
            text,
            "{}  ({})\n    {}.\n    Allowed: {}. Default: {default}. Variable: {}; {change}\n\n",
            key.name,
            key.section.place(),
            key.doc,
            key.allowed(),
            key.variable(),
        );
    }
    text
}

impl Key {
    /// Whether the file, the environment or a flag must set it.
    #[must_use]
    pub(crate) const fn is_required(&self) -> bool {
        self.default.is_none()
    }

    #[must_use]
    pub fn variable(&self) -> String {
        format!("{ENVIRONMENT_PREFIX}{}", self.name.to_ascii_uppercase())
    }

    /// The default as the reference shows it.
    #[must_use]
    pub fn default_shown(&self) -> &'static str {
        match self.default {
            None => "none, must be set",
            Some("") => "blank",
            Some(text) => text,
        }
    }

    /// Parses `setting`, checks its range and stores it in its field of `config`.
    pub(super) fn apply(&self, config: &mut Config, setting: &Setting) -> Result<(), ConfigError> {
        let stored = match &setting.fault {
            Some(why) => Err(why.clone()),
            None => self.put(config, &setting.text),
        };
        stored.map_err(|why| ConfigError::BadValue {
            at: setting.at.clone(),
            key: self.name,
            value: match self.kind {
                Kind::Users { .. } | Kind::Secret { .. } => "(not shown)".into(),
                _ => setting.text.clone(),
            },
            why,
            allowed: self.allowed(),
        })
    }

    fn put(&self, config: &mut Config, text: &str) -> Result<(), String> {
        match self.kind {
            Kind::Count {
                min,
                max,
                words,
                set,
            } => {
                let number = match words.iter().find(|it| text.eq_ignore_ascii_case(it.0)) {
                    Some((_, meaning)) => meaning(),
                    None => within(
                        value::parse_count(text).ok_or("not a whole number")?,
                        min,
                        max,
                    )?,
                };
                set(config, number);
            }
            Kind::Limit { set, .. } if value::is_none(text) => set(config, None),
            Kind::Limit { max, set } => {
                let number = value::parse_count(text).ok_or("not a whole number")?;
                let number = within(number, 0, u64::from(max))?;
                set(config, u32::try_from(number).ok().and_then(NonZeroU32::new));
            }
            Kind::Duration { min, max, set } => {
                let duration = value::parse_duration(text).ok_or("not a duration")?;
                set(config, within(duration, min, max)?);
            }
            Kind::Size {
                min,
                max,
                step,
                set,
            } => {
                let bytes = within(input::size(text).ok_or("not a size")?, min, max)?;
                if !bytes.is_multiple_of(step) {
                    return Err("not a valid multiple".into());
                }
                set(config, bytes);
            }
            Kind::Wait {
                auto: Some(auto),
                set,
                ..
            } if text.eq_ignore_ascii_case(AUTO) => {
                let wait = auto(config);
                set(config, wait);
            }
            Kind::Wait { set, .. } if text.eq_ignore_ascii_case("never") => set(config, None),
            Kind::Wait { max, set, .. } => {
                let duration = value::parse_duration(text).ok_or("not a duration")?;
                set(config, Some(within(duration, Duration::ZERO, max)?));
            }
            Kind::Founding { set } => set(config, parse_founding(text)?),
            Kind::Sync { set } => set(config, value::parse_sync(text)?),
            Kind::Word { words, set } => {
                let usual = value::usual_word(text);
                let index = words
                    .iter()
                    .position(|word| *word == text || *word == usual);
                set(config, index.ok_or("not one of these")?);
            }
            Kind::Address { set } => set(config, value::parse_address(text)?),
            Kind::OptionalAddress { .. } | Kind::Name { .. } if value::is_none(text) => {}
            Kind::Names { set } if value::is_none(text) => set(config, Vec::new()),
            Kind::OptionalAddress { set } => set(config, Some(value::parse_address(text)?)),
            Kind::Secret { set } if value::is_none(text) => set(config, None),
            Kind::Secret { set } => {
                let key = value::parse_key(text.as_bytes())
                    .ok_or_else(|| format!("not a key ({} bytes)", text.len()))?;
                set(config, Some(key));
            }
            Kind::RoundTrips { set } => set(
                config,
                items(text)
                    .map(parse_round_trip)
                    .collect::<Result<_, _>>()?,
            ),
            Kind::Name { set } => set(config, parse_name(text)?),
            Kind::Names { set } => set(
                config,
                items(text).map(parse_name).collect::<Result<_, _>>()?,
            ),
            Kind::Hosts { set } => set(
                config,
                items(text).map(parse_host).collect::<Result<_, _>>()?,
            ),
            Kind::Path { .. } if text.is_empty() => return Err("no path".into()),
            Kind::Path { set } => set(config, text.into()),
            Kind::OptionalPath { set } => set(config, (!text.is_empty()).then(|| text.into())),
            Kind::Paths { .. } if items(text).next().is_none() => return Err("no path".into()),
            Kind::Paths { set } => set(config, items(text).map(PathBuf::from).collect()),
            Kind::RingName { .. } if !RingParams::is_ring_name(text) => {
                return Err("not a valid ring name".into());
            }
            Kind::RingName { set } => set(config, text),
            Kind::Zone { set } => set(config, Zone::parse(text).ok_or("not a name of a zone")?),
            Kind::Users { set } => set(
                config,
                items(text).map(User::parse).collect::<Result<_, _>>()?,
            ),
        }
        Ok(())
    }
}

fn within<T: PartialOrd + Copy>(value: T, min: T, max: T) -> Result<T, String> {
    if value < min {
        return Err("too small".into());
    }
    if value > max {
        return Err("too large".into());
    }
    Ok(value)
}

fn parse_founding(text: &str) -> Result<FoundingRule, String> {
    Ok(match text.to_ascii_lowercase().as_str() {
        "all" => FoundingRule::All,
        "never" => FoundingRule::Never,
        "now" => FoundingRule::Now,
        _ => {
            let votes = value::parse_count(text).ok_or("not a whole number")?;
            FoundingRule::Votes(within(votes, 1, VOTES_MAX)? as usize)
        }
    })
}

fn parse_round_trip(text: &str) -> Result<(NodeName, Duration), String> {
    let (name, time) = text.split_once('=').ok_or("a name has no time")?;
    let time = value::parse_duration(time.trim()).ok_or("not a duration")?;
    Ok((
        parse_name(name.trim())?,
        within(time, Duration::ZERO, super::ROUND_TRIP_MAX)?,
    ))
}

fn parse_name(text: &str) -> Result<NodeName, String> {
    NodeName::parse(text).map_err(|error| error.why.to_owned())
}

/// Parses a host without a port, by the rules for the host of a node's name.
fn parse_host(text: &str) -> Result<String, String> {
    parse_name(&format!("{text}:1")).map(|name| name.host().to_owned())
}

pub(super) const REQUESTS_MAX: usize = 32_768;
const VOTES_MAX: u64 = 255;
