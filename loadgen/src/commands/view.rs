//! The view of a ring, which every command has that knows the whole ring. It follows the nodes that join, leave, die
//! or were down before, whoever has caused that. The targets, the true owners, the size of the ring and the events
//! of a report all come from it.
//!
//! It rests on a probe of each node, which needs only a client's certificate. With the admin pages of a [`Fleet`],
//! it also knows when a node has its slots, whether the ring has retired a node, and why all nodes were silent.

mod contact;
mod costs;
mod inquiries;
pub(super) mod journal;
mod probing;
pub(super) mod sight;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant, SystemTime};

use driver::plan::Plan;
use driver::plan::owners::{Owners, Retry};
use driver::protocol::probe::Sign;
use driver::run::survey::Census;
use proto::peer::NodeName;
use reporting::seen::NO_COURSE;
use reporting::verdict::{UNEXPLAINED_REFUSALS, UNEXPLAINED_REPEATS, UNPLANNED_ENDS};
use reporting::{Churn, ChurnEvent, Summary};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::sleep;

use self::costs::Span;
use self::inquiries::Witness;
use self::journal::{Fate, Journal, Record};
use self::sight::{AILING_MAX, Change, Sight, Stage};
use super::fleet::{End, Fleet, POLL};

pub(super) struct View {
    /// A node has the same number here and in the journal.
    pub(super) owners: Arc<Owners>,
    fleet: Option<Arc<Fleet>>,
    identity: PathBuf,
    /// The number of nodes that were up at the start.
    members_at_start: u32,
    journal: Mutex<Journal>,
    witnesses: Mutex<Vec<Witness>>,
    /// The work of the nodes, if the run measures it.
    spans: Option<Mutex<Vec<Span>>>,
    /// Ends the pauses of the probes when a node gets an order.
    pub(super) alert: Notify,
    tasks: Mutex<JoinSet<()>>,
    ended_at: OnceLock<Instant>,
}

impl View {
    /// The nodes of the census keep their order. Those that only the fleet has follow them.
    pub(super) fn new(
        census: &Census,
        fleet: Option<Arc<Fleet>>,
        identity: PathBuf,
        plan: &Plan,
    ) -> Arc<Self> {
        let listed = fleet.iter().flat_map(|it| it.nodes());
        let down = listed
            .filter(|it| it.was_down)
            .filter_map(|it| NodeName::parse(&it.p2p).ok());
        let down = Vec::from_iter(down);
        let nodes = census
            .nodes
            .iter()
            .cloned()
            .chain(down.iter().map(|it| (it.clone(), 0)));
        let owners = Owners::new(&census.ring, &Vec::from_iter(nodes));
        let mut journal = Journal::default();
        for node in 0..owners.node_count() {
            let was_down = down.contains(&owners.name(node));
            let stage = if was_down {
                Stage::Ended(End::Kill)
            } else {
                Stage::Member
            };
            journal.enrol(stage, Instant::now());
        }
        let view = Self {
            members_at_start: (owners.node_count() - down.len()) as u32,
            owners: Arc::new(owners),
            fleet,
            identity,
            journal: Mutex::new(journal),
            witnesses: Mutex::default(),
            spans: plan.meters_nodes.then(Mutex::default),
            alert: Notify::new(),
            tasks: Mutex::default(),
            ended_at: OnceLock::new(),
        };
        view.publish(&view.journal());
        Arc::new(view)
    }

    /// The journal, which has all nodes that answers have named so far.
    pub(super) fn journal(&self) -> MutexGuard<'_, Journal> {
        let mut journal = self.journal.lock().unwrap_or_else(PoisonError::into_inner);
        while journal.sights.len() < self.owners.node_count() {
            journal.enrol(Stage::Rumoured, Instant::now());
        }
        journal
    }

    /// Gives an input to the sight of a node, and tells the load the result.
    pub(super) fn observe(&self, node: usize, input: impl FnOnce(&mut Sight) -> Option<Change>) {
        let mut journal = self.journal();
        journal.observe(node, Instant::now(), input);
        self.publish(&journal);
    }

    fn publish(&self, journal: &Journal) {
        for (node, sight) in journal.sights.iter().enumerate() {
            self.owners
                .set(node, journal.life(node), sight.sign != Sign::Serves);
        }
    }

    /// Notes that the run itself has added a node, and returns its number.
    pub(super) fn expect(&self, name: &NodeName) -> usize {
        let node = self.owners.learn(name, 0);
        self.observe(node, |it| {
            (it.stage == Stage::Rumoured).then(|| it.join(Instant::now()))
        });
        node
    }

    /// Begins to follow the ring. The measured part will begin at `begin`.
    pub(super) fn start(self: &Arc<Self>, begin: SystemTime) {
        let warmup = begin.duration_since(SystemTime::now()).unwrap_or_default();
        self.journal().begin = Some(Instant::now() + warmup);
        self.tasks().spawn(Arc::clone(self).tend());
        self.tasks().spawn(Arc::clone(self).inquire());
    }

    /// Gives each new node a probe, and notices if this process itself has stood still.
    async fn tend(self: Arc<Self>) {
        let (mut followed, mut last) = (0, Instant::now());
        loop {
            let nodes = {
                let (mut journal, now) = (self.journal(), Instant::now());
                if now > last + AILING_MAX {
                    journal.contact.lost.push((last, now));
                }
                last = now;
                journal.handle_time(now);
                self.publish(&journal);
                journal.sights.len()
            };
            for node in std::mem::replace(&mut followed, nodes)..nodes {
                self.tasks().spawn(Arc::clone(&self).follow(node));
            }
            sleep(POLL).await;
        }
    }

    /// Stops the probes, and settles the questions that are still open.
    pub(super) async fn finish(&self) {
        let mut tasks = std::mem::take(&mut *self.tasks());
        tasks.shutdown().await;
        let now = *self.ended_at.get_or_init(Instant::now);
        self.journal().end_silence(now);
        self.settle_doubt().await;
        self.find_retired(Duration::ZERO).await;
    }

    /// The events so far. A script has `planned` events.
    pub(super) fn record(&self, planned: usize) -> Record {
        let journal = self.journal();
        let names = (0..journal.sights.len()).map(|it| self.owners.name(it).to_string());
        let now = self.ended_at.get().copied().unwrap_or_else(Instant::now);
        journal.record(planned, &Vec::from_iter(names), now)
    }

    /// Adds the ring as it was seen to the result of the measurement. Returns the fates of the planned events.
    pub(super) fn complete(&self, summary: &mut Summary, planned: usize) -> Vec<Fate> {
        let record = self.record(planned);
        for second in &mut summary.intervals {
            let end_s = second.start_s + second.length_s;
            let count = |is: fn(&ChurnEvent) -> bool| {
                record
                    .events
                    .iter()
                    .filter(|it| it.at_s < end_s && is(it))
                    .count() as u32
            };
            let ever = self.members_at_start + count(|it| it.what == "ready");
            second.nodes = Some(ever.saturating_sub(count(ChurnEvent::is_end)));
        }
        self.owners.count_wrong(summary);
        let mut retries = self.owners.retries();
        retries.retain(|(retry, at)| !self.journal().explains(*retry, *at));
        let failed = retries.iter().filter(|it| it.0 == Retry::Failed).count();
        summary.set_metric(
            UNEXPLAINED_REFUSALS,
            "requests",
            (retries.len() - failed) as u64,
        );
        summary.set_metric(UNEXPLAINED_REPEATS, "requests", failed as u64);
        summary.set_metric(UNPLANNED_ENDS, "events", record.unplanned);
        let costs = self.costs(Duration::from_secs_f64(summary.wall_s));
        summary.metrics.extend(costs.into_iter().flatten());
        summary.outages.extend(record.lost_contact);
        summary.churn = (!record.events.is_empty()).then(|| Churn {
            course: NO_COURSE.to_owned(),
            events: record.events,
            ..Churn::default()
        });
        summary.ring_name = Some(self.owners.ring_name().to_owned());
        summary.nodes_at_start = Some(self.members_at_start);
        summary.deviations = record.deviations;
        record.fates
    }

    fn tasks(&self) -> MutexGuard<'_, JoinSet<()>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The answer of an admin page, unless the page takes too long.
async fn in_time<T>(answer: impl Future<Output = Option<T>>) -> Option<T> {
    tokio::time::timeout(ADMIN_PATIENCE, answer)
        .await
        .ok()
        .flatten()
}

pub(super) const SHORT_PAUSE: Duration = Duration::from_millis(20);
const ADMIN_PATIENCE: Duration = Duration::from_secs(5);
