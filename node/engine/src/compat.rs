//! The paths that earlier releases offered for items that now live elsewhere. No other module
//! imports this one.

pub use redis_commands::glob;
pub use storage::{rewind, shard, store, wal};

/// The commands of Redis on keys.
pub mod redis {
    pub use redis_commands::{args, bulks, lua, packed, program, reply, simple, table};
}

pub use replication::replica;
