//! Released names of items that have other names now.

use crate::copies::search::{Found, trial_with_memberships};

/// The coverage of a campaign.
pub mod marks {
    pub use crate::nodes::coverage::{Coverage as Marks, RarePath as Mark};
}

/// A random walk in a ring with memberships.
pub fn trial_with_marks(seed: u64) -> Result<(), Found> {
    trial_with_memberships(seed)
}
