//! Asks each shard of the hosts that a crawl has found for its summary, and adds the answers up.

use std::collections::BTreeMap;

use proto::message::Summary;
use proto::peer::Peer;

use super::member::{HostStatus, RingMember};

#[derive(Debug, Default)]
pub(super) struct Summaries {
    pub(super) are_wanted: bool,
    /// The shards that have to be asked, each with a member of its host.
    waiting: Vec<(Peer, u8)>,
    /// The number of shards of each host that have answered, and the sum of their answers.
    found: BTreeMap<String, (u8, Summary)>,
}

impl Summaries {
    pub(super) fn note_host(&mut self, member: &Peer) {
        self.found
            .entry(member.name().to_string())
            .or_insert_with(|| {
                self.waiting.push((member.clone(), 0));
                <(u8, Summary)>::default()
            });
    }

    /// The next shard to ask, and a member of its host.
    pub(super) fn poll_shard(&mut self) -> Option<(Peer, u8)> {
        self.waiting.pop_if(|_| self.are_wanted)
    }

    /// Notes the answer of a shard. The first one tells how many shards the host has.
    pub(super) fn handle_answer(&mut self, member: &Peer, shard: u8, summary: &Summary) {
        if shard == 0 {
            let others = (1..summary.shards).map(|shard| (member.clone(), shard));
            self.waiting.extend(others);
        }
        if let Some((answers, sum)) = self.found.get_mut(member.name().as_str()) {
            *answers = answers.saturating_add(1);
            *sum = sum.plus(summary);
        }
    }

    pub(super) fn give_up(&mut self) {
        self.waiting.clear();
    }

    pub(super) fn is_done(&self) -> bool {
        !self.are_wanted || self.waiting.is_empty()
    }

    /// Adds the status of each host to the first of its members, if all its shards have answered.
    pub(super) fn add_to(mut self, members: &mut [RingMember]) {
        for member in members {
            let found = self.found.remove(&member.node);
            let whole = found.filter(|(answers, sum)| *answers > 0 && *answers == sum.shards);
            member.host = whole.map(|(_, sum)| HostStatus::from(&sum));
        }
    }
}
