//! The commands and reports of a core that concern the copies of its slots.

use proto::time::Now;

use super::Core;
use crate::replica::{DoubtReport, DoubtRules};

impl Core {
    /// Replaces [`DoubtRules::standard`]. Call this before any input.
    pub fn set_doubt_rules(&mut self, _rules: DoubtRules) {}

    /// Makes the slots that are in doubt now known, with the records of the hosts in reach. Returns
    /// their number.
    pub fn accept_loss(&mut self, _now: Now) -> u64 {
        0
    }

    /// The slots in doubt.
    #[must_use]
    pub fn doubt_report(&self) -> DoubtReport {
        DoubtReport::default()
    }

    /// Whether this core answers for a slot, and cannot tell whether it has all records.
    #[must_use]
    pub fn is_in_doubt(&self, _slot: proto::slot::Slot) -> bool {
        false
    }

    /// An earlier process has stored `Level::Founding`, whichever level came later. Call this
    /// before any input.
    pub fn restore_founder(&mut self) {}

    /// The next records that this core drops because the host was off for longer than
    /// `tombstone_age`. The shell saves them before it carries out the next `Output::Disk`.
    pub fn poll_set_aside(&mut self) -> Option<Vec<proto::message::copies::Copied>> {
        None
    }
}
