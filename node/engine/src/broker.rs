//! The broker of messages. It keeps the subscriptions of all cores as leases, and sends each message
//! once to each core that wants it.
//!
//! The server of [`HUB`] is the broker of all channels and patterns, so the messages of a publisher
//! keep their order across channels. The broker of a key's changes is the server of that key.
//!
//! ```text
//! lease    host, core, old token, new token, then topic and number of subscribers in turn → 1 or 0
//! publish  topic, text                                                 → number of subscribers
//! count    a host or none, topics                                      → subscribers of each
//! list     a pattern with the sign of a topic                          → topics
//! push     topic, text, token of the lease
//! ```

mod lease;
mod matcher;
mod topic;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::key::Key;
use proto::limits::PROGRAM_BYTES_MAX;
use proto::message::{Edit, Failed, FailureCode, Request};
use proto::peer::NodeName;
use redis_commands::bulks;
use redis_commands::bulks::Bulks;
use redis_commands::outcome::invalid;

pub use self::lease::{Lease, RENEWAL};
use self::matcher::Matcher;
pub use self::topic::{Topic, Topics};
use crate::request::failure;

/// The key whose server is the broker of channels.
pub const HUB: Key = Key::from_bytes([0; _]);

/// Bytes of messages that the link to a host queues before their publishers have to wait. Other frames
/// need no such limit, because their senders wait for answers.
pub const BACKLOG_BYTES_MAX: usize = 4 << 20;

/// A call to the broker of channels.
pub fn call<'a>(words: impl IntoIterator<Item = &'a [u8]>) -> Request<Vec<u8>> {
    Request::call(HUB, Edit::Broker, bulks::pack(words))
}

#[derive(Debug, Default)]
pub(crate) struct Broker {
    /// By the key at which they were taken, and the host and core of the subscribers.
    leases: BTreeMap<Key, BTreeMap<(NodeName, u8), Granted>>,
    /// The first and the last of the calls at the hub that have followed each other closely.
    calls: Option<(Duration, Duration)>,
    swept_at: Duration,
    matcher: Matcher,
    pushes: VecDeque<(NodeName, u8, Vec<u8>)>,
    /// The hosts whose links lag behind, with the bytes of their queued messages.
    pub(crate) congested: BTreeMap<NodeName, usize>,
}

#[derive(Debug, Default)]
struct Granted {
    token: u64,
    until: Duration,
    topics: Topics<u64>,
}

impl Granted {
    fn push(
        &self,
        (host, core): &(NodeName, u8),
        topic: &[u8],
        text: &[u8],
    ) -> (NodeName, u8, Vec<u8>) {
        (
            host.clone(),
            *core,
            bulks::pack([topic, text, &self.token.to_le_bytes()]),
        )
    }
}

impl Broker {
    /// `may_be_new` says that the ring has changed lately. A new broker then refuses calls as overloaded,
    /// until the subscribers have had time to find it.
    pub(crate) fn handle_call(
        &mut self,
        key: Key,
        call: &[u8],
        may_be_new: bool,
        now: Duration,
    ) -> Result<Vec<u8>, Failed> {
        self.sweep(now);
        let first = self
            .calls
            .filter(|(_, last)| now < *last + LEASE_TIME)
            .map_or(now, |(first, _)| first);
        if key == HUB {
            self.calls = Some((first, now));
        }
        let mut words = Bulks(call);
        let answer = match words.next().unwrap_or_default() {
            b"lease" => vec![self.grant(key, words, now).is_some().into()],
            _ if may_be_new && now < first + RENEWAL * 3 / 2 => {
                return Err(failure(FailureCode::Overloaded));
            }
            b"publish" => self.publish(&key, words.0, now)?.to_le_bytes().to_vec(),
            b"count" => {
                let [host] = words.array();
                words
                    .flat_map(|name| {
                        self.of_host(host)
                            .filter_map(|it| it.0.get(name))
                            .fold(0, |sum: u64, it| sum.saturating_add(*it))
                            .to_le_bytes()
                    })
                    .collect()
            }
            _ => {
                let [pattern] = words.array();
                self.list(pattern, now)?
            }
        };
        if answer.len() > PROGRAM_BYTES_MAX {
            return Err(invalid(
                "too many channels match: give a narrower pattern".into(),
            ));
        }
        Ok(answer)
    }

    /// Tells the watchers of a key that it is being written.
    #[inline]
    pub(crate) fn handle_write(&mut self, key: &Key, now: Duration) {
        if !self.leases.is_empty() {
            self.tell_watchers(key, now);
        }
    }

    /// The host has to send its topics again, and so learns that it may have missed messages.
    pub(crate) fn handle_unreachable(&mut self, host: &NodeName) {
        for leases in self.leases.values_mut() {
            leases.retain(|(it, _), _| it != host);
        }
    }

    pub(crate) fn poll_push(&mut self) -> Option<(NodeName, u8, Vec<u8>)> {
        self.pushes.pop_front()
    }

    #[inline(never)]
    fn tell_watchers(&mut self, key: &Key, now: Duration) {
        self.sweep(now);
        if key.flushed_database().is_some() {
            let flushed = self
                .leases
                .keys()
                .filter(|it| it.slot() == key.slot() && key.flushes(it));
            return Vec::from_iter(flushed.copied())
                .iter()
                .for_each(|it| self.tell_watchers(it, now));
        }
        for (subscriber, lease) in self.leases.get(key).into_iter().flatten() {
            let topic = Topic::of_key(key);
            if lease.topics.0.contains_key(&topic) {
                self.pushes
                    .push_back(lease.push(subscriber, topic.as_bytes(), &[]));
            }
        }
    }

    fn of_host(&self, host: &[u8]) -> impl Iterator<Item = &Topics<u64>> {
        self.leases
            .get(&HUB)
            .into_iter()
            .flatten()
            .filter(move |((it, _), _)| host.is_empty() || it.as_str().as_bytes() == host)
            .map(|(_, it)| &it.topics)
    }

    fn grant(&mut self, key: Key, mut words: Bulks<'_>, now: Duration) -> Option<()> {
        let [host, core, old, new] = words.array();
        let subscriber = (
            NodeName::parse(str::from_utf8(host).ok()?).ok()?,
            *core.first()?,
        );
        let lease = self
            .leases
            .entry(key)
            .or_default()
            .entry(subscriber)
            .or_default();
        match bulks::number(old) {
            0 => lease.topics.0.clear(),
            old if old == lease.token => {}
            _ => return None,
        }
        (lease.token, lease.until) = (bulks::number(new), now + LEASE_TIME);
        for [topic, count] in words.groups() {
            match bulks::number(count) {
                0 => lease.topics.0.remove(topic),
                _ if lease.topics.0.len() >= 2 * Topic::PER_CORE_MAX => return None,
                count => lease.topics.0.insert(Topic::from_bytes(topic), count),
            };
        }
        Some(())
    }

    /// Sends a message to all of its subscribers, or to none.
    fn publish(&mut self, key: &Key, push: &[u8], now: Duration) -> Result<u64, Failed> {
        let ([topic, text], mut search) = (Bulks(push).array(), self.matcher.begin(now));
        let (mut receivers, mut wanting) = (0u64, Vec::new());
        for (subscriber, lease) in self.leases.get(key).into_iter().flatten() {
            let before = receivers;
            receivers = lease
                .topics
                .matching_by(topic, |pattern, name| search.matches(pattern, name))
                .fold(before, |sum, (_, count)| sum.saturating_add(*count));
            wanting.extend((receivers > before).then_some((subscriber, lease)));
        }
        self.matcher.end(&search, now)?;
        if wanting
            .iter()
            .any(|((host, _), _)| self.is_congested(host, push))
        {
            return Err(failure(FailureCode::Overloaded));
        }
        for (subscriber, lease) in wanting {
            self.pushes.push_back(lease.push(subscriber, topic, text));
        }
        Ok(receivers)
    }

    fn is_congested(&self, host: &NodeName, push: &[u8]) -> bool {
        // Publishers do not queue, so a short message needs room that long ones cannot take.
        let is_short = push.len() <= BACKLOG_BYTES_MAX / 256;
        let bytes_max = BACKLOG_BYTES_MAX << u8::from(is_short);
        self.congested.get(host).is_some_and(|it| *it > bytes_max)
    }

    fn list(&mut self, pattern: &[u8], now: Duration) -> Result<Vec<u8>, Failed> {
        let mut search = self.matcher.begin(now);
        let found = self
            .of_host(&[])
            .flat_map(|it| it.0.keys())
            .map(Topic::as_bytes)
            .map_while(|it| Some(search.matches(pattern, it)?.then_some(it)))
            .flatten();
        let answer = bulks::pack(std::collections::BTreeSet::from_iter(found));
        self.matcher.end(&search, now).map(|()| answer)
    }

    fn sweep(&mut self, now: Duration) {
        if now >= self.swept_at + RENEWAL {
            self.swept_at = now;
            self.leases.retain(|_, leases| {
                leases.retain(|_, it| now < it.until);
                !leases.is_empty()
            });
        }
    }
}

const LEASE_TIME: Duration = Duration::from_secs(5);
