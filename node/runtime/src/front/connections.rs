//! All connections of a thread's clients, whatever protocol they speak.

use std::cell::{Cell, Ref, RefCell};
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::{Arc, Once};
use std::time::Duration;

use engine::core::Core;
use engine::request::AHEAD_MAX;
use files::config::Config;
use monoio::time;
use proto::lifetimes::Lifetimes;
use proto::message::Answer;
use proto::peer::NodeName;
use proto::resp::Words;
use proto::server_tls::ServerTls;
use redis_commands::lua::Interpreter;
use slab::Slab;
use storage::store::Eviction;

use super::asks::Asks;
use super::batch::Head;
use super::connection::{ApiConnection, Origin};
use super::meter::{Figures, Meter};
use super::moves::{Inboxes, Moves};
use super::resp::Session;
use super::resp::question::Question;
use super::resp::script_cache::Scripts;
use super::subscribers::Subscribers;
use super::users::Users;
use crate::admission::Admission;
use crate::cluster::Cluster;
use crate::count::bump;
use crate::io::deadlines::Watchdog;
use crate::io::notify::{Gate, Notify, race};
use crate::io::socket::{self, Closer, Purpose, Reader, Writer};
use crate::limits::{API_USER_TIMEOUT, REST_MIN, SHRINKS_PER_SWEEP};
use crate::shell::Shell;

pub(crate) struct ApiConnections {
    pub(crate) shell: Rc<Shell>,
    /// How long the values of clients live.
    pub(super) lifetimes: Cell<Lifetimes>,
    pub(super) value_max: usize,

    /// The map of the ring for clients of Redis Cluster.
    pub(crate) cluster: Arc<Cluster>,
    /// Where questions about the whole node go.
    pub(super) questions: flume::Sender<Question>,
    /// The number of the next session.
    sessions: Cell<u64>,
    /// The words of the next commands of the connection that is being served.
    pub(super) words: RefCell<[Words; AHEAD_MAX]>,
    pub(super) heads: RefCell<Vec<Head>>,
    users: RefCell<Users>,
    /// If it is set, these clients have to use TLS.
    tls: RefCell<Option<ServerTls>>,
    pub(super) places: RefCell<Slab<Rc<ApiConnection>>>,
    pub(super) moves: Moves,
    /// The number of places that were ever in use.
    span: Cell<usize>,
    /// The place at which the next search for an idle connection begins.
    next_look: Cell<usize>,
    /// A search that frees no memory is not repeated before this time.
    next_relief: Cell<Duration>,
    /// Notified when a connection closes.
    pub(crate) closed: Notify,
    /// Opened when the shard stops to accept connections.
    pub(crate) closing: Gate,
    pub(crate) counts: ApiCounts,
    pub(super) name: NodeName,
    pub(super) asks: Asks,
    pub(crate) subscribers: Subscribers,
    pub(crate) figures: Rc<Figures>,
    /// Checks the syntax of new scripts.
    pub(super) interpreter: RefCell<Interpreter>,
    pub(super) scripts: RefCell<Scripts>,
    pub(super) splits_multi: Cell<bool>,
    pub(super) memory_max: Cell<u64>,
    pub(super) eviction: Eviction,
    pub(super) has_log: bool,
}

/// A client that may be closed to make room. The one that has been idle for the longest time sorts first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct IdleClient {
    since: Duration,
    pub(super) thread: u8,
    place: u32,
}

#[derive(Default)]
pub(crate) struct ApiCounts {
    pub(crate) connections: Cell<u64>,
    /// Connections that have come from other threads.
    pub(crate) moves: Cell<u64>,
    /// Commands of the Redis protocol.
    pub(crate) commands: Cell<u64>,
    /// GETs of the DHT API.
    pub(crate) gets: Cell<u64>,
    /// PUTs of the DHT API.
    pub(crate) puts: Cell<u64>,
    /// GETs answered with a value.
    pub(crate) hits: Cell<u64>,
    /// PUTs that were refused or lost; the client is not told.
    pub(crate) failed_puts: Cell<u64>,
    /// Connections closed because of what they sent.
    pub(crate) violations: Cell<u64>,
    /// Idle connections that were closed to make room for others.
    pub(crate) displaced: Cell<u64>,
    /// Transactions that ran as one step for each slot.
    pub(crate) split_transactions: Cell<u64>,
    pub(crate) refusals: super::resp::refusals::Refusals,
}

impl ApiCounts {
    pub(super) fn note_put(&self, answer: &Answer<&[u8]>) {
        bump(
            &self.failed_puts,
            u64::from(!matches!(answer, Answer::Stored(_))),
        );
    }
}

impl ApiConnections {
    pub(crate) fn new(
        shell: Rc<Shell>,
        config: &Config,
        tls: Option<ServerTls>,
        cluster: Arc<Cluster>,
        questions: flume::Sender<Question>,
        inboxes: Inboxes,
    ) -> Self {
        Self {
            shell,
            lifetimes: Cell::new(config.lifetimes()),
            value_max: config.value_max as usize,

            cluster,
            questions,
            words: RefCell::default(),
            heads: RefCell::default(),
            sessions: Cell::default(),
            users: RefCell::new(Users::of(config)),
            tls: RefCell::new(tls),
            places: RefCell::default(),
            moves: Moves::new(inboxes),
            span: Cell::default(),
            next_look: Cell::default(),
            next_relief: Cell::default(),
            closed: Notify::default(),
            closing: Gate::default(),
            counts: ApiCounts::default(),
            name: config.advertise.clone(),
            asks: Asks::default(),
            scripts: RefCell::default(),
            subscribers: Subscribers::default(),
            figures: Rc::new(Figures::new(config.slowlog_after)),
            interpreter: RefCell::default(),
            splits_multi: config.splits_multi.into(),
            memory_max: config.memory_max.into(),
            eviction: config.eviction,
            has_log: config.data_dir.is_some(),
        }
    }

    /// Applies new lifetimes to later PUTs, and new certificates to later connections. Closes
    /// clients that have lost their password or role, and those that `client_ca` no longer trusts.
    pub(crate) fn renew(&self, config: &Config, tls: Option<ServerTls>) {
        self.lifetimes.set(config.lifetimes());
        self.users.replace(Users::of(config));
        for (_, connection) in self.places.borrow().iter() {
            if connection.has_lost_rights(&self.users()) {
                connection.end();
            }
        }
        self.figures.set_slow(config.slowlog_after);
        self.splits_multi.set(config.splits_multi);
        self.memory_max.set(config.memory_max);
        let former = self.tls.replace(tls);
        self.end_distrusted(
            self.places.borrow().iter().map(|(_, it)| &**it),
            former.as_ref(),
        );
    }

    /// Ends those Redis clients whose certificates `client_ca` refuses, if it differs from that of the `former` settings.
    /// Returns whether there were any.
    pub(super) fn end_distrusted<'a>(
        &self,
        connections: impl IntoIterator<Item = &'a ApiConnection>,
        former: Option<&ServerTls>,
    ) -> bool {
        let tls = self.tls.borrow();
        let trust = tls.as_ref().and_then(ServerTls::trust);
        let Some(new) = trust.filter(|it| former.and_then(ServerTls::trust) != Some(it)) else {
            return false;
        };
        let mut has_ended = false;
        for connection in connections {
            if connection.speaks_resp() && !new.accepts(&connection.chain.borrow()) {
                connection.end();
                has_ended = true;
            }
        }
        has_ended
    }

    /// The certificate for clients that have to use TLS.
    pub(super) fn tls(&self) -> Option<ServerTls> {
        self.tls.borrow().clone()
    }

    pub(super) fn users(&self) -> Ref<'_, Users> {
        self.users.borrow()
    }

    /// A session for a new client. No two sessions of a node have the same number.
    pub(super) fn new_session(&self, is_local: bool, is_cluster: bool) -> Session {
        let number = self.sessions.replace(self.sessions.get() + 1);
        let id = number << 8 | u64::from(self.shell.number);
        Session::new(
            id + 1,
            &self.users(),
            is_local,
            is_cluster,
            self.shell.now().mono,
        )
    }

    pub(crate) fn get(&self, place: u32) -> Option<Rc<ApiConnection>> {
        self.places.borrow().get(place as usize).cloned()
    }

    /// Registers the socket of a client with this thread's event loop.
    pub(super) fn open_socket(
        &self,
        stream: TcpStream,
        from: SocketAddr,
    ) -> Option<(Reader, Writer, Closer)> {
        let opened = socket::open(stream, Purpose::Client, &self.shell.first_sends);
        opened.inspect_err(|it| self.warn_of_socket(from, it)).ok()
    }

    pub(super) fn warn_of_socket(&self, from: SocketAddr, error: &io::Error) {
        self.shell.warn("api open", |left_out| {
            tracing::warn!(%from, %error, left_out, "cannot set up a client's connection");
        });
    }

    /// The meter of a Redis client with this `name`, and with the number of its last `command`.
    pub(super) fn meter(&self, from: SocketAddr, name: Vec<u8>, command: u8) -> Meter {
        Meter {
            figures: Rc::clone(&self.figures),
            from,
            name,
            command,
        }
    }

    pub(super) fn insert(&self, watchdog: Rc<Watchdog>, origin: Origin) -> Rc<ApiConnection> {
        let shell = &self.shell;
        let mut places = self.places.borrow_mut();
        let place = places.vacant_key() as u32;
        let connection = Rc::new(ApiConnection::new(shell, place, watchdog, origin));
        places.insert(Rc::clone(&connection));
        self.span.update(|it| it.max(places.len()));
        shell.connections_max.note_opened();
        shell.note_clients(places.len());
        connection
    }

    /// Call this when a connection has ended. Its place stays in use until the shard has answered
    /// all requests of the connection.
    pub(crate) fn close(&self, connection: &ApiConnection) {
        connection.is_closed.set(true);
        self.release(connection);
    }

    /// The number of places in use.
    pub(crate) fn open(&self) -> usize {
        self.places.borrow().len()
    }

    /// Waits until there is room for the connections that one turn may accept. Closes the longest-idle
    /// clients of all threads to make room. If all clients are busy, new ones wait in the kernel's queue.
    pub(super) async fn close_idle(&self) {
        let shell = &self.shell;
        let limits = &shell.connections_max;
        while limits.awaits_files() {
            time::sleep(ROOM_PAUSE).await;
        }
        while limits.excess() > 0 {
            for client in self.choose_idle().await {
                self.moves.displace(client);
            }
            shell.warn("connections", |left_out| {
                tracing::warn!(
                    max = limits.api,
                    left_out,
                    "the node has all the connections that the limit of open files allows, so idle ones are closed and new ones wait"
                );
            });
            let _ = race(limits.room(), time::sleep(ROOM_PAUSE)).await;
        }
    }

    /// The clients of all threads that have to make room. Shards that ask at the same time choose the same ones.
    async fn choose_idle(&self) -> Vec<IdleClient> {
        let answers = self.moves.survey(self.shell.look(Core::threads_running));
        let mut idle = Vec::new();
        let gather = async {
            while let Ok(answer) = answers.recv_async().await {
                idle.extend(answer);
            }
        };
        let _ = race(gather, time::sleep(SURVEY_DEADLINE)).await;
        self.keep_longest(idle)
    }

    /// This thread's answer to a survey. It looks at a bounded number of connections, so that its turn stays short.
    pub(super) fn longest_idle(&self) -> Vec<IdleClient> {
        let (places, now) = (self.places.borrow(), self.shell.now().mono);
        let looked_at = self.next_places(LOOKS_MAX * WINDOWS_MAX);
        let idle = looked_at.filter_map(|at| self.as_idle(places.get(at)?, now));
        self.keep_longest(idle.collect())
    }

    /// Closes a client that a survey has found, unless it has been active since.
    pub(super) fn displace_chosen(&self, client: IdleClient) {
        let now = self.shell.now().mono;
        if let Some(connection) = self.get(client.place)
            && self.as_idle(&connection, now) == Some(client)
        {
            self.end_idle(&connection, now);
        }
    }

    fn as_idle(&self, connection: &ApiConnection, now: Duration) -> Option<IdleClient> {
        (connection.has_rested(now) && !connection.awaits_memory.get()).then(|| IdleClient {
            since: connection.moved.get(),
            thread: self.shell.number,
            place: connection.place,
        })
    }

    /// Keeps as many of the longest-idle clients as the node has to close.
    fn keep_longest(&self, mut idle: Vec<IdleClient>) -> Vec<IdleClient> {
        idle.sort_unstable();
        idle.truncate(self.shell.connections_max.excess());
        idle
    }

    /// Takes the buffers of the connections that have been idle `since` that time, and closes subscribers that
    /// have stopped reading while others need the memory.
    pub(crate) fn shrink_idle(&self, since: Duration) {
        let places = self.places.borrow();
        let shrunk = places.iter().filter(|(_, it)| it.shrink_if_idle(since));
        shrunk.take(SHRINKS_PER_SWEEP).for_each(drop);
        if !self.shell.admission.buffers.has_backlog_room() {
            let now = self.shell.last_turn();
            for (_, connection) in places.iter() {
                if connection.has_stopped_reading(now) && connection.is_subscriber() {
                    self.subscribers
                        .laggards
                        .close_if_lagging(&self.shell, connection);
                }
            }
        }
    }

    /// Parks the clients whose oldest request has not ended since the last call, and returns their number.
    pub(crate) fn park_stalled(&self) -> usize {
        let park = |it: &ApiConnection| it.account.park_if_stalled(|| it.queue.borrow().oldest());
        let places = self.places.borrow();
        places.iter().filter(|(_, it)| park(it)).count()
    }

    /// Closes silent connections if memory has been scarce for a while, and no long value has moved.
    pub(crate) fn relieve(&self) {
        let Admission {
            buffers,
            memory,
            ready,
            ..
        } = &self.shell.admission;
        let wanted = ready.clients().bytes;
        let is_short = wanted > buffers.supply() || memory.taken() > memory.max();
        // The requests of clients that do not read can fill the shard too.
        if !is_short && self.shell.has_room() {
            return buffers.end_stall();
        }
        let now = self.shell.last_turn();
        let stall = buffers.note_stall(now);
        if is_short {
            // A busy node reaches this limit again and again, and that is no fault. So one line is enough.
            static TOLD: Once = Once::new();
            TOLD.call_once(|| {
                tracing::info!("buffers_max is reached, so long requests and replies wait");
            });
        }
        if now < self.next_relief.get().max(stall.since + REST_MIN) {
            return;
        }
        if wanted > 0 && now > stall.since + API_USER_TIMEOUT {
            // A trickle of bytes must not keep the overdraft from the others.
            let places = self.places.borrow();
            let mut all = places.iter().map(|(_, it)| it);
            let holder = all.find(|it| it.account.has_overdraft() && it.is_owing());
            if let Some(holder) = holder {
                holder.end();
                self.warn_of_relief();
            }
            return buffers.end_stall();
        }
        // A client that has stopped within a request looks like one that waits, until its turn comes.
        let doubts_waiting = stall.overdrafts > OVERDRAFTS_FAILED_MAX;
        let is_stalled =
            |it: &ApiConnection| it.is_owing() || doubts_waiting && it.awaits_memory.get();
        // Even without its buffers a connection takes memory, so `buffers_max` also limits their number.
        let are_too_many = is_short && wanted == 0 && self.idle_bytes(now) > memory.taken() / 2;
        if are_too_many {
            self.shell.warn("idle connections", |left_out| {
                tracing::warn!(
                    left_out,
                    "idle connections alone fill buffers_max, so some are closed: raise it"
                );
            });
        }
        let relieve = |_| {
            let has_closed = self.displace(now, &is_stalled);
            if has_closed {
                self.warn_of_relief();
            }
            has_closed || are_too_many && self.displace(now, &ApiConnection::is_shrunk)
        };
        if !(0..RELIEFS_PER_TURN).all(relieve) {
            self.next_relief.set(now + ROOM_PAUSE);
        }
    }

    fn warn_of_relief(&self) {
        self.shell.warn("stalled buffers", |left_out| {
            tracing::warn!(
                left_out,
                "closing a client that has stopped sending or reading, because others need its part of buffers_max"
            );
        });
    }

    fn idle_bytes(&self, now: Duration) -> usize {
        let places = self.places.borrow();
        let all = places.iter().map(|(_, it)| it);
        let idle = all.filter(|it| it.has_rested(now) && it.is_shrunk() && !it.is_owing());
        idle.map(|it| it.account.memory.held()).sum()
    }

    /// Closes an idle connection. Returns false if it finds none.
    fn displace(&self, now: Duration, is_meant: &dyn Fn(&ApiConnection) -> bool) -> bool {
        let windows = self.span.get().div_ceil(LOOKS_MAX);
        (0..windows.min(WINDOWS_MAX)).any(|_| self.displace_in_window(now, is_meant))
    }

    /// Looks at a few connections, and closes the one that has been idle for the longest time.
    /// Returns false if none of them is idle.
    fn displace_in_window(&self, now: Duration, is_meant: &dyn Fn(&ApiConnection) -> bool) -> bool {
        let places = self.places.borrow();
        let looked_at = self.next_places(LOOKS_MAX);
        let resting = looked_at
            .filter_map(|at| places.get(at))
            .filter(|it| it.has_rested(now) && is_meant(it));
        let longest = resting.min_by_key(|it| it.moved.get());
        longest.is_some_and(|it| self.end_idle(it, now))
    }

    /// Up to `count` places, from where the last search has ended.
    fn next_places(&self, count: usize) -> impl Iterator<Item = usize> {
        let (start, span) = (self.next_look.get(), self.span.get());
        self.next_look.set((start + count) % span.max(1));
        (start..start + count.min(span)).map(move |at| at % span)
    }

    /// Closes an idle connection. Returns false if it stays, because its first request has just arrived.
    fn end_idle(&self, connection: &ApiConnection, now: Duration) -> bool {
        if connection.is_silent.get() && connection.watchdog.closer().has_unread() {
            connection.moved(now);
            return false;
        }
        connection.watchdog.closer().discard();
        connection.end();
        bump(&self.counts.displaced, 1);
        true
    }

    /// Stops reading on every connection. Requests that were already received are still answered.
    pub(crate) fn stop_reading(&self) {
        for (_, connection) in self.places.borrow().iter() {
            connection.watchdog.closer().stop_reading();
        }
    }

    pub(crate) fn end_all(&self) {
        for (_, connection) in self.places.borrow().iter() {
            connection.end();
        }
    }

    pub(super) fn release(&self, connection: &ApiConnection) {
        if connection.is_closed.get() && connection.queue.borrow().in_flight() == 0 {
            let removed = (self.places.borrow_mut()).try_remove(connection.place as usize);
            if removed.is_some() {
                self.shell.connections_max.note_closed();
                self.shell.note_clients(self.open());
            }
            self.closed.notify();
        }
    }
}

/// The most idle connections that are closed in one turn to free memory.
const RELIEFS_PER_TURN: usize = 8;

/// After so many clients in a row have stalled with the overdraft, those that wait for it are closed too.
const OVERDRAFTS_FAILED_MAX: usize = 2;

/// Groups of connections that are searched for an idle one before a full node waits.
const WINDOWS_MAX: usize = 64;

/// Pause between two searches for idle connections, while there is no room for another connection.
const ROOM_PAUSE: Duration = Duration::from_millis(20);

/// A shard waits so long for the answers to a survey, so that a stalled thread cannot block its accepts.
const SURVEY_DEADLINE: Duration = Duration::from_millis(200);

/// Connections in a group that is searched for an idle one.
const LOOKS_MAX: usize = 16;
