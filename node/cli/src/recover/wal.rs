//! `chordite wal`: tools for the data folder of a stopped node. All of them lock the folder, and
//! read the log with the same code as a node.

mod distrust;
mod folder;
mod inspect;
pub(crate) mod meter;
mod rebuild;
mod salvage;
mod verify;

use clap::Subcommand;
use files::exit::Exit;

use crate::failure::Failure;
pub(crate) use crate::print::{SCHEMA, json};

/// Inspect, check or repair the log of a stopped node
#[derive(Subcommand, Debug)]
pub(crate) enum Wal {
    Inspect(inspect::Inspect),
    Verify(verify::Verify),
    Salvage(salvage::Salvage),
    RebuildManifest(rebuild::RebuildManifest),
    Distrust(distrust::Distrust),
}

impl Wal {
    pub(crate) fn run(self) -> Result<Exit, Failure> {
        match self {
            Self::Inspect(inspect) => inspect.run(),
            Self::Verify(verify) => verify.run(),
            Self::Salvage(salvage) => salvage.run(),
            Self::RebuildManifest(rebuild) => rebuild.run(),
            Self::Distrust(distrust) => distrust.run(),
        }
    }
}
