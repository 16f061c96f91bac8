//! Parses the command line into a plan and reports every mistake in it before anything starts.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Parser, Subcommand, ValueEnum};
use driver::plan::credentials::Credentials;
use driver::plan::{Confirm, Load, Plan, Protocol, Target};
use driver::protocol::dialect::SetupError;
use driver::run::RunError;
use driver::run::survey::{self, Census};
use driver::workload::Mix;
use driver::workload::dataset::Data;
use driver::workload::keyspace::{KeyPicker, Popularity};
use driver::workload::payload::ValueSizes;
use driver::workload::prefix::KeyPrefix;
use driver::workload::schedule::Arrivals;
use driver::workload::ycsb::{Writes, Ycsb};
use proto::dht_api;
use proto::message::LookupMode;
use reporting::quantity::{count, duration, rate, share};

use self::sweep::SweepArgs;
use crate::commands::check::CheckArgs;
use crate::commands::find_max::Limit;

mod churn;
mod ring;
pub(super) mod sweep;

pub(crate) use churn::{ChurnArgs, Nodes};

/// Measures the latency and the hop counts of a live Chordite ring.
#[derive(Debug, Parser)]
#[command(name = "loadgen", version)]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Put load on one or more nodes and report latency, hop counts and errors
    #[command(after_help = WORDS)]
    Run(Box<RunArgs>),
    /// Put load on a ring while its nodes end and come back
    #[command(after_help = WORDS)]
    Churn(Box<ChurnArgs>),
    /// Find the highest rate at which the latency stays below a limit
    #[command(after_help = SEARCH)]
    FindMax(Box<FindMaxArgs>),
    /// Compare the latencies of runs with those of the first one
    #[command(after_help = COMPARISON)]
    Compare(CompareArgs),
    /// Make one result of generators that put load on the same ring at the same time
    Merge {
        /// The folder for the result
        out: PathBuf,
        /// Folders that `--out` has named. The runs must have had equal loads
        #[arg(required = true, num_args = 2.., value_name = "DIR")]
        runs: Vec<PathBuf>,
    },
    /// Write report.html again from the other files of a run
    Report {
        /// Folders that `--out` has named
        #[arg(required = true, value_name = "DIR")]
        runs: Vec<PathBuf>,
    },
    /// Print the completion script of a shell
    Completions {
        /// The shell
        shell: clap_complete::Shell,
    },
    /// Write the manual pages into a folder
    Man {
        /// The folder, which must exist
        out: PathBuf,
    },
    /// Make runs for each rate, session, size or setting of the ring, and draw latency, hops and costs over that value
    #[command(after_help = SWEEP)]
    Sweep(SweepArgs),
    /// Check whether a history is linearizable. Exits with 1 if not, and with 3 if that is undecided
    Check(CheckArgs),
}

/// Explains the counts of the report whose names are not clear by themselves.
const WORDS: &str = "\
Words of the report:
  verified    values read that match what was written
  wrong       values read that were never written to their key: torn, foreign or invented
  old         values read that a confirmed write had replaced
  absent      reads answered with \"absent\"
  lost        absent keys that were written before, and may neither expire nor be evicted
  superseded  writes whose confirming read found the value of another write
  late        answers that arrived after their deadline; they count with their true latency
  failed      requests that were refused, or whose connection broke
  timed out   requests that had no answer at their deadline, nor later
  never sent  requests that were due, but found no connection with room
  latency     time from the moment a request was due to its answer
  ≥           a lower bound: the percentile falls among the requests without an answer
  hop         a node that a request contacted, including the owner
  service     time from the actual send to the answer
  achieved    answers a second that arrived within the measured time
  repeated    further attempts after a refusal by a node that starts or stops; with --ring or churn also of
              reads and lookups that failed
  wrong owner with --ring or churn: lookups whose answer named a wrong owner; they are not repeated
";

/// Explains what the options of a run mean in a search.
const SEARCH: &str = "\
The first run has 1000 requests a second and lasts 5 seconds, if --rate and --duration say nothing
else.
With --out, each run gets a folder of its own, and report.html shows the latency over the rate.
A wrong or lost value ends the search, and fails it. With --strict, a rate with any error is too high.
";

const SWEEP: &str = "\
Exactly one of --rate, --session, --dev and --vary has a list:
  loadgen sweep --dev 4 --session none,20s,8s --duration 10s --out sweep

Without a session, --ring needs no commands. With the usual ports and without --judge or
--consistency, each point is then a `loadgen run`, which needs no password and has no last check of
the values. --shape only turns --half-life into a session.
The file of --history lies in the folder of each run.
";

#[derive(Debug, Args)]
pub(crate) struct FindMaxArgs {
    /// Limit of the latency, with a percentile and a time
    #[arg(long, value_parser = Limit::parse, default_value = "p99<2ms", value_name = "LIMIT")]
    pub(crate) slo: Limit,
    #[command(flatten)]
    pub(crate) run: RunArgs,
}

impl FindMaxArgs {
    /// The plan of the first run.
    pub(crate) fn plan(&mut self, command: Vec<String>) -> Result<Plan, SetupError> {
        let pace = &mut self.run.load.pace;
        pace.rate.get_or_insert(1_000.0);
        if pace.requests.is_none() {
            pace.duration.get_or_insert(Duration::from_secs(5));
        }
        self.run.plan(command)
    }
}

/// Explains the output of `compare`.
const COMPARISON: &str = "\
The last lines say for each kind of request whether it is the same, faster or slower. p50 and p99
decide that. Runs of the same build are the same in about 19 of 20 comparisons. Therefore
the verdicts use wider intervals than the table, and changes below 1 % do not count.

The intervals come from the differences between the seconds of a run. On a machine with other work,
whole runs differ, too. Then repeat both builds in turns, and compare all runs at once:
  loadgen compare old-1,old-2,old-3,old-4 new-1,new-2,new-3,new-4

Exit status: 0 if nothing is slower, 1 if something is slower or fails more often, or if a run has
failed, 2 if the runs cannot be compared, are too short, or both have only lower bounds
";

#[derive(Debug, Args)]
pub(crate) struct CompareArgs {
    /// Folders that `--out` has named. If several builds took turns, those of the same build are
    /// separated by commas, in the order of the turns
    #[arg(required = true, num_args = 2..=26, value_name = "DIR")]
    runs: Vec<String>,
    /// Compare runs even if their loads were different
    #[arg(long)]
    pub(crate) anyway: bool,
}

impl CompareArgs {
    /// The folders of each build.
    #[must_use]
    pub(crate) fn builds(&self) -> Vec<Vec<PathBuf>> {
        let folders = |list: &String| list.split(',').map(PathBuf::from).collect();
        self.runs.iter().map(folders).collect()
    }
}

#[derive(Debug, Args)]
pub(crate) struct RunArgs {
    /// One host of a ring, such as that of `chordite init`. The run finds all nodes through it, follows
    /// those that come and go, and uses the native protocol over TLS. It sends 500 requests a second, half of them lookups,
    /// unless --rate and --lookups say otherwise. PORT is the p2p port [default: 7501]
    #[arg(long, value_parser = ring::Host::parse, value_name = "HOST[:PORT]")]
    #[arg(group = "over_tls", requires = "identity", conflicts_with = "targets")]
    ring: Option<ring::Host>,
    /// Targets as `HOST:PORT`, repeated or separated by commas; connections are spread over them
    /// evenly
    #[arg(
        short,
        long = "target",
        value_delimiter = ',',
        value_name = "HOST:PORT"
    )]
    targets: Vec<String>,
    /// Nodes for the native protocol over TLS: their p2p addresses, exactly as the nodes advertise
    /// them
    #[arg(
        long,
        value_delimiter = ',',
        value_name = "HOST:P2P",
        group = "over_tls",
        requires = "identity"
    )]
    native: Vec<String>,
    /// Folder with key.pem, cert.pem and ca.pem of a client, for --ring and --native
    #[arg(long, value_name = "DIR", requires = "over_tls")]
    identity: Option<PathBuf>,
    /// Protocol spoken to --target
    #[arg(long, value_enum, default_value_t = TargetProtocol::Dht)]
    protocol: TargetProtocol,
    /// Use TLS with --protocol resp. The file has the certificates of the authorities that the
    /// targets' certificates may come from
    #[arg(long, value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// Log in as this user, with --protocol resp or memcached. The password comes from the variable
    /// CHORDITE_PASSWORD. With resp, a password alone logs in as the default user
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Send the password without TLS to other machines too
    #[arg(long)]
    password_in_clear: bool,
    /// Send each request straight to the host that serves its key. One target is enough: it tells
    /// all hosts, and the run follows slots that move. In a closed loop, each host gets requests as
    /// fast as it answers, whatever its share of the keys. Only for --ring and --native, and for
    /// --protocol resp at the ports for Redis Cluster. Native requests also go to the shard of their
    /// key, if each thread has a connection for each shard. A closed loop then treats each shard like a host
    #[arg(long)]
    direct: bool,
    /// Send only INCR, with --protocol resp. An answer is wrong if it repeats, goes back or skips a
    /// number, so generators that run at the same time each need their own --data-seed
    #[arg(long, conflicts_with_all = ["puts", "mix", "preload", "ttl", "value_size"])]
    incr: bool,
    /// The admin port of a node. The report gets the ring's routing and mode from it, which the DHT
    /// API does not tell
    #[arg(long, value_name = "HOST:PORT")]
    admin: Option<String>,
    /// Size of a frame, for --protocol echo
    #[arg(long, default_value_t = 64, value_name = "BYTES")]
    frame_bytes: u32,
    #[command(flatten)]
    pub(crate) load: LoadArgs,
}

/// The load, whatever the targets are.
#[derive(Debug, Args)]
pub(crate) struct LoadArgs {
    #[command(flatten)]
    pace: PaceArgs,
    #[command(flatten)]
    data: DataArgs,
    #[command(flatten)]
    limits: LimitArgs,
    /// Folder for report.html, summary.json, slowest.csv, latency.hlog and latency.hgrm
    #[arg(short, long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Exit with status 1 on any error, not only on wrong or lost values
    #[arg(long)]
    pub(crate) strict: bool,
    /// Show neither progress nor the result table
    #[arg(short, long)]
    pub(crate) quiet: bool,
    #[arg(skip)]
    meters_nodes: bool,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Pace")]
struct PaceArgs {
    /// Open loop: send this many requests a second, however fast the targets answer. Without it:
    /// closed loop
    #[arg(short, long, value_parser = rate, value_name = "PER_SECOND")]
    rate: Option<f64>,
    /// Distribution of the arrivals of an open loop
    #[arg(long, value_enum, default_value_t = ArrivalArg::Poisson)]
    arrivals: ArrivalArg,
    /// Number of connections, over all targets; each target gets at least one. In an open loop, all
    /// targets get equal shares of the requests
    #[arg(short, long, value_parser = count, default_value = "8")]
    connections: u64,
    /// Requests in flight on one connection: exactly this many in a closed loop [default: 1], at
    /// most this many in an open loop [default: 1024]
    #[arg(short, long, value_parser = count)]
    depth: Option<u64>,
    /// Number of threads, at most one for each connection
    #[arg(long, value_parser = count, default_value = "1")]
    threads: u64,
    /// Time of load before the measurement
    #[arg(short, long, value_parser = duration, default_value = "2s")]
    warmup: Duration,
    /// Length of the measurement [default: 10s, unless --requests is given]
    #[arg(long, value_parser = duration)]
    duration: Option<Duration>,
    /// Number of requests to measure. Without --duration, the run fails if its targets do not
    /// answer for twice --deadline
    #[arg(short = 'n', long, value_parser = count)]
    requests: Option<u64>,
    /// Seed of arrivals, key choice and request mix, and of the ring of --dev and its churn
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Data")]
struct DataArgs {
    /// Number of keys
    #[arg(short, long, value_parser = count, default_value = "10k")]
    keys: u64,
    /// How often each key is requested
    #[arg(long, value_enum, default_value_t = Distribution::Uniform)]
    distribution: Distribution,
    /// Exponent of the Zipf distribution
    #[arg(long, default_value_t = 0.99)]
    theta: f64,
    /// Bytes of a value: always `64`, evenly from `16-1024`, or one of `64,256,1024`
    #[arg(long, default_value = "64", value_name = "BYTES")]
    value_size: ValueSizes,
    /// A mix of YCSB, in place of --puts and --distribution: ycsb-a (half updates), ycsb-b (5 %
    /// updates), ycsb-c (reads), ycsb-d (5 % inserts, reads of the newest keys) or ycsb-f (half of
    /// the reads are followed by a write of the same key, which counts as another request)
    #[arg(long, value_parser = Ycsb::parse, value_name = "NAME")]
    #[arg(conflicts_with_all = ["puts", "distribution", "theta"])]
    mix: Option<Ycsb>,
    /// Share of writes among reads and writes, from 0 to 1 or in percent
    #[arg(long, value_parser = share, default_value = "0.1", value_name = "SHARE")]
    puts: f64,
    /// Share of lookups among all requests, only with --ring and --native [default: 0, with --ring or
    /// churn 0.5]
    #[arg(long, value_parser = share, value_name = "SHARE")]
    lookups: Option<f64>,
    /// How lookups find the owner; several modes are used in rotation
    #[arg(long, value_enum, value_delimiter = ',', default_value = "cached")]
    lookup_modes: Vec<LookupArg>,
    /// Write every key before the run
    #[arg(long)]
    preload: bool,
    /// How writes over the DHT API are confirmed, since a PUT has no answer
    #[arg(long, value_enum, default_value_t = ConfirmArg::Each)]
    confirm: ConfirmArg,
    /// Lifetime of values in seconds; 0: the node decides
    #[arg(long, default_value_t = 0, value_name = "SECONDS")]
    ttl: u16,
    /// Keep the written keys. Otherwise they expire an hour after the run, unless --ttl or the DHT
    /// API has given them a lifetime, and the counters of --incr are deleted
    #[arg(long)]
    keep: bool,
    /// Has no effect: the ring's setting `replication` holds for all values
    #[arg(long = "replication", value_name = "R")]
    _replication: Option<u8>,
    /// Seed of keys and values: runs with the same seed share their data
    #[arg(long, default_value_t = 1)]
    data_seed: u64,
    /// Make the keys text that begins with these up to 21 bytes, such as `loadgen:`. Otherwise they are
    /// random bytes, which an application that scans the ring may not expect
    #[arg(long, value_name = "TEXT")]
    key_prefix: Option<KeyPrefix>,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Limits")]
struct LimitArgs {
    /// Time after which a request counts as an error. A later answer still counts for the latency
    #[arg(long, value_parser = duration, default_value = "5s")]
    deadline: Duration,
    /// Sleep until this long before an arrival, then spin
    #[arg(long, default_value_t = 20, value_name = "MICROSECONDS")]
    spin_us: u64,
    /// If the 99th percentile of the send lag is above this, report the generator as the bottleneck
    #[arg(long, value_parser = duration, default_value = "1ms")]
    lag_max: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum TargetProtocol {
    /// The DHT API, messages 650 to 653
    Dht,
    /// GET and SET, as in redis and valkey
    Resp,
    /// get and set in memcached's text protocol
    Memcached,
    /// Frames that the server returns unchanged
    Echo,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum ArrivalArg {
    Constant,
    Poisson,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum Distribution {
    Uniform,
    Zipf,
    /// 90 % of the requests go to a tenth of the keys
    HotCold,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum LookupArg {
    /// Recursive, arc cache first
    Cached,
    /// Recursive, without the arc cache
    Recursive,
    /// Iterative
    Iterative,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
enum ConfirmArg {
    /// A GET after every PUT confirms it
    Each,
    /// One GET after all PUTs that are sent together confirms them all
    Turn,
}

impl RunArgs {
    /// Asks the host of `--ring` for all nodes, which become the targets of the plan.
    pub(crate) fn find_nodes(&mut self) -> Result<Option<Census>, RunError> {
        if self.ring.is_none() {
            return Ok(None);
        }
        let census = survey::census(&self.plan(Vec::new())?)?;
        self.native = census.names();
        Ok(Some(census))
    }

    /// Advice for a run that has reached no target.
    #[must_use]
    pub(crate) fn advice(&self) -> Option<String> {
        let first = ring::Host::parse(self.targets.first()?).ok()?;
        (self.protocol == TargetProtocol::Dht).then(|| {
            format!(
                "a ring of `chordite init` closes the DHT API: measure it with \
                 `loadgen run --ring {} --identity DIR`",
                first.host
            )
        })
    }

    /// Checks the arguments and turns them into a plan. The error is one sentence for the operator.
    pub(crate) fn plan(&self, command: Vec<String>) -> Result<Plan, SetupError> {
        let protocol = self.protocol()?;
        let is_native = matches!(protocol, Protocol::Native { .. });
        let entry = Vec::from_iter(self.ring.iter().map(ring::Host::p2p));
        let names = match (is_native, self.native.is_empty()) {
            (true, true) => &entry,
            (true, false) => &self.native,
            (false, _) => &self.targets,
        };
        if names.is_empty() {
            let why = "no target: give --ring HOST, --target HOST:PORT or --native HOST:P2P";
            return Err(SetupError(why.to_owned()));
        }
        if self.tls_ca.is_some() && protocol != Protocol::Resp {
            let why = "--tls-ca is only for --protocol resp: --native always uses TLS, and the \
                       other protocols never do";
            return Err(SetupError(why.to_owned()));
        }
        let has_hosts = is_native || protocol == Protocol::Resp;
        if self.direct && !has_hosts {
            let why = "--direct needs --native or --protocol resp";
            return Err(SetupError(why.to_owned()));
        }
        let mut plan = self.load.plan(protocol, names, command)?;
        if self.ring.is_some() {
            ring::apply_defaults(&self.load, &mut plan);
        }
        plan.tls_ca = self.tls_ca.clone();
        let password = http_client::password::from_environment();
        plan.credentials = Credentials::new(&plan.protocol, self.user.clone(), password)?;
        plan.in_clear = http_client::password::InClear::asked(self.password_in_clear);
        plan.is_direct = self.direct;
        let admin = self
            .admin
            .as_ref()
            .map(|it| Target::parse(it, false))
            .transpose();
        plan.admin = admin
            .map_err(|why| SetupError(format!("--admin: {why}")))?
            .map(|it| it.address);
        if self.incr {
            use_counters(&mut plan)?;
        }
        let has_new_keys = plan.mix.ycsb.map(Ycsb::writes) == Some(Writes::Insert);
        if self.direct && has_new_keys && plan.load == Load::Closed {
            let why = "--direct with --mix ycsb-d needs --rate: in a closed loop, each connection \
                       requests the keys of its own host, and new keys may belong to any host";
            return Err(SetupError(why.to_owned()));
        }
        Ok(plan)
    }

    fn protocol(&self) -> Result<Protocol, String> {
        if let Some(identity) = &self.identity {
            if !self.targets.is_empty() {
                return Err("--target and --native exclude each other".to_owned());
            }
            return Ok(Protocol::Native {
                identity: identity.clone(),
            });
        }
        match self.protocol {
            TargetProtocol::Dht => Ok(Protocol::Dht),
            TargetProtocol::Resp => Ok(Protocol::Resp),
            TargetProtocol::Memcached => Ok(Protocol::Memcached),
            TargetProtocol::Echo if (1..=FRAME_BYTES_MAX).contains(&self.frame_bytes) => {
                Ok(Protocol::Echo {
                    frame_bytes: self.frame_bytes,
                })
            }
            TargetProtocol::Echo => Err(format!("--frame-bytes must be 1 to {FRAME_BYTES_MAX}")),
        }
    }
}

impl LoadArgs {
    /// The length of the measurement; `None` if only the number of requests ends it.
    pub(crate) fn length(&self) -> Option<Duration> {
        let is_counted = self.pace.requests.is_some();
        self.pace.duration.or((!is_counted).then_some(DURATION))
    }

    /// The plan for these targets.
    fn plan(
        &self,
        protocol: Protocol,
        names: &[String],
        command: Vec<String>,
    ) -> Result<Plan, String> {
        let is_native = matches!(protocol, Protocol::Native { .. });
        if self.data.mix.is_some() && matches!(protocol, Protocol::Echo { .. }) {
            return Err("--mix needs keys, and --protocol echo has none".to_owned());
        }
        let pace = &self.pace;
        let connections = pace.connections.max(names.len() as u64);
        let connections = bounded("--connections", connections, CONNECTIONS_MAX)?;
        let threads = bounded("--threads", pace.threads, connections.into())?;
        let load = self.load();
        let depth_default = if load == Load::Closed { 1 } else { OPEN_DEPTH };
        let depth = bounded("--depth", pace.depth.unwrap_or(depth_default), DEPTH_MAX)?;
        if self.limits.deadline.is_zero() {
            return Err("--deadline must be above zero".to_owned());
        }
        let bytes = self.data.data()?.sizes.max() as usize;
        if protocol == Protocol::Dht && bytes > dht_api::VALUE_BYTES_MAX {
            let most = dht_api::VALUE_BYTES_MAX;
            return Err(format!("the DHT API has values of at most {most} bytes"));
        }
        let duration = self.length();
        if duration == Some(Duration::ZERO) {
            return Err("--duration must be above zero".to_owned());
        }
        let targets = names.iter().map(|name| Target::parse(name, is_native));
        let targets = targets.collect::<Result<_, _>>()?;
        let mut plan = Plan::new(protocol, self.data.data()?, self.mix(is_native)?);
        (plan.targets, plan.load, plan.seed) = (targets, load, pace.seed);
        (plan.connections, plan.depth, plan.threads) = (connections, depth, threads);
        (plan.warmup, plan.duration, plan.requests) = (pace.warmup, duration, pace.requests);
        plan.preload = self.data.preload && !matches!(plan.protocol, Protocol::Echo { .. });
        plan.key_prefix.clone_from(&self.data.key_prefix);
        (plan.is_strict, plan.meters_nodes) = (self.strict, self.meters_nodes);
        plan.keeps_keys = self.data.keep;
        plan.confirm = match self.data.confirm {
            ConfirmArg::Each => Confirm::Each,
            ConfirmArg::Turn => Confirm::Turn,
        };
        (plan.deadline, plan.lag_max) = (self.limits.deadline, self.limits.lag_max);
        plan.spin = Duration::from_micros(self.limits.spin_us);
        (plan.out, plan.quiet, plan.command) = (self.out.clone(), self.quiet, command);
        Ok(plan)
    }

    fn load(&self) -> Load {
        match self.pace.rate {
            None => Load::Closed,
            Some(rate_per_s) => Load::Open {
                rate_per_s,
                arrivals: match self.pace.arrivals {
                    ArrivalArg::Constant => Arrivals::Constant,
                    ArrivalArg::Poisson => Arrivals::Poisson,
                },
            },
        }
    }

    fn mix(&self, is_native: bool) -> Result<Mix, String> {
        let lookup_ratio = self.data.lookups.unwrap_or_default();
        if lookup_ratio > 0.0 && !is_native {
            return Err("--lookups needs --native: other protocols have no lookups".to_owned());
        }
        let mode = |mode: &LookupArg| match mode {
            LookupArg::Cached => LookupMode::Cached,
            LookupArg::Recursive => LookupMode::Recursive,
            LookupArg::Iterative => LookupMode::Iterative,
        };
        Ok(Mix {
            put_ratio: self.data.mix.map_or(self.data.puts, Ycsb::put_ratio),
            ycsb: self.data.mix,
            lookup_ratio,
            lookup_modes: self.data.lookup_modes.iter().map(mode).collect(),
        })
    }
}

impl DataArgs {
    fn data(&self) -> Result<Data, String> {
        let popularity = match self.distribution {
            Distribution::Uniform => Popularity::Uniform,
            Distribution::Zipf => Popularity::Zipf { theta: self.theta },
            Distribution::HotCold => Popularity::HotCold,
        };
        let popularity = self.mix.map_or(popularity, Ycsb::popularity);
        if self.keys > KEYS_MAX {
            return Err(format!("--keys is at most {KEYS_MAX}"));
        }
        if KeyPicker::new(self.keys, popularity).is_none() {
            return Err(format!("--theta {} must be 0 or more", self.theta));
        }
        Ok(Data {
            keys: self.keys,
            popularity,
            data_seed: self.data_seed,
            sizes: self.value_size.clone(),
            ttl_s: self.ttl,
        })
    }
}

fn use_counters(plan: &mut Plan) -> Result<(), String> {
    if plan.protocol != Protocol::Resp {
        let name = plan.protocol.name();
        return Err(format!(
            "--incr needs --protocol resp: the generator has no INCR over {name}"
        ));
    }
    bounded("with --incr, --keys", plan.data.keys, COUNTERS_MAX)?;
    plan.is_incr = true;
    plan.mix.put_ratio = 1.0;
    plan.data.sizes = ValueSizes::Fixed(i64::BITS / 8);
    Ok(())
}

fn bounded(flag: &str, value: u64, max: u64) -> Result<u32, String> {
    match u32::try_from(value) {
        Ok(value) if u64::from(value) <= max => Ok(value),
        _ => Err(format!("{flag} {value} is above {max}")),
    }
}

const DURATION: Duration = Duration::from_secs(10);
const OPEN_DEPTH: u64 = 1_024;
const CONNECTIONS_MAX: u64 = 60_000;
const DEPTH_MAX: u64 = 65_536;
/// With one bit for each key, this many keys take 1.25 GB.
const KEYS_MAX: u64 = 10_000_000_000;
/// The check of this many counters takes 1 GB.
const COUNTERS_MAX: u64 = 25_000_000;
/// The same limit as for values.
const FRAME_BYTES_MAX: u32 = proto::limits::VALUE_BYTES_MAX as u32;

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;

    fn plan(arguments: &str) -> Result<Plan, String> {
        let words = ["loadgen", "run"]
            .into_iter()
            .chain(arguments.split_whitespace());
        let cli = Cli::try_parse_from(words).map_err(|error| error.to_string())?;
        let Command::Run(run) = cli.command else {
            panic!("the command is `run`")
        };
        run.plan(Vec::new()).map_err(|error| error.0)
    }

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
    }

    #[test]
    fn targets_are_listed_or_repeated() {
        let plan = plan("--target 127.0.0.1:1,127.0.0.1:2 -t [::1]:3").unwrap();
        let names: Vec<_> = plan.targets.iter().map(|target| &*target.name).collect();
        assert_eq!(names, ["127.0.0.1:1", "127.0.0.1:2", "[::1]:3"]);
        assert_eq!((plan.load, plan.depth), (Load::Closed, 1));
        assert_eq!(plan.duration, Some(Duration::from_secs(10)));
    }

    #[test]
    fn every_target_gets_a_connection() {
        let targets = "127.0.0.1:1,127.0.0.1:2,127.0.0.1:3,127.0.0.1:4,127.0.0.1:5";
        let plan = plan(&format!("-t {targets} -c 2 --threads 2")).unwrap();
        let asked = (0..2).flat_map(|thread| plan.connections_of(thread));
        assert!(asked.eq(0..5));
    }

    #[test]
    fn a_rate_makes_it_an_open_loop() {
        let plan = plan("-t 127.0.0.1:1 --rate 5k --arrivals constant -n 100").unwrap();
        let arrivals = Arrivals::Constant;
        assert_eq!(
            plan.load,
            Load::Open {
                rate_per_s: 5_000.0,
                arrivals
            }
        );
        assert_eq!((plan.requests, plan.duration), (Some(100), None));
    }

    #[test]
    fn mistakes_are_named() {
        for (arguments, word) in [
            ("", "no target"),
            ("-t 127.0.0.1", "port"),
            (
                "-t 127.0.0.1:1 --native 127.0.0.1:2 --identity x",
                "exclude",
            ),
            ("--native 127.0.0.1:2", "--identity"),
            ("--ring 127.0.0.1", "--identity"),
            ("--identity x", "--ring"),
            (
                "--ring 127.0.0.1 --native 127.0.0.1:2 --identity x",
                "cannot",
            ),
            ("-t 127.0.0.1:1 --threads 9", "--threads 9 is above 8"),
            ("-t 127.0.0.1:1 --lookups 0.5", "--native"),
            ("-t 127.0.0.1:1 --rate 0", "rate"),
            ("-t 127.0.0.1:1 --value-size 0", "value size"),
            ("-t 127.0.0.1:1 --distribution zipf --theta=-1", "--theta"),
            (
                "-t 127.0.0.1:1 --protocol echo --frame-bytes 0",
                "--frame-bytes",
            ),
            ("-t 127.0.0.1:1 --deadline 0", "--deadline"),
            ("-t 127.0.0.1:1 --tls-ca ca.pem", "--protocol resp"),
            ("-t 127.0.0.1:1 --user ann", "--user is only"),
            ("-t 127.0.0.1:1 --incr", "no INCR over dht"),
            (
                "-t 127.0.0.1:1 --protocol resp --incr --preload",
                "--preload",
            ),
            (
                "-t 127.0.0.1:1 --protocol resp --incr -k 30000000",
                "--keys",
            ),
            ("-t 127.0.0.1:1 --direct", "--direct"),
            (
                "-t 127.0.0.1:1 --protocol resp --direct --mix ycsb-d",
                "needs --rate",
            ),
            ("-t 127.0.0.1:1 --mix ycsb-e", "scans ranges"),
            ("-t 127.0.0.1:1 --mix a", "ycsb-a, ycsb-b"),
            ("-t 127.0.0.1:1 --mix ycsb-a --puts 0.1", "--puts"),
            ("-t 127.0.0.1:1 --mix ycsb-a --protocol echo", "--mix"),
        ] {
            let error = plan(arguments).unwrap_err();
            assert!(error.contains(word), "{arguments}: {error}");
        }
    }
}
