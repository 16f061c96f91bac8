//! The layouts of the messages of the ring itself: lookups, neighbours, joining and leaving.

use rkyv::option::ArchivedOption;
use rkyv::vec::ArchivedVec;

use super::DecodeError;
use super::body::{Body, Layout, code};
use super::code::Code as _;
use super::encode::{append, peer, peers};
use crate::id::Id;
use crate::kademlia::K_MAX;
use crate::limits::{PEERS_IN_MESSAGE_MAX, SUCCESSORS_MAX};
use crate::message::{
    FindSuccessor, Found, GetNeighbours, Join, JoinAnswer, Leave, LookupFailed, Message,
    Neighbours, NextHop, NextHopAnswer, Notify, RequestId,
};
use crate::peer::Peer;
use crate::wire;

impl Layout<'_> for FindSuccessor {
    fn write(&self, out: &mut Vec<u8>) {
        let find = wire::FindSuccessor {
            target: *self.target.as_bytes(),
            lookup: self.lookup.0,
            hops: self.hops,
            timeouts: self.timeouts,
            origin: peer(&self.origin),
            path: self
                .path
                .as_deref()
                .map(|it| peers(it, PEERS_IN_MESSAGE_MAX)),
        };
        append(out, &find);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let find = body.root::<wire::ArchivedFindSuccessor<'_>>()?;
        Ok(Self {
            target: Id::from_bytes(find.target),
            origin: body.peer(&find.origin)?,
            lookup: RequestId(find.lookup.to_native()),
            hops: find.hops.to_native(),
            timeouts: find.timeouts.to_native(),
            path: read_path(body, &find.path)?,
        })
    }
}

impl Layout<'_> for Found {
    fn write(&self, out: &mut Vec<u8>) {
        let found = wire::Found {
            lookup: self.lookup.0,
            hops: self.hops,
            timeouts: self.timeouts,
            owner: peer(&self.owner),
            predecessor: self.predecessor.as_ref().map(peer),
            path: self
                .path
                .as_deref()
                .map(|it| peers(it, PEERS_IN_MESSAGE_MAX)),
        };
        append(out, &found);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let found = body.root::<wire::ArchivedFound<'_>>()?;
        Ok(Self {
            lookup: RequestId(found.lookup.to_native()),
            owner: body.peer(&found.owner)?,
            predecessor: body.maybe(&found.predecessor)?,
            hops: found.hops.to_native(),
            timeouts: found.timeouts.to_native(),
            path: read_path(body, &found.path)?,
        })
    }
}

/// The counts of a `LookupFailed` are the flags of its frame. A node of 0.4.0 ignores those, and would refuse a longer
/// body.
#[inline]
pub(super) const fn flags_of(message: &Message<'_>) -> u16 {
    match message {
        Message::LookupFailed(it) => u16::from_le_bytes([it.hops, it.timeouts]),
        _ => 0,
    }
}

impl Layout<'_> for LookupFailed {
    fn write(&self, out: &mut Vec<u8>) {
        let (lookup, reason) = (self.lookup.0, self.reason.to_byte());
        append(out, &wire::LookupFailed { lookup, reason });
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let failed = body.fixed::<wire::ArchivedLookupFailed>()?;
        let [hops, timeouts] = body.flags.to_le_bytes();
        Ok(Self {
            lookup: RequestId(failed.lookup.to_native()),
            reason: code(failed.reason)?,
            hops,
            timeouts,
        })
    }
}

/// The target of `FindNode`.
impl Layout<'_> for Id {
    fn write(&self, out: &mut Vec<u8>) {
        let target = *self.as_bytes();
        append(out, &wire::FindNode { target });
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        Ok(Self::from_bytes(
            body.fixed::<wire::ArchivedFindNode>()?.target,
        ))
    }
}

/// The contacts in `Nodes`.
impl Layout<'_> for Vec<Peer> {
    fn write(&self, out: &mut Vec<u8>) {
        let nodes = peers(self, PEERS_IN_MESSAGE_MAX);
        append(out, &wire::Nodes { nodes });
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        body.peers(&body.root::<wire::ArchivedNodes<'_>>()?.nodes, K_MAX)
    }
}

impl Layout<'_> for NextHop {
    fn write(&self, out: &mut Vec<u8>) {
        let (target, avoid) = (
            *self.target.as_bytes(),
            peers(&self.avoid, PEERS_IN_MESSAGE_MAX),
        );
        append(out, &wire::NextHop { target, avoid });
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let next = body.root::<wire::ArchivedNextHop<'_>>()?;
        Ok(Self {
            target: Id::from_bytes(next.target),
            avoid: body.peers(&next.avoid, PEERS_IN_MESSAGE_MAX)?,
        })
    }
}

impl Layout<'_> for NextHopAnswer {
    fn write(&self, out: &mut Vec<u8>) {
        let answer = match self {
            Self::Owner { owner, predecessor } => wire::NextHopAnswer::Owner {
                owner: peer(owner),
                predecessor: predecessor.as_ref().map(peer),
            },
            Self::Closer(closer) => {
                wire::NextHopAnswer::Closer(peers(closer, PEERS_IN_MESSAGE_MAX))
            }
        };
        append(out, &answer);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let answer = match body.root::<wire::ArchivedNextHopAnswer<'_>>()? {
            wire::ArchivedNextHopAnswer::Owner { owner, predecessor } => Self::Owner {
                owner: body.peer(owner)?,
                predecessor: body.maybe(predecessor)?,
            },
            wire::ArchivedNextHopAnswer::Closer(closer) => {
                Self::Closer(body.peers(closer, PEERS_IN_MESSAGE_MAX)?)
            }
        };
        Ok(answer)
    }
}

impl Layout<'_> for GetNeighbours {
    fn write(&self, out: &mut Vec<u8>) {
        append(out, &wire::GetNeighbours { vnode: self.vnode });
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let get = body.fixed::<wire::ArchivedGetNeighbours>()?;
        let vnode = get.vnode.to_native();
        Ok(Self { vnode })
    }
}

impl Layout<'_> for Neighbours {
    fn write(&self, out: &mut Vec<u8>) {
        let neighbours = wire::Neighbours {
            member: peer(&self.member),
            predecessor: self.predecessor.as_ref().map(peer),
            successors: peers(&self.successors, SUCCESSORS_MAX),
            cluster_port: self.cluster_port,
        };
        append(out, &neighbours);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let neighbours = body.root::<wire::ArchivedNeighbours<'_>>()?;
        Ok(Self {
            member: body.peer(&neighbours.member)?,
            predecessor: body.maybe(&neighbours.predecessor)?,
            successors: body.peers(&neighbours.successors, SUCCESSORS_MAX)?,
            cluster_port: neighbours.cluster_port.to_native(),
        })
    }
}

impl Layout<'_> for Notify {
    fn write(&self, out: &mut Vec<u8>) {
        let (vnode, candidate) = (self.vnode, peer(&self.candidate));
        append(out, &wire::Notify { vnode, candidate });
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let notify = body.root::<wire::ArchivedNotify<'_>>()?;
        Ok(Self {
            vnode: notify.vnode.to_native(),
            candidate: body.peer(&notify.candidate)?,
        })
    }
}

impl Layout<'_> for Join {
    fn write(&self, out: &mut Vec<u8>) {
        let (vnode, joiner) = (self.vnode, peer(&self.joiner));
        append(out, &wire::Join { vnode, joiner });
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let join = body.root::<wire::ArchivedJoin<'_>>()?;
        Ok(Self {
            vnode: join.vnode.to_native(),
            joiner: body.peer(&join.joiner)?,
        })
    }
}

impl Layout<'_> for JoinAnswer {
    fn write(&self, out: &mut Vec<u8>) {
        let answer = match self {
            Self::Accepted {
                predecessor,
                successors: list,
            } => wire::JoinAnswer::Accepted {
                predecessor: peer(predecessor),
                successors: peers(list, SUCCESSORS_MAX),
            },
            Self::Moved => wire::JoinAnswer::Moved,
        };
        append(out, &answer);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let answer = match body.root::<wire::ArchivedJoinAnswer<'_>>()? {
            wire::ArchivedJoinAnswer::Accepted {
                predecessor,
                successors,
            } => Self::Accepted {
                predecessor: body.peer(predecessor)?,
                successors: body.peers(successors, SUCCESSORS_MAX)?,
            },
            wire::ArchivedJoinAnswer::Moved => {
                body.fixed::<wire::ArchivedJoinAnswer<'_>>()?;
                Self::Moved
            }
        };
        Ok(answer)
    }
}

impl Layout<'_> for Leave {
    fn write(&self, out: &mut Vec<u8>) {
        let leave = wire::Leave {
            vnode: self.vnode,
            leaver: peer(&self.leaver),
            predecessor: self.predecessor.as_ref().map(peer),
            successors: peers(&self.successors, SUCCESSORS_MAX),
        };
        append(out, &leave);
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let leave = body.root::<wire::ArchivedLeave<'_>>()?;
        Ok(Self {
            vnode: leave.vnode.to_native(),
            leaver: body.peer(&leave.leaver)?,
            predecessor: body.maybe(&leave.predecessor)?,
            successors: body.peers(&leave.successors, SUCCESSORS_MAX)?,
        })
    }
}

fn read_path(
    body: &Body<'_, '_>,
    path: &ArchivedOption<ArchivedVec<wire::ArchivedPeer<'_>>>,
) -> Result<Option<Vec<Peer>>, DecodeError> {
    let peers = |path| body.peers(path, PEERS_IN_MESSAGE_MAX);
    path.as_ref().map(peers).transpose()
}
