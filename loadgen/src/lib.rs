//! A load generator that measures latency and hop counts of a live ring. The report says when the
//! generator itself limited the run.
//!
//! The generator knows the node only through `proto`: the DHT API codec, the TLS link and the ids.
//! [`run::run`] executes a [`plan::Plan`] and returns a [`report::Summary`] with its histogram.

pub mod commands;
#[doc(hidden)]
pub mod console;
pub mod driver;
pub mod history;
pub mod judge;
pub mod plan;
mod protocol;
mod quantity;
pub mod report;
pub mod workload;

pub use protocol::dialect::SetupError;

// The released paths of these modules.
pub use commands::{churn, cli, compare, find_max, merge};
pub use driver::run;
pub use report::{bottleneck, chord_paper, folder, hgrm, hlog, html, plot, stats, table};
pub use workload::{keyspace, payload, schedule, ycsb};
