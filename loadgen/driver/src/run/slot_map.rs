//! Keeps the slot map of a run with `--direct` up to date.
//!
//! A thread of its own asks the hosts, because the questions block. It starts to ask at the first
//! redirection or failure, so that a run on a calm ring is not disturbed. Several hosts vote on
//! the map, because a host that is cut off from its ring still answers, with an old one.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::{Duration, Instant};

use tokio::sync::watch;

use crate::plan::homes::Homes;
use crate::plan::{Plan, Target};
use crate::protocol::dialect::Setup;
use crate::protocol::homes;

#[derive(Clone, PartialEq)]
pub(crate) struct SlotMap {
    /// New hosts are appended, so that a target keeps its number.
    pub(crate) targets: Vec<Target>,
    pub(crate) homes: Arc<Homes>,
    /// The targets that a recent ASK has named. They need connections even without a slot.
    pub(crate) importers: Vec<usize>,
}

impl SlotMap {
    /// The map as `host` knows it; `None` if it does not answer or leaves a slot without a host.
    fn renew(&self, setup: &dyn Setup, host: &Target) -> Option<Self> {
        let is_native = host.node.is_some();
        let mut targets = self.targets.clone();
        let mut served = vec![Vec::new(); targets.len()];
        let mut hosts = homes::ask(setup, host).ok()?;
        // Equal answers must give new hosts equal numbers.
        hosts.sort_by(|a, b| a.0.cmp(&b.0));
        for (name, slots) in hosts {
            if let Some(known) = targets.iter().position(|it| it.name == name) {
                served[known] = slots;
            } else {
                targets.push(Target::parse(&name, is_native).ok()?);
                served.push(slots);
            }
        }
        let homes = Homes::new(&served, is_native)?.into();
        Some(Self {
            targets,
            homes,
            importers: self.importers.clone(),
        })
    }

    /// The number of the host that a redirection has named. Adds the host if it is new.
    fn enlist(&mut self, name: &str) -> Option<usize> {
        let known = self.targets.iter().position(|it| it.name == name);
        known.or_else(|| {
            self.targets.push(Target::parse(name, false).ok()?);
            Some(self.targets.len() - 1)
        })
    }

    /// Asks the targets with these numbers at once, so that a silent one does not hold up the rest.
    fn collect_votes(&self, setup: &Arc<dyn Setup>, voters: &[usize]) -> Vec<(usize, Self)> {
        let (cast, votes) = mpsc::channel();
        for &voter in voters {
            let (map, setup, cast) = (self.clone(), setup.clone(), cast.clone());
            // A thread that cannot start, or that is too late, is one vote less.
            let _ = thread::Builder::new().spawn(move || {
                if let Some(map) = map.renew(&*setup, &map.targets[voter]) {
                    let _ = cast.send((voter, map));
                }
            });
        }
        drop(cast);
        let others = std::iter::from_fn(|| votes.recv_timeout(VOTE_GAP_MAX).ok());
        votes.recv().into_iter().chain(others).collect()
    }
}

/// A handle of the thread that asks. The thread ends after the last handle is dropped.
#[derive(Clone)]
pub(crate) struct Tracker {
    doubts: SyncSender<Option<String>>,
    importers: SyncSender<String>,
    maps: watch::Receiver<SlotMap>,
}

impl Tracker {
    /// `None` without a map, and for separate rings: no host knows the whole of their map.
    pub(crate) fn start(plan: &Plan, setup: &Arc<dyn Setup>) -> io::Result<Option<Self>> {
        let Some(homes) = plan.homes.clone().filter(|homes| !homes.is_shared) else {
            return Ok(None);
        };
        let (setup, targets) = (setup.clone(), plan.targets.clone());
        let (publish, maps) = watch::channel(SlotMap {
            targets,
            homes,
            importers: Vec::new(),
        });
        let (doubts, doubted) = mpsc::sync_channel(1);
        let (importers, admitted) = mpsc::sync_channel(ADMISSIONS_MAX);
        let thread = thread::Builder::new().name("loadgen-slots".to_owned());
        thread.spawn(move || track(&setup, &doubted, &admitted, &publish))?;
        Ok(Some(Self {
            doubts,
            importers,
            maps,
        }))
    }

    /// Requests a new map, from `host` if a redirection has named one.
    pub(crate) fn refresh(&self, host: Option<&str>) {
        // A full queue means that a refresh is already requested.
        let _ = self.doubts.try_send(host.map(str::to_owned));
    }

    /// Requests a map with `host` among its importers.
    pub(crate) fn admit(&self, host: &str) {
        // If the queue is full, the next ASK names the host again.
        let _ = self.importers.try_send(host.to_owned());
        self.refresh(None);
    }

    /// The map, if it has changed since the last call.
    pub(crate) fn poll_map(&mut self) -> Option<SlotMap> {
        let map = self.maps.borrow_and_update();
        map.has_changed().then(|| map.clone())
    }
}

fn track(
    setup: &Arc<dyn Setup>,
    doubts: &Receiver<Option<String>>,
    admitted: &Receiver<String>,
    publish: &watch::Sender<SlotMap>,
) {
    let mut map = publish.borrow().clone();
    let Ok(mut named) = doubts.recv() else { return };
    let mut former = map.homes.clone();
    let mut importers = BTreeMap::new();
    for turn in (0..usize::MAX).step_by(VOTERS_MAX) {
        for name in admitted.try_iter().take(ADMISSIONS_MAX) {
            importers.extend(map.enlist(&name).map(|number| (number, Instant::now())));
        }
        importers.retain(|_, named_at| named_at.elapsed() < IMPORT_GAP_MAX);
        map.importers = importers.keys().copied().collect();
        let hint = named.and_then(|name| map.enlist(&name));
        let hosts = map.targets.len();
        let others = (turn..turn + hosts).map(|it| it % hosts);
        let others = others.filter(|it| Some(*it) != hint);
        let voters: Vec<_> = hint.into_iter().chain(others).take(VOTERS_MAX).collect();
        let votes = map.collect_votes(setup, &voters);
        if let Some(elected) = elect(&votes, hint, &map.homes, &former)
            && elected.homes != map.homes
        {
            former = std::mem::replace(&mut map, elected.clone()).homes;
        }
        if *publish.borrow() != map {
            publish.send_replace(map.clone());
        }
        thread::sleep(REFRESH_GAP_MIN);
        named = match doubts.recv_timeout(REFRESH_GAP_MAX) {
            Ok(named) => named,
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };
    }
}

/// The map with the most votes. A tie goes to the host that a MOVED has named, and then to the
/// newest map: an unknown one before the `current` one, and that before the `former` one.
fn elect<'a>(
    votes: &'a [(usize, SlotMap)],
    hint: Option<usize>,
    current: &Homes,
    former: &Homes,
) -> Option<&'a SlotMap> {
    let winner = votes.iter().max_by_key(|(voter, map)| {
        let count = votes.iter().filter(|(_, other)| other == map).count();
        let homes = &*map.homes;
        (
            count,
            hint == Some(*voter),
            homes != former,
            homes != current,
        )
    });
    winner.map(|(_, map)| map)
}

/// The hosts of a larger ring take turns.
const VOTERS_MAX: usize = 5;

/// How long to wait for one more vote.
const VOTE_GAP_MAX: Duration = Duration::from_millis(250);

const ADMISSIONS_MAX: usize = 64;

/// How long a host counts as an importer after the last ASK that named it.
const IMPORT_GAP_MAX: Duration = Duration::from_secs(5);

const REFRESH_GAP_MIN: Duration = Duration::from_millis(50);

/// The native protocol has no redirection that would tell of a host's return.
const REFRESH_GAP_MAX: Duration = Duration::from_secs(1);
