//! Wide-area delays and partitions for experiments. A dialled link that may have either goes through
//! a relay on a thread of its own, which holds the bytes of both directions back, those of the
//! handshake too. Other links do not pass this code.

use std::cell::OnceCell;
use std::hash::{BuildHasher as _, RandomState};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::time::Duration;
use std::{future, io, thread};

use files::config::Config;
use proto::peer::NodeName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, sleep_until};

use super::partitions::{self, Partitions};

pub(super) struct Delays {
    usual: Duration,
    jitter: Duration,
    round_trips: Vec<(NodeName, Duration)>,
    name: NodeName,
    partition_file: Option<PathBuf>,
    partitions: watch::Sender<Partitions>,
    relay: OnceCell<Handle>,
}

impl Delays {
    pub(super) fn of(config: &Config) -> Self {
        Self {
            usual: config.delay,
            jitter: config.delay_jitter,
            round_trips: config.round_trips.clone(),
            name: config.advertise.clone(),
            partition_file: config.partition_file.clone(),
            partitions: watch::Sender::default(),
            relay: OnceCell::new(),
        }
    }

    /// The connection to use in place of `far`, which leads to the peer `to`.
    pub(super) fn apply(&self, to: &NodeName, far: TcpStream) -> io::Result<TcpStream> {
        let delay = self
            .round_trips
            .iter()
            .find(|(name, _)| name == to)
            .map_or(self.usual, |(_, time)| *time / 2);
        if (delay + self.jitter).is_zero() && self.partition_file.is_none() {
            return Ok(far);
        }
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let own = TcpStream::connect(listener.local_addr()?)?;
        let (near, from) = listener.accept()?;
        if from != own.local_addr()? {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        own.set_nonblocking(true)?;
        let _relay = self.relay()?.enter();
        let (near, far) = (split(near)?, split(far)?);
        // TCP's own handshake would have taken a round trip.
        let start = Instant::now() + 2 * delay;
        let (out, back) = ([&self.name, to], [to, &self.name]);
        for (from, to, ends) in [(near.0, far.1, out), (far.0, near.1, back)] {
            let way = (self.partitions.subscribe(), ends.map(NodeName::clone));
            tokio::spawn(carry(from, to, way, start, delay, self.jitter));
        }
        Ok(own)
    }

    fn relay(&self) -> io::Result<&Handle> {
        if let Some(relay) = self.relay.get() {
            return Ok(relay);
        }
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let handle = runtime.handle().clone();
        if let Some(path) = self.partition_file.clone() {
            handle.spawn(partitions::follow(path, self.partitions.clone()));
        }
        thread::Builder::new()
            .name("chordite-delay".into())
            .spawn(move || runtime.block_on(future::pending::<()>()))?;
        Ok(self.relay.get_or_init(|| handle))
    }
}

fn split(stream: TcpStream) -> io::Result<(OwnedReadHalf, OwnedWriteHalf)> {
    stream.set_nonblocking(true)?;
    stream.set_nodelay(true)?;
    Ok(tokio::net::TcpStream::from_std(stream)?.into_split())
}

/// Bytes keep their order whatever the jitter is, as in TCP. The end of the stream is delayed too.
async fn carry(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    (mut partitions, [source, target]): (watch::Receiver<Partitions>, [NodeName; 2]),
    start: Instant,
    delay: Duration,
    jitter: Duration,
) {
    let (sender, mut in_flight) = mpsc::channel(CHUNKS_MAX);
    let read = async move {
        let (mut buffer, random) = (vec![0; CHUNK_BYTES], RandomState::new());
        loop {
            let count = from.read(&mut buffer).await.unwrap_or(0);
            let now = Instant::now().max(start);
            let more = jitter.mul_f64(random.hash_one(now) as f64 / (u64::MAX / 2) as f64);
            let due = now + (delay + more).saturating_sub(jitter + TIMER_LATENESS);
            if sender.send((due, buffer[..count].to_vec())).await.is_err() || count == 0 {
                return;
            }
        }
    };
    let write = async move {
        while let Some((due, bytes)) = in_flight.recv().await {
            // Without a delay the timer would add a millisecond.
            if due > Instant::now() {
                sleep_until(due).await;
            }
            let is_open = partitions
                .wait_for(|it| !it.blocks(&source, &target))
                .await
                .is_ok();
            if !is_open || to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    };
    tokio::join!(read, write);
}

const CHUNK_BYTES: usize = 16 * 1024;
const CHUNKS_MAX: usize = 4_096;
/// tokio rounds both its deadlines and its waits up to milliseconds.
const TIMER_LATENESS: Duration = Duration::from_millis(1);
