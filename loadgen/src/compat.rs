//! The paths that earlier releases offered for items that now live in other modules and crates.

pub use ::driver::plan;
pub use ::driver::protocol::dialect::SetupError;
pub use ::history::judge;

pub use self::driver::run;
pub use self::report::{bottleneck, chord_paper, folder, hgrm, hlog, html, plot, stats, table};
pub use self::workload::{keyspace, payload, schedule, ycsb};
pub use crate::commands::{churn, cli, compare, find_max, merge};

/// Carries out a plan.
pub mod driver {
    pub mod run {
        pub use driver::run::{Outcome, RunError, run};
    }
}

/// The calls that clients made on a ring, with their times and outcomes.
pub mod history {
    pub use history::{Call, Entry, KEYS, Outcome, State, accounts};
}

/// The schema of `summary.json`, and the reports for people.
pub mod report {
    pub use latency::hlog;
    pub use reporting::*;
}

/// The keys, values and arrivals of requests.
pub mod workload {
    pub use driver::workload::{Mix, keyspace, payload, schedule, ycsb};
}
