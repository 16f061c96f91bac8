//! Released items that the product no longer uses.

use std::iter;

use super::{AppendFrame, Appended, encode_level, kind};
use crate::message::RequestId;
use crate::message::level::FormatLevel;
use crate::message::stream::{Append, Streamed};
use crate::rank::Rank;

/// The whole frame that tells a rank level.
#[must_use]
pub fn encode_rank_level(request: RequestId, level: FormatLevel) -> Vec<u8> {
    encode_level(kind::RANK_LEVEL, request, level)
}

impl AppendFrame {
    /// Adds a record, with the rank that the receiver's copy should have before it.
    pub fn push_after(&mut self, before: Option<Rank>, head: &[u8], value: &[u8]) {
        self.push_rank(before);
        self.push(head, value);
    }

    /// Adds a record, with the result of [`Streamed::encode_head`].
    pub fn push(&mut self, head: &[u8], value: &[u8]) {
        self.span.count = self.span.count.saturating_add(1);
        self.bytes.extend(head.iter().chain(value));
    }
}

impl Streamed<'_> {
    /// Appends all that comes before the value.
    pub fn encode_head(&self, out: &mut Vec<u8>) {
        out.extend(self.head());
        self.encode_label(out);
    }
}

impl<'a> Append<'a> {
    /// The records, in their order.
    #[inline]
    pub fn records(&self) -> impl Iterator<Item = Streamed<'a>> + use<'a> {
        self.ranked_records().map(|(record, _)| record)
    }

    /// The same, each with the rank that the sender expects before it.
    #[inline]
    pub fn ranked_records(&self) -> impl Iterator<Item = (Streamed<'a>, Option<Rank>)> + use<'a> {
        let (mut rest, is_ranked) = (self.bytes, self.is_ranked);
        iter::from_fn(move || Some(Appended::split_off(&mut rest, is_ranked)?.read()))
    }
}

/// The former names in [`super::request_batch`], which the simulators of releases use.
#[doc(hidden)]
pub mod run {
    pub use crate::codec::request_batch::{
        Entry, FEATURE_REQUEST_BATCHES as FEATURE_RUNS, append, entries,
    };
}

/// The former name of [`super::kind::REQUEST_BATCH`].
#[doc(hidden)]
pub const RUN: u8 = super::kind::REQUEST_BATCH;
