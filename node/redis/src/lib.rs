//! The commands of Redis on keys. A gateway turns a simple command into one request. It sends all
//! others, and transactions, to the owner as a [`program::Program`]. That runs against a view of
//! one slot, and its writes are applied together afterwards.

#![doc(hidden)]
#![warn(missing_docs)]

pub mod abort;
pub mod args;
mod bits;
pub mod budget;
pub mod bulks;
mod call;
pub mod change;
pub(crate) mod collection;
mod compat;
pub mod glob;
mod hashes;
pub(crate) mod item;
mod keys;
mod listing;
mod lists;
pub mod lua;
mod members;
pub mod outcome;
pub mod packed;
pub mod program;
mod ranges;
pub mod reply;
pub mod runner;
mod scores;
mod set_algebra;
mod sets;
pub mod simple;
mod sorted_sets;
mod strings;
pub mod table;
pub mod view;
