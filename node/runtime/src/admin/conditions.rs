//! The preconditions of a request: `If-Match` and `If-None-Match` of RFC 9110, section 13. Values
//! have no date and no ranges, so the other conditions of that section do not apply.

use axum::http::{HeaderMap, HeaderName, header};
use proto::message::Condition;
use proto::version::Version;

use super::{Refusal, bad};

/// Both headers. In all methods, `current` is the version of the key's value, if it has one.
pub(super) struct Conditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

enum Tags {
    Any,
    /// Without the tags that no value can have.
    List(Vec<Version>),
    /// Matches nothing.
    Malformed,
}

impl Conditions {
    pub(super) fn of_read(headers: &HeaderMap) -> Self {
        Self {
            if_match: Tags::of(headers, &header::IF_MATCH),
            if_none_match: Tags::of(headers, &header::IF_NONE_MATCH),
        }
    }

    /// Refuses malformed headers: the write might replace a value that the client wants to keep.
    pub(super) fn of_write(headers: &HeaderMap) -> Result<Self, Refusal> {
        let conditions = Self::of_read(headers);
        match (&conditions.if_match, &conditions.if_none_match) {
            (Some(Tags::Malformed), _) | (_, Some(Tags::Malformed)) => Err(bad(
                "If-Match and If-None-Match take * or a list of ETags, each in double quotes",
            )),
            _ => Ok(conditions),
        }
    }

    /// Adds the condition that the key has no value.
    pub(super) fn and_absent(self) -> Self {
        Self {
            if_none_match: Some(Tags::Any),
            ..self
        }
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.if_match.is_none() && self.if_none_match.is_none()
    }

    /// Whether `If-Match` holds.
    pub(super) fn is_expected(&self, current: Option<Version>) -> bool {
        self.if_match.as_ref().is_none_or(|tags| tags.has(current))
    }

    /// Whether both headers hold.
    pub(super) fn hold(&self, current: Option<Version>) -> bool {
        let is_excluded = |tags: &Tags| tags.has(current);
        self.is_expected(current) && !self.if_none_match.as_ref().is_some_and(is_excluded)
    }

    /// A condition that an owner can check, and that holds only if the headers do. For a single
    /// header with `*`, or `If-Match` with one tag, it is the same as the header.
    pub(super) fn guess(&self) -> (Condition, Version) {
        // No value has the default version.
        let never = Version::default();
        match (&self.if_match, &self.if_none_match) {
            (None, _) => exactly(None),
            (Some(Tags::Any), None) => (Condition::IsPresent, never),
            (Some(Tags::List(versions)), None) => {
                exactly(versions.first().copied().or(Some(never)))
            }
            (Some(_), _) => exactly(Some(never)),
        }
    }
}

/// The condition that the key is still as it was found.
pub(super) fn exactly(current: Option<Version>) -> (Condition, Version) {
    match current {
        Some(version) => (Condition::HasVersion, version),
        None => (Condition::IsAbsent, Version::default()),
    }
}

impl Tags {
    /// The tags in all lines of a header, if the request has it.
    fn of(headers: &HeaderMap, name: &HeaderName) -> Option<Self> {
        let lines = headers.get_all(name).iter();
        let lines: Vec<_> = lines
            .map(|line| String::from_utf8_lossy(line.as_bytes()))
            .collect();
        let takes_weak = name == header::IF_NONE_MATCH;
        match &*lines.join(",") {
            _ if lines.is_empty() => None,
            "*" => Some(Self::Any),
            "" => Some(Self::Malformed),
            list => Some(versions(list, takes_weak).map_or(Self::Malformed, Self::List)),
        }
    }

    fn has(&self, current: Option<Version>) -> bool {
        current.is_some_and(|current| match self {
            Self::Any => true,
            Self::List(versions) => versions.contains(&current),
            Self::Malformed => false,
        })
    }
}

/// The versions in a list of tags, unless it is malformed. A tag may contain commas.
fn versions(mut list: &str, takes_weak: bool) -> Option<Vec<Version>> {
    let mut versions = Vec::new();
    loop {
        list = list.trim_start_matches([' ', '\t', ',']);
        if list.is_empty() {
            return Some(versions);
        }
        let weak = list.strip_prefix("W/");
        let (tag, rest) = weak.unwrap_or(list).strip_prefix('"')?.split_once('"')?;
        if takes_weak || weak.is_none() {
            versions.extend(Version::parse(tag).filter(|version| version.to_string() == tag));
        }
        list = rest;
    }
}
