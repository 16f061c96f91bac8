//! The requests of one turn from a gateway to one shard of an owner travel as a [request batch](super::request_batch),
//! and the answers of one turn come back in a frame of the kind [`kind::BATCH`]. Its body is a row of whole frames,
//! which are read in place. The instance in the request id of a request batch is the number of the owner's shard.
//!
//! A request with the flag [`FOLLOWS`] depends on the earlier requests of its slot in the batch. The
//! owner refuses it unless it has carried out all of these.
//!
//! The flags in the header of a request batch tell the room for its long answers: 0 for no limit,
//! and otherwise one more than the number of whole 4 KiB.

use super::encode::{begin_frame, end_frame};
use super::{DecodeError, kind};
use crate::frame::{Frame, Header};
use crate::message::RequestId;

/// The flag of a request that must not overtake the earlier ones of its slot in the batch.
pub const FOLLOWS: u16 = 2;

/// The flag of a GET whose client needs only the type of a collection. The owner may then cut the
/// collection off after its first byte.
pub const TYPE_SUFFICES: u16 = 4;

/// The most requests in a batch.
pub const REQUESTS_MAX: usize = 128;

/// A batch takes no further frame once it has this length, and no frame with a longer value.
pub const BYTES_FULL: usize = 256 * 1024;

/// No batch is longer.
pub const BYTES_MAX: usize = 3 * BYTES_FULL;

/// Appends an empty batch to `out`, and returns its place.
#[inline]
pub fn begin(out: &mut Vec<u8>, request: RequestId) -> usize {
    begin_frame(out, kind::BATCH, 0, request)
}

/// Makes all bytes after the header at `start` the body of that batch.
#[inline]
pub fn close(out: &mut [u8], start: usize) {
    end_frame(out, start);
}

/// The frames in the body of a batch. They end with an error if the body has anything else.
#[inline]
pub fn frames(body: &[u8]) -> impl Iterator<Item = Result<Frame<'_>, DecodeError>> {
    let mut rest = body;
    std::iter::from_fn(move || {
        if rest.is_empty() {
            return None;
        }
        let frame = Frame::split(rest).ok().flatten();
        let frame = frame.filter(|it| it.header.kind != kind::BATCH);
        rest = frame
            .and_then(|it| rest.get(it.bytes.len()..))
            .unwrap_or_default();
        Some(frame.ok_or_else(|| malformed(body)))
    })
}

/// The error for a batch with this body.
#[must_use]
pub const fn malformed(body: &[u8]) -> DecodeError {
    DecodeError::malformed(kind::BATCH, body)
}

/// The room for the long answers to a batch.
#[must_use]
pub fn room_of(header: &Header) -> Option<usize> {
    usize::from(header.flags.checked_sub(1)?).checked_mul(ROOM_UNIT_BYTES)
}

/// Sets the room of the batch at the start of `frame`.
pub fn set_room(frame: &mut [u8], room: usize) {
    let units = u16::try_from(room / ROOM_UNIT_BYTES).unwrap_or(u16::MAX);
    let flags = frame.get_mut(16..18).expect("the batch has its header");
    flags.copy_from_slice(&units.saturating_add(1).to_le_bytes());
}

const ROOM_UNIT_BYTES: usize = 4 * 1024;
const _: () = assert!(BYTES_MAX < super::TUNNEL_BYTES_MAX);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::{Late, Message};

    #[test]
    fn a_batch_has_whole_frames_and_no_other_batch() {
        let mut bytes = vec![0; 3];
        let start = begin(&mut bytes, RequestId(7));
        for number in [1, 2] {
            crate::codec::encode(
                &mut bytes,
                RequestId(number),
                &Message::Late(Late { at_ms: 5 }),
            );
        }
        close(&mut bytes, start);
        let batch = Frame::split(&bytes[start..]).unwrap().unwrap();
        let numbers = frames(batch.body).map(|it| it.unwrap().header.request.0);
        assert_eq!(Vec::from_iter(numbers), [1, 2]);

        let is_valid = |body| Vec::from_iter(frames(body).map(|it| it.is_ok()));
        assert_eq!(is_valid(&batch.body[..batch.body.len() - 1]), [true, false]);
        assert_eq!(is_valid(batch.bytes), [false]);
    }
}
