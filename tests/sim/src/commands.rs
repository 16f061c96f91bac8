//! The subcommands of `sim`, one file each: `seed` and `many` run whole nodes under faults,
//! `failover` does so at the scale of a deployed ring, `changes` counts the work of such a ring,
//! `planted` counts the seeds until planted bugs are found, `model` explores small rings
//! exhaustively, `papers` and `churn` measure large rings, and `hops` and `replay` predict the
//! lookups of a given ring.

mod changes;
mod churn;
mod copies;
mod failover;
mod hops;
mod many;
mod model;
mod papers;
#[cfg(feature = "planted")]
mod planted;
mod replay;
mod seed;

use std::path::PathBuf;

use clap::{CommandFactory as _, Parser, Subcommand};

/// Simulations of production nodes and rings.
#[derive(Debug, Parser)]
#[command(name = "sim", version)]
pub struct Sim {
    #[command(subcommand)]
    what: What,
}

#[derive(Debug, Subcommand)]
enum What {
    /// Run one seed and show what happens.
    Seed(seed::Seed),
    /// Run many seeds and count what happened.
    Many(many::Many),
    /// Let hosts come and go in rings of full scale, and show what clients notice.
    Failover(failover::Failover),
    /// Count the work of a founding, of a kill with its return, and of restarts.
    Changes(changes::Changes),
    /// Count the seeds until each planted bug is found.
    #[cfg(feature = "planted")]
    Planted(planted::Planted),
    /// Explore every interleaving of small rings.
    Model(model::Model),
    /// Reproduce the tables of the Chord papers.
    Papers(papers::Papers),
    /// Measure lookups under churn, beyond what the papers measured.
    Churn(churn::Churn),
    /// Compare Chord and Kademlia, on live and on simulated nodes.
    Overlays(crate::overlays::Overlays),
    /// Explore how hosts keep the copies of one slot.
    Copies(copies::Copies),
    /// Predict the hops of lookups in a given ring.
    Hops(hops::Hops),
    /// Repeat a run of `loadgen churn`, and count the hops.
    Replay(replay::Replay),
    /// Write the manual pages into a folder.
    Man {
        /// The folder; it must exist.
        out: PathBuf,
    },
}

impl Sim {
    /// Runs the subcommand. Fails when a property that must hold does not.
    pub fn run(self) -> anyhow::Result<()> {
        match self.what {
            What::Seed(seed) => seed.run(),
            What::Many(many) => many.run(),
            What::Failover(failover) => failover.run(),
            What::Changes(changes) => changes.run(),
            #[cfg(feature = "planted")]
            What::Planted(planted) => planted.run(),
            What::Model(model) => model.run(),
            What::Papers(papers) => papers.run(),
            What::Copies(copies) => copies.run(),
            What::Churn(churn) => churn.run(),
            What::Overlays(overlays) => overlays.run(),
            What::Hops(hops) => hops.run(),
            What::Replay(replay) => replay.run(),
            What::Man { out } => Ok(clap_mangen::generate_to(Self::command(), out)?),
        }
    }
}
