//! The command line, and the commands that build on a run.

pub mod check;
pub mod churn;
pub mod cli;
pub mod compare;
pub mod find_max;
pub mod merge;
