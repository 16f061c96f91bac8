//! `sim overlays`, which `bench run overlays` starts: Chord and Kademlia under the same delays and
//! churn, on live nodes and in a large simulated ring.

pub(crate) mod closest;
mod live;
mod page;
mod simulated;

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Result, ensure};
use clap::Args;
use latency::Latencies;
use proto::message::LookupMode;
use reporting::{HTML_FILE, Hops};

use crate::churn::Figures;
use crate::papers::chapter::Chapter;
use crate::papers::report::Report;

#[derive(Debug, Args)]
pub(crate) struct Overlays {
    /// Live nodes
    #[arg(long, default_value_t = 32, value_parser = clap::value_parser!(u16).range(6..=100))]
    nodes: u16,
    /// Simulated nodes
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u32).range(100..=100_000))]
    simulated: u32,
    /// Seconds of lookups for each way on live nodes. Simulated ones make 333 lookups for each second
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(5..=3_600))]
    seconds: u32,
    /// Leave out the live nodes
    #[arg(long)]
    no_live: bool,
    /// Folder in which the folder of the result is made
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// A routing, and whether it goes by proximity.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Overlay {
    is_kademlia: bool,
    has_proximity: bool,
}

const OVERLAYS: [Overlay; 4] = [
    Overlay::chord(false),
    Overlay::chord(true),
    Overlay::kademlia(false),
    Overlay::kademlia(true),
];

/// The lookups of one way.
struct Measured {
    name: String,
    latencies: Latencies,
    hops: Hops,
    right_percent: f64,
    /// The median round trip between two nodes.
    round_trip: Duration,
    /// Bytes a second that a node sends apart from these lookups.
    upkeep: f64,
    /// For live nodes: the simulator's figures for the same nodes, delays and churn.
    replayed: Option<Figures>,
    /// For simulated nodes: the messages of a lookup, and the hedges in percent of all hops.
    messages: Option<[f64; 2]>,
}

impl Overlays {
    pub(crate) fn run(self) -> Result<()> {
        let report = Report::begin(
            "overlays",
            "Chord and Kademlia under the same delays and the same churn, with and without proximity.",
        );
        let mut parts = simulated::chapters(self.simulated, 1_000 * u64::from(self.seconds) / 3)?;
        if !self.no_live {
            let (live, about) = live::measure(self.nodes, self.seconds)?;
            parts.insert(0, (page::live(self.nodes, &about, &live), live));
        }

        parts.push((closest::chapter(self.simulated), Vec::new()));
        let (chapters, measured): (Vec<_>, Vec<_>) = parts.into_iter().unzip();
        let folder = report.write(self.out.as_deref(), &chapters)?;
        fs::write(folder.join(HTML_FILE), page::html(&chapters, &measured)?)?;
        println!(
            "{}\npage with histograms: {}",
            report.page(&chapters),
            folder.join(HTML_FILE).display()
        );
        let misses: usize = chapters.iter().map(Chapter::misses).sum();
        ensure!(misses == 0, "{misses} goals were missed");
        Ok(())
    }
}

impl Overlay {
    const fn chord(has_proximity: bool) -> Self {
        Self {
            is_kademlia: false,
            has_proximity,
        }
    }

    const fn kademlia(has_proximity: bool) -> Self {
        Self {
            is_kademlia: true,
            has_proximity,
        }
    }

    /// The modes of lookups that are measured. Only the default routing gets all of them.
    fn modes(self) -> &'static [LookupMode] {
        match self == Self::chord(true) {
            true => &[
                LookupMode::Recursive,
                LookupMode::Iterative,
                LookupMode::Cached,
            ],
            false => &[LookupMode::Recursive],
        }
    }

    fn name(self, mode: LookupMode) -> String {
        let routing = if self.is_kademlia {
            "Kademlia"
        } else {
            "Chord"
        };
        let proximity = if self.has_proximity {
            "by proximity"
        } else {
            "plain"
        };
        match mode {
            LookupMode::Iterative => format!("{routing} {proximity}, iterative"),
            LookupMode::Cached => format!("{routing} {proximity}, cached"),
            LookupMode::Recursive | LookupMode::Traced => format!("{routing} {proximity}"),
        }
    }
}

impl Measured {
    /// A percentile of the latency in milliseconds.
    fn ms(&self, percent: f64) -> f64 {
        self.latencies.at(percent / 100.0).us / 1e3
    }

    /// Whether this percentile falls among the lookups without an answer.
    fn is_lower_bound(&self, percent: f64) -> bool {
        self.latencies.at(percent / 100.0).is_lower_bound
    }

    /// The median latency over the median direct round trip.
    fn stretch(&self) -> f64 {
        self.ms(50.0) / (self.round_trip.as_secs_f64() * 1e3)
    }
}
