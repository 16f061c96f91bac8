//! Deliberate bugs that the simulator must find, as a test of the simulator itself
//! (docs/SIMULATOR.md). `tests/sim/src/planted.rs` switches them on and counts the seeds that it
//! takes.
//!
//! Without the feature `planted`, [`is`] and [`takes`] are a constant `false`, and the compiler
//! removes the code of the bugs. No package enables the feature by itself.

/// A bug that can be switched on.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Bug {
    /// The log acknowledges a write before the disk has synced it.
    AckBeforeSync,
    /// The log treats a short write as complete.
    ShortWriteIgnored,
    /// The log uses a new segment before the folder with its name is synced.
    NoFolderSync,
    /// Recovery ends the log at the first bad record, even if valid records follow.
    CutAtFirstBad,
    /// The checksum of a log record does not cover its length.
    ChecksumWithoutLength,
    /// All segments of the log have the same salt, which is easy to guess.
    NoSalt,
    /// The log retries a failed sync and trusts the second result.
    SyncRetried,
    /// Compaction does not begin with the oldest segment, so that it drops tombstones before the
    /// records that they delete.
    TombstoneDropped,
    /// Compaction moves a record whose tombstone is being written, so that the record ends up
    /// behind the tombstone.
    TombstoneOvertaken,
    /// Recovery does not take over the highest version of the log.
    ClockForgotten,
    /// Recovery counts lifetimes from the restart instead of the write.
    TtlFromRestart,
    /// The gateway reports a write as failed if the owner does not answer, although the owner may
    /// have applied it.
    TimeoutIsFailure,
    /// The gateway reuses the id of an ended request at once.
    NumberReused,
    /// A member never checks whether its predecessor is alive, so that a dead one stays.
    DeadPredecessor,
    /// A member adopts a copied successor list without checking its order.
    UnorderedList,
    /// A lookup may go back over predecessors at every hop, without a hop limit.
    HopLoop,
    /// A host confirms a copied write before its disk has it.
    StoredBeforeDisk,
    /// A host answers a claim before its disk has all records, and leaves out those it lacks.
    HeldBeforeDisk,
    /// A host serves before all hosts have answered its claim.
    ServesAtOnce,
    /// A host stores records for a host that it does not follow.
    StoresForAll,
    /// A claimant asks only the hosts that should have a copy.
    ClaimAsksFew,
    /// A host that begins to serve gives versions no head start over those of its predecessor.
    NoHeadStart,
    /// A host that has slept goes on to serve at once.
    SleeperAnswers,
    /// A host lets others drop their copies before enough hosts have all records.
    ReleaseTooEarly,
    /// A host does not tell the one that the ring names that it still serves.
    NoReminder,
    /// A host does not compare its copy with that of a holder again after the link has broken.
    LevelForEver,
    /// A claimant does not ask the hosts that have left the ring.
    LeaverNotAsked,
    /// A claimant serves although another host is nearer.
    RefusalIgnored,
    /// A host that has a record does not take a newer one.
    FirstCopyKept,
    /// A value that lives only for a short time does not hide older ones any longer.
    ShortLifeForgotten,
    /// Of two copies of the same record, a host does not keep the later end.
    EndNotMerged,
    /// A host forgets a record as soon as it has ended.
    ForgottenAtEnd,
    /// A write counts the copy of a host that is nearer to the slot and has not claimed it yet.
    NearerCounted,
    /// A write counts the copy of a host that should have none any more.
    SurplusCounted,
    /// A host answers a claim without logging its term.
    TermNotLogged,
    /// A host drops its membership together with the records.
    MembershipDropped,
    /// Half of a group make a slot known without `doubt_wait`.
    HalfAtOnce,
    /// Half of a group never make a slot known.
    HalfNever,
    /// A claimant serves before the others have its first membership.
    ServesBeforeMembership,
    /// A first membership leaves out the hosts that have not answered.
    AbsentForgotten,
    /// A serving host removes a host in reach without dismissing it.
    NoDismiss,
    /// A host that refuses a record loses its membership.
    RefusalCostsMembership,
    /// With `minority = refuse`, a group shrinks without waiting for a majority.
    ChangeUnconfirmed,
    /// With `minority = refuse`, a host stamps by its clock although it may have been replaced.
    StampsUnbounded,
}

impl Bug {
    /// The bugs that `sim::copies` has to find.
    pub const OF_COPIES: [Self; 17] = [
        Self::StoredBeforeDisk,
        Self::HeldBeforeDisk,
        Self::ServesAtOnce,
        Self::StoresForAll,
        Self::ClaimAsksFew,
        Self::NoHeadStart,
        Self::SleeperAnswers,
        Self::ReleaseTooEarly,
        Self::NoReminder,
        Self::LevelForEver,
        Self::LeaverNotAsked,
        Self::RefusalIgnored,
        Self::FirstCopyKept,
        Self::EndNotMerged,
        Self::ForgottenAtEnd,
        Self::NearerCounted,
        Self::SurplusCounted,
    ];

    /// The bugs that the simulation of whole nodes has to find while these mostly write to their
    /// logs.
    pub const OF_LOG: [Self; 9] = [
        Self::AckBeforeSync,
        Self::ShortWriteIgnored,
        Self::NoFolderSync,
        Self::CutAtFirstBad,
        Self::ChecksumWithoutLength,
        Self::NoSalt,
        Self::SyncRetried,
        Self::TombstoneDropped,
        Self::TombstoneOvertaken,
    ];

    /// The bugs that the simulation of whole nodes has to find with any load.
    pub const OF_NODES: [Self; 8] = [
        Self::ClockForgotten,
        Self::TtlFromRestart,
        Self::TimeoutIsFailure,
        Self::NumberReused,
        Self::DeadPredecessor,
        Self::UnorderedList,
        Self::HopLoop,
        Self::ShortLifeForgotten,
    ];
}

/// A part of the rules for ranks and confirmed reads that can be left out.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Shortcut {
    /// A claimant merges the copies instead of choosing one.
    MergesCopies,
    /// A copy stays whole while a repair changes it.
    NoPartialBit,
    /// A holder takes a write after a gap.
    NoGapCheck,
    /// A copy ranks by the greatest stamp of its records.
    RankByStamp,
    /// A copy ranks by the term of its membership, even if it is not in sync.
    RankByMembership,
    /// A partial copy ranks below all others.
    PartialHasNoRank,
    /// A claimant serves before a majority is in sync.
    ServesBeforeSync,
    /// A mirror removes a record with a tombstone.
    TombstoneForForget,
    /// Compaction does not keep the positions, so a restart finds only those of the records.
    PositionFromRecords,
    /// An owner stays in its term after its log has dropped writes.
    GoesOnAfterDrop,
    /// A mirror changes a key that has a write in flight.
    ForgetsNewWrites,
    /// Recovery keeps the highest version of a key, whatever the log has after it.
    ReplayByVersion,
    /// The answer to any earlier probe confirms a read.
    OldProbeConfirms,
    /// All probes have the same number.
    ProbeNumberReused,
    /// A repaired copy counts as in sync although it has missed a write during the repair.
    NoGapCheckInRepair,
    /// An owner lets a host of its group count again that has lost its disk, without a new claim.
    MirrorsLostDiskAtOnce,
    /// An owner runs a request behind a refused one, and the gateway repeats the refused one.
    FollowerRuns,
    /// A gateway keeps the order of a connection's requests only for each key.
    OrderByKey,
    /// An answer confirms all slots, whatever its set has.
    AnyAnswerConfirms,
    /// A peer's own claim does not change its epoch.
    OwnClaimKeepsEpoch,
    /// The set of an answer replaces that of a later round.
    LateAnswerReplacesSet,
    /// The epochs of each process begin at 0.
    EpochRestartsAtZero,
    /// A peer confirms the slots of which it has no membership.
    EmptyDiskConfirms,
    /// The reads of a slot keep waiting when its term ends.
    ValueOutlivesTerm,
    /// An owner sends a new claim while reads of its old term still wait.
    ServesWhileClaiming,
    /// A lease counts from the answer instead of the probe.
    LeaseFromAnswer,
    /// A read checks the lease by a time from before its arrival.
    LeaseByOldClock,
    /// A claimant ignores its own promise.
    ClaimantSkipsPromise,
    /// A process answers claims as soon as it has started.
    RestartForgetsPromise,
    /// A second claim does not wait for the promise that has delayed the first one.
    SecondClaimSkipsWait,
    /// A peer confirms reads although it has left the group of their slot.
    RemovedPeerCounts,
    /// An owner uses a lease whose promise it has given up.
    ReleaseKeepsLease,
    /// A release ends the promise of a later round.
    LateReleaseEndsPromise,
    /// A gateway sends a vote that it has read before the request arrived.
    VoteBeforeArrival,
    /// A process begins its next generation only some time after a slot has left a set.
    GenerationRisesLate,
    /// Each process of a host begins with the same generation.
    GenerationSurvivesRestart,
    /// A vote is compared with the generation of another shard's set.
    VoteMeetsOtherShard,
    /// A read keeps its votes although an earlier request of its connection has ended at another host.
    VoteServesSecondAttempt,
    /// A plain read takes its value after its wait for a write, and so after the reads behind it.
    ReadTakesLaterValue,
    /// A connection goes on as soon as the time limit of its lost write has passed on the gateway's clock.
    NoWaitForSlowClock,
    /// A connection moves to another thread while its lost write may still take effect.
    ClientMovesPastStraggler,
    /// A read visits a shard that has not handled the visitor's earlier mail.
    VisitOvertakesMail,
    /// A visit goes by the time of the visited shard's last input.
    VisitByOldClock,
    /// A read visits a shard that has not noticed its pause.
    VisitSkipsPause,
    /// The fast path of a query looks for pending writes only of its first key.
    QueryChecksFirstKey,
    /// The founder of a ring that was voted for serves before its slots have a second host.
    FounderServesAlone,
    /// A replica judges a copy by all memory in use, which depends on the history of its store.
    CopiesCountPages,
    /// A copy becomes partial although it refuses the change.
    RefusalLeavesPartial,
    /// A replica takes more than its limit, and does not tell its owners.
    OverfullIsSilent,
    /// A host with a new disk takes its own slots for new ones, which get less memory.
    NewDiskGetsLess,
    /// A claimant merges what is left when most hosts of the group have empty folders.
    MergesLostMajority,
    /// A host joins a ring of another founding.
    JoinsAnyFounding,
    /// An owner mirrors a copy of another origin, because its claim has seen another folder of that host.
    MirrorsForeignCopy,
}

/// Whether this thread takes this shortcut.
#[cfg(not(feature = "planted"))]
#[inline]
#[must_use]
pub const fn takes(_: Shortcut) -> bool {
    false
}

/// Whether this thread takes this shortcut.
#[cfg(feature = "planted")]
#[must_use]
pub fn takes(shortcut: Shortcut) -> bool {
    TAKEN.get() == Some(shortcut)
}

/// Lets this thread take a shortcut, or none.
#[cfg(feature = "planted")]
pub fn take(shortcut: Option<Shortcut>) {
    TAKEN.set(shortcut);
}

/// Whether this bug is planted in this thread.
#[cfg(not(feature = "planted"))]
#[inline]
#[must_use]
pub const fn is(_: Bug) -> bool {
    false
}

/// Whether this bug is planted in this thread.
#[cfg(feature = "planted")]
#[must_use]
pub fn is(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Plants a bug in this thread, or removes it.
#[cfg(feature = "planted")]
pub fn plant(bug: Option<Bug>) {
    PLANTED.set(bug);
}

#[cfg(feature = "planted")]
thread_local! {
    static PLANTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
    static TAKEN: std::cell::Cell<Option<Shortcut>> = const { std::cell::Cell::new(None) };
}
