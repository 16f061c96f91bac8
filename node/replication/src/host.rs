//! The state that all slots of a core share: the rules, the other hosts, and the pace of work.

pub(crate) mod context;
pub(crate) mod floor_table;
pub(crate) mod placement;
pub(crate) mod reach;
pub(crate) mod room;
pub(crate) mod scheduler;
mod window;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use proto::peer::NodeName;
use proto::slot::Slot;

use self::floor_table::Floors;
use self::placement::Placement;
use self::reach::Reach;
use self::room::Room;
use self::scheduler::Scheduler;
use crate::config::ReplicaConfig;
use crate::message::{Request, Round};
use crate::output::Output;
use crate::rules::{Protocol, Rules};
use crate::stream::outbox::Outbox;
use crate::unhashed::Unhashed;

/// This host, as one core knows it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Host {
    pub(crate) config: ReplicaConfig,
    pub(crate) rules: Rules,
    pub(crate) placement: Placement,
    pub(crate) reach: Reach,
    pub(crate) floors: Unhashed<Floors>,
    /// Large slots with stale records that are still to be set aside.
    pub(crate) setting_aside: BTreeSet<Slot>,
    pub(crate) scheduler: Scheduler,
    pub(crate) outbox: Outbox,
    pub(crate) room: Room,
    /// Whether this host has not served all its slots since it joined the ring.
    pub(crate) is_new: bool,
    /// Whether a partition has just healed. The ring still names this host for too many slots, so
    /// it claims none.
    pub(crate) is_merging: bool,
    /// Whether this host leaves the ring or has left it, and whether it will not come back.
    pub(crate) is_leaving: bool,
    pub(crate) is_gone: bool,
    /// The ticket of the last standing that was set.
    pub(crate) ticket: u64,
    /// See [`crate::DoubtReport`].
    pub(crate) presumed: u64,
    pub(crate) given_up: u64,
    /// The groups of recent marks. Most slots have the same group as many others.
    groups: Unhashed<BTreeSet<Arc<[NodeName]>>>,
}

impl Host {
    pub(crate) fn new(config: ReplicaConfig, placement: Placement, scheduler: Scheduler) -> Self {
        Self {
            config,
            rules: Rules::new(),
            placement,
            reach: Reach::default(),
            floors: Unhashed::default(),
            setting_aside: BTreeSet::new(),
            scheduler,
            outbox: Outbox::default(),
            room: Room::default(),
            is_new: true,
            is_merging: false,
            is_leaving: false,
            is_gone: false,
            ticket: 0,
            presumed: 0,
            given_up: 0,
            groups: Unhashed::default(),
        }
    }

    pub(crate) const fn name(&self) -> &NodeName {
        &self.placement.name
    }

    #[inline]
    pub(crate) const fn protocol(&self) -> Protocol {
        self.rules.protocol()
    }

    /// The time that a host has for an answer for which no client waits.
    pub(crate) fn timeout(&self) -> Duration {
        (self.config.reach_timeout + self.reach.slack.0) * TIMEOUT_FACTOR
    }

    /// The time that a host has for an answer for which clients may wait. The failure detector
    /// notices a silent host much sooner, so this concerns a host whose disk or core hangs.
    pub(crate) fn urgent_timeout(&self) -> Duration {
        self.timeout() / 2
    }

    pub(crate) fn ask(&mut self, to: &NodeName, slot: Slot, round: Round, request: Request) {
        self.reach.note_ask(to, slot);
        let (to, request) = (to.clone(), Box::new(request));
        self.outbox.send(Output::Request {
            to,
            slot,
            round,
            request,
        });
    }
}

const TIMEOUT_FACTOR: u32 = 8;
