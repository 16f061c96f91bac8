//! Encodes messages into frames and decodes them.
//!
//! [`encode`] appends a whole frame to an output buffer and copies a value only once, into that
//! buffer. [`decode`] reads the body of a frame in place. It checks the layout, lengths, codes and
//! texts, and recomputes the ids of peers; a value stays borrowed from the receive buffer. Neither
//! function allocates for Get, Put, Delete, Value, Stored, Absent and the empty messages.

#![cfg_attr(
    not(test),
    deny(
        clippy::unwrap_used,
        clippy::indexing_slicing,
        clippy::arithmetic_side_effects
    )
)]

pub mod batch;
mod code;
mod copies;
mod decode;
mod decoder;
mod encode;
mod error;
mod group;
pub mod kind;
mod labelled;
mod peers;
mod rank_level;
mod ranked;
mod report;
pub mod request_batch;
pub mod round;
mod scan;
mod slots;
mod stream;

pub use decode::decode;
pub use decode::decode_success;
pub use decoder::Decoder;
pub use encode::encode_answer;
pub use encode::{encode, encode_flagged};
pub use error::DecodeError;
pub use kind::allowed;
pub use peers::{TUNNEL_BYTES_MAX, decode_rumour, decode_tunnel, encode_rumour, encode_tunnel};
pub use rank_level::{decode_rank_level, encode_level};
pub use ranked::{
    decode_confirmed, decode_probes, decode_ranked, encode_confirmed, encode_probes, encode_ranked,
};
pub use report::decode_hang_report;
pub use report::{decode_report, encode_report};
pub use slots::{join_slots, split_slots};
pub use stream::AppendFrame;
pub use stream::{Appended, split_append};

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
