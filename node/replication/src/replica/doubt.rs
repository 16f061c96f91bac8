//! The report of the slots in doubt.

use std::collections::BTreeSet;

use proto::peer::NodeName;

/// The slots of a core that need an operator's attention.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DoubtReport {
    /// Slots of which this host cannot tell whether it has all records.
    pub in_doubt: u64,
    /// The hosts that these slots wait for. It is empty if no host in reach knows their groups.
    pub awaited: BTreeSet<NodeName>,
    /// Slots that another host serves, because this one has no room for them.
    pub without_room: u64,
    /// Slots that became known after `doubt_wait` since the start. They may have old values.
    pub presumed: u64,
    /// Slots whose loss was accepted since the start, by an operator or by `give_up_after`.
    pub given_up: u64,
}
