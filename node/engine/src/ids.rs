//! The numbers by which a shard finds the receiver of an answer: the tags in request ids, the numbers
//! of links, and the tickets of lookups.

use std::ops::RangeInclusive;
use std::time::Duration;

use proto::message::RequestId;

/// The ring on shard 0. The instance is the virtual node.
pub(crate) const TAG_RING: u8 = 1;
pub(crate) const TAG_ROUTER: u8 = 2;
/// An operation of the gateway that travels alone.
pub(crate) const TAG_OPERATION: u8 = 3;
pub(crate) const TAG_CRAWL: u8 = 4;
pub(crate) const TAG_LEVEL: u8 = 6;
/// A scan. The instance is the slot.
pub(crate) const TAG_SCAN: u8 = 7;
/// A question about clocks or about slots in doubt.
pub(crate) const TAG_HEALTH: u8 = 8;
pub(crate) const TAG_ROSTER: u8 = 9;
/// Replication. The instance is the slot, and the sequence number is the exchange.
pub(crate) const TAG_COPIES: u8 = 10;
/// The failure detector. The sequence number is that of a tunnel, or the time of a ping.
pub(crate) const TAG_PEERS: u8 = 11;
/// A tunnel that this shard carries as a witness.
pub(crate) const TAG_CARRIED: u8 = 12;
/// A member of a request batch that has no operation. The instance is its index, and the sequence number is
/// the number of the request batch.
pub(crate) const TAG_MEMBER: u8 = 13;
/// An operation of the gateway that travels in a request batch.
pub(crate) const TAG_BATCHED: u8 = 14;
/// Like [`TAG_COPIES`], and the answer may come in a run. A node of 0.4.0 does not use this tag, so it gets no runs.
pub(crate) const TAG_RUNS: u8 = 15;
/// Requests that were forwarded once, twice and so on.
pub(crate) const PASSED_TAGS: RangeInclusive<u8> = 16..=19;
/// A bit in the tags of the gateway. A host does not pass such a write on, but refuses it
/// with `NoRoute`. So the write cannot be on its way any more once that host is dead.
pub(crate) const DIRECT: u8 = 32;

/// The id of a ping that the failure detector sends now.
pub(crate) fn of_ping(shard: u8, now: Duration) -> RequestId {
    RequestId::of(shard, TAG_PEERS, 0, now.as_millis() as u32)
}

/// The time since such a ping was sent.
pub(crate) fn ping_age(id: RequestId, now: Duration) -> Option<Duration> {
    let age_ms = (now.as_millis() as u32).wrapping_sub(id.sequence());
    (id.tag() == TAG_PEERS).then(|| Duration::from_millis(age_ms.into()))
}

/// The id without [`DIRECT`].
pub(crate) fn plain(id: RequestId) -> RequestId {
    with_tag(id, id.tag() & !DIRECT)
}

pub(crate) fn with_tag(id: RequestId, tag: u8) -> RequestId {
    RequestId::of(id.shard(), tag, id.instance(), id.sequence())
}

#[inline]
pub(crate) const fn is_batched(id: RequestId) -> bool {
    matches!(id.tag() & !DIRECT, TAG_MEMBER | TAG_BATCHED)
}

#[inline]
pub(crate) fn is_of_gateway(id: RequestId) -> bool {
    id.tag() & !DIRECT == TAG_OPERATION || is_batched(id) || PASSED_TAGS.contains(&id.tag())
}

/// The way on which a request has come. A `ReplyTo` has it as the number of a link. The shell gives no
/// link a number from `0xffff_fffd << 32` on.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Origin {
    /// A link that the shell has accepted.
    Link(u64),
    /// A tunnel that ends at this shard.
    Tunnel(u32),
    /// The gateway of this node, which asks a shard for the outcome of a write.
    Gateway,
}

impl Origin {
    #[inline]
    pub(crate) const fn of(link: u64) -> Self {
        match link >> u32::BITS {
            Self::TUNNELS => Self::Tunnel(link as u32),
            Self::GATEWAY => Self::Gateway,
            _ => Self::Link(link),
        }
    }

    pub(crate) const fn link(self) -> u64 {
        match self {
            Self::Link(link) => link,
            Self::Tunnel(number) => Self::TUNNELS << u32::BITS | number as u64,
            Self::Gateway => Self::GATEWAY << u32::BITS,
        }
    }

    #[inline]
    pub(crate) const fn is_tunnel(self) -> bool {
        matches!(self, Self::Tunnel(_))
    }

    const TUNNELS: u64 = 0xffff_fffe;
    const GATEWAY: u64 = 0xffff_fffd;
}

/// The machine that waits for a lookup. The router has it as a ticket, whose two highest bits tell the
/// machines apart. The ring's tickets and request ids leave these bits free.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Seeker {
    Ring(u64),
    /// A lookup of an operator.
    Trace(u64),
    Gateway(RequestId),
    Scan(RequestId),
}

impl Seeker {
    pub(crate) const fn of(ticket: u64) -> Self {
        let id = RequestId(ticket & !Self::REQUEST);
        match ticket {
            Self::REQUEST.. if id.tag() == TAG_SCAN => Self::Scan(id),
            Self::REQUEST.. => Self::Gateway(id),
            Self::TRACE.. => Self::Trace(ticket),
            _ => Self::Ring(ticket),
        }
    }

    pub(crate) const fn ticket(self) -> u64 {
        match self {
            Self::Ring(ticket) => ticket,
            Self::Trace(number) => number | Self::TRACE,
            Self::Gateway(id) | Self::Scan(id) => id.0 | Self::REQUEST,
        }
    }

    const TRACE: u64 = 1 << 62;
    const REQUEST: u64 = 1 << 63;
}
