//! The paths that earlier releases offered for items that now live elsewhere. Only other
//! modules of this name import it.

/// The format levels of a node and its peers.
pub mod levels {
    pub use crate::cluster::format_levels::{FormatLevels as Levels, Obstacle, TooOld};
}

pub mod mail;
pub mod output;
mod owner;

pub use crate::cluster::{clock, peers, roster};
pub use redis_commands::glob;
pub use storage::{rewind, shard, store, wal};

/// The commands of Redis on keys.
pub mod redis {
    pub use redis_commands::{args, bulks, lua, packed, program, reply, simple, table};
}

/// The copies of slots on other hosts.
pub mod replica {
    pub use proto::doubt::DoubtRules;
    pub use replication::{
        Copies, CopiesReport, DoubtReport, Effect, Placement, Placement as Places, Replica,
        ReplicaConfig, ReplicaOutput, SlotState, SlotState as Share, choose_hosts,
    };

    /// Turns records into the form in which they travel between hosts, and back.
    pub mod message {
        pub use storage::store::copied::{copy_of, entry_of, record_of};
    }
}
