//! The buffer of decrypted bytes, from which the link polls its frames. Bytes are appended at the
//! end, checked by the link and polled from the start.

use crate::codec;
use crate::frame::{Frame, FrameError, Header};

#[derive(Default)]
pub(super) struct Inbox {
    bytes: Vec<u8>,
    /// End of the frames that were polled.
    start: usize,
    /// End of the frames that are whole and checked.
    checked: usize,
}

impl Inbox {
    pub(super) fn extend(&mut self, plaintext: &[u8]) {
        self.bytes.extend_from_slice(plaintext);
    }

    /// Number of bytes not yet polled.
    pub(super) const fn len(&self) -> usize {
        self.bytes.len().saturating_sub(self.start)
    }

    /// Whether the buffer ends with a whole frame.
    pub(super) const fn is_between_frames(&self) -> bool {
        self.checked == self.bytes.len()
    }

    /// Frees the space of polled frames. Bytes behind them are moved only if they are no more than
    /// the bytes freed, so that the cost of all moves stays linear in the bytes received.
    pub(super) fn compact(&mut self) {
        let rest = self.len();
        if rest == 0 {
            self.bytes.clear();
            self.bytes.shrink_to(BYTES_KEPT);
        } else if self.start >= rest {
            self.bytes.drain(..self.start);
        } else {
            return;
        }
        self.checked = self.checked.saturating_sub(self.start);
        self.start = 0;
    }

    /// The header of the next frame that is not checked yet.
    #[inline]
    pub(super) fn next_header(&self, version: u8) -> Result<Option<Header>, FrameError> {
        Header::parse_as(version, self.bytes.get(self.checked..).unwrap_or_default())
    }

    /// The frame with this header; `None` until all of it has arrived.
    #[inline]
    pub(super) fn next_frame(&self, header: Header) -> Option<Frame<'_>> {
        Frame::cut(header, self.bytes.get(self.checked..)?)
    }

    /// Replaces the frame with this header, which has arrived whole, by `frame`.
    pub(super) fn replace(&mut self, header: Header, frame: Vec<u8>) {
        let end = self.checked.saturating_add(header.frame_len());
        self.bytes.splice(self.checked..end, frame);
    }

    /// Marks the frame with this header as checked: it may be polled.
    #[inline]
    pub(super) const fn pass(&mut self, header: Header) {
        self.checked = self.checked.saturating_add(header.frame_len());
    }

    /// The checked frames that can be polled.
    pub(super) fn frames(&self) -> impl Iterator<Item = Frame<'_>> {
        let checked = self.bytes.get(self.start..self.checked);
        codec::frames(checked.unwrap_or_default()).map_while(Result::ok)
    }

    /// Takes out the checked frames, one after the other.
    #[inline]
    pub(super) fn poll_frames(&mut self, version: u8) -> impl Iterator<Item = Frame<'_>> {
        let (bytes, start, end) = (&self.bytes, &mut self.start, self.checked);
        std::iter::from_fn(move || {
            let checked = bytes.get(*start..end)?;
            let header = Header::parse_as(version, checked).ok()??;
            let frame = Frame::cut(header, checked)?;
            *start = start.saturating_add(frame.bytes.len());
            Some(frame)
        })
    }
}

const BYTES_KEPT: usize = 64 * 1024;
