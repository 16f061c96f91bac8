//! One worker thread: its event loop, its engine and its shell, from the start to the end of the last
//! task.

use std::future::Future;
use std::io;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use core_affinity::CoreId;
use data::segments::{Access, Listing, is_in_user_space};
use engine::core::{Builder, Core, CoreConfig, Leases, StoredLevels};
use engine::operators::layout;
use files::config::{Config, Reads, Routing};
use monoio::{FusionRuntime, time};
use proto::chord::Seconding;
use replication::Booker;
use storage::pool::Lender;
use storage::shard::GenerationCounter;
use storage::shard::Phase;
use storage::wal::cipher::Encryption;
use storage::wal::recovery::{FoundFile, RecoveryError, RecoveryReport};
use storage::wal::settings::SyncPolicy;

use super::Current;
use super::connections::Connections;
use super::control::{self, Call};
use crate::cluster::Cluster;
use crate::disk::Disk;
use crate::error::ShardError;
use crate::front::moves::Inboxes;
use crate::front::resp::question::Question;
use crate::front::session::{Clients, Door};
use crate::front::ticket::Front;
use crate::io::clock::Clock;
use crate::io::driver::{Driver, DriverChoice, DriverError};
use crate::io::listen::Acceptor;
use crate::io::notify::{First, race};
use crate::io::{driver, listen};
use crate::limits::FINISH_DEADLINE;
use crate::link::home::Homes;
use crate::shell::{Ports, Shell, busy_poll, return_memory};

pub(crate) struct Worker {
    pub(crate) core: CoreConfig,
    /// `None` for a spare thread.
    pub(crate) shard: Option<ShardParts>,
    pub(crate) generations: GenerationCounter,
    /// The I/O driver that the probe found.
    pub(crate) choice: DriverChoice,
    /// The CPU to pin the thread to if it polls, which needs io_uring.
    pub(crate) cpu: Option<CoreId>,
    /// How long the event loop polls before it sleeps.
    pub(crate) busy_poll: Duration,
    pub(crate) current: Arc<Current>,
    pub(crate) ports: Ports,
    pub(crate) homes: Homes,
    pub(crate) inboxes: Inboxes,
    pub(crate) cluster: Arc<Cluster>,
    /// Where questions of clients about the whole node go.
    pub(crate) questions: flume::Sender<Question>,
    pub(crate) calls: flume::Receiver<Call>,
}

/// The parts that only the worker of a shard has.
pub(crate) struct ShardParts {
    /// The node's pool of memory, if it has several shards.
    pub(crate) lender: Option<Lender>,
    pub(crate) booker: Booker,
    pub(crate) listeners: Listeners,
    pub(crate) recovered: flume::Sender<Recovered>,
}

/// A worker's listeners. They are bound, but listen only when the node serves.
pub(crate) struct Listeners {
    pub(crate) api: Option<TcpListener>,
    pub(crate) resp: TcpListener,
    pub(crate) cluster: TcpListener,
    pub(crate) p2p: TcpListener,
}

/// The stored state with which a worker begins. A spare thread has none.
#[derive(Default)]
pub(crate) struct Go {
    /// The folder of its log, if the node has a data folder.
    pub(crate) folder: Option<PathBuf>,
    pub(crate) encryption: Option<Encryption>,
    pub(crate) stored: StoredLevels,
    pub(crate) seconding: Seconding,
    /// Whether the folder may lack acknowledged writes.
    pub(crate) is_distrusted: bool,
}

#[derive(Debug)]
pub(crate) struct Recovered {
    pub(crate) shard: u8,
    pub(crate) outcome: Result<RecoveryReport, ShardError>,
}

impl Worker {
    /// Runs the worker on the calling thread. Reports on `started` whether the event loop could be
    /// built, then waits for the message on `go`.
    pub(crate) fn run(
        self,
        started: &flume::Sender<Result<DriverChoice, DriverError>>,
        go: &flume::Receiver<Go>,
    ) {
        if let Some(cpu) = self.cpu.filter(|_| self.choice.driver.is_uring()) {
            let (shard, is_pinned) = (self.core.thread, core_affinity::set_for_current(cpu));
            if !is_pinned {
                tracing::warn!(shard, cpu = cpu.id, "cannot pin the worker to its CPU");
            }
        }
        let (mut runtime, choice) = match driver::build(&self.choice, self.current.config.io_driver)
        {
            Ok(built) => built,
            Err(error) => return drop(started.send(Err(error))),
        };
        let driver = choice.driver;
        let _ = started.send(Ok(choice));
        let Ok(go) = go.recv() else { return };
        let has_ended = runtime.block_on(self.live(go, driver));
        if !has_ended {
            // The kernel may still write into the buffers of operations in flight: leak the event
            // loop and its buffers. The process ends now in any case.
            std::mem::forget::<FusionRuntime<_, _>>(runtime);
        }
    }

    /// Reads the log, then serves until told to finish. Returns whether every task has ended by
    /// then.
    async fn live(self, go: Go, driver: Driver) -> bool {
        let (number, is_uring) = (self.core.thread, driver.is_uring());
        let access = access(self.current.config.fsync);
        let config = &self.current.config;
        let disk_room = go.folder.as_deref().and_then(|it| DiskRoom::of(it, config));
        let (disk, files) = match go
            .folder
            .map(|path| open_disk(path, access, number, is_uring))
        {
            None => (None, Vec::new()),
            Some(Ok((disk, files))) => (Some(disk), files),
            Some(Err(error)) => {
                let outcome = Err(error.into());
                let parts = self.shard.expect("only a shard has a folder");
                let _ = parts.recovered.send(Recovered {
                    shard: number,
                    outcome,
                });
                return true;
            }
        };
        let mut core = Builder {
            reads_strings: Some(|ticket| matches!(Front::of(ticket), Front::Api(_))),
            stored: go.stored,
            seconding: go.seconding,
            is_distrusted: go.is_distrusted,
            generations: Some(self.generations),
            ..builder(self.core, &self.current.config)
        }
        .build();
        if let Some(ShardParts { lender, booker, .. }) = &self.shard {
            core.share_rate(booker.clone());
            lender.iter().for_each(|it| core.join_pool(it.clone()));
        }
        let (clock, key) = (Clock::new(), go.encryption.as_ref().map(|it| it.key));
        let shell = Shell::new(core, clock, self.ports, disk, key, &self.current.config);
        let connections = Connections::of(
            &shell,
            &self.current,
            self.cluster,
            self.questions,
            (self.homes, self.inboxes),
        );
        let loops = &shell.loops;
        loops.spawn(Rc::clone(&shell).run_turns());
        loops.spawn(Rc::clone(&shell).run_alarm());
        loops.spawn(Rc::clone(&shell).run_mail());
        loops.spawn(Rc::clone(&shell).run_disk());
        loops.spawn(Rc::clone(&shell).run_ready_queue());
        loops.spawn(Rc::clone(&connections.links).run_closer());
        loops.spawn(Rc::clone(&connections.api).run_arrivals());
        loops.spawn(super::stalls::run(Rc::clone(&connections)));
        loops.spawn(return_memory::run(Rc::clone(&shell)));
        if is_uring && !self.busy_poll.is_zero() {
            loops.spawn(busy_poll::run(Rc::clone(&shell), self.busy_poll));
        }
        let listeners = self.shard.map(|parts| {
            let shell = Rc::clone(&shell);
            loops.spawn(recover(
                shell,
                files,
                go.encryption,
                disk_room,
                parts.recovered,
            ));
            parts.listeners
        });
        if shell.is_spare {
            shell.take_first_mail();
            shell.watch_shards();
        }
        control::serve(&connections, self.calls, listeners).await;
        finish(&connections).await
    }
}

impl Listeners {
    pub(crate) fn open(self, connections: &Connections) -> Result<(), (&'static str, io::Error)> {
        let Connections {
            shell, api, links, ..
        } = connections;
        listen::open(&self.p2p).map_err(|error| ("p2p_address", error))?;
        self.api
            .iter()
            .try_for_each(listen::open)
            .map_err(|error| ("api_address", error))?;
        listen::open(&self.resp).map_err(|error| ("resp_address", error))?;
        listen::open(&self.cluster).map_err(|error| ("cluster_address", error))?;
        let door = |clients| Door::new(api, clients);
        if let Some(listener) = self.api {
            shell.spawn(accept(door(Clients::Dht), listener, "DHT API clients"));
        }
        let redis = "clients of the Redis protocol";
        shell.spawn(accept(door(Clients::Redis), self.resp, redis));
        shell.spawn(accept(door(Clients::RedisCluster), self.cluster, redis));
        shell.spawn(accept(Rc::clone(links), self.p2p, "links"));
        shell.spawn(Rc::clone(links).run_arrivals());
        Ok(())
    }
}

/// The settings of a shard that has stored nothing yet.
pub fn builder(core: CoreConfig, config: &Config) -> Builder {
    Builder {
        kademlia: (config.routing == Routing::Kademlia).then_some(config.kademlia),
        has_proximity: config.has_proximity(),
        eviction: config.eviction,
        stopwatch: Some(crate::io::clock::thread_time),
        clock: Some(crate::io::clock::monotonic),
        script_time_max: Some(config.script_time_max),
        is_open: config.work().is_some(),
        doubt_rules: config.doubt_rules(),
        has_local_reads: config.reads == Reads::Local,
        leases: if config.reads == Reads::Leased {
            Leases::Used
        } else {
            Leases::Granted
        },
        founding_rule: Some(config.founding_rule()),
        staggers_frames: true,
        hosts_wanted: layout::hosts_wanted(config.replication.into(), !config.zone.is_blank()),
        ..Builder::new(core)
    }
}

/// The free room of the disk at the start, if it matters to the shard.
#[derive(Clone, Copy)]
enum DiskRoom {
    /// It is far more than the logs of small stores can take.
    Plenty,
    Exhausted,
}

impl DiskRoom {
    fn of(folder: &Path, config: &Config) -> Option<Self> {
        const PLENTY_SEGMENTS: u64 = 32;
        const EXHAUSTED_BYTES: u64 = 1 << 20;
        // A file system without a size reports no free blocks either.
        let disk = rustix::fs::statvfs(folder).ok();
        let disk = disk.filter(|it| it.f_blocks > 0)?;
        let bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        if bytes >= PLENTY_SEGMENTS * u64::from(config.segment_bytes) * u64::from(config.shards) {
            return Some(Self::Plenty);
        }
        (bytes < EXHAUSTED_BYTES).then_some(Self::Exhausted)
    }
}

/// How the files of a log with this policy are opened.
const fn access(sync: SyncPolicy) -> Access {
    match sync {
        SyncPolicy::Always => Access::Durable,
        SyncPolicy::Interval(_) | SyncPolicy::Never => Access::Buffered,
    }
}

/// Opens the disk for the log in the folder at `path`, and lists the segments there.
fn open_disk(
    path: PathBuf,
    access: Access,
    shard: u8,
    is_uring: bool,
) -> io::Result<(Disk, Vec<FoundFile>)> {
    let Listing { files, others } = Listing::read(&path)?;
    if !others.is_empty() {
        let path = path.display();
        tracing::warn!(%path, "ignoring files that are not the log's: {}", others.join(", "));
    }
    let is_uring = is_uring && !is_in_user_space(&path);
    let disk = Disk::start(
        path,
        &files,
        access,
        is_uring,
        format!("chordite-disk-{shard}"),
    )?;
    Ok((disk, files))
}

/// Lets the shard read its log, and reports the result.
async fn recover(
    shell: Rc<Shell>,
    files: Vec<FoundFile>,
    encryption: Option<Encryption>,
    disk_room: Option<DiskRoom>,
    recovered: flume::Sender<Recovered>,
) {
    shell.input(|core, now| core.recover(&files, encryption, now));
    let Some(outcome) = await_disk(&shell, outcome).await else {
        return;
    };
    match disk_room {
        Some(DiskRoom::Plenty) => shell.input(|core, _| core.note_disk_room()),
        Some(DiskRoom::Exhausted) => shell.input(|core, _| core.note_full_disk()),
        None => {}
    }
    // Other hosts would wait for a host that takes slots and votes while its log still lacks a segment.
    let can_commit = |core: &Core| core.shard().can_commit().then_some(());
    if outcome.is_ok() && await_disk(&shell, can_commit).await.is_none() {
        return;
    }
    let outcome = outcome.map_err(ShardError::from);
    let shard = shell.number;
    let _ = recovered.send(Recovered { shard, outcome });
}

/// Waits until `look` finds a result after a job of the disk. Returns `None` if the worker ends first.
async fn await_disk<T>(shell: &Shell, look: impl Fn(&Core) -> Option<T>) -> Option<T> {
    loop {
        if let Some(result) = shell.look(&look) {
            return Some(result);
        }
        if let First::Right(()) = race(shell.disk_moved.notified(), shell.ending.opened()).await {
            return None;
        }
    }
}

/// The result of reading the log; `None` while the shard still reads.
fn outcome(core: &Core) -> Option<Result<RecoveryReport, RecoveryError>> {
    let shard = core.shard();
    match shard.phase() {
        Phase::Memory | Phase::Open(_) => Some(Ok(shard.recovered().cloned().unwrap_or_default())),
        Phase::Failed(error) => Some(Err(error.clone())),
        Phase::Recovering(_) => None,
    }
}

async fn accept(acceptor: Rc<impl Acceptor>, listener: TcpListener, what: &'static str) {
    if let Err(error) = listen::accept(&acceptor, listener).await {
        tracing::error!(%error, "this shard accepts no more {what}");
    }
}

/// Ends all connections, disk jobs and loops. Returns whether all of them ended in time.
async fn finish(connections: &Connections) -> bool {
    let Connections {
        shell, api, links, ..
    } = connections;
    let shard = shell.number;
    shell.unwatch_shards();
    shell.allow_visits(false);
    api.closing.open();
    api.end_all();
    links.end_all();
    let have_sessions_ended = within(FINISH_DEADLINE, shell.sessions.all_ended()).await;
    let mut have_jobs_ended = true;
    if let Some(disk) = &shell.disk {
        disk.close();
        have_jobs_ended = within(FINISH_DEADLINE, disk.jobs.all_ended()).await;
    }
    shell.end_loops();
    let have_loops_ended = within(FINISH_DEADLINE, shell.loops.all_ended()).await;
    // Closing a file is also an operation of the event loop: leave time for the last ones.
    time::sleep(LAST_TURN).await;
    if !have_sessions_ended {
        let tasks = shell.sessions.live();
        tracing::warn!(shard, tasks, "connections did not end in time");
    }
    if !have_jobs_ended {
        tracing::warn!(shard, "the disk did not answer in time");
    }
    have_sessions_ended && have_jobs_ended && have_loops_ended
}

async fn within(deadline: Duration, end: impl Future<Output = ()>) -> bool {
    matches!(race(end, time::sleep(deadline)).await, First::Left(()))
}

/// Long enough for a turn of the event loop.
const LAST_TURN: Duration = Duration::from_millis(2);
