//! Released names of items that have other names now.

/// The log entries that hold hard states.
pub mod standing {
    pub use crate::wal::hard_state::{
        EncodedHardState as EncodedStanding, HARD_STATE_COPIES as STANDING_COPIES,
        HardStateEntry as StandingEntry,
    };
}
