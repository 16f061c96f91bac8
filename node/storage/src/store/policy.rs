//! The values that a full node may evict.

use proto::features;

/// The setting `eviction`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum Eviction {
    /// None: writes are refused.
    #[default]
    None,
    /// The least recently used ones.
    AllKeysLru,
    /// The same among those with an expiry.
    VolatileLru,
    /// Those that expire first.
    VolatileTtl,
}

impl Eviction {
    /// All policies.
    pub const ALL: [Self; 4] = [
        Self::None,
        Self::AllKeysLru,
        Self::VolatileLru,
        Self::VolatileTtl,
    ];
    /// Their names.
    pub const WORDS: &[&str] = &["none", "allkeys-lru", "volatile-lru", "volatile-ttl"];

    /// The name in Redis.
    #[must_use]
    pub const fn redis_name(self) -> &'static str {
        match self {
            Self::None => "noeviction",
            _ => Self::WORDS[self as usize],
        }
    }

    /// The bits of `Hello::features` of a node with this policy.
    #[must_use]
    pub const fn features(self) -> u64 {
        (self as u64) << features::EVICTION_SHIFT
    }

    /// The name of the policy of a node with these features.
    #[must_use]
    pub const fn word_of(features: u64) -> &'static str {
        Self::WORDS[(features >> features::EVICTION_SHIFT) as usize % Self::WORDS.len()]
    }

    pub const fn may_evict(self, expiry_ms: u64) -> bool {
        match self {
            Self::None => false,
            Self::AllKeysLru => true,
            Self::VolatileLru | Self::VolatileTtl => expiry_ms != 0,
        }
    }
}

const _: () = assert!(Eviction::WORDS.len() == 1 << 2, "a policy has two bits");
const _: () = assert!(features::evicts_all_keys(Eviction::AllKeysLru.features()));
