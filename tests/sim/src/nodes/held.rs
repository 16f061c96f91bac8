//! Checks that a node finds in its logs what its stores held when its last process ended.

use std::collections::BTreeMap;

use proto::key::Key;
use proto::message::copies::Copied;
use proto::version::Version;
use storage::store::copied::copy_of;
use storage::store::record::is_expired;
use storage::store::{ScanCursor, Store};

/// The records of a store, tombstones included.
pub(super) type Held = BTreeMap<Key, Copied>;

/// All records of a store.
pub(super) fn held_in(store: &Store) -> Held {
    let mut held = Held::new();
    let mut cursor = Some(ScanCursor::default());
    while let Some(at) = cursor {
        cursor = store.scan(at, 0, |record| {
            held.insert(record.key, copy_of(record));
        });
    }
    held
}

/// The losses that are allowed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Excuse {
    /// The highest reading of the host's clock so far. Records that had ended then may be gone.
    pub(super) latest_ms: u64,
    /// Whether the log answers before it syncs and may have lost the newest writes. The log's own
    /// checks tell that no earlier one is missing.
    pub(super) is_weak: bool,
}

impl Excuse {
    /// Compares the records of one shard before and after a restart. `greatest` is the greatest
    /// version of a key that the host has had and that has not ended. `may_return` tells whether an
    /// older record of a key may be there again, because writes were in progress or were dropped.
    /// `is_hidden` tells whether a write that was in progress may have removed a version. Returns
    /// the number of writes that a weak log has lost.
    pub(super) fn check(
        &self,
        before: &Held,
        after: &Held,
        greatest: impl Fn(&Key) -> Version,
        may_return: impl Fn(&Key) -> bool,
        is_hidden: impl Fn(&Key, Version) -> bool,
    ) -> Result<u64, String> {
        let version = |held: &Held, key: &Key| held.get(key).map(|copied| copied.entry.version);
        let mut lost = 0;
        for (key, copied) in before {
            let (old, new) = (copied.entry.version, version(after, key));
            let has_ended = is_expired(copied.entry.end_ms, self.latest_ms);
            let may_be_gone = copied.value.is_none() || is_hidden(key, old);
            if new >= Some(old) || has_ended || new.is_none() && may_be_gone {
                continue;
            }
            if !self.is_weak {
                return Err(format!(
                    "{key:?} had {old}, and has {new:?} after a restart"
                ));
            }
            lost += 1;
        }
        for (key, copied) in after.iter().filter(|(key, _)| !before.contains_key(*key)) {
            let (new, greatest) = (copied.entry.version, greatest(key));
            if copied.value.is_some() && new < greatest && !self.is_weak && !may_return(key) {
                return Err(format!(
                    "{key:?} has {new} again, which {greatest} replaced"
                ));
            }
        }
        Ok(lost)
    }
}

#[cfg(test)]
mod tests {
    use proto::message::copies::Entry;

    use super::*;

    fn key(tag: u8) -> Key {
        Key::from_bytes([tag; 32])
    }

    fn version(stamp: u64) -> Version {
        Version { stamp, source: 7 }
    }

    /// Records with these versions. A tombstone has an odd tag.
    fn held(records: &[(u8, u64)]) -> Held {
        let record = |&(tag, stamp): &(u8, u64)| {
            let entry = Entry {
                key: key(tag),
                version: version(stamp),
                end_ms: 1_000,
            };
            let copied = Copied {
                kind: Default::default(),
                entry,
                expiry_ms: 1_000,
                value: (tag % 2 == 0).then(Vec::new),
                name: None,
            };
            (key(tag), copied)
        };
        records.iter().map(record).collect()
    }

    fn check(before: &[(u8, u64)], after: &[(u8, u64)], is_weak: bool) -> Result<u64, String> {
        let excuse = Excuse {
            latest_ms: 500,
            is_weak,
        };
        excuse.check(
            &held(before),
            &held(after),
            |_| version(5),
            |key| *key == self::key(8),
            |_, _| false,
        )
    }

    #[test]
    fn a_restart_keeps_every_record_or_has_a_newer_one() {
        assert_eq!(check(&[(2, 3), (4, 4)], &[(2, 3), (4, 9)], false), Ok(0));
        assert_eq!(check(&[(1, 3)], &[], false), Ok(0), "a tombstone may go");
        assert!(check(&[(2, 3)], &[], false).is_err());
        assert!(check(&[(2, 3)], &[(2, 2)], false).is_err());
        assert!(check(&[], &[(2, 4)], false).is_err(), "it was replaced");
        assert_eq!(check(&[], &[(2, 6)], false), Ok(0));
        assert_eq!(check(&[], &[(8, 4)], false), Ok(0), "it was being written");
    }

    #[test]
    fn a_weak_log_may_lose_writes() {
        assert_eq!(check(&[(2, 3), (4, 4)], &[(2, 3)], true), Ok(1));
    }

    #[test]
    fn what_has_ended_may_be_gone() {
        let excuse = Excuse {
            latest_ms: 1_000,
            is_weak: false,
        };
        let before = held(&[(2, 3)]);
        let check = |excuse: Excuse, is_hidden| {
            let greatest = |_: &Key| Version::default();
            excuse.check(&before, &Held::new(), greatest, |_| false, |_, _| is_hidden)
        };
        assert_eq!(check(excuse, false), Ok(0));
        let early = Excuse {
            latest_ms: 999,
            ..excuse
        };
        assert!(check(early, false).is_err());
        assert_eq!(check(early, true), Ok(0), "a newer write has ended");
    }
}
