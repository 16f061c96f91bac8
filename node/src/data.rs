//! The data folder of a node: its manifest, the segments of its logs, and rewriting them.

pub(crate) mod files;
pub mod folder;
pub mod keys;
pub mod manifest;
pub mod rewrite;
pub mod segments;
pub mod set_aside;
pub(crate) mod watch;
