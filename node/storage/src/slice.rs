//! The budget for one slice of background work on records. A machine with more to do reports that its
//! timeout is due, and goes on after the shard has polled its sockets.

/// The work that is left, in short records.
#[derive(Clone, Copy, Debug)]
pub struct Slice(usize);

impl Slice {
    /// About half a millisecond in a large store.
    pub const FULL: Self = Self(1_024);

    /// The timers of slots are several milliseconds apart, so their drops get a longer slice.
    pub const DROP: Self = Self(8_192);

    /// For a page of a scan, a backup or a repair, which only reads.
    pub const WALK: Self = Self(4_096);

    /// A budget for so many short records.
    pub const fn of(records: usize) -> Self {
        Self(records)
    }

    /// Counts the work on a record, of which so many bytes were freed or copied.
    #[inline]
    pub const fn spend(&mut self, bytes: usize) {
        self.0 = self.0.saturating_sub(1 + bytes / BYTES_PER_RECORD);
    }

    /// Counts a step through a large slot, which may have passed only records that a flush has hidden.
    pub const fn spend_step(&mut self) {
        self.0 = self.0.saturating_sub(STEP_RECORDS);
    }

    /// The number of short records that are left.
    pub const fn records(self) -> usize {
        self.0
    }

    /// Whether further work has to wait for the next slice.
    #[inline]
    pub const fn is_spent(self) -> bool {
        self.0 == 0
    }
}

/// To return so many bytes to the system takes about as long as to remove a short record.
const BYTES_PER_RECORD: usize = 8 * 1024;
const STEP_RECORDS: usize = 256;
