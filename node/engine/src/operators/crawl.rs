//! Finds every member of the ring by asking each for its neighbours, for the commands `ring` and
//! `ring --check`. If an operator wants it, each other host is asked for its state as well.
//!
//! A crawl starts from this node's own members, asks a limited number of questions at a time, and
//! ends when every member that was named has been asked. A member that does not answer in time is
//! listed as unreachable.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use proto::id::Id;
use proto::message::{GetNeighbours, Message, Neighbours, RequestId, RequestIds};
use proto::peer::{NodeName, Peer};
use proto::time::Now;

use super::member::{MemberName, RingMember};
use super::summaries::Summaries;

/// One crawl. After every input, call `poll_question` until it returns `None`; `is_done` says when
/// the list is complete.
#[derive(Debug)]
pub(super) struct Crawl {
    waiting: BTreeMap<Id, Peer>,
    asked: BTreeMap<RequestId, Question>,
    found: BTreeMap<Id, RingMember>,
    pub(super) summaries: Summaries,
    deadline: Duration,
}

#[derive(Clone, Debug)]
struct Question {
    member: Peer,
    /// The shard whose summary is wanted; `None` if the neighbours are.
    shard: Option<u8>,
    until: Duration,
}

impl Crawl {
    /// Starts from this node's own `members` and their neighbours. Ends after [`CRAWL_DEADLINE`] at
    /// the latest, with the members found by then.
    pub(super) fn new(members: Vec<(RingMember, Neighbours)>, now: Now) -> Self {
        let mut crawl = Self {
            waiting: BTreeMap::new(),
            asked: BTreeMap::new(),
            found: BTreeMap::new(),
            summaries: Summaries::default(),
            deadline: now.mono + CRAWL_DEADLINE,
        };
        for (member, neighbours) in &members {
            crawl.found.insert(neighbours.member.id(), member.clone());
        }
        for (_, neighbours) in members {
            crawl.take_names(neighbours);
        }
        crawl
    }

    /// The next question to ask, if one may be asked now.
    pub(super) fn poll_question(
        &mut self,
        ids: &mut RequestIds,
        now: Now,
    ) -> Option<(RequestId, Peer, Message<'static>)> {
        if self.asked.len() >= QUESTIONS_MAX {
            return None;
        }
        let (member, shard) = match self.waiting.pop_first() {
            Some((_, member)) => (member, None),
            None => {
                let (member, shard) = self.summaries.poll_shard()?;
                (member, Some(shard))
            }
        };
        let id = ids.issue();
        let instance = shard.unwrap_or_default().into();
        let request = RequestId::of(id.shard(), id.tag(), instance, id.sequence());
        let vnode = member.vnode();
        let message = match shard {
            None => Message::GetNeighbours(GetNeighbours { vnode }),
            Some(_) => Message::GetSummary,
        };
        let question = Question {
            member: member.clone(),
            shard,
            until: now.mono + TIMEOUT,
        };
        self.asked.insert(request, question);
        Some((request, member, message))
    }

    pub(super) fn handle_answer(
        &mut self,
        request: RequestId,
        from: &NodeName,
        answer: Message<'_>,
    ) {
        let question = match self.asked.entry(request) {
            Entry::Occupied(it) if it.get().member.name() == from => it.remove(),
            _ => return,
        };
        match (question.shard, answer) {
            (None, Message::Neighbours(neighbours)) if neighbours.member == question.member => {
                self.found
                    .insert(question.member.id(), named("member", &neighbours));
                self.summaries.note_host(&question.member);
                self.take_names(neighbours);
            }
            (None, _) => drop(
                self.found
                    .insert(question.member.id(), silent(&question.member)),
            ),
            (Some(shard), Message::Summary(summary)) => {
                self.summaries
                    .handle_answer(&question.member, shard, &summary);
            }
            (Some(_), _) => {}
        }
    }

    pub(super) fn handle_unreachable(&mut self, name: &NodeName) {
        self.end_where(|question| question.member.name() == name);
    }

    /// Gives up on members that did not answer in time, and on all of them at the deadline.
    pub(super) fn handle_timeout(&mut self, now: Now) {
        if self.deadline <= now.mono {
            self.waiting.clear();
            self.summaries.give_up();
            return self.end_where(|_| true);
        }
        self.end_where(|question| question.until <= now.mono);
    }

    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        let silent = self.asked.values().map(|question| question.until).min();
        silent.map(|until| until.min(self.deadline))
    }

    /// Whether every member that was named has answered or was given up.
    pub(super) fn has_members(&self) -> bool {
        let mut asked = self.asked.values();
        self.waiting.is_empty() && asked.all(|question| question.shard.is_some())
    }

    /// Whether every question has an answer or was given up.
    pub(super) fn is_done(&self) -> bool {
        self.waiting.is_empty() && self.asked.is_empty() && self.summaries.is_done()
    }

    /// The members found so far, in the order of their ids.
    pub(super) fn members(&self) -> Vec<RingMember> {
        self.found.values().cloned().collect()
    }

    /// The same, with the state of their hosts.
    pub(super) fn into_members(self) -> Vec<RingMember> {
        let mut members = self.members();
        self.summaries.add_to(&mut members);
        members
    }

    fn end_where(&mut self, ended: impl Fn(&Question) -> bool) {
        let found = &mut self.found;
        self.asked.retain(|_, question| {
            let over = ended(question);
            if over && question.shard.is_none() {
                found.insert(question.member.id(), silent(&question.member));
            }
            !over
        });
    }

    fn take_names(&mut self, neighbours: Neighbours) {
        for peer in neighbours
            .successors
            .into_iter()
            .chain(neighbours.predecessor)
        {
            let known = self.found.contains_key(&peer.id())
                || self.asked.values().any(|question| question.member == peer);
            if !known && self.found.len() + self.waiting.len() < MEMBERS_MAX {
                self.waiting.insert(peer.id(), peer);
            }
        }
    }
}

/// The list entry of a member whose neighbours are known.
pub(super) fn named(phase: &str, neighbours: &Neighbours) -> RingMember {
    RingMember {
        predecessor: neighbours.predecessor.as_ref().map(MemberName::from),
        successors: neighbours.successors.iter().map(MemberName::from).collect(),
        cluster_port: neighbours.cluster_port,
        ..bare(phase, &neighbours.member)
    }
}

fn silent(member: &Peer) -> RingMember {
    bare("unreachable", member)
}

pub(super) fn bare(phase: &str, member: &Peer) -> RingMember {
    RingMember {
        id: member.id().to_string(),
        node: member.name().to_string(),
        vnode: member.vnode(),
        phase: phase.to_owned(),
        predecessor: None,
        successors: Vec::new(),
        fingers: Vec::new(),
        cluster_port: 0,
        host: None,
    }
}

pub(super) const QUESTIONS_MAX: usize = 32;
pub(super) const MEMBERS_MAX: usize = 100_000;
/// How long a crawl may take. The limit is needed because a node could name members without end
/// that do not exist.
pub(super) const CRAWL_DEADLINE: Duration = Duration::from_secs(8);
pub(super) const TIMEOUT: Duration = Duration::from_secs(2);

#[cfg(test)]
mod tests {
    use super::*;
    use proto::peer::RingParams;

    fn peers(count: u16) -> Vec<Peer> {
        let params = RingParams {
            ring: "test".into(),
            successors: 2,
            virtual_nodes_max: 1,
            value_max: 100,
        };
        let name = |i| NodeName::parse(&format!("127.0.0.1:{}", 1000 + i)).expect("a name");
        let mut peers: Vec<_> = (0..count)
            .filter_map(|i| Peer::derive(&params, &name(i), 0))
            .collect();
        peers.sort_by_key(Peer::id);
        peers
    }

    fn neighbours(ring: &[Peer], index: usize) -> Neighbours {
        let at = |offset: usize| ring[(index + offset) % ring.len()].clone();
        let predecessor = Some(at(ring.len() - 1));
        Neighbours {
            member: at(0),
            predecessor,
            successors: vec![at(1), at(2)],
            cluster_port: 0,
        }
    }

    fn crawl(ring: &[Peer]) -> Crawl {
        let own = neighbours(ring, 0);
        let members = vec![(named("member", &own), own)];
        Crawl::new(members, Now::at_ms(0))
    }

    #[test]
    fn everybody_named_is_asked_once_and_listed() {
        let ring = peers(40);
        let (mut crawl, ids) = (crawl(&ring), &mut RequestIds::new(0, 4, 0));
        let mut questions = 0;
        while let Some((request, member, _)) = crawl.poll_question(ids, Now::at_ms(0)) {
            questions += 1;
            let index = ring
                .iter()
                .position(|peer| *peer == member)
                .expect("a member");
            let answer = neighbours(&ring, index);
            crawl.handle_answer(request, member.name(), Message::Neighbours(answer));
        }
        assert!(crawl.is_done());
        assert_eq!(questions, ring.len() - 1);
        assert_eq!(crawl.into_members().len(), ring.len());
    }

    #[test]
    fn the_silent_are_listed_as_unreachable() {
        let ring = peers(3);
        let (mut crawl, ids) = (crawl(&ring), &mut RequestIds::new(0, 4, 0));
        while crawl.poll_question(ids, Now::at_ms(0)).is_some() {}
        crawl.handle_unreachable(ring[1].name());
        assert!(!crawl.is_done());
        assert_eq!(crawl.poll_timeout(), Some(TIMEOUT));
        crawl.handle_timeout(Now::at_ms(10_000));
        assert!(crawl.is_done());
        let phases: Vec<_> = crawl.into_members().into_iter().map(|m| m.phase).collect();
        assert_eq!(
            phases
                .iter()
                .filter(|phase| *phase == "unreachable")
                .count(),
            2
        );
    }
}
