//! Floods: hostile clients of a node. Each kind overloads the node in a different way.
//!
//! A flood is limited in connections and in time. The load generator sends the requests and
//! lookups. `connection` opens the connections of all other kinds.

mod client_hello;
mod connection;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, Result};
use clap::ValueEnum;
use driver::run::open_files;
use serde::{Deserialize, Serialize};

use crate::binaries::Binaries;
use crate::generator::{Language, Run};
use crate::scenario::{Confirm, Distribution};

/// The options of a flood.
#[derive(Clone, PartialEq, Debug)]
pub struct Flood {
    pub kind: Kind,
    /// Addresses of the attacked port. Connections are spread over them round-robin.
    pub targets: Vec<SocketAddr>,
    /// Replaces the default number of connections.
    pub connections: Option<u32>,
    /// Folder with a client's identity, for lookups.
    pub identity: Option<PathBuf>,
    pub length: Duration,
}

impl Flood {
    /// Runs the flood. Calls `ready` when every connection has been tried, or right before the load
    /// generator starts.
    pub fn carry_out(&self, ready: impl FnOnce()) -> Result<Outcome> {
        open_files::raise_limit().context("cannot raise the limit of descriptors")?;
        match self.kind {
            Kind::Requests | Kind::Commands => {
                self.write_values(REQUESTS_KEYS, SMALL_BYTES)?;
                ready();
                return self.generate(&self.requests()?);
            }
            Kind::Lookups => {
                ready();
                return self.generate(&self.lookups()?);
            }
            Kind::LongValues => {
                self.write_values(LONG_KEYS, LONG_BYTES)?;
                // This client needs as much processor time for a long value as the node. The
                // lowest priority keeps it from delaying the measuring client on the same CPU.
                rustix::process::nice(19).context("cannot lower the priority")?;
                ready();
                return self.generate(&self.long_values());
            }
            Kind::Puts => {
                ready();
                return self.generate(&self.puts());
            }
            Kind::Pipelines => self.write_values(connection::KEYS, 1)?,
            Kind::NeverRead => self.write_values(connection::KEYS, LARGE_BYTES)?,
            Kind::Idle | Kind::Hellos | Kind::Strangers => {}
        }
        connection::keep(self.kind, &self.targets, self.count(), self.length, ready)
    }

    fn count(&self) -> u32 {
        self.connections.unwrap_or(self.kind.connections())
    }

    /// The protocol in which the flood reads and writes values.
    const fn language(&self) -> Language {
        match self.kind.port() {
            Port::Resp => Language::Resp,
            Port::Api | Port::P2p | Port::All => Language::Dht,
        }
    }

    fn requests(&self) -> Result<Run> {
        Ok(Run {
            connections: self.count(),
            depth: if self.kind == Kind::Commands {
                1024
            } else {
                256
            },
            ..self.run(self.language(), REQUESTS_KEYS)
        })
    }

    fn long_values(&self) -> Run {
        Run {
            connections: self.count(),
            value_bytes: LONG_BYTES,
            puts: 0.5,
            rate: Some(20.0),
            ..self.run(Language::Resp, LONG_KEYS)
        }
    }

    fn puts(&self) -> Run {
        Run {
            connections: self.count(),
            depth: 256,
            value_bytes: LARGE_BYTES,
            puts: 1.0,
            confirm: Confirm::Turn,
            ..self.run(Language::Dht, connection::KEYS)
        }
    }

    fn lookups(&self) -> Result<Run> {
        let identity = self.identity.clone().context("lookups need --identity")?;
        Ok(Run {
            connections: self.count(),
            depth: 512,
            lookups: Some((1.0, "iterative".to_owned())),
            ..self.run(Language::Native(identity), REQUESTS_KEYS)
        })
    }

    fn write_values(&self, keys: u64, value_bytes: u32) -> Result<()> {
        let run = Run {
            value_bytes,
            connections: 8,
            preload: true,
            // A short time could pass before the first request, and such a run fails.
            length: Duration::ZERO,
            ..self.run(self.language(), keys)
        };
        self.generate(&run)
            .context("cannot write the values that the flood requests")
            .map(drop)
    }

    /// The options that all runs share: reads, one at a time.
    fn run(&self, language: Language, keys: u64) -> Run {
        Run {
            targets: self.targets.iter().map(SocketAddr::to_string).collect(),
            language,
            password: None,
            is_direct: false,
            connections: 1,
            depth: 1,
            threads: 1,
            keys,
            distribution: Distribution::Uniform,
            seed: 1,
            data_seed: connection::DATA_SEED,
            value_bytes: SMALL_BYTES,
            puts: 0.0,
            is_incr: false,
            confirm: Confirm::Each,
            lookups: None,
            rate: None,
            preload: false,
            length: self.length,
            warmup: Duration::ZERO,
            core: None,
        }
    }

    fn generate(&self, run: &Run) -> Result<Outcome> {
        let folder = tempfile::tempdir()?;
        let summary = run
            .carry_out(&Binaries::present()?.loadgen, folder.path())?
            .summary;
        let counts = summary.counts;
        Ok(Outcome {
            opened: u64::from(run.connections) + counts.reconnects,
            refused: 0,
            closed: counts.reconnects,
            answers: counts.completed,
            absent: counts.absent,
        })
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    /// DHT API: 600 connections with 256 GETs in flight on each
    Requests,
    /// Any port: 1,200 connections that send nothing
    Idle,
    /// P2p port: 100 links of a client (--identity) with 512 iterative lookups in flight on each
    Lookups,
    /// P2p port: 7,700 connections a second that send the same ClientHello and leave
    Hellos,
    /// DHT API: 300 connections that send thousands of GETs ahead and read the answers
    Pipelines,
    /// P2p port: 5,000 connections that never start a handshake
    Strangers,
    /// DHT API: 8,000 connections that request large values and never read an answer
    NeverRead,
    /// Redis port: 600 connections with 1,024 GETs in flight on each
    Commands,
    /// Redis port: one connection that reads and writes ten values of 1 MiB a second each
    LongValues,
    /// DHT API: one connection with 256 PUTs of 60 kB in flight
    Puts,
}

/// The port of a node that a flood attacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Port {
    /// The port of the DHT API.
    Api,
    /// The port for links with other nodes and native clients.
    P2p,
    /// The port of the Redis protocol.
    Resp,
    All,
}

impl Kind {
    /// The name on the command line.
    #[must_use]
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Idle => "idle",
            Self::Lookups => "lookups",
            Self::Hellos => "hellos",
            Self::Pipelines => "pipelines",
            Self::Strangers => "strangers",
            Self::NeverRead => "never-read",
            Self::Commands => "commands",
            Self::LongValues => "long-values",
            Self::Puts => "puts",
        }
    }

    #[must_use]
    pub(crate) const fn port(self) -> Port {
        match self {
            Self::Requests | Self::Pipelines | Self::NeverRead | Self::Puts => Port::Api,
            Self::Lookups | Self::Hellos | Self::Strangers => Port::P2p,
            Self::Commands | Self::LongValues => Port::Resp,
            Self::Idle => Port::All,
        }
    }

    /// The default number of connections.
    #[must_use]
    pub(crate) const fn connections(self) -> u32 {
        match self {
            Self::Requests | Self::Commands => 600,
            Self::Idle => 1_200,
            Self::Lookups => 100,
            // Each connection is opened ten times a second.
            Self::Hellos => 770,
            Self::Pipelines => 300,
            Self::Strangers => 5_000,
            Self::NeverRead => 8_000,
            Self::LongValues | Self::Puts => 1,
        }
    }
}

/// The figures of a flood.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// Connections opened, including those that were opened again.
    pub opened: u64,
    /// Failed attempts to open a connection.
    pub refused: u64,
    /// Connections that the node closed.
    pub closed: u64,
    pub answers: u64,
    /// Answers that call an existing value absent.
    pub(crate) absent: u64,
}

const REQUESTS_KEYS: u64 = 20_000;
const SMALL_BYTES: u32 = 64;
const LARGE_BYTES: u32 = 60_000;
/// The longest value that a node takes.
const LONG_BYTES: u32 = 1024 * 1024;
const LONG_KEYS: u64 = 20;
