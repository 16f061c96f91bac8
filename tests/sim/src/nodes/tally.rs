//! How often each kind of fault took effect. A partition counts once for every pair of hosts that
//! it cuts, and every broken link counts. Joins are not faults: `coverage` counts them.

use std::ops::AddAssign;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum FaultKind {
    /// A message took much longer than usual.
    SlowMessage,
    /// A link broke, and messages in transit may have been lost.
    LinkBroken,
    /// A host refused a connection although its node serves.
    DialRefused,
    /// Messages in both directions between two hosts were held back.
    Partition,
    /// Messages in one direction were held back.
    OneWayPartition,
    /// A message was held back by a partition or because the other host had no power.
    HeldMessage,
    /// A request of the ring protocol arrived twice.
    Duplicate,
    /// A message overtook an earlier one between the same hosts.
    Reordered,
    /// A process or one of its threads was paused for a while (SIGSTOP).
    Pause,
    /// The clocks of a host stood still during such a pause.
    Freeze,
    /// A shard did not get the CPU for a while.
    Stall,
    /// A process was killed (SIGKILL).
    Kill,
    /// A host lost its power.
    PowerCut,
    /// The disks of a host were replaced by empty ones.
    Wipe,
    /// A node left gracefully.
    Leave,
    /// A node that had been down started again.
    Restart,
    /// A write that was not durable was torn by a power cut.
    TornWrite,
    /// A write that was not durable was lost by a power cut.
    LostWrite,
    /// A disk wrote less than it was asked to.
    ShortWrite,
    /// A disk operation failed.
    DiskError,
    /// A disk operation was interrupted and had to be retried.
    DiskInterrupted,
    /// A disk was full.
    DiskFull,
    /// A bit on a disk was flipped.
    BitFlip,
    /// A read returned a wrong bit.
    FlippedRead,
    /// A disk operation took much longer than usual.
    SlowDisk,
    /// A disk operation did not complete, because the disk was stuck.
    StuckDisk,
    /// A wall clock was set within the allowed skew.
    SkewWithin,
    /// A wall clock was set beyond the allowed skew.
    SkewBeyond,
    /// A wall clock was set back.
    ClockBack,
    /// A message between two shards of a node was slow.
    SlowMail,
    /// A message between two shards overtook an earlier one from a third shard.
    ReorderedMail,
    /// A host could not dial another one, which could dial it.
    OneWayLink,
    /// A host had no room for more records.
    MemoryFull,
    /// All nodes ended, and started again.
    RingRestart,
}

impl FaultKind {
    /// All kinds, in the order of their declaration.
    pub const ALL: [Self; 34] = [
        Self::SlowMessage,
        Self::LinkBroken,
        Self::DialRefused,
        Self::Partition,
        Self::OneWayPartition,
        Self::HeldMessage,
        Self::Duplicate,
        Self::Reordered,
        Self::Pause,
        Self::Freeze,
        Self::Stall,
        Self::Kill,
        Self::PowerCut,
        Self::Wipe,
        Self::Leave,
        Self::Restart,
        Self::TornWrite,
        Self::LostWrite,
        Self::ShortWrite,
        Self::DiskError,
        Self::DiskInterrupted,
        Self::DiskFull,
        Self::BitFlip,
        Self::FlippedRead,
        Self::SlowDisk,
        Self::StuckDisk,
        Self::SkewWithin,
        Self::SkewBeyond,
        Self::ClockBack,
        Self::SlowMail,
        Self::ReorderedMail,
        Self::OneWayLink,
        Self::MemoryFull,
        Self::RingRestart,
    ];
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tally([u64; FaultKind::ALL.len()]);

impl Default for Tally {
    fn default() -> Self {
        Self([0; FaultKind::ALL.len()])
    }
}

impl Tally {
    pub(super) const fn count(&mut self, kind: FaultKind) {
        self.0[kind as usize] += 1;
    }

    /// The number of faults of all kinds together.
    #[must_use]
    pub fn total(&self) -> u64 {
        self.0.iter().sum()
    }

    #[must_use]
    pub const fn of(&self, kind: FaultKind) -> u64 {
        self.0[kind as usize]
    }
}

impl AddAssign for Tally {
    fn add_assign(&mut self, other: Self) {
        for (sum, more) in self.0.iter_mut().zip(other.0) {
            *sum += more;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_kind_has_its_own_count() {
        for (number, kind) in FaultKind::ALL.into_iter().enumerate() {
            assert_eq!(kind as usize, number);
        }
        let mut tally = Tally::default();
        tally.count(FaultKind::Kill);
        tally += tally;
        assert_eq!(
            (tally.of(FaultKind::Kill), tally.of(FaultKind::Wipe)),
            (2, 0)
        );
    }
}
