//! The schema of a scenario file (`bench/scenarios/*.toml`): subjects, loads, rounds and goals.
//!
//! Parsing checks that every name refers to something that exists. All fields, with their defaults
//! if they have one:
//!
//! ```toml
//! name = "floor"                 # also part of the result folder's name
//! about = "One sentence."
//! rounds = 5                     # in each round every subject takes its turn at every load
//! seconds = 3.0                  # length of one turn
//! server_core = 0                # core of all server processes; left out: the kernel chooses
//! generator_core = 1             # core of the load generator; left out: the kernel chooses
//! costs = false                  # true: count mails, wakes, packets, syncs and memory of rings,
//!                                # while idle and under `resp` loads
//! wakes = false                  # true: count the wakes of all subjects' threads, and mailed requests
//! shard_time = false             # true: measure the processor time on the threads of a ring's shards
//! valkey_benchmark = false       # true: as with `--client valkey-benchmark`
//!
//! [[subject]]
//! name = "node"
//! group = ""                     # a group takes all its rounds and stops before the next starts
//! unpinned = false               # true: `server_core` does not apply
//! per_core = false               # true: a shard for each core; valkey: `nodes` primaries for each core
//! volume = "cloud"               # ring, valkey: each server has a modelled volume, `cloud` or `slowed`
//!                                # (needs root and FUSE); left out: all share the local disk
//! kind = "ring"                  # `ring` (chordite dev), `echo` (the floor, bench echo), `disk`
//!                                # (the disk's own limit, bench disk), `valkey`, `redis`, `memcached`
//!                                # (left out if they are not installed); the floors
//!                                # `durable_floor` (bench durable-floor; only writes, each
//!                                # confirmed), `durable_tls_floor` (only SETs, inside TLS) and
//!                                # `gateway_echo` (several processes, for one connection)
//! copies = 0                     # gateway_echo: its far end and `copies` − 1 followers write to
//!                                # the disk; 0: nothing is written. valkey: a primary and its replicas
//! settings = { fsync = "never" } # ring: `--set key=value`, on top of the choices of `chordite init`;
//!                                # other programs: `--key value`. Rings and valkey also take a `password`.
//!                                # Redis clients use TLS with `client_cert`, or with valkey's `tls-replication`
//! nodes = 1                      # valkey: primaries. The following fields are only for a ring
//! build = "../old/target/release" # folder with another `chordite` than the run's
//! shards = 1                     # 0: left to `settings`, such as `shards = "auto", threads = "8"`
//! apart = false                  # true: each node is alone in a ring of its own
//! fresh = false                  # true: a new ring for every turn instead of one for all rounds
//! descriptors = 1024             # limit of each node; left out: the system's limit
//! remote_share_min = 0.0         # restart until some node owns at most 1 − this of the circle;
//!                                # that node is the gateway of loads with `through = "gateway"`
//!
//! [[load]]
//! name = "get-d1"
//! kind = "requests"              # `requests`, `fill` (memory of `keys` records), `idle`,
//!                                # `restart` (kill -9 and recovery of a lone node; of several, the
//!                                # last gets SIGTERM and starts again while `connections` clients
//!                                # of the others send INCR), `disk` (bench disk), `churn`
//!                                # (nodes are killed and come back 5 s later), `replace` (the last
//!                                # node is lost with its disk, and an empty one takes its place),
//!                                # `overload` (errors are counted and do not end it)
//! session = 60.0                 # churn: mean seconds that a node stays. Without `rate`, `puts` or
//!                                # `lookups`, the defaults of `loadgen churn` hold
//! kill_every = 10                # churn: seconds between two kills, in place of `session`
//! subjects = ["node"]            # left out: all subjects
//! generator = "loadgen"          # or `minimal` (bench minimal-client; only for echo subjects)
//! protocol = "dht"               # or `native`, `resp`; other servers than rings speak their own
//! through = "all"                # nodes that receive requests: `all`, `first`, `gateway`, or the
//!                                # `owner` of the key (native, resp)
//! connections = 50               # total over all these nodes
//! per_shard = false              # true: so many connections for each shard of each node
//! depth = 1                      # requests in flight on each connection
//! threads = 1                    # of the generator
//! keys = 10000
//! value_bytes = 64               # also the size of an echoed frame
//! puts = 0.0                     # share of writes
//! incr = false                   # resp: only INCR, in place of reads and writes
//! commands = ["MULTI", "INCR a:__rand_int__", "EXEC"] # resp: one request, in place of reads and
//!                                # writes. valkey-benchmark sends it, and fills in its
//!                                # placeholders. `__remote__` is a hash tag of another node's slot.
//!                                # `__key__` is one of `keys`, which are written before the first turn
//! script = "return 1"            # loaded before a turn; `__script__` in a command is its digest
//! fill = "HSET h:__rand_int__ a 1" # with commands: writes each of `keys` before the first turn
//! seconds = 1.0                  # with valkey-benchmark: a shorter turn than the scenario's
//! confirm = "turn"               # DHT API: one read confirms all writes sent together; or `each`
//! lookups = 0.0                  # share of owner lookups (native)
//! lookup_mode = "cached"         # `cached`, `recursive`, `iterative`, or several with commas
//! forecast = false               # true: wait until the ring has settled, then compare the hops of
//!                                # its cold lookups with the simulator's prediction
//! rate = 1000.0                  # open loop at this rate; left out: closed loop
//! rate_of = "get-d16"            # open loop at the rate this load reached in this round,
//! rate_times = 0.5               # times this; `half_of = "get-d16"` is short for both lines
//! distribution = "uniform"       # or `zipf`, `hot-cold`
//! warmup = 0.0                   # seconds of the same load before the turn. With a warm-up, the
//!                                # client is always the load generator. An idle load with one takes
//!                                # its rounds after all other loads, and warms up once
//! flood = "pipelines"            # hostile clients attack the same nodes during this load (see
//!                                # `bench flood --help`); errors are counted and do not end it
//! flood_connections = 2000       # left out: the default of the flood
//! watch = false                  # true: record the largest size of the log during the turn
//! batch = 16                     # disk: records in a batch, or
//! batch_of = "node/put"          # the mean number in this cell's batches in the same round;
//! in_flight = 4                  # a record has 80 + value_bytes, as in the log
//!
//! [[goal]]
//! name = "GET over the floor, depth 1"
//! measure = "cpu_per_request"    # see `measure.rs`
//! of = "node/get-d1"             # subject/load; `node/*`: a goal for each load of the subject;
//!                                # `node/mix:get`: percentiles of its `get`, `put` or `lookup` alone;
//!                                # `node/idle:frames`: with `costs`, the `rate` of frames to one node;
//!                                # `node/restart:written`: the `mib` on the restarted node's `volume`
//! over = "echo/get-d1"           # left out: the figure itself is judged, not a ratio;
//!                                # `node-beside/get-d1`: the twin of a ring, with `--beside`
//! at_most = 1.15                 # or `at_least`; left out: the figure is only shown
//! ```

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use harness::volume::Model;
use serde::{Deserialize, Serialize};

use crate::floors::durable_floor::VALUE_BYTES_MAX;
use crate::measure::Measure;
use crate::verdict::Bound;

mod beside;
pub(crate) mod built_in;
mod load;
mod only;

pub(crate) use load::{Confirm, Distribution, GeneratorKind, Load, LoadKind, Protocol, Through};

#[derive(Clone, PartialEq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Scenario {
    /// Also part of the result folder's name.
    pub name: String,
    /// The purpose of the scenario in one sentence.
    pub about: String,
    /// How often every subject takes its turn at every load.
    #[serde(default = "five")]
    pub rounds: u32,
    /// Length of one turn.
    #[serde(default = "three_seconds")]
    pub seconds: f64,
    /// Core of all server processes; `None` lets the kernel choose.
    pub server_core: Option<usize>,
    /// Core of the load generator; `None` lets the kernel choose.
    pub generator_core: Option<usize>,
    /// Whether the result counts mails, wakes, packets and syncs.
    #[serde(default)]
    pub costs: bool,
    /// Whether it counts the wakes of all subjects' threads.
    #[serde(default)]
    pub wakes: bool,
    /// Whether it measures the processor time on the threads of the shards.
    #[serde(default)]
    pub shard_time: bool,
    /// Whether that client sends all loads that it can, whatever the command line says.
    #[serde(default)]
    pub valkey_benchmark: bool,
    pub subject: Vec<Subject>,
    pub load: Vec<Load>,
    #[serde(default)]
    pub goal: Vec<Goal>,
}

/// The server, ring or disk that is measured.
#[derive(Clone, PartialEq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Subject {
    pub name: String,
    pub kind: SubjectKind,
    /// Only the subjects of one group run at the same time.
    #[serde(default)]
    pub group: String,
    /// The subject may use all cores, whatever `server_core` says.
    #[serde(default)]
    pub unpinned: bool,
    /// Each node has a shard for each core of the machine, or stands for as many primaries.
    #[serde(default)]
    per_core: bool,
    volume: Option<VolumeKind>,
    /// For a gateway echo: the number of its processes that write to the disk. For Valkey: a
    /// primary and its replicas.
    #[serde(default)]
    pub copies: u8,
    /// For a ring: folder with the programs of another build.
    pub build: Option<PathBuf>,
    /// Number of nodes of a ring, or of primaries of Valkey.
    #[serde(default = "one")]
    pub nodes: u16,
    /// Shards of each node; 0: the node decides.
    #[serde(default = "one_shard")]
    pub shards: u8,
    /// Limit of open descriptors for each node.
    pub descriptors: Option<u32>,
    /// Configuration of each node, or options of redis, memcached or a durable floor.
    #[serde(default)]
    pub settings: BTreeMap<String, String>,
    /// Each node is alone in a ring of its own.
    #[serde(default)]
    pub apart: bool,
    /// Starts a new ring for every turn.
    #[serde(default)]
    pub fresh: bool,
    /// Restarts the ring until some node owns at most 1 − this share of the circle. That node is
    /// the gateway.
    #[serde(default)]
    pub remote_share_min: f64,
}

impl Subject {
    /// The volume that each server gets; `None`: all share the local disk.
    pub(crate) fn volume(&self) -> Option<Model> {
        self.volume.map(|kind| match kind {
            VolumeKind::Cloud => Model::CLOUD,
            VolumeKind::Slowed => Model::SLOWED,
        })
    }

    /// Refuses fields that the subject would not use.
    fn check(&self) -> Result<(), ScenarioError> {
        if self.copies > 0 && !matches!(self.kind, SubjectKind::GatewayEcho | SubjectKind::Valkey) {
            return Err(ScenarioError::Copies(self.name.clone()));
        }
        let can_use_volume = match self.kind {
            SubjectKind::Ring => !self.apart && !self.settings.contains_key("data_dir"),
            kind => kind == SubjectKind::Valkey,
        };
        if self.volume.is_some() && !can_use_volume {
            return Err(ScenarioError::Volume(self.name.clone()));
        }
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
enum VolumeKind {
    Cloud,
    Slowed,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum SubjectKind {
    /// A bare echo server, the floor that nodes are compared with.
    Echo,
    /// A server that only writes PUTs of the DHT API to the disk and answers their GETs: the floor
    /// of durable writes.
    DurableFloor,
    /// The same for SETs of the Redis protocol inside TLS.
    DurableTlsFloor,
    /// An echo server of several processes with TLS between them: the floor of a request through a
    /// gateway. It serves one connection at a time.
    GatewayEcho,
    /// A ring of nodes.
    Ring,
    /// The disk alone, which shows the limit of durable writes.
    Disk,
    /// `redis-server` from `PATH`.
    Redis,
    /// `memcached` from `PATH`.
    Memcached,
    /// `valkey-server` from `PATH`, or else `redis-server`. Several `nodes` form a cluster.
    Valkey,
}

impl SubjectKind {
    /// Whether the subject keeps values for later reads.
    #[must_use]
    pub(crate) const fn has_store(self) -> bool {
        matches!(
            self,
            Self::Ring | Self::Redis | Self::Valkey | Self::Memcached
        )
    }
}

/// A bound on a figure, or on the ratio of two.
#[derive(Clone, PartialEq, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Goal {
    pub name: String,
    pub measure: Measure,
    /// Where the measure is taken.
    pub of: Cell,
    /// If given, the figure is divided by the same measure of this cell.
    pub over: Option<Cell>,
    at_most: Option<f64>,
    at_least: Option<f64>,
}

impl Goal {
    /// The bound; `None` if the goal only shows its figure.
    #[must_use]
    pub(crate) fn bound(&self) -> Option<Bound> {
        let at_most = self.at_most.map(Bound::AtMost);
        at_most.or(self.at_least.map(Bound::AtLeast))
    }
}

/// One subject at one load: `subject/load`.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Cell {
    pub subject: String,
    pub load: String,
}

impl Cell {
    /// The cell `subject/load` and the kind of request, if this is `subject/load:kind`.
    pub(crate) fn split_kind(&self) -> Option<(Self, &str)> {
        let (load, kind) = self.load.rsplit_once(':')?;
        let whole = Self {
            subject: self.subject.clone(),
            load: load.to_owned(),
        };
        ["get", "put", "lookup", FRAMES, WRITTEN]
            .contains(&kind)
            .then_some((whole, kind))
    }

    /// This cell without a kind of request.
    fn whole(&self) -> Self {
        self.split_kind()
            .map_or_else(|| self.clone(), |(whole, _)| whole)
    }

    /// The name of the folder with the files of its turn in a round.
    pub(crate) fn folder(&self, round: u32) -> String {
        format!("{}-{}-{round}", self.subject, self.load)
    }
}

impl TryFrom<String> for Cell {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        let (subject, load) = text
            .split_once('/')
            .ok_or_else(|| format!("`{text}` is not `subject/load`"))?;
        Ok(Self {
            subject: subject.to_owned(),
            load: load.to_owned(),
        })
    }
}

impl From<Cell> for String {
    fn from(cell: Cell) -> Self {
        format!("{}/{}", cell.subject, cell.load)
    }
}

impl Scenario {
    /// Parses and checks the text of a scenario file.
    pub(crate) fn parse(text: &str) -> Result<Self, ScenarioError> {
        let mut scenario: Self = toml::from_str(text)?;
        scenario.spread_goals();
        scenario.check()?;
        Ok(scenario)
    }

    /// Sizes the subjects with `per_core` for a machine with so many cores.
    pub(crate) fn fit_to_cores(&mut self, cores: usize) {
        let shards = cores.min(proto::limits::SHARDS_MAX) as u8;
        for subject in self.subject.iter_mut().filter(|it| it.per_core) {
            match subject.kind {
                SubjectKind::Valkey => subject.nodes = subject.nodes.saturating_mul(shards.into()),
                _ => subject.shards = shards,
            }
        }
    }

    /// The subjects that take turns at `load`.
    pub(crate) fn subjects_of<'a>(&'a self, load: &'a Load) -> impl Iterator<Item = &'a Subject> {
        let all = load.subjects.is_empty();
        let named = move |subject: &&Subject| all || load.subjects.contains(&subject.name);
        self.subject.iter().filter(named)
    }

    /// The cells that goals name for single kinds of request of `cell`, each with its kind.
    pub(crate) fn kinds_of<'a>(&'a self, cell: &Cell) -> BTreeMap<&'a Cell, &'a str> {
        let cells = |goal: &'a Goal| std::iter::once(&goal.of).chain(&goal.over);
        let with_kind = |part: &'a Cell| {
            let (whole, kind) = part.split_kind()?;
            (whole == *cell).then_some((part, kind))
        };
        self.goal
            .iter()
            .flat_map(cells)
            .filter_map(with_kind)
            .collect()
    }

    /// Replaces a goal for all loads of a subject by one goal for each load.
    fn spread_goals(&mut self) {
        for goal in std::mem::take(&mut self.goal) {
            if goal.of.load != ALL_LOADS {
                self.goal.push(goal);
                continue;
            }
            let takes = |load: &&Load| {
                let subjects = &load.subjects;
                subjects.is_empty() || subjects.contains(&goal.of.subject)
            };
            let one = |load: &Load| {
                let mut one = goal.clone();
                one.name = format!("{}: {}", load.name, goal.name);
                one.of.load.clone_from(&load.name);
                one
            };
            self.goal.extend(self.load.iter().filter(takes).map(one));
        }
    }

    fn check(&self) -> Result<(), ScenarioError> {
        let subjects = distinct("subject", self.subject.iter().map(|subject| &subject.name))?;
        let loads = distinct("load", self.load.iter().map(|load| &load.name))?;
        self.subject.iter().try_for_each(Subject::check)?;
        for load in &self.load {
            for subject in &load.subjects {
                known("subject", subject, &subjects)?;
            }
            if let Some((other, _)) = load.relative_rate() {
                known("load", other, &loads)?;
            }
            if let Some(cell) = &load.batch_of {
                known("subject", &cell.subject, &subjects)?;
                known("load", &cell.load, &loads)?;
            }
            self.check_kinds(load)?;
        }
        for goal in &self.goal {
            for cell in std::iter::once(&goal.of).chain(&goal.over) {
                let whole = cell.split_kind().filter(|_| !loads.contains(&cell.load));
                let cell = whole.as_ref().map_or(cell, |(whole, _)| whole);
                known("subject", &self.original(&cell.subject), &subjects)?;
                known("load", &cell.load, &loads)?;
            }
            if goal.at_most.is_some() && goal.at_least.is_some() {
                return Err(ScenarioError::TwoBounds(goal.name.clone()));
            }
        }
        Ok(())
    }

    /// Checks that each load suits its subjects: a disk only takes batches, and only a node can be
    /// restarted.
    fn check_kinds(&self, load: &Load) -> Result<(), ScenarioError> {
        let is_short_write = load.puts >= 1.0 && load.value_bytes <= VALUE_BYTES_MAX;
        for subject in self.subjects_of(load) {
            let fits = match (load.kind, subject.kind) {
                (LoadKind::Disk, kind) => {
                    kind == SubjectKind::Disk && load.batch.is_some() != load.batch_of.is_some()
                }
                (LoadKind::Restart, kind) => {
                    kind == SubjectKind::Ring && (subject.nodes == 1 || !subject.apart)
                }
                (LoadKind::Churn | LoadKind::Replace | LoadKind::Overload, kind) => {
                    kind == SubjectKind::Ring && subject.nodes > 1 && !subject.apart
                }
                (_, SubjectKind::Valkey) => subject.nodes <= 1 || load.through == Through::Owner,
                (_, SubjectKind::GatewayEcho) => load.connections == 1,
                (_, SubjectKind::DurableFloor) => is_short_write && load.confirm == Confirm::Each,
                (_, SubjectKind::DurableTlsFloor) => is_short_write,
                (_, kind) => kind != SubjectKind::Disk,
            };
            // The DHT API does not tell which host serves a key, and each ring has its own clients
            // of the native API.
            let is_understood = match load.protocol {
                Protocol::Dht => load.through != Through::Owner,
                Protocol::Native => !subject.apart,
                Protocol::Resp => true,
            };
            if !fits || !is_understood {
                return Err(ScenarioError::Misfit {
                    subject: subject.name.clone(),
                    load: load.name.clone(),
                });
            }
        }
        Ok(())
    }
}

/// Why a scenario file cannot be used: a mistake of the operator.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScenarioError {
    #[error(transparent)]
    Schema(#[from] toml::de::Error),
    #[error("there is no {kind} called `{name}`")]
    Unknown {
        /// `subject` or `load`.
        kind: &'static str,
        name: String,
    },
    #[error("two {kind}s are called `{name}`")]
    Twice {
        /// `subject` or `load`.
        kind: &'static str,
        name: String,
    },
    #[error("`{subject}` cannot take a turn at `{load}`")]
    Misfit { subject: String, load: String },
    #[error(
        "`{0}` has copies, but is no gateway_echo or valkey; a ring takes the setting replication"
    )]
    Copies(String),
    #[error("`{0}` has a volume, but is neither valkey nor a ring without apart and data_dir")]
    Volume(String),
    #[error("goal `{0}` has both at_most and at_least")]
    TwoBounds(String),
}

fn distinct<'a>(
    kind: &'static str,
    names: impl Iterator<Item = &'a String>,
) -> Result<BTreeSet<&'a String>, ScenarioError> {
    let mut seen = BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            let name = name.clone();
            return Err(ScenarioError::Twice { kind, name });
        }
    }
    Ok(seen)
}

fn known(
    kind: &'static str,
    name: &String,
    among: &BTreeSet<&String>,
) -> Result<(), ScenarioError> {
    if among.contains(name) {
        return Ok(());
    }
    let name = name.clone();
    Err(ScenarioError::Unknown { kind, name })
}

/// In the cell of a goal: every load that the subject takes.
const ALL_LOADS: &str = "*";

/// In place of a kind of request: the frames that one node of an idle ring receives.
pub(crate) const FRAMES: &str = "frames";

/// In place of a kind of request: the bytes that a restarted node writes to its volume.
pub(crate) const WRITTEN: &str = "written";

fn five() -> u32 {
    5
}

fn three_seconds() -> f64 {
    3.0
}

fn one() -> u16 {
    1
}

fn one_shard() -> u8 {
    1
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALL: &str = r#"
        name = "x"
        about = "y"
        [[subject]]
        name = "node"
        kind = "ring"
        [[load]]
        name = "get"
    "#;

    #[test]
    fn left_out_fields_have_defaults() {
        let scenario = Scenario::parse(SMALL).unwrap();
        assert_eq!((scenario.rounds, scenario.load[0].connections), (5, 50));
        assert_eq!(scenario.subjects_of(&scenario.load[0]).count(), 1);
    }

    #[test]
    fn names_must_stand_for_something() {
        let goal = "[[goal]]\nname = \"g\"\nmeasure = \"p50\"\nof = \"node/put\"\n";
        let error = Scenario::parse(&format!("{SMALL}\n{goal}")).unwrap_err();
        assert_eq!(error.to_string(), "there is no load called `put`");
        let twice = format!("{SMALL}\n[[load]]\nname = \"get\"\n");
        assert!(matches!(
            Scenario::parse(&twice),
            Err(ScenarioError::Twice { .. })
        ));
    }

    #[test]
    fn a_goal_can_name_one_kind_of_request() {
        let goal = "[[goal]]\nname = 'g'\nmeasure = 'p99'\nof = 'node/get:lookup'\n";
        let scenario = Scenario::parse(&format!("{SMALL}\n{goal}")).unwrap();
        let kinds = scenario.kinds_of(&Cell::try_from("node/get".to_owned()).unwrap());
        assert_eq!(Vec::from_iter(kinds), [(&scenario.goal[0].of, "lookup")]);
        let wrong = goal.replace("lookup", "scan");
        assert!(Scenario::parse(&format!("{SMALL}\n{wrong}")).is_err());
    }

    #[test]
    fn a_disk_is_written_to_in_batches_of_one_size_and_asked_nothing() {
        let disk = |load: &str| {
            let subject = "[[subject]]\nname = \"disk\"\nkind = \"disk\"";
            let head = "[[load]]\nname = \"raw\"\nsubjects = [\"disk\"]";
            Scenario::parse(&format!("{}\n{subject}\n{head}\n{load}", node_only()))
        };
        assert!(disk("kind = \"disk\"\nbatch = 16").is_ok());
        assert!(disk("kind = \"disk\"\nbatch_of = \"node/get\"").is_ok());
        for wrong in [
            "",
            "kind = \"disk\"",
            "kind = \"disk\"\nbatch = 1\nbatch_of = \"node/get\"",
            "kind = \"restart\"",
        ] {
            let error = disk(wrong).unwrap_err().to_string();
            assert_eq!(error, "`disk` cannot take a turn at `raw`", "{wrong}");
        }
    }

    #[test]
    fn only_a_gateway_echo_and_valkey_have_copies() {
        let with = |kind: &str| {
            let subject = format!("[[subject]]\nname = \"x\"\nkind = \"{kind}\"\ncopies = 3");
            Scenario::parse(&format!("{}\n{subject}", node_only()))
        };
        assert!(with("gateway_echo").is_ok() && with("valkey").is_ok());
        assert!(matches!(with("ring"), Err(ScenarioError::Copies(_))));
    }

    #[test]
    fn a_volume_that_would_not_be_used_is_an_error() {
        let with = |fields: &str| {
            Scenario::parse(
                &SMALL.replace("kind = \"ring\"", &format!("volume = 'slowed'\n{fields}")),
            )
        };
        assert_eq!(
            with("kind = 'ring'").unwrap().subject[0].volume(),
            Some(Model::SLOWED)
        );
        for wrong in [
            "kind = 'redis'",
            "kind = 'ring'\napart = true",
            "kind = 'ring'\nsettings = { data_dir = '' }",
        ] {
            assert!(
                matches!(with(wrong), Err(ScenarioError::Volume(_))),
                "{wrong}"
            );
        }
    }

    #[test]
    fn valkey_gets_as_many_primaries_and_connections_as_the_ring_has_shards() {
        let mut scenario = Scenario::parse(built_in::text("deployed").unwrap()).unwrap();
        scenario.fit_to_cores(4);
        let [ring, valkey] = [0, 2].map(|it| &scenario.subject[it]);
        assert_eq!((ring.nodes, ring.shards, valkey.nodes), (3, 4, 12));
        assert_eq!(
            [ring, valkey].map(|it| scenario.load[0].sized(it).connections),
            [96; 2]
        );
        let total = &Scenario::parse(SMALL).unwrap().load[0];
        assert_eq!(total.sized(ring).connections, total.connections);
    }

    #[test]
    fn a_durable_floor_takes_only_short_writes_that_are_each_confirmed() {
        let fits = |load: &str| {
            let subject = "[[subject]]\nname = \"x\"\nkind = \"durable_floor\"";
            let head = "[[load]]\nname = \"put\"\nsubjects = [\"x\"]";
            Scenario::parse(&format!("{}\n{subject}\n{head}\n{load}", node_only())).is_ok()
        };
        assert!(fits("puts = 1.0\nconfirm = \"each\""));
        assert!(!fits("puts = 0.5\nconfirm = \"each\"") && !fits("puts = 1.0"));
        assert!(!fits("puts = 1.0\nconfirm = \"each\"\nvalue_bytes = 9000"));
    }

    #[test]
    fn the_default_is_an_open_loop_on_durable_rings_at_rest_and_under_churn() {
        let scenario = Scenario::parse(built_in::text("default").unwrap()).unwrap();
        let (paper, rings) = scenario.subject.split_last().unwrap();
        assert_eq!((paper.nodes, &*paper.settings["finger_bits"]), (32, "1"));
        for ring in rings {
            assert_eq!(ring.settings["fsync"], "always");
            assert_eq!(ring.settings.len(), 1, "`chordite init` chooses the others");
        }
        let loads = || scenario.load.iter();
        assert!(loads().all(|it| it.rate.is_some() && it.protocol == Protocol::Native));
        assert!(loads().any(|it| it.kind == LoadKind::Churn));
    }

    fn node_only() -> String {
        SMALL.replace("name = \"get\"", "name = \"get\"\nsubjects = [\"node\"]")
    }

    #[test]
    fn wrong_keys_are_told_with_their_line() {
        let error = Scenario::parse(&format!("{SMALL}\nconections = 5\n")).unwrap_err();
        let said = error.to_string();
        assert!(
            said.contains("conections") && said.contains("line"),
            "{said}"
        );
    }

    #[test]
    fn every_stored_scenario_parses_and_is_built_in() {
        let folder = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("scenarios");
        let mut count = 0;
        for entry in std::fs::read_dir(folder).unwrap() {
            let path = entry.unwrap().path();
            let scenario = Scenario::parse(&std::fs::read_to_string(&path).unwrap());
            let scenario = scenario.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
            assert_eq!(path.file_stem().unwrap().to_str(), Some(&*scenario.name));
            assert!(scenario.rounds >= 1 && !scenario.load.is_empty());
            assert!(
                built_in::text(&scenario.name).is_some(),
                "add {} to built_in.rs",
                scenario.name
            );
            count += 1;
        }
        assert!(count >= 8, "scenarios are stored beside the crate");
    }

    #[test]
    fn the_example_of_the_manual_is_valid() {
        let mut blocks = include_str!("../../docs/BENCHMARKS.md").split("```");
        let example = blocks.find_map(|it| it.strip_prefix("toml\n")).unwrap();
        let scenario = Scenario::parse(example).unwrap();
        assert_eq!((scenario.subject.len(), scenario.goal.len()), (2, 1));
    }
}
