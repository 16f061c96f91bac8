//! One connection of a client: its parts of the limits, and the loop that serves its requests.

use std::cell::{Cell, RefCell};
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

use engine::request::Asker;

use super::batch::Slice;
use super::connections::ApiConnections;
use super::dht::Dht;
use super::moves::Mobility;
use super::ordered::{ApiQueue, Number};
use super::resp::{self, Session};
use super::ticket::{ApiTicket, Front};
use crate::admission::account::Account;
use crate::admission::fair_queue::Need;
use crate::admission::loan::Debt;
use crate::admission::rate_limits::Client;
use crate::io::deadlines::Watchdog;
use crate::io::notify::Notify;
use crate::io::receive_buffer::ReceiveBuffer;
use crate::io::socket::Interrupt;
use crate::limits::{
    KERNEL_BYTES, MEMORY_ALLOWANCE, MESSAGE_BYTES_MAX, RECEIVE_BYTES_MAX, REST_MIN, SILENCE_MIN,
    time_earned,
};
use crate::shell::Shell;
use crate::shell::long_answers::{Fate, Recipient};

/// One connection, shared by its reader task, its writer task and the code that passes answers to
/// it.
pub(crate) struct ApiConnection {
    /// The number of its place in [`ApiConnections`], which its tickets contain.
    pub(crate) place: u32,
    pub(super) protocol: Protocol,
    pub(super) chain: RefCell<proto::tls::Chain>,
    /// The session of an encrypted connection, from its handshake until its tasks end.
    pub(super) tls: RefCell<Weak<RefCell<proto::server_tls::Session>>>,
    /// Keeps the answers in order.
    pub(crate) queue: RefCell<ApiQueue>,
    pub(super) written: resp::written::Written,
    /// Notified when there may be something to write.
    pub(crate) writer: Notify,
    /// Ends the connection when a deadline passes.
    pub(crate) watchdog: Rc<Watchdog>,
    /// The rate limits of the client's address; `None` if none are configured.
    pub(super) client: Option<Arc<Client>>,
    pub(super) mobility: Mobility,
    pub(super) account: Account,
    received_bytes: Cell<usize>,
    /// Bytes of its open transaction.
    pub(super) kept_bytes: Cell<usize>,
    /// `None` if the connection is not encrypted.
    tls_bytes: Cell<Option<usize>>,
    sending_bytes: Cell<usize>,
    /// When the first bytes arrived during the send in progress, in monotonic time.
    blocked_since: Cell<Option<Duration>>,
    /// The time that the client has earned by sending since then.
    earned: Cell<Duration>,
    /// Whether the client has got more time for that send.
    is_extended: Cell<bool>,
    /// When the client last sent or received anything, in monotonic time.
    pub(super) moved: Cell<Duration>,
    /// When the writer last began a send, or the kernel took a part of one.
    sent_at: Cell<Duration>,
    /// The value of `moved` when it last gave its buffers back.
    shrunk_after: Cell<Duration>,
    pub(super) interrupt: Interrupt,
    /// Whether the client has not sent anything yet.
    pub(super) is_silent: Cell<bool>,
    /// Whether the reader waits for the client, or for memory to receive more.
    pub(crate) is_receiving: Cell<bool>,
    pub(super) awaits_memory: Cell<bool>,
    /// Whether the client is in WAIT.
    pub(super) awaits_copies: Cell<bool>,
    /// Whether the next request was already counted towards the rate limit of the client's address.
    is_paid: Cell<bool>,
    is_paused: Cell<bool>,
    /// Whether the reader has stopped for a move.
    pub(super) is_leaving: Cell<bool>,
    is_ended: Cell<bool>,
    pub(super) is_closed: Cell<bool>,
}

/// The reason why the node stopped serving the requests in a receive buffer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Served {
    /// All complete requests are served. The next one has not arrived completely.
    All,
    /// The connection has used up its slice of work: other connections have their turn first.
    Slice,
    /// The next request has to wait until answers arrive or are sent.
    Paused,
    /// The next request has to wait until fewer requests of all clients are in progress.
    Full,
    /// The next request has to wait for this time, because of the rate limit.
    Limited(Duration),
    /// The next bytes are not a valid request.
    Violation,
    /// The client has ended the session with a request.
    Finished,
}

pub(crate) enum Protocol {
    Dht,
    Resp(Box<RefCell<Session>>),
}

/// The state with which a connection begins on a thread.
pub(super) struct Origin {
    pub(super) protocol: Protocol,
    pub(super) client: Option<Arc<Client>>,
    pub(super) written: resp::written::Written,
}

impl ApiConnection {
    pub(super) fn new(
        shell: &Shell,
        place: u32,
        watchdog: Rc<Watchdog>,
        Origin {
            protocol,
            client,
            written,
        }: Origin,
    ) -> Self {
        Self {
            place,
            protocol,
            chain: RefCell::default(),
            tls: RefCell::default(),
            queue: RefCell::default(),
            written,
            mobility: Mobility::default(),
            writer: Notify::default(),
            watchdog,
            client,
            account: Account::new(&shell.admission),
            received_bytes: Cell::default(),
            kept_bytes: Cell::default(),
            tls_bytes: Cell::default(),
            sending_bytes: Cell::default(),
            blocked_since: Cell::default(),
            earned: Cell::default(),
            is_extended: Cell::default(),
            moved: Cell::new(shell.now().mono),
            sent_at: Cell::default(),
            shrunk_after: Cell::new(Duration::MAX),
            interrupt: Interrupt::default(),
            is_silent: Cell::new(true),
            is_receiving: Cell::default(),
            awaits_memory: Cell::default(),
            awaits_copies: Cell::default(),
            is_paid: Cell::default(),
            is_paused: Cell::new(false),
            is_leaving: Cell::new(false),
            is_ended: Cell::new(false),
            is_closed: Cell::new(false),
        }
    }

    /// Notes that the client has sent `bytes` of requests at `now`.
    pub(crate) fn received(&self, bytes: usize, now: Duration) {
        self.is_silent.set(false);
        self.moved(now);
        if self.is_blocked() {
            // The time to read the answers counts from the end of a pipeline, unless it trickles.
            let since = self.blocked_since.get().unwrap_or(now);
            self.blocked_since.set(Some(since));
            let earned = self.earned.get() + time_earned(bytes);
            self.earned.set(earned);
            if now > since + REST_MIN {
                self.watchdog
                    .closer()
                    .extend_timeout(earned.min(now - since));
                self.is_extended.set(true);
            }
        }
    }

    /// Whether the writer waits for a Redis client. Many of these read no answer until they have
    /// sent their whole pipeline.
    fn is_blocked(&self) -> bool {
        self.sending_bytes.get() > 0 && self.is_logged_in()
    }

    /// Notes that the client has sent or received something at `now`.
    pub(crate) fn moved(&self, now: Duration) {
        self.moved.set(now);
    }

    pub(super) fn note_sent(&self, now: Duration) {
        self.sent_at.set(now);
        self.moved(now);
    }

    pub(crate) fn set_received(&self, bytes: usize) {
        self.received_bytes.set(bytes);
        self.account();
    }

    /// Notes that the connection is encrypted, and the memory that TLS needs for it.
    pub(super) fn set_tls(&self, bytes: usize) {
        if self.tls_bytes.replace(Some(bytes)) != Some(bytes) {
            self.account();
        }
    }

    pub(super) const fn speaks_resp(&self) -> bool {
        matches!(self.protocol, Protocol::Resp(_))
    }

    pub(super) fn end(&self) {
        self.is_ended.set(true);
        self.watchdog.closer().end();
        self.account.wake();
    }

    /// Whether the node serves no further requests of the client.
    pub(crate) fn has_ended(&self) -> bool {
        self.is_ended.get() || self.queue.borrow().is_abandoned()
    }

    /// Sets the length of the answers that are being sent, 0 if there are none.
    pub(crate) fn sending(&self, bytes: usize) {
        let kernel_bytes = if bytes > 0 { KERNEL_BYTES } else { 0 };
        let sent = self.sending_bytes.replace(bytes + kernel_bytes);
        self.account.note_sent(sent.saturating_sub(KERNEL_BYTES));
        self.blocked_since.set(None);
        self.earned.set(Duration::ZERO);
        if self.is_extended.take() {
            self.watchdog.closer().extend_timeout(Duration::ZERO);
        }
        self.account();
    }

    /// Whether memory is so scarce that the client has to read its answers before its next request
    /// is served.
    pub(super) fn is_scarce(&self, queue: &ApiQueue) -> bool {
        let waits = queue.has_output() || queue.in_flight() > 0 || self.sending_bytes.get() > 0;
        waits && {
            let held = self.buffer_bytes() + queue.memory() + queue.expected_bytes();
            held >= MEMORY_ALLOWANCE && self.account.memory.is_used_up(held)
        }
    }

    /// Whether the connection is idle: the node waits for the client, or the client is in WAIT, and it
    /// has neither sent nor received anything for a while.
    pub(super) fn has_rested(&self, now: Duration) -> bool {
        let is_client_due = self.is_receiving.get() && !self.queue.borrow().has_output()
            || self.sending_bytes.get() > 0;
        let rest = now.saturating_sub(self.moved.get());
        let rest_min = if self.is_silent.get() {
            SILENCE_MIN
        } else {
            REST_MIN
        };
        let is_resting = rest >= rest_min;
        let is_idle = || {
            self.queue.borrow().in_flight() == 0
                || self.sending_bytes.get() > 0 && self.account.has_demands()
        };
        !self.is_ended.get()
            && is_resting
            && (is_client_due && is_idle() || self.awaits_copies.get())
            && !self.is_subscriber()
    }

    pub(super) fn has_stopped_reading(&self, now: Duration) -> bool {
        self.sending_bytes.get() > 0 && now >= self.sent_at.get() + REST_MIN
    }

    /// Gives the buffers back, if the client has been idle or waiting `since` that time. Returns whether it did.
    pub(super) fn shrink_if_idle(&self, since: Duration) -> bool {
        let awaits_answers = || self.is_paused.get() && self.queue.borrow().in_flight() > 0;
        let is_idle = self.moved.get() <= since
            && !self.is_shrunk()
            && (self.is_receiving.get() || awaits_answers());
        if is_idle {
            self.shrunk_after.set(self.moved.get());
            self.queue.borrow_mut().shrink();
            self.account();
            // The reader and the writer have buffers of their own.
            if self.is_receiving.get() {
                self.interrupt.raise();
            } else {
                self.account.reader.notify();
            }
            self.writer.notify();
        }
        is_idle
    }

    pub(super) fn is_shrunk(&self) -> bool {
        self.shrunk_after.get() == self.moved.get()
    }

    /// Whether the client holds much memory that it could free by sending or reading more.
    pub(super) fn is_owing(&self) -> bool {
        let is_sending = self.watchdog.is_armed() || self.kept_bytes.get() > 0;
        let holds_much = self.account.has_overdraft() || self.account.memory.held() > KERNEL_BYTES;
        holds_much && (self.sending_bytes.get() > 0 || is_sending && !self.awaits_memory.get())
    }

    /// Updates its parts of the limits that all connections share.
    pub(super) fn account(&self) {
        let queue = self.queue.borrow();
        self.account.set_load(queue.load());
        let expected = if self.account.has_demands() {
            0
        } else {
            queue.expected_bytes()
        };
        self.account
            .set_memory(self.buffer_bytes() + queue.memory() + expected, || Debt {
                kept: self.kept_bytes.get(),
                sending: self.sending_bytes.get(),
                held: queue.held_bytes() + self.account.collected.held(),
                has_output: queue.has_output(),
            });
    }

    /// Memory of the received requests and of the answers that are being sent.
    fn buffer_bytes(&self) -> usize {
        let tls_bytes = self.tls_bytes.get().unwrap_or(0);
        self.received_bytes.get() + self.kept_bytes.get() + tls_bytes + self.sending_bytes.get()
    }

    /// Whether all requests are answered, and all answers are sent.
    pub(super) fn is_quiet(&self) -> bool {
        let queue = self.queue.borrow();
        queue.in_flight() == 0
            && !queue.has_output()
            && self.sending_bytes.get() == 0
            && !self.account.has_demands()
    }

    /// Lets the reader wait until the connection [is quiet](Self::is_quiet) or has ended.
    pub(super) async fn quiet(&self) {
        while !self.is_quiet() && !self.has_ended() {
            self.is_paused.set(true);
            self.account.reader.notified().await;
        }
    }

    /// Wakes the reader if it has paused, and has room for many requests.
    pub(crate) fn resume(&self) {
        if self.is_paused.get() && !self.queue.borrow().is_half_full() {
            self.is_paused.set(false);
            self.account.reader.notify();
        }
    }

    /// Serves the complete requests in `buffer`, up to a slice of work. `called` is the need for
    /// which the connection has just waited.
    pub(crate) fn serve(
        &self,
        connections: &Rc<ApiConnections>,
        buffer: &mut ReceiveBuffer,
        mut called: Option<Need>,
    ) -> Served {
        if self.awaits_more(buffer.unread()) {
            self.set_received(buffer.capacity());
            return Served::All;
        }
        if self.account.has_demands() {
            return Served::Paused;
        }
        let shell = &connections.shell;
        let (received, owed) = (
            buffer.unread().len(),
            called.map(|_| self.queue.borrow().owed_bytes()),
        );
        let (mut unread, mut work) = (usize::MAX, 0);
        let mut served = loop {
            let served = shell.input(|core, now| {
                // Having waited counts once.
                let room = self
                    .account
                    .requests_allowed(&shell.admission, called.take());
                let mut slice = Slice {
                    connections,
                    connection: self,
                    queue: &mut self.queue.borrow_mut(),
                    now,
                    room,
                    work: &mut work,
                };
                match &self.protocol {
                    Protocol::Dht => slice.serve(&mut Dht::default(), core, buffer),
                    Protocol::Resp(session) => session.borrow_mut().serve(&mut slice, core, buffer),
                }
            });
            // The next request may wait for an answer that is in the shard's outputs already. Carry
            // these out and try again first.
            let waits = matches!(served, Served::Paused | Served::Full);
            if !waits || buffer.unread().len() == unread {
                break served;
            }
            unread = buffer.unread().len();
            shell.settle_decided();
        };
        let consumed = received - buffer.unread().len();
        if let Some(owed) = owed {
            let queue = self.queue.borrow();
            let bytes = consumed + queue.owed_bytes().saturating_sub(owed);
            self.account.charge(&shell.admission, bytes);
            let is_dependent =
                served == Served::Paused && !queue.is_full() && !self.is_scarce(&queue);
            self.account.short_turn.set(is_dependent.then_some(bytes));
        }
        if consumed > 0 {
            self.end_request(shell, buffer);
        }
        if served == Served::Full && self.account.awaits_allowance() {
            match self.queue.borrow().started() {
                // No answer would end a pause.
                0 => self.account.unpark(),
                _ => served = Served::Paused,
            }
        }
        if served == Served::Paused
            && self.is_blocked()
            && shell.admission.buffers.has_backlog_room()
            && self.queue.borrow_mut().set_aside()
        {
            served = Served::Slice;
        }
        self.is_paused.set(served == Served::Paused);
        if served == Served::All {
            self.send_at_once(shell);
        }
        self.wake_writer();
        self.set_received(buffer.capacity());
        shell.spend(work);
        served
    }

    /// Frees the memory that a long request has needed.
    fn end_request(&self, shell: &Shell, buffer: &mut ReceiveBuffer) {
        if self.account.end_request() {
            shell.admission.buffers.end_stall();
        }
        let capacity = buffer.capacity();
        if capacity > RECEIVE_BYTES_MAX
            && buffer.unread().len() < capacity / 4
            && (capacity > MESSAGE_BYTES_MAX || !shell.admission.buffers.is_plentiful())
        {
            buffer.release();
        }
    }

    /// Sends the answers without the writer, if that is idle. This works for the first sends of a turn.
    /// Without load, an answer then waits for no other task.
    pub(super) fn send_at_once(&self, shell: &Shell) {
        if self.sending_bytes.get() > 0 || shell.first_sends.is_used_up() {
            return;
        }
        let send = |bytes: &[u8]| {
            // After an error the writer's send fails as well, and ends the connection.
            let Some(Ok(sent)) = shell.first_sends.send(self.watchdog.closer(), bytes) else {
                return 0;
            };
            self.moved(shell.last_turn());
            shell.admission.ready.note_room();
            sent
        };
        let mut queue = self.queue.borrow_mut();
        if self.tls_bytes.get().is_none() {
            return queue.offer_output(send);
        }
        let Some(session) = self.tls.borrow().upgrade() else {
            return;
        };
        let (mut session, mut unsent) = (session.borrow_mut(), None);
        queue.offer_output(|output| {
            session.seal(output);
            unsent = (!session.offer(send)).then_some(output.len());
            output.len()
        });
        if let Some(bytes) = unsent {
            queue.note_sealed(bytes);
        }
    }

    pub(super) fn wake_writer(&self) {
        if self.queue.borrow().needs_writer() {
            self.writer.notify();
        }
    }

    /// Counts the next request towards the rate limit of the client's address, once. The error is
    /// the time for which the request has to wait.
    pub(super) fn pay(&self) -> Result<(), Duration> {
        if let Some(client) = &self.client
            && !self.is_paid.get()
        {
            client.take(1)?;
            self.is_paid.set(true);
        }
        Ok(())
    }

    /// The next request was served, so the one after it counts anew.
    pub(super) fn note_paid(&self) {
        self.is_paid.set(false);
    }

    /// Whether a Redis client has to read before it gets more answers, which the log then says.
    pub(super) fn lacks_backlog_room(&self, shell: &Shell) -> bool {
        let lacks = self.is_blocked() && !shell.admission.buffers.has_backlog_room();
        if lacks {
            shell.warn("backlog", |left_out| {
                tracing::warn!(
                    left_out,
                    "buffers_max has no room for more unread answers, so a Redis client has \
                     to read first: raise it, or send shorter pipelines"
                );
            });
        }
        lacks
    }
}

impl Recipient for ApiConnection {
    fn account(&self) -> &Account {
        &self.account
    }

    fn refresh(&self) {
        self.account();
    }

    fn has_ended(&self) -> bool {
        self.has_ended()
    }

    fn is_behind(&self, shell: &Shell) -> bool {
        match self.is_blocked() {
            true => self.lacks_backlog_room(shell),
            false => self.sending_bytes.get() > 0 || self.queue.borrow().may_send(),
        }
    }

    fn fate(&self, asker: &Asker) -> Fate {
        if let Asker::Front { ticket, .. } = asker
            && let Front::Api(ApiTicket {
                number: Number::Asked(number),
                ..
            }) = Front::of(*ticket)
        {
            return match self.queue.borrow().ahead_of(number) {
                0 => Fate::Sent,
                ahead => Fate::Held(ahead),
            };
        }
        Fate::Collected
    }
}
