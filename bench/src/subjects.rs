//! The servers that a scenario measures.

pub mod admin;
pub(crate) mod etcd;
pub(crate) mod login;
pub mod ring;
pub mod rival;
pub mod subject;
pub(crate) mod valkey;
