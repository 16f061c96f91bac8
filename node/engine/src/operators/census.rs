//! Finds the hosts of the ring and the numbers of their virtual nodes, for the slot map. The ids of a
//! host's members follow from its name, so a crawl of all members is not needed.
//!
//! Every release answers a `GetNeighbours` for a member, and refuses one for any other index. The census
//! bisects with these answers. It begins with this host's own number, which two answers confirm. A host
//! that has half joined may get too many or too few slots, which costs its clients a hop until the next map.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use proto::message::{GetNeighbours, Message, RequestId, RequestIds};
use proto::peer::{NodeName, Peer, RingParams};

use super::crawl::{CRAWL_DEADLINE, MEMBERS_MAX, QUESTIONS_MAX, TIMEOUT, bare};
use super::member::RingMember;

/// One census. After every input, call `poll_question` until it returns `None`.
#[derive(Debug)]
pub(super) struct Census {
    params: RingParams,
    name: NodeName,
    virtual_nodes: u16,
    hosts: BTreeMap<NodeName, Count>,
    waiting: VecDeque<NodeName>,
    /// The hosts that owe an answer, each with the end of its time.
    asked: BTreeMap<RequestId, (NodeName, Duration)>,
    deadline: Duration,
}

/// The bounds on the number of a host's virtual nodes.
#[derive(Debug)]
struct Count {
    min: u16,
    max: u16,
    cluster_port: u16,
    /// Whether it is known to share its ring with another host. One that is alone would refuse the clients.
    has_company: bool,
}

impl Census {
    /// A census by the host with this name and so many virtual nodes.
    pub(super) fn new(
        params: &RingParams,
        name: &NodeName,
        virtual_nodes: u16,
        now: Duration,
    ) -> Self {
        Self {
            params: params.clone(),
            name: name.clone(),
            virtual_nodes,
            hosts: BTreeMap::new(),
            waiting: VecDeque::new(),
            asked: BTreeMap::new(),
            deadline: now + CRAWL_DEADLINE,
        }
    }

    /// A member of this host has a member of another one as its neighbour.
    pub(super) fn note_neighbour(&mut self, host: &NodeName) {
        self.note_host(host);
        if let Some(count) = self.hosts.get_mut(host) {
            count.has_company = true;
        }
    }

    pub(super) fn note_host(&mut self, host: &NodeName) {
        let has_room = self.hosts.len() * usize::from(self.virtual_nodes) < MEMBERS_MAX;
        if has_room && *host != self.name && !self.hosts.contains_key(host) {
            let count = Count {
                min: 0,
                max: self.params.virtual_nodes_max,
                cluster_port: 0,
                has_company: false,
            };
            self.hosts.insert(host.clone(), count);
            self.waiting.push_back(host.clone());
        }
    }

    pub(super) fn poll_question(
        &mut self,
        ids: &mut RequestIds,
        now: Duration,
    ) -> Option<(NodeName, RequestId, Message<'static>)> {
        if self.asked.len() >= QUESTIONS_MAX {
            return None;
        }
        let host = self.waiting.pop_front()?;
        let (request, vnode) = (
            ids.issue(),
            self.hosts[&host].next_index(self.virtual_nodes),
        );
        self.asked.insert(request, (host.clone(), now + TIMEOUT));
        Some((
            host,
            request,
            Message::GetNeighbours(GetNeighbours { vnode }),
        ))
    }

    pub(super) fn handle_answer(
        &mut self,
        request: RequestId,
        from: &NodeName,
        answer: &Message<'_>,
    ) {
        if self
            .asked
            .get(&request)
            .is_none_or(|(host, _)| host != from)
        {
            return;
        }
        self.asked.remove(&request);
        let count = self
            .hosts
            .get_mut(from)
            .expect("only noted hosts are asked");
        // A host has one question at a time, so its bounds are still those of that question.
        let index = count.next_index(self.virtual_nodes);
        if let Message::Neighbours(neighbours) = answer {
            count.min = index + 1;
            count.cluster_port = neighbours.cluster_port;
        } else {
            count.max = index;
        }
        if count.min < count.max {
            self.waiting.push_back(from.clone());
        }
        if let Message::Neighbours(neighbours) = answer {
            for peer in neighbours.successors.iter().chain(&neighbours.predecessor) {
                if peer.name() != from {
                    self.note_neighbour(peer.name());
                    self.note_neighbour(from);
                }
            }
        }
    }

    pub(super) fn handle_unreachable(&mut self, name: &NodeName) {
        self.asked.retain(|_, (host, _)| host != name);
    }

    pub(super) fn handle_timeout(&mut self, now: Duration) {
        self.asked
            .retain(|_, (_, until)| now < self.deadline.min(*until));
        if self.deadline <= now {
            self.waiting.clear();
        }
    }

    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        self.asked
            .values()
            .map(|(_, until)| self.deadline.min(*until))
            .min()
    }

    pub(super) fn is_done(&self) -> bool {
        self.waiting.is_empty() && self.asked.is_empty()
    }

    /// The members of the other hosts that have answered all questions.
    pub(super) fn members(&self) -> impl Iterator<Item = RingMember> {
        let counted = self
            .hosts
            .iter()
            .filter(|(_, count)| count.has_company && count.min == count.max);
        let members = counted.flat_map(|(host, count)| {
            let peers = (0..count.min).filter_map(|vnode| Peer::derive(&self.params, host, vnode));
            peers.map(|peer| RingMember {
                cluster_port: count.cluster_port,
                ..bare("member", &peer)
            })
        });
        members.take(MEMBERS_MAX)
    }
}

impl Count {
    /// The index to ask for next, if most hosts have the `usual` number of virtual nodes.
    fn next_index(&self, usual: u16) -> u16 {
        assert!(self.min < self.max, "the number is still open");
        let mut likely = [usual.saturating_sub(1), usual].into_iter();
        likely
            .find(|it| (self.min..self.max).contains(it))
            .unwrap_or(self.min.midpoint(self.max))
    }
}

#[cfg(test)]
mod tests {
    use proto::message::Neighbours;

    use super::*;

    /// Takes a census of hosts with so many virtual nodes, each of which names only the next one. A host
    /// with `None` is silent. Returns the members that each host has got, and the questions to it.
    fn count<const N: usize>(hosts: [Option<u16>; N]) -> [(usize, usize); N] {
        let params = RingParams {
            ring: "census".into(),
            successors: 16,
            virtual_nodes_max: 64,
            value_max: 1,
        };
        let name = |host: usize| NodeName::parse(&format!("host:{}", host + 1)).unwrap();
        let peer = |host, vnode| Peer::derive(&params, &name(host), vnode).unwrap();
        let (mut census, mut found) = (
            Census::new(&params, &name(N), 32, Duration::ZERO),
            [(0, 0); N],
        );
        let ids = &mut RequestIds::new(0, 0, 0);
        census.note_host(&name(0));
        while let Some((to, request, Message::GetNeighbours(ask))) =
            census.poll_question(ids, Duration::ZERO)
        {
            let host = usize::from(to.port()) - 1;
            found[host].1 += 1;
            let answer = match hosts[host] {
                None => continue,
                Some(count) if ask.vnode >= count => Message::Done,
                Some(_) => Message::Neighbours(Neighbours {
                    member: peer(host, ask.vnode),
                    predecessor: None,
                    successors: vec![peer(host + 1, 0)],
                    cluster_port: to.port(),
                }),
            };
            census.handle_answer(request, &to, &answer);
        }
        census.handle_timeout(TIMEOUT);
        assert!(census.is_done());
        census
            .members()
            .for_each(|it| found[usize::from(it.cluster_port) - 1].0 += 1);
        found
    }

    #[test]
    fn hosts_like_this_one_answer_twice() {
        assert_eq!(count([Some(32); 40]), [(32, 2); 40]);
    }

    #[test]
    fn hosts_of_any_size_get_their_members() {
        for size in 0..=64 {
            let [(members, questions)] = count([Some(size)]);
            assert!(
                members == usize::from(size) && questions <= 7,
                "{size}: {members}, {questions}"
            );
        }
    }

    #[test]
    fn a_silent_host_is_left_out() {
        assert_eq!(count([Some(32), None]), [(32, 2), (0, 1)]);
    }
}
