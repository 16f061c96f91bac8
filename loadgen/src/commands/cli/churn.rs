//! The arguments of `loadgen churn`: those of a load, and how nodes come and go.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use driver::plan::{Plan, Protocol};
use driver::protocol::dialect::SetupError;
use driver::recording::HistoryPace;
use proto::message::LookupMode;
use reporting::quantity::duration;

use super::ring::{self, Host};
use super::{LoadArgs, RunArgs, TargetProtocol};
use crate::commands::churn::partitions::{self, Partition, Partitions};
use crate::commands::churn::{Agenda, Course, Habits, Promise, script};
use crate::commands::fleet::dev_ring::DevPlan;
use crate::commands::fleet::{End, Remote};

#[derive(Debug, Args)]
pub(crate) struct ChurnArgs {
    #[command(flatten)]
    pub(super) nodes: NodeArgs,
    #[command(flatten)]
    pub(crate) load: LoadArgs,
}

#[derive(Debug, Args)]
#[command(next_help_heading = "Churn")]
pub(super) struct NodeArgs {
    /// Start a local ring of this many nodes for the run
    #[arg(long, value_name = "NODES", conflicts_with_all = ["fleet", "identity"])]
    #[arg(value_parser = clap::value_parser!(u16).range(1..=1_000))]
    pub(super) dev: Option<u16>,
    /// Set a configuration key of these nodes, such as `finger_bits=1`
    #[arg(long = "set", value_name = "KEY=VALUE", requires = "dev")]
    pub(super) settings: Vec<String>,
    /// Give these nodes the routing of the Chord papers: fingers at powers of 2, two successors,
    /// no cache
    #[arg(long, value_parser = ["paper"], value_name = "NAME", requires = "dev")]
    preset: Option<String>,
    /// Delay each direction between these nodes (40ms), or a CSV with their round trips in ms
    #[arg(long, value_name = "TIME|FILE", requires = "dev")]
    delay: Option<String>,
    /// Make each delay up to so much shorter or longer
    #[arg(long, value_name = "TIME", requires = "dev")]
    jitter: Option<String>,
    /// Give up if the ring is not ready after this time [default: 60s for the start of --dev, 120s
    /// for the return of all nodes after the run]
    #[arg(long, value_parser = timeout, value_name = "TIME")]
    timeout: Option<Duration>,
    /// The page of a running `chordite dev`
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:7600")]
    fleet: SocketAddr,
    /// One host of a ring on other hosts, such as that of `chordite init`. PORT is that of its admin
    /// pages, with TLS or without [default: 7801]. The password comes from CHORDITE_PASSWORD. The two
    /// commands end the nodes and bring them back
    #[arg(long, value_parser = Host::parse, value_name = "HOST[:PORT]")]
    #[arg(requires_all = ["end_command", "return_command"])]
    #[arg(conflicts_with_all = ["dev", "fleet"])]
    ring: Option<Host>,
    /// The port of the admin pages of all nodes of that ring [default: 7601, with TLS the port of
    /// --ring]
    #[arg(long, value_name = "PORT")]
    admin_port: Option<u16>,
    /// Send the password to the admin pages of that ring even if they have no TLS
    #[arg(long, requires = "ring")]
    password_in_clear: bool,
    /// Command that ends a node, for example with ssh. {host} and {node} stand for its host and
    /// name, {number} for its place among the names in alphabetical order, from 0, and {order} for
    /// the end: kill, stop, leave or pause
    #[arg(long, value_name = "COMMAND", requires = "ring")]
    end_command: Option<String>,
    /// Command that starts the node again, such as `ssh {host} systemctl start chordite`
    #[arg(long, value_name = "COMMAND", requires = "ring")]
    return_command: Option<String>,
    /// The folder with the identity of a client: `client` in the folder of a local ring
    #[arg(long, value_name = "DIR", required_unless_present = "dev")]
    identity: Option<PathBuf>,
    /// File that says which node ends when, and how, in place of --session, --shape and --end
    #[arg(long, value_name = "FILE", conflicts_with_all = ["session", "shape", "end"])]
    script: Option<PathBuf>,
    /// Mean time for which a node stays
    #[arg(long, value_parser = duration, default_value = "60s", value_name = "TIME")]
    pub(super) session: Duration,
    /// Time after which half of the nodes have ended, in place of --session
    #[arg(long, value_parser = duration, value_name = "TIME")]
    #[arg(conflicts_with_all = ["session", "script"])]
    half_life: Option<Duration>,
    /// Shape of the Weibull distribution of these times; 1 is exponential
    #[arg(long, default_value_t = 1.0)]
    shape: f64,
    /// Time until a node comes back
    #[arg(long = "return", value_parser = duration, default_value = "5s", value_name = "TIME")]
    absence: Duration,
    /// How nodes end
    #[arg(long, value_enum, default_value_t = End::Kill)]
    end: End,
    /// Start a new node of --dev instead of bringing back the one that has ended. The nodes get
    /// `repair_delay=0s`, unless --set says otherwise
    #[arg(long, conflicts_with_all = ["identity", "partition"])]
    replace: bool,
    /// Also look up the same key from ten nodes at the same time, ten times a second, and count the
    /// answers that agree with their majority
    #[arg(long)]
    consistency: bool,
    /// Skip each event that would leave a key without a majority of its hosts. With three copies, only
    /// one node is away at a time
    #[arg(long, conflicts_with = "partition")]
    keep_majority: bool,
    /// Also use counters and locks. Fail if an answer breaks this promise, or if slots are in doubt
    /// at the end [default without a value: complete]
    #[arg(long, value_enum, value_name = "PROMISE")]
    #[arg(num_args = 0..=1, default_missing_value = "complete")]
    judge: Option<Promise>,
    /// The number of these counters, and of the locks
    #[arg(long, default_value_t = 300, value_name = "COUNT", requires = "judge")]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    judge_keys: u16,
    /// Also use registers, counters, locks and accounts, and write these calls to a file for
    /// `loadgen check`. The nodes must be those of `chordite dev`, without a password
    #[arg(long, value_name = "FILE", conflicts_with = "ring")]
    pub(super) history: Option<PathBuf>,
    /// Calls a second in that history
    #[arg(
        long,
        default_value_t = 250,
        value_name = "COUNT",
        requires = "history"
    )]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    history_rate: u16,
    /// Calls on one register, counter, lock or set of accounts, after which a new one takes its place
    #[arg(
        long,
        default_value_t = 500,
        value_name = "COUNT",
        requires = "history"
    )]
    #[arg(value_parser = clap::value_parser!(u16).range(1..))]
    history_calls: u16,
    /// Also partition the ring, in one of these ways at a time, for as long as --return says
    #[arg(
        long,
        value_enum,
        value_name = "KIND",
        value_delimiter = ',',
        requires = "dev"
    )]
    partition: Vec<Partition>,
    /// Time before each partition
    #[arg(long, value_parser = duration, default_value = "5s", value_name = "TIME")]
    #[arg(requires = "partition")]
    partition_pause: Duration,
    #[arg(skip)]
    pub(super) spacing: Spacing,
}

/// How sessions end.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(super) enum Spacing {
    #[default]
    Random,
    /// At equal intervals, so that short runs can be compared.
    Even,
    Never,
}

/// The nodes of a run with churn.
#[derive(Debug)]
pub(crate) enum Nodes {
    /// A new local ring.
    Dev(DevPlan),
    /// Those of the `chordite dev` with its page at this address.
    Fleet(SocketAddr),
    /// Those of a ring on other hosts.
    Elsewhere(Remote),
}

fn timeout(text: &str) -> Result<Duration, String> {
    let timeout = Some(duration(text)?).filter(|timeout| timeout.as_millis() > 0);
    timeout.ok_or_else(|| "must be at least 1ms".to_owned())
}

/// The mean of a Weibull distribution with this median.
fn mean_session(median: Duration, shape: f64) -> Duration {
    let scale = median.as_secs_f64() / std::f64::consts::LN_2.powf(1.0 / shape);
    let mean = scale * libm::tgamma(1.0 + 1.0 / shape);
    Duration::from_secs_f64(mean.min(f64::from(u32::MAX)))
}

impl ChurnArgs {
    pub(crate) fn nodes(&self) -> Nodes {
        let nodes = &self.nodes;
        match (nodes.dev, nodes.ring.clone()) {
            (Some(count), _) => {
                let preset = nodes.preset.iter().map(|name| format!("--preset={name}"));
                let settings = nodes.settings.iter().map(|it| format!("--set={it}"));
                let delay = nodes.delay.iter().map(|it| format!("--delay={it}"));
                let jitter = nodes.jitter.iter().map(|it| format!("--jitter={it}"));
                let file = || format!("--set=partition_file={}", partitions::file().display());
                let file = self.partitions().map(|_| file());
                // The ring would otherwise wait for each dead node, and meanwhile lose further copies.
                let repair = nodes.replace.then(|| "--set=repair_delay=0s".to_owned());
                let all = preset
                    .chain(repair)
                    .chain(settings)
                    .chain(delay)
                    .chain(jitter);
                Nodes::Dev(DevPlan {
                    nodes: count,
                    flags: all.chain(file).collect(),
                    seed: self.load.pace.seed,
                })
            }
            (None, None) => Nodes::Fleet(nodes.fleet),
            (None, Some(Host { host, port })) => Nodes::Elsewhere(Remote {
                host,
                port,
                admin_port: nodes.admin_port,
                in_clear: http_client::password::InClear::asked(nodes.password_in_clear),
                identity: nodes.identity.clone().unwrap_or_default(),
                end_command: nodes.end_command.clone().unwrap_or_default(),
                return_command: nodes.return_command.clone().unwrap_or_default(),
            }),
        }
    }

    /// The folder with the identity of a client of a running ring.
    pub(crate) fn identity(&self) -> Option<&Path> {
        self.nodes.identity.as_deref()
    }

    pub(crate) const fn timeout(&self) -> Option<Duration> {
        self.nodes.timeout
    }

    pub(crate) const fn keeps_majority(&self) -> bool {
        self.nodes.keep_majority
    }

    pub(crate) const fn checks_consistency(&self) -> bool {
        self.nodes.consistency
    }

    /// The promise to judge, and the number of counters for that.
    pub(crate) fn judge(&self) -> Option<(Promise, u16)> {
        Some((self.nodes.judge?, self.nodes.judge_keys))
    }

    pub(crate) fn history(&self) -> Option<&Path> {
        self.nodes.history.as_deref()
    }

    pub(crate) const fn history_pace(&self) -> HistoryPace {
        HistoryPace {
            calls_per_s: self.nodes.history_rate,
            object_calls_max: self.nodes.history_calls,
        }
    }

    pub(crate) fn partitions(&self) -> Option<Partitions> {
        let nodes = &self.nodes;
        (!nodes.partition.is_empty()).then(|| Partitions {
            kinds: nodes.partition.clone(),
            pause: nodes.partition_pause,
            length: nodes.absence,
        })
    }

    fn course(&self) -> Result<Course, SetupError> {
        let NodeArgs { shape, session, .. } = self.nodes;
        if self.nodes.dev < Some(2) && self.partitions().is_some() {
            return Err(SetupError("--partition needs two nodes or more".to_owned()));
        }
        let has_commands = self.nodes.end_command.is_some() && self.nodes.return_command.is_some();
        if self.nodes.ring.is_some() && self.causes_churn() && !has_commands {
            let why = "to end nodes of --ring, give --end-command and --return-command";
            return Err(SetupError(why.to_owned()));
        }
        if let Some(path) = &self.nodes.script {
            let events = script::read(path, self.nodes.absence).map_err(SetupError)?;
            return Ok(Course::Script(events));
        }
        if !(0.1..=10.0).contains(&shape) {
            return Err(format!("--shape {shape} is not between 0.1 and 10").into());
        }
        let half_life = self.nodes.half_life;
        let session = half_life.map_or(session, |median| mean_session(median, shape));
        if session.is_zero() {
            return Err(SetupError(
                "--session and --half-life must be above zero".to_owned(),
            ));
        }
        if self.nodes.spacing == Spacing::Even && self.load.length().is_none() {
            let why = "evenly spaced ends need --duration, also with --requests";
            return Err(SetupError(why.to_owned()));
        }
        Ok(Course::Habits(Habits {
            session,
            shape,
            absence: self.nodes.absence,
            end: self.nodes.end,
        }))
    }

    fn causes_churn(&self) -> bool {
        let nodes = &self.nodes;
        nodes.spacing != Spacing::Never || nodes.script.is_some() || !nodes.partition.is_empty()
    }

    /// The course for a ring of so many nodes.
    pub(crate) fn agenda(&self, nodes: usize) -> Result<Agenda, SetupError> {
        let agenda = match (self.course()?, self.nodes.spacing, self.load.length()) {
            (Course::Habits(habits), Spacing::Even, Some(length)) => {
                Some(Agenda::even(habits, nodes, length)?)
            }
            (Course::Habits(_), Spacing::Never, _) => None,
            (course, ..) => Some(Agenda::from(course)),
        };
        Ok(match agenda.filter(Agenda::has_events) {
            Some(agenda) => agenda.replacing(self.nodes.replace),
            None => Agenda::empty(self.partitions().is_some()),
        })
    }

    /// The same load for `loadgen run`, if it needs neither the admin pages nor the password of a deployed ring.
    pub(crate) fn into_run(mut self) -> Result<RunArgs, Box<Self>> {
        let nodes = &self.nodes;
        let has_usual_ports =
            nodes.ring.as_ref().is_some_and(|it| it.port.is_none()) && nodes.admin_port.is_none();
        if self.causes_churn() || !has_usual_ports || nodes.judge.is_some() || nodes.consistency {
            return Err(Box::new(self));
        }
        self.load.data.preload = true;
        Ok(RunArgs {
            ring: self.nodes.ring,
            targets: Vec::new(),
            native: Vec::new(),
            identity: self.nodes.identity,
            protocol: TargetProtocol::Dht,
            tls_ca: None,
            user: None,
            password_in_clear: false,
            direct: false,
            incr: false,
            admin: None,
            frame_bytes: 0,
            load: self.load,
        })
    }

    /// The plan for a run on the nodes `names`.
    pub(crate) fn plan(
        &self,
        names: &[String],
        identity: &Path,
        command: Vec<String>,
    ) -> Result<Plan, SetupError> {
        let identity = identity.to_owned();
        let mut plan = self
            .load
            .plan(Protocol::Native { identity }, names, command)?;
        (plan.preload, plan.has_churn) = (true, true);
        ring::apply_defaults(&self.load, &mut plan);
        let may_cache = self
            .nodes
            .settings
            .iter()
            .any(|it| it.starts_with("lookup_shortcuts"));
        if self.nodes.preset.is_some()
            && !may_cache
            && plan.mix.lookup_modes == [LookupMode::Cached]
        {
            // These nodes have no cache.
            plan.mix.lookup_modes = vec![LookupMode::Recursive];
        }
        Ok(plan)
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use driver::plan::Load;

    use super::*;
    use crate::commands::cli::{Cli, Command};

    fn parse(arguments: &str) -> Result<ChurnArgs, String> {
        let words = ["loadgen", "churn"].into_iter().chain(arguments.split(' '));
        match Cli::try_parse_from(words)
            .map_err(|error| error.to_string())?
            .command
        {
            Command::Churn(churn) => Ok(*churn),
            other => panic!("{other:?} is not `churn`"),
        }
    }

    #[test]
    fn the_ring_is_a_new_one_or_runs_already() {
        let new = parse("--dev 3").unwrap();
        assert!(
            matches!(new.nodes(), Nodes::Dev(DevPlan { nodes: 3, .. })) && new.identity().is_none()
        );
        let running = parse("--fleet 127.0.0.1:1 --identity ring/client").unwrap();
        assert!(matches!(running.nodes(), Nodes::Fleet(page) if page.port() == 1));
        let plan = running
            .plan(&["127.0.0.1:2".into()], Path::new("x"), vec![])
            .unwrap();
        assert!(matches!(plan.load, Load::Open { .. }) && plan.preload);
        assert!((plan.mix.lookup_ratio - 0.5).abs() < f64::EPSILON);
        for (arguments, why) in [
            ("--session 5s", "--identity"),
            ("--dev 3 --judge all", "complete, writes"),
            ("--dev 3 --judge --judge-keys 0", "--judge-keys"),
            ("--dev 3 --judge-keys 5", "--judge [<PROMISE>]"),
            ("--dev 3 --history-rate 5", "--history <FILE>"),
            ("--dev 3 --history x --history-calls 0", "--history-calls"),
            ("--dev 3 --identity x", "--identity"),
            ("--dev 3 --target 127.0.0.1:1", "--target"),
        ] {
            let error = parse(arguments).unwrap_err();
            assert!(error.contains(why), "{arguments}: {error}");
        }
        assert!(parse("--dev 3 --shape 0").unwrap().course().is_err());
    }

    #[test]
    fn the_half_life_is_the_median_of_the_sessions() {
        let mean = |shape| mean_session(Duration::from_secs(100), shape).as_secs();
        assert_eq!([0.5, 1.0, 2.0].map(mean), [416, 144, 106]);
    }

    #[test]
    fn the_ring_may_get_more_time() {
        let timeout = |arguments| parse(arguments).map(|churn| churn.timeout());
        assert_eq!(timeout("--dev 3"), Ok(None));
        assert_eq!(
            timeout("--dev 3 --timeout 300s"),
            Ok(Some(Duration::from_secs(300)))
        );
        assert!(timeout("--dev 3 --timeout 0").is_err());
    }
}
