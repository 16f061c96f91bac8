//! The engine of a node: one `Core` for each worker thread. It is pure: it uses no sockets, files,
//! clocks or threads. Inputs come from `runtime`, or from the simulator; effects leave as `Output`.

#![warn(missing_docs)]

pub mod broker;
pub mod clock;
mod compat;
pub mod core;
#[cfg(test)]
mod core_tests;
pub mod counters;
mod dispatch;
mod gateway;
pub mod latency;
pub mod levels;
pub mod mail;
#[cfg(test)]
mod mail_tests;
pub mod operators;
mod outbox;
pub mod output;
pub mod owner;
pub mod peers;
pub mod request;
pub mod roster;
pub mod scan;
mod sweep;
#[cfg(test)]
mod testnet;
pub mod values;

pub use compat::*;
