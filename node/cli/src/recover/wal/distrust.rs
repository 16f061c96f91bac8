//! `chordite wal distrust`: declares that a folder was restored from a copy.

use clap::Args;
use data::distrust;
use files::exit::Exit;
use serde_json::json;

use super::folder::{FolderArgs, unusable};
use crate::failure::Failure;
use crate::print;

/// Declare that the folder was restored from a copy or snapshot, before the node starts with it
///
/// With minority = refuse, its copies then count for no majority until the other hosts have replaced
/// them. Otherwise the ring can lose the writes that this host has acknowledged since the copy. If most hosts
/// of a slot are distrusted at once, it stays in doubt until `chordite accept-loss`.
#[derive(Args, Debug)]
pub(crate) struct Distrust {
    #[command(flatten)]
    folder: FolderArgs,
    /// Print one JSON object
    #[arg(long)]
    json: bool,
}

impl Distrust {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let folder = self.folder.open()?;
        let dir = folder.path();
        distrust::declare(dir)
            .map_err(|error| unusable(dir, &format!("cannot write to it: {error}"), Exit::Data))?;
        let shown = dir.display().to_string();
        let said =
            format!("{shown} is distrusted: start the node, and it catches up with the others");
        let report = json!({ "command": "wal distrust", "data_dir": shown });
        print::done(&said, self.json, report)
    }
}
