//! The protocols that clients speak to this node.

mod answer_bytes;
mod answers;
mod backlog;
mod batch;
mod connection;
pub(crate) mod connections;
mod dht;
mod group;
pub(crate) mod moves;
mod ordered;
pub(crate) mod resp;
pub(crate) mod session;
mod stream;
pub(crate) mod ticket;
mod users;

pub(crate) use answers::Answered;
mod asks;
pub(crate) mod meter;
pub(crate) mod subscribers;
