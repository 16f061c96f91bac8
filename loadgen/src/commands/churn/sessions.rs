//! Lets nodes end and come back: by a script, or after times that follow a Weibull distribution, of
//! which the exponential one is a case. This module gives the orders, and the view finds out their effects.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::{Duration, Instant, SystemTime};

use driver::console::say;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_distr::{Distribution as _, Weibull};
use tokio::sync::{RwLock, oneshot};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::course::{Agenda, Course, Habits};
use super::groups::Groups;
use super::ledger::Ledger;
use super::majority::Majority;
use super::partitions::{self, Partitions};
use super::script::{Event, What};
use crate::commands::fleet::{End, Fleet, POLL};
use crate::commands::view::journal::{Fate, Journal, NO_EFFECT, ORDER_FAILED, TOO_LATE};
use crate::commands::view::sight::{AILING_MAX, Order, Stage};
use crate::commands::view::{SHORT_PAUSE, View};

/// The numbers of nodes are those of the view. It has the fleet's first nodes in the fleet's order.
pub(super) struct Sessions {
    pub(super) agenda: Agenda,
    seed: u64,
    fleet: Arc<Fleet>,
    pub(super) view: Arc<View>,
    majority: Majority,
    /// Each order that is under way holds this for reading.
    orders: Arc<RwLock<()>>,
}

/// The tasks beside the changes of the nodes, and the limits of the end.
pub(super) struct Terms<'a> {
    pub(super) ledger: Option<Arc<Ledger>>,
    pub(super) groups: Option<Arc<Groups>>,
    pub(super) partitions: Option<Partitions>,
    /// How long after the run the late events of a script may still happen.
    pub(super) grace: Duration,
    pub(super) interrupt: &'a AtomicBool,
}

impl Sessions {
    pub(super) fn new(
        agenda: Agenda,
        seed: u64,
        fleet: Arc<Fleet>,
        view: Arc<View>,
        majority: Majority,
    ) -> Self {
        let majority = Majority {
            replaces: agenda.replaces,
            ..majority
        };
        Self {
            agenda,
            seed,
            fleet,
            view,
            majority,
            orders: Arc::default(),
        }
    }

    /// Begins when the measured part does, at the time that `begun` tells. Ends when the sender of
    /// `ended` is dropped, and no order is under way. Returns whether the run began.
    pub(super) async fn run(
        self: &Arc<Self>,
        begun: oneshot::Receiver<SystemTime>,
        mut ended: oneshot::Receiver<()>,
        terms: Terms<'_>,
    ) -> bool {
        let Ok(begin) = begun.await else {
            return false;
        };
        let warmup = begin.duration_since(SystemTime::now()).unwrap_or_default();
        self.view.start(begin);
        tokio::select! {
            biased;
            () = sleep(warmup) => {}
            _ = &mut ended => {
                self.view.finish().await;
                return false;
            }
        }
        let (mut tasks, mut strikes) = (JoinSet::new(), Vec::new());
        if let Some(ledger) = terms.ledger {
            tasks.spawn(ledger.work(Arc::clone(&self.view.owners), self.seed));
        }
        if let Some(groups) = terms.groups {
            tasks.spawn(groups.work(Arc::clone(&self.view.owners), self.seed));
        }
        if let Some(partitions) = terms.partitions {
            tasks.spawn(Arc::clone(self).partition(partitions));
        }
        match &self.agenda.course {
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
        self.view.finish().await;
        self.excuse_absent();
        true
    }

    async fn live(self: Arc<Self>, mut node: usize, habits: Habits) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ (node as u64) << 32);
        let (mean, shape) = (habits.session.as_secs_f64(), habits.shape);
        let scale = mean / libm::tgamma(1.0 + 1.0 / shape);
        let stay = Weibull::new(scale, shape).expect("both were checked");
        loop {
            sleep(Duration::from_secs_f64(stay.sample(&mut rng))).await;
            let idle = self.idle_nodes();
            if idle.len() >= 2 && idle.contains(&node) {
                let event = self.journal().next_event();
                node = self.end(node, habits.end, habits.absence, event).await;
            }
        }
    }

    /// Partitions the ring again and again. The caller heals the last partition.
    async fn partition(self: Arc<Self>, plan: Partitions) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(!self.seed);
        while let Some(kind) = plan.kinds.choose(&mut rng) {
            sleep(plan.pause).await;
            let nodes = self.journal().sights.len();
            let node = rng.random_range(0..nodes);
            let other = (node + rng.random_range(1..nodes)) % nodes;
            let [host, other] = [node, other].map(|it| self.view.owners.name(it));
            match kind.begin(host.as_str(), other.as_str(), rng.random_range(0..3)) {
                Ok(()) => self.journal().note(node, (Instant::now(), kind.event())),
                Err(error) => say(format!("a partition could not begin: {error}")),
            }
            sleep(plan.length).await;
            match partitions::heal() {
                Ok(()) => self.journal().note(node, (Instant::now(), "heal")),
                Err(error) => say(format!("a partition could not end: {error}")),
            }
        }
    }

    /// Carries out the event of a script with this number.
    async fn strike(self: Arc<Self>, number: usize, event: Event) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(self.seed ^ (number as u64) << 32);
        sleep(event.at).await;
        let What::End { node, end, absence } = event.what else {
            let settle = move |sessions: &Self, has_joined| {
                let fate = if has_joined {
                    Fate::Happened
                } else {
                    ORDER_FAILED
                };
                sessions.journal().settle(number, None, fate);
            };
            self.join(settle).await;
            return;
        };
        let mut living = self.idle_nodes();
        let is_last = living.len() == 1 && self.agenda.spares_last_node();
        living.retain(|it| !is_last && node.is_none_or(|meant| meant == *it));
        if let Some(node) = living.choose(&mut rng).copied() {
            self.end(node, end, absence, number).await;
            return;
        }
        let why = match node.map(|it| self.journal().sights[it].stage) {
            None if is_last => "only one node was up",
            None => "all nodes were down",
            Some(Stage::Member) => "the node still had an earlier order",
            Some(_) => "the node was down",
        };
        say(format!("dropped: {}, because {why}", event.describe()));
        self.journal().settle(number, node, Fate::Dropped(why));
    }

    /// Lets a new node join the ring, and returns its number. `note` is told after each attempt whether the node has
    /// started, even if the run ends meanwhile.
    async fn join(self: &Arc<Self>, note: impl Fn(&Self, bool) + Copy + Send + 'static) -> usize {
        let add = move |sessions: Arc<Self>| async move {
            let added = sessions.fleet.add().await;
            note(&sessions, added.is_ok());
            Ok(sessions.view.expect(&added?))
        };
        let node = self.insist("add a node", add).await;
        self.await_member(node).await;
        node
    }

    /// Starts a new node in place of one that has ended, and returns its number. If the run ends before that, the
    /// old node comes back, so that the ring keeps its size.
    async fn replace(self: &Arc<Self>, old: usize) -> usize {
        let give_up = move |sessions: &Self, has_joined| {
            if has_joined {
                sessions.fleet.excuse(sessions.in_fleet(old));
                sessions.journal().sights[old].order = None;
            }
        };
        self.join(give_up).await
    }

    /// The members without an order. Those that others have added during the run get none.
    fn idle_nodes(&self) -> Vec<usize> {
        let sights = &self.journal().sights;
        (0..sights.len())
            .filter(|it| sights[*it].stage == Stage::Member && sights[*it].order.is_none())
            .filter(|it| self.fleet.number_of(&self.view.owners.name(*it)).is_some())
            .collect()
    }

    /// The number in the fleet of a node that gets orders.
    fn in_fleet(&self, node: usize) -> usize {
        let number = self.fleet.number_of(&self.view.owners.name(node));
        number.expect("only the fleet's nodes are idle")
    }

    /// The end of the run does not wait for the nodes that others have taken away. `chordite dev` starts those
    /// again that have merely died.
    fn excuse_absent(&self) {
        let sights = &self.journal().sights;
        // The last check needs a node.
        if sights.iter().all(|it| it.stage != Stage::Member) {
            return;
        }
        for (node, sight) in sights.iter().enumerate() {
            let is_absent =
                sight.stage == Stage::Retired || sight.has_gone_alone() && !self.fleet.is_dev();
            let number = self.fleet.number_of(&self.view.owners.name(node));
            number
                .filter(|_| is_absent)
                .into_iter()
                .for_each(|it| self.fleet.excuse(it));
        }
    }

    /// Ends a node, and later lets it or a new one come in its place. Returns the node that has the place then.
    async fn end(
        self: &Arc<Self>,
        node: usize,
        end: End,
        absence: Duration,
        event: usize,
    ) -> usize {
        let order = Order {
            end,
            event,
            recalled_at: None,
        };
        let [word, back] = end.orders();
        let began = Instant::now();
        let give = move |sessions: Arc<Self>| async move {
            // One host whose command keeps failing must not hold up the events of the others.
            match began.elapsed() < END_ATTEMPTS_WITHIN {
                true => sessions.order_end(node, order, absence).await,
                false => Ok(began),
            }
        };
        if !self.admit(node, order) {
            return node;
        }
        let given_at = self.insist(&format!("{word} node {node}"), give).await;
        sleep(absence.saturating_sub(given_at.elapsed())).await;
        if self.agenda.replaces && self.journal().has_happened(event) {
            return self.replace(node).await;
        }
        // A command without a visible effect may still have left something to undo.
        self.journal().sights[node].order = Some(Order {
            recalled_at: Some(Instant::now()),
            ..order
        });
        self.view.alert.notify_waiters();
        let give = move |sessions: Arc<Self>| async move {
            sessions.fleet.order(sessions.in_fleet(node), back).await
        };
        self.insist(&format!("{back} node {node}"), give).await;
        self.await_member(node).await;
        // If the command has its effect only now, the end of the run has to bring the node back.
        if self.journal().has_happened(event) {
            self.fleet.note_ready(self.in_fleet(node));
        }
        self.journal().sights[node].order = None;
        node
    }

    /// Reserves a node for an order, unless that would take a majority away which has to stay.
    fn admit(&self, node: usize, order: Order) -> bool {
        let mut journal = self.journal();
        let objection = self
            .majority
            .objection(&journal.sights, node, Instant::now());
        journal.settle(order.event, Some(node), objection.unwrap_or(TOO_LATE));
        if let Some(Fate::Dropped(why)) = objection {
            say(format!(
                "dropped: the end of {}, because {why}",
                self.view.owners.name(node)
            ));
        }
        journal.sights[node].order = objection.is_none().then_some(order);
        self.view.alert.notify_waiters();
        objection.is_none()
    }

    /// Gives an order to end once, and waits a moment for its effect. Returns the time at which it was given.
    async fn order_end(&self, node: usize, order: Order, absence: Duration) -> io::Result<Instant> {
        let has_happened = || self.journal().has_happened(order.event);
        if has_happened() {
            return Ok(Instant::now());
        }
        // Another host may have died since a failed attempt.
        let objection = self
            .majority
            .objection(&self.journal().sights, node, Instant::now());
        if objection.is_some() {
            return Err(io::Error::other("keys would lose their majority now"));
        }
        self.journal().sights[node].is_end_near = true;
        let given = self
            .fleet
            .order(self.in_fleet(node), order.end.orders()[0])
            .await;
        let given_at = Instant::now();
        if given.is_ok() && self.fleet.is_dev() {
            self.view
                .observe(node, |it| it.handle_witness(order.end, given_at));
        }
        while !has_happened() && given_at.elapsed() < EFFECT_WITHIN {
            // A planned absence may be shorter than the silence that otherwise counts as an end.
            self.view.observe(node, |it| {
                it.end_if_ailing(absence.max(ABSENCE_MIN), Instant::now())
            });
            sleep(SHORT_PAUSE).await;
        }
        self.journal().sights[node].is_end_near = false;
        let fate = if given.is_ok() {
            NO_EFFECT
        } else {
            ORDER_FAILED
        };
        self.journal().settle(order.event, Some(node), fate);
        match given {
            Err(error) if !has_happened() => Err(error),
            // A command such as `ssh HOST reboot -f` fails because it has worked.
            _ => Ok(given_at),
        }
    }

    async fn await_member(&self, node: usize) {
        while self.journal().sights[node].stage != Stage::Member {
            sleep(POLL).await;
        }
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
        self.view.journal()
    }
}

/// The longest pause before an order that has failed is given again.
const PAUSE_MAX: Duration = Duration::from_secs(10);

const END_ATTEMPTS_WITHIN: Duration = Duration::from_secs(20);

/// The wait for the effect of an end command. A later effect still counts until the return.
const EFFECT_WITHIN: Duration = AILING_MAX.saturating_add(Duration::from_millis(300));
/// A shorter silence cannot be told from a busy host.
const ABSENCE_MIN: Duration = Duration::from_millis(250);
