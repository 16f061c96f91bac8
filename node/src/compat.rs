//! The paths that earlier releases offered for items that now live in other crates.

pub use ::data::backup;
pub use engine;
pub use files::{ca, config, exit, random, signed, trust, utc, whole_file};

/// The data folder of a node: its manifest, the segments of its logs, and rewriting them.
pub mod data {
    pub use data::{
        distrust, export, folder, keys, manifest, peers, rebuild, rewrite, segments, set_aside,
    };
}

/// The runtime around the engine: threads, sockets, clocks, files and the program's log.
pub mod runtime {
    pub use runtime::{
        OwnHosts, ReadConfig, ServeError, check_io_uring, mailbox, nodes_behind, page, serve,
        stored_line,
    };
}
