//! Encodes and decodes the messages of a ring with ranks. All integers are little-endian.
//!
//! ```text
//! RankedAsk, RankedReply   rank, see `Rank::to_bytes` | 1 kind of a message on copies | its body
//! Probes                   8 round | for each slot: 2 number, 8 counter and 8 tie of the term
//! Confirmed                8 round | for each slot: 2 number
//! ```

use super::encode::frame;
use super::{DecodeError, decode, encode, kind};
use crate::frame::HEADER_BYTES;
use crate::membership::Term;
use crate::message::probe::{Confirmed, Probes};
use crate::message::{Message, RequestId};
use crate::peer::RingParams;
use crate::rank::{RANK_BYTES, Rank};
use crate::slot::Slot;

/// The whole frame of a `CopiesAsk` or a `CopiesReply` with a rank.
#[must_use]
pub fn encode_ranked(request: RequestId, rank: Rank, message: &Message<'_>) -> Vec<u8> {
    let mut inner = Vec::new();
    encode(&mut inner, request, message);
    let body = inner.get(HEADER_BYTES..).unwrap_or_default();
    let outer = match message {
        Message::CopiesAsk(_) => kind::RANKED_ASK,
        _ => kind::RANKED_REPLY,
    };
    let bytes = body.len().saturating_add(RANK_BYTES);
    frame(outer, request, bytes, |out| {
        out.extend(rank.to_bytes());
        out.push(kind::of(message));
        out.extend_from_slice(body);
    })
}

/// Reads the body of a frame of the kind [`kind::RANKED_ASK`] or [`kind::RANKED_REPLY`]. The message is
/// a `CopiesAsk` or a `CopiesReply`, as that kind says.
pub fn decode_ranked<'a>(
    params: &RingParams,
    kind: u8,
    body: &'a [u8],
) -> Result<(Rank, Message<'a>), DecodeError> {
    split_ranked(kind, body, |kind, body| decode(params, kind, body))
}

/// Reads the rank, and lets `decode` read the message after it.
pub(super) fn split_ranked<'a>(
    kind: u8,
    body: &'a [u8],
    decode: impl FnOnce(u8, &'a [u8]) -> Result<Message<'a>, DecodeError>,
) -> Result<(Rank, Message<'a>), DecodeError> {
    let malformed = || DecodeError::malformed(kind, body);
    let (rank, rest) = body.split_first_chunk().ok_or_else(malformed)?;
    let (inner, rest) = rest.split_first().ok_or_else(malformed)?;
    let rank = Rank::from_bytes(rank).ok_or_else(malformed)?;
    match (kind, decode(*inner, rest)?) {
        (kind::RANKED_ASK, message @ Message::CopiesAsk(_))
        | (kind::RANKED_REPLY, message @ Message::CopiesReply(_)) => Ok((rank, message)),
        _ => Err(malformed()),
    }
}

/// The whole frame of probes.
#[must_use]
pub fn encode_probes(request: RequestId, probes: &Probes) -> Vec<u8> {
    let bytes = probes.slots.len().saturating_mul(PROBE_BYTES);
    frame(kind::PROBES, request, bytes, |out| {
        out.extend(probes.round.to_le_bytes());
        for (slot, term) in &probes.slots {
            out.extend(slot.number().to_le_bytes());
            out.extend(term.counter.to_le_bytes());
            out.extend(term.tie.to_le_bytes());
        }
    })
}

/// Reads the body of a frame of the kind [`kind::PROBES`].
pub fn decode_probes(body: &[u8]) -> Result<Probes, DecodeError> {
    let (round, items) = read::<PROBE_BYTES>(kind::PROBES, body)?;
    let probe = |[low, high, term @ ..]: &[u8; PROBE_BYTES]| {
        let term = u128::from_le_bytes(*term);
        let (counter, tie) = (term as u64, (term >> 64) as u64);
        (
            Slot::new(u16::from_le_bytes([*low, *high])),
            Term { counter, tie },
        )
    };
    let slots = items.iter().map(probe).collect();
    Ok(Probes { round, slots })
}

/// The whole frame of the answer to probes.
#[must_use]
pub fn encode_confirmed(request: RequestId, confirmed: &Confirmed) -> Vec<u8> {
    let bytes = confirmed.slots.len().saturating_mul(2);
    frame(kind::CONFIRMED, request, bytes, |out| {
        out.extend(confirmed.round.to_le_bytes());
        out.extend(
            confirmed
                .slots
                .iter()
                .flat_map(|it| it.number().to_le_bytes()),
        );
    })
}

/// Reads the body of a frame of the kind [`kind::CONFIRMED`].
pub fn decode_confirmed(body: &[u8]) -> Result<Confirmed, DecodeError> {
    let (round, items) = read(kind::CONFIRMED, body)?;
    let slots = items
        .iter()
        .map(|it| Slot::new(u16::from_le_bytes(*it)))
        .collect();
    Ok(Confirmed { round, slots })
}

/// The round, and the items after it.
fn read<const N: usize>(kind: u8, body: &[u8]) -> Result<(u64, &[[u8; N]]), DecodeError> {
    match body
        .split_first_chunk()
        .map(|(round, rest)| (round, rest.as_chunks()))
    {
        Some((round, (items, []))) => Ok((u64::from_le_bytes(*round), items)),
        _ => Err(DecodeError::malformed(kind, body)),
    }
}

const PROBE_BYTES: usize = 18;
