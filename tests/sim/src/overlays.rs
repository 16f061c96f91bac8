//! `sim overlays`, which `bench run overlays` starts: Chord and Kademlia under the same delays and
//! churn, on live nodes and in a large simulated ring.

pub mod closest;
mod live;
mod page;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use hdrhistogram::Histogram;
use loadgen::report::{HTML_FILE, Hops};
use proto::kademlia::KademliaConfig;
use proto::message::LookupMode;

use crate::churn::{self, Figures, Law, Sessions, Setting};
use crate::papers::chapter::Chapter;
use crate::papers::report::Report;
use crate::ring_net::{Notice, Plan};

#[derive(Debug, Args)]
pub struct Overlays {
    /// Live nodes
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(6..=100))]
    nodes: u16,
    /// Simulated nodes
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(100..=100_000))]
    simulated: u32,
    /// Seconds of lookups for each way
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(5..=3_600))]
    seconds: u32,
    /// Folder in which the folder of the result is made
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// A way to look up owners.
#[derive(Clone, Copy)]
struct Way {
    name: &'static str,
    routing: &'static str,
    mode: LookupMode,
}

const WAYS: [Way; 4] = [
    Way {
        name: "Chord, recursive",
        routing: "chord",
        mode: LookupMode::Recursive,
    },
    Way {
        name: "Chord, iterative",
        routing: "chord",
        mode: LookupMode::Iterative,
    },
    Way {
        name: "Chord, cached",
        routing: "chord",
        mode: LookupMode::Cached,
    },
    Way {
        name: "Kademlia",
        routing: "kademlia",
        mode: LookupMode::Recursive,
    },
];

/// The lookups of one way.
struct Measured {
    name: &'static str,
    latency_ns: Histogram<u64>,
    hops: Hops,
    right_percent: f64,
    /// Bytes a second that a node sends apart from these lookups.
    upkeep: f64,
    /// For live nodes: the simulator's figures for the same nodes, delays and churn.
    replayed: Option<Figures>,
}

impl Overlays {
    pub fn run(self) -> Result<()> {
        let report = Report::begin(
            "overlays",
            "Chord and Kademlia under the same delays and the same churn.",
        );
        let (live, about) = live::measure(self.nodes, self.seconds)?;
        let simulated = WAYS
            .into_iter()
            .map(|way| self.simulate(way))
            .collect::<Result<Vec<_>>>()?;
        let chapters = [
            page::chapter("live", self.nodes.into(), &about, &live),
            page::chapter("simulated", self.simulated, SIMULATED, &simulated),
            closest::chapter(self.simulated),
        ];
        let folder = report.write(self.out.as_deref(), &chapters)?;
        fs::write(
            folder.join(HTML_FILE),
            page::html(&chapters, &[&live, &simulated, &[]])?,
        )?;
        println!(
            "{}\npage with histograms: {}",
            report.page(&chapters),
            folder.join(HTML_FILE).display()
        );
        let misses: usize = chapters.iter().map(Chapter::misses).sum();
        ensure!(misses == 0, "{misses} goals were missed");
        Ok(())
    }

    fn simulate(&self, way: Way) -> Result<Measured> {
        eprintln!("{} simulated nodes: {}", self.simulated, way.name);
        let sessions = Sessions {
            median: Duration::from_secs(600),
            law: Law::Exponential,
        };
        let setting = Setting {
            sessions,
            notice: Notice::AtOnce,
            nodes: self.simulated,
            lookups: 100 * u64::from(self.seconds),
            seed: 1,
            model: false,
        };
        let plan = Plan {
            kademlia: (way.routing == "kademlia").then(KademliaConfig::default),
            handshakes: 0,
            ..Plan::production(1)
        };
        let ([figures, _], costs) =
            churn::ring::run(&setting, plan, way.mode, closest::SETTLE, &mut |_| {});
        let (mut latency_ns, mut counts) = (Histogram::new(3)?, [0; 256]);
        for (ms, hops) in figures.took.iter().zip(&figures.hops) {
            latency_ns.record(u64::from(*ms).max(1) * 1_000_000)?;
            counts[usize::from(*hops)] += 1;
        }
        Ok(Measured {
            name: way.name,
            latency_ns,
            hops: Hops::of(way.name, &counts, 0, 0).unwrap_or_default(),
            right_percent: figures.correct_percent(),
            upkeep: costs.bytes,
            replayed: None,
        })
    }
}

const SIMULATED: &str = "Default settings with one virtual node: 16 successors, fingers of base 16, k = 20, α = 3. \
    One-way delays are exponential over the pairs, with a mean of 50 ms. New links cost no time, which favours \
    iterative lookups and Kademlia. Nodes are killed and replaced after a median of ten minutes, and their \
    links end at once. The tables are fresh when the churn begins. Few nodes ask twice, so \
    caches stay cold. A right lookup names the true owner within 5 s. Upkeep counts frames, with those of joins.";
