//! A shard's side of its lease at one broker. It sends only the changes, one request at a time. A
//! broker that lacks the last token refuses them, and then gets all topics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use proto::key::Key;
use proto::message::{Answer, Changed, Edit, Request};
use proto::peer::NodeName;
use redis_commands::bulks;
use redis_commands::bulks::Bulks;

use super::Topic;

/// The pause between two requests, while no topic changes.
pub const RENEWAL: Duration = Duration::from_millis(200);
/// A broker ends a lease that is not renewed for so long.
pub(super) const LEASE_TIME: Duration = Duration::from_secs(5);

/// The topics of one shard at one broker.
#[derive(Debug)]
pub struct Lease {
    home: Key,
    host: NodeName,
    shard: u8,
    /// The number of subscribers of each topic, and the changes that the broker may not know.
    counts: BTreeMap<Topic, u64>,
    unsent: BTreeMap<Topic, u64>,
    removed: BTreeSet<Topic>,
    sent: BTreeSet<Topic>,
    /// The token that the broker has confirmed, or 0, and the last one that was sent.
    token: u64,
    last_token: u64,
    /// The token with which the lease last began anew.
    first_token: u64,
}

impl Lease {
    /// A lease without topics at the server of `home`. `seed` differs from that of earlier leases.
    #[must_use]
    pub const fn new(home: Key, host: NodeName, shard: u8, seed: u64) -> Self {
        Self {
            home,
            host,
            shard,
            counts: BTreeMap::new(),
            unsent: BTreeMap::new(),
            removed: BTreeSet::new(),
            sent: BTreeSet::new(),
            token: 0,
            last_token: seed,
            first_token: seed,
        }
    }

    /// Sets the number of subscribers of a topic.
    pub fn set(&mut self, topic: &Topic, count: u64) {
        if count == 0 {
            self.counts.remove(topic);
            self.unsent.remove(topic);
            self.removed.insert(topic.clone());
        } else {
            self.counts.insert(topic.clone(), count);
            self.unsent.insert(topic.clone(), count);
            self.removed.remove(topic);
        }
    }

    /// Whether all changes have gone into requests.
    #[must_use]
    pub fn is_sent(&self) -> bool {
        self.unsent.is_empty() && self.removed.is_empty()
    }

    /// Whether there are no subscribers.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    /// Whether the next request begins the lease anew, so that messages may have been missed.
    #[must_use]
    pub const fn is_new(&self) -> bool {
        self.token == 0
    }

    /// Whether a push comes from the present broker. That of an earlier one may have been overtaken.
    #[must_use]
    pub fn covers(&self, push: &[u8]) -> bool {
        let [_, _, token] = Bulks(push).array();
        is_between(self.first_token, bulks::number(token), self.last_token)
    }

    /// The next request. Pass its answer to [`Lease::handle_answer`] before another one.
    pub fn request(&mut self) -> Request<Vec<u8>> {
        self.last_token = self.last_token.wrapping_add(2) | 1;
        if self.is_new() {
            self.first_token = self.last_token;
        }
        let mut call = bulks::pack([
            b"lease",
            self.host.as_str().as_bytes(),
            &[self.shard],
            &self.token.to_le_bytes(),
            &self.last_token.to_le_bytes(),
        ]);
        while call.len() < proto::limits::VALUE_BYTES_MAX
            && let Some((topic, count)) = self.pop_change()
        {
            bulks::extend(&mut call, [topic.as_bytes(), &count.to_le_bytes()]);
            self.sent.insert(topic);
        }
        Request::call(self.home, Edit::Broker, call)
    }

    /// Returns whether the broker has taken the request.
    pub fn handle_answer(&mut self, answer: &Answer<&[u8]>) -> bool {
        let sent = std::mem::take(&mut self.sent);
        match answer {
            Answer::Changed(Changed {
                value: Some([1, ..]),
                ..
            }) => {
                self.token = self.last_token;
                return true;
            }
            Answer::Failed(_) => {
                for topic in sent {
                    self.set(&topic, self.counts.get(&topic).copied().unwrap_or(0));
                }
            }
            _ => self.begin_anew(),
        }
        false
    }

    /// Removals come first, or additions could exceed the broker's limit on their way.
    fn pop_change(&mut self) -> Option<(Topic, u64)> {
        let removal = self.removed.pop_first().map(|it| (it, 0));
        removal.or_else(|| self.unsent.pop_first())
    }

    /// Lets the next requests replace all topics at the broker.
    pub(super) fn begin_anew(&mut self) {
        self.token = 0;
        self.unsent = self.counts.clone();
        self.removed.clear();
    }
}

/// Tokens grow with each request, and wrap around.
pub(super) const fn is_between(first: u64, token: u64, last: u64) -> bool {
    token.wrapping_sub(first) <= last.wrapping_sub(first)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::broker::{Broker, HUB};

    #[test]
    fn a_late_push_of_an_earlier_broker_is_dropped() {
        let topic = Topic::new(Topic::CHANNEL, b"news").unwrap();
        let mut lease = Lease::new(HUB, NodeName::parse("a:1").unwrap(), 0, u64::MAX - 4);
        let [old, new] = [(); 2].map(|()| {
            lease.set(&topic, 1);
            let proto::message::Action::Change(change) = lease.request().action else {
                panic!("a call is a change")
            };
            let mut broker = Broker::default();
            for call in [
                change.operand,
                bulks::pack([b"publish", topic.as_bytes(), b"text"]),
            ] {
                broker
                    .handle_call(HUB, &call, false, Duration::ZERO)
                    .unwrap();
            }
            broker.poll_push().unwrap().2
        });
        assert!(!lease.covers(&old) && lease.covers(&new));
        lease.token = lease.last_token;
        lease.request();
        assert!(
            !lease.covers(&old) && lease.covers(&new),
            "a renewal changes neither"
        );
    }
}
