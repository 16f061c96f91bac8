//! Why a node does not start, or ends by itself, and the exit code that tells it.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

use data::folder::DataFolderError;
use data::rewrite::{RewriteError, recovery_exit};
use files::config::Config;
use files::exit::Exit;
use files::trust::TrustError;
use storage::wal::recovery::RecoveryError;
use thiserror::Error;

use crate::io::driver::DriverError;

#[derive(Debug, Error)]
pub(crate) enum ShardError {
    #[error(transparent)]
    Log(#[from] RecoveryError),
    /// The folder cannot be read, or the disk thread cannot be started.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Why a node did not start, or stopped without being asked. `at` says where the setting at fault
/// comes from: file and line, environment variable or flag.
#[derive(Debug, Error)]
pub enum ServeError {
    /// The node's key or certificates cannot be used.
    #[error(transparent)]
    Trust(#[from] TrustError),
    /// The data folder cannot be used.
    #[error("{at}: data_dir = {}: {error}", path.display())]
    DataDir {
        at: String,
        path: PathBuf,
        error: DataFolderError,
    },
    /// The default data folder cannot be created.
    #[error("{0}; name another folder in data_dir, or add `data_dir = none` for a node in memory")]
    DefaultDataDir(Box<Self>),
    /// The log of a shard cannot be used.
    #[error("{at}: data_dir = {}: shard {shard}: {error}", path.display())]
    Log {
        at: String,
        path: PathBuf,
        shard: u8,
        error: RecoveryError,
    },
    /// The log cannot be rewritten at the start.
    #[error("{at}: data_dir = {}: rewriting the log: {error}", path.display())]
    Reshard {
        at: String,
        path: PathBuf,
        error: RewriteError,
    },
    /// The records of a shard do not fit into its memory.
    #[error("{at}: memory_max = {bytes}: shard {shard}: {error}")]
    Memory {
        at: String,
        bytes: u64,
        shard: u8,
        error: RecoveryError,
    },
    /// The log file cannot be written.
    #[error("{at}: log_file = {}: {error}", path.display())]
    LogFile {
        at: String,
        path: PathBuf,
        error: io::Error,
    },
    /// An address cannot be bound.
    #[error("{at}: {key} = {address}: {}", bind_reason(error))]
    Bind {
        at: String,
        key: &'static str,
        address: SocketAddr,
        error: io::Error,
    },
    /// `io_driver = io_uring`, but io_uring does not work.
    #[error("{at}: io_driver = io_uring, but {reason}")]
    Driver { at: String, reason: String },
    /// A system call failed without which a node cannot run.
    #[error("{what}: {error}")]
    System {
        /// The operation that failed.
        what: &'static str,
        error: io::Error,
    },
    /// The disk failed while the node ran.
    #[error(
        "the log of shard {shard} failed: {reason}; this node has left the ring, so that other \
         nodes serve its keys. Repair the disk and start it again"
    )]
    LogFailed {
        /// The shard's number.
        shard: usize,
        /// The system's message, with the file.
        reason: String,
    },
    /// The node has founded a ring beside its own one. The text is the remedy.
    #[error(
        "hosts of this ring run with minority = serve, but this node has founded another ring with \
         the default, refuse. To join them, {0}. To keep its own ring, add `minority = refuse`"
    )]
    SecondRing(&'static str),
    /// A worker thread ended by itself.
    #[error("a worker thread ended unexpectedly; this is a bug")]
    WorkerLost,
}

impl ServeError {
    /// The exit code of the process.
    #[must_use]
    pub const fn exit(&self) -> Exit {
        match self {
            Self::Trust(_) => Exit::Certificates,
            Self::DataDir { error, .. } => error.exit(),
            Self::DefaultDataDir(error) => error.exit(),
            Self::Reshard { error, .. } => error.exit(),
            Self::Log { error, .. } => recovery_exit(error),
            Self::LogFile { .. }
            | Self::Driver { .. }
            | Self::Memory { .. }
            | Self::SecondRing(_) => Exit::Usage,
            Self::LogFailed { .. } => Exit::Storage,
            Self::Bind { .. } => Exit::Network,
            Self::System { .. } | Self::WorkerLost => Exit::Bug,
        }
    }

    pub(crate) fn data(config: &Config, error: DataFolderError) -> Self {
        Self::DataDir {
            at: config.place_of("data_dir").to_owned(),
            path: config.data_dir.clone().unwrap_or_default(),
            error,
        }
    }

    /// An error while the log was rewritten at the start.
    pub(crate) fn reshard(config: &Config, error: RewriteError) -> Self {
        let RewriteError::Recovery { shard, error } = error else {
            return Self::Reshard {
                at: config.place_of("data_dir").to_owned(),
                path: config.data_dir.clone().unwrap_or_default(),
                error,
            };
        };
        let shard = u8::try_from(shard).unwrap_or(u8::MAX);
        Self::shard(config, shard, ShardError::Log(error))
    }

    pub(crate) fn shard(config: &Config, shard: u8, error: ShardError) -> Self {
        match error {
            ShardError::Log(error @ RecoveryError::Memory { .. }) => Self::Memory {
                at: config.place_of("memory_max").to_owned(),
                bytes: config.memory_max,
                shard,
                error,
            },
            ShardError::Log(error) => Self::Log {
                at: config.place_of("data_dir").to_owned(),
                path: config.data_dir.clone().unwrap_or_default(),
                shard,
                error,
            },
            ShardError::Io(error) => Self::data(
                config,
                DataFolderError::Io {
                    what: format!("use the log of shard {shard}"),
                    error,
                },
            ),
        }
    }

    pub(crate) fn driver(config: &Config, error: DriverError) -> Self {
        match error {
            DriverError::Demanded(reason) => {
                let at = config.place_of("io_driver").to_owned();
                Self::Driver { at, reason }
            }
            DriverError::Epoll(error) => Self::System {
                what: "making an epoll instance",
                error,
            },
        }
    }

    /// An error of the address that the setting `key` gives.
    pub(crate) fn bind(config: &Config, key: &'static str, error: io::Error) -> Self {
        let address = match key {
            "api_address" => config.api_address,
            "resp_address" => config.resp_address,
            "cluster_address" => config.cluster_address,
            "p2p_address" => config.p2p_address,
            "http_address" => config.http_address.unwrap_or(config.admin_address),
            _ => config.admin_address,
        };
        let at = config.place_of(key).to_owned();
        Self::Bind {
            at,
            key,
            address,
            error,
        }
    }
}

fn bind_reason(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::AddrInUse => "the port is in use by another program".into(),
        io::ErrorKind::AddrNotAvailable => "this host has no such address".into(),
        io::ErrorKind::PermissionDenied => "ports below 1024 need a privilege".into(),
        _ => format!("cannot listen there: {error}"),
    }
}
