//! The checks while a seed runs: the invariant of the ring after every change in a calm seed, and
//! from time to time the state of all nodes, which also yields most of the coverage.

use engine::core::Core;
use proto::chord::Ring;
use proto::chord::invariant::{MemberState, Violation, check, is_ideal};
use storage::shard::Phase;
use storage::wal::log::AppendError;

use super::coverage::RarePath;
use super::node_events::NodeState;
use super::run::Run;

/// The state that one check keeps for the next one.
#[derive(Debug, Default)]
pub(super) struct Seen {
    /// Shards whose log was full, as bits.
    full: u128,
    /// The ring has had more than one member.
    had_company: bool,
    /// The ring has been split and has not been ideal since.
    was_split: bool,
    /// The ring has been ideal with all nodes in it. The invariant must hold from then on: its
    /// proof does not cover a ring that still grows from one member.
    was_whole: bool,
}

impl Run {
    /// Checks all nodes and the ring.
    pub(super) fn look(&mut self) -> Result<(), String> {
        self.clients.check_deadlines(&self.world)?;
        for node in 0..self.nodes.len() {
            for shard in 0..self.swarm.setup.shards_of(node) {
                self.look_at(node, shard)?;
            }
            self.look_at_memory(node)?;
            self.look_at_member(node);
        }
        self.look_at_upgrade();
        self.look_at_repair();
        self.look_at_restore();
        self.look_at_ring()
    }

    fn look_at(&mut self, node: usize, number: u8) -> Result<(), String> {
        let Some(core) = self.world.core(node, number) else {
            return Ok(());
        };
        let bit = 1u128 << (node * 8 + usize::from(number));
        let coverage = &mut self.coverage;
        match core.shard().phase() {
            Phase::Open(report) => {
                coverage.hit_if(RarePath::SegmentFreed, report.segments_freed > 0);
                coverage.hit_if(RarePath::RecordsMoved, report.moved_bytes > 0);
                let is_full = matches!(report.refusal, Some(AppendError::Full { .. }));
                let is_poisoned = matches!(report.refusal, Some(AppendError::Poisoned { .. }));
                coverage.hit_if(RarePath::LogFull, is_full);
                coverage.hit_if(RarePath::LogPoisoned, is_poisoned);
                let resumes = self.seen.full & bit != 0 && report.refusal.is_none();
                coverage.hit_if(RarePath::LogResumed, resumes);
                self.seen.full = self.seen.full & !bit | if is_full { bit } else { 0 };
            }
            Phase::Recovering(_) | Phase::Failed(_) | Phase::Memory => self.seen.full &= !bit,
        }
        let (shard, counters) = (core.shard().counters(), core.counters());
        coverage.hit_if(RarePath::WritesDropped, shard.dropped_writes > 0);
        coverage.hit_if(RarePath::DiskBusy, shard.refused_disk_busy > 0);
        coverage.hit_if(RarePath::ReadWaited, counters.waited_reads > 0);
        coverage.hit_if(RarePath::RecordsSwept, shard.expired > 0);
        coverage.hit_if(RarePath::DiskTimeout, counters.disk_timeouts > 0);
        coverage.hit_if(RarePath::OwnerDisowned, counters.disowned > 0);
        coverage.hit_if(RarePath::OwnerSilent, counters.owner_timeouts > 0);
        coverage.hit_if(RarePath::Relayed, counters.relayed_requests > 0);
        coverage.hit_if(RarePath::LookupFailed, counters.lookups_failed > 0);
        coverage.hit_if(RarePath::OtherShard, counters.mailbox_hops > 0);
        coverage.hit_if(RarePath::RecordsClaimed, counters.claimed_records > 0);
        coverage.hit_if(RarePath::WriteFoundAgain, counters.repeated_writes > 0);
        Ok(())
    }

    /// The shards of a host share its limit.
    fn look_at_memory(&self, node: usize) -> Result<(), String> {
        let setup = &self.swarm.setup;
        let bytes = self.world.memory_used(node);
        match bytes > (setup.memory_max + RECOVERY_BYTES) * u64::from(setup.shards_of(node)) {
            true => Err(format!("node {node} holds {bytes} bytes")),
            false => Ok(()),
        }
    }

    fn look_at_member(&mut self, node: usize) {
        let is_member = self.is_member(node);
        let has_company = (0..self.nodes.len()).any(|other| other != node && self.is_member(other));
        let book = &mut self.nodes[node];
        if is_member && !book.is_member {
            let path = if book.was_member {
                RarePath::Rejoined
            } else {
                RarePath::Joined
            };
            self.coverage.hit_if(path, has_company);
            book.was_member = true;
        }
        book.is_member = is_member;
    }

    fn look_at_ring(&mut self) -> Result<(), String> {
        let members = self.members();
        if members.is_empty() {
            return Ok(());
        }
        let list_len = usize::from(self.swarm.setup.params.successors);
        let violations = check(&members, list_len);
        if let Some(violation) = violations.iter().find(|it| is_of_one_list(it)) {
            return Err(format!("{violation}\n{}", shown(&members)));
        }
        let has = |is_meant: fn(&Violation) -> bool| violations.iter().any(is_meant);
        let is_split = has(|it| matches!(it, Violation::NotOneRing { rings } if *rings > 1));
        let is_lost = has(|it| matches!(it, Violation::NoLiveSuccessor { .. }));
        self.coverage.hit_if(RarePath::TwoRings, is_split);
        self.coverage.hit_if(RarePath::SuccessorsLost, is_lost);
        let is_single = members.len() == 1;
        self.coverage
            .hit_if(RarePath::RingOfOne, is_single && self.seen.had_company);
        self.seen.had_company |= !is_single;
        let is_ideal = is_ideal(&members, list_len);
        self.coverage.hit_if(
            RarePath::RingsMerged,
            self.seen.was_split && is_ideal && members.len() > 1,
        );
        let is_long = is_ideal && members.len() > list_len + 1;
        self.coverage.hit_if(RarePath::RingBeyondList, is_long);
        let is_amid = !self.is_liveness && self.world.tally().total() > 0;
        self.coverage
            .hit_if(RarePath::IdealAmidFaults, is_ideal && is_amid && !is_single);
        self.seen.was_split = (self.seen.was_split || is_split) && !is_ideal;
        Ok(())
    }

    /// Checks the invariant of docs/design/ring.md after a change of the ring, once all nodes have
    /// been in it.
    pub(super) fn look_at_calm_ring(&mut self) -> Result<(), String> {
        let members = self.members();
        if !self.seen.was_whole {
            let is_all = (0..self.nodes.len()).all(|node| self.is_whole(node));
            self.seen.was_whole = is_all && self.is_ideal();
            return Ok(());
        }
        if self.is_liveness || members.is_empty() {
            return Ok(());
        }
        let list_len = usize::from(self.swarm.setup.params.successors);
        let mut violations = check(&members, list_len);
        // The proof does not cover a ring so small that one successor list names all other members:
        // there a new member is skipped by others for a moment. `crate::model` explores such rings
        // exhaustively.
        let is_small = members.len() <= list_len + 1;
        violations.retain(|it| !(is_small && matches!(it, Violation::TooFewPrincipals { .. })));
        match violations.first() {
            None => Ok(()),
            Some(violation) => Err(format!("{violation}\n{}", shown(&members))),
        }
    }

    /// Whether the ring of all live members is ideal.
    pub(super) fn is_ideal(&self) -> bool {
        let list_len = usize::from(self.swarm.setup.params.successors);
        let members = self.members();
        !members.is_empty() && is_ideal(&members, list_len)
    }

    /// Whether every node serves its slots, and all hosts that should have copies have them.
    pub(super) fn are_in_sync(&self) -> bool {
        // A host without room leaves its slots to other hosts.
        let without_room = || {
            self.world
                .shards()
                .map(|it| it.doubt_report().without_room)
                .sum::<u64>()
        };
        let are_served = self.world.shards().all(|core| {
            let report = core.copies_report();
            if self.is_tight() {
                // In a full memory there may be no room for copies.
                return report.unserved == 0 && report.misplaced <= without_room();
            }
            report.unserved == 0 && report.misplaced == 0 && report.incomplete() == 0
        });
        are_served && !self.has_doubt()
    }

    pub(super) fn has_doubt(&self) -> bool {
        self.world
            .shards()
            .any(|core| core.doubt_report().in_doubt > 0)
    }

    /// Describes the shards whose slots are not all level, one shard a line.
    pub(super) fn shown_copies(&self) -> String {
        let setup = &self.swarm.setup;
        let line = |(node, number): (usize, u8)| {
            let core = self.world.core(node, number)?;
            let (copies, doubt) = (core.copies_report(), core.doubt_report());
            let own = setup
                .slots
                .iter()
                .filter(|slot| slot.shard(setup.shards_of(node)) == number);
            let slots: Vec<_> = own.filter(|slot| core.is_in_doubt(**slot)).collect();
            let is_in_sync = copies.unserved + copies.misplaced + copies.incomplete() == 0;
            let level = core.name_level();
            (!is_in_sync).then(|| {
                format!("    shard {node}.{number} ({level:?}): {copies:?}, {doubt:?} {slots:?}\n")
            })
        };
        let shards = (0..setup.nodes)
            .flat_map(|node| (0..setup.shards_of(node)).map(move |shard| (node, shard)));
        shards.filter_map(line).collect()
    }

    /// The ring pointers of all live members.
    pub(super) fn members(&self) -> Vec<MemberState> {
        let mut members = self.world.member_states();
        members.retain(|member| member.live);
        members
    }

    /// Whether a log of this node refuses writes until the process restarts.
    pub(super) fn is_poisoned(&self, node: usize) -> bool {
        self.refuses(node, |refusal| {
            matches!(refusal, AppendError::Poisoned { .. })
        })
    }

    fn refuses(&self, node: usize, is_meant: impl Fn(&AppendError) -> bool) -> bool {
        let shards = 0..self.swarm.setup.shards_of(node);
        let mut shards = shards.filter_map(|shard| self.world.core(node, shard));
        shards.any(|shard| refusal_of(shard).is_some_and(|refusal| is_meant(&refusal)))
    }

    /// Whether a log of this node refused writes when the last process ended.
    pub(super) fn has_refused(&self, node: usize) -> bool {
        let shards = 0..self.swarm.setup.shards_of(node);
        let mut shards = shards.filter_map(|shard| self.world.last_core(node, shard));
        shards.any(|shard| refusal_of(shard).is_some())
    }

    /// Whether a log of this node refuses writes until the disk has room.
    pub(super) fn is_full(&self, node: usize) -> bool {
        self.refuses(node, |refusal| matches!(refusal, AppendError::Full { .. }))
    }

    /// Whether a node serves and is a member with all its virtual nodes.
    pub(super) fn is_whole(&self, node: usize) -> bool {
        let core = self.world.core(node, 0);
        let ring = core.and_then(|core| core.ring());
        self.world.state(node) == NodeState::Serving && ring.is_some_and(Ring::is_complete)
    }
}

/// Why the log of a shard refuses writes, if it does.
fn refusal_of(core: &Core) -> Option<AppendError> {
    match core.shard().phase() {
        Phase::Open(report) => report.refusal,
        Phase::Recovering(_) | Phase::Failed(_) | Phase::Memory => None,
    }
}

/// Whether a violation concerns the form of one successor list. A member keeps its own list in
/// order, so no fault excuses such a violation.
const fn is_of_one_list(violation: &Violation) -> bool {
    matches!(
        violation,
        Violation::ContainsSelf { .. }
            | Violation::Duplicate { .. }
            | Violation::Unordered { .. }
            | Violation::TooLong { .. }
    )
}

/// Describes the pointers of the members, one member per line.
pub(super) fn shown(members: &[MemberState]) -> String {
    let mut members: Vec<&MemberState> = members.iter().collect();
    members.sort_by_key(|member| member.id);
    let lines = members.iter().map(|member| {
        let MemberState {
            id,
            predecessor,
            successors,
            ..
        } = member;
        format!("    {id:?}: predecessor {predecessor:?}, successors {successors:?}\n")
    });
    lines.collect()
}

/// How far a store may exceed its memory limit after recovery. The same records may take more
/// memory when they come in another order.
const RECOVERY_BYTES: u64 = 2 << 20;
