//! The settings for slots in doubt.

use std::time::Duration;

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
