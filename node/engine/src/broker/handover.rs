//! The leases that a broker passes on at the end of its term, so that their subscribers stay connected.
//!
//! The broker cannot tell which host will follow it, so it sends them to all likely ones. They travel as
//! pushes, in parts. The first byte of a topic, its *sign*, tells channels, patterns and keys apart. The parts have a sign
//! of their own, so they reach no client.
//!
//! The *hub* is the reserved key whose owner is the broker of all channels. A *lease* here is the broker's record of the
//! subscriptions of one shard, which ends unless that shard renews it. It has nothing to do with the leases of reads.
//!
//! ```text
//! part   sign, term, index, whether it is the last, then entries
//! entry  host, shard, first token, token, pushes, pushed bytes, a list of topic and count in turn
//! ```
//!
//! A lease with many topics has an entry in each of several parts.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::membership::Term;
use proto::peer::NodeName;
use redis_commands::bulks::{self, Bulks};
use replication::Tenure;

use super::granted::{Flow, Granted, Holder};
use super::lease::LEASE_TIME;

/// The term in which this shard serves the hub, and the leases that it may continue from the term before.
#[derive(Debug, Default)]
pub(super) struct Succession {
    tenure: Option<Tenure>,
    /// Whether the leases of the term before would still have got every message: they have not been taken, and no
    /// message has been published since.
    may_adopt: bool,
    /// The leases of an ended term, of this host or another one.
    handover: Option<Handover>,
}

impl Succession {
    pub(super) fn is_in(&self, tenure: Option<Tenure>) -> bool {
        self.tenure == tenure
    }

    pub(super) const fn may_adopt(&self) -> bool {
        self.may_adopt
    }

    #[inline]
    pub(super) const fn has_handover(&self) -> bool {
        self.handover.is_some()
    }

    /// Whether the leases of the term before have begun to arrive, and the rest may still come.
    pub(super) fn lacks_part(&self, now: Duration) -> bool {
        self.inheritance().is_some_and(|it| now < it.at + PART_WAIT)
    }

    /// The broker has published a message, which the leases of the term before have missed.
    pub(super) const fn note_message(&mut self) {
        self.may_adopt = false;
    }

    pub(super) fn expire(&mut self, now: Duration) {
        self.handover.take_if(|it| now >= it.at + LEASE_TIME);
    }

    /// Ends the present term, whose `leases` this shard keeps in case it serves the next one too. Returns the pushes
    /// for the other hosts, if it does not serve now.
    pub(super) fn change_term(
        &mut self,
        tenure: Option<Tenure>,
        leases: BTreeMap<Holder, Granted>,
        now: Duration,
    ) -> Vec<Vec<u8>> {
        let ended = std::mem::replace(&mut self.tenure, tenure);
        self.may_adopt = tenure.is_some();
        let Some(ended) = ended.filter(|_| !leases.is_empty()) else {
            return Vec::new();
        };
        let handover = self.handover.insert(Handover {
            term: ended.term,
            leases,
            awaited: None,
            at: now,
        });
        match tenure {
            Some(_) => Vec::new(),
            None => handover.parts(),
        }
    }

    /// Takes a push if it is a part of a handover. Returns whether it has.
    pub(super) fn take_part(&mut self, push: &[u8], now: Duration) -> bool {
        let is_part = Bulks(push).next() == Some(SIGN);
        if is_part {
            self.handover = Handover::with_part(self.handover.take(), push, now);
        }
        is_part
    }

    /// The leases that this term continues, once all parts have come.
    pub(super) fn take_inheritance(&mut self) -> Option<BTreeMap<Holder, Granted>> {
        self.inheritance().filter(|it| it.awaited.is_none())?;
        self.may_adopt = false;
        self.handover.take().map(|it| it.leases)
    }

    /// The handover that this term can continue.
    fn inheritance(&self) -> Option<&Handover> {
        let previous = self.tenure?.previous.filter(|_| self.may_adopt)?;
        self.handover.as_ref().filter(|it| it.term == previous)
    }
}

#[derive(Debug)]
struct Handover {
    /// The term in which the leases were granted.
    term: Term,
    leases: BTreeMap<Holder, Granted>,
    /// The index of the part that comes next; `None` after the last one.
    awaited: Option<u64>,
    /// When the latest part came.
    at: Duration,
}

impl Handover {
    /// The pushes for the next broker. Holders that count no pushes begin anew there instead.
    fn parts(&self) -> Vec<Vec<u8>> {
        let mut bodies = Vec::<Vec<u8>>::new();
        for ((host, shard), lease) in &self.leases {
            let Some(flow) = lease.flow.as_ref() else {
                continue;
            };
            let numbers = [
                lease.first_token,
                lease.token,
                flow.pushes,
                flow.pushed_bytes,
            ];
            let numbers = numbers.map(u64::to_le_bytes);
            for topics in lists(lease) {
                if bodies.last().is_none_or(|it| it.len() >= PART_BYTES) {
                    bodies.push(Vec::new());
                }
                let body = bodies.last_mut().expect("there is one now");
                bulks::extend(body, [host.as_str().as_bytes(), &[*shard]]);
                bulks::extend(body, numbers.iter().map(|it| &it[..]).chain([&topics[..]]));
            }
        }
        let term = [self.term.counter, self.term.tie]
            .map(u64::to_le_bytes)
            .concat();
        let part = |(index, body): (usize, &Vec<u8>)| {
            let is_last = [u8::from(index + 1 == bodies.len())];
            let head = bulks::pack([SIGN, &term, &(index as u64).to_le_bytes(), &is_last]);
            [&head[..], body].concat()
        };
        bodies.iter().enumerate().map(part).collect()
    }

    /// Adds a part to the `earlier` ones. Returns `None` if one is missing or malformed.
    fn with_part(earlier: Option<Self>, part: &[u8], now: Duration) -> Option<Self> {
        let mut words = Bulks(part);
        let [_, term, index, is_last] = words.array();
        let (counter, tie) = term.split_at_checked(8)?;
        let term = Term {
            counter: bulks::number(counter),
            tie: bulks::number(tie),
        };
        let index = bulks::number(index);
        let mut leases = match earlier {
            Some(earlier) if earlier.term > term => return Some(earlier),
            _ if index == 0 => BTreeMap::new(),
            earlier => {
                earlier
                    .filter(|it| it.term == term && it.awaited == Some(index))?
                    .leases
            }
        };
        for [
            host,
            shard,
            first_token,
            token,
            pushes,
            pushed_bytes,
            topics,
        ] in words.groups()
        {
            let host = NodeName::parse(str::from_utf8(host).ok()?).ok()?;
            let lease = leases
                .entry((host, *shard.first()?))
                .or_insert_with(|| Granted {
                    token: bulks::number(token),
                    flow: Some(Flow::resumed(
                        bulks::number(pushes),
                        bulks::number(pushed_bytes),
                    )),
                    ..Granted::new(bulks::number(first_token))
                });
            for [topic, count] in Bulks(topics).groups() {
                lease.set(topic, bulks::number(count))?;
            }
        }
        Some(Self {
            term,
            leases,
            awaited: (is_last != [1]).then(|| index.saturating_add(1)),
            at: now,
        })
    }
}

/// The topics of a lease in lists of a bounded length. There is at least one.
fn lists(lease: &Granted) -> Vec<Vec<u8>> {
    let (mut full, mut list) = (Vec::new(), Vec::new());
    for (topic, count) in &lease.topics.0 {
        if list.len() >= PART_BYTES {
            full.push(std::mem::take(&mut list));
        }
        bulks::extend(&mut list, [topic.as_bytes(), &count.to_le_bytes()]);
    }
    full.push(list);
    full
}

const SIGN: &[u8] = b"h";
/// Calls wait so long for the next part of a handover.
pub(super) const PART_WAIT: Duration = Duration::from_secs(1);
/// A part ends with the entry that reaches this length, and so stays well below that of a frame.
const PART_BYTES: usize = 128 << 10;
