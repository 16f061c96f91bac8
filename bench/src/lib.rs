//! The benchmark harness: starts real processes, lets them take turns under load, computes ratios
//! and stores results.
//!
//! It knows the node only as a program with a command line, and the load generator only by the
//! schema of its report. `process` starts all processes, with the harness of the tests. Pure files
//! (`stats`, `ratio`, `verdict`, `measure`) compute the figures, and `result` writes them.

#![forbid(unsafe_code)]

pub mod admin;
pub mod binaries;
pub mod deadline;
pub mod disk;
pub mod durable_floor;
pub mod echo;
pub mod flood;
mod floor_log;
pub mod forecast;
pub mod gateway_echo;
pub mod generator;
pub mod goal_bars;
pub mod html;
pub mod log_watch;
pub mod measure;
pub mod minimal_client;
pub mod process;
pub mod ratio;
pub mod report;
pub mod result;
pub mod ring;
pub mod rival;
pub mod run;
pub mod scenario;
pub mod smoke;
pub mod stall;
pub mod steps;
pub mod story;
pub mod subject;
pub mod table;
pub mod turn;
pub mod verdict;
pub mod watch;
