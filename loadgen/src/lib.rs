//! A load generator that measures latency and hop counts of a live ring. The report says when the
//! generator itself limited the run.
//!
//! The generator knows the node only through `proto`: the DHT API codec, the TLS link and the ids.
//! [`run::run`] executes a [`plan::Plan`] and returns a [`report::Summary`] with its histogram.
//!
//! This crate has the [`commands`]. Code that runs for each request is in `chordite-driver`.

pub mod commands;
mod compat;
#[cfg(test)]
mod tests;

pub use compat::*;
