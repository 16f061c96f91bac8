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

/// The counter of a simulated process's generations.
fn generations(first: u64) -> storage::shard::GenerationCounter {
    use std::sync::atomic::{AtomicU64, Ordering};

    let counter = AtomicU64::new(first);
    std::sync::Arc::new(move |added| counter.fetch_add(added, Ordering::SeqCst))
}
