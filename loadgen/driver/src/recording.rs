//! The clients of `--history`: they use registers, counters, locks and accounts through all nodes,
//! and write each call to a file.

mod object;
pub mod redis;

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use history::{Call, Entry, Order, Outcome, State};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::console::say;
use crate::recording::object::{CONNECTIONS_MAX, Kind, Object};
use crate::recording::redis::{Client, Form};

pub struct Recording {
    path: PathBuf,
    /// The beginning of the names of the keys. Each run has its own.
    prefix: String,
    began: Instant,
    pace: HistoryPace,
    books: Mutex<Books>,
}

#[derive(Clone, Debug)]
pub struct Node {
    pub name: String,
    /// The address for Redis clients. A node without one gets no calls.
    pub resp: Option<SocketAddr>,
}

/// Lists the nodes. More may join during a run.
pub type Nodes = Box<dyn Fn() -> Vec<Node> + Send>;

#[derive(Clone, Copy, Debug)]
pub struct HistoryPace {
    pub calls_per_s: u16,
    /// The calls after which a new object takes the place of one.
    pub object_calls_max: u16,
}

struct Books {
    /// The file, or the first error in writing it.
    file: io::Result<BufWriter<File>>,
    objects: Vec<Object>,
    /// The connections so far.
    connections: u64,
    /// Whether the open connections have to end after their pipelines.
    is_ended: bool,
}

/// A connection to a node, for the calls on one object.
struct Connection<'a> {
    client: Client,
    node: &'a Node,
    object: usize,
    /// The place of its next call.
    order: Order,
}

impl Recording {
    pub fn create(path: &Path, pace: HistoryPace) -> io::Result<Arc<Self>> {
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let kinds = [Kind::Register, Kind::Counter, Kind::Lock, Kind::Accounts];
        let objects = kinds.into_iter().cycle().take(OBJECTS).map(Object::new);
        Ok(Arc::new(Self {
            path: path.to_owned(),
            prefix: format!("loadgen-{:x}", now.as_micros()),
            began: Instant::now(),
            pace,
            books: Mutex::new(Books {
                file: Ok(BufWriter::new(File::create(path)?)),
                objects: objects.collect(),
                connections: 0,
                is_ended: false,
            }),
        }))
    }

    /// Makes calls until the sender of `ended` is dropped, and waits for their ends: a call that is
    /// missing in the history could explain what others have seen.
    pub fn start(
        self: Arc<Self>,
        nodes: Nodes,
        seed: u64,
        ended: oneshot::Receiver<()>,
    ) -> JoinHandle<()> {
        tokio::spawn(self.work(nodes, seed, ended))
    }

    async fn work(self: Arc<Self>, nodes: Nodes, seed: u64, mut ended: oneshot::Receiver<()>) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let (mut pace, mut turns) = (
            interval(Duration::from_secs(1) / TICKS_PER_S),
            JoinSet::new(),
        );
        pace.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let (mut in_use, mut credit) = (Vec::from_iter(0..OBJECTS), 0);
        let calls_max = self.pace.object_calls_max;
        loop {
            tokio::select! {
                _ = &mut ended => break,
                _ = pace.tick() => while turns.try_join_next().is_some() {},
            }
            let nodes = nodes();
            credit += i64::from(self.pace.calls_per_s);
            while credit > 0 {
                // Several connections begin together, so that a pipeline meets the writes of others.
                let place = rng.random_range(0..OBJECTS);
                for _ in 0..rng.random_range(2..=CONNECTIONS_MAX) {
                    let wanted = rng.random_range(1..=CONNECTION_CALLS_MAX);
                    let calls = self.books().admit(&mut in_use[place], wanted, calls_max);
                    credit -= i64::from(calls.unwrap_or(wanted)) * i64::from(TICKS_PER_S);
                    if let Some((calls, node)) = calls.zip(nodes.choose(&mut rng).cloned()) {
                        let (this, object, seed) = (Arc::clone(&self), in_use[place], rng.random());
                        turns.spawn(async move {
                            this.turn(&node, object, calls.into(), seed).await;
                            this.books().objects[object].disconnect();
                        });
                    }
                }
            }
        }
        self.books().is_ended = true;
        turns.join_all().await;
    }

    /// Reads each object once more, because a healed partition can change keys that no client uses.
    /// Then deletes the keys.
    pub async fn close(&self, nodes: &[Node]) -> io::Result<()> {
        let objects = self.books().objects.clone();
        let (mut unread, mut retries) = (0, 0);
        for (object, _) in objects.iter().enumerate().filter(|(_, it)| it.calls > 0) {
            while !self
                .retire(&nodes[(object + retries) % nodes.len()], object)
                .await
            {
                if retries == RETRIES_MAX {
                    unread += 1;
                    break;
                }
                retries += 1;
                sleep(RETRY_PAUSE).await;
            }
        }
        if unread > 0 {
            let prefix = &self.prefix;
            say(format!(
                "the history lacks the last reads of {unread} objects, and their keys {{{prefix}-*}}* stay"
            ));
        }
        self.flush()
    }

    /// Reads an object and deletes its keys. Returns whether the read was answered.
    async fn retire(&self, node: &Node, object: usize) -> bool {
        let Some(mut connection) = self.connect(node, object).await else {
            return false;
        };
        let read = self.send(&mut connection, &[READ_ALL]).await;
        let is_answered = matches!(read, Ok(Outcome::Answer(_)) | Err(Outcome::Garbled(_)));
        if is_answered {
            connection.client.delete_all().await;
        }
        is_answered
    }

    pub fn flush(&self) -> io::Result<()> {
        let flushed = match &mut self.books().file {
            Ok(file) => file.flush().map_err(|error| error.to_string()),
            Err(error) => Err(error.to_string()),
        };
        let path = self.path.display();
        flushed.map_err(|why| io::Error::other(format!("--history {path} is incomplete: {why}")))
    }

    /// Makes so many calls on one connection, in pipelines. It goes on after an error, because the
    /// order of a connection also binds the writes with an unknown outcome.
    async fn turn(&self, node: &Node, object: usize, mut calls: usize, seed: u64) -> Option<()> {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        let mut connection = self.connect(node, object).await?;
        let has_accounts = self.books().objects[object].kind == Kind::Accounts;
        // A read behind a write of its own connection takes another path than one that only meets others.
        let write_share = WRITE_SHARES[rng.random_range(0..WRITE_SHARES.len())];
        while calls > 0 && !self.books().is_ended {
            let mut watched = None;
            if has_accounts && calls > 1 && rng.random_bool(write_share / 3.0) {
                watched = Some(self.watch(&mut connection).await?);
                calls -= 1;
            }
            let length = rng.random_range(1..=PIPELINE_CALLS_MAX).min(calls);
            let begin =
                |_| self.books().objects[object].begin(watched.take(), write_share, &mut rng);
            let pipeline = Vec::from_iter((0..length).map(begin));
            self.send(&mut connection, &pipeline).await.ok()?;
            calls -= length;
        }
        Some(())
    }

    /// Reads the state on which the connection's next transaction depends.
    async fn watch(&self, connection: &mut Connection<'_>) -> Option<State> {
        if !connection.client.watch().await {
            return None;
        }
        match self.send(connection, &[READ_ALL]).await {
            Ok(Outcome::Answer(values)) => values.try_into().ok(),
            _ => None,
        }
    }

    async fn connect<'a>(&self, node: &'a Node, object: usize) -> Option<Connection<'a>> {
        let tag = format!("{}-{object}", self.prefix);
        let mut client = Client::connect(node.resp?, &tag).await.ok()?;
        // The number of kinds is no multiple of this, so each kind has hashes.
        client.is_hash = object % 3 == 2;
        let mut books = self.books();
        books.connections += 1;
        let order = Order {
            connection: books.connections,
            number: 1,
        };
        Some(Connection {
            client,
            node,
            object,
            order,
        })
    }

    /// Sends a pipeline, and records its calls. Returns the last outcome, as an error if the connection
    /// has ended.
    async fn send(
        &self,
        connection: &mut Connection<'_>,
        calls: &[(Call, Form)],
    ) -> Result<Outcome, Outcome> {
        let Connection {
            client,
            node,
            object,
            order,
        } = connection;
        let name = format!("{}-{object}", self.books().objects[*object].kind.name());
        let micros = || self.began.elapsed().as_micros() as u64;
        let (sent_us, mut last) = (micros(), None);
        let record = |call, outcome| {
            let mut entry = Entry::new(&name, &node.name, [sent_us, micros() + 1], call, outcome);
            entry.order = Some(*order);
            order.number += 1;
            self.books().end(*object, &entry);
            last = Some(entry.outcome);
        };
        let is_usable = client.pipeline(calls, record).await;
        let last = last.expect("a pipeline has a call");
        if is_usable { Ok(last) } else { Err(last) }
    }

    fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Books {
    /// Returns the number of calls that a new connection may make on an object. A new object takes
    /// the place of one whose history would become hard to check.
    fn admit(&mut self, number: &mut usize, wanted: u16, calls_max: u16) -> Option<u16> {
        let object = self.objects[*number];
        if object.is_spent(calls_max) {
            *number = self.objects.len();
            self.objects.push(Object::new(object.kind));
        }
        self.objects[*number].connect(wanted, calls_max)
    }

    fn end(&mut self, number: usize, entry: &Entry) {
        self.objects[number].end(entry.call, &entry.outcome);
        if let Ok(file) = &mut self.file {
            let written = serde_json::to_writer(&mut *file, entry).map_err(io::Error::from);
            if let Err(error) = written.and_then(|()| file.write_all(b"\n")) {
                self.file = Err(error);
            }
        }
    }
}

const TICKS_PER_S: u32 = 250;
/// The objects that are in use at a time.
const OBJECTS: usize = 48;
/// The calls of one connection, and those in one send.
const CONNECTION_CALLS_MAX: u16 = 16;
const PIPELINE_CALLS_MAX: usize = 3;
const WRITE_SHARES: [f64; 3] = [0.0, 0.5, 1.0];
const READ_ALL: (Call, Form) = (Call::GetAll, Form::Plain);
const RETRIES_MAX: usize = 50;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
