//! The settings for slots in doubt, and the report of such slots.

use std::collections::BTreeSet;
use std::time::Duration;

use proto::peer::NodeName;

/// The settings that decide when a slot is known.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct DoubtRules {
    /// The time in doubt after which half of a group is enough. `None` means never.
    pub doubt_wait: Option<Duration>,
    /// The time in doubt after which the hosts in reach are enough. `None` means never.
    pub give_up_after: Option<Duration>,
    /// Whether a slot needs more than half of its group (`minority = refuse`).
    pub needs_majority: bool,
}

impl DoubtRules {
    /// The defaults of a node with or without a data folder.
    #[must_use]
    pub fn standard(has_log: bool) -> Self {
        Self {
            doubt_wait: Some(Duration::from_secs(60)),
            give_up_after: (!has_log).then_some(Duration::ZERO),
            needs_majority: false,
        }
    }
}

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
