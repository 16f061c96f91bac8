//! The broker's side of one lease: the topics of a shard, and the count of the pushes for it.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::peer::NodeName;
use redis_commands::bulks::{self, Bulks};

use super::lease::{LEASE_TIME, is_between};
use super::{Topic, Topics};

/// The host and the shard that have a lease.
pub(super) type Holder = (NodeName, u8);

#[derive(Debug, Default)]
pub(super) struct Granted {
    /// The tokens of the request that began the lease, and of the latest one.
    pub(super) first_token: u64,
    pub(super) token: u64,
    pub(super) until: Duration,
    pub(super) topics: Topics<u64>,
    /// `None` for the watchers of a key.
    pub(super) flow: Option<Flow>,
    /// Whether the link to its host has ended since the latest request. The next push would be lost.
    pub(super) is_cut: bool,
}

/// The pushes of a lease so far, and the holder's latest report of its room for more.
#[derive(Debug, Default)]
pub(super) struct Flow {
    pub(super) pushes: u64,
    pub(super) pushed_bytes: u64,
    /// The value of `pushed_bytes` from which publishers wait.
    credit_bytes: u64,
    /// The topics of the subscribers that lag behind.
    held: BTreeSet<Topic>,
    /// The bytes of the short pushes of such topics, since no topic was held.
    held_bytes: u64,
}

/// A holder's request to begin or renew its lease.
pub(super) struct LeaseRequest<'a> {
    pub(super) holder: Holder,
    /// The token of the holder's last request that was answered, or 0 if it begins a lease.
    pub(super) old_token: u64,
    pub(super) token: u64,
    /// Pairs of a topic and its number of subscribers. A word that is left after the last pair is the report.
    changes: Bulks<'a>,
}

impl Granted {
    pub(super) fn new(token: u64) -> Self {
        Self {
            first_token: token,
            token,
            ..Self::default()
        }
    }

    /// Whether a request with this token has been applied to this lease, or has been overtaken.
    pub(super) const fn has_seen(&self, token: u64) -> bool {
        is_between(self.first_token, token, self.token)
    }

    /// Whether the same holder has begun this lease after the request with this token. The tokens of
    /// another process begin at a random number.
    pub(super) const fn follows(&self, token: u64) -> bool {
        self.first_token.wrapping_sub(token) < 1 << 32
    }

    /// Applies the changes of a request, and its report. Returns `None` if there are too many topics.
    pub(super) fn renew(&mut self, request: &LeaseRequest<'_>, now: Duration) -> Option<()> {
        self.token = request.token;
        self.until = now + LEASE_TIME;
        self.is_cut = false;
        let mut words = request.changes.clone();
        while let Some(word) = words.next() {
            match words.next() {
                Some(count) => self.set(word, bulks::number(count))?,
                None => self.flow.get_or_insert_default().take_report(word),
            }
        }
        Some(())
    }

    pub(super) fn set(&mut self, topic: &[u8], count: u64) -> Option<()> {
        match count {
            0 => self.topics.0.remove(topic),
            _ if self.topics.0.len() >= 2 * Topic::PER_SHARD_MAX => return None,
            count => self.topics.0.insert(Topic::from_bytes(topic), count),
        };
        Some(())
    }

    /// Whether the publishers of a topic wait for a subscriber.
    pub(super) fn holds(&self, topic: &Topic) -> bool {
        self.flow.as_ref().is_some_and(|it| it.held.contains(topic))
    }

    /// Whether a push of this length has to wait: for the holder, or for a subscriber if its topic `is_held`.
    pub(super) fn lacks_room(&self, bytes: usize, is_held: bool) -> bool {
        // Publishers do not queue, so a short message needs room that long ones cannot take.
        let reserve = if bytes <= SHORT_BYTES_MAX {
            SHORT_RESERVE_BYTES
        } else {
            0
        };
        self.flow.as_ref().is_some_and(|it| {
            it.pushed_bytes >= it.credit_bytes.saturating_add(reserve)
                || is_held && it.held_bytes >= reserve
        })
    }

    /// Encodes the next push, and counts it.
    pub(super) fn push(&mut self, topic: &[u8], text: &[u8], is_held: bool) -> Vec<u8> {
        let mut push = bulks::pack([topic, text, &self.token.to_le_bytes()]);
        if let Some(flow) = &mut self.flow {
            flow.pushes = flow.pushes.wrapping_add(1);
            bulks::extend(&mut push, [&flow.pushes.to_le_bytes()[..]]);
            flow.pushed_bytes = flow.pushed_bytes.wrapping_add(push.len() as u64);
            flow.held_bytes += if is_held { push.len() as u64 } else { 0 };
        }
        push
    }

    /// The answer to a request that it has taken.
    pub(super) fn receipt(&self) -> Vec<u8> {
        let pushes = self.flow.iter().flat_map(|it| it.pushes.to_le_bytes());
        [1].into_iter().chain(pushes).collect()
    }
}

impl<'a> LeaseRequest<'a> {
    /// Parses the words after the name of the call.
    pub(super) fn parse(mut words: Bulks<'a>) -> Option<Self> {
        let [host, shard, old_token, token] = words.array();
        let host = NodeName::parse(str::from_utf8(host).ok()?).ok()?;
        Some(Self {
            holder: (host, *shard.first()?),
            old_token: bulks::number(old_token),
            token: bulks::number(token),
            changes: words,
        })
    }

    /// The watchers of a key send no report.
    pub(super) fn has_report(&self) -> bool {
        self.changes.clone().count() % 2 == 1
    }
}

impl Flow {
    /// The flow of a lease that another broker has begun. Long messages wait for the holder's next report.
    pub(super) const fn resumed(pushes: u64, pushed_bytes: u64) -> Self {
        Self {
            pushes,
            pushed_bytes,
            credit_bytes: pushed_bytes,
            held: BTreeSet::new(),
            held_bytes: 0,
        }
    }

    fn take_report(&mut self, report: &[u8]) {
        let mut words = Bulks(report);
        self.credit_bytes = bulks::number(words.array::<1>()[0]);
        self.held = words.map(Topic::from_bytes).collect();
        if self.held.is_empty() {
            self.held_bytes = 0;
        }
    }
}

pub(super) const SHORT_BYTES_MAX: usize = 16 << 10;
const SHORT_RESERVE_BYTES: u64 = 256 << 10;
