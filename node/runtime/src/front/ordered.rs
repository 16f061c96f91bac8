//! Keeps the answers on one client's connection in order. Decides which request may start, when an
//! answer is sent, and when to stop reading. It uses no sockets and no clocks.
//!
//! Neither the DHT API nor RESP has request ids, so answers are sent in the order of the requests.
//! An answer that is known at once goes straight into the output, unless an earlier request still
//! waits for its answer.
//!
//! The DHT API does not answer PUTs. Such a PUT and other requests of its key never overtake each
//! other: the later one waits, unless a shard of this node keeps their order.

mod deferred;
mod known;

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use engine::core::room::SHORT_ANSWER_BYTES;
use engine::request::Taker;
use proto::key::Key;
use proto::slot::Slot;
use redis_commands::reply::Reply;
use storage::rewind::pop_and_rewind;

use self::deferred::DeferredMessages;
use self::known::{KnownAnswers, ReadyAnswers};
use super::answer_bytes::AnswerBytes;
use super::backlog::{Backlog, Chunk};
use super::group::{Group, Groups};
use super::meter::{Meter, Start};
use crate::limits::{
    API_IN_FLIGHT_BYTES_MAX, API_IN_FLIGHT_MAX, API_OUTPUT_BYTES_PAUSE, BYTES_PER_REQUEST,
    OUTPUT_BYTES_KEPT, RECEIVE_BYTES_MIN, REQUESTS_ALLOWANCE, REQUESTS_PER_SLICE,
};

/// The requests in progress, and the answers that the writer has not taken yet.
#[derive(Default)]
pub(crate) struct ApiQueue {
    output: Vec<u8>,
    /// Earlier output that the client has not read yet.
    backlog: Backlog,
    /// Requests whose answers are sent in order.
    asked: VecDeque<Asked>,
    first_asked: u32,
    /// Answers that were known at once, but wait for an earlier one.
    known: KnownAnswers,
    deferred: DeferredMessages,
    waiting: usize,
    /// The plain reads and the writes among those that wait.
    reads_waiting: usize,
    writes_waiting: usize,
    /// Requests among those that wait whose answers may contain a long value.
    values_waiting: usize,
    /// Reads that other shards of this node will answer at once.
    near: usize,
    /// The number of the last pipeline, which is the requests of one receive, and of the one whose
    /// answers begin the output.
    pipeline: u32,
    output_pipeline: Option<u32>,
    /// The tasks that wait for their turn to publish or to send, by the numbers of their answers.
    senders: BTreeMap<u32, Waker>,
    pub(super) groups: Groups,
    /// PUTs that were sent to other nodes, in the order of their numbers.
    writes: VecDeque<Write>,
    /// PUTs that a shard of this node has, in the order of their numbers.
    shard_writes: VecDeque<Write>,
    next_write: u32,
    /// Answers that have arrived out of order, and some that have left already.
    held: Vec<u8>,
    /// Bytes of the answers in `held` that have left.
    released_bytes: usize,
    /// Bytes of the values of PUTs in progress.
    write_bytes: usize,
    answer_bytes: AnswerBytes,
    is_finished: bool,
    /// Only for Redis clients.
    pub(super) meter: Option<Meter>,
    is_broken: bool,
}

/// The number of a request in progress. Its answer has the same number.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Number {
    /// Its answer is sent in the order of the requests.
    Asked(u32),
    /// A PUT of the DHT API, which gets no answer. Only requests of its key wait for it.
    Write(u32),
    /// A part of a group. All parts have one answer together.
    Part(u32),
    /// A request of a task, which is not in the queue.
    Task(u32),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Form {
    Dht,
    Resp(Reply),
    Program(Replies),
}

/// The replies in the outcome of a program that the client gets.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Replies {
    /// That of its only command.
    One,
    All {
        is_resp3: bool,
    },
}

impl Form {
    const fn has_value(self) -> bool {
        match self {
            Self::Dht | Self::Program(_) => true,
            Self::Resp(reply) => reply.has_value(),
        }
    }
}

/// The effect of a request in progress on the later requests of its slot.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Access {
    /// A plain read. It may see a later write, so that has to wait for its answer.
    Read,
    /// It may write.
    Write,
    /// Nothing: the engine keeps the order, or the request has no slot.
    Other,
}

struct Asked {
    start: Start,
    pipeline: u32,
    key: Key,
    /// The slot of the key, once it was needed.
    slot: Cell<Option<Slot>>,
    form: Form,
    access: Access,
    /// Whether it has sent its last message, and only waits for the broker's answer.
    has_published: bool,
    /// Bytes of the value that the request holds until it ends.
    held_bytes: u32,
    /// Whether another shard of this node will answer it at once.
    is_near: bool,
    /// The place of the answer in [`ApiQueue::held`]; `None` while the request is in progress.
    answer: Option<Range<usize>>,
    /// The answers in [`ApiQueue::known`] that follow this one.
    known: ReadyAnswers,
    /// The program of an MGET, which may be needed again. Otherwise it is empty.
    program: Vec<u8>,
}

struct Write {
    number: u32,
    /// The [`key_hash`] of its key.
    key_hash: u32,
    held_bytes: u32,
}

impl ApiQueue {
    /// Whether the node should stop reading requests of this connection for now.
    pub(crate) fn is_full(&self) -> bool {
        self.under_way() >= API_IN_FLIGHT_MAX
            || self.output.len() >= API_OUTPUT_BYTES_PAUSE
            || self.bytes_under_way() >= API_IN_FLIGHT_BYTES_MAX
    }

    /// Whether a connection that has paused should wait for more answers. If it went on after each of
    /// them, its requests would leave one by one, and share no syncs.
    #[inline]
    pub(crate) fn is_half_full(&self) -> bool {
        self.under_way() > API_IN_FLIGHT_MAX / 2
    }

    fn under_way(&self) -> usize {
        let writes = self.writes.len() + self.shard_writes.len();
        self.asked.len()
            + writes
            + self.known.len() / KNOWN_PER_REQUEST
            + self.groups.parts_waiting()
    }

    /// The memory of the queue in bytes.
    pub(crate) fn memory(&self) -> usize {
        let unused = self.held.capacity() + self.known.memory() - self.answers_bytes();
        self.backlog.memory() + self.output.capacity() + unused + self.held_bytes()
    }

    /// Frees the memory that past requests have needed.
    pub(crate) fn shrink(&mut self) {
        self.output.shrink_to_fit();
        self.backlog.shrink();
        self.asked.shrink_to_fit();
        self.known.shrink();
        self.groups.shrink();
        self.writes.shrink_to_fit();
        self.shard_writes.shrink_to_fit();
        self.held.shrink_to_fit();
    }

    /// The memory for the answers to requests in progress. Long ones get room of their own.
    pub(crate) fn expected_bytes(&self) -> usize {
        self.values_waiting * self.answer_bytes.or_longest().min(SHORT_ANSWER_BYTES)
    }

    /// The bytes of the unsent answers, with an estimate for those that have not arrived. A new client
    /// must not pay for the longest possible one, or it would wait until all others have had as much.
    pub(crate) fn owed_bytes(&self) -> usize {
        let answer_bytes = self.answer_bytes.known().unwrap_or(RECEIVE_BYTES_MIN);
        self.output.len() + self.answers_bytes() + self.values_waiting * answer_bytes
    }

    /// The number of requests before this one; 0 if the first one may wait for it, because both have the
    /// same slot.
    pub(crate) fn ahead_of(&self, number: u32) -> u32 {
        let ahead = number.wrapping_sub(self.first_asked);
        let slot = |index: u32| self.asked.get(index as usize).map(Asked::slot);
        if slot(0) == slot(ahead) { 0 } else { ahead }
    }

    /// The load of the requests in progress: their number, increased for large values and answers.
    pub(crate) fn load(&self) -> usize {
        self.started() + self.bytes_under_way() / BYTES_PER_REQUEST
    }

    /// The requests that end by themselves. An open group is none: it may wait until the load has fallen to zero.
    #[inline(always)]
    pub(crate) fn started(&self) -> usize {
        self.in_flight() - usize::from(self.groups.is_open())
    }

    /// A value that stays the same while the oldest request is in progress.
    pub(crate) fn oldest(&self) -> u64 {
        let write = self.writes.front().or(self.shard_writes.front());
        write.map_or(self.first_asked.into(), |it| 1 << 32 | u64::from(it.number))
    }

    /// The load that one more GET adds. On a busy shard, the first one of a client goes alone.
    pub(crate) fn read_load(&self) -> usize {
        self.answer_bytes.known().map_or(REQUESTS_ALLOWANCE, load)
    }

    fn bytes_under_way(&self) -> usize {
        self.held_bytes() + self.values_waiting * self.answer_bytes.or_longest()
    }

    /// Bytes of the values of PUTs in progress, and of answers that wait for an earlier one.
    pub(crate) fn held_bytes(&self) -> usize {
        self.write_bytes + self.groups.held_bytes() + self.answers_bytes()
    }

    /// Bytes of the answers that wait for an earlier one.
    fn answers_bytes(&self) -> usize {
        self.held.len() - self.released_bytes + self.known.bytes()
    }

    /// Whether a GET of `key` has to wait for a PUT that was sent to another node. A GET need not
    /// wait for a PUT that a shard of this node has, because every later read of the shard sees
    /// that PUT.
    pub(crate) fn must_read_wait(&self, key: &Key) -> bool {
        !self.writes.is_empty() && has_write(&self.writes, key)
    }

    /// Whether a GET that goes to another node has to wait for a PUT that a shard of this node has.
    /// This happens if the owner of the key has changed in between.
    pub(crate) fn must_leave_wait(&self, key: &Key) -> bool {
        !self.shard_writes.is_empty() && has_write(&self.shard_writes, key)
    }

    /// Whether a PUT of `key` has to wait for a request in progress. It need not wait for an
    /// earlier PUT that a shard of this node has: the shard keeps their order. If the owner of the
    /// key has changed in between, the later PUT gets a higher version.
    pub(crate) fn must_write_wait(&self, key: &Key) -> bool {
        self.must_read_wait(key) || self.is_reading(|| key.slot())
    }

    /// Whether a plain read of a slot waits for its answer. It might see a write that started now.
    #[inline]
    pub(crate) fn is_reading(&self, slot: impl FnOnce() -> Slot) -> bool {
        self.reads_waiting > 0 && self.has(Access::Read, slot())
    }

    /// Whether a write of a slot waits for its answer.
    #[inline]
    pub(crate) fn is_writing(&self, slot: impl FnOnce() -> Slot) -> bool {
        self.writes_waiting > 0 && self.has(Access::Write, slot())
    }

    fn has(&self, access: Access, slot: Slot) -> bool {
        let mut waiting = self
            .asked
            .iter()
            .rev()
            .filter(|it| it.access == access && it.answer.is_none());
        waiting.any(|it| it.slot() == slot)
    }

    /// Ready when the request with this number may publish: all earlier ones are answered, or have sent
    /// their messages. A subscriber that acts on the message then finds the earlier writes.
    pub(crate) fn poll_publisher(&mut self, number: u32, context: &Context<'_>) -> Poll<()> {
        if self.next_publisher() == number {
            return Poll::Ready(());
        }
        self.senders.insert(number, context.waker().clone());
        Poll::Pending
    }

    /// Ready when all requests before the one with this number are answered.
    pub(crate) fn poll_first(&mut self, number: u32, context: &Context<'_>) -> Poll<()> {
        if self.first_asked == number {
            return Poll::Ready(());
        }
        self.senders.insert(number, context.waker().clone());
        Poll::Pending
    }

    /// Adds a part of the answer to the first request, and returns its length.
    pub(crate) fn add_part(&mut self, encode: impl FnOnce(&mut Vec<u8>)) -> usize {
        let start = self.output.len();
        encode(&mut self.output);
        self.output.len() - start
    }

    /// The request with this number has sent its last message.
    pub(crate) fn note_published(&mut self, number: u32) {
        if let Some(asked) = self
            .asked
            .get_mut(number.wrapping_sub(self.first_asked) as usize)
        {
            asked.has_published = true;
        }
        self.wake_publisher();
    }

    /// Call this after requests have ended.
    #[inline]
    pub(crate) fn wake_publisher(&mut self) {
        if !self.senders.is_empty()
            && let Some(waker) = self.senders.remove(&self.next_publisher())
        {
            waker.wake();
        }
    }

    fn next_publisher(&self) -> u32 {
        let passed = self
            .asked
            .iter()
            .take_while(|it| it.answer.is_some() || it.has_published);
        self.first_asked.wrapping_add(passed.count() as u32)
    }

    /// Adds an answer that is known at once, after all earlier ones. `encode` writes it.
    pub(crate) fn answer_now(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        match self.asked.back_mut() {
            Some(last) => self.known.add(&mut last.known, encode),
            None => {
                if self.output.is_empty() {
                    self.output_pipeline = Some(self.pipeline);
                }
                encode(&mut self.output);
            }
        }
    }

    /// Adds a message for a subscriber. In RESP3 it passes the requests in progress, except that of
    /// [`Self::defer_messages`]. In RESP2 it looks like an answer, so it follows all of them.
    pub(super) fn add_message(&mut self, message: &Rc<Chunk>, is_resp3: bool) {
        if !is_resp3 && !self.asked.is_empty() {
            self.answer_now(|out| out.extend_from_slice(message.bytes()));
        } else if !self.deferred.defer(message) {
            self.send_message(message);
        }
    }

    /// Further messages wait for the answer with this number. No later request may have asked for that.
    pub(super) const fn defer_messages(&mut self, number: u32) {
        self.deferred.behind = Some(number);
    }

    #[cold]
    fn release_messages(&mut self, number: u32) {
        while let Some(message) = self.deferred.pop(number) {
            if !self.is_broken {
                self.send_message(&message);
            }
        }
    }

    fn send_message(&mut self, message: &Rc<Chunk>) {
        if !self.output.is_empty() {
            self.backlog.add_answers(self.output.clone());
            self.output.clear();
        }
        self.backlog.add_message(message);
    }

    /// The bytes of its own output that the writer has not taken.
    pub(super) fn unsent_bytes(&self) -> usize {
        self.backlog.memory() + self.output.len() + self.answers_bytes()
    }

    /// The bytes of the unsent messages that it shares with other subscribers.
    pub(super) const fn message_bytes(&self) -> usize {
        self.backlog.message_bytes() + self.deferred.bytes()
    }

    /// Adds a plain read that is about to start.
    pub(crate) fn start_read(&mut self, key: Key, form: Form) -> u32 {
        self.start((key, None), form, Access::Read, 0)
    }

    /// Adds a request that is about to start. It holds `held_bytes` of a value until it ends.
    #[inline(always)]
    pub(crate) fn start(
        &mut self,
        (key, slot): (Key, Option<Slot>),
        form: Form,
        access: Access,
        held_bytes: usize,
    ) -> u32 {
        self.reads_waiting += usize::from(access == Access::Read);
        self.writes_waiting += usize::from(access == Access::Write);
        let number = self.next_asked();
        self.waiting += 1;
        self.values_waiting += usize::from(form.has_value());
        self.write_bytes += held_bytes;
        self.asked.push_back(Asked {
            start: self.meter.as_ref().map(Meter::start).unwrap_or_default(),
            pipeline: self.pipeline,
            key,
            slot: Cell::new(slot),
            form,
            access,
            has_published: false,
            held_bytes: u32::try_from(held_bytes).unwrap_or(u32::MAX),
            is_near: false,
            answer: None,
            known: ReadyAnswers::default(),
            program: Vec::new(),
        });
        number
    }

    /// Keeps the program of the request that was added last. Its bytes are the `held_bytes` of that request.
    pub(crate) fn keep_program(&mut self, program: Vec<u8>) {
        self.asked.back_mut().expect("it has started").program = program;
    }

    pub(crate) fn take_program(&mut self, number: u32) -> Vec<u8> {
        let asked = self
            .asked
            .get_mut(number.wrapping_sub(self.first_asked) as usize);
        asked.map_or_else(Vec::new, |it| std::mem::take(&mut it.program))
    }

    #[inline]
    pub(crate) fn form(&self, number: u32) -> Option<Form> {
        Some(
            self.asked
                .get(number.wrapping_sub(self.first_asked) as usize)?
                .form,
        )
    }

    /// Whether a request in progress may be a write.
    pub(crate) fn may_write(&self, number: Number) -> bool {
        let Number::Asked(number) = number else {
            return true;
        };
        let asked = self
            .asked
            .get(number.wrapping_sub(self.first_asked) as usize);
        asked.is_none_or(|it| it.access == Access::Write)
    }

    /// The number of the next request whose answer is sent in order.
    pub(crate) fn next_asked(&self) -> u32 {
        let offset = u32::try_from(self.asked.len()).unwrap_or(u32::MAX);
        self.first_asked.wrapping_add(offset)
    }

    /// Begins a group: requests that have one answer together. Returns its number.
    pub(crate) fn start_group(&mut self, form: Form) -> u32 {
        let answer = self.start((NO_KEY, None), form, Access::Other, 0);
        self.groups.begin(answer)
    }

    pub(crate) fn close_group(&mut self, number: u32) {
        if let Some(group) = self.groups.close(number) {
            self.end_group(&group);
        }
    }

    /// Handles the end of a part. `counted` is its contribution to the sum of the group, or the
    /// error with which it has failed.
    pub(crate) fn end_part(&mut self, number: u32, counted: Result<u64, Vec<u8>>) {
        if let Some(group) = self.groups.end_part(number, counted) {
            self.end_group(&group);
        }
    }

    fn end_group(&mut self, group: &Group) {
        self.end(group.answer, |_, form, out| {
            if let Form::Resp(reply) = form {
                group.write(reply.shape, out);
            }
        });
    }

    /// Notes that `taker` has the read that was added last. If that is another shard of this node,
    /// the writer waits for its answer, so that several answers leave in one send: a send costs
    /// more than the way to another shard and back.
    pub(crate) fn hand(&mut self, taker: Taker) {
        if let (Taker::OtherShard, Some(asked)) = (taker, self.asked.back_mut()) {
            asked.is_near = true;
            self.near += 1;
        }
    }

    /// The answer to a read has to wait for the disk or comes in parts, so the writer no longer waits for it.
    pub(crate) fn wait(&mut self, number: u32) {
        let index = number.wrapping_sub(self.first_asked) as usize;
        if let Some(asked) = self.asked.get_mut(index) {
            self.near -= usize::from(std::mem::take(&mut asked.is_near));
        }
    }

    pub(crate) fn next_write(&mut self) -> u32 {
        let number = self.next_write;
        self.next_write = number.wrapping_add(1);
        number
    }

    /// Adds a PUT with a value of `held_bytes`. `taker` has it.
    pub(crate) fn start_write(&mut self, number: u32, key: Key, held_bytes: usize, taker: Taker) {
        let write = Write {
            number,
            key_hash: key_hash(&key),
            held_bytes: u32::try_from(held_bytes).unwrap_or(u32::MAX),
        };
        match taker {
            Taker::Shard | Taker::OtherShard => self.shard_writes.push_back(write),
            Taker::Elsewhere => self.writes.push_back(write),
            Taker::Answered => return,
        }
        self.write_bytes += held_bytes;
    }

    /// Handles the end of a request. `encode` gets the key and the form, and writes the answer.
    pub(crate) fn end(&mut self, number: u32, encode: impl FnOnce(&Key, Form, &mut Vec<u8>)) {
        let index = number.wrapping_sub(self.first_asked) as usize;
        let Some(asked) = self.asked.get_mut(index) else {
            return;
        };
        if asked.answer.is_some() {
            return;
        }
        let is_first = index == 0;
        if is_first && self.output.is_empty() {
            self.output_pipeline = Some(asked.pipeline);
        }
        let out = if is_first {
            &mut self.output
        } else {
            &mut self.held
        };
        let start = out.len();
        if !self.is_broken {
            encode(&asked.key, asked.form, out);
            if asked.form.has_value() {
                self.answer_bytes.learn(out.len() - start);
            }
        }
        if let Some(meter) = &self.meter {
            meter.end(asked.start, &asked.key);
        }
        self.waiting -= 1;
        self.reads_waiting -= usize::from(asked.access == Access::Read);
        self.writes_waiting -= usize::from(asked.access == Access::Write);
        self.values_waiting -= usize::from(asked.form.has_value());
        self.write_bytes -= asked.held_bytes as usize;
        self.near -= usize::from(std::mem::take(&mut asked.is_near));
        if is_first {
            self.pop_asked();
            if self.asked.front().is_some_and(|it| it.answer.is_some()) {
                self.release_held();
            }
        } else {
            asked.answer = Some(start..out.len());
        }
    }

    pub(crate) fn end_write(&mut self, number: u32) {
        let ended = match self.shard_writes.front() {
            // Most PUTs end in their order.
            Some(first) if first.number == number => pop_and_rewind(&mut self.shard_writes),
            _ => remove_write(&mut self.shard_writes, number)
                .or_else(|| remove_write(&mut self.writes, number)),
        };
        self.write_bytes -= ended.map_or(0, |it| it.held_bytes as usize);
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.waiting + self.writes.len() + self.shard_writes.len() + self.groups.parts_waiting()
    }

    /// No further request comes. Requests in progress are still answered.
    pub(crate) fn finish(&mut self) {
        self.is_finished = true;
    }

    /// The connection is lost. Answers are dropped from now on.
    pub(crate) fn abandon(&mut self) {
        self.is_finished = true;
        self.is_broken = true;
        self.output = Vec::new();
        self.backlog = Backlog::default();
    }

    /// Whether the connection is lost.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.is_broken
    }

    pub(crate) fn has_output(&self) -> bool {
        !self.output.is_empty() || !self.backlog.is_empty()
    }

    /// Moves the output to the backlog if it holds up further requests. Returns whether it did.
    pub(crate) fn set_aside(&mut self) -> bool {
        let is_full = self.output.len() >= API_OUTPUT_BYTES_PAUSE;
        if is_full {
            // The copy has no spare capacity.
            self.backlog.add_answers(self.output.clone());
            self.output = Vec::new();
        }
        is_full
    }

    /// Whether there is output, and no other shard is about to add to it.
    pub(crate) fn may_send(&self) -> bool {
        self.has_output() && self.near == 0
    }

    /// Whether the writer has work. The last request may end without further output, because it has sent
    /// its reply in parts.
    pub(crate) fn needs_writer(&self) -> bool {
        self.may_send() || self.is_over()
    }

    /// Whether the last request has ended, and its answer has left the queue.
    fn is_over(&self) -> bool {
        self.is_finished && self.asked.is_empty() && self.output.is_empty()
    }

    /// The next requests come from another receive.
    pub(crate) const fn begin_pipeline(&mut self) {
        self.pipeline = self.pipeline.wrapping_add(1);
    }

    /// Whether the output is only the start of the answers to a pipeline. The client probably waits
    /// for all of them, and a send costs more than several requests.
    pub(crate) fn is_partial(&self) -> bool {
        (1..OUTPUT_BYTES_KEPT).contains(&self.output.len())
            && self.backlog.is_empty()
            && self
                .asked
                .front()
                .is_some_and(|it| Some(it.pipeline) == self.output_pipeline)
    }

    /// Offers the output to `send`, if its buffer is small and no further answer is expected.
    /// `send` returns the number of bytes that it has sent.
    pub(crate) fn offer_output(&mut self, send: impl FnOnce(&[u8]) -> usize) {
        let is_small = self.has_output() && self.output.capacity() <= OUTPUT_BYTES_KEPT;
        // The writer has to see the end of a connection.
        if is_small && self.backlog.is_empty() && self.in_flight() == 0 && !self.is_finished {
            let sent = send(&self.output);
            self.output.drain(..sent);
        }
    }

    /// The TLS session keeps up to so many bytes of offered output, for which the socket had no room. The writer
    /// gets an empty buffer for them, and the later output waits behind that.
    pub(crate) fn note_sealed(&mut self, bytes: usize) {
        assert!(
            bytes > 0,
            "a buffer without capacity would not count as a send"
        );
        self.backlog.add_answers(Vec::with_capacity(bytes));
    }

    /// Gives the collected answers to the writer in exchange for an emptied buffer.
    pub(crate) fn take_output(&mut self, emptied: &mut Vec<u8>) -> Next {
        if self.is_broken {
            return Next::End;
        }
        if !self.backlog.is_empty() {
            self.backlog.take(emptied);
            return Next::Write;
        }
        if self.may_send() {
            std::mem::swap(&mut self.output, emptied);
            return Next::Write;
        }
        if self.is_over() {
            Next::End
        } else {
            Next::Wait
        }
    }

    /// Moves the first answers into the output, up to the first request that is still in progress.
    fn release_held(&mut self) {
        while let Some(Asked {
            answer: Some(place),
            ..
        }) = self.asked.front()
        {
            self.released_bytes += place.len();
            if !self.is_broken {
                self.output.extend_from_slice(&self.held[place.clone()]);
            }
            self.pop_asked();
        }
        if self.released_bytes == self.held.len() {
            self.held.clear();
            self.held.shrink_to(OUTPUT_BYTES_KEPT);
            self.released_bytes = 0;
        } else if self.released_bytes > OUTPUT_BYTES_KEPT.max(self.held.len() / 2) {
            self.compact();
        }
    }

    /// Removes the first request, whose answer is in the output. The messages and the known answers
    /// that follow it go there too.
    fn pop_asked(&mut self) {
        let ready =
            pop_and_rewind(&mut self.asked).map_or_else(ReadyAnswers::default, |it| it.known);
        if self.deferred.behind.is_some() {
            self.release_messages(self.first_asked);
        }
        self.first_asked = self.first_asked.wrapping_add(1);
        self.known.release(ready, |answers| {
            if !self.is_broken {
                self.output.extend_from_slice(answers);
            }
        });
    }

    /// Removes the answers that have left from `held`.
    fn compact(&mut self) {
        let all = std::mem::take(&mut self.held);
        for place in self
            .asked
            .iter_mut()
            .filter_map(|asked| asked.answer.as_mut())
        {
            let start = self.held.len();
            self.held.extend_from_slice(&all[place.clone()]);
            *place = start..self.held.len();
        }
        self.released_bytes = 0;
    }
}

impl Asked {
    fn slot(&self) -> Slot {
        let slot = self.slot.get().unwrap_or_else(|| self.key.slot());
        self.slot.set(Some(slot));
        slot
    }
}

/// The load of a request whose value or answer has this many bytes. It is never more than a slice,
/// so that a connection that has waited for its turn may start a request of any size.
pub(crate) fn load(bytes: usize) -> usize {
    (1 + bytes / BYTES_PER_REQUEST).min(REQUESTS_PER_SLICE)
}

/// Whether one of these PUTs is in progress and may have this key.
fn has_write(writes: &VecDeque<Write>, key: &Key) -> bool {
    let key_hash = key_hash(key);
    writes.iter().any(|write| write.key_hash == key_hash)
}

fn remove_write(writes: &mut VecDeque<Write>, number: u32) -> Option<Write> {
    let found = writes.binary_search_by_key(&0, |it| it.number.wrapping_sub(number).cast_signed());
    writes.remove(found.ok()?)
}

/// A short stand-in for a key. If two keys have the same one, a request waits without need.
#[inline]
fn key_hash(key: &Key) -> u32 {
    let (words, _) = key.as_bytes().as_chunks();
    let mix = |hash: u64, word: &[u8; 8]| {
        (hash.rotate_left(29) ^ u64::from_le_bytes(*word)).wrapping_mul(0x9e37_79b9_7f4a_7c15)
    };
    (words.iter().fold(0, mix) >> 32) as u32
}

/// So many answers that were known at once count as one request in progress. Each command of a
/// transaction has one.
const KNOWN_PER_REQUEST: usize = 8;

/// The key of a group.
const NO_KEY: Key = Key::from_bytes([0; 32]);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Next {
    /// Write the buffer it was given.
    Write,
    Wait,
    /// Stop: all answers are written, or the connection is lost.
    End,
}

#[cfg(test)]
mod tests;
