//! The load of one turn, with its defaults. The documentation of `scenario` explains all fields
//! with an example.

use std::num::NonZeroU32;

use serde::Deserialize;

use super::{Cell, Subject};
use crate::flood;

#[derive(Clone, PartialEq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Load {
    pub name: String,
    #[serde(default)]
    pub kind: LoadKind,
    /// Names of the subjects that take turns at this load; empty: all.
    #[serde(default)]
    pub subjects: Vec<String>,
    /// The program that sends the requests.
    #[serde(default)]
    pub generator: GeneratorKind,
    /// Protocol spoken to a ring.
    #[serde(default)]
    pub protocol: Protocol,
    /// Which nodes of a ring receive the requests.
    #[serde(default)]
    pub through: Through,
    /// Total over all nodes.
    #[serde(default = "fifty")]
    pub connections: u32,
    /// `connections` is the number for each shard of a ring.
    #[serde(default)]
    per_shard: bool,
    /// Requests in flight on each connection.
    #[serde(default = "one_request")]
    pub depth: u32,
    /// Threads of the generator.
    #[serde(default = "one_request")]
    pub threads: u32,
    /// Number of keys.
    #[serde(default = "ten_thousand")]
    pub keys: u64,
    /// Bytes of a value or of an echoed frame.
    #[serde(default = "sixty_four")]
    pub value_bytes: u32,
    /// Share of writes.
    #[serde(default)]
    pub puts: f64,
    /// Sends only INCR, in place of reads and writes; RESP only.
    #[serde(default)]
    pub incr: bool,
    /// The commands of one request, in place of reads and writes.
    #[serde(default)]
    pub commands: Vec<String>,
    /// Lua that the server loads before a turn.
    pub script: Option<String>,
    /// The command that writes a key for `commands`, before the first turn.
    pub fill: Option<String>,
    /// The most seconds of a turn of `valkey-benchmark`, if that is less than the scenario's.
    pub seconds: Option<f64>,
    /// How writes over the DHT API are confirmed, since a PUT has no answer.
    #[serde(default)]
    pub confirm: Confirm,
    /// Share of owner lookups.
    #[serde(default)]
    pub lookups: f64,
    /// One or several modes of the owner lookups, separated by commas.
    #[serde(default = "cached")]
    pub lookup_mode: String,
    /// Compares the hops of the lookups with the prediction for this ring.
    #[serde(default)]
    pub forecast: bool,
    /// Requests a second of an open loop.
    pub rate: Option<f64>,
    /// Makes this an open loop at the rate that the named load reached in the same round, times
    /// `rate_times`.
    pub rate_of: Option<String>,
    #[serde(default = "once")]
    pub rate_times: f64,
    /// Short for `rate_of` with half the rate.
    pub half_of: Option<String>,
    /// How often each key is requested.
    #[serde(default)]
    pub distribution: Distribution,
    /// Seconds of the same load before a turn, excluded from its figures.
    #[serde(default)]
    pub warmup: f64,
    /// Records in a batch of a `disk` load; `None`: as many as in `batch_of`.
    pub batch: Option<u32>,
    /// Batches of a `disk` load have the mean size of the log's batches in this cell.
    pub batch_of: Option<Cell>,
    /// Batches in flight of a `disk` load.
    #[serde(default = "four")]
    pub in_flight: u32,
    /// Kind of flood by hostile clients during this load.
    pub flood: Option<flood::Kind>,
    /// Connections of the flood; `None`: the default of its kind.
    pub flood_connections: Option<u32>,
    /// Mean seconds that a node stays during a `churn` load.
    #[serde(default = "sixty_seconds")]
    pub session: f64,
    /// Seconds between two kills of a `churn` load, in place of random sessions.
    pub kill_every: Option<NonZeroU32>,
    /// Watches the size of the log during the turn.
    #[serde(default)]
    pub watch: bool,
}

impl Load {
    /// This load with the number of connections that `subject` gets.
    pub(crate) fn sized(&self, subject: &Subject) -> Self {
        let mut sized = self.clone();
        if self.per_shard {
            let shards = u32::from(subject.nodes) * u32::from(subject.shards.max(1));
            sized.connections = self.connections.saturating_mul(shards);
        }
        sized
    }

    /// The load whose rate this one follows, and the factor.
    pub(crate) fn relative_rate(&self) -> Option<(&String, f64)> {
        let whole = self.rate_of.as_ref().map(|other| (other, self.rate_times));
        whole.or(self
            .half_of
            .as_ref()
            .map(|other| (other, self.rate_times / 2.0)))
    }

    /// Whether the keys are written before the first turn. A load of lookups alone does not need
    /// that, because it asks for owners and not for values. INCR creates its counters.
    #[must_use]
    pub(crate) fn is_preloaded(&self) -> bool {
        self.kind.is_preloaded() && self.lookups < 1.0 && !self.incr
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum LoadKind {
    /// Sends requests for the length of a turn.
    #[default]
    Requests,
    /// Writes every key once and compares the memory before and after.
    Fill,
    /// Sends nothing for the length of a turn.
    Idle,
    /// Kills a single node, starts it again and reads its records back. Of several nodes, the last
    /// one stops gracefully and starts again while the others have clients.
    Restart,
    /// Writes batches to the disk for the length of a turn.
    Disk,
    /// Lets nodes of a ring end and come back while it sends requests.
    Churn,
    /// Takes a node and its disk from a ring while it sends requests, and puts an empty one in its
    /// place.
    Replace,
    /// Sends more requests than the ring can carry, and watches which node serves what.
    Overload,
}

impl LoadKind {
    const fn is_preloaded(self) -> bool {
        !matches!(self, Self::Fill | Self::Idle | Self::Disk | Self::Churn)
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Distribution {
    /// All keys are equally popular.
    #[default]
    Uniform,
    /// Zipf's law with the generator's default exponent, 0.99.
    Zipf,
    /// 90 % of the requests go to a tenth of the keys.
    HotCold,
}

impl Distribution {
    /// The name in scenario files and on the generator's command line.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Zipf => "zipf",
            Self::HotCold => "hot-cold",
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum GeneratorKind {
    /// The load generator, `loadgen`.
    #[default]
    Loadgen,
    /// The minimal client of this crate; echo servers only.
    Minimal,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Protocol {
    #[default]
    Dht,
    /// The native API over mutual TLS.
    Native,
    /// GET and SET, as in redis.
    Resp,
}

/// How writes over the DHT API are confirmed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Confirm {
    /// One read confirms all writes that are sent together. So reads are a small part of the cost.
    #[default]
    Turn,
    /// Every write is confirmed by its own read.
    Each,
}

/// The nodes of a ring that receive the requests.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Through {
    /// All nodes, round-robin.
    #[default]
    All,
    /// The first node only.
    First,
    /// The node that owns the smallest share of the circle.
    Gateway,
    /// The node that serves the key, as with clients of Redis Cluster.
    Owner,
}

fn fifty() -> u32 {
    50
}

fn one_request() -> u32 {
    1
}

fn ten_thousand() -> u64 {
    10_000
}

const fn once() -> f64 {
    1.0
}

const fn sixty_seconds() -> f64 {
    60.0
}

fn sixty_four() -> u32 {
    64
}

fn cached() -> String {
    "cached".to_owned()
}

fn four() -> u32 {
    4
}
