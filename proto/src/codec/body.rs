//! The layouts of messages, and the checks that they share when they read the body of a frame.
//!
//! Bytes of a peer never cause a panic. An invalid body results in a [`DecodeError`], which is the peer's fault.

use rkyv::Portable;
use rkyv::api::low::{LowValidator, access};
use rkyv::bytecheck::CheckBytes;
use rkyv::option::ArchivedOption;
use rkyv::rancor::Failure;
use rkyv::vec::ArchivedVec;

use super::code::Code;
use super::{DecodeError, Decoder};
use crate::copy_rules::{ZONE_BYTES_MAX, Zone};
use crate::frame::Header;
use crate::id::Id;
use crate::limits::{PEERS_IN_MESSAGE_MAX, REASON_BYTES_MAX};
use crate::message::RequestId;
use crate::peer::{NodeName, Peer, RingParams};
use crate::wire;

/// The content of a variant of `Message`, and its bytes.
pub(super) trait Layout<'a>: Sized {
    fn write(&self, out: &mut Vec<u8>);
    fn read(body: &Body<'_, 'a>) -> Result<Self, DecodeError>;
}

/// A content that has several layouts, each with a kind of its own.
pub(super) trait Varied {
    fn kind(&self) -> u8;
}

/// The body of a frame, and the facts that are needed to check it.
#[derive(Clone, Copy)]
pub(super) struct Body<'p, 'a> {
    pub(super) params: &'p RingParams,
    pub(super) known: Option<&'p Decoder>,
    pub(super) kind: u8,
    pub(super) flags: u16,
    pub(super) request: RequestId,
    pub(super) bytes: &'a [u8],
}

impl<'p, 'a> Body<'p, 'a> {
    #[inline]
    pub(super) const fn new(
        params: &'p RingParams,
        known: Option<&'p Decoder>,
        header: &Header,
        bytes: &'a [u8],
    ) -> Self {
        Self {
            params,
            known,
            kind: header.kind,
            flags: header.flags,
            request: header.request,
            bytes,
        }
    }

    /// The root of a body that has boxes or lists.
    #[inline]
    pub(super) fn root<T>(&self) -> Result<&'a T, DecodeError>
    where
        T: Portable + for<'c> CheckBytes<LowValidator<'c, Failure>>,
    {
        access::<T, Failure>(self.bytes).map_err(|_| self.malformed())
    }

    /// The root of a body of fixed length.
    #[inline]
    pub(super) fn fixed<T>(&self) -> Result<&'a T, DecodeError>
    where
        T: Portable + for<'c> CheckBytes<LowValidator<'c, Failure>>,
    {
        if self.bytes.len() != size_of::<T>() {
            return Err(self.malformed());
        }
        self.root()
    }

    pub(super) fn malformed(&self) -> DecodeError {
        DecodeError::malformed(self.kind, self.bytes)
    }

    pub(super) fn empty(&self) -> Result<(), DecodeError> {
        match self.bytes {
            [] => Ok(()),
            _ => Err(self.malformed()),
        }
    }

    /// Checks that the id of a peer is the one that follows from its address.
    pub(super) fn peer(&self, wire: &wire::ArchivedPeer<'_>) -> Result<Peer, DecodeError> {
        match self.known {
            Some(known) => known.peer(wire, || self.verify(wire)),
            None => self.verify(wire),
        }
    }

    fn verify(&self, wire: &wire::ArchivedPeer<'_>) -> Result<Peer, DecodeError> {
        let name = NodeName::parse(&wire.name)?;
        let vnode = wire.vnode.to_native();
        let Some(peer) = Peer::derive(self.params, &name, vnode) else {
            let cap = self.params.virtual_nodes_max;
            return Err(DecodeError::VirtualNode { name, vnode, cap });
        };
        let (claimed, derived) = (Id::from_bytes(wire.id), peer.id());
        if claimed != derived {
            return Err(DecodeError::IdMapping {
                name,
                vnode,
                claimed,
                derived,
            });
        }
        Ok(peer)
    }

    pub(super) fn maybe(
        &self,
        wire: &ArchivedOption<wire::ArchivedPeer<'_>>,
    ) -> Result<Option<Peer>, DecodeError> {
        wire.as_ref().map(|peer| self.peer(peer)).transpose()
    }

    pub(super) fn peers(
        &self,
        wire: &ArchivedVec<wire::ArchivedPeer<'_>>,
        max: usize,
    ) -> Result<Vec<Peer>, DecodeError> {
        if wire.len() > max {
            let got = wire.len();
            return Err(DecodeError::TooManyPeers { got, max });
        }
        let mut peers = self.known.map(Decoder::take_list).unwrap_or_default();
        peers.reserve(wire.len());
        for peer in wire.iter() {
            peers.push(self.peer(peer)?);
        }
        Ok(peers)
    }
}

pub(super) fn code<C: Code>(byte: u8) -> Result<C, DecodeError> {
    C::from_byte(byte).ok_or(DecodeError::Code {
        what: C::WHAT,
        got: byte,
    })
}

/// Reads names that are separated by spaces, up to their limit.
pub(super) fn read_names<C: FromIterator<NodeName>>(wire: &str) -> Result<C, DecodeError> {
    let names = wire.split_terminator(' ').take(PEERS_IN_MESSAGE_MAX);
    Ok(names.map(NodeName::parse).collect::<Result<_, _>>()?)
}

pub(super) fn zone(wire: &str) -> Result<Zone, DecodeError> {
    let name = text("zone", wire, ZONE_BYTES_MAX)?;
    let wrong = || DecodeError::ZoneName {
        name: name.to_owned(),
    };
    Zone::parse(name).ok_or_else(wrong)
}

pub(super) fn text<'t>(
    what: &'static str,
    text: &'t str,
    max: usize,
) -> Result<&'t str, DecodeError> {
    match text.len() {
        got if got > max => Err(DecodeError::TextLength { what, got, max }),
        _ => Ok(text),
    }
}

pub(super) fn reason(wire: &str) -> Result<String, DecodeError> {
    text("reason", wire, REASON_BYTES_MAX).map(str::to_owned)
}
