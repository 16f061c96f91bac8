//! The stored data of a node: its data folder, and backups.
//!
//! A data folder has a [`manifest`] and the [`segments`] of one log for each shard. [`folder`] locks
//! and opens it. [`rewrite`] gives it another number of shards or another key, and [`rebuild`]
//! replaces a lost manifest. [`export`] reads the records of stopped nodes for a [`backup`].
//!
//! The machines of the log are in `chordite-storage`. This crate carries out their disk jobs with
//! blocking calls. Its loops visit every record, so it is built with optimisation.

pub mod backup;
pub mod distrust;
pub mod encrypted;
pub mod export;
pub mod folder;
pub mod founding;
mod hard_states;
pub mod inspection;
pub mod keys;
pub mod manifest;
pub mod mode;
pub mod peers;
pub mod pool;
pub mod rebuild;
pub mod rewrite;
pub mod segments;
pub mod set_aside;
mod survey;
pub mod watch;
