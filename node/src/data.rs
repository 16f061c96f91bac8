//! The data folder of a node: its manifest, the segments of its logs, and rewriting them.

pub mod distrust;
pub mod export;
pub(crate) mod files;
pub mod folder;
pub mod keys;
pub mod manifest;
pub mod peers;
pub mod rebuild;
pub mod rewrite;
pub mod segments;
pub mod set_aside;
mod standings;
mod survey;
pub(crate) mod watch;
