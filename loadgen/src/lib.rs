//! A load generator that measures latency and hop counts of a live ring. The report says when the
//! generator itself limited the run.
//!
//! The generator knows the node only through `proto`: the DHT API codec, the TLS link and the ids.
//! [`run::run`] executes a [`plan::Plan`] and returns a [`report::Summary`] with its histogram.

mod alarm;
pub mod bottleneck;
pub mod chord_paper;
pub mod churn;
pub mod cli;
pub mod compare;
mod conditions;
mod connection;
mod cpu;
mod dataset;
mod dht;
mod dialect;
mod digest;
mod dispatch;
mod echo;
pub mod find_max;
pub mod folder;
pub mod hgrm;
pub mod hlog;
mod homes;
pub mod html;
mod inserts;
pub mod keyspace;
mod lane;
mod memcached;
pub mod merge;
mod native;
pub mod payload;
pub mod plan;
pub mod plot;
mod progress;
mod quantity;
mod recorder;
pub mod report;
mod resp;
pub mod run;
pub mod schedule;
mod signal;
mod socket;
mod source;
pub mod stats;
pub mod table;
mod timeline;
mod tls;
mod window;
mod worker;
mod workload;
pub mod ycsb;

pub use dialect::SetupError;
