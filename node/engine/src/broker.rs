//! The broker of messages. It keeps the subscriptions of all shards as leases, and sends each message
//! once to each shard that wants it.
//!
//! The server of [`HUB`] is the broker of all channels and patterns, so the messages of a publisher
//! keep their order across channels. The broker of a key's changes is the server of that key.
//!
//! ```text
//! lease    host, shard, old token, new token, then topic and number of subscribers in turn, report
//!                                                                      → 1 and the count of pushes, or 0
//! publish  topic, text                                                 → number of subscribers
//! count    a host or none, topics                                      → subscribers of each
//! list     a pattern with the sign of a topic                          → topics
//! push     topic, text, token of the lease, number of the push
//! report   the bytes of pushes from which publishers wait, topics whose publishers wait anyway
//! ```
//!
//! The watchers of keys send no report, and get no count and no numbers.
//!
//! A lease at the hub exists only as long as it has got every message. So the broker drops one that would
//! miss a message, and begins a term only with the leases from the very term before. The holder's
//! [`Feed`] learns of that at its next request.

mod feed;
mod granted;
mod handover;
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
use replication::Tenure;

pub use self::feed::Feed;
use self::granted::{Granted, Holder, LeaseRequest, SHORT_BYTES_MAX};
use self::handover::Succession;
use self::lease::LEASE_TIME;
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

/// Whether the answer to a call is wrong if another broker has taken over: it acknowledges a message, or
/// tells subscribers that they miss none.
pub(crate) fn needs_confirmation(key: Key, call: &[u8]) -> bool {
    key == HUB && matches!(Bulks(call).next(), Some(b"publish" | b"lease"))
}

#[derive(Debug, Default)]
pub(crate) struct Broker {
    /// By the key at which they were taken.
    leases: BTreeMap<Key, BTreeMap<Holder, Granted>>,
    succession: Succession,
    /// The first and the last of the calls at the hub that have followed each other closely.
    calls: Option<(Duration, Duration)>,
    swept_at: Duration,
    matcher: Matcher,
    pushes: VecDeque<(NodeName, u8, Vec<u8>)>,
    /// The hosts whose links lag behind, with the bytes of their queued messages.
    pub(crate) congested: BTreeMap<NodeName, usize>,
}

impl Broker {
    /// `may_be_new` says that the ring has changed lately. A new broker then refuses calls as overloaded,
    /// until the leases of the last one, or their holders, have had time to find it.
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
        let is_new = may_be_new && now < first + RENEWAL * 3 / 2 || self.succession.lacks_part(now);
        let mut words = Bulks(call);
        let answer = match words.next().unwrap_or_default() {
            b"lease" => match LeaseRequest::parse(words) {
                Some(request) => {
                    // A refusal would close the subscribers, although their lease may be on its way. Only the leases of
                    // holders that send reports are handed over.
                    let may_come =
                        is_new && self.succession.may_adopt() && key == HUB && request.has_report();
                    match self.grant(key, &request, now) {
                        None if may_come => return Err(failure(FailureCode::Overloaded)),
                        receipt => receipt.unwrap_or_else(|| vec![0]),
                    }
                }
                None => vec![0],
            },
            _ if is_new => return Err(failure(FailureCode::Overloaded)),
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

    /// Whether there may be pushes, now or after a change of the hub's term. Otherwise such a change can wait until
    /// the next call.
    #[inline]
    pub(crate) fn has_work(&self) -> bool {
        !self.leases.is_empty() || self.succession.has_handover() || !self.pushes.is_empty()
    }

    /// Notes the term in which this shard serves the hub now. If one has ended, its leases go to the
    /// hosts that are likely to serve next.
    pub(crate) fn handle_tenure(
        &mut self,
        tenure: Option<Tenure>,
        successors: impl FnOnce() -> Vec<NodeName>,
        now: Duration,
    ) {
        self.succession.expire(now);
        if self.succession.is_in(tenure) {
            return;
        }
        let leases = self.leases.remove(&HUB).unwrap_or_default();
        let parts = self.succession.change_term(tenure, leases, now);
        if !parts.is_empty() {
            for host in successors() {
                // The first shard of every host has the hub's slot.
                self.pushes
                    .extend(parts.iter().map(|it| (host.clone(), 0, it.clone())));
            }
        }
        self.adopt(now);
    }

    /// Takes a push if it is a part of a handover, and not for subscribers. Returns whether it has.
    pub(crate) fn handle_push(&mut self, push: &[u8], now: Duration) -> bool {
        let is_part = self.succession.take_part(push, now);
        if is_part {
            self.adopt(now);
        }
        is_part
    }

    /// Tells the watchers of a key that it is being written.
    #[inline]
    pub(crate) fn handle_write(&mut self, key: &Key, now: Duration) {
        if !self.leases.is_empty() {
            self.tell_watchers(key, now);
        }
    }

    /// A holder that counts pushes keeps its lease until it misses one. Any other one has to send its
    /// topics again, and so learns that it may have missed some.
    pub(crate) fn handle_unreachable(&mut self, host: &NodeName) {
        for leases in self.leases.values_mut() {
            leases.retain(|(it, _), lease| {
                lease.is_cut |= it == host;
                !lease.is_cut || lease.flow.is_some()
            });
        }
    }

    pub(crate) fn poll_push(&mut self) -> Option<(NodeName, u8, Vec<u8>)> {
        self.pushes.pop_front()
    }

    fn adopt(&mut self, now: Duration) {
        let Some(inherited) = self.succession.take_inheritance() else {
            return;
        };
        let leases = self.leases.entry(HUB).or_default();
        for (holder, lease) in inherited {
            let until = now + LEASE_TIME;
            // A holder that has begun anew has closed the subscribers of its old lease.
            leases.entry(holder).or_insert(Granted { until, ..lease });
        }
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
        for ((host, shard), lease) in self.leases.get_mut(key).into_iter().flatten() {
            let topic = Topic::of_key(key);
            if lease.topics.0.contains_key(&topic) {
                let push = lease.push(topic.as_bytes(), &[], false);
                self.pushes.push_back((host.clone(), *shard, push));
            }
        }
    }

    fn of_host(&self, host: &[u8]) -> impl Iterator<Item = &Topics<u64>> {
        self.leases
            .get(&HUB)
            .into_iter()
            .flatten()
            .filter(|(_, lease)| !lease.is_cut)
            .filter(move |((it, _), _)| host.is_empty() || it.as_str().as_bytes() == host)
            .map(|(_, it)| &it.topics)
    }

    /// Returns the receipt, or `None` if the holder has to begin anew.
    fn grant(&mut self, key: Key, request: &LeaseRequest<'_>, now: Duration) -> Option<Vec<u8>> {
        let (holder, old, new) = (&request.holder, request.old_token, request.token);
        let leases = self.leases.entry(key).or_default();
        match leases.get(holder) {
            // A request that comes after its successor must not undo that one's changes.
            Some(lease) if lease.has_seen(new) => return Some(lease.receipt()),
            Some(lease) if lease.follows(new) => return None,
            _ if old == 0 => drop(leases.insert(holder.clone(), Granted::new(new))),
            // The holder repeats the changes of a request whose answer it has not got.
            Some(lease) if lease.has_seen(old) => {}
            _ => return None,
        }
        let lease = leases.get_mut(holder)?;
        lease.renew(request, now).map(|()| lease.receipt())
    }

    /// Sends a message to all of its subscribers, or to none.
    fn publish(&mut self, key: &Key, push: &[u8], now: Duration) -> Result<u64, Failed> {
        let ([topic, text], mut search) = (Bulks(push).array(), self.matcher.begin(now));
        let (mut receivers, mut wanting, mut must_wait) = (0u64, Vec::new(), false);
        for (holder, lease) in self.leases.get(key).into_iter().flatten() {
            let matches = |pattern: &[u8], name: &[u8]| search.matches(pattern, name);
            let (mut count, mut is_held) = (0u64, false);
            for (wanted, subscribers) in lease.topics.matching_by(topic, matches) {
                count = count.saturating_add(*subscribers);
                is_held |= lease.holds(wanted);
            }
            wanting.extend((count > 0).then(|| (holder.clone(), is_held)));
            if count > 0 && !lease.is_cut {
                receivers = receivers.saturating_add(count);
                must_wait |=
                    lease.lacks_room(push.len(), is_held) || self.is_congested(&holder.0, push);
            }
        }
        self.matcher.end(&search, now)?;
        if must_wait {
            return Err(failure(FailureCode::Overloaded));
        }
        self.succession.note_message();
        for (holder, is_held) in wanting {
            let leases = self.leases.get_mut(key).expect("the holder has a lease");
            match leases.get_mut(&holder).filter(|it| !it.is_cut) {
                Some(lease) => {
                    self.pushes
                        .push_back((holder.0, holder.1, lease.push(topic, text, is_held)));
                }
                None => drop(leases.remove(&holder)),
            }
        }
        Ok(receivers)
    }

    fn is_congested(&self, host: &NodeName, push: &[u8]) -> bool {
        // Publishers do not queue, so a short message needs room that long ones cannot take.
        let bytes_max = BACKLOG_BYTES_MAX << u8::from(push.len() <= SHORT_BYTES_MAX);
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

#[cfg(test)]
mod tests;
