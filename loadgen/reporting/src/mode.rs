//! The routing and the consistency of the measured ring. A summary keeps them among its `metrics`,
//! as 0 or 1.

use proto::features;
use std::fmt;

use super::{Metric, Summary};

/// The settings `routing`, `proximity`, `minority` and `reads` of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct RingMode {
    pub is_kademlia: bool,
    pub has_proximity: bool,
    pub(crate) refuses_minority: bool,
    /// Whether a majority confirms reads, one by one or through leases.
    pub confirms_reads: bool,
    pub has_leases: bool,
}

impl RingMode {
    /// The mode of the ring in a summary, if its targets have told it.
    #[must_use]
    pub fn of(summary: &Summary) -> Option<Self> {
        Self::from_flags(METRICS.map(|name| Some(summary.metric(name)? > 0.0)))
    }

    /// A line for reports, also if the mode is unknown; `None` for a protocol that no ring speaks.
    #[must_use]
    pub fn line(summary: &Summary) -> Option<String> {
        Some(match (Self::of(summary), &*summary.protocol) {
            (Some(mode), _) => format!("ring: {mode}"),
            (None, "echo" | "memcached") => return None,
            (None, "dht") => format!("{UNKNOWN}: the DHT API never does, but --admin asks a node"),
            (None, _) => UNKNOWN.to_owned(),
        })
    }

    /// The mode in the Hello of a node.
    pub const fn from_features(features: u64) -> Self {
        Self {
            is_kademlia: features & features::KADEMLIA != 0,
            has_proximity: features & features::PROXIMITY != 0,
            refuses_minority: features & features::MAJORITY != 0,
            confirms_reads: features & features::CONFIRMED_READS != 0,
            has_leases: features & features::LEASED_READS != 0,
        }
    }

    /// The mode in the text of `INFO` or in `/status`. `setting` gives the value for a name.
    pub fn from_settings(setting: impl Fn(&str) -> Option<String>) -> Option<Self> {
        let is = |name, words: &[&str]| Some(words.contains(&&*setting(name)?));
        Self::from_flags([
            is("routing", &["kademlia"]),
            is("proximity", &["1", "true"]),
            is("minority", &["refuse"]),
            is("reads", &["confirmed", "leased"]),
            is("reads", &["leased"]),
        ])
    }

    pub fn metrics(self) -> impl Iterator<Item = Metric> {
        let flags = [
            self.is_kademlia,
            self.has_proximity,
            self.refuses_minority,
            self.confirms_reads,
            self.has_leases,
        ];
        let named = METRICS.into_iter().zip(flags);
        named.map(|(name, flag)| Metric::new(name, "flag", flag.into()))
    }

    fn from_flags(
        [routing, proximity, minority, reads, leases]: [Option<bool>; 5],
    ) -> Option<Self> {
        Some(Self {
            is_kademlia: routing?,
            has_proximity: proximity?,
            refuses_minority: minority?,
            confirms_reads: reads?,
            // A stored summary may lack it.
            has_leases: leases == Some(true),
        })
    }
}

impl fmt::Display for RingMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let word = |flag, set, unset| if flag { set } else { unset };
        write!(
            f,
            "routing = {}, proximity = {}, minority = {}, reads = {}",
            word(self.is_kademlia, "kademlia", "chord"),
            word(self.has_proximity, "on", "off"),
            word(self.refuses_minority, "refuse", "serve"),
            word(
                self.confirms_reads,
                word(self.has_leases, "leased", "confirmed"),
                "local"
            ),
        )
    }
}

const METRICS: [&str; 5] = [
    "ring_is_kademlia",
    "ring_has_proximity",
    "ring_refuses_minority",
    "ring_confirms_reads",
    "ring_has_leases",
];
const UNKNOWN: &str = "ring: routing and mode unknown, because the targets have not told them";
