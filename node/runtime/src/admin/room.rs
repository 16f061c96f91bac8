//! The memory for the values, answers and long heads of HTTP clients. It counts in `buffers_max`.
//!
//! Each kind has a room of its own, so that short values never wait behind long ones. The addresses that wait for a
//! room take turns. While one waits, clients that hold at least as much are closed if they stall, and those that hold
//! more also if they are slow.

use std::collections::HashMap;
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Instant;

use axum::body::Bytes;
use slab::Slab;
use tokio::sync::{Mutex, Notify};
use tokio::time::timeout;

use super::Refusal;
use super::places::Place;
use crate::admission::buffer_pool::Claim;
use crate::limits::{
    API_USER_TIMEOUT, HTTP_ALLOWANCE_BYTES, HTTP_VALUES_BYTES_MAX, PLACE_PAUSE, RECEIVE_BYTES_MAX,
    REST_MIN,
};

/// Shared by all HTTP servers of a node.
pub(super) type Rooms = [Room; KINDS];

/// The waiting requests of one address pass these one at a time.
pub(super) type Turnstiles = [Mutex<()>; KINDS];

#[derive(Clone, Copy)]
pub(super) enum Kind {
    Long,
    Short,
    Head,
}

#[derive(Default)]
pub(super) struct Room {
    /// Held by the request that is served next.
    turn: Mutex<()>,
    freed: Notify,
    holders: std::sync::Mutex<Holders>,
}

/// A part of a room; dropping it gives the part back.
pub(super) struct Share {
    place: Arc<Place>,
    kind: Kind,
    key: usize,
    _memory: Claim,
}

#[derive(Default)]
struct Holders {
    all: Slab<Holder>,
    bytes: usize,
    /// A search that finds no client to close is not repeated before this time.
    next_relief: Option<Instant>,
}

struct Holder {
    place: Arc<Place>,
    bytes: usize,
    /// Since when the client sends or reads; `None` while it waits for the node.
    since: Option<Instant>,
}

impl Kind {
    /// The kind of a value, or `None` if the memory of its connection covers it.
    pub(super) fn of(bytes: usize) -> Option<Self> {
        match bytes {
            ..=HTTP_ALLOWANCE_BYTES => None,
            _ if bytes <= RECEIVE_BYTES_MAX => Some(Self::Short),
            _ => Some(Self::Long),
        }
    }

    fn bytes_max(self, buffers_max: u64) -> usize {
        let long = (buffers_max / 4).min(HTTP_VALUES_BYTES_MAX as u64) as usize;
        match self {
            Self::Long => long,
            Self::Short => long / 2,
            Self::Head => long / 4,
        }
    }
}

/// Waits for room. A request that exceeds the whole room gets it alone.
pub(super) async fn take(place: Arc<Place>, kind: Kind, bytes: usize) -> Result<Share, Refusal> {
    let room = &place.rooms()[kind as usize];
    let wait = async {
        let _own_turn = place.queues.rooms[kind as usize].lock().await;
        let _turn = room.turn.lock().await;
        while !fits(&place, kind, bytes) {
            room.holders().relieve(&place, bytes, Instant::now());
            let _ = timeout(PLACE_PAUSE, room.freed.notified()).await;
        }
        Share::new(&place, kind, bytes)
    };
    tokio::select! {
        biased;
        share = wait => Ok(share),
        () = place.outstay() => {
            let why = "too many values wait for room in `buffers_max`: try again";
            Err(place.refuse("refusing an HTTP request", why.into()))
        }
    }
}

/// Produces an answer that holds its room until the client has read it. If there is no room, it drops the answer,
/// waits, and produces it again.
pub(super) async fn produce<T, F: Future<Output = (T, Bytes)>>(
    place: &Arc<Place>,
    answer: impl Fn() -> F,
) -> Result<(T, Bytes), Refusal> {
    let mut reserved: Option<(Share, usize)> = None;
    loop {
        let (head, bytes) = answer().await;
        let length = bytes.len();
        let Some(kind) = Kind::of(length) else {
            return Ok((head, bytes));
        };
        // A value that keeps growing a little must not lose its turn each time.
        let has_turn = reserved.take().is_some_and(|it| length <= 2 * it.1);
        let is_free = place.rooms()[kind as usize].turn.try_lock().is_ok();
        if has_turn || is_free && fits(place, kind, length) {
            let share = Share::new(place, kind, length);
            share.set_waits_for_client(true);
            return Ok((
                head,
                Bytes::from_owner(BytesWithShare {
                    bytes,
                    _lease: share,
                }),
            ));
        }
        drop((head, bytes));
        reserved = Some((take(Arc::clone(place), kind, length).await?, length));
    }
}

fn fits(place: &Place, kind: Kind, bytes: usize) -> bool {
    let held = place.rooms()[kind as usize].holders().bytes;
    held == 0 || held + bytes <= kind.bytes_max(place.node().current().config.buffers_max)
}

impl Room {
    fn holders(&self) -> MutexGuard<'_, Holders> {
        self.holders.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Holders {
    /// Closes a connection that keeps `waiter` from its bytes, if there is one to blame.
    fn relieve(&mut self, waiter: &Place, wanted: usize, now: Instant) {
        if self.next_relief.is_some_and(|it| now < it) {
            return;
        }
        let mut held = HashMap::from([(waiter.client(), 0)]);
        for (_, holder) in &self.all {
            *held.entry(holder.place.client()).or_default() += holder.bytes;
        }
        let own = held[&waiter.client()];
        let blame = |holder: &Holder| {
            let (since, held) = (holder.since?, held[&holder.place.client()]);
            let due = match held > own + wanted {
                true => since + REST_MIN,
                false => {
                    (since.max(holder.place.moved_at()) + REST_MIN).min(since + API_USER_TIMEOUT)
                }
            };
            (held >= own && due <= now).then_some((held, now - due))
        };
        let blamed = self
            .all
            .iter()
            .filter_map(|(key, it)| Some((blame(it)?, key)));
        let Some((_, key)) = blamed.max() else {
            self.next_relief = Some(now + PLACE_PAUSE);
            return;
        };
        let holder = &mut self.all[key];
        holder.since = None;
        holder.place.cut();
        let why = "it sends or reads too slowly, while others wait for room in buffers_max";
        holder.place.warn("closing an HTTP client", why);
    }
}

impl Share {
    fn new(place: &Arc<Place>, kind: Kind, bytes: usize) -> Self {
        let mut holders = place.rooms()[kind as usize].holders();
        holders.bytes += bytes;
        let key = holders.all.insert(Holder {
            place: Arc::clone(place),
            bytes,
            since: None,
        });
        Self {
            place: Arc::clone(place),
            kind,
            key,
            _memory: place.node().claims.claim(bytes),
        }
    }

    /// Notes whether it is the client, and not the node, that keeps this room in use.
    pub(super) fn set_waits_for_client(&self, is_awaited: bool) {
        self.room().holders().all[self.key].since = is_awaited.then(Instant::now);
    }

    fn room(&self) -> &Room {
        &self.place.rooms()[self.kind as usize]
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        let mut holders = self.room().holders();
        holders.bytes -= holders.all.remove(self.key).bytes;
        self.room().freed.notify_one();
    }
}

/// Ties the room to the bytes of an answer, which the server keeps longer than its body.
struct BytesWithShare {
    bytes: Bytes,
    _lease: Share,
}

impl AsRef<[u8]> for BytesWithShare {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

const KINDS: usize = 3;
