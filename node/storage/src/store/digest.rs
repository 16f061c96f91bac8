//! Digests, with which hosts compare their copies. The digest of several records is the sum of
//! theirs. Hosts of all versions have to compute the same one.

use proto::key::{KEY_BYTES, Key};
use proto::version::Version;
use xxhash_rust::xxh3::xxh3_64;

use super::record::{Record, SlabSlot};

/// The digest of a record: a hash of its key, its version and its end.
#[must_use]
pub fn digest_of(record: &Record<'_>) -> u64 {
    let outline = Outline {
        key: record.key,
        version: record.version,
        end_ms: record.end_ms,
    };
    outline.digest()
}

/// The fields of a record that its digest covers.
#[derive(Clone, Copy)]
pub(super) struct Outline {
    pub(super) key: Key,
    version: Version,
    end_ms: u64,
}

impl Outline {
    #[inline]
    pub(super) fn of(held: SlabSlot<'_>) -> Self {
        Self {
            key: Key::from_bytes(*held.key()),
            version: held.version(),
            end_ms: held.end_ms(),
        }
    }

    pub(super) fn digest(&self) -> u64 {
        let mut bytes = [0; KEY_BYTES + 24];
        let fields = [self.version.stamp, self.version.source, self.end_ms];
        bytes[..KEY_BYTES].copy_from_slice(self.key.as_bytes());
        for (place, field) in bytes[KEY_BYTES..].chunks_mut(8).zip(fields) {
            place.copy_from_slice(&field.to_le_bytes());
        }
        xxh3_64(&bytes)
    }

    /// The last time at which the record has not ended.
    pub(super) const fn last_ms(&self) -> u64 {
        self.end_ms.wrapping_sub(1)
    }
}

/// The digest of some records without the ended ones, and the times between which it stays the same.
#[derive(Clone, Copy)]
pub(super) struct Sum {
    pub(super) digest: u64,
    pub(super) first_ms: u64,
    pub(super) last_ms: u64,
}

impl Sum {
    /// A sum that holds at no time.
    pub(super) const UNKNOWN: Self = Self {
        digest: 0,
        first_ms: u64::MAX,
        last_ms: 0,
    };

    pub(super) const EMPTY: Self = Self {
        digest: 0,
        first_ms: 0,
        last_ms: u64::MAX,
    };

    pub(super) fn add(&mut self, record: &Outline, at_ms: u64) {
        if record.last_ms() < at_ms {
            self.first_ms = self.first_ms.max(record.end_ms);
        } else {
            self.digest = self.digest.wrapping_add(record.digest());
            self.last_ms = self.last_ms.min(record.last_ms());
        }
    }

    pub(super) fn holds_at(&self, at_ms: u64) -> bool {
        (self.first_ms..=self.last_ms).contains(&at_ms)
    }
}
