//! Released items that the product no longer uses.

use crate::planted::Bug;
use crate::server_tls::Session;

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
