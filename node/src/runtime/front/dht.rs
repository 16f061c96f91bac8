//! Serves the requests of the DHT API. They are parsed in place.
//!
//! If this core has the key of a GET, the value is copied from the store straight into the
//! connection's output. All other requests go through the core, which returns the answer with the
//! request's ticket.

use proto::dht_api::{self, Parse, Request, Violation};
use proto::key::Key;
use proto::message;
use proto::time::Now;

use super::ahead::{Ahead, Seen};
use super::connection::{ApiConnection, Served};
use super::connections::ApiConnections;
use super::ordered::{ApiQueue, Form, Number, load};
use super::ticket::{ApiTicket, Front};
use crate::engine::core::Core;
use crate::engine::owner::LocalRead;
use crate::engine::request::AtOnce;
use crate::engine::store::Probe;
use crate::runtime::count::bump;
use crate::runtime::limits::{BYTES_PER_WORK, SLICE_WORK};
use crate::runtime::receive_buffer::ReceiveBuffer;

/// A PUT of a client, with the probe of its key if that is known already.
#[derive(Clone, Copy)]
struct Put<'a> {
    key: &'a Key,
    probe: Option<Probe>,
    ttl_s: u16,
    value: &'a [u8],
}

impl<'a> Put<'a> {
    #[inline(always)]
    fn new(key: &'a Key, ttl_s: u16, value: &'a [u8], ahead: &'a Ahead) -> Self {
        let seen = ahead.current().map(|(_, seen)| seen);
        debug_assert!(seen.is_none_or(|seen| seen.key == key));
        Self {
            // The processor would stall if it read the key that was just parsed.
            key: seen.map_or(key, |seen| seen.key),
            probe: seen.and_then(Seen::probe),
            ttl_s,
            value,
        }
    }
}

impl ApiConnection {
    /// Serves the complete messages in `buffer`, up to a slice of work.
    pub(super) fn serve_messages(
        &self,
        connections: &ApiConnections,
        core: &mut Core,
        buffer: &mut ReceiveBuffer,
        (work, mut room): (&mut usize, usize),
        now: Now,
    ) -> Served {
        let mut queue = self.queue.borrow_mut();
        let (mut gets, mut puts, mut hits, mut consumed) = (0, 0, 0, 0);
        let usual_bytes = connections.answer_bytes.get();
        let unread = buffer.unread();
        let mut ahead = Ahead::default();
        // One check of the limits is enough as long as only PUTs of small values come.
        let mut has_room = self.has_room(&queue, PUTS_PER_BATCH, PUTS_PER_BATCH * SMALL_BYTES);
        let served = loop {
            let is_limited = !has_room && (queue.is_full() || self.is_scarce(&queue));
            if is_limited || puts >= PUTS_PER_BATCH {
                break Served::Paused;
            }
            let rest = unread.get(consumed..).unwrap_or(&[]);
            ahead.look(core, rest, |_, bytes| dht_api::peek(bytes));
            let (request, length) = match dht_api::parse(rest) {
                Parse::NeedMore => break Served::All,
                Parse::Violation(reason) => break violated(reason),
                Parse::Message { message, consumed } => (message, consumed),
            };
            if *work >= SLICE_WORK {
                break Served::Slice;
            }
            if let Err(wait) = self.pay() {
                break Served::Limited(wait);
            }
            let outcome = match request {
                Request::Get { key } => {
                    has_room = false;
                    let room = (&mut room, usual_bytes);
                    let read = self.get(core, &mut queue, &ahead, &key, room, now);
                    read.map(|answered| {
                        gets += 1;
                        hits += u64::from(answered.is_some());
                        *work += answered.unwrap_or(0) / BYTES_PER_WORK;
                    })
                }
                Request::Put {
                    ttl_s, key, value, ..
                } => {
                    has_room &= value.len() <= SMALL_BYTES;
                    *work += PUT_WORK + value.len() / BYTES_PER_WORK;
                    let room = (&mut room, connections);
                    let put = Put::new(&key, ttl_s, value, &ahead);
                    let put = self.put(core, &mut queue, put, room, now);
                    put.map(|()| puts += 1)
                }
            };
            if let Err(served) = outcome {
                break served;
            }
            self.note_paid();
            *work += 1;
            consumed += length;
            ahead.pass();
        };
        buffer.consume(consumed);
        self.note_load(&queue);
        bump(&connections.counts.gets, gets);
        bump(&connections.counts.puts, puts as u64);
        bump(&connections.counts.hits, hits);
        served
    }

    /// Passes a PUT to the core. The error says why the PUT may not start yet.
    fn put(
        &self,
        core: &mut Core,
        queue: &mut ApiQueue,
        Put {
            key,
            probe,
            ttl_s,
            value,
        }: Put<'_>,
        (room, connections): (&mut usize, &ApiConnections),
        now: Now,
    ) -> Result<(), Served> {
        if queue.must_write_wait(key) {
            return Err(Served::Paused);
        }
        if !core.has_room(value.len()) {
            return Err(Served::Full);
        }
        *room = room.checked_sub(load(value.len())).ok_or(Served::Full)?;
        let number = queue.next_write();
        let ttl_s = connections.lifetimes.get().of_put(ttl_s);
        let mut request = message::Request::put(*key, ttl_s, value);
        let ticket = self.ticket(Number::Write(number));
        let at_once = AtOnce {
            probe,
            on_answer: &mut |answer| connections.counts.note_put(answer),
        };
        let taker = core.handle_or_answer(ticket, &mut request, now, at_once);
        queue.start_write(number, *key, value.len(), taker);
        Ok(())
    }

    /// Answers a GET at once if this core has the key and no write of it waits for the disk.
    /// Otherwise passes the GET to the core. Returns the length of the value if it was found at
    /// once. The error says why the GET may not start yet.
    fn get(
        &self,
        core: &mut Core,
        queue: &mut ApiQueue,
        ahead: &Ahead,
        key: &Key,
        (room, usual_bytes): (&mut usize, usize),
        now: Now,
    ) -> Result<Option<usize>, Served> {
        let (key, prepared) = match ahead.current() {
            Some((_, seen)) => (seen.key, *seen.prepared),
            None => (key, core.prepare(key)),
        };
        if queue.must_read_wait(key) {
            return Err(Served::Paused);
        }
        let slot = match core.read_local(prepared, key, now) {
            LocalRead::Value(found) => {
                let value = found.value;
                queue.answer_now(|out| write_value(out, key, value));
                return Ok(Some(value.len()));
            }
            LocalRead::Absent => {
                queue.answer_now(|out| dht_api::encode_failure(out, key));
                return Ok(None);
            }
            LocalRead::Pending => None,
            LocalRead::Near(slot) => Some(slot),
            LocalRead::Elsewhere(_) if queue.must_leave_wait(key) => return Err(Served::Paused),
            LocalRead::Elsewhere(slot) => Some(slot),
        };
        if !core.has_room(0) {
            return Err(Served::Full);
        }
        let left = room.checked_sub(queue.read_load(usual_bytes));
        *room = left.ok_or(Served::Full)?;
        let number = Number::Asked(queue.start_read(*key, Form::Dht));
        let request = message::Request {
            slot,
            ..message::Request::get(*key)
        };
        let taker = core.handle_request(self.ticket(number), request, now);
        queue.hand(taker);
        Ok(None)
    }

    fn ticket(&self, number: Number) -> crate::engine::request::Ticket {
        Front::Api(ApiTicket {
            place: self.place,
            number,
        })
        .ticket()
    }
}

#[cold]
fn violated(reason: Violation) -> Served {
    tracing::debug!(%reason, "a DHT API client broke the protocol");
    Served::Violation
}

/// Writes the answer to a GET that has found a value. The DHT API has no messages for empty values
/// and for very long ones, which clients of other protocols can store.
pub(super) fn write_value(out: &mut Vec<u8>, key: &Key, value: &[u8]) {
    if (1..=dht_api::VALUE_BYTES_MAX).contains(&value.len()) {
        dht_api::encode_success(out, key, value);
    } else {
        dht_api::encode_failure(out, key);
    }
}

/// The work that a PUT costs more than a GET.
const PUT_WORK: usize = 3;

/// PUTs after which the core's outputs are carried out. This limits the PUTs in progress, all of
/// which are compared with each later request.
const PUTS_PER_BATCH: usize = 32;

/// The length up to which a value counts as small.
const SMALL_BYTES: usize = 256;
