//! Faults of a simulated disk, planned by the number of the operation, and lies. Lies test the
//! tests, which must notice a disk that claims what it has not done.

use storage::wal::disk::{DiskErrorKind, DiskOp};

/// A fault of an operation.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Fault {
    /// The operation fails.
    Error(DiskErrorKind),
    /// A write, also one of zeros, is too short and reports its true length. Other operations are
    /// interrupted.
    ShortWrite,
    /// A read returns one wrong bit. Other operations succeed.
    FlippedBit,
}

/// A fault and the operations that have it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct FaultPlan {
    pub fault: Fault,
    /// The first operation that has it, counted from 0 in the order of submission.
    pub from: u64,
    /// The first operation after those that have it.
    pub to: u64,
    /// Whether reads succeed all the same.
    spares_reads: bool,
}

/// A false claim of a disk.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Lie {
    /// One in so many durable writes is not durable.
    DurableWriteLost(u64),
    /// Syncs of files do nothing.
    SyncIgnored,
    /// Syncs of the folder do nothing.
    FolderSyncIgnored,
    /// One in so many writes writes half of its bytes and reports all.
    ShortReportedFull(u64),
}

impl FaultPlan {
    /// Only the operation `from` has the fault.
    #[must_use]
    pub const fn once(fault: Fault, from: u64) -> Self {
        let to = from + 1;
        Self {
            fault,
            from,
            to,
            spares_reads: false,
        }
    }

    /// The operation `from` and all later ones have the fault.
    #[must_use]
    pub const fn for_ever(fault: Fault, from: u64) -> Self {
        let to = u64::MAX;
        Self {
            fault,
            from,
            to,
            spares_reads: false,
        }
    }

    /// The fault of an operation, if it has one.
    pub(super) fn fault(&self, number: u64, op: &DiskOp) -> Option<Fault> {
        let is_spared = self.spares_reads && matches!(op, DiskOp::Read { .. });
        (!is_spared && (self.from..self.to).contains(&number)).then_some(self.fault)
    }
}
