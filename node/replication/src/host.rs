//! The state that all slots of a shard share: the rules, the other hosts, and the pace of work.
//!
//! A *deputy* serves a slot in place of the host that the ring names. A host whose disk hangs turns to deputies in
//! stages: it asks for them (`seeks_deputies`), hands its slots over (`gives_up_slots`), and leaves the slots there
//! until it has recovered (`stays_away`). With a full disk, all three hold at once. In both cases a slot moves only
//! when enough hosts of its group have answered that they can write (`SlotState::choose_deputy`). So the host
//! gives up no slot that the others cannot serve.

mod batch_quorums;
mod budget;
mod claimants;
pub(crate) mod context;
pub(crate) mod credit;
mod floor_table;
pub(crate) mod hang;
pub(crate) mod pace;
pub(crate) mod placement;
pub(crate) mod probation;
pub(crate) mod rate;
pub(crate) mod reach;
mod refusals;
pub(crate) mod room;
pub(crate) mod scheduler;
pub(crate) mod window;

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use proto::message::copies::{ExchangeId, Request};
use proto::peer::NodeName;
use proto::rank::Rank;
use proto::slot::Slot;
use storage::wal::names::Lsn;

use self::batch_quorums::BatchQuorums;
use self::claimants::Claimants;
use self::floor_table::Floors;
use self::hang::{DiskState, Hang};
use self::placement::Placement;
use self::probation::Probation;
use self::reach::Reach;
use self::room::Room;
use self::scheduler::Scheduler;
use crate::config::ReplicaConfig;
use crate::copies::Copies;
use crate::fallback::Detours;
use crate::output::Output;
use crate::report::WorkCounts;
use crate::rounds::Rounds;
use crate::rounds::promises::Promises;
use crate::rules::{Protocol, Rules};
use crate::stream::outbox::Outbox;
use crate::unhashed::Unhashed;

/// This host, as one shard knows it.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Host {
    pub(crate) config: ReplicaConfig,
    pub(crate) rules: Rules,
    pub(crate) placement: Placement,
    pub(crate) reach: Reach,
    pub(crate) claimants: Claimants,
    pub(crate) detours: Unhashed<Detours>,
    /// The deadlines of progress count on this time beyond `reach_timeout`.
    pub(crate) slack: Unhashed<Duration>,
    /// Hosts that have left the ring and may still hand over records.
    pub(crate) left: BTreeSet<NodeName>,
    /// Hosts that serve slots of this one. They may not be among the hosts after this one.
    pub(crate) reminding: BTreeSet<NodeName>,
    pub(crate) floors: Unhashed<Floors>,
    /// The slots with more stale records than one step can set aside. The timers go on with one slot at a time.
    pub(crate) setting_aside: BTreeSet<Slot>,
    /// The copies that have lately become partial, in the order of the log. If the log drops all changes of such a
    /// copy, the copy is whole again.
    pub(crate) first_changes: VecDeque<FirstChange>,
    pub(crate) scheduler: Scheduler,
    pub(crate) outbox: Outbox,
    pub(crate) rounds: Rounds,
    pub(crate) batch_quorums: Unhashed<BatchQuorums>,
    pub(crate) promises: Promises,
    pub(crate) room: Room,
    pub(crate) hang: Hang,
    pub(crate) probation: Probation,
    /// Whether this host has not served all its slots since it joined the ring. Its copies may be old, so its claims
    /// and catch-ups wait longer for answers.
    pub(crate) is_new: bool,
    /// Whether this host has founded a ring, and waits for a second copy. Until then it serves no slot for which it
    /// alone is a majority.
    pub(crate) lacks_second_host: bool,
    /// Whether a partition has just healed. The ring still names this host for too many slots, so
    /// it claims none.
    pub(crate) is_merging: bool,
    pub(crate) departure: Departure,
    /// The ticket of the last hard state or rank that was logged. Tickets ascend, and the disk has all up to
    /// [`Copies::hard_states_synced`]. An answer that promises a term or a membership waits for its ticket.
    pub(crate) ticket: u64,
    /// This count and the next one are those of [`crate::DoubtReport`].
    pub(crate) presumed: u64,
    pub(crate) given_up: u64,
    pub(crate) work: Unhashed<WorkCounts>,
    /// The groups of recent memberships. Most slots have the same group as many others.
    groups: Unhashed<BTreeSet<Arc<[NodeName]>>>,
}

/// How far this host has left the ring.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Departure {
    /// Whether it leaves on purpose. It finishes its writes before it counts as leaving.
    pub(crate) is_retired: bool,
    /// Whether it serves nothing any more, and only hands over records. That ends if it has only lost its ring,
    /// and joins again.
    pub(crate) is_leaving: bool,
    /// Whether it retires for good, and not only for a restart. That is set together with `is_retired`.
    pub(crate) is_gone: bool,
}

/// A whole copy of this rank has become partial. All of its changes follow the lsn `after`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct FirstChange {
    pub(crate) slot: Slot,
    pub(crate) rank: Rank,
    pub(crate) after: Unhashed<Lsn>,
}

impl Host {
    pub(crate) fn new(config: ReplicaConfig, placement: Placement, scheduler: Scheduler) -> Self {
        Self {
            config,
            rules: Rules::new(),
            placement,
            reach: Reach::default(),
            claimants: Claimants::default(),
            detours: Unhashed::default(),
            slack: Unhashed::default(),
            left: BTreeSet::new(),
            reminding: BTreeSet::new(),
            floors: Unhashed::default(),
            setting_aside: BTreeSet::new(),
            first_changes: VecDeque::new(),
            scheduler,
            outbox: Outbox::default(),
            rounds: Rounds::default(),
            batch_quorums: Unhashed::default(),
            promises: Promises::default(),
            room: Room::default(),
            hang: Hang::default(),
            probation: Probation::default(),
            is_new: true,
            lacks_second_host: false,
            is_merging: false,
            departure: Departure::default(),
            ticket: 0,
            presumed: 0,
            given_up: 0,
            work: Unhashed::default(),
            groups: Unhashed::default(),
        }
    }

    /// Forgets the oldest `first_changes` whose records are on the disk. The log drops only records that still wait.
    pub(crate) fn forget_stored_changes(&mut self, copies: &(impl Copies + ?Sized)) {
        let changes = &mut self.first_changes;
        while changes
            .front()
            .is_some_and(|it| !copies.is_storing(it.slot))
        {
            changes.pop_front();
        }
    }

    pub(crate) const fn name(&self) -> &NodeName {
        &self.placement.name
    }

    #[inline]
    pub(crate) const fn protocol(&self) -> Protocol {
        self.rules.protocol()
    }

    /// Whether this host asks its neighbours if they could serve in its place. A late disk suffices, so that the
    /// answers are there when the disk counts as hung.
    pub(crate) fn seeks_deputies(&self) -> bool {
        self.room.is_lacking()
            || self.hang.disk() != DiskState::Working && self.protocol().logs_memberships()
    }

    /// Whether this host hands the slots that it serves to deputies.
    pub(crate) const fn gives_up_slots(&self) -> bool {
        self.room.is_lacking() || self.hang.is_aside()
    }

    /// Whether this host leaves its slots with their deputies.
    pub(crate) fn stays_away(&self) -> bool {
        self.room.is_lacking() || self.is_unreliable()
    }

    /// Whether this host stays away because it or its disk has lately stood still.
    pub(crate) fn is_unreliable(&self) -> bool {
        self.hang.stays_away() || self.probation.until().is_some()
    }

    /// Whether `able` hosts, of a `group` of so many, can take writes without the rest of that group.
    pub(crate) const fn are_enough(&self, able: usize, group: usize) -> bool {
        able >= self.config.write_quorum_min
            && (!self.protocol().writes_need_majority() || able * 2 > group)
    }

    /// The time that a host has for an answer, unless [`Host::urgent_timeout`] applies.
    pub(crate) fn timeout(&self) -> Duration {
        let timeout = (self.config.reach_timeout + self.slack.0) * TIMEOUT_FACTOR;
        match self.hang.has_incident() {
            // The other disks may hang like this one. `urgent_timeout` halves the sum, and so gets the slack once.
            true => timeout + self.hang.slack() * 2,
            false => timeout,
        }
    }

    /// The time that a host has for an answer for which clients may wait. The failure detector
    /// notices a silent host much sooner, so this concerns a host whose disk or shard hangs.
    pub(crate) fn urgent_timeout(&self) -> Duration {
        self.timeout() / 2
    }

    /// The host that has just founded the ring, and so has all slots. In a large ring it is seldom near.
    pub(crate) fn founder(&self) -> Option<&NodeName> {
        self.scheduler.credit.0.founder()
    }

    /// The routes of all slots have to be computed again.
    pub(crate) fn void_routes(&mut self) {
        self.reach.route_version.0 += 1;
        // Routes name their read quorums by number, so these numbers may be reused only now.
        self.rounds.forget_quorums();
    }

    /// Sends a request about a slot, behind the writes so far.
    pub(crate) fn ask(
        &mut self,
        to: &NodeName,
        slot: Slot,
        exchange: ExchangeId,
        request: Request,
    ) {
        // If the host has no link, the failed send then finds this slot without a pass over all slots.
        self.reach.note_ask(to, slot);
        let (to, request) = (to.clone(), Box::new(request));
        self.outbox.send(Output::Request {
            to,
            slot,
            exchange,
            request,
        });
    }
}

/// The deadline of progress, in multiples of `reach_timeout` (docs/design/replication.md#the-life-of-a-copy).
const TIMEOUT_FACTOR: u32 = 8;
