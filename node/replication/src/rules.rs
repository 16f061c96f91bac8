//! The rules of replication.

pub(crate) mod choice;
