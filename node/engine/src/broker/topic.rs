//! The things that a client can subscribe to.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::ops::Bound;

use proto::key::Key;
use proto::limits::{NAME_BYTES_MAX, PATTERN_BYTES_MAX};

use redis_commands::glob;

/// A sign for the kind of topic, then its name.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Topic(Vec<u8>);

impl Topic {
    /// The sign of a channel.
    pub const CHANNEL: u8 = b'c';
    /// The sign of a pattern for channels.
    pub const PATTERN: u8 = b'p';
    /// The sign of a channel of SSUBSCRIBE.
    pub const SHARD: u8 = b's';
    /// The most topics of one client. A broker takes twice as many from each shard.
    pub const PER_SHARD_MAX: usize = 100_000;

    /// A topic, or the error for a name that is too long.
    pub fn new(sign: u8, name: &[u8]) -> Result<Self, String> {
        let (what, max) = if sign == Self::PATTERN {
            ("pattern", PATTERN_BYTES_MAX)
        } else {
            ("channel", NAME_BYTES_MAX)
        };
        if name.len() > max {
            return Err(format!("ERR a {what} has at most {max} bytes"));
        }
        Ok(Self([&[sign], name].concat()))
    }

    /// The channel of PUBLISH or SPUBLISH.
    pub fn of_command(command: &[u8], name: &[u8]) -> Result<Self, String> {
        Self::new(
            if command.eq_ignore_ascii_case(b"publish") {
                Self::CHANNEL
            } else {
                Self::SHARD
            },
            name,
        )
    }

    /// The changes of a key.
    #[must_use]
    pub fn of_key(key: &Key) -> Self {
        Self([b"k", &key.as_bytes()[..]].concat())
    }

    /// The topic in a message.
    #[must_use]
    pub fn from_bytes(bytes: &[u8]) -> Self {
        Self(bytes.to_vec())
    }

    /// The sign and the name.
    #[must_use]
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The sign.
    #[must_use]
    pub fn sign(&self) -> u8 {
        self.0.first().copied().unwrap_or(0)
    }

    /// The name.
    #[must_use]
    pub fn name(&self) -> &[u8] {
        self.0.get(1..).unwrap_or_default()
    }

    /// The key whose server is the broker.
    #[must_use]
    pub fn home(&self) -> Key {
        self.0
            .strip_prefix(b"k")
            .and_then(|it| it.try_into().ok())
            .map_or(super::HUB, Key::from_bytes)
    }
}

impl Borrow<[u8]> for Topic {
    fn borrow(&self) -> &[u8] {
        &self.0
    }
}

/// Something for each of several topics.
#[derive(Debug, Default)]
pub struct Topics<T>(pub BTreeMap<Topic, T>);

impl<T> Topics<T> {
    /// The topics that get a message of `topic`: that one, then the patterns.
    pub fn matching<'a>(&'a self, topic: &'a [u8]) -> impl Iterator<Item = (&'a Topic, &'a T)> {
        self.matching_by(topic, |pattern, name| Some(glob::matches(pattern, name)))
    }

    /// Like [`Topics::matching`], but it ends when `matches` gives no answer.
    pub(super) fn matching_by<'a>(
        &'a self,
        topic: &'a [u8],
        mut matches: impl FnMut(&[u8], &[u8]) -> Option<bool>,
    ) -> impl Iterator<Item = (&'a Topic, &'a T)> {
        let channel = topic.strip_prefix(&[Topic::CHANNEL]);
        let patterns = self
            .with_sign(Topic::PATTERN)
            .map_while(move |entry| {
                let (pattern, name) = (entry.0.name(), channel?);
                let is_match = matches(pattern, name)? && name.is_empty() == pattern.is_empty();
                Some(is_match.then_some(entry))
            })
            .flatten();
        self.0.get_key_value(topic).into_iter().chain(patterns)
    }

    /// The topics of one kind.
    pub fn with_sign(&self, sign: u8) -> impl Iterator<Item = (&Topic, &T)> {
        self.0.range::<[u8], _>((
            Bound::Included(&[sign][..]),
            Bound::Excluded(&[sign + 1][..]),
        ))
    }
}
