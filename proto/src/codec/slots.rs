//! Joins the short messages about many slots into one frame of the kind [`kind::SLOTS`]. Slots with
//! the same group and term have equal messages, and share one body. The frame has such runs:
//!
//! ```text
//!  size  field        all integers little-endian
//!     1  kind         of the message
//!     1  count c      of its slots, at least 1
//!     2  length n     of its body
//!     n  body
//!    8c  request ids  each names a slot and an exchange
//! ```

use super::encode::{begin_frame, end_frame};
use super::{DecodeError, frames, kind};
use crate::frame::{Frame, Header};
use crate::message::RequestId;

/// The same frames, in which the neighbours that have `tag` in their request ids are joined.
#[must_use]
pub fn join_slots(bytes: &[u8], tag: u8) -> Vec<u8> {
    let may_join = |frame: &Frame<'_>| {
        is_joinable(frame.header.kind)
            && frame.header.request.tag() == tag
            && frame.body.len() <= BODY_BYTES_MAX
    };
    let all = Vec::from_iter(frames(bytes).map_while(Result::ok));
    let mut out = Vec::with_capacity(bytes.len());
    let neighbours = all.chunk_by(|one, next| may_join(one) && may_join(next));
    for set in neighbours.flat_map(|it| it.chunks(SLOTS_MAX.into())) {
        match set {
            [alone] => out.extend_from_slice(alone.bytes),
            _ => write(set, &mut out),
        }
    }
    out
}

/// The messages in the body of a frame of the kind [`kind::SLOTS`], each as its header and body.
pub fn split_slots(body: &[u8]) -> Result<Vec<(Header, &[u8])>, DecodeError> {
    let (mut messages, mut rest) = (Vec::new(), body);
    while !rest.is_empty() {
        rest = read_run(rest, &mut messages).ok_or(DecodeError::malformed(kind::SLOTS, body))?;
    }
    Ok(messages)
}

fn write(set: &[Frame<'_>], out: &mut Vec<u8>) {
    let start = begin_frame(out, kind::SLOTS, 0, RequestId::default());
    for run in
        set.chunk_by(|one, next| (one.header.kind, one.body) == (next.header.kind, next.body))
    {
        let Some(first) = run.first() else { continue };
        out.extend([first.header.kind, run.len() as u8]);
        out.extend((first.body.len() as u16).to_le_bytes());
        out.extend_from_slice(first.body);
        out.extend(run.iter().flat_map(|it| it.header.request.0.to_le_bytes()));
    }
    end_frame(out, start);
}

/// Returns the bytes after the run.
fn read_run<'a>(bytes: &'a [u8], messages: &mut Vec<(Header, &'a [u8])>) -> Option<&'a [u8]> {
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Message;
    use crate::message::copies::{Request, Response};

    #[test]
    fn joined_messages_keep_their_order_and_equal_ones_share_a_body() {
        let mut bytes = Vec::new();
        for slot in 0..300 {
            let message = match slot {
                200 => Message::Ping,
                201.. => Message::CopiesResponse(Response::Stored {
                    write: Some(slot.into()),
                }),
                _ => Message::Copies(Box::new(Request::Remind)),
            };
            crate::codec::encode(&mut bytes, RequestId::of(0, 5, slot, 1), &message);
        }
        assert_eq!(join_slots(&bytes, 6), bytes);
        let joined = join_slots(&bytes, 5);
        let joined = Vec::from_iter(frames(&joined).flatten());
        assert_eq!(joined.len(), 4);
        assert!(joined[0].body.len() < 128 * 9);
        let split = joined.iter().flat_map(|it| match it.header.kind {
            kind::SLOTS => split_slots(it.body).unwrap(),
            _ => vec![(it.header, it.body)],
        });
        assert!(split.eq(frames(&bytes).flatten().map(|it| (it.header, it.body))));
        assert!(split_slots(&joined[0].body[..100]).is_err());
        assert!(split_slots(&joined[0].body.repeat(2)).is_err());
    }
}
