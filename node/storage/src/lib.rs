//! The records of one shard: in memory, and in a write-ahead log.
//!
//! A [`store::Store`] holds the records in memory, and [`wal`] has the formats and the state machines
//! of the log. A [`shard::Shard`] joins them: it appends a record to the log, and makes it visible to
//! reads when the log has committed it. The caller chooses the versions, and the higher one wins.
//!
//! The crate is pure. A shard gets the time as an argument, and returns its disk operations as
//! *jobs*. The node carries them out on files, and this example in memory:
//!
//! ```
//! use proto::{key::Key, time::Now, version::Version};
//! use storage::shard::{Shard, ShardConfig};
//! use storage::store::record::Record;
//! use storage::wal::memory_disk::MemoryDisk;
//! use storage::wal::settings::{LogConfig, SEGMENT_BYTES_MIN, SyncPolicy};
//!
//! let config = ShardConfig { memory_max: 1 << 20, tombstone_age_ms: 60_000, seed: 1 };
//! let (segment_bytes, sync) = (SEGMENT_BYTES_MIN, SyncPolicy::Always);
//! let log = LogConfig { node: 7, shard: 0, segment_bytes, sync, space_percent: 200, seed: 2 };
//! let (key, now, mut disk) = (Key::from_name("colour"), Now::default(), MemoryDisk::default());
//! let run_jobs = |shard: &mut Shard, disk: &mut MemoryDisk| {
//!     while let Some(job) = shard.poll_job(now) {
//!         shard.handle_disk(disk.carry_out(job), now);
//!     }
//! };
//! let get = |shard: &Shard| Some(shard.read(shard.prepare(&key), &key, now)?.value.to_vec());
//!
//! let mut shard = Shard::with_log(config, log, None, &disk.files());
//! run_jobs(&mut shard, &mut disk);
//! shard.apply(&Record::new(key, Version { stamp: 1, source: 7 }, 0, b"blue"), None, now)?;
//! assert_eq!(get(&shard), None, "the write is not on the disk yet");
//! run_jobs(&mut shard, &mut disk);
//! assert_eq!(get(&shard).unwrap(), b"blue");
//!
//! // After a crash, a new shard recovers the value from the log.
//! let mut shard = Shard::with_log(config, log, None, &disk.files());
//! run_jobs(&mut shard, &mut disk);
//! assert_eq!(get(&shard).unwrap(), b"blue");
//! # Ok::<(), storage::shard::WriteError>(())
//! ```

pub mod patched;
pub mod pool;
pub mod rewind;
pub mod shard;
pub mod slice;
pub mod store;
pub mod wal;

/// A value that needs no allocation if it is as short as most counters.
pub type ShortValue = smallvec::SmallVec<[u8; 16]>;

/// The quick tier does not optimise unit tests, so its sweeps take one of so many cases. The long tier takes all.
#[cfg(test)]
const SWEEP_STEP: u32 = if cfg!(debug_assertions) { 5 } else { 1 };
