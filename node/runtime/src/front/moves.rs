//! Moves connections between the threads of a node. `engine::balance` decides how many, and where to.
//!
//! A connection that has to move stops reading, and waits until all its requests are answered and the answers are sent.
//! Then its socket goes to the other thread, with its TLS session, its unparsed bytes and the state of its client.

use std::cell::{Cell, RefCell};
use std::net::{SocketAddr, TcpStream};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use engine::balance::{self, Load, Order, Part};
use monoio::time;
use proto::server_tls::ServerTls;

use super::connection::{ApiConnection, Origin, Protocol};
use super::connections::{ApiConnections, IdleClient};
use super::resp::written::Written;
use super::resp::{MovedSession, Session};
use super::session;
use super::stream::{self, Incoming, MovedTls, Outgoing};
use crate::admission::rate_limits::Client;
use crate::count::bump;
use crate::io::deadlines::Watchdog;
use crate::io::notify::{First, race};
use crate::io::receive_buffer::ReceiveBuffer;
use crate::limits::{MOVE_DEADLINE, MOVE_PAUSE, RECEIVE_BYTES_MAX};

/// The channels through which the threads of a node pass connections to each other. The limit of connections bounds them.
#[derive(Clone)]
pub(crate) struct Inboxes(Arc<[Inbox]>);

type Inbox = (flume::Sender<Arrival>, flume::Receiver<Arrival>);

enum Arrival {
    Connection(Box<Moving>),
    /// A shard has no room for new connections, and asks for the longest-idle clients.
    Survey(flume::Sender<Vec<IdleClient>>),
    /// The shard has chosen this client to make room.
    Displace(IdleClient),
}

/// A connection between two threads.
struct Moving {
    stream: TcpStream,
    from: SocketAddr,
    tls: Option<MovedTls>,
    /// The client's certificates, and the settings that have trusted them.
    chain: (proto::tls::Chain, Option<ServerTls>),
    buffer: ReceiveBuffer,
    /// `None` for a client of the DHT API.
    redis: Option<(MovedSession, Vec<u8>, u8)>,
    written: Written,
    client: Option<Arc<Client>>,
    last_heard: Duration,
}

/// One thread's part in the moves.
pub(super) struct Moves {
    inboxes: Inboxes,
    /// The connections that have sent requests since the last [`ApiConnections::measure`].
    active: RefCell<Vec<Weak<ApiConnection>>>,
    /// Those before it that may move, each with its work.
    measured: RefCell<Vec<(Weak<ApiConnection>, u64)>>,
}

/// The state of one connection that concerns moves.
#[derive(Default)]
pub(super) struct Mobility {
    work: Cell<u64>,
    /// The thread to which it has to move.
    destination: Cell<Option<u8>>,
    /// After a move that has failed, it is left alone until this time.
    stays_until: Cell<Duration>,
}

impl Inboxes {
    pub(crate) fn new(threads: u8) -> Self {
        Self((0..threads).map(|_| flume::unbounded()).collect())
    }

    fn send(&self, thread: u8, arrival: Arrival) {
        let sent = self.0[usize::from(thread)].0.send(arrival);
        assert!(sent.is_ok(), "each inbox keeps its receiver");
    }
}

impl Moves {
    pub(super) fn new(inboxes: Inboxes) -> Self {
        Self {
            inboxes,
            active: RefCell::default(),
            measured: RefCell::default(),
        }
    }

    /// Counts the work for the requests of one receive.
    #[inline]
    pub(super) fn note_work(&self, connection: &Rc<ApiConnection>, bytes: usize) {
        let work = &connection.mobility.work;
        let is_first = work.replace(work.get() + RECEIVE_WORK + bytes as u64) == 0;
        // A node with one thread never measures, so the list would grow for ever.
        if is_first && self.inboxes.0.len() > 1 {
            self.active.borrow_mut().push(Rc::downgrade(connection));
        }
    }

    /// Asks the first `threads` for their longest-idle clients. The channel ends with the last answer.
    pub(super) fn survey(&self, threads: u8) -> flume::Receiver<Vec<IdleClient>> {
        let (reply, answers) = flume::unbounded();
        for thread in 0..threads {
            if self.inboxes.0[usize::from(thread)].0.len() < SURVEYS_MAX {
                self.inboxes.send(thread, Arrival::Survey(reply.clone()));
            }
        }
        answers
    }

    /// Asks the thread of a client to close it.
    pub(super) fn displace(&self, client: IdleClient) {
        self.inboxes.send(client.thread, Arrival::Displace(client));
    }
}

impl ApiConnections {
    /// The load of this thread. The next order chooses among the connections that it counts.
    pub(crate) fn measure(&self) -> Load {
        let (now, mut all_work) = (self.shell.read_clock(), 0);
        let measure = |weak: Weak<ApiConnection>| {
            let connection = weak.upgrade()?;
            let work = connection.mobility.work.take();
            all_work += work;
            // An order that it could not follow by now is out of date.
            connection.mobility.destination.set(None);
            connection.is_mobile(now).then_some((weak, work))
        };
        let measured = Vec::from_iter(self.moves.active.take().into_iter().filter_map(measure));
        let active = measured.len();
        self.moves.measured.replace(measured);
        let places = self.places.borrow();
        Load {
            busy: self.shell.busy_time(),
            work: all_work,
            active,
            has_guests: self.shell.is_spare && places.iter().any(|(_, it)| it.may_move(now)),
        }
    }

    /// Tells the connections of an order to move. Each does so after its next receive that leaves it between two commands.
    pub(crate) fn shed(&self, Order { to, part, .. }: Order) {
        let send = |connection: &ApiConnection| {
            connection.mobility.destination.set(Some(to));
            if connection.is_receiving.get() {
                connection.interrupt.raise();
            }
        };
        let mut chosen = self.moves.measured.take();
        match part {
            Part::All if self.shell.is_spare => {
                let (places, now) = (self.places.borrow(), self.shell.read_clock());
                let guests = places.iter().filter(|(_, it)| it.may_move(now));
                guests.for_each(|(_, it)| send(it));
            }
            Part::All => {}
            Part::Percent(percent) => balance::choose(&mut chosen, percent, |it| it.1),
        }
        (chosen.iter().filter_map(|it| it.0.upgrade())).for_each(|it| send(&it));
    }

    /// Takes connections from other threads, until the worker ends.
    pub(crate) async fn run_arrivals(self: Rc<Self>) {
        let shell = &self.shell;
        let inbox = &self.moves.inboxes.0[usize::from(shell.number)].1;
        while let First::Right(Ok(arrival)) = race(shell.ending.opened(), inbox.recv_async()).await
        {
            match arrival {
                Arrival::Connection(moving) => self.adopt(*moving),
                Arrival::Survey(reply) => {
                    // The shard may have stopped waiting.
                    let _ = reply.send(self.longest_idle());
                }
                Arrival::Displace(client) => self.displace_chosen(client),
            }
        }
    }

    /// Waits until a connection that has to move has nothing in progress, and returns its next thread. It stays if that takes
    /// too long, because its client may be waiting to send before it reads.
    #[cold]
    pub(super) async fn prepare_move(
        &self,
        connection: &ApiConnection,
        buffer: &ReceiveBuffer,
    ) -> Option<u8> {
        let (shell, mobility) = (&self.shell, &connection.mobility);
        let is_free = || {
            !connection.has_transaction()
                && connection.is_mobile(shell.now().mono)
                && !self.closing.is_open()
                && shell.input(|core, now| core.may_release_clients(now))
        };
        (buffer.unread().len() <= RECEIVE_BYTES_MAX && is_free()).then_some(())?;
        let to = mobility.destination.get()?;
        race(connection.quiet(), time::sleep(MOVE_DEADLINE)).await;
        mobility.destination.set(None);
        let now = shell.now().mono;
        if !connection.is_quiet() {
            mobility.stays_until.set(now + MOVE_PAUSE);
        }
        (connection.may_move(now) && is_free()).then_some(to)
    }

    /// Sends a connection whose reader and writer have stopped to the thread `to`.
    pub(super) fn send_away(
        &self,
        to: u8,
        (connection, from): (&ApiConnection, SocketAddr),
        (reader, writer): (Incoming, Outgoing),
        buffer: ReceiveBuffer,
    ) {
        let (stream, tls) = match stream::detach(reader, writer) {
            Ok(detached) => detached,
            Err(error) => {
                self.warn_of_socket(from, &error);
                return self.close(connection);
            }
        };
        let meter = connection.queue.borrow_mut().meter.take();
        let moving = Moving {
            stream,
            from,
            tls,
            chain: (connection.chain.take(), self.tls()),
            buffer,
            redis: meter.map(|it| (connection.session().pack(), it.name, it.command)),
            written: connection.written.take(),
            client: connection.client.clone(),
            last_heard: connection.moved.get(),
        };
        // The connection counts towards the node's limit on its way too.
        self.shell.connections_max.note_opened();
        self.close(connection);
        let arrival = Arrival::Connection(Box::new(moving));
        self.moves.inboxes.send(to, arrival);
    }

    fn adopt(self: &Rc<Self>, moving: Moving) {
        let (shell, from) = (&self.shell, moving.from);
        shell.connections_max.note_closed();
        let Some((reader, writer, closer)) = self.open_socket(moving.stream, from) else {
            return;
        };
        let (protocol, meter) = match moving.redis {
            Some((session, name, command)) => (
                Protocol::Resp(Box::new(RefCell::new(Session::unpack(session)))),
                Some(self.meter(from, name, command)),
            ),
            None => (Protocol::Dht, None),
        };
        let connection = self.insert(
            Watchdog::new(closer),
            Origin {
                protocol,
                client: moving.client,
                written: moving.written,
            },
        );
        connection.queue.borrow_mut().meter = meter;
        let (chain, former_tls) = moving.chain;
        connection.chain.replace(chain);
        connection.received(0, moving.last_heard);
        let tls = moving.tls.map(MovedTls::unpack);
        if let Some(tls) = &tls {
            connection.tls.replace(tls.session());
        }
        bump(&self.counts.moves, 1);
        // A reload or the node's stop may have missed the connection on its way.
        if connection.has_lost_rights(&self.users()) {
            connection.end();
        } else if !self.end_distrusted([&*connection], former_tls.as_ref())
            && self.closing.is_open()
        {
            connection.watchdog.closer().stop_reading();
        }
        let streams = stream::open(reader, writer, tls);
        shell.spawn(session::resume(
            Rc::clone(self),
            connection,
            from,
            streams,
            moving.buffer,
        ));
    }
}

impl ApiConnection {
    #[inline]
    pub(super) fn must_move(&self) -> bool {
        self.mobility.destination.get().is_some()
    }

    /// Whether it can probably move soon.
    fn is_mobile(&self, now: Duration) -> bool {
        !self.is_subscriber()
            && !self.has_ended()
            && !self.is_closed.get()
            && self.mobility.stays_until.get() <= now
    }

    fn has_transaction(&self) -> bool {
        self.speaks_resp() && self.session().has_transaction()
    }

    /// Whether all its state can go along, once its requests are answered.
    fn may_move(&self, now: Duration) -> bool {
        (!self.speaks_resp() || self.session().may_move())
            && self.is_mobile(now)
            && !self.account.has_overdraft()
    }
}

/// A receive and the send of its answers take about as long as the requests in so many bytes.
const RECEIVE_WORK: u64 = 512;

/// A thread that stands still gets no further survey once its inbox is this long.
const SURVEYS_MAX: usize = 1024;
