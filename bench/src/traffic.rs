//! A closed loop of reads or writes on one store. It knows the last value of each key, and checks
//! every read against it.

mod grpc;
mod resp;

use std::cell::RefCell;
use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use futures_util::future::try_join_all;
use harness::usage::Cpu;
use hdrhistogram::Histogram;
use rustix::thread::{CpuSet, sched_setaffinity};
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The servers of a store, and the values that they must have.
pub(crate) struct Traffic {
    api: Api,
    addresses: Vec<SocketAddr>,
    pids: Vec<u32>,
    /// The number of turns that have written.
    generation: u32,
    /// For each key, the generation of its last write. A turn only reads or only writes.
    written: Vec<u32>,
    /// The number of the next request, which chooses its key.
    next: usize,
}

#[derive(Clone, Copy)]
pub(crate) enum Api {
    Resp,
    Grpc,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Operation {
    Write,
    ConfirmedRead,
    LocalRead,
}

#[derive(Clone, Copy)]
pub(crate) struct Shape {
    pub connections: usize,
    /// The requests that a connection sends together. It sends the next ones when all are answered.
    pub depth: usize,
}

pub(crate) struct Turn {
    pub(crate) latencies_ns: Histogram<u64>,
    pub elapsed: Duration,
    /// The processor time of all servers.
    pub cpu: Duration,
}

/// A key, and the value that is written to it or expected from it.
struct Pair {
    key: String,
    value: String,
}

enum Connection {
    Resp(resp::Connection),
    Grpc(grpc::Connection),
}

impl Traffic {
    /// Writes every key of the servers with these addresses and process ids.
    pub(crate) fn fill(api: Api, addresses: Vec<SocketAddr>, pids: Vec<u32>) -> Result<Self> {
        let mut traffic = Self {
            api,
            addresses,
            pids,
            generation: 0,
            written: vec![0; KEYS],
            next: 0,
        };
        let (connections, depth) = (12, 16);
        let shape = Shape { connections, depth };
        traffic.run(Operation::Write, shape, &|sent, _| sent >= KEYS)?;
        Ok(traffic)
    }

    /// Fails at an error, at a wrong value, and if an answer does not come.
    pub(crate) fn turn(
        &mut self,
        operation: Operation,
        shape: Shape,
        length: Duration,
    ) -> Result<Turn> {
        self.run(operation, shape, &|_, elapsed| elapsed >= length)
    }

    /// Runs the loop on a thread of its own, so that only this one is bound to the client's core.
    /// `is_over` gets the number of requests and the time so far.
    fn run(
        &mut self,
        operation: Operation,
        shape: Shape,
        is_over: &(dyn Fn(usize, Duration) -> bool + Sync),
    ) -> Result<Turn> {
        self.generation += u32::from(operation == Operation::Write);
        let client = move || {
            let mut cores = CpuSet::new();
            cores.set(CLIENT_CORE);
            sched_setaffinity(None, &cores).context("the client needs a second core")?;
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_all().build()?;
            runtime.block_on(self.drive(operation, shape, is_over))
        };
        thread::scope(|scope| scope.spawn(client).join())
            .unwrap_or_else(|panic| std::panic::resume_unwind(panic))
    }

    async fn drive(
        &mut self,
        operation: Operation,
        shape: Shape,
        is_over: &dyn Fn(usize, Duration) -> bool,
    ) -> Result<Turn> {
        let addresses = self.addresses.iter().cycle().take(shape.connections);
        let connections = try_join_all(addresses.map(|it| Connection::open(self.api, *it))).await?;
        let (pids, first) = (self.pids.clone(), self.next);
        let (this, latencies) = (RefCell::new(self), RefCell::new(Histogram::new(3)?));
        let (before, start) = (Cpu::of_all(&pids)?, Instant::now());
        let each = async |mut connection: Connection| loop {
            let pairs = this.borrow_mut().choose(operation, shape.depth);
            let sent = Instant::now();
            let answered = |pair: &Pair, found: Option<&[u8]>| {
                let latency_ns = sent.elapsed().as_nanos() as u64;
                latencies.borrow_mut().record(latency_ns)?;
                check(operation, pair, found)
            };
            let exchange = connection.exchange(operation, &pairs, answered);
            timeout(PATIENCE, exchange).await.context("no answer")??;
            if is_over(this.borrow().next - first, start.elapsed()) {
                return anyhow::Ok(());
            }
        };
        try_join_all(connections.into_iter().map(each)).await?;
        let (elapsed, cpu) = (start.elapsed(), Cpu::of_all(&pids)?.since(&before));
        Ok(Turn {
            latencies_ns: latencies.into_inner(),
            elapsed,
            cpu,
        })
    }

    /// The keys of the next requests, with their values.
    fn choose(&mut self, operation: Operation, count: usize) -> Vec<Pair> {
        let pair = |_| {
            let key = self.next % KEYS * KEY_STEP % KEYS;
            self.next += 1;
            if operation == Operation::Write {
                self.written[key] = self.generation;
            }
            Pair {
                key: format!("key-{key:08}"),
                value: format!("{key:032}{:032}", self.written[key]),
            }
        };
        (0..count).map(pair).collect()
    }
}

impl Connection {
    async fn open(api: Api, address: SocketAddr) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        Ok(match api {
            Api::Resp => Self::Resp(resp::Connection::new(stream)),
            Api::Grpc => Self::Grpc(grpc::Connection::open(stream, address).await?),
        })
    }

    /// Sends a request for each pair, and passes on each answer with the value in it.
    async fn exchange(
        &mut self,
        operation: Operation,
        pairs: &[Pair],
        answered: impl Fn(&Pair, Option<&[u8]>) -> Result<()>,
    ) -> Result<()> {
        match self {
            Self::Resp(connection) => connection.exchange(operation, pairs, answered).await,
            Self::Grpc(connection) => connection.exchange(operation, pairs, answered).await,
        }
    }
}

fn check(operation: Operation, Pair { key, value }: &Pair, found: Option<&[u8]>) -> Result<()> {
    let expected = (operation != Operation::Write).then_some(value.as_bytes());
    let [shown, wanted] = [found, expected].map(|it| it.map(<[u8]>::escape_ascii));
    ensure!(
        found == expected,
        "the answer for {key} has {:?} instead of {:?}",
        shown.map(|it| it.to_string()),
        wanted.map(|it| it.to_string())
    );
    Ok(())
}

const KEYS: usize = 10_000;
/// It shares no divisor with [`KEYS`], so that all keys take their turns, out of their order.
const KEY_STEP: usize = 7_919;
const CLIENT_CORE: usize = 1;
const PATIENCE: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_has_to_find_the_last_value() {
        let (key, value) = ("key".to_owned(), "new".to_owned());
        let passes = |found| {
            check(
                Operation::ConfirmedRead,
                &Pair {
                    key: key.clone(),
                    value: value.clone(),
                },
                found,
            )
            .is_ok()
        };
        assert!(passes(Some(b"new")) && !passes(Some(b"old")) && !passes(None));
    }
}
