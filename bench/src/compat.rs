//! The paths that earlier releases offered for items that now live in other modules and crates.

pub use load::floors;
pub use load::floors::{disk, durable_floor, echo, gateway_echo, minimal_client};

pub use crate::report::{goal_bars, html, result, story, table};
pub use crate::run::{forecast, log_watch, smoke, stall, steps, turn, watch};
pub use crate::subjects::{admin, ring, rival, subject};
