//! The members of a small ring, numbered in the order of their ids, and compact forms of their
//! messages, which are converted from and to the production messages.

use std::time::Duration;

use proto::chord::{ChordConfig, Pace};
use proto::id::Id;
use proto::message::{Answer, Failed, FailureCode, JoinAnswer, Message, Neighbours};
use proto::peer::{NodeName, Peer, RingParams};

/// Most members of a ring.
pub const MEMBERS_MAX: usize = 5;

/// Longest successor list.
const LIST_MAX: usize = 3;

/// The number of a member, in the order of the ids.
pub type Rank = u8;

/// The members of one exploration, sorted by id.
#[derive(Debug)]
pub struct Cast {
    params: RingParams,
    peers: Vec<Peer>,
}

/// A successor list as ranks.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub struct List {
    len: u8,
    ranks: [Rank; LIST_MAX],
}

/// An answer, reduced to what makes a difference.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Said {
    /// Neighbours, for a member that only checks whether this one is alive.
    Here,
    /// The predecessor and the successor list.
    Neighbours(Option<Rank>, List),
    /// The joiner gets the place behind the answering member, and a copy of its list.
    Accepted(List),
    /// The joiner's place is behind another member.
    Moved,
    /// The node is not a member.
    Absent,
    /// An answer without content.
    Done,
}

impl Cast {
    /// `count` members with lists of `successors` entries.
    #[must_use]
    pub fn new(count: usize, successors: u8) -> Self {
        assert!(count <= MEMBERS_MAX && usize::from(successors) <= LIST_MAX);
        let params = RingParams {
            ring: "small".into(),
            successors,
            virtual_nodes_max: 1,
            value_max: 1024,
        };
        let peer = |index: usize| {
            let name = NodeName::parse(&format!("10.0.0.1:{}", 7000 + index));
            let name = name.expect("the name has a host and a port");
            Peer::derive(&params, &name, 0).expect("a node has its first virtual node")
        };
        let mut peers: Vec<_> = (0..count).map(peer).collect();
        peers.sort_by_key(Peer::id);
        Self { params, peers }
    }

    #[must_use]
    pub fn len(&self) -> usize {
        self.peers.len()
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.peers.is_empty()
    }

    /// Length s of the successor lists.
    #[must_use]
    pub fn successors(&self) -> usize {
        usize::from(self.params.successors)
    }

    pub fn ranks(&self) -> impl Iterator<Item = Rank> + use<> {
        (0u8..).take(self.peers.len())
    }

    #[must_use]
    pub fn peer(&self, rank: Rank) -> &Peer {
        &self.peers[usize::from(rank)]
    }

    #[must_use]
    pub fn rank(&self, id: &Id) -> Rank {
        let place = self.peers.iter().position(|peer| peer.id() == *id);
        let place = place.expect("messages name only members of the cast");
        u8::try_from(place).expect("the cast is small")
    }

    /// The configuration of every member. Pauses have no length, so that each timer may fire at any
    /// moment. Every member knows the names of all others, so that every lookup has a member to
    /// start at.
    #[must_use]
    pub fn config(&self) -> ChordConfig {
        ChordConfig {
            params: self.params.clone(),
            stabilize_interval: Duration::ZERO,
            pace: Pace::Adaptive,
            finger_bits: 1,
            bootstrap: self.peers.iter().map(|peer| peer.name().clone()).collect(),
            cluster_port: 0,
        }
    }

    /// The compact form of a list.
    #[must_use]
    pub fn list(&self, peers: &[Peer]) -> List {
        let ranks: Vec<_> = peers.iter().map(|peer| self.rank(&peer.id())).collect();
        List::of(&ranks)
    }

    /// The compact form of an answer.
    #[must_use]
    pub fn said(&self, message: &Message<'_>) -> Said {
        match message {
            Message::Neighbours(said) => {
                let before = said.predecessor.as_ref().map(|peer| self.rank(&peer.id()));
                Said::Neighbours(before, self.list(&said.successors))
            }
            Message::JoinAnswer(JoinAnswer::Accepted { successors, .. }) => {
                Said::Accepted(self.list(successors))
            }
            Message::JoinAnswer(JoinAnswer::Moved) => Said::Moved,
            Message::Answer(Answer::Failed(_)) => Said::Absent,
            Message::Done => Said::Done,
            other => panic!("not an answer of the ring protocol: {other:?}"),
        }
    }

    /// The production message for an answer of `speaker`.
    #[must_use]
    pub fn message(&self, speaker: &Peer, said: Said) -> Message<'static> {
        match said {
            Said::Here => self.message(speaker, Said::Neighbours(None, List::default())),
            Said::Neighbours(before, list) => Message::Neighbours(Neighbours {
                member: speaker.clone(),
                predecessor: before.map(|rank| self.peer(rank).clone()),
                successors: self.peers_of(list),
                cluster_port: 0,
            }),
            Said::Accepted(list) => Message::JoinAnswer(JoinAnswer::Accepted {
                predecessor: speaker.clone(),
                successors: self.peers_of(list),
            }),
            Said::Done => Message::Done,
            Said::Moved => Message::JoinAnswer(JoinAnswer::Moved),
            Said::Absent => Message::Answer(Answer::Failed(Failed {
                code: FailureCode::NotMember,
                reason: String::new(),
            })),
        }
    }

    /// The members of a list.
    #[must_use]
    pub(crate) fn peers_of(&self, list: List) -> Vec<Peer> {
        list.ranks().map(|rank| self.peer(rank).clone()).collect()
    }
}

impl List {
    #[must_use]
    pub fn of(ranks: &[Rank]) -> Self {
        let mut list = Self::default();
        for rank in ranks {
            list.ranks[usize::from(list.len)] = *rank;
            list.len += 1;
        }
        list
    }

    pub fn ranks(self) -> impl Iterator<Item = Rank> {
        self.ranks.into_iter().take(usize::from(self.len))
    }
}
