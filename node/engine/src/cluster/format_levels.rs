//! The level of one format as a shard knows it, and the levels of its peers.
//!
//! A shard tells its level on each link that it has dialled, and to all peers and shards when the
//! level rises.
//!
//! After any call that takes `&mut self`, call `FormatLevels::poll_output` until it returns
//! `None`, before any other output of the shard.

use std::collections::{BTreeMap, VecDeque};

use proto::limits::PEERS_IN_MESSAGE_MAX;
use proto::message::level::{Format, FormatLevel, LevelReport};
use proto::peer::NodeName;
use thiserror::Error;

/// The format levels of a node and its peers.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct FormatLevels {
    format: Format,
    own: FormatLevel,
    /// In an open ring, no peer may switch the format.
    pub(super) is_open: bool,
    peers: BTreeMap<NodeName, PeerLevel>,
    outputs: VecDeque<LevelOutput>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct PeerLevel {
    /// The last link to it has ended.
    is_lost: bool,
    /// Its answer since it was last asked.
    answer: Option<LevelReport>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum LevelOutput {
    /// Store the level, and tell the other shards.
    Risen(FormatLevel),
    /// Tell a peer the level, and pass its answer to [`FormatLevels::handle_answer`].
    Ask(NodeName),
}

/// Why a ring cannot be upgraded now.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Obstacle {
    /// A host of the ring has not told its level.
    #[error("{0} does not answer")]
    Silent(NodeName),
    /// A known host is not in the ring.
    #[error("{0} is away: start it, or if it is gone for good, add `--without {0}`")]
    Away(NodeName),
}

impl FormatLevels {
    /// The level of this node.
    #[inline]
    #[must_use]
    pub const fn own(&self) -> FormatLevel {
        self.own
    }

    /// The level in the answer of a peer, if it has answered since it was last asked.
    #[must_use]
    pub fn of(&self, host: &NodeName) -> Option<FormatLevel> {
        Some(self.peers.get(host)?.answer.as_ref()?.level)
    }

    /// The reasons not to upgrade a ring whose other hosts are `others`. All known peers and the
    /// hosts `expected` must be among them, except those that are `excused`.
    #[must_use]
    pub fn obstacles(
        &self,
        others: &[NodeName],
        expected: &[NodeName],
        excused: &[NodeName],
    ) -> Vec<Obstacle> {
        let mut found = Vec::new();
        // All known peers count, because the link to a paused host stays up.
        let mut lost: Vec<_> = self.peers.keys().chain(expected).cloned().collect();
        for host in others {
            match self.peers.get(host).and_then(|peer| peer.answer.as_ref()) {
                Some(answer) => lost.extend_from_slice(&answer.lost),
                None => found.push(Obstacle::Silent(host.clone())),
            }
        }
        lost.retain(|host| !others.contains(host) && !excused.contains(host));
        lost.sort();
        lost.dedup();
        found.extend(lost.into_iter().map(Obstacle::Away));
        found
    }

    pub(super) fn stored(format: Format, own: FormatLevel) -> Self {
        Self {
            format,
            own,
            ..Self::default()
        }
    }

    /// The answer to a peer that has told its level.
    pub(crate) fn report(&self) -> LevelReport {
        let lost = self.peers.iter().filter(|(_, peer)| peer.is_lost);
        let lost = lost
            .map(|(host, _)| host.clone())
            .take(PEERS_IN_MESSAGE_MAX);
        LevelReport {
            format: self.format,
            level: self.own,
            lost: lost.collect(),
        }
    }

    /// A path to a peer is up that this shard has dialled. Only that surely leads to the node, because `chordite doctor`
    /// dials with its name too.
    pub(crate) fn handle_link(&mut self, host: &NodeName) {
        self.peer(host).is_lost = false;
        self.outputs.push_back(LevelOutput::Ask(host.clone()));
    }

    /// A peer has told its level.
    pub(crate) fn handle_level(&mut self, level: FormatLevel) {
        let level = if self.is_open {
            level.min(FormatLevel::New)
        } else {
            level
        };
        self.raise(self.own.meet(level));
    }

    pub(crate) fn handle_answer(&mut self, host: &NodeName, answer: LevelReport) {
        self.handle_level(answer.level);
        let peer = self.peer(host);
        (peer.answer, peer.is_lost) = (Some(answer), false);
    }

    pub(crate) fn handle_unreachable(&mut self, host: &NodeName) {
        let peer = self.peer(host);
        (peer.answer, peer.is_lost) = (None, true);
    }

    /// A peer has a path again, perhaps without a new link. The last question may have been dropped.
    pub(crate) fn handle_up(&mut self, host: &NodeName) {
        let peer = self.peer(host);
        peer.is_lost = false;
        if peer.answer.is_none() {
            self.outputs.push_back(LevelOutput::Ask(host.clone()));
        }
    }

    /// Takes this level, unless the present one is higher.
    pub(crate) fn raise(&mut self, level: FormatLevel) {
        if level > self.own {
            self.own = level;
            self.outputs.push_back(LevelOutput::Risen(level));
            self.ask_all();
        }
    }

    /// Forgets the peers' answers, and asks again. A lost peer is asked when it is back.
    pub(crate) fn ask_all(&mut self) {
        for (host, peer) in &mut self.peers {
            peer.answer = None;
            if !peer.is_lost {
                self.outputs.push_back(LevelOutput::Ask(host.clone()));
            }
        }
    }

    pub(crate) fn poll_output(&mut self) -> Option<LevelOutput> {
        self.outputs.pop_front()
    }

    fn peer(&mut self, host: &NodeName) -> &mut PeerLevel {
        if self.peers.len() >= PEERS_MAX && !self.peers.contains_key(host) {
            self.peers.retain(|_, peer| !peer.is_lost);
        }
        self.peers.entry(host.clone()).or_default()
    }
}

/// With so many peers, the lost ones are forgotten.
const PEERS_MAX: usize = 4_096;

#[cfg(test)]
mod tests {

    use super::*;
    use FormatLevel::{Compatible, Founding, Joining, New, Upgraded};

    fn host(port: u16) -> NodeName {
        NodeName::parse(&format!("host:{port}")).unwrap()
    }

    #[test]
    fn no_member_switches_the_format_of_an_open_ring() {
        let mut levels = FormatLevels {
            is_open: true,
            ..FormatLevels::default()
        };
        for level in [Compatible, Upgraded] {
            levels.handle_level(level);
            assert_eq!(levels.own(), New);
        }
    }

    #[test]
    fn a_new_ring_gives_way_to_one_that_keeps_its_format() {
        for (one, other, both) in [
            (Joining, Joining, Joining),
            (Joining, Founding, New),
            (New, Compatible, Compatible),
            (Joining, Compatible, Compatible),
            (Founding, Compatible, Compatible),
            (Compatible, Upgraded, Upgraded),
        ] {
            assert_eq!((one.meet(other), other.meet(one)), (both, both));
        }
    }

    #[test]
    fn a_peer_that_comes_back_on_the_same_link_is_asked_again() {
        let mut levels = FormatLevels::stored(Format::Names, Joining);
        levels.handle_unreachable(&host(1));
        levels.handle_up(&host(1));
        assert_eq!(levels.outputs, [LevelOutput::Ask(host(1))]);
        assert_eq!(levels.report().lost, []);
    }

    #[test]
    fn silent_and_absent_hosts_prevent_an_upgrade() {
        let mut levels = FormatLevels::stored(Format::Names, Compatible);
        for port in [2, 3] {
            levels.handle_link(&host(port));
        }
        let lost = vec![host(2), host(4), host(5)];
        levels.handle_answer(
            &host(3),
            LevelReport {
                format: Format::Names,
                level: Compatible,
                lost,
            },
        );
        let wanted = [
            Obstacle::Silent(host(2)),
            Obstacle::Away(host(4)),
            Obstacle::Away(host(6)),
        ];
        assert_eq!(
            levels.obstacles(&[2, 3].map(host), &[host(6)], &[host(5)]),
            wanted
        );
    }
}
