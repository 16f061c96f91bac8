//! State shared by the tasks of one thread, such as the source of requests and the recorder.
//!
//! Nothing here is shared between threads. No borrow is held across an `await`.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use proto::peer::Peer;

use super::connection::{Connection, Status};
use super::outages::Outages;
use super::recorder::{INTERVAL_NS, Recorder};
use super::runtime::IoDriver;
use super::slot_map::Tracker;
use super::source::{Due, Source};
use super::window::{Match, Pending, Window};
use crate::plan::Plan;
use crate::plan::owners::{Claim, Retry};
use crate::protocol::dialect::{Answer, Body, Fault, Setup};
use crate::protocol::error_kind::ErrorKind;
use crate::protocol::resp::redirection;
use crate::workload::dataset::Dataset;
use crate::workload::{Kind, Request};

/// The clock of a run: nanoseconds since its start, the same for all threads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Clock {
    start: Instant,
}

impl Clock {
    pub(crate) fn start() -> Self {
        Self {
            start: Instant::now(),
        }
    }

    pub(crate) fn now_ns(&self) -> u64 {
        self.start.elapsed().as_nanos() as u64
    }

    fn instant(&self, at_ns: u64) -> Instant {
        self.start + Duration::from_nanos(at_ns)
    }
}

pub(crate) struct Lane {
    pub(crate) plan: Arc<Plan>,
    pub(crate) setup: Arc<dyn Setup>,
    pub(crate) io_driver: IoDriver,
    pub(crate) clock: Clock,
    pub(crate) tracker: Option<Tracker>,
    pub(crate) data: Arc<Dataset>,
    pub(crate) source: RefCell<Source>,
    pub(crate) recorder: RefCell<Recorder>,
    pub(crate) outages: RefCell<Outages>,
    pub(crate) connections: RefCell<Vec<Rc<Connection>>>,
    /// For each target of the plan, the number of threads that share its requests.
    pub(crate) threads_of_targets: Vec<u32>,
    /// The measured requests that each target has got, by its number.
    pub(crate) sent: RefCell<Vec<u64>>,
    /// The run is over or was interrupted: start nothing new.
    pub(crate) halted: Cell<bool>,
    /// The thread is about to end: do not reopen connections.
    pub(crate) closing: Cell<bool>,
    /// Time of the last measured answer.
    pub(crate) last_answer_ns: Cell<u64>,
    /// The start and the end of the measured part, and the answers that have arrived in it. Those to requests
    /// of the warm-up count too, because a target that is behind spends measured time on them.
    pub(crate) measured_ns: Cell<(u64, u64)>,
    pub(crate) achieved: Cell<u64>,
    /// Whether a connection is up whose target takes requests. Otherwise no connection is shunned.
    pub(crate) has_choice: Cell<bool>,
    /// Counts sends and receives, so that idle spinning can be told from work.
    pub(crate) activity: Cell<u64>,
    /// No connection has room. The search for one stops until an answer arrives or the next sweep
    /// runs.
    pub(crate) full: Cell<bool>,
    /// A redirected request waits for another connection, which may be idle.
    pub(crate) forwarded: Cell<bool>,
    /// Time that the open loop spent spinning with nothing to do.
    pub(crate) spun_ns: Cell<u64>,
}

impl Lane {
    pub(crate) fn fill_all(&self) {
        let now_ns = self.clock.now_ns();
        for connection in self.connections.borrow().iter() {
            connection.fill(self, now_ns);
        }
    }

    /// Tells the source which shards have a connection now.
    pub(crate) fn note_connections(&self) {
        let connections = self.connections.borrow();
        let up = connections.iter().filter(|it| it.status() == Status::Up);
        // With a slot map, a target is the only one for its keys.
        self.has_choice
            .set(!self.plan.is_direct && connections.iter().any(|it| it.is_willing()));
        self.source
            .borrow_mut()
            .set_reached(up.map(|it| it.place()));
    }

    /// Weighs the connections so that all targets get equal shares of an open loop.
    pub(crate) fn weigh_connections(&self) {
        // With a slot map, the keys decide.
        if self.plan.is_direct {
            return;
        }
        let connections = self.connections.borrow();
        let up = || connections.iter().filter(|it| it.status() == Status::Up);
        let mut sharers = vec![0; up().map(|it| it.number + 1).max().unwrap_or(0)];
        for connection in up() {
            // All threads reach a node that has joined.
            let threads = self.threads_of_targets.get(connection.number);
            sharers[connection.number] += threads.unwrap_or(&self.plan.threads);
        }
        let fewest = up().map(|it| sharers[it.number]).min().unwrap_or(1);
        for connection in up() {
            connection.set_weight(f64::from(fewest) / f64::from(sharers[connection.number]));
        }
    }

    pub(crate) fn count_sent(&self, target: usize, requests: u64) {
        let mut sent = self.sent.borrow_mut();
        if sent.len() <= target {
            sent.resize(target + 1, 0);
        }
        sent[target] += requests;
    }

    /// Finds the request that an answer belongs to and checks the answer.
    pub(crate) fn settle(
        &self,
        from: &Connection,
        window: &mut Window,
        answer: &Answer<'_>,
        now_ns: u64,
    ) -> Result<(), Fault> {
        let found = match answer.id {
            Some(id) => window.complete(id),
            None => window.complete_next(|pending| self.end_silent(&pending, now_ns)),
        };
        match found {
            Match::Request(pending) => match answer.body {
                Body::Failed(ErrorKind::NotMember, _) if self.divert(&pending, from, now_ns) => {
                    Ok(())
                }
                _ => self.judge(&pending, answer, now_ns),
            },
            Match::Answered => Ok(()),
            Match::Nobody => Err(Fault::violation("an answer without a request")),
        }
    }

    /// Has the view judge the owner that a lookup names, if there is a view. A client cannot tell a wrong owner,
    /// so the lookup is not repeated.
    fn judge_owner(&self, lookup: &Pending, named: &Peer, now_ns: u64) {
        let Some(owners) = &self.plan.owners else {
            return;
        };
        let node = owners.learn(named.name(), named.vnode());
        if lookup.measured {
            owners.judge(Claim {
                position: self.data.key(lookup.request.key).position(),
                owner: named.id(),
                node,
                asked: self.clock.instant(lookup.intended_ns),
                answered: self.clock.instant(now_ns),
                second: (now_ns.saturating_sub(self.measured_ns.get().0) / INTERVAL_NS) as usize,
            });
        }
    }

    /// Sends a read or lookup again, as a client would whose node has died. Only with a view, and
    /// for a second at most.
    fn repeat(&self, pending: &Pending, now_ns: u64) -> bool {
        let age_ns = now_ns.saturating_sub(pending.intended_ns);
        let is_write = !matches!(pending.request.kind, Kind::Get | Kind::Lookup(_));
        if self.plan.owners.is_none() || age_ns >= REPEAT_NS_MAX || is_write || pending.is_overdue {
            return false;
        }
        // The pauses grow, so that an outage does not multiply the load.
        let pause_ns = if pending.is_repeat {
            (age_ns / 2).min(REPEAT_NS_MAX - age_ns)
        } else {
            0
        };
        let is_taken = self
            .source
            .borrow_mut()
            .again(pending.again(), now_ns + pause_ns);
        self.recorder.borrow_mut().counts().repeated += u64::from(is_taken && pending.measured);
        is_taken
    }

    /// Sends a request to another node, because its own one starts or stops. That node has not applied it.
    #[cold]
    fn divert(&self, pending: &Pending, from: &Connection, now_ns: u64) -> bool {
        // A node also gives this answer when it has timed out waiting for a slot, and that is a failure of the ring.
        let is_prompt = now_ns.saturating_sub(pending.sent_ns) < REPEAT_NS_MAX;
        let age = Duration::from_nanos(now_ns.saturating_sub(pending.intended_ns));
        if !is_prompt || pending.is_overdue || age >= self.plan.deadline {
            return false;
        }
        let connections = self.connections.borrow();
        let refusing = connections.iter().filter(|it| it.number == from.number);
        refusing.for_each(|it| it.note_refusal(now_ns));
        self.note_connections();
        let Some(other) = connections.iter().find(|it| it.is_willing()) else {
            return false;
        };
        if let Some(owners) = &self.plan.owners {
            owners.note_refusal(from.name());
        }
        if let Some(tracker) = &self.tracker {
            tracker.refresh(None);
        }
        let is_taken = self
            .source
            .borrow_mut()
            .redirect(pending.again(), Some(other.number));
        self.forwarded.set(true);
        self.recorder.borrow_mut().counts().repeated += u64::from(is_taken && pending.measured);
        is_taken
    }

    /// Sends a request again whose slot has moved, until its deadline. This is safe for writes too,
    /// because the target has not applied them.
    fn redirect(&self, pending: &Pending, reason: &str, now_ns: u64) -> bool {
        let (Some(tracker), Some(to)) = (&self.tracker, redirection(reason)) else {
            return false;
        };
        if to.is_ask {
            tracker.admit(to.host);
        } else {
            tracker.refresh(Some(to.host));
        }
        // Hosts that name each other get the request only once in each sweep.
        let is_prompt = !pending.is_repeat || to.is_ask && !pending.is_asking;
        let connections = self.connections.borrow();
        let named = connections.iter().find(|it| it.reaches(to.host));
        let target = named.filter(|_| is_prompt).map(|it| it.number);
        let age = Duration::from_nanos(now_ns.saturating_sub(pending.intended_ns));
        let due = Due {
            is_asking: to.is_ask && target.is_some(),
            ..pending.again()
        };
        let is_in_time = age < self.plan.deadline && !pending.is_overdue;
        let is_taken = is_in_time && self.source.borrow_mut().redirect(due, target);
        if target.is_some() {
            self.forwarded.set(true);
        }
        self.recorder.borrow_mut().counts().redirected += u64::from(is_taken && pending.measured);
        is_taken
    }

    /// Counts a timeout. The request keeps waiting for a late answer, unless it is sent again.
    pub(crate) fn time_out(&self, pending: &mut Pending, now_ns: u64) {
        if self.repeat_or_count(pending, ErrorKind::Timeout, now_ns) {
            pending.measured = false;
        }
    }

    /// Ends a request without a result. An overdue one has been counted as a timeout already.
    pub(crate) fn fail(&self, pending: &Pending, kind: ErrorKind, now_ns: u64) {
        if pending.is_overdue || !self.repeat_or_count(pending, kind, now_ns) {
            self.recorder.borrow_mut().given_up(pending, kind, now_ns);
        }
    }

    /// Returns whether the request is sent again. Otherwise it counts as an error.
    fn repeat_or_count(&self, pending: &Pending, kind: ErrorKind, now_ns: u64) -> bool {
        if let Some(tracker) = &self.tracker
            && kind.suggests_partition()
        {
            tracker.refresh(None);
        }
        if self.repeat(pending, now_ns) {
            let owners = self
                .plan
                .owners
                .iter()
                .filter(|_| pending.measured && !pending.is_repeat);
            owners.for_each(|it| it.note_retry(Retry::Failed));
            return true;
        }
        if pending.measured {
            self.recorder.borrow_mut().failed(kind);
        }
        self.end_write(pending, Stored::Unknown);
        false
    }

    /// Notes what is known about a request, if it is a write. A failed preload write is retried.
    fn end_write(&self, pending: &Pending, stored: Stored) {
        let Request {
            kind,
            key,
            sequence,
            ..
        } = pending.request;
        if !matches!(kind, Kind::Put | Kind::Incr) {
            return;
        }
        match stored {
            Stored::Confirmed | Stored::Something => self.data.mark_stored(key),
            Stored::Unknown => self.data.mark_maybe_stored(key),
        }
        if let Some(mut writes) = self.data.writes(key) {
            match stored {
                Stored::Confirmed => writes.confirm(sequence, pending.tick),
                Stored::Something | Stored::Unknown => writes.doubt(sequence),
            }
        }
        if !pending.is_overdue {
            self.data.inserts.end(key);
            self.source
                .borrow_mut()
                .preloaded(key, stored != Stored::Unknown);
        }
    }

    /// Completes a write that has no answer of its own, because the answer to a later request
    /// arrived.
    fn end_silent(&self, pending: &Pending, now_ns: u64) {
        self.end_write(pending, Stored::Something);
        self.record(pending, now_ns, None);
    }

    fn judge(&self, pending: &Pending, answer: &Answer<'_>, now_ns: u64) -> Result<(), Fault> {
        let request = &pending.request;
        match (request.kind, answer.body) {
            (Kind::Get | Kind::Put, Body::Value { key, value, route }) => {
                let named = key.is_none_or(|key| key == self.data.key(request.key));
                let verified = self.data.verify(request.key, value);
                self.count_value(pending, named && verified.is_ok());
                let seen = verified.unwrap_or(0);
                if request.kind == Kind::Put {
                    self.count_confirmed(pending, seen);
                } else if self
                    .data
                    .observe(request.key, pending.tick, seen, answer.stamp)
                {
                    self.recorder.borrow_mut().counts().old += 1;
                }
                self.record(pending, now_ns, route);
                self.write_after(pending, now_ns);
            }
            (Kind::Get | Kind::Put, Body::Absent { key, route }) => {
                if key.is_some_and(|key| key != self.data.key(request.key)) {
                    return Err(self.reject(pending, "an answer for another key"));
                }
                self.count_absent(pending);
                self.record(pending, now_ns, route);
                self.write_after(pending, now_ns);
            }
            (Kind::Put, Body::Stored(route)) => {
                if let Some(stamp) = answer.stamp
                    && let Some(mut writes) = self.data.writes(request.key)
                {
                    writes.note_stamp(stamp);
                }
                self.end_write(pending, Stored::Confirmed);
                self.record(pending, now_ns, route);
            }
            (Kind::Incr, Body::Count(count)) => {
                let counters = &self.data.counters;
                let right = counters.lock(request.key).verify(pending.tick, count);
                self.end_write(pending, Stored::Confirmed);
                self.count_value(pending, right);
                self.record(pending, now_ns, None);
            }
            (Kind::Lookup(_), Body::Owner(route, owner)) => {
                self.judge_owner(pending, owner, now_ns);
                self.record(pending, now_ns, Some(route));
            }
            (Kind::Echo, Body::Frame(frame)) => {
                let verified = self.data.verify(request.key, frame);
                let right = verified.is_ok_and(|seen| seen == 0 || seen == request.sequence);
                self.count_value(pending, right);
                self.record(pending, now_ns, None);
            }
            (_, Body::Failed(kind, reason)) => {
                if self.redirect(pending, reason, now_ns) {
                    return Ok(());
                }
                self.fail(pending, kind, now_ns);
                self.recorder.borrow_mut().explain(kind, reason);
            }
            _ => return Err(self.reject(pending, "an answer that does not fit its request")),
        }
        Ok(())
    }

    /// Ends a request whose answer breaks the connection.
    fn reject(&self, pending: &Pending, why: &str) -> Fault {
        self.fail(pending, ErrorKind::Broken, self.clock.now_ns());
        Fault::violation(why)
    }

    /// Makes the write due that belongs to an answered read. It counts as a request of its own.
    fn write_after(&self, read: &Pending, now_ns: u64) {
        let Some(request) = read.request.write_after().filter(|_| !read.is_overdue) else {
            return;
        };
        let is_taken = self
            .source
            .borrow_mut()
            .follow(Due::new(request, now_ns, read.measured));
        self.recorder.borrow_mut().counts().intended += u64::from(is_taken && read.measured);
    }

    fn record(&self, pending: &Pending, now_ns: u64, route: Option<proto::message::Route>) {
        let (begin_ns, end_ns) = self.measured_ns.get();
        self.achieved
            .update(|it| it + u64::from((begin_ns..end_ns).contains(&now_ns)));
        if pending.measured {
            self.last_answer_ns.set(now_ns);
            self.recorder.borrow_mut().answered(pending, now_ns, route);
        }
    }

    /// Wrong values always count, also in warm-up and preload.
    fn count_value(&self, pending: &Pending, right: bool) {
        let mut recorder = self.recorder.borrow_mut();
        if !right {
            recorder.counts().wrong += 1;
        } else if pending.measured {
            recorder.counts().verified += 1;
        }
    }

    /// `seen` is the number of the write whose value the confirming read found, or 0 if the value
    /// is too short to hold a number.
    fn count_confirmed(&self, pending: &Pending, seen: u64) {
        let is_own = seen == pending.request.sequence;
        self.end_write(
            pending,
            if is_own {
                Stored::Confirmed
            } else {
                Stored::Something
            },
        );
        if !pending.measured {
            return;
        }
        let is_other = seen != 0 && !is_own;
        let mut recorder = self.recorder.borrow_mut();
        let counts = recorder.counts();
        counts.confirmed += 1;
        counts.superseded += u64::from(is_other);
    }

    /// An absent key counts as lost if a write of it was confirmed before, or if this read was
    /// meant to confirm its write.
    fn count_absent(&self, pending: &Pending) {
        let is_put = pending.request.kind == Kind::Put;
        let preloading = self.source.borrow().is_preload();
        self.end_write(pending, Stored::Unknown);
        let mut recorder = self.recorder.borrow_mut();
        let counts = recorder.counts();
        counts.absent += u64::from(pending.measured);
        let lost = pending.stored_before || (is_put && self.data.lasting && !preloading);
        counts.lost += u64::from(lost && !self.data.excuse_absence());
    }
}

/// The state of a key, as far as the end of a write tells it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stored {
    /// The write has taken effect.
    Confirmed,
    /// The key has a value, perhaps of another write. A PUT of the DHT API has no answer that
    /// would tell more.
    Something,
    /// The write may take effect at any later time, or never.
    Unknown,
}

/// How long a request is repeated, from the time when it was due.
pub(super) const REPEAT_NS_MAX: u64 = 1_000_000_000;
