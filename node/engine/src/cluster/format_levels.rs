//! The level of one format as a core knows it, and the levels of its peers.
//!
//! A core tells its level on each link that it has dialled, and to all peers and cores when the
//! level rises.
//!
//! After any call that takes `&mut self`, call `FormatLevels::poll_output` until it returns
//! `None`, before any other output of the core.

use std::collections::{BTreeMap, VecDeque};

use proto::limits::PEERS_IN_MESSAGE_MAX;
use proto::message::level::{FormatLevel, LevelReport};
use proto::peer::NodeName;
use thiserror::Error;

use super::formats::Format;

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
    /// Its last Hello lacked the format.
    is_old: bool,
    /// The last link to it has ended.
    is_lost: bool,
    /// Its answer since it was last asked.
    answer: Option<LevelReport>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum LevelOutput {
    /// Store the level, and tell the other cores.
    Risen(FormatLevel),
    /// Tell a peer the level, and pass its answer to [`FormatLevels::handle_answer`].
    Ask(NodeName),
}

/// An old node wants a link to an upgraded ring (the operator's fault).
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error(
    "the ring is upgraded to format {1}, and {0} runs an older version: install the new one there"
)]
pub struct TooOld(NodeName, u8);

/// Why a ring cannot be upgraded now.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum Obstacle {
    /// A host does not know the format.
    #[error("{0} runs an older version: install the new one there")]
    Old(NodeName),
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
                _ if self.is_old(host) => found.push(Obstacle::Old(host.clone())),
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

    /// Whether a peer must not get the messages of the format.
    #[must_use]
    pub fn is_old(&self, host: &NodeName) -> bool {
        self.own < FormatLevel::Upgraded && self.peers.get(host).is_some_and(|peer| peer.is_old)
    }

    /// The answer to a peer that has told its level.
    pub(crate) fn report(&self) -> LevelReport {
        let lost = self.peers.iter().filter(|(_, peer)| peer.is_lost);
        let lost = lost
            .map(|(host, _)| host.clone())
            .take(PEERS_IN_MESSAGE_MAX);
        LevelReport {
            level: self.own,
            lost: lost.collect(),
        }
    }

    pub(crate) fn handle_hello(
        &mut self,
        host: &NodeName,
        features: u64,
        is_dialled: bool,
    ) -> Result<(), TooOld> {
        let is_old = features & self.format.feature() == 0;
        if is_old && (self.own.refuses_old() || self.is_open) {
            return Err(TooOld(host.clone(), self.format as u8));
        }
        // Only a dialled link surely leads to the node: `chordite doctor` dials with its name too.
        if is_dialled {
            let peer = self.peer(host);
            (peer.is_old, peer.is_lost) = (is_old, false);
        }
        if is_old {
            self.raise(FormatLevel::Compatible);
        } else if is_dialled {
            self.outputs.push_back(LevelOutput::Ask(host.clone()));
        }
        Ok(())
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
        if !peer.is_old && peer.answer.is_none() {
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
            if !peer.is_old && !peer.is_lost {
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
    use proto::message::level::FEATURE_FORMAT_3;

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
        assert!(levels.handle_hello(&host(1), 0, false).is_err());
        for level in [Compatible, Upgraded] {
            levels.handle_level(level);
            assert_eq!(levels.own(), New);
        }
    }

    #[test]
    fn a_new_ring_is_upgraded_and_an_older_one_stays_as_it_is() {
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
        let mut founder = FormatLevels::stored(Format::Names, Founding);
        assert_eq!(founder.handle_hello(&host(1), 0, true), Ok(()));
        assert_eq!(founder.outputs, [LevelOutput::Risen(Compatible)]);
        assert!(
            FormatLevels::stored(Format::Names, Upgraded)
                .handle_hello(&host(1), 0, false)
                .is_err()
        );
    }

    #[test]
    fn a_node_of_format_3_is_old_only_for_the_rank_level() {
        let meet =
            |levels: &mut FormatLevels| levels.handle_hello(&host(1), FEATURE_FORMAT_3, true);
        assert_eq!(meet(&mut FormatLevels::stored(Format::Names, New)), Ok(()));
        let mut founder = FormatLevels::stored(Format::Ranks, Founding);
        assert_eq!(meet(&mut founder), Ok(()));
        assert_eq!(founder.outputs, [LevelOutput::Risen(Compatible)]);
        assert_eq!(
            meet(&mut FormatLevels::stored(Format::Ranks, New)).map_err(|it| it.to_string()),
            Err(
                "the ring is upgraded to format 4, and host:1 runs an older version: install the \
                 new one there"
                    .into()
            )
        );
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
    fn old_silent_and_absent_hosts_prevent_an_upgrade() {
        let mut levels = FormatLevels::stored(Format::Names, Compatible);
        for (port, features) in [(1, 0), (2, FEATURE_FORMAT_3), (3, FEATURE_FORMAT_3)] {
            levels.handle_hello(&host(port), features, true).unwrap();
        }
        for doctor in [1, 7] {
            levels
                .handle_hello(&host(doctor), FEATURE_FORMAT_3, false)
                .unwrap();
        }
        let lost = vec![host(2), host(4), host(5)];
        levels.handle_answer(
            &host(3),
            LevelReport {
                level: Compatible,
                lost,
            },
        );
        let wanted = [
            Obstacle::Old(host(1)),
            Obstacle::Silent(host(2)),
            Obstacle::Away(host(4)),
            Obstacle::Away(host(6)),
        ];
        assert_eq!(
            levels.obstacles(&[1, 2, 3].map(host), &[host(6)], &[host(5)]),
            wanted
        );
    }
}
