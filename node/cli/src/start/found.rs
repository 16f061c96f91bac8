//! `chordite found`. From other hosts, a node accepts it only with the password of an admin.

use clap::Args;
use files::exit::Exit;

use crate::admin::AdminArgs;
use crate::failure::Failure;
use crate::print;

/// Let a waiting node without data found a new, empty ring
///
/// Run it on one host, and only if no host has data of this ring any more. If such a host returns,
/// the two rings refuse each other, or merge with `minority = serve`. The other waiting nodes join by themselves.
///
/// It also lets a founder serve alone if the hosts that have voted for it never join.
#[derive(Args, Debug)]
pub(crate) struct Found {
    #[command(flatten)]
    admin: AdminArgs,
    /// Print a JSON object
    #[arg(long)]
    json: bool,
}

impl Found {
    pub(crate) fn run(&self) -> Result<Exit, Failure> {
        let said = self.admin.post("/found")?;
        print::done(said.trim_end(), self.json, serde_json::json!({}))
    }
}
