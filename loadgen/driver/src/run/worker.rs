//! One thread of the generator: its runtime, its connections and the phases of a run.
//!
//! The phases are: connect, preload, wait for the other threads, warm-up, measured part, drain,
//! close. Every task ends before the runtime is dropped; otherwise the kernel would go on writing
//! into freed memory.

use std::collections::BTreeMap;
use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use reporting::Outage;
use reporting::slowest::SlowRequest;
use tokio::sync::oneshot;
use tokio::task::{JoinHandle, spawn_local};

use super::RunError;
use super::connection::{Connection, Status};
use super::cpu::CpuTime;
use super::dispatch::dispatch;
use super::lane::{Clock, Lane, REPEAT_NS_MAX};
use super::outages::Outages;
use super::recorder::{INTERVAL_NS, Interval, Recorder};
use super::runtime::{IoDriver, Runtime};
use super::slot_map::{SlotMap, Tracker};
use super::source::{Due, Source, Span};
use crate::plan::{Load, Plan, Target};
use crate::protocol::dialect::Setup;
use crate::workload::dataset::Dataset;
use crate::workload::schedule::Schedule;

pub(crate) struct Worker {
    pub(crate) thread: u32,
    pub(crate) plan: Arc<Plan>,
    pub(crate) data: Arc<Dataset>,
    pub(crate) setup: Arc<dyn Setup>,
    pub(crate) clock: Clock,
    pub(crate) tracker: Option<Tracker>,
    pub(crate) intervals: Sender<Box<Interval>>,
    pub(crate) reports: Sender<Report>,
    /// Receives the start time of the warm-up on the run's clock. The sender is dropped if the run
    /// is cancelled.
    pub(crate) start: oneshot::Receiver<u64>,
    pub(crate) interrupt: Arc<AtomicBool>,
}

/// Messages of a thread before the measured part.
#[derive(Debug)]
pub(crate) enum Report {
    /// How many of the thread's keys are stored so far.
    Preloaded { thread: u32, stored: u64 },
    /// The thread is connected and its keys are written.
    Ready,
    /// The thread cannot take part in the run.
    Failed(RunError),
}

/// Resources that a thread used in the measured part, and the outages that it saw.
#[derive(Clone, Debug, Default)]
pub(crate) struct Finding {
    pub(crate) cpu: CpuTime,
    /// CPU time spent spinning while there was nothing to do; part of `cpu`.
    pub(crate) spun: Duration,
    /// Length of the measured part.
    pub(crate) wall: Duration,
    /// The answers that have arrived in that time.
    pub(crate) achieved: u64,
    pub(crate) io_driver: IoDriver,
    pub(crate) outages: Vec<Outage>,
    /// The requests that each target has got, without repeats.
    pub(crate) sent: BTreeMap<String, u64>,
    /// Requests that were never sent because of these outages.
    pub(crate) unsent_held: u64,
    /// Why the thread gave up before its last request.
    pub(crate) abandoned: Option<String>,
    pub(crate) slowest: Vec<SlowRequest>,
}

impl Worker {
    /// Runs all phases on the calling thread. Returns `None` if the run failed or was cancelled.
    pub(crate) fn run(self) -> Option<Finding> {
        let reports = self.reports.clone();
        let result = Runtime::new()
            .map_err(RunError::Runtime)
            .and_then(|runtime| {
                let lane = Rc::new(self.lane(runtime.driver()));
                let finding = runtime.block_on(self.phases(lane.clone()));
                let lane = Rc::into_inner(lane).expect("every task has ended");
                lane.recorder.into_inner().finish();
                finding
            });
        match result {
            Ok(finding) => finding,
            Err(error) => {
                // The run may already have been cancelled because of another thread.
                let _ = reports.send(Report::Failed(error));
                None
            }
        }
    }

    fn lane(&self, io_driver: IoDriver) -> Lane {
        let is_open = matches!(self.plan.load, Load::Open { .. });
        let connections = self.plan.connections_of(self.thread);
        let connections = connections.enumerate().map(|(index, number)| {
            let shard = index / self.plan.targets.len() % usize::from(self.plan.shards);
            let target = self.plan.targets[number].clone();
            Rc::new(Connection::new((number, shard as u8), target, 0))
        });
        Lane {
            plan: self.plan.clone(),
            setup: self.setup.clone(),
            io_driver,
            clock: self.clock,
            tracker: self.tracker.clone(),
            data: self.data.clone(),
            source: Source::new(&self.plan, &self.data, self.thread).into(),
            recorder: Recorder::new(self.intervals.clone(), is_open).into(),
            connections: connections.collect::<Vec<_>>().into(),
            threads_of_targets: self.plan.threads_of_targets(),
            sent: Vec::new().into(),
            outages: Outages::default().into(),
            halted: false.into(),
            closing: false.into(),
            full: false.into(),
            forwarded: false.into(),
            last_answer_ns: 0.into(),
            measured_ns: (0, 0).into(),
            achieved: 0.into(),
            has_choice: false.into(),
            activity: 0.into(),
            spun_ns: 0.into(),
        }
    }

    async fn phases(self, lane: Rc<Lane>) -> Result<Option<Finding>, RunError> {
        let connections = lane.connections.borrow().clone();
        let mut tasks: Vec<JoinHandle<()>> = Vec::with_capacity(connections.len() + 1);
        for connection in &connections {
            tasks.push(spawn_local(connection.clone().keep(lane.clone())));
        }
        tasks.push(spawn_local(sweep(lane.clone(), self.interrupt.clone())));
        let mut finding = self.take_part(&lane).await;
        lane.halted.set(true);
        lane.closing.set(true);
        // A new slot map may have added connections.
        let connections = lane.connections.borrow().clone();
        connections.iter().for_each(|connection| connection.close());
        pause_until(CLOSE_MAX, || tasks.iter().all(JoinHandle::is_finished)).await;
        connections.iter().for_each(|connection| connection.cut());
        join_all(tasks).await;
        // The last requests have ended only now, with their connections.
        if let Ok(Some(finding)) = &mut finding {
            finding.slowest = slowest(&lane);
        }
        lane.connections.borrow_mut().clear();
        finding
    }

    async fn take_part(self, lane: &Rc<Lane>) -> Result<Option<Finding>, RunError> {
        await_connections(lane).await?;
        if self.plan.preload {
            self.preload(lane).await?;
        }
        // If the receiver is gone, the run is being cancelled. Then `start` is dropped too, which
        // ends this thread.
        let _ = self.reports.send(Report::Ready);
        let Ok(start_ns) = self.start.await else {
            return Ok(None);
        };
        measure(lane, self.thread, start_ns).await.map(Some)
    }

    async fn preload(&self, lane: &Lane) -> Result<(), RunError> {
        let (keys, step) = (self.plan.data.keys, u64::from(self.plan.threads));
        let share = keys.saturating_sub(u64::from(self.thread)).div_ceil(step);
        lane.source
            .borrow_mut()
            .begin_preload(&self.plan, self.thread);
        lane.fill_all();
        let mut seen = (0, lane.clock.now_ns());
        loop {
            let (stored, failures) = lane.source.borrow().preload_progress();
            let _ = self.reports.send(Report::Preloaded {
                thread: self.thread,
                stored,
            });
            if stored >= share {
                lane.source.borrow_mut().end(|_| {});
                return Ok(());
            }
            if lane.halted.get() {
                return Err(RunError::Interrupted);
            }
            let now_ns = lane.clock.now_ns();
            if stored > seen.0 {
                seen = (stored, now_ns);
            }
            let stalled = now_ns - seen.1 > PRELOAD_STALL_MAX.as_nanos() as u64;
            if stalled || failures > share.max(PRELOAD_FAILURES_MIN) {
                return Err(RunError::Preload {
                    stored,
                    keys: share,
                    failures,
                });
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

/// Waits until every connection is up or has failed once. One open connection is enough to go on.
async fn await_connections(lane: &Lane) -> Result<(), RunError> {
    let connections = lane.connections.borrow().clone();
    let settled = || connections.iter().all(|c| c.status() != Status::Opening);
    let is_open = || connections.iter().any(|c| c.status() == Status::Up);
    let (began, patience) = (Instant::now(), lane.plan.deadline * 2);
    let is_enough = || settled() || is_open() && began.elapsed() > patience;
    pause_until(OPEN_MAX, || is_enough() || lane.halted.get()).await;
    if is_open() {
        return Ok(());
    }
    if lane.halted.get() {
        return Err(RunError::Interrupted);
    }
    let why = lane.recorder.borrow().last_disconnect();
    Err(RunError::Unreachable(
        why.unwrap_or_else(|| "no target answers".to_owned()),
    ))
}

async fn measure(lane: &Rc<Lane>, thread: u32, start_ns: u64) -> Result<Finding, RunError> {
    let plan = &lane.plan;
    let begin_ns = start_ns + plan.warmup.as_nanos() as u64;
    let end_ns = plan
        .duration
        .map_or(u64::MAX, |length| begin_ns + length.as_nanos() as u64);
    let intervals = plan
        .duration
        .map(|length| length.as_nanos().div_ceil(INTERVAL_NS.into()));
    lane.measured_ns.set((begin_ns, end_ns));
    sleep_until(lane, start_ns).await;
    let span = Span {
        begin_ns,
        end_ns,
        left: plan.requests_of(thread),
    };
    lane.source.borrow_mut().begin_load(plan.load, span);
    lane.recorder
        .borrow_mut()
        .begin(begin_ns, intervals.map(|count| count as u64));
    let dispatcher = match plan.load {
        Load::Closed => None,
        Load::Open {
            rate_per_s,
            arrivals,
        } => {
            let rate_per_s = rate_per_s * plan.pace_of(thread);
            let schedule = Schedule::new(arrivals, rate_per_s, plan.seed, thread, plan.threads);
            Some(spawn_local(dispatch(
                lane.clone(),
                schedule,
                start_ns,
                end_ns,
            )))
        }
    };
    lane.weigh_connections();
    lane.fill_all();
    sleep_until(lane, begin_ns).await;
    lane.spun_ns.set(0);
    let cpu_before = CpuTime::of_thread();
    let abandoned = await_end(lane, end_ns).await.err();
    let ended_ns = lane.clock.now_ns().min(end_ns);
    let achieved = lane.achieved.get();
    let cpu = CpuTime::of_thread().since(&cpu_before);
    let spun = Duration::from_nanos(lane.spun_ns.get());
    if let Some(dispatcher) = dispatcher {
        dispatcher
            .await
            .map_err(io::Error::from)
            .flatten()
            .map_err(RunError::Runtime)?;
    }
    drain(lane, Duration::from_nanos(span.grace_ns())).await;
    if ended_ns <= begin_ns {
        return Err(RunError::Interrupted);
    }
    // With a limited number of requests, the measured part ends with the last answer.
    let by_number = plan.requests.is_some() && ended_ns < end_ns && !lane.halted.get();
    let (until_ns, achieved) = match by_number {
        true => (lane.last_answer_ns.get(), lane.achieved.get()),
        false => (ended_ns, achieved),
    };
    let wall = Duration::from_nanos(until_ns.saturating_sub(begin_ns).max(1));
    Ok(Finding {
        slowest: Vec::new(),
        cpu,
        spun,
        wall,
        achieved,
        io_driver: lane.io_driver,
        outages: lane.outages.borrow().within(begin_ns, ended_ns),
        sent: sent_by_name(lane),
        unsent_held: lane.source.borrow().unsent_held,
        abandoned,
    })
}

fn slowest(lane: &Lane) -> Vec<SlowRequest> {
    let (connections, recorder) = (lane.connections.borrow(), lane.recorder.borrow());
    let names = BTreeMap::from_iter(connections.iter().map(|it| (it.number, it.name())));
    let name_of = |number| Some(names.get(&number)?.to_string());
    let (begin_ns, _) = lane.measured_ns.get();
    recorder.slowest.requests(begin_ns, &lane.data, name_of)
}

fn sent_by_name(lane: &Lane) -> BTreeMap<String, u64> {
    let (connections, sent) = (lane.connections.borrow(), lane.sent.borrow());
    let count = |number: usize| sent.get(number).copied().unwrap_or(0);
    let named = connections
        .iter()
        .map(|it| (it.name().to_owned(), count(it.number)));
    named.collect()
}

/// Sends what the targets still take within `grace`, and waits a deadline for the last answers.
async fn drain(lane: &Lane, grace: Duration) {
    let unsent = |now_ns| move |due: &Due| lane.recorder.borrow_mut().unsent(due, now_ns);
    pause_until(grace, || lane.source.borrow().is_sent()).await;
    let now_ns = lane.clock.now_ns();
    for connection in lane.connections.borrow().iter() {
        connection.strand(lane, now_ns);
    }
    lane.source.borrow_mut().begin_drain(unsent(now_ns));
    let is_drained = || !awaits_answer(lane) && lane.source.borrow().is_sent();
    // With a view, the last attempt of a request may be yet to come.
    let repeats = lane.plan.owners.as_ref().map_or(0, |_| REPEAT_NS_MAX);
    pause_until(
        lane.plan.deadline + Duration::from_nanos(repeats) + SWEEP * 5,
        is_drained,
    )
    .await;
    lane.source.borrow_mut().end(unsent(lane.clock.now_ns()));
}

/// Waits until the time is over or, with a limited number of requests, until none is left.
/// A run that only its number of requests can end gives up when its targets stay away.
async fn await_end(lane: &Lane, end_ns: u64) -> Result<(), String> {
    let patience = (lane.plan.deadline * 2).max(PATIENCE_MIN);
    // The nodes of a run with churn come back.
    let may_give_up = lane.plan.duration.is_none() && !lane.plan.has_churn;
    let mut alive_ns = lane.clock.now_ns();
    let by_number = lane.plan.requests.is_some();
    loop {
        let left_ns = end_ns.saturating_sub(lane.clock.now_ns());
        let spent = by_number && lane.source.borrow().is_spent() && under_way(lane) == 0;
        if left_ns == 0 || spent || lane.halted.get() {
            return Ok(());
        }
        let now_ns = lane.clock.now_ns();
        alive_ns = alive_ns.max(lane.last_answer_ns.get());
        if !may_give_up || !is_stalled(lane) {
            alive_ns = now_ns;
        } else if Duration::from_nanos(now_ns - alive_ns) > patience {
            lane.halted.set(true);
            let why = lane.outages.borrow().current();
            let why = why.as_deref().unwrap_or("the targets are silent");
            return Err(format!(
                "gave up after {patience:?} without an answer: {why}"
            ));
        }
        let nap = if by_number { POLL } else { SWEEP };
        tokio::time::sleep(nap.min(Duration::from_nanos(left_ns))).await;
    }
}

/// Whether no target answers, or the remaining requests all wait for a target that is down.
fn is_stalled(lane: &Lane) -> bool {
    let is_stranded = lane.source.borrow().is_all_due() && under_way(lane) == 0;
    is_stranded || lane.connections.borrow().iter().all(|it| it.is_stalled())
}

/// Runs every few milliseconds: times out old requests, hands over completed seconds and checks for
/// an interrupt, new nodes and a new slot map.
async fn sweep(lane: Rc<Lane>, interrupt: Arc<AtomicBool>) {
    let (mut tracker, mut added) = (lane.tracker.clone(), Vec::new());
    let (mut confirmed, mut next_number) = (0, lane.plan.targets.len());
    while !lane.closing.get() {
        let owners = lane.plan.owners.as_ref();
        for target in owners
            .map(|it| it.targets_after(confirmed))
            .unwrap_or_default()
        {
            confirmed += 1;
            if lane.plan.targets.iter().all(|it| it.name != target.name) {
                welcome(&lane, next_number, &target, &mut added);
                next_number += 1;
            }
        }
        if let Some(map) = tracker.as_mut().and_then(Tracker::poll_map) {
            adopt(&lane, &map, &mut added);
        }
        tokio::time::sleep(SWEEP).await;
        if lane.closing.get() {
            break;
        }
        if interrupt.load(Ordering::Relaxed) {
            lane.halted.set(true);
        }
        let now_ns = lane.clock.now_ns();
        lane.full.set(false);
        lane.source.borrow_mut().resume(now_ns);
        let sweep = |connection: &Rc<Connection>| connection.sweep(&lane, now_ns);
        let successors = Vec::from_iter(lane.connections.borrow().iter().filter_map(sweep));
        let mut connections = lane.connections.borrow_mut();
        connections.retain(|connection| !connection.is_gone());
        connections.extend(successors.into_iter().map(|it| open(&lane, it, &mut added)));
        drop(connections);
        lane.note_connections();
        lane.weigh_connections();
        lane.recorder.borrow_mut().advance(now_ns);
    }
    join_all(added).await;
}

/// Gives load to a node that has joined. It gets as many connections as each of the first ones has.
fn welcome(lane: &Rc<Lane>, number: usize, target: &Target, tasks: &mut Vec<JoinHandle<()>>) {
    if lane.plan.is_direct {
        // The next slot map has the node.
        return lane.tracker.iter().for_each(|it| it.refresh(None));
    }
    for _ in 0..lane.plan.connections_each().max(1) {
        let connection = Connection::new((number, 0), target.clone(), lane.clock.now_ns());
        let connection = open(lane, connection, tasks);
        lane.connections.borrow_mut().push(connection);
    }
}

/// Routes by a new slot map. A new host gets as many connections as each of the first ones has.
fn adopt(lane: &Rc<Lane>, map: &SlotMap, tasks: &mut Vec<JoinHandle<()>>) {
    let each = lane.plan.connections_each();
    lane.source.borrow_mut().reroute(map);
    let mut connections = lane.connections.borrow_mut();
    for (number, target) in map.targets.iter().enumerate() {
        let present = connections.iter().filter(|it| it.number == number);
        for index in present.filter(|it| it.status() != Status::Retired).count()..each {
            let shard = index % usize::from(lane.plan.shards);
            let connection =
                Connection::new((number, shard as u8), target.clone(), lane.clock.now_ns());
            connections.push(open(lane, connection, tasks));
        }
        let is_spare = !map.homes.has_slots(number) && !map.importers.contains(&number);
        for connection in connections.iter().filter(|it| it.number == number) {
            connection.is_spare.set(is_spare);
        }
        if is_spare {
            lane.outages.borrow_mut().end(number, lane.clock.now_ns());
        }
    }
}

fn open(
    lane: &Rc<Lane>,
    connection: Connection,
    tasks: &mut Vec<JoinHandle<()>>,
) -> Rc<Connection> {
    let connection = Rc::new(connection);
    tasks.push(spawn_local(connection.clone().keep(lane.clone())));
    connection
}

async fn join_all(tasks: Vec<JoinHandle<()>>) {
    for task in tasks {
        if let Err(error) = task.await {
            std::panic::resume_unwind(error.into_panic());
        }
    }
}

fn under_way(lane: &Lane) -> usize {
    lane.connections
        .borrow()
        .iter()
        .map(|connection| connection.under_way())
        .sum()
}

fn awaits_answer(lane: &Lane) -> bool {
    let connections = lane.connections.borrow();
    connections.iter().any(|it| it.awaits_answer())
}

async fn sleep_until(lane: &Lane, at_ns: u64) {
    let left = |lane: &Lane| at_ns.saturating_sub(lane.clock.now_ns());
    while left(lane) > 0 && !lane.halted.get() {
        tokio::time::sleep(Duration::from_nanos(left(lane)).min(SWEEP)).await;
    }
}

/// Waits for a condition, at most for `limit`.
async fn pause_until(limit: Duration, condition: impl Fn() -> bool) {
    let begin = Instant::now();
    while !condition() && begin.elapsed() < limit {
        tokio::time::sleep(POLL).await;
    }
}

/// How often requests are checked for timeouts.
const SWEEP: Duration = Duration::from_millis(10);

/// How often a condition is checked.
const POLL: Duration = Duration::from_millis(1);

/// How long to wait until the connections are ready for the first time.
const OPEN_MAX: Duration = Duration::from_secs(10);

/// Longer than the pause between two dials, however short the deadline is.
const PATIENCE_MIN: Duration = Duration::from_secs(1);

/// How long the targets may take to close their connections.
const CLOSE_MAX: Duration = Duration::from_millis(300);

/// The preload fails if no key is stored for this long.
const PRELOAD_STALL_MAX: Duration = Duration::from_secs(30);

/// A preload may have this many failed writes, even if it has fewer keys.
const PRELOAD_FAILURES_MIN: u64 = 10_000;
