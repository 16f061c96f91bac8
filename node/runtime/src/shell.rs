//! The shell around the engine of one thread: passes inputs to the engine and carries out its outputs.
//!
//! A turn of the event loop handles all inputs that are ready. The first input schedules the end of
//! the turn after the others, and there the outputs are carried out. So all frames for one peer
//! leave in one send. The clock is read for each input.

mod activity;
pub(crate) mod busy_poll;
pub(crate) mod format_1;
pub(crate) mod long_answers;
mod persistence;
pub(crate) mod pulses;
pub(crate) mod return_memory;
pub(crate) mod seats;
pub(crate) mod slices;
mod turns;

use std::cell::{Cell, OnceCell, RefCell};
use std::collections::BTreeMap;
use std::future::Future;
use std::iter;
use std::path::PathBuf;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

use engine::core::effect::Effect;
use engine::core::mail::Parcel;
use engine::core::room::RoomEvent;
use engine::core::visits::{Visit, VisitTime};
use engine::core::{Core, OPERATIONS_MAX};
use engine::latency::Histogram;
use engine::standstill::StandstillWatch;
use files::config::Config;
use proto::peer::NodeName;
use proto::time::{Now, earliest};
use smallvec::SmallVec;
use storage::wal::cipher::MasterKey;
use storage::wal::log::AppendError;

use self::activity::Activity;
use self::pulses::Pulses;
use self::seats::{OwnCore, Seats};
use self::slices::Slices;
use self::turns::{Cause, LONG_TURN, LONG_WAIT, LongTurn, MAIL, REQUESTS, Turns};
use super::disk::Disk;
use super::disk::queue::{DiskQueue, QueueEntry};
use super::limits::{MAILS_PER_TURN, OFFER_BYTES_MAX, TIMEOUT_REST};
use super::log_limit::LogLimit;
use super::mailbox::{MailPort, Undelivered};
use crate::admission::Admission;
use crate::admission::buffer_pool::Claims;
use crate::admission::fair_queue::Supply;
use crate::admission::rate_limits::RateLimits;
use crate::admission::ready_queue::LoopWaker;
use crate::founding::SharedFounding;
use crate::io::clock::{self, Clock};
use crate::io::deadlines::Deadlines;
use crate::io::descriptors::ConnectionsMax;
use crate::io::notify::{First, Gate, Notify, race};
use crate::io::socket::FirstSends;
use crate::io::tasks::Tasks;
use crate::io::timer::Timer;
use crate::mode::OtherMode;

/// One engine and everything that its tasks share. It never leaves its thread.
pub(crate) struct Shell {
    core: OwnCore,
    /// The number of the thread, which is also that of its shard unless it is spare.
    pub(crate) number: u8,
    pub(crate) is_spare: bool,
    /// The number of the node's shards.
    pub(crate) shards: u8,
    activity: Activity,
    clock: Clock,
    /// A copy of the shard's correction of the wall clock, for callers that have borrowed the engine.
    correction_ms: Cell<i64>,
    mail: MailPort<Parcel>,
    /// The mails that this turn has handled.
    mails_taken: Cell<usize>,
    pub(crate) turn: Notify,
    alarm: Alarm,
    /// A shard that does not run for longer may count as dead.
    pause_max: Duration,
    /// Whether the engine had partners in its last turn, so that a pause matters.
    is_watched: Cell<bool>,
    /// An idle shard has a turn after this time.
    reach_timeout: Duration,
    pulses: Pulses,
    /// Watches the pulses while the node serves.
    standstill: RefCell<Option<StandstillWatch>>,
    pub(crate) deadlines: Deadlines,
    pub(crate) admission: Admission,
    pub(crate) first_sends: Rc<FirstSends>,
    pub(crate) connections_max: ConnectionsMax,
    /// Tasks that live as long as a connection, a link or a listener.
    pub(crate) sessions: Rc<Tasks>,
    /// Tasks that live as long as the worker.
    pub(crate) loops: Rc<Tasks>,
    /// Notified at the end of every turn, for `busy_poll`.
    pub(crate) busy: Notify,
    turned: Notify,
    turns: Cell<u64>,
    timing: RefCell<Turns>,
    /// The format that the diagnostic log has named last.
    logged_format: Cell<u8>,
    /// The disk of the engine's log; `None` without a log.
    pub(crate) disk: Option<Disk>,
    /// `None` unless the node has several logs.
    disk_queue: Option<QueueEntry>,
    data_dir: Option<PathBuf>,
    pub(crate) founding: SharedFounding,
    pub(crate) other_mode: OtherMode,
    key: Option<MasterKey>,
    /// Notified when a job of the disk has ended.
    pub(crate) disk_moved: Notify,
    /// The last logged reason why the log refuses writes.
    refusal: RefCell<Option<AppendError>>,
    /// The warnings of the last moments, which are not repeated.
    pub(crate) log_limit: RefCell<LogLimit>,
    connections: OnceCell<Weak<dyn Transport>>,
    /// Opened when the worker ends, so that all loops end.
    pub(crate) ending: Gate,
}

/// The connections of a shard, which carry answers and messages. A trait, because connections need
/// the shell as well.
pub(crate) trait Transport {
    /// Sends an answer or a message, or closes a link.
    fn carry_out(&self, effect: Effect);
    /// Peers that a send found unreachable since the last call.
    fn take_unreachable(&self) -> Vec<NodeName>;
    /// The peers whose links lag behind; `None` if there were none at the last call either.
    fn poll_congestion(&self) -> Option<BTreeMap<NodeName, usize>>;
    fn end_turn(&self);
}

/// The parts of the node that a shell is connected to.
pub(crate) struct Ports {
    pub(crate) number: u8,
    pub(crate) mail: MailPort<Parcel>,
    pub(crate) claims: Claims,
    /// The part of `requests_max` that the threads have claimed.
    pub(crate) request_claims: Arc<AtomicUsize>,
    /// Wakes the balancer of the connections.
    pub(crate) balancer: Arc<tokio::sync::Notify>,
    pub(crate) pulses: Pulses,
    pub(crate) seats: Seats,
    pub(crate) founding: SharedFounding,
    pub(crate) other_mode: OtherMode,
    pub(crate) disk_queue: Arc<DiskQueue>,
    pub(crate) rate_limits: Arc<RateLimits>,
    pub(crate) connections_max: ConnectionsMax,
}

/// The time at which the timer fires.
#[derive(Default)]
struct Alarm {
    at: Cell<Option<Duration>>,
    /// While frames of peers wait, it does not fire before this time.
    rests_until: Cell<Duration>,
    changed: Notify,
}

impl Shell {
    pub(crate) fn new(
        mut core: Core,
        clock: Clock,
        ports: Ports,
        disk: Option<Disk>,
        key: Option<MasterKey>,
        config: &Config,
    ) -> Rc<Self> {
        let (host, uptime) = clock.read_wall();
        core.handle_clock(host, uptime);
        Rc::new(Self {
            pause_max: core.copies_config().pause_max(),
            is_spare: core.is_spare(),
            shards: config.shards,
            activity: Activity::new(ports.balancer, core.is_spare()),
            core: OwnCore::new(core, ports.seats, ports.number),
            number: ports.number,
            disk_queue: (disk.is_some() && config.shards > 1)
                .then(|| QueueEntry::new(ports.disk_queue, ports.number)),
            disk,
            data_dir: config.data_dir.clone(),
            founding: ports.founding,
            other_mode: ports.other_mode,
            key,
            disk_moved: Notify::default(),
            refusal: RefCell::default(),
            clock,
            correction_ms: Cell::default(),
            mail: ports.mail,
            mails_taken: Cell::default(),
            turn: Notify::default(),
            alarm: Alarm::default(),
            is_watched: Cell::default(),
            reach_timeout: config.reach_timeout,
            pulses: ports.pulses,
            standstill: RefCell::default(),
            deadlines: Deadlines::default(),
            admission: Admission::new(
                config,
                ports.number,
                ports.claims,
                ports.request_claims,
                ports.rate_limits,
            ),
            first_sends: Rc::default(),
            connections_max: ports.connections_max,
            sessions: Rc::default(),
            loops: Rc::default(),
            busy: Notify::default(),
            turned: Notify::default(),
            turns: Cell::default(),
            timing: RefCell::default(),
            logged_format: Cell::new(0),
            log_limit: RefCell::default(),
            connections: OnceCell::new(),
            ending: Gate::default(),
        })
    }

    /// Connects the engine to its connections. Without them, or when they have ended, answers and
    /// messages are dropped.
    pub(crate) fn connect(&self, connections: Weak<dyn Transport>) {
        let _ = self.connections.set(connections);
    }

    fn connections(&self) -> Option<Rc<dyn Transport>> {
        self.connections.get().and_then(Weak::upgrade)
    }

    /// The time of the last input of this turn. The first call in a turn also schedules its end.
    #[inline]
    pub(crate) fn now(&self) -> Now {
        if !self.clock.is_read() {
            self.begin_turn();
        }
        self.clock.now().shifted(self.correction_ms.get())
    }

    #[inline(never)]
    fn begin_turn(&self) {
        self.mail.stay_awake();
        self.core.take_back();
        self.turn.notify();
        self.first_sends.allow();
        let now = self.clock.now().mono;
        let cpu = clock::thread_time_at(now);
        self.timing.borrow_mut().begin(now, cpu);
        self.activity.begin_turn(cpu);
        self.admission.balance_requests();
        self.check_wall();
        self.notice_pause();
    }

    /// Reads the wall clock if that is due. The shard sees each reading before any input uses it.
    fn check_wall(&self) {
        if self.clock.is_wall_old()
            && let Some(mut core) = self.core.try_borrow_mut()
        {
            let (host, uptime) = self.clock.read_wall();
            core.handle_clock(host, uptime);
            self.take_correction(&core);
        }
    }

    #[inline]
    fn take_correction(&self, core: &Core) {
        let new_ms = core.clock().correction_ms();
        if (self.correction_ms.replace(new_ms) == 0) != (new_ms == 0) && self.number == 0 {
            clock::tell_correction(new_ms);
        }
    }

    /// Tells the engine if it did not run for too long. Other hosts may have taken it for dead, and
    /// what waits in the sockets is too old.
    fn notice_pause(&self) {
        if !self.is_watched.get() {
            return;
        }
        let pause = self.clock.pause(self.clock.now().mono);
        if pause > self.pause_max {
            self.timed_input("claims after a pause", Core::handle_pause);
            // On a starved host that work would count as the next pause. No slot was served during it.
            self.clock.pause(self.read_clock());
            self.warn("pause", |_| {
                let shard = self.number;
                tracing::warn!(
                    shard,
                    ?pause,
                    "this shard did not run: it claims its keys again"
                );
            });
        }
    }

    /// Passes an input to the engine. The shard's outputs are carried out at the end of the turn.
    ///
    /// The input gets a time that is read after it was received. Leases, promises and the time limits of
    /// writes count on that, and a turn may have begun long before.
    pub(crate) fn input<T>(&self, hand: impl FnOnce(&mut Core, Now) -> T) -> T {
        if self.clock.is_read() {
            self.clock.renew();
        }
        let now = self.now();
        let mut shard = self.core.borrow_mut();
        let result = hand(&mut shard, now);
        self.take_correction(&shard);
        result
    }

    /// Passes an input to the engine that may make a turn long.
    pub(crate) fn timed_input<T>(&self, cause: Cause, hand: impl FnOnce(&mut Core, Now) -> T) -> T {
        self.timed(cause, || self.input(hand)).0
    }

    /// Does work that may make a turn long, and also returns the time that it took.
    pub(crate) fn timed<T>(&self, cause: Cause, work: impl FnOnce() -> T) -> (T, Duration) {
        self.now();
        let began = self.switch_to(cause);
        let result = work();
        (result, self.switch_to(REQUESTS).saturating_sub(began))
    }

    fn switch_to(&self, cause: Cause) -> Duration {
        let now = self.read_clock();
        self.timing.borrow_mut().switch(cause, now);
        now
    }

    pub(crate) fn turn_lengths(&self) -> Histogram {
        self.timing.borrow().lengths
    }

    /// Carries out the engine's outputs at once, without waiting for the end of the turn.
    pub(crate) fn settle(self: &Rc<Self>) {
        let Some(entry) = &self.disk_queue else {
            return self.carry_out_all(Core::poll_effect);
        };
        let usage = || self.look(|core| core.shard().disk_use());
        let share = entry.share(usage(), self.last_turn());
        self.core.borrow_mut().share_disk(share);
        self.carry_out_all(Core::poll_effect);
        entry.count(usage());
    }

    /// Carries out the engine's outputs in the middle of a turn, except writes to the log: all
    /// records of a turn form one batch.
    pub(crate) fn settle_decided(self: &Rc<Self>) {
        self.carry_out_all(Core::poll_decided_effect);
    }

    /// Ends turns until the worker ends.
    pub(crate) async fn run_turns(self: Rc<Self>) {
        loop {
            self.turn.notified().await;
            if self.ending.is_open() {
                return;
            }
            // The mail that has arrived shares the write and the sends of this turn.
            if let Some(first) = self.next_parcel() {
                self.timed(MAIL, || self.take_mail(first));
            }
            self.end_turn();
        }
    }

    /// Tells the engine when a timeout is due, and ends overdue connections, until the worker ends.
    pub(crate) async fn run_alarm(self: Rc<Self>) {
        let (mut timer, mut slices) = (Timer::new(), Slices::default());
        while !self.ending.is_open() {
            let changed = self.alarm.changed.notified();
            let Some(at) = self.alarm.at.get() else {
                changed.await;
                continue;
            };
            let sleep = timer.sleep_until(self.clock.instant_of(at));
            if let First::Left(()) = race(sleep, changed).await {
                self.outwait_standstill();
                self.ring_alarm(&mut slices);
                slices.pause(&self).await;
            }
        }
    }

    pub(crate) fn end_loops(&self) {
        self.ending.open();
        self.activity.wake();
        self.turn.notify();
        self.turned.notify();
        self.alarm.changed.notify();
        self.busy.notify();
        self.admission.ready.end();
    }

    /// Passes mail of other shards to this one until the worker ends. A turn handles a limited
    /// number of mails. The rest waits until all other tasks have had their turn.
    pub(crate) async fn run_mail(self: Rc<Self>) {
        let mut slices = Slices::default();
        while let First::Left(first) = race(self.mail.recv(), self.ending.opened()).await {
            slices.run(&self, MAIL, || self.take_mail(first));
            self.turned.notified().await;
            slices.pause(&self).await;
        }
    }

    /// Handles the mail that shard 0 has sent to a spare thread before its start.
    pub(crate) fn take_first_mail(&self) {
        while let Some(parcel) = self.mail.try_recv() {
            self.input(|core, now| core.handle_parcel(parcel, now));
        }
    }

    fn take_mail(&self, first: Parcel) {
        let parcels = iter::once(first).chain(iter::from_fn(|| self.next_parcel()));
        // All parcels are prefetched first, so that their cache misses overlap.
        let parcels = SmallVec::<[_; 4]>::from_iter(parcels.inspect(|parcel| {
            parcel.prefetch();
            self.mails_taken.update(|it| it + parcel.len());
        }));
        for parcel in parcels {
            self.input(|core, now| core.handle_parcel(parcel, now));
        }
    }

    fn next_parcel(&self) -> Option<Parcel> {
        (self.mails_taken.get() < MAILS_PER_TURN).then(|| self.mail.try_recv())?
    }

    /// Serves the queue of waiting connections until the worker ends.
    pub(crate) async fn run_ready_queue(self: Rc<Self>) {
        let mut waker = LoopWaker::new();
        while !self.ending.is_open() {
            self.admission.ready.joined().await;
            while self.admission.ready.has_work(|| self.supply()) {
                waker.wake().await;
                self.admission.ready.serve_next(self.supply());
                self.turn.notify();
            }
        }
    }

    /// Starts a task that ends with its connection, link or listener.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + 'static) {
        self.sessions.spawn(task);
    }

    /// Logs a warning of this kind, unless one was logged a moment ago. `log` gets the number of
    /// warnings that were left out since.
    pub(crate) fn warn(&self, kind: &'static str, log: impl FnOnce(u64)) {
        let now = self.now().mono;
        let left_out = self.log_limit.borrow_mut().pass(kind, "", now);
        if let Some(left_out) = left_out {
            log(left_out);
        }
    }

    pub(crate) fn warn_of_accept(&self, error: &std::io::Error) {
        self.warn("accept", |left_out| {
            tracing::warn!(%error, left_out, "cannot accept a connection; trying again shortly");
        });
    }

    /// Counts work done for a connection in this turn.
    pub(crate) fn spend(&self, work: usize) {
        self.admission.ready.spend(work, || self.read_clock());
    }

    /// The monotonic time of the last turn, which may be the present one. Unlike [`Shell::now`],
    /// this does not begin a turn.
    pub(crate) fn last_turn(&self) -> Duration {
        self.clock.last_turn()
    }

    pub(crate) fn turns(&self) -> u64 {
        self.turns.get()
    }

    /// The monotonic time, read from the clock at each call. This does not begin a turn either.
    pub(crate) fn read_clock(&self) -> Duration {
        self.clock.read_mono()
    }

    /// The numbers of parcels that the engine has sent, and of wakes for them.
    pub(crate) fn mail_counts(&self) -> (u64, u64) {
        self.mail.counts()
    }

    /// The number of times that the engine has waited for a visitor.
    pub(crate) fn visit_waits(&self) -> u64 {
        self.core.waits()
    }

    /// Allow visits when all shards have read their logs, and no longer when the workers end.
    pub(crate) fn allow_visits(&self, allows: bool) {
        self.core.allow_visits(allows);
    }

    pub(crate) fn look<T>(&self, look: impl FnOnce(&Core) -> T) -> T {
        look(&self.core.borrow())
    }

    pub(crate) fn poll_room_event(&self) -> Option<RoomEvent> {
        self.core.borrow_mut().poll_room_event()
    }

    /// Whether the engine takes requests of waiting clients. Requests that wait for room do not count towards
    /// `requests_max`, and have to leave places for the allowances.
    pub(crate) fn has_room(&self) -> bool {
        self.core.borrow().has_room_for(OPERATIONS_MAX / 4, 0)
    }

    fn supply(&self) -> Supply {
        self.admission.supply(self.has_room())
    }

    fn end_turn(self: &Rc<Self>) {
        self.switch_to("answers, messages and the log");
        self.settle();
        let connections = self.connections();
        if let Some(connections) = &connections {
            for name in connections.take_unreachable() {
                self.input(|core, now| core.handle_unreachable(&name, false, now));
                self.settle();
            }
        }
        self.mail.flush();
        if let Some(peers) = connections.as_ref().and_then(|it| it.poll_congestion()) {
            // An input would read the clock, and so begin the next turn, for ever.
            self.core.borrow_mut().handle_congestion(peers);
        }
        self.disk.iter().for_each(Disk::end_turn);
        self.set_alarm();
        let end = self.read_clock();
        let long = self.timing.borrow_mut().end(end, clock::thread_time);
        long.inspect(|it| self.tell_long_turn(it));
        self.clock.end_turn();
        self.mail.may_sleep();
        self.mails_taken.set(0);
        self.admission.balance();
        self.offer_room();
        self.admission.ready.end_turn(|| self.supply());
        if let Some(connections) = connections {
            connections.end_turn();
        }
        self.turns.set(self.turns.get() + 1);
        self.advance_pulse();
        self.busy.notify();
        self.turned.notify();
        // The last steps may have begun the next turn, and a lone thread has no visitors.
        if !self.clock.is_read() && self.look(Core::threads_running) > 1 {
            self.core.lend(self.clock.wall_reading());
        }
    }

    /// All threads offer the same memory, each to its engine and to other nodes.
    fn offer_room(&self) {
        let mut core = self.core.borrow_mut();
        let offer = self.admission.spare_bytes() / (2 * usize::from(core.threads_running()));
        core.offer_room(offer.min(OFFER_BYTES_MAX));
    }

    #[cold]
    fn tell_long_turn(&self, turn: &LongTurn) {
        let (length, cpu, cause) = (turn.length, turn.cpu, turn.cause);
        let command = self.core.borrow_mut().take_slow_command(turn.began);
        let shard = self.number;
        if cpu >= LONG_TURN {
            self.warn("long turn", |left_out| {
                tracing::warn!(
                    shard,
                    ?length,
                    ?cpu,
                    cause,
                    command,
                    left_out,
                    "a long turn has delayed other requests"
                );
            });
        } else if length >= LONG_WAIT {
            self.warn("long turn: waiting", |left_out| {
                tracing::info!(
                    shard,
                    ?length,
                    ?cpu,
                    cause,
                    left_out,
                    "a long turn has waited for the processor or the kernel"
                );
            });
        }
    }

    fn carry_out_all(self: &Rc<Self>, poll: fn(&mut Core) -> Option<Effect>) {
        loop {
            let effect = poll(&mut self.core.borrow_mut());
            match effect {
                Some(effect) => self.carry_out(effect),
                None => break,
            }
        }
        self.take_correction(&self.core.borrow());
    }

    fn carry_out(self: &Rc<Self>, effect: Effect) {
        match (effect, self.connections()) {
            (Effect::Mail { to, parcel }, _) => self.post(to, parcel),
            (Effect::Disk(job), _) => self.begin_job(job),
            // The shards learn the level by mail, and store it.
            (Effect::Level(_), _) if self.is_spare => {}
            (Effect::Level(level), _) => self.store_level(level),
            (effect, Some(connections)) => connections.carry_out(effect),
            (_, None) => {}
        }
    }

    /// Sends mail to another shard, but for the reads that a visit serves. If the mailbox is full, the other shard
    /// is stuck: the requests in the mail are refused, and a message names the engine.
    fn post(&self, to: u8, mut parcel: Parcel) {
        let visit = self
            .core
            .may_visit(to)
            .then(|| Visit::of(&self.core.borrow(), &parcel));
        if let Some(visit) = visit.flatten() {
            self.core.visit(to, |core, owner, reading| {
                let mono = self.read_clock();
                core.visit(owner, visit, &mut parcel, VisitTime { reading, mono });
            });
            if parcel.is_empty() {
                return;
            }
        }
        let Err(Undelivered(parcel)) = self.mail.send(to, parcel) else {
            return;
        };
        if let Some(kept) = self.input(|core, now| core.handle_returned_parcel(parcel, now)) {
            self.mail.insist(to, kept);
        }
        self.warn("mailbox", |left_out| {
            tracing::error!(
                to,
                left_out,
                "the mailbox of a shard is full: requests were refused"
            );
        });
    }

    /// Sets the timer if something is due before it fires. It is not set to a later time: a timer
    /// that fires too early costs less than one that is changed in every turn.
    fn set_alarm(&self) {
        let core = self.core.borrow();
        let is_watched = core.replica().has_partners() && !self.is_spare;
        let was_watched = self.is_watched.replace(is_watched);
        if is_watched && !was_watched {
            // Pauses count from here on.
            self.clock.pause(self.read_clock());
        }
        // Regular turns show the engine whether it was paused, and show other threads that it runs.
        let rests = self.is_spare && self.activity.is_resting();
        let regular = (!rests).then(|| self.last_turn() + self.reach_timeout);
        let Some(mut due) = earliest([regular, core.poll_timeout(), self.deadlines.next()]) else {
            return;
        };
        if self.admission.ready.has_peers() {
            due = due.max(self.alarm.rests_until.get());
        }
        if self.alarm.at.get().is_none_or(|at| due < at) {
            self.alarm.at.set(Some(due));
            self.alarm.changed.notify();
        }
    }

    fn ring_alarm(self: &Rc<Self>, slices: &mut Slices) {
        self.alarm.at.set(None);
        let now = self.now();
        self.deadlines.expire(now.mono);
        let is_due = || {
            self.look(Core::poll_timeout)
                .is_some_and(|at| at <= now.mono)
        };
        if is_due() {
            let time = slices.run(self, self.look(|core| core.due_work(now)), || {
                self.input(Core::handle_timeout);
                // Compaction works when the log is asked for its jobs, and has to count too.
                if is_due() {
                    self.settle();
                }
            });
            // A turn handles few frames, and all timeouts. Without a rest, long timeouts would keep the engine
            // from the answers that they wait for.
            let rest = (time * TIMEOUT_REST).min(self.pause_max / 4);
            self.alarm.rests_until.set(self.read_clock() + rest);
        }
    }
}
