//! Merges the layers of a configuration: defaults < file < environment < flags.
//!
//! Each value carries the place where it was set, so that a merged value still knows its file and
//! line. Unknown, misplaced and repeated keys are reported here, because the place is known here.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use super::error::{ConfigError, ERRORS_MAX};
use super::ini::{self, Item, Value};
use super::keys::{self, Key, Kind, Section};
use super::nearest::nearest;
use super::paths::Paths;
use super::users::User;
use super::{Config, dialects, value};

/// A setting from the command line.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Flag {
    key: String,
    value: String,
    at: String,
}

impl Flag {
    /// A flag for one key, such as `--api-address` for `api_address`.
    #[must_use]
    pub fn named(key: &str, value: &str) -> Self {
        let at = format!("flag --{}", key.replace('_', "-"));
        Self {
            key: key.into(),
            value: value.into(),
            at,
        }
    }

    /// `--set key=value`; `None` if there is no equals sign.
    #[must_use]
    pub fn set(assignment: &str) -> Option<Self> {
        let (key, value) = assignment.split_once('=')?;
        let (key, value) = (keys::normalised(key.trim()), value.trim().to_owned());
        Some(Self {
            key,
            value,
            at: "flag --set".into(),
        })
    }

    #[must_use]
    pub fn key(&self) -> &str {
        &self.key
    }

    #[must_use]
    pub fn value(&self) -> &str {
        &self.value
    }
}

/// A value of the merged configuration.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Setting {
    /// The value as written. Relative paths in a file are already joined to the file's folder.
    pub(super) text: String,
    /// File and line, variable or flag, or [`BY_DEFAULT`].
    pub(super) at: String,
    /// Why the path cannot be used. Like `notes`, it counts only if no later layer sets the key.
    pub(super) fault: Option<String>,
    pub(super) notes: Vec<String>,
}

impl Setting {
    pub(super) fn new(text: &str, at: String) -> Self {
        Self {
            text: text.into(),
            at,
            fault: None,
            notes: Vec::new(),
        }
    }

    fn by_default(key: &Key) -> Self {
        Self::new(key.default.unwrap_or_default(), BY_DEFAULT.into())
    }

    pub(super) fn is_auto(&self) -> bool {
        self.text.eq_ignore_ascii_case(super::AUTO)
    }

    pub(super) fn is_default(&self) -> bool {
        self.at == BY_DEFAULT
    }
}

/// The settings of one layer or of several merged ones, by key. A key that is not set is missing.
pub type Settings = BTreeMap<&'static str, Setting>;

/// The layers that were read so far.
pub(super) struct Merged {
    pub(super) settings: Settings,
    pub(super) notes: Vec<String>,
    pub(super) errors: Vec<ConfigError>,
}

/// Merges all layers. Fails only if the file cannot be read; other errors are collected.
pub(super) fn merge(
    file: Option<&Path>,
    environment: impl IntoIterator<Item = (String, String)>,
    flags: &[Flag],
) -> Result<Merged, ConfigError> {
    let mut merged = Merged::of_defaults();
    if let Some(path) = file {
        let text = input::text(path).map_err(|error| ConfigError::Unreadable {
            file: path.into(),
            why: error.to_string(),
        })?;
        merged.add_file(path, &text);
    }
    let variables = environment.into_iter().filter_map(variable);
    for Flag { key, value, at } in variables.chain(flags.iter().cloned()) {
        match find(&key, &at) {
            Ok(key) => merged.set(key, Path::new(""), (ini::unquote(&value), &value), at),
            Err(error) => merged.errors.push(error),
        }
    }
    Ok(merged)
}

impl Merged {
    pub(super) fn of_defaults() -> Self {
        let with_default = keys::KEYS.iter().filter(|key| !key.is_required());
        let defaults = with_default.map(|key| (key.name, Setting::by_default(key)));
        Self {
            settings: defaults.collect(),
            notes: Vec::new(),
            errors: Vec::new(),
        }
    }

    fn add_file(&mut self, path: &Path, text: &str) {
        let folder = path.parent().unwrap_or(Path::new(""));
        let mut first_lines = BTreeMap::new();
        let mut bootstrap_nodes = Vec::new();
        let mut section = Some(Section::Global);
        for line in ini::scan(text) {
            if self.errors.len() > ERRORS_MAX {
                return;
            }
            let at = format!("{}:{}", path.display(), line.number);
            match (line.item, section) {
                (Item::Section(name), _) => {
                    let entered = dialects::section(&keys::normalised(name), &at);
                    section = self.collect(entered).flatten();
                }
                (Item::Unreadable(text), _) if section.is_some() || text.starts_with('[') => {
                    self.errors.push(ConfigError::Syntax { at });
                }
                (Item::Setting { key, value }, Some(section)) => {
                    let name = keys::normalised(key);
                    if dialects::is_bootstrap_node(&name) {
                        bootstrap_nodes.push((value.list(), at));
                    } else if let Some(key) = self.key_in(section, &name, &at) {
                        match first_lines.insert(key.name, line.number) {
                            None => self.set(key, folder, (meant(key, value), value.literal()), at),
                            Some(first_line) => self.errors.push(ConfigError::Repeated {
                                at,
                                key: key.name,
                                first_line,
                            }),
                        }
                    }
                }
                // Other modules have their own keys, and may have their own syntax.
                (Item::Unreadable(_) | Item::Setting { .. }, _) => {}
            }
        }
        for (names, at) in bootstrap_nodes {
            self.add_bootstrappers(names, at);
        }
    }

    /// The key called `name`; `None` if it is unknown or has no effect.
    fn key_in(&mut self, section: Section, name: &str, at: &str) -> Option<&'static Key> {
        if let Some(why) = dialects::without_effect(name) {
            if self.notes.len() < ERRORS_MAX {
                self.notes
                    .push(format!("{at}: `{name}` has no effect: {why}"));
            }
            return None;
        }
        let key = self.collect(find(name, at))?;
        if key.section != section && (key.section, section) != (Section::Global, Section::Dht) {
            self.errors.push(ConfigError::Misplaced {
                at: at.into(),
                key: key.name,
                place: key.section.place(),
            });
        }
        Some(key)
    }

    fn add_bootstrappers(&mut self, names: &str, at: String) {
        let key = keys::find("bootstrapper").expect("a key of the table");
        let added = Setting::new(names, at);
        let checked = key.apply(&mut Config::blank(), &added);
        if self.collect(checked).is_none() || value::is_none(names) {
            return;
        }
        match self.settings.get_mut(key.name) {
            Some(list) if !value::is_none(&list.text) => list.text.extend([", ", names]),
            _ => drop(self.settings.insert(key.name, added)),
        }
    }

    /// Overrides the layers below. [`Paths`] explains the parameters.
    pub(super) fn set(
        &mut self,
        key: &Key,
        folder: &Path,
        (meant, literal): (&str, &str),
        at: String,
    ) {
        let mut setting = Setting::new(meant, at);
        if let Kind::Path { .. } | Kind::OptionalPath { .. } | Kind::Paths { .. } = key.kind {
            let paths = Paths {
                key,
                folder,
                meant,
                literal,
            };
            let mut notes = Vec::new();
            match paths.resolve(&mut notes) {
                Ok(text) => setting.text = text,
                Err(why) => setting.fault = Some(why),
            }
            let placed = |note| format!("{}: {}: {note}", setting.at, key.name);
            setting.notes = notes.into_iter().map(placed).collect();
        }
        self.settings.insert(key.name, setting);
    }

    fn collect<T>(&mut self, result: Result<T, ConfigError>) -> Option<T> {
        result.map_err(|error| self.errors.push(error)).ok()
    }
}

pub(super) fn meant<'a>(key: &Key, value: Value<'a>) -> &'a str {
    let are_users = |text| ini::items(text).all(|user| User::parse(user).is_ok());
    match key.kind {
        // A key may have the letters of comments and quotes. It must never become blank.
        Kind::Secret { .. }
            if value::parse_key(value.single().as_bytes()).is_none()
                && (value.literal().len() == 32 || value.literal().starts_with([';', '#'])) =>
        {
            up_to_comment(value.literal())
        }
        // `#secret` may be a password. As a comment it would leave the node without one.
        Kind::Users { .. }
            if value.list().is_empty() && value.literal().starts_with([';', '#']) =>
        {
            up_to_comment(value.literal())
        }
        // The name of a user may look like the start of a comment.
        Kind::Users { .. } if !are_users(value.list()) => up_to_comment(value.literal()),
        Kind::Users { .. } | Kind::Names { .. } | Kind::Hosts { .. } | Kind::Paths { .. } => {
            value.list()
        }
        _ => value.single(),
    }
}

/// Drops the words of an unmistakable comment. Its mark stays, so that the rest is never blank.
fn up_to_comment(text: &str) -> &str {
    let mut ends = text.match_indices([';', '#']).map(|(at, _)| at + 1);
    let end = ends.find(|end| text[*end..].starts_with(char::is_whitespace));
    &text[..end.unwrap_or(text.len())]
}

fn find(name: &str, at: &str) -> Result<&'static Key, ConfigError> {
    keys::find(name).ok_or_else(|| {
        let name = keys::first_word(name);
        let near = nearest(name, keys::KEYS.iter().map(|key| key.name));
        let hint = match (dialects::address_key(name), near) {
            (Some(own), _) => format!("; write `{own} = HOST:PORT` in its place"),
            (None, Some(near)) => format!("; did you mean `{near}`?"),
            (None, None) => "; `chordite serve --help-config` lists all keys".to_owned(),
        };
        ConfigError::UnknownKey {
            at: at.into(),
            key: name.into(),
            hint,
        }
    })
}

/// Reads a variable with our prefix. One that names no key is ignored, because Kubernetes sets
/// `CHORDITE_PORT_…` for a service called chordite; one that looks like a misspelt key is an error.
fn variable((variable, value): (String, String)) -> Option<Flag> {
    let key = variable
        .strip_prefix(ENVIRONMENT_PREFIX)?
        .to_ascii_lowercase();
    nearest(&key, keys::KEYS.iter().map(|key| key.name))?;
    let at = format!("environment variable {variable}");
    Some(Flag { key, value, at })
}

pub(super) fn missing(key: &'static Key, file: Option<&Path>) -> ConfigError {
    let at = file.map_or_else(|| PathBuf::from("configuration"), Path::to_path_buf);
    ConfigError::Missing {
        at: at.display().to_string(),
        key: key.name,
        doc: key.doc,
        place: key.section.place(),
        variable: key.variable(),
    }
}

/// The environment variable of a key is this prefix and the key in capitals.
pub const ENVIRONMENT_PREFIX: &str = "CHORDITE_";

/// The place of a value that no layer sets.
const BY_DEFAULT: &str = "default";
