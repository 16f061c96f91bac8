//! The connections of an HTTP server.
//!
//! Each connection has a *place*. It needs a *seat* as well to stay open after an answer, or to watch a key. Some
//! places have no seat, so probes and operators get through however many connections the pools keep.
//!
//! | used up | consequence |
//! |---|---|
//! | seats | Answers have `Connection: close`. An address with fewer seats gets a spare one, which the address with the most gives back. |
//! | places | Newcomers wait. Connections without a seat are closed if their clients stall, those of the address with the most first. |
//! | handshakes of an address | Its further connections wait, and close those of its own that stall. |
//! | watchers | The address with the most is refused, or loses one to another address. |
//!
//! The admin address has only its reserve. The port for applications also borrows the files that the ports for Redis
//! do not use, and takes up to half of `buffers_max`.

mod table;

use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use tokio::sync::{Notify, Semaphore, SemaphorePermit};
use tokio::time::{sleep, timeout};

pub(super) use self::table::Verdict;
use self::table::{Role, Supply, Table, Wait};
use super::Refusal;
use super::room::{Rooms, Turnstiles};
use crate::admission::buffer_pool::Claim;
use crate::admission::rate_limits::Service;
use crate::limits::{
    HTTP_CONNECTION_BYTES, HTTP_CONNECTIONS_MAX, HTTP_PLACES_RESERVED, HTTPS_HANDSHAKES_MAX,
    PLACE_PAUSE, REST_MIN, WATCHERS_MAX,
};
use crate::log_limit::LogLimit;
use crate::node::Node;

/// The places at one address.
pub(super) struct Places {
    node: Arc<Node>,
    service: Service,
    rooms: Arc<Rooms>,
    table: Mutex<Table>,
    /// Notified when a newcomer may fit, and when one has come.
    freed: Notify,
    taken: Notify,
    log_limit: Mutex<LogLimit>,
    start: Instant,
}

/// The place of one connection. Dropping it lets the next one in.
pub(super) struct Place {
    places: Arc<Places>,
    key: usize,
    /// No two open connections of a node have the same number.
    pub(super) number: u32,
    source: IpAddr,
    pub(super) queues: Arc<Queues>,
    wanted: Arc<Notify>,
    _memory: Option<Claim>,
}

/// The waits that the connections of one address share.
pub(super) struct Queues {
    pub(super) rooms: Turnstiles,
    handshakes: Semaphore,
    /// Held by the connection whose handshake begins next.
    next_handshake: tokio::sync::Mutex<()>,
}

impl Default for Queues {
    fn default() -> Self {
        Self {
            rooms: Turnstiles::default(),
            handshakes: Semaphore::new(HTTPS_HANDSHAKES_MAX),
            next_handshake: tokio::sync::Mutex::default(),
        }
    }
}

impl Places {
    pub(super) fn new(node: Arc<Node>, service: Service, rooms: Arc<Rooms>) -> Arc<Self> {
        Arc::new(Self {
            node,
            service,
            rooms,
            table: Mutex::default(),
            freed: Notify::new(),
            taken: Notify::new(),
            log_limit: Mutex::default(),
            start: Instant::now(),
        })
    }

    /// Waits for a place.
    pub(super) async fn take(self: &Arc<Self>, from: IpAddr, number: u32) -> Arc<Place> {
        while !self.table().admit(self.supply(), Instant::now()) {
            let _ = timeout(PLACE_PAUSE, self.freed.notified()).await;
        }
        let (source, wanted) = (source_of(from), Arc::<Notify>::default());
        let mut table = self.table();
        let (key, queues) = table.insert(source, Arc::clone(&wanted), Instant::now());
        self.note_files(&table);
        self.taken.notify_one();
        let is_counted = self.service == Service::Http;
        Arc::new(Place {
            places: Arc::clone(self),
            key,
            number,
            source,
            queues,
            wanted,
            _memory: is_counted.then(|| self.node.claims.claim(HTTP_CONNECTION_BYTES)),
        })
    }

    /// Gives back the spare seats, and the places that the ports for Redis or a reload take away.
    pub(super) async fn trim(&self) {
        loop {
            while self.table().is_within_reserve() {
                self.taken.notified().await;
            }
            sleep(TRIM_PAUSE).await;
            let unseated = self.table().trim(self.supply(), Instant::now());
            if let Some(source) = unseated {
                let what = "closing kept HTTP connections of the address with the most, because others need their places";
                self.warn(what, source);
            }
        }
    }

    fn supply(&self) -> Supply {
        if self.service == Service::Admin {
            return Supply::RESERVE;
        }
        let buffers_max = self.node.current().config.buffers_max;
        let by_memory = self.places_by_memory() - HTTP_PLACES_RESERVED;
        let lendable = self.node.connections_max.lendable();
        let [extra, extra_max] = lendable.map(|files| files.min(by_memory));
        Supply {
            extra,
            extra_max,
            has_memory: self.node.claims.leave_room(buffers_max),
        }
    }

    fn places_by_memory(&self) -> usize {
        let places = self.node.current().config.buffers_max / 2 / HTTP_CONNECTION_BYTES as u64;
        places.clamp(HTTP_PLACES_RESERVED as u64, HTTP_CONNECTIONS_MAX as u64) as usize
    }

    /// The name of the limit that decides the number of places now.
    fn limit(&self) -> &'static str {
        let supply = self.supply();
        match supply.extra + HTTP_PLACES_RESERVED {
            _ if self.service == Service::Admin => {
                "the few connections of admin_address: applications should use http_address"
            }
            HTTP_CONNECTIONS_MAX => "the most connections of http_address",
            places if supply.has_memory && places < self.places_by_memory() => {
                "open files (ulimit -n)"
            }
            _ => "buffers_max",
        }
    }

    fn note_files(&self, table: &Table) {
        if self.service == Service::Http {
            let borrowed = table.len().saturating_sub(HTTP_PLACES_RESERVED);
            self.node.connections_max.set_lent(borrowed);
        }
    }

    fn warn(&self, what: &'static str, client: IpAddr) {
        if let Some(left_out) = self.pass(what) {
            tracing::warn!(%client, limit = self.limit(), left_out, "{what}");
        }
    }

    fn pass(&self, what: &'static str) -> Option<u64> {
        let log_limit = self.log_limit.lock();
        (log_limit.unwrap_or_else(PoisonError::into_inner)).pass(what, "", self.start.elapsed())
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Place {
    pub(super) fn rooms(&self) -> &Rooms {
        &self.places.rooms
    }

    pub(super) fn node(&self) -> &Node {
        &self.places.node
    }

    /// The client that pays for this connection. An operator is not the same client as an application on its host.
    pub(super) fn client(&self) -> (Service, IpAddr) {
        (self.places.service, self.source)
    }

    /// The next step is the client's, which has this `grace` for it. Its bytes so far are read in any case.
    pub(super) fn await_client(&self, grace: Duration) {
        let due = Instant::now() + grace.max(PLACE_PAUSE);
        self.table().set_wait(self.key, Wait::Until(due));
    }

    /// Waits until the client's address may have another handshake, which lasts as long as the permit.
    pub(super) async fn begin_handshake(&self) -> SemaphorePermit<'_> {
        self.note_busy();
        let _turn = self.queues.next_handshake.lock().await;
        let permit = loop {
            if self.queues.handshakes.available_permits() == 0 {
                self.table().displace_own(self.key, Instant::now());
            }
            if let Ok(permit) = timeout(PLACE_PAUSE, self.queues.handshakes.acquire()).await {
                break permit.expect("the semaphore is never closed");
            }
        };
        self.table()
            .set_wait(self.key, Wait::Handshake(Instant::now()));
        permit
    }

    /// The client has to send a request or a value, or read an answer.
    pub(super) fn await_step(&self) {
        self.table().set_wait(self.key, Wait::Step(Instant::now()));
    }

    /// The client waits for the node.
    pub(super) fn note_busy(&self) {
        self.table().set_wait(self.key, Wait::Node);
    }

    /// Bytes have come from the client, or have gone to it.
    pub(super) fn note_progress(&self) {
        self.table().note_progress(self.key, Instant::now());
    }

    pub(super) fn moved_at(&self) -> Instant {
        self.table().moved_at(self.key)
    }

    /// The head of a request has arrived. The connection takes a seat if there is one.
    pub(super) fn note_request(&self) {
        let supply = self.places.supply();
        let mut table = self.table();
        table.set_wait(self.key, Wait::Node);
        if table.seat(self.key, supply) {
            self.places.freed.notify_one();
        }
    }

    /// An answer with an end is ready. Returns whether the connection stays open after it.
    pub(super) fn note_answer(&self, is_reusable: bool) -> bool {
        let stays = self
            .table()
            .keep(self.key, self.places.supply(), Instant::now());
        if is_reusable && !stays {
            let what = "HTTP clients have to connect anew for each request, because too many connections are kept open";
            self.places.warn(what, self.source);
        }
        is_reusable && stays
    }

    /// The client has got all its answers.
    pub(super) fn note_end(&self) {
        self.table().note_end(self.key);
    }

    /// Lets the connection watch a key.
    pub(super) fn watch(&self) -> Result<(), Refusal> {
        let watched = self.table().watch(self.key);
        let why = match watched {
            Ok(None) => return Ok(()),
            Ok(Some(loser)) => {
                let what = "closing an HTTP watcher of the address with the most, because another address needs its place";
                if let Some(left_out) = self.places.pass(what) {
                    tracing::warn!(client = %loser, limit = WATCHERS_MAX, left_out, "{what}");
                }
                return Ok(());
            }
            Err(Role::Passing) => {
                let limit = self.places.limit();
                format!("no further connection may stay open to watch a key; the limit is {limit}")
            }
            Err(Role::Seated | Role::Watching) => {
                format!("{WATCHERS_MAX} clients watch keys at this port already")
            }
        };
        Err(self.refuse("refusing an HTTP watcher", why))
    }

    /// Logs a refusal at a limit, and returns it. `why` names the limit.
    pub(super) fn refuse(&self, what: &'static str, why: String) -> Refusal {
        self.warn(what, &why);
        Refusal(StatusCode::SERVICE_UNAVAILABLE, why)
    }

    pub(super) fn warn(&self, what: &'static str, why: &str) {
        if let Some(left_out) = self.places.pass(what) {
            tracing::warn!(client = %self.source, left_out, "{what}: {why}");
        }
    }

    /// Closes the connection, whatever it does.
    pub(super) fn cut(&self) {
        self.table().cut(self.key);
    }

    /// Waits until the connection has waited for so long without a seat that a newcomer gets its place.
    pub(super) async fn outstay(&self) {
        let (since, mut pause) = (Instant::now(), TRIM_PAUSE);
        loop {
            sleep(pause).await;
            let mut table = self.table();
            if table.has_outstayed(self.key, since, Instant::now()) {
                return;
            }
            if table.role(self.key) != Role::Passing {
                pause = REST_MIN;
            }
        }
    }

    /// Waits until the connection has to end. Poll the connection first: a request may just have come.
    pub(super) async fn wanted(&self) -> Verdict {
        loop {
            self.wanted.notified().await;
            let verdict = self.table().verdict(self.key, Instant::now());
            if let Some(verdict) = verdict {
                return verdict;
            }
        }
    }

    /// The connection is closed for this reason, before its client has done its part.
    pub(super) fn note_closed(&self, verdict: Verdict) {
        if verdict == Verdict::Stalled {
            self.table().note_stalled(self.key);
            if self.queues.next_handshake.try_lock().is_ok() {
                let what =
                    "closing HTTP connections whose clients stall, because others wait for a place";
                self.places.warn(what, self.source);
            } else {
                let why = format!(
                    "an address has {HTTPS_HANDSHAKES_MAX} handshakes at a time, and more wait"
                );
                self.warn("closing HTTPS connections whose clients stall", &why);
            }
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.places.table()
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        let mut table = self.table();
        table.remove(self.key);
        self.places.note_files(&table);
        self.places.freed.notify_one();
    }
}

/// An IPv4 address, or the /64 network of an IPv6 address, because each customer has at least a whole /64.
fn source_of(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
        address @ IpAddr::V4(_) => address,
    }
}

const TRIM_PAUSE: Duration = Duration::from_millis(100);
