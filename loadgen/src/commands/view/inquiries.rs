//! The questions about the whole ring that only its admin pages answer: whether it has retired a node, and whether
//! its nodes have kept each other through a silence.

use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use driver::protocol::probe::Sign;
use tokio::time::sleep;

use super::sight::{AILING_MAX, Sight, Stage};
use super::{View, in_time};
use crate::commands::fleet::admin::Server;
use crate::commands::fleet::facts::{self, Losses};

/// A node, and its losses when the ring last came to rest.
#[derive(Clone)]
pub(super) struct Witness(Server, Losses);

impl View {
    pub(super) async fn inquire(self: Arc<Self>) {
        let mut heard_after = None;
        loop {
            self.settle_doubt().await;
            self.find_retired(AILING_MAX).await;
            // Each event may add to the losses.
            let changed_at = self.journal().changed_at();
            let has_settled = changed_at.is_none_or(|at| at.elapsed() > SETTLING);
            if heard_after != Some(changed_at) && has_settled && self.hear_witnesses().await {
                heard_after = Some(changed_at);
            }
            sleep(PAUSE).await;
        }
    }

    /// Returns whether their losses are from a time without a silence.
    async fn hear_witnesses(&self) -> bool {
        let mut witnesses = Vec::new();
        for admin in self.admins().into_iter().take(WITNESSES_MAX) {
            let losses = in_time(facts::losses(&admin)).await;
            witnesses.extend(losses.map(|(losses, _)| Witness(admin, losses)));
        }
        let contact = &self.journal().contact;
        let is_valid = !contact.is_silent() && !contact.is_in_doubt();
        if is_valid {
            *self.witnesses() = witnesses;
        }
        is_valid
    }

    /// The nodes have kept each other if no witness has lost a peer, or has stood still itself.
    pub(super) async fn settle_doubt(&self) {
        if !self.journal().contact.is_in_doubt() {
            return;
        }
        let (witnesses, mut have_kept) = (self.witnesses().clone(), None);
        let mut reach_timeout = Duration::ZERO;
        for Witness(admin, before) in witnesses {
            reach_timeout = reach_timeout.max(
                in_time(facts::reach_timeout(&admin))
                    .await
                    .unwrap_or(REACH_TIMEOUT),
            );
            if let Some((losses, lateness)) = in_time(facts::losses(&admin)).await {
                let has_kept = losses == before && lateness < LATENESS_MAX;
                have_kept = Some(have_kept != Some(false) && has_kept);
            }
        }
        self.journal()
            .contact
            .handle_evidence(have_kept, reach_timeout * REACH_TIMEOUTS_TO_NOTICE);
    }

    /// Retires the nodes that have been gone for so long without an order, and that the ring does not miss.
    pub(super) async fn find_retired(&self, time: Duration) {
        let is_gone = |it: &Sight| it.has_gone_alone() && it.sign_since.elapsed() >= time;
        let gone = Vec::from_iter(self.journal().sights.iter().map(is_gone));
        let Some(admin) = self
            .admins()
            .into_iter()
            .next()
            .filter(|_| gone.contains(&true))
        else {
            return;
        };
        let Some(roster) = in_time(facts::roster(&admin)).await else {
            return;
        };
        let mut journal = self.journal();
        for node in (0..gone.len()).filter(|it| gone[*it]) {
            if journal.sights[node].has_gone_alone()
                && !roster.contains(self.owners.name(node).as_str())
            {
                journal.retire(node, Instant::now());
            }
        }
    }

    /// The admin pages of the fleet's members that serve.
    fn admins(&self) -> Vec<Server> {
        let (Some(fleet), journal) = (&self.fleet, self.journal()) else {
            return Vec::new();
        };
        let sights = journal.sights.iter().enumerate();
        let serving = sights.filter(|(_, it)| (it.stage, it.sign) == (Stage::Member, Sign::Serves));
        let numbers = serving.filter_map(|(node, _)| fleet.number_of(&self.owners.name(node)));
        numbers.map(|it| fleet.node(it).admin).collect()
    }

    fn witnesses(&self) -> MutexGuard<'_, Vec<Witness>> {
        self.witnesses
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// A node asks the whole ring for each roster.
const PAUSE: Duration = Duration::from_secs(1);
/// By this time, the nodes have given up a peer that fell silent.
const SETTLING: Duration = Duration::from_secs(2);
/// The default, for a witness that does not answer.
const REACH_TIMEOUT: Duration = Duration::from_millis(500);
/// A node gives up a peer after one and a half of them, and a silence looks longer than it was.
const REACH_TIMEOUTS_TO_NOTICE: u32 = 4;
const WITNESSES_MAX: usize = 3;
/// A node whose timers were so late has stood still, as on a frozen machine. It counts such a stop as 500 ms, and
/// halves that every two seconds.
const LATENESS_MAX: Duration = Duration::from_millis(125);
