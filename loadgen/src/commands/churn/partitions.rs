//! The partitions of `--partition`. The nodes of a local ring read them from a file, which their
//! setting `partition_file` names.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use clap::ValueEnum;

/// The links that a partition blocks.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub(crate) enum Partition {
    /// All links of one host
    Host,
    /// Those between two hosts
    Link,
    /// One direction: from one host to another one, to all others, or from all others
    Direction,
}

/// When partitions begin and end. One ends before the next begins.
#[derive(Clone, Debug)]
pub(crate) struct Partitions {
    pub(crate) kinds: Vec<Partition>,
    pub(crate) pause: Duration,
    pub(crate) length: Duration,
}

impl Partition {
    /// The word for it in the events of a report.
    pub(super) const fn event(self) -> &'static str {
        match self {
            Self::Host => "isolate",
            Self::Link => "cut link",
            Self::Direction => "cut direction",
        }
    }

    /// Begins a partition of `host`. `variant` is any number, and chooses among the directions.
    pub(super) fn begin(self, host: &str, other: &str, variant: usize) -> io::Result<()> {
        let lines = match (self, variant % 3) {
            (Self::Host, _) => format!("{host} > *\n* > {host}\n"),
            (Self::Link, _) => format!("{host} > {other}\n{other} > {host}\n"),
            (Self::Direction, 0) => format!("{host} > {other}\n"),
            (Self::Direction, 1) => format!("{host} > *\n"),
            (Self::Direction, _) => format!("* > {host}\n"),
        };
        // No node may read half of the lines.
        let new = file().with_extension("new");
        fs::write(&new, lines)?;
        fs::rename(new, file())
    }
}

/// Ends the partition, if there is one.
pub(super) fn heal() -> io::Result<()> {
    match fs::remove_file(file()) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// The file, in the folder of the ring that this process starts.
pub(crate) fn file() -> PathBuf {
    crate::commands::fleet::dev_ring::dev_folder().join("partitions")
}
