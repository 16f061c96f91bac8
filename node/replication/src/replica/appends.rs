//! Stores the records that the owners of slots stream to this host, and acknowledges them.
//!
//! A copy must take records only from the owner that it follows, and must notice a gap between them. A step of the slot
//! checks both, but is too slow for every record. So after such a step the slot's *inlet* in the table remembers the
//! *admitted* sender and term. Their further records need no step while each names the copy's *tip*, its place in the
//! stream, as its predecessor. Any other step ends the admission.
//!
//! A *span* is a range of a stream's records, and a *receipt* is an acknowledgement that waits for the disk
//! (`node/replication/src/stream/receipts.rs`).

use std::ops::Range;
use std::slice;

use proto::message::ReplyTo;
use proto::message::copies::{Authority, Response};
use proto::message::stream::{Ack, Span, Streamed};
use proto::peer::NodeName;
use proto::rank::Rank;
use proto::slot::Slot;
use proto::time::Now;
use storage::store::Probe;
use storage::store::copied::unstreamed;
use storage::store::record::Record;
use storage::wal::names::Lsn;

use super::Replica;
use crate::copies::Copies;
use crate::output::about_slot;
use crate::slot::follower::Requester;
use crate::stream::route::PeerId;

/// A record of a stream, the rank that its sender expects before it, and the hash by which the store finds its key. The
/// rank is `None` in a ring without ranks.
type Incoming<'a> = (Streamed<'a>, Option<Rank>, Option<Probe>);

impl Replica {
    /// Stores the records of a span. `read` returns the record with an index, which counts from 0.
    pub fn handle_stream<'a, C: Copies>(
        &mut self,
        (from, to): (&NodeName, ReplyTo),
        span: Span,
        mut read: impl FnMut(usize, &C) -> Incoming<'a>,
        copies: &mut C,
        now: Now,
    ) {
        let (peer, is_back) = (
            self.host.outbox.senders.id(from),
            self.host.reach.hear(from),
        );
        // This precedes the acknowledgement, so the sender knows it before its clients send their next writes.
        if copies.is_overfull() && self.protocol().writes_need_majority() {
            let to = about_slot(to, read(0, copies).0.slot);
            self.host.outbox.reply(to, Response::Overfull(true));
        }
        let (mut at, count) = (0, span.count as usize);
        let mut ack = Ack {
            span: Span { count: 0, ..span },
            is_stored: true,
        };
        while at < count {
            let first = read(at, copies);
            let slot = first.0.slot;
            // A transaction is stored as a whole, so `store_transaction` has to collect its records first.
            let stored = if first.0.is_continued {
                None
            } else {
                self.store_admitted(peer, first, &[], copies, now)
            };
            let (is_stored, len) = match stored {
                Some(true) => (true, 1),
                _ => {
                    self.store_transaction((from, to), (at..count, &mut read), stored, copies, now)
                }
            };
            // An `Ack` has one outcome for its whole span, so another outcome begins the next one.
            if is_stored != ack.is_stored {
                self.receipts.push(to, ack, copies.appended());
                ack = Ack {
                    span: Span {
                        first: ack.span.end(),
                        count: 0,
                        ..span
                    },
                    is_stored,
                };
            }
            (0..len).for_each(|_| self.receipts.slots.push_back(slot));
            ack.span.count += len as u32;
            at += len;
        }
        self.receipts.push(to, ack, copies.appended());
        // An admitted record has skipped the slot's step, which checks the disk. Its receipt would wait for a disk
        // that hangs.
        if self.host.hang.is_aside() {
            self.refuse_receipts(copies.committed(), copies);
        }
        self.receipts
            .flush(copies.committed(), &mut self.host.outbox.outputs);
        if is_back {
            self.advance_with(from, copies, now);
        }
    }

    /// Refuses records of a stream for which this shard's mailbox had no room. `slots` has the slot of each.
    pub fn handle_missed(
        &mut self,
        to: ReplyTo,
        span: Span,
        slots: Vec<Slot>,
        copies: &impl Copies,
    ) {
        slots.iter().for_each(|slot| self.lapse(*slot));
        self.receipts.slots.extend(slots);
        self.receipts.push(
            to,
            Ack {
                span,
                is_stored: false,
            },
            copies.appended(),
        );
        self.receipts
            .flush(copies.committed(), &mut self.host.outbox.outputs);
    }

    /// Refuses the records of streams whose acknowledgements wait for the log beyond `kept`.
    #[cold]
    pub(super) fn refuse_receipts(&mut self, kept: Lsn, copies: &impl Copies) {
        for slot in self.receipts.handle_dropped(kept) {
            self.lapse(slot);
        }
        self.receipts
            .flush(copies.committed(), &mut self.host.outbox.outputs);
    }

    /// Notes that the copy of a slot lacks a record. This host then no longer tells a claimant that it has got every
    /// write, and in a ring with ranks the owner's next write does not fit the tip.
    pub(super) fn lapse(&mut self, slot: Slot) {
        if self.slots.get(slot).is_some() {
            let (state, _, tip) = self.slots.parts(slot);
            state.follower.lapse(tip);
            tip.lose();
        }
    }

    /// Applies a record with the `others` of its transaction without a step, and returns whether they are stored.
    /// Returns `None` and changes nothing unless the slot has admitted their sender, and expects them next.
    #[inline(always)]
    fn store_admitted(
        &mut self,
        peer: PeerId,
        first: Incoming<'_>,
        others: &[Record<'_>],
        copies: &mut impl Copies,
        now: Now,
    ) -> Option<bool> {
        let first @ (streamed, expected, _) = self.checked(first);
        let inlet = self.slots.inlet(streamed.slot)?;
        let term = streamed.owner_term.map(|it| it.term).unwrap_or_default();
        if inlet.admitted.0 != Some((peer, term)) || expected.is_some_and(|it| !inlet.tip.is_at(it))
        {
            return None;
        }
        let position = apply(copies, first, others, now);
        if let Some(position) = position.filter(|_| expected.is_some()) {
            inlet.tip.note_write(position);
        }
        Some(position.is_some())
    }

    /// Stores the first record or transaction among `rest`, with a step of the slot if need be. `stored` is the result
    /// of `store_admitted`, if the caller has one. Returns whether the records are stored, and their number.
    #[inline(never)]
    fn store_transaction<'a, C: Copies>(
        &mut self,
        (from, to): Requester<'_>,
        (rest, read): (Range<usize>, &mut impl FnMut(usize, &C) -> Incoming<'a>),
        stored: Option<bool>,
        copies: &mut C,
        now: Now,
    ) -> (bool, usize) {
        let mut rest = rest.map(|at| read(at, copies));
        let first @ (
            Streamed {
                slot,
                vnode,
                owner_term,
                mut is_continued,
                ..
            },
            expected,
            _,
        ) = self.checked(rest.next().expect("a record is left"));
        // The sender ends no frame within a transaction, and a transaction has one slot. So this finds all its records.
        let mut others = Vec::new();
        while is_continued && let Some((next, ..)) = rest.next().filter(|it| it.0.slot == slot) {
            others.push(unstreamed(&next));
            is_continued = next.is_continued;
        }
        let peer = self.host.outbox.senders.id(from);
        let stored = stored.or_else(|| self.store_admitted(peer, first, &others, copies, now));
        let (mut is_stored, len) = (stored == Some(true), 1 + others.len());
        // A slot of another shard can take no step here, so its records are refused.
        if is_stored || self.slots.get(slot).is_none() {
            return (is_stored, len);
        }
        // An `Ack` has no reason for a refusal, so the step sends one to the sender's slot in a separate answer.
        let requester = (from, about_slot(to, slot));
        let records = [&[unstreamed(&first.0)], &others[..]].concat();
        self.step(slot, copies, now, |state, cx| {
            if state.admit_stream(
                requester,
                Authority {
                    vnode,
                    owner_term,
                    expected,
                },
                &records,
                cx,
            ) {
                // If the store has refused the records already, the step only has to report that.
                let position = stored
                    .is_none()
                    .then(|| apply(cx.copies, first, &others, now))
                    .flatten();
                is_stored = position.is_some();
                match position {
                    Some(position) => cx.tip.note_write(position),
                    None => state.refuse_record(requester, cx),
                }
            }
        });
        // The admission comes after the step, because the end of each step clears it.
        if is_stored
            && self.slots.get_mut(slot).follower.is_settled(from)
            && let Some(inlet) = self.slots.inlet(slot)
        {
            inlet.admitted.0 = Some((peer, owner_term.map(|it| it.term).unwrap_or_default()));
        }
        (is_stored, len)
    }

    /// The record without the owner's term, unless the ring checks terms.
    #[inline]
    fn checked<'a>(&self, mut record: Incoming<'a>) -> Incoming<'a> {
        record
            .0
            .owner_term
            .take_if(|_| !self.protocol().logs_memberships());
        record
    }
}

/// Applies a record with the `others` of its transaction. Returns their greatest stamp, unless they are refused.
#[inline(always)]
fn apply(
    copies: &mut (impl Copies + ?Sized),
    (streamed, _, probe): Incoming<'_>,
    others: &[Record<'_>],
    now: Now,
) -> Option<u64> {
    let Streamed {
        slot, owner_term, ..
    } = streamed;
    let (mut first, stamp) = (unstreamed(&streamed), streamed.entry.version.stamp);
    // The owner takes the acknowledgement as proof that this host has logged `clock`, the bound of its stamps. So the
    // shard has to see the bound before it appends the record.
    copies.observe(stamp.max(owner_term.map_or(0, |it| it.clock)));
    if others.is_empty() {
        // A ring without terms writes format 2, which stores no names of keys.
        first.name = owner_term.and(first.name);
        copies
            .apply(slice::from_ref(&first), probe, slot, false, now)
            .ok()?;
    } else {
        let records = [&[first], others].concat();
        copies.apply(&records, probe, slot, false, now).ok()?;
    }
    Some(
        others
            .iter()
            .map(|it| it.version.stamp)
            .fold(stamp, u64::max),
    )
}
