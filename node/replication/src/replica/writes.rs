//! The way of a write from the owner to the replicas, and of its answer back. While
//! nothing else happens to a slot, its machines take no step for that.

use proto::key::Key;
use proto::message::ReplyTo;
use proto::message::stream::{Ack, Span, Streamed};
use proto::peer::NodeName;
use proto::rank::Rank;
use proto::slot::Slot;
use proto::time::Now;
use storage::store::copied::copy_of;
use storage::store::record::Record;
use storage::wal::names::Lsn;

use super::Replica;
use crate::copies::Copies;
use crate::message::{Authority, Request};
use crate::rounds::voters::Link;
use crate::slot::Loss;
use crate::slot::follower::Requester;
use crate::stream::route::{PeerId, Peers};
use crate::stream::senders::Sent;
use crate::wire::{self, unstreamed};

impl Replica {
    /// Whether a host that gets the writes of a slot has too many bytes left to acknowledge. A stuck
    /// host holds up no write: its link ends, or its log refuses further records.
    #[doc(hidden)]
    pub fn is_backlogged(&mut self, slot: Slot, now: Now) -> bool {
        let since = now.mono.saturating_sub(self.host.config.reach_timeout * 2);
        let targets = self.targets(slot);
        targets
            .iter()
            .any(|it| self.host.outbox.senders.is_backlogged(*it, since))
    }

    /// Whether the next delta of a key has to follow [`Replica::send_base`].
    #[doc(hidden)]
    pub fn needs_base(&mut self, slot: Slot, key: &Key) -> bool {
        !self.lacking_base(slot, key).is_empty()
    }

    /// Sends the newest value of a key to the hosts that may lack it. They take it as a part of their
    /// repair, so it has no place in the stream.
    #[doc(hidden)]
    pub fn send_base(&mut self, slot: Slot, base: &Record<'_>, now: Now) {
        for peer in self.lacking_base(slot, &base.key) {
            let (state, stream, _) = self.slots.parts(slot);
            let (sending, route) = (state.sending(stream, &self.host), stream.route());
            let request = Request::Store {
                authority: Authority {
                    vnode: route.vnode,
                    mandate: sending.mandate,
                    expected: route.expected(peer, sending.position),
                },
                write: None,
                records: vec![copy_of(base)],
            };
            state
                .priming
                .0
                .get_or_insert_default()
                .note_base(peer, base.key);
            let outbox = &mut self.host.outbox;
            outbox.number += 1;
            outbox.senders.begin_base(
                peer,
                Sent::new(outbox.number, slot, base.content_bytes(), now.mono),
            );
            let host = outbox.senders.name(peer).clone();
            self.host.ask(&host, slot, None, request);
        }
        self.wake_by(Some(now.mono + self.host.timeout()));
    }

    /// The hosts that get the next write of a key, and may lack its present value.
    fn lacking_base(&mut self, slot: Slot, key: &Key) -> Peers {
        let mut peers = self.targets(slot);
        if peers.is_empty() {
            return peers;
        }
        let (state, stream, _) = self.slots.parts(slot);
        // A host that was told that its copy is in sync refuses a repair.
        let relied_on = stream.route().relied_on.as_ref();
        peers.retain(|peer| {
            !relied_on.is_some_and(|it| it.contains(peer))
                && !state
                    .repair
                    .is_in_sync(self.host.outbox.senders.name(*peer))
        });
        let priming = &mut state.priming.0;
        priming.take_if(|it| !it.retain(|peer| peers.contains(peer)));
        peers.retain(|peer| !priming.as_ref().is_some_and(|it| it.has_base(*peer, key)));
        peers
    }

    /// The number of other hosts that have all writes of a slot up to [`Replica::last_sent`] `upto`.
    #[doc(hidden)]
    pub fn count_caught_up(&mut self, slot: Slot, upto: u64) -> usize {
        let targets = self.targets(slot);
        let hosts = targets.iter().map(|it| self.host.outbox.senders.name(*it));
        let is_in_sync = |host| {
            self.slots
                .get(slot)
                .is_some_and(|it| it.repair.is_in_sync(host))
        };
        hosts
            .filter(|it| is_in_sync(it) && !self.is_lagging(it, upto))
            .count()
    }

    /// The hosts that get the writes of a slot.
    fn targets(&mut self, slot: Slot) -> Peers {
        if !self.is_replicated(slot) {
            return Peers::new();
        }
        Peers::from_slice(&self.slots.routed(slot, &mut self.host).route().targets)
    }

    /// This core's path to a host is up. The host takes a stream for each of so many cores, and may
    /// know rounds.
    #[doc(hidden)]
    pub fn handle_link(&mut self, host: &NodeName, cores: u8, has_rounds: bool) {
        self.host.outbox.senders.open(host, cores);
        let peer = self.host.outbox.senders.id(host);
        self.host.rounds.handle_new_link(peer);
        self.set_link(peer, Link { cores, has_rounds });
    }

    /// Whether this host answers for a slot, and its writes concern other hosts.
    #[inline(always)]
    #[doc(hidden)]
    pub fn is_replicated(&mut self, slot: Slot) -> bool {
        (self.is_serving(slot) || self.is_in_doubt(|| slot))
            && !self.slots.routed(slot, &mut self.host).route().is_single
    }

    /// Sends a write to the replicas. This host serves the slot, and has appended the record with
    /// this lsn. Ends in a [`crate::Output::Stored`] or [`crate::Output::Unknown`].
    #[inline(always)]
    pub fn write(
        &mut self,
        slot: Slot,
        record: &Record<'_>,
        lsn: Lsn,
        copies: &impl Copies,
        now: Now,
    ) {
        let stream = self.slots.routed(slot, &mut self.host);
        let is_repairing = stream.route().is_repairing;
        stream.send((slot, record, lsn), &mut self.host.outbox, now);
        if is_repairing || self.host.scheduler.unswept.contains(slot) {
            self.slots.waiting.insert(slot);
        }
        self.answer_writes(slot, copies.committed());
        self.wake_by(Some(now.mono + self.host.urgent_timeout()));
    }

    /// Like [`Replica::write`], for the records of a transaction.
    pub fn write_group(
        &mut self,
        slot: Slot,
        records: &[Record<'_>],
        lsns: &[Lsn],
        copies: &impl Copies,
        now: Now,
    ) {
        for (record, lsn) in records.iter().zip(lsns) {
            self.host.outbox.senders.is_continued = Some(lsn) != lsns.last();
            self.write(slot, record, *lsn, copies, now);
        }
    }

    /// Stores records of a stream. `span` has the position of the first one. `ranks` has the rank
    /// that the sender expects before each record, if the ring keeps ranks.
    pub fn handle_ranked_append(
        &mut self,
        (from, to): (&NodeName, ReplyTo),
        mut span: Span,
        (mut records, ranks): (&[Streamed<'_>], &[Option<Rank>]),
        copies: &mut impl Copies,
        now: Now,
    ) {
        let (peer, is_back) = (
            self.host.outbox.senders.id(from),
            self.host.reach.hear(from),
        );
        let first = span.first;
        while !records.is_empty() {
            let (mut stored, mut refused) = (0, 0);
            for group in records.chunk_by(|it, next| it.is_continued && it.slot == next.slot) {
                let expected = ranks
                    .get((span.first - first) as usize + stored)
                    .copied()
                    .flatten();
                if !self.store((from, to), peer, (group, expected), copies, now) {
                    refused = group.len();
                    break;
                }
                stored += group.len();
            }
            for (count, is_stored) in [(stored, true), (refused, false)] {
                if count > 0
                    && let Some(part) = records.split_off(..count)
                {
                    span.count = count as u32;
                    self.receipts.push(
                        to,
                        Ack { span, is_stored },
                        part.iter().map(|it| it.slot),
                        copies.appended(),
                    );
                    span.first = span.end();
                }
            }
        }
        if self.host.hang.is_aside() {
            self.refuse_receipts(copies.committed(), copies);
        }
        self.receipts
            .flush(copies.committed(), &mut self.host.outbox.outputs);
        if is_back {
            self.advance_all(copies, now);
        }
    }

    /// Refuses records of a stream that this core has not got. `slots` has the slot of each.
    #[doc(hidden)]
    pub fn handle_missed(
        &mut self,
        to: ReplyTo,
        span: Span,
        slots: Vec<Slot>,
        copies: &impl Copies,
    ) {
        slots.iter().for_each(|slot| self.lapse(*slot));
        self.receipts.push(
            to,
            Ack {
                span,
                is_stored: false,
            },
            slots.into_iter(),
            copies.appended(),
        );
        self.receipts
            .flush(copies.committed(), &mut self.host.outbox.outputs);
    }

    /// Handles a replica's answer to records of a stream.
    pub fn handle_ack(&mut self, from: &NodeName, ack: &Ack, copies: &mut impl Copies, now: Now) {
        self.host.reach.note_answer(from, now.mono);
        let (peer, is_back) = (
            self.host.outbox.senders.id(from),
            self.host.reach.hear(from),
        );
        self.host.outbox.senders.note_ack(peer, now.mono);
        let acked = || {
            self.host
                .outbox
                .senders
                .acked(peer, ack)
                .map(|it| it.slot)
                .filter(|it| self.slots.writing.contains(*it))
        };
        acked().for_each(|slot| self.slots.prefetch(slot));
        acked().for_each(|slot| self.slots.warm(slot));
        while let Some((sent, is_stored)) = self.host.outbox.senders.pop_acked(peer, ack) {
            if is_stored {
                self.confirm(sent.slot, peer, sent.number, copies.committed());
            } else {
                self.fail(from, sent, copies, now);
            }
        }
        self.after_answers(copies, now);
        if is_back {
            self.advance_all(copies, now);
        }
    }

    #[doc(hidden)]
    pub const fn set_eviction(&mut self, eviction: storage::store::Eviction) {
        self.host.floors.0.eviction = eviction;
    }

    #[doc(hidden)]
    pub fn log_floors(&mut self, copies: &mut impl Copies) {
        let live = self.slots.iter().filter(|(_, it)| it.is_live());
        let live = live.map(|(slot, _)| slot).collect();
        self.host.floors.0.log(self.slots.all(), live, copies);
    }

    /// The number of cores of another host, or 1 if this core has no link to it.
    #[doc(hidden)]
    pub fn cores_of(&self, host: &NodeName) -> u8 {
        let senders = &self.host.outbox.senders;
        senders.find(host).map_or(0, |it| senders.cores(it)).max(1)
    }

    /// The number of the last write that was sent to replicas.
    #[doc(hidden)]
    pub const fn last_sent(&self) -> u64 {
        self.host.outbox.number
    }

    /// Whether a host has yet to acknowledge a write up to this number.
    #[doc(hidden)]
    pub fn is_lagging(&self, host: &NodeName, upto: u64) -> bool {
        self.host.outbox.senders.is_lagging(host, upto)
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

    /// Notes that the copy of a slot lacks a record, so that no answer calls it live.
    pub(super) fn lapse(&mut self, slot: Slot) {
        if self.slots.get(slot).is_some() {
            let (state, _, tip) = self.slots.parts(slot);
            state.follower.lapse(tip);
            tip.lose();
        }
    }

    /// Bounds the lag of replicas for which no write waits. A slow replica loses only the slots of its
    /// overdue writes. Returns the replicas that do not answer at all.
    pub(super) fn check_streams(&mut self, copies: &mut impl Copies, now: Now) -> Vec<NodeName> {
        let Some(by) = now.mono.checked_sub(self.host.timeout()) else {
            return Vec::new();
        };
        let behind = self
            .host
            .outbox
            .senders
            .waiting()
            .filter(|(_, since)| *since <= by);
        let (slow, silent): (Vec<_>, Vec<_>) = behind
            .map(|(host, _)| host.clone())
            .partition(|host| self.host.reach.has_answered(host, by));
        for host in slow {
            let peer = self.host.outbox.senders.id(&host);
            while let Some(sent) = self.host.outbox.senders.pop_overdue(peer, by) {
                self.fail(&host, sent, copies, now);
            }
        }
        silent
    }

    /// A host has not stored a write.
    fn fail(
        &mut self,
        host: &NodeName,
        Sent { number, slot, .. }: Sent,
        copies: &mut impl Copies,
        now: Now,
    ) {
        if number > self.slots.get_mut(slot).gate.closed_at.0
            && !self.host.reach.is_refusing(slot, host)
        {
            self.host.reach.refuse(slot, host, now.mono);
            self.wake_by(self.host.reach.retry_at);
            self.step(slot, copies, now, |state, cx| {
                state.lose(host, Loss::Refusal, cx);
            });
        }
    }

    #[inline]
    pub(super) fn confirm(&mut self, slot: Slot, peer: PeerId, number: u64, committed: Lsn) {
        if self.slots.writing.contains(slot) {
            self.slots.stream_mut(slot).confirm(peer, number);
            self.answer_writes(slot, committed);
        }
    }

    /// Sends the acknowledgements and the answers that have waited for this host's disk.
    pub(super) fn commit_writes(&mut self, committed: Lsn) {
        self.receipts
            .flush(committed, &mut self.host.outbox.outputs);
        let unsynced = std::mem::take(&mut self.host.outbox.unsynced.0);
        unsynced.iter().for_each(|slot| self.slots.prefetch(*slot));
        for slot in unsynced {
            self.slots.stream_mut(slot).is_unsynced.0 = false;
            if self.slots.writing.contains(slot) {
                self.answer_writes(slot, committed);
            }
        }
    }

    #[inline]
    fn answer_writes(&mut self, slot: Slot, committed: Lsn) {
        let stream = self.slots.routed(slot, &mut self.host);
        stream.answer(slot, committed, &mut self.host.outbox);
        let is_writing = stream.has_writes();
        if stream.is_empty() && stream.route().is_closed {
            self.slots.drained.push(slot);
        }
        self.slots.writing.set(slot, is_writing);
    }

    /// Applies a record or a transaction of a stream. Returns false if it is refused.
    #[inline]
    fn store(
        &mut self,
        (from, to): Requester<'_>,
        peer: PeerId,
        (group, expected): (&[Streamed<'_>], Option<Rank>),
        copies: &mut impl Copies,
        now: Now,
    ) -> bool {
        let streamed = &group[0];
        let (slot, mandate) = (
            streamed.slot,
            streamed.mandate.filter(|_| self.protocol().checks_terms()),
        );
        let sender = Some((peer, mandate.map(|it| it.term).unwrap_or_default()));
        let Some(inlet) = self.slots.inlet(slot) else {
            return false;
        };
        let record = Record {
            name: mandate.and(streamed.name),
            ..unstreamed(streamed)
        };
        let stamp = record.version.stamp.max(mandate.map_or(0, |it| it.clock));
        let is_admitted =
            inlet.admitted.0 == sender && expected.is_none_or(|it| inlet.tip.is_at(it));
        let position = || {
            group
                .iter()
                .map(|it| it.entry.version.stamp)
                .fold(0, u64::max)
        };
        if is_admitted && apply(copies, &record, group, stamp, now) {
            if expected.is_some() {
                inlet.tip.note_write(position());
            }
            return true;
        }
        // The reason for a refusal goes to the sender's slot.
        let (requester, mut is_stored) = ((from, wire::about_slot(to, slot)), false);
        let authority = Authority {
            vnode: streamed.member,
            mandate,
            expected,
        };
        self.step(slot, copies, now, |state, cx| {
            if state.admit_stream(requester, authority, cx) {
                is_stored = !is_admitted && apply(cx.copies, &record, group, stamp, now);
                match is_stored {
                    true => cx.tip.note_write(position()),
                    false => state.refuse_record(requester, cx),
                }
            }
        });
        if is_stored
            && self.slots.get_mut(slot).follower.is_settled(from)
            && let Some(inlet) = self.slots.inlet(slot)
        {
            inlet.admitted.0 = sender;
        }
        is_stored
    }
}

/// `first` is the first record of the group.
#[inline(always)]
fn apply(
    copies: &mut (impl Copies + ?Sized),
    first: &Record<'_>,
    group: &[Streamed<'_>],
    stamp: u64,
    now: Now,
) -> bool {
    copies.observe(stamp);
    match group {
        [only] => copies.apply(first, only.slot, now),
        _ => copies.apply_all(group.iter().map(unstreamed).collect(), group[0].slot, now),
    }
    .is_ok()
}
