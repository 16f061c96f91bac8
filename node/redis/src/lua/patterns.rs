//! Counts the steps of a search with a Lua pattern before Lua does it. Lua's own matcher cannot be
//! interrupted, may take exponential time, and has no limit on its stack.

/// The steps of the function `how` of the string library, unless they are too many. `start` is its
/// third argument.
pub(super) fn steps(
    text: &[u8],
    pattern: &[u8],
    start: isize,
    how: &str,
    replacement_bytes: usize,
) -> Option<usize> {
    let finds_all = how.starts_with('g');
    let mut at = match start {
        _ if finds_all => 0,
        ..0 => text.len().saturating_add_signed(start),
        _ => text.len().min(start.unsigned_abs().saturating_sub(1)),
    };
    let parsed = pattern.split(|byte| *byte == 0).next().unwrap_or_default();
    if how == "plain" || how == "find" && !parsed.iter().any(|it| b"^$*+?.([%-".contains(it)) {
        let steps = (text.len() - at).saturating_sub(pattern.len()) * pattern.len() / 128;
        return (steps < STEPS_MAX).then_some(steps);
    }
    let anchored = parsed.strip_prefix(b"^").filter(|_| how != "gmatch");
    let mut search = Search {
        text,
        items: parse(anchored.unwrap_or(parsed)),
        captures: [[0; 2]; 9],
        steps: 0,
    };
    if search
        .items
        .iter()
        .filter(|it| !matches!(it, Item::Class(_, 0)))
        .count()
        > DEPTH_MAX
        || parsed.len() > BYTES_MAX
    {
        return None;
    }
    while at <= text.len() && search.steps < STEPS_MAX {
        let end = search.end_of(0, at);
        search.steps += end.map_or(0, |_| replacement_bytes);
        if anchored.is_some() || end.is_some() && !finds_all {
            break;
        }
        at = end.unwrap_or(0).max(at + 1);
    }
    (search.steps < STEPS_MAX).then_some(search.steps)
}

#[derive(Clone, Copy)]
enum Item<'p> {
    /// One byte of a class, and the sign after it or 0.
    Class(&'p [u8], u8),
    /// The start (0) or the end (1) of the capture with this number.
    Capture(usize, usize),
    Repetition(usize),
    Balanced(u8, u8),
    Frontier(&'p [u8]),
    End,
}

/// A malformed pattern may give any items, because Lua stops at the mistake.
fn parse(mut rest: &[u8]) -> Vec<Item<'_>> {
    let (mut items, mut open, mut captures) = (Vec::new(), Vec::new(), 0);
    while !rest.is_empty() && items.len() <= BYTES_MAX {
        let (item, bytes) = match *rest {
            [b'(', ..] => {
                open.push(captures);
                captures += 1;
                (Item::Capture(captures - 1, 0), 1)
            }
            [b')', ..] => (Item::Capture(open.pop().unwrap_or(0), 1), 1),
            [b'$'] => (Item::End, 1),
            [b'%', b'b', first, last, ..] => (Item::Balanced(first, last), 4),
            [b'%', b'f', b'[', ..] => {
                let set = class(&rest[2..]);
                (Item::Frontier(set), 2 + set.len())
            }
            [b'%', digit @ b'1'..=b'9', ..] => (Item::Repetition(usize::from(digit - b'1')), 2),
            _ => {
                let class = class(rest);
                let sign = rest.get(class.len()).filter(|it| b"*+-?".contains(it));
                (
                    Item::Class(class, sign.copied().unwrap_or(0)),
                    class.len() + usize::from(sign.is_some()),
                )
            }
        };
        items.push(item);
        rest = &rest[bytes..];
    }
    items
}

/// The class at the start of a pattern.
fn class(pattern: &[u8]) -> &[u8] {
    let width = |at: usize| 1 + usize::from(pattern.get(at) == Some(&b'%'));
    let mut end = width(0);
    if pattern[0] == b'[' {
        end += usize::from(pattern.get(1) == Some(&b'^'));
        end += width(end);
        while pattern.get(end).is_some_and(|it| *it != b']') {
            end += width(end);
        }
        end += 1;
    }
    &pattern[..end.min(pattern.len())]
}

fn contains(class: &[u8], byte: u8) -> bool {
    match class {
        b"." => true,
        [b'[', b'^', set @ .., b']'] => !is_in_set(set, byte),
        [b'[', set @ .., b']'] => is_in_set(set, byte),
        _ => is_in_set(class, byte),
    }
}

fn is_in_set(mut set: &[u8], byte: u8) -> bool {
    loop {
        let (is_in, bytes) = match *set {
            [] => return false,
            [b'%', letter, ..] => (is_of_letter(letter, byte), 2),
            [first, b'-', last, ..] => ((first..=last).contains(&byte), 3),
            [one, ..] => (one == byte, 1),
        };
        if is_in {
            return true;
        }
        set = &set[bytes..];
    }
}

fn is_of_letter(letter: u8, byte: u8) -> bool {
    letter.is_ascii_uppercase()
        != match letter.to_ascii_lowercase() {
            b'a' => byte.is_ascii_alphabetic(),
            b'c' => byte.is_ascii_control(),
            b'd' => byte.is_ascii_digit(),
            b'l' => byte.is_ascii_lowercase(),
            b'p' => byte.is_ascii_punctuation(),
            b's' => matches!(byte, b' ' | 9..=13),
            b'u' => byte.is_ascii_uppercase(),
            b'w' => byte.is_ascii_alphanumeric(),
            b'x' => byte.is_ascii_hexdigit(),
            b'z' => byte == 0,
            _ => return letter == byte,
        }
}

struct Search<'a> {
    text: &'a [u8],
    items: Vec<Item<'a>>,
    captures: [[usize; 2]; 9],
    steps: usize,
}

impl Search<'_> {
    /// The end of the match of the items from `first` on. Out of steps, everything matches.
    fn end_of(&mut self, first: usize, mut at: usize) -> Option<usize> {
        for next in first..self.items.len() {
            self.steps += 1;
            if self.steps >= STEPS_MAX {
                break;
            }
            let rest = &self.text[at..];
            at += match self.items[next] {
                Item::Class(class, 0) => self.has(class, at).then_some(1)?,
                Item::Class(class, b'-') => loop {
                    if let Some(end) = self.end_of(next + 1, at) {
                        return Some(end);
                    }
                    at += self.has(class, at).then_some(1)?;
                },
                Item::Class(class, sign) => {
                    let most = (at..)
                        .take(if sign == b'?' { 1 } else { rest.len() })
                        .take_while(|at| self.has(class, *at))
                        .count();
                    return (usize::from(sign == b'+')..=most)
                        .rev()
                        .find_map(|count| self.end_of(next + 1, at + count));
                }
                Item::Capture(number, side) => {
                    if let Some(bounds) = self.captures.get_mut(number) {
                        bounds[side] = at;
                    }
                    0
                }
                Item::Repetition(number) => {
                    // In Lua the capture of a position never matches again, so that pattern is refused.
                    let [start, end] = self.captures[number];
                    self.steps += if start < end { (end - start) / 16 } else if self.items.windows(2).any(|it| matches!(it, [Item::Capture(one, 0), Item::Capture(_, 1)] if *one == number)) { STEPS_MAX } else { self.items.len() };
                    self.text
                        .get(start..end)
                        .filter(|it| rest.starts_with(it))?
                        .len()
                }
                Item::Balanced(open, close) => {
                    let mut depth = 1;
                    2 + rest.strip_prefix(&[open])?.iter().position(|byte| {
                        self.steps += 1;
                        depth += if *byte == close {
                            -1
                        } else {
                            i32::from(*byte == open)
                        };
                        depth == 0
                    })?
                }
                Item::Frontier(set) => {
                    self.steps += set.len();
                    let [before, after] = [self.text[..at].last(), rest.first()]
                        .map(|it| contains(set, it.copied().unwrap_or(0)));
                    (after && !before).then_some(0)?
                }
                Item::End => rest.is_empty().then_some(0)?,
            };
        }
        Some(at)
    }

    fn has(&mut self, class: &[u8], at: usize) -> bool {
        self.steps += 1 + class.len() / 4;
        self.steps < STEPS_MAX && self.text.get(at).is_some_and(|byte| contains(class, *byte))
    }
}

const STEPS_MAX: usize = 8_000_000;
/// Most items for which the matcher recurses.
const DEPTH_MAX: usize = 200;
const BYTES_MAX: usize = 16 * 1024;
