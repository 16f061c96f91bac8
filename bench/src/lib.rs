//! The benchmark harness: starts real processes, lets them take turns under load, computes ratios
//! and stores results.
//!
//! It knows the node only as a program with a command line, and the load generator only by the
//! schema of its report. `process` starts all processes, with the harness of the tests. Pure files
//! (`stats`, `ratio`, `verdict`, `measure`) compute the figures, and `result` writes them.
//!
//! Code that runs for each request is in `chordite-load`.

#![forbid(unsafe_code)]

pub mod binaries;
mod compat;
pub mod deadline;
pub mod flood;
pub mod generator;
pub mod measure;
pub mod process;
pub mod ratio;
pub mod report;
pub mod run;
#[doc(hidden)]
pub mod runner;
pub mod scenario;
pub mod subjects;
mod valkey_benchmark;
pub mod verdict;

pub use compat::*;
