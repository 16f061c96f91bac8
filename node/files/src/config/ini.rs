//! Splits INI text into sections and settings, each with its line number.
//!
//! `;` and `#` begin a comment at the start of a line or after a blank, but not between quotes.
//! There are no escapes and no continuation lines.

#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects
    )
)]

/// A line that is neither blank nor a comment.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Line<'a> {
    /// Counted from 1.
    pub(super) number: usize,
    pub(super) item: Item<'a>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Item<'a> {
    /// `[name]`
    Section(&'a str),
    /// `key = value`
    Setting {
        key: &'a str,
        value: Value<'a>,
    },
    Unreadable(&'a str),
}

/// The rest of a line after its first `=`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Value<'a>(&'a str);

impl<'a> Value<'a> {
    /// The value without comment and quotes.
    pub(super) fn single(self) -> &'a str {
        unquote(uncomment(self.0, false))
    }

    /// The comment behind the value, with its mark.
    pub(super) fn comment(self) -> &'a str {
        self.0.split_at(uncomment(self.0, false).len()).1
    }

    /// The value of a list. `a; b` may be meant as two items, so it stays whole and is refused.
    pub(super) fn list(self) -> &'a str {
        unquote(uncomment(self.0, true))
    }

    /// The value with anything that looks like a comment. Only double quotes are removed.
    pub(super) fn literal(self) -> &'a str {
        let text = self.0.trim();
        between(text, ('"', '"')).unwrap_or(text)
    }
}

pub(super) fn scan(text: &str) -> impl Iterator<Item = Line<'_>> {
    let numbered = text.lines().zip(1..);
    numbered.filter_map(|(line, number)| {
        let line = line.trim();
        let is_comment = line.starts_with([';', '#']);
        (!line.is_empty() && !is_comment).then(|| Line {
            number,
            item: parse(line),
        })
    })
}

/// The non-empty parts of a list that is separated by commas.
pub(super) fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(unquote).filter(|item| !item.is_empty())
}

/// Removes blanks and one pair of quotes around `text`.
pub(super) fn unquote(text: &str) -> &str {
    let text = text.trim();
    let inside = |pair: (char, char)| between(text, pair).filter(|it| !it.contains(pair.1));
    QUOTES.into_iter().find_map(inside).unwrap_or(text).trim()
}

fn parse(line: &str) -> Item<'_> {
    if let Some(section) = between(uncomment(line, false).trim(), ('[', ']')) {
        return Item::Section(section.trim());
    }
    match line.split_once('=') {
        Some((key, value)) if key.split_whitespace().count() == 1 => Item::Setting {
            key: key.trim(),
            value: Value(value),
        },
        _ => Item::Unreadable(line),
    }
}

fn uncomment(text: &str, is_list: bool) -> &str {
    let mut closing = None;
    for (at, letter) in text.char_indices() {
        let (before, rest) = text.split_at(at);
        if closing.is_some() {
            closing = closing.filter(|closing| *closing != letter);
        } else if let Some((_, close)) = QUOTES.iter().find(|(open, _)| *open == letter) {
            // An apostrophe within a name opens no quote.
            let is_first = matches!(before.trim_end().chars().next_back(), None | Some(','));
            closing = is_first.then_some(*close);
        } else if matches!(letter, ';' | '#') {
            let ends_value =
                !is_list && letter == ';' && rest.chars().nth(1).is_none_or(char::is_whitespace);
            if ends_value || before.ends_with(char::is_whitespace) {
                return before;
            }
        }
    }
    text
}

fn between(text: &str, (open, close): (char, char)) -> Option<&str> {
    text.strip_prefix(open)?.strip_suffix(close)
}

const QUOTES: [(char, char); 4] = [('"', '"'), ('\'', '\''), ('“', '”'), ('‘', '’')];
