//! The scripts of a node's clients. All cores share them, and each core has copies of those that it
//! uses, so that a call takes no lock and writes no memory that other cores read.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

/// The hash and the source.
pub(super) type Script = (String, Arc<[u8]>);

/// The command that has brought a script. Generated scripts of EVAL do not displace those of SCRIPT LOAD.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    Load,
    Eval,
}

/// One core's copies.
#[derive(Default)]
pub(crate) struct Scripts {
    copies: Cache,
    /// The value of [`REMOVALS`] since which they were made.
    removals: u64,
}

/// It is emptied when it is full. Clients load a script again after NOSCRIPT.
#[derive(Default)]
struct Cache {
    sources: BTreeMap<String, Arc<[u8]>>,
    bytes: usize,
}

impl Scripts {
    pub(super) fn find(&mut self, hash: &[u8]) -> Option<Script> {
        let removals = REMOVALS.load(Ordering::Acquire);
        if std::mem::replace(&mut self.removals, removals) != removals {
            self.copies = Cache::EMPTY;
        }
        let hash = str::from_utf8(hash).ok()?.to_ascii_lowercase();
        if let Some(source) = self.copies.sources.get(&hash) {
            return Some((hash, Arc::clone(source)));
        }
        let shared = get(&hash, Origin::Load).or_else(|| get(&hash, Origin::Eval))?;
        let source = Arc::<[u8]>::from(&*shared);
        self.copies.insert(&hash, &source, COPIES_BYTES_MAX);
        Some((hash, source))
    }
}

impl Cache {
    const EMPTY: Self = Self {
        sources: BTreeMap::new(),
        bytes: 0,
    };

    /// Returns whether the other scripts were removed.
    fn insert(&mut self, hash: &str, source: &Arc<[u8]>, bytes_max: usize) -> bool {
        let is_full = self.bytes > bytes_max;
        if is_full {
            *self = Self::EMPTY;
        }
        self.bytes += source.len() + ENTRY_BYTES;
        self.sources.insert(hash.to_owned(), Arc::clone(source));
        is_full
    }
}

pub(super) fn add(hash: String, source: &[u8], origin: Origin) -> Script {
    let source = Arc::from(source);
    let mut cache = SHARED[origin as usize]
        .write()
        .unwrap_or_else(PoisonError::into_inner);
    if cache.insert(&hash, &source, SHARED_BYTES_MAX) {
        REMOVALS.fetch_add(1, Ordering::Release);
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
    cache.sources.get(hash).cloned()
}

/// By [`Origin`].
static SHARED: [RwLock<Cache>; 2] = [const { RwLock::new(Cache::EMPTY) }; 2];

/// Counts the times that scripts were removed from [`SHARED`].
static REMOVALS: AtomicU64 = AtomicU64::new(0);

const SHARED_BYTES_MAX: usize = 8 << 20;
const COPIES_BYTES_MAX: usize = 1 << 20;

/// About the memory of an entry besides its source.
const ENTRY_BYTES: usize = 128;
