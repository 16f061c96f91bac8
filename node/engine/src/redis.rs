//! The commands of Redis on keys. A gateway turns a simple command into one request. It sends all
//! others, and transactions, to the owner as a [`program::Program`]. That runs against a view of
//! one slot, and its writes are applied together afterwards.

pub(crate) mod abort;
pub mod args;
mod bits;
pub(crate) mod budget;
pub mod bulks;
mod call;
pub(crate) mod change;
pub(crate) mod collection;
mod hashes;
pub(crate) mod item;
mod keys;
mod listing;
mod lists;
pub mod lua;
mod members;
pub(crate) mod outcome;
pub mod packed;
pub mod program;
mod ranges;
pub mod reply;
pub(crate) mod runner;
mod scores;
mod set_algebra;
mod sets;
pub mod simple;
mod sorted_sets;
mod strings;
pub mod table;
pub(crate) mod view;
