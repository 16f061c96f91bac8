//! One simulated TCP connection from a shard to another host: the state of its two ends, and the
//! messages in transit in each direction. `wire` decides when it opens and closes.

use std::collections::VecDeque;
use std::ops::Range;

use proto::founding_id::{FoundingId, OtherFounding};

use super::host::Place;
use super::net::Side;

/// The number of a link. A world never uses a number twice.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct LinkId(pub(super) u32);

pub(super) struct Link {
    pub(super) dialler: Place,
    /// The dialled host.
    pub(super) host: usize,
    /// The shard that accepted the connection, once one has.
    pub(super) acceptor: Option<Place>,
    dialler_status: Status,
    acceptor_status: Status,
    /// Frames that wait until the link is up.
    pub(super) queue: Vec<Vec<u8>>,
    /// The size of `queue` in bytes.
    pub(super) queue_bytes: usize,
    /// Whether the link was ever up for the dialling shard.
    pub(super) was_up: bool,
    /// Set if one end has refused the other.
    pub(super) refusal: Option<OtherFounding>,
    to_dialler: Way,
    to_acceptor: Way,
}

/// The state of one end of a link.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Status {
    /// This end does not exist yet.
    Nothing,
    /// The connection is not established yet.
    Opening,
    /// The handshake is in progress.
    Shaking,
    /// The handshake is complete.
    Up,
    /// This end is closed.
    Closed,
}

/// One direction of a link.
#[derive(Default)]
pub(super) struct Way {
    /// The arrival time of the last message sent.
    pub(super) last_at: u64,
    /// The number of messages sent.
    pub(super) sent: u32,
    /// The number of messages that have arrived or were lost.
    pub(super) arrived: u32,
    /// The numbers of the lost messages.
    pub(super) lost: Range<u32>,
    /// Messages held back while the other host cannot be reached.
    pub(super) held: VecDeque<Cargo>,
    /// Whether the delivery of `held` is planned.
    pub(super) is_resuming: bool,
    /// Whether the sender has told its founding.
    pub(super) has_founding: bool,
}

/// A message over a link.
#[derive(Debug)]
pub(super) enum Cargo {
    /// The dialling host requests a connection.
    Syn,
    /// The dialled host accepts the connection.
    SynAck,
    /// The dialling shard begins the handshake.
    Hello,
    /// The accepting shard completes the handshake.
    Welcome,
    /// The founding of the sender, which a real link tells in its Hello, or in a second one.
    Founding(FoundingId),
    /// Complete frames.
    Frames(Vec<u8>),
    /// The sender has closed the link or does not know it.
    End,
}

impl LinkId {
    pub(super) fn of(number: usize) -> Self {
        Self(u32::try_from(number).expect("few links"))
    }

    /// The number by which a shard knows this link.
    pub(super) fn number(self) -> u64 {
        u64::from(self.0)
    }

    pub(super) fn of_shard(number: u64) -> Self {
        Self(u32::try_from(number).expect("shards only use the numbers of links"))
    }
}

impl Link {
    /// A link that is being dialled.
    pub(super) fn new(dialler: Place, host: usize) -> Self {
        Self {
            dialler,
            host,
            acceptor: None,
            dialler_status: Status::Opening,
            acceptor_status: Status::Nothing,
            queue: Vec::new(),
            queue_bytes: 0,
            was_up: false,
            refusal: None,
            to_dialler: Way::default(),
            to_acceptor: Way::default(),
        }
    }

    pub(super) const fn status(&self, side: Side) -> Status {
        match side {
            Side::Dialler => self.dialler_status,
            Side::Acceptor => self.acceptor_status,
        }
    }

    pub(super) const fn set_status(&mut self, side: Side, status: Status) {
        match side {
            Side::Dialler => self.dialler_status = status,
            Side::Acceptor => self.acceptor_status = status,
        }
    }

    /// Closes an end whose process is gone, so that no shard has to be told.
    pub(super) fn drop_end(&mut self, side: Side) {
        if self.has_open(side) {
            self.set_status(side, Status::Closed);
        }
        if side == Side::Dialler {
            self.queue = Vec::new();
        }
    }

    /// The direction toward an end.
    pub(super) const fn way(&self, toward: Side) -> &Way {
        match toward {
            Side::Dialler => &self.to_dialler,
            Side::Acceptor => &self.to_acceptor,
        }
    }

    pub(super) const fn way_mut(&mut self, toward: Side) -> &mut Way {
        match toward {
            Side::Dialler => &mut self.to_dialler,
            Side::Acceptor => &mut self.to_acceptor,
        }
    }

    /// The shard at an end.
    pub(super) const fn place(&self, side: Side) -> Option<Place> {
        match side {
            Side::Dialler => Some(self.dialler),
            Side::Acceptor => self.acceptor,
        }
    }

    /// The host at an end.
    pub(super) const fn node(&self, side: Side) -> usize {
        match side {
            Side::Dialler => self.dialler.node as usize,
            Side::Acceptor => self.host,
        }
    }

    /// Whether an end exists and is not closed.
    pub(super) const fn has_open(&self, side: Side) -> bool {
        matches!(
            self.status(side),
            Status::Opening | Status::Shaking | Status::Up
        )
    }

    /// Whether at least one end is open.
    pub(super) const fn is_open(&self) -> bool {
        self.has_open(Side::Dialler) || self.has_open(Side::Acceptor)
    }

    /// The number of open ends at a host.
    pub(super) fn open_ends_at(&self, node: usize) -> usize {
        let at = |side| usize::from(self.has_open(side) && self.node(side) == node);
        at(Side::Dialler) + at(Side::Acceptor)
    }

    pub(super) const fn is_between(&self, a: usize, b: usize) -> bool {
        let (from, to) = (self.node(Side::Dialler), self.node(Side::Acceptor));
        (from == a && to == b) || (from == b && to == a)
    }
}

impl Way {
    /// Marks the messages in transit as lost, except for the first `kept` of them.
    pub(super) fn lose_after(&mut self, kept: u32) {
        self.lost = self.arrived + kept..self.sent;
    }

    /// The number of messages in transit.
    pub(super) const fn under_way(&self) -> u32 {
        self.sent - self.arrived
    }
}
