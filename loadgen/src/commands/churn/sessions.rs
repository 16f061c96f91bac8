//! Lets nodes end and come back: by a script, or after times that follow a Weibull distribution, of
//! which the exponential one is a case.

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use clap::ValueEnum;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_distr::{Distribution as _, Weibull};
use tokio::sync::oneshot;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout_at};

use super::fleet::{ANSWER_MAX, Fleet, POLL};
use super::ledger::Ledger;
use super::partitions::{self, Partitions};
use super::script::{self, Event, What};
use crate::plan::owners::{Life, Owners};
use crate::report::ChurnEvent;

/// When nodes end.
#[derive(Clone, Debug)]
pub enum Course {
    Habits(Habits),
    Script(Vec<Event>),
}

impl Course {
    /// Checks that a script fits the ring, and a measurement of this length.
    pub(super) fn check(&self, fleet: &Fleet, length: Option<Duration>) -> Result<(), String> {
        match self {
            Self::Habits(_) => Ok(()),
            Self::Script(events) => {
                script::check(events, fleet.nodes().len(), fleet.is_dev(), length)
            }
        }
    }
}

impl fmt::Display for Course {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Habits(habits) => {
                let Habits {
                    session,
                    shape,
                    absence,
                    end,
                } = habits;
                let [end, _] = end.orders();
                write!(
                    f,
                    "{end} after {session:?} of shape {shape}, back after {absence:?}"
                )
            }
            Self::Script(events) => {
                for Event { at, what } in events {
                    let What::End { node, end, absence } = what else {
                        write!(f, "join at {at:?}; ")?;
                        continue;
                    };
                    let node = node.map_or("any node".to_owned(), |node| format!("node {node}"));
                    let [end, _] = end.orders();
                    write!(f, "{end} {node} at {at:?}, back after {absence:?}; ")?;
                }
                Ok(())
            }
        }
    }
}

/// How nodes come and go by themselves.
#[derive(Clone, Copy, Debug)]
pub struct Habits {
    /// Mean time that a node stays.
    pub session: Duration,
    /// Shape of the distribution; 1 is exponential.
    pub shape: f64,
    /// Time until a node comes back.
    pub absence: Duration,
    pub end: End,
}

/// How nodes end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum End {
    /// At once, as in a crash
    Kill,
    /// After handing over their values
    Stop,
    /// For good; another node without any data comes in its place
    Leave,
    /// Not at all: the process stands still
    Pause,
}

impl End {
    /// The orders to `chordite dev` that end a node and let it come back.
    const fn orders(self) -> [&'static str; 2] {
        match self {
            Self::Kill => ["kill", "start"],
            Self::Stop => ["stop", "start"],
            Self::Leave => ["leave", "start"],
            Self::Pause => ["pause", "resume"],
        }
    }
}

pub(super) struct Sessions {
    course: Course,
    seed: u64,
    fleet: Arc<Fleet>,
    owners: Arc<Owners>,
    /// All changes with their times.
    changes: Mutex<Vec<(SystemTime, usize, &'static str)>>,
}

impl Sessions {
    pub(super) fn new(course: Course, seed: u64, fleet: Arc<Fleet>, owners: Arc<Owners>) -> Self {
        Self {
            course,
            seed,
            fleet,
            owners,
            changes: Mutex::default(),
        }
    }

    /// Begins when the measured part does, at the time that `begun` tells. Ends when the sender of
    /// `ended` is dropped. `None` if the run did not begin. The `ledger` works meanwhile.
    pub(super) async fn run(
        self,
        begun: oneshot::Receiver<SystemTime>,
        ended: oneshot::Receiver<()>,
        ledger: Option<Arc<Ledger>>,
        partitions: Option<Partitions>,
    ) -> Option<Vec<ChurnEvent>> {
        let begin = begun.await.ok()?;
        sleep(begin.duration_since(SystemTime::now()).unwrap_or_default()).await;
        let sessions = Arc::new(self);
        let (mut nodes, mut strikes) = (JoinSet::new(), Vec::new());
        if let Some(ledger) = ledger {
            nodes.spawn(ledger.work(Arc::clone(&sessions.owners), sessions.seed));
        }
        if let Some(partitions) = partitions {
            nodes.spawn(Arc::clone(&sessions).partition(partitions));
        }
        match &sessions.course {
            Course::Habits(habits) => {
                for node in 0..sessions.fleet.nodes().len() {
                    nodes.spawn(Arc::clone(&sessions).live(node, *habits));
                }
            }
            Course::Script(events) => {
                for (number, event) in events.iter().enumerate() {
                    strikes.push((
                        event.ends_at(),
                        tokio::spawn(Arc::clone(&sessions).strike(number as u64, *event)),
                    ));
                }
            }
        }
        let _ = ended.await;
        nodes.shutdown().await;
        // A slow ring must not cut off the events that the script has planned for the run.
        let length = begin.elapsed().unwrap_or_default();
        strikes
            .iter()
            .filter(|(end, _)| *end > length)
            .for_each(|(_, task)| task.abort());
        let deadline = (Instant::now() + ANSWER_MAX * 2).into();
        for (_, mut task) in strikes {
            let _ = timeout_at(deadline, &mut task).await;
            task.abort();
        }
        let changes = sessions
            .changes
            .lock()
            .unwrap_or_else(PoisonError::into_inner);
        let fleet = sessions.fleet.nodes();
        let event = |(at, node, what): &(SystemTime, usize, &str)| ChurnEvent {
            at_s: at.duration_since(begin).unwrap_or_default().as_secs_f64(),
            node: fleet[*node].p2p.clone(),
            what: (*what).to_owned(),
        };
        Some(changes.iter().map(event).collect())
    }

    async fn live(self: Arc<Self>, node: usize, habits: Habits) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ (node as u64) << 32);
        let (mean, shape) = (habits.session.as_secs_f64(), habits.shape);
        let scale = mean / libm::tgamma(1.0 + 1.0 / shape);
        let stay = Weibull::new(scale, shape).expect("both were checked");
        loop {
            sleep(Duration::from_secs_f64(stay.sample(&mut rng))).await;
            if self.owners.living().len() >= 2 {
                self.end(node, habits.end, habits.absence).await;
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
                Ok(()) => self.note(node, kind.event()),
                Err(error) => eprintln!("loadgen: a partition could not begin: {error}"),
            }
            sleep(plan.length).await;
            match partitions::heal() {
                Ok(()) => self.note(node, "heal"),
                Err(error) => eprintln!("loadgen: a partition could not end: {error}"),
            }
        }
    }

    /// Carries out an event of a script.
    async fn strike(self: Arc<Self>, number: u64, event: Event) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ number << 32);
        let Event { at, what } = event;
        sleep(at).await;
        let What::End { node, end, absence } = what else {
            return self.join().await;
        };
        let mut living = self.owners.living();
        living.retain(|it| node.is_none_or(|meant| meant == *it));
        match living.choose(&mut rng).copied() {
            Some(node) => self.end(node, end, absence).await,
            None => {
                eprintln!("loadgen: the event at {at:?} has no node that is a member at that time");
            }
        }
    }

    /// Lets a new node join the ring.
    async fn join(&self) {
        let mut pause = POLL;
        let name = loop {
            match self.fleet.add().await {
                Ok(name) => break name,
                Err(error) => pause = wait_again("add a node", &error, pause).await,
            }
        };
        let node = self.owners.join(&name);
        self.note(node, "join");
        self.wait_ready(node).await;
    }

    /// Ends a node, and lets it come back later.
    async fn end(&self, node: usize, end: End, absence: Duration) {
        let [end, back] = end.orders();
        self.change(node, end).await;
        self.owners.set(node, Life::Gone(Instant::now()));
        sleep(absence).await;
        self.change(node, back).await;
        self.wait_ready(node).await;
    }

    async fn wait_ready(&self, node: usize) {
        while !self.fleet.is_ready(node, "").await {
            sleep(POLL).await;
        }
        self.owners.set(node, Life::Up(Some(Instant::now())));
        self.note(node, "ready");
    }

    /// Gives an order until it is carried out.
    async fn change(&self, node: usize, order: &'static str) {
        self.owners.set(node, Life::Changing);
        let mut pause = POLL;
        while let Err(error) = self.fleet.order(node, order).await {
            pause = wait_again(&format!("{order} node {node}"), &error, pause).await;
        }
        self.note(node, order);
    }

    fn note(&self, node: usize, what: &'static str) {
        let mut changes = self.changes.lock().unwrap_or_else(PoisonError::into_inner);
        changes.push((SystemTime::now(), node, what));
    }
}

/// Tells that an order has failed, and waits before the next attempt. Returns the pause after that.
async fn wait_again(order: &str, error: &io::Error, pause: Duration) -> Duration {
    eprintln!("loadgen: {order}: {error}; trying again in {pause:?}");
    sleep(pause).await;
    (pause * 2).min(PAUSE_MAX)
}

/// The longest pause before an order that has failed is given again.
const PAUSE_MAX: Duration = Duration::from_secs(10);
