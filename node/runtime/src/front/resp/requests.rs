//! Passes the reads and writes of a command to the shard, within the limits and in their order.

use engine::owner::{LocalRead, Located};
use engine::request::{AtOnce, Taker};
use proto::cause;
use proto::message::{Answer, Request};
use proto::slot::Slot;
use redis_commands::query::Query;
use redis_commands::reply::{self, Reply, Shape};

use super::{Done, Stop, Turn, keys};
use crate::front::connection::Served;
use crate::front::ordered::{self, Form, Number, load};
use crate::limits::{BYTES_PER_WORK, SLICE_WORK};

impl Turn<'_> {
    /// Reads the key in a word and answers in this form. `is_query` says that the command is nothing but
    /// this read, so that a program which only reads can replace it.
    pub(super) fn read(&mut self, index: usize, shape: Shape, is_query: bool) -> Done {
        let (key, located) = self.locate(index);
        let (now, reply) = (self.now, self.reply(shape));
        let slot = match self.core.read_local(&located, &key, now) {
            LocalRead::Value(found) => {
                if reply.has_value() {
                    *self.work += found.value.len() / BYTES_PER_WORK;
                }
                let write = |out: &mut Vec<u8>| {
                    reply.write_found(found.value, found.expiry_ms, now.wall_ms, out);
                };
                self.queue.answer_now(write);
                return Ok(());
            }
            LocalRead::Absent => {
                return self.answer(|out| reply.write_absent(out));
            }
            LocalRead::Pending => located.slot,
            LocalRead::Near(slot) | LocalRead::Elsewhere(slot) => Some(slot),
        };
        // That path shows no collection and no long string, but a query can answer TTL or EXISTS for them.
        if is_query && !reply.has_value() && self.query_here(index) {
            return Ok(());
        }
        // A plain read would make the next write of the slot wait for the disk of the last one.
        let follows_write = || {
            !self.is_last
                && self.queue.is_writing(|| slot.unwrap_or_else(|| key.slot()))
                && self.may_query()
        };
        let is_question = !reply.has_value() && self.may_ask();
        if is_query && (is_question || follows_write()) {
            return keys::run_at_owner(self, key, false);
        }
        self.ask(
            &mut Request {
                slot,
                ..Request::get(key)
            },
            shape,
        )
    }

    /// Answers a command that only reads on the fast path, if this shard has the key in a word and the command
    /// need not wait. Returns whether it has.
    pub(super) fn query_here(&mut self, index: usize) -> bool {
        let (key, located) = self.locate(index);
        if located.probe().is_none() {
            return false;
        }
        let query = Query {
            mode: self.mode(false),
            words: &self.all_words(),
        };
        let Some((reply, cost)) = self.core.query_local(&located, &key, &query, self.now) else {
            return false;
        };
        *self.work += cost.steps.max(reply.len()) / BYTES_PER_WORK;
        self.queue.answer_now(|out| out.extend_from_slice(reply));
        true
    }

    /// Whether a program can read wherever a plain read can.
    fn may_query(&self) -> bool {
        // A spare thread has no memberships, so it cannot tell whether the host has partners.
        let is_lone = || !self.core.is_spare() && !self.core.replica().has_partners();
        self.core.protocol().queries_every_slot()
            || self.core.name_level().writes_format() && is_lone()
    }

    /// Whether a program can answer a question about a value, so that the value need not travel.
    pub(super) fn may_ask(&self) -> bool {
        self.core.protocol().queries_every_slot() || self.core.has_format_5()
    }

    /// Goes on to the next key of a command, unless others have their turn first.
    pub(super) fn next_key(&mut self) -> Done {
        if self.queue.is_full() {
            return Err(Stop::Wait(Served::Paused));
        }
        if *self.work >= SLICE_WORK {
            return Err(Stop::Wait(Served::Slice));
        }
        *self.work += 1;
        Ok(())
    }

    /// Passes a request on a key to the shard. Its answer is sent in this form.
    #[inline(always)]
    pub(super) fn ask(&mut self, request: &mut Request<&[u8]>, shape: Shape) -> Done {
        self.admit(request)?;
        let reply = self.reply(shape);
        if request.is_write() {
            self.write(request, reply);
        } else {
            let access = if request.is_call() {
                ordered::Access::Other
            } else {
                ordered::Access::Read
            };
            self.start_read(request, Form::Resp(reply), access);
        }
        Ok(())
    }

    /// Passes an admitted request that only reads to the shard.
    #[inline(always)]
    pub(super) fn start_read(
        &mut self,
        request: &mut Request<&[u8]>,
        form: Form,
        access: ordered::Access,
    ) {
        let place = (request.key, request.slot);
        let number = self.queue.start(place, form, access, request.held_bytes());
        let taker = self.pass(Number::Asked(number), request);
        if !self.core.confirms_reads() {
            self.queue.hand(taker);
        }
    }

    /// Passes a write to the shard. Its answer is often known at once, for example without a log and
    /// copies.
    #[inline(always)]
    fn write(&mut self, request: &mut Request<&[u8]>, reply: Reply) {
        let ticket = Number::Asked(self.queue.next_asked()).ticket(self.connection.place);
        let refusals = &self.connections.counts.refusals;
        let (queue, wall_ms) = (&mut *self.queue, self.now.wall_ms);
        let mut on_answer = |answer: &Answer<&[u8]>| {
            refusals.note_answer(answer);
            queue.answer_now(|out| reply.write(answer, wall_ms, out));
        };
        let located = Some(self.located).filter(|_| *self.first_key == request.key);
        request.slot = located.and_then(|it| it.slot);
        let at_once = AtOnce {
            probe: located.and_then(Located::probe),
            on_answer: &mut on_answer,
        };
        let taker = self
            .core
            .handle_or_answer(ticket, request, self.now, at_once);
        if taker != Taker::Answered {
            self.connection.written.note(request);
            let form = Form::Resp(reply);
            self.queue.start(
                (request.key, request.slot),
                form,
                ordered::Access::Write,
                request.held_bytes(),
            );
        }
    }

    pub(super) fn ask_part(&mut self, group: u32, mut request: Request<&[u8]>) -> Done {
        self.admit(&request)?;
        let (is_read, held_bytes) = (!request.is_write(), request.held_bytes());
        let part = self.queue.groups.start_part(group, is_read, held_bytes);
        self.pass(Number::Part(part), &mut request);
        Ok(())
    }

    #[inline(always)]
    pub(super) fn admit(&mut self, request: &Request<&[u8]>) -> Done {
        if !request.is_call() {
            self.check_length(request.value_bytes())?;
        }
        let bytes = request.held_bytes();
        if request.is_write() {
            self.await_reads(|| request.slot.unwrap_or_else(|| request.key.slot()))?;
            return self.take_room(1, bytes, load(bytes));
        }
        self.take_room(1, bytes, self.queue.read_load())
    }

    /// Waits for the plain reads that could see a write of a slot.
    pub(super) fn await_reads(&self, slot: impl FnOnce() -> Slot) -> Done {
        if self.queue.is_reading(slot) || self.queue.groups.are_reading() {
            return Err(Stop::Wait(Served::Paused));
        }
        Ok(())
    }

    /// Takes the room for so many requests, which together hold `bytes` and add `load`.
    pub(super) fn take_room(&mut self, requests: usize, bytes: usize, load: usize) -> Done {
        if !self.core.has_room_for(requests, bytes) {
            return Err(Stop::Wait(Served::Full));
        }
        *self.room = self
            .room
            .checked_sub(load)
            .ok_or(Stop::Wait(Served::Full))?;
        *self.work += bytes / BYTES_PER_WORK;
        Ok(())
    }

    /// Checks the length of a value. The node has room for any value that passes.
    pub(super) fn check_length(&self, bytes: usize) -> Done {
        let value_max = self.connections.value_max;
        if bytes > value_max {
            return Err(Stop::Error(reply::reason(&cause::value_too_long(
                value_max, bytes,
            ))));
        }
        Ok(())
    }

    pub(super) fn pass(&mut self, number: Number, request: &mut Request<&[u8]>) -> Taker {
        self.connection.written.note(request);
        let ticket = number.ticket(self.connection.place);
        let located = Some(self.located).filter(|_| *self.first_key == request.key);
        request.slot = request.slot.or(located.and_then(|it| it.slot));
        let probe = located.and_then(Located::probe);
        self.core.handle_probed(ticket, request, probe, self.now)
    }
}
