//! Reads and changes single settings in the text of a configuration. All other lines stay as they are.

use super::ini::{self, Item, Value};
use super::keys::{self, Key, Section};
use super::{dialects, layers};

/// The value of a key as the node reads it, if the text sets it.
#[must_use]
pub fn value<'a>(text: &'a str, name: &str) -> Option<&'a str> {
    let key = keys::find(name)?;
    let (_, value) = *lines_of(text, key).first()?;
    Some(layers::meant(key, value))
}

/// The entries of a list.
pub fn items(value: &str) -> impl Iterator<Item = &str> {
    ini::items(value)
}

/// The text in which `key` has this value. A comment behind the old value stays.
#[must_use]
pub fn with(text: &str, key: &Key, value: &str) -> String {
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    let line = format!("{} = {value}", key.name);
    match &lines_of(text, key)[..] {
        [(_, old)] if layers::meant(key, *old) == value => return text.to_owned(),
        [(first, old), further @ ..] => {
            // The value of a secret may look like a comment.
            let has_comment = layers::meant(key, *old) == old.single() && !value.is_empty();
            let comment = if has_comment { old.comment() } else { "" };
            lines[*first] = format!("{line} {comment}").trim_end().to_owned();
            for (index, _) in further.iter().rev() {
                lines.remove(*index);
            }
        }
        [] => {
            let last = own_lines(text)
                .filter(|(section, ..)| *section == key.section)
                .last();
            let title = Section::NAMED
                .into_iter()
                .find(|(_, it)| *it == key.section);
            match (last, title) {
                (Some((_, index, _)), _) => lines.insert(index + 1, line),
                (None, Some((title, _))) => lines.push(format!("\n[{title}]\n{line}")),
                (None, None) => lines.insert(0, line),
            }
        }
    }
    lines.join("\n") + "\n"
}

/// The indices and values of the lines that set `key`, or add to it.
fn lines_of<'a>(text: &'a str, key: &Key) -> Vec<(usize, Value<'a>)> {
    let is_key = |name: &str| {
        name == key.name || key.name == "bootstrapper" && dialects::is_bootstrap_node(name)
    };
    own_lines(text)
        .filter_map(|(_, index, item)| match item {
            Item::Setting { key, value } if is_key(&keys::normalised(key)) => Some((index, value)),
            _ => None,
        })
        .collect()
}

/// The lines outside the sections of other modules, each with its section and index.
fn own_lines(text: &str) -> impl Iterator<Item = (Section, usize, Item<'_>)> {
    let mut section = Some(Section::Global);
    ini::scan(text).filter_map(move |line| {
        if let Item::Section(name) = line.item {
            section = dialects::section(&keys::normalised(name), "")
                .ok()
                .flatten();
        }
        Some((section?, line.number - 1, line.item))
    })
}
