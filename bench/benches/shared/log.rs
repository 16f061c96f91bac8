//! The settings of the log, for the benches of one shard.

use storage::wal::settings::{LogConfig, SyncPolicy};

pub(crate) const NODE: u64 = 7;

pub(crate) fn log_config() -> LogConfig {
    LogConfig {
        node: NODE,
        shard: 0,
        segment_bytes: 32 << 20,
        sync: SyncPolicy::Always,
        space_percent: 200,
        seed: 0x5eed,
    }
}
