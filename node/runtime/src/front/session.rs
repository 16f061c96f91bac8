//! A client's connection from accept to close or [move](super::moves): a reader task, a writer task and their deadlines.
//! `dht` and `resp` serve the requests, and `ordered` keeps the answers in order.

use std::cell::RefCell;
use std::net::{SocketAddr, TcpStream};
use std::rc::Rc;
use std::sync::Arc;

use monoio::time;
use tokio::sync::oneshot;

use super::connection::{ApiConnection, Origin, Protocol, Served};
use super::connections::ApiConnections;
use super::ordered::Next;
use super::resp;
use super::stream::{self, Failure, Incoming, Outgoing, SESSION_BYTES};
use crate::admission::fair_queue::Need;
use crate::admission::rate_limits::Service;
use crate::admission::ready_queue::Want;
use crate::count::bump;
use crate::io::deadlines::Watchdog;
use crate::io::listen::Acceptor;
use crate::io::notify::{Gate, race};
use crate::io::receive_buffer::ReceiveBuffer;
use crate::io::socket;
use crate::io::socket::{Interrupt, Reader, Writer};
use crate::limits::{
    BACKLOG_PAUSE, BYTES_PER_WORK, FRAME_DEADLINE, HANDSHAKE_DEADLINE, LINGER_DEADLINE,
    OUTPUT_BYTES_KEPT, PIPELINE_WAIT, RECEIVE_BYTES_MIN, WORK_PER_LOOK, time_earned,
};
use crate::shell::Shell;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Clients {
    Dht,
    Redis,
    /// The node tells these which node has a key.
    RedisCluster,
}

/// A port for clients of one kind.
pub(crate) struct Door {
    connections: Rc<ApiConnections>,
    clients: Clients,
}

impl Door {
    pub(crate) fn new(connections: &Rc<ApiConnections>, clients: Clients) -> Rc<Self> {
        let connections = Rc::clone(connections);
        Rc::new(Self {
            connections,
            clients,
        })
    }

    const fn service(&self) -> Service {
        match self.clients {
            Clients::Dht => Service::Api,
            Clients::Redis | Clients::RedisCluster => Service::Resp,
        }
    }
}

impl Acceptor for Door {
    fn report(&self, error: &std::io::Error) {
        self.connections.shell.warn_of_accept(error);
    }

    fn closing(&self) -> &Gate {
        &self.connections.closing
    }

    fn connections_max(&self) -> usize {
        self.connections.shell.connections_max.of_acceptor()
    }

    async fn make_room(&self) {
        if self.clients != Clients::Dht {
            let ready = &self.connections.shell.admission.ready;
            ready.handshakes_wanted(Want::ClientHandshake).await;
        }
        self.connections.close_idle().await;
    }

    fn take(self: &Rc<Self>, stream: TcpStream, from: SocketAddr) {
        let (connections, shell) = (&self.connections, &self.connections.shell);
        let Ok(client) = shell.admission.rate_limits.admit(self.service(), from.ip()) else {
            return;
        };
        let protocol = match self.clients {
            Clients::Dht => Protocol::Dht,
            // A client that uses TLS is told after its handshake.
            _ if connections.users().refuses(from.ip()) && connections.tls().is_none() => {
                resp::refuse(stream);
                return;
            }
            clients => {
                let is_local = from.ip().to_canonical().is_loopback();
                let is_cluster = clients == Clients::RedisCluster;
                let session = connections.new_session(is_local, is_cluster);
                Protocol::Resp(Box::new(RefCell::new(session)))
            }
        };
        let Some((reader, writer, closer)) = connections.open_socket(stream, from) else {
            return;
        };
        let origin = Origin {
            protocol,
            client: client.map(Arc::new),
            written: Default::default(),
        };
        let connection = connections.insert(Watchdog::new(closer), origin);
        bump(&connections.counts.connections, 1);
        if shell.connections_max.open() > shell.connections_max.api / 2 {
            // Silence in the kernel's queue counts. Otherwise a new client would wait there until
            // all silent connections before it have had their time.
            let silence = connection.watchdog.closer().silence();
            connection.moved(connection.moved.get().saturating_sub(silence));
        }
        connection.queue.borrow_mut().meter =
            (connection.speaks_resp()).then(|| connections.meter(from, Vec::new(), u8::MAX));
        shell.spawn(begin(
            Rc::clone(connections),
            connection,
            from,
            (reader, writer),
        ));
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum End {
    /// The client sends nothing more; answers are still sent.
    Finished,
    /// The client sent an invalid message; answers to its earlier requests are still sent.
    Violation,
    /// A message was not completed in time, the socket failed, or this node ended the connection.
    Broken,
    /// Nothing is in progress, and the connection goes on in the thread with this number.
    Moving(u8),
}

async fn begin(
    connections: Rc<ApiConnections>,
    connection: Rc<ApiConnection>,
    from: SocketAddr,
    socket: (Reader, Writer),
) {
    match open(&connections, &connection, from, socket).await {
        Some(streams) => {
            live(
                connections,
                connection,
                from,
                streams,
                ReceiveBuffer::default(),
            )
            .await;
        }
        None => {
            connection.watchdog.closer().end();
            connections.close(&connection);
        }
    }
}

/// Goes on with a connection that has come from another thread, perhaps with a part of a request.
pub(super) async fn resume(
    connections: Rc<ApiConnections>,
    connection: Rc<ApiConnection>,
    from: SocketAddr,
    (reader, writer): (Incoming, Outgoing),
    buffer: ReceiveBuffer,
) {
    reader.tls_bytes().inspect(|it| connection.set_tls(*it));
    connection.set_received(buffer.capacity());
    let unread = buffer.unread().len() + usize::from(reader.is_partial());
    watch_frame(&connections.shell, &connection, unread, unread);
    live(connections, connection, from, (reader, writer), buffer).await;
}

async fn live(
    connections: Rc<ApiConnections>,
    connection: Rc<ApiConnection>,
    from: SocketAddr,
    (mut reader, writer): (Incoming, Outgoing),
    mut buffer: ReceiveBuffer,
) {
    let shell = &connections.shell;
    let (hand_back, written) = oneshot::channel();
    shell.spawn(write_answers(
        Rc::clone(shell),
        Rc::clone(&connection),
        (writer, from),
        hand_back,
    ));
    let end = read_requests(&connections, &connection, (&mut reader, from), &mut buffer).await;
    connection.watchdog.disarm();
    if let End::Moving(to) = end {
        connection.is_leaving.set(true);
        connection.writer.notify();
        match written.await {
            Ok(writer) if !connection.has_ended() => {
                connections.send_away(to, (&connection, from), (reader, writer), buffer);
            }
            // This node has ended the connection meanwhile.
            _ => connections.close(&connection),
        }
        drop(connection);
        return shell.admission.buffers.balance();
    }
    connection.end_command();
    // The requests in progress may keep the connection for seconds.
    buffer.consume(buffer.unread().len());
    release_buffers(&connection, &mut reader, &mut buffer);
    match end {
        End::Finished | End::Violation => connection.queue.borrow_mut().finish(),
        End::Moving(_) => unreachable!("the connection has left"),
        End::Broken => {
            connection.queue.borrow_mut().abandon();
            // After an error of TLS the socket would still wait for the client to read.
            connection.watchdog.closer().end();
        }
    }
    connection.writer.notify();
    connection.account.wake();
    let _ = written.await;
    resp::unsubscribe_all(&connections, &connection);
    if end == End::Violation {
        bump(&connections.counts.violations, 1);
        linger(shell, &connection, &mut reader, &mut buffer).await;
    }
    connection.watchdog.closer().end();
    connections.close(&connection);
    drop(connection);
    shell.admission.buffers.balance();
    shell.admission.ready.note_room();
}

/// Sets up TLS, if the client has to use it. Returns `None` if that fails, or if the client is
/// refused because it is on another host.
async fn open(
    connections: &ApiConnections,
    connection: &ApiConnection,
    from: SocketAddr,
    (mut reader, mut writer): (Reader, Writer),
) -> Option<(Incoming, Outgoing)> {
    let tls = connections.tls().filter(|_| connection.speaks_resp());
    let Some(tls) = tls else {
        return Some(stream::open(reader, writer, None));
    };
    let (shell, watchdog) = (&connections.shell, &connection.watchdog);
    shell
        .deadlines
        .arm(watchdog, shell.now().mono + HANDSHAKE_DEADLINE);
    connection.set_tls(SESSION_BYTES);
    connection.is_receiving.set(true);
    let turn = async || {
        connection.received(0, shell.now().mono);
        connection.is_receiving.set(false);
        shell
            .admission
            .ready
            .turn(Want::ClientHandshake, &connection.account.reader)
            .await;
        shell.spend(WORK_PER_LOOK);
        connection.is_receiving.set(true);
        !connection.has_ended()
    };
    let tls = stream::shake_hands(&mut reader, &mut writer, &tls, resp::NEEDS_TLS, turn).await;
    watchdog.disarm();
    let (tls, refusal) = match tls {
        Ok(tls) => {
            watchdog.closer().acknowledge();
            connection.chain.replace(tls.chain());
            connection.tls.replace(tls.session());
            (Some(tls), None)
        }
        Err(Failure::Gone) => return None,
        Err(Failure::Refused(why)) => (None, Some(why)),
    };
    let (mut incoming, mut outgoing) = stream::open(reader, writer, tls);
    if let Some(why) = refusal {
        bump(&connections.counts.violations, 1);
        shell.warn("client tls", |left_out| {
            tracing::warn!(%from, left_out, "no TLS connection with a client: {why}");
        });
    } else if connections.users().refuses(from.ip()) {
        let _ = outgoing.send(resp::refusal(), || {}).await;
        outgoing.finish().await;
    } else {
        return Some((incoming, outgoing));
    }
    linger(
        shell,
        connection,
        &mut incoming,
        &mut ReceiveBuffer::default(),
    )
    .await;
    None
}

async fn read_requests(
    connections: &Rc<ApiConnections>,
    connection: &Rc<ApiConnection>,
    (reader, from): (&mut Incoming, SocketAddr),
    buffer: &mut ReceiveBuffer,
) -> End {
    let shell = &connections.shell;
    let account = &connection.account;
    loop {
        if connection.must_move()
            && let Some(to) = Box::pin(connections.prepare_move(connection, buffer)).await
        {
            return End::Moving(to);
        }
        connection.is_receiving.set(true);
        if buffer.growth() >= shell.admission.spare_bytes() {
            release_buffers(connection, reader, buffer);
        }
        if let growth @ 1.. = buffer.growth() {
            if growth > shell.admission.spare_bytes() && !account.is_on_credit() {
                await_memory(shell, connection, growth).await;
            }
            // The socket of a displaced client still has bytes, which must not take more memory.
            if connection.has_ended() {
                return End::Broken;
            }
            connection.set_received(buffer.next_capacity());
        }
        // An idle connection has to leave a spare thread, so that the thread can rest.
        let may_stop = buffer.has_spare() || reader.has_spare() || shell.is_spare;
        let result = reader
            .receive(buffer, may_stop.then_some(&connection.interrupt))
            .await;
        connection.is_receiving.set(false);
        match result {
            Ok(0) if connection.watchdog.has_expired() => return End::Broken,
            Ok(0) => return End::Finished,
            Ok(count) => {
                let now = shell.now().mono;
                connection.received(count, now);
                connections.moves.note_work(connection, count);
                // Others wait for the overdraft, so its holder gets no more time.
                let watchdog = &connection.watchdog;
                if watchdog.is_armed() && !account.has_overdraft() && connection.is_logged_in() {
                    watchdog.postpone(time_earned(count), now + FRAME_DEADLINE);
                }
                if let Some(bytes) = reader.tls_bytes() {
                    connection.set_tls(bytes);
                    shell.spend(1 + count / BYTES_PER_WORK);
                }
            }
            Err(error) if Interrupt::is_cause(&error) => {
                release_buffers(connection, reader, buffer);
                shell.admission.ready.note_room();
                continue;
            }
            Err(error) => {
                report(shell, from, &error);
                return End::Broken;
            }
        }
        connection.queue.borrow_mut().begin_pipeline();
        let received = buffer.unread().len();
        account.backlog.set(received);
        if let Some(end) = serve_received(connections, connection, reader, buffer).await {
            return end;
        }
        let unread = buffer.unread().len() + usize::from(reader.is_partial());
        watch_frame(shell, connection, unread, received);
    }
}

/// Logs it if the kernel has given a client up. Only the reader or the writer gets this error.
#[cold]
fn report(shell: &Shell, from: SocketAddr, error: &std::io::Error) {
    if error.kind() == std::io::ErrorKind::TimedOut {
        shell.warn("stalled client", |left_out| {
            tracing::warn!(%from, left_out, "giving up a client: {}", socket::STALLED);
        });
    }
}

/// Frees the memory that the received bytes do not need.
#[cold]
fn release_buffers(connection: &ApiConnection, reader: &mut Incoming, buffer: &mut ReceiveBuffer) {
    buffer.release();
    // Others wait for the overdraft, so its holder goes on with long receives.
    if !connection.account.is_on_credit() {
        reader.release();
    }
    match reader.tls_bytes() {
        Some(bytes) => {
            connection.set_tls(bytes);
            connection.set_received(buffer.capacity());
        }
        // Without TLS, the kernel gets this buffer at once.
        None => connection.set_received(buffer.capacity().max(RECEIVE_BYTES_MIN)),
    }
}

/// Waits until the connection may enlarge its buffer for an incomplete message. The time of the
/// wait does not count against the client.
async fn await_memory(shell: &Shell, connection: &ApiConnection, bytes: usize) {
    let account = &connection.account;
    connection.watchdog.disarm();
    connection.awaits_memory.set(true);
    connection.account();
    account
        .wait(&shell.admission, Need::Buffer(bytes), || {
            connection.has_ended()
        })
        .await;
    connection.awaits_memory.set(false);
    let now = shell.now().mono;
    connection.moved(now);
    shell
        .deadlines
        .arm(&connection.watchdog, now + FRAME_DEADLINE);
}

/// Serves all complete requests in `buffer`, with the waits that they need. Returns why reading
/// ends, if it does.
async fn serve_received(
    connections: &Rc<ApiConnections>,
    connection: &ApiConnection,
    reader: &mut Incoming,
    buffer: &mut ReceiveBuffer,
) -> Option<End> {
    let shell = &connections.shell;
    let mut need = shell.admission.ready.is_turn_over().then_some(Need::Time);
    loop {
        if let Some(need) = need {
            connection
                .account
                .wait(&shell.admission, need, || connection.has_ended())
                .await;
        }
        if connection.has_ended() {
            return Some(End::Broken);
        }
        let served = connection.serve(connections, buffer, need.take());
        if served != Served::All {
            connection.watchdog.disarm();
        }
        match served {
            Served::All => return None,
            Served::Slice => need = Some(Need::Time),
            Served::Full => need = Some(Need::Requests),
            Served::Paused if connection.lacks_backlog_room(shell) => {
                let _ = race(
                    connection.account.reader.notified(),
                    time::sleep(BACKLOG_PAUSE),
                )
                .await;
            }
            Served::Paused => {
                connection.account.reader.notified().await;
                if connection.is_shrunk() {
                    release_buffers(connection, reader, buffer);
                    shell.admission.ready.note_room();
                }
            }
            Served::Limited(wait) => time::sleep(wait).await,
            Served::Violation => return Some(End::Violation),
            Served::Finished => return Some(End::Finished),
        }
    }
}

/// Sets the deadline for a message that has arrived only in part. It counts from the message's
/// first byte: only a Redis client earns more time with more bytes.
fn watch_frame(shell: &Shell, connection: &ApiConnection, unread: usize, received: usize) {
    let watchdog = &connection.watchdog;
    if unread == 0 {
        watchdog.disarm();
    } else if unread < received || !watchdog.is_armed() {
        shell
            .deadlines
            .arm(watchdog, shell.now().mono + FRAME_DEADLINE);
    }
}

/// Sends the answers until the connection ends. If it moves instead, `hand_back` gets the writer.
async fn write_answers(
    shell: Rc<Shell>,
    connection: Rc<ApiConnection>,
    (mut writer, from): (Outgoing, SocketAddr),
    hand_back: oneshot::Sender<Outgoing>,
) {
    let mut buffer = Vec::new();
    loop {
        if connection.queue.borrow().is_partial() {
            let whole = async {
                while connection.queue.borrow().is_partial() {
                    connection.writer.notified().await;
                }
            };
            let _ = race(whole, time::sleep(PIPELINE_WAIT)).await;
        }
        let has_messages = connection.queue.borrow().message_bytes() > 0;
        if has_messages && shell.admission.ready.is_turn_over() {
            connection.account.wait_to_send(&shell.admission).await;
        }
        let next = connection.queue.borrow_mut().take_output(&mut buffer);
        if has_messages {
            // No request has paid for this work. It begins a turn, whose end calls the next writers.
            shell.now();
            shell.spend(1 + buffer.len() / BYTES_PER_WORK);
        }
        match next {
            Next::Wait if connection.is_leaving.get() => return drop(hand_back.send(writer)),
            Next::Wait => {
                if connection.is_shrunk() {
                    buffer = Vec::new();
                }
                connection.writer.notified().await;
            }
            Next::End => {
                writer.finish().await;
                break;
            }
            Next::Write => {
                let is_long = buffer.len() > OUTPUT_BYTES_KEPT;
                connection.note_sent(shell.last_turn());
                connection.sending(buffer.capacity());
                connection.resume();
                let taken = || connection.note_sent(shell.last_turn());
                let (result, emptied) = writer.send(std::mem::take(&mut buffer), taken).await;
                buffer = emptied;
                connection.sending(0);
                connection.resume();
                shell.admission.ready.note_room();
                if let Err(error) = result {
                    report(&shell, from, &error);
                    connection.queue.borrow_mut().abandon();
                    connection.watchdog.closer().end();
                    connection.account.wake();
                    break;
                }
                if is_long {
                    shell.admission.buffers.end_stall();
                }
                buffer.shrink_to(OUTPUT_BYTES_KEPT);
            }
        }
    }
}

/// Closes the sending side and reads on for a moment. A socket that is closed with unread bytes
/// sends a reset, and the client may then lose the last answer.
async fn linger(
    shell: &Rc<Shell>,
    connection: &ApiConnection,
    reader: &mut Incoming,
    buffer: &mut ReceiveBuffer,
) {
    connection.watchdog.closer().finish();
    shell
        .deadlines
        .arm(&connection.watchdog, shell.now().mono + LINGER_DEADLINE);
    loop {
        buffer.consume(buffer.unread().len());
        if !matches!(reader.receive(buffer, None).await, Ok(1..)) {
            return;
        }
    }
}
