//! Servers of other projects for comparison: Valkey, Redis and memcached from `PATH`.
//!
//! Each server runs on a free port with its files in its own folder. If a server is not installed,
//! the scenario reports that and skips its turns.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use crate::generator::Language;
use crate::process::{Process, ProcessError, Program};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Brand {
    /// redis-server, which speaks RESP.
    Redis,
    /// memcached with one thread, which speaks its text protocol.
    Memcached,
    /// valkey-server, which takes the options of redis-server.
    Valkey,
}

/// A running server; dropping it kills it.
#[derive(Debug)]
pub(crate) struct Rival {
    pub(crate) brand: Brand,
    pub process: Process,
    pub address: String,
}

impl Brand {
    /// Name of the program in `PATH`.
    #[must_use]
    pub(crate) const fn program(self) -> &'static str {
        match self {
            Self::Redis => "redis-server",
            Self::Valkey => "valkey-server",
            Self::Memcached => "memcached",
        }
    }

    #[must_use]
    pub(crate) const fn language(self) -> Language {
        match self {
            Self::Redis | Self::Valkey => Language::Resp,
            Self::Memcached => Language::Memcached,
        }
    }

    /// Options of every start. Snapshots of redis are off, so that only the scenario's settings
    /// decide what is measured.
    fn flags(self, port: u16, folder: &Path) -> Vec<String> {
        let port = port.to_string();
        let folder = folder.display().to_string();
        let flags: &[&str] = match self {
            Self::Redis | Self::Valkey => &[
                "--bind",
                "127.0.0.1",
                "--port",
                &port,
                "--daemonize",
                "no",
                "--save",
                "",
                "--dir",
                &folder,
            ],
            // As root, memcached must be told which user to run as.
            Self::Memcached => &[
                "-l",
                "127.0.0.1",
                "-p",
                &port,
                "-U",
                "0",
                "-t",
                "1",
                "-u",
                "root",
            ],
        };
        flags.iter().map(ToString::to_string).collect()
    }
}

impl Rival {
    /// Starts a server that keeps its files in `folder`. Each setting becomes an option on its
    /// command line: `--key value`, or `-k value` if the key is one letter.
    pub(crate) fn start(
        brand: Brand,
        folder: &Path,
        settings: &BTreeMap<String, String>,
        core: Option<usize>,
    ) -> Result<Self, RivalError> {
        std::fs::create_dir_all(folder)?;
        let port = super::free_addresses(1)?[0];
        let flags = brand.flags(port.port(), folder);
        let mut program = Program::new(brand.program()).args(flags).on_core(core);
        for (key, value) in settings {
            let hyphens = if key.len() == 1 { "-" } else { "--" };
            program = program.arg(format!("{hyphens}{key}")).arg(value);
        }
        let mut process = program.spawn(folder, brand.program())?;
        process.wait_for("an open port", START_WITHIN, |_| {
            TcpStream::connect_timeout(&port, START_WITHIN).ok()
        })?;
        Ok(Self {
            brand,
            process,
            address: port.to_string(),
        })
    }
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum RivalError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

const START_WITHIN: Duration = Duration::from_secs(20);
