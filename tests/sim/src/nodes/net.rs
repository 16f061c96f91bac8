//! The network between the hosts: the delays of messages, the directions that are cut, and all
//! links that were ever dialled.

use std::time::Duration;

use harness::random::Dice;

use super::link::{Link, LinkId};

/// The delays and faults of messages from one host to another.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Path {
    /// Shortest delay.
    pub(crate) delay_min: Duration,
    /// Longest delay of a message that is not slow.
    pub(crate) delay_max: Duration,
    /// One in so many messages is slow; none when 0.
    pub(crate) slow_one_in: u64,
    /// Longest delay of a slow message.
    pub(crate) slow_max: Duration,
    /// One in so many requests of the ring protocol arrives twice; none when 0.
    pub(crate) duplicate_one_in: u64,
}

/// One end of a link.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Side {
    /// The end that dialled.
    Dialler,
    /// The end that accepted.
    Acceptor,
}

pub(super) struct Net {
    nodes: usize,
    paths: Vec<Path>,
    /// For each direction, the time since which it is cut.
    cuts: Vec<Option<u64>>,
    /// For each direction, the latest sending time among the messages that have arrived.
    latest: Vec<u64>,
    pub(super) links: Vec<Link>,
}

impl Default for Path {
    fn default() -> Self {
        Self {
            delay_min: Duration::from_micros(100),
            delay_max: Duration::from_micros(500),
            slow_one_in: 0,
            slow_max: Duration::from_millis(50),
            duplicate_one_in: 0,
        }
    }
}

impl Side {
    #[must_use]
    pub const fn other(self) -> Self {
        match self {
            Self::Dialler => Self::Acceptor,
            Self::Acceptor => Self::Dialler,
        }
    }
}

impl Path {
    /// The delay of the next message in nanoseconds, and whether the message is a slow one.
    pub(super) fn delay(&self, dice: &mut Dice) -> (u64, bool) {
        let (min, max) = (nanos(self.delay_min), nanos(self.delay_max));
        if self.slow_one_in > 0 && dice.one_in(self.slow_one_in) {
            let more = dice.below(nanos(self.slow_max).saturating_sub(max));
            return (max + more, true);
        }
        (min + dice.below(max.saturating_sub(min) + 1), false)
    }
}

impl Net {
    /// A network in which all paths are alike.
    pub(super) fn new(nodes: usize, path: Path) -> Self {
        Self {
            nodes,
            paths: vec![path; nodes * nodes],
            cuts: vec![None; nodes * nodes],
            latest: vec![0; nodes * nodes],
            links: Vec::new(),
        }
    }

    pub(super) fn path(&self, from: usize, to: usize) -> &Path {
        &self.paths[from * self.nodes + to]
    }

    pub(super) fn path_mut(&mut self, from: usize, to: usize) -> &mut Path {
        &mut self.paths[from * self.nodes + to]
    }

    /// The time since which messages do not get from one host to the other; `None` when they do.
    pub(super) fn cut_since(&self, from: usize, to: usize) -> Option<u64> {
        self.cuts[from * self.nodes + to]
    }

    /// Cuts a direction, or heals it when `since` is `None`. Returns whether that changes anything.
    pub(super) fn set_cut(&mut self, from: usize, to: usize, since: Option<u64>) -> bool {
        let cut = &mut self.cuts[from * self.nodes + to];
        let changes = cut.is_some() != since.is_some();
        if changes {
            *cut = since;
        }
        changes
    }

    /// Whether either direction has been cut at least since `since`.
    pub(super) fn is_cut_since(&self, a: usize, b: usize, since: u64) -> bool {
        let is_old = |cut: Option<u64>| cut.is_some_and(|cut| cut <= since);
        is_old(self.cut_since(a, b)) || is_old(self.cut_since(b, a))
    }

    /// Notes the arrival of a message sent at `sent_at`. Returns whether a message that was sent
    /// later arrived before it.
    pub(super) fn is_overtaken(&mut self, from: usize, to: usize, sent_at: u64) -> bool {
        let latest = &mut self.latest[from * self.nodes + to];
        let is_late = sent_at < *latest;
        *latest = sent_at.max(*latest);
        is_late
    }

    pub(super) fn link(&self, link: LinkId) -> &Link {
        &self.links[link.0 as usize]
    }

    pub(super) fn link_mut(&mut self, link: LinkId) -> &mut Link {
        &mut self.links[link.0 as usize]
    }

    /// The links that have an open end at a host.
    pub(super) fn links_of(&self, node: usize) -> Vec<LinkId> {
        let touches = |link: &Link| link.open_ends_at(node) > 0;
        self.select(touches)
    }

    /// The links between two hosts that have an open end, no matter which host dialled.
    pub(super) fn links_between(&self, a: usize, b: usize) -> Vec<LinkId> {
        self.select(|link| link.is_between(a, b) && link.is_open())
    }

    pub(super) fn select(&self, is_meant: impl Fn(&Link) -> bool) -> Vec<LinkId> {
        let links = self.links.iter().enumerate();
        let meant = links.filter(|(_, link)| is_meant(link));
        meant.map(|(number, _)| LinkId::of(number)).collect()
    }
}

pub(super) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}
