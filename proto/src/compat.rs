//! Released items that the product no longer uses.

use crate::key::Key;
use crate::planted::Bug;
use crate::server_tls::Session;
use crate::slot::Slot;

impl Bug {
    /// The bugs of the first release. The other lists have the later ones too.
    pub const ALL: [Self; 15] = [
        Self::AckBeforeSync,
        Self::ShortWriteIgnored,
        Self::NoFolderSync,
        Self::CutAtFirstBad,
        Self::ChecksumWithoutLength,
        Self::NoSalt,
        Self::SyncRetried,
        Self::TombstoneDropped,
        Self::TombstoneOvertaken,
        Self::TtlFromRestart,
        Self::TimeoutIsFailure,
        Self::NumberReused,
        Self::DeadPredecessor,
        Self::UnorderedList,
        Self::HopLoop,
    ];
}

impl Session {
    /// Encrypts `plaintext`, and appends the result to `out`.
    pub fn send(&mut self, plaintext: &[u8], out: &mut Vec<u8>) {
        self.seal(plaintext);
        self.transmit(out);
    }
}

impl Key {
    /// The key of the flush tombstone of a slot and a database.
    #[must_use]
    pub fn flush_mark(slot: Slot, database: u8) -> Self {
        Self::flush_tombstone(slot, database)
    }
}

/// Terms, memberships and hard states.
pub mod mark {
    pub use crate::membership::{GROUP_HOSTS_MAX, Mark, Standing, Term};
}
