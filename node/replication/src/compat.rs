//! The entry points of earlier releases, as wrappers of the present ones. No other module imports this
//! one.

use crate::replica::Replica;

impl Replica {
    /// Whether the ring keeps marks.
    #[must_use]
    pub const fn keeps_marks(&self) -> bool {
        self.protocol().logs_marks()
    }

    /// Whether a write needs a majority of its slot's group.
    #[inline]
    #[must_use]
    pub const fn needs_majority(&self) -> bool {
        self.protocol().writes_need_majority()
    }

    /// Whether the answers of a slot that this host serves have to be confirmed.
    #[inline]
    #[must_use]
    pub const fn confirms(&self) -> bool {
        self.protocol().confirms_reads()
    }
}
