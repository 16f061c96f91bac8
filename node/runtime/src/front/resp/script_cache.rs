//! The scripts of a node's clients. All shards share them, and each shard has copies of those that it
//! uses, so that a call takes no lock and writes no memory that other shards read.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Once, PoisonError, RwLock};

/// The hash and the source.
pub(super) type Script = (String, Arc<[u8]>);

/// The command that has brought a script. Generated scripts of EVAL do not displace those of SCRIPT LOAD.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Load,
    Eval,
}

/// One shard's copies.
#[derive(Default)]
pub(crate) struct Scripts {
    copies: Cache,
    /// The value of [`REMOVALS`] since which they were made.
    removals: u64,
}

/// When it is full, the sessions that have added most lose their scripts. Clients load a script again after NOSCRIPT.
#[derive(Default)]
struct Cache {
    /// Each source, with the session that has added it.
    sources: BTreeMap<String, (Arc<[u8]>, u64)>,
    bytes: usize,
}

impl Scripts {
    pub(super) fn find(&mut self, hash: &[u8]) -> Option<Script> {
        let removals = REMOVALS.load(Ordering::Acquire);
        if std::mem::replace(&mut self.removals, removals) != removals {
            self.copies = Cache::EMPTY;
        }
        let hash = str::from_utf8(hash).ok()?.to_ascii_lowercase();
        if let Some((source, _)) = self.copies.sources.get(&hash) {
            return Some((hash, Arc::clone(source)));
        }
        let shared = get(&hash, Origin::Load).or_else(|| get(&hash, Origin::Eval))?;
        let source = Arc::<[u8]>::from(&*shared);
        self.copies.insert(&hash, &source, 0, COPIES_BYTES_MAX);
        Some((hash, source))
    }
}

impl Cache {
    const EMPTY: Self = Self {
        sources: BTreeMap::new(),
        bytes: 0,
    };

    /// Returns whether other scripts were removed.
    fn insert(&mut self, hash: &str, source: &Arc<[u8]>, session: u64, bytes_max: usize) -> bool {
        let is_full = self.bytes > bytes_max;
        if is_full {
            self.shrink_to(bytes_max / 2);
        }
        self.bytes += source.len() + ENTRY_BYTES;
        self.sources
            .insert(hash.to_owned(), (Arc::clone(source), session));
        is_full
    }

    fn shrink_to(&mut self, bytes_max: usize) {
        let mut added = BTreeMap::<u64, usize>::new();
        for (source, session) in self.sources.values() {
            *added.entry(*session).or_default() += source.len() + ENTRY_BYTES;
        }
        let mut smallest_first =
            Vec::from_iter(added.iter().map(|(session, bytes)| (*bytes, *session)));
        smallest_first.sort_unstable();
        self.bytes = 0;
        for (bytes, session) in smallest_first {
            if self.bytes + bytes <= bytes_max {
                self.bytes += bytes;
            } else {
                added.remove(&session);
            }
        }
        self.sources
            .retain(|_, (_, session)| added.contains_key(session));
    }
}

pub(super) fn add(hash: String, source: &[u8], origin: Origin, session: u64) -> Script {
    let source = Arc::from(source);
    let mut cache = SHARED[origin as usize]
        .write()
        .unwrap_or_else(PoisonError::into_inner);
    if cache.insert(&hash, &source, session, SHARED_BYTES_MAX) {
        REMOVALS.fetch_add(1, Ordering::Release);
        static TOLD: Once = Once::new();
        TOLD.call_once(|| tracing::warn!("the cache of scripts is full, so the clients that have added most lose theirs: pass values as arguments"));
    }
    (hash, source)
}

pub(super) fn is_loaded(hash: &str) -> bool {
    get(hash, Origin::Load).is_some()
}

pub(super) fn flush() {
    for cache in &SHARED {
        *cache.write().unwrap_or_else(PoisonError::into_inner) = Cache::EMPTY;
    }
    REMOVALS.fetch_add(1, Ordering::Release);
}

fn get(hash: &str, origin: Origin) -> Option<Arc<[u8]>> {
    let cache = SHARED[origin as usize]
        .read()
        .unwrap_or_else(PoisonError::into_inner);
    cache
        .sources
        .get(hash)
        .map(|(source, _)| Arc::clone(source))
}

/// By [`Origin`].
static SHARED: [RwLock<Cache>; 2] = [const { RwLock::new(Cache::EMPTY) }; 2];

/// Counts the times that scripts were removed from [`SHARED`].
static REMOVALS: AtomicU64 = AtomicU64::new(0);

const SHARED_BYTES_MAX: usize = 8 << 20;
const COPIES_BYTES_MAX: usize = 1 << 20;

/// About the memory of an entry besides its source.
const ENTRY_BYTES: usize = 128;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_that_fills_the_cache_loses_only_its_own_scripts() {
        let (mut cache, source) = (Cache::EMPTY, Arc::from([0; 100]));
        cache.insert("modest", &source, 2, 10_000);
        for number in 0..1_000 {
            cache.insert(&number.to_string(), &source, 1, 10_000);
            assert!(cache.bytes <= 10_000 + source.len() + ENTRY_BYTES);
        }
        assert!(cache.sources.contains_key("modest") && !cache.sources.contains_key("0"));
    }
}
