//! Encodes messages into frames and decodes them.
//!
//! [`encode`] appends a whole frame to an output buffer and copies a value only once, into that
//! buffer. [`decode`] reads the body of a frame in place. It checks the layout, lengths, codes and
//! texts, and recomputes the ids of peers; a value stays borrowed from the receive buffer. Neither
//! function allocates for Get, Put, Delete, Value, Stored, Absent and the empty messages.
//!
//! [`kind`] has the table of all messages. The other modules have their layouts, by subject.

#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects
    )
)]

pub mod batch;
mod body;
mod code;
mod copies;
mod decode;
mod decoder;
mod encode;
mod error;
mod hello;
mod keys;
pub mod kind;
mod labelled;
mod peers;
pub mod request_batch;
mod ring;
pub mod round;
mod run;
mod scan;
mod slots;
mod status;
mod stream;

pub use decode::{decode, decode_success};
pub use decoder::Decoder;
pub use encode::{encode, encode_answer, encode_flagged, frame};
pub use error::DecodeError;
pub use kind::allowed;
pub use peers::TUNNEL_BYTES_MAX;
pub use slots::split_slots;
pub use stream::{AppendFrame, Appended, split_append};

use crate::frame::{Frame, FrameError};

/// The frames in a buffer, one after the other. Ends after the last whole frame, or with an error
/// at the first invalid one.
pub fn frames(bytes: &[u8]) -> impl Iterator<Item = Result<Frame<'_>, FrameError>> {
    let mut rest = bytes;
    std::iter::from_fn(move || {
        let next = Frame::split(rest).transpose()?;
        rest = match &next {
            Ok(frame) => rest.get(frame.bytes.len()..).unwrap_or_default(),
            Err(_) => &[],
        };
        Some(next)
    })
}

#[cfg(test)]
mod tests;
