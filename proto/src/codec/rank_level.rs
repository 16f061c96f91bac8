//! Encodes and decodes the rank level and the delta level of a ring. Request and answer have the
//! body of `Level`, without hosts.

use rkyv::api::low::access;
use rkyv::rancor::Failure;

use super::code::Code;
use super::encode::{append, frame};
use super::{DecodeError, kind};
use crate::message::RequestId;
use crate::message::level::FormatLevel;
use crate::wire;

/// The whole frame of the kind `Level`, `RankLevel` or `DeltaLevel` that tells a level, without hosts.
#[must_use]
pub fn encode_level(kind: u8, request: RequestId, level: FormatLevel) -> Vec<u8> {
    let (level, lost) = (level.to_byte(), "");
    frame(kind, request, 0, |out| {
        append(out, &wire::Level { level, lost });
    })
}

/// Reads the body of a frame of the kind `RankLevel` or `DeltaLevel`.
pub fn decode_rank_level(body: &[u8]) -> Result<FormatLevel, DecodeError> {
    let told = access::<wire::ArchivedLevel<'_>, Failure>(body).ok();
    told.and_then(|it| FormatLevel::from_byte(it.level))
        .ok_or(DecodeError::malformed(kind::RANK_LEVEL, body))
}
