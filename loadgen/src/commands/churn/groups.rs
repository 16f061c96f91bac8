//! The lookups of `--consistency`: a group of nodes looks up the same key at the same time. They go to the admin
//! pages, so they are no part of the load's figures, and a wrong answer is never repeated.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use driver::plan::Plan;
use driver::plan::owners::Owners;
use proto::message::LookupMode;
use rand::rngs::Xoshiro256PlusPlus;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use reporting::consistency::Consistency;
use serde::Deserialize;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::commands::fleet::Fleet;
use crate::commands::fleet::admin::Server;

pub(super) struct Groups {
    fleet: Arc<Fleet>,
    modes: Vec<LookupMode>,
    deadline: Duration,
    /// A group never waits for the one before it, or the times of trouble would get fewer samples.
    begun: Mutex<JoinSet<Consistency>>,
}

#[derive(Deserialize)]
struct Answer {
    owner: Member,
}

#[derive(PartialEq, Deserialize)]
struct Member {
    id: String,
}

impl Groups {
    pub(super) fn new(fleet: Arc<Fleet>, plan: &Plan) -> Arc<Self> {
        Arc::new(Self {
            fleet,
            modes: plan.mix.lookup_modes.clone(),
            deadline: plan.deadline,
            begun: Mutex::default(),
        })
    }

    /// Begins groups until it is cancelled.
    pub(super) async fn work(self: Arc<Self>, owners: Arc<Owners>, seed: u64) {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
        for mode in self.modes.iter().cycle() {
            let living = owners.living();
            let mut nodes = Vec::from_iter(living.iter().filter_map(|it| self.fleet.number_of(it)));
            nodes.shuffle(&mut rng);
            let path = format!("/lookup/{:x}?mode={}", rng.random::<u64>(), mode.name());
            let ask = |node| look_up(self.fleet.node(node).admin, path.clone(), self.deadline);
            let group = JoinSet::from_iter(nodes.into_iter().take(GROUP_NODES).map(ask));
            self.begun()
                .spawn(async { Consistency::of(&group.join_all().await) });
            sleep(PAUSE).await;
        }
    }

    /// Waits for the groups that have begun, and adds them up.
    pub(super) async fn finish(&self) -> Consistency {
        let begun = std::mem::take(&mut *self.begun());
        begun.join_all().await.into_iter().sum()
    }

    fn begun(&self) -> MutexGuard<'_, JoinSet<Consistency>> {
        self.begun.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

async fn look_up(admin: Server, path: String, deadline: Duration) -> Option<Member> {
    let answer = timeout(deadline, admin.json::<Answer>(&path)).await;
    Some(answer.ok()?.ok()?.owner)
}

/// As in the paper of Rhea et al.
const GROUP_NODES: usize = 10;
const PAUSE: Duration = Duration::from_millis(100);
