//! Keeps the slot map of a run with `--direct` up to date.
//!
//! A thread of its own asks the hosts, because the questions block. It starts to ask at the first
//! redirection or lost connection, so that a run on a calm ring is not disturbed.

use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::thread;
use std::time::Duration;

use tokio::sync::watch;

use crate::plan::homes::Homes;
use crate::plan::{Plan, Target};
use crate::protocol::dialect::Dialect;
use crate::protocol::homes;

#[derive(Clone, PartialEq)]
pub(crate) struct SlotMap {
    /// New hosts are appended, so that a target keeps its number.
    pub(crate) targets: Vec<Target>,
    pub(crate) homes: Arc<Homes>,
}

impl SlotMap {
    /// The map as `host` knows it; `None` if it does not answer or leaves a slot without a host.
    fn renew<D: Dialect>(&self, setup: &D::Setup, host: &Target) -> Option<Self> {
        let is_native = host.node.is_some();
        let mut targets = self.targets.clone();
        let mut served = vec![Vec::new(); targets.len()];
        for (name, slots) in homes::ask::<D>(setup, host).ok()? {
            if let Some(known) = targets.iter().position(|it| it.name == name) {
                served[known] = slots;
            } else {
                targets.push(Target::parse(&name, is_native).ok()?);
                served.push(slots);
            }
        }
        let homes = Homes::new(&served, is_native)?.into();
        Some(Self { targets, homes })
    }
}

/// A handle of the thread that asks. The thread ends after the last handle is dropped.
#[derive(Clone)]
pub(crate) struct Tracker {
    doubts: SyncSender<Option<String>>,
    maps: watch::Receiver<SlotMap>,
}

impl Tracker {
    /// `None` without a map, and for separate rings: no host knows the whole of their map.
    pub(crate) fn start<D: Dialect>(plan: &Plan, setup: &D::Setup) -> io::Result<Option<Self>> {
        let Some(homes) = plan.homes.clone().filter(|homes| !homes.is_shared) else {
            return Ok(None);
        };
        let (setup, targets) = (setup.clone(), plan.targets.clone());
        let (publish, maps) = watch::channel(SlotMap { targets, homes });
        let (doubts, doubted) = mpsc::sync_channel(1);
        let thread = thread::Builder::new().name("loadgen-slots".to_owned());
        thread.spawn(move || track::<D>(&setup, &doubted, &publish))?;
        Ok(Some(Self { doubts, maps }))
    }

    /// Requests a new map, from `host` if a redirection has named one.
    pub(crate) fn refresh(&self, host: Option<&str>) {
        // A full queue means that a refresh is already requested.
        let _ = self.doubts.try_send(host.map(str::to_owned));
    }

    /// The map, if it has changed since the last call.
    pub(crate) fn poll_map(&mut self) -> Option<SlotMap> {
        let map = self.maps.borrow_and_update();
        map.has_changed().then(|| map.clone())
    }
}

fn track<D: Dialect>(
    setup: &D::Setup,
    doubts: &Receiver<Option<String>>,
    publish: &watch::Sender<SlotMap>,
) {
    let mut map = publish.borrow().clone();
    let Ok(mut named) = doubts.recv() else { return };
    let mut turn = 0;
    loop {
        let hint = named.and_then(|name| Target::parse(&name, false).ok());
        let known = &map.targets[turn % map.targets.len()];
        let renewed = hint
            .iter()
            .chain([known])
            .find_map(|host| map.renew::<D>(setup, host));
        match renewed {
            Some(renewed) if renewed != map => {
                map = renewed;
                publish.send_replace(map.clone());
            }
            Some(_) => {}
            None => turn += 1,
        }
        thread::sleep(REFRESH_GAP_MIN);
        named = match doubts.recv_timeout(REFRESH_GAP_MAX) {
            Ok(named) => named,
            Err(RecvTimeoutError::Timeout) => None,
            Err(RecvTimeoutError::Disconnected) => return,
        };
    }
}

const REFRESH_GAP_MIN: Duration = Duration::from_millis(50);

/// The native protocol has no redirection that would tell of a host's return.
const REFRESH_GAP_MAX: Duration = Duration::from_secs(1);
