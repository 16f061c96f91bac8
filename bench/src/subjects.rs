//! The servers that a scenario measures.

pub mod admin;
pub mod ring;
pub mod rival;
pub mod subject;
mod valkey;
