//! One connection to a target, served by a reader task and a writer task.
//!
//! tokio-uring cannot cancel operations, so no operation is ever dropped. Instead a connection ends
//! by shutting its socket down, and the socket is closed only after both tasks have ended.
//!
//! The reader parses every complete answer of a receive. The writer sends everything that has
//! queued up with one write.
//!
//! A connection whose target stays silent is *retired*: a new one takes its place, while it keeps
//! waiting for late answers.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;

use rustix::net::Shutdown;

use super::lane::Lane;
use super::outages::Gap;
use super::runtime::IoDriver;
use super::signal::Signal;
use super::socket::Socket;
use super::source::{Due, Place};
use super::window::{Pending, Window};
use crate::plan::Target;
use crate::protocol::dialect::{Dialect, Fault};
use crate::protocol::error_kind::ErrorKind;
use crate::workload::Kind;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Status {
    /// Connecting for the first time.
    Opening,
    /// Ready for requests.
    Up,
    /// The connection failed or broke and is retried.
    Down,
    /// The connection gets no more requests, and is not opened again.
    Retired,
}

pub(crate) struct Connection {
    /// The number of the target in the plan.
    pub(crate) number: usize,
    /// The shard whose keys it carries, among [`crate::plan::Plan::shards`].
    shard: u8,
    target: Target,
    /// The target has lost all its slots: it gets no requests and is not dialled.
    pub(crate) is_spare: Cell<bool>,
    status: Cell<Status>,
    wire: RefCell<Option<Wire>>,
    stream: RefCell<Option<Rc<Socket>>>,
    to_write: Signal,
    /// The writer ends once everything is written.
    ending: Cell<bool>,
    /// Time of the first timeout since the target last sent anything.
    silent_since_ns: Cell<Option<u64>>,
    /// A request has timed out or broken since the last answer. Outlasts a reconnect.
    is_failing: Cell<bool>,
    /// It replaces a silent connection, and has had no answer either. A third one would not help.
    is_second_try: Cell<bool>,
    /// Time of the last answer.
    answered_ns: Cell<u64>,
    /// Since when the connection could take no requests.
    down_since_ns: Cell<Option<u64>>,
    /// Other connections take the new requests until this time, and until this one has had an answer or owes none.
    shunned_until_ns: Cell<Option<u64>>,
    /// The share of its turns in an open loop that it uses, and how much of a request it has saved up.
    weight: Cell<f64>,
    credit: Cell<f64>,
}

/// State that exists only while the socket is open.
struct Wire {
    dialect: Box<dyn Dialect>,
    window: Window,
    out: Vec<u8>,
}

impl Connection {
    pub(crate) fn new((number, shard): Place, target: Target, now_ns: u64) -> Self {
        Self {
            number,
            shard,
            target,
            is_spare: Cell::new(false),
            status: Cell::new(Status::Opening),
            wire: RefCell::new(None),
            stream: RefCell::new(None),
            to_write: Signal::default(),
            ending: Cell::new(false),
            silent_since_ns: Cell::new(None),
            is_failing: Cell::new(false),
            is_second_try: Cell::new(false),
            answered_ns: Cell::new(0),
            down_since_ns: Cell::new(Some(now_ns)),
            shunned_until_ns: Cell::new(None),
            weight: Cell::new(1.0),
            credit: Cell::new(0.0),
        }
    }

    pub(crate) const fn place(&self) -> Place {
        (self.number, self.shard)
    }

    pub(crate) fn name(&self) -> &str {
        &self.target.name
    }

    pub(crate) fn set_weight(&self, weight: f64) {
        self.weight.set(weight);
    }

    /// Whether it uses this turn of the round robin.
    pub(crate) fn uses_turn(&self) -> bool {
        let credit = self.credit.get() + self.weight.get();
        self.credit.set(credit.fract());
        credit >= 1.0
    }

    pub(crate) fn status(&self) -> Status {
        self.status.get()
    }

    /// Whether the connection can carry a request to `host` now.
    pub(crate) fn reaches(&self, host: &str) -> bool {
        self.status() == Status::Up && !self.is_spare.get() && self.target.name == host
    }

    /// Whether the connection is up, and its target is not known to refuse or ignore requests.
    pub(crate) fn is_willing(&self) -> bool {
        self.is_up() && !self.is_spare.get() && self.shunned_until_ns.get().is_none()
    }

    /// The target has refused a request, because it starts or stops. A later request tries it again.
    pub(crate) fn note_refusal(&self, now_ns: u64) {
        self.shunned_until_ns.set(Some(now_ns + REFUSAL_PAUSE_NS));
    }

    fn takes_requests(&self, lane: &Lane) -> bool {
        self.is_up() && !(self.shunned_until_ns.get().is_some() && lane.has_choice.get())
    }

    fn review_shunning(&self, lane: &Lane, now_ns: u64) {
        if lane
            .plan
            .owners
            .as_ref()
            .is_some_and(|it| it.is_shunned(self.name()))
        {
            self.shunned_until_ns.set(Some(now_ns));
            // The wait for a node that is seen to be away is no outage besides.
            self.down_since_ns.update(|it| it.and(Some(now_ns)));
        } else if let Some(until_ns) = self.shunned_until_ns.get().filter(|it| *it <= now_ns) {
            // When a host is back on the network, the kernel may wait for seconds more before it sends the
            // old requests again. New ones would wait behind them.
            if self.answered_ns.get() > until_ns || !self.awaits_answer() {
                self.shunned_until_ns.set(None);
            }
        }
    }

    /// Whether the connection is unused, or waits for a target that has stopped answering.
    pub(crate) fn is_stalled(&self) -> bool {
        let is_unused = self.status() != Status::Up || self.is_spare.get();
        is_unused || self.is_failing.get() && self.under_way() > 0
    }

    /// Number of requests that wait for an answer.
    pub(crate) fn under_way(&self) -> usize {
        self.wire
            .borrow()
            .as_ref()
            .map_or(0, |wire| wire.window.live())
    }

    /// Whether an answer may still arrive, perhaps a late one.
    pub(crate) fn awaits_answer(&self) -> bool {
        self.under_way() > 0 || self.overdue_since_ns().is_some()
    }

    fn overdue_since_ns(&self) -> Option<u64> {
        self.wire.borrow().as_ref()?.window.overdue_since_ns()
    }

    /// Whether the connection is retired, and its socket is closed.
    pub(crate) fn is_gone(&self) -> bool {
        self.status() == Status::Retired && self.wire.borrow().is_none()
    }

    /// Keeps the connection open, reconnecting if needed, until the lane closes or it is retired.
    pub(crate) async fn keep(self: Rc<Self>, lane: Rc<Lane>) {
        let mut backoff = BACKOFF_MIN;
        while !lane.closing.get() {
            if self.is_spare.get() {
                tokio::time::sleep(BACKOFF_MIN).await;
                continue;
            }
            let was_ended = self.is_ended(&lane);
            let fault = match dial(self.target.address, lane.io_driver).await {
                // The lane has closed all connections that it knew, and would wait for this one.
                Ok(_) if lane.closing.get() => break,
                Ok(stream) => self.clone().live(&lane, Rc::new(stream)).await,
                Err(fault) => fault,
            };
            if lane.closing.get() || self.status() == Status::Retired {
                break;
            }
            let was_up = self.status.replace(Status::Down) == Status::Up;
            if was_up {
                backoff = BACKOFF_MIN;
                self.down_since_ns.set(Some(lane.clock.now_ns()));
            }
            if self.is_spare.get() {
                continue;
            }
            if let Some(tracker) = &lane.tracker {
                tracker.refresh(None);
            }
            // A dial to a silent host may fail only after its return.
            let is_dial = !was_up && !matches!(fault, Fault::Violation(_));
            if is_dial && (was_ended || self.is_ended(&lane)) {
                lane.recorder.borrow_mut().counts().dials_to_ended += 1;
            } else {
                let example = format!("{}: {fault}", self.target.name);
                lane.recorder
                    .borrow_mut()
                    .disconnected(&fault, was_up, example);
                if is_dial {
                    self.begin_outage(&lane, lane.clock.now_ns(), &fault, Self::is_up);
                }
            }
            tokio::time::sleep(backoff).await;
            backoff = (backoff * 2).min(BACKOFF_MAX);
            if !lane.closing.get() {
                lane.recorder.borrow_mut().counts().reconnects += 1;
            }
        }
    }

    fn is_up(&self) -> bool {
        self.status() == Status::Up
    }

    /// Notes that the target is out of reach, unless one of its connections `works`.
    fn begin_outage(
        &self,
        lane: &Lane,
        since_ns: u64,
        fault: &Fault,
        works: impl Fn(&Self) -> bool,
    ) {
        let connections = lane.connections.borrow();
        let up = || connections.iter().filter(|it| it.is_up());
        let mut own = connections.iter().filter(|it| it.number == self.number);
        if !own.any(|it| works(it)) && !self.is_spare.get() && !self.is_ended(lane) {
            let gap = Gap {
                target: self.target.name.clone(),
                since_ns,
                reason: fault.to_string(),
                held_requests: lane.plan.is_direct || up().next().is_none(),
            };
            if gap.held_requests {
                lane.source.borrow_mut().hold(self.number);
            }
            lane.outages.borrow_mut().begin(self.number, gap);
        }
    }

    /// Whether the view has seen the target end.
    fn is_ended(&self, lane: &Lane) -> bool {
        let owners = lane.plan.owners.as_ref();
        owners.is_some_and(|owners| owners.is_away(self.name()))
    }

    /// Sends as many requests as the window has room for. Called whenever there may be room or
    /// work.
    pub(crate) fn fill(&self, lane: &Lane, now_ns: u64) {
        if self.is_spare.get() {
            return self.down_since_ns.set(Some(now_ns));
        }
        if !self.takes_requests(lane) {
            return;
        }
        let mut wire = self.wire.borrow_mut();
        let Some(wire) = wire.as_mut() else {
            return;
        };
        let mut source = lane.source.borrow_mut();
        let (mut asked, since_ns) = (false, self.down_since_ns.take().unwrap_or(now_ns));
        let mut measured = 0;
        while wire.window.live() < source.depth()
            && let Some(due) = source.take(now_ns, since_ns, self.place())
        {
            wire.ask(lane, &due, self.number, source.is_held(self.place()));
            asked = true;
            measured += u64::from(due.measured && !due.is_repeat);
        }
        if asked {
            lane.count_sent(self.number, measured);
            lane.recorder.borrow_mut().counts().intended += std::mem::take(&mut source.drawn);
            self.to_write.raise();
        }
    }

    /// At the end of a closed loop: counts the requests that have waited for this connection.
    pub(crate) fn strand(&self, lane: &Lane, now_ns: u64) {
        let is_unused = self.is_spare.get() || self.status() == Status::Retired;
        let Some(since_ns) = self.down_since_ns.get().filter(|_| !is_unused) else {
            return;
        };
        let (mut source, mut recorder) = (lane.source.borrow_mut(), lane.recorder.borrow_mut());
        for _ in 0..source.depth() {
            if let Some(due) = source.take_stranded(since_ns, self.place()) {
                recorder.unsent(&due, now_ns);
            }
        }
        recorder.counts().intended += std::mem::take(&mut source.drawn);
    }

    pub(crate) fn has_room(&self, lane: &Lane, depth: usize) -> bool {
        let has_room = |wire: &Wire| wire.window.live() < depth;
        self.takes_requests(lane) && self.wire.borrow().as_ref().is_some_and(has_room)
    }

    /// Times out old requests. Returns the successor of the connection, if it is retired: when the
    /// target sends nothing for another deadline after the first timeout, or owes an answer for too
    /// long.
    pub(crate) fn sweep(&self, lane: &Lane, now_ns: u64) -> Option<Self> {
        self.review_shunning(lane, now_ns);
        let deadline_ns = lane.plan.deadline.as_nanos() as u64;
        let mut oldest_ns = None;
        if let Some(wire) = self.wire.borrow_mut().as_mut() {
            let limit_ns = now_ns.saturating_sub(deadline_ns);
            wire.window.expire(limit_ns, |pending| {
                lane.time_out(pending, now_ns);
                self.is_failing.set(true);
                let since = self.silent_since_ns.get().unwrap_or(now_ns);
                self.silent_since_ns.set(Some(since));
                oldest_ns.get_or_insert(pending.sent_ns);
            });
        }
        // The view has recorded the silence of a shunned target as an event.
        let is_known = lane.plan.owners.is_some() && self.shunned_until_ns.get().is_some();
        if let Some(sent_ns) = oldest_ns.filter(|_| !is_known) {
            let fault = Fault::Io("the target is silent".to_owned());
            self.begin_outage(lane, sent_ns, &fault, |it| it.answered_ns.get() > sent_ns);
        }
        let is_older = |since_ns: Option<u64>, age_ns: u64| {
            since_ns.is_some_and(|since_ns| now_ns.saturating_sub(since_ns) > age_ns)
        };
        let is_silent = is_older(self.silent_since_ns.get(), deadline_ns);
        let is_hopeless = is_older(self.overdue_since_ns(), deadline_ns + LATE_NS_MAX);
        match self.status() {
            Status::Up if is_hopeless || is_silent && !self.is_second_try.get() => {
                return Some(self.retire(lane, now_ns));
            }
            Status::Retired if !self.awaits_answer() || is_hopeless && self.under_way() == 0 => {
                self.cut();
            }
            // The kernel of a paused node still accepts connections, so no dial fails.
            Status::Opening if is_older(self.down_since_ns.get(), deadline_ns) => {
                let fault = Fault::Io("the target does not complete the handshake".to_owned());
                let since_ns = self.down_since_ns.get().unwrap_or(now_ns);
                self.begin_outage(lane, since_ns, &fault, Self::is_up);
            }
            _ => self.fill(lane, now_ns),
        }
        None
    }

    fn retire(&self, lane: &Lane, now_ns: u64) -> Self {
        self.status.set(Status::Retired);
        lane.recorder.borrow_mut().counts().reconnects += 1;
        let connections = lane.connections.borrow();
        if lane.plan.is_direct || connections.iter().all(|it| it.status() != Status::Up) {
            lane.source.borrow_mut().hold(self.number);
        }
        Self {
            is_spare: self.is_spare.clone(),
            is_failing: true.into(),
            is_second_try: true.into(),
            ..Self::new(self.place(), self.target.clone(), now_ns)
        }
    }

    /// Closes the connection gracefully: queued bytes are written, then the target sees the end of
    /// the stream.
    pub(crate) fn close(&self) {
        if let Some(wire) = self.wire.borrow_mut().as_mut() {
            wire.dialect.close();
        }
        self.ending.set(true);
        self.to_write.raise();
    }

    /// Cuts the connection at once, so that pending operations return.
    pub(crate) fn cut(&self) {
        if let Some(stream) = self.stream.borrow().as_ref() {
            stream.shutdown(Shutdown::Both);
        }
    }

    async fn live(self: Rc<Self>, lane: &Rc<Lane>, stream: Rc<Socket>) -> Fault {
        let opened = match lane.plan.shards {
            1 => lane.setup.open(&self.target),
            _ => lane.setup.open_at(&self.target, self.shard),
        };
        let dialect = match opened {
            Ok(dialect) => dialect,
            Err(fault) => return fault,
        };
        let wire = Wire {
            dialect,
            window: Window::default(),
            out: Vec::new(),
        };
        *self.wire.borrow_mut() = Some(wire);
        *self.stream.borrow_mut() = Some(stream.clone());
        self.silent_since_ns.set(None);
        self.ending.set(false);
        let mut writer = tokio::task::spawn_local(self.clone().write(lane.clone(), stream.clone()));
        let fault = match self.took(lane, &[], lane.clock.now_ns()) {
            Ok(_) => self.read(lane, &stream).await,
            Err(fault) => fault,
        };
        // A last message for the target may still be queued. If the target does not read it in
        // time, cut the connection.
        self.close();
        if tokio::time::timeout(GOODBYE_MAX, &mut writer)
            .await
            .is_err()
        {
            self.cut();
            let _ = writer.await;
        }
        self.cut();
        self.stream.borrow_mut().take();
        let wire = self.wire.borrow_mut().take();
        // At the end of a run, the connection has waited a whole deadline for its last answers.
        let kind = match lane.closing.get() {
            true => ErrorKind::Timeout,
            false => ErrorKind::Broken,
        };
        let now_ns = lane.clock.now_ns();
        for pending in wire.into_iter().flat_map(|wire| wire.window.abandon()) {
            lane.fail(&pending, kind, now_ns);
            self.is_failing.set(true);
        }
        fault
    }

    async fn read(&self, lane: &Lane, stream: &Socket) -> Fault {
        let (mut buffer, mut filled) = (vec![0; READ_BYTES], 0);
        loop {
            if filled == buffer.len() {
                buffer.resize(2 * filled, 0);
            }
            let result;
            (result, buffer) = stream.receive(buffer, filled).await;
            match result {
                Ok(0) => return Fault::Closed,
                Ok(count) => filled += count,
                Err(error) => return Fault::Io(error.to_string()),
            }
            match self.took(lane, &buffer[..filled], lane.clock.now_ns()) {
                Ok(0) => {}
                Ok(used) => {
                    buffer.copy_within(used..filled, 0);
                    filled -= used;
                }
                Err(fault) => return fault,
            }
        }
    }

    /// Handles received bytes: settles every complete answer, then refills the window.
    fn took(&self, lane: &Lane, bytes: &[u8], now_ns: u64) -> Result<usize, Fault> {
        lane.activity.set(lane.activity.get() + 1);
        if !bytes.is_empty() {
            self.silent_since_ns.set(None);
            lane.full.set(false);
        }
        let used = {
            let mut wire = self.wire.borrow_mut();
            let Some(wire) = wire.as_mut() else {
                return Err(Fault::Closed);
            };
            let window = &mut wire.window;
            let used = wire.dialect.receive(bytes, &mut |answer| {
                self.is_failing.set(false);
                self.is_second_try.set(false);
                self.answered_ns.set(now_ns);
                lane.settle(self, window, &answer, now_ns)
            })?;
            let mut is_back = self.answered_ns.get() == now_ns;
            if !wire.dialect.is_ready() {
                self.to_write.raise();
            } else if matches!(self.status(), Status::Opening | Status::Down) {
                self.status.set(Status::Up);
                lane.note_connections();
                is_back |= !self.is_second_try.get();
            }
            if is_back {
                lane.outages.borrow_mut().end(self.number, now_ns);
            }
            used
        };
        if lane.forwarded.take() {
            lane.fill_all();
        } else {
            self.fill(lane, now_ns);
        }
        Ok(used)
    }

    async fn write(self: Rc<Self>, lane: Rc<Lane>, stream: Rc<Socket>) {
        let mut batch = Vec::new();
        loop {
            self.to_write.wait().await;
            while self.next_batch(&lane, &mut batch) {
                let (result, written) = stream.send(batch).await;
                batch = written;
                batch.clear();
                if result.is_err() {
                    // The reader sees the end of the stream and ends the connection.
                    stream.shutdown(Shutdown::Both);
                    return;
                }
            }
            if self.ending.get() {
                stream.shutdown(Shutdown::Write);
                return;
            }
        }
    }

    /// Moves the queued bytes to `batch`. The requests in them count as sent from now on.
    fn next_batch(&self, lane: &Lane, batch: &mut Vec<u8>) -> bool {
        let mut wire = self.wire.borrow_mut();
        let Some(wire) = wire.as_mut() else {
            return false;
        };
        if wire.dialect.flush(&mut wire.out) {
            wire.window.set_answered(true);
        }
        if wire.out.is_empty() {
            return false;
        }
        std::mem::swap(&mut wire.out, batch);
        wire.window.mark_sent(lane.clock.now_ns());
        lane.activity.set(lane.activity.get() + 1);
        true
    }
}

impl Wire {
    fn ask(&mut self, lane: &Lane, due: &Due, target: usize, is_held: bool) {
        let mut pending = Pending::new(due.request, due.intended_ns, due.measured);
        pending.target = u16::try_from(target).ok();
        pending.is_repeat = due.is_repeat;
        pending.is_asking = due.is_asking;
        pending.is_held = is_held;
        let (key, data) = (due.request.key, &lane.data);
        pending.stored_before = due.request.kind == Kind::Get && data.must_exist(key);
        pending.tick = match due.request.kind {
            Kind::Get => data.writes(key).map_or(0, |it| it.floor()),
            Kind::Put => data
                .writes(key)
                .map_or(0, |mut it| it.begin(due.request.sequence)),
            Kind::Incr => data.counters.lock(key).begin(),
            Kind::Lookup(_) | Kind::Echo => 0,
        };
        if due.measured {
            lane.recorder.borrow_mut().counts().sent += 1;
        }
        let id = self.window.push(pending);
        if due.is_asking {
            self.dialect.announce(id, &mut self.out);
        }
        let answered = self.dialect.ask(id, &due.request, &mut self.out);
        self.window.set_answered(answered);
    }
}

/// Connects without io_uring, because this attempt must be able to time out and an operation of the
/// ring cannot be cancelled.
async fn dial(address: SocketAddr, driver: IoDriver) -> Result<Socket, Fault> {
    let connecting = tokio::net::TcpStream::connect(address);
    let stream = tokio::time::timeout(CONNECT_MAX, connecting)
        .await
        .map_err(|_| Fault::Io(format!("no connection within {} s", CONNECT_MAX.as_secs())))?
        .map_err(|error| Fault::Io(error.to_string()))?;
    Socket::new(stream, driver).map_err(|error| Fault::Io(error.to_string()))
}

const READ_BYTES: usize = 64 * 1024;

/// How long a connection waits for an answer after its deadline.
const LATE_NS_MAX: u64 = 60_000_000_000;

const REFUSAL_PAUSE_NS: u64 = 250_000_000;

const CONNECT_MAX: Duration = Duration::from_secs(5);

/// How long a failed connection may take to send its last bytes.
const GOODBYE_MAX: Duration = Duration::from_millis(200);

const BACKOFF_MIN: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(500);
