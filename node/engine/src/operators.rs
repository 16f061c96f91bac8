//! Requests of operators: show this node's members, show the whole ring, or leave it. Shard 0 serves
//! them, because it holds the ring.

mod census;
mod crawl;
pub mod inquiries;
pub mod layout;
pub mod member;
mod summaries;
pub mod traces;

use std::time::Duration;

use proto::chord::{MemberSnapshot, Ring, Router};
use proto::id::Id;
use proto::kademlia::Goal;
use proto::message::health::Doubt;
use proto::message::{Message, Neighbours, RequestId, RequestIds};
use proto::peer::{NodeName, Peer};
use proto::time::{Now, earliest};

use self::census::Census;
use self::crawl::{Crawl, bare, named};
use self::member::{MemberName, PeerStatus, RingMember, RingStatus};
use self::traces::{Trace, Traces};
use super::request::Ticket;
use super::scan::{Listing, ScanError};
use crate::config::CoreConfig;

/// An operator's request, answered by shard 0.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AdminRequest {
    /// This node's members, neighbours, fingers and peers.
    Status,
    /// Every member of the ring, found by asking each for its neighbours.
    Ring,
    /// The same, with the state of each other host.
    Hosts,
    /// Leave the ring: answered when every virtual node has left.
    Leave,
    /// The rounds of a lookup with Kademlia.
    Trace(Id, Goal),
}

/// The answer to an [`AdminRequest`].
#[derive(Clone, PartialEq, Debug)]
pub enum AdminAnswer {
    /// To `Status`.
    Status(Box<RingStatus>),
    /// To `Ring` and `Hosts`.
    Ring(Vec<RingMember>),
    /// To `Trace`.
    Trace(Box<Trace>),
    /// To `Leave`.
    Left,
    /// To `Core::handle_scan`.
    Keys(Result<Listing, ScanError>),
    /// To `Core::handle_inquiry`; `None` if the shard did not answer.
    Doubt(Option<Doubt>),
}

pub(super) struct Operators {
    crawl: Option<Crawl>,
    /// The census in progress, and the requests that wait for it.
    census: Option<(Census, Vec<Ticket>)>,
    pub(crate) traces: Traces,
    /// All crawls and censuses share these, so that none takes the answer to another one for its own.
    crawl_ids: RequestIds,
    /// The requests that wait for the members of the ring, those that also wait for the state of
    /// its hosts, and those that wait until the node has left.
    ring_tickets: Vec<Ticket>,
    hosts_tickets: Vec<Ticket>,
    leave_tickets: Vec<Ticket>,
    answers: Vec<(Ticket, AdminAnswer)>,
}

#[derive(Debug)]
pub(super) enum OperatorsOutput {
    /// Ask a peer, and pass the answer to [`Operators::handle_answer`].
    Ask(NodeName, RequestId, Message<'static>),
    Answer(Ticket, AdminAnswer),
}

impl Operators {
    /// No requests. `crawl_ids` will give the numbers of the requests to peers.
    pub(super) fn new(crawl_ids: RequestIds) -> Self {
        Self {
            crawl: None,
            census: None,
            traces: Traces::default(),
            crawl_ids,
            ring_tickets: Vec::new(),
            hosts_tickets: Vec::new(),
            leave_tickets: Vec::new(),
            answers: Vec::new(),
        }
    }

    /// Handles an operator's request. A shard without the ring answers with what it knows.
    pub(super) fn handle_request(
        &mut self,
        ticket: Ticket,
        request: AdminRequest,
        ring: Option<&mut Ring>,
        router: &mut Router,
        now: Now,
    ) {
        match request {
            AdminRequest::Status => {
                let status = ring_status(ring.as_deref(), router);
                let answer = AdminAnswer::Status(Box::new(status));
                self.answers.push((ticket, answer));
            }
            AdminRequest::Ring | AdminRequest::Hosts => {
                let crawl = self.crawl.get_or_insert_with(|| {
                    let members = own_members(ring.as_deref());
                    Crawl::new(members, now)
                });
                if request == AdminRequest::Hosts {
                    crawl.summaries.are_wanted = true;
                    self.hosts_tickets.push(ticket);
                } else {
                    self.ring_tickets.push(ticket);
                }
            }
            AdminRequest::Trace(target, goal) => {
                self.traces.begin(ticket, target, goal, router, now);
            }
            AdminRequest::Leave => {
                self.leave_tickets.push(ticket);
                if let Some(ring) = ring {
                    ring.leave(now);
                }
            }
        }
    }

    /// Begins a census with the `known` members of the ring and some further hosts, unless one is in progress.
    pub(super) fn handle_census<'a>(
        &mut self,
        ticket: Ticket,
        config: &CoreConfig,
        known: &[Peer],
        hosts: impl Iterator<Item = &'a NodeName>,
        now: Now,
    ) {
        let begin = || {
            (
                Census::new(&config.params, &config.name, config.virtual_nodes, now.mono),
                Vec::new(),
            )
        };
        let (census, tickets) = self.census.get_or_insert_with(begin);
        known
            .iter()
            .for_each(|peer| census.note_neighbour(peer.name()));
        hosts.for_each(|host| census.note_host(host));
        tickets.push(ticket);
    }

    pub(super) fn handle_answer(
        &mut self,
        request: RequestId,
        from: &NodeName,
        answer: Message<'_>,
    ) {
        if let Some((census, _)) = &mut self.census {
            census.handle_answer(request, from, &answer);
        }
        if let Some(crawl) = &mut self.crawl {
            crawl.handle_answer(request, from, answer);
        }
    }

    pub(super) fn handle_unreachable(&mut self, host: &NodeName) {
        if let Some((census, _)) = &mut self.census {
            census.handle_unreachable(host);
        }
        if let Some(crawl) = &mut self.crawl {
            crawl.handle_unreachable(host);
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Now) {
        if let Some((census, _)) = &mut self.census {
            census.handle_timeout(now.mono);
        }
        if let Some(crawl) = &mut self.crawl {
            crawl.handle_timeout(now);
        }
    }

    #[inline]
    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        earliest([
            self.census.as_ref().and_then(|(it, _)| it.poll_timeout()),
            self.crawl.as_ref().and_then(Crawl::poll_timeout),
        ])
    }

    /// Whether no request is in progress.
    pub(super) fn is_idle(&self) -> bool {
        self.crawl.is_none()
            && self.census.is_none()
            && self.leave_tickets.is_empty()
            && self.traces.is_empty()
            && self.answers.is_empty()
    }

    pub(super) fn poll_output(&mut self, ring: Option<&Ring>, now: Now) -> Option<OperatorsOutput> {
        if let Some((request, member, message)) = self
            .crawl
            .as_mut()
            .and_then(|it| it.poll_question(&mut self.crawl_ids, now))
        {
            let host = member.name().clone();
            return Some(OperatorsOutput::Ask(host, request, message));
        }
        if let Some((census, _)) = &mut self.census
            && let Some((host, request, message)) =
                census.poll_question(&mut self.crawl_ids, now.mono)
        {
            return Some(OperatorsOutput::Ask(host, request, message));
        }
        if let Some((census, tickets)) = self.census.take_if(|(it, _)| it.is_done()) {
            let own = ring.into_iter().flat_map(Ring::members);
            let own = own.map(|member| bare(member.phase().as_str(), member.me()));
            let mut members = Vec::from_iter(own.chain(census.members()));
            members.sort_unstable_by(|one, other| one.id.cmp(&other.id));
            let answer = AdminAnswer::Ring(members);
            self.answers
                .extend(tickets.into_iter().map(|it| (it, answer.clone())));
        }
        if let Some(crawl) = self.crawl.as_ref().filter(|it| it.has_members()) {
            let tickets = self.ring_tickets.drain(..);
            let answers = tickets.map(|it| (it, AdminAnswer::Ring(crawl.members())));
            self.answers.extend(answers);
        }
        if let Some(crawl) = self.crawl.take_if(|crawl| crawl.is_done()) {
            let answer = AdminAnswer::Ring(crawl.into_members());
            let tickets = self.hosts_tickets.drain(..);
            self.answers.extend(tickets.map(|it| (it, answer.clone())));
        }
        if !self.leave_tickets.is_empty() && ring.is_none_or(Ring::has_left) {
            let tickets = self.leave_tickets.drain(..);
            self.answers
                .extend(tickets.map(|it| (it, AdminAnswer::Left)));
        }
        if let Some((ticket, trace)) = self.traces.poll_ended() {
            self.answers
                .push((ticket, AdminAnswer::Trace(Box::new(trace))));
        }
        let (ticket, answer) = self.answers.pop()?;
        Some(OperatorsOutput::Answer(ticket, answer))
    }
}

fn ring_status(ring: Option<&Ring>, router: &Router) -> RingStatus {
    let us = |time: Duration| u64::try_from(time.as_micros()).unwrap_or(u64::MAX);
    let peer = |(node, rtt, rto): (&NodeName, Duration, Duration)| PeerStatus {
        node: node.to_string(),
        rtt_us: us(rtt),
        rto_us: us(rto),
    };
    let members = own_members(ring).into_iter();
    RingStatus {
        members: members.map(|(member, _)| member).collect(),
        peers: router.rtt().peers().map(peer).collect(),
        epoch: ring.map_or(0, |ring| ring.view().epoch),
    }
}

fn own_members(ring: Option<&Ring>) -> Vec<(RingMember, Neighbours)> {
    let cluster_port = ring.map_or(0, Ring::cluster_port);
    let shown = |pointers: MemberSnapshot| {
        let neighbours = Neighbours {
            member: pointers.me,
            predecessor: pointers.predecessor,
            successors: pointers.successors,
            cluster_port,
        };
        let mut member = named(pointers.phase.as_str(), &neighbours);
        member.fingers = pointers.fingers.iter().map(MemberName::from).collect();
        (member, neighbours)
    };
    ring.map_or(Vec::new(), |ring| ring.snapshots().map(shown).collect())
}
