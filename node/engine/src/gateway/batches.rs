//! The requests of one turn for one core of an owner travel as a batch, which has one buffer, one
//! time and one deadline for all of them.
//!
//! A request that depends on no other one, and whose owner is known, is only a *member* of its batch.
//! It becomes an operation if anything else happens than a prompt answer: see [`super::pipeline`].
//! The buffer of the batch has its bytes for that.
//!
//! The flags in the header of a batch tell the room for its long answers: 0 for no limit, and otherwise
//! one more than the number of whole 4 KiB.

use std::collections::{BTreeMap, VecDeque};
use std::mem;

use proto::codec::{self, batch};
use proto::frame::{Frame, Header};
use proto::message::stream::streams_of;
use proto::message::{Message, Request, RequestId};
use proto::peer::NodeName;
use proto::slot::Slot;
use proto::time::Now;

use super::order::Line;
use crate::ids::TAG_MEMBER;
use crate::request::{Asker, StringReaders};

#[derive(Default)]
pub(crate) struct Batches {
    core: u8,
    /// The hosts that take batches, each with the batch that is being filled for each of its cores.
    open: BTreeMap<NodeName, Vec<Option<u32>>>,
    /// In the order of their numbers and times. Those from `unsent` on have not left yet.
    batches: VecDeque<Batch>,
    first: u32,
    unsent: u32,
    /// A bit for the low part of the line of each member. No two members have the same bit.
    marks: Vec<u64>,
    pub(super) members: usize,
    pub(super) held_bytes: usize,
    /// The room for the long answers to all requests in progress. `None` is no limit.
    pub(crate) room: Option<usize>,
    pub(crate) string_readers: StringReaders,
    /// The buffers of batches that have ended.
    spare: Vec<(Vec<u8>, Vec<Option<Member>>)>,
}

pub(super) struct Batch {
    pub(super) host: NodeName,
    pub(super) since: Now,
    core: u8,
    frame: Vec<u8>,
    /// One for each request: `None` if that has ended, or is an operation.
    requests: Vec<Option<Member>>,
    members: usize,
}

#[derive(Clone, Copy)]
pub(super) struct Member {
    pub(super) asker: Asker,
    pub(super) line: Line,
    pub(super) is_write: bool,
    /// The place of its frame in the batch.
    at: u32,
}

impl Batches {
    pub(super) fn new(core: u8) -> Self {
        Self {
            core,
            ..Self::default()
        }
    }

    /// A path to a host with these features is up. Without any, the host is forgotten.
    pub(crate) fn set_features(&mut self, host: &NodeName, features: u64) {
        match streams_of(features) {
            cores @ 1.. if features & batch::FEATURE_BATCHES != 0 => {
                self.open.insert(host.clone(), vec![None; cores.into()])
            }
            _ => self.open.remove(host),
        };
    }

    /// No further request joins the batches for a host that are being filled.
    pub(super) fn end_open(&mut self, host: &NodeName) {
        self.open
            .get_mut(host)
            .into_iter()
            .for_each(|it| it.fill(None));
    }

    pub(crate) fn are_taken_by(&self, host: &NodeName) -> bool {
        self.open.contains_key(host)
    }

    /// The number of a batch that has room for a request, unless the request has to travel alone.
    #[inline]
    pub(super) fn open(
        &mut self,
        host: &NodeName,
        slot: Slot,
        bytes: usize,
        now: Now,
    ) -> Option<u32> {
        let cores = self
            .open
            .get_mut(host)
            .filter(|_| bytes <= batch::BYTES_FULL)?;
        let core = slot.core(cores.len() as u8);
        let open = &mut cores[usize::from(core)];
        let index = |number: u32| number.wrapping_sub(self.first) as usize;
        if open.is_none_or(|it| self.batches[index(it)].is_full()) {
            *open = Some(self.first.wrapping_add(self.batches.len() as u32));
            let (mut frame, requests) = self.spare.pop().unwrap_or_default();
            batch::begin(
                &mut frame,
                RequestId::of(self.core, TAG_MEMBER, core.into(), 0),
            );
            self.held_bytes += frame.len();
            self.batches.push_back(Batch {
                host: host.clone(),
                since: now,
                core,
                frame,
                requests,
                members: 0,
            });
        }
        *open
    }

    /// The batch with this number, if it still has room for a request of so many bytes.
    pub(super) fn with_room(&self, number: u32, bytes: usize) -> Option<&Batch> {
        let batch = self.get(number)?;
        let open = self.open.get(&batch.host)?.get(usize::from(batch.core))?;
        (*open == Some(number) && !batch.is_full() && bytes <= batch::BYTES_FULL).then_some(batch)
    }

    /// The time of a batch that is open.
    #[inline]
    pub(super) fn since(&self, number: u32) -> Now {
        self.get(number).expect("the batch is open").since
    }

    /// Adds the request of an operation to a batch that has room.
    pub(super) fn add_operation(
        &mut self,
        batch: u32,
        (id, asker): (RequestId, Asker),
        flags: u16,
        message: &Message<'_>,
    ) {
        let flags = flags | self.flags_for(&asker);
        self.append(batch, id, flags, message).requests.push(None);
    }

    /// Adds a member to a batch that has room. Its line must not be marked.
    #[inline]
    pub(super) fn add_member(
        &mut self,
        number: u32,
        asker: Asker,
        line: Line,
        request: &Request<&[u8]>,
    ) {
        let batch = self.get(number).expect("the batch is open");
        let id = RequestId::of(self.core, TAG_MEMBER, batch.requests.len() as u16, number);
        let member = Member {
            asker,
            line,
            is_write: request.is_write(),
            at: batch.frame.len() as u32,
        };
        let flags = if member.is_write {
            0
        } else {
            self.flags_for(&asker)
        };
        let batch = self.append(number, id, flags, &Message::Request(*request));
        batch.requests.push(Some(member));
        batch.members += 1;
        self.members += 1;
        self.flip_mark(line);
    }

    fn flags_for(&self, asker: &Asker) -> u16 {
        u16::from(self.string_readers.contains(asker)) * batch::TYPE_SUFFICES
    }

    /// Whether a line may have a member.
    #[inline]
    pub(super) fn is_marked(&self, line: Line) -> bool {
        let (word, bit) = mark(line);
        self.marks.get(word).is_some_and(|it| it & bit != 0)
    }

    /// The member that has the mark of a line.
    pub(super) fn marking(&self, line: Line) -> Option<RequestId> {
        if !self.is_marked(line) {
            return None;
        }
        self.numbered().rev().find_map(|(number, batch)| {
            let is_it = |it: &Option<Member>| it.is_some_and(|it| mark(it.line) == mark(line));
            let index = batch.requests.iter().rposition(is_it)?;
            Some(RequestId::of(self.core, TAG_MEMBER, index as u16, number))
        })
    }

    /// The members of the batches for which `is_meant` returns true.
    pub(super) fn select(&self, is_meant: impl Fn(&Batch) -> bool) -> Vec<RequestId> {
        let meant = self
            .numbered()
            .filter(|(_, it)| it.members > 0 && is_meant(it));
        let members = meant.flat_map(|(number, batch)| {
            let indices = (0..).zip(&batch.requests).filter(|(_, it)| it.is_some());
            indices.map(move |(index, _)| RequestId::of(self.core, TAG_MEMBER, index, number))
        });
        members.collect()
    }

    /// The batches that have members, the oldest first.
    pub(super) fn awaited(&self) -> impl Iterator<Item = &Batch> {
        self.batches.iter().filter(|it| it.members > 0)
    }

    /// The member with this id, unless it has ended or is an operation by now.
    #[inline]
    pub(super) fn member(&self, id: RequestId) -> Option<(&Batch, Member)> {
        let batch = self.get(id.sequence())?;
        Some((batch, (*batch.requests.get(usize::from(id.instance()))?)?))
    }

    #[inline]
    pub(super) fn remove(&mut self, id: RequestId) {
        let batch = &mut self.batches[id.sequence().wrapping_sub(self.first) as usize];
        let member = batch.requests[usize::from(id.instance())].take();
        batch.members -= 1;
        let has_ended = batch.members == 0;
        self.members -= 1;
        self.flip_mark(member.expect("the member was found").line);
        if has_ended {
            self.free_ended(id.sequence());
        }
    }

    /// Closes the next batch that has not left, and returns its host and its frame. The batch shares the
    /// room with the gateway's other `requests`.
    pub(crate) fn poll_unsent(&mut self, requests: usize) -> Option<(&NodeName, &[u8])> {
        if self.batches.is_empty() {
            return None;
        }
        let number = self.unsent;
        self.free_ended(number.wrapping_sub(1));
        let batch = self
            .batches
            .get_mut(number.wrapping_sub(self.first) as usize)?;
        self.unsent = number.wrapping_add(1);
        let cores = self.open.get_mut(&batch.host);
        if let Some(open) = cores.and_then(|it| it.get_mut(usize::from(batch.core))) {
            open.take_if(|it| *it == number);
        }
        batch::close(&mut batch.frame, 0);
        let own = batch.requests.len();
        let room = self.room.map(|it| it / requests.max(own).max(1) * own);
        set_room(&mut batch.frame, room);
        Some((&batch.host, &batch.frame))
    }

    /// Frees the buffers of a batch if it has left and has no members. Its entry stays as long as an
    /// earlier batch does.
    fn free_ended(&mut self, number: u32) {
        let (index, sent) = (
            number.wrapping_sub(self.first) as usize,
            self.unsent.wrapping_sub(self.first) as usize,
        );
        let Some(batch) = self
            .batches
            .get_mut(index)
            .filter(|it| index < sent && it.members == 0)
        else {
            return;
        };
        let (mut frame, mut requests) =
            (mem::take(&mut batch.frame), mem::take(&mut batch.requests));
        self.held_bytes -= frame.len();
        if self.spare.len() < SPARE_MAX && (1..=SPARE_BYTES_MAX).contains(&frame.capacity()) {
            frame.clear();
            requests.clear();
            self.spare.push((frame, requests));
        }
        while self.batches.front().is_some_and(|it| it.frame.is_empty()) {
            self.batches.pop_front();
            self.first = self.first.wrapping_add(1);
        }
    }

    #[inline]
    fn append(
        &mut self,
        number: u32,
        id: RequestId,
        flags: u16,
        message: &Message<'_>,
    ) -> &mut Batch {
        let batch = &mut self.batches[number.wrapping_sub(self.first) as usize];
        let before = batch.frame.len();
        codec::encode_flagged(&mut batch.frame, flags, id, message);
        self.held_bytes += batch.frame.len() - before;
        batch
    }

    #[inline]
    fn flip_mark(&mut self, line: Line) {
        if self.marks.is_empty() {
            self.marks = vec![0; MARK_WORDS];
        }
        let (word, bit) = mark(line);
        self.marks[word] ^= bit;
    }

    #[inline]
    fn get(&self, number: u32) -> Option<&Batch> {
        self.batches.get(number.wrapping_sub(self.first) as usize)
    }

    fn numbered(&self) -> impl DoubleEndedIterator<Item = (u32, &Batch)> {
        let batches = self.batches.iter().enumerate();
        batches.map(|(index, batch)| (self.first.wrapping_add(index as u32), batch))
    }
}

impl Batch {
    /// The request of a member, as it was sent.
    pub(super) fn frame_of(&self, member: &Member) -> Frame<'_> {
        let frame = Frame::split(&self.frame[member.at as usize..]);
        frame.ok().flatten().expect("this core has encoded it")
    }

    const fn is_full(&self) -> bool {
        self.requests.len() >= batch::REQUESTS_MAX || self.frame.len() >= batch::BYTES_FULL
    }
}

/// The room for the long answers to a batch.
pub(crate) fn room_of(header: &Header) -> Option<usize> {
    Some(usize::from(header.flags.checked_sub(1)?) * ROOM_UNIT_BYTES)
}

/// Sets the room of the batch at the start of `frame`.
pub(crate) fn set_room(frame: &mut [u8], room: Option<usize>) {
    if let Some(room) = room {
        let flags = u16::try_from(room / ROOM_UNIT_BYTES + 1).unwrap_or(u16::MAX);
        frame[FLAGS_OFFSET..][..2].copy_from_slice(&flags.to_le_bytes());
    }
}

const fn mark(line: Line) -> (usize, u64) {
    ((line.0 >> 6) as usize % MARK_WORDS, 1 << (line.0 % 64))
}

/// With so many marks, about one in a hundred requests meets that of another line at the default of
/// `requests_max`. The marks still fit into the fastest cache.
const MARK_WORDS: usize = 1024;

/// See the table in [`proto::frame`].
const FLAGS_OFFSET: usize = 16;
const ROOM_UNIT_BYTES: usize = 4 * 1024;

/// The most buffers that are kept for later batches, and the largest of them.
const SPARE_MAX: usize = 32;
const SPARE_BYTES_MAX: usize = 32 * 1024;
