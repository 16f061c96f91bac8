//! The requests of one turn for one shard of an owner travel as a request batch, which has one buffer, one time and one
//! deadline for all of them.
//!
//! A request that depends on no other one, and whose owner is known, is only a *member* of its request batch, which
//! spares it the state of an operation. It is *promoted* to an operation if it does not succeed promptly, or if another
//! request of its sequence arrives (`node/engine/src/gateway/pipeline.rs`). So a sequence has at most one member, and
//! that is its oldest request. The buffer keeps the bytes of the members for their promotion.
//!
//! Operations travel in request batches too, but keep their own bytes and ids.

use std::collections::VecDeque;
use std::mem;

use proto::codec::{self, DecodeError, batch, request_batch};
use proto::frame::Frame;
use proto::message::{Request, RequestId};
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;

use super::operation::{READ_TIMEOUT_MIN, WRITE_LIMIT, limit_ms};
use super::order::OrderingKey;
use super::pipeline::FIRST_ROUTE;
use super::{Context, Gateway, add_route, is_for_broker};
use crate::ids::{DIRECT, TAG_BATCHED, TAG_MEMBER};
use crate::request::{Asker, StringReaders};

#[derive(Default)]
pub(crate) struct RequestBatches {
    /// In the order of their numbers and times. Those from `unsent` on have not left yet.
    request_batches: VecDeque<RequestBatch>,
    /// The number of the request batch at the front.
    first: u64,
    unsent: u64,
    /// A bit for the low part of the ordering key of each member. No two members have the same bit, because a request
    /// whose bit is set becomes an operation. So the end of a member can clear its bit.
    filter: Vec<u64>,
    pub(super) members: usize,
    pub(super) held_bytes: usize,
    /// The room for the long answers to all requests in progress. `None` is no limit.
    pub(crate) room: Option<usize>,
    pub(crate) string_readers: StringReaders,
    /// The buffers of request batches that have ended.
    spare: Vec<(Vec<u8>, Vec<Option<Member>>)>,
}

pub(super) struct RequestBatch {
    /// The id of its first member.
    id: RequestId,
    pub(super) host: NodeName,
    pub(super) since: Now,
    /// Until when the host may apply a write that is sent once, and one that may be repeated.
    limits_ms: [u64; 2],
    frame: Vec<u8>,
    /// One for each request: `None` if that has ended, or is an operation.
    requests: Vec<Option<Member>>,
    members: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Member {
    pub(super) asker: Asker,
    pub(super) ordering_key: OrderingKey,
    is_write: bool,
    /// The place of its entry in the frame.
    at: u32,
}

impl Gateway {
    /// Makes a new request a member of a request batch. Returns `None` if it needs an operation.
    pub(super) fn add_member(
        &mut self,
        asker: &Asker,
        request: &mut Request<&[u8]>,
        cx: &Context<'_>,
    ) -> Option<()> {
        let (slot, bytes) = (request.slot(), request.held_bytes());
        let ordering_key = self.order.ordering_key_of(asker, &request.key, slot)?;
        // A member leaves without regard to other requests. So no earlier one of its sequence may be in progress,
        // either in this gateway or among the reads that wait in the owner of this shard.
        if is_for_broker(request)
            || self.holds_queue(ordering_key)
            || cx.owner.is_reading(asker, || slot)
            || !self.has_room_for(1, bytes)
        {
            return None;
        }
        let place = self.slot_map.owner(slot, cx.router)?;
        let number = self.batch_for(place, slot, bytes, Some(cx))?;
        let (request_batches, is_write) = (&mut self.request_batches, request.is_write());
        let flags = if is_write {
            0
        } else {
            request_batches.flags_for(asker)
        };
        request_batches.flip_bit(ordering_key);
        let request_batch =
            &mut request_batches.request_batches[(number - request_batches.first) as usize];
        if let Some(id) = request.write_id() {
            let is_repeated = !self.sends_once && request.is_repeatable();
            request.set_write_id(id.valid_until(request_batch.limits_ms[usize::from(is_repeated)]));
        }
        let (id, at) = (
            request_batch.id_of(request_batch.requests.len()),
            request_batch.frame.len(),
        );
        request_batch::append(&mut request_batch.frame, id, flags, request);
        request_batch.requests.push(Some(Member {
            asker: *asker,
            ordering_key,
            is_write,
            at: at as u32,
        }));
        request_batch.members += 1;
        request_batches.members += 1;
        request_batches.held_bytes += request_batch.frame.len() - at;
        Some(())
    }

    /// Puts the present attempt of an operation into a request batch that has room.
    pub(super) fn join_batch(&mut self, index: u16, number: u64, flags: u16) {
        let id = self.operations.id_of(index, TAG_BATCHED);
        let (it, request_batches) = (self.operations.at(index), &mut self.request_batches);
        let ((ordering_key, request), flags) = (
            it.in_sequence(),
            flags | request_batches.flags_for(&it.terms.asker),
        );
        let request_batch =
            &mut request_batches.request_batches[(number - request_batches.first) as usize];
        let before = request_batch.frame.len();
        request_batch::append(&mut request_batch.frame, id, flags, &request.borrowed());
        request_batch.requests.push(None);
        request_batches.held_bytes += request_batch.frame.len() - before;
        self.order.note_batch(ordering_key, index, number as u32);
    }

    /// Handles a batch of an owner's answers. A member that has succeeded ends without an operation.
    #[inline(never)]
    pub(crate) fn handle_answers(
        &mut self,
        from: &NodeName,
        body: &[u8],
        cx: &mut Context<'_>,
    ) -> Result<(), DecodeError> {
        for frame in batch::frames(body) {
            let Frame { header, body, .. } = frame?;
            if let Ok(answer) = &mut codec::decode_success(&self.params, &header, body)
                && let Some((request_batch, member)) = self.request_batches.member(header.request)
                && request_batch.host == *from
            {
                let latency = cx.now.mono.saturating_sub(request_batch.since.mono);
                self.counters.count_latency(member.is_write, latency);
                add_route(answer, FIRST_ROUTE);
                cx.outbox.answer(member.asker, answer);
                self.request_batches.remove(header.request);
            } else {
                // Any other answer needs an operation, so `handle_answer` first promotes a member.
                let message = codec::decode(&self.params, &header, body)?;
                self.handle_answer(header.request, from, message, cx);
            }
        }
        Ok(())
    }

    /// The number of the request batch that a request of so many `bytes` may join, on its way to the host at `place` in
    /// the slot map. Without the context `opens_in`, no new request batch begins.
    #[inline(always)]
    pub(super) fn batch_for(
        &mut self,
        place: usize,
        slot: Slot,
        bytes: usize,
        opens_in: Option<&Context<'_>>,
    ) -> Option<u64> {
        // A request batch encodes a request as it is, so it cannot serve a ring whose messages must lose the names of
        // their keys. A slot that needs a fence may still have earlier requests in another shard of this node.
        if !self.capabilities.sends_names
            || bytes > batch::BYTES_FULL
            || self.fences.is_needed(slot)
        {
            return None;
        }
        let (last, request_batches) = (
            &self.slot_map.hosts[place].request_batches,
            &self.request_batches,
        );
        let shard = slot.shard(last.len() as u8);
        match last[usize::from(shard)] {
            Some(number)
                if number >= request_batches.unsent
                    && !request_batches.get(number as u32)?.is_full() =>
            {
                Some(number)
            }
            _ => self.open_batch(place, shard, opens_in?),
        }
    }

    #[inline(never)]
    fn open_batch(&mut self, place: usize, shard: u8, cx: &Context<'_>) -> Option<u64> {
        let (relay_delay, now) = (self.relay_delay(), cx.now);
        let (host, request_batches) = (&mut self.slot_map.hosts[place], &mut self.request_batches);
        if self.avoided.contains(&host.name) || cx.owner.on_probation.contains(&host.name) {
            return None;
        }
        // These are the time limits that an operation gives its first attempt.
        let timeouts = [WRITE_LIMIT.min(self.request_deadline), relay_delay];
        let ahead_ms = self.clocks.ahead_ms(&host.name, now);
        let prompt = READ_TIMEOUT_MIN.min(relay_delay);
        // Members have no timers. This sweep promotes those that have no answer by then.
        self.sweep.expect(now.mono + prompt);
        let number = request_batches.first + request_batches.request_batches.len() as u64;
        let (mut frame, requests) = request_batches.spare.pop().unwrap_or_default();
        // The id in the frame's header names the owner's shard. The ids of the members name the request batch instead,
        // and their places in it.
        let id = RequestId::of(self.thread, TAG_MEMBER, shard.into(), 0);
        request_batch::begin(&mut frame, id);
        request_batches.held_bytes += frame.len();
        request_batches.filter.resize(FILTER_WORDS, 0);
        request_batches.request_batches.push_back(RequestBatch {
            id: RequestId::of(self.thread, TAG_MEMBER | DIRECT, 0, number as u32),
            host: host.name.clone(),
            since: now,
            limits_ms: timeouts.map(|it| limit_ms(it, ahead_ms, now)),
            frame,
            requests,
            members: 0,
        });
        Some(*host.request_batches[usize::from(shard)].insert(number))
    }

    /// No further request joins the present request batches for a host.
    pub(super) fn close_batches(&mut self, host: &NodeName) {
        if let Some(place) = self.slot_map.place(host) {
            self.slot_map.hosts[place].request_batches.fill(None);
        }
    }

    /// Sends the request batches that have not left.
    pub(super) fn send_batches(&mut self, cx: &mut Context<'_>) {
        let (requests, request_batches) = (self.len(), &mut self.request_batches);
        while let Some(request_batch) = request_batches
            .request_batches
            .get_mut((request_batches.unsent - request_batches.first) as usize)
        {
            let own = request_batch.requests.len();
            batch::close(&mut request_batch.frame, 0);
            // Each request in progress gets an equal share of the room for long answers.
            if let Some(room) = request_batches.room {
                batch::set_room(
                    &mut request_batch.frame,
                    room / requests.max(own).max(1) * own,
                );
            }
            // A host that is down by now has lost its requests already.
            if let Some(host) = self.slot_map.get(&request_batch.host) {
                let out = cx.outbox.frames_to(&host.name);
                let start = out.len();
                out.extend_from_slice(&request_batch.frame);
                // The vote is read only now, because it has to be later than the arrival of the last request.
                if host.takes_votes
                    && let Some(vote) = cx.owner.own_vote()
                {
                    request_batch::add_vote(out, start, vote);
                }
            }
            request_batches.unsent += 1;
            // Only members need the buffer once it has left.
            if request_batch.members == 0 {
                request_batches.free((request_batches.unsent - 1 - request_batches.first) as usize);
            }
        }
    }
}

impl RequestBatches {
    pub(super) fn has_unsent(&self) -> bool {
        self.unsent != self.first + self.request_batches.len() as u64
    }

    /// Whether a sequence may have a member.
    pub(super) fn may_have(&self, ordering_key: OrderingKey) -> bool {
        let (word, bit) = filter_bit(ordering_key);
        self.filter.get(word).is_some_and(|it| it & bit != 0)
    }

    /// The member that has the bit of an ordering key. It may belong to another sequence.
    pub(super) fn member_with_bit(&self, ordering_key: OrderingKey) -> Option<RequestId> {
        let is_it = |it: &Option<Member>| {
            it.is_some_and(|it| filter_bit(it.ordering_key) == filter_bit(ordering_key))
        };
        let mut request_batches = self
            .may_have(ordering_key)
            .then(|| self.request_batches.iter().rev())?;
        request_batches.find_map(|request_batch| {
            Some(request_batch.id_of(request_batch.requests.iter().rposition(is_it)?))
        })
    }

    /// The request batches that have members, the oldest first.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &RequestBatch> {
        self.request_batches.iter().filter(|it| it.members > 0)
    }

    /// The member with this id, unless it has ended or is an operation by now.
    #[inline]
    pub(super) fn member(&self, id: RequestId) -> Option<(&RequestBatch, &Member)> {
        let request_batch = self.get(id.sequence())?;
        let member = request_batch
            .requests
            .get(usize::from(id.instance()))?
            .as_ref()?;
        (id.tag() & !DIRECT == TAG_MEMBER).then_some((request_batch, member))
    }

    /// Removes a member that has ended or is promoted. [`Self::member`] must have found it.
    #[inline(always)]
    pub(super) fn remove(&mut self, id: RequestId) {
        let index = id.sequence().wrapping_sub(self.first as u32) as usize;
        let request_batch = &mut self.request_batches[index];
        let member = request_batch.requests[usize::from(id.instance())].take();
        request_batch.members -= 1;
        self.members -= 1;
        // A request batch that has not left still needs its buffer. `Gateway::send_batches` frees it.
        if request_batch.members == 0 && (index as u64) < self.unsent - self.first {
            self.free(index);
        }
        self.flip_bit(member.expect("the member was found").ordering_key);
    }

    /// The request batch whose number has these lowest bits.
    pub(super) fn get(&self, number: u32) -> Option<&RequestBatch> {
        self.request_batches
            .get(number.wrapping_sub(self.first as u32) as usize)
    }

    /// Frees the buffers of a request batch that has ended. An empty frame marks its entry, which stays as long as an
    /// earlier one does, because numbers are offsets into the queue.
    fn free(&mut self, index: usize) {
        let request_batch = &mut self.request_batches[index];
        let (mut frame, mut requests) = (
            mem::take(&mut request_batch.frame),
            mem::take(&mut request_batch.requests),
        );
        self.held_bytes -= frame.len();
        if self.spare.len() < SPARE_MAX && frame.capacity() <= SPARE_BYTES_MAX {
            frame.clear();
            requests.clear();
            self.spare.push((frame, requests));
        }
        while self
            .request_batches
            .front()
            .is_some_and(|it| it.frame.is_empty())
        {
            self.request_batches.pop_front();
            self.first += 1;
        }
    }

    fn flags_for(&self, asker: &Asker) -> u16 {
        u16::from(self.string_readers.contains(asker)) * batch::TYPE_SUFFICES
    }

    fn flip_bit(&mut self, ordering_key: OrderingKey) {
        let (word, bit) = filter_bit(ordering_key);
        self.filter[word] ^= bit;
    }
}

impl RequestBatch {
    /// The ids of its requests, of which only those of members are in use.
    pub(super) fn ids(&self) -> impl Iterator<Item = RequestId> {
        (0..self.requests.len()).map(|index| self.id_of(index))
    }

    /// The request of a member, as it was sent.
    pub(super) fn request_of(&self, member: &Member) -> Request<&[u8]> {
        let entry = request_batch::entries(&self.frame[member.at as usize..]).next();
        let request = entry.and_then(|it| it.request());
        request.expect("this shard has encoded it")
    }

    const fn id_of(&self, index: usize) -> RequestId {
        // The index is the instance of the id.
        RequestId(self.id.0 | (index as u64) << u32::BITS)
    }

    const fn is_full(&self) -> bool {
        self.requests.len() >= batch::REQUESTS_MAX || self.frame.len() >= batch::BYTES_FULL
    }
}

const fn filter_bit(ordering_key: OrderingKey) -> (usize, u64) {
    (
        (ordering_key.0 >> 6) as usize % FILTER_WORDS,
        1 << (ordering_key.0 % 64),
    )
}

/// With so many bits, about one in a hundred requests meets that of another sequence at the default of
/// `requests_max`. The filter still fits into the fastest cache.
const FILTER_WORDS: usize = 1024;

/// The most buffers that are kept for later request batches, and the largest of them.
const SPARE_MAX: usize = 32;
const SPARE_BYTES_MAX: usize = 32 * 1024;
