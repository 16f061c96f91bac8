//! The command line of the benchmark harness. Every command is one call into the library.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bench::binaries::Binaries;
use bench::flood::{self, Flood};
use bench::floors::disk::{self, DiskWork};
use bench::floors::gateway_echo::End;
use bench::floors::minimal_client::{self, Work};
use bench::floors::{durable_floor, echo, gateway_echo};
use bench::process;
use bench::report::result::ResultFile;
use bench::report::{self, story};
use bench::run::{self, Client, RunOptions, smoke};
use bench::runner::{self, Runner};
use clap::{Args, CommandFactory as _, Parser, Subcommand};
use harness::binaries::workspace_dir;
use harness::certs::Pems;
use reporting::HTML_FILE;

/// Starts real nodes, puts them under load and stores the results.
#[derive(Parser)]
#[command(name = "bench", version)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Check the whole system in under 20 seconds: five nodes under load, every value verified
    Smoke {
        /// Folder in which the result folder is created [default: target/bench; bench-results if
        /// bench is installed]
        #[arg(long)]
        out: Option<PathBuf>,
    },
    /// Run a scenario in alternating rounds and write a result
    Run {
        /// Name of a built-in scenario, `etcd`, `failover`, `overlays`, or path of a .toml file
        #[arg(default_value = DEFAULT_SCENARIO)]
        scenario: String,
        /// Folder in which the result folder is created [default: results, or target/bench if the
        /// sources have uncommitted changes; bench-results if bench is installed]
        #[arg(long)]
        out: Option<PathBuf>,
        /// Keep the load generator's histograms of every turn in this folder
        #[arg(long, value_name = "DIR")]
        raw: Option<PathBuf>,
        /// Number of rounds, instead of the scenario's own
        #[arg(long)]
        rounds: Option<u32>,
        /// Length of a turn in seconds, instead of the scenario's own
        #[arg(long)]
        seconds: Option<f64>,
        /// Measure the `chordite` in this folder, such as `target/tuned`, instead of the one beside
        /// bench
        #[arg(long, value_name = "DIR")]
        build: Option<PathBuf>,
        /// Compare with another build: the folder of its `chordite`, such as `target/release` of
        /// another checkout
        ///
        /// Every ring of the scenario gets a twin called NAME-beside, which runs the other build.
        /// Both take their turns right after each other. For each load the result shows the cost in
        /// this build divided by the cost in the other. A ratio above 1.03 misses the goal.
        /// A scenario whose own goals name twins measures and judges only those.
        #[arg(long, value_name = "DIR")]
        beside: Option<PathBuf>,
        /// The program that sends the requests
        ///
        /// Loads that valkey-benchmark cannot send stay with loadgen, and loads with commands of
        /// their own always need valkey-benchmark. The result names the client of each load.
        #[arg(long, value_enum, default_value_t)]
        client: Client,
        /// Run only these loads or subjects, separated by commas; `lone-*` stands for all names that
        /// begin so
        #[arg(long, value_name = "NAMES", value_delimiter = ',')]
        only: Vec<String>,
        /// Exit with 1 if a goal is missed or was not measured
        #[arg(long)]
        check: bool,
        /// For the long tier: a miss within the noise is shown, but does not fail the check
        #[arg(long, hide = true, requires = "check")]
        allow_noise: bool,
    },
    /// Print a stored result as Markdown and restore its report.html, or write the page that sums up
    /// all results
    Report {
        /// Folder of the result; without it, results/README.md is written
        folder: Option<PathBuf>,
    },
    /// Print two stored results side by side
    Compare {
        /// Folder of the first result
        a: PathBuf,
        /// Folder of the second result
        b: PathBuf,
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
    #[command(flatten)]
    Part(Part),
}

/// Programs that bench starts itself. People can start them, too.
#[derive(Subcommand)]
enum Part {
    /// Run a bare echo server, the floor that nodes are compared with
    Echo {
        /// Port; 0 lets the kernel choose
        #[arg(long, default_value_t = 0)]
        port: u16,
    },
    /// Run a server that only writes requests to the disk and answers, the floor of durable writes
    ///
    /// It understands PUTs of the DHT API, each followed by a GET of its key.
    DurableFloor(DurableFloorOptions),
    /// Run one process of an echo server of several, the floor of a request through a gateway
    GatewayEcho {
        /// Folder with a node's identity, for the TLS between the processes
        #[arg(long)]
        identity: PathBuf,
        /// Address of the far end; without it, this is a far end
        #[arg(long, conflicts_with_all = ["folder", "follower"])]
        far: Option<SocketAddr>,
        /// Write everything durably to this folder before it is sent back
        #[arg(long)]
        folder: Option<PathBuf>,
        /// Address of another far end that gets a copy; one of these has to send it back first
        #[arg(long)]
        follower: Vec<SocketAddr>,
    },
    /// Write batches durably to the disk and do nothing else, to measure the disk's own limit
    Disk {
        /// Folder for the segments
        #[arg(long)]
        folder: PathBuf,
        /// Records in a batch
        #[arg(long, default_value_t = 16)]
        batch_records: u32,
        /// Bytes of a record
        #[arg(long, default_value_t = 256)]
        record_bytes: u32,
        /// Batches in flight
        #[arg(long, default_value_t = 4)]
        in_flight: u32,
        /// Seconds to run
        #[arg(long, default_value_t = 3.0)]
        seconds: f64,
    },
    /// Run a minimal closed-loop client of the echo server
    MinimalClient {
        /// Address of the echo server
        #[arg(long)]
        target: SocketAddr,
        /// Number of connections
        #[arg(long, default_value_t = 50)]
        connections: u32,
        /// Frames in flight on each connection
        #[arg(long, default_value_t = 1)]
        depth: u32,
        /// Bytes of a frame
        #[arg(long, default_value_t = 64)]
        frame_bytes: u32,
        /// Seconds to run
        #[arg(long, default_value_t = 3.0)]
        seconds: f64,
    },
    /// Flood a real node as a hostile client, for a limited time
    ///
    /// Prints `ready` when the flood has begun. Connections that the node closes are opened again.
    /// The last line of the output has the figures.
    Flood {
        /// The kind of flood
        kind: flood::Kind,
        /// Addresses of the port to flood, separated by commas
        #[arg(long, short, required = true, value_delimiter = ',')]
        target: Vec<SocketAddr>,
        /// Number of connections, instead of the number named above
        #[arg(long, short)]
        connections: Option<u32>,
        /// Folder with a client's identity, for lookups
        #[arg(long)]
        identity: Option<PathBuf>,
        /// Seconds to run
        #[arg(long, default_value_t = 10.0)]
        seconds: f64,
    },
    /// Remove a folder when the parent process has ended
    #[command(hide = true, name = process::CLEANER)]
    Clean { folder: PathBuf },
}

#[derive(Args)]
struct DurableFloorOptions {
    /// Folder for the segments
    #[arg(long)]
    folder: PathBuf,
    #[command(flatten)]
    tuning: durable_floor::Tuning,
    /// Understand SETs of the Redis protocol inside TLS instead, with the certificate in this
    /// folder, which has a node's identity
    #[arg(long)]
    identity: Option<PathBuf>,
}

fn main() -> ExitCode {
    match carry_out(Arguments::parse().command) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {}", told(&error));
            ExitCode::FAILURE
        }
    }
}

fn carry_out(command: Command) -> Result<()> {
    match command {
        Command::Smoke { out } => {
            let folder = smoke::run(out.as_deref(), own_command())?;
            println!("\nall values correct; files are in {}", folder.display());
        }
        Command::Run {
            scenario,
            out,
            raw,
            rounds,
            seconds,
            build,
            beside,
            client,
            only,
            check,
            allow_noise,
        } => {
            let options = RunOptions {
                out,
                raw,
                rounds,
                seconds,
                build,
                beside,
                client,
                only,
                command: own_command(),
            };
            if scenario == run::overlays::NAME {
                ensure!(!check, "{scenario} takes only --out and --seconds");
                return run::overlays::run(&options);
            }
            let (result, folder) = run::scenario(&scenario, &options)?;
            let results = workspace_dir().join("results");
            if folder.canonicalize()?.parent() == results.canonicalize().ok().as_deref() {
                // The page of all results names the latest run of each scenario.
                story::write(&results)?;
            }
            let (missed, judged) = (result.misses(), result.judged());
            if scenario == DEFAULT_SCENARIO {
                print!("{}", report::terminal::render(&result, &folder)?);
            } else {
                print!("{}", report::full_page(&result, &folder)?);
                if judged > 0 {
                    println!("\n{missed} of {judged} goals missed");
                }
            }
            println!("\nwritten to {}", folder.display());
            println!("page with plots: {}", folder.join(HTML_FILE).display());
            let faults = report::faults(&folder)?;
            ensure!(faults.is_empty(), "the run failed: {}", faults.join("; "));
            let mut goals = result.goals;
            goals.retain(|goal| !(allow_noise && runner::is_within_noise(goal)));
            let passes = !check || Runner::from_environment().failures(&goals) == 0;
            ensure!(passes, "{missed} of {judged} goals missed");
        }
        Command::Report {
            folder: Some(folder),
        } => {
            let result = ResultFile::read(&folder)?;
            print!("{}", report::full_page(&result, &folder)?);
            // The folder may be read-only, and the figures are printed already.
            if let Err(error) = report::restore_page(&result, &folder) {
                eprintln!(
                    "bench: {} gets no page for browsers: {error:#}",
                    folder.display()
                );
            }
        }
        Command::Report { folder: None } => {
            ensure!(
                Binaries::present()?.target().is_some(),
                "name the folder of a result: an installed bench has no stored results to sum up"
            );
            let results = workspace_dir().join("results");
            story::write(&results)?;
            println!("written: {}/README.md", results.display());
        }
        Command::Compare { a, b } => {
            let (a, b) = (ResultFile::read(&a)?, ResultFile::read(&b)?);
            print!("{}", report::comparison(&a, &b));
        }
        Command::Completions { shell } => {
            clap_complete::generate(
                shell,
                &mut Arguments::command(),
                "bench",
                &mut std::io::stdout(),
            );
        }
        Command::Man { out } => clap_mangen::generate_to(Arguments::command(), &out)
            .with_context(|| out.display().to_string())?,
        Command::Part(part) => play(part)?,
    }
    Ok(())
}

fn play(part: Part) -> Result<()> {
    match part {
        Part::Clean { folder } => process::clean(&folder),
        Part::Echo { port } => {
            echo::serve((Ipv4Addr::LOCALHOST, port).into()).context("the echo server failed")?;
        }
        Part::DurableFloor(options) => serve_durable_floor(&options)?,
        Part::GatewayEcho {
            identity,
            far,
            folder,
            follower: followers,
        } => {
            let end = far.map_or(End::Far { folder, followers }, |far| End::Near { far });
            serve_gateway_echo(&identity, &end)?;
        }
        Part::Disk {
            folder,
            batch_records,
            record_bytes,
            in_flight,
            seconds,
        } => {
            let outcome = disk::run(&DiskWork {
                folder,
                batch_records,
                record_bytes,
                in_flight,
                length: Duration::from_secs_f64(seconds),
            });
            let outcome = outcome.context("the disk program failed")?;
            println!("{}", serde_json::to_string(&outcome)?);
        }
        Part::MinimalClient {
            target,
            connections,
            depth,
            frame_bytes,
            seconds,
        } => {
            let outcome = minimal_client::run(Work {
                target,
                connections,
                depth,
                frame_bytes,
                length: Duration::from_secs_f64(seconds),
            });
            println!("{}", serde_json::to_string(&outcome?)?);
        }
        Part::Flood {
            kind,
            target,
            connections,
            identity,
            seconds,
        } => {
            let flood = Flood {
                kind,
                targets: target,
                connections,
                identity,
                length: Duration::from_secs_f64(seconds),
            };
            let outcome = flood.carry_out(|| println!("ready"))?;
            println!("{}", serde_json::to_string(&outcome)?);
        }
    }
    Ok(())
}

fn serve_durable_floor(options: &DurableFloorOptions) -> Result<()> {
    let read_tls = |identity| Pems::try_read(identity)?.tls_for_any_client();
    let tls = options.identity.as_deref().map(read_tls).transpose()?;
    let ready = |clients, metrics| println!("clients {clients}\nmetrics {metrics}");
    durable_floor::serve(&options.folder, options.tuning, tls.as_ref(), ready)
        .context("the floor program failed")
}

fn serve_gateway_echo(identity: &Path, end: &End) -> Result<()> {
    let pems = Pems::try_read(identity)?;
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
    println!("echo {}", listener.local_addr()?);
    gateway_echo::serve(&listener, &pems, end).context("the echo server failed")
}

/// The error and its causes in one line, without causes that an error already quotes.
fn told(error: &anyhow::Error) -> String {
    error.chain().fold(String::new(), |said, cause| {
        let cause = cause.to_string();
        match said.as_str() {
            "" => cause,
            text if text.contains(&cause) => said,
            text => format!("{text}: {cause}"),
        }
    })
}

/// The command line as a person would type it.
fn own_command() -> String {
    let words = std::env::args().skip(1);
    let words = std::iter::once("bench".to_owned()).chain(words);
    reporting::command_line(&Vec::from_iter(words))
}

/// The first thing that people run, so the terminal gets only a summary of its result.
const DEFAULT_SCENARIO: &str = "default";
