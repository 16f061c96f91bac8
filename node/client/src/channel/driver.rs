//! The task of a shared connection. It sends and receives at once, and ends if the node falls silent.
//!
//! A node that owes answers and is quiet gets a ping. But a node also stops reading from a client that has
//! used up a limit. So it counts as silent only if it does not take a second connection either.

use std::collections::HashMap;
use std::convert::Infallible;
use std::io::{self, ErrorKind, Read as _};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use proto::codec;
use proto::message::{Message, RequestId};
use socket2::SockRef;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::{Call, Health, late};
use crate::Identity;
use crate::connection::{Connection, ConnectionError};

pub(super) struct Driver {
    connection: Connection,
    queue: UnboundedReceiver<Call>,
    health: Arc<Health>,
    sent: HashMap<RequestId, Call>,
    /// Encrypted bytes, and how many of them the socket has taken.
    output: Vec<u8>,
    written: usize,
    input: Vec<u8>,
    /// The ticks since the last sign of life. Unlike a clock, they stand still while this task cannot run.
    quiet_ticks: u32,
    /// The attempt to open a second connection.
    probe: JoinSet<Result<Connection, ConnectionError>>,
}

impl Driver {
    pub(super) fn new(
        connection: Connection,
        queue: UnboundedReceiver<Call>,
        health: Arc<Health>,
    ) -> Self {
        Self {
            connection,
            queue,
            health,
            sent: HashMap::new(),
            output: Vec::new(),
            written: 0,
            input: vec![0; READ_BYTES],
            quiet_ticks: 0,
            probe: JoinSet::new(),
        }
    }

    /// Runs until the channel is dropped or the connection fails. A distant node gets more time, by
    /// the duration of its `handshake`.
    pub(super) async fn run(mut self, identity: Identity, handshake: Duration) {
        let ended = self.serve(&identity, TICK.max(handshake / 3)).await;
        self.health
            .end(ended.map_or_else(|error| error.to_string(), |()| late(&self.connection.node)));
        if self.quiet_ticks > PING_TICKS || *self.health.silence.borrow() {
            // Otherwise the kernel would still deliver the given-up writes when a partition heals.
            let _ = SockRef::from(&self.connection.stream).set_linger(Some(Duration::ZERO));
        }
    }

    async fn serve(&mut self, identity: &Identity, tick: Duration) -> Result<(), ConnectionError> {
        let (mut timer, mut silence) = (pin!(sleep(tick)), self.health.silence.subscribe());
        while self.quiet_ticks < SILENT_TICKS || !self.health.has_choice.load(Ordering::Relaxed) {
            let stream = &self.connection.stream;
            tokio::select! {
                biased;
                _ = stream.readable() => {
                    let read = stream.try_read(&mut self.input);
                    self.receive(read)?;
                }
                _ = stream.writable(), if !self.output.is_empty() => {}
                call = self.queue.recv() => match call {
                    Some(call) => self.take_calls(call)?,
                    None => return Ok(()),
                },
                _ = silence.changed() => return Ok(()),
                Some(Ok(opened)) = self.probe.join_next() => self.handle_probe(&opened),
                () = &mut timer, if !self.sent.is_empty() => {
                    timer.as_mut().reset(Instant::now() + tick);
                    self.handle_tick(identity);
                }
            }
            self.send()?;
        }
        self.health.silence.send_replace(true);
        Ok(())
    }

    /// Takes all queued requests, so that they leave in one send.
    fn take_calls(&mut self, first: Call) -> Result<(), ConnectionError> {
        if self.sent.is_empty() {
            // A write on a closed connection would end as unknown. The runtime may not have noticed the end
            // yet, so this asks the kernel.
            let read = (&*SockRef::from(&self.connection.stream)).read(&mut self.input);
            self.receive(read)?;
        }
        let rest = std::iter::from_fn(|| self.queue.try_recv().ok());
        for call in [first].into_iter().chain(rest) {
            if !call.answer.is_closed()
                && let Some(frame) = call.frame.take()
            {
                self.connection.link.write_frames(&frame);
                self.sent.insert(call.id, call);
            }
        }
        Ok(())
    }

    fn send(&mut self) -> Result<(), ConnectionError> {
        let was_blocked = !self.output.is_empty();
        loop {
            if self.written == self.output.len() {
                (self.output, self.written) = (Vec::new(), 0);
                self.connection.link.transmit(&mut self.output);
            }
            if self.output.is_empty() {
                return Ok(());
            }
            match self
                .connection
                .stream
                .try_write(&self.output[self.written..])
            {
                Ok(bytes) => self.written += bytes,
                Err(error) => return self.judge(error),
            }
            if was_blocked {
                self.note_progress();
            }
        }
    }

    fn receive(&mut self, read: io::Result<usize>) -> Result<(), ConnectionError> {
        let taken = match read {
            Ok(0) => self.connection.link.receive_end(),
            Ok(bytes) => self
                .connection
                .link
                .receive_in_place(&mut self.input[..bytes]),
            Err(error) => return self.judge(error),
        };
        self.note_progress();
        // The answers before an error are valid.
        self.connection.pick(|id, message| {
            if let Message::Answer(answer) = message {
                let _ = self
                    .sent
                    .remove(&id)?
                    .answer
                    .send(answer.clone().into_owned());
            }
            None::<Infallible>
        })?;
        taken?;
        match self.connection.link.peer_has_closed() {
            true => Err(ConnectionError::Closed(self.connection.node.clone())),
            false => Ok(()),
        }
    }

    fn handle_tick(&mut self, identity: &Identity) {
        self.quiet_ticks += 1;
        if self.quiet_ticks == PING_TICKS {
            codec::encode(
                self.connection.link.outbox(),
                RequestId::default(),
                &Message::Ping,
            );
        } else if self.quiet_ticks == PROBE_TICKS {
            let (links, node) = (Arc::clone(&identity.0), self.connection.node.clone());
            self.probe = JoinSet::new();
            self.probe
                .spawn(async move { Connection::open(&links, &node).await });
        }
    }

    fn handle_probe(&mut self, opened: &Result<Connection, ConnectionError>) {
        // A node that stops or has too many connections refuses a new one, and still answers on the old one.
        match opened {
            Err(ConnectionError::Connect(_, error))
                if error.kind() != ErrorKind::ConnectionRefused => {}
            _ => self.quiet_ticks = 0,
        }
    }

    fn note_progress(&mut self) {
        self.health.progress.fetch_add(1, Ordering::Relaxed);
        self.quiet_ticks = 0;
    }

    fn judge(&self, error: io::Error) -> Result<(), ConnectionError> {
        match error.kind() {
            ErrorKind::WouldBlock | ErrorKind::Interrupted => Ok(()),
            _ => Err(ConnectionError::Io(self.connection.node.clone(), error)),
        }
    }
}

const TICK: Duration = Duration::from_millis(100);
const PING_TICKS: u32 = 2;
const PROBE_TICKS: u32 = 4;
/// A ring replaces a silent host in about a second.
const SILENT_TICKS: u32 = 11;
const READ_BYTES: usize = 64 << 10;
