//! Encodes and decodes streams of writes. Their records are read in place.
//!
//! ```text
//! Append   records | `wire::Span`
//! record   `wire::StreamedHead` | label, if the head says so | value
//! ```
//!
//! In a `RankedAppend`, each record begins with the position of its slot's previous write in 8
//! bytes, and one more byte: 0 if the slot has no ranks yet, 1 if the sender does not rely on the
//! receiver's copy, and 2 if it does.

use std::iter;

use rkyv::api::low::access;
use rkyv::rancor::Failure;

use super::copies::{TOMBSTONE, entry, read_entry};
use super::encode::append;
use super::group::{mandate, read_mandate};
use super::{kind, labelled};
use crate::frame::{HEADER_BYTES, Header};
use crate::limits::{LONG_FRAME_BODY_BYTES_MAX, LONG_VALUE_BYTES_MAX};
use crate::message::RequestId;
use crate::message::stream::{Append, Span, Streamed};
use crate::rank::Rank;
use crate::slot::Slot;
use crate::{label, wire};

/// The frame of an `Append` that is being filled.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub struct AppendFrame {
    span: Span,
    bytes: Vec<u8>,
    is_ranked: bool,
}

impl AppendFrame {
    /// An empty frame for the records from position `first` on, with memory for `bytes`.
    #[must_use]
    pub fn new(stream: u64, first: u64, bytes: usize) -> Self {
        let mut bytes = Vec::with_capacity(bytes);
        bytes.resize(HEADER_BYTES, 0);
        Self {
            span: Span {
                stream,
                first,
                count: 0,
            },
            bytes,
            is_ranked: false,
        }
    }

    /// The same frame as a `RankedAppend`, if `is_ranked`.
    #[must_use]
    pub fn ranked(self, is_ranked: bool) -> Self {
        Self { is_ranked, ..self }
    }

    /// Adds a record, with the rank that the receiver's copy should have before it.
    #[inline]
    pub fn push_after(&mut self, before: Option<Rank>, head: &[u8], value: &[u8]) {
        if self.is_ranked {
            let (position, reliance) = before.map_or((0, 0), |it| {
                (it.position, if it.is_whole() { 2 } else { 1 })
            });
            self.bytes.extend(position.to_le_bytes());
            self.bytes.push(reliance);
        }
        self.push(head, value);
    }

    /// Adds a record, with the result of [`Streamed::encode_head`].
    #[inline]
    pub fn push(&mut self, head: &[u8], value: &[u8]) {
        self.span.count = self.span.count.saturating_add(1);
        self.bytes.reserve(
            head.len()
                .saturating_add(value.len())
                .saturating_add(SPAN_BYTES),
        );
        self.bytes.extend_from_slice(head);
        self.bytes.extend_from_slice(value);
    }

    /// The length of the finished frame.
    #[must_use]
    pub const fn bytes(&self) -> usize {
        self.bytes.len().saturating_add(SPAN_BYTES)
    }

    /// The whole frame.
    #[must_use]
    pub fn finish(mut self, request: RequestId) -> Vec<u8> {
        append(&mut self.bytes, &span(self.span));
        let (header, body) = self.bytes.split_at_mut(HEADER_BYTES);
        assert!(
            body.len() <= LONG_FRAME_BODY_BYTES_MAX,
            "a body above its limit"
        );
        header.copy_from_slice(
            &Header {
                kind: if self.is_ranked {
                    kind::RANKED_APPEND
                } else {
                    kind::APPEND
                },
                flags: 0,
                request,
                body_len: body.len() as u32,
            }
            .to_bytes(),
        );
        self.bytes
    }
}

impl Streamed<'_> {
    /// Appends all that comes before the value.
    #[inline]
    pub fn encode_head(&self, out: &mut Vec<u8>) {
        let head = wire::StreamedHead {
            slot: self.slot.number(),
            member: self.member,
            mandate: self.mandate.as_ref().map(mandate),
            has_label: label::is_needed(self.kind, self.name.is_some()),
            is_continued: self.is_continued,
            record: wire::CopiedHead {
                entry: entry(&self.entry),
                expiry_ms: self.expiry_ms,
                value_bytes: self.value.map_or(TOMBSTONE, |value| value.len() as u32),
            },
        };
        append(out, &head);
        if head.has_label {
            let name = self.name.unwrap_or_default();
            out.extend(label::head(self.kind, name));
            out.extend(name);
        }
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
        iter::from_fn(move || read_ranked(&mut rest, is_ranked))
    }
}

pub(super) const fn span(
    Span {
        stream,
        first,
        count,
    }: Span,
) -> wire::Span {
    wire::Span {
        stream,
        first,
        count,
    }
}

pub(super) const fn read_span(span: &wire::ArchivedSpan) -> Span {
    Span {
        stream: span.stream.to_native(),
        first: span.first.to_native(),
        count: span.count.to_native(),
    }
}

pub(super) fn read_append(body: &[u8], is_ranked: bool) -> Option<Append<'_>> {
    let (bytes, span) = body.split_last_chunk::<SPAN_BYTES>()?;
    let span = read_span(access::<_, Failure>(span).ok()?);
    span.first
        .checked_add(span.count.into())
        .filter(|_| span.count > 0)?;
    let mut rest = bytes;
    for _ in 0..span.count {
        let (record, _) = read_ranked(&mut rest, is_ranked)?;
        if let Some(name) = record.name {
            record
                .value
                .and(labelled::checked(name, &record.entry.key))?;
        }
    }
    rest.is_empty().then_some(Append {
        span,
        bytes,
        is_ranked,
    })
}

#[inline(always)]
fn read_ranked<'a>(rest: &mut &'a [u8], is_ranked: bool) -> Option<(Streamed<'a>, Option<Rank>)> {
    let [position @ .., reliance]: [u8; 9] = match is_ranked {
        true => rest.split_off(..9)?.try_into().ok()?,
        false => [0; 9],
    };
    let record = read_record(rest)?;
    let before = match reliance {
        0 => None,
        1 | 2 => Some(Rank::expected(
            record.mandate?.term,
            u64::from_le_bytes(position),
            reliance == 2,
        )),
        _ => return None,
    };
    Some((record, before))
}

#[inline(always)]
fn read_record<'a>(rest: &mut &'a [u8]) -> Option<Streamed<'a>> {
    let head = rest.split_off(..size_of::<wire::ArchivedStreamedHead>())?;
    let head = access::<wire::ArchivedStreamedHead, Failure>(head).ok()?;
    let (kind, name) = if head.has_label {
        label::take(rest)?
    } else {
        Default::default()
    };
    let value = match head.record.value_bytes.to_native() {
        TOMBSTONE if !head.has_label => None,
        bytes => Some(
            rest.split_off(..bytes as usize)
                .filter(|it| it.len() <= LONG_VALUE_BYTES_MAX)?,
        ),
    };
    Some(Streamed {
        slot: Slot::new(head.slot.to_native()),
        member: head.member.to_native(),
        mandate: head.mandate.as_ref().map(read_mandate),
        entry: read_entry(&head.record.entry),
        expiry_ms: head.record.expiry_ms.to_native(),
        value,
        name,
        kind,
        is_continued: head.is_continued,
    })
}

const SPAN_BYTES: usize = size_of::<wire::ArchivedSpan>();
