//! Encodes a message as a frame.
//!
//! Encoding cannot fail. Paths and reasons may contain data of other nodes, and are cut to their
//! limits. Values and names are within their limits already: anything else is a bug, and panics.

use std::mem::MaybeUninit;

use rkyv::Serialize;
use rkyv::api::low::{LowSerializer, to_bytes_in_with_alloc};
use rkyv::rancor::Failure;
use rkyv::ser::allocator::SubAllocator;

use super::body::{Layout as _, Varied as _};
use super::{copies, kind, ring};
use crate::frame::{HEADER_BYTES, Header};
use crate::limits::{LONG_FRAME_BODY_BYTES_MAX, PEERS_IN_MESSAGE_MAX, REASON_BYTES_MAX};
use crate::message::{Answer, Message, RequestId};
use crate::peer::{NodeName, Peer};
use crate::wire;

/// Appends `message` to `out` as one whole frame.
pub fn encode(out: &mut Vec<u8>, request: RequestId, message: &Message<'_>) {
    encode_flagged(out, 0, request, message);
}

/// The frame of a message, in a buffer of its own.
#[must_use]
pub fn frame(request: RequestId, message: &Message<'_>) -> Vec<u8> {
    let mut out = Vec::new();
    encode(&mut out, request, message);
    out
}

/// Like [`encode`], with these flags in the header.
pub fn encode_flagged(out: &mut Vec<u8>, flags: u16, request: RequestId, message: &Message<'_>) {
    let start = begin_frame(
        out,
        kind::of(message),
        flags | ring::flags_of(message),
        copies::id_of(message, request),
    );
    kind::write_body(out, message);
    end_frame(out, start);
}

/// Like [`encode`], for an answer that stays in its place.
pub fn encode_answer(out: &mut Vec<u8>, request: RequestId, answer: &Answer<&[u8]>) {
    let start = begin_frame(out, answer.kind(), 0, request);
    answer.write(out);
    end_frame(out, start);
}

/// Appends a header, and returns its place for [`end_frame`].
#[inline]
pub(super) fn begin_frame(out: &mut Vec<u8>, kind: u8, flags: u16, request: RequestId) -> usize {
    let start = out.len();
    let header = Header {
        kind,
        flags,
        request,
        body_len: 0,
    };
    header.write(out);
    start
}

/// Writes the length of the body into the header at `start`.
#[inline]
pub(super) fn end_frame(out: &mut [u8], start: usize) {
    let frame = out.get_mut(start..);
    let (header, body) = frame
        .and_then(<[u8]>::split_first_chunk_mut::<HEADER_BYTES>)
        .expect("the header has just been written");
    assert!(
        body.len() <= LONG_FRAME_BODY_BYTES_MAX,
        "a body above its limit"
    );
    let body_len = u32::try_from(body.len()).unwrap_or(u32::MAX);
    header[4..8].copy_from_slice(&body_len.to_le_bytes());
}

/// The names up to their limit, separated by spaces.
pub(super) fn names<'a>(names: impl IntoIterator<Item = &'a NodeName>) -> String {
    let names = names.into_iter().take(PEERS_IN_MESSAGE_MAX);
    Vec::from_iter(names.map(NodeName::as_str)).join(" ")
}

pub(super) fn peer(peer: &Peer) -> wire::Peer<'_> {
    wire::Peer {
        id: *peer.id().as_bytes(),
        vnode: peer.vnode(),
        name: peer.name().as_str(),
    }
}

/// The members up to their limit.
pub(super) fn peers(peers: &[Peer], max: usize) -> Vec<wire::Peer<'_>> {
    peers.iter().take(max).map(peer).collect()
}

/// The text up to its limit, cut between characters.
pub(super) fn cut(reason: &str) -> &str {
    let longest = reason.len().min(REASON_BYTES_MAX);
    let mut cuts = (0..=longest).rev();
    cuts.find_map(|end| reason.get(..end)).unwrap_or_default()
}

/// Writes an rkyv body straight to the end of `out`. The scratch space on the stack holds what rkyv
/// remembers of each list entry until it writes the list; it is never initialised, so its size
/// costs nothing.
#[inline]
pub(super) fn append<T>(out: &mut Vec<u8>, body: &T)
where
    T: for<'a, 'b> Serialize<LowSerializer<&'a mut Vec<u8>, SubAllocator<'b>, Failure>>,
{
    let mut scratch = [MaybeUninit::uninit(); SCRATCH_BYTES];
    let scratch = SubAllocator::new(&mut scratch);
    let written = to_bytes_in_with_alloc::<_, _, Failure>(body, out, scratch);
    assert!(written.is_ok(), "lists above their limit");
}

const SCRATCH_BYTES: usize = 32 * PEERS_IN_MESSAGE_MAX;
