//! The benchmark harness: starts real processes, lets them take turns under load, computes ratios
//! and stores results.
//!
//! It knows the node only as a program with a command line, and the load generator only by the
//! schema of its report. `process` starts all processes, with the harness of the tests. Pure files
//! (`ratio`, `verdict`, `measure`) compute the figures, and `result` writes them.
//!
//! Three modules run while it measures: the `floors` that nodes are compared with, the connections of a
//! `flood`, and the `traffic` that compares a ring with etcd.

#![forbid(unsafe_code)]

pub mod binaries;
mod deadline;
pub mod flood;
pub mod floors;
mod generator;
mod measure;
pub mod process;
pub mod ratio;
pub mod report;
pub mod run;
pub mod runner;
mod scenario;
mod subjects;
mod traffic;
mod valkey_benchmark;
mod verdict;
