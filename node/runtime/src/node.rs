//! A running node as the admin thread sees it. Starts the workers, sends them calls, and knows the
//! settings in use.

use std::net::TcpListener;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use std::{fs, io};

use core_affinity::CoreId;
use engine::core::{Core, CoreConfig, OPERATIONS_MAX, ShardRenewal};
use files::config::Config;
use files::trust::Identity;
use files::utc::wall_clock;
use proto::chord::{ChordConfig, Pace, RouterConfig};
use proto::peer::Peer;
use proto::roster::Remembered;
use proto::slot::Slot;
use proto::time::Now;
use replication::{Booker, Ledger, ReplicaConfig};
use storage::shard::GenerationCounter;
use storage::shard::ShardConfig;
use storage::wal::settings::LogConfig;
use tokio::sync::{Notify, oneshot, watch};
use tokio::time::timeout;

use self::connections::Connections;
use self::control::{Call, ShardReport};
use self::prepare::Prepared;
use self::reload::Reloader;
use self::start::Startup;
use self::worker::{Go, ShardParts, Worker};
use super::cluster::{Cluster, port_for_others};
use super::error::ServeError;
use super::founding::SharedFounding;
use super::front::moves::Inboxes;
use super::front::resp::question::Question;
use super::limits::{ADMIN_DEADLINE, CONTROL_QUEUE, OPERATIONS_BYTES_MAX};
use super::link::home::Homes;
use super::mailbox;
use super::mode::OtherMode;
use super::shell::Ports;
use super::shell::pulses::Pulses;
use super::shell::seats::Seats;
use crate::admission::buffer_pool::Claims;
use crate::admission::rate_limits::{RateLimits, Service};
use crate::io::descriptors::ConnectionsMax;
use crate::io::driver::{DriverChoice, DriverError};

pub(crate) mod aliases;
mod balancing;
mod certificate_watch;
mod connections;
pub(crate) mod control;
pub(crate) mod disk_log;
mod doubt_log;
mod memory_log;
mod pending;
mod prepare;
pub(crate) mod reload;
mod reshard;
mod ring_log;
pub(crate) mod roster;
mod second_ring;
mod stalls;
pub(crate) mod standstill;
pub(crate) mod start;
pub(crate) mod stop;
mod store_watch;
mod tombstone_watch;
pub(crate) mod worker;

pub(crate) struct Node {
    /// The configuration and certificates in use.
    current: RwLock<Arc<Current>>,
    /// Notified when `current` is replaced.
    pub(crate) renewed: Notify,
    pub(crate) reloader: Reloader,
    pub(crate) choice: DriverChoice,
    /// Time of the start since 1970.
    pub(crate) start_wall: Duration,
    /// Shared with the workers.
    pub(crate) rate_limits: Arc<RateLimits>,
    /// Shared with the workers: the memory and the files that HTTP clients take from theirs.
    pub(crate) claims: Claims,
    pub(crate) connections_max: ConnectionsMax,
    /// Sends calls to each worker that runs or may start.
    pub(crate) threads: Vec<flume::Sender<Call>>,
    /// The number of the first workers, which have a shard each.
    pub(crate) shards: usize,
    /// The threads of the workers that have started, in their order.
    workers: Mutex<Vec<JoinHandle<()>>>,
    /// Notified when a worker has been busy for a while.
    balancer: Arc<Notify>,
    /// When the shards have last limited the node, in monotonic time.
    limited_at: Mutex<Option<Duration>>,
    /// Shared with the workers: the map of the ring for clients of Redis Cluster.
    pub(crate) cluster: Arc<Cluster>,
    /// Questions of clients about the whole node.
    pub(crate) questions: flume::Receiver<Question>,
    pub(crate) phase: Mutex<Phase>,
    pub(crate) is_stopping: AtomicBool,
    pub(crate) retirement: Retirement,
    pub(crate) other_mode: OtherMode,
    /// Shared with the workers.
    pulses: Pulses,
    still_threads: watch::Sender<Vec<usize>>,
    /// The contents of `peers.json`. The lock is held while the file is written.
    stored_roster: Arc<tokio::sync::Mutex<Remembered>>,
    /// The tombstones that were dropped while a copy may have lacked them.
    risky_drops: AtomicU64,
}

/// Events in the last minutes of a node that leaves for good.
#[derive(Debug, Default)]
pub(crate) struct Retirement {
    /// An operator has retired the node.
    pub(crate) begun: Notify,
    /// Other nodes have all its values.
    pub(crate) done: Notify,
    /// A signal ends the node although it still has values to move.
    cut_short: Notify,
    /// Set if the node has begun to leave because the check of the other hosts took too long.
    pub(crate) warning: OnceLock<String>,
}

/// The settings that a reload replaces.
#[derive(Debug)]
pub(crate) struct Current {
    pub(crate) config: Config,
    pub(crate) identity: Identity,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// The shards do not answer yet, for this reason.
    Preparing(String),
    /// The shards have been reading their logs since this moment.
    Recovering(Instant),
    Serving {
        recovery: Duration,
    },
}

impl Phase {
    /// How long reading the logs took, or has taken so far.
    pub(crate) fn recovery(&self) -> Duration {
        match self {
            Self::Preparing(_) => Duration::ZERO,
            Self::Recovering(since) => since.elapsed(),
            Self::Serving { recovery } => *recovery,
        }
    }
}

/// A node whose workers run, and everything that is needed to finish its start and to stop it.
pub(crate) struct Started {
    pub(crate) node: Arc<Node>,
    /// The workers that start when connections need them.
    spares: Vec<Worker>,
    /// Disconnected when the workers of all shards have ended.
    pub(crate) lost: flume::Receiver<()>,
    pub(crate) http: Vec<(Service, TcpListener)>,
    startup: Startup,
}

#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub(crate) enum NoAnswer {
    /// The shard is stuck, or has ended.
    #[error("the node gave no answer within {} s", ADMIN_DEADLINE.as_secs())]
    Late,
    /// The shard does not run yet.
    #[error("{0}")]
    Preparing(String),
}

impl Node {
    /// Starts the workers of the shards, and waits until each has its event loop. They do not serve yet.
    pub(crate) fn start(prepared: Prepared, reloader: Reloader) -> Result<Started, ServeError> {
        let (current, data) = (prepared.current, prepared.data);
        let config = &current.config;
        let (ready, readiness) = flume::unbounded();
        let (lost_sender, lost) = flume::bounded::<()>(1);
        let (mut threads, mut workers, mut go) = (Vec::new(), Vec::new(), Vec::new());
        let (count, mut spares) = (prepared.connections_max.threads, Vec::new());
        let plans = thread_plans(config, count)?;
        let (recovered_sender, recovered) = flume::unbounded();
        let mails = mailbox::ports(count);
        let rate_limits = RateLimits::new(config);
        let pulses = Pulses::new(count, config.shards);
        let founding = SharedFounding::new(data.as_ref(), config)
            .map_err(|error| system("reading random bytes", error))?;
        let other_mode = OtherMode::new(config);
        let seats = Seats::new(if config.has_visits { config.shards } else { 0 });
        let (disk_queue, lender) = (Arc::default(), data::pool::lender(config.shards));
        let generations = generations(seed()?);
        let (booker, request_claims) = (booker(config.shards), Arc::default());
        let (claims, homes) = (Claims::default(), Homes::new(config.shards));
        let (cluster, (asked, questions)) = (Arc::default(), flume::bounded(CONTROL_QUEUE));
        let (inboxes, balancer) = (Inboxes::new(count), Arc::<Notify>::default());
        let mut listeners = prepared.listeners.into_iter();
        for (plan, mail) in plans.into_iter().zip(mails) {
            let (calls, call_queue) = flume::bounded(CONTROL_QUEUE);
            let worker = Worker {
                ports: Ports {
                    number: plan.core.thread,
                    mail,
                    claims: claims.clone(),
                    request_claims: Arc::clone(&request_claims),
                    balancer: Arc::clone(&balancer),
                    pulses: pulses.clone(),
                    seats: seats.clone(),
                    founding: founding.clone(),
                    other_mode: other_mode.clone(),
                    disk_queue: Arc::clone(&disk_queue),
                    rate_limits: Arc::clone(&rate_limits),
                    connections_max: prepared.connections_max.clone(),
                },
                homes: homes.clone(),
                inboxes: inboxes.clone(),
                core: plan.core,
                shard: listeners.next().map(|listeners| ShardParts {
                    lender: lender.clone(),
                    booker: booker.clone(),
                    listeners,
                    recovered: recovered_sender.clone(),
                }),
                generations: generations.clone(),
                choice: prepared.choice.clone(),
                cpu: plan.cpu,
                busy_poll: plan.busy_poll,
                cluster: Arc::clone(&cluster),
                questions: asked.clone(),
                current: Arc::clone(&current),
                calls: call_queue,
            };
            threads.push(calls);
            if worker.shard.is_none() {
                spares.push(worker);
                continue;
            }
            let (go_sender, go_receiver) = flume::bounded(1);
            let (ready, lost) = (ready.clone(), Some(lost_sender.clone()));
            workers.push(launch(worker, ready, go_receiver, lost)?);
            go.push(go_sender);
        }
        drop((ready, lost_sender, recovered_sender));
        let choice = all_ready(config, &readiness, workers.len())?;
        let node = Arc::new(Self {
            current: RwLock::new(current),
            renewed: Notify::new(),
            reloader,
            choice,
            start_wall: wall_clock(),
            rate_limits,
            claims,
            connections_max: prepared.connections_max,
            threads,
            shards: workers.len(),
            workers: Mutex::new(workers),
            balancer,
            limited_at: Mutex::default(),
            cluster,
            questions,
            phase: Mutex::new(Phase::Preparing("starting".into())),
            is_stopping: AtomicBool::new(false),
            retirement: Retirement::default(),
            other_mode,
            pulses,
            still_threads: watch::Sender::default(),
            stored_roster: Arc::default(),
            risky_drops: AtomicU64::new(0),
        });
        Ok(Started {
            node,
            spares,
            lost,
            http: prepared.http,
            startup: Startup {
                data,
                go,
                recovered,
            },
        })
    }

    fn workers(&self) -> MutexGuard<'_, Vec<JoinHandle<()>>> {
        self.workers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of workers that have started.
    pub(crate) fn running(&self) -> usize {
        self.workers().len()
    }

    fn add_thread(&self, thread: JoinHandle<()>) {
        self.workers().push(thread);
    }

    fn note_shard_limit(&self, at: Option<Duration>) {
        *self
            .limited_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = at;
    }

    /// The time since the threads of the shards have last limited the node, if they ever have.
    pub(crate) fn shard_limit_age(&self) -> Option<Duration> {
        let at = *self
            .limited_at
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        Some(crate::io::clock::monotonic().saturating_sub(at?))
    }

    /// Sends a call to a running thread and waits for the answer.
    pub(crate) async fn ask<T>(
        &self,
        thread: usize,
        call: impl FnOnce(oneshot::Sender<T>) -> Call,
    ) -> Result<T, NoAnswer> {
        if let Phase::Preparing(why) = self.phase() {
            return Err(NoAnswer::Preparing(why));
        }
        let (sender, receiver) = oneshot::channel();
        let calls = self.threads.get(thread).ok_or(NoAnswer::Late)?;
        let exchange = async {
            calls
                .send_async(call(sender))
                .await
                .map_err(|_| NoAnswer::Late)?;
            receiver.await.map_err(|_| NoAnswer::Late)
        };
        timeout(ADMIN_DEADLINE, exchange)
            .await
            .unwrap_or(Err(NoAnswer::Late))
    }

    /// Gives an input to the engine of shard 0, which holds the ring, and returns the result.
    pub(crate) async fn input<T: Send + 'static>(
        &self,
        input: impl FnOnce(&mut Core, Now) -> T + Send + 'static,
    ) -> Result<T, NoAnswer> {
        self.run(0, |it| it.shell.input(input)).await
    }

    /// Runs `work` on a running thread, and returns its result.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        thread: usize,
        work: impl FnOnce(&Connections) -> T + Send + 'static,
    ) -> Result<T, NoAnswer> {
        let call = |reply: oneshot::Sender<T>| Call::Run(Box::new(|it| drop(reply.send(work(it)))));
        self.ask(thread, call).await
    }

    /// Runs `work` on all running threads, one after the other.
    pub(crate) async fn run_all<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connections) -> T + Clone + Send + 'static,
    ) -> Result<Vec<T>, NoAnswer> {
        self.run_first(self.running(), work).await
    }

    /// Runs `work` on the threads of all shards, one after the other.
    pub(crate) async fn run_shards<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Connections) -> T + Clone + Send + 'static,
    ) -> Result<Vec<T>, NoAnswer> {
        self.run_first(self.shards, work).await
    }

    async fn run_first<T: Send + 'static>(
        &self,
        threads: usize,
        work: impl FnOnce(&Connections) -> T + Clone + Send + 'static,
    ) -> Result<Vec<T>, NoAnswer> {
        let mut all = Vec::new();
        for thread in 0..threads {
            all.push(self.run(thread, work.clone()).await?);
        }
        Ok(all)
    }

    pub(crate) fn current(&self) -> Arc<Current> {
        let current = self.current.read();
        Arc::clone(&current.unwrap_or_else(PoisonError::into_inner))
    }

    fn set_current(&self, current: Arc<Current>) {
        let place = self.current.write();
        *place.unwrap_or_else(PoisonError::into_inner) = current;
        self.renewed.notify_waiters();
    }

    /// The report of shard 0, which holds the ring.
    pub(crate) async fn report(&self) -> Result<ShardReport, NoAnswer> {
        self.run(0, ShardReport::of).await
    }

    /// The reports of all running threads, in their order. Of the dropped tombstones they show only those that a copy
    /// may lack. The node judges these as a whole, so the first report has them all.
    pub(crate) async fn reports(&self) -> Result<Vec<ShardReport>, NoAnswer> {
        let mut reports = self.run_all(ShardReport::of).await?;
        let mut risky = self.risky_drops.load(Ordering::Relaxed);
        for report in &mut reports {
            report.memory.dropped_tombstones = std::mem::take(&mut risky);
        }
        Ok(reports)
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    fn set_phase(&self, phase: Phase) {
        *self.phase.lock().unwrap_or_else(PoisonError::into_inner) = phase;
    }

    pub(crate) fn is_serving(&self) -> bool {
        matches!(self.phase(), Phase::Serving { .. })
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping.load(Ordering::Relaxed)
    }
}

/// Starts the thread of a worker, which drops `lost` when it ends.
fn launch(
    worker: Worker,
    ready: flume::Sender<Result<DriverChoice, DriverError>>,
    go: flume::Receiver<Go>,
    lost: Option<flume::Sender<()>>,
) -> Result<JoinHandle<()>, ServeError> {
    let name = format!("chordite-core-{}", worker.core.thread);
    let run = move || {
        worker.run(&ready, &go);
        drop(lost);
    };
    let spawned = thread::Builder::new()
        // Lua nests up to 200 calls of C, each with large buffers.
        .stack_size(16 << 20)
        .name(name)
        .spawn(run);
    spawned.map_err(|error| system("starting a worker thread", error))
}

struct ThreadPlan {
    core: CoreConfig,
    cpu: Option<CoreId>,
    busy_poll: Duration,
}

fn thread_plans(config: &Config, count: u8) -> Result<Vec<ThreadPlan>, ServeError> {
    let cpus = core_affinity::get_core_ids().unwrap_or_default();
    let threads = usize::from(count);
    // Pin only threads that poll: a pinned thread waits whenever another one has its CPU. The node
    // also has to use every CPU, or several nodes on one host would all take the same first CPUs.
    let is_pinned = config.busy_poll_us > 0 && usize::from(config.shards) == cpus.len();
    let mut busy_poll = Duration::from_micros(u64::from(config.busy_poll_us));
    if !busy_poll.is_zero() && threads > cpus.len() {
        let cpus = cpus.len();
        tracing::warn!(
            cpus,
            threads,
            "busy_poll_us is ignored: there are more threads than CPUs"
        );
        busy_poll = Duration::ZERO;
    }
    let mut plans = Vec::new();
    for index in 0..count {
        let mut core = core_config(config, index, seed()?, seed()?);
        if core.is_spare() {
            // It gets new settings at its start.
            core.slots = Vec::new();
        }
        let cpu = cpus.get(usize::from(index)).copied().filter(|_| is_pinned);
        plans.push(ThreadPlan {
            core,
            cpu,
            busy_poll,
        });
    }
    Ok(plans)
}

fn shard_memory(config: &Config) -> u64 {
    config.memory_max / u64::from(config.shards)
}

/// The counter of a process's generations, which begins at a `random` number.
#[must_use]
pub fn generations(random: u64) -> GenerationCounter {
    let counter = AtomicU64::new(random);
    Arc::new(move |added| match added {
        // Each request batch reads the counter, so that must not take its cache line from the other shards.
        0 => counter.load(Ordering::SeqCst),
        _ => counter.fetch_add(added, Ordering::SeqCst),
    })
}

/// Locks the ledger in which the shards divide `repair_rate`.
fn booker(shards: u8) -> Booker {
    let ledger = Mutex::new(Ledger::new(shards));
    Booker::new(move |it| (ledger.lock().unwrap_or_else(PoisonError::into_inner)).book(it))
}

/// The settings that a running shard takes over at a reload.
pub(super) fn renewal(config: &Config) -> ShardRenewal {
    ShardRenewal {
        memory_max: shard_memory(config),
        request_deadline: config.request_deadline,
        bootstrappers: config.bootstrapper.clone(),
    }
}

/// Clients can learn about `seed` from the ids of their writes, so hash tables have their own.
fn core_config(config: &Config, thread: u8, seed: u64, hash_seed: u64) -> CoreConfig {
    let params = config.ring_params();
    let node = Peer::derive(&params, &config.advertise, 0).map_or(0, |peer| peer.id().high());
    let is_shard = thread < config.shards;
    CoreConfig {
        thread,
        shards: config.shards,
        params: params.clone(),
        name: config.advertise.clone(),
        virtual_nodes: config.virtual_nodes,
        chord: ChordConfig {
            params: params.clone(),
            stabilize_interval: config.stabilize_interval,
            finger_bits: config.finger_bits,
            pace: Pace::Adaptive,
            bootstrap: config.bootstrapper.clone(),
            cluster_port: port_for_others(config),
        },
        router: router_config(config),
        store: ShardConfig {
            memory_max: shard_memory(config),
            tombstone_age_ms: u64::try_from(config.tombstone_age.as_millis()).unwrap_or(u64::MAX),
            seed: hash_seed,
        },
        copies: ReplicaConfig {
            copies: usize::from(config.replication),
            write_quorum: usize::from(config.write_quorum),
            write_quorum_min: usize::from(config.write_quorum_min),
            zone: config.zone,
            compare_interval: config.compare_interval,
            reach_timeout: config.reach_timeout,
            repair_delay: config.repair_delay,
            repair_rate: config.repair_rate,
        },
        slots: Slot::all().collect(),
        request_deadline: config.request_deadline,
        operations_max: OPERATIONS_MAX,
        operations_bytes_max: OPERATIONS_BYTES_MAX,
        log: (is_shard && config.data_dir.is_some()).then_some(LogConfig {
            node,
            shard: u16::from(thread),
            segment_bytes: config.segment_bytes,
            sync: config.fsync,
            space_percent: config.wal_space_percent,
            seed,
        }),
        seed,
    }
}

fn router_config(config: &Config) -> RouterConfig {
    let mut router = RouterConfig::new(config.ring_params(), config.advertise.clone());
    if !config.lookup_shortcuts {
        (router.direct, router.arcs_max) = (false, 0);
    }
    router
}

/// A random seed, which has to differ from other nodes' seeds and stay secret: it is used for hash
/// tables, lookups and retries.
pub(super) fn seed() -> Result<u64, ServeError> {
    files::random::bytes()
        .map(u64::from_ne_bytes)
        .map_err(|error| system("reading random bytes", error))
}

/// Waits until every worker has its event loop. Returns epoll if any worker had to fall back to it.
fn all_ready(
    config: &Config,
    readiness: &flume::Receiver<Result<DriverChoice, DriverError>>,
    count: usize,
) -> Result<DriverChoice, ServeError> {
    let mut chosen: Option<DriverChoice> = None;
    for _ in 0..count {
        let built = readiness.recv().map_err(|_| ServeError::WorkerLost)?;
        let choice = built.map_err(|error| ServeError::driver(config, error))?;
        let is_weaker = chosen
            .as_ref()
            .is_none_or(|chosen| chosen.driver.is_uring());
        if is_weaker {
            chosen = Some(choice);
        }
    }
    chosen.ok_or(ServeError::WorkerLost)
}

const fn system(what: &'static str, error: io::Error) -> ServeError {
    ServeError::System { what, error }
}

pub(crate) fn resident_bytes() -> u64 {
    let pages = fs::read_to_string("/proc/self/statm").ok();
    let pages = pages.and_then(|text| text.split_whitespace().nth(1)?.parse::<u64>().ok());
    pages.unwrap_or(0) * rustix::param::page_size() as u64
}
