//! Checks the order of the records in a log. An older record behind a newer one of its key does no
//! harm at first. But compaction begins with the oldest segment, and once the newer record has
//! ended and is gone, a restart brings the older one back.

use std::collections::HashMap;

use proto::key::Key;
use proto::version::Version;
use storage::store::record::{Record, is_expired};
use storage::wal::entry::Entry;
use storage::wal::recovery::{Recovery, RecoveryConfig};

use crate::disk::DiskImage;

/// Reads a log as a starting node would. Fails if a record is behind a newer one of its key that
/// had not ended by `latest_ms`.
pub(super) fn check_order(
    image: &DiskImage,
    config: RecoveryConfig,
    latest_ms: u64,
) -> Result<(), String> {
    let mut newest = Newest::default();
    let mut checked = Ok(());
    let mut recovery = Recovery::new(config, &image.files());
    while let Some(job) = recovery.poll_job() {
        recovery.handle_disk(image.read(job), |entry| {
            match entry {
                Entry::Record(record) if checked.is_ok() => {
                    checked = newest.take(record, latest_ms);
                }
                Entry::DroppedSlot(slot) => newest.0.retain(|key, _| key.slot() != *slot),
                Entry::Record(_) | Entry::Commit(_) | Entry::HardState(_) => {}
            }
            Ok(())
        });
    }
    match recovery.poll_outcome() {
        Some(Ok(_)) => checked,
        Some(Err(error)) => Err(error.to_string()),
        None => Err("the recovery of the log does not end".to_owned()),
    }
}

/// The newest version of each key so far, with the end of that record.
#[derive(Default)]
struct Newest(HashMap<Key, (Version, u64)>);

impl Newest {
    fn take(&mut self, record: &Record<'_>, latest_ms: u64) -> Result<(), String> {
        let last = self.0.get(&record.key).copied();
        let (newest, end_ms) = last.unwrap_or_default();
        if record.version < newest && !is_expired(end_ms, latest_ms) {
            let (key, version) = (record.key, record.version);
            return Err(format!("{key:?} has {version} behind {newest}"));
        }
        self.0.insert(record.key, (record.version, record.end_ms));
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(stamp: u64, end_ms: u64) -> Record<'static> {
        let version = Version { stamp, source: 1 };
        Record::tombstone(Key::from_bytes([7; 32]), version, end_ms)
    }

    #[test]
    fn an_older_record_follows_only_one_that_has_ended() {
        let take = |records: &[(u64, u64)], latest_ms| {
            let mut newest = Newest::default();
            let mut records = records.iter();
            records.try_for_each(|(stamp, end_ms)| newest.take(&record(*stamp, *end_ms), latest_ms))
        };
        assert_eq!(take(&[(1, 50), (1, 50), (2, 60)], 10), Ok(()));
        assert!(take(&[(2, 60), (1, 50)], 59).is_err());
        assert_eq!(take(&[(2, 60), (1, 90)], 60), Ok(()));
    }
}
