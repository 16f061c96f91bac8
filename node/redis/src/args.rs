//! Parses the arguments of commands.

use proto::limits::PATTERN_BYTES_MAX;
use proto::message::Expiry;
use storage::store::record::TIME_MS_MAX;

use super::outcome::whole_number;

/// The options of SET and GETEX.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Options {
    pub(super) expiry: Option<Expiry>,
    pub(super) only_if: Option<OnlyIf>,
    pub(super) returns_old: bool,
}

/// The condition of a SET.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum OnlyIf {
    Absent,
    Present,
    /// The value equals the word with this index.
    Equal(usize),
}

/// The words of a command, its name first.
#[derive(Clone, Copy, Debug)]
pub struct Args<'a> {
    /// The words.
    pub words: &'a [&'a [u8]],
    /// The time of the command.
    pub wall_ms: u64,
}

impl<'a> Args<'a> {
    /// A word; empty if there are not so many.
    #[must_use]
    pub fn word(&self, index: usize) -> &'a [u8] {
        self.words.get(index).copied().unwrap_or_default()
    }

    pub(super) fn is(&self, index: usize, text: &str) -> bool {
        self.word(index).eq_ignore_ascii_case(text.as_bytes())
    }

    pub(super) fn number(&self, index: usize) -> Result<i64, String> {
        whole_number(self.word(index)).ok_or_else(|| NOT_WHOLE.into())
    }

    /// A word that is a number, and not negative.
    pub(super) fn count(&self, index: usize) -> Result<usize, String> {
        let count = whole_number(self.word(index)).and_then(|it| it.try_into().ok());
        count.ok_or_else(|| "ERR value is out of range, must be positive".into())
    }

    pub(super) fn cursor(&self, index: usize) -> Result<u64, &'static str> {
        let text = str::from_utf8(self.word(index)).ok();
        text.and_then(|it| it.parse().ok())
            .ok_or("ERR invalid cursor")
    }

    /// A word that is the number of a database.
    pub fn database(&self, index: usize) -> Result<u8, String> {
        u8::try_from(self.number(index)?)
            .ok()
            .filter(|it| *it < proto::key::ALL_DATABASES)
            .ok_or_else(|| "ERR DB index is out of range".into())
    }

    /// The keys and the further arguments of EVAL.
    pub fn of_script(&self) -> Result<[&'a [&'a [u8]]; 2], String> {
        let count =
            usize::try_from(self.number(2)?).map_err(|_| "ERR Number of keys can't be negative")?;
        Ok(self.words[3..]
            .split_at_checked(count)
            .ok_or("ERR Number of keys can't be greater than number of args")?
            .into())
    }

    /// Checks that pairs follow from word `first` on.
    pub fn has_pairs(&self, first: usize) -> Result<(), String> {
        if (self.words.len() - first).is_multiple_of(2) {
            return Ok(());
        }
        Err(wrong_count(
            &String::from_utf8_lossy(self.word(0)).to_lowercase(),
        ))
    }

    /// Reads options from word `first` on. `name` is that of the command, for errors.
    pub(super) fn options(&self, first: usize, name: &str) -> Result<Options, String> {
        let syntax = || SYNTAX.to_owned();
        let mut options = Options::default();
        let mut index = first;
        let is_set = name == "set";
        // The option that sets the expiry. It may be repeated, and then the last one counts.
        let mut chosen = None;
        // The place of its time, its unit, and whether it is relative.
        let mut time = None;
        while index < self.words.len() {
            let option = self.word(index).to_ascii_uppercase();
            let is_free = chosen.as_ref().is_none_or(|chosen| *chosen == option);
            match option.as_slice() {
                b"EX" | b"PX" | b"EXAT" | b"PXAT" if is_free => {
                    index += 1;
                    let unit_ms = if option.starts_with(b"E") { 1000 } else { 1 };
                    time = Some((index, unit_ms, !option.ends_with(b"AT")));
                    chosen = Some(option);
                }
                b"KEEPTTL" if is_set && is_free => {
                    (options.expiry, chosen) = (Some(Expiry::Keep), Some(option));
                }
                b"PERSIST" if !is_set && is_free => {
                    (options.expiry, chosen) = (Some(Expiry::Never), Some(option));
                }
                b"NX" if is_set && matches!(options.only_if, None | Some(OnlyIf::Absent)) => {
                    options.only_if = Some(OnlyIf::Absent);
                }
                b"XX" if is_set && matches!(options.only_if, None | Some(OnlyIf::Present)) => {
                    options.only_if = Some(OnlyIf::Present);
                }
                b"IFEQ" if is_set && options.only_if.is_none() && index + 1 < self.words.len() => {
                    index += 1;
                    options.only_if = Some(OnlyIf::Equal(index));
                }
                b"GET" if is_set => options.returns_old = true,
                _ => return Err(syntax()),
            }
            index += 1;
        }
        if let Some((index, unit_ms, is_relative)) = time {
            options.expiry = Some(self.expiry(index, unit_ms, is_relative, name)?);
        }
        Ok(options)
    }

    /// Reads a time: an expiry that has to lie in the future.
    pub(super) fn expiry(
        &self,
        index: usize,
        unit_ms: i64,
        is_relative: bool,
        name: &str,
    ) -> Result<Expiry, String> {
        if index >= self.words.len() {
            return Err(SYNTAX.to_owned());
        }
        let time = self.time(index, unit_ms, is_relative, name)?;
        time.ok_or_else(|| invalid_time(name))
    }

    /// Reads a time; `None` if it is not positive. As with Redis, the milliseconds since 1970 have
    /// to fit into an `i64`.
    pub(super) fn time(
        &self,
        index: usize,
        unit_ms: i64,
        is_relative: bool,
        name: &str,
    ) -> Result<Option<Expiry>, String> {
        let start_ms = if is_relative { self.wall_ms } else { 0 };
        let ms = self.number(index)?.checked_mul(unit_ms);
        let ms = ms.filter(|ms| ms.checked_add_unsigned(start_ms).is_some());
        let ms = ms.ok_or_else(|| invalid_time(name))?;
        let expiry = if is_relative {
            Expiry::After
        } else {
            Expiry::At
        };
        Ok((ms > 0).then(|| expiry(ms.unsigned_abs().min(TIME_MS_MAX))))
    }

    /// A word that is a pattern for names.
    pub fn pattern(&self, index: usize) -> Result<Vec<u8>, String> {
        let pattern = self.word(index);
        if pattern.len() > PATTERN_BYTES_MAX {
            let text = format!("ERR a pattern has at most {PATTERN_BYTES_MAX} bytes");
            return Err(text);
        }
        Ok(pattern.to_vec())
    }
}

fn invalid_time(name: &str) -> String {
    format!("ERR invalid expire time in '{name}' command")
}

/// The error for a command with too few or too many words.
#[must_use]
pub fn wrong_count(name: &str) -> String {
    format!("ERR wrong number of arguments for '{name}' command")
}

/// The error for a word that is no whole number.
pub const NOT_WHOLE: &str = "ERR value is not an integer or out of range";
pub(super) const SYNTAX: &str = "ERR syntax error";
