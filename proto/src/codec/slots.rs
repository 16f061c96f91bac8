//! Reads the frames of the kind [`kind::SLOTS`], in which a node of 0.4.0 sends the short messages about many slots.
//! The rolling update needs them. Equal messages share one body, so the frame has such parts:
//!
//! ```text
//!  size  field        all integers little-endian
//!     1  kind         of the message
//!     1  count c      of its slots, at least 1
//!     2  length n     of its body
//!     n  body
//!    8c  request ids  each names a slot and an exchange
//! ```

use super::{DecodeError, kind};
use crate::frame::Header;
use crate::message::RequestId;

/// The messages in the body of a frame of the kind [`kind::SLOTS`], each as its header and body.
pub fn split_slots(body: &[u8]) -> Result<Vec<(Header, &[u8])>, DecodeError> {
    let (mut messages, mut rest) = (Vec::new(), body);
    while !rest.is_empty() {
        rest = read_part(rest, &mut messages).ok_or(DecodeError::malformed(kind::SLOTS, body))?;
    }
    Ok(messages)
}

/// Returns the bytes after the part.
fn read_part<'a>(bytes: &'a [u8], messages: &mut Vec<(Header, &'a [u8])>) -> Option<&'a [u8]> {
    let (&[kind, count, low, high], rest) = bytes.split_first_chunk()?;
    let body_len = u16::from_le_bytes([low, high]);
    let (body, mut rest) = rest.split_at_checked(body_len.into())?;
    for _ in 0..count {
        let request;
        (request, rest) = rest.split_first_chunk()?;
        let header = Header {
            kind,
            flags: 0,
            request: RequestId(u64::from_le_bytes(*request)),
            body_len: body_len.into(),
        };
        messages.push((header, body));
    }
    let is_short = body.len() <= BODY_BYTES_MAX && messages.len() <= SLOTS_MAX.into();
    (count > 0 && is_short && is_joinable(kind)).then_some(rest)
}

const fn is_joinable(kind: u8) -> bool {
    use kind::{ASK_IN_TERM, COPIES_ASK, COPIES_REPLY, GROUP_ASK, GROUP_REPLY};
    matches!(
        kind,
        COPIES_ASK | ASK_IN_TERM | GROUP_ASK | COPIES_REPLY | GROUP_REPLY
    ) || matches!(kind, kind::RANKED_ASK | kind::RANKED_REPLY)
}

/// The most slots in one frame, and the longest message that joins others.
const SLOTS_MAX: u8 = 128;
const BODY_BYTES_MAX: usize = 1_024;
