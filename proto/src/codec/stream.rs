//! The layouts of streams of writes, whose records are read in place, and of the messages beside them.
//!
//! ```text
//! Append   records | `wire::Span`
//! record   `wire::StreamedHead` | label, if the head says so | value
//! ```
//!
//! In a `RankedAppend`, each record begins with the position of its slot's previous write in 8
//! bytes, and one more byte: 0 if the slot has no ranks yet, 1 if the sender does not rely on the
//! receiver's copy, and 2 if it does.

use rkyv::api::low::{access, to_bytes_in_with_alloc};
use rkyv::rancor::Failure;
use rkyv::ser::allocator::SubAllocator;
use rkyv::ser::writer::Buffer;

use super::body::{Body, Layout};
use super::copies::records::{TOMBSTONE, entry, read_entry};
use super::copies::terms::{owner_term, read_owner_term};
use super::encode::append;
use super::{DecodeError, kind, labelled};
use crate::frame::{HEADER_BYTES, Header};
use crate::key::Key;
use crate::label::Kind;
use crate::limits::{LONG_FRAME_BODY_BYTES_MAX, LONG_VALUE_BYTES_MAX};
use crate::message::RequestId;
use crate::message::stream::{Ack, Evict, Span, Streamed};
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

    /// Adds a record with the result of [`Streamed::head`], and with the rank that the receiver's copy should
    /// have before it.
    #[inline]
    pub fn push_record(
        &mut self,
        before: Option<Rank>,
        head: &[u8; HEAD_BYTES],
        record: &Streamed<'_>,
    ) {
        self.push_rank(before);
        self.span.count = self.span.count.saturating_add(1);
        self.bytes.extend_from_slice(head);
        record.encode_label(&mut self.bytes);
        let value = record.value.unwrap_or_default();
        self.bytes.reserve(value.len().saturating_add(SPAN_BYTES));
        self.bytes.extend_from_slice(value);
    }

    #[inline]
    fn push_rank(&mut self, before: Option<Rank>) {
        if self.is_ranked {
            let mut bytes = [0; RANK_BYTES];
            if let (Some(before), [position @ .., reliance]) = (before, &mut bytes) {
                (*position, *reliance) = (
                    before.position.to_le_bytes(),
                    if before.is_whole() { 2 } else { 1 },
                );
            }
            self.bytes.extend_from_slice(&bytes);
        }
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
    /// The encoded fields of fixed length.
    #[inline]
    pub fn head(&self) -> [u8; HEAD_BYTES] {
        let head = wire::StreamedHead {
            slot: self.slot.number(),
            vnode: self.vnode,
            owner_term: self.owner_term.as_ref().map(owner_term),
            has_label: label::is_needed(self.kind, self.name.is_some()),
            is_continued: self.is_continued,
            record: wire::CopiedHead {
                entry: entry(&self.entry),
                expiry_ms: self.expiry_ms,
                value_bytes: self.value.map_or(TOMBSTONE, |value| value.len() as u32),
            },
        };
        let mut bytes = [0; HEAD_BYTES];
        let written = to_bytes_in_with_alloc::<_, _, Failure>(
            &head,
            Buffer::from(&mut bytes),
            SubAllocator::empty(),
        );
        assert!(written.is_ok(), "a head has a fixed length");
        bytes
    }

    #[inline]
    fn encode_label(&self, out: &mut Vec<u8>) {
        if label::is_needed(self.kind, self.name.is_some()) {
            let name = self.name.unwrap_or_default();
            out.extend(label::head(self.kind, name));
            out.extend(name);
        }
    }
}

const fn span(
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

const fn read_span(span: &wire::ArchivedSpan) -> Span {
    Span {
        stream: span.stream.to_native(),
        first: span.first.to_native(),
        count: span.count.to_native(),
    }
}

/// Checks the body of an `Append` or a `RankedAppend`, and finds its records.
pub fn split_append(kind: u8, body: &[u8]) -> Result<(Span, Vec<Appended<'_>>), DecodeError> {
    read_append(body, kind == kind::RANKED_APPEND).ok_or(DecodeError::malformed(kind, body))
}

fn read_append(body: &[u8], is_ranked: bool) -> Option<(Span, Vec<Appended<'_>>)> {
    let (bytes, span) = body.split_last_chunk::<SPAN_BYTES>()?;
    let span = read_span(access::<_, Failure>(span).ok()?);
    let count =
        Some(span.count as usize).filter(|it| (1..=bytes.len() / HEAD_BYTES).contains(it))?;
    span.first.checked_add(span.count.into())?;
    let (mut rest, mut records) = (bytes, Vec::with_capacity(count));
    for _ in 0..count {
        let record = Appended::split_off(&mut rest, is_ranked)?;
        if let Some(name) = record.name {
            record.value.and(labelled::checked(name, &record.key()))?;
        }
        records.push(record);
    }
    rest.is_empty().then_some((span, records))
}

/// A valid record in the frame of a stream.
#[derive(Clone, Copy)]
pub struct Appended<'a> {
    rank: &'a [u8; RANK_BYTES],
    head: &'a wire::ArchivedStreamedHead,
    value: Option<&'a [u8]>,
    name: Option<&'a [u8]>,
    kind: Kind,
}

impl<'a> Appended<'a> {
    /// The slot that the sender names.
    #[inline]
    pub const fn slot(&self) -> Slot {
        Slot::new(self.head.slot.to_native())
    }

    /// The key of the record.
    #[inline]
    pub fn key(&self) -> Key {
        read_entry(&self.head.record.entry).key
    }

    /// The record, and the rank that the sender expects before it.
    #[inline(always)]
    pub fn read(&self) -> (Streamed<'a>, Option<Rank>) {
        let Self {
            rank: &[position @ .., reliance],
            head,
            value,
            name,
            kind,
        } = *self;
        let owner_term = head.owner_term.as_ref().map(read_owner_term);
        let record = Streamed {
            slot: self.slot(),
            vnode: head.vnode.to_native(),
            owner_term,
            entry: read_entry(&head.record.entry),
            expiry_ms: head.record.expiry_ms.to_native(),
            value,
            name,
            kind,
            is_continued: head.is_continued,
        };
        let before = owner_term
            .filter(|_| reliance > 0)
            .map(|it| Rank::expected(it.term, u64::from_le_bytes(position), reliance == 2));
        (record, before)
    }

    #[inline(always)]
    fn split_off(rest: &mut &'a [u8], is_ranked: bool) -> Option<Self> {
        let rank @ &[.., reliance] = match is_ranked {
            true => rest.split_off(..RANK_BYTES)?.try_into().ok()?,
            false => &[0; RANK_BYTES],
        };
        let head =
            access::<wire::ArchivedStreamedHead, Failure>(rest.split_off(..HEAD_BYTES)?).ok()?;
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
        (reliance == 0 || reliance <= 2 && head.owner_term.is_some()).then_some(Self {
            rank,
            head,
            value,
            name,
            kind,
        })
    }
}

impl Layout<'_> for Ack {
    fn write(&self, out: &mut Vec<u8>) {
        let (span, is_stored) = (span(self.span), self.is_stored);
        append(out, &wire::Ack { span, is_stored });
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let ack = body.fixed::<wire::ArchivedAck>()?;
        let (span, is_stored) = (read_span(&ack.span), ack.is_stored);
        Ok(Self { span, is_stored })
    }
}

impl Layout<'_> for Evict {
    fn write(&self, out: &mut Vec<u8>) {
        let Self {
            bytes,
            shards,
            is_urgent,
        } = *self;
        append(
            out,
            &wire::Evict {
                bytes,
                shards,
                is_urgent,
            },
        );
    }

    fn read(body: &Body<'_, '_>) -> Result<Self, DecodeError> {
        let evict = body.fixed::<wire::ArchivedEvict>()?;
        Ok(Self {
            bytes: evict.bytes.to_native(),
            shards: evict.shards.max(1),
            is_urgent: evict.is_urgent,
        })
    }
}

/// The message of a broker in `Push`.
impl<'a> Layout<'a> for &'a [u8] {
    fn write(&self, out: &mut Vec<u8>) {
        append(out, &wire::Push { bytes: self });
    }

    fn read(body: &Body<'_, 'a>) -> Result<Self, DecodeError> {
        Ok(&body.root::<wire::ArchivedPush<'_>>()?.bytes)
    }
}

const RANK_BYTES: usize = 9;
const HEAD_BYTES: usize = size_of::<wire::ArchivedStreamedHead>();
const SPAN_BYTES: usize = size_of::<wire::ArchivedSpan>();
