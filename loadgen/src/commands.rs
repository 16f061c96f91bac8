//! The command line, and the commands that build on a run.

pub(crate) mod check;
pub(crate) mod churn;
pub(crate) mod cli;
pub(crate) mod compare;
pub(crate) mod find_max;
pub(crate) mod fleet;
pub(crate) mod merge;
pub(crate) mod run;
pub(crate) mod series;
pub(crate) mod sweep;
mod view;
