//! Supplies the requests that the connections of one thread send next, in every phase: preload,
//! closed loop and open loop.

use std::collections::VecDeque;
use std::sync::Arc;

use super::slot_map::SlotMap;
use crate::plan::homes::Homes;
use crate::plan::{Load, Plan};
use crate::workload::dataset::Dataset;
use crate::workload::{Request, Workload};

/// A request that is ready to be sent.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Due {
    pub(crate) request: Request,
    /// Planned send time in nanoseconds on the run's clock.
    pub(crate) intended_ns: u64,
    /// Whether it belongs to the measured part.
    pub(crate) measured: bool,
    /// Whether it was sent before. Its delay is then not the generator's send lag.
    pub(crate) is_repeat: bool,
    /// Whether it follows an ASK redirection.
    pub(crate) is_asking: bool,
}

impl Due {
    /// A request that has not been sent before.
    pub(crate) const fn new(request: Request, intended_ns: u64, measured: bool) -> Self {
        Self {
            request,
            intended_ns,
            measured,
            is_repeat: false,
            is_asking: false,
        }
    }
}

/// The number of a target, and one of its shards.
pub(crate) type Place = (usize, u8);

pub(crate) struct Source {
    workload: Workload,
    phase: Phase,
    data: Arc<Dataset>,
    /// The target of each key, if only that one gets its requests.
    homes: Option<Arc<Homes>>,
    /// Requests that are due but not sent yet: those of an open loop, repeated ones, and writes
    /// that follow a read. There is one queue for all targets, or with `homes` one for each [`Place`].
    backlogs: Vec<Backlog>,
    shards: u8,
    /// Requests to be repeated, each with the earliest time for that.
    later: Vec<(u64, Due)>,
    connections_each: usize,
    /// Measured requests that were never sent because of an outage.
    pub(crate) unsent_held: u64,
    /// Measured requests that a closed loop has made due, until the caller takes the count.
    pub(crate) drawn: u64,
    depth_max: usize,
    depth: usize,
}

#[derive(Clone, Default)]
struct Backlog {
    due: VecDeque<Due>,
    /// Redirected requests for the keys of this target that are not sent yet, wherever they wait.
    redirected: usize,
    /// An outage has held the requests up, and the queue has not been empty since.
    is_held: bool,
    /// Requests that a closed loop has drawn in its search for those of another queue. They are not due yet.
    spare: VecDeque<Request>,
    /// The queue of another shard, which takes the requests while no connection reaches this one.
    substitute: Option<usize>,
}

enum Phase {
    Idle,
    Preload(Preload),
    Closed(Span),
    Open(Span),
    /// The load is over, but requests are still redirected and repeated.
    Drain,
}

/// The keys that this thread still has to preload.
struct Preload {
    next: u64,
    step: u64,
    end: u64,
    /// Keys whose write failed and is retried.
    again: Vec<u64>,
    stored: u64,
    failures: u64,
}

/// The measured part and the warm-up before it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Span {
    /// Start of the measured part.
    pub(crate) begin_ns: u64,
    /// No request is due from this time on.
    pub(crate) end_ns: u64,
    /// Measured requests left, if their number is limited.
    pub(crate) left: Option<u64>,
}

impl Span {
    /// How long after the end a request that was due may still be sent. A request should not count
    /// as unsent only because it was due at the last moment, but a target that is behind should not
    /// get much more time than the run has.
    pub(crate) fn grace_ns(&self) -> u64 {
        ((self.end_ns - self.begin_ns) / 100).clamp(GRACE_NS_MIN, GRACE_NS_MAX)
    }

    /// Takes one request, due at `at_ns`, out of the span. Returns whether it is measured, or
    /// `None` if the span is over.
    pub(crate) fn take(&mut self, at_ns: u64) -> Option<bool> {
        if at_ns >= self.end_ns {
            return None;
        }
        let measured = at_ns >= self.begin_ns;
        if let (true, Some(left)) = (measured, &mut self.left) {
            *left = left.checked_sub(1)?;
        }
        Some(measured)
    }
}

impl Source {
    pub(crate) fn new(plan: &Plan, data: &Arc<Dataset>, thread: u32) -> Self {
        let queues = plan
            .homes
            .as_ref()
            .map_or(1, |_| plan.targets.len() * usize::from(plan.shards));
        Self {
            workload: plan.workload_of(thread, data),
            phase: Phase::Idle,
            data: data.clone(),
            homes: plan.homes.clone(),
            backlogs: vec![Backlog::default(); queues],
            shards: plan.shards,
            connections_each: plan.connections_each(),
            later: Vec::new(),
            unsent_held: 0,
            drawn: 0,
            depth_max: plan.depth as usize,
            depth: plan.depth as usize,
        }
    }

    /// How many requests may be in flight on one connection.
    pub(crate) const fn depth(&self) -> usize {
        self.depth
    }

    /// Takes a request back, to be sent again from `at_ns` on. Refuses it when the run is over.
    pub(crate) fn again(&mut self, due: Due, at_ns: u64) -> bool {
        let is_load = matches!(self.phase, Phase::Open(_) | Phase::Drain);
        if is_load {
            self.later.push((at_ns, due));
        }
        is_load
    }

    /// Like [`Source::again`], but also in a preload and in a closed loop. With a `target`, the
    /// request is due there at once.
    pub(crate) fn redirect(&mut self, due: Due, target: Option<usize>) -> bool {
        if matches!(self.phase, Phase::Idle) {
            return false;
        }
        let home = self.queue_of(due.request.key);
        self.backlogs[home].redirected += 1;
        match target.map(|it| self.queue_for((it, 0))) {
            Some(queue) => self.backlogs[queue].due.push_back(due),
            None => self.later.push((0, due)),
        }
        true
    }

    /// Moves the waiting requests to the queues of their new targets.
    pub(crate) fn reroute(&mut self, map: &SlotMap) {
        self.resume(u64::MAX);
        self.homes = Some(map.homes.clone());
        let queues = vec![Backlog::default(); map.targets.len() * usize::from(self.shards)];
        for old in std::mem::replace(&mut self.backlogs, queues) {
            for mut due in old.due {
                due.is_asking = false;
                let home = self.queue_of(due.request.key);
                let new = &mut self.backlogs[home];
                new.redirected += usize::from(due.is_repeat);
                new.is_held |= old.is_held;
                new.due.push_back(due);
            }
        }
    }

    /// Connections are up to these places. The requests for another shard of their targets take one of them.
    pub(crate) fn set_reached(&mut self, places: impl Iterator<Item = Place>) {
        if self.shards == 1 {
            return;
        }
        let (shards, mut is_reached) = (usize::from(self.shards), vec![false; self.backlogs.len()]);
        places.for_each(|it| is_reached[self.queue_for(it)] = true);
        for queue in 0..is_reached.len() {
            let mut siblings = (queue - queue % shards..).take(shards);
            let substitute = siblings
                .find(|it| is_reached[*it])
                .filter(|_| !is_reached[queue]);
            self.backlogs[queue].substitute = substitute;
            if let Some(substitute) = substitute {
                let waiting = std::mem::take(&mut self.backlogs[queue].due);
                self.backlogs[substitute].due.extend(waiting);
                self.backlogs[substitute].is_held |=
                    std::mem::take(&mut self.backlogs[queue].is_held);
            }
        }
    }

    /// Notes that the requests for this target wait for the end of an outage.
    pub(crate) fn hold(&mut self, target: usize) {
        for shard in 0..self.shards {
            let queue = self.queue_for((target, shard));
            self.backlogs[queue].is_held = true;
        }
    }

    /// Whether the request that was just taken for this target has waited because of an outage.
    pub(crate) fn is_held(&self, target: Place) -> bool {
        self.backlogs[self.queue_for(target)].is_held
    }

    fn queue_for(&self, (target, shard): Place) -> usize {
        self.homes.as_ref().map_or(0, |_| {
            target * usize::from(self.shards) + usize::from(shard)
        })
    }

    /// Makes `due` the next request. Refuses it when the run is over.
    pub(crate) fn follow(&mut self, due: Due) -> bool {
        let is_load = matches!(self.phase, Phase::Open(_) | Phase::Closed(_));
        if is_load {
            let queue = self.queue_of(due.request.key);
            self.backlogs[queue].due.push_front(due);
        }
        is_load
    }

    /// The number of the queue for the requests of a key.
    #[inline(always)]
    fn queue_of(&self, key: u64) -> usize {
        match &self.homes {
            None => 0,
            Some(homes) => {
                let queue = self.queue_for(homes.place_of(&self.data.key(key), self.shards));
                self.backlogs[queue].substitute.unwrap_or(queue)
            }
        }
    }

    /// Makes the requests due that were taken back until `now_ns`.
    pub(crate) fn resume(&mut self, now_ns: u64) {
        for (_, due) in Vec::from_iter(self.later.extract_if(.., |it| it.0 <= now_ns)) {
            let queue = self.queue_of(due.request.key);
            self.backlogs[queue].due.push_back(due);
        }
    }

    /// The next request for a connection that has room, to this target and shard. In a
    /// closed loop, a request has been due `since_ns`, when the connection could not take it.
    #[inline(always)]
    pub(crate) fn take(&mut self, now_ns: u64, since_ns: u64, target: Place) -> Option<Due> {
        let queue = self.queue_for(target);
        if let Some(due) = self.backlogs[queue].due.pop_front() {
            if due.is_repeat {
                let home = self.queue_of(due.request.key);
                let redirected = &mut self.backlogs[home].redirected;
                *redirected = redirected.saturating_sub(1);
            }
            return Some(due);
        }
        self.backlogs[queue].is_held = false;
        match &self.phase {
            Phase::Idle | Phase::Drain | Phase::Open(_) => None,
            // A target that redirects everything would otherwise pile up requests without bound.
            _ if self.backlogs[queue].redirected > self.connections_each * self.depth => None,
            Phase::Preload(_) => Some(Due::new(self.next_stored(queue, now_ns)?, now_ns, false)),
            Phase::Closed(_) => self.draw_closed(now_ns, since_ns, queue),
        }
    }

    /// A request of a closed loop that has been due `since_ns`, when its connection went down.
    pub(crate) fn take_stranded(&mut self, since_ns: u64, target: Place) -> Option<Due> {
        let Phase::Closed(span) = &self.phase else {
            return None;
        };
        let queue = self.queue_for(target);
        let queue = self.backlogs[queue].substitute.unwrap_or(queue);
        self.draw_closed(since_ns.max(span.begin_ns), since_ns, queue)
    }

    #[inline(always)]
    fn draw_closed(&mut self, now_ns: u64, since_ns: u64, queue: usize) -> Option<Due> {
        let Phase::Closed(mut span) = self.phase else {
            return None;
        };
        let measured = span.take(now_ns)?;
        let request = self.draw_for(queue)?;
        if span.left.is_some() {
            self.phase = Phase::Closed(span);
        }
        self.drawn += u64::from(measured);
        Some(Due::new(
            request,
            since_ns.max(span.begin_ns).min(now_ns),
            measured,
        ))
    }

    /// The next write of the preload in this queue. Those before it go to the other queues.
    fn next_stored(&mut self, queue: usize, now_ns: u64) -> Option<Request> {
        for _ in 0..DRAWS_MAX {
            let Phase::Preload(preload) = &mut self.phase else {
                return None;
            };
            let key = preload.again.pop().or_else(|| preload.advance())?;
            let request = self.workload.put(key);
            let home = self.queue_of(key);
            if home == queue {
                return Some(request);
            }
            let due = Due::new(request, now_ns, false);
            self.backlogs[home].due.push_back(due);
        }
        None
    }

    /// Draws requests until one belongs to this queue: in a closed loop, each connection asks for
    /// the keys of its own target, which may have none.
    #[inline(always)]
    fn draw_for(&mut self, queue: usize) -> Option<Request> {
        if let Some(request) = self.backlogs[queue].spare.pop_front() {
            return Some(request);
        }
        // `find_map` would return the request through memory, which stalls the processor.
        for _ in 0..DRAWS_MAX {
            let request = self.workload.draw();
            let home = self.queue_of(request.key);
            if home == queue {
                return Some(request);
            }
            // Otherwise a request would cost as many draws as the ring has shards.
            if self.backlogs[home].spare.len() < SPARE_MAX {
                self.backlogs[home].spare.push_back(request);
            }
        }
        None
    }

    /// Starts writing the keys of thread `thread`.
    pub(crate) fn begin_preload(&mut self, plan: &Plan, thread: u32) {
        self.depth = self.depth_max.max(PRELOAD_DEPTH);
        self.phase = Phase::Preload(Preload {
            next: u64::from(thread),
            step: u64::from(plan.threads),
            end: plan.data.keys,
            again: Vec::new(),
            stored: 0,
            failures: 0,
        });
    }

    /// Starts the warm-up and the measured part.
    pub(crate) fn begin_load(&mut self, load: Load, span: Span) {
        self.depth = self.depth_max;
        self.phase = match load {
            Load::Closed => Phase::Closed(span),
            Load::Open { .. } => Phase::Open(span),
        };
    }

    /// Ends the current phase, and calls `unsent` for each request that was still waiting.
    pub(crate) fn end(&mut self, mut unsent: impl FnMut(&Due)) {
        self.phase = Phase::Idle;
        self.resume(u64::MAX);
        let held = self.backlogs.iter().filter(|it| it.is_held);
        let held = held.flat_map(|it| &it.due).filter(|due| due.measured);
        self.unsent_held += held.count() as u64;
        for backlog in &mut self.backlogs {
            std::mem::take(backlog).due.iter().for_each(&mut unsent);
        }
    }

    /// Like [`Source::end`], but keeps the redirected and repeated requests, which are under way.
    pub(crate) fn begin_drain(&mut self, unsent: impl FnMut(&Due)) {
        let later = std::mem::take(&mut self.later);
        let mut kept = vec![Backlog::default(); self.backlogs.len()];
        for (old, new) in self.backlogs.iter_mut().zip(&mut kept) {
            if !old.is_held {
                (new.due, old.due) = old.due.drain(..).partition(|due| due.is_repeat);
            }
        }
        self.end(unsent);
        (self.phase, self.backlogs) = (Phase::Drain, kept);
        self.later = later;
    }

    /// Records the result of a preload write. A failed write is retried.
    pub(crate) fn preloaded(&mut self, key: u64, stored: bool) {
        if let Phase::Preload(preload) = &mut self.phase {
            if stored {
                preload.stored += 1;
            } else {
                preload.failures += 1;
                preload.again.push(key);
            }
        }
    }

    pub(crate) const fn is_preload(&self) -> bool {
        matches!(self.phase, Phase::Preload(_))
    }

    /// `(stored, failures)` of the preload so far.
    pub(crate) fn preload_progress(&self) -> (u64, u64) {
        match &self.phase {
            Phase::Preload(preload) => (preload.stored, preload.failures),
            Phase::Idle | Phase::Drain | Phase::Closed(_) | Phase::Open(_) => (0, 0),
        }
    }

    /// Whether the last of a limited number of requests has become due.
    pub(crate) fn is_all_due(&self) -> bool {
        matches!(&self.phase, Phase::Closed(span) | Phase::Open(span) if span.left == Some(0))
    }

    /// Whether no request waits to be sent.
    pub(crate) fn is_sent(&self) -> bool {
        self.later.is_empty() && self.backlogs.iter().all(|it| it.due.is_empty())
    }

    /// Whether all measured requests have been taken; false during a load of unlimited number.
    pub(crate) fn is_spent(&self) -> bool {
        let is_sent = self.is_sent();
        match &self.phase {
            Phase::Closed(span) | Phase::Open(span) => span.left == Some(0) && is_sent,
            Phase::Drain => is_sent,
            Phase::Idle | Phase::Preload(_) => false,
        }
    }

    /// Open loop: adds the request that was due at `at_ns`, with `now_ns` as the current time.
    /// Returns `None` if the span is over.
    pub(crate) fn arrive(&mut self, at_ns: u64, now_ns: u64) -> Option<Arrival> {
        let Phase::Open(span) = &mut self.phase else {
            return None;
        };
        let measured = span.take(at_ns)?;
        let is_over = now_ns >= span.end_ns.saturating_add(span.grace_ns());
        let due = Due::new(self.workload.draw(), at_ns, measured);
        let waiting: usize = self.backlogs.iter().map(|it| it.due.len()).sum();
        let (queue, kept) = (
            self.queue_of(due.request.key),
            waiting < BACKLOG_MAX && !is_over,
        );
        if kept {
            self.backlogs[queue].due.push_back(due);
        } else {
            let is_held = self.backlogs.iter().any(|it| it.is_held);
            self.unsent_held += u64::from(measured && is_held);
        }
        let shards = usize::from(self.shards);
        let target = self
            .homes
            .as_ref()
            .map(|_| (queue / shards, (queue % shards) as u8));
        Some(Arrival { due, kept, target })
    }
}

/// How a request that became due was handled.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    pub(crate) due: Due,
    /// Whether it waits to be sent. Otherwise the backlog is full or the time is over, and the
    /// request counts as unsent.
    pub(crate) kept: bool,
    /// The only target and shard that gets it, if not all do.
    pub(crate) target: Option<Place>,
}

impl Preload {
    fn advance(&mut self) -> Option<u64> {
        let key = self.next;
        (key < self.end).then(|| self.next += self.step)?;
        Some(key)
    }
}

/// At least this many requests may be in flight on one connection during the preload.
const PRELOAD_DEPTH: usize = 32;

const GRACE_NS_MIN: u64 = 20_000_000;
const GRACE_NS_MAX: u64 = 100_000_000;

/// The search for a key of a target is repeated a moment later.
const DRAWS_MAX: u32 = 1_000;
const SPARE_MAX: usize = 64;

/// Limit of the requests of one thread that are due but not sent: about 100 MiB.
const BACKLOG_MAX: usize = 2_000_000;

#[cfg(test)]
mod tests {
    use proto::slot::Slot;

    use super::*;
    use crate::plan::Target;
    use crate::workload::ycsb::Ycsb;

    #[test]
    fn redirected_requests_stop_only_their_own_target_and_only_when_they_pile_up() {
        let mut plan = Plan::of_mix(Ycsb::B);
        plan.targets = vec![Target::parse("127.0.0.1:1", false).unwrap(); 2];
        (plan.connections, plan.depth) = (2, 4);
        let all: Vec<_> = Slot::all().collect();
        plan.homes = Homes::new(&[all.clone(), all], false).map(Arc::new);
        let mut source = Source::new(&plan, &Dataset::new(&plan.data).into(), 0);
        let span = Span {
            begin_ns: 0,
            end_ns: 1,
            left: None,
        };
        source.begin_load(plan.load, span);
        for _ in 0..5 {
            let due = Due {
                is_repeat: true,
                ..source.take(0, 0, (0, 0)).unwrap()
            };
            assert!(source.redirect(due, None));
        }
        assert!(source.take(0, 0, (0, 0)).is_none() && source.take(0, 0, (1, 0)).is_some());
        source.resume(u64::MAX);
        let repeats = [(); 6].map(|()| source.take(0, 0, (0, 0)).unwrap().is_repeat);
        assert_eq!(repeats, [true, true, true, true, true, false]);
    }

    #[test]
    fn the_requests_for_a_shard_without_a_connection_take_that_of_another() {
        let mut plan = Plan::of_mix(Ycsb::B);
        (plan.targets, plan.shards) = (vec![Target::parse("127.0.0.1:1", true).unwrap()], 2);
        plan.homes = Homes::new(&[Slot::all().collect()], true).map(Arc::new);
        let data = Arc::new(Dataset::new(&plan.data));
        let mut source = Source::new(&plan, &data, 0);
        source.begin_preload(&plan, 0);
        let shards_taken = |source: &mut Source| {
            let taken = std::iter::from_fn(|| source.take(0, 0, (0, 1)));
            Vec::from_iter(taken.map(|it| data.key(it.request.key).slot().shard(2)))
        };
        let own = shards_taken(&mut source);
        assert!(own.len() > 400 && !own.contains(&0));
        source.set_reached([(0, 1)].into_iter());
        assert_eq!(shards_taken(&mut source), vec![0; 1_000 - own.len()]);
    }

    #[test]
    fn a_span_ends_by_time_or_by_number() {
        let mut span = Span {
            begin_ns: 10,
            end_ns: 20,
            left: Some(1),
        };
        assert_eq!(span.take(5), Some(false));
        assert_eq!(span.take(10), Some(true));
        assert_eq!(span.take(11), None);
        let mut span = Span {
            begin_ns: 10,
            end_ns: 20,
            left: None,
        };
        assert_eq!((span.take(19), span.take(20)), (Some(true), None));
    }

    #[test]
    fn the_preload_deals_every_key_to_one_thread() {
        let of_thread = |thread| {
            let mut preload = Preload {
                next: thread,
                step: 3,
                end: 8,
                again: vec![],
                stored: 0,
                failures: 0,
            };
            std::iter::from_fn(move || preload.advance()).collect::<Vec<_>>()
        };
        assert_eq!(of_thread(0), [0, 3, 6]);
        assert_eq!(of_thread(1), [1, 4, 7]);
        assert_eq!(of_thread(2), [2, 5]);
    }
}
