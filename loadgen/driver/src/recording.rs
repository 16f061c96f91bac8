//! The clients of `--history`: they use registers, counters, locks and accounts through all nodes,
//! and write each call to a file.

pub mod redis;

use std::fs::File;
use std::io::{self, BufWriter, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use history::{Call, Entry, KEYS, Outcome};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval, sleep};

use crate::console::say;
use crate::recording::redis::Client;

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
}

#[derive(Clone, Copy)]
struct Object {
    kind: Kind,
    /// Its calls so far, those in progress, and its writes with an unknown outcome.
    calls: i64,
    open: usize,
    unknown: usize,
    /// The value with which a client has last taken it as a lock.
    token: i64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Register,
    Counter,
    Lock,
    Accounts,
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
        let calls_max = self.pace.object_calls_max.into();
        loop {
            tokio::select! {
                _ = &mut ended => break,
                _ = pace.tick() => while turns.try_join_next().is_some() {},
            }
            let nodes = nodes();
            credit = credit % TICKS_PER_S + u32::from(self.pace.calls_per_s);
            for _ in 0..credit / TICKS_PER_S {
                let place = rng.random_range(0..OBJECTS);
                let turn = self.books().begin(&mut in_use[place], calls_max, &mut rng);
                if let Some((call, node)) = turn.zip(nodes.choose(&mut rng).cloned()) {
                    let (this, object, way) = (Arc::clone(&self), in_use[place], rng.random());
                    turns.spawn(async move {
                        this.turn(&node, object, call, way).await;
                        this.books().objects[object].open -= 1;
                    });
                }
            }
        }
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
        let Some(mut client) = self.connect(node, object).await else {
            return false;
        };
        let read = self
            .call(&mut client, node, object, Call::GetAll, false)
            .await;
        let is_answered = matches!(read, Outcome::Answer(_) | Outcome::Garbled(_));
        if is_answered {
            client.delete_all().await;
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

    /// Makes one call. A transfer that depends on a read makes that read first.
    async fn turn(&self, node: &Node, object: usize, mut call: Call, prefers_script: bool) {
        let Some(mut client) = self.connect(node, object).await else {
            return;
        };
        if let Call::TransferIf { read, .. } = &mut call {
            if !client.watch().await {
                return;
            }
            match self
                .call(&mut client, node, object, Call::GetAll, false)
                .await
            {
                Outcome::Answer(values) if values.len() == KEYS => read.copy_from_slice(&values),
                _ => return,
            }
        }
        self.call(&mut client, node, object, call, prefers_script)
            .await;
    }

    async fn connect(&self, node: &Node, object: usize) -> Option<Client> {
        let tag = format!("{}-{object}", self.prefix);
        Client::connect(node.resp?, &tag).await.ok()
    }

    async fn call(
        &self,
        client: &mut Client,
        node: &Node,
        object: usize,
        call: Call,
        prefers_script: bool,
    ) -> Outcome {
        let micros = || self.began.elapsed().as_micros() as u64;
        let sent_us = micros();
        let outcome = client.call(call, prefers_script).await;
        let times = [sent_us, micros() + 1];
        self.books().end(object, &node.name, times, call, &outcome);
        outcome
    }

    fn books(&self) -> MutexGuard<'_, Books> {
        self.books.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Books {
    /// Chooses the next call on an object, unless too many are in progress. A new object takes the
    /// place of one whose history would become hard to check.
    fn begin(
        &mut self,
        number: &mut usize,
        calls_max: i64,
        rng: &mut Xoshiro256PlusPlus,
    ) -> Option<Call> {
        let object = self.objects[*number];
        if object.calls >= calls_max || object.unknown >= UNKNOWN_MAX {
            *number = self.objects.len();
            self.objects.push(Object::new(object.kind));
        }
        let object = Some(&mut self.objects[*number]).filter(|it| it.open < OPEN_MAX)?;
        (object.calls, object.open) = (object.calls + 1, object.open + 1);
        // No value is written twice, so a read shows which write it has seen.
        let (value, from) = (object.calls, rng.random_range(0..KEYS));
        let (amount, read) = (value, [None; KEYS]);
        Some(match (object.kind, rng.random_range(0..6)) {
            (Kind::Accounts, 0..=1) => Call::GetAll,
            (Kind::Accounts, 2..=4) => Call::Transfer { from, amount },
            (Kind::Accounts, _) => Call::TransferIf { from, amount, read },
            (_, 0..=1) => Call::Get,
            (Kind::Register | Kind::Lock, 2) => Call::Delete,
            (Kind::Register, _) => Call::Set(value),
            (Kind::Lock, 3) => Call::DeleteIfEqual(object.token),
            (Kind::Lock, _) => Call::SetIfAbsent(value),
            (Kind::Counter, _) => Call::Increment,
        })
    }

    fn end(
        &mut self,
        number: usize,
        node: &str,
        times_us: [u64; 2],
        call: Call,
        outcome: &Outcome,
    ) {
        let object = &mut self.objects[number];
        match (call, outcome) {
            (Call::SetIfAbsent(value), Outcome::Answer(it)) if *it == [Some(1)] => {
                object.token = value;
            }
            (_, Outcome::Unknown(_)) => object.unknown += usize::from(call.is_write()),
            _ => {}
        }
        let name = format!("{}-{number}", object.kind.name());
        let entry = Entry::new(&name, node, times_us, call, outcome.clone());
        if let Ok(file) = &mut self.file {
            let written = serde_json::to_writer(&mut *file, &entry).map_err(io::Error::from);
            if let Err(error) = written.and_then(|()| file.write_all(b"\n")) {
                self.file = Err(error);
            }
        }
    }
}

impl Object {
    const fn new(kind: Kind) -> Self {
        Self {
            kind,
            calls: 0,
            open: 0,
            unknown: 0,
            token: 0,
        }
    }
}

impl Kind {
    const fn name(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Counter => "counter",
            Self::Lock => "lock",
            Self::Accounts => "accounts",
        }
    }
}

const TICKS_PER_S: u32 = 250;
/// The objects that are in use at a time.
const OBJECTS: usize = 48;
/// The limits of one object. The checker's work can double with each call that is open or unknown.
const OPEN_MAX: usize = 5;
const UNKNOWN_MAX: usize = 4;
const RETRIES_MAX: usize = 50;
const RETRY_PAUSE: Duration = Duration::from_millis(100);
