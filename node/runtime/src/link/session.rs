//! One link from its connection to its end. The reader task decrypts received bytes and passes
//! whole frames to the shard. `sending` has the other direction, and `client` the limits of native clients.

mod client;
mod sending;

use std::cell::{Cell, OnceCell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use std::{fmt, iter};

use engine::request::AHEAD_MAX;
use monoio::time;
use proto::codec::{batch, kind, request_batch};
use proto::frame::{Frame, HEADER_BYTES};
use proto::key::KEY_BYTES;
use proto::link::{Link, LinkConfig, LinkError};
use proto::message::Role;
use proto::peer::NodeName;
use storage::store::Eviction;

use self::client::Usage;
use self::sending::write_frames;
use super::end::LinkEnd;
use super::queue_time::QueueTime;
use super::send_queue::SendQueue;
use super::sent_bytes::SentBytes;
use super::{Links, dial_back};
use crate::admission::account::Account;
use crate::admission::fair_queue::Need;
use crate::admission::rate_limits::{Client, Refused, Service};
use crate::admission::ready_queue::Want;
use crate::count::bump;
use crate::io::deadlines::Watchdog;
use crate::io::notify::{Gate, Notify, race};
use crate::io::receive_buffer::ReceiveBuffer;
use crate::io::socket::{self, Interrupt, Reader, Writer};
use crate::limits::{
    BYTES_PER_WORK, CONNECT_AGE_MIN, LINK_OUTPUT_BYTES_PAUSE, MEMORY_ALLOWANCE, WORK_PER_LOOK,
};
use crate::shell::Shell;

/// One link, shared by its reader, its writer and the tasks that send frames.
pub(crate) struct PeerLink {
    side: Side,
    machine: RefCell<Link>,
    peer: OnceCell<(NodeName, Role)>,
    /// Opens when the link is up, or when dialling it has failed.
    pub(super) settled: Gate,
    /// When the present attempt to connect began. It is taken away to start another one.
    pub(super) connecting_since: Cell<Option<Duration>>,
    pub(super) queue_time: Cell<QueueTime>,
    queue: RefCell<SendQueue>,
    writer: Notify,
    is_paused: Cell<bool>,
    /// Whether the kernel has not taken all encrypted bytes yet.
    is_sending: Cell<bool>,
    watchdog: RefCell<Option<Rc<Watchdog>>>,
    /// The rate limits of a native client's address, set after the handshake. `None` if no limit is
    /// configured.
    client: OnceCell<Option<Client>>,
    /// Served requests that are not yet counted towards these limits.
    unpaid: Cell<usize>,
    /// It counts for native clients only: other nodes limit their own clients.
    account: Account,
    usage: Usage,
    ending: RefCell<Option<LinkEnd>>,
    /// The bytes sent, if this shard has dialled. Its requests go only over such links.
    sent: RefCell<SentBytes>,
    /// When the last send was finished, or when the first queued frame came, in monotonic time.
    progress: Cell<Duration>,
    /// When frames of the peer were last handled.
    heard_at: Cell<Duration>,
    /// Whether it is never closed for being idle. Copies and tunnels would have to learn of its end.
    is_pinned: Cell<bool>,
    /// The other shard to which it moves.
    home: Cell<Option<u8>>,
}

pub(crate) enum Side {
    /// The peer has dialled this node.
    Accepted { number: u64, from: SocketAddr },
    /// This shard has dialled the node of this name.
    Dialled(NodeName),
}

impl PeerLink {
    /// A link without a connection yet.
    pub(crate) fn new(shell: &Shell, side: Side, machine: Link) -> Self {
        Self {
            client: OnceCell::new(),
            unpaid: Cell::default(),
            account: Account::new(&shell.admission),
            usage: Usage::default(),
            side,
            machine: RefCell::new(machine),
            peer: OnceCell::new(),
            settled: Gate::default(),
            connecting_since: Cell::default(),
            queue_time: Cell::default(),
            queue: RefCell::default(),
            writer: Notify::default(),
            is_paused: Cell::new(false),
            is_sending: Cell::new(false),
            watchdog: RefCell::default(),
            ending: RefCell::default(),
            sent: RefCell::default(),
            progress: Cell::default(),
            heard_at: Cell::default(),
            is_pinned: Cell::default(),
            home: Cell::default(),
        }
    }

    /// Whether the handshake is finished, so that the peer is known.
    pub(crate) fn is_up(&self) -> bool {
        self.peer.get().is_some()
    }

    pub(super) fn is_connecting(&self) -> bool {
        self.connecting_since.get().is_some()
    }

    /// Starts the attempt to connect anew, unless it has just begun.
    pub(super) fn connect_again(&self, now: Duration) {
        if (self.connecting_since.get()).is_some_and(|since| since + CONNECT_AGE_MIN <= now) {
            self.connecting_since.set(None);
            self.cut();
        }
    }

    pub(super) fn has_key_of(&self, other: &Self) -> bool {
        self.machine
            .borrow()
            .peer_key()
            .is_some_and(|key| other.machine.borrow().peer_key() == Some(key))
    }

    /// Whether the peer is a native client.
    pub(crate) fn is_of_client(&self) -> bool {
        matches!(self.peer.get(), Some((_, Role::Client)))
    }

    /// Whether all queued frames are sent, or will never be because the link is ending.
    pub(crate) fn is_flushed(&self) -> bool {
        self.is_ending() || self.queue.borrow().bytes() == 0 && !self.is_sending.get()
    }

    /// Tells the peer the reason, then ends the link.
    pub(crate) fn refuse(&self, reason: &str) {
        self.machine.borrow_mut().refuse(reason);
        self.set_end(LinkEnd::Refused(reason.to_owned()));
        self.writer.notify();
    }

    /// Ends the link because this node stops. If the link is up, queued frames are sent first.
    pub(crate) fn end(&self) {
        self.set_end(LinkEnd::Stopped);
        if self.is_up() {
            self.writer.notify();
            self.account.reader.notify();
        } else {
            self.cut();
        }
    }

    pub(super) fn end_if_untrusted(&self, config: &LinkConfig) {
        if !self.machine.borrow().is_trusted_by(config) {
            self.set_end(LinkEnd::Untrusted);
            self.cut();
        }
    }

    /// Ends a link that is idle or has not finished its handshake, to make room for others.
    pub(crate) fn displace(&self) {
        self.set_end(LinkEnd::Displaced);
        self.cut();
    }

    /// Ends the link if the network has not delivered what was sent `age` ago or before. The kernel
    /// drops these bytes. A peer that still answers is only behind with its reading.
    pub(crate) fn end_if_stuck(&self, age: Duration, now: Duration) {
        if self.heard_at.get() + age <= now
            && let Some(watchdog) = &*self.watchdog.borrow()
        {
            let unacknowledged = watchdog.closer().unacknowledged();
            if self.sent.borrow().are_stuck(unacknowledged, age, now) {
                watchdog.closer().discard();
                self.set_end(LinkEnd::Undelivered);
                self.cut();
            }
        }
    }

    /// Sets the watchdog that ends the connection, or the attempt to connect, at its deadline.
    pub(crate) fn watch(&self, watchdog: Rc<Watchdog>) {
        self.watchdog.replace(Some(watchdog));
    }

    /// Ends the link for this reason, unless it is already ending for another one.
    pub(crate) fn set_end(&self, end: LinkEnd) {
        self.ending.borrow_mut().get_or_insert(end);
        self.account.fetcher.notify();
    }

    /// Whether the watchdog has ended the connection.
    fn has_stalled(&self) -> bool {
        let watchdog = self.watchdog.borrow();
        watchdog.as_ref().is_some_and(|dog| dog.has_expired())
    }

    pub(crate) fn is_ending(&self) -> bool {
        self.ending.borrow().is_some()
    }

    fn cut(&self) {
        if let Some(watchdog) = &*self.watchdog.borrow() {
            watchdog.closer().end();
        }
        self.writer.notify();
        self.account.reader.notify();
    }

    /// Decrypts received bytes, and notes who the peer is as soon as the handshake tells.
    fn receive(&self, received: &mut [u8]) -> Result<(), LinkError> {
        let mut machine = self.machine.borrow_mut();
        let outcome = machine.receive_in_place(received);
        if self.peer.get().is_none() {
            if let Some(peer) = machine.peer() {
                let _ = self.peer.set((peer.name.clone(), peer.role));
                self.settled.open();
                let watchdog = self.watchdog.borrow();
                watchdog.iter().for_each(|watchdog| watchdog.disarm());
            } else if let (Some(_), Some(watchdog)) = (machine.peer_key(), &*self.watchdog.borrow())
            {
                // The handshake has ended, and the Hello has not come with it.
                watchdog.closer().acknowledge();
            }
            self.writer.notify();
        }
        outcome
    }

    /// Passes received frames to the shard, as many as are allowed now. Returns whether there may be
    /// more.
    fn hand_over(&self, shell: &Shell, called: Option<Need>) -> bool {
        let frames_max = self.frames_allowed(shell, called);
        let Some((name, role)) = self.peer.get().filter(|_| !self.is_ending()) else {
            return false;
        };
        let mut machine = self.machine.borrow_mut();
        let (mut taken, mut bytes, load) = (0, 0, Cell::new(0));
        let broken = shell.timed_input("messages on links", |core, now| {
            self.heard_at.set(now.mono);
            if machine.has_chunks() && *role == Role::Node {
                core.handle_chunk(name, matches!(self.side, Side::Dialled(_)), now);
            }
            let mut received = machine.poll_frames();
            let frames = iter::from_fn(|| (load.get() < frames_max).then(|| received.next())?);
            let mut frames = frames
                .inspect(|it| {
                    load.update(|load| load + requests_in(it));
                    bytes += it.bytes.len();
                })
                .peekable();
            if let Side::Accepted { number, .. } = &self.side {
                while frames.peek().is_some() {
                    let next = frames.by_ref().take(AHEAD_MAX);
                    taken += core.handle_frames(*number, name, *role, next, now);
                }
            } else {
                for frame in frames {
                    taken += 1;
                    let handled = core.handle_answer(name, &frame, now);
                    handled.map_err(|broken| broken.to_string())?;
                }
            }
            Ok(())
        });
        let has_more = load.get() >= frames_max && machine.received().next().is_some();
        drop(machine);
        if *role == Role::Client {
            self.note_requests(shell, taken, bytes);
            self.account
                .charge(&shell.admission, called.map_or(0, |_| bytes));
            self.unpaid.set(taken);
        }
        shell.spend(load.get() * FRAME_WORK);
        broken
            .inspect_err(|broken: &String| self.refuse(broken))
            .is_ok()
            && has_more
    }

    /// Returns whether the link belongs to another shard. Call this before [`PeerLink::meet`].
    fn begin_move(&self, links: &Links) -> bool {
        let may_move = matches!(self.side, Side::Accepted { .. }) && !self.is_ending();
        let home = self
            .machine
            .borrow()
            .peer_hello()
            .and_then(|it| links.homes.of(it));
        self.home
            .set(home.filter(|it| may_move && *it != links.shell.number));
        self.home.get().is_some()
    }

    /// Notes who the peer is. Call this when the handshake has shown it.
    fn meet(&self, links: &Links) {
        self.admit(links);
        let machine = self.machine.borrow();
        let Some(hello) = machine.peer_hello().filter(|it| it.role == Role::Node) else {
            return;
        };
        let shell = &links.shell;
        let is_dialled = matches!(self.side, Side::Dialled(_));
        shell.input(|core, now| {
            core.handle_hello(hello, is_dialled, now);
            let mut queue = self.queue.borrow_mut();
            queue.edit(|frames| core.remove_given_up(&hello.name, frames));
        });
        // One link of the node is enough to compare the settings.
        if shell.number == 0 && is_dialled {
            let own = links.config.borrow().hello().clone();
            let mut differences = own.copies.differences(&hello.copies);
            let [own, theirs] = [own.features, hello.features].map(Eviction::word_of);
            differences.extend((own != theirs).then(|| ("eviction", own.into(), theirs.into())));
            for (setting, own, theirs) in differences {
                shell.warn(setting, |_| {
                    let peer = &hello.name;
                    tracing::warn!(
                        %peer, own, theirs, "{setting} should be the same on all nodes of the ring"
                    );
                });
            }
        }
    }

    /// Counts the link of a native client towards the connection limits of the shard and of its address.
    fn admit(&self, links: &Links) {
        let Side::Accepted { from, .. } = &self.side else {
            return;
        };
        if !self.is_of_client() {
            return;
        }
        self.heard_at.set(links.shell.now().mono);
        if let Some(watchdog) = &*self.watchdog.borrow() {
            // It has as long to read its answers as any other client.
            watchdog.closer().extend_timeout(Duration::ZERO);
        }
        if !links.make_room_for_client() {
            return self.refuse(
                "this shard has all the busy links that the node's limit of open files allows",
            );
        }
        match links
            .shell
            .admission
            .rate_limits
            .admit(Service::Native, from.ip())
        {
            Ok(client) => drop(self.client.set(client)),
            Err(Refused) => self.refuse("too many connections from this address"),
        }
    }

    /// Counts the served requests towards the client's rate limit, and waits as long as the limit
    /// requires.
    async fn pay(&self) {
        let Some(Some(client)) = self.client.get() else {
            return;
        };
        for _ in 0..self.unpaid.take() {
            while !self.is_ending()
                && let Err(wait) = client.take(1)
            {
                let _ = race(time::sleep(wait), self.account.reader.notified()).await;
            }
        }
    }

    /// Waits while the peer has too many unread answers, or long ones wait for room.
    async fn unflooded(&self) {
        while (self.is_flooded() || self.account.has_demands()) && !self.is_ending() {
            self.is_paused.set(true);
            self.account.reader.notified().await;
        }
    }

    fn is_flooded(&self) -> bool {
        let memory = &self.account.memory;
        let is_memory_left = memory.held() < MEMORY_ALLOWANCE || !memory.is_used_up(memory.held());
        let bytes_max = if is_memory_left {
            LINK_OUTPUT_BYTES_PAUSE
        } else {
            1
        };
        matches!(self.side, Side::Accepted { .. }) && self.queue.borrow().bytes() >= bytes_max
    }

    /// Waits until the received bytes may be served. Returns the need for which a client has waited.
    async fn turn(&self, shell: &Shell) -> Option<Need> {
        if self.is_of_client() {
            return self.client_turn(shell).await;
        }
        if self.is_stranger() {
            self.queue_time.update(|it| it.begin(shell.read_clock()));
            shell
                .admission
                .ready
                .turn(Want::Handshake, &self.account.reader)
                .await;
            self.queue_time.update(|it| it.end(shell.read_clock()));
        } else if shell.admission.ready.is_turn_over() {
            shell
                .admission
                .ready
                .turn(Want::Peer, &self.account.reader)
                .await;
        }
        None
    }

    /// Whether an unknown peer has dialled and not finished its handshake. Such handshakes have to
    /// queue, because strangers can start any number of them.
    fn is_stranger(&self) -> bool {
        !self.is_up() && matches!(self.side, Side::Accepted { .. })
    }
}

pub(super) async fn live(
    links: &Rc<Links>,
    link: &Rc<PeerLink>,
    mut reader: Reader,
    mut writer: Writer,
) -> LinkEnd {
    let written = monoio::spawn({
        let (links, link) = (Rc::clone(links), Rc::clone(link));
        async move {
            write_frames(&links, &link, &mut writer).await;
            writer
        }
    });
    let mut buffer = ReceiveBuffer::default();
    let end = read_frames(links, link, &mut reader, &mut buffer).await;
    link.set_end(end);
    link.writer.notify();
    let writer = written.await;
    if let (Some(shard), Side::Accepted { from, .. }) = (link.home.get(), &link.side) {
        link.watchdog.take();
        let machine = link.machine.replace(Link::accept(&links.config.borrow()));
        match socket::detach(reader, writer) {
            Ok(stream) => {
                links
                    .send_home(shard, (stream, *from, machine, Some(links.shell.number)))
                    .await;
            }
            Err(error) => return LinkEnd::Broken(error.to_string()),
        }
        return LinkEnd::Closed;
    }
    let end = link.ending.borrow().clone().unwrap_or(LinkEnd::Closed);
    linger(&mut reader, &mut buffer).await;
    if let Some(watchdog) = link.watchdog.take() {
        watchdog.disarm();
        watchdog.closer().end();
    }
    end
}

async fn read_frames(
    links: &Rc<Links>,
    link: &PeerLink,
    reader: &mut Reader,
    buffer: &mut ReceiveBuffer,
) -> LinkEnd {
    let shell = &links.shell;
    loop {
        link.unflooded().await;
        link.await_memory(shell).await;
        // A link that has moved here has received its Hello already.
        let has_arrived = !link.is_up() && link.machine.borrow().is_ready();
        let received = match has_arrived {
            true => Ok(0),
            false => reader.receive(buffer, link.interrupt(buffer)).await,
        };
        match received {
            Ok(0) if has_arrived => {}
            Ok(0) if link.has_stalled() => return LinkEnd::Stalled,
            Ok(0) => {
                return link
                    .machine
                    .borrow_mut()
                    .receive_end()
                    .map_or_else(LinkEnd::Failed, |()| LinkEnd::Closed);
            }
            Ok(count) => bump(&links.counts.bytes_in, count as u64),
            Err(error) if Interrupt::is_cause(&error) => {
                buffer.release();
                continue;
            }
            Err(error) => return LinkEnd::Broken(error.to_string()),
        }
        if link.is_of_client() {
            link.note_received(buffer.unread().len(), shell.last_turn());
        }
        let mut called = link.turn(shell).await;
        if link.is_ending() {
            return LinkEnd::Closed;
        }
        let handshake_work = if link.is_stranger() { WORK_PER_LOOK } else { 0 };
        shell.spend(handshake_work + buffer.unread().len() / BYTES_PER_WORK);
        let was_up = link.is_up();
        let outcome = link.receive(buffer.unread_mut());
        if let Err(error) = &outcome {
            // Set the reason at once. Otherwise a link with too many unread answers would wait for
            // a peer that is no longer served.
            link.set_end(LinkEnd::Failed(error.clone()));
            link.writer.notify();
        }
        buffer.consume(buffer.unread().len());
        if !was_up && link.is_up() {
            if !has_arrived && link.begin_move(links) {
                return LinkEnd::Closed;
            }
            if let (Side::Accepted { .. }, Some((name, Role::Node))) = (&link.side, link.peer.get())
                && links.config.borrow().difficulty().is_some()
            {
                dial_back::verify(links, link, name).await;
                if link.is_ending() {
                    return LinkEnd::Closed;
                }
            }
            link.meet(links);
        }
        // Small requests can have large answers: send them between batches, and stop reading if the
        // peer does not read them.
        loop {
            let has_more = link.hand_over(shell, called);
            link.pay().await;
            if !has_more {
                break;
            }
            shell.settle_decided();
            link.unflooded().await;
            called = link.turn(shell).await;
        }
        if let Err(error) = outcome {
            return LinkEnd::Failed(error);
        }
    }
}

/// Reads on for a moment. A socket that is closed with unread bytes sends a reset, and the peer may
/// then lose the alert or the reason that was just sent.
async fn linger(reader: &mut Reader, buffer: &mut ReceiveBuffer) {
    while matches!(reader.receive(buffer, None).await, Ok(1..)) {
        buffer.consume(buffer.unread().len());
    }
}

impl PeerLink {
    /// The name under which the log limit counts this peer.
    pub(crate) fn log_key(&self) -> String {
        match &self.side {
            Side::Accepted { from, .. } => from.ip().to_string(),
            Side::Dialled(name) => name.to_string(),
        }
    }
}

/// Names the peer, as far as it is known.
impl fmt::Display for PeerLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (&self.side, self.peer.get()) {
            (Side::Dialled(name), _) => write!(f, "to {name}"),
            (Side::Accepted { from, .. }, Some((name, _))) => write!(f, "from {name} ({from})"),
            (Side::Accepted { from, .. }, None) => write!(f, "from {from}"),
        }
    }
}

/// The most requests or answers that a frame can have.
fn requests_in(frame: &Frame<'_>) -> usize {
    match frame.header.kind {
        kind::BATCH => {
            (frame.body.len() / (HEADER_BYTES + KEY_BYTES)).clamp(1, batch::REQUESTS_MAX)
        }
        kind::REQUEST_BATCH | kind::VOTED_BATCH => {
            (frame.body.len() / request_batch::HEAD_BYTES).clamp(1, batch::REQUESTS_MAX)
        }
        _ => 1,
    }
}

/// The work for a frame, where a GET of the DHT API is 1: the frame is decrypted and its answer
/// encrypted.
const FRAME_WORK: usize = 2;
