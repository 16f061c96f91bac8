//! The command line, and the commands that build on a run.

pub mod check;
pub mod churn;
pub mod cli;
pub mod compare;
pub mod find_max;
mod fleet;
pub mod merge;
#[doc(hidden)]
pub mod run;
#[doc(hidden)]
pub mod series;
#[doc(hidden)]
pub mod sweep;
mod view;
