//! Released items that the product no longer uses.

use super::{encode_level, kind};
use crate::message::RequestId;
use crate::message::level::Level;

/// The whole frame that tells a rank level.
#[must_use]
pub fn encode_rank_level(request: RequestId, level: Level) -> Vec<u8> {
    encode_level(kind::RANK_LEVEL, request, level)
}
