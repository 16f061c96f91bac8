//! The rare paths that a campaign must reach, each with the number of seeds that reach it. A path
//! that no seed hits shows that the simulation does not cover what it claims to cover.

use std::ops::AddAssign;

use super::pipelines;

/// An event that must happen in some of the seeds.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum RarePath {
    /// Recovery cut off batches at the end of a log that were never acknowledged.
    TornTailCut,
    /// Recovery read three segments or more.
    ManySegmentsRecovered,
    /// After a restart, the order of the records was checked in a log of three files or more.
    OrderChecked,
    /// Recovery found damage that lost no record.
    DamageSurvived,
    /// A node refused to start because records were damaged.
    DamageRefused,
    /// A process ended while it read its log.
    RecoveryInterrupted,
    /// Compaction freed a segment.
    SegmentFreed,
    /// Compaction moved live records.
    RecordsMoved,
    /// A log refused writes because its disk had failed.
    LogPoisoned,
    /// A log refused writes because its disk was full.
    LogFull,
    /// A log that had been full accepted writes again.
    LogResumed,
    /// A shard dropped accepted writes before they were acknowledged, because the disk failed or
    /// was full.
    WritesDropped,
    /// A write was refused because the disk was slower than the writes.
    DiskBusy,
    /// A request waited for the disk until its deadline.
    DiskTimeout,
    /// A read waited for a write of the same key.
    ReadWaited,
    /// A put was refused because the memory cap was reached.
    MemoryFull,
    /// A sweep removed expired records.
    RecordsSwept,
    /// A key was absent because its lifetime was over.
    LifetimeOver,
    /// A write with an unknown outcome turned out to be applied.
    UnknownApplied,
    /// A write that was retried turned out to be applied twice.
    AppliedTwice,
    /// A log that answers before it syncs lost an acknowledged write.
    LostWeakly,
    /// After a power cut, a node still had everything that it had promised.
    PowerCutSurvived,
    /// A client was told that the outcome of its write is unknown.
    UnknownAnswer,
    /// A client was told that the owner cannot be reached.
    NoRouteAnswer,
    /// A client was told that the node is not a member of the ring.
    NotMemberAnswer,
    /// A client was told that the node has too many requests in progress.
    OverloadedAnswer,
    /// A node sent a request to an owner that no longer owned the key.
    OwnerDisowned,
    /// An owner did not answer in time.
    OwnerSilent,
    /// A request went through a third node, because its owner did not answer.
    Relayed,
    /// A node found the owner of a key in its arc cache.
    ArcCacheHit,
    /// A lookup went round a member that did not answer.
    DeadHopPassed,
    /// A request needed three steps or more to reach its owner.
    LongWay,
    /// A lookup ended without an owner.
    LookupFailed,
    /// A shard handed a request to another shard.
    OtherShard,
    /// A node joined an existing ring for the first time.
    Joined,
    /// A node that had been a member joined again.
    Rejoined,
    /// A node left the ring and closed its log in time.
    LeftInOrder,
    /// A node was asked to leave and missed a deadline on the way.
    LeftInHaste,
    /// The members formed more than one ring.
    TwoRings,
    /// Separate rings merged into one.
    RingsMerged,
    /// A member had no live successor.
    SuccessorsLost,
    /// A ring of several members was ideal in the middle of the faults.
    IdealAmidFaults,
    /// A ring shrank to one member.
    RingOfOne,
    /// An ideal ring had so many members that no successor list names them all.
    RingBeyondList,
    /// A host that began to serve took newer records from another one.
    RecordsClaimed,
    /// A write that a gateway had sent before was there already.
    WriteFoundAgain,
    /// After a host was lost for good, another one got its copies.
    CopyReplaced,
    /// A host removed a copy that other hosts should have.
    CopyReleased,
    /// A ring was upgraded, and all its marks became durable.
    Upgraded,
    /// A node left for good, and its disks were wiped.
    LeftForGood,
    /// A request was refused because its slot was in doubt.
    RefusedInDoubt,
    /// A read showed a value while its slot was in doubt.
    ShownInDoubt,
    /// A slot became known after `doubt_wait`.
    SlotPresumed,
    /// A slot became known by an operator's command.
    LossAccepted,
    /// Through all faults, answers had to stem from complete copies.
    P1Applied,
    /// Through all faults, known slots had to have all answered writes.
    P2Applied,
    /// Through all faults, a majority had to order the writes.
    P3Applied,
    /// After the faults, all slots had to become known without a command.
    P4Applied,
}

impl RarePath {
    /// All marks, in the order of their declaration.
    pub const ALL: [Self; 58] = [
        Self::TornTailCut,
        Self::ManySegmentsRecovered,
        Self::OrderChecked,
        Self::DamageSurvived,
        Self::DamageRefused,
        Self::RecoveryInterrupted,
        Self::SegmentFreed,
        Self::RecordsMoved,
        Self::LogPoisoned,
        Self::LogFull,
        Self::LogResumed,
        Self::WritesDropped,
        Self::DiskBusy,
        Self::DiskTimeout,
        Self::ReadWaited,
        Self::MemoryFull,
        Self::RecordsSwept,
        Self::LifetimeOver,
        Self::UnknownApplied,
        Self::AppliedTwice,
        Self::LostWeakly,
        Self::PowerCutSurvived,
        Self::UnknownAnswer,
        Self::NoRouteAnswer,
        Self::NotMemberAnswer,
        Self::OverloadedAnswer,
        Self::OwnerDisowned,
        Self::OwnerSilent,
        Self::Relayed,
        Self::ArcCacheHit,
        Self::DeadHopPassed,
        Self::LongWay,
        Self::LookupFailed,
        Self::OtherShard,
        Self::Joined,
        Self::Rejoined,
        Self::LeftInOrder,
        Self::LeftInHaste,
        Self::TwoRings,
        Self::RingsMerged,
        Self::SuccessorsLost,
        Self::IdealAmidFaults,
        Self::RingOfOne,
        Self::RingBeyondList,
        Self::RecordsClaimed,
        Self::WriteFoundAgain,
        Self::CopyReplaced,
        Self::CopyReleased,
        Self::Upgraded,
        Self::LeftForGood,
        Self::RefusedInDoubt,
        Self::ShownInDoubt,
        Self::SlotPresumed,
        Self::LossAccepted,
        Self::P1Applied,
        Self::P2Applied,
        Self::P3Applied,
        Self::P4Applied,
    ];
}

/// The number of seeds that hit each path; 0 or 1 for a single seed. The rare cases of pipelines are
/// counted one by one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Coverage {
    seeds: [u64; RarePath::ALL.len()],
    pipelines: pipelines::Tally,
}

impl Default for Coverage {
    fn default() -> Self {
        Self {
            seeds: [0; RarePath::ALL.len()],
            pipelines: pipelines::Tally::default(),
        }
    }
}

impl Coverage {
    pub(crate) const fn hit(&mut self, path: RarePath) {
        self.seeds[path as usize] = 1;
    }

    pub(crate) const fn hit_if(&mut self, path: RarePath, is_so: bool) {
        if is_so {
            self.hit(path);
        }
    }

    /// The number of seeds that hit `path`.
    #[must_use]
    pub const fn of(&self, path: RarePath) -> u64 {
        self.seeds[path as usize]
    }

    pub(super) fn count_pipelines(&mut self, more: pipelines::Tally) {
        self.pipelines += more;
    }

    #[must_use]
    pub const fn pipelines(&self) -> pipelines::Tally {
        self.pipelines
    }
}

impl AddAssign for Coverage {
    fn add_assign(&mut self, other: Self) {
        for (sum, more) in self.seeds.iter_mut().zip(other.seeds) {
            *sum += more;
        }
        self.pipelines += other.pipelines;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_path_has_its_own_count_of_seeds() {
        for (number, path) in RarePath::ALL.into_iter().enumerate() {
            assert_eq!(path as usize, number);
        }
        let mut seed = Coverage::default();
        seed.hit(RarePath::Joined);
        seed.hit(RarePath::Joined);
        seed.hit_if(RarePath::LogFull, false);
        let mut all = seed;
        all += seed;
        assert_eq!(
            (all.of(RarePath::Joined), all.of(RarePath::LogFull)),
            (2, 0)
        );
    }
}
