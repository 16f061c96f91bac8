//! Decides which threads of a node serve its connections.
//!
//! Requests that share a turn share its wakes, sends and rounds. So the connections fill the threads in their order: a
//! thread that stays busy *sheds* a part of its work to the first one with room, and an earlier thread *gathers* the
//! connections of a later one if it has room for all that thread's work.
//!
//! Call [`Balancer::handle_loads`] at most once in each [`Balancer::interval`]. Call it again when a thread has been busy
//! for [`BUSY_STEP`], and in any case while [`Balancer::has_plans`].

#[cfg(test)]
mod tests;

use std::time::Duration;

/// The rule by which connections move.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Policy {
    /// They fill the threads as the load needs them.
    Fill,
    /// They stay on the threads that have them.
    Stay,
    /// They leave the threads of the shards, which then show the cost of keys alone.
    Spare,
    /// They move on to the next thread again and again, for tests.
    Rotate,
}

/// The state of one running thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct Load {
    /// Its processor time so far. A thread that waits for a processor or for the disk is not busy.
    pub busy: Duration,
    /// The work for its connections since the last call, in any unit.
    pub work: u64,
    /// Its connections that may move and have sent requests since the last call.
    pub active: usize,
    /// Whether it is spare, and has any connection that may move.
    pub has_guests: bool,
}

/// An order to move connections. The thread `to` may not run yet; then no earlier one is left out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Order {
    /// The thread that has them.
    pub from: u8,
    /// The thread that gets them.
    pub to: u8,
    /// Their part of the work of `from`.
    pub part: Part,
}

/// The connections that an order concerns.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Part {
    /// The active ones that have about so many percent of the work: see [`choose`].
    Percent(u32),
    /// All active ones. A spare thread gives up its idle ones too.
    All,
}

/// The decisions of one node.
#[derive(Debug)]
pub struct Balancer {
    shards: usize,
    threads: usize,
    policy: Policy,
    running: Vec<Seen>,
    seen_at: Duration,
    /// Two threads are joined only if they are less busy together, in percent.
    gather_below: u32,
    shed_at: Option<Duration>,
    /// The time of the last gathering, and how busy its two threads were.
    gathered: Option<(Duration, u32)>,
    /// Since when the threads of all shards have been busy without connections to shed.
    full_since: Option<Duration>,
    limited_at: Option<Duration>,
    has_plans: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Seen {
    load: Load,
    /// Its busy share of the last interval, and of the one before it unless connections have moved since.
    percent: u32,
    before: Option<u32>,
    has_moved: bool,
    /// The moving average of `percent`.
    mean: u32,
}

impl Balancer {
    /// Begins with the threads of the `shards`. The node may have so many `threads` in all.
    #[must_use]
    pub fn new(shards: u8, threads: u8, now: Duration) -> Self {
        assert!(0 < shards && shards <= threads, "each shard has a thread");
        Self {
            shards: shards.into(),
            threads: threads.into(),
            policy: Policy::Fill,
            running: Vec::new(),
            seen_at: now,
            gather_below: GATHER_BELOW,
            shed_at: None,
            gathered: None,
            full_since: None,
            limited_at: None,
            has_plans: false,
        }
    }

    /// Follows this rule from now on.
    pub const fn set_policy(&mut self, policy: Policy) {
        self.policy = policy;
    }

    /// No further thread can start, so the node has only so many.
    pub fn limit_threads(&mut self, threads: u8) {
        self.threads = self.threads.min(threads.into());
    }

    /// The shortest time between two calls.
    #[must_use]
    pub fn interval(&self) -> Duration {
        match self.policy {
            Policy::Rotate => INTERVAL / 10,
            Policy::Fill | Policy::Stay | Policy::Spare => INTERVAL,
        }
    }

    /// Whether connections may have to move although no thread gets busy.
    #[must_use]
    pub const fn has_plans(&self) -> bool {
        self.has_plans
    }

    /// The last time at which the shards limited the node: for some seconds, the threads of all shards were busy with keys
    /// and links, while another thread had room. One hot key or slot does not count, because no number of shards helps it.
    #[must_use]
    pub const fn limited_at(&self) -> Option<Duration> {
        self.limited_at
    }

    /// Takes the loads of the running threads in their order, and returns the moves that are due.
    pub fn handle_loads(&mut self, loads: &[Load], now: Duration) -> Vec<Order> {
        assert!((self.shards..=self.threads).contains(&loads.len()));
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.seen_at, now));
        self.running.resize(loads.len(), Seen::default());
        for (seen, load) in self.running.iter_mut().zip(loads) {
            seen.update(*load, elapsed);
        }
        self.watch_shards(now);
        self.has_plans = self.policy == Policy::Fill && loads.iter().any(|it| it.has_guests);
        let (shards, spares) = (self.shards, self.threads - self.shards);
        match self.policy {
            Policy::Fill => self.fill(now),
            Policy::Stay => Vec::new(),
            Policy::Spare => {
                self.move_all(|from| (from < shards && spares > 0).then(|| shards + from % spares))
            }
            Policy::Rotate => self.move_all(|from| Some((from + 1) % self.threads)),
        }
    }

    fn fill(&mut self, now: Duration) -> Vec<Order> {
        let mut orders = Vec::new();
        let running = self.running.len();
        for from in 0..running {
            orders.extend(self.shed(from));
        }
        if !orders.is_empty() {
            self.note_shedding(now);
        } else if self.shed_at.is_none_or(|at| now >= at + PATIENCE) {
            for from in (1..running).rev() {
                orders.extend(self.gather(from, now));
            }
        }
        if self.running.iter().all(|it| it.percent < IDLE_BELOW) {
            (self.gather_below, self.gathered) = (GATHER_BELOW, None);
        }
        orders
    }

    fn shed(&mut self, from: usize) -> Option<Order> {
        let seen = self.running[from];
        // A lone connection would only make the next thread as busy.
        (seen.lasting(u32::min)? >= SHED_FROM && seen.load.active > 1).then_some(())?;
        let free = || (self.running.iter().enumerate()).filter(|(_, it)| !it.has_moved);
        let to = (free()
            .find(|(_, it)| it.percent < ROOM_BELOW)
            .map(|it| it.0))
        .or(Some(self.running.len()).filter(|it| *it < self.threads))
        .or_else(|| Some(free().min_by_key(|(_, it)| it.percent)?.0))?;
        if to == self.running.len() {
            self.running.push(Seen::default());
        }
        let gap = seen.percent.saturating_sub(self.running[to].percent);
        // Both threads are equally busy afterwards.
        (gap >= GAP_MIN).then(|| self.order(from, to, Part::Percent(50 * gap / seen.percent)))
    }

    /// Requests that cross threads can take longer, so that clients send fewer, and one thread seems to be enough for them.
    /// If it was not, the same load must not gather them again.
    fn note_shedding(&mut self, now: Duration) {
        self.shed_at = Some(now);
        if let Some((_, percent)) = self.gathered.take().filter(|it| now < it.0 + TRIAL_TIME) {
            self.gather_below = (percent * 3 / 4).clamp(2 * IDLE_BELOW, self.gather_below);
        }
    }

    fn gather(&mut self, from: usize, now: Duration) -> Option<Order> {
        let seen = self.running[from];
        (seen.load.active > 0 || seen.load.has_guests).then_some(())?;
        let own = seen.expected()?;
        let sum = |to: usize| Some((to, own + self.running[to].expected()?));
        // Idle connections add no work, so they leave a spare thread in any case.
        let fits = |(_, sum): &(usize, u32)| *sum < self.gather_below || seen.is_idle();
        let (to, sum) = (0..from).filter_map(sum).find(fits)?;
        if !seen.is_idle() {
            self.gathered = Some((now, sum));
        }
        Some(self.order(from, to, Part::All))
    }

    fn order(&mut self, from: usize, to: usize, part: Part) -> Order {
        for thread in [from, to] {
            (self.running[thread].has_moved, self.running[thread].before) = (true, None);
        }
        Order::new(from, to, part)
    }

    fn move_all(&self, target: impl Fn(usize) -> Option<usize>) -> Vec<Order> {
        let threads = self.running.iter().enumerate();
        let active = threads.filter(|(_, it)| it.load.active > 0);
        let order = |(from, _)| Some(Order::new(from, target(from)?, Part::All));
        Vec::from_iter(active.filter_map(order).filter(|it| it.from != it.to))
    }

    fn watch_shards(&mut self, now: Duration) {
        let (shards, spares) = self.running.split_at(self.shards);
        let work = |threads: &[Seen]| threads.iter().map(|it| it.load.work).sum::<u64>();
        let has_room =
            self.running.len() < self.threads || spares.iter().any(|it| it.percent < SHED_FROM);
        // A thread never sheds its last connection.
        let is_full = |it: &Seen| it.percent >= SHED_FROM && it.load.active <= 1;
        let are_full = shards.iter().all(is_full) && has_room && work(spares) > work(shards);
        self.full_since = are_full.then(|| self.full_since.unwrap_or(now));
        if self.full_since.is_some_and(|at| now >= at + FULL_TIME) {
            self.limited_at = Some(now);
        }
    }
}

impl Seen {
    fn update(&mut self, load: Load, elapsed: Duration) {
        let busy = load.busy.saturating_sub(self.load.busy);
        let percent = busy.as_micros() * 100 / elapsed.as_micros().max(1);
        let (new, old) = (elapsed.as_micros(), MEAN_TIME.as_micros());
        let mean = (percent.min(100) * new + u128::from(self.mean) * old) / (new + old);
        *self = Self {
            load,
            percent: percent.min(100) as u32,
            mean: mean as u32,
            before: (!self.has_moved).then_some(self.percent),
            has_moved: false,
        };
    }

    /// Combines the last two intervals, so that a single burst or pause moves nothing.
    fn lasting(&self, combine: fn(u32, u32) -> u32) -> Option<u32> {
        Some(combine(self.percent, self.before?))
    }

    /// The busy share that a gathering has to count on. A few quiet intervals of a steady load do not lower it.
    fn expected(&self) -> Option<u32> {
        Some(self.lasting(u32::max)?.max(self.mean))
    }

    fn is_idle(&self) -> bool {
        self.load.active == 0 && self.lasting(u32::max) == Some(0)
    }
}

impl Order {
    const fn new(from: usize, to: usize, part: Part) -> Self {
        let (from, to) = (from as u8, to as u8);
        Self { from, to, part }
    }
}

/// Keeps those of a thread's `connections` that together have about `percent` of its `work`. The smallest ones move
/// first, because one that fills a thread would only be sent back.
pub fn choose<T>(connections: &mut Vec<T>, percent: u32, work: impl Fn(&T) -> u64) {
    connections.sort_by_key(&work);
    let goal = connections.iter().map(&work).sum::<u64>() * u64::from(percent) / 100;
    let mut taken = 0;
    connections.retain(|it| {
        taken += work(it);
        taken - work(it) / 2 < goal
    });
}

/// A thread asks for a decision when it has been busy for so long since the last one.
pub const BUSY_STEP: Duration = Duration::from_millis(20);

const INTERVAL: Duration = Duration::from_millis(100);
/// The weight of the past in a moving average, beside the length of the new interval.
const MEAN_TIME: Duration = Duration::from_millis(300);

/// A thread sheds from this busy share on, in percent. Its requests then wait for about as long as two others take.
const SHED_FROM: u32 = 80;
const GATHER_BELOW: u32 = 68;
const ROOM_BELOW: u32 = 50;
/// A smaller difference between two threads is not worth a move.
const GAP_MIN: u32 = 25;
const IDLE_BELOW: u32 = 10;

const _: () = assert!(GATHER_BELOW < SHED_FROM && ROOM_BELOW + GAP_MIN <= SHED_FROM);

/// No thread gathers for so long after one has shed.
const PATIENCE: Duration = Duration::from_secs(2);
/// A gathering has failed if a thread sheds within this time. A load just below [`SHED_FROM`] reaches it only rarely.
const TRIAL_TIME: Duration = Duration::from_secs(600);

/// The shards limit the node if they are full for so long.
const FULL_TIME: Duration = Duration::from_secs(5);
