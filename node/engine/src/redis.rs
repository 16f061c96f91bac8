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
pub(crate) mod fields;
mod hashes;
mod keys;
pub mod lua;
pub(crate) mod outcome;
pub mod program;
pub mod reply;
pub(crate) mod runner;
pub mod simple;
mod strings;
pub mod table;
pub(crate) mod view;
