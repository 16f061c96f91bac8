//! The requests of one turn for one core of an owner travel as a run, which has one buffer, one
//! time and one deadline for all of them.
//!
//! A request that depends on no other one, and whose owner is known, is only a *member* of its run.
//! It becomes an operation if anything else happens than a prompt answer: see [`super::pipeline`].
//! The buffer of the run has its bytes for that.

use std::collections::VecDeque;
use std::mem;

use proto::codec::{self, DecodeError, batch, kind, run};
use proto::frame::Frame;
use proto::message::{Request, RequestId};
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;

use super::operation::{READ_TIMEOUT_MIN, WRITE_LIMIT, limit_ms};
use super::order::OrderingKey;
use super::pipeline::FIRST_ROUTE;
use super::{Context, Gateway, add_route, is_for_broker};
use crate::ids::{self, DIRECT, TAG_BATCHED, TAG_MEMBER};
use crate::outbox::Outbox;
use crate::request::{Asker, StringReaders};

#[derive(Default)]
pub(crate) struct Runs {
    /// In the order of their numbers and times. Those from `unsent` on have not left yet.
    runs: VecDeque<Run>,
    first: u64,
    unsent: u64,
    /// A bit for the low part of the ordering key of each member. No two members have the same bit.
    filter: Vec<u64>,
    pub(super) members: usize,
    pub(super) held_bytes: usize,
    /// The room for the long answers to all requests in progress. `None` is no limit.
    pub(crate) room: Option<usize>,
    pub(crate) string_readers: StringReaders,
    /// The buffers of runs that have ended.
    spare: Vec<(Vec<u8>, Vec<Option<Member>>)>,
}

pub(super) struct Run {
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
    /// Makes a new request a member of a run. Returns `None` if it needs an operation.
    pub(super) fn add_member(
        &mut self,
        asker: &Asker,
        request: &mut Request<&[u8]>,
        cx: &Context<'_>,
    ) -> Option<()> {
        let (slot, bytes) = (request.slot(), request.held_bytes());
        let ordering_key = self.order.ordering_key_of(asker, &request.key, slot)?;
        if is_for_broker(request)
            || self.holds_queue(ordering_key)
            || cx.owner.is_reading(asker, || slot)
            || !self.has_room_for(1, bytes)
        {
            return None;
        }
        let place = self.slot_map.owner(slot, cx.router)?;
        let number = self.run_for(place, slot, bytes, Some(cx))?;
        let (runs, is_write) = (&mut self.runs, request.is_write());
        let flags = if is_write { 0 } else { runs.flags_for(asker) };
        runs.flip_bit(ordering_key);
        let run = &mut runs.runs[(number - runs.first) as usize];
        if let Some(id) = request.write_id() {
            let is_repeated = !self.sends_once && request.is_repeatable();
            request.set_write_id(id.valid_until(run.limits_ms[usize::from(is_repeated)]));
        }
        let (id, at) = (run.id_of(run.requests.len()), run.frame.len());
        run::append(&mut run.frame, id, flags, request);
        run.requests.push(Some(Member {
            asker: *asker,
            ordering_key,
            is_write,
            at: at as u32,
        }));
        run.members += 1;
        runs.members += 1;
        runs.held_bytes += run.frame.len() - at;
        Some(())
    }

    /// Puts the present attempt of an operation into a run that has room.
    pub(super) fn join_run(&mut self, index: u16, number: u64, flags: u16) {
        let id = self.operations.id_of(index, TAG_BATCHED);
        let (it, runs) = (self.operations.at(index), &mut self.runs);
        let ((ordering_key, request), flags) =
            (it.in_sequence(), flags | runs.flags_for(&it.terms.asker));
        let run = &mut runs.runs[(number - runs.first) as usize];
        let before = run.frame.len();
        run::append(&mut run.frame, id, flags, &request.borrowed());
        run.requests.push(None);
        runs.held_bytes += run.frame.len() - before;
        self.order.note_run(ordering_key, index, number as u32);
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
            if let Ok(answer) = &mut codec::decode_success(&self.params, header.kind, body)
                && let Some((run, member)) = self.runs.member(header.request)
                && run.host == *from
            {
                let latency = cx.now.mono.saturating_sub(run.since.mono);
                self.counters.count_latency(member.is_write, latency);
                add_route(answer, FIRST_ROUTE);
                cx.outbox.answer(member.asker, answer);
                self.runs.remove(header.request);
            } else {
                let message = codec::decode(&self.params, header.kind, body)?;
                self.handle_answer(header.request, from, message, cx);
            }
        }
        Ok(())
    }

    /// The number of the run that a request of so many `bytes` may join, on its way to the host at `place`.
    /// Without the context `opens_in`, no new run begins.
    #[inline(always)]
    pub(super) fn run_for(
        &mut self,
        place: usize,
        slot: Slot,
        bytes: usize,
        opens_in: Option<&Context<'_>>,
    ) -> Option<u64> {
        // A request can be encoded when it arrives only if it keeps its name in this ring.
        if !self.capabilities.sends_names
            || bytes > batch::BYTES_FULL
            || self.fences.is_needed(slot)
        {
            return None;
        }
        let (last, runs) = (&self.slot_map.hosts[place].runs, &self.runs);
        let core = slot.core(last.len() as u8);
        match last[usize::from(core)] {
            Some(number) if number >= runs.unsent && !runs.get(number as u32)?.is_full() => {
                Some(number)
            }
            _ => self.open_run(place, core, opens_in?),
        }
    }

    #[inline(never)]
    fn open_run(&mut self, place: usize, core: u8, cx: &Context<'_>) -> Option<u64> {
        let (relay_delay, now) = (self.relay_delay(), cx.now);
        let (host, runs) = (&mut self.slot_map.hosts[place], &mut self.runs);
        if self.avoided.contains(&host.name) || cx.owner.on_probation.contains(&host.name) {
            return None;
        }
        // These are the time limits that an operation gives its first attempt.
        let timeouts = [WRITE_LIMIT.min(self.request_deadline), relay_delay];
        let ahead_ms = self.clocks.ahead_ms(&host.name, now);
        let prompt = READ_TIMEOUT_MIN.min(relay_delay);
        self.sweep.expect(now.mono + prompt);
        let number = runs.first + runs.runs.len() as u64;
        let (mut frame, requests) = runs.spare.pop().unwrap_or_default();
        let id = RequestId::of(self.core, TAG_MEMBER, core.into(), 0);
        run::begin(&mut frame, id);
        runs.held_bytes += frame.len();
        runs.filter.resize(FILTER_WORDS, 0);
        runs.runs.push_back(Run {
            id: RequestId::of(self.core, TAG_MEMBER | DIRECT, 0, number as u32),
            host: host.name.clone(),
            since: now,
            limits_ms: timeouts.map(|it| limit_ms(it, ahead_ms, now)),
            frame,
            requests,
            members: 0,
        });
        Some(*host.runs[usize::from(core)].insert(number))
    }

    /// No further request joins the present runs for a host.
    pub(super) fn close_runs(&mut self, host: &NodeName) {
        if let Some(place) = self.slot_map.place(host) {
            self.slot_map.hosts[place].runs.fill(None);
        }
    }

    /// Sends the runs that have not left. A host of an earlier release gets them as batches.
    pub(super) fn send_runs(&mut self, outbox: &mut Outbox) {
        let (requests, runs) = (self.len(), &mut self.runs);
        while let Some(run) = runs.runs.get_mut((runs.unsent - runs.first) as usize) {
            let own = run.requests.len();
            batch::close(&mut run.frame, 0);
            if let Some(room) = runs.room {
                batch::set_room(&mut run.frame, room / requests.max(own).max(1) * own);
            }
            // A host that is down by now has lost its requests already.
            if let Some(kind) = self.slot_map.kind(&run.host) {
                let out = outbox.frames_to(&run.host);
                match kind {
                    kind::BATCH => run::append_as_batch(out, &run.frame, ids::released),
                    _ => out.extend_from_slice(&run.frame),
                }
            }
            runs.unsent += 1;
            if run.members == 0 {
                runs.free((runs.unsent - 1 - runs.first) as usize);
            }
        }
    }
}

impl Runs {
    pub(super) fn has_unsent(&self) -> bool {
        self.unsent != self.first + self.runs.len() as u64
    }

    /// Whether a sequence may have a member.
    pub(super) fn may_have(&self, ordering_key: OrderingKey) -> bool {
        let (word, bit) = filter_bit(ordering_key);
        self.filter.get(word).is_some_and(|it| it & bit != 0)
    }

    /// The member that has the bit of an ordering key.
    pub(super) fn member_with_bit(&self, ordering_key: OrderingKey) -> Option<RequestId> {
        let is_it = |it: &Option<Member>| {
            it.is_some_and(|it| filter_bit(it.ordering_key) == filter_bit(ordering_key))
        };
        let mut runs = self
            .may_have(ordering_key)
            .then(|| self.runs.iter().rev())?;
        runs.find_map(|run| Some(run.id_of(run.requests.iter().rposition(is_it)?)))
    }

    /// The runs that have members, the oldest first.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &Run> {
        self.runs.iter().filter(|it| it.members > 0)
    }

    /// The member with this id, unless it has ended or is an operation by now.
    #[inline]
    pub(super) fn member(&self, id: RequestId) -> Option<(&Run, &Member)> {
        let run = self.get(id.sequence())?;
        let member = run.requests.get(usize::from(id.instance()))?.as_ref()?;
        (id.tag() & !DIRECT == TAG_MEMBER).then_some((run, member))
    }

    #[inline(always)]
    pub(super) fn remove(&mut self, id: RequestId) {
        let index = id.sequence().wrapping_sub(self.first as u32) as usize;
        let run = &mut self.runs[index];
        let member = run.requests[usize::from(id.instance())].take();
        run.members -= 1;
        self.members -= 1;
        if run.members == 0 && (index as u64) < self.unsent - self.first {
            self.free(index);
        }
        self.flip_bit(member.expect("the member was found").ordering_key);
    }

    /// The run whose number has these lowest bits.
    pub(super) fn get(&self, number: u32) -> Option<&Run> {
        self.runs
            .get(number.wrapping_sub(self.first as u32) as usize)
    }

    /// Frees the buffers of a run that has ended. Its entry stays as long as an earlier run does.
    fn free(&mut self, index: usize) {
        let run = &mut self.runs[index];
        let (mut frame, mut requests) = (mem::take(&mut run.frame), mem::take(&mut run.requests));
        self.held_bytes -= frame.len();
        if self.spare.len() < SPARE_MAX && frame.capacity() <= SPARE_BYTES_MAX {
            frame.clear();
            requests.clear();
            self.spare.push((frame, requests));
        }
        while self.runs.front().is_some_and(|it| it.frame.is_empty()) {
            self.runs.pop_front();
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

impl Run {
    /// The ids of its requests, of which only those of members are in use.
    pub(super) fn ids(&self) -> impl Iterator<Item = RequestId> {
        (0..self.requests.len()).map(|index| self.id_of(index))
    }

    /// The request of a member, as it was sent.
    pub(super) fn request_of(&self, member: &Member) -> Request<&[u8]> {
        let entry = run::entries(&self.frame[member.at as usize..]).next();
        let request = entry.and_then(|it| it.request());
        request.expect("this core has encoded it")
    }

    const fn id_of(&self, index: usize) -> RequestId {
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

/// The most buffers that are kept for later runs, and the largest of them.
const SPARE_MAX: usize = 32;
const SPARE_BYTES_MAX: usize = 32 * 1024;
