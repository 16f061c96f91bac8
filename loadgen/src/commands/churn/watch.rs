//! Probes each node for as long as the churn lasts. The journal, the true owners and the choice of targets all
//! follow from these signs.

use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use driver::plan::owners::Owners;
use driver::protocol::dialect::SetupError;
use driver::protocol::probe::{Probe, Sign};
use proto::peer::NodeName;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::course::End;
use super::fleet::{Fleet, POLL};
use super::journal::Journal;
use super::sight::{AILING_MAX, Change, Sight, Stage};

pub(super) struct Watch {
    fleet: Arc<Fleet>,
    pub(super) owners: Arc<Owners>,
    identity: PathBuf,
    journal: Mutex<Journal>,
    /// Ends the pauses of the probes when a node gets an order.
    pub(super) alert: Notify,
    tasks: Mutex<JoinSet<()>>,
}

impl Watch {
    pub(super) fn new(fleet: Arc<Fleet>, owners: Arc<Owners>, identity: PathBuf) -> Arc<Self> {
        let watch = Self {
            fleet,
            owners,
            identity,
            journal: Mutex::default(),
            alert: Notify::new(),
            tasks: Mutex::default(),
        };
        for (number, node) in watch.fleet.nodes().iter().enumerate() {
            let stage = if node.was_down {
                Stage::Ended(End::Kill)
            } else {
                Stage::Member
            };
            watch.journal().enrol(stage, Instant::now());
            watch.observe(number, |_| None);
        }
        Arc::new(watch)
    }

    pub(super) fn journal(&self) -> MutexGuard<'_, Journal> {
        self.journal.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives an input to the sight of a node, and tells the load the result.
    pub(super) fn observe(&self, node: usize, input: impl FnOnce(&mut Sight) -> Option<Change>) {
        let mut journal = self.journal();
        journal.observe(node, input);
        let sight = &journal.sights[node];
        self.owners.set(node, sight.life);
        self.owners.set_shunned(node, sight.sign != Sign::Serves);
    }

    /// Begins to watch a node.
    pub(super) fn follow(self: &Arc<Self>, node: usize) -> Result<(), SetupError> {
        let name = NodeName::parse(&self.fleet.node(node).p2p).map_err(|it| it.to_string())?;
        let probe = Probe::new(
            &self.identity,
            name.as_str(),
            self.owners.member_of(node, &name),
        )?;
        let watch = Arc::clone(self);
        self.tasks().spawn(async move {
            let is_aside = AtomicBool::new(false);
            tokio::join!(
                watch.probe(node, probe, &is_aside),
                watch.ask_admin(node, &is_aside)
            );
        });
        Ok(())
    }

    pub(super) fn stop(&self) {
        self.tasks().abort_all();
    }

    async fn probe(&self, node: usize, mut probe: Probe, is_aside: &AtomicBool) {
        loop {
            let (asked, usual) = (Instant::now(), probe.usual_time());
            let see = |sign| self.observe(node, |it| it.handle_sign(sign, asked, Instant::now()));
            let is_late = || {
                asked.elapsed()
                    > usual.map_or(AILING_MAX, |it| {
                        2 * it + self.journal().sights[node].patience()
                    })
            };
            let sign = {
                let mut answer = pin!(probe.ask());
                loop {
                    match timeout(SHORT_PAUSE, &mut answer).await {
                        Ok(sign) => break sign,
                        Err(_) if is_late() => see(Sign::Silent),
                        Err(_) => {}
                    }
                }
            };
            is_aside.fetch_and(sign == Sign::Serves, Relaxed);
            see(if is_aside.load(Relaxed) {
                Sign::Refuses
            } else {
                sign
            });
            tokio::select! {
                () = sleep(self.pause(node)) => {}
                () = self.alert.notified() => {}
                () = probe.await_end() => {}
            }
        }
    }

    /// Nodes at rest get few probes, which would otherwise be a load of their own.
    fn pause(&self, node: usize) -> Duration {
        let sight = &self.journal().sights[node];
        let is_recalled = sight.order.is_some_and(|it| it.recalled_at.is_some());
        match (sight.stage, sight.sign) {
            _ if sight.awaits_end() => SHORT_PAUSE,
            (Stage::Member, Sign::Serves) => REST_PAUSE,
            (Stage::Ended(_), Sign::Closed) if !is_recalled => POLL,
            (_, Sign::Serves) => POLL,
            _ => SHORT_PAUSE,
        }
    }

    /// Asks whether a starting node is ready, and whether an order has cut a node off from its peers alone.
    async fn ask_admin(&self, node: usize, is_aside: &AtomicBool) {
        let ask = async |query| {
            timeout(ADMIN_PATIENCE, self.fleet.readiness(node, query))
                .await
                .ok()
                .flatten()
        };
        loop {
            sleep(self.pause(node).max(POLL)).await;
            let (is_starting, awaits_end) = {
                let sight = &self.journal().sights[node];
                (sight.stage == Stage::Starting, sight.awaits_end())
            };
            if awaits_end && !self.fleet.is_dev() || is_aside.load(Relaxed) {
                is_aside.store(ask("?serving").await == Some(false), Relaxed);
            } else if is_starting && ask("").await == Some(true) {
                self.observe(node, |it| it.handle_ready(Instant::now()));
            }
        }
    }

    fn tasks(&self) -> MutexGuard<'_, JoinSet<()>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

pub(super) const SHORT_PAUSE: Duration = Duration::from_millis(20);
const REST_PAUSE: Duration = Duration::from_millis(500);
const ADMIN_PATIENCE: Duration = Duration::from_secs(5);
