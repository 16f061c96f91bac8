//! Lets nodes end and come back: by a script, or after times that follow a Weibull distribution, of
//! which the exponential one is a case.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use driver::console::say;
use driver::plan::owners::{Life, Owners};
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_distr::{Distribution as _, Weibull};
use tokio::sync::{RwLock, oneshot};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::course::{Course, End, Habits};
use super::fleet::{Fleet, POLL};
use super::journal::{Journal, Record};
use super::ledger::Ledger;
use super::partitions::{self, Partitions};
use super::script::{Event, What};

pub(super) struct Sessions {
    course: Course,
    seed: u64,
    fleet: Arc<Fleet>,
    owners: Arc<Owners>,
    journal: Mutex<Journal>,
    /// Each order that is under way holds this for reading.
    orders: Arc<RwLock<()>>,
}

/// The tasks beside the changes of the nodes, and the limits of the end.
pub(super) struct Terms<'a> {
    pub(super) ledger: Option<Arc<Ledger>>,
    pub(super) partitions: Option<Partitions>,
    /// How long after the run the late events of a script may still happen.
    pub(super) grace: Duration,
    pub(super) interrupt: &'a AtomicBool,
}

impl Sessions {
    pub(super) fn new(course: Course, seed: u64, fleet: Arc<Fleet>, owners: Arc<Owners>) -> Self {
        Self {
            course,
            seed,
            fleet,
            owners,
            journal: Mutex::default(),
            orders: Arc::default(),
        }
    }

    /// The course and the events so far.
    pub(super) fn record(&self) -> Record {
        self.journal().record(&self.course, &self.fleet.nodes())
    }

    /// Begins when the measured part does, at the time that `begun` tells. Ends when the sender of
    /// `ended` is dropped, and no order is under way. Returns whether the run began.
    pub(super) async fn run(
        self: &Arc<Self>,
        begun: oneshot::Receiver<SystemTime>,
        mut ended: oneshot::Receiver<()>,
        terms: Terms<'_>,
    ) -> bool {
        let Ok(begin) = begun.await else { return false };
        self.journal().begin = Some(begin);
        tokio::select! {
            biased;
            () = sleep(begin.duration_since(SystemTime::now()).unwrap_or_default()) => {}
            _ = &mut ended => return false,
        }
        let (mut tasks, mut strikes) = (JoinSet::new(), Vec::new());
        if let Some(ledger) = terms.ledger {
            tasks.spawn(ledger.work(Arc::clone(&self.owners), self.seed));
        }
        if let Some(partitions) = terms.partitions {
            tasks.spawn(Arc::clone(self).partition(partitions));
        }
        match &self.course {
            Course::Habits(habits) => {
                for node in 0..self.fleet.nodes().len() {
                    tasks.spawn(Arc::clone(self).live(node, *habits));
                }
            }
            Course::Script(events) => {
                for (number, event) in events.iter().enumerate() {
                    let strike = tokio::spawn(Arc::clone(self).strike(number, *event));
                    strikes.push((event.ends_at(), strike));
                }
            }
        }
        let _ = ended.await;
        tasks.shutdown().await;
        // A slow ring must not cut off the events that the script has planned for the run.
        let (length, since) = (begin.elapsed().unwrap_or_default(), Instant::now());
        let may_wait = || since.elapsed() < terms.grace && !terms.interrupt.load(Ordering::Relaxed);
        let unplanned = strikes.iter().filter(|(end, _)| *end > length);
        unplanned.for_each(|(_, task)| task.abort());
        while may_wait() && strikes.iter().any(|(_, task)| !task.is_finished()) {
            sleep(POLL).await;
        }
        strikes.iter().for_each(|(_, task)| task.abort());
        drop(self.orders.write().await);
        true
    }

    async fn live(self: Arc<Self>, node: usize, habits: Habits) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ (node as u64) << 32);
        let (mean, shape) = (habits.session.as_secs_f64(), habits.shape);
        let scale = mean / libm::tgamma(1.0 + 1.0 / shape);
        let stay = Weibull::new(scale, shape).expect("both were checked");
        loop {
            sleep(Duration::from_secs_f64(stay.sample(&mut rng))).await;
            if self.owners.living().len() >= 2 {
                self.end(node, habits.end, habits.absence, None).await;
            }
        }
    }

    /// Partitions the ring again and again. The caller heals the last partition.
    async fn partition(self: Arc<Self>, plan: Partitions) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(!self.seed);
        while let Some(kind) = plan.kinds.choose(&mut rng) {
            sleep(plan.pause).await;
            let nodes = self.fleet.nodes();
            let node = rng.random_range(0..nodes.len());
            let other = (node + rng.random_range(1..nodes.len())) % nodes.len();
            match kind.begin(&nodes[node].p2p, &nodes[other].p2p, rng.random_range(0..3)) {
                Ok(()) => self.journal().note(node, kind.event()),
                Err(error) => say(format!("a partition could not begin: {error}")),
            }
            sleep(plan.length).await;
            match partitions::heal() {
                Ok(()) => self.journal().note(node, "heal"),
                Err(error) => say(format!("a partition could not end: {error}")),
            }
        }
    }

    /// Carries out the event of a script with this number.
    async fn strike(self: Arc<Self>, number: usize, event: Event) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ (number as u64) << 32);
        sleep(event.at).await;
        let What::End { node, end, absence } = event.what else {
            return self.join(number).await;
        };
        let mut living = self.owners.living();
        living.retain(|it| node.is_none_or(|meant| meant == *it));
        if let Some(node) = living.choose(&mut rng).copied() {
            return self.end(node, end, absence, Some(number)).await;
        }
        let why = node.map_or("all nodes were down", |_| "the node was down");
        say(format!("dropped: {}, because {why}", event.describe()));
        self.journal().settle(number, Err(why));
    }

    /// Lets a new node join the ring.
    async fn join(self: &Arc<Self>, event: usize) {
        let add = move |sessions: Arc<Self>| async move {
            let added = sessions.fleet.add().await;
            sessions.journal().attempt(event, added.is_ok());
            let node = sessions.owners.join(&added?);
            sessions.journal().note(node, "join");
            Ok(node)
        };
        let node = self.insist("add a node", add).await;
        self.wait_ready(node).await;
    }

    /// Ends a node, and lets it come back later. `event` is the number of a script's event.
    async fn end(self: &Arc<Self>, node: usize, end: End, absence: Duration, event: Option<usize>) {
        let [end, back] = end.orders();
        self.change(node, end, event).await;
        self.owners.set(node, Life::Gone(Instant::now()));
        sleep(absence).await;
        self.change(node, back, None).await;
        self.wait_ready(node).await;
    }

    async fn wait_ready(&self, node: usize) {
        while !self.fleet.is_ready(node, "").await {
            sleep(POLL).await;
        }
        self.owners.set(node, Life::Up(Some(Instant::now())));
        self.journal().note(node, "ready");
    }

    async fn change(self: &Arc<Self>, node: usize, order: &'static str, event: Option<usize>) {
        self.owners.set(node, Life::Changing);
        let give = move |sessions: Arc<Self>| async move {
            let given = sessions.fleet.order(node, order).await;
            if let Some(event) = event {
                sessions.journal().attempt(event, given.is_ok());
            }
            given.map(|()| sessions.journal().note(node, order))
        };
        self.insist(&format!("{order} node {node}"), give).await;
    }

    /// Gives an order until it is carried out. Each attempt has a task of its own, which the end of
    /// the run does not cancel. Otherwise a node could end unnoted, and after its order to return.
    async fn insist<T, F>(self: &Arc<Self>, order: &str, give: impl Fn(Arc<Self>) -> F) -> T
    where
        T: Send + 'static,
        F: Future<Output = io::Result<T>> + Send + 'static,
    {
        let mut pause = POLL;
        loop {
            let under_way = Arc::clone(&self.orders).read_owned().await;
            let attempt = give(Arc::clone(self));
            let attempt = tokio::spawn(async move {
                let _under_way = under_way;
                attempt.await
            });
            match attempt.await.map_err(io::Error::from).flatten() {
                Ok(done) => return done,
                Err(error) => say(format!("{order}: {error}; trying again in {pause:?}")),
            }
            sleep(pause).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The longest pause before an order that has failed is given again.
const PAUSE_MAX: Duration = Duration::from_secs(10);
