//! The simulator: it drives the production state machines on virtual time, with simulated disks,
//! links and clocks. The command `sim` runs everything that the project proves or measures so.

#![forbid(unsafe_code)]

pub mod churn;
pub mod commands;
pub mod copies;
pub mod disk;
pub mod fuzz;
pub mod log_oracle;
pub mod log_script;
pub mod model;
pub mod nodes;
mod overlays;
pub mod papers;
#[cfg(feature = "planted")]
pub mod planted;
pub mod replay;
pub mod ring_net;
pub mod shard;
pub mod still_ring;
