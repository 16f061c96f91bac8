//! The records of one shard: in memory, and in a write-ahead log.

#![doc(hidden)]
#![warn(missing_docs)]

pub mod recent;
pub mod rewind;
pub mod shard;
pub mod store;
pub mod wal;

/// A value that needs no allocation if it is as short as most counters.
pub type ShortValue = smallvec::SmallVec<[u8; 16]>;
