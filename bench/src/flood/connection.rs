//! The connections of a flood: the bytes they send, whether they read answers, and when they
//! reconnect.
//!
//! All connections share one thread. A connection that the node closes is opened again, as a
//! hostile client would do.

use std::cell::Cell;
use std::io;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use anyhow::Result;
use driver::workload::keyspace;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpSocket, TcpStream};
use tokio::task::LocalSet;
use tokio::time::{self, MissedTickBehavior};

use super::{Kind, Outcome, client_hello};

/// Keeps `connections` connections open for `length`. Calls `ready` when each has been tried.
pub(crate) fn keep(
    kind: Kind,
    targets: &[SocketAddr],
    connections: u32,
    length: Duration,
    ready: impl FnOnce(),
) -> Result<Outcome> {
    let words = match kind {
        Kind::Hellos => client_hello::record()?,
        Kind::Pipelines | Kind::NeverRead => requests(),
        Kind::Idle
        | Kind::Strangers
        | Kind::Requests
        | Kind::Lookups
        | Kind::Commands
        | Kind::LongValues
        | Kind::Puts => Vec::new(),
    };
    let client = Rc::new(Client {
        kind,
        words,
        untried: Cell::new(connections),
        outcome: Cell::default(),
    });
    let runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = { runtime }.enable_all().build()?;
    let all = LocalSet::new();
    for (number, target) in (0..connections).zip(targets.iter().cycle()) {
        all.spawn_local(Rc::clone(&client).come_again(number, *target));
    }
    let first = Rc::clone(&client);
    runtime.block_on(all.run_until(async {
        while first.untried.get() > 0 {
            time::sleep(PAUSE).await;
        }
        ready();
        time::sleep(length).await;
    }));
    Ok(client.outcome.get())
}

/// State shared by all connections of a flood.
struct Client {
    kind: Kind,
    /// The bytes that a connection sends, once or repeatedly.
    words: Vec<u8>,
    untried: Cell<u32>,
    outcome: Cell<Outcome>,
}

impl Client {
    async fn come_again(self: Rc<Self>, number: u32, target: SocketAddr) {
        // Spread the first attempts: a full listen queue would only make the kernel wait.
        time::sleep(START_GAP * number).await;
        let mut turns = time::interval(PAUSE);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut is_tried = false;
        loop {
            turns.tick().await;
            let opened = time::timeout(CONNECT_WITHIN, self.open(target)).await;
            if !is_tried {
                is_tried = true;
                self.untried.set(self.untried.get() - 1);
            }
            let Ok(Ok(stream)) = opened else {
                self.count(|outcome| outcome.refused += 1);
                continue;
            };
            self.count(|outcome| outcome.opened += 1);
            self.stay(stream).await;
        }
    }

    async fn open(&self, target: SocketAddr) -> io::Result<TcpStream> {
        let socket = match target {
            SocketAddr::V4(_) => TcpSocket::new_v4()?,
            SocketAddr::V6(_) => TcpSocket::new_v6()?,
        };
        // Requests and answers have to wait in the node. In the kernel on this side they would use
        // up its memory for TCP, and the nodes on this machine need some of that as well.
        socket.set_send_buffer_size(SEND_BYTES)?;
        if self.kind == Kind::NeverRead {
            socket.set_recv_buffer_size(RECEIVE_BYTES_MIN)?;
        }
        // A connection that ends with a reset frees its port at once.
        socket.set_zero_linger()?;
        socket.connect(target).await
    }

    /// Uses one connection until the node closes it or the client has finished.
    async fn stay(&self, mut stream: TcpStream) {
        let (mut reader, mut writer) = stream.split();
        let closed = match self.kind {
            Kind::Hellos => {
                let hello = async {
                    writer.write_all(&self.words).await?;
                    reader.read_u8().await
                };
                // Long enough for an answer, if the node has time for one.
                time::timeout(HELLO_STAY, hello)
                    .await
                    .is_ok_and(|said| said.is_err())
            }
            Kind::Pipelines => tokio::select! {
                () = self.ask(&mut writer) => true,
                () = self.read(&mut reader) => true,
            },
            Kind::NeverRead => {
                self.ask(&mut writer).await;
                true
            }
            Kind::Idle
            | Kind::Strangers
            | Kind::Requests
            | Kind::Lookups
            | Kind::Commands
            | Kind::LongValues
            | Kind::Puts => {
                self.read(&mut reader).await;
                true
            }
        };
        self.count(|outcome| outcome.closed += u64::from(closed));
    }

    /// Sends requests as long as the node accepts them.
    async fn ask(&self, writer: &mut WriteHalf<'_>) {
        while writer.write_all(&self.words).await.is_ok() {}
    }

    /// Reads answers, but parses only their sizes and types.
    async fn read(&self, reader: &mut ReadHalf<'_>) {
        let mut answers = Answers::default();
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(bytes @ 1..) = reader.read(&mut buffer).await {
            answers.take(&buffer[..bytes]);
            let (all, absent) = std::mem::take(&mut answers.counted);
            self.count(|outcome| {
                outcome.answers += all;
                outcome.absent += absent;
            });
        }
    }

    fn count(&self, add: impl FnOnce(&mut Outcome)) {
        let mut outcome = self.outcome.get();
        add(&mut outcome);
        self.outcome.set(outcome);
    }
}

/// Counts DHT API answers in a stream that arrives in pieces.
#[derive(Default)]
struct Answers {
    /// Size and type of the current message, as far as they have arrived.
    head: Vec<u8>,
    /// Bytes of its body that are still missing.
    body: usize,
    /// The number of all answers, and of those that are a FAILURE.
    counted: (u64, u64),
}

impl Answers {
    fn take(&mut self, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let skipped = self.body.min(bytes.len());
            self.body -= skipped;
            bytes = &bytes[skipped..];
            let missing = (HEAD_BYTES - self.head.len()).min(bytes.len());
            self.head.extend_from_slice(&bytes[..missing]);
            bytes = &bytes[missing..];
            if let [size_high, size_low, type_high, type_low] = self.head[..] {
                let size = usize::from(u16::from_be_bytes([size_high, size_low]));
                let is_absent = u16::from_be_bytes([type_high, type_low]) == FAILURE;
                self.body = size.saturating_sub(HEAD_BYTES);
                self.head.clear();
                self.counted.0 += 1;
                self.counted.1 += u64::from(is_absent);
            }
        }
    }
}

/// GETs of all keys, repeated so often that one write gives a node thousands of them.
fn requests() -> Vec<u8> {
    let keys = (0..KEYS).map(|index| keyspace::key(DATA_SEED, index));
    let round: Vec<u8> = keys
        .flat_map(|key| [&GET_HEAD[..], key.as_bytes()].concat())
        .collect();
    round.repeat(ROUNDS)
}

/// Number of requested keys, and a data seed that makes them differ from the keys of calm clients.
pub(crate) const KEYS: u64 = 64;
pub(crate) const DATA_SEED: u64 = 666;

/// 64 rounds of 64 keys are 4,096 requests in one write.
const ROUNDS: usize = 64;

/// The head of a GET: size 36 and type 651.
const GET_HEAD: [u8; HEAD_BYTES] = [0, 36, 2, 139];
const HEAD_BYTES: usize = 4;
const FAILURE: u16 = 653;

/// Time between the first attempts of two connections.
const START_GAP: Duration = Duration::from_micros(100);

/// Time between two attempts of one connection.
const PAUSE: Duration = Duration::from_millis(100);

/// Room for a few requests ahead.
const SEND_BYTES: u32 = 16 * 1024;

const CONNECT_WITHIN: Duration = Duration::from_secs(1);
const HELLO_STAY: Duration = Duration::from_millis(50);
const READ_BYTES: usize = 16 * 1024;
const RECEIVE_BYTES_MIN: u32 = 4 * 1024;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_in_pieces_are_counted_whole() {
        let mut stream = vec![0, 40, 2, 140];
        stream.resize(40, 7);
        stream.extend([0, 36, 2, 141]);
        stream.resize(76, 7);
        for piece in 1..=stream.len() {
            let mut answers = Answers::default();
            stream.chunks(piece).for_each(|bytes| answers.take(bytes));
            assert_eq!(answers.counted, (2, 1), "in pieces of {piece} bytes");
        }
    }

    #[test]
    fn a_write_is_thousands_of_requests() {
        assert_eq!(requests().len(), 4_096 * 36);
    }
}
