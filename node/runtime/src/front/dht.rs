//! Serves the requests of the DHT API. They are parsed in place.
//!
//! If this shard has the key of a GET, the value is copied from the store straight into the
//! connection's output. All other requests go through the shard, which returns the answer with the
//! request's ticket.

use engine::core::Core;
use engine::owner::{LocalRead, Located};
use engine::request::AtOnce;
use proto::dht_api::{self, Parse, Request, Violation};
use proto::key::Key;
use proto::message;

use super::batch::{Dialect, Head, Slice};
use super::connection::{ApiConnection, Served};
use super::connections::ApiConnections;
use super::ordered::{Form, Number, load};
use crate::count::bump;
use crate::limits::BYTES_PER_WORK;

/// The DHT API, with the number of PUTs since the shard's outputs were carried out.
#[derive(Default)]
pub(super) struct Dht {
    puts: usize,
}

impl Dialect for Dht {
    type Gap = Option<Violation>;

    fn parse(&mut self, _: usize, bytes: &[u8]) -> Result<(Key, usize), Self::Gap> {
        match dht_api::parse(bytes) {
            Parse::Message {
                message: Request::Get { key } | Request::Put { key, .. },
                consumed,
            } => Ok((key, consumed)),
            Parse::NeedMore => Err(None),
            Parse::Violation(reason) => Err(Some(reason)),
        }
    }

    #[inline(always)]
    fn must_pause(&self, slice: &Slice<'_>) -> bool {
        self.puts >= PUTS_PER_BATCH
            || slice.queue.is_full()
            || slice.connection.is_scarce(slice.queue)
    }

    fn serve(
        &mut self,
        slice: &mut Slice<'_>,
        core: &mut Core,
        (head, located): (&Head, &Located),
        bytes: &[u8],
    ) -> Result<(), Served> {
        let counts = &slice.connections.counts;
        if let Parse::Message {
            message: Request::Put { ttl_s, value, .. },
            ..
        } = dht_api::parse(bytes)
        {
            let ttl_s = slice.connections.lifetimes.get().of_put(ttl_s);
            put(
                slice,
                core,
                &mut message::Request::put(head.key, ttl_s, value),
                located,
            )?;
            self.puts += 1;
            bump(&counts.puts, 1);
        } else {
            get(slice, core, &head.key, located)?;
            bump(&counts.gets, 1);
        }
        Ok(())
    }

    fn end(&mut self, _: &mut Slice<'_>, gap: Self::Gap) -> Served {
        gap.map_or(Served::All, violated)
    }
}

/// Passes a PUT to the shard. The error says why the PUT may not start yet.
fn put(
    slice: &mut Slice<'_>,
    core: &mut Core,
    request: &mut message::Request<&[u8]>,
    located: &Located,
) -> Result<(), Served> {
    let bytes = request.value_bytes();
    *slice.work += PUT_WORK + bytes / BYTES_PER_WORK;
    if slice.queue.must_write_wait(&request.key) {
        return Err(Served::Paused);
    }
    slice.room = slice
        .room
        .checked_sub(load(bytes))
        .filter(|_| core.has_room(bytes))
        .ok_or(Served::Full)?;
    let number = slice.queue.next_write();
    request.slot = located.slot;
    let at_once = AtOnce {
        probe: located.probe(),
        on_answer: &mut |answer| {
            slice.connections.counts.note_put(answer);
            end_if_refused(slice.connections, slice.connection, answer);
        },
    };
    let ticket = Number::Write(number).ticket(slice.connection.place);
    let taker = core.handle_or_answer(ticket, request, slice.now, at_once);
    slice.queue.start_write(number, request.key, bytes, taker);
    Ok(())
}

/// Answers a GET at once if this shard has the key and no write of it waits for the disk.
/// Otherwise passes the GET to the shard. The error says why the GET may not start yet.
fn get(slice: &mut Slice<'_>, core: &mut Core, key: &Key, located: &Located) -> Result<(), Served> {
    let queue = &mut *slice.queue;
    if queue.must_read_wait(key) {
        return Err(Served::Paused);
    }
    match core.read_local(located, key, slice.now) {
        LocalRead::Value(found) => {
            queue.answer_now(|out| write_value(out, key, found.value));
            bump(&slice.connections.counts.hits, 1);
            *slice.work += found.value.len() / BYTES_PER_WORK;
        }
        LocalRead::Absent => {
            queue.answer_now(|out| dht_api::encode_failure(out, key));
        }
        LocalRead::Elsewhere(_) if queue.must_leave_wait(key) => return Err(Served::Paused),
        LocalRead::Pending | LocalRead::Near(_) | LocalRead::Elsewhere(_) => {
            let load = queue.read_load();
            slice.room = slice
                .room
                .checked_sub(load)
                .filter(|_| core.has_room(0))
                .ok_or(Served::Full)?;
            let number = Number::Asked(queue.start_read(*key, Form::Dht));
            let request = &mut message::Request {
                slot: located.slot,
                ..message::Request::get(*key)
            };
            let ticket = number.ticket(slice.connection.place);
            let taker = core.handle_probed(ticket, request, located.probe(), slice.now);
            slice.queue.hand(taker);
        }
    }
    Ok(())
}

/// Closes the connection if its request has failed for lack of a majority. The API has no errors: FAILURE would call the
/// key absent, and silence would accept a PUT.
#[inline]
pub(super) fn end_if_refused(
    connections: &ApiConnections,
    connection: &ApiConnection,
    answer: &message::Answer<&[u8]>,
) {
    let aside = &connections.cluster.aside;
    if let message::Answer::Failed(failed) = answer
        && (failed.code == message::FailureCode::TooFewHosts || aside.is_on())
        && aside.is_strict()
        && !connection.speaks_resp()
    {
        connection.end();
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

/// PUTs after which the shard's outputs are carried out. This limits the PUTs in progress, all of
/// which are compared with each later request.
const PUTS_PER_BATCH: usize = 32;
