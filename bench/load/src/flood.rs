//! The kinds of floods, and the connections of those that the load generator does not send.

mod client_hello;
pub mod connection;

use clap::ValueEnum;
use serde::{Deserialize, Serialize};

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
    pub const fn name(self) -> &'static str {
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
    pub const fn port(self) -> Port {
        match self {
            Self::Requests | Self::Pipelines | Self::NeverRead | Self::Puts => Port::Api,
            Self::Lookups | Self::Hellos | Self::Strangers => Port::P2p,
            Self::Commands | Self::LongValues => Port::Resp,
            Self::Idle => Port::All,
        }
    }

    /// The default number of connections.
    #[doc(hidden)]
    #[must_use]
    pub const fn connections(self) -> u32 {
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
    pub absent: u64,
}
