//! The serving side of a scan: makes a page of the keys of one shard.
//!
//! A page has whole slots, unless a slot is large. The keys of a large slot are sorted in steps, and
//! kept for the next pages. A scan that enters the slot waits for a new pass over it, so the list has
//! every key that is older than the scan. This holds only while no other host serves the slot.

use std::collections::{BTreeSet, VecDeque, btree_set};
use std::time::Duration;

use proto::key::Key;
use proto::limits::{FRAME_BODY_BYTES_MAX, NAME_BYTES_MAX};
use proto::message::scan::{Listed, Page, Rank, Scan, ScanFilter};
use proto::slot::{SLOTS, Slot};
use proto::time::Now;
use storage::slice::Slice;
use storage::store::Store;
use storage::store::record::Record;

use redis_commands::glob;

#[derive(Debug, Default)]
pub(crate) struct Pager {
    /// The least recently used one comes first.
    sorted: VecDeque<SortedSlot>,
    /// The lists that are being freed. To free a million keys at once would take 50 ms.
    discarded: Vec<btree_set::IntoIter<(Rank, Key)>>,
}

#[derive(Debug)]
struct SortedSlot {
    slot: Slot,
    keys: BTreeSet<(Rank, Key)>,
    /// The key up to which the pass in progress has come.
    after: Option<Key>,
    /// The number of passes that have ended.
    passes: u64,
    kept_until: Duration,
}

/// A page that is being filled.
struct Draft<'a> {
    scan: &'a Scan,
    filter: ScanFilter,
    page: Page,
    wall_ms: u64,
    bytes: usize,
    work: usize,
}

impl Pager {
    /// The answer to `scan`. `serves` tells whether this shard serves a slot.
    pub(crate) fn page(
        &mut self,
        scan: &Scan,
        store: &Store,
        serves: impl Fn(Slot) -> bool,
        now: Now,
    ) -> Page {
        let first = scan.from.slot();
        if !serves(first) {
            return Page::default();
        }
        let page = Page {
            until: scan.until,
            ..Page::default()
        };
        let mut draft = Draft {
            scan,
            filter: ScanFilter::decode(scan.database, scan.kind),
            page,
            wall_ms: now.wall_ms,
            bytes: 0,
            work: 0,
        };
        let slots = (first.number()..SLOTS).map(Slot::new);
        let slots = slots.take_while(|slot| Rank::first(*slot) < scan.until);
        for slot in slots.filter(|slot| serves(*slot)) {
            let tally = store.tally_in(draft.filter.database, slot);
            let to_list = if scan.count == 0 || tally.values == 0 {
                0
            } else if store.flushes.is_purging() {
                store.records_in(slot)
            } else {
                store.tally(slot).values as usize
            };
            let is_large = to_list > SMALL_SLOT_KEYS_MAX
                || to_list * scan.pattern.len() > SMALL_SLOT_PATTERNS_BYTES_MAX;
            // The asking node may drop the end of a page, so only the first slot is worth sorting.
            if to_list > 0 && slot != first && (is_large || draft.is_full()) {
                draft.page.until = Rank::first(slot);
                break;
            }
            draft.page.slots.push((slot, tally));
            if is_large {
                if let Some(next) = self.add_part(slot, &mut draft, store, now) {
                    draft.page.until = next;
                    break;
                }
            } else if to_list > 0 {
                store.walk(slot, now.wall_ms, |record| draft.add(slot, record));
            }
        }
        // Only names that were chosen for their equal ranks can overfill a page. The scan then fails.
        if draft.bytes > PAGE_BYTES_MAX {
            Page::default()
        } else {
            draft.page
        }
    }

    /// Another host may have served some slots.
    pub(crate) fn forget(&mut self) {
        self.discard(|_| true);
    }

    pub(crate) fn forget_slot(&mut self, slot: Slot) {
        self.discard(|sorted| sorted.slot == slot);
    }

    pub(crate) fn handle_timeout(&mut self, now: Now) {
        self.discard(|sorted| sorted.kept_until <= now.mono);
        self.discarded
            .pop_if(|keys| keys.nth(Slice::DROP.records() - 1).is_none());
    }

    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        match self.discarded.is_empty() {
            true => self.sorted.front().map(|sorted| sorted.kept_until),
            false => Some(Duration::ZERO),
        }
    }

    fn discard(&mut self, is_meant: impl Fn(&SortedSlot) -> bool) {
        while let Some(at) = self.sorted.iter().position(&is_meant) {
            self.discard_at(at);
        }
    }

    fn discard_at(&mut self, at: usize) {
        let keys = self.sorted.remove(at).map(|it| it.keys.into_iter());
        self.discarded
            .extend(keys.filter(|it| it.len() > Slice::DROP.records()));
    }

    /// Adds keys of a large slot. Returns the rank of the next one, if any is left.
    fn add_part(
        &mut self,
        slot: Slot,
        draft: &mut Draft<'_>,
        store: &Store,
        now: Now,
    ) -> Option<Rank> {
        // A pass removes no keys that are gone.
        self.discard(|it| it.slot == slot && it.keys.len() > 2 * store.records_in(slot));
        let at = self.sorted.iter().position(|sorted| sorted.slot == slot);
        let mut sorted = at
            .and_then(|at| self.sorted.remove(at))
            .unwrap_or_else(|| SortedSlot {
                slot,
                keys: BTreeSet::new(),
                after: None,
                passes: 0,
                kept_until: now.mono,
            });
        let next = sorted
            .sort_for(draft.scan.from, store)
            .or_else(|| sorted.list(draft, store));
        let (is_needed, newest) = (next.is_some() || sorted.after.is_some(), self.sorted.len());
        sorted.kept_until = now.mono + KEEP_TIME;
        self.sorted.push_back(sorted);
        if !is_needed {
            self.discard_at(newest);
        } else if newest == SORTED_SLOTS_MAX {
            // Passes that displaced each other would never end, so the newest one has to wait.
            let resting = self.sorted.iter().position(|it| it.after.is_none());
            self.discard_at(resting.unwrap_or(newest));
        }
        next
    }
}

impl SortedSlot {
    /// Takes a step of the pass that a scan at `from` waits for. Returns where it has to wait on: one of
    /// the reserved positions, which names the pass.
    fn sort_for(&mut self, mut from: Rank, store: &Store) -> Option<Rank> {
        let first = Rank::first(self.slot);
        let place = |pass: u64| Rank(first.0 + 1 + pass % (Rank::RESERVED - 1));
        if from == first {
            from = place(self.passes + 1 + u64::from(self.after.is_some()));
        }
        let waits =
            |passes| passes == 0 || [1, 2].map(|ahead| place(passes + ahead)).contains(&from);
        let mut slice = Slice::WALK;
        while waits(self.passes) && !slice.is_spent() {
            self.after = store.walk_from(self.slot, self.after, |record| {
                slice.spend(0);
                self.keys.extend(
                    record
                        .value
                        .map(|_| (Rank::of(self.slot, &record.key), record.key)),
                );
            });
            slice.spend_step();
            self.passes += u64::from(self.after.is_none());
        }
        waits(self.passes).then_some(from)
    }

    /// Fills the page. Returns the rank of the next key, if any is left.
    fn list(&self, draft: &mut Draft<'_>, store: &Store) -> Option<Rank> {
        let mut last = None;
        for (rank, key) in self
            .keys
            .range((draft.scan.from, Key::from_bytes([0; _]))..)
        {
            if last.replace(rank) != Some(rank) && draft.is_full() {
                return Some(*rank);
            }
            match store.record(key) {
                Some(record) => draft.add(self.slot, &record),
                None => draft.work += 1,
            }
        }
        None
    }
}

impl Draft<'_> {
    fn add(&mut self, slot: Slot, record: &Record<'_>) {
        let database = self.filter.database;
        let name = record
            .name
            .or_else(|| record.key.name())
            .or_else(|| (record.key == Key::in_database(database, b"")).then_some(b""));
        let (pattern, length) = (&self.scan.pattern, name.map_or(0, <[u8]>::len));
        self.work += 1 + length * pattern.len() / COMPARISONS_PER_WORK;
        if record.shown(self.wall_ms).is_none()
            || record.key.database() != database
            || !record.payload().is_some_and(|it| self.filter.admits(it))
            || name.is_some_and(|name| !glob::matches(pattern, name))
        {
            return;
        }
        let rank = Rank::of(slot, &record.key);
        if rank >= self.scan.from {
            let listed = name.map_or(Listed::Unnamed(record.key), |name| {
                Listed::Name(name.to_vec())
            });
            self.bytes += listed.bytes().len() + ENTRY_BYTES;
            self.page.names.push((rank, listed));
        }
    }

    fn is_full(&self) -> bool {
        self.page.names.len() >= NAMES_MIN.max(self.scan.count as usize)
            || self.bytes >= PAGE_BYTES
            || self.work >= WORK_MAX
    }
}

/// Fewer names are not worth a message.
const NAMES_MIN: usize = 128;
const SMALL_SLOT_KEYS_MAX: usize = 128;
/// A small slot is matched in one go, so it has fewer keys if the pattern is long.
const SMALL_SLOT_PATTERNS_BYTES_MAX: usize = 4_096;
const SORTED_SLOTS_MAX: usize = 16;
const KEEP_TIME: Duration = Duration::from_secs(30);
/// Bounds the time for a page. A record counts as 1, and more with a long name and a long pattern.
const WORK_MAX: usize = Slice::WALK.records();
const COMPARISONS_PER_WORK: usize = 1_024;
/// Bytes of a slot, or of a name besides its text, in a message.
const ENTRY_BYTES: usize = 10;
/// A page with so many bytes of names takes no further slot.
const PAGE_BYTES: usize = 128 * 1024;
const PAGE_BYTES_MAX: usize = PAGE_BYTES + SMALL_SLOT_KEYS_MAX * (NAME_BYTES_MAX + ENTRY_BYTES);

const _: () = assert!(PAGE_BYTES_MAX + SLOTS as usize * ENTRY_BYTES + 1024 < FRAME_BODY_BYTES_MAX);

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proto::version::Version;
    use storage::store::StoreLimits;

    use super::*;

    fn put(store: &mut Store, name: &str) {
        let key = Key::from_name(name);
        let mut record = Record::new(key, Version::default(), 0, b"value");
        record.name = key.is_hashed().then_some(name.as_bytes());
        store.put(&record, Now::default()).unwrap();
    }

    fn page(pager: &mut Pager, store: &Store, from: Rank) -> Page {
        let scan = Scan {
            database: 0,
            kind: Default::default(),
            from,
            until: Rank::END,
            count: 10,
            pattern: b"*".to_vec(),
        };
        pager.page(&scan, store, |_| true, Now::default())
    }

    #[test]
    fn a_large_slot_is_sorted_in_steps_and_later_scans_starve_no_earlier_one() {
        let mut store = Store::new(
            StoreLimits {
                memory_max: 1 << 26,
            },
            1,
        );
        (0..20_000).for_each(|n| put(&mut store, &format!("{{tag}}{n}")));
        let (mut pager, first) = (Pager::default(), Rank::first(Slot::of_name(b"tag")));
        assert_eq!(page(&mut pager, &store, first).names, []);
        assert!(pager.sorted[0].keys.len() < 10_000);
        // The pass in progress has gone past this key.
        put(&mut store, "{tag}");
        let (mut from, mut found) = (first, 0);
        for turn in 0..1_000 {
            let next = page(&mut pager, &store, from);
            (from, found) = (next.until, found + next.names.len());
            if from == Rank::END {
                break;
            }
            if found == 0 {
                page(&mut pager, &store, first);
                assert!(turn < 10);
            }
        }
        assert_eq!((from, found), (Rank::END, 20_001));
    }

    #[test]
    fn more_scans_of_large_slots_than_are_kept_all_go_on() {
        let mut store = Store::new(
            StoreLimits {
                memory_max: 1 << 26,
            },
            1,
        );
        let mut scans = Vec::new();
        for tag in 0..=SORTED_SLOTS_MAX {
            (0..2 * WORK_MAX).for_each(|n| put(&mut store, &format!("{{{tag}}}{n}")));
            scans.push(Rank::first(Slot::of_name(tag.to_string().as_bytes())));
        }
        let mut pager = Pager::default();
        for _ in 0..10 {
            scans.retain_mut(|from| {
                let page = page(&mut pager, &store, *from);
                *from = page.until;
                page.names.is_empty()
            });
        }
        assert_eq!(scans, []);
    }

    #[test]
    fn a_large_slot_comes_in_pages_and_an_abandoned_scan_hides_no_key() {
        let mut store = Store::new(
            StoreLimits {
                memory_max: 1 << 26,
            },
            1,
        );
        let names: Vec<_> = (0..3_000)
            .map(|n| format!("{{tag}}{n}{}", "x".repeat(n % 60)))
            .collect();
        let mut pager = Pager::default();
        names[..1_000].iter().for_each(|name| put(&mut store, name));
        page(&mut pager, &store, Rank::first(Slot::of_name(b"tag")));
        assert_eq!(pager.sorted.len(), 1);
        names[1_000..].iter().for_each(|name| put(&mut store, name));
        let (mut from, mut found) = (Rank(0), BTreeSet::new());
        while from < Rank::END {
            let page = page(&mut pager, &store, from);
            assert!(page.until > from && page.names.len() < 2 * NAMES_MIN);
            from = page.until;
            for (_, name) in page.names {
                assert!(found.insert(String::from_utf8(name.bytes().to_vec()).unwrap()));
            }
        }
        assert_eq!(found, names.into_iter().collect());
        assert_eq!(pager.poll_timeout(), None);
    }

    #[test]
    fn a_long_list_is_freed_in_slices() {
        let keys =
            (0..3 * Slice::DROP.records() as u64 - 1).map(|it| (Rank(it), Key::from_bytes([0; _])));
        let mut pager = Pager::default();
        pager.sorted.push_back(SortedSlot {
            slot: Slot::new(0),
            keys: keys.collect(),
            after: None,
            passes: 1,
            kept_until: KEEP_TIME,
        });
        pager.forget();
        for _ in 0..3 {
            assert_eq!(pager.poll_timeout(), Some(Duration::ZERO));
            pager.handle_timeout(Now::default());
        }
        assert_eq!(pager.poll_timeout(), None);
    }
}
