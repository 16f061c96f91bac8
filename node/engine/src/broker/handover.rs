//! The leases that a broker passes on at the end of its term, so that their subscribers stay connected.
//!
//! The broker cannot tell which host will follow it, so it sends them to all likely ones. They travel as
//! pushes, in parts. An older release ignores these, because no client has a topic with their sign.
//!
//! ```text
//! part   sign, term, index, whether it is the last, then entries
//! entry  host, core, first token, token, pushes, pushed bytes, a list of topic and count in turn
//! ```
//!
//! A lease with many topics has an entry in each of several parts.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::membership::Term;
use proto::peer::NodeName;
use redis_commands::bulks::{self, Bulks};

use super::granted::{Flow, Granted, Holder};

#[derive(Debug)]
pub(super) struct Handover {
    /// The term in which the leases were granted.
    pub(super) term: Term,
    pub(super) leases: BTreeMap<Holder, Granted>,
    /// The index of the part that comes next; `None` after the last one.
    pub(super) awaited: Option<u64>,
    /// When the latest part came.
    pub(super) at: Duration,
}

impl Handover {
    pub(super) fn is_part(push: &[u8]) -> bool {
        Bulks(push).next() == Some(SIGN)
    }

    /// The pushes for the next broker. Holders that count no pushes begin anew there instead.
    pub(super) fn parts(&self) -> Vec<Vec<u8>> {
        let mut bodies = Vec::<Vec<u8>>::new();
        for ((host, core), lease) in &self.leases {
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
                bulks::extend(body, [host.as_str().as_bytes(), &[*core]]);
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
    pub(super) fn with_part(earlier: Option<Self>, part: &[u8], now: Duration) -> Option<Self> {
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
        for [host, core, first_token, token, pushes, pushed_bytes, topics] in words.groups() {
            let host = NodeName::parse(str::from_utf8(host).ok()?).ok()?;
            let lease = leases
                .entry((host, *core.first()?))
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
/// A part ends with the entry that reaches this length, and so stays well below that of a frame.
const PART_BYTES: usize = 128 << 10;
