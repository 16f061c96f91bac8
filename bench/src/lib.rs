//! The benchmark harness: starts real processes, lets them take turns under load, computes ratios
//! and stores results.
//!
//! It knows the node only as a program with a command line, and the load generator only by the
//! schema of its report. `process` starts all processes, with the harness of the tests. Pure files
//! (`stats`, `ratio`, `verdict`, `measure`) compute the figures, and `result` writes them.

#![forbid(unsafe_code)]

pub mod binaries;
pub mod deadline;
pub mod flood;
pub mod floors;
pub mod generator;
pub mod measure;
pub mod process;
pub mod ratio;
pub mod report;
pub mod run;
pub mod scenario;
pub mod subjects;
mod valkey_benchmark;
pub mod verdict;

// The released paths of these modules.
pub use floors::{disk, durable_floor, echo, gateway_echo, minimal_client};
pub use report::{goal_bars, html, result, story, table};
pub use run::{forecast, log_watch, smoke, stall, steps, turn, watch};
pub use subjects::{admin, ring, rival, subject};
