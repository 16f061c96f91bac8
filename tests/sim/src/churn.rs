//! Lookups under churn: nodes crash and are replaced faster than in the Chord papers. Sessions have
//! a median of an hour, ten minutes or 1.4 minutes. Kademlia gets the same sessions and
//! delays, for comparison.
//!
//! Each node that crashes is replaced at once by a new node with another identity, so the
//! population stays constant. A lookup is *correct* if it ends within its time limit and names the
//! member that owned the position when the answer was given. This is the first live member
//! at or after the position. A
//! lookup does not count if the node that asked crashes first.

pub(crate) mod chapters;
pub mod collapse;
mod figures;
pub(crate) mod ring;
mod sessions;

use std::time::Duration;

pub use figures::{Costs, Figures};
pub use sessions::{Law, Sessions};

use proto::kademlia::KademliaConfig;
use proto::message::LookupMode;

use crate::ring_net::{Notice, Plan};

/// One run under churn.
#[derive(Clone, Copy, PartialEq, Debug)]
pub struct Setting {
    /// How long nodes stay in the ring.
    pub sessions: Sessions,
    /// How the other nodes learn of a crash.
    pub notice: Notice,
    /// Number of nodes, which stays constant.
    pub nodes: u32,
    /// Lookups to count, with retry and without retry each.
    pub lookups: u64,
    pub seed: u64,
    /// Also run Kademlia.
    pub(crate) model: bool,
}

impl Setting {
    /// All measured combinations of median session and distribution, longest sessions first.
    #[must_use]
    pub fn all(nodes: u32, lookups: u64, seed: u64, model: bool) -> Vec<Self> {
        let mut all = Vec::new();
        for minutes in [60.0, 10.0, 1.4] {
            for law in [Law::Exponential, Law::Weibull] {
                let median = Duration::from_secs_f64(minutes * 60.0);
                all.push(Self {
                    sessions: Sessions { median, law },
                    notice: Notice::Keepalive,
                    nodes,
                    lookups,
                    seed,
                    model,
                });
            }
        }
        all
    }

    /// The required share of correct lookups with retry, in percent.
    #[must_use]
    pub fn goal(&self) -> f64 {
        match self.sessions.median.as_secs() {
            3600.. => 99.99,
            600.. => 99.9,
            _ => 99.0,
        }
    }

    /// How many lookups a run makes: the total that `progress` counts up to.
    #[must_use]
    pub const fn steps(&self) -> u64 {
        2 * self.lookups * (1 + self.model as u64)
    }
}

/// The measurements of one setting.
#[derive(Clone, Debug)]
pub struct Row {
    pub setting: Setting,
    /// Production nodes; a failed lookup is retried for up to five seconds.
    retried: Figures,
    /// Production nodes; one attempt per lookup.
    pub single: Figures,
    /// Traffic of a production node.
    pub costs: Costs,
    /// Kademlia; a failed lookup is retried for up to five seconds.
    pub kademlia: Figures,
    /// Kademlia; one attempt per lookup.
    kademlia_single: Figures,
    /// Traffic of a node with Kademlia.
    kademlia_costs: Costs,
}

/// Measures one setting. `progress` gets the number of lookups that have ended since its last call.
pub fn run(setting: Setting, progress: &mut dyn FnMut(u64)) -> Row {
    let mut run = |kademlia| {
        ring::run(
            &setting,
            Plan {
                kademlia,
                retries: vec![true, false],
                ..Plan::production(setting.seed)
            },
            LookupMode::Recursive,
            WARM_UP,
            progress,
        )
    };
    let ([retried, single], costs) = run(None);
    let ([kademlia, kademlia_single], kademlia_costs) = if setting.model {
        run(Some(KademliaConfig::default()))
    } else {
        Default::default()
    };
    Row {
        setting,
        retried,
        single,
        costs,
        kademlia,
        kademlia_single,
        kademlia_costs,
    }
}

/// Lookups started per second, with retry and without retry each.
const LOOKUPS_PER_SECOND: f64 = 100.0;

/// How long the churn runs before lookups are counted.
const WARM_UP: Duration = Duration::from_secs(600);
/// How long a lookup may take.
const PATIENCE: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests;
