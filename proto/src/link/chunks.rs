//! A frame with a body above [`FRAME_BODY_BYTES_MAX`] travels as a row of frames of the kind
//! [`kind::CHUNK`], whose bodies are its bytes. Its own header tells when it is complete. Pings may
//! travel between the chunks, so a long value delays no failure detection.

use crate::codec::kind;
use crate::frame::{Frame, FrameError, HEADER_BYTES, Header};
use crate::limits::FRAME_BODY_BYTES_MAX;
use crate::message::RequestId;

/// Whether a frame of this length, with its header, has to travel in chunks.
#[must_use]
pub const fn is_long(frame_bytes: usize) -> bool {
    frame_bytes > HEADER_BYTES.saturating_add(FRAME_BODY_BYTES_MAX)
}

/// Takes the next chunk from the unsent bytes of a long frame.
#[must_use]
pub fn take(rest: &mut &[u8]) -> Option<Vec<u8>> {
    let part = rest.split_off(..rest.len().min(BODY_BYTES));
    let part = part.filter(|it| !it.is_empty())?;
    let header = Header {
        kind: kind::CHUNK,
        flags: 0,
        request: RequestId::default(),
        body_len: part.len() as u32,
    };
    Some([&header.to_bytes(), part].concat())
}

/// The received bytes of a long frame.
#[derive(Default)]
pub(super) struct Assembly(Vec<u8>);

impl Assembly {
    /// Adds a chunk, and returns the frame that it completes. No frame may have a body above `max`.
    pub(super) fn add(
        &mut self,
        chunk: &Frame<'_>,
        max: usize,
    ) -> Result<Option<Vec<u8>>, FrameError> {
        self.0.extend_from_slice(chunk.body);
        let Some(header) = Header::parse(&self.0)? else {
            return Ok(None);
        };
        let got = header.body_len;
        if got as usize > max || self.0.len() > header.frame_len() {
            return Err(FrameError::TooLong { got, max });
        }
        Ok((self.0.len() == header.frame_len()).then(|| std::mem::take(&mut self.0)))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The body of every chunk but the last one.
const BODY_BYTES: usize = 127 * 1024;
